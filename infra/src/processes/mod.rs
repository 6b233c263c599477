//! Computes the plan for a local cluster: the difference between its topology and the observed processes.
//!
//! [`ProcessPlan::between`] is pure, and the plan contains every decision with its reason. A node that could not be
//! observed blocks the plan instead of counting as absent. Ring membership is decided elsewhere: new processes are
//! started, and processes that are no longer desired are not part of this plan.

mod render;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::topology::{NodeName, Topology, ZoneName};

/// The age after which a node whose API does not respond is restarted. Recovering a large store takes seconds, so a
/// minute without a response indicates a hang.
pub(crate) const STARTUP_RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The observed state of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LocalObservation {
    /// Every node that was found. A node of the topology that is missing here counts as not observed.
    pub nodes: BTreeMap<NodeName, ObservedProcess>,
    /// Whether the ring was formed before.
    pub formed: bool,
}

/// The observed state of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ObservedProcess {
    /// The node has no directory and no process.
    Absent,
    /// The node has data and was stopped deliberately.
    Stopped,
    /// The process is gone: it was killed, it crashed, or the machine rebooted.
    Died { pid: u32 },
    /// The recorded pid now belongs to another program, which is never touched.
    ForeignPid { pid: u32, program: String },
    Running {
        pid: u32,
        /// The time since the process started.
        age: Duration,
        health: ProcessHealth,
        /// Descriptions of outdated settings, for example `api port 8080, desired 9080`.
        drift: Vec<String>,
    },
    /// A daemon is using the data directory, but no pid file records it.
    Unrecorded { pid: u32 },
    /// The node could not be inspected.
    NotSeen { why: String },
}

/// The health that a running node reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessHealth {
    /// The node is ready for requests.
    Ready,
    /// The node is alive but not ready.
    NotReady { why: String },
    /// The node reports that it cannot continue.
    Failing { why: String },
    /// The node does not respond.
    Silent,
}

/// The planned action for one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessAction {
    /// Leaves the node as it is.
    Keep,
    /// Waits until the node is ready.
    Await,
    Start,
    /// Stops exactly this process and starts the node again.
    Restart {
        pid: u32,
    },
    /// Records an already running process as the node's process.
    Adopt {
        pid: u32,
    },
}

/// The impact of a step on clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProcessRisk {
    /// Clients are not affected.
    Safe,
    /// Requests in flight through this node fail and are retried.
    Disruptive,
}

/// The action for one node, with its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessStep {
    pub node: NodeName,
    pub zone: ZoneName,
    pub action: ProcessAction,
    /// The reason for the action, as shown to the user.
    pub because: String,
    pub risk: ProcessRisk,
}

/// A reason why the plan must not be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProcessBlocker {
    /// A node could not be inspected and might be running.
    #[error("{node} could not be inspected: {why}")]
    NotSeen { node: NodeName, why: String },
    /// A node exists that the topology does not name.
    #[error("{node} has a data directory here but is not a node of this cluster; move that directory away")]
    Unwanted { node: NodeName },
    /// The ring was formed, but no node has any data left. The caller adds this blocker, because it depends on the
    /// stores and on the operator's consent, and not on the processes.
    #[error("the data of {node} and of every other node is missing")]
    Lost { node: NodeName },
}

/// The steps for a local cluster, and anything that blocks them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessPlan {
    /// One step per observed node, in topology order.
    pub steps: Vec<ProcessStep>,
    /// Whether to form the ring once all nodes are running.
    pub forms_ring: bool,
    /// The plan may be applied only if this is empty.
    pub blockers: Vec<ProcessBlocker>,
}

impl ProcessPlan {
    /// Plans the steps from the observed state to the desired topology.
    #[must_use]
    pub fn between(desired: &Topology, observation: &LocalObservation) -> Self {
        let mut steps = Vec::new();
        let mut blockers = Vec::new();
        for node in desired.nodes() {
            let (action, because) = match observation.nodes.get(&node.name) {
                None => {
                    let why = "its state was not collected".to_owned();
                    blockers.push(ProcessBlocker::NotSeen { node: node.name.clone(), why });
                    continue;
                }
                Some(ObservedProcess::NotSeen { why }) => {
                    blockers.push(ProcessBlocker::NotSeen { node: node.name.clone(), why: why.clone() });
                    continue;
                }
                // `choose_action` would say "it was never started", which may be untrue once the ring has been formed.
                Some(ObservedProcess::Absent) if observation.formed => {
                    (ProcessAction::Start, "it has no data directory".to_owned())
                }
                Some(observed) => choose_action(observed),
            };

            let is_restart = matches!(action, ProcessAction::Restart { .. });
            let risk = if is_restart { ProcessRisk::Disruptive } else { ProcessRisk::Safe };
            steps.push(ProcessStep { node: node.name.clone(), zone: node.zone.clone(), action, because, risk });
        }

        blockers.extend(unwanted_node_blockers(desired, observation));
        Self { steps, forms_ring: !observation.formed, blockers }
    }

    /// Whether applying the plan would neither change nor wait for anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        // Destructured, so that a new field fails to compile until it is handled here.
        let Self { steps, forms_ring, blockers } = self;
        !forms_ring && blockers.is_empty() && steps.iter().all(|step| step.action == ProcessAction::Keep)
    }

    /// Returns the steps that start, stop or adopt a process.
    #[cfg(test)]
    pub(crate) fn changes(&self) -> impl Iterator<Item = &ProcessStep> {
        self.steps.iter().filter(|step| !matches!(step.action, ProcessAction::Keep | ProcessAction::Await))
    }
}

/// Returns a blocker for each node that exists on this machine but is not in the topology.
fn unwanted_node_blockers(desired: &Topology, observation: &LocalObservation) -> Vec<ProcessBlocker> {
    let mut blockers = Vec::new();
    for (name, observed) in &observation.nodes {
        let exists = !matches!(observed, ObservedProcess::Absent);
        if exists && desired.node(name).is_none() {
            blockers.push(ProcessBlocker::Unwanted { node: name.clone() });
        }
    }
    blockers
}

/// Returns the action for an observed node, and its reason.
fn choose_action(observed: &ObservedProcess) -> (ProcessAction, String) {
    match observed {
        ObservedProcess::Absent => (ProcessAction::Start, "it was never started".to_owned()),
        ObservedProcess::Stopped => (ProcessAction::Start, "it is stopped".to_owned()),
        ObservedProcess::Died { pid } => (ProcessAction::Start, format!("its process {pid} is gone")),
        ObservedProcess::ForeignPid { pid, program } => {
            (ProcessAction::Start, format!("it is not running; pid {pid} now belongs to {program} and is left alone"))
        }
        ObservedProcess::Unrecorded { pid } => {
            (ProcessAction::Adopt { pid: *pid }, format!("it runs as pid {pid} without a pid file"))
        }
        ObservedProcess::Running { pid, age, health, drift } => choose_action_for_running(*pid, *age, health, drift),
        ObservedProcess::NotSeen { why } => (ProcessAction::Await, why.clone()),
    }
}

/// Returns the action for a running node, and its reason. `drift` lists how the process differs from the desired one.
fn choose_action_for_running(
    pid: u32,
    age: Duration,
    health: &ProcessHealth,
    drift: &[String],
) -> (ProcessAction, String) {
    if !drift.is_empty() {
        return (ProcessAction::Restart { pid }, drift.join("; "));
    }
    match health {
        ProcessHealth::Ready => (ProcessAction::Keep, format!("running as pid {pid}")),
        ProcessHealth::NotReady { why } => (ProcessAction::Await, format!("pid {pid} is not ready: {why}")),
        ProcessHealth::Failing { why } => (ProcessAction::Restart { pid }, format!("pid {pid} is failing: {why}")),
        ProcessHealth::Silent if age < STARTUP_RESPONSE_TIMEOUT => {
            (ProcessAction::Await, format!("pid {pid} was started and does not answer yet"))
        }
        ProcessHealth::Silent => (
            ProcessAction::Restart { pid },
            format!("pid {pid} has not responded since it started {} s ago", age.as_secs()),
        ),
    }
}

impl fmt::Display for ProcessAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Keep => "keep",
            Self::Await => "await",
            Self::Start => "start",
            Self::Restart { .. } => "restart",
            Self::Adopt { .. } => "adopt",
        })
    }
}
