//! The reasons why nodes may not be taken down, each with its remedy.
//!
//! This module formats them as text and JSON. `safety` decides when they apply.

use std::time::Duration;

use infra::topology::NodeName;

use crate::nodes::names::format_nodes;
use serde::Serialize;

/// A condition that blocks a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "reason", rename_all = "snake_case")]
pub(crate) enum UnsafeReason {
    #[error("no node reports the ring")]
    NoRing,
    /// A node is already down or unreachable.
    #[error("{node} does not answer: {why}")]
    Silent { node: NodeName, why: String },
    /// A node responds but is not ready.
    #[error("{node} is not ready: {why}")]
    NotReady { node: NodeName, why: String },
    /// Hinted writes are pending for a node.
    #[error("{node} lacks {writes} write{} that {} for it", plural_suffix(*writes), holders_phrase(at))]
    Hints {
        node: NodeName,
        writes: u64,
        /// The nodes that hold the hints.
        at: Vec<NodeName>,
    },
    /// Whole partitions must be pushed to a node.
    #[error("{node} lacks more than hints can hold; {} whole partitions for it", holders_phrase(at))]
    Dirty {
        node: NodeName,
        /// The nodes that must push the partitions.
        at: Vec<NodeName>,
    },
    /// The nodes do not have the same ring.
    #[error("the ring is changing: {}", format_epochs(epochs))]
    RingChange {
        /// The nodes at each epoch. Two entries with the same epoch number are different rings.
        epochs: Vec<(u64, Vec<NodeName>)>,
    },
    /// A rebalance is in progress.
    #[error("{partitions} cop{} of partitions {} on {} way to another node", if *partitions == 1 { "y" } else { "ies" }, if *partitions == 1 { "is" } else { "are" }, if *partitions == 1 { "its" } else { "their" })]
    Moving { partitions: usize },
    /// A node's clock is skewed relative to the other nodes' clocks.
    #[error("the clock of {node} is {} ms {} of the others (± {} ms), more than {} ms", millis.unsigned_abs(), skew_direction(*millis), uncertainty.as_millis(), limit.as_millis())]
    Clock {
        node: NodeName,
        /// The offset from the median clock; negative if behind.
        millis: i64,
        /// The error bound of the clock offset.
        uncertainty: Duration,
        limit: Duration,
    },
    /// A node responds to kvctl, but a peer considers it down or disconnected.
    #[error("{node} responds, but {observer} sees it as {state}")]
    Views { node: NodeName, observer: NodeName, state: String },
    /// Partitions would have no quorum.
    #[error("{partitions} partition{} would have {left} of {of} replicas without {} and need{} {needed}{}", plural_suffix(*partitions as u64), format_nodes(nodes), if *partitions == 1 { "s" } else { "" }, unavailable_suffix(missing))]
    Quorum {
        /// The nodes that would be stopped.
        nodes: Vec<NodeName>,
        partitions: usize,
        /// Remaining replicas of the worst-affected partition.
        left: usize,
        /// The total number of replicas of the worst-affected partition.
        of: usize,
        needed: usize,
        /// Replicas of the worst-affected partition that are already unavailable.
        missing: Vec<NodeName>,
    },
    /// The replication factor is too low to lose a replica.
    #[error("every key has {copies} cop{}: keys of {} cannot be used while it restarts", if *copies == 1 { "y" } else { "ies" }, format_nodes(nodes))]
    Copies {
        /// The nodes that would be stopped.
        nodes: Vec<NodeName>,
        copies: usize,
    },
    /// The change would fail. Only a dry run reports this.
    #[error("{why}")]
    Rejected { why: String },
    /// A roll may be what lets the restore continue, so only a dry run reports this.
    #[error("the cluster serves no client, because its restore is unfinished")]
    Closed,
    /// The roll would not get its lease. Only a dry run reports this.
    #[error("{why}")]
    NoLease { why: String, is_held: bool },
}

impl UnsafeReason {
    /// Whether the condition is usually transient and clears within seconds.
    #[must_use]
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::NotReady { .. }
                | Self::Hints { .. }
                | Self::Dirty { .. }
                | Self::RingChange { .. }
                | Self::Moving { .. }
                | Self::Views { .. }
        )
    }

    /// Returns the node whose state is the problem, or `None` for a cluster-wide condition.
    #[must_use]
    pub(crate) const fn node(&self) -> Option<&NodeName> {
        match self {
            Self::Silent { node, .. }
            | Self::NotReady { node, .. }
            | Self::Hints { node, .. }
            | Self::Dirty { node, .. }
            | Self::Views { node, .. } => Some(node),
            _ => None,
        }
    }

    /// Returns the remedy to suggest.
    #[must_use]
    pub(crate) fn remedy(&self) -> String {
        match self {
            Self::Closed => "unless the restore needs this roll, finish it first; see: kvctl cluster status".to_owned(),
            Self::NoRing => "form the ring: kvctl cluster up".to_owned(),
            Self::Silent { node, .. } => silent_node_remedy(node),
            Self::NotReady { node, .. } => {
                format!("see the log of {node}: kvctl logs; restart it alone: kvctl rolling-restart --node {node}")
            }
            Self::Hints { .. } | Self::Dirty { .. } => "wait until it has them: kvctl cluster status".to_owned(),
            Self::Moving { .. } => "wait until the rebalance finishes: kvctl ring show".to_owned(),
            Self::RingChange { .. } => "wait until all nodes have the same ring: kvctl ring show".to_owned(),
            Self::Clock { node, .. } => format!("set the clock of {node}: its time service is not working"),
            Self::Views { node, observer, .. } => {
                format!("repair the network between {observer} and {node}: kvctl node list")
            }
            Self::Quorum { missing, .. } if !missing.is_empty() => {
                format!("bring {} back first; see: kvctl cluster status", format_nodes(missing))
            }
            Self::Quorum { .. } => "restart fewer nodes at once: --max-unavailable 1".to_owned(),
            Self::Copies { .. } => "accept that these keys are unavailable meanwhile: --accept-outage".to_owned(),
            Self::NoLease { is_held: true, .. } => "wait until that operator has finished".to_owned(),
            Self::NoLease { .. } => "bring a majority of the nodes back first; see: kvctl cluster status".to_owned(),
            Self::Rejected { .. } => "correct that, and repeat the command".to_owned(),
        }
    }
}

/// Returns the remedy for a node that does not respond, where the cause is not known.
pub(crate) fn silent_node_remedy(node: &NodeName) -> String {
    format!("start {node}: kvctl node start {node}; if it is lost: kvctl cluster up")
}

const fn plural_suffix(count: u64) -> &'static str {
    if count == 1 { "" } else { "s" }
}

const fn skew_direction(millis: i64) -> &'static str {
    if millis < 0 { "behind those" } else { "ahead" }
}

fn holders_phrase(at: &[NodeName]) -> String {
    format!("{} keep{}", format_nodes(at), if at.len() == 1 { "s" } else { "" })
}

fn unavailable_suffix(missing: &[NodeName]) -> String {
    match missing.len() {
        0 => String::new(),
        1 => format!(" ({} is already unavailable)", format_nodes(missing)),
        _ => format!(" ({} are already unavailable)", format_nodes(missing)),
    }
}

fn format_epochs(epochs: &[(u64, Vec<NodeName>)]) -> String {
    let reported = epochs.iter().map(|(epoch, nodes)| format!("{} at epoch {epoch}", format_nodes(nodes)));
    reported.collect::<Vec<_>>().join(", ")
}
