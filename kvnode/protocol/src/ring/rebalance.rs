//! Builds the epochs that add, drain or remove nodes. Each partition moves one replica at a time.
//!
//! The operator chooses the nodes, and `assignment` computes the target table. A moving replica counts only when both
//! its source and target take part (`register::replicas`), so a move can be aborted at any time. The target copies
//! earlier writes from enough replicas to see all of them ([`super::rebuild::PartitionMerge`]). Once it has all its
//! incoming partitions, it proposes the epoch that puts it in the table. The last target's epoch starts the next moves,
//! until the table is final. Each step depends only on the ring, so surviving nodes can continue and voters can verify
//! an epoch by recomputing it.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::{AssignmentTable, PreviousAssignment, assign};
use super::epoch::{
    EpochChange, NodeState, Rebalance, ReplicaMove, RingEpoch, RingNode, UncheckedEpoch, choose_voters,
};
use super::replacement::{EpochAuthor, EpochChangeError, draft_next_epoch, reindex_table};
use crate::id::{NodeId, PartitionId, ZoneName};
use crate::quorum::Consistency;

/// The requested changes to the ring's nodes. Unlisted nodes keep their state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RebalanceNodeChanges {
    /// Nodes to add.
    pub join: Vec<RingNode>,
    /// Nodes to drain, remove or reactivate.
    pub states: Vec<(NodeId, NodeState)>,
}

/// The predicted effect of a rebalance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebalancePlan {
    /// Number of replicas that move; the minimum for a balanced ring.
    pub moves: usize,
    /// Each node's partition count before and after the rebalance.
    pub partitions: BTreeMap<NodeId, (usize, usize)>,
    /// A zone whose loss the ring tolerates now but would not tolerate afterwards.
    pub loses: Option<ZoneName>,
}

/// Previews a rebalance without changing anything.
pub fn plan(ring: &RingEpoch, options: &RebalanceNodeChanges) -> Result<RebalancePlan, EpochChangeError> {
    let draft = draft_with_options(ring, options)?;
    let target = target_table(&draft)?;

    let partition_count = |table: &AssignmentTable, index: usize| {
        table.rows().flatten().filter(|cell| usize::from(**cell) == index).count()
    };
    let mut partitions = BTreeMap::new();
    for (index, node) in draft.nodes.iter().enumerate() {
        let before = partition_count(&draft.table, index);
        let after = partition_count(&target, index);
        partitions.insert(node.id, (before, after));
    }

    let moves = count_moves(&draft.table, &target);

    // The plan warns if the ring survives the loss of any zone now, but would not afterwards.
    let survives_any_zone = find_critical_zone(&draft.nodes, &draft.table).is_none();
    let newly_critical_zone = if survives_any_zone { find_critical_zone(&draft.nodes, &target).cloned() } else { None };
    Ok(RebalancePlan { moves, partitions, loses: newly_critical_zone })
}

/// Returns the number of replicas that will move after those that are moving now.
#[must_use]
pub fn later_moves(ring: &RingEpoch) -> usize {
    let draft = ring.draft();
    let all = target_table(draft).map_or(0, |target| count_moves(&draft.table, &target));
    all.saturating_sub(current_moves(ring).len())
}

fn count_moves(table: &AssignmentTable, target: &AssignmentTable) -> usize {
    let new_replicas = |(row, desired): (&[u16], &[u16])| desired.iter().filter(|cell| !row.contains(cell)).count();
    table.rows().zip(target.rows()).map(new_replicas).sum()
}

/// Returns the epoch that starts a rebalance, including its first moves.
pub fn begin(
    ring: &RingEpoch,
    options: &RebalanceNodeChanges,
    author: EpochAuthor,
) -> Result<RingEpoch, EpochChangeError> {
    let mut next = draft_with_options(ring, options)?;
    advance(&mut next, author)?;
    Ok(RingEpoch::new(next)?)
}

/// Returns the epoch that completes all moves to `node`. Only that node proposes it, because only it knows when it has
/// copied every incoming partition. `NotInRing` is also the error for a ring member to which nothing is moving.
pub fn complete_moves_to(ring: &RingEpoch, node: NodeId, author: EpochAuthor) -> Result<RingEpoch, EpochChangeError> {
    let node_index = ring.nodes().iter().position(|it| it.id == node).and_then(|index| u16::try_from(index).ok());
    let (completed, remaining): (Vec<ReplicaMove>, Vec<ReplicaMove>) =
        current_moves(ring).iter().partition(|moving| Some(moving.to) == node_index);
    let since = match ring.rebalance() {
        Some(rebalance) if !completed.is_empty() => rebalance.since,
        _ => return Err(EpochChangeError::NotInRing { id: node }),
    };

    let mut next = draft_next_epoch(ring);
    let replicas = next.table.replicas();
    let mut cells: Vec<u16> = next.table.rows().flatten().copied().collect();
    for moving in completed {
        cells[usize::from(moving.partition.0) * replicas + usize::from(moving.position)] = moving.to;
    }
    // Only the contents of cells have changed, so `from_cells` cannot fail.
    next.table = AssignmentTable::from_cells(replicas, cells).unwrap_or(next.table);

    if remaining.is_empty() {
        advance(&mut next, author)?;
    } else {
        next.change = rebalance_change(Rebalance { since, is_held: false, moves: remaining }, author);
    }
    Ok(RingEpoch::new(next)?)
}

/// Returns the epoch that aborts the rebalance. Completed moves stay, and unfinished ones are cancelled.
/// The rebalance remains in the epoch as *held*, so that nothing moves until the operator's next change.
pub fn abort(ring: &RingEpoch, author: EpochAuthor) -> Result<RingEpoch, EpochChangeError> {
    let rebalance = ring.rebalance().filter(|rebalance| !rebalance.is_held).ok_or(EpochChangeError::NothingMoves)?;
    let mut next = draft_next_epoch(ring);
    // Rebuilds are independent of the rebalance, so they carry over.
    let rebuilding = ring.change().map(|change| change.rebuilding.clone()).unwrap_or_default();
    let aborted = Rebalance { since: rebalance.since, is_held: true, moves: Vec::new() };
    next.change = rebalance_change(aborted, author).map(|change| EpochChange { rebuilding, ..change });
    Ok(RingEpoch::new(next)?)
}

/// Returns whether `next` is the result of [`begin`], [`complete_moves_to`] or [`abort`] on `ring`.
pub(super) fn is_valid_successor(ring: &RingEpoch, next: &RingEpoch, author: &EpochAuthor) -> bool {
    let is_next = |candidate: Result<RingEpoch, EpochChangeError>| {
        candidate.is_ok_and(|candidate| candidate.hash() == next.hash())
    };
    let target_indexes: BTreeSet<u16> = current_moves(ring).iter().map(|moving| moving.to).collect();
    let mut targets = target_indexes.into_iter().filter_map(|index| ring.nodes().get(usize::from(index)));
    targets.any(|node| is_next(complete_moves_to(ring, node.id, author.clone())))
        || is_next(abort(ring, author.clone()))
        || is_next(begin(ring, &node_changes_between(ring, next), author.clone()))
}

/// The options that lead from one ring's nodes to another's.
fn node_changes_between(ring: &RingEpoch, next: &RingEpoch) -> RebalanceNodeChanges {
    let states = ring.nodes().iter().filter_map(|node| {
        // A leaving node without partitions is removed immediately.
        let state = next.node(node.id).map_or(NodeState::Leaving, |node| node.state);
        (state != node.state).then_some((node.id, state))
    });
    let join = next.nodes().iter().filter(|node| ring.node(node.id).is_none());
    RebalanceNodeChanges { join: join.cloned().collect(), states: states.collect() }
}

fn current_moves(ring: &RingEpoch) -> &[ReplicaMove] {
    ring.rebalance().map(|rebalance| rebalance.moves.as_slice()).unwrap_or_default()
}

fn rebalance_change(rebalance: Rebalance, author: EpochAuthor) -> Option<EpochChange> {
    let EpochAuthor { name: author, at_micros } = author;
    Some(EpochChange { author, at_micros, rebuilding: Vec::new(), rebalance: Some(rebalance) })
}

/// Returns a draft of the next epoch with the requested nodes and states, but the current assignment.
fn draft_with_options(ring: &RingEpoch, options: &RebalanceNodeChanges) -> Result<UncheckedEpoch, EpochChangeError> {
    if !ring.is_stable() {
        return Err(EpochChangeError::UnderWay);
    }

    let mut next = draft_next_epoch(ring);
    // A stable ring may still record an aborted rebalance, which the new one replaces.
    next.change = None;
    for &(id, state) in &options.states {
        let node = next.nodes.iter_mut().find(|node| node.id == id).ok_or(EpochChangeError::NotInRing { id })?;
        node.state = state;
    }
    if let Some(node) = options.join.iter().find(|node| ring.node(node.id).is_some()) {
        return Err(EpochChangeError::InRing { id: node.id });
    }

    let old_node_order: Vec<NodeId> = next.nodes.iter().map(|node| node.id).collect();
    next.nodes.extend(options.join.iter().cloned());
    next.nodes.sort_by_key(|node| node.id);
    next.table = reindex_table(&next.table, &old_node_order, &next.nodes);
    Ok(next)
}

/// Computes the partition assignment that the rebalance ends with.
fn target_table(draft: &UncheckedEpoch) -> Result<AssignmentTable, EpochChangeError> {
    let previous = PreviousAssignment { nodes: &draft.nodes, table: &draft.table };
    // The seed stays the same throughout the rebalance, so that every move matches the plan.
    let ids = draft.nodes.iter().flat_map(|node| node.id.bits().to_be_bytes());
    let seed = ids.fold(0_u64, |seed, byte| seed.rotate_left(7) ^ u64::from(byte));
    Ok(assign(&draft.nodes, draft.table.replicas(), draft.partitioner.count(), Some(previous), seed)?)
}

/// Starts the next moves, or completes the rebalance if none remain.
pub(super) fn advance(next: &mut UncheckedEpoch, author: EpochAuthor) -> Result<(), EpochChangeError> {
    let target = target_table(next)?;
    let rows = (0..=u16::MAX).map(PartitionId).zip(next.table.rows().zip(target.rows()));
    let moves: Vec<ReplicaMove> = rows
        .filter_map(|(partition, (row, desired))| {
            let (position, to) = next_move(&next.nodes, row, desired)?;
            Some(ReplicaMove { partition, position, to })
        })
        .collect();
    if !moves.is_empty() {
        next.change = rebalance_change(Rebalance { since: next.number, is_held: false, moves }, author);
        return Ok(());
    }

    // Every replica is in place, so the leaving nodes hold nothing and can be removed.
    let old_node_order: Vec<NodeId> = next.nodes.iter().map(|node| node.id).collect();
    next.nodes.retain(|node| node.state != NodeState::Leaving);
    next.table = reindex_table(&target, &old_node_order, &next.nodes);
    next.voters = choose_voters(&next.nodes);
    next.change = None;
    Ok(())
}

/// Chooses a row's next move as (source position, target index), keeping its replicas in as many zones as possible.
fn next_move(nodes: &[RingNode], row: &[u16], desired: &[u16]) -> Option<(u8, u16)> {
    let zone = |index: u16| nodes.get(usize::from(index)).map(|node| &node.zone);
    let leaving_positions = || (0..row.len()).filter(|&position| !desired.contains(&row[position]));
    let arriving_nodes = desired.iter().copied().filter(|to| !row.contains(to));
    let possible_moves = arriving_nodes.flat_map(|to| leaving_positions().map(move |position| (position, to)));

    // The best move is the one whose target shares its zone with the fewest of the replicas that stay.
    let replicas_in_target_zone = |position: usize, to: u16| {
        let staying = (0..row.len()).filter(|&other| other != position);
        staying.filter(|&other| zone(row[other]) == zone(to)).count()
    };

    let (position, to) =
        possible_moves.min_by_key(|&(position, to)| (replicas_in_target_zone(position, to), position, to))?;
    Some((u8::try_from(position).unwrap_or(u8::MAX), to))
}

/// A zone without which some partition has no quorum; none if the ring survives the loss of any.
fn find_critical_zone<'a>(nodes: &'a [RingNode], table: &AssignmentTable) -> Option<&'a ZoneName> {
    let tolerated_losses = table.replicas() - Consistency::Quorum.required(table.replicas());
    table.rows().find_map(|row| {
        let zones: Vec<&ZoneName> =
            row.iter().filter_map(|index| Some(&nodes.get(usize::from(*index))?.zone)).collect();
        let replicas_in = |zone: &ZoneName| zones.iter().filter(|other| **other == zone).count();
        zones.iter().copied().find(|&zone| replicas_in(zone) > tolerated_losses)
    })
}

#[cfg(test)]
mod tests;
