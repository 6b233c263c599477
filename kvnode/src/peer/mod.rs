//! The peer protocol on TCP 7946: mutual TLS, length-prefixed binary frames, and many requests in flight per
//! connection.
//!
//! This file defines the requests and replies. `wire` encodes them, `codec` frames them, `tls` and `trust` authenticate
//! peers, `client` and `server` transport them, and `traffic` counts them. The module makes no decisions about quorums,
//! rings or members; payloads of other modules (epochs, gossip state, bootstrap) pass through as opaque bytes.
//! `reached` remembers the addresses at which peers have connected.

pub(crate) mod claim;
pub mod client;
mod clocks;
pub(crate) mod codec;
mod connection;
pub mod handshake;
pub(crate) mod latency;
pub(crate) mod reached;
pub mod server;
mod socket;
pub mod tls;
pub(crate) mod traffic;
pub(crate) mod trust;
pub(crate) mod wire;

#[cfg(test)]
pub(crate) mod tests;

use std::time::Instant;

use bytes::Bytes;
use protocol::digest::PartitionDigest;
use protocol::id::{EpochNumber, NodeId, NodeName, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Record;
use protocol::register;
use protocol::stamp::Stamp;
use protocol::summary::RangeSummary;
use protocol::watch::confirmation::ConfirmedPage;
use protocol::watch::feed::{FeedPage, FeedStart};
use protocol::watch::filter::KeyFilter;

/// The priority of a request. Under load, later classes wait and are refused first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TrafficClass {
    /// A request that a client is waiting for.
    Client,
    /// Read repair.
    Repair,
    /// Delivery of hints.
    Hints,
    /// Transfers of whole partitions, listings and documents.
    Sync,
}

/// A request from one node to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerRequest {
    /// A request to a replica. The coordinator uses one epoch for the whole client operation.
    Register {
        /// Epoch under which the replica set was chosen.
        epoch: EpochNumber,
        request: register::ReplicaRequest,
    },
    /// Up to [`MAX_SHARED_REQUESTS`] replica requests in one message, each with its epoch.
    Many(Vec<(EpochNumber, register::ReplicaRequest)>),
    /// A client operation, handed once to a replica that coordinates it. Never forwarded again. The deadline is
    /// absolute, so that time in transit counts.
    ForwardUntil {
        /// The deadline, in microseconds of the sender's wall clock.
        until: u64,
        /// Epoch under which the target was chosen.
        epoch: EpochNumber,
        operation: ForwardedOperation,
    },
    /// Hints and partition pushes: several records at once, answered when all are durable.
    WriteMany {
        /// Epoch under which the target was chosen.
        epoch: EpochNumber,
        /// The records to write, at most [`MAX_WRITE_MANY`].
        records: Vec<(PartitionId, Key, Record)>,
    },
    /// The stamps of at most [`MAX_SETTLED_PUTS`] puts of the sender that the receiver need not complete.
    SettledPuts(Vec<Stamp>),
    /// One page of the keys a node holds, in key order over the named partitions.
    Scan(ScanRequest),
    /// One page of a node's Paxos votes, for rebuilding a replica. The reply is as for `Scan`.
    ScanVotes(ScanRequest),
    /// Long-polls a node's change feed. The page is empty if the wait times out.
    Changes {
        /// The position at which the page starts.
        since: FeedStart,
        /// How long to wait for a first key.
        wait_millis: u32,
    },
    /// Like `Changes`, but with a filter, and the node confirms the current entries.
    ConfirmedChanges { since: FeedStart, wait_millis: u32, filter: KeyFilter },
    /// The segment hashes of the partitions whose root hash differs from the caller's.
    Digests {
        /// Epoch of the caller.
        epoch: EpochNumber,
        /// The caller's root hash of each partition.
        roots: Vec<(PartitionId, u64)>,
    },
    /// Asks how long to pause between the pages of a transfer.
    Pace,
    /// Requests the node's report on its own health.
    Report,
    /// Like `Report`, and announces that the caller's own report has changed.
    ReportChanged,
    /// An API request for the receiving node, as JSON that `api` defines.
    Relay(Bytes),
    /// A message about the cluster's tokens, as JSON that `node::tokens` defines.
    Tokens(Bytes),
    /// A message about atomic updates, encoded by `wire::update`.
    Update(Bytes),
    /// Full membership state for push/pull; bytes of `gossip::packet`.
    GossipExchange(Bytes),
    /// Requests the current ring epoch. The reply has its canonical bytes, or is empty if there is none.
    FetchEpoch,
    /// A step of the first epoch's formation; bytes of `protocol::ring::first_epoch`.
    RingCommit(Bytes),
}

/// Maximum number of records in a [`PeerRequest::WriteMany`]: about 128 KiB with 1 KiB values, well under a frame.
pub(crate) const MAX_WRITE_MANY: usize = 128;

/// Maximum number of requests in a [`PeerRequest::Many`]: a whole batch.
pub(crate) const MAX_SHARED_REQUESTS: usize = 128;

/// Maximum number of stamps in a [`PeerRequest::SettledPuts`]: 80 KiB.
pub(crate) const MAX_SETTLED_PUTS: usize = 4096;

/// A forwarded client operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardedOperation {
    /// Read a key.
    Get { key: Key, consistency: Consistency },
    /// Write or delete a key.
    Write {
        key: Key,
        consistency: Consistency,
        /// The value with expiry as an absolute hybrid time; none deletes.
        value: Option<protocol::record::Value>,
    },
}

/// A range of the keys a node holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScanRequest {
    /// Epoch of the caller.
    pub epoch: EpochNumber,
    /// The partitions to read. The reply merges them in key order.
    pub partitions: Vec<PartitionId>,
    /// The inclusive start key; empty if unbounded.
    pub start: Bytes,
    /// The exclusive end key; empty if unbounded.
    pub end: Bytes,
    /// The item limit, in the low 16 bits. The constants below use the other bits.
    pub limit: u32,
    /// Whether to return values, or only versions.
    pub with_values: bool,
}

impl ScanRequest {
    /// A bit of `limit`: list a corrupt record as a tombstone with the zero stamp instead of refusing the page.
    pub(crate) const MARK_CORRUPT: u32 = 1 << 31;
    /// A bit of `limit`: the replica may leave out tombstones and expired values.
    pub(crate) const LIVE_ONLY: u32 = 1 << 30;
    /// A bit of `limit`: the replica may reply with a summary of its live keys instead. A node of 0.9.0 ignores it.
    pub(crate) const SUMMARY: u32 = 1 << 29;
    /// The number of keys that a summary covers for each item of the limit.
    pub(crate) const SUMMARY_UNIT: usize = 1024;
    /// The unit of the byte limit in bits 16 to 27 of `limit`. A byte limit of 0 leaves the choice to the replica.
    const BYTES_UNIT: usize = 1024;

    /// Packs an item limit and an approximate byte limit into a `limit`.
    #[must_use]
    pub(crate) fn limit_of(items: usize, bytes: usize) -> u32 {
        let units = u32::try_from(bytes / Self::BYTES_UNIT).unwrap_or(u32::MAX).clamp(1, 0xfff);
        units << 16 | u32::from(u16::try_from(items).unwrap_or(u16::MAX))
    }

    /// Whether a bit of `limit` is set. A limit with every bit set has always meant "as many as possible".
    #[must_use]
    pub(crate) fn has(&self, bit: u32) -> bool {
        self.limit & bit != 0 && self.limit != u32::MAX
    }

    /// Returns the item limit.
    #[must_use]
    pub(crate) fn max_items(&self) -> usize {
        (self.limit & 0xffff) as usize
    }

    /// Returns the byte limit, or `usize::MAX` if there is none.
    #[must_use]
    pub(crate) fn max_bytes(&self) -> usize {
        match self.limit >> 16 & 0xfff {
            0 => usize::MAX,
            units => units as usize * Self::BYTES_UNIT,
        }
    }
}

/// The reply to a [`PeerRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerReply {
    /// The replica's reply to a `Register` request.
    Register(register::ReplicaReply),
    /// To `Many`, in the order of the requests. `None` stands for a value that did not fit.
    Many(Vec<Option<register::ReplicaReply>>),
    /// The result of a `ForwardUntil` request.
    Forward(ForwardReply),
    /// All records of a `WriteMany` request are durable.
    WrittenMany,
    /// To `SettledPuts`.
    Noted,
    /// To `Scan`: records in key order (tombstones included; values empty unless asked for), and whether more follow.
    Scanned {
        items: Vec<(Key, Record)>,
        /// True if the range holds more after the last item.
        more: bool,
    },
    /// To a `Scan` with [`ScanRequest::SUMMARY`].
    Summary(RangeSummary),
    /// A page of the change feed, in reply to `Changes`.
    Changes(FeedPage),
    /// A page of the change feed and its confirmations, in reply to `ConfirmedChanges`.
    ConfirmedChanges(ConfirmedPage),
    /// Partition digests, in reply to `Digests`.
    Digests(Vec<(PartitionId, PartitionDigest)>),
    /// To `Pace`: the pause, as a multiple of the time that a page took.
    Pace(u8),
    /// The health report, in reply to `Report`, as JSON that `node::status` defines.
    Report(Bytes),
    /// The response to a `Relay` request. The refusal `NotReplica` means that the API did not get the request.
    Relay(Bytes),
    /// The response to a `Tokens` request.
    Tokens(Bytes),
    /// The encoded reply to an `Update` request.
    Update(Bytes),
    /// The peer's membership state, in reply to `GossipExchange`.
    GossipExchange(Bytes),
    /// The encoded ring epoch, in reply to `FetchEpoch`.
    Epoch(Bytes),
    /// The encoded reply to a `RingCommit` request.
    RingCommit(Bytes),
    /// To any request but `Register` and `ForwardUntil` that the node did not carry out.
    Refused(register::ReplicaRefusal),
}

/// The outcome of a forwarded operation, as the coordinator saw it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ForwardReply {
    /// To `Get`: the record (also a tombstone or an expired one), none if never written.
    Got(Option<Record>),
    /// The result of a forwarded `Write`.
    Wrote {
        /// The stamp of the new record.
        stamp: Stamp,
        /// Whether the key held a live value before.
        replaced: bool,
        /// The replicas that had acknowledged the write when the reply was sent.
        acked: Vec<NodeName>,
    },
    /// The operation failed. The failure shows whether it may have been applied.
    Failed(OperationFailure),
}

/// The failure of an operation, as reported between nodes and to the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationFailure {
    pub kind: FailureKind,
    /// True if some replica may hold, or come to hold, the write.
    pub may_be_applied: bool,
    /// The number of replicas that the operation needed.
    pub required: u8,
    /// The number of replicas that replied.
    pub received: u8,
}

/// Reasons an operation fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureKind {
    /// Too few replicas can be reached.
    QuorumUnavailable,
    /// The deadline passed.
    Deadline,
    /// Queues are full; retry later.
    Overloaded,
    /// The disks of too many replicas are full.
    DiskFull,
    /// Stores of too many replicas failed.
    StoreFailed,
    /// This node has no ring yet.
    NoRing,
    /// The receiver of a forwarded operation is not a replica of the key in its epoch.
    NotReplica,
    /// The write has a TTL, and the receiving node's clock is wrong. Never sent between nodes.
    WrongClock,
}

/// A peer's identity. Its certificate proves the name, and its hello states the id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The peer's node name, as in its certificate.
    pub name: NodeName,
    /// The id of the peer's data directory.
    pub id: NodeId,
}

/// The reason that a call got no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection and the request was never sent: nothing happened there.
    #[error("not connected")]
    NotConnected,
    /// The connection's queue for this class is full; never sent.
    #[error("the queue to this peer is full")]
    QueueFull,
    /// The request does not fit a frame (about 4 MiB); never sent, and never will be.
    #[error("the request is too large for one frame")]
    TooLarge,
    /// Sent, or perhaps sent, and the connection broke: it may have been carried out.
    #[error("the connection broke")]
    Broken,
    /// Sent, and no reply came before the deadline: it may still be carried out.
    #[error("no reply before the deadline")]
    TimedOut,
}

/// Takes the reply of one call, on whichever thread it arrives; must not block.
pub(crate) type ReplySink = Box<dyn FnOnce(Result<PeerReply, CallError>) + Send>;

/// Sends the reply to one request. If it is dropped unused, the caller waits until its deadline.
pub type Responder = Box<dyn FnOnce(PeerReply) + Send>;

/// The receiving side: called by `server` for every well-formed request whose deadline has not passed.
pub trait PeerService: Send + Sync + 'static {
    /// Handles a request without blocking. Long work runs elsewhere and calls `respond` when it is done.
    fn handle(&self, from: &PeerIdentity, request: PeerRequest, deadline: Instant, respond: Responder);
}
