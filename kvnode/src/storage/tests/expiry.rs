//! Reclaiming expired values and collecting tombstones frees their space and changes nothing else.

use super::*;
use crate::storage::engine::{Batch, Store};
use crate::storage::format::keyspace;
use crate::storage::handle::SweptPage;
use crate::storage::{Sweep, VoteCutoff};
use protocol::id::EpochNumber;
use protocol::register::acceptor::{Ballot, OperationId, Proposal};
use protocol::register::gc_horizon::GcHorizon;

fn expiring_value(time: u64, length: usize, expires_at: u64) -> Record {
    let value = Value { bytes: vec![9; length].into(), content_type: None, expires_at: Some(expires_at) };
    Record { stamp: stamp(time), content: Content::Value(value) }
}

fn reclaim_expired(storage: &Storage, expired_by: u64) -> SweptPage {
    let (sender, receiver) = channel();
    storage.sweep(Sweep::ExpiredValues { expired_by }, PARTITION, &[], 100, move |page| drop(sender.send(page)));
    receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("emptied")
}

#[test]
fn expired_value_becomes_tombstone_and_renewed_one_stays() {
    check_engines(|open| {
        let storage = open();
        let (gone, renewed, lasting) = (key("gone"), key("renewed"), key("lasting"));
        for (key, record) in [
            (&gone, expiring_value(5, 100_000, 7)),
            (&renewed, expiring_value(5, 10, 7)),
            (&renewed, expiring_value(6, 10, u64::MAX)),
            (&lasting, value(5, "v")),
        ] {
            write(&storage, key, &record).expect("written");
        }
        let page = reclaim_expired(&storage, u64::MAX / 2);
        assert_eq!((page.last, page.postponed), (None, 1));
        drop(storage);

        let storage = open();
        assert_eq!(read(&storage, &gone), Ok(Some(tombstone(5))), "its stamp holds off what is older");
        assert_eq!(read(&storage, &renewed), Ok(Some(expiring_value(6, 10, u64::MAX))));
        assert_eq!(read(&storage, &lasting), Ok(Some(value(5, "v"))));
        write(&storage, &gone, &expiring_value(5, 100_000, 7)).expect("a late copy of the same write");
        assert_eq!(read(&storage, &gone), Ok(Some(tombstone(5))));
        let found = scrub(&storage).expect("readable");
        assert_eq!((found.damaged, found.lost), (0, false), "the sums know of it");
    });
}

#[test]
fn sweep_continues_after_a_page_that_ends_in_a_corrupt_row_name() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    for name in ["a", "c"] {
        write(&storage, &key(name), &expiring_value(5, 10, 7)).expect("written");
    }
    let overlong_row = [&keyspace::record_row(PARTITION, &key("b"))[..], &[0; Key::MAX_BYTES]].concat();
    let mut batch = Batch::default();
    batch.put(Bytes::from(overlong_row), Bytes::new());
    memory.apply(batch).expect("memory");

    let (sender, receiver) = channel();
    let sweep = Sweep::ExpiredValues { expired_by: u64::MAX / 2 };
    storage.sweep(sweep, PARTITION, &[], 2, move |page| drop(sender.send(page)));
    let page = receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("swept");

    assert_eq!(page.last, Some(key("a")));
    assert_eq!(page.corrupt, 1);
}

/// Collects the tombstones up to this time.
fn collect_tombstones(storage: &Storage, up_to: u64, votes_before: VoteCutoff) {
    let (sender, receiver) = channel();
    let may_go = |_: &Key, version: Version| !version.is_value && version.stamp.time <= up_to;
    storage.drop_tombstones(PARTITION, &[], 100, votes_before, may_go, move |outcome| {
        sender.send(outcome).unwrap_or_default();
    });
    assert_eq!(receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion"), Ok(None));
}

#[test]
fn tombstone_is_collected_unless_votes_are_recent() {
    check_engines(|open| {
        let storage = open();
        let keys = ["old", "young", "voted", "living"].map(key);
        for (key, record) in keys.iter().zip([tombstone(5), tombstone(6), tombstone(5), value(5, "v")]) {
            write(&storage, key, &record).expect("written");
        }
        let ballot = Ballot { epoch: EpochNumber(2), round: 70, proposer: 1 };
        let (sender, receiver) = channel();
        storage.vote(PARTITION, &keys[2], ballot, None, move |outcome| drop(sender.send(outcome)));
        receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("promised");
        let left = |storage: &Storage| keys.iter().map(|key| read(storage, key).expect("readable")).collect::<Vec<_>>();

        let (epoch, micros) = (EpochNumber(3), 70);
        for votes_before in [VoteCutoff { epoch, micros }, VoteCutoff { epoch: EpochNumber(2), micros: 99 }] {
            collect_tombstones(&storage, 5, votes_before);
            assert_eq!(left(&storage), [None, Some(tombstone(6)), Some(tombstone(5)), Some(value(5, "v"))]);
        }
        collect_tombstones(&storage, 5, VoteCutoff { epoch, micros: 71 });
        drop(storage);

        let storage = open();
        assert_eq!(left(&storage), [None, Some(tombstone(6)), None, Some(value(5, "v"))]);
        assert!(
            storage.scan_votes(&[PARTITION], &[], 10).expect("readable").items.is_empty(),
            "their space is free too"
        );
        let statistics = storage.statistics();
        assert_eq!((statistics.records, statistics.tombstones), (2, 1));
        let found = scrub(&storage).expect("readable");
        assert_eq!((found.damaged, found.lost), (0, false), "the sums know of it");
    });
}

#[test]
fn incremental_digest_matches_full_rescan() {
    let counted =
        |storage: &Storage| std::iter::repeat_with(|| storage.digest(PARTITION).expect("readable")).flatten().next();
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    for number in 100..400 {
        write(&storage, &key(&number.to_string()), &value(1, "v")).unwrap();
    }
    assert_eq!(storage.digest(PARTITION), Ok(None), "the count stands behind key 163");
    for name in ["0", "100", "163", "163\0", "164", "399", "z"] {
        write(&storage, &key(name), &value(2, "v")).unwrap();
    }
    let before = counted(&storage);
    write(&storage, &key("200"), &tombstone(3)).unwrap();
    storage.forget(PARTITION, 5, drop);
    write(&storage, &key("new"), &value(3, "v")).unwrap();
    let kept = counted(&storage);
    assert_ne!(kept, before);
    storage.close();
    assert_eq!(counted(&open_memory(&memory)), kept);
}

#[test]
fn an_expired_value_stays_until_its_votes_are_settled() {
    let storage = open_memory(&MemoryStore::new());
    let (key, expired) = (key("lock"), expiring_value(5, 10, 7));
    write(&storage, &key, &expired).expect("written");
    let record = Record { stamp: Stamp { rmw: 1, ..stamp(5) }, ..value(5, "renewed") };
    let renewal = Proposal::NONE.followed_by(record, OperationId(1), true, 8);
    for (round, proposal, left) in [
        (1, None, expired.clone()),
        (1, Some(renewal), expired.clone()),
        (2, None, expired.clone()),
        (2, Some(Proposal::NONE), tombstone(5)),
    ] {
        let (ballot, (sender, receiver)) = (Ballot { epoch: EpochNumber(1), round, proposer: 1 }, channel());
        storage.vote(PARTITION, &key, ballot, proposal, move |outcome| sender.send(outcome).unwrap_or_default());
        receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("a vote");
        reclaim_expired(&storage, u64::MAX / 2);
        assert_eq!(read(&storage, &key), Ok(Some(left)), "round {round}");
    }
}

#[test]
fn conditional_delete_is_collected_only_if_it_precedes_the_run() {
    let storage = open_memory(&MemoryStore::new());
    let deleted = Record { stamp: Stamp { rmw: 1, ..stamp(5) }, ..tombstone(5) };
    let collect = |horizon| {
        let (sender, receiver) = channel();
        let sweep = Sweep::Tombstones(GcHorizon { announced: horizon, in_force: horizon });
        storage.sweep(sweep, PARTITION, &[], 100, move |page| drop(sender.send(page)));
        receiver.recv_timeout(COMPLETION_TIMEOUT).expect("a completion").expect("swept");
        ["before", "during"].map(|name| read(&storage, &key(name)) == Ok(None))
    };
    write(&storage, &key("before"), &deleted).expect("written");
    storage.begin_gc_run(10, EpochNumber(2));
    write(&storage, &key("during"), &deleted).expect("written");
    assert_eq!(collect(9), [false, false], "this process did not see that announcement");
    assert_eq!(collect(10), [true, false]);
    storage.begin_gc_run(11, EpochNumber(4));
    assert_eq!(collect(11), [true, true]);
}
