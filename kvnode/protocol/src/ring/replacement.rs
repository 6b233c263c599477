//! The next epoch when a disk was lost: a new node in the old one's place, and later the same ring at rest.
//!
//! A store that lost what it acknowledged must not vote under its old id: an old acknowledgement would still count
//! for a coordinator that was suspended meanwhile. So the node comes back with a new id, and one epoch puts that id in
//! the place of the old one. Nothing else moves. [`follows`] is what voters check before they accept an epoch: it makes
//! the same epoch once more and compares, so that no other change can be decided. Partitions that were on their way
//! elsewhere (`rebalance`) stay where they are until the node is rebuilt.

use super::assignment::{self, Table};
use super::epoch::{Change, Draft, EpochError, Kind, Rebalance, Rebuild, RingEpoch, RingNode, too_few_voting};
use super::{forgetting, rebalance};
use crate::id::{EpochNumber, NodeId, NodeName, PartitionId, ZoneName};

/// Who proposes an epoch, and when: for people.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Author {
    /// The proposing node.
    pub name: NodeName,
    /// Its wall clock in microseconds.
    pub at_micros: u64,
}

/// Why the ring does not change. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// There is nothing to replace.
    #[error("node {id} is not in the ring")]
    NotInRing {
        /// The id.
        id: NodeId,
    },
    /// It holds partitions of its own.
    #[error("node {id} is in the ring already")]
    InRing {
        /// The id.
        id: NodeId,
    },
    /// The copies of a key would no longer be spread over the zones as they were.
    #[error("{name} came back in zone {found}, its place is in zone {expected}")]
    OtherZone {
        /// The node.
        name: NodeName,
        /// Where it stands now.
        found: ZoneName,
        /// Where its place is.
        expected: ZoneName,
    },
    /// Another change comes first.
    #[error("the ring is being changed; wait for that to finish, or abort it")]
    UnderWay,
    /// There is nothing to break off.
    #[error("no rebalance is in progress")]
    NothingMoves,
    /// Too few nodes would be left to hold data.
    #[error(transparent)]
    Assignment(#[from] assignment::Error),
    /// Data could be lost, or would be out of reach, until the rebuild is done.
    #[error(
        "partition {partition} would keep {voting} complete {} while nodes are rebuilt, too few to continue safely",
        if *voting == 1 { "copy" } else { "copies" }
    )]
    TooFewVoting {
        /// The first such partition.
        partition: PartitionId,
        /// Copies that vote.
        voting: usize,
    },
    /// The ring that would come of it is none.
    #[error(transparent)]
    Epoch(#[from] EpochError),
}

/// The epoch in which `newcomer` has the place of `lost`: its partitions, its weight, its vote on the next epoch. For
/// each partition it counts for nothing until it has merged it.
pub fn replace(ring: &RingEpoch, lost: NodeId, newcomer: RingNode, author: Author) -> Result<RingEpoch, Refused> {
    let mut next = successor(ring);
    put_in_place(&mut next, lost, newcomer, author)?;
    if let Some((partition, voting)) = too_few_voting(&next) {
        return Err(Refused::TooFewVoting { partition, voting });
    }
    Ok(RingEpoch::new(next)?)
}

/// Gives `newcomer` the place of `lost` in a draft, however few complete copies that leaves.
pub(super) fn put_in_place(next: &mut Draft, lost: NodeId, newcomer: RingNode, author: Author) -> Result<(), Refused> {
    let old = next.nodes.iter().find(|node| node.id == lost).ok_or(Refused::NotInRing { id: lost })?;
    if next.nodes.iter().any(|node| node.id == newcomer.id) {
        return Err(Refused::InRing { id: newcomer.id });
    }
    if newcomer.zone != old.zone {
        let (name, found, expected) = (newcomer.name, newcomer.zone, old.zone.clone());
        return Err(Refused::OtherZone { name, found, expected });
    }
    let rebuild = Rebuild { node: newcomer.id, replaced: lost, since: next.number };
    let mut rebuilding = unfinished(next, lost);
    rebuilding.push(rebuild);
    let renamed = |id: NodeId| if id == lost { newcomer.id } else { id };
    let order: Vec<NodeId> = next.nodes.iter().map(|node| renamed(node.id)).collect();
    next.voters = next.voters.iter().copied().map(renamed).collect();
    next.voters.sort_unstable();
    let newcomer = RingNode { weight: old.weight, state: old.state, ..newcomer };
    next.nodes.retain(|node| node.id != lost);
    next.nodes.push(newcomer);
    next.nodes.sort_by_key(|node| node.id);
    next.table = reindexed(&next.table, &order, &next.nodes);
    let paused = |rebalance: &Rebalance| Rebalance { moves: Vec::new(), ..rebalance.clone() };
    let rebalance = next.change.as_ref().and_then(|change| change.rebalance.as_ref());
    next.change = changing(rebuilding, rebalance.map(paused), author);
    Ok(())
}

/// The epoch in which `node` is like any other, once it has merged every partition it holds; at rest if it was the last.
/// Only that node knows when this is true, so only it proposes this.
pub fn finish(ring: &RingEpoch, node: NodeId, author: Author) -> Result<RingEpoch, Refused> {
    ring.rebuild_of(node).ok_or(Refused::NotInRing { id: node })?;
    let mut next = successor(ring);
    let (rebuilding, paused) = (unfinished(&next, node), ring.rebalance().cloned());
    if rebuilding.is_empty() && paused.as_ref().is_some_and(|rebalance| !rebalance.is_held) {
        rebalance::advance(&mut next, author)?;
    } else {
        next.change = changing(rebuilding, paused, author);
    }
    Ok(RingEpoch::new(next)?)
}

/// Whether `next` is what [`replace`], [`finish`] or a function of [`rebalance`] or [`forgetting`] makes of `ring`.
#[must_use]
pub fn follows(ring: &RingEpoch, next: &RingEpoch) -> bool {
    let rebuilding = |epoch: &RingEpoch| epoch.change().map(|change| change.rebuilding.clone()).unwrap_or_default();
    let started = rebuilding(next).into_iter().find(|rebuild| rebuild.since == next.number());
    let finished = rebuilding(ring).into_iter().find(|rebuild| next.rebuild_of(rebuild.node).is_none());
    // The author of an epoch at rest is not written down, and so makes no difference.
    let author = |name: &NodeName| match next.change() {
        Some(change) => Author { name: change.author.clone(), at_micros: change.at_micros },
        None => Author { name: name.clone(), at_micros: 0 },
    };
    let expected = match (started, finished) {
        (Some(Rebuild { node, replaced, .. }), _) => {
            next.node(node).and_then(|node| replace(ring, replaced, node.clone(), author(&node.name)).ok())
        }
        (None, Some(Rebuild { node, .. })) => {
            next.node(node).and_then(|named| finish(ring, node, author(&named.name)).ok())
        }
        (None, None) => {
            let first = next.nodes().first().map(|node| author(&node.name));
            return forgetting::follows(ring, next)
                || first.is_some_and(|author| rebalance::follows(ring, next, &author));
        }
    };
    expected.is_some_and(|expected| expected.hash() == next.hash())
}

/// The same ring under the next number.
pub(super) fn successor(ring: &RingEpoch) -> Draft {
    let number = EpochNumber(ring.number().0 + 1);
    Draft { number, parent: ring.hash(), kind: Kind::Stable, ..ring.draft().clone() }
}

/// Who is being rebuilt but for one node.
fn unfinished(draft: &Draft, but: NodeId) -> Vec<Rebuild> {
    let all = draft.change.as_ref().map(|change| change.rebuilding.as_slice()).unwrap_or_default();
    all.iter().filter(|rebuild| rebuild.node != but).copied().collect()
}

fn changing(mut rebuilding: Vec<Rebuild>, rebalance: Option<Rebalance>, author: Author) -> Option<Change> {
    rebuilding.sort_by_key(|rebuild| rebuild.node);
    let Author { name: author, at_micros } = author;
    let is_idle = rebuilding.is_empty() && rebalance.is_none();
    (!is_idle).then_some(Change { author, at_micros, rebuilding, rebalance })
}

/// The table with indexes that count in `nodes` instead of in `order`; both hold the ids that the table names.
pub(super) fn reindexed(table: &Table, order: &[NodeId], nodes: &[RingNode]) -> Table {
    let place = |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).ok().and_then(|at| u16::try_from(at).ok());
    let places: Vec<u16> = order.iter().map(|id| place(id).unwrap_or(u16::MAX)).collect();
    let moved = |&index: &u16| places.get(usize::from(index)).copied().unwrap_or(u16::MAX);
    let cells = table.rows().flatten().map(moved).collect();
    Table::from_cells(table.replicas(), cells).unwrap_or_else(|| table.clone())
}

#[cfg(test)]
mod tests;
