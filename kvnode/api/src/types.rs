//! The JSON bodies of the REST API, shared by the server and its clients.
//!
//! Fields are never renamed or given a new meaning. Responses may gain fields, which clients ignore. Requests reject
//! unknown fields, so a typo is never dropped silently. Keys are percent-encoded as in a path (see `key_text`) and
//! values are padded standard base64, so both are binary safe.

mod backup;
mod data;
mod health;
mod maintenance;
mod whole;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

pub use backup::{BackupDocument, BackupRequest};
pub use data::{BatchOperation, BatchRequest, BatchResponse, BatchResult, ListDocument, ListItem};
pub use data::{CommonPrefix, CountDocument, DelimitedListDocument};
pub use health::{
    Advice, Availability, Condition, ConditionKind, HealthDocument, HealthEvent, HintBacklog, NextFailure, NodeHealth,
    NodeReport, Severity, Transfer, TransferReport, Verdict,
};
pub use maintenance::{
    CompactAsked, DeletesDocument, LoadDocument, LoadPoint, ReclaimDocument, ReclaimState, RecoveryRequest,
    RecoveryResponse, RepairAsked, RepairDocument,
};

pub use crate::times;

/// One node's view of the cluster: `GET /v1/cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ClusterDocument {
    /// Cluster id, 32 hexadecimal digits; absent before bootstrap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Cluster name; absent unless the common name of the cluster's CA is `kvstore NAME`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Ring epoch; 0 before bootstrap.
    pub epoch: u64,
    /// Hex SHA-256 of the epoch's canonical bytes; empty before bootstrap.
    pub epoch_hash: String,
    /// Number of replicas of each key.
    pub replicas: usize,
    /// Number of partitions; 0 before bootstrap.
    pub partitions: usize,
    /// Number of partitions in each status, as this node sees them.
    pub partition_status: PartitionCounts,
    /// The responding node.
    pub this_node: ThisNode,
    /// Members by name.
    pub nodes: Vec<NodeDocument>,
}

/// Number of partitions in each status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct PartitionCounts {
    /// Every replica is alive.
    pub ok: usize,
    /// A replica is down, but more than a quorum is alive.
    pub degraded: usize,
    /// Exactly a quorum is alive: one more failure makes the partition unavailable.
    pub quorum: usize,
    /// Less than a quorum is alive: quorum operations are refused.
    pub unavailable: usize,
}

/// A node's statistics about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ThisNode {
    /// Node id, 32 hexadecimal digits.
    pub id: String,
    /// Name; absent if the node does not list itself yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Zone; absent if the node does not list itself yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Process id.
    pub pid: u32,
    /// Seconds since start.
    pub uptime_seconds: u64,
    /// Whether it is draining.
    pub draining: bool,
    /// Bytes of its store on disk.
    pub store_bytes: u64,
    /// Records in its store, tombstones included.
    pub records: u64,
    /// Hints it holds, by the name (or id) of the node they are for.
    pub hints: BTreeMap<String, u64>,
    /// Bytes of all hints.
    pub hint_bytes: u64,
    /// Partitions whose hints were capped and that await a full push, by the name (or id) of the target.
    pub dirty: BTreeMap<String, Vec<u16>>,
    /// Lifeguard health score; 0 is healthy.
    pub health_score: u32,
    /// When this process started, RFC 3339 in UTC with microseconds.
    #[serde(default)]
    pub started: String,
    /// The node's wall clock at the time of this response, in microseconds since 1970.
    #[serde(default)]
    pub now_micros: u64,
    /// Key requests in flight (gets, puts, deletes, listings and batches); status and probe requests are not counted.
    #[serde(default)]
    pub requests_in_flight: u64,
    /// Wall clocks of this node and of the peers that reported theirs, by the name (or id) of the node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub clocks: BTreeMap<String, ClockDocument>,
    /// Present if its earlier store was quarantined: the node is alive, but holds no data and does not count towards
    /// quorums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub put_aside: Option<String>,
    /// Progress of anti-entropy repair.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairDocument>,
    /// State of tombstone garbage collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletes: Option<DeletesDocument>,
    /// Free space on the file system of its store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskDocument>,
    /// The engine that holds its store, `sled` or `fjall`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// Members that run in a different zone than the ring records: the ring's zone, by node name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wrong_zones: BTreeMap<String, String>,
}

/// Free space on the file system of a node's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct DiskDocument {
    /// Free bytes.
    pub free_bytes: u64,
    /// The node refuses client values while fewer bytes than this are free.
    pub floor_bytes: u64,
}

/// A node's wall clock, compared with the responding node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ClockDocument {
    /// How far it is ahead, in microseconds.
    pub ahead_micros: i64,
    /// Uncertainty of that offset, in microseconds.
    pub uncertainty_micros: u64,
    /// Whether it clearly disagrees with most other nodes; it then refuses writes with a TTL.
    pub wrong: bool,
}

/// A member as the responding node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct NodeDocument {
    /// Node id, 32 hexadecimal digits.
    pub id: String,
    /// Node name.
    pub name: String,
    /// Zone of the node.
    pub zone: String,
    /// Whether the node is alive, according to gossip.
    pub state: NodeState,
    /// When `state` last changed here, RFC 3339 in UTC.
    pub since: String,
    /// Gossip incarnation.
    pub incarnation: u64,
    /// Version of kvnode that it runs.
    pub version: String,
    /// REST address as `host:port`.
    pub api: String,
    /// Peer address as `host:port`.
    pub peer: String,
    /// Gossip address as `host:port`.
    pub gossip: String,
    /// Ring epoch that it reports having adopted.
    pub epoch: u64,
    /// Whether it is part of the ring in the current epoch.
    pub in_ring: bool,
    /// Hints that the responding node holds for it.
    pub hints: u64,
    /// Whether the responding node has an open peer connection to it.
    pub connected: bool,
}

/// Liveness of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node responds to gossip probes.
    Alive,
    /// The node has missed probes, but can still refute the suspicion.
    Suspect,
    /// The node was declared dead, and stays so until it refutes that.
    Dead,
    /// The node announced a clean shutdown.
    Left,
    /// The node is alive, but wants no new client work.
    Draining,
}

/// All members: `GET /v1/nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct NodesDocument {
    /// Members by name.
    pub nodes: Vec<NodeDocument>,
}

/// Summary of the ring: `GET /v1/ring`. Partition placement is in `GET /v1/partitions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RingDocument {
    /// Cluster id, 32 hexadecimal digits; absent before bootstrap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Ring epoch; 0 before bootstrap.
    pub epoch: u64,
    /// Hex SHA-256 of the epoch's canonical bytes; empty before bootstrap.
    pub epoch_hash: String,
    /// Number of replicas of each key.
    pub replicas: usize,
    /// Number of partitions; 0 before bootstrap.
    pub partitions: usize,
    /// Nodes of the ring, sorted by name.
    pub nodes: Vec<RingNode>,
    /// The change in progress; absent if the ring is stable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<RingChangeDocument>,
}

/// The last epochs of the ring, oldest first: `GET /v1/ring/history`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RingHistoryDocument {
    /// The epochs as the responding node adopted them; at most 100.
    pub epochs: Vec<EpochDocument>,
}

/// An epoch of the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct EpochDocument {
    /// Epoch number.
    pub epoch: u64,
    /// When it was proposed, or adopted by the responding node, RFC 3339 in UTC.
    pub at: String,
    /// Description of what it changed.
    pub text: String,
}

/// A ring change in progress. The nodes run it in the background.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RingChangeDocument {
    /// The node that proposed the current epoch.
    pub author: String,
    /// When it was proposed, RFC 3339 in UTC.
    pub at: String,
    /// Nodes that lost their data and are rebuilding from the other replicas.
    pub rebuilding: Vec<String>,
    /// Partitions that are moving to another node.
    pub moving: Vec<MovingDocument>,
    /// Whether the rebalance was aborted; the next change request, even an empty one, resumes it.
    pub held: bool,
    /// Nodes that are being removed from the ring.
    pub leaving: Vec<String>,
}

/// A partition that is moving.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct MovingDocument {
    /// Partition number.
    pub partition: usize,
    /// Source node.
    pub from: String,
    /// Destination node.
    pub to: String,
}

/// The desired state of nodes, by name: `POST /v1/admin/ring`. Nodes already in that state are not changed, so the
/// request is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields, default)]
pub struct RingChangeRequest {
    /// Nodes to give a share of the data: running nodes that are not in the ring yet, or that were drained.
    pub add: Vec<String>,
    /// Nodes to move all data away from; they stay in the ring.
    pub drain: Vec<String>,
    /// Nodes to move all data away from and then remove from the ring.
    pub remove: Vec<String>,
    /// Abort the current rebalance; partitions that have already moved stay where they are.
    pub abort: bool,
    /// The epoch that this request is based on; the request is refused if the ring has changed since.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "whole::deserialize_optional_integer")]
    pub epoch: Option<u64>,
    /// Proceed even if the ring would no longer survive the loss of a zone.
    pub accept_risk: bool,
    /// Return the plan without changing the ring.
    pub dry_run: bool,
}

/// The plan of a ring change. Partitions move in the background; `GET /v1/ring` shows the progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RingChangeResponse {
    /// The ring's epoch after the request.
    pub epoch: u64,
    /// Number of partition replicas that move, which is the minimum for a balanced ring.
    pub moves: usize,
    /// Partitions per node, before and after the change.
    pub nodes: BTreeMap<String, ShareDocument>,
    /// A zone whose loss the ring survives now but would not survive after the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loses: Option<String>,
}

/// Partitions that a node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ShareDocument {
    /// Before the change.
    pub now: usize,
    /// After the change.
    pub then: usize,
}

/// A node of the ring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RingNode {
    /// Node id, 32 hexadecimal digits.
    pub id: String,
    /// Node name.
    pub name: String,
    /// Zone of the node.
    pub zone: String,
    /// Whether the node is alive, according to gossip.
    pub state: NodeState,
    /// Number of partitions of which it holds a replica.
    pub partitions: usize,
}

/// Every partition and its replicas: `GET /v1/partitions`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct PartitionsDocument {
    /// Ring epoch; 0 before bootstrap.
    pub epoch: u64,
    /// Number of replicas of each key.
    pub replicas: usize,
    /// Replicas that a quorum operation needs.
    pub quorum: usize,
    /// Number of partitions in each status.
    pub counts: PartitionCounts,
    /// By partition number, without gaps.
    pub partitions: Vec<PartitionDocument>,
}

/// One partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct PartitionDocument {
    /// Partition number, from 0.
    pub partition: usize,
    /// Names of its replicas (ids of nodes whose name is unknown here).
    pub replicas: Vec<String>,
    /// Replicas that are alive or draining.
    pub alive: usize,
    /// The partition's availability. Replicas do not count while disconnected, rebuilding, or moving to a dead node.
    pub status: PartitionStatus,
}

/// Availability of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum PartitionStatus {
    /// Every replica is alive.
    Ok,
    /// A replica is down, but more than a quorum is alive.
    Degraded,
    /// Exactly a quorum is alive: one more failure makes the partition unavailable.
    Quorum,
    /// Less than a quorum is alive: quorum operations are refused.
    Unavailable,
}

/// The state of a key on each of its replicas: `GET /v1/kv/{key}?explain=true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ExplainDocument {
    /// Percent-encoded, as in a path.
    pub key: String,
    /// Partition of the key.
    pub partition: u16,
    /// Ring epoch.
    pub epoch: u64,
    /// The key's replicas.
    pub replicas: Vec<ExplainReplica>,
}

/// One replica's state of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ExplainReplica {
    /// Node name.
    pub node: String,
    /// Zone of the node.
    pub zone: String,
    /// Whether it responded in time.
    pub answered: bool,
    /// The version that it holds, as an ETag; absent if it holds nothing or did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// Whether that version is a tombstone.
    pub tombstone: bool,
    /// Whether that version is a value whose TTL has passed.
    #[serde(default)]
    pub expired: bool,
    /// The replica's response time in microseconds; absent if it did not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_micros: Option<u64>,
    /// Hints that the responding node holds for it.
    pub hints: u64,
}

/// Request to form the first ring: `POST /v1/admin/bootstrap`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BootstrapRequest {
    /// Names of all nodes of the first ring.
    pub nodes: Vec<String>,
    /// Number of replicas of each key; 1 to the number of nodes.
    #[serde(deserialize_with = "whole::deserialize_integer")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 255))]
    pub replicas: u8,
    /// Number of partitions: a power of two; 256 if absent.
    #[serde(default = "default_partitions", deserialize_with = "whole::deserialize_integer")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 4096))]
    pub partitions: u32,
}

fn default_partitions() -> u32 {
    protocol::key::Partitioner::DEFAULT_COUNT
}

/// The ring that was formed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct BootstrapResponse {
    /// Cluster id, 32 hexadecimal digits.
    pub cluster: String,
    /// Ring epoch.
    pub epoch: u64,
    /// True if the ring already existed and nothing was changed.
    pub already: bool,
}

/// Whether the node is draining clients: `POST /v1/admin/drain` and `undrain`. No data moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct DrainDocument {
    /// True while `/readyz` fails and peers send no new client work.
    pub draining: bool,
}

/// The result of `POST /v1/kv-open`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct OpenResponse {
    /// Whether the cluster was open before.
    pub already: bool,
}

/// Request for the exclusive operator lease: `POST /v1/admin/lease`. The caller holds the lease if a majority of nodes
/// grant it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields)]
pub struct LeaseRequest {
    /// Identifier of the requesting operation, 1 to 128 bytes; the same id renews the lease.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 128, pattern = "^[ -~]+$"))]
    pub id: String,
    /// Description of the caller and its purpose, 1 to 256 bytes; shown to callers that are refused.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 256, pattern = "^[ -~]+$"))]
    pub holder: String,
    /// Duration of the lease in seconds, at most 3600; 0 releases it.
    #[serde(deserialize_with = "whole::deserialize_integer")]
    #[cfg_attr(feature = "openapi", schema(maximum = 3600))]
    pub seconds: u32,
}

/// The holder of the lease after the request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct LeaseDocument {
    /// Whether the request was granted; if not, the other fields describe the current holder.
    pub granted: bool,
    /// Identifier of the operation that holds the lease.
    pub id: String,
    /// Description of the holder.
    pub holder: String,
    /// When the lease expires by this node's clock, RFC 3339 in UTC; the current time if it was released.
    pub until: String,
}

/// Version information: `GET /version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct VersionDocument {
    /// Name of the binary, always `kvnode`.
    pub name: String,
    /// Version number.
    pub version: String,
}

/// Whether a failed operation may have been applied, or may still be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The operation was not applied and never will be, so it is safe to retry.
    NotApplied,
    /// The operation may have been applied, or may still be applied later, so a read proves nothing. Repeat it only with
    /// the same idempotency key, or if applying it twice does no harm. A plain put or delete that is applied later can
    /// overwrite a newer conditional write, or one with an idempotency key.
    Unknown,
}

/// The advice for [`Outcome::Unknown`], which nodes and kvctl both give.
#[doc(hidden)]
pub const UNKNOWN_OUTCOME_ADVICE: &str = "the operation may have been applied, or may still be applied later, so a read \
    proves nothing; repeat it only with the same idempotency key, or if applying it twice does no harm";

/// An error: RFC 9457 `application/problem+json`, with what a client needs to decide on a retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct Problem {
    /// Stable identifier of the kind, `urn:kvstore:error:<name>`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Short description of the kind; the same for every problem of that kind.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// Description of this occurrence.
    pub detail: String,
    /// Identifies the request in this node's log; absent inside a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<String>,
    /// Whether the operation may have been applied.
    pub outcome: Outcome,
    /// Number of replicas that were needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub required: Option<usize>,
    /// Number of replicas that responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub received: Option<usize>,
    /// Ring epoch in which the operation ran.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<u64>,
    /// Suggested next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}
