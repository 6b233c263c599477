//! Disaster recovery: an operator forces a ring after data loss, or a node gives up a corrupt store.
//!
//! Both end in a rebuild (`rebuild`). `protocol::ring::recovery` decides what may be forced. A corrupt record cannot
//! simply be fetched again: this node may have acknowledged a write that no other replica has yet, and only a new node
//! id withdraws that acknowledgement.

use std::sync::Arc;

use futures_util::future::join_all;
use protocol::id::{NodeId, NodeName, PartitionId};
use protocol::ring::epoch::{RingEpoch, RingNode};
use protocol::ring::next_epoch::{NextEpochReply, NextEpochRequest};
use protocol::ring::recovery;
use protocol::ring::replacement::replace;
use protocol::throttle::MIN_PAUSE_FACTOR;

use super::state::RingState;
use super::{bootstrap, change, replacement};
use crate::node::admin::{RecoveryOutcome, RingChangeError};
use crate::node::repair::pull::{LocalCompleteness, PartitionPull, group_by_sources, sources_of};
use crate::runtime::clock;

/// Forces a ring in which all nodes that returned without their data replace their old ids. `confirmed` must name
/// exactly those nodes. If it is `None`, this is a dry run that reports the possible loss.
pub(in crate::node) async fn force_replacement_epoch(
    state: &Arc<RingState>,
    confirmed: Option<Vec<NodeName>>,
) -> Result<RecoveryOutcome, RingChangeError> {
    let ring = state.replica.ring().ok_or(RingChangeError::NoRing)?;
    let refused = |reason: String| RingChangeError::Refused { reason };

    let members = state.members.gossip.members();
    let mut returned: Vec<(NodeId, RingNode)> = Vec::new();
    for (lost_id, record) in replacement::find_replacements(&ring, &members) {
        // A member that is not valid as a ring node cannot replace its old id.
        if let Ok(successor) = bootstrap::ring_node(&record.member) {
            returned.push((lost_id, successor));
        }
    }

    let is_lost = |id: NodeId| returned.iter().any(|(lost_id, _)| *lost_id == id);
    let survivors: Vec<&RingNode> = ring.nodes().iter().filter(|node| !is_lost(node.id)).collect();
    let mut participants = survivors.clone();
    participants.extend(returned.iter().map(|(_, successor)| successor));
    check_all_reachable(state, &ring, participants).await?;

    let recovery::ForcedRecovery { epoch, at_risk, without_copy } =
        recovery::force(&ring, &returned, &change::local_epoch_author(state))
            .map_err(|error| refused(error.to_string()))?;
    let mut lost: Vec<NodeName> = returned.iter().map(|(_, node)| node.name.clone()).collect();
    lost.sort();

    if let Some(mut confirmed) = confirmed {
        confirmed.sort();
        if confirmed != lost {
            let names: Vec<&str> = lost.iter().map(NodeName::as_str).collect();
            return Err(refused(format!(
                "the nodes that lost their data are {}: name exactly these",
                names.join(", ")
            )));
        }
        // Concurrent recoveries all go to the same survivor first, so that only one of them wins.
        let arbiter = survivors.first().ok_or_else(|| refused("no node of the ring is left".to_owned()))?;
        install_forced_epoch(state, &ring, arbiter.id, Arc::new(epoch)).await?;
    }

    let partitions = usize::from(ring.partitioner().count());
    Ok(RecoveryOutcome { epoch: state.replica.epoch_number(), lost, partitions, at_risk, without_copy })
}

/// Checks that all nodes reply and none has a newer epoch. An unreachable node may still have its data, and a newer
/// ring may place the data elsewhere.
async fn check_all_reachable(
    state: &Arc<RingState>,
    ring: &RingEpoch,
    nodes: Vec<&RingNode>,
) -> Result<(), RingChangeError> {
    let deadline = clock::monotonic_now() + change::ROUND_TIMEOUT;
    let replies =
        join_all(nodes.iter().map(|node| change::send_request(state, node.id, &NextEpochRequest::Probe, deadline)))
            .await;
    let mut missing = Vec::new();
    for (node, reply) in nodes.iter().zip(replies) {
        match reply {
            Some(NextEpochReply::Standing { number }) if number <= ring.number() => {}
            Some(NextEpochReply::Standing { number }) => return Err(RingChangeError::MovedOn { current: number }),
            _ => missing.push(node.name.clone()),
        }
    }
    missing.sort();
    if missing.is_empty() { Ok(()) } else { Err(RingChangeError::Missing { missing }) }
}

/// Installs a forced epoch on `arbiter`, a node that still has its data, and then broadcasts it. Concurrent recoveries
/// use the same arbiter, and lose if it replies with another epoch than theirs.
async fn install_forced_epoch(
    state: &Arc<RingState>,
    ring: &RingEpoch,
    arbiter: NodeId,
    forced: Arc<RingEpoch>,
) -> Result<(), RingChangeError> {
    let request = NextEpochRequest::Adopt { epoch: Arc::clone(&forced) };
    match change::send_request(state, arbiter, &request, clock::monotonic_now() + change::ROUND_TIMEOUT).await {
        Some(NextEpochReply::Adopted { epoch }) if epoch.hash() == forced.hash() => {
            change::broadcast(state, ring, &forced).await;
            Ok(())
        }
        Some(NextEpochReply::Adopted { epoch }) => Err(RingChangeError::MovedOn { current: epoch.number() }),
        _ => Err(RingChangeError::Unconfirmed { reason: "a node that has its data did not answer".to_owned() }),
    }
}

/// The reason that a node cannot give up its corrupt store yet. It may retry later.
#[derive(Debug, thiserror::Error)]
pub(crate) enum GiveUpStoreError {
    /// The old store is never deleted, so the new one needs additional space.
    #[error("the disk has no room for a second store beside it")]
    NoRoom,
    /// Without a ring there are no replicas to rebuild from.
    #[error("this node has no ring")]
    NoRing,
    /// Other replicas of this partition are down or also corrupt.
    #[error(
        "the other replicas of partition {0} cannot all be read; start the nodes that are down, with an empty store if theirs is lost"
    )]
    Needed(PartitionId),
    /// Too few complete replicas would remain, or the voters did not agree.
    #[error("cannot remove it from the ring: {0}")]
    Ring(String),
}

/// Has the ring treat this node's store as lost, after checking that other replicas can supply all of it.
pub(in crate::node) async fn give_up_store(state: &Arc<RingState>) -> Result<(), GiveUpStoreError> {
    let me = state.id;
    if !state.storage.has_room_for_another() {
        return Err(GiveUpStoreError::NoRoom);
    }
    let ring = state.replica.ring().ok_or(GiveUpStoreError::NoRing)?;

    // An earlier attempt already removed this id from the ring.
    let Some(own) = ring.node(me) else { return Ok(()) };

    // The next store has no id yet. It will replace this placeholder, as after any lost disk.
    let vacancy = RingNode { id: NodeId::from_bits(rand::random()), ..own.clone() };
    let next = replace(&ring, me, vacancy, change::local_epoch_author(state));
    let next = next.map_err(|error| GiveUpStoreError::Ring(error.to_string()))?;
    // All live ring nodes must respond. None is exempt as lost, and there is no new node to ask.
    change::check_change_support(state, &ring, None, &[]).await.map_err(GiveUpStoreError::Ring)?;

    verify_other_replicas(state, &ring).await?;

    let is_own_epoch_decided = change::propose(state, &ring, next).await.map_err(GiveUpStoreError::Ring)?;
    if !is_own_epoch_decided {
        return Err(GiveUpStoreError::Ring("the ring has changed meanwhile".to_owned()));
    }
    Ok(())
}

/// Checks that the other replicas can supply every partition of this node.
async fn verify_other_replicas(state: &RingState, ring: &RingEpoch) -> Result<(), GiveUpStoreError> {
    let held: Vec<PartitionId> = ring.partitions_of(state.id).collect();
    for partitions in group_by_sources(ring, state.id, &held) {
        let Some(&first) = partitions.first() else { continue };
        // All partitions of a group have the same sources.
        for source in sources_of(ring, state.id, first) {
            let pull = PartitionPull {
                repair: &state.repair,
                ring,
                partitions: &partitions,
                source,
                known: LocalCompleteness::Nothing,
                min_pause_factor: MIN_PAUSE_FACTOR,
                skips_corrupt: false,
            };
            pull.verify_readable().await.ok_or(GiveUpStoreError::Needed(first))?;
        }
    }
    Ok(())
}
