//! The persistent progress of a roll, from which it resumes after kvctl was killed.
//!
//! The journal is written before each action, so the last recorded action may or may not have happened. Each node's
//! process identity shows which.

use std::time::Duration;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use super::change::{ChangeSide, HostPatch, RollChange};
use super::latency::TrafficSummary;
use super::order::MaxUnavailable;
use crate::nodes::observation::{ClusterObservation, RollNodeReport};

/// Format version. Increment it when an older kvctl could misread the journal.
const VERSION: u32 = 1;

/// The saved state of a roll.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RollJournal {
    version: u32,
    /// The roll's id, which is also the id of its lease.
    pub id: String,
    /// The roll's start time, in RFC 3339.
    pub begun: String,
    pub change: RollChange,
    /// Omitted if there is none, so that earlier releases can resume an ordinary roll.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub patch: Option<HostPatch>,
    /// The time limit of each step. The default is omitted, for the same reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout: Option<Duration>,
    #[serde(rename = "wish")]
    pub options: JournalOptions,
    /// The remaining nodes in order, including the current batch.
    pub left: Vec<NodeName>,
    /// Nodes that are being restarted.
    pub batch: Option<RestartBatch>,
    /// The nodes that the roll has finished, in order.
    pub done: Vec<NodeName>,
    /// The baseline traffic, measured before any node was touched.
    pub before: Option<TrafficSummary>,
}

/// The operator's options for a roll.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct JournalOptions {
    /// How many nodes may be down at once.
    pub budget: MaxUnavailable,
    /// Whether keys may temporarily lose their quorum.
    pub accept_outage: bool,
    /// Whether stopped nodes may be started.
    pub start_stopped: bool,
}

/// Nodes of one zone that are restarted together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RestartBatch {
    pub nodes: Vec<BatchNode>,
    pub stage: BatchStage,
    pub side: ChangeSide,
    /// Whether this is the first node to get the change, which is rolled back if the node is unhealthy.
    pub canary: bool,
    /// Whether all of the nodes were already unhealthy before the roll touched them.
    pub bad: bool,
    /// The reason for the rollback, if one is in progress.
    pub fault: Option<String>,
}

/// A node of the current batch, with its identity from before the restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BatchNode {
    pub node: NodeName,
    /// The process identity; `None` if the node did not respond.
    pub process: Option<String>,
    /// The node's highest gossip incarnation known to its peers before the restart.
    pub incarnation: u64,
}

/// The progress of a batch. Each stage is saved before its first action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum BatchStage {
    /// The nodes may have been drained.
    Drain,
    /// The nodes may have been restarted.
    Restart,
    /// The nodes have been restarted.
    Return,
}

impl RollJournal {
    /// Creates the journal of a roll that has not begun.
    #[must_use]
    pub(crate) fn new(
        id: String,
        begun: String,
        change: RollChange,
        options: JournalOptions,
        nodes: Vec<NodeName>,
    ) -> Self {
        Self {
            version: VERSION,
            id,
            begun,
            change,
            patch: None,
            timeout: None,
            options,
            left: nodes,
            batch: None,
            done: Vec::new(),
            before: None,
        }
    }

    /// Reads a journal.
    ///
    /// # Errors
    /// The journal is invalid, or has another format version.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, String> {
        let journal: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        match journal.version {
            VERSION => Ok(journal),
            other => Err(format!("it was written by another release (format {other}, this one reads {VERSION})")),
        }
    }

    /// Whether no node was touched yet.
    #[must_use]
    pub(crate) fn is_untouched(&self) -> bool {
        self.batch.is_none() && self.done.is_empty()
    }

    /// Whether the next node is the canary, which gets the change alone. A plain restart has no canary.
    #[must_use]
    pub(crate) fn needs_canary(&self) -> bool {
        self.is_untouched() && self.change != RollChange::default()
    }
}

impl RestartBatch {
    /// Creates a batch that is about to be drained.
    #[must_use]
    pub(crate) fn new(nodes: &[NodeName], canary: bool, bad: bool, observation: &ClusterObservation) -> Self {
        let nodes = nodes.iter().map(|node| BatchNode::of(node, observation)).collect();
        Self { nodes, stage: BatchStage::Drain, side: ChangeSide::New, canary, bad, fault: None }
    }

    #[must_use]
    pub(crate) fn names(&self) -> Vec<NodeName> {
        self.nodes.iter().map(|batch_node| batch_node.node.clone()).collect()
    }

    /// Whether the nodes were unhealthy before the roll, or became so and are being rolled back.
    pub(crate) const fn is_known_unhealthy(&self) -> bool {
        self.bad || self.fault.is_some()
    }

    /// Whether a node has restarted since its batch began.
    #[must_use]
    pub(crate) fn restarted(&self, batch_node: &BatchNode, report: Option<&RollNodeReport>) -> bool {
        let Some(report) = report else { return false };
        // The roll has not issued a restart yet, so even a new process is not its work.
        if self.stage == BatchStage::Drain {
            return false;
        }

        let restart_action_succeeded = self.stage == BatchStage::Return;
        match &batch_node.process {
            Some(old_process) => *old_process != report.process,
            // The node did not respond before the restart, so there is no process to compare with.
            None => restart_action_succeeded,
        }
    }
}

impl BatchNode {
    fn of(node: &NodeName, observation: &ClusterObservation) -> Self {
        let process = observation.report(node).map(|report| report.process.clone());
        let incarnations = observation.reported_about(node).filter_map(|(_, reported)| Some(reported?.incarnation));
        Self { node: node.clone(), process, incarnation: incarnations.max().unwrap_or(0) }
    }

    /// Updates the identity just before the restart. Values that cannot be observed are kept, unless they are stale.
    pub(crate) fn refresh(&mut self, observation: &ClusterObservation) {
        let current = Self::of(&self.node, observation);

        // A silent node with a newer incarnation may have restarted by itself. That must not pass for the roll's restart.
        if current.process.is_some() || current.incarnation > self.incarnation {
            self.process = current.process;
        }
        self.incarnation = self.incarnation.max(current.incarnation);
    }
}
