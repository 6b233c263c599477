//! The partition-level methods of [`Storage`]: scans, vote transfer and cleanup.
//!
//! A page is not a snapshot. Each record is read at some point during the scan, and only durable ones are returned.

use std::sync::Arc;

use bytes::Bytes;
use protocol::digest::PartitionDigest;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record};

use super::Storage;
use super::joined::JoinedCompletion;
use crate::storage::commit::batch::{Vote, VoteRequest};
use crate::storage::commit::mutation::Mutation;
use crate::storage::format::{keyspace, proposal};
use crate::storage::read::digests;
use crate::storage::read::scan::{self, OnCorrupt, PageOptions, RowKind, ScanPage, ScanQuery};
use crate::storage::{ReadError, WriteError};

impl Storage {
    /// Returns one page of records in key order across `partitions`, from `start` (inclusive) to `end` (exclusive;
    /// empty for no bound). A page has at most `limit` items and 3 MiB, or one larger item. May block for a sync, so
    /// never call it from a completion callback.
    pub fn scan(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        limit: usize,
        with_values: bool,
    ) -> Result<ScanPage, ReadError> {
        self.scan_page(partitions, start, end, PageOptions::new(limit, with_values))
    }

    /// Like [`Storage::scan`], but `page` can also limit the bytes, and leave out tombstones and expired values.
    pub(crate) fn scan_page(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        page: PageOptions,
    ) -> Result<ScanPage, ReadError> {
        let rows = RowKind::Records;
        let on_corrupt = OnCorrupt::Fail;
        scan::read_page(self.shared(), &ScanQuery { rows, partitions, start, end, page, on_corrupt })
    }

    /// Returns one page of a partition, with values, for repairing another replica. Corrupt records are counted and
    /// skipped, so that they do not block the records after them.
    pub(crate) fn scan_intact(
        &self,
        partition: PartitionId,
        start: &[u8],
        limit: usize,
    ) -> Result<ScanPage, ReadError> {
        self.scan_with_values(RowKind::Records, &[partition], start, limit, OnCorrupt::Skip)
    }

    /// Returns one page of votes, encoded as records, for [`Storage::take_over_votes`].
    pub(crate) fn scan_votes(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        limit: usize,
    ) -> Result<ScanPage, ReadError> {
        self.scan_with_values(RowKind::Votes, partitions, start, limit, OnCorrupt::Fail)
    }

    /// Like [`Storage::scan`], but a corrupt record appears as a tombstone with the zero stamp. An unreadable block
    /// appears as an empty value with that stamp, and stands for all keys after the previous one of its partition, up
    /// to its own.
    pub(crate) fn scan_marking_corrupt(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        limit: usize,
        with_values: bool,
    ) -> Result<ScanPage, ReadError> {
        let rows = RowKind::Records;
        let on_corrupt = OnCorrupt::Mark;
        let page = PageOptions::new(limit, with_values);
        scan::read_page(self.shared(), &ScanQuery { rows, partitions, start, end, page, on_corrupt })
    }

    /// Like [`Storage::scan_votes`], with the markers of [`Storage::scan_marking_corrupt`].
    pub(crate) fn scan_votes_marking_corrupt(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        limit: usize,
    ) -> Result<ScanPage, ReadError> {
        self.scan_with_values(RowKind::Votes, partitions, start, limit, OnCorrupt::Mark)
    }

    /// Reads one page from `start`, with no upper bound.
    fn scan_with_values(
        &self,
        rows: RowKind,
        partitions: &[PartitionId],
        start: &[u8],
        limit: usize,
        on_corrupt: OnCorrupt,
    ) -> Result<ScanPage, ReadError> {
        let with_values = true;
        let page = PageOptions::new(limit, with_values);
        scan::read_page(self.shared(), &ScanQuery { rows, partitions, start, end: &[], page, on_corrupt })
    }

    /// Returns a partition's digest, including records that are not durable yet. After an open, the first calls each
    /// scan a few records and return `None`. Blocks on disk I/O.
    pub(crate) fn digest(&self, partition: PartitionId) -> Result<Option<PartitionDigest>, ReadError> {
        digests::advance_digest_scan(self.shared(), partition)
    }

    /// Merges another replica's Paxos votes, and calls `done` once they are durable. The value of each record is the
    /// encoded acceptor state of its key. If one is malformed, nothing is merged.
    pub(crate) fn take_over_votes(
        &self,
        votes: Vec<(PartitionId, Key, Record)>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        let decode = |(partition, key, record): (PartitionId, Key, Record)| {
            let Content::Value(value) = record.content else { return Err(WriteError::Damaged) };
            let acceptor = proposal::decode(value.bytes).ok_or(WriteError::Damaged)?;
            Ok(Vote::new(keyspace::record_row(partition, &key), VoteRequest::TakeOver(acceptor)))
        };
        let votes: Vec<Vote> = match votes.into_iter().map(decode).collect() {
            Ok(votes) => votes,
            Err(error) => return done(Err(error)),
        };
        if votes.is_empty() {
            return done(Ok(()));
        }

        let joined = JoinedCompletion::new(votes.len(), Box::new(done));
        for vote in votes {
            let joined = Arc::clone(&joined);
            self.submit(Mutation::Vote(vote), Some(Box::new(move |outcome| joined.complete_one(outcome))));
        }
    }

    /// Whether a partition certainly has neither records nor votes. Reads the disk.
    #[must_use]
    pub(crate) fn is_empty(&self, partition: PartitionId) -> bool {
        self.heads(partition).next().is_none()
    }

    /// The rows of a partition's votes, then those of its records.
    fn heads(&self, partition: PartitionId) -> impl Iterator<Item = Result<Bytes, crate::storage::engine::Error>> {
        let records = keyspace::record_range(partition, &[], &[]);
        let ranges = [keyspace::proposal_range(records.clone()), records].into_iter();
        ranges.flat_map(|(start, end)| self.shared().store.scan(&start, &end)).map(|row| row.map(|(row, _)| row))
    }

    /// Removes up to `limit` records and votes of a partition that this node no longer holds. Once that is durable,
    /// `done` receives whether more may remain. Blocks on disk I/O.
    pub(crate) fn forget(
        &self,
        partition: PartitionId,
        limit: usize,
        done: impl FnOnce(Result<bool, WriteError>) + Send + 'static,
    ) {
        let rows: Result<Vec<Bytes>, _> = self.heads(partition).take(limit).collect();
        match rows {
            Ok(rows) if rows.is_empty() => done(Ok(false)),
            Ok(rows) => {
                let more = rows.len() == limit;
                let done = move |outcome: Result<(), WriteError>| done(outcome.map(|()| more));
                self.submit(Mutation::RemoveRows { rows }, Some(Box::new(done)));
            }
            Err(error) => done(Err(self.scan_error(error))),
        }
    }

    /// The error of a change whose rows could not be scanned. An unreadable block is counted, which starts a scrub.
    pub(super) fn scan_error(&self, error: crate::storage::engine::Error) -> WriteError {
        match self.shared().read_error(crate::storage::format::chunk::ChunkReadError::Engine(error)) {
            ReadError::Damaged => WriteError::Damaged,
            ReadError::Closed => WriteError::Closed,
            ReadError::Failed { reason } => WriteError::Failed { reason },
        }
    }

    /// Calls `done` once all previously accepted writes and hints are durable.
    pub(crate) fn settle(&self, done: impl FnOnce(Result<(), WriteError>) + Send + 'static) {
        self.submit(Mutation::Barrier, Some(Box::new(done)));
    }
}
