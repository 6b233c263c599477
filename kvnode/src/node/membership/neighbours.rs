//! Chooses the few peers that this node pings and asks for reports every 2 s, whatever the size of the cluster.
//!
//! All nodes arrange the live ring members in the same circle, with alternating zones, and each takes those that follow
//! it. So every member has the same number of observers, and they are in several zones (ADR 0038).

use std::collections::BTreeMap;

use protocol::id::{NodeId, ZoneName};
use protocol::ring::epoch::RingEpoch;

use super::gossip::MemberRecord;

/// Two observers must agree that a node is slow, and each compares it with the median of its other neighbours.
const NEIGHBOUR_COUNT: usize = 4;

/// Returns the neighbours of node `own`: all live peers in a small cluster, and otherwise a few of those in the ring.
pub(in crate::node) fn choose(own: NodeId, members: &[MemberRecord], ring: Option<&RingEpoch>) -> Vec<NodeId> {
    let present = members.iter().filter(|record| record.state.is_present() || record.member.id == own);
    let mut nodes: Vec<_> = present.map(|record| (record.member.id, &record.member.zone)).collect();
    let has_more_peers_than_needed = nodes.len() > NEIGHBOUR_COUNT + 1;
    if has_more_peers_than_needed && let Some(ring) = ring {
        nodes.retain(|(id, _)| *id == own || ring.node(*id).is_some());
    }
    successors(own, &nodes)
}

/// Arranges `nodes` in the circle, and returns those that follow `own`. `nodes` must include `own`, and have the same
/// order on all nodes.
fn successors(own: NodeId, nodes: &[(NodeId, &ZoneName)]) -> Vec<NodeId> {
    // Sorting by the rank within a zone makes the zones alternate.
    let mut zone_sizes = BTreeMap::new();
    let mut circle = Vec::new();
    for (id, zone) in nodes {
        let rank = zone_sizes.entry(zone).or_insert(0_usize);
        circle.push((*rank, zone, *id));
        *rank += 1;
    }

    circle.sort_unstable();
    let position = circle.iter().position(|(.., id)| *id == own).unwrap_or(0);
    circle.rotate_left(position);
    circle.into_iter().skip(1).take(NEIGHBOUR_COUNT).map(|(.., id)| id).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_node_has_equally_many_observers_in_all_other_zones() {
        let zones: [ZoneName; 3] = ["a", "b", "c"].map(|zone| zone.parse().expect("a zone"));
        for count in [3, 4, 5, 6, 7, 29, 30] {
            let nodes: Vec<_> = (0..count).map(|it| (NodeId::from_bits(it as u128), &zones[3 * it / count])).collect();
            for (subject, zone) in &nodes {
                let observers = nodes.iter().filter(|(id, _)| successors(*id, &nodes).contains(subject));
                assert_eq!(observers.clone().count(), NEIGHBOUR_COUNT.min(count - 1));
                let other_zones: BTreeSet<_> = observers.map(|(_, zone)| zone).filter(|it| *it != zone).collect();
                assert_eq!(other_zones.len(), 2, "{subject} of {count}");
            }
        }
    }
}
