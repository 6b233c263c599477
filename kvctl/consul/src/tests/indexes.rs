//! Indexes grow with each change, also if reads overtake each other, the clock goes back or the table is full.

use std::num::NonZeroUsize;

use proptest::prelude::*;

use super::fake::{FakeStore, Proxy, TTL, prefix, put, run, set};
use crate::indexes::{Fingerprint, IndexTable};
use crate::rules::{PutAction, Write};
use crate::session::Behavior;
use crate::transaction::Step;

fn fingerprint(number: usize) -> Fingerprint {
    Fingerprint::of([number.to_le_bytes()])
}

proptest! {
    /// Each step changes the key, begins a read, or ends one of the reads under way.
    #[test]
    fn a_newer_state_has_a_higher_index(steps in prop::collection::vec((0..3, any::<usize>(), 0..50_u64), 0..80)) {
        let mut table = IndexTable::new(NonZeroUsize::MIN, 0);
        let mut version = 0;
        let mut reads = Vec::new();
        let mut responses: Vec<(usize, u64)> = Vec::new();
        for (action, choice, now) in steps {
            if action == 0 {
                version += 1;
            } else if action == 1 || reads.is_empty() {
                reads.push((table.begin_read(), version));
            } else {
                let (start, seen) = reads.swap_remove(choice % reads.len());
                let index = table.observe(fingerprint(0), fingerprint(seen), (choice % 2 == 0).then_some(choice as u64 % 60), start, now);
                responses.extend(index.map(|index| (seen, index)));
            }
        }

        for (first, second) in responses.iter().zip(responses.iter().skip(1)) {
            prop_assert_eq!(first.0.cmp(&second.0), first.1.cmp(&second.1));
        }
        prop_assert!(responses.iter().all(|(_, index)| table.may_have_issued(*index)));
    }
}

proptest! {
    /// Each step changes, creates or deletes one of three keys, gets one, or lists all. The table forgets often.
    #[test]
    fn a_listing_has_its_highest_index_unless_that_would_hide_a_change(
        capacity in 3..8_usize,
        steps in prop::collection::vec((0..4, 0..3_usize), 0..60),
    ) {
        let mut table = IndexTable::new(NonZeroUsize::new(capacity).unwrap(), 0);
        let mut versions = [None; 3];
        let mut last: Option<([Option<usize>; 3], u64)> = None;
        let mut has_deletion = false;
        for (number, (action, key)) in steps.into_iter().enumerate() {
            let get = |table: &mut IndexTable, key: usize| {
                table.observe(fingerprint(key), fingerprint(versions[key]?), None, table.begin_read(), 0)
            };
            match action {
                0 => versions[key] = Some(number),
                1 => has_deletion |= versions[key].take().is_some(),
                2 => drop(get(&mut table, key)),
                _ => {
                    let start = table.begin_listing(fingerprint(9));
                    let indexes: Vec<u64> = (0..3).filter_map(|key| get(&mut table, key)).collect();
                    let index = table.observe_listing(fingerprint(9), &indexes, start, 0).index;

                    let highest = indexes.into_iter().max();
                    prop_assert!(Some(index) >= highest);
                    prop_assert!(has_deletion || capacity < 4 || highest.is_none_or(|highest| highest == index));
                    if let Some((old_versions, old_index)) = last.replace((versions, index)) {
                        prop_assert!(index > old_index || index == old_index && versions == old_versions);
                    }
                }
            }
        }
    }
}

#[test]
fn a_forgotten_key_gets_a_higher_index() {
    let mut table = IndexTable::new(NonZeroUsize::MIN, 0);
    let indexes =
        [1, 1, 2, 1].map(|key| table.observe(fingerprint(key), fingerprint(0), None, table.begin_read(), 100));
    assert_eq!(indexes, [100, 100, 101, 102].map(Some));
    assert_eq!([0, 102, 103].map(|index| table.may_have_issued(index)), [false, true, false]);
}

#[test]
fn only_a_visible_change_raises_the_index_of_a_key_and_its_listing() {
    let store = FakeStore::default();
    let proxy = Proxy::new(&store, None);
    let indexes = || [proxy.get("k").unwrap().index, run(proxy.engine.read(&store, &prefix(""))).unwrap().index];
    let mut last = indexes();
    let mut has_grown = || {
        let before = std::mem::replace(&mut last, indexes());
        assert_eq!(last[0].cmp(&before[0]), last[1].cmp(&before[1]));
        assert!(last[0] >= before[0] && last[1] < 1 << 53);
        last != before
    };

    for (write, is_change) in [(set("1"), true), (set("1"), false), (Write::Delete { cas: None }, true)] {
        proxy.write("k", &write).unwrap();
        assert_eq!(has_grown(), is_change, "{write:?}");
    }
    let id = proxy.holder_of("k", Behavior::Release, 0);
    assert!(has_grown());
    assert!(proxy.renews(id) && !has_grown());
    store.world().now += 2 * TTL;
    assert!(has_grown());

    let cas = Some(run(proxy.engine.read(&store, &prefix(""))).unwrap().keys[0].index);
    assert_eq!(["a", "b"].map(|value| proxy.write("k", &put(value, PutAction::Set { cas }))), [Ok(true), Ok(false)]);
}

#[test]
fn index_of_a_transaction_outlives_the_proxy_until_the_key_changes() {
    let save = |proxy: &Proxy, value: &str, cas: u64| {
        let steps = [Step::Write(put(value, PutAction::Set { cas: Some(cas) }))];
        run(proxy.engine.transact(&proxy.store, b"k", &steps)).unwrap().ok().map(|results| results[0].index)
    };
    for change in ["none", "put", "transaction", "delete"] {
        let store = FakeStore::default();
        let first = Proxy::new(&store, None);
        let index = save(&first, "1", 0).unwrap();
        first.write("other", &set("x")).unwrap();
        let listing = run(first.engine.read(&store, &prefix(""))).unwrap().index;
        match change {
            "put" => assert_eq!(first.write("k", &set("2")), Ok(true)),
            "transaction" => assert!(save(&first, "2", index).is_some()),
            "delete" => assert_eq!(first.write("k", &Write::Delete { cas: None }), Ok(true)),
            _ => {}
        }
        first.write("other", &Write::Delete { cas: None }).unwrap();

        let restarted = Proxy::new(&store, None);
        assert!(run(restarted.engine.read(&store, &prefix(""))).unwrap().index > listing, "{change}");
        assert_eq!(save(&restarted, "3", index).is_some(), change == "none", "{change}");
    }
}
