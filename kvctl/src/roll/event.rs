//! The progress events and the outcome of a roll, each of which serializes to one line of JSON.
//!
//! They are only for reporting. Times are milliseconds since the start of this run.

use infra::topology::NodeName;
use serde::Serialize;

use super::gate::RollGate;
use super::reason::UnsafeReason;
use crate::nodes::names::format_nodes;

/// A progress event of a roll.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct RollEvent {
    pub at_ms: u64,
    /// The nodes of the current batch; empty before the first batch and between batches.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<NodeName>,
    #[serde(flatten)]
    pub news: RollEventKind,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum RollEventKind {
    /// The baseline latency and failure rate were measured.
    Measured {
        /// Number of client requests in the baseline.
        requests: u64,
        /// The p99 latency in seconds.
        p99: f64,
    },
    /// The roll starts on a batch of nodes.
    Taken {
        /// Whether this is the first node to get the change.
        canary: bool,
    },
    /// The roll is waiting. Emitted whenever the reason changes.
    Waiting { what: String },
    /// The batch passed a gate.
    Passed {
        gate: RollGate,
        /// A description of the gate's result.
        what: String,
        took_ms: u64,
    },
    /// The change is being rolled back.
    TakingBack { why: String },
    /// The batch has restarted and is back in service.
    Finished { took_ms: u64 },
}

/// The outcome of one run of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "end", rename_all = "snake_case")]
pub(crate) enum RollOutcome {
    /// Every node is done.
    Done,
    /// The roll is unsafe, and no node was touched.
    Refused { reasons: Vec<UnsafeReason> },
    /// Another operator holds the lease, or too few nodes granted it. No further node was touched.
    NoLease { why: String },
    /// A node did not pass a gate in time.
    TimedOut {
        nodes: Vec<NodeName>,
        gate: RollGate,
        /// The condition that was still unmet.
        awaited: String,
    },
    /// It became unsafe to continue.
    Unsafe { reasons: Vec<UnsafeReason> },
    /// An action failed repeatedly.
    Failed {
        /// The error of the last attempt.
        what: String,
    },
    /// The canary was unhealthy with the change and was rolled back. No other node was changed.
    TakenBack { nodes: Vec<NodeName>, why: String },
    /// The operator interrupted the roll.
    Interrupted,
    /// The operator abandoned the roll. Nodes were undrained, and nothing else was reverted.
    Abandoned,
}

impl RollOutcome {
    /// Whether there is nothing left to resume.
    #[must_use]
    pub(crate) const fn is_final(&self) -> bool {
        matches!(self, Self::Done | Self::Refused { .. } | Self::TakenBack { .. } | Self::Abandoned)
    }
}

impl std::fmt::Display for RollOutcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |reasons: &[UnsafeReason]| reasons.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
        match self {
            Self::Done => f.write_str("every node is done"),
            Self::Refused { reasons } | Self::Unsafe { reasons } => f.write_str(&list(reasons)),
            Self::NoLease { why } | Self::Failed { what: why } => f.write_str(why),
            Self::TimedOut { nodes, gate: RollGate::Soak, awaited } => {
                write!(f, "the cluster did not settle after {}: {awaited}", format_nodes(nodes))
            }
            Self::TimedOut { nodes, gate, awaited } => {
                write!(f, "{} did not reach \"{}\" in time: {awaited}", format_nodes(nodes), gate.word())
            }
            Self::TakenBack { nodes, why } => write!(f, "{} is unhealthy after the change: {why}", format_nodes(nodes)),
            Self::Interrupted => f.write_str("interrupted"),
            Self::Abandoned => f.write_str("given up"),
        }
    }
}
