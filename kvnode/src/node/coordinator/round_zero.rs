//! The node's part in the shortcut of round 0, which `protocol::register::cas::shortcut` describes.
//!
//! No promise protects a proposal in round 0. It is safe only because one node proposes there, with rising ballots, and
//! because that node makes sure that none of its earlier attempts can still be decided.

use protocol::key::Key;
use protocol::register::replicas::ReplicaIndex;
use tokio::sync::oneshot;

use super::hedging;
use super::route::KeyRoute;
use super::state::Coordinator;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Returns the proposer number for an attempt in round 0, or `None` if this node may not use that round.
pub(super) fn next_proposer_number(coordinator: &Coordinator, route: &KeyRoute) -> Option<u64> {
    let is_first_replica = route.nodes().first() == Some(&coordinator.id);
    if !is_first_replica && Safeguard::RoundZeroOwner.is_on() {
        return None;
    }

    // The number includes how often this node has started, so that a restart never repeats a ballot.
    let start_count = coordinator.members.local.claim().process().start;
    coordinator.key_queues.next_proposer_number(start_count)
}

/// Whether this node's replica certainly has no vote on the key. `voters` have answered the probe that they have none.
///
/// A majority without this replica is not enough. An earlier attempt may have voted here and then timed out. Its
/// `Decide` can still reach a peer, which would then store that attempt's record under the stamp that the new one uses.
pub(super) async fn has_no_own_vote(
    coordinator: &Coordinator,
    route: &KeyRoute,
    key: &Key,
    voters: &[ReplicaIndex],
) -> bool {
    if voters.iter().any(|voter| route.is_self(*voter)) || !Safeguard::RoundZeroOwnVote.is_on() {
        return true;
    }

    // The probe is waiting in the store's queue behind a sync. A `Decide` is sent only after the own vote is durable, so
    // a direct read finds every vote that matters, and the write need not wait for that sync.
    let (result_tx, result_rx) = oneshot::channel();
    coordinator.storage.read_has_votes(route.partition, key, move |result| drop(result_tx.send(result)));
    let has_votes = clock::until(clock::monotonic_now() + hedging::MIN_HEDGE_DELAY, result_rx).await;

    // Under a later epoch, the votes may have been collected or moved away.
    has_votes == Some(Ok(Ok(false))) && coordinator.replica.check_fence(route.epoch_number(), route.partition).is_ok()
}
