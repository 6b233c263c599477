//! The part of an epoch that describes a change in progress: its author, rebuilding nodes and partition moves.
//!
//! A replacement node's votes, reads and acknowledgements do not count for a partition until it has merged that
//! partition from the other replicas; see `replacement` and `rebuild`. The source and target of a move both hold the
//! partition and together count as one replica; see `rebalance`. An epoch with neither a change nor a GC horizon is
//! encoded as version 1, which every release reads, so that such a cluster can be downgraded.

use super::{NodeState, RingEpoch, RingNode, UncheckedEpoch};
use crate::id::{EpochNumber, NodeId, NodeName, PartitionId};
use crate::quorum::Consistency;

/// A ring change in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochChange {
    /// The node that proposed this epoch.
    pub author: NodeName,
    /// Time of the proposal by the author's wall clock. For display only.
    pub at_micros: u64,
    /// The nodes being rebuilt, sorted by id.
    pub rebuilding: Vec<Rebuild>,
    /// Set until the assignment matches the nodes' weights and states.
    pub rebalance: Option<Rebalance>,
}

/// The partition moves in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rebalance {
    /// The epoch in which the current moves began. Data counts as copied only if its source had adopted this epoch.
    pub since: EpochNumber,
    /// An operator aborted the rebalance. Nothing moves until the next change.
    pub is_held: bool,
    /// At most one move per partition, sorted by partition. Empty while nodes are being rebuilt.
    pub moves: Vec<ReplicaMove>,
}

/// The move of one replica to another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaMove {
    pub partition: PartitionId,
    /// Position of the source node in the partition's table row.
    pub position: u8,
    /// Index of the target node in the epoch's node list.
    pub to: u16,
}

/// A replacement node that has yet to merge its predecessor's partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rebuild {
    /// The replacement node, which is being rebuilt.
    pub node: NodeId,
    /// The old node that `node` replaced.
    pub replaced: NodeId,
    /// The epoch of the replacement. Data counts as merged only if its source had adopted this epoch.
    pub since: EpochNumber,
}

/// Returns how many voting replicas every partition must keep: a majority, and at least two. An unmounted volume looks
/// like a lost disk, and with two good replicas left that mistake loses nothing.
#[must_use]
pub fn min_voting_replicas(replicas: usize) -> usize {
    Consistency::Quorum.required(replicas).max(2)
}

impl RingEpoch {
    /// The change under way, if there is one.
    #[must_use]
    pub fn change(&self) -> Option<&EpochChange> {
        self.draft.change.as_ref()
    }

    /// Whether nothing is being moved or rebuilt: there is no change, or an operator has aborted it.
    #[must_use]
    pub fn is_stable(&self) -> bool {
        let is_held = self.rebalance().is_some_and(|rebalance| rebalance.is_held);
        self.change().is_none_or(|change| is_held && change.rebuilding.is_empty())
    }

    /// Returns the running or aborted rebalance, if any.
    #[must_use]
    pub fn rebalance(&self) -> Option<&Rebalance> {
        self.change()?.rebalance.as_ref()
    }

    /// The move of a partition's replica, if one is under way.
    #[must_use]
    pub fn move_of(&self, partition: PartitionId) -> Option<&ReplicaMove> {
        let moves = &self.rebalance()?.moves;
        moves.binary_search_by_key(&partition, |moving| moving.partition).ok().map(|at| &moves[at])
    }

    /// The node to which a replica of this partition moves.
    #[must_use]
    pub fn arriving(&self, partition: PartitionId) -> Option<&RingNode> {
        self.draft.nodes.get(usize::from(self.move_of(partition)?.to))
    }

    /// Partitions that move to this node, ascending.
    pub fn moving_to(&self, node: NodeId) -> impl Iterator<Item = PartitionId> {
        let index = self.index_of(node).and_then(|index| u16::try_from(index).ok());
        let moves = self.rebalance().map(|rebalance| rebalance.moves.as_slice()).unwrap_or_default();
        moves.iter().filter(move |moving| Some(moving.to) == index).map(|moving| moving.partition)
    }

    /// Counts a partition's replicas that satisfy the predicate. A moving one counts only if source and target both do.
    pub fn copies_among(&self, partition: PartitionId, predicate: impl Fn(&RingNode) -> bool) -> usize {
        let moving = self.move_of(partition).map(|moving| usize::from(moving.position));
        let arrived = || self.arriving(partition).is_some_and(&predicate);
        let counts =
            |(position, node): &(usize, &RingNode)| predicate(node) && (Some(*position) != moving || arrived());
        self.replicas(partition).enumerate().filter(counts).count()
    }

    /// The rebuild of this node, if it is being rebuilt.
    #[must_use]
    pub fn rebuild_of(&self, node: NodeId) -> Option<&Rebuild> {
        self.change()?.rebuilding.iter().find(|rebuild| rebuild.node == node)
    }
}

/// Returns the first node whose rebuild entry is invalid.
pub(super) fn find_invalid_rebuild(draft: &UncheckedEpoch) -> Option<NodeId> {
    let change = draft.change.as_ref()?;
    let is_in_ring = |id: NodeId| draft.nodes.iter().any(|node| node.id == id);
    let mut previous = None;
    for rebuild in &change.rebuilding {
        // No change can begin in the first epoch.
        let has_valid_start = (2..=draft.number.0).contains(&rebuild.since.0);
        let is_sorted = previous.is_none_or(|previous| previous < rebuild.node);
        let is_substituted = is_in_ring(rebuild.node) && !is_in_ring(rebuild.replaced);
        let is_valid = has_valid_start && is_sorted && is_substituted;
        if !is_valid {
            return Some(rebuild.node);
        }
        previous = Some(rebuild.node);
    }
    None
}

/// Returns true if the rebalance is invalid. Moves must be sorted, go from a replica to a non-replica, and not coincide
/// with a rebuild. Leaving nodes are allowed only during a rebalance.
pub(super) fn has_invalid_rebalance(draft: &UncheckedEpoch) -> bool {
    let Some(rebalance) = draft.change.as_ref().and_then(|change| change.rebalance.as_ref()) else {
        return draft.nodes.iter().any(|node| node.state == NodeState::Leaving);
    };
    let moves = &rebalance.moves;
    let is_valid_move = |moving: &ReplicaMove| {
        let row = draft.table.row(moving.partition);
        let is_from_replica = usize::from(moving.position) < row.len();
        let is_to_non_replica = usize::from(moving.to) < draft.nodes.len() && !row.contains(&moving.to);
        is_from_replica && is_to_non_replica
    };

    let has_no_rebuild = draft.change.as_ref().is_some_and(|change| change.rebuilding.is_empty());
    let avoids_rebuilds = moves.is_empty() || has_no_rebuild;
    let is_sorted = moves.windows(2).all(|pair| pair[0].partition < pair[1].partition);
    // Epoch 1 creates the ring, so moves begin in epoch 2 at the earliest.
    let has_valid_start = (2..=draft.number.0).contains(&rebalance.since.0);
    let is_valid = avoids_rebuilds && is_sorted && has_valid_start && moves.iter().all(is_valid_move);
    !is_valid
}

/// Returns the first partition with too few voting replicas, and their number.
pub(in crate::ring) fn find_underreplicated_partition(draft: &UncheckedEpoch) -> Option<(PartitionId, usize)> {
    let change = draft.change.as_ref()?;
    let needed = min_voting_replicas(draft.table.replicas());
    let can_vote = |index: &&u16| {
        let node = draft.nodes.get(usize::from(**index));
        node.is_some_and(|node| !change.rebuilding.iter().any(|rebuild| rebuild.node == node.id))
    };

    for (partition, row) in (0..=u16::MAX).map(PartitionId).zip(draft.table.rows()) {
        let voting = row.iter().filter(can_vote).count();
        // Only a rebuild takes votes away, so other partitions pass even if the ring has a single replica.
        let has_rebuilding_replica = voting < row.len();
        if has_rebuilding_replica && voting < needed {
            return Some((partition, voting));
        }
    }
    None
}
