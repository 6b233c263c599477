//! Listings succeed beside busy keys, and their limit counts only what they show.

use std::pin::pin;
use std::task::Poll;

use super::fake::{FakeStore, Proxy, SESSIONS, acquire, prefix, put, run, set, step};
use crate::engine::{Detail, Subject};
use crate::failure::Failure;
use crate::limits::MAX_LISTING_KEYS;
use crate::rules::PutAction;
use crate::session::Behavior::{Delete, Release};

fn fill(store: &FakeStore, prefix: &str, count: usize, content_type: &str) {
    for number in 0..count {
        store.world().put_natively(&format!("{prefix}{number}"), "1".into(), content_type);
    }
}

/// Returns the Content-Type of a key whose `delete` session has ended.
fn hidden_type(proxy: &Proxy) -> String {
    let id = proxy.session(Delete, 0);
    proxy.destroy(id);
    format!(r#"a/b; consul-session="{SESSIONS}{id}"; consul-end="delete"; consul-delay="0""#)
}

#[test]
fn a_busy_key_does_not_repeat_a_listing() {
    for busy in ["k0", "lock"] {
        let store = FakeStore::default();
        let proxy = Proxy::new(&store, None);
        fill(&store, "k", 8, "a/b");
        let holder = proxy.holder_of("lock", Release, 0);

        // The key changes more slowly than a get takes, and faster than a page. Another client lists after each change.
        let subject = prefix("");
        let mut listing = pin!(proxy.engine.read(&store, &subject));
        let mut pages = 0;
        let mut newest = 0;
        let snapshot = (0..200).find_map(|change| {
            proxy.write(busy, &put(&change.to_string(), PutAction::Set { cas: None })).unwrap();
            newest = run(proxy.engine.read(&store, &subject)).unwrap().index;

            let before = store.world().pages;
            let result =
                (0..10).find_map(|_| if let Poll::Ready(it) = step(listing.as_mut()) { Some(it) } else { None });
            pages += store.world().pages - before;
            result
        });

        let snapshot = snapshot.expect("the listing ends").unwrap();
        assert_eq!((snapshot.keys.len(), snapshot.keys[8].state.session()), (9, Some(holder)));
        assert!(pages <= 8, "{pages} pages are more than two passes");
        assert!(snapshot.index <= newest && snapshot.is_overtaken == (snapshot.index < newest));
    }
}

#[test]
fn a_listing_has_the_highest_index_of_its_keys_until_one_is_deleted() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let is_highest = || {
        let snapshot = run(proxy.engine.read(&store, &prefix(""))).unwrap();
        snapshot.keys.iter().map(|key| key.index).max() == Some(snapshot.index)
    };
    let id = proxy.session(Delete, 0);
    for (key, write) in [("a", set("1")), ("b", acquire(id)), ("a", set("2"))] {
        proxy.write(key, &write).unwrap();
        assert!(is_highest());
    }

    proxy.destroy(id);
    assert!(!is_highest());
    proxy.write("a", &set("3")).unwrap();
    assert!(is_highest());
}

#[test]
fn hidden_keys_do_not_count_against_the_limit() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    fill(&store, "k/hidden", MAX_LISTING_KEYS + 1, &hidden_type(&proxy));
    fill(&store, "k/shown", 2, "a/b");

    assert_eq!(run(proxy.engine.read(&store, &prefix("k/"))).unwrap().keys.len(), 2);
    let to_delete = run(proxy.engine.keys_to_delete(&store, b"k/")).unwrap();
    assert_eq!(to_delete.unclaimed.len() + to_delete.others.len(), MAX_LISTING_KEYS + 3);
}

#[test]
fn with_a_separator_the_limit_counts_names() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let hidden = hidden_type(&proxy);
    fill(&store, "a/", MAX_LISTING_KEYS + 1, "a/b");
    fill(&store, "b/", 5000, "a/b");
    fill(&store, "b0", 1, "a/b");
    fill(&store, "c/", 1500, &hidden);
    fill(&store, "d/", 1500, &hidden);
    fill(&store, "d/shown", 1, "a/b");

    let names = |separator: &str| {
        let detail = Detail::Names { separator: separator.to_owned() };
        let snapshot = run(proxy.engine.read(&store, &Subject::Prefix { prefix: Vec::new(), detail }))?;
        Ok(snapshot.keys.into_iter().map(|key| String::from_utf8(key.key).unwrap()).collect::<Vec<_>>())
    };
    assert_eq!(names("/").unwrap(), ["a/0", "b/0", "b00", "d/shown0"]);
    assert_eq!(store.world().pages, 15, "the rest of b/ is skipped");
    assert!(matches!(names("-"), Err(Failure::TooLarge(_))));
}
