//! Recursive deletes in batches: they spare every lock's keys, and fence the deletes of unknown outcome.

use super::fake::{FakeStore, Proxy, WriteFault, run, set};
use crate::engine::{KeysToDelete, Safeguard};
use crate::limits::CALLS_PER_REQUEST;
use crate::session::Behavior;

const PLAIN_KEYS: usize = CALLS_PER_REQUEST + 1;

fn proxy_with_plain_keys(store: &FakeStore, skipped: Option<Safeguard>) -> Proxy {
    let proxy = Proxy::new(store, skipped);
    for number in 0..PLAIN_KEYS {
        assert_eq!(proxy.write(&format!("k/{number:02}"), &set("old")), Ok(true));
    }
    proxy
}

fn keys_to_delete(proxy: &Proxy) -> KeysToDelete {
    run(proxy.engine.keys_to_delete(&proxy.store, b"k/")).unwrap()
}

#[test]
fn batches_have_no_key_with_a_claim_or_a_claim_record() {
    let store = FakeStore::default();
    let proxy = proxy_with_plain_keys(&store, None);
    for key in ["k/locked", "k/overwritten"] {
        proxy.holder_of(key, Behavior::Release, 1000);
    }
    store.world().put_natively("k/overwritten", "native".into(), "text/plain");

    let KeysToDelete { unclaimed, others } = keys_to_delete(&proxy);
    assert_eq!(others, [b"k/locked".to_vec(), b"k/overwritten".to_vec()].into());
    assert_eq!(run(proxy.engine.delete_unclaimed(&proxy.store, &unclaimed)), Ok(Vec::new()));

    let mut left = store.world().keys();
    left.retain(|key| key.starts_with("k/"));
    assert_eq!(left, ["k/locked", "k/overwritten"]);
}

#[test]
fn batch_leaves_a_key_that_was_locked_after_the_listing() {
    let store = FakeStore::default();
    let proxy = proxy_with_plain_keys(&store, None);
    let unclaimed = keys_to_delete(&proxy).unclaimed;
    let holder = Proxy::new(&store, None).holder_of("k/03", Behavior::Release, 1000);

    assert_eq!(run(proxy.engine.delete_unclaimed(&proxy.store, &unclaimed)), Ok(vec![b"k/03".to_vec()]));
    assert_eq!(proxy.session_on("k/03"), Some(holder));
}

#[test]
fn keys_are_deleted_singly_if_the_claim_records_cannot_be_read() {
    let store = FakeStore::default();
    let proxy = proxy_with_plain_keys(&store, None);
    store.world().unreadable = Some(super::fake::SESSIONS);

    let KeysToDelete { unclaimed, others } = keys_to_delete(&proxy);
    assert_eq!((unclaimed.len(), others.len()), (0, PLAIN_KEYS));
}

#[test]
fn late_delete_of_a_batch_does_not_remove_a_key_that_a_client_has_seen() {
    let is_removed_late = |skipped| {
        let store = FakeStore::default();
        let proxy = proxy_with_plain_keys(&store, skipped);
        let unclaimed = keys_to_delete(&proxy).unclaimed;
        store.world().write_faults.push_back(WriteFault::Late);
        assert_eq!(run(proxy.engine.delete_unclaimed(&proxy.store, &unclaimed)), Ok(vec![b"k/00".to_vec()]));

        assert_eq!(proxy.get("k/00").unwrap().keys.len(), 1);
        store.world().deliver_late_writes();
        proxy.get("k/00").unwrap().keys.is_empty()
    };
    assert_eq!([None, Some(Safeguard::SettleWrites)].map(is_removed_late), [false, true]);
}

#[test]
fn keys_of_a_batch_that_fails_as_a_whole_are_reported_and_stay_once_they_were_read() {
    for fault in [WriteFault::Refused, WriteFault::Late] {
        let store = FakeStore::default();
        let proxy = proxy_with_plain_keys(&store, None);
        let unclaimed = keys_to_delete(&proxy).unclaimed;
        let names = Vec::from_iter((0..PLAIN_KEYS).map(|number| format!("k/{number:02}")));
        store.world().write_faults.extend(names.iter().map(|_| fault));

        let remaining = run(proxy.engine.delete_unclaimed(&proxy.store, &unclaimed)).unwrap();
        assert_eq!(remaining, Vec::from_iter(names.iter().map(String::as_bytes)));

        let all_exist = || names.iter().all(|name| proxy.get(name).unwrap().keys.len() == 1);
        assert!(all_exist());
        store.world().deliver_late_writes();
        assert!(all_exist());
    }
}
