//! What quorums lose when nodes are taken down: counted partition by partition.
//!
//! The table of `--dry-run`, and the rule that no partition may lose its quorum because of us. A partition that has none
//! already loses nothing more by a node that does not serve it.

use std::collections::BTreeSet;

use infra::topology::{NodeName, ZoneName};
use serde::Serialize;

use super::observation::Observation;
use super::safety::{Consent, Health};

/// What becomes of the partitions of some nodes without them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Impact {
    /// Without whom.
    pub nodes: Vec<NodeName>,
    /// Partitions that have a replica there.
    pub partitions: usize,
    /// Partitions that would be left with too little.
    pub endangered: usize,
    /// The partition that is left with the least.
    pub worst: Option<usize>,
    /// Who is left of it, live and in sync.
    pub left: Vec<NodeName>,
    /// Its replicas, all of them.
    pub of: usize,
    /// Replicas that it needs.
    pub needed: usize,
    /// Zones in which it is left.
    pub zones: usize,
    /// Replicas of it that are missing or behind already.
    pub missing: Vec<NodeName>,
}

/// Counts what is left without `taken`.
#[must_use]
pub fn impact(observation: &Observation, taken: &[NodeName], health: &Health, consent: Consent) -> Impact {
    let mut found = Impact { nodes: taken.to_vec(), ..Impact::default() };
    let mut least = None;
    for (number, replicas) in observation.ring.iter().flat_map(|ring| ring.partitions.iter().enumerate()) {
        if !replicas.iter().any(|node| taken.contains(node)) {
            continue;
        }
        found.partitions += 1;
        let (left, missing): (Vec<&NodeName>, Vec<&NodeName>) =
            replicas.iter().filter(|node| !taken.contains(node)).partition(|node| health.in_sync.contains(*node));
        let zones: BTreeSet<&ZoneName> = left.iter().filter_map(|node| observation.zone(node)).collect();
        let needed = needed(replicas.len(), consent);
        let lost = replicas.iter().any(|node| taken.contains(node) && health.serving.contains(node));
        let endangered = lost && left.len() < needed;
        found.endangered += usize::from(endangered);
        // The worst is one that forbids, if there is any.
        let rank = (!endangered, left.len());
        if least.is_none_or(|least| rank < least) {
            least = Some(rank);
            found.worst = Some(number);
            (found.of, found.needed, found.zones) = (replicas.len(), needed, zones.len());
            found.left = left.into_iter().cloned().collect();
            found.missing = missing.into_iter().cloned().collect();
        }
    }
    found
}

/// Replicas that reads and writes with a quorum need: most of them. With consent to an outage all but one will do.
fn needed(replicas: usize, consent: Consent) -> usize {
    let most = replicas / 2 + 1;
    if consent.outage { most.min(replicas.saturating_sub(1)) } else { most }
}
