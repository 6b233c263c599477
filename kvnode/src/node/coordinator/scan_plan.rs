//! Pure functions that choose the nodes of a listing: a quorum of every partition, with no node to spare.
//!
//! The fastest replicas of each partition would add up to all nodes. The nodes are therefore ranked once, by whole
//! zones, and dropped from the end of that ranking wherever the quorums allow it. Three equal zones leave two.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::id::{NodeId, PartitionId, ZoneName};
use protocol::ring::epoch::{RingEpoch, RingNode};

use super::routing::ReplicaCandidate;
use crate::node::replica::replica_sets::{PartitionGroup, PartitionGroups};

/// The partitions that each node is asked for, in ascending order.
pub(in crate::node) type ScanPlan = BTreeMap<NodeId, Vec<PartitionId>>;

/// Plans scans of `required` replicas of each partition, or returns a partition that has too few. `candidates` has an
/// entry for each of `nodes`, which is `None` if the node must not be asked.
pub(super) fn plan(
    nodes: &[RingNode],
    candidates: &[Option<ReplicaCandidate>],
    grouped: &PartitionGroups,
    required: usize,
) -> Result<ScanPlan, PartitionId> {
    let ranking = rank_nodes(nodes, candidates);
    let mut rank_by_node = vec![None; nodes.len()];
    for (rank, &node) in ranking.iter().enumerate() {
        rank_by_node[node] = Some(rank);
    }

    // Only nodes with a rank are asked. Each node, worst first, is dropped unless a partition needs it for its quorum.
    for &node in ranking.iter().rev() {
        // The node is dropped on trial, and gets its rank back if that breaks a quorum.
        let rank = rank_by_node[node].take();
        let lacks_quorum = |group: &usize| ranked_replicas(&grouped.groups[*group], &rank_by_node).count() < required;
        if grouped.by_node[node].iter().any(lacks_quorum) {
            rank_by_node[node] = rank;
        }
    }

    // Each group of partitions is assigned to its best remaining replicas.
    let mut scans = vec![Vec::new(); nodes.len()];
    let mut replicas = Vec::new();
    for group in &grouped.groups {
        replicas.clear();
        replicas.extend(ranked_replicas(group, &rank_by_node));
        replicas.sort_unstable();
        let best_replicas = replicas.get(..required).ok_or(group.partitions[0])?;
        for &(_rank, [holder, destination]) in best_replicas {
            // A moving replica counts once, but both its source and its destination are scanned.
            scans[holder].extend_from_slice(&group.partitions);
            if destination != holder {
                scans[destination].extend_from_slice(&group.partitions);
            }
        }
    }

    scans.iter_mut().for_each(|partitions| partitions.sort_unstable());
    Ok(nodes.iter().map(|node| node.id).zip(scans).filter(|(_, partitions)| !partitions.is_empty()).collect())
}

/// Returns the rank and the nodes of each replica whose nodes all have a rank.
fn ranked_replicas(group: &PartitionGroup, ranks: &[Option<usize>]) -> impl Iterator<Item = (usize, [usize; 2])> {
    group.replicas.iter().filter_map(move |nodes| Some((ranks[nodes[0]]?.max(ranks[nodes[1]]?), *nodes)))
}

/// The properties by which zones are ranked, most important first.
#[derive(Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ZoneRank {
    /// The partitions of a missing node are spread over all nodes of another zone.
    lacks_a_node: bool,
    is_remote: bool,
    nodes: usize,
    total_latency: Duration,
}

/// Returns the indexes of the nodes that may be asked, best first.
fn rank_nodes(nodes: &[RingNode], candidates: &[Option<ReplicaCandidate>]) -> Vec<usize> {
    let mut zones = BTreeMap::<&ZoneName, ZoneRank>::new();
    let mut own_zone = None;
    for (node, candidate) in nodes.iter().zip(candidates) {
        let zone = zones.entry(&node.zone).or_default();
        let is_usable = candidate.is_some_and(|candidate| candidate.usable);
        zone.lacks_a_node |= !is_usable;
        zone.nodes += 1;
        if let Some(candidate) = candidate {
            zone.is_remote = !candidate.same_zone;
            zone.total_latency += candidate.latency;
            if candidate.same_zone && own_zone.is_none() {
                own_zone = Some(&node.zone);
            }
        }
    }

    let mut ranking: Vec<usize> = (0..nodes.len()).filter(|node| candidates[*node].is_some()).collect();
    ranking.sort_by_cached_key(|node| {
        let zone = &nodes[*node].zone;
        // Among equal zones, a coordinator prefers the one whose name follows its own zone's, which spreads the load.
        let precedes_own_zone = Some(zone) < own_zone;
        candidates[*node].map(|candidate| {
            // `false` sorts first: usable nodes lead, zone by zone, and within a zone this node and then the fastest.
            (!candidate.usable, zones[zone], precedes_own_zone, zone, !candidate.is_self, candidate.latency)
        })
    });
    ranking
}

/// Returns the nodes of a plan whose values are not needed: those outside the coordinator's zone, if the plan's nodes in
/// that zone cover all partitions.
pub(super) fn nodes_that_only_confirm(plan: &ScanPlan, ring: &RingEpoch, coordinator: NodeId) -> Vec<NodeId> {
    let own_zone = ring.node(coordinator).map(|node| &node.zone);
    let mut is_covered = vec![false; ring.partitioner().count().into()];
    let mut remote = Vec::new();
    for (node, partitions) in ring.nodes().iter().filter_map(|node| Some((node, plan.get(&node.id)?))) {
        if Some(&node.zone) == own_zone {
            partitions.iter().for_each(|partition| is_covered[usize::from(partition.0)] = true);
        } else {
            remote.push(node.id);
        }
    }
    if is_covered.contains(&false) { Vec::new() } else { remote }
}

/// Returns how many of a page's `limit` keys to request from a node that scans `scanned` of `all` partitions: its
/// expected share, plus four standard deviations. If that is too few, the page takes another round.
pub(super) fn share_of_page(limit: usize, scanned: usize, all: usize) -> usize {
    let expected = limit.saturating_mul(scanned).div_ceil(all);
    expected.saturating_add(4 * (expected.isqrt() + 1)).min(limit)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use protocol::id::ClusterId;
    use protocol::key::Partitioner;
    use protocol::ring::samples;

    use super::*;
    use crate::node::replica::replica_sets::ReplicaSets;

    fn ring(nodes: u32, zones: &[&str], replicas: usize) -> Arc<RingEpoch> {
        let nodes = (1..=nodes).zip(zones.iter().cycle()).map(|(number, zone)| samples::node(number, zone)).collect();
        let partitioner = Partitioner::new([3; 16], 256).expect("valid");
        Arc::new(RingEpoch::first(ClusterId::from_bits(1), nodes, replicas, partitioner, 1).expect("valid"))
    }

    /// Plans on the ring's first node, and checks that every partition has its quorum and that every node is needed.
    fn checked_plan(ring: &Arc<RingEpoch>, required: usize, excluded: &[&str]) -> Option<ScanPlan> {
        let (nodes, partitions) = (ring.nodes(), || (0..ring.partitioner().count()).map(PartitionId));
        let candidate = |(node, number): (&RingNode, u64)| {
            let (same_zone, latency) = (node.zone == nodes[0].zone, Duration::from_micros(number * 37 % 11));
            let candidate = ReplicaCandidate { is_self: number == 0, usable: true, same_zone, latency };
            (!excluded.contains(&node.name.as_str())).then_some(candidate)
        };
        let candidates: Vec<_> = nodes.iter().zip(0..).map(candidate).collect();
        let plan = plan(nodes, &candidates, &ReplicaSets::default().for_ring(ring), required).ok()?;
        for partition in partitions() {
            let scans = |node: &RingNode| plan.get(&node.id).is_some_and(|it| it.binary_search(&partition).is_ok());
            assert_eq!(ring.copies_among(partition, scans), required);
        }
        for asked in nodes.iter().filter(|node| plan.contains_key(&node.id)) {
            let remains = |node: &RingNode| node.id != asked.id && plan.contains_key(&node.id);
            assert!(partitions().any(|it| ring.copies_among(it, remains) < required), "{} is not needed", asked.name);
            assert!(!excluded.contains(&asked.name.as_str()));
        }
        Some(plan)
    }

    #[test]
    fn listing_asks_whole_zones() {
        for count in [3, 6, 30] {
            let ring = ring(count, &["a", "b", "c"], 3);
            let zone_size = ring.nodes().len() / 3;
            for required in 1..=3 {
                let plan = checked_plan(&ring, required, &[]).expect("a plan");
                assert_eq!(plan.len(), required * zone_size);
                assert!(plan.contains_key(&ring.nodes()[0].id));
            }
            for excluded in ["a1", "b2", "c3"] {
                assert_eq!(checked_plan(&ring, 2, &[excluded]).expect("a plan").len(), 2 * zone_size);
                assert_eq!(checked_plan(&ring, 3, &[excluded]), None);
            }
        }
    }

    #[test]
    fn listing_has_no_spare_node_in_any_layout() {
        let moving = crate::node::tests::rings().map(Arc::new);
        let layouts = [ring(30, &["a"], 3), ring(20, &["a", "b", "c", "d"], 3), ring(14, &["a", "b", "c"], 5)];
        for ring in layouts.iter().chain(&moving) {
            for excluded in ring.nodes().iter().take(4).map(|node| node.name.as_str()).chain([""]) {
                assert!(checked_plan(ring, ring.replica_count() / 2 + 1, &[excluded]).is_some());
            }
            assert!(checked_plan(ring, ring.replica_count(), &[]).is_some());
        }
    }

    #[test]
    fn other_zones_send_values_only_if_the_own_zone_lacks_a_partition() {
        let confirming = |ring: Arc<RingEpoch>, excluded| {
            let plan = checked_plan(&ring, 2, &[excluded]).expect("a plan");
            nodes_that_only_confirm(&plan, &ring, ring.nodes()[0].id).len()
        };
        assert_eq!(["", "b2", "a4"].map(|excluded| confirming(ring(6, &["a", "b", "c"], 3), excluded)), [2, 2, 0]);
        assert_eq!(confirming(ring(8, &["a", "b", "c", "d"], 3), ""), 0);
    }

    #[test]
    fn share_of_page_follows_share_of_partitions() {
        assert_eq!([256, 128, 26].map(|scanned| share_of_page(1000, scanned, 256)), [1000, 592, 146]);
        assert_eq!(share_of_page(1, 1, 4096), 1);
    }
}
