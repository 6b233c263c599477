//! Writes and votes that share one operation: each has its own reply, and none is acknowledged before the sync.

use protocol::id::EpochNumber;
use protocol::register::acceptor::Ballot;
use protocol::register::{ReplicaRefusal, ReplicaReply};

use super::*;
use crate::storage::wal::MAX_COPIED_BYTES;
use crate::storage::{KeyChange, MAX_VALUE_BYTES};

type Replies = Vec<Result<ReplicaReply, WriteError>>;

fn start_changes(storage: &Storage, changes: Vec<(&str, KeyChange)>) -> Receiver<Replies> {
    let (sender, receiver) = channel();
    let changes = changes.into_iter().map(|(name, change)| (PARTITION, key(name), change)).collect();
    storage.change_all(changes, move |replies| sender.send(replies).unwrap_or_default());
    receiver
}

fn apply_changes(storage: &Storage, changes: Vec<(&str, KeyChange)>) -> Replies {
    start_changes(storage, changes).recv_timeout(COMPLETION_TIMEOUT).expect("a completion")
}

fn put(time: u64, bytes: usize) -> KeyChange {
    KeyChange::Write(value(time, vec![7; bytes]))
}

fn ballot(round: u64) -> Ballot {
    Ballot { epoch: EpochNumber(1), round, proposer: 1 }
}

#[test]
fn a_refused_or_corrupt_key_fails_alone() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    write(&storage, &key("corrupt"), &value(1, "v")).unwrap();
    assert_eq!(memory.damage(47, |row| row[0] == b'r'), 1);
    let (bytes, max) = (MAX_VALUE_BYTES + 1, MAX_VALUE_BYTES);
    let (changes, expected): (Vec<_>, Vec<_>) = [
        (("long", put(1, bytes)), Err(WriteError::TooLarge { bytes, max })),
        (("k", put(2, 1)), Ok(ReplicaReply::Written)),
        (("corrupt", put(2, 1)), Err(WriteError::Damaged)),
        (("long", put(1, bytes)), Err(WriteError::TooLarge { bytes, max })),
        (
            ("k", KeyChange::Vote(ballot(2), None)),
            Ok(ReplicaReply::Promised { newest: value(2, "").version(), accepted: None }),
        ),
        (("k", KeyChange::Vote(ballot(1), None)), Ok(ReplicaReply::Outbid { promised: ballot(2) })),
    ]
    .into_iter()
    .unzip();
    assert_eq!(apply_changes(&storage, changes), expected);
    let statistics = storage.statistics();
    assert_eq!((statistics.damaged_reads, statistics.committed_operations, statistics.queued_writes), (1, 5, 0));
}

#[test]
fn only_the_expired_puts_of_an_operation_are_dropped() {
    let storage = open_memory(&MemoryStore::new());
    let now = crate::runtime::clock::monotonic_now();
    let peer_put =
        |is_offer, time_left| KeyChange::Put { record: value(1, "v"), is_offer, expires_at: Some(now + time_left) };
    let names = ["late put", "late offer", "put"];
    let changes =
        [peer_put(false, Duration::ZERO), peer_put(true, Duration::ZERO), peer_put(false, COMPLETION_TIMEOUT)];

    let replies = apply_changes(&storage, names.into_iter().zip(changes).collect());

    let expired = ReplicaReply::Refused(ReplicaRefusal::Expired);
    assert_eq!(replies, [Ok(expired.clone()), Ok(expired), Ok(ReplicaReply::Written)]);
    let is_stored = |name| storage.latest_version(PARTITION, &key(name)).unwrap().is_value;
    assert_eq!(names.map(is_stored), [false, false, true]);
}

#[test]
fn replies_and_reads_wait_for_the_sync_and_fail_with_it() {
    let memory = MemoryStore::new();
    let storage = open_memory(&memory);
    write(&storage, &key("old"), &value(5, "v")).unwrap();
    let rows = memory.row_count();
    memory.hold_syncs(true);
    let pending = start_changes(&storage, vec![("old", put(1, 1)), ("new", put(1, 1)), ("old", put(2, 1))]);
    while memory.row_count() == rows {
        std::thread::yield_now();
    }
    let reading = start_read(&storage, &key("new"));
    assert!(pending.try_recv().is_err() && reading.try_recv().is_err());
    memory.fail_syncs(true);
    memory.hold_syncs(false);
    let replies = pending.recv_timeout(COMPLETION_TIMEOUT).expect("a completion");
    assert_eq!(replies.iter().filter(|reply| matches!(reply, Err(WriteError::Failed { .. }))).count(), 3);
    assert!(matches!(reading.recv_timeout(COMPLETION_TIMEOUT), Ok(Err(ReadError::Failed { .. }))));
}

#[test]
fn every_change_counts_against_the_queue() {
    let storage = Storage::open(StorageConfig { queue_writes: 2, ..StorageConfig::in_memory(MemoryStore::new()) })
        .expect("opens");
    let puts = |count| (1..=count).map(|time| ("k", put(time, 1))).collect();
    assert_eq!(apply_changes(&storage, puts(3)), vec![Err(WriteError::Overloaded); 3]);
    assert_eq!(
        (storage.latest_version(PARTITION, &key("k")), storage.statistics().refused_overloaded),
        (Ok(Version::NONE), 3)
    );
    assert_eq!(apply_changes(&storage, puts(2)), vec![Ok(ReplicaReply::Written); 2]);
}

#[test]
fn a_full_disk_refuses_values_and_takes_the_tombstones_beside_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let config = StorageConfig {
        free_floor: DiskFloor { most_bytes: u64::MAX, percent: 100 },
        ..StorageConfig::new(directory.path())
    };
    let storage = Storage::open(config).expect("opens");
    let replies = apply_changes(&storage, vec![("a", put(1, 1)), ("b", KeyChange::Write(tombstone(1)))]);
    assert_eq!(replies, [Err(WriteError::BelowFloor), Ok(ReplicaReply::Written)]);
    assert_eq!(apply_changes(&storage, vec![("a", put(1, 1))]), [Err(WriteError::BelowFloor)]);
}

#[test]
fn values_of_every_length_are_stored() {
    let lengths: Vec<_> = (MAX_COPIED_BYTES - 40..MAX_COPIED_BYTES).chain([0, 4096, 10_000]).collect();
    let names: Vec<_> = lengths.iter().map(usize::to_string).collect();
    check_engines(|open| {
        let storage = open();
        let changes = names.iter().zip(&lengths).map(|(name, length)| (name.as_str(), put(1, *length))).collect();
        assert_eq!(apply_changes(&storage, changes), vec![Ok(ReplicaReply::Written); names.len()]);
        let check = |storage: &Storage| {
            for (name, length) in names.iter().zip(&lengths) {
                assert_eq!(read(storage, &key(name)), Ok(Some(value(1, vec![7; *length]))));
            }
        };
        check(&storage);
        storage.close();
        check(&open());
    });
}
