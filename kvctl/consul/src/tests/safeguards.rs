//! One scenario for each safeguard of locks. It is safe with the safeguard, and shows the violation without it.

use std::pin::pin;
use std::time::Duration;

use super::fake::{FakeStore, Proxy, TTL, WriteFault, acquire, prefix, release, run, set, step, try_run};
use crate::engine::{Safeguard, Subject};
use crate::failure::Failure;
use crate::limits::MAX_UNSETTLED_WRITES;
use crate::rules::Write;
use crate::session::Behavior::{self, Delete, Release};

const DELAY_MILLIS: u32 = 15_000;
const DELAY: Duration = Duration::from_millis(DELAY_MILLIS as u64);

/// Whether a release that failed frees the lock after its holder has seen that it still has it.
fn late_release_frees_a_seen_lock(skipped: Option<Safeguard>, fault: WriteFault, subject: &Subject) -> bool {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, skipped);
    let other = Proxy::new(&store, skipped);
    let holder = proxy.holder_of("lock", Release, 0);

    store.world().write_faults.push_back(fault);
    let released = try_run(proxy.engine.write(&store, b"lock", &release(holder)));
    assert!(!matches!(released, Some(Ok(_))));
    assert_eq!(run(proxy.engine.read(&store, subject)).unwrap().keys[0].state.session(), Some(holder));

    store.world().deliver_late_writes();
    other.write("lock", &acquire(other.session(Release, 0))).unwrap() || other.session_on("lock") != Some(holder)
}

fn late_release_cases(skipped: Option<Safeguard>) -> Vec<bool> {
    let mut results = Vec::new();
    for fault in [WriteFault::Late, WriteFault::Hangs] {
        for subject in [Subject::Key("lock".into()), prefix("lo")] {
            results.push(late_release_frees_a_seen_lock(skipped, fault, &subject));
        }
    }
    results
}

#[test]
fn a_late_release_is_fenced() {
    assert_eq!(late_release_cases(None), [false; 4]);
}

#[test]
fn refuted_no_settling_of_unknown_writes() {
    assert_eq!(late_release_cases(Some(Safeguard::SettleWrites)), [true; 4]);
}

#[test]
fn an_unsettled_key_fails_until_it_is_rewritten() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let read_only = || run(proxy.engine.read(&store.read_only(), &prefix("")));
    proxy.write("key", &set("old")).unwrap();
    store.world().write_faults.extend([WriteFault::Late, WriteFault::Refused, WriteFault::Late]);
    proxy.write("key", &set("new")).unwrap_err();

    assert!(matches!(proxy.get("key"), Err(Failure::Unavailable(_))));
    assert!(matches!(proxy.write("key", &set("old")), Err(Failure::Unavailable(_))));
    assert!(proxy.get("other").is_ok());

    assert_eq!(read_only().unwrap().keys[0].state.value, "old");
    store.world().deliver_late_writes();
    assert_eq!(read_only().unwrap().keys[0].state.value, "old");
}

/// Whether a create that failed takes effect after a client has seen that the key is absent, or has deleted it.
fn late_create_cases(skipped: Option<Safeguard>) -> Vec<bool> {
    let observations: [fn(&Proxy, &FakeStore) -> bool; 4] = [
        |proxy, _| proxy.get("key").unwrap().keys.is_empty(),
        |proxy, store| run(proxy.engine.read(&store.read_only(), &prefix("k"))).unwrap().keys.is_empty(),
        |proxy, store| run(proxy.engine.write(store, b"key", &Write::Delete { cas: None })).unwrap(),
        |proxy, store| run(proxy.engine.keys_to_delete(store, b"k")).unwrap().others.is_empty(),
    ];
    let appears = |(fault, sees_absence): (WriteFault, fn(&Proxy, &FakeStore) -> bool)| {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, skipped);
        store.world().write_faults.push_back(fault);
        assert!(!matches!(try_run(proxy.engine.write(&proxy.store, b"key", &set("new"))), Some(Ok(_))));

        assert!(sees_absence(&proxy, &store));
        store.world().deliver_late_writes();
        !proxy.get("key").unwrap().keys.is_empty()
    };
    let faults = [WriteFault::Late, WriteFault::Hangs];
    faults.into_iter().flat_map(|fault| observations.map(|observation| (fault, observation))).map(appears).collect()
}

#[test]
fn a_late_create_is_fenced() {
    assert_eq!(late_create_cases(None), [false; 8]);
}

#[test]
fn refuted_no_settling_of_unknown_creates() {
    assert_eq!(late_create_cases(Some(Safeguard::SettleWrites)), [true; 8]);
}

#[test]
fn too_many_unsettled_writes_stop_further_ones() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    for number in 0..MAX_UNSETTLED_WRITES {
        store.world().put_natively(&number.to_string(), "old".into(), "text/plain");
        store.world().write_faults.push_back(WriteFault::Late);
        proxy.write(&number.to_string(), &set("new")).unwrap_err();
    }
    assert!(matches!(proxy.write("next", &set("")), Err(Failure::Unavailable(_))));

    run(proxy.engine.settle_all());
    assert_eq!(proxy.write("next", &set("")), Ok(true));
}

#[test]
fn an_acquire_by_the_holder_fences_a_release_through_another_proxy() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let holder = proxy.holder_of("lock", Release, 0);
    store.world().write_faults.push_back(WriteFault::Late);
    Proxy::new(&store, None).write("lock", &release(holder)).unwrap_err();

    assert_eq!(proxy.write("lock", &acquire(holder)), Ok(true));
    store.world().deliver_late_writes();
    assert_eq!(proxy.session_on("lock"), Some(holder));
}

/// Whether a slow node renews a session after a client has seen its end: by a lock, a read or a renewal.
fn ended_sessions_that_come_back(skipped: Option<Safeguard>) -> [bool; 3] {
    let observations: [fn(&Proxy, _) -> bool; 3] = [
        |proxy, _| proxy.write("lock", &acquire(proxy.session(Release, 0))).unwrap(),
        |proxy, _| proxy.session_on("lock").is_none(),
        |proxy, holder| !proxy.renews(holder),
    ];
    observations.map(|sees_the_end| {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, skipped);
        let holder = proxy.holder_of("lock", Release, 0);

        store.world().now += 2 * TTL + Duration::from_millis(100);
        assert!(sees_the_end(&Proxy::new(&store, skipped), holder));
        store.world().lag = Duration::from_millis(400);
        proxy.renews(holder)
    })
}

#[test]
fn the_end_of_a_session_is_final() {
    assert_eq!(ended_sessions_that_come_back(None), [false; 3]);
}

#[test]
fn refuted_no_marker() {
    assert_eq!(ended_sessions_that_come_back(Some(Safeguard::MarkEnds)), [true; 3]);
}

/// Ends the holder's session, makes some writes, and returns whether another proxy can then take the lock too early.
fn lock_is_taken_within_its_delay(skipped: Option<Safeguard>, behavior: Behavior, writes: &[&Write]) -> bool {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, skipped);
    let other = Proxy::new(&store, skipped);
    proxy.destroy(proxy.holder_of("lock", behavior, DELAY_MILLIS));
    for write in writes {
        assert_eq!(proxy.write("lock", write), Ok(true));
        let is_visible = !other.get("lock").unwrap().keys.is_empty();
        assert_eq!(is_visible, matches!(write, Write::Put { .. }));
    }

    let next = other.session(Release, 0);
    let at_once = other.write("lock", &acquire(next)).unwrap();
    store.world().now += DELAY - Duration::from_secs(1);
    let just_before = other.write("lock", &acquire(next)).unwrap();
    store.world().now += Duration::from_secs(1);
    assert_eq!(other.write("lock", &acquire(next)), Ok(true));
    at_once || just_before
}

fn lock_delay_cases(skipped: Option<Safeguard>) -> Vec<bool> {
    let put = &set("value");
    let delete = &Write::Delete { cas: None };
    let sequences: [&[&Write]; 6] = [&[], &[put], &[delete], &[put, delete], &[delete, put], &[delete, delete]];
    let cases = [Release, Delete].into_iter().flat_map(|behavior| sequences.map(|writes| (behavior, writes)));
    cases.map(|(behavior, writes)| lock_is_taken_within_its_delay(skipped, behavior, writes)).collect()
}

#[test]
fn a_lock_delay_outlasts_puts_and_deletes() {
    assert_eq!(lock_delay_cases(None), [false; 12]);
}

#[test]
fn refuted_no_lock_delay() {
    assert_eq!(lock_delay_cases(Some(Safeguard::LockDelay)), [true; 12]);
}

/// Whether a listing shows a semaphore's new holder without that holder's own key.
fn listing_misses_a_holder(skipped: Option<Safeguard>) -> bool {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, skipped);
    proxy.write("semaphore/.lock", &set("")).unwrap();
    proxy.holder_of("semaphore/a", Delete, 0);

    let subject = prefix("semaphore/");
    let mut listing = pin!(proxy.engine.read(&store, &subject));
    while store.world().listed == 0 {
        assert!(step(listing.as_mut()).is_pending());
    }
    proxy.holder_of("semaphore/b", Delete, 0);
    proxy.write("semaphore/.lock", &set("b")).unwrap();

    let keys = run(listing).unwrap().keys;
    assert_eq!(keys[0].state.value, "b");
    !keys.iter().any(|key| key.key == b"semaphore/b")
}

#[test]
fn a_listing_shows_the_key_of_every_holder_that_it_names() {
    assert!(!listing_misses_a_holder(None));
}

#[test]
fn refuted_no_second_pass() {
    assert!(listing_misses_a_holder(Some(Safeguard::RepeatListings)));
}

#[test]
fn a_key_that_changes_hands_during_a_read_is_never_absent() {
    let subjects = [Subject::Key("lock".into()), prefix("lo")];
    for (steps, subject) in (0..8).flat_map(|steps| subjects.iter().map(move |subject| (steps, subject))) {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, None);
        let first = proxy.holder_of("lock", Delete, 0);
        let mut read = pin!(proxy.engine.read(&store, subject));
        if (0..steps).any(|_| step(read.as_mut()).is_ready()) {
            continue;
        }

        proxy.write("lock", &release(first)).unwrap();
        proxy.holder_of("lock", Delete, 0);
        proxy.destroy(first);
        assert_eq!(run(read).unwrap().keys.len(), 1, "after {steps} steps");
    }
}

#[test]
fn an_acquire_fails_if_its_session_ends_before_the_write() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let id = proxy.session(Release, 0);
    let write = acquire(id);
    let mut acquiring = pin!(proxy.engine.write(&store, b"lock", &write));
    let writes = store.world().applied_writes;
    while store.world().applied_writes == writes {
        assert!(step(acquiring.as_mut()).is_pending());
    }
    assert!(store.world().live(b"lock").is_none(), "only the record is written so far");

    proxy.destroy(id);
    assert_eq!(run(acquiring), Err(Failure::InvalidSession(id.to_string())));
    assert!(store.world().live(b"lock").is_some(), "the write came after the end");
}
