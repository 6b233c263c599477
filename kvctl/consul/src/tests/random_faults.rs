//! Clients contend for a lock through several proxies, under random schedules, faults and native writes.
//!
//! The oracle knows only the responses to the clients: once another client has got the lock, a client that still takes
//! itself for the holder must never renew its session again.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::fake::{FakeStore, Proxy, TTL, WriteFault, acquire, prefix, release, set, settings, step};
use crate::engine::Safeguard::{self, MarkEnds, RecordClaims, SettleWrites};
use crate::engine::Subject;
use crate::session::{Behavior, SessionId};

const SEEDS: u64 = 60;
const STEPS: usize = 10_000;

#[derive(Default)]
struct Oracle {
    holders: BTreeSet<SessionId>,
    displaced: BTreeSet<SessionId>,
    acquisitions: usize,
    violations: usize,
    has_native_writes: bool,
}

impl Oracle {
    fn acquired(&mut self, id: SessionId) {
        self.acquisitions += 1;
        self.displaced.extend(std::mem::take(&mut self.holders).into_iter().filter(|other| *other != id));
        self.holders.insert(id);
    }
}

async fn contend(proxy: &Proxy, oracle: &RefCell<Oracle>, mut rng: StdRng) {
    let store = &proxy.store;
    loop {
        let id = SessionId::from_random(rng.random());
        let behavior = if rng.random() { Behavior::Release } else { Behavior::Delete };
        if proxy.engine.create_session(store, id, settings(behavior, 0)).await.is_ok() {
            use_session(proxy, store, oracle, id, &mut rng).await;
        }
    }
}

/// Makes random requests until the session ends.
async fn use_session(proxy: &Proxy, store: &FakeStore, oracle: &RefCell<Oracle>, id: SessionId, rng: &mut StdRng) {
    let engine = &proxy.engine;
    let has_native_writes = oracle.borrow().has_native_writes;
    loop {
        match rng.random_range(0..20) {
            0..5 => {
                if engine.write(store, b"lock", &acquire(id)).await == Ok(true) {
                    oracle.borrow_mut().acquired(id);
                }
            }
            5..8 => {
                oracle.borrow_mut().holders.remove(&id);
                let _any_result = engine.write(store, b"lock", &release(id)).await;
            }
            8..13 => {
                let subject = if rng.random() { Subject::Key("lock".into()) } else { prefix("lock") };
                let snapshot = engine.read(store, &subject).await;
                if snapshot.is_ok_and(|snapshot| snapshot.keys.iter().any(|key| key.state.session() == Some(id))) {
                    oracle.borrow_mut().holders.insert(id);
                }
            }
            13 => drop(engine.write(store, b"lock", &set("plain")).await),
            15 if has_native_writes && rng.random() => {
                store.world().put_natively("lock", "native".into(), "text/plain");
            }
            16 if has_native_writes && rng.random_ratio(1, 4) => store.world().delete_natively("lock"),
            14 if rng.random_ratio(1, 4) => return drop(engine.destroy_session(store, id).await),
            _ => {
                let was_displaced = oracle.borrow().displaced.contains(&id);
                match engine.renew_session(store, id).await {
                    Ok(Some(_)) => oracle.borrow_mut().violations += usize::from(was_displaced),
                    Ok(None) => return,
                    Err(_) => {}
                }
            }
        }
    }
}

fn simulate(seed: u64, skipped: &[Safeguard], has_native_writes: bool) -> Oracle {
    let mut rng = StdRng::seed_from_u64(seed);
    let store = FakeStore::default();
    let proxies = [(); 3].map(|()| Proxy::new(&store, skipped.iter().copied()));
    let oracle = RefCell::new(Oracle { has_native_writes, ..Oracle::default() });
    let start = |number: usize| contend(&proxies[number % 3], &oracle, StdRng::from_rng(&mut rng)).boxed_local();
    let mut clients: Vec<_> = (0..4).map(start).collect();

    for _ in 0..STEPS {
        let mut world = store.world();
        world.lag = Duration::from_millis(if rng.random() { 400 } else { 0 });
        match rng.random_range(0..200) {
            0..4 => {
                let faults = [WriteFault::Refused, WriteFault::ResponseLost, WriteFault::Late, WriteFault::Late];
                world.write_faults.extend(faults.choose(&mut rng));
            }
            4..6 => world.deliver_late_writes(),
            // This lands where the nodes disagree on whether the sessions have expired.
            6 => world.now += 2 * TTL + Duration::from_millis(100),
            _ => {}
        }
        drop(world);

        let client = rng.random_range(0..clients.len());
        assert!(step(clients[client].as_mut()).is_pending());
    }
    drop(clients);
    oracle.into_inner()
}

/// A lock that a proxy of 0.8.0 has taken has no record, and is safe only without native writes.
#[test]
fn no_two_live_sessions_hold_a_lock() {
    for (skipped, has_native_writes) in [(&[][..], true), (&[RecordClaims], false)] {
        for seed in 0..SEEDS {
            let oracle = simulate(seed, skipped, has_native_writes);
            assert!(oracle.acquisitions > 10, "seed {seed} makes no progress");
            assert_eq!(oracle.violations, 0, "seed {seed} without {skipped:?}");
        }
    }
}

#[test]
fn refuted_random_faults_without_a_safeguard() {
    let cases = [(&[RecordClaims][..], true), (&[MarkEnds], false), (&[RecordClaims, SettleWrites], false)];
    for (skipped, has_native_writes) in cases {
        assert!((0..SEEDS).any(|seed| simulate(seed, skipped, has_native_writes).violations > 0), "{skipped:?}");
    }
}
