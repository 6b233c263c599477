//! Groups the partitions of a ring by the nodes that hold them.
//!
//! A listing chooses its replicas once for each group instead of once for each partition. Three nodes make one group.
//! The groups are computed at the first listing of each epoch.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use protocol::id::{NodeId, PartitionId};
use protocol::ring::epoch::RingEpoch;

/// The groups of the ring that was listed last.
#[derive(Default)]
pub(in crate::node) struct ReplicaSets(ArcSwapOption<PartitionGroups>);

pub(in crate::node) struct PartitionGroups {
    ring: Arc<RingEpoch>,
    pub(in crate::node) groups: Vec<PartitionGroup>,
    /// For each of the ring's nodes, the indexes of its groups.
    pub(in crate::node) by_node: Vec<Vec<usize>>,
}

pub(in crate::node) struct PartitionGroup {
    /// The source and the destination of each replica, as indexes of the ring's nodes. They differ only during a move.
    pub(in crate::node) replicas: Vec<[usize; 2]>,
    /// In ascending order, and never empty.
    pub(in crate::node) partitions: Vec<PartitionId>,
}

impl ReplicaSets {
    pub(in crate::node) fn for_ring(&self, ring: &Arc<RingEpoch>) -> Arc<PartitionGroups> {
        self.0.load_full().filter(|known| Arc::ptr_eq(&known.ring, ring)).unwrap_or_else(|| {
            let grouped = Arc::new(group_partitions(ring));
            self.0.store(Some(Arc::clone(&grouped)));
            grouped
        })
    }
}

/// Groups the partitions that have the same replicas and the same move, and therefore the same quorums.
fn group_partitions(ring: &Arc<RingEpoch>) -> PartitionGroups {
    let node_indexes: BTreeMap<_, usize> = ring.nodes().iter().map(|node| node.id).zip(0..).collect();
    let mut groups = BTreeMap::<_, Vec<PartitionId>>::new();
    for partition in (0..ring.partitioner().count()).map(PartitionId) {
        let replicas = replica_pairs(ring, partition, &node_indexes);
        groups.entry(replicas).or_default().push(partition);
    }

    // `by_node` lists, for each node, the indexes of the groups that it holds.
    let mut by_node = vec![Vec::new(); node_indexes.len()];
    for (group, replicas) in groups.keys().enumerate() {
        replicas.iter().flatten().for_each(|node| by_node[*node].push(group));
    }
    // Each replica is a `[source, destination]` pair, which names the same node twice unless the replica is moving.
    by_node.iter_mut().for_each(Vec::dedup);
    let groups = groups.into_iter().map(|(replicas, partitions)| PartitionGroup { replicas, partitions }).collect();
    PartitionGroups { ring: Arc::clone(ring), groups, by_node }
}

/// Returns each replica as the node indexes `[source, destination]`, which differ only while it moves. They are sorted.
fn replica_pairs(ring: &RingEpoch, partition: PartitionId, indexes: &BTreeMap<NodeId, usize>) -> Vec<[usize; 2]> {
    let mut replicas: Vec<_> = ring.replicas(partition).map(|node| [indexes[&node.id]; 2]).collect();
    if let Some(moving) = ring.move_of(partition)
        && let Some(arriving) = ring.arriving(partition)
    {
        let [_source, destination] = &mut replicas[usize::from(moving.position)];
        *destination = indexes[&arriving.id];
    }
    replicas.sort_unstable();
    replicas
}

#[cfg(test)]
mod tests {
    use protocol::ring::samples::{epoch, node};

    use super::*;

    #[test]
    fn partitions_are_grouped_by_their_nodes_and_moves() {
        let sets = ReplicaSets::default();
        let three = epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]);
        let [four, draining] = crate::node::tests::rings();
        for (ring, groups) in [(three, 1), (four, 2), (draining, 2)] {
            let ring = Arc::new(ring);
            let grouped = sets.for_ring(&ring);
            assert!(Arc::ptr_eq(&grouped, &sets.for_ring(&ring)), "computed once");
            let partitions: Vec<_> = grouped.groups.iter().map(|group| group.partitions.clone()).collect();
            assert_eq!(partitions.len(), groups);
            assert_eq!(partitions.concat().len(), usize::from(ring.partitioner().count()));
            let moves = |partition: &PartitionId| ring.move_of(*partition).is_some();
            assert!(partitions.iter().all(|group| group.iter().all(moves) || !group.iter().any(moves)));
        }
    }
}
