//! Adds, drains and removes nodes at an operator's request.
//!
//! It turns node names into the epoch that starts the rebalance and proposes that epoch. After that, each node that
//! receives partitions continues on its own (`rebuild`). `protocol::ring::rebalance` decides which changes are allowed.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::id::{NodeId, NodeName};
use protocol::ring::epoch::{NodeState, RingEpoch, RingNode};
use protocol::ring::rebalance::{self, RebalanceNodeChanges, RebalancePlan};

use super::state::RingState;
use super::{bootstrap, change as agreement};
use crate::node::admin::{RingChange, RingChangeError, RingChangeOutcome};
use crate::node::membership::gossip::MemberRecord;
use crate::node::operation::MemberState;

/// Executes a ring change request, or only predicts its result in a dry run.
pub(in crate::node) async fn execute_ring_change(
    state: &Arc<RingState>,
    change: RingChange,
) -> Result<RingChangeOutcome, RingChangeError> {
    let ring = state.replica.ring().ok_or(RingChangeError::NoRing)?;
    if change.epoch.is_some_and(|epoch| epoch != ring.number()) {
        return Err(RingChangeError::MovedOn { current: ring.number() });
    }

    let refused = |reason: String| RingChangeError::Refused { reason };
    let author = agreement::local_epoch_author(state);
    if change.abort {
        let next = rebalance::abort(&ring, author).map_err(|error| refused(error.to_string()))?;
        if !change.dry_run {
            propose_epoch(state, &ring, next).await?;
        }
        return Ok(unchanged_outcome(state, &ring));
    }

    let node_changes = resolve_node_changes(state, &ring, &change)?;
    // An aborted rebalance stays in the ring as held, and a request that changes no node resumes it.
    let is_held = ring.rebalance().is_some_and(|rebalance| rebalance.is_held);
    if node_changes == RebalanceNodeChanges::default() && !is_held {
        return Ok(unchanged_outcome(state, &ring));
    }

    let plan = rebalance::plan(&ring, &node_changes).map_err(|error| refused(error.to_string()))?;
    if change.dry_run {
        return Ok(outcome_from_plan(state, &ring, &node_changes, plan));
    }
    // `loses` is a zone whose outage the ring survives now, but would not survive after the change.
    if let Some(zone) = &plan.loses
        && !change.accept_risk
    {
        return Err(RingChangeError::Risky { zone: zone.clone() });
    }

    let joining: Vec<NodeId> = node_changes.join.iter().map(|node| node.id).collect();
    let lost_node = None;
    agreement::check_change_support(state, &ring, lost_node, &joining).await.map_err(refused)?;
    let next = rebalance::begin(&ring, &node_changes, author).map_err(|error| refused(error.to_string()))?;
    propose_epoch(state, &ring, next).await?;

    Ok(outcome_from_plan(state, &ring, &node_changes, plan))
}

/// Proposes an epoch. If a concurrent change wins, this one fails with `MovedOn`.
async fn propose_epoch(state: &Arc<RingState>, ring: &Arc<RingEpoch>, next: RingEpoch) -> Result<(), RingChangeError> {
    match agreement::propose(state, ring, next).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(RingChangeError::MovedOn { current: state.replica.epoch_number() }),
        Err(reason) => Err(RingChangeError::Unconfirmed { reason }),
    }
}

/// Resolves the names of the nodes whose state must change. All unknown names are reported in one error.
fn resolve_node_changes(
    state: &RingState,
    ring: &RingEpoch,
    change: &RingChange,
) -> Result<RebalanceNodeChanges, RingChangeError> {
    let members = state.members.gossip.members();
    // A node that left may have returned with a new id, so prefer the live record.
    let gossip_record = |name: &NodeName| {
        let named = members.iter().filter(|record| record.member.name == *name);
        named.max_by_key(|record| record.member_state() == MemberState::Alive)
    };

    let mut node_changes = RebalanceNodeChanges::default();
    let mut missing = Vec::new();
    for (names, wanted) in
        [(&change.add, NodeState::Active), (&change.drain, NodeState::Draining), (&change.remove, NodeState::Leaving)]
    {
        for name in names {
            match (ring.node_named(name), wanted) {
                (Some(node), _) if node.state == wanted => {}
                (Some(node), _) => node_changes.states.push((node.id, wanted)),
                // Gossip knows the node but the ring does not, so there is nothing left to remove.
                (None, NodeState::Leaving) if gossip_record(name).is_some() => {}
                (None, NodeState::Active) => match ring_node_if_alive(gossip_record(name)) {
                    Some(node) => node_changes.join.push(node),
                    None => missing.push(name.clone()),
                },
                (None, _) => missing.push(name.clone()),
            }
        }
    }

    if missing.is_empty() { Ok(node_changes) } else { Err(RingChangeError::Missing { missing }) }
}

fn ring_node_if_alive(record: Option<&MemberRecord>) -> Option<RingNode> {
    let record = record.filter(|record| record.member_state() == MemberState::Alive)?;
    bootstrap::ring_node(&record.member).ok()
}

fn unchanged_outcome(state: &RingState, ring: &RingEpoch) -> RingChangeOutcome {
    let held = |node: &RingNode| (node.name.clone(), ring.partitions_of(node.id).count());
    let partitions = ring.nodes().iter().map(held).map(|(name, held)| (name, (held, held)));
    RingChangeOutcome { epoch: state.replica.epoch_number(), moves: 0, partitions: partitions.collect(), loses: None }
}

/// Converts a plan to the operator's response, which lists the partition counts by node name instead of id.
fn outcome_from_plan(
    state: &RingState,
    ring: &RingEpoch,
    node_changes: &RebalanceNodeChanges,
    plan: RebalancePlan,
) -> RingChangeOutcome {
    let nodes = ring.nodes().iter().chain(&node_changes.join);
    let names: BTreeMap<NodeId, &NodeName> = nodes.map(|node| (node.id, &node.name)).collect();
    let with_name = |(id, counts_before_and_after): (NodeId, (usize, usize))| {
        let name = *names.get(&id)?;
        Some((name.clone(), counts_before_and_after))
    };
    let partitions = plan.partitions.into_iter().filter_map(with_name).collect();
    RingChangeOutcome { epoch: state.replica.epoch_number(), moves: plan.moves, partitions, loses: plan.loses }
}
