//! The changes that can be submitted to the committer, in the form in which they wait in its queue.
//!
//! The submitting thread encodes records, so that the committer only compares and appends them.

use std::sync::Arc;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::id::{NodeId, PartitionId};
use protocol::record::{Content, Record, Version};
use protocol::register::ReplicaReply;
use protocol::stamp::Stamp;

use super::batch::{DecidingVote, Vote, VoteCutoff};
use crate::storage::WriteError;
use crate::storage::format::{chunk, record};
use crate::storage::wal::MAX_COPIED_BYTES;

/// A record in its stored form, made by the thread that submits it.
pub(in crate::storage) struct EncodedRecord {
    pub(in crate::storage) row: Bytes,
    pub(in crate::storage) version: Version,
    pub(in crate::storage) head: Bytes,
    pub(in crate::storage) fingerprint: u64,
    pub(in crate::storage) chunks: Vec<(Bytes, Bytes)>,
    pub(in crate::storage) chunked_bytes: usize,
    /// Whether the value also replaces a tombstone with its own stamp, because it was erased too early.
    pub(in crate::storage) restores_erased: bool,
}

impl EncodedRecord {
    /// The stored form of a record under this row.
    pub(in crate::storage) fn new(row: Bytes, record: &Record) -> Self {
        Self::with_head(record::encode(&row, record), row, record)
    }

    /// Like `new`, but splits a short head off a buffer that several records share. The buffer must be empty.
    pub(in crate::storage) fn new_in(buffer: &mut BytesMut, row: Bytes, record: &Record) -> Self {
        if Self::shared_bytes(record) == 0 {
            return Self::new(row, record);
        }
        record::encode_into(buffer, &row, record);
        Self::with_head(buffer.split().freeze(), row, record)
    }

    /// Returns the most that a record needs of a shared buffer; 0 for a long head, which the log would keep and so pin
    /// it.
    pub(in crate::storage) fn shared_bytes(record: &Record) -> usize {
        let bytes = record::max_bytes(record);
        if bytes <= MAX_COPIED_BYTES { bytes } else { 0 }
    }

    fn with_head(head: Bytes, row: Bytes, record: &Record) -> Self {
        let chunked_bytes = match &record.content {
            Content::Value(value) if record::is_chunked(value) => value.bytes.len(),
            _ => 0,
        };
        let chunks = chunk::split(&row, record);
        let fingerprint = record::fingerprint(&head);
        Self { version: record.version(), head, fingerprint, chunks, chunked_bytes, row, restores_erased: false }
    }

    /// Returns the stored size, as counted against the hint limit.
    pub(in crate::storage) fn size(&self) -> usize {
        self.row.len() + self.head.len() + self.chunked_bytes
    }
}

/// One request of [`Mutation::Requests`].
pub(in crate::storage) enum RequestPart {
    Write(EncodedRecord),
    /// A peer's put, which is dropped if its batch is built at `expires_at` or later.
    Put {
        record: EncodedRecord,
        is_offer: bool,
        expires_at: Option<Instant>,
    },
    Vote(Vote),
    /// A vote for a proposal, and the proposal's record, which is stored only if the vote is granted.
    Decide(Box<DecidingVote>),
}

impl RequestPart {
    fn write(&self) -> Option<&EncodedRecord> {
        match self {
            Self::Write(write) | Self::Put { record: write, .. } => Some(write),
            Self::Decide(vote) => Some(&vote.record),
            Self::Vote(_) => None,
        }
    }

    /// Returns the bytes that the part counts against the queue limit.
    pub(in crate::storage) fn size(&self) -> usize {
        match self {
            Self::Write(write) | Self::Put { record: write, .. } => write.size(),
            Self::Vote(vote) => vote.size(),
            Self::Decide(vote) => vote.record.size(),
        }
    }
}

/// The slot in which the committer leaves each part's reply. They are valid only if the batch becomes durable.
pub(in crate::storage) type Replies = Arc<Mutex<Vec<Result<ReplicaReply, WriteError>>>>;

/// The part of the queue that a mutation counts against, so that one kind of work cannot crowd out another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum QueueShare {
    /// Clients' writes and votes, and the node's few documents and self-tests.
    Clients,
    /// The hints that this node keeps for others.
    Hints,
    /// Repairs, state transfers, the hints that other nodes deliver, sweeps and barriers.
    Maintenance,
}

impl QueueShare {
    pub(in crate::storage) const COUNT: usize = 3;
}

/// A change that the committer can make.
pub(in crate::storage) enum Mutation {
    /// Merge a record.
    Write(EncodedRecord),
    /// Merge several records.
    WriteMany(Vec<EncodedRecord>),
    /// Store a hint for `target`.
    Hint { target: NodeId, partition: PartitionId, record: EncodedRecord },
    /// Remove hints that still have the stamp that was delivered.
    RemoveHints { target: NodeId, delivered: Vec<(Bytes, Stamp)> },
    /// Mark a partition as needing a full push to `target`.
    MarkDirty { target: NodeId, partition: PartitionId },
    /// Clear a dirty mark, unless the target was marked again after mark number `marks`.
    ClearDirty { target: NodeId, partition: PartitionId, marks: u64 },
    /// Put a document, or remove it.
    Document { name: String, bytes: Option<Bytes> },
    /// Merge another replica's vote on a conditional write.
    Vote(Vote),
    /// Write and vote as a coordinator asks. Each part has its own reply.
    Requests { parts: Vec<RequestPart>, bytes: usize, replies: Replies },
    /// Remove records and votes of a partition that moved away.
    RemoveRows { rows: Vec<Bytes> },
    /// Replace values that expired by this wall time with tombstones.
    ReclaimExpired { rows: Vec<Bytes>, ended_by: u64 },
    /// Remove tombstones that still have the given stamp, along with their votes if those predate `votes_before`. The
    /// zero stamp stands for a key that has only votes.
    DropTombstones { tombstones: Vec<(Bytes, Stamp)>, votes_before: VoteCutoff },
    /// Change nothing, but write to the log and sync it.
    SelfTest,
    /// Change nothing, and complete after all earlier operations.
    Barrier,
}

impl Mutation {
    /// Whether the mutation stores clients' data or votes on it, as opposed to the node's own bookkeeping.
    pub(in crate::storage) fn stores_client_data(&self) -> bool {
        matches!(self, Self::Write(_) | Self::WriteMany(_) | Self::Hint { .. } | Self::Vote(_) | Self::Requests { .. })
    }

    pub(in crate::storage) fn share(&self) -> QueueShare {
        match self {
            Self::Write(_) | Self::Requests { .. } | Self::Document { .. } | Self::SelfTest => QueueShare::Clients,
            Self::Hint { .. } | Self::RemoveHints { .. } | Self::MarkDirty { .. } | Self::ClearDirty { .. } => {
                QueueShare::Hints
            }
            Self::WriteMany(_)
            | Self::Vote(_)
            | Self::RemoveRows { .. }
            | Self::ReclaimExpired { .. }
            | Self::DropTombstones { .. }
            | Self::Barrier => QueueShare::Maintenance,
        }
    }

    /// Whether later operations may be committed first. Hints have rows of their own, which no other operation reads or
    /// changes. A barrier must wait for the hints before it, but need not hold up the writes behind it.
    pub(in crate::storage) fn is_deferrable(&self) -> bool {
        self.share() == QueueShare::Hints || matches!(self, Self::Barrier)
    }

    /// Returns the writes and bytes that this mutation counts against the queue limits.
    pub(in crate::storage) fn weight(&self) -> (usize, usize) {
        match self {
            Self::Write(write) => (1, write.size()),
            Self::WriteMany(writes) => (writes.len(), writes.iter().map(EncodedRecord::size).sum()),
            Self::Hint { record, .. } => (1, record.size()),
            Self::RemoveHints { delivered, .. } => (1, delivered.iter().map(|(row, _)| row.len()).sum()),
            Self::MarkDirty { .. } | Self::ClearDirty { .. } | Self::SelfTest | Self::Barrier => (1, 0),
            Self::Document { bytes, .. } => (1, bytes.as_ref().map_or(0, Bytes::len)),
            Self::Vote(vote) => (1, vote.size()),
            Self::Requests { parts, bytes, .. } => (parts.len(), *bytes),
            Self::DropTombstones { tombstones, .. } => (1, tombstones.iter().map(|(row, _)| row.len()).sum()),
            Self::RemoveRows { rows } | Self::ReclaimExpired { rows, .. } => (1, rows.iter().map(Bytes::len).sum()),
        }
    }

    /// Returns the records that the in-flight table must track for this mutation.
    pub(in crate::storage) fn writes(&self) -> impl Iterator<Item = &EncodedRecord> {
        let (writes, parts): (&[EncodedRecord], &[RequestPart]) = match self {
            Self::Write(write) => (std::slice::from_ref(write), &[]),
            Self::WriteMany(writes) => (writes, &[]),
            Self::Requests { parts, .. } => (&[], parts),
            _ => (&[], &[]),
        };
        writes.iter().chain(parts.iter().filter_map(RequestPart::write))
    }

    /// How many operations the mutation counts as, in the statistics and in the size of a batch.
    pub(in crate::storage) fn operations(&self) -> usize {
        if let Self::Requests { parts, .. } = self { parts.len() } else { 1 }
    }
}
