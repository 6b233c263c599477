//! Validates an epoch's internal consistency and reports all problems together.
//!
//! `replacement` checks whether it may follow another epoch. Zone spread and balance are up to `assignment`.

use std::collections::BTreeSet;
use std::fmt;

use super::{EpochChange, EpochHash, MAX_NODES, MAX_REPLICAS, MAX_VOTERS, MAX_WEIGHT, UncheckedEpoch, change};
use crate::id::{EpochNumber, NodeId, NodeName};
use crate::register::gc_horizon::GcHorizon;

/// All problems found in an epoch; never empty.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct EpochError {
    /// The problems, in the order of the epoch's fields.
    pub problems: Vec<EpochProblem>,
}

impl fmt::Display for EpochError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, problem) in self.problems.iter().enumerate() {
            write!(f, "{}{problem}", if position == 0 { "" } else { "; " })?;
        }
        Ok(())
    }
}

/// One inconsistency in an epoch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EpochProblem {
    /// The number 0 means that there is no ring.
    #[error("epochs are numbered from 1")]
    NumberZero,
    /// The first epoch must have no parent, and every other epoch must have one.
    #[error("epoch {number} {}", if number.0 == 1 { "can't have a parent" } else { "needs a parent" })]
    Parent { number: EpochNumber },
    #[error("a ring has 1 to {MAX_NODES} nodes, this has {count}")]
    NodeCount { count: usize },
    /// The canonical form requires nodes to be sorted by id.
    #[error("node {id} is listed twice or out of order")]
    NodeOrder {
        /// The second node of the misordered pair.
        id: NodeId,
    },
    /// Names must be unique, because operators and certificates identify nodes by them.
    #[error("two nodes are named {name}")]
    NameTwice { name: NodeName },
    #[error("the weight of {name} must be from 1 to {MAX_WEIGHT}, this is {weight}")]
    Weight { name: NodeName, weight: u32 },
    #[error("a ring has 1 to {MAX_VOTERS} voters, this has {count}")]
    VoterCount { count: usize },
    #[error("voter {id} is not in the ring, or is listed twice or out of order")]
    Voter { id: NodeId },
    #[error("a ring keeps 1 to {MAX_REPLICAS} replicas, this keeps {count}")]
    ReplicaCount { count: usize },
    /// The number of table rows differs from the number of partitions.
    #[error("there are {expected} partitions and the table has {found}")]
    TableRows { expected: usize, found: usize },
    /// A row has a duplicate or out-of-range node index.
    #[error("the replicas of partition {partition} are not distinct nodes of the ring")]
    TableRow {
        /// The first partition with a duplicate or out-of-range node index.
        partition: usize,
    },
    /// The ring change has no moves and no rebuilds, so it must be represented as `None`.
    #[error("the ring change has no moves and no rebuilds")]
    NothingChanges,
    /// A GC horizon must be announced before it takes effect.
    #[error("the tombstone GC horizon is {in_force}, but only {announced} was announced")]
    Floor { announced: u64, in_force: u64 },
    /// Moves are unsorted, have an invalid source or target, or coincide with a rebuild; or a leaving node has no
    /// rebalance.
    #[error("the planned moves contradict the ring")]
    Rebalance,
    /// The node is not in the ring, its predecessor still is, or the entry's order or epoch number is wrong.
    #[error("node {id} can't be rebuilt in this epoch")]
    Rebuild {
        /// The node being rebuilt.
        id: NodeId,
    },
}

pub(super) fn check(draft: &UncheckedEpoch) -> Result<(), EpochError> {
    let mut problems = Vec::new();
    check_number_and_parent(draft, &mut problems);
    check_nodes(draft, &mut problems);
    check_voters(draft, &mut problems);
    check_table(draft, &mut problems);
    check_change(draft, &mut problems);
    if problems.is_empty() { Ok(()) } else { Err(EpochError { problems }) }
}

fn check_number_and_parent(draft: &UncheckedEpoch, problems: &mut Vec<EpochProblem>) {
    let number = draft.number;
    let needs_parent = number.0 > 1;
    let has_parent = draft.parent != EpochHash::NONE;
    if number.0 == 0 {
        problems.push(EpochProblem::NumberZero);
    } else if has_parent != needs_parent {
        problems.push(EpochProblem::Parent { number });
    }
}

fn check_nodes(draft: &UncheckedEpoch, problems: &mut Vec<EpochProblem>) {
    let count = draft.nodes.len();
    if !(1..=MAX_NODES).contains(&count) {
        problems.push(EpochProblem::NodeCount { count });
    }
    for pair in draft.nodes.windows(2).filter(|pair| pair[0].id >= pair[1].id) {
        problems.push(EpochProblem::NodeOrder { id: pair[1].id });
    }
    let mut names = BTreeSet::new();
    for node in &draft.nodes {
        if !names.insert(&node.name) {
            problems.push(EpochProblem::NameTwice { name: node.name.clone() });
        }
        if !(1..=MAX_WEIGHT).contains(&node.weight) {
            problems.push(EpochProblem::Weight { name: node.name.clone(), weight: node.weight });
        }
    }
}

fn check_voters(draft: &UncheckedEpoch, problems: &mut Vec<EpochProblem>) {
    let count = draft.voters.len();
    if !(1..=MAX_VOTERS).contains(&count) {
        problems.push(EpochProblem::VoterCount { count });
    }
    let ids: BTreeSet<NodeId> = draft.nodes.iter().map(|node| node.id).collect();
    let mut previous = None;
    for &id in &draft.voters {
        let is_out_of_order = previous.is_some_and(|previous| previous >= id);
        if !ids.contains(&id) || is_out_of_order {
            problems.push(EpochProblem::Voter { id });
        }
        previous = Some(id);
    }
}

/// Checks that each partition has a row of distinct nodes. A table with too many replicas is not examined further.
fn check_table(draft: &UncheckedEpoch, problems: &mut Vec<EpochProblem>) {
    let replicas = draft.table.replicas();
    if replicas > MAX_REPLICAS {
        problems.push(EpochProblem::ReplicaCount { count: replicas });
        return;
    }

    let found = draft.table.partitions();
    let expected = usize::from(draft.partitioner.count());
    if expected != found {
        problems.push(EpochProblem::TableRows { expected, found });
    }

    let is_valid_row = |row: &[u16]| {
        let are_in_range = row.iter().all(|&index| usize::from(index) < draft.nodes.len());
        let are_distinct = row.iter().enumerate().all(|(position, index)| !row[..position].contains(index));
        are_in_range && are_distinct
    };
    if let Some(partition) = draft.table.rows().position(|row| !is_valid_row(row)) {
        problems.push(EpochProblem::TableRow { partition });
    }
}

/// Checks the tombstone GC horizon (`floor`), which must be announced before it is in force, and the change in
/// progress.
fn check_change(draft: &UncheckedEpoch, problems: &mut Vec<EpochProblem>) {
    let GcHorizon { announced, in_force } = draft.floor;
    if in_force > announced {
        problems.push(EpochProblem::Floor { announced, in_force });
    }
    let is_idle = |change: &EpochChange| change.rebuilding.is_empty() && change.rebalance.is_none();
    if draft.change.as_ref().is_some_and(is_idle) {
        problems.push(EpochProblem::NothingChanges);
    }
    if change::has_invalid_rebalance(draft) {
        problems.push(EpochProblem::Rebalance);
    }
    problems.extend(change::find_invalid_rebuild(draft).map(|id| EpochProblem::Rebuild { id }));
}
