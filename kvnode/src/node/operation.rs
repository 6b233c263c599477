//! The types that the API and the node exchange for client operations: options, results and failures.
//!
//! They are plain data. The node produces the results, and the API maps them to HTTP.

use std::time::{Duration, Instant};

use protocol::id::{EpochNumber, NodeName, PartitionId, ZoneName};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Record, Value};
use protocol::stamp::Stamp;

pub(crate) use crate::peer::{FailureKind, OperationFailure};
pub(crate) use protocol::register::acceptor::OperationId;
pub(crate) use protocol::register::cas::CasCondition;
pub(crate) use protocol::register::update::{UpdateEffect, UpdateId, UpdateResult, UpdateStatus};

/// The consistency level and deadline of an operation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OperationOptions {
    pub consistency: Consistency,
    pub deadline: Instant,
}

/// A value to store. Its TTL counts from the time of the write.
#[derive(Debug, Clone)]
pub(crate) struct PutValue {
    pub bytes: bytes::Bytes,
    /// The `Content-Type` to serve the value with.
    pub content_type: Option<std::sync::Arc<str>>,
    /// The value's time to live; `None` if it never expires.
    pub ttl: Option<Duration>,
}

/// A write that is applied only if a condition holds.
#[derive(Debug, Clone)]
pub(crate) struct ConditionalWrite {
    pub condition: CasCondition,
    /// Derived from the client's idempotency key, so that a retry is recognized.
    pub id: Option<OperationId>,
    /// The client's issue time in seconds since 1970, which is the same in every attempt.
    pub issued: Option<u32>,
    /// The client's session, which lets the key store one result for many writes. It needs `id` and `issued`.
    pub session: Option<UpdateId>,
    /// The value to write; `None` deletes the key.
    pub value: Option<PutValue>,
}

/// The result of a conditional write.
#[derive(Debug, Clone)]
pub(crate) enum ConditionalResult {
    Wrote(WriteReceipt),
    /// The condition did not hold, and nothing was changed.
    NotMet {
        /// The stamp of the key's current value, if it has one.
        current: Option<Stamp>,
        /// The epoch under which the write ran.
        epoch: EpochNumber,
    },
    /// The idempotency key belongs to a different request.
    KeyReused,
    /// An earlier attempt may have been applied, but its result is gone.
    Forgotten {
        epoch: EpochNumber,
    },
}

/// An operation of a batch that can share messages with the others.
#[derive(Debug, Clone)]
pub(crate) enum BatchItem {
    /// Reads a key.
    Get(Key),
    /// Writes a key without a condition, or deletes it if there is no value.
    Write(Key, Option<PutValue>),
    /// Creates a key of a backup without a vote. It is handed back if the ring is open or the key has another record.
    Restore(Key, Value),
}

/// The result of a [`BatchItem`].
#[derive(Debug, Clone)]
pub(crate) enum BatchOutcome {
    Got(ReadResult),
    Wrote(WriteReceipt),
    Failed(FailedOperation),
}

/// An atomic update of one key.
#[derive(Debug, Clone)]
pub(crate) struct UpdateWrite {
    /// The idempotency key.
    pub name: Option<UpdateId>,
    /// The client's issue time in seconds since 1970, which is the same in every attempt.
    pub issued: Option<u32>,
    pub condition: Option<CasCondition>,
    pub effect: UpdateEffect,
    /// The TTL of a renewed or written value, or of a key that the update creates.
    pub ttl: Option<Duration>,
}

/// The result of an update, with its receipt.
#[derive(Debug, Clone)]
pub(crate) struct UpdateReceipt {
    pub verdict: UpdateResult,
    /// The replicas that hold the result. It is a durability receipt only if the update was applied.
    pub wrote: WriteReceipt,
}

/// A successful read.
#[derive(Debug, Clone)]
pub(crate) struct ReadResult {
    /// Stamp and value; none if the key is absent, deleted or expired.
    pub value: Option<(Stamp, Value)>,
    /// Epoch the read ran under.
    pub epoch: EpochNumber,
}

/// A successful write: the durability receipt.
#[derive(Debug, Clone)]
pub(crate) struct WriteReceipt {
    /// The stamp of the write.
    pub stamp: Stamp,
    /// Whether the key held a live value before.
    pub replaced: bool,
    /// The replicas that had acknowledged the write when it completed.
    pub acked: Vec<NodeName>,
    /// The key's total number of replicas.
    pub replicas_total: usize,
    /// Number of distinct zones among the replicas that acknowledged the write.
    pub zones_acked: usize,
    /// Epoch the write ran under.
    pub epoch: EpochNumber,
}

/// A failed operation with the context an error body shows.
#[derive(Debug, Clone)]
pub(crate) struct FailedOperation {
    pub failure: OperationFailure,
    /// The epoch under which the operation ran; 0 without a ring.
    pub epoch: EpochNumber,
    /// The key's partition, if it was known when the operation failed.
    pub partition: Option<PartitionId>,
    /// The partition's total number of replicas.
    pub replicas_total: usize,
}

impl FailedOperation {
    /// The failure of any operation before a ring exists.
    pub(crate) const NO_RING: Self = Self {
        failure: OperationFailure { kind: FailureKind::NoRing, may_be_applied: false, required: 0, received: 0 },
        epoch: EpochNumber(0),
        partition: None,
        replicas_total: 0,
    };
}

/// A range of keys to list.
#[derive(Debug, Clone)]
pub(crate) struct ListQuery {
    /// The inclusive start of the key range; empty for no lower bound.
    pub start: bytes::Bytes,
    /// The exclusive end of the key range; empty for no upper bound.
    pub end: bytes::Bytes,
    /// The page size, from 1 to 1000.
    pub limit: usize,
    /// Whether to return values as well as keys.
    pub with_values: bool,
    /// Whether the caller only needs the number of keys, so that the node may count them instead of listing them.
    pub may_count: bool,
    /// How many replicas of each partition are read.
    pub consistency: Consistency,
    pub deadline: Instant,
}

/// One page of a listing: live keys in order, each as new as a quorum of its replicas knew; no snapshot.
#[derive(Debug, Clone)]
pub(crate) struct ListResult {
    /// Live records in key order.
    pub items: Vec<(Key, Record)>,
    /// The key to start the next page from; none at the end.
    pub next: Option<bytes::Bytes>,
    /// The epoch under which the listing ran.
    pub epoch: EpochNumber,
    /// If the node has counted, the number of the page's keys that are not among `items`.
    pub counted: Option<u64>,
}

/// A member's liveness as seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum MemberState {
    Alive,
    /// The member missed probes, and can still refute the suspicion.
    Suspect,
    /// The member is considered failed until it refutes that.
    Dead,
    /// The member announced its shutdown.
    Left,
    /// The member is alive but asks not to be sent new work.
    Draining,
}

impl MemberState {
    /// Returns the name used in JSON and metrics.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspect => "suspect",
            Self::Dead => "dead",
            Self::Left => "left",
            Self::Draining => "draining",
        }
    }
}

/// One replica's entry in the result of `explain`.
#[derive(Debug, Clone)]
pub(crate) struct ReplicaExplanation {
    pub name: NodeName,
    pub zone: ZoneName,
    /// The replica's stamp for the key; `None` if it did not reply.
    pub stamp: Option<Stamp>,
    /// Whether the replica holds a tombstone.
    pub tombstone: bool,
    /// Whether the replica holds a value whose TTL has passed.
    pub expired: bool,
    pub latency: Option<Duration>,
    /// Number of hints that this node holds for the replica.
    pub hints: u64,
}

/// The placement of a key, and its version on each replica.
#[derive(Debug, Clone)]
pub(crate) struct KeyExplanation {
    pub partition: PartitionId,
    pub epoch: EpochNumber,
    pub replicas: Vec<ReplicaExplanation>,
}
