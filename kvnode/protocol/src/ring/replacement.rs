//! Builds the epochs that replace a node after a disk loss and later complete its rebuild.
//!
//! A store that lost acknowledged writes must not vote under its old id, because a suspended coordinator could still
//! count an old acknowledgement. So the node returns with a new id, and one epoch substitutes it for the old one
//! without moving anything else. A running `rebalance` pauses until the rebuild is done. Voters call
//! [`is_valid_successor`] before accepting an epoch. It recomputes the epoch and compares, so that no other change can
//! be decided.

use super::assignment::{self, AssignmentTable};
use super::epoch::{
    EpochChange, EpochError, EpochKind, Rebalance, Rebuild, RingEpoch, RingNode, UncheckedEpoch,
    find_underreplicated_partition,
};
use super::{opening, rebalance, tombstone_gc};
use crate::id::{EpochNumber, NodeId, NodeName, PartitionId, ZoneName};

/// The proposer of an epoch and the time of the proposal, for display only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochAuthor {
    /// The proposing node.
    pub name: NodeName,
    /// The proposer's wall-clock time.
    pub at_micros: u64,
}

/// The reason that a ring change was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EpochChangeError {
    #[error("node {id} is not in the ring")]
    NotInRing { id: NodeId },
    #[error("node {id} is in the ring already")]
    InRing { id: NodeId },
    /// Replacing a node from another zone would change how replicas are spread over zones.
    #[error("{name} came back in zone {found}, its place is in zone {expected}")]
    OtherZone {
        name: NodeName,
        /// The new node's zone.
        found: ZoneName,
        /// The replaced node's zone.
        expected: ZoneName,
    },
    /// Another ring change is in progress.
    #[error("the ring is being changed; wait for that to finish, or abort it")]
    UnderWay,
    /// There is no rebalance to abort.
    #[error("no rebalance is in progress")]
    NothingMoves,
    /// Too few nodes would be left to hold data.
    #[error(transparent)]
    Assignment(#[from] assignment::Error),
    /// Data would be at risk or unavailable until the rebuild completes.
    #[error(
        "partition {partition} would keep {voting} complete {} while nodes are rebuilt, too few to continue safely",
        if *voting == 1 { "copy" } else { "copies" }
    )]
    TooFewVoting {
        /// The first partition that would have too few voting replicas.
        partition: PartitionId,
        /// Number of replicas that could still vote.
        voting: usize,
    },
    /// The resulting epoch would be invalid.
    #[error(transparent)]
    Epoch(#[from] EpochError),
}

/// Returns the epoch in which `newcomer` takes over the partitions, weight and vote of `lost`. It counts toward a
/// partition's quorum only after merging that partition.
pub fn replace(
    ring: &RingEpoch,
    lost: NodeId,
    newcomer: RingNode,
    author: EpochAuthor,
) -> Result<RingEpoch, EpochChangeError> {
    let mut next = draft_next_epoch(ring);
    substitute_node(&mut next, lost, newcomer, author)?;
    if let Some((partition, voting)) = find_underreplicated_partition(&next) {
        return Err(EpochChangeError::TooFewVoting { partition, voting });
    }
    Ok(RingEpoch::new(next)?)
}

/// Substitutes `newcomer` for `lost` in a draft, without checking how many complete replicas remain.
pub(super) fn substitute_node(
    next: &mut UncheckedEpoch,
    lost: NodeId,
    newcomer: RingNode,
    author: EpochAuthor,
) -> Result<(), EpochChangeError> {
    let lost_node = next.nodes.iter().find(|node| node.id == lost).ok_or(EpochChangeError::NotInRing { id: lost })?;
    if next.nodes.iter().any(|node| node.id == newcomer.id) {
        return Err(EpochChangeError::InRing { id: newcomer.id });
    }
    if newcomer.zone != lost_node.zone {
        return Err(EpochChangeError::OtherZone {
            name: newcomer.name,
            found: newcomer.zone,
            expected: lost_node.zone.clone(),
        });
    }

    let rebuild = Rebuild { node: newcomer.id, replaced: lost, since: next.number };
    let mut rebuilding = rebuilds_except(next, lost);
    rebuilding.push(rebuild);

    // Nodes are sorted by id, so the new id shifts the table's indexes. `old_order` records what they meant.
    let renamed = |id: NodeId| if id == lost { newcomer.id } else { id };
    let old_order: Vec<NodeId> = next.nodes.iter().map(|node| renamed(node.id)).collect();
    next.voters = next.voters.iter().copied().map(renamed).collect();
    next.voters.sort_unstable();

    let newcomer = RingNode { weight: lost_node.weight, state: lost_node.state, ..newcomer };
    next.nodes.retain(|node| node.id != lost);
    next.nodes.push(newcomer);
    next.nodes.sort_by_key(|node| node.id);
    next.table = reindex_table(&next.table, &old_order, &next.nodes);

    // An epoch may not have moves during a rebuild, so a rebalance pauses by dropping them.
    let paused = |rebalance: &Rebalance| Rebalance { moves: Vec::new(), ..rebalance.clone() };
    let rebalance = next.change.as_ref().and_then(|change| change.rebalance.as_ref());
    next.change = build_change(rebuilding, rebalance.map(paused), author);
    Ok(())
}

/// Returns the epoch that completes the rebuild of `node`. Only that node proposes it, because only it knows when it
/// has merged all its partitions. `NotInRing` is also the error for a ring member that is not rebuilding.
pub fn finish(ring: &RingEpoch, node: NodeId, author: EpochAuthor) -> Result<RingEpoch, EpochChangeError> {
    if ring.rebuild_of(node).is_none() {
        return Err(EpochChangeError::NotInRing { id: node });
    }

    let mut next = draft_next_epoch(ring);
    let rebuilding = rebuilds_except(&next, node);

    // Rebuilds pause a rebalance. It resumes after the last one, unless it is held, which means an operator aborted it.
    let paused = ring.rebalance().cloned();
    let should_resume = paused.as_ref().is_some_and(|rebalance| !rebalance.is_held);
    if rebuilding.is_empty() && should_resume {
        rebalance::advance(&mut next, author)?;
    } else {
        next.change = build_change(rebuilding, paused, author);
    }
    Ok(RingEpoch::new(next)?)
}

/// Returns whether `next` results from applying [`replace`], [`finish`], [`rebalance`], [`tombstone_gc`] or
/// [`opening`] to `ring`.
#[must_use]
pub(crate) fn is_valid_successor(ring: &RingEpoch, next: &RingEpoch) -> bool {
    let rebuilding = |epoch: &RingEpoch| epoch.change().map(|change| change.rebuilding.clone()).unwrap_or_default();
    let started = rebuilding(next).into_iter().find(|rebuild| rebuild.since == next.number());
    let finished = rebuilding(ring).into_iter().find(|rebuild| next.rebuild_of(rebuild.node).is_none());
    // An epoch without a change does not record its author, so any value works.
    let author = |fallback_name: &NodeName| match next.change() {
        Some(change) => EpochAuthor { name: change.author.clone(), at_micros: change.at_micros },
        None => EpochAuthor { name: fallback_name.clone(), at_micros: 0 },
    };

    // Infer which change `next` makes, repeat it on `ring`, and compare the results.
    let expected = match (started, finished) {
        (Some(Rebuild { node, replaced, .. }), _) => {
            next.node(node).and_then(|node| replace(ring, replaced, node.clone(), author(&node.name)).ok())
        }
        (None, Some(Rebuild { node, .. })) => {
            next.node(node).and_then(|rebuilt| finish(ring, node, author(&rebuilt.name)).ok())
        }
        (None, None) => {
            let any_node = next.nodes().first();
            return tombstone_gc::is_valid_successor(ring, next)
                || opening::open(ring).is_some_and(|opened| opened.hash() == next.hash())
                || any_node.is_some_and(|node| rebalance::is_valid_successor(ring, next, &author(&node.name)));
        }
    };
    expected.is_some_and(|expected| expected.hash() == next.hash())
}

/// Returns an otherwise unchanged draft of the next epoch.
pub(super) fn draft_next_epoch(ring: &RingEpoch) -> UncheckedEpoch {
    let number = EpochNumber(ring.number().0 + 1);
    UncheckedEpoch { number, parent: ring.hash(), kind: EpochKind::Stable, ..ring.draft().clone() }
}

/// Returns the rebuilds in progress, excluding that of the given node.
fn rebuilds_except(draft: &UncheckedEpoch, excluded: NodeId) -> Vec<Rebuild> {
    let all = draft.change.as_ref().map(|change| change.rebuilding.as_slice()).unwrap_or_default();
    all.iter().filter(|rebuild| rebuild.node != excluded).copied().collect()
}

/// Describes an epoch's change in progress; `None` if there is neither a rebuild nor a rebalance.
fn build_change(
    mut rebuilding: Vec<Rebuild>,
    rebalance: Option<Rebalance>,
    author: EpochAuthor,
) -> Option<EpochChange> {
    if rebuilding.is_empty() && rebalance.is_none() {
        return None;
    }

    rebuilding.sort_by_key(|rebuild| rebuild.node);
    let EpochAuthor { name: author, at_micros } = author;
    Some(EpochChange { author, at_micros, rebuilding, rebalance })
}

/// Converts the table's indexes from positions in `order` to positions in `nodes`. Both must contain all its nodes.
pub(super) fn reindex_table(table: &AssignmentTable, order: &[NodeId], nodes: &[RingNode]) -> AssignmentTable {
    // An epoch whose table has this index fails validation.
    const MISSING: u16 = u16::MAX;

    let new_index_of = |id: &NodeId| match nodes.binary_search_by_key(id, |node| node.id) {
        Ok(position) => u16::try_from(position).unwrap_or(MISSING),
        Err(_) => MISSING,
    };
    let new_indexes: Vec<u16> = order.iter().map(new_index_of).collect();
    let reindex = |&old_index: &u16| new_indexes.get(usize::from(old_index)).copied().unwrap_or(MISSING);
    let cells = table.rows().flatten().map(reindex).collect();

    // The table keeps its shape, so `from_cells` cannot fail.
    AssignmentTable::from_cells(table.replicas(), cells).unwrap_or_else(|| table.clone())
}

#[cfg(test)]
mod tests;
