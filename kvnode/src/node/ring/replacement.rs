//! Replaces a node that came back without its data, and drops the hints for ids that left the ring.
//!
//! A member with the name of a ring node but another id is that node with a new data directory. Once the old id is
//! gone, any ring node may propose the epoch that puts the new id in its place. The first live node in id order
//! proposes at once; the others wait longer and propose only if nothing has happened.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::id::NodeId;
use protocol::ring::epoch::{RingEpoch, RingNode};
use protocol::ring::replacement;

use super::bootstrap;
use super::change::{check_change_support, local_epoch_author, propose};
use super::state::RingState;
use crate::node::membership::gossip::MemberRecord;
use crate::node::operation::MemberState;
use crate::runtime::clock;

/// How often to look for nodes that came back without their data.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How much longer each node in line waits than the one before it. This leaves a proposer time for a few syncs.
const PROPOSER_STAGGER: Duration = Duration::from_secs(3);
/// Maximum number of a replaced node's hints to drop per iteration.
const HINT_DROP_BATCH: usize = 1000;

/// Replaces nodes that came back without their data, until shutdown.
pub(in crate::node) async fn run(state: Arc<RingState>) {
    // The time at which the wait for this node's turn to propose began, by the new id of each returned node.
    let mut waiting_since = HashMap::new();
    loop {
        clock::sleep(POLL_INTERVAL).await;
        drop_orphaned_hints(&state).await;

        let Some(ring) = state.replica.ring().filter(|ring| ring.node(state.id).is_some()) else {
            continue;
        };
        let members = state.members.gossip.members();
        let returned = find_replacements(&ring, &members);
        waiting_since.retain(|id, _| returned.iter().any(|(_, record)| record.member.id == *id));

        for (lost, record) in returned {
            let since = *waiting_since.entry(record.member.id).or_insert_with(clock::monotonic_now);
            if clock::monotonic_now() < proposal_time(&state, &ring, &members, since) {
                continue;
            }
            if let Err(reason) = propose_replacement(&state, &ring, lost, record).await {
                tracing::warn!(node = %record.member.name, %reason, "a node came back without its data and cannot be rebuilt yet");
                // Back off, because the cause is unlikely to clear immediately.
                waiting_since.insert(record.member.id, clock::monotonic_now() + PROPOSER_STAGGER);
            }
            // A proposal may have made `ring` outdated, so the next replacement waits for the next poll.
            break;
        }
    }
}

/// Drops the hints for ids that left the ring. It does nothing while partitions are moved or rebuilt, because only
/// afterwards have the successors of those ids copied the data from the other replicas.
async fn drop_orphaned_hints(state: &Arc<RingState>) {
    // Count before loading the ring, so that hints for a node of a newer ring are not mistaken for orphans.
    let backlogs = state.storage.hint_counts();
    let Some(ring) = state.replica.ring().filter(|ring| ring.is_stable()) else { return };
    for (target, backlog) in backlogs.into_iter().filter(|(target, _)| ring.node(*target).is_none()) {
        let storage = state.storage.clone();
        // Only the first page is dropped now. Later polls drop the rest, and retry after a failed read.
        let read = move || storage.hints(target, None, HINT_DROP_BATCH);
        let Some(Ok(page)) = state.tasks.run_blocking("hints of a replaced node", read).await else { continue };
        let hints = page.hints.into_iter().map(|(partition, key, record)| (partition, key, record.stamp));
        state.storage.remove_hints(target, hints.collect());

        // The partitions that were marked for a repair of the target no longer need one.
        for partition in &backlog.dirty {
            state.storage.clear_dirty(target, *partition, backlog.marks);
        }
    }
}

/// Returns each lost ring id, with the live member that has its name under a new id.
pub(super) fn find_replacements<'a>(ring: &RingEpoch, members: &'a [MemberRecord]) -> Vec<(NodeId, &'a MemberRecord)> {
    let alive = members.iter().filter(|record| record.member_state() == MemberState::Alive);
    let mut replacements = Vec::new();
    for newcomer in alive.filter(|record| ring.node(record.member.id).is_none()) {
        let Some(ring_node) = ring.node_named(&newcomer.member.name) else { continue };
        let old = members.iter().find(|other| other.member.id == ring_node.id);
        // Only one process can listen on an address, so a new id there means that the old one is gone.
        let is_old_gone = old
            .is_none_or(|old| !old.state.is_present() || old.member.addresses.peer == newcomer.member.addresses.peer);
        if is_old_gone {
            replacements.push((ring_node.id, newcomer));
        }
    }
    replacements
}

/// Returns when this node may propose. Live nodes take turns in id order.
fn proposal_time(state: &RingState, ring: &RingEpoch, members: &[MemberRecord], since: Instant) -> Instant {
    let present = |node: &&RingNode| {
        members.iter().any(|record| record.member.id == node.id && record.member_state() == MemberState::Alive)
    };
    let before = ring.nodes().iter().filter(present).take_while(|node| node.id != state.id).count();
    since + PROPOSER_STAGGER * u32::try_from(before).unwrap_or(u32::MAX)
}

/// Proposes the epoch in which the member `successor` replaces the id `lost`.
async fn propose_replacement(
    state: &Arc<RingState>,
    ring: &Arc<RingEpoch>,
    lost: NodeId,
    successor: &MemberRecord,
) -> Result<(), String> {
    let ring_entry = bootstrap::ring_node(&successor.member).map_err(|error| error.to_string())?;
    let next_ring =
        replacement::replace(ring, lost, ring_entry, local_epoch_author(state)).map_err(|error| error.to_string())?;
    check_change_support(state, ring, Some(lost), &[successor.member.id]).await?;
    tracing::info!(node = %successor.member.name, %lost, new = %successor.member.id, "a node came back without its data: replacing it");
    // If another node's proposal wins, the next poll shows whether the replacement is still needed.
    propose(state, ring, next_ring).await?;
    Ok(())
}
