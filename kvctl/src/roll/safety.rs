//! Decides whether nodes may be taken down now, as a pure function of one [`ClusterObservation`].
//!
//! Nodes that are already unhealthy may be restarted as long as no partition loses its quorum, because the restart may
//! be what fixes them. `impact` computes the effect on quorums.

use std::collections::{BTreeMap, BTreeSet};

use infra::topology::NodeName;

use super::impact::{QuorumImpact, compute_quorum_impact};
use super::limits::{RollLimits, SafetyRule};
use super::reason::UnsafeReason;
use crate::nodes::observation::{ClusterObservation, NodeObservation, RollNodeReport};

/// The safety exceptions that the operator allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SafetyExceptions {
    /// Keys with too few replicas to keep a quorum may be unavailable during a restart.
    pub outage: bool,
    /// Stopped nodes may be started, because they were selected by name or the change may fix them.
    pub start_stopped: bool,
}

/// A classification of all nodes by health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeHealthSets {
    /// Nodes that are unresponsive, not ready, or considered dead by most peers.
    pub unwell: BTreeSet<NodeName>,
    /// Nodes that certainly have all their data and serve it.
    pub in_sync: BTreeSet<NodeName>,
    /// Nodes that may be serving their partitions, even if kvctl cannot reach them.
    pub serving: BTreeSet<NodeName>,
}

impl NodeHealthSets {
    /// Classifies every node by its own report and by the views of its peers. The sets overlap: `in_sync` needs
    /// certainty, whereas `serving` holds any node that may still be up, even an `unwell` one.
    #[must_use]
    pub(crate) fn of(observation: &ClusterObservation) -> Self {
        let mut health = Self::default();
        for node in observation.nodes.keys() {
            let peer_sees_alive: Vec<bool> =
                observation.reported_about(node).map(|(_, reported)| reported.is_some_and(|peer| peer.alive)).collect();
            let alive_votes = peer_sees_alive.iter().filter(|alive| **alive).count();
            let dead_votes = peer_sees_alive.len() - alive_votes;
            let report = observation.report(node);

            let is_silent_or_unready = report.is_none_or(|report| not_ready_reason(report).is_some());
            if is_silent_or_unready || dead_votes > alive_votes {
                health.unwell.insert(node.clone());
            }

            let serves_current_ring =
                report.is_some_and(|report| serves_replicas(report) && in_ring(observation, report));
            if serves_current_ring && dead_votes == 0 && is_in_sync(observation, node) {
                health.in_sync.insert(node.clone());
            }

            // If no peer responds, kvctl may just be cut off from the cluster. Only a cluster's sole node is then
            // presumed to be down.
            let has_peers = observation.nodes.len() > 1;
            let may_be_alive = if peer_sees_alive.is_empty() { has_peers } else { alive_votes > 0 };
            if report.is_some() || may_be_alive {
                health.serving.insert(node.clone());
            }
        }
        health
    }

    /// Marks `nodes` as healthy, as they will be when the next batch starts.
    #[must_use]
    pub(crate) fn healed(mut self, nodes: &[NodeName]) -> Self {
        for node in nodes {
            self.unwell.remove(node);
            self.in_sync.insert(node.clone());
            self.serving.insert(node.clone());
        }
        self
    }
}

/// Whether some partition has too few replicas that may be serving.
pub(crate) fn lacks_quorum(observation: &ClusterObservation) -> bool {
    let serving = NodeHealthSets::of(observation).serving;
    let mut partitions = observation.ring.iter().flat_map(|ring| &ring.partitions);
    partitions.any(|replicas| replicas.iter().filter(|node| serving.contains(*node)).count() <= replicas.len() / 2)
}

/// Returns the reason why a node is not ready. Draining counts as one.
fn not_ready_reason(report: &RollNodeReport) -> Option<String> {
    match &report.not_ready {
        Some(why) => Some(why.clone()),
        None if report.draining => Some("it is draining".to_owned()),
        None => None,
    }
}

/// Whether a node serves its replicas, which a draining node still does.
fn serves_replicas(report: &RollNodeReport) -> bool {
    report.not_ready.is_none() || report.draining
}

fn in_ring(observation: &ClusterObservation, report: &RollNodeReport) -> bool {
    observation.ring.as_ref().is_some_and(|ring| ring.epoch == report.epoch.0)
}

/// Whether no peer holds hints or dirty partitions for the node.
fn is_in_sync(observation: &ClusterObservation, node: &NodeName) -> bool {
    observation
        .answering()
        .all(|(_, report)| report.hints.get(node).is_none_or(|count| *count == 0) && !report.dirty.contains(node))
}

/// Returns all reasons not to take these nodes down now; empty if it is safe. `already_unhealthy` means that all of
/// them were unhealthy before the roll touched them.
#[must_use]
pub(crate) fn blocking_reasons(
    observation: &ClusterObservation,
    batch: &[NodeName],
    already_unhealthy: bool,
    consent: SafetyExceptions,
    limits: &RollLimits,
) -> Vec<UnsafeReason> {
    let health = NodeHealthSets::of(observation);
    let batch: BTreeSet<&NodeName> = batch.iter().collect();
    let mut reasons = Vec::new();

    let stops_serving_node = batch.iter().any(|node| health.serving.contains(*node));
    let may_start_stopped_nodes = already_unhealthy && consent.start_stopped;
    if may_start_stopped_nodes {
        reasons.extend(unresponsive_outside_batch(observation, &batch, stops_serving_node, limits));
    } else {
        reasons.extend(unresponsive_nodes(observation, limits));
    }
    if observation.ring.is_none() && stops_serving_node {
        reasons.push(UnsafeReason::NoRing);
    }

    // Restarting an unhealthy node may be what cures these problems, so they block only a healthy batch.
    if !already_unhealthy {
        reasons.extend(unready_nodes(observation, limits));
        reasons.extend(lagging_nodes(observation, limits));
        reasons.extend(conflicting_views(observation, limits));
    }

    let unhealthy_batch = if already_unhealthy { batch.clone() } else { BTreeSet::new() };
    let may_restart_during_rebalance = is_restartable_during_rebalance(&unhealthy_batch, &health);
    reasons.extend(ring_change_reasons(observation, &unhealthy_batch, may_restart_during_rebalance, limits));
    reasons.extend(skewed_clocks(observation, limits));

    let batch: Vec<NodeName> = batch.into_iter().cloned().collect();
    let impact = compute_quorum_impact(observation, &batch, &health, consent);
    reasons.extend(quorum_violation(&impact, limits));
    reasons
}

/// Reports unresponsive nodes outside the batch. They may hold writes that the other replicas lack, so no serving node
/// is stopped meanwhile. They do not block a batch whose nodes are all down already.
fn unresponsive_outside_batch(
    observation: &ClusterObservation,
    batch: &BTreeSet<&NodeName>,
    stops_serving_node: bool,
    limits: &RollLimits,
) -> Vec<UnsafeReason> {
    if !stops_serving_node {
        return Vec::new();
    }
    let concerns_batch = |reason: &UnsafeReason| reason.node().is_some_and(|node| batch.contains(node));
    unresponsive_nodes(observation, limits).into_iter().filter(|reason| !concerns_batch(reason)).collect()
}

/// Whether a batch of unhealthy nodes may restart during a rebalance, which may be waiting for them.
fn is_restartable_during_rebalance(unhealthy_batch: &BTreeSet<&NodeName>, health: &NodeHealthSets) -> bool {
    if unhealthy_batch.is_empty() {
        return false;
    }

    // A moving replica needs both its old and its new node, so no serving node is stopped while another is unhealthy.
    let are_others_healthy = health.unwell.iter().all(|node| unhealthy_batch.contains(node));
    let stops_serving_node = unhealthy_batch.iter().any(|node| health.serving.contains(*node));
    are_others_healthy || !stops_serving_node
}

/// Returns the reason if an impact endangers a quorum. Zones need no separate rule: only one is disrupted at a time,
/// while all others are healthy.
pub(crate) fn quorum_violation(impact: &QuorumImpact, limits: &RollLimits) -> Option<UnsafeReason> {
    if impact.endangered == 0 || limits.is_disabled(SafetyRule::Quorum) {
        return None;
    }
    let QuorumImpact { nodes, endangered: partitions, left, of: replicas, needed, missing, .. } = impact.clone();
    // With one or two replicas a quorum needs all of them, even in a healthy cluster.
    if missing.is_empty() && replicas <= 2 {
        return Some(UnsafeReason::Copies { nodes, copies: replicas });
    }
    Some(UnsafeReason::Quorum { nodes, partitions, left: left.len(), of: replicas, needed, missing })
}

fn unresponsive_nodes(observation: &ClusterObservation, limits: &RollLimits) -> Vec<UnsafeReason> {
    if limits.is_disabled(SafetyRule::Silent) {
        return Vec::new();
    }
    let mut reasons = Vec::new();
    for (node, (_zone, observed)) in &observation.nodes {
        if let NodeObservation::Silent { why } = observed {
            reasons.push(UnsafeReason::Silent { node: node.clone(), why: why.clone() });
        }
    }
    reasons
}

fn unready_nodes(observation: &ClusterObservation, limits: &RollLimits) -> Vec<UnsafeReason> {
    if limits.is_disabled(SafetyRule::Ready) {
        return Vec::new();
    }
    let unready_reason = |(node, report): (&NodeName, &RollNodeReport)| {
        Some(UnsafeReason::NotReady { node: node.clone(), why: not_ready_reason(report)? })
    };
    observation.answering().filter_map(unready_reason).collect()
}

/// Reports responding nodes to which peers have yet to deliver single writes (hints) or whole (dirty) partitions.
fn lagging_nodes(observation: &ClusterObservation, limits: &RollLimits) -> Vec<UnsafeReason> {
    let mut reasons = Vec::new();
    for (node, _) in observation.answering() {
        let hint_count = |report: &RollNodeReport| report.hints.get(node).copied().unwrap_or(0);
        let writes: u64 = observation.answering().map(|(_, report)| hint_count(report)).sum();
        if writes > 0 && !limits.is_disabled(SafetyRule::Hints) {
            let holders = nodes_reporting(observation, |report| hint_count(report) > 0);
            reasons.push(UnsafeReason::Hints { node: node.clone(), writes, at: holders });
        }

        let holders = nodes_reporting(observation, |report| report.dirty.contains(node));
        if !holders.is_empty() && !limits.is_disabled(SafetyRule::Dirty) {
            reasons.push(UnsafeReason::Dirty { node: node.clone(), at: holders });
        }
    }
    reasons
}

fn nodes_reporting(observation: &ClusterObservation, condition: impl Fn(&RollNodeReport) -> bool) -> Vec<NodeName> {
    observation.answering().filter(|(_, report)| condition(report)).map(|(node, _)| node.clone()).collect()
}

/// Reports responding nodes that a peer considers down or has no connection to.
fn conflicting_views(observation: &ClusterObservation, limits: &RollLimits) -> Vec<UnsafeReason> {
    if limits.is_disabled(SafetyRule::Views) {
        return Vec::new();
    }
    let mut reasons = Vec::new();
    for (node, _) in observation.answering() {
        for (observer, reported) in observation.reported_about(node) {
            let state = match reported {
                None => "unknown".to_owned(),
                Some(member) if !member.alive => member.state.clone(),
                Some(member) if !member.connected => "not connected".to_owned(),
                Some(_) => continue,
            };
            reasons.push(UnsafeReason::Views { node: node.clone(), observer: observer.clone(), state });
        }
    }
    reasons
}

/// Reports a rebalance, whose transfers a restart would stall, or nodes that disagree on the ring. The nodes in
/// `unhealthy_batch` may disagree, because they are about to be restarted.
fn ring_change_reasons(
    observation: &ClusterObservation,
    unhealthy_batch: &BTreeSet<&NodeName>,
    may_restart_during_rebalance: bool,
    limits: &RollLimits,
) -> Option<UnsafeReason> {
    if limits.is_disabled(SafetyRule::RingChange) {
        return None;
    }

    let moving = observation.ring.as_ref().map_or(0, |ring| ring.moving);
    if moving > 0 && !may_restart_during_rebalance {
        return Some(UnsafeReason::Moving { partitions: moving });
    }

    let mut nodes_by_epoch: BTreeMap<&(u64, String), Vec<NodeName>> = BTreeMap::new();
    for (node, report) in observation.answering().filter(|(node, _)| !unhealthy_batch.contains(node)) {
        nodes_by_epoch.entry(&report.epoch).or_default().push(node.clone());
    }
    if nodes_by_epoch.len() <= 1 {
        return None;
    }
    let epochs = nodes_by_epoch.into_iter().map(|((epoch, _), nodes)| (*epoch, nodes)).collect();
    Some(UnsafeReason::RingChange { epochs })
}

/// Reports clocks that exceed the allowed offset from the median, even after subtracting the uncertainty.
fn skewed_clocks(observation: &ClusterObservation, limits: &RollLimits) -> Vec<UnsafeReason> {
    if limits.is_disabled(SafetyRule::Clocks) {
        return Vec::new();
    }

    let mut offsets: Vec<_> = observation.answering().map(|(node, report)| (node, report.clock)).collect();
    offsets.sort_by_key(|(_, clock)| clock.micros);
    let Some((_, median)) = offsets.get(offsets.len() / 2).copied() else { return Vec::new() };

    let mut reasons = Vec::new();
    for (node, clock) in offsets {
        let skew_micros = clock.micros - median.micros;
        let uncertainty = clock.uncertainty + median.uncertainty;
        let min_skew = std::time::Duration::from_micros(skew_micros.unsigned_abs()).saturating_sub(uncertainty);
        let limit = limits.clocks;
        if min_skew > limit {
            reasons.push(UnsafeReason::Clock { node: node.clone(), millis: skew_micros / 1000, uncertainty, limit });
        }
    }
    reasons
}

#[cfg(test)]
#[path = "safety_tests.rs"]
mod tests;
