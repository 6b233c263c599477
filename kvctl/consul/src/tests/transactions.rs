//! A transaction does what its steps would do as separate requests, or nothing. The deep tests compare it with Consul.

use proptest::prelude::*;

use super::fake::{FakeStore, Proxy, acquire, put, release, run, set};
use crate::engine::Outcome;
use crate::rules::{KeyState, PutAction, Write};
use crate::session::{Behavior, SessionId};
use crate::transaction::Step;

const SESSIONS: [[u8; 16]; 2] = [[1; 16], [2; 16]];

fn all_steps() -> Vec<Step> {
    let mut writes = vec![set("1"), set("2"), put("3", PutAction::Set { cas: Some(0) }), Write::Delete { cas: None }];
    let mut steps = vec![Step::Get, Step::GetOrEmpty, Step::CheckAbsent];
    for id in SESSIONS.map(SessionId::from_random) {
        writes.extend([acquire(id), release(id)]);
        steps.push(Step::CheckSession(id));
    }
    steps.into_iter().chain(writes.into_iter().map(Step::Write)).collect()
}

fn transact(proxy: &Proxy, steps: &[Step]) -> Outcome {
    run(proxy.engine.transact(&proxy.store, b"k", steps)).unwrap()
}

/// Makes a cluster, and applies each step that succeeds by itself.
fn proxy_after(steps: &[Step]) -> Proxy {
    let proxy = Proxy::new(&FakeStore::default(), None);
    for id in SESSIONS.map(SessionId::from_random) {
        run(proxy.engine.create_session(&proxy.store, id, super::fake::settings(Behavior::Release, 0))).unwrap();
    }
    for step in steps {
        drop(transact(&proxy, std::slice::from_ref(step)));
    }
    proxy
}

fn stored(proxy: &Proxy) -> (Option<KeyState>, Vec<String>) {
    let state = proxy.get("k").unwrap().keys.pop().map(|key| key.state);
    (state, proxy.store.world().keys())
}

proptest! {
    #[test]
    fn steps_have_the_same_effect_together_as_alone(
        earlier in prop::collection::vec(prop::sample::select(all_steps()), 0..3),
        steps in prop::collection::vec(prop::sample::select(all_steps()), 1..4),
    ) {
        let states = |outcome: Outcome| outcome.map(|keys| keys.into_iter().map(|key| key.state).collect::<Vec<_>>());
        let alone = proxy_after(&earlier);
        let one_by_one = |(number, step)| states(transact(&alone, std::slice::from_ref(step))).map_err(|_| number);
        let expected: Result<Vec<_>, usize> = steps.iter().enumerate().map(one_by_one).collect();

        let together = proxy_after(&earlier);
        let actual = states(transact(&together, &steps)).map_err(|refusal| refusal.step);
        let effect = if expected.is_ok() { stored(&alone) } else { stored(&proxy_after(&earlier)) };
        prop_assert_eq!(actual, expected.map(|results| results.concat()));
        prop_assert_eq!(stored(&together), effect);
    }
}

#[test]
fn the_index_of_a_write_is_that_of_the_next_read_and_the_next_cas() {
    let proxy = proxy_after(&[]);
    let cas = |value, index| transact(&proxy, &[Step::Write(put(value, PutAction::Set { cas: Some(index) }))]);
    let mut index = 0;
    for value in ["1", "1", "2"] {
        index = cas(value, index).unwrap()[0].index;
        assert_eq!(proxy.get("k").unwrap().index, index);
    }

    proxy.store.world().put_natively("k", "native".into(), "a/b");
    assert!(cas("3", index).is_err() && transact(&proxy, &[Step::CheckIndex(index)]).is_err());
}

#[test]
fn a_read_only_token_may_only_read_and_check() {
    let proxy = proxy_after(&[Step::Write(set("1"))]);
    for step in all_steps() {
        let result = run(proxy.engine.transact(&proxy.store.read_only(), b"k", std::slice::from_ref(&step)));
        assert_eq!(result.is_err(), matches!(step, Step::Write(_)), "{step:?}");
    }
}
