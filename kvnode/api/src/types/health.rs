//! The JSON body of `GET /v1/health`, and the report that each node makes about itself.
//!
//! `crate::health` computes the document. Programs should match on `verdict` and `kind`; the wording of the texts may
//! change between releases.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

use super::{ClockDocument, DiskDocument, NodeState, PartitionCounts};

/// The health of the cluster, as assessed by the node that responds: `GET /v1/health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct HealthDocument {
    /// The result in one word.
    pub verdict: Verdict,
    /// The reasons for the verdict in one sentence.
    pub summary: String,
    /// Name of the node that made the assessment.
    pub observer: String,
    /// Time of the assessment by the observer's clock, RFC 3339 in UTC.
    pub at: String,
    /// The observer's ring epoch; 0 if it has no ring.
    pub epoch: u64,
    /// Replicas of each partition.
    pub replicas: usize,
    /// The current availability of reads and writes.
    pub availability: Availability,
    /// The effect of one more failure.
    pub next_failure: NextFailure,
    /// Warnings first, then notices.
    pub conditions: Vec<Condition>,
    /// Rebuilds and moves in progress.
    pub transfers: Vec<Transfer>,
    /// Ring members and other running nodes, by zone and name.
    pub nodes: Vec<NodeHealth>,
    /// The last changes of health, oldest first.
    pub events: Vec<HealthEvent>,
}

/// The health of a cluster in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Every partition has all its replicas, complete and in the zones they were placed in, and nothing is stalled.
    Healthy,
    /// Quorum reads and writes work, but there is a warning.
    Degraded,
    /// Some partition cannot be read or written with a quorum.
    Unavailable,
}

/// The current availability of quorum reads and writes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct Availability {
    /// The same in words.
    pub summary: String,
    /// Partitions of the ring.
    pub partitions: usize,
    /// Partitions that cannot be read.
    pub unreadable: usize,
    /// Partitions that refuse new values, including the unreadable ones.
    pub unwritable: usize,
    /// Partitions by the number of their complete, reachable replicas.
    pub counts: PartitionCounts,
    /// Complete, reachable replicas of each partition, by partition number.
    pub usable_replicas: Vec<usize>,
}

/// The partitions that work now and would stop after one more failure.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct NextFailure {
    /// The same in words; empty without a ring.
    pub summary: String,
    /// Partitions that the worst loss of one node would make unreadable.
    pub node_stops_reads: usize,
    /// Partitions that the worst loss of one node would make unwritable.
    pub node_stops_writes: usize,
    /// Partitions that the worst loss of one zone would make unreadable.
    pub zone_stops_reads: usize,
}

/// Something that is wrong or worth knowing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct Condition {
    /// The condition's type.
    pub kind: ConditionKind,
    /// The subject of a condition of the kind `other`, such as `certificate_expiry` or `restore_unfinished`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Whether it affects the verdict.
    pub severity: Severity,
    /// The node that it concerns; absent if it concerns the ring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// A description of the condition.
    pub summary: String,
    /// Why, or what it waits for.
    pub cause: String,
    /// When it began, or when the observer first saw it; RFC 3339 in UTC.
    pub since: String,
    /// How to end it.
    pub advice: Advice,
}

/// The type of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ConditionKind {
    /// The observer has no ring.
    NoRing,
    /// A ring member is dead or stopped.
    NodeDown,
    /// A ring member is not known to be down, but some node cannot reach it.
    NodeUnreachable,
    /// A node came back without its data and has not got its place in the ring back.
    DataLost,
    /// A store has corrupt records, or its disk hangs.
    StoreFailing,
    /// A node refuses new values for lack of disk space.
    DiskFull,
    /// A node runs in another zone than its replicas were placed for.
    WrongZone,
    /// A node's clock differs from most others.
    WrongClock,
    /// A node sends clients away.
    Draining,
    /// Background work makes no progress.
    Stalled,
    /// A node copies its lost data from other replicas.
    Rebuilding,
    /// Replicas of one partition share a zone.
    SharedZone,
    /// A rebalance is in progress.
    Moving,
    /// A rebalance was aborted.
    MoveAborted,
    /// A node runs but is not in the ring.
    NotInRing,
    /// A type from a later release.
    #[serde(other)]
    Other,
}

impl ConditionKind {
    /// Every kind of condition that this release reports.
    pub const ALL: [Self; 15] = [
        Self::NoRing,
        Self::NodeDown,
        Self::NodeUnreachable,
        Self::DataLost,
        Self::StoreFailing,
        Self::DiskFull,
        Self::WrongZone,
        Self::WrongClock,
        Self::Draining,
        Self::Stalled,
        Self::Rebuilding,
        Self::SharedZone,
        Self::Moving,
        Self::MoveAborted,
        Self::NotInRing,
    ];

    /// Returns the name used in JSON and in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoRing => "no_ring",
            Self::NodeDown => "node_down",
            Self::NodeUnreachable => "node_unreachable",
            Self::DataLost => "data_lost",
            Self::StoreFailing => "store_failing",
            Self::DiskFull => "disk_full",
            Self::WrongZone => "wrong_zone",
            Self::WrongClock => "wrong_clock",
            Self::Draining => "draining",
            Self::Stalled => "stalled",
            Self::Rebuilding => "rebuilding",
            Self::SharedZone => "shared_zone",
            Self::Moving => "moving",
            Self::MoveAborted => "move_aborted",
            Self::NotInRing => "not_in_ring",
            Self::Other => "other",
        }
    }
}

/// Whether a condition affects the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The cluster is not healthy while it lasts.
    Warning,
    /// The cluster can be healthy with it.
    Notice,
}

/// How to end a condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct Advice {
    /// The advised action, in words.
    pub action: String,
    /// Commands to run in this order; empty if the condition ends by itself or needs work on the host.
    pub commands: Vec<String>,
}

/// The partitions that one node is copying from others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct Transfer {
    /// The receiving node.
    pub node: String,
    /// True if it lost these partitions, false if they move to it.
    pub rebuild: bool,
    /// Partitions copied; absent if the node does not report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub done: Option<usize>,
    /// Partitions to copy.
    pub total: usize,
    /// Estimate from the rate so far; absent at the start and while it is stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
    /// Whether it has stopped making progress.
    pub stalled: bool,
}

/// One node in the health document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct NodeHealth {
    /// Node id, 32 hexadecimal digits.
    pub id: String,
    /// Name.
    pub name: String,
    /// The zone it runs in.
    pub zone: String,
    /// REST address as `host:port`.
    pub api: String,
    /// Release it runs.
    pub version: String,
    /// The node's state in gossip.
    pub state: NodeState,
    /// The node's most serious condition in a word or two, for people; `alive` if it has none.
    pub status: String,
    /// Whether the ring has a place for it.
    pub in_ring: bool,
    /// Whether it is being removed from the ring.
    pub leaving: bool,
    /// Whether the observer reaches it.
    pub reachable: bool,
    /// Writes that other nodes hold for it.
    pub hints: u64,
    /// The node's clock, compared with the observer's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockDocument>,
    /// Absent if it is not reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<NodeReport>,
}

/// A node's report about itself. It has durations instead of timestamps, because the node's clock may be wrong.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(default)]
pub struct NodeReport {
    /// Identifies this run of the process.
    pub started: String,
    /// Process id.
    pub pid: u32,
    /// Seconds since the start.
    pub uptime_seconds: u64,
    /// The node's ring epoch.
    pub epoch: u64,
    /// For how long it has known of a later epoch without adopting it.
    pub epoch_lag_seconds: u64,
    /// True until it has a ring and its peers have confirmed its id, and while a full disk keeps its store closed. It
    /// serves no replica meanwhile.
    pub starting: bool,
    /// Whether it sends clients away.
    pub draining: bool,
    /// Records that are not tombstones.
    pub keys: u64,
    /// Bytes of its store on disk.
    pub store_bytes: u64,
    /// Whether it refuses new values for lack of space.
    pub disk_full: bool,
    /// Free space where its store is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<DiskDocument>,
    /// The node's storage engine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// Why its earlier store was quarantined, until it is rebuilt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quarantine: Option<String>,
    /// Whether the last scrub found corrupt or missing records.
    pub corrupt: bool,
    /// Whether a disk sync has hung for 10 seconds.
    pub disk_hangs: bool,
    /// The node's progress in a rebuild or a move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferReport>,
    /// Writes that it holds for other nodes, by their id.
    pub hints: BTreeMap<String, HintBacklog>,
    /// Ids of the ring members that it cannot reach.
    pub disconnected: Vec<String>,
    /// When its certificate expires, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_end_seconds: Option<i64>,
    /// The last complete backup that it knows of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<super::BackupDocument>,
}

/// A node's own account of its rebuild, or of the moves to it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(default)]
pub struct TransferReport {
    /// True if it lost the partitions, false if they move to it.
    pub rebuild: bool,
    /// Partitions to copy.
    pub total: usize,
    /// The partitions that are not complete yet, in ascending order.
    pub pending: Vec<u16>,
    /// Seconds since the last progress.
    pub idle_seconds: u64,
    /// Estimate from the rate so far.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remaining_seconds: Option<u64>,
}

/// The writes that one node holds for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(default)]
pub struct HintBacklog {
    /// Hinted writes.
    pub writes: u64,
    /// Seconds for which the target has been connected and the backlog has not shrunk.
    pub idle_seconds: u64,
}

/// A change of health.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct HealthEvent {
    /// When the observer saw it, RFC 3339 in UTC.
    pub at: String,
    /// `warning` if a warning began, otherwise `notice`.
    pub severity: Severity,
    /// A description of the event.
    pub text: String,
}
