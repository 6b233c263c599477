//! The changes that can be submitted to the committer, in the form in which they wait in its queue.
//!
//! The submitting thread encodes records, so that the committer only compares and appends them.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::id::{NodeId, PartitionId};
use protocol::record::{Content, Record, Version};
use protocol::register::Reply;
use protocol::stamp::Stamp;

use super::draft::{Vote, VotesBefore};
use super::wal::MAX_COPIED_BYTES;
use super::{WriteError, chunk, record};

/// A record in its stored form, made by the thread that submits it.
pub(super) struct Encoded {
    pub(super) row: Bytes,
    pub(super) version: Version,
    pub(super) head: Bytes,
    pub(super) fingerprint: u64,
    pub(super) chunks: Vec<(Bytes, Bytes)>,
    pub(super) chunked_bytes: usize,
}

impl Encoded {
    /// The stored form of a record under this row.
    pub(super) fn new(row: Bytes, record: &Record) -> Self {
        Self::with_head(record::encode(&row, record), row, record)
    }

    /// The same, with a short head cut from an empty buffer that several records share.
    pub(super) fn new_in(buffer: &mut BytesMut, row: Bytes, record: &Record) -> Self {
        if Self::shared_bytes(record) == 0 {
            return Self::new(row, record);
        }
        record::encode_into(buffer, &row, record);
        Self::with_head(buffer.split().freeze(), row, record)
    }

    /// The most that a record takes of such a buffer. The log's table keeps a long head, which would pin all of it.
    pub(super) fn shared_bytes(record: &Record) -> usize {
        Some(record::max_bytes(record)).filter(|bytes| *bytes <= MAX_COPIED_BYTES).unwrap_or(0)
    }

    fn with_head(head: Bytes, row: Bytes, record: &Record) -> Self {
        let chunked_bytes = match &record.content {
            Content::Value(value) if record::is_chunked(value) => value.bytes.len(),
            _ => 0,
        };
        let chunks = chunk::split(&row, record);
        let fingerprint = record::fingerprint(&head);
        Self { version: record.version(), head, fingerprint, chunks, chunked_bytes, row }
    }

    /// Bytes it takes as stored, as hints are counted.
    pub(super) fn size(&self) -> usize {
        self.row.len() + self.head.len() + self.chunked_bytes
    }
}

/// One request of [`Mutation::Requests`].
pub(super) enum Part {
    Write(Encoded),
    Vote(Vote),
}

impl Part {
    /// Bytes it adds to the queue.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Write(write) => write.size(),
            Self::Vote(vote) => vote.size(),
        }
    }
}

/// Where the committer leaves the reply to each part. They hold only if the batch becomes durable.
pub(super) type Replies = Arc<Mutex<Vec<Result<Reply, WriteError>>>>;

/// A change that the committer can make.
pub(super) enum Mutation {
    /// Merge a record.
    Write(Encoded),
    /// Merge several records.
    WriteMany(Vec<Encoded>),
    /// Keep a record for a target.
    Hint { target: NodeId, partition: PartitionId, record: Encoded },
    /// Remove hints that still have the stamp that was delivered.
    RemoveHints { target: NodeId, delivered: Vec<(Bytes, Stamp)> },
    /// Mark a partition dirty, or clean.
    Dirty { target: NodeId, partition: PartitionId },
    /// Forget the mark, unless a mark was made since the target had this many.
    Clean { target: NodeId, partition: PartitionId, marks: u64 },
    /// Put a document, or remove it.
    Document { name: String, bytes: Option<Bytes> },
    /// Merge another replica's vote on a conditional write.
    Vote(Vote),
    /// Write and vote as a coordinator asks. Each part has its own reply.
    Requests { parts: Vec<Part>, bytes: usize, replies: Replies },
    /// Remove records and votes of a partition that moved away.
    Forget { rows: Vec<Bytes> },
    /// Keep only the stamps of values that had ended by this wall time.
    Empty { rows: Vec<Bytes>, ended_by: u64 },
    /// Remove deleted keys that still have the stamp given, and the votes on them if they are older than that.
    Drop { tombstones: Vec<(Bytes, Stamp)>, votes_before: VotesBefore },
}

impl Mutation {
    /// What it counts against the queue's bounds: writes and bytes.
    pub(super) fn weight(&self) -> (usize, usize) {
        match self {
            Self::Write(write) => (1, write.size()),
            Self::WriteMany(writes) => (writes.len(), writes.iter().map(Encoded::size).sum()),
            Self::Hint { record, .. } => (1, record.size()),
            Self::RemoveHints { delivered, .. } => (1, delivered.iter().map(|(row, _)| row.len()).sum()),
            Self::Dirty { .. } | Self::Clean { .. } => (1, 0),
            Self::Document { bytes, .. } => (1, bytes.as_ref().map_or(0, Bytes::len)),
            Self::Vote(vote) => (1, vote.size()),
            Self::Requests { parts, bytes, .. } => (parts.len(), *bytes),
            Self::Drop { tombstones, .. } => (1, tombstones.iter().map(|(row, _)| row.len()).sum()),
            Self::Forget { rows } | Self::Empty { rows, .. } => (1, rows.iter().map(Bytes::len).sum()),
        }
    }

    /// The records whose stamps are in flight while this is.
    pub(super) fn writes(&self) -> impl Iterator<Item = &Encoded> {
        let (writes, parts): (&[Encoded], &[Part]) = match self {
            Self::Write(write) => (std::slice::from_ref(write), &[]),
            Self::WriteMany(writes) => (writes, &[]),
            Self::Requests { parts, .. } => (&[], parts),
            _ => (&[], &[]),
        };
        writes.iter().chain(parts.iter().filter_map(|part| if let Part::Write(it) = part { Some(it) } else { None }))
    }

    /// How many operations it stands for in the statistics and in the size of a batch.
    pub(super) fn operations(&self) -> usize {
        if let Self::Requests { parts, .. } = self { parts.len() } else { 1 }
    }
}
