//! The keys of ended `delete` sessions are removed, but only those, and not during their lock delay.

use std::time::Duration;

use super::fake::{FakeStore, Proxy, SESSIONS, TTL, acquire, prefix, release, run, set};
use crate::session::Behavior::{Delete, Release};

const MINUTE: Duration = Duration::from_secs(60);

/// Sweeps after some time, and returns the keys that are left, with the number of claim records.
fn sweep_after(proxy: &Proxy, time: Duration) -> (Vec<String>, usize) {
    proxy.store.world().now += time;
    run(proxy.engine.sweep());

    let (internal, keys): (Vec<_>, _) =
        proxy.store.world().keys().into_iter().partition(|key| key.starts_with(SESSIONS));
    (keys, internal.iter().filter(|key| key.contains("claims/")).count())
}

#[test]
fn a_key_and_its_record_are_removed_after_the_lock_delay() {
    let proxy = Proxy::new(&FakeStore::default(), None);
    proxy.destroy(proxy.holder_of("destroyed", Delete, 5000));
    proxy.holder_of("expires", Delete, 5000);
    proxy.destroy(proxy.holder_of("kept", Release, 0));

    assert_eq!(sweep_after(&proxy, Duration::from_millis(4999)).1, 3);
    assert_eq!(sweep_after(&proxy, Duration::from_millis(1)), (vec!["expires".into(), "kept".into()], 2));
    assert_eq!(sweep_after(&proxy, MINUTE).1, 2);
    assert_eq!(sweep_after(&proxy, Duration::from_secs(5)), (vec!["kept".into()], 1));
}

#[test]
fn a_key_that_was_written_since_is_kept() {
    let store = FakeStore::default();
    let [proxy, other] = [(); 2].map(|()| Proxy::new(&store, None));
    let keys = ["acquired", "native", "put", "released"];
    let sessions = keys.map(|key| proxy.holder_of(key, Delete, 0));
    other.write("released", &release(sessions[3])).unwrap();
    for id in sessions {
        proxy.destroy(id);
    }

    other.write("acquired", &acquire(other.session(Delete, 0))).unwrap();
    store.world().put_natively("native", "1".into(), "text/plain");
    other.write("put", &set("1")).unwrap();
    assert_eq!(sweep_after(&proxy, Duration::ZERO), (keys.map(String::from).into(), 1));
}

#[test]
fn a_listing_finds_what_another_proxy_has_left_and_a_reader_does_not_keep_trying() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let stopped = Proxy::new(&store, None);
    stopped.destroy(stopped.holder_of("key", Delete, 0));
    assert_eq!(sweep_after(&proxy, 2 * TTL).1, 1);

    for _ in 0..3 {
        run(proxy.engine.read(&store.read_only(), &prefix("k"))).unwrap();
        assert_eq!(sweep_after(&proxy, Duration::from_secs(1)).1, 1);
    }
    assert_eq!(store.world().denied_calls, 1);

    sweep_after(&proxy, MINUTE);
    run(proxy.engine.read(&store, &prefix("k"))).unwrap();
    assert_eq!(sweep_after(&proxy, Duration::ZERO), (vec![], 0));
}
