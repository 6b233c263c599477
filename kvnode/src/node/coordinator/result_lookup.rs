//! Spreads and looks up the results that busy keys have evicted from their history; see
//! `protocol::register::result_cache`.
//!
//! Nothing here is needed for safety: a message that is lost leaves a gap, and a gap makes an outcome unknown.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::NodeId;
use protocol::register::cas::Cas;
use protocol::register::history::EvictedResults;
use protocol::register::result_cache::CachedResults;

use super::route::KeyRoute;
use super::state::Coordinator;
use crate::peer::wire::update::UpdateMessage;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// How long a replica gets to reply. The key's queue waits meanwhile.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);

fn peer_replicas<'a>(coordinator: &'a Coordinator, route: &'a KeyRoute) -> impl Iterator<Item = NodeId> + 'a {
    let members = &coordinator.members;
    route.nodes().iter().copied().filter(move |node| *node != coordinator.id && members.is_usable(*node))
}

/// Sends results to the caches of all replicas, without waiting for them.
pub(super) fn replicate_results(coordinator: &Coordinator, route: &KeyRoute, evicted: EvictedResults) {
    coordinator.results.learn(&evicted);
    let Ok(request) = UpdateMessage::Learn(evicted).encode().map(PeerRequest::Update) else { return };
    for node in peer_replicas(coordinator, route) {
        coordinator.peers.call(
            node,
            &request,
            TrafficClass::Client,
            clock::monotonic_now() + REPLY_TIMEOUT,
            Box::new(drop),
        );
    }
}

/// Gives a proposer the cached results that it needs: this node's, and those of the other replicas if that leaves a
/// gap.
pub(super) async fn look_up_results(
    coordinator: &Coordinator,
    route: &KeyRoute,
    cas: &mut Cas,
    now_micros: u64,
    deadline: Instant,
) {
    let Some(query) = cas.sought(now_micros) else { return };
    let mut recalled = coordinator.results.recall(&query);
    let mut suffices = |recalled: &CachedResults| {
        cas.set_recalled(recalled.clone());
        cas.sought(now_micros).is_none()
    };
    if suffices(&recalled) {
        return;
    }
    let Ok(request) = UpdateMessage::Recall(query).encode().map(PeerRequest::Update) else { return };
    let mut deadline = deadline.min(clock::monotonic_now() + REPLY_TIMEOUT);
    let mut replies = FuturesUnordered::new();
    for node in peer_replicas(coordinator, route) {
        replies.push(coordinator.peers.request(node, &request, TrafficClass::Client, deadline));
    }
    while let Some(Some(reply)) = clock::until(deadline, replies.next()).await {
        if let Ok(PeerReply::Update(body)) = reply
            && let Ok(UpdateMessage::Recalled(theirs)) = UpdateMessage::decode(body)
        {
            recalled.merge(theirs);
            if suffices(&recalled) {
                return;
            }
            // The remaining replica may be paused.
            deadline = deadline.min(clock::monotonic_now() + coordinator.forward_delay(route));
        }
    }
}
