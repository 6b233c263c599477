//! What must hold for every write on every kind of key. The deep tests compare the details with a real Consul.

use std::time::Duration;

use super::fake::{acquire, put, release, set};
use crate::metadata::Claim;
use crate::rules::{Decision, Holder, KeyState, PutAction, Situation, Write, decide};
use crate::session::{Behavior, SessionId};

const INDEX: u64 = 7;

fn claim(number: u8, behavior: Behavior) -> Claim {
    Claim { session: SessionId::from_random([number; 16]), behavior, delay_millis: 15_000 }
}

fn all_keys() -> Vec<Option<KeyState>> {
    let mut holders = vec![Holder::Nobody, Holder::Foreign];
    for behavior in [Behavior::Release, Behavior::Delete] {
        holders.extend([1, 2].map(|number| Holder::Live(claim(number, behavior))));
        let ended = |millis| Holder::Ended { claim: claim(3, behavior), delay_left: Duration::from_millis(millis) };
        holders.extend([0, 1, 999, 1000].map(ended));
    }

    let mut keys = vec![None];
    for holder in holders {
        for (lock_index, has_native_settings) in [(0, false), (0, true), (u64::MAX, false)] {
            keys.push(Some(KeyState { value: "held".into(), flags: 0, lock_index, holder, has_native_settings }));
        }
    }
    keys
}

fn check_all(check: impl Fn(Option<&KeyState>, &Write, &Decision)) {
    let own = claim(1, Behavior::Release);
    let mut writes = vec![set("held"), set("new"), acquire(own.session), release(own.session)];
    for cas in [None, Some(0), Some(INDEX), Some(INDEX + 1)] {
        writes.extend([put("new", PutAction::Set { cas }), Write::Delete { cas }]);
    }

    for key in all_keys() {
        for write in &writes {
            let new_claims = [(own.session, own)].into();
            let situation = Situation { stored: key.clone(), recorded: Holder::Nobody, index: Some(INDEX), new_claims };
            let is_foreign = key.as_ref().is_some_and(|key| key.holder == Holder::Foreign);
            match decide(write, &situation) {
                Ok(decision) if !is_foreign => check(key.as_ref(), write, &decision),
                result => assert!(is_foreign && result.is_err(), "{key:?} {write:?} {result:?}"),
            }
        }
    }
}

#[test]
fn a_claim_stays_until_its_release_its_deletion_or_the_end_of_its_delay() {
    check_all(|key, write, decision| {
        let protected = match key.map(|key| key.holder) {
            Some(Holder::Live(claim)) if *write == release(claim.session) => return,
            Some(Holder::Live(_)) if matches!(write, Write::Delete { .. }) => return,
            Some(Holder::Live(claim)) => claim,
            Some(Holder::Ended { claim, delay_left }) if !delay_left.is_zero() => claim,
            _ => return,
        };
        let is_kept = match decision {
            Decision::Respond(_) | Decision::Wait(_) => true,
            Decision::Store(key) => key.holder.claim().is_some_and(|claim| claim.session == protected.session),
            Decision::Remove => false,
        };
        assert!(is_kept, "{key:?} {write:?} {decision:?}");
    });
}

#[test]
fn a_write_succeeds_without_writing_only_if_its_result_is_there() {
    check_all(|key, write, decision| {
        if *decision == Decision::Respond(true) {
            let visible = key.filter(|key| key.is_visible());
            let is_there = match write {
                Write::Put { value, action: PutAction::Set { .. }, .. } => {
                    visible.is_some_and(|key| key.value == value && !key.has_native_settings)
                }
                Write::Put { .. } => false,
                Write::Delete { .. } | Write::Sweep => visible.is_none(),
            };
            assert!(is_there, "{key:?} {write:?}");
        }
    });
}

#[test]
fn cas_succeeds_only_with_the_present_index() {
    check_all(|key, write, decision| {
        let Some(cas) = write.cas() else { return };
        let exists = key.is_some_and(KeyState::is_visible);
        let deletes_nothing = !exists && matches!(write, Write::Delete { .. });
        let expected = deletes_nothing || cas == if exists { INDEX } else { 0 };
        assert_eq!(*decision != Decision::Respond(false), expected, "{key:?} {write:?}");
    });
}

#[test]
fn only_an_acquire_waits_and_for_less_than_a_second() {
    check_all(|key, write, decision| {
        let is_short = |left: Duration| (1..1000).contains(&left.as_millis());
        let ends_soon =
            matches!(key.map(|key| key.holder), Some(Holder::Ended { delay_left, .. }) if is_short(delay_left));
        assert_eq!(matches!(decision, Decision::Wait(_)), ends_soon && write.acquirer().is_some(), "{key:?} {write:?}");
    });
}
