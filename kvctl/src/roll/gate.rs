//! The gates that a restarted node must pass before the next one is touched.
//!
//! An open port is not enough. Every peer must see the node at a newer incarnation and with the same ring, and no peer
//! may hold data that it lacks. Each check is a pure function of one observation; the state machine applies the
//! timeouts.

use serde::{Deserialize, Serialize};

use super::journal::{BatchNode, RestartBatch};
use super::limits::{RollLimits, SafetyRule};
use crate::nodes::observation::{ClusterObservation, RollNodeReport, TargetState};

/// The gates, in the order in which a node passes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RollGate {
    /// Clients have left the node.
    Drain,
    /// A new process responds.
    Restart,
    /// The node reports that it is ready.
    Ready,
    /// All peers see the restarted node.
    Seen,
    /// No hints or dirty partitions are pending for the node, or from it.
    #[serde(rename = "level")]
    InSync,
    /// The node serves clients again.
    Service,
    /// A write and a read through each zone succeed.
    Probe,
    /// The node stays healthy for the soak time, without a latency or error regression.
    #[serde(rename = "calm")]
    Soak,
}

impl RollGate {
    /// Returns the display name.
    #[must_use]
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::Restart => "restart",
            Self::Ready => "ready",
            Self::Seen => "seen by all",
            Self::InSync => "in sync",
            Self::Service => "in service",
            Self::Probe => "write-read",
            Self::Soak => "soak",
        }
    }

    /// Returns the next gate, or `None` if an action must come first.
    #[must_use]
    pub(crate) const fn next(self) -> Option<Self> {
        match self {
            Self::Restart => Some(Self::Ready),
            Self::Ready => Some(Self::Seen),
            Self::Seen => Some(Self::InSync),
            _ => None,
        }
    }
}

/// The reason why a draining node cannot be stopped yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum DrainBlocker {
    /// The load balancer still sends requests to the node. This always blocks the restart.
    StillInService,
    /// This many requests are in flight. Clients that ignore the drain are eventually disconnected.
    Requests(u64),
}

/// Returns the reason why a batch cannot be stopped yet, if any. Skips nodes that do not respond, and those that have
/// already restarted, since they may be back in service.
pub(crate) fn drain_blocker(batch: &RestartBatch, observation: &ClusterObservation) -> Option<DrainBlocker> {
    batch.nodes.iter().find_map(|batch_node| {
        let report = observation.report(&batch_node.node)?;
        if batch.restarted(batch_node, Some(report)) { None } else { node_drain_blocker(report) }
    })
}

/// Returns why clients may still be using a node, if they are.
fn node_drain_blocker(report: &RollNodeReport) -> Option<DrainBlocker> {
    match (&report.balancer, report.in_flight) {
        (Some(TargetState::InService), _) => Some(DrainBlocker::StillInService),
        (_, requests @ 1..) => Some(DrainBlocker::Requests(requests)),
        _ => None,
    }
}

/// Returns the unmet condition of a gate, or `None` if the batch passes. Only covers gates that need no action.
#[must_use]
pub(crate) fn unmet_condition(
    gate: RollGate,
    batch: &RestartBatch,
    observation: &ClusterObservation,
    limits: &RollLimits,
) -> Option<String> {
    batch.nodes.iter().find_map(|batch_node| {
        let Some(report) = observation.report(&batch_node.node) else { return Some("no answer yet".to_owned()) };
        match gate {
            RollGate::Restart if batch.restarted(batch_node, Some(report)) => None,
            RollGate::Restart => Some("it has not restarted yet".to_owned()),
            RollGate::Ready => report.not_ready.clone(),
            RollGate::Seen if limits.is_disabled(SafetyRule::Seen) => None,
            RollGate::Seen => stale_peer_view(batch_node, report, observation)
                .or_else(|| diverged_or_unreachable_peer(batch_node, report, observation)),
            RollGate::InSync if limits.is_disabled(SafetyRule::InSync) => None,
            RollGate::InSync => pending_handoff(batch_node, report, observation),
            RollGate::Service => out_of_service(report),
            RollGate::Drain | RollGate::Probe | RollGate::Soak => None,
        }
    })
}

/// Describes the first peer that does not yet see the node as alive, restarted, at its ring epoch and connected.
fn stale_peer_view(
    batch_node: &BatchNode,
    report: &RollNodeReport,
    observation: &ClusterObservation,
) -> Option<String> {
    let (own_epoch, _) = report.epoch;
    for (peer, view) in observation.reported_about(&batch_node.node) {
        let why = match view {
            None => "does not know it".to_owned(),
            Some(member) if !member.alive => format!("sees it as {}", member.state),
            Some(member) if member.incarnation <= batch_node.incarnation => "has not heard of its restart".to_owned(),
            Some(member) if member.epoch != own_epoch => format!("knows it at epoch {}", member.epoch),
            Some(member) if !member.connected => "has no connection to it".to_owned(),
            Some(_) => continue,
        };
        return Some(format!("{peer} {why}"));
    }

    None
}

/// Describes the first responding peer whose ring differs from the node's, or that the node cannot reach.
fn diverged_or_unreachable_peer(
    batch_node: &BatchNode,
    report: &RollNodeReport,
    observation: &ClusterObservation,
) -> Option<String> {
    let (own_epoch, _) = report.epoch;
    for (peer, peer_report) in observation.answering().filter(|(peer, _)| **peer != batch_node.node) {
        if peer_report.epoch != report.epoch {
            let (peer_epoch, _) = peer_report.epoch;
            return Some(format!("its ring is at epoch {own_epoch}, that of {peer} at {peer_epoch}"));
        }
        if !report.members.get(peer).is_some_and(|member| member.alive && member.connected) {
            return Some(format!("it cannot reach {peer}"));
        }
    }
    None
}

/// Describes hints or dirty partitions that are pending between the node and a responding peer.
fn pending_handoff(
    batch_node: &BatchNode,
    report: &RollNodeReport,
    observation: &ClusterObservation,
) -> Option<String> {
    for (peer, peer_report) in observation.answering().filter(|(peer, _)| **peer != batch_node.node) {
        let incoming_hints = peer_report.hints.get(&batch_node.node);
        let outgoing_hints = report.hints.get(peer);
        if let Some(writes) = incoming_hints.filter(|writes| **writes > 0) {
            return Some(format!("{peer} has {writes} writes for it"));
        }
        if peer_report.dirty.contains(&batch_node.node) {
            return Some(format!("{peer} pushes partitions to it"));
        }
        if let Some(writes) = outgoing_hints.filter(|writes| **writes > 0) {
            return Some(format!("it has {writes} writes for {peer}"));
        }
        if report.dirty.contains(peer) {
            return Some(format!("it pushes partitions to {peer}"));
        }
    }
    None
}

/// Returns why a node receives no client traffic, or `None` if it is in service.
fn out_of_service(report: &RollNodeReport) -> Option<String> {
    if report.draining {
        return Some("it is still draining".to_owned());
    }
    match &report.balancer {
        None | Some(TargetState::InService) => None,
        Some(TargetState::Draining | TargetState::Out) => {
            Some("the load balancer does not send it requests yet".to_owned())
        }
        Some(TargetState::Unhealthy { why }) => Some(format!("the load balancer finds it unhealthy: {why}")),
    }
}
