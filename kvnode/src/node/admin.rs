//! The types of administrative requests and their results: bootstrap, ring changes, the lease and the cluster view.
//!
//! They are plain data, separate from `service`, which re-exports them, so that a group can use them without depending
//! on the groups that the service trait names. `facts` translates the view for the health model.

pub(super) mod expiry_clock;
mod facts;

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::id::{ClusterId, EpochNumber, NodeId, NodeName, PartitionId, ZoneName};

use super::operation::MemberState;

/// The reason that an API request for another node got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RelayError {
    /// The request did not reach the node's API.
    Unreachable,
    /// The request may have been executed.
    NoResponse,
}

/// A requested ring change, by node name. A node that is already in the requested state is left alone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RingChange {
    /// Nodes that get their share of the data: members that are not in the ring yet, or were drained.
    pub add: Vec<NodeName>,
    /// Nodes to empty and keep in the ring.
    pub drain: Vec<NodeName>,
    /// Nodes to empty and remove from the ring.
    pub remove: Vec<NodeName>,
    /// Abort the running rebalance instead. Partitions that have arrived stay.
    pub abort: bool,
    /// The epoch that the request is based on. The request is refused if the ring has changed since.
    pub epoch: Option<EpochNumber>,
    /// Proceed even if the ring would no longer survive the loss of a zone.
    pub accept_risk: bool,
    /// Only report what would happen.
    pub dry_run: bool,
}

/// The result, or predicted result, of a ring change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RingChangeOutcome {
    /// The epoch that starts the change; the current one for a no-op or a dry run.
    pub epoch: EpochNumber,
    /// Number of partition replicas that move to another node.
    pub moves: usize,
    /// Each node's partition count before and after the change.
    pub partitions: BTreeMap<NodeName, (usize, usize)>,
    /// A zone whose loss the ring survives now, but would not survive after the change.
    pub loses: Option<ZoneName>,
}

/// The result, or predicted result, of a forced recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecoveryOutcome {
    /// The forced epoch; the current one for a dry run.
    pub epoch: EpochNumber,
    /// The nodes that came back without their data.
    pub lost: Vec<NodeName>,
    /// Total number of partitions.
    pub partitions: usize,
    /// Number of partitions whose latest writes may be missing.
    pub at_risk: usize,
    /// Number of partitions that have no complete replica left.
    pub without_copy: usize,
}

/// A failed ring change. The ring is unchanged, except possibly after `Unconfirmed`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RingChangeError {
    #[error("there is no ring yet")]
    NoRing,
    /// Some names match neither a ring node nor a live member.
    #[error("unknown or down, as seen from this node: {}", join_names(missing))]
    Missing { missing: Vec<NodeName> },
    /// The ring was changed concurrently.
    #[error("the ring has moved on to epoch {current}")]
    MovedOn { current: EpochNumber },
    /// The result would be an invalid ring, or another change must finish first.
    #[error("{reason}")]
    Refused { reason: String },
    /// The change would reduce fault tolerance.
    #[error("after this change the ring would no longer survive the loss of zone {zone}")]
    Risky { zone: ZoneName },
    /// The voters did not reply in time. The change may still have been decided.
    #[error("the change is not confirmed: {reason}")]
    Unconfirmed { reason: String },
}

/// A failed lease request. It is safe to retry with the same id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeaseError {
    /// The store is overloaded. Nothing was changed.
    #[error("the write queue is full")]
    Overloaded,
    /// The store could not read or write the lease, which may or may not hold after a restart.
    #[error("cannot persist the lease: {reason}")]
    NotKept { reason: String },
}

/// One named check of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProbeCheck {
    /// Stable name, for example `ring`.
    pub name: &'static str,
    /// The reason for the failure; `None` if the check passes.
    pub failure: Option<String>,
}

/// A request to form the first ring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BootstrapParams {
    /// The exact nodes of the ring. The request fails unless all are alive and agree.
    pub nodes: Vec<NodeName>,
    /// The replication factor, from 1 to the number of nodes.
    pub replicas: u8,
    /// The number of partitions, a power of two.
    pub partitions: u32,
    /// Whether the ring serves no clients until a restore has opened it.
    pub is_closed: bool,
}

/// The result of a successful bootstrap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BootstrapOutcome {
    pub cluster: ClusterId,
    /// The ring's epoch number, which is 1 after a first bootstrap.
    pub epoch: EpochNumber,
    /// True if the ring already existed and this request changed nothing.
    pub already: bool,
}

/// A failed bootstrap. No ring was formed, except possibly after `Unconfirmed`. A retry is always safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BootstrapError {
    /// Some named nodes are not known or not alive.
    #[error("some of the named nodes are not up, as seen from this node: {}", join_names(missing))]
    Missing { missing: Vec<NodeName> },
    /// Another ring exists.
    #[error("this node is already in cluster {cluster} with nodes {}", join_names(nodes))]
    OtherRing { cluster: ClusterId, nodes: Vec<NodeName> },
    /// The request describes an invalid ring, for example with more replicas than nodes.
    #[error("{reason}")]
    Impossible { reason: String },
    /// A node did not answer or another bootstrap is in flight.
    #[error("the nodes did not agree: {reason}")]
    NotAgreed { reason: String },
    /// A ring was proposed, and may be decided now or later. Repeating the request completes it.
    #[error("a ring may have been formed: {reason}")]
    Unconfirmed { reason: String },
}

fn join_names(names: &[NodeName]) -> String {
    names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

/// A snapshot of one node's view of the cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterView {
    /// The id of the node that produced this view.
    pub this: NodeId,
    /// The cluster id; `None` before bootstrap.
    pub cluster: Option<ClusterId>,
    /// The current ring epoch; 0 before bootstrap.
    pub epoch: EpochNumber,
    /// Hex SHA-256 of the epoch's canonical bytes; empty before bootstrap.
    pub epoch_hash: String,
    /// The replication factor.
    pub replicas: usize,
    /// All ring nodes and gossip members, sorted by name.
    pub nodes: Vec<NodeView>,
    /// Replica ids of each partition, by partition number; empty before bootstrap.
    pub assignment: Arc<Vec<Vec<NodeId>>>,
    /// The change of the ring under way; none on a stable ring.
    pub change: Option<RingChangeView>,
    /// This node's own statistics.
    pub local: LocalView,
}

/// An entry of the ring's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EpochView {
    pub number: EpochNumber,
    /// When the epoch was proposed, or adopted by this node, in wall-clock microseconds.
    pub at_micros: u64,
    /// A description of the epoch's changes.
    pub text: String,
}

/// A change of the ring under way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RingChangeView {
    /// The node that proposed the current epoch.
    pub author: NodeName,
    /// The time of the proposal, in wall microseconds.
    pub at_micros: u64,
    /// Nodes that are being rebuilt after data loss.
    pub rebuilding: Vec<NodeId>,
    /// Moving partitions, each with its source and destination node.
    pub moving: Vec<(PartitionId, NodeId, NodeId)>,
    /// Whether the rebalance was aborted.
    pub held: bool,
    /// Nodes that are being removed.
    pub leaving: Vec<NodeId>,
}

/// A member as this node sees it.
#[derive(Debug, Clone)]
pub(crate) struct NodeView {
    /// The member's id, as stored in its data directory.
    pub id: NodeId,
    pub name: NodeName,
    pub zone: ZoneName,
    /// Whether the current epoch includes the member.
    pub in_ring: bool,
    pub state: MemberState,
    /// Wall microseconds at which `state` was last changed here.
    pub since_micros: u64,
    /// Gossip incarnation.
    pub incarnation: u64,
    /// The member's kvnode release.
    pub version: String,
    /// REST address as `host:port`.
    pub api: String,
    /// Peer address as `host:port`.
    pub peer: String,
    /// Gossip address as `host:port`.
    pub gossip: String,
    /// The epoch that the member advertises through gossip.
    pub epoch: EpochNumber,
    /// Number of hints that this node holds for the member.
    pub hints: u64,
    /// Whether this node has an open peer connection to it.
    pub connected: bool,
}

/// A node's wall clock, compared with that of the reporting node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClockView {
    /// The offset from the reporting node's clock; positive if ahead.
    pub ahead_micros: i64,
    /// The error bound of the clock offset.
    pub uncertainty_micros: u64,
    /// Whether the clock certainly disagrees with those of most other nodes.
    pub wrong: bool,
}

/// A node's statistics about itself.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalView {
    /// Free space on the store's disk; `None` for an in-memory store.
    pub disk: Option<crate::storage::DiskSpace>,
    /// The name of the node's storage engine.
    pub engine: Option<&'static str>,
    /// Members that run in another zone than the ring has for them, with the ring's zone.
    pub wrong_zones: BTreeMap<NodeId, String>,
    /// The store's size on disk, in bytes.
    pub store_bytes: u64,
    /// Number of records in the store, including tombstones.
    pub records: u64,
    /// Number of stored hints for each target node.
    pub hints: BTreeMap<NodeId, u64>,
    /// Bytes of all hints.
    pub hint_bytes: u64,
    /// Partitions whose hints were capped and that await a full push, by target.
    pub dirty: BTreeMap<NodeId, Vec<PartitionId>>,
    pub uptime_seconds: u64,
    /// The start time of this process, in wall-clock microseconds.
    pub started_micros: u64,
    /// The node's current wall time.
    pub now_micros: u64,
    pub draining: bool,
    pub pid: u32,
    /// Lifeguard health score, 0 is healthy.
    pub health_score: u32,
    /// Wall clocks of this node and of the peers that reported theirs.
    pub clocks: BTreeMap<NodeId, ClockView>,
    /// Describes this node's quarantined store until it is rebuilt. The node is alive but holds no data.
    pub put_aside: Option<String>,
    /// The running or last full repair.
    pub repair: RepairView,
    /// Number of tombstones in the store.
    pub tombstones: u64,
    /// The GC horizon up to which tombstones were dropped, in wall microseconds; 0 before the first run.
    pub forgotten_up_to_micros: u64,
}

/// The progress of a node's running or last full repair.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RepairView {
    /// The number of repairs that operators had requested when this one began.
    pub number: u64,
    pub running: bool,
    /// Partitions that the node holds.
    pub partitions: usize,
    /// Partitions that were compared with all other replicas.
    pub compared: usize,
    /// Partitions for which another replica could not be read.
    pub unread: usize,
    /// Number of newer records copied from other replicas.
    pub taken: usize,
    /// The completion time in wall microseconds; 0 until then.
    pub finished_micros: u64,
}

/// The reason that the tokens were not changed.
#[derive(Debug)]
pub(crate) enum TokenChangeError {
    Refused(kvnode_api::tokens::TokenRefusal),
    /// Without these nodes, there is no quorum.
    NoQuorum(Vec<String>),
    /// The peers' copies show that the caller is no valid admin any more.
    CallerRefused,
    /// Other changes had the turn for too long.
    Busy,
    /// The change is in force, but no node has stored it.
    NotStored,
}
