//! A lock outlasts native writes of its key, and its record does not outlast the lock or block other tokens.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{FusedFuture as _, FutureExt as _};

use super::fake::{FakeStore, Proxy, SESSIONS, World, WriteFault, acquire, release, run, set, step, try_run};
use crate::engine::Safeguard;
use crate::failure::{Denial, Failure};
use crate::rules::Write;
use crate::session::Behavior::{Delete, Release};

const DELETE: Write = Write::Delete { cas: None };
const NATIVE_WRITES: [fn(&mut World); 2] =
    [|world| world.put_natively("lock", "native".into(), "text/plain"), |world| world.delete_natively("lock")];

fn can_acquire(proxy: &Proxy) -> bool {
    proxy.write("lock", &acquire(proxy.session(Release, 0))).unwrap()
}

fn records(store: &FakeStore) -> usize {
    store.world().keys().iter().filter(|key| key.starts_with(&format!("{SESSIONS}claims/"))).count()
}

fn second_session_gets_the_lock(skipped: Option<Safeguard>) -> [bool; 2] {
    NATIVE_WRITES.map(|write_natively| {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, skipped);
        proxy.holder_of("lock", Release, 0);

        write_natively(&mut store.world());
        proxy.write("lock", &set("plain")).unwrap();
        can_acquire(&Proxy::new(&store, skipped))
    })
}

#[test]
fn a_native_write_does_not_free_a_lock() {
    assert_eq!(second_session_gets_the_lock(None), [false; 2]);
}

#[test]
fn refuted_no_claim_record() {
    assert_eq!(second_session_gets_the_lock(Some(Safeguard::RecordClaims)), [true; 2]);
}

#[test]
fn after_a_native_write_a_release_or_a_delete_frees_the_lock_and_an_acquire_shows_it_again() {
    for write_natively in NATIVE_WRITES {
        for is_release in [true, false] {
            let store = FakeStore::default();
            let proxy = Proxy::new(&store, None);
            let holder = proxy.holder_of("lock", Release, 15_000);
            write_natively(&mut store.world());
            assert_eq!(proxy.write("lock", &acquire(holder)), Ok(true));
            assert_eq!(proxy.session_on("lock"), Some(holder));

            write_natively(&mut store.world());
            assert_eq!(proxy.write("lock", &release(proxy.session(Release, 0))), Ok(false));
            assert_eq!(proxy.write("lock", &if is_release { release(holder) } else { DELETE }), Ok(true));
            assert_eq!(records(&store), 0);
            assert!(can_acquire(&proxy));
        }
    }
}

#[test]
fn the_lock_delay_outlasts_a_native_write_and_a_delete() {
    for write_natively in NATIVE_WRITES {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, None);
        let holder = proxy.holder_of("lock", Delete, 15_000);
        write_natively(&mut store.world());
        proxy.destroy(holder);

        assert!(!can_acquire(&proxy));
        assert_eq!(proxy.write("lock", &DELETE), Ok(true));
        assert!(!can_acquire(&proxy));
        store.world().now += Duration::from_secs(15);
        assert!(can_acquire(&proxy));
    }
}

#[test]
fn a_lock_without_a_record_holds_and_gets_one_with_its_next_acquire() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let holder = Proxy::new(&store, Some(Safeguard::RecordClaims)).holder_of("lock", Release, 0);
    assert!(records(&store) == 0 && !can_acquire(&proxy));

    assert_eq!(proxy.write("lock", &acquire(holder)), Ok(true));
    NATIVE_WRITES[0](&mut store.world());
    assert!(!can_acquire(&proxy));
}

/// Whichever of its writes fails, and however, a request leaves the lock either with its session or free for others.
#[test]
fn after_a_failed_request_the_lock_is_as_its_client_reads_it() {
    let faults = [WriteFault::Refused, WriteFault::ResponseLost, WriteFault::Late, WriteFault::Hangs];
    let cases = (0..4).flat_map(|request| (0..3).flat_map(move |good| faults.map(|fault| (request, good, fault))));
    for (request, good_writes, fault) in cases {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, None);
        let id = if request == 0 { proxy.session(Release, 0) } else { proxy.holder_of("lock", Release, 0) };
        let write = [acquire(id), acquire(id), release(id), DELETE][request].clone();

        store.world().write_faults.extend(std::iter::repeat_n(WriteFault::None, good_writes).chain([fault]));
        try_run(proxy.engine.write(&proxy.store, b"lock", &write));
        store.world().write_faults.clear();
        let is_held = proxy.session_on("lock") == Some(id);

        store.world().deliver_late_writes();
        NATIVE_WRITES[0](&mut store.world());
        assert_eq!(can_acquire(&Proxy::new(&store, None)), !is_held, "{write:?} {good_writes} {fault:?}");
    }
}

#[test]
fn a_contender_waits_for_a_release_that_is_between_its_writes() {
    let store = FakeStore::default();
    let [first, second] = [(); 2].map(|()| Proxy::new(&store, None));
    let releasing = release(first.holder_of("lock", Release, 0));
    let acquiring = acquire(second.session(Release, 0));

    let mut releasing = pin!(first.engine.write(&store, b"lock", &releasing));
    while second.session_on("lock").is_some() {
        assert!(step(releasing.as_mut()).is_pending());
    }
    let mut acquiring = pin!(second.engine.write(&store, b"lock", &acquiring));
    assert!((0..30).all(|_| step(acquiring.as_mut()).is_pending()));
    assert_eq!((run(releasing), run(acquiring)), (Ok(true), Ok(true)));
}

#[test]
fn a_token_without_the_sessions_writes_and_deletes_unlocked_keys() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let limited = store.limited_to("lock");
    proxy.write("lock", &release(proxy.holder_of("lock", Release, 0))).unwrap();

    for write in [set("1"), DELETE, DELETE, set("2")] {
        assert_eq!(run(proxy.engine.write(&limited, b"lock", &write)), Ok(true));
    }
}

#[test]
fn a_refused_request_leaves_a_lock_and_its_record_as_they_were() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let id = proxy.session(Release, 0);
    assert!(run(proxy.engine.write(&store.read_only_under("lock"), b"lock", &acquire(id))).is_err());
    run(proxy.engine.settle_all());
    assert_eq!(records(&store), 0);

    proxy.write("lock", &acquire(id)).unwrap();
    let deleted = run(proxy.engine.write(&store.read_only_under(SESSIONS), b"lock", &DELETE));
    assert!(matches!(deleted, Err(Failure::Denied(Denial::Sessions, _))));
    assert_eq!(proxy.session_on("lock"), Some(id));

    for write_natively in NATIVE_WRITES {
        write_natively(&mut store.world());
        assert!(run(proxy.engine.write(&store.read_only_under("lock"), b"lock", &DELETE)).is_err());
        assert!(!can_acquire(&proxy));
    }
}

#[test]
fn a_lock_keeps_its_record_in_every_order_of_an_acquire_and_a_delete() {
    let mut held_locks = 0;
    for (acquire_steps, delete_steps) in (0..24).flat_map(|first| (0..400).map(move |second| (first, second))) {
        let store = FakeStore::default();
        let [first, second] = [(); 2].map(|()| Proxy::new(&store, None));
        let acquiring = acquire(first.session(Release, 0));
        let mut acquiring = pin!(first.engine.write(&store, b"lock", &acquiring).fuse());
        let mut deleting = pin!(second.engine.write(&store, b"lock", &DELETE).fuse());

        (0..acquire_steps).for_each(|_| drop(step(acquiring.as_mut())));
        (0..delete_steps).for_each(|_| drop(step(deleting.as_mut())));
        assert!(acquiring.is_terminated() || run(acquiring) == Ok(true));
        assert!(deleting.is_terminated() || run(deleting) == Ok(true));

        let is_held = first.session_on("lock").is_some();
        assert_eq!(records(&store), usize::from(is_held), "{acquire_steps} and {delete_steps} steps");
        held_locks += usize::from(is_held);
    }
    assert!((1..24 * 400).contains(&held_locks));
}
