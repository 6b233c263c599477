//! Executes register requests and scans against the local store.
//!
//! It serves this node's coordinator and its peers alike. It checks neither epoch nor placement; callers do that
//! through `fence`.

use crate::peer::{PeerReply, ScanRequest};
use protocol::record::{Content, Record};
use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest};

use super::put_deadlines::PutDeadlines;
use crate::storage::{KeyChange, PageOptions, ReadError, Storage, WriteError, WriteOrigin};

/// Maximum number of items per scan page, regardless of the request: about 1 MiB of keys.
const SCAN_LIMIT: usize = 1000;
/// Values above this size count against their API client's memory budget for as long as they exist.
const MAX_UNCOUNTED_BYTES: usize = 16 << 10;

/// Executes a request. `done` is called exactly once, inline or on a storage thread, and must not block.
pub(in crate::node) fn execute(
    storage: &Storage,
    request: ReplicaRequest,
    origin: WriteOrigin,
    deadlines: Option<PutDeadlines>,
    done: impl FnOnce(ReplicaReply) + Send + 'static,
) {
    match request {
        ReplicaRequest::Read { partition, key } => storage.read(partition, &key, move |result| {
            done(result.map_or_else(|error| read_error_reply(&error), ReplicaReply::Record));
        }),
        ReplicaRequest::ReadVersion { partition, key } => storage.read_version(partition, &key, move |result| {
            done(result.map_or_else(|error| read_error_reply(&error), ReplicaReply::Version));
        }),
        ReplicaRequest::LatestVersion { partition, key } => {
            storage.read_latest_version(partition, &key, move |result| {
                done(result.map_or_else(|error| read_error_reply(&error), ReplicaReply::Version));
            });
        }
        ReplicaRequest::Prepare { partition, key, ballot } => {
            storage.vote(partition, &key, ballot, None, move |result| done(to_replica_reply(result)));
        }
        ReplicaRequest::Accept { partition, key, ballot, mut proposal } => {
            // A large value counts against its client's memory budget while its buffer lives. The store gets a copy, so
            // that a hung disk cannot hold on to that budget.
            if let Some(Record { content: Content::Value(value), .. }) = &mut proposal.record
                && value.bytes.len() > MAX_UNCOUNTED_BYTES
            {
                value.bytes = bytes::Bytes::copy_from_slice(&value.bytes);
            }
            storage.vote(partition, &key, ballot, Some(proposal), move |result| done(to_replica_reply(result)));
        }
        ReplicaRequest::Decide { partition, key, ballot, proposal } => {
            storage.change(partition, key, KeyChange::Decide(ballot, proposal), move |result| {
                done(to_replica_reply(result));
            });
        }
        ReplicaRequest::Put { partition, key, record, until, is_offer } => {
            let put = KeyChange::Put { record, is_offer, expires_at: deadlines.map(|all| all.expiry_of(until)) };
            storage.change(partition, key, put, move |result| done(to_replica_reply(result)));
        }
        ReplicaRequest::Write { partition, key, record } => {
            storage.write(partition, &key, &record, origin, move |result| {
                done(to_replica_reply(result.map(|()| ReplicaReply::Written)));
            });
        }
    }
}

/// Converts the result of a write or a vote to a reply.
pub(super) fn to_replica_reply(result: Result<ReplicaReply, WriteError>) -> ReplicaReply {
    result.unwrap_or_else(|error| ReplicaReply::Refused(to_refusal(&error)))
}

fn read_error_reply(_error: &ReadError) -> ReplicaReply {
    ReplicaReply::Refused(ReplicaRefusal::StoreFailed)
}

/// Converts a write error to the refusal that the coordinator gets.
pub(super) fn to_refusal(error: &WriteError) -> ReplicaRefusal {
    match error {
        WriteError::Overloaded => ReplicaRefusal::Overloaded,
        // The store saw too little free space, and refused before it wrote anything.
        WriteError::BelowFloor => ReplicaRefusal::DiskFull,
        // Unlike `StoreFailed`, this proves to the coordinator that nothing was stored.
        WriteError::FilesLost => ReplicaRefusal::NotReplica,
        // These happen during the write, so part of it may be on disk. The coordinator must not report "not applied".
        WriteError::DiskFull | WriteError::Failed { .. } => ReplicaRefusal::StoreFailed,
        WriteError::TooLarge { .. } | WriteError::Damaged | WriteError::Closed => ReplicaRefusal::StoreFailed,
    }
}

/// Reads one page of local records. `now` is a wall time in microseconds that has certainly passed.
pub(super) fn scan(storage: &Storage, request: &ScanRequest, now: u64) -> PeerReply {
    let ScanRequest { partitions, start, end, with_values, .. } = request;
    let scanned = if request.has(ScanRequest::MARK_CORRUPT) {
        storage.scan_marking_corrupt(partitions, start, end, scan_limit(request), *with_values)
    } else {
        let max_bytes = request.max_bytes();
        let live_at = request.has(ScanRequest::LIVE_ONLY).then_some(now);
        let page = PageOptions { max_bytes, live_at, ..PageOptions::new(scan_limit(request), *with_values) };
        storage.scan_page(partitions, start, end, page)
    };
    match scanned {
        Ok(page) => {
            let mut items = page.items;
            if !request.with_values {
                items.iter_mut().for_each(|(_, record)| strip_value_bytes(record));
            }
            PeerReply::Scanned { items, more: page.more }
        }
        Err(_) => PeerReply::Refused(ReplicaRefusal::StoreFailed),
    }
}

/// Reads one page of local votes.
pub(super) fn scan_votes(storage: &Storage, request: &ScanRequest) -> PeerReply {
    let marks_corrupt = request.has(ScanRequest::MARK_CORRUPT);
    let scan = if marks_corrupt { Storage::scan_votes_marking_corrupt } else { Storage::scan_votes };
    match scan(storage, &request.partitions, &request.start, scan_limit(request)) {
        Ok(page) => PeerReply::Scanned { items: page.items, more: page.more },
        Err(_) => PeerReply::Refused(ReplicaRefusal::StoreFailed),
    }
}

fn scan_limit(request: &ScanRequest) -> usize {
    request.max_items().clamp(1, SCAN_LIMIT)
}

fn strip_value_bytes(record: &mut Record) {
    if let Content::Value(value) = &mut record.content {
        value.bytes = bytes::Bytes::new();
    }
}

/// Returns the smallest key above `key`.
pub(in crate::node) fn successor_key(key: &[u8]) -> Vec<u8> {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::codec;
    use crate::storage::StorageConfig;
    use crate::storage::engine::memory::MemoryStore;
    use bytes::{Bytes, BytesMut};
    use protocol::id::{EpochNumber, PartitionId};
    use protocol::key::Key;
    use protocol::record::Value;
    use protocol::stamp::Stamp;

    /// Stores values of `bytes` bytes under maximum-length keys, and checks that the first page fits a frame.
    fn check_page_fits_a_frame(values: u32, bytes: usize) {
        let storage = Storage::open(StorageConfig::in_memory(MemoryStore::new())).expect("opens");
        let record = |number: u32| {
            let mut key = vec![b'k'; Key::MAX_BYTES - 4];
            key.extend_from_slice(&number.to_be_bytes());
            let content_type = Some("x".repeat(Value::MAX_CONTENT_TYPE_BYTES).into());
            let value = Value { bytes: vec![7; bytes].into(), content_type, expires_at: Some(u64::MAX) };
            let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Value(value) };
            (PartitionId(0), Key::parse(key).expect("a key"), record)
        };
        for number in 0..values {
            let (sender, receiver) = std::sync::mpsc::channel();
            storage.write_many(vec![record(number)], move |outcome| sender.send(outcome).expect("awaited"));
            assert_eq!(receiver.recv(), Ok(Ok(())));
        }
        let (partitions, start, end) = (vec![PartitionId(0)], Bytes::new(), Bytes::new());
        let request = ScanRequest { epoch: EpochNumber(1), partitions, start, end, limit: 1000, with_values: true };
        let reply = scan(&storage, &request, 0);
        assert!(matches!(&reply, PeerReply::Scanned { items, .. } if !items.is_empty()));
        assert!(codec::put_reply(&mut BytesMut::new(), 1, &reply).is_ok(), "{values} values of {bytes} bytes");
    }

    #[test]
    fn every_page_can_be_sent() {
        check_page_fits_a_frame(6, 1 << 20);
        check_page_fits_a_frame(6, (1 << 20) - 100);
        check_page_fits_a_frame(1000, 4096);
        check_page_fits_a_frame(1000, 0);
    }

    #[test]
    fn nothing_lies_between_a_key_and_its_successor() {
        for key in [&b"a"[..], b"", b"\xff\xff", b"a\0"] {
            let next = successor_key(key);
            assert!(next.as_slice() > key);
            assert!(
                [&b"a"[..], b"a\0", b"a\0\0", b"b", b"\xff\xff\0"]
                    .iter()
                    .all(|other| *other <= key || *other >= next.as_slice())
            );
        }
    }

    #[test]
    fn scan_passes_a_corrupt_record_only_on_request() {
        let memory = MemoryStore::new();
        let storage = Storage::open(StorageConfig::in_memory(memory.clone())).expect("opens");
        let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Tombstone };
        let records = ["a", "k", "z"].map(|key| (PartitionId(0), Key::parse(key).expect("a key"), record.clone()));
        let (sender, receiver) = std::sync::mpsc::channel();
        storage.write_many(records.to_vec(), move |outcome| sender.send(outcome).expect("awaited"));
        assert_eq!(receiver.recv(), Ok(Ok(())));
        assert_eq!(memory.damage(47, |row| row[0] == b'r' && row.ends_with(b"k")), 1);
        let times = |limit| {
            let (partitions, start, end) = (vec![PartitionId(0)], Bytes::new(), Bytes::new());
            let request = ScanRequest { epoch: EpochNumber(1), partitions, start, end, limit, with_values: true };
            let PeerReply::Scanned { items, .. } = scan(&storage, &request, 0) else { return None };
            Some(items.iter().map(|(_, record)| record.stamp.time).collect::<Vec<_>>())
        };
        assert_eq!((times(10), times(u32::MAX)), (None, None));
        assert_eq!(times(10 | ScanRequest::MARK_CORRUPT), Some(vec![1, 0, 1]));
        assert_eq!(times(2 | ScanRequest::MARK_CORRUPT), Some(vec![1, 0]));
        assert_eq!(times(ScanRequest::limit_of(1, 1 << 20)), Some(vec![1]));
    }
}
