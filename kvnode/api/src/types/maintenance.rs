//! The JSON bodies of maintenance: anti-entropy repair, forced recovery, tombstone GC and recent load.
//!
//! Some are parts of [`super::ThisNode`]; the others are complete requests or responses.

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

/// A node's current or last anti-entropy repair.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RepairDocument {
    /// Number of repairs that had been requested when this one began.
    pub number: u64,
    /// Whether it is still running.
    pub running: bool,
    /// Partitions that the node holds.
    pub partitions: usize,
    /// Partitions that were compared with every other replica.
    pub compared: usize,
    /// Partitions for which another replica could not be read.
    pub unread: usize,
    /// Records that were newer on another replica and were copied to this node.
    pub taken: usize,
    /// When it finished, RFC 3339 in UTC; absent until then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finished: Option<String>,
}

/// A repair that was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RepairAsked {
    /// Number of the repair. It has finished once `this_node.repair` in `GET /v1/cluster` shows this or a later number
    /// and is not running.
    pub number: u64,
}

/// Request to recover from the surviving replicas after too many nodes lost their data: `POST /v1/admin/force-recover`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Names of all nodes whose data is given up; each must be running with an empty data directory. If empty, nothing
    /// is changed, and the response lists those nodes and the data at risk.
    #[serde(default)]
    pub lost: Vec<String>,
}

/// The data that a forced recovery may lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct RecoveryResponse {
    /// Whether the recovery was applied.
    pub forced: bool,
    /// The current ring epoch.
    pub epoch: u64,
    /// The nodes that came back without their data.
    pub lost: Vec<String>,
    /// Partitions of the ring.
    pub partitions: usize,
    /// Partitions that lost their quorum but have a surviving replica; their latest writes may be missing.
    pub at_risk: usize,
    /// Partitions with no complete replica left.
    pub without_copy: usize,
}

/// A node's tombstone statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct DeletesDocument {
    /// Number of tombstones in its store.
    pub tombstones: u64,
    /// GC horizon: tombstones up to this time are removed, in microseconds since 1970. It starts at the
    /// cluster's creation time, or at 0 if release 0.8.0 or an earlier one created it.
    pub forgotten_up_to_micros: u64,
}

/// A tombstone garbage collection that was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct CompactAsked {
    /// The target GC horizon. Collection is complete once `this_node.deletes` in `GET /v1/cluster` shows this or a
    /// later time on every node.
    pub up_to_micros: u64,
}

/// A node's current or last attempt to return disk space. A restart forgets it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ReclaimDocument {
    /// How far it is.
    pub state: ReclaimState,
    /// Size of the store on disk when it began, in bytes.
    pub bytes_before: u64,
    /// Bytes of live data copied so far.
    pub bytes_copied: u64,
    /// Size of the store on disk at the end, in bytes; present in the state `done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes_after: Option<u64>,
    /// The reason; present in the state `failed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The state of an attempt to return disk space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum ReclaimState {
    /// None was requested since the node started.
    #[default]
    Idle,
    /// The node is rewriting its store.
    Running,
    /// It has finished.
    Done,
    /// It was given up, and the store has all its data.
    Failed,
}

/// A node's key request counters over the last hour.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct LoadDocument {
    /// The node's wall clock, in microseconds since 1970.
    pub now_micros: u64,
    /// Upper bounds of the latency buckets in `took`, in microseconds; the last bucket has no bound.
    pub bounds_micros: Vec<u64>,
    /// One sample every ten seconds, oldest first, and one at the time of this response.
    pub points: Vec<LoadPoint>,
}

/// Cumulative counters since the node started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct LoadPoint {
    /// Time of the sample by the node's wall clock, in microseconds since 1970.
    pub at_micros: u64,
    /// Gets, also those in batches, and listings.
    pub reads: u64,
    /// Puts, deletes and renewals, also those in batches.
    pub writes: u64,
    /// Reads and writes that failed with a 5xx status.
    pub failed: u64,
    /// Requests that got 401, 403 or 429. They are not among the reads, the writes or the latencies.
    #[serde(default)]
    pub refused: u64,
    /// Number of requests in each latency bucket of `bounds_micros`; the last entry counts all slower requests.
    pub took: Vec<u64>,
}
