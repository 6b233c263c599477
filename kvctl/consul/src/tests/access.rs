//! What tokens may do, and what the proxy refuses to guess.

use bytes::Bytes;

use super::fake::{FakeStore, Proxy, SESSIONS, TTL, acquire, prefix, put, release, run, set, settings};
use crate::engine::Subject;
use crate::failure::Failure;
use crate::limits::MAX_LISTING_BYTES;
use crate::rules::{PutAction, Write};
use crate::session::Behavior::{Delete, Release};
use crate::session::SessionId;

fn is_denied<T>(result: &Result<T, Failure>) -> bool {
    matches!(result, Err(Failure::Denied(..)))
}

fn all_writes(id: SessionId) -> Vec<Write> {
    let mut writes = vec![set("same"), set("other"), acquire(id), release(id)];
    for cas in [0, 7] {
        writes.extend([put("same", PutAction::Set { cas: Some(cas) }), Write::Delete { cas: Some(cas) }]);
    }
    writes.push(Write::Delete { cas: None });
    writes
}

#[test]
fn a_read_only_token_is_refused_even_where_a_write_would_change_nothing() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let reader = store.read_only();
    proxy.write("plain", &set("same")).unwrap();
    let live = proxy.holder_of("held", Release, 0);
    let ended = proxy.holder_of("hidden", Delete, 15_000);
    proxy.destroy(ended);

    for key in ["absent", "plain", "held", "hidden"] {
        for write in all_writes(live) {
            assert!(is_denied(&run(proxy.engine.write(&reader, key.as_bytes(), &write))), "{key} {write:?}");
        }
    }
    for id in [live, ended] {
        assert!(is_denied(&run(proxy.engine.destroy_session(&reader, id))));
    }
    assert!(is_denied(&run(proxy.engine.renew_session(&reader, live))));
    assert!(is_denied(&run(proxy.engine.create_session(&reader, SessionId::UNKNOWN, settings(Release, 0)))));
    assert!(is_denied(&run(proxy.engine.keys_to_delete(&reader, b"empty/"))));
}

#[test]
fn a_read_only_token_sees_an_expiry_without_making_it_final() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    proxy.holder_of("lock", Delete, 0);
    store.world().now += 2 * TTL;

    let writes = store.world().applied_writes;
    assert!(run(proxy.engine.read(&store.read_only(), &prefix(""))).unwrap().keys.is_empty());
    assert_eq!(store.world().applied_writes, writes);
}

#[test]
fn a_session_that_cannot_be_read_is_never_taken_as_ended() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let id = proxy.holder_of("other/lock", Delete, 0);
    let statuses = |store: &FakeStore| {
        let read = |subject| run(proxy.engine.read(store, &subject)).map(drop);
        let write = run(proxy.engine.write(store, b"other/lock", &set(""))).map(drop);
        let results = [read(Subject::Key("other/lock".into())), read(prefix("other/")), write];
        results.map(|result| result.unwrap_err().status().as_u16())
    };

    assert_eq!(statuses(&store.limited_to("other/")), [403; 3]);
    store.world().unreadable = Some(SESSIONS);
    assert_eq!(statuses(&store), [500; 3]);
    store.world().unreadable = None;
    store.world().put_natively(&format!("{SESSIONS}{id}"), "{}".into(), "text/plain");
    assert_eq!(statuses(&store), [500; 3]);
}

#[test]
fn a_lock_with_a_foreign_session_counts_as_held_and_is_not_followed() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let id = proxy.session(Release, 0);
    for session in [format!("other/sessions/{id}"), format!("{SESSIONS}{id}/x"), format!("{SESSIONS}x"), String::new()]
    {
        let content_type = format!(r#"a/b; consul-session="{session}"; consul-end="delete"; consul-delay="0""#);
        store.world().put_natively("lock", Bytes::new(), &content_type);

        let writes = store.world().applied_writes;
        assert_eq!(proxy.session_on("lock"), Some(SessionId::UNKNOWN));
        for write in all_writes(id) {
            assert_eq!(proxy.write("lock", &write), Err(Failure::ForeignLock));
        }
        assert_eq!(store.world().applied_writes, writes);
    }
}

#[test]
fn sessions_are_not_keys() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let id = proxy.holder_of("app/lock", Release, 0);
    let key = format!("{SESSIONS}{id}");

    assert!(is_denied(&proxy.get(&key)));
    assert!(all_writes(id).iter().all(|write| is_denied(&proxy.write(&key, write))));
    assert_eq!(run(proxy.engine.read(&store, &prefix(""))).unwrap().keys.len(), 1);
    assert_eq!(run(proxy.engine.keys_to_delete(&store, b"app/")).unwrap().others, [b"app/lock".to_vec()].into());
}

#[test]
fn a_listing_has_all_pages_up_to_its_limit() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let value = Bytes::from(vec![0; MAX_LISTING_BYTES / 8 - 1]);
    for key in 0..8 {
        store.world().put_natively(&key.to_string(), value.clone(), "a/b");
    }
    assert_eq!(run(proxy.engine.read(&store, &prefix(""))).unwrap().keys.len(), 8);

    store.world().put_natively("9", Bytes::new(), "a/b");
    assert!(matches!(run(proxy.engine.read(&store, &prefix(""))), Err(Failure::TooLarge(_))));
}
