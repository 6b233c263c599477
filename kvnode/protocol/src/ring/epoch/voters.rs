//! Chooses the voters for the next epoch: a small odd set that, if possible, keeps a majority when any zone is lost.
//!
//! The result is stored in the epoch, so old epochs do not depend on this algorithm staying the same.

use std::collections::BTreeMap;

use super::{MAX_VOTERS, NodeState, RingNode};
use crate::id::{NodeId, ZoneName};

/// Returns the voters, sorted by id. With up to three active nodes, all vote. Otherwise the count is the largest odd
/// number up to [`MAX_VOTERS`] that keeps a majority when any one zone is lost or, failing that, the largest odd
/// number.
pub(in crate::ring) fn choose(nodes: &[RingNode]) -> Vec<NodeId> {
    let interleaved = interleave_zones(nodes);
    let count = match interleaved.len() {
        few @ 0..=3 => few,
        many => {
            let odd_counts_descending = || (3..=MAX_VOTERS.min(many)).rev().filter(|count| count % 2 == 1);
            let largest_odd = odd_counts_descending().next().unwrap_or(many);
            let largest_safe = odd_counts_descending().find(|&count| survives_any_zone(&interleaved[..count]));
            largest_safe.unwrap_or(largest_odd)
        }
    };
    let mut voters: Vec<NodeId> = interleaved.into_iter().take(count).map(|node| node.id).collect();
    voters.sort_unstable();
    voters
}

/// Active nodes, taking one from each zone in turn.
fn interleave_zones(nodes: &[RingNode]) -> Vec<&RingNode> {
    let mut taken: BTreeMap<&ZoneName, usize> = BTreeMap::new();
    let mut interleaved: Vec<(usize, &RingNode)> = Vec::new();
    for node in nodes.iter().filter(|node| node.state == NodeState::Active) {
        let turn = taken.entry(&node.zone).or_default();
        interleaved.push((*turn, node));
        *turn += 1;
    }
    interleaved.sort_by_key(|(turn, node)| (*turn, &node.zone));
    interleaved.into_iter().map(|(_, node)| node).collect()
}

fn survives_any_zone(voters: &[&RingNode]) -> bool {
    voters.iter().all(|voter| 2 * voters.iter().filter(|other| other.zone == voter.zone).count() < voters.len())
}
