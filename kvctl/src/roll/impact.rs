//! Computes the effect on quorums of taking nodes down, using the health model.
//!
//! The result feeds the `--dry-run` table, and the rule that a roll must not cost any partition its quorum. A partition
//! that already has no quorum is not harmed by stopping a node that does not serve it.

use std::collections::BTreeSet;

use infra::topology::{NodeName, ZoneName};
use kvnode_api::health::{self, Contact, Facts, Member, Remainder};
use kvnode_api::types::NodeState;
use serde::Serialize;

use super::safety::{NodeHealthSets, SafetyExceptions};
use crate::nodes::observation::{ClusterObservation, ObservedRing};

/// The effect of stopping some nodes on their partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct QuorumImpact {
    /// The nodes that would be stopped.
    pub nodes: Vec<NodeName>,
    /// Number of partitions with a replica on these nodes.
    pub partitions: usize,
    /// Number of partitions that would have too few replicas.
    pub endangered: usize,
    /// The worst-affected partition, which the remaining fields describe.
    pub worst: Option<usize>,
    /// The replicas that stay live and in sync.
    pub left: Vec<NodeName>,
    /// The total number of replicas of the worst-affected partition.
    pub of: usize,
    /// The number of replicas that the worst-affected partition needs.
    pub needed: usize,
    /// Number of zones that still have a replica.
    pub zones: usize,
    /// The replicas that are already down or behind.
    pub missing: Vec<NodeName>,
}

/// Computes the effect on quorums of stopping the nodes in `stopped_nodes`.
#[must_use]
pub(crate) fn compute_quorum_impact(
    observation: &ClusterObservation,
    stopped_nodes: &[NodeName],
    health: &NodeHealthSets,
    consent: SafetyExceptions,
) -> QuorumImpact {
    let no_impact = QuorumImpact { nodes: stopped_nodes.to_vec(), ..QuorumImpact::default() };
    let Some(ring) = &observation.ring else { return no_impact };

    // The health model refers to each replica holder by its index in this sorted list.
    let names: Vec<&NodeName> = ring.partitions.iter().flatten().collect::<BTreeSet<_>>().into_iter().collect();
    let facts = build_health_facts(ring, &names, health);
    let stopped_indexes: Vec<usize> = stopped_nodes.iter().filter_map(|node| names.binary_search(&node).ok()).collect();
    // Each affected partition has one remainder, which lists the replicas that survive the stop.
    let remainders = health::without(&facts, &stopped_indexes);

    // With one or two replicas, a quorum needs all of them. `--accept-outage` lets one stop nevertheless.
    let max_needed = if consent.outage { facts.replicas.saturating_sub(1) } else { facts.replicas };
    let Some(worst) = worst_affected(&remainders, max_needed) else { return no_impact };

    let names_of = |members: &[usize]| members.iter().map(|member| names[*member].clone()).collect::<Vec<_>>();
    let survivors = names_of(&worst.left);
    QuorumImpact {
        nodes: stopped_nodes.to_vec(),
        partitions: remainders.len(),
        endangered: remainders.iter().filter(|remainder| is_endangered(remainder, max_needed)).count(),
        worst: Some(worst.partition),
        zones: count_zones(observation, &survivors),
        left: survivors,
        of: facts.replicas,
        needed: worst.quorum.min(max_needed),
        missing: names_of(&worst.missing),
    }
}

fn is_endangered(remainder: &Remainder, max_needed: usize) -> bool {
    remainder.is_weakened && remainder.left.len() < remainder.quorum.min(max_needed)
}

/// Prefers an endangered partition, and then the one with the fewest surviving replicas.
fn worst_affected(remainders: &[Remainder], max_needed: usize) -> Option<&Remainder> {
    remainders.iter().min_by_key(|remainder| (!is_endangered(remainder, max_needed), remainder.left.len()))
}

fn count_zones(observation: &ClusterObservation, nodes: &[NodeName]) -> usize {
    let zones: BTreeSet<&ZoneName> = nodes.iter().filter_map(|node| observation.zone(node)).collect();
    zones.len()
}

/// Builds the health model's input for the sorted replica holders `names`. A node that is unhealthy or lacks hinted
/// writes is marked as rebuilding, because a restart must not rely on its replicas.
fn build_health_facts(ring: &ObservedRing, names: &[&NodeName], health: &NodeHealthSets) -> Facts {
    let member = |name: &&NodeName| Member {
        id: name.to_string(),
        name: name.to_string(),
        // Counting replicas needs no zones.
        zone: String::new(),
        ring_zone: Some(String::new()),
        api: String::new(),
        version: String::new(),
        state: NodeState::Alive,
        since_micros: 0,
        leaving: false,
        rebuilding: !health.in_sync.contains(*name),
        clock: None,
        // To the health model, `Unreported` is a node that is reachable but has sent no health report.
        contact: if health.serving.contains(*name) { Contact::Unreported } else { Contact::Silent },
    };
    let member_indexes =
        |holders: &Vec<NodeName>| holders.iter().filter_map(|holder| names.binary_search(&holder).ok()).collect();

    Facts {
        epoch: ring.epoch,
        replicas: ring.partitions.iter().map(Vec::len).max().unwrap_or(0),
        members: names.iter().map(member).collect(),
        assignment: ring.partitions.iter().map(member_indexes).collect(),
        ..Facts::default()
    }
}
