//! The model's clusters: their nodes, their ring changes and their clients.
//!
//! The small one reaches rare schedules of prefix watches soonest. In the large one, most nodes do not hold a given key.

use std::sync::Arc;

use super::{id, key};
use crate::ring::epoch::{NodeState, RingEpoch};
use crate::ring::rebalance::{self, RebalanceNodeChanges};
use crate::ring::replacement::EpochAuthor;
use crate::ring::samples::{epoch, node};
use crate::watch::scopes::WatchScope;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::watch::tests) enum WorldLayout {
    /// One of three nodes is replaced. Clients watch all keys, and feeds are not filtered.
    Small,
    /// Three of six nodes are replaced. Clients watch single keys or a prefix, and all nodes but one filter.
    Large,
}

impl WorldLayout {
    /// Returns the numbers of nodes in the first ring, and of nodes that replace the first ones.
    fn sizes(self) -> (u32, u32) {
        if self == Self::Small { (3, 1) } else { (6, 3) }
    }

    pub(super) fn nodes(self) -> usize {
        (self.sizes().0 + self.sizes().1) as usize
    }

    pub(super) fn can_filter(self, index: usize) -> bool {
        self == Self::Large && index != 8
    }

    pub(super) fn scopes(self) -> Vec<WatchScope> {
        match self {
            Self::Small => vec![WatchScope::Prefix("".into()); 2],
            Self::Large => {
                let keys = ["a", "a", "b", "c"].map(|name| WatchScope::Key(key(name)));
                keys.into_iter().chain([WatchScope::Prefix("c".into())]).collect()
            }
        }
    }

    pub(super) fn epochs(self) -> Vec<Arc<RingEpoch>> {
        let (members, joining) = self.sizes();
        let node = |index: u32| node(index + 1, ["a", "b", "c"][index as usize % 3]);
        let author = || EpochAuthor { name: node(1).name, at_micros: 7 };
        let options = RebalanceNodeChanges {
            join: (members..members + joining).map(node).collect(),
            states: (0..joining as usize).map(|index| (id(index), NodeState::Leaving)).collect(),
        };
        let first = epoch(1, (0..members).map(node).collect());
        let second = rebalance::begin(&first, &options, author()).expect("possible");
        let later = std::iter::successors(Some(second), |ring| {
            let target = ring.arriving(ring.rebalance()?.moves.first()?.partition)?;
            Some(rebalance::complete_moves_to(ring, target.id, author()).expect("possible"))
        });
        [first].into_iter().chain(later).map(Arc::new).collect()
    }
}

#[test]
fn ring_change_of_the_large_cluster_moves_the_watched_keys() {
    let epochs = WorldLayout::Large.epochs();
    let moved = ["a", "b"].map(|name| {
        let partition = epochs[0].partition_of(&key(name));
        epochs[0].replicas(partition).filter(|node| !epochs[epochs.len() - 1].is_replica(partition, node.id)).count()
    });
    assert!(moved.iter().any(|replicas| *replicas >= 2), "{moved:?}");
}
