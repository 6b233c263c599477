//! Orders nodes into batches: unhealthy nodes first, then zone by zone.
//!
//! Each batch is chosen from the remaining nodes just before it starts. A batch never spans zones, whatever the budget.

use std::str::FromStr;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use super::impact::{QuorumImpact, compute_quorum_impact};
use super::journal::{JournalOptions, RollJournal};
use super::limits::{RollLimits, SafetyRule};
use super::reason::UnsafeReason;
use super::safety::{self, NodeHealthSets, SafetyExceptions};
use crate::nodes::observation::ClusterObservation;

/// How many nodes of one zone may be down at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MaxUnavailable {
    /// At most this many nodes may be down at once.
    Nodes(usize),
    /// A whole zone may be down at once.
    Zone,
}

impl Default for MaxUnavailable {
    fn default() -> Self {
        Self::Nodes(1)
    }
}

impl FromStr for MaxUnavailable {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            _ if text == "zone" => Ok(Self::Zone),
            Ok(count) if count > 0 => Ok(Self::Nodes(count)),
            _ => Err(format!("{text:?} is neither a number from 1 nor zone")),
        }
    }
}

impl MaxUnavailable {
    const fn max_nodes(self) -> usize {
        match self {
            Self::Nodes(count) => count,
            Self::Zone => usize::MAX,
        }
    }
}

/// Sorts nodes by zone and then by number: a2 before a10.
#[must_use]
pub(crate) fn sort_by_zone(observation: &ClusterObservation, mut chosen: Vec<NodeName>) -> Vec<NodeName> {
    chosen.sort_by_cached_key(|node| (observation.zone(node).cloned(), node.as_str().len(), node.clone()));
    chosen.dedup();
    chosen
}

/// Returns the next batch from one zone, unhealthy nodes first. A canary batch has only one node.
#[must_use]
pub(crate) fn next_batch(
    remaining: &[NodeName],
    observation: &ClusterObservation,
    health: &NodeHealthSets,
    budget: MaxUnavailable,
    is_canary: bool,
    limits: &RollLimits,
) -> Vec<NodeName> {
    let is_unhealthy = |node: &NodeName| health.unwell.contains(node) && !limits.is_disabled(SafetyRule::BadFirst);
    let Some(first) = most_urgent(remaining, health, is_unhealthy) else { return Vec::new() };

    let has_same_zone_and_health = |node: &NodeName| {
        observation.zone(node) == observation.zone(first) && is_unhealthy(node) == is_unhealthy(first)
    };
    let max_nodes = if is_canary { 1 } else { budget.max_nodes() };
    let rest = remaining.iter().filter(|node| *node != first && has_same_zone_and_health(node));
    std::iter::once(first).chain(rest).take(max_nodes).cloned().collect()
}

/// Returns the node to restart first: an unhealthy one if there is any, and otherwise the next in order.
fn most_urgent<'a>(
    remaining: &'a [NodeName],
    health: &NodeHealthSets,
    is_unhealthy: impl Fn(&NodeName) -> bool,
) -> Option<&'a NodeName> {
    // Restarting a node that serves nothing costs no availability, so it comes before other unhealthy nodes.
    let out_of_service = remaining.iter().find(|node| is_unhealthy(node) && !health.serving.contains(*node));
    let unhealthy = out_of_service.or_else(|| remaining.iter().find(|node| is_unhealthy(node)));
    unhealthy.or_else(|| remaining.first())
}

/// Simulates the remaining roll, assuming that each batch recovers. Returns each batch's impact, and all reasons why
/// the first or a later batch is unsafe.
#[must_use]
pub(crate) fn preview(
    observation: &ClusterObservation,
    journal: &RollJournal,
    limits: &RollLimits,
) -> (Vec<QuorumImpact>, Vec<UnsafeReason>) {
    let JournalOptions { budget, accept_outage: outage, start_stopped } = journal.options;
    let exceptions = SafetyExceptions { outage, start_stopped };
    let mut health = NodeHealthSets::of(observation);
    let mut remaining = journal.left.clone();

    let mut batches = Vec::new();
    let mut reasons = Vec::new();
    while !remaining.is_empty() {
        let is_first = batches.is_empty();
        let is_canary = is_first && journal.needs_canary();
        let batch = next_batch(&remaining, observation, &health, budget, is_canary, limits);
        let impact = compute_quorum_impact(observation, &batch, &health, exceptions);
        // The observation describes only the present, so later batches are checked for their quorums alone.
        if is_first {
            let already_unhealthy = batch.iter().all(|node| health.unwell.contains(node));
            reasons = safety::blocking_reasons(observation, &batch, already_unhealthy, exceptions, limits);
        } else {
            reasons.extend(safety::quorum_violation(&impact, limits));
        }

        batches.push(impact);
        remaining.retain(|node| !batch.contains(node));
        health = health.healed(&batch);
    }
    (batches, reasons)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::observation::{ClusterObservation, NodeObservation};

    fn cluster(names: &[&str]) -> ClusterObservation {
        let node = |name: &&str| {
            let seen = NodeObservation::Silent { why: String::new() };
            (name.parse().expect("a name"), (name[..1].parse().expect("a zone"), seen))
        };
        ClusterObservation { nodes: names.iter().map(node).collect(), ring: None }
    }

    fn named<C: FromIterator<NodeName>>(names: &[&str]) -> C {
        names.iter().map(|name| name.parse().expect("a name")).collect()
    }

    /// Returns all batches, given the unhealthy nodes.
    fn batches(names: &[&str], unhealthy: &[&str], budget: MaxUnavailable, canary: bool) -> Vec<String> {
        let observation = cluster(names);
        let health = NodeHealthSets { unwell: named(unhealthy), serving: named(names), ..NodeHealthSets::default() };
        let mut left = sort_by_zone(&observation, named(names));
        let mut batches = Vec::new();
        while !left.is_empty() {
            let batch =
                next_batch(&left, &observation, &health, budget, canary && batches.is_empty(), &RollLimits::default());
            left.retain(|node| !batch.contains(node));
            batches.push(batch.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
        }
        batches
    }

    #[test]
    fn batches_follow_zone_and_numeric_order() {
        let names = ["b1", "a10", "a2", "a1", "b2"];
        assert_eq!(batches(&names, &[], MaxUnavailable::Nodes(1), true), ["a1", "a2", "a10", "b1", "b2"]);
        assert_eq!(batches(&names, &[], MaxUnavailable::Nodes(2), false), ["a1 a2", "a10", "b1 b2"]);
        assert_eq!(batches(&names, &[], MaxUnavailable::Zone, false), ["a1 a2 a10", "b1 b2"]);
        assert_eq!(
            batches(&names, &[], MaxUnavailable::Zone, true),
            ["a1", "a2 a10", "b1 b2"],
            "a change is tried on one"
        );
    }

    #[test]
    fn unhealthy_nodes_come_first_in_separate_batches() {
        let names = ["a1", "a2", "b1", "b2", "b3"];
        assert_eq!(batches(&names, &["b2", "b3"], MaxUnavailable::Zone, false), ["b2 b3", "a1 a2", "b1"]);
        assert_eq!(batches(&names, &["b2"], MaxUnavailable::Nodes(1), true), ["b2", "a1", "a2", "b1", "b3"]);
    }

    #[test]
    fn parses_max_unavailable() {
        let read = |text: &str| text.parse::<MaxUnavailable>().ok();
        assert_eq!(
            ["2", "zone", "0", "-1", "all"].map(read),
            [Some(MaxUnavailable::Nodes(2)), Some(MaxUnavailable::Zone), None, None, None]
        );
    }
}
