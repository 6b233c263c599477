//! Spreads and looks up the results that busy keys have evicted from their history; see
//! `protocol::register::result_cache`.
//!
//! Nothing here is needed for safety: a message that is lost leaves a gap, and a gap makes an outcome unknown.

use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvnode_api::limits::DEFAULT_TIMEOUT;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::acceptor::Proposal;
use protocol::register::cas::Cas;

use super::route::KeyRoute;
use super::state::Coordinator;
use crate::peer::wire::update::UpdateMessage;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage;

/// How long a replica gets to reply. The key's queue waits meanwhile.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Messages in flight while results are handed to a new replica. Each may fill a frame.
const CONCURRENT_HANDOVERS: usize = 4;

fn peer_replicas<'a>(coordinator: &'a Coordinator, route: &'a KeyRoute) -> impl Iterator<Item = NodeId> + 'a {
    let members = &coordinator.members;
    route.nodes().iter().copied().filter(move |node| *node != coordinator.id && members.is_usable(*node))
}

/// Shows `cas` which results of the key with this proposal are cached, so that it evicts no others.
pub(super) fn set_cache_coverage(coordinator: &Coordinator, cas: &mut Cas, latest: &Proposal) {
    if Safeguard::CachedBeforeEviction.is_on() {
        cas.set_cache_coverage(coordinator.results.coverage(latest));
    }
}

/// Sends the results that `cas` knows to be chosen to the caches of all replicas, without waiting for them.
pub(super) fn replicate_results(coordinator: &Coordinator, route: &KeyRoute, cas: &mut Cas) {
    let Some(evicted) = cas.take_news() else { return };
    coordinator.results.learn(&evicted);
    let Ok(request) = UpdateMessage::Learn(evicted).encode().map(PeerRequest::Update) else { return };
    for node in peer_replicas(coordinator, route) {
        // A replica that gets the next proposal in time must not discard these results as late.
        let deadline = clock::monotonic_now() + DEFAULT_TIMEOUT;
        coordinator.peers.call(node, &request, TrafficClass::Client, deadline, Box::new(|_reply| {}));
    }
}

/// Sends the cached results of the keys in a page of votes to the node that copies that page.
///
/// Otherwise a key whose replicas all move would lose its recent results, and requests without an issue time would have
/// an unknown outcome for a minute. This takes at most half of the time until `page_deadline`.
pub(in crate::node) async fn hand_over_results(
    coordinator: &Coordinator,
    receiver: NodeId,
    votes: &[(Key, Record)],
    page_deadline: Instant,
) {
    let now = clock::monotonic_now();
    let deadline = now + page_deadline.saturating_duration_since(now) / 2;

    let mut in_flight = FuturesUnordered::new();
    for (_, record) in votes {
        let Some(proposal) = storage::accepted_proposal(record) else { continue };
        for results in coordinator.results.export(&proposal) {
            if in_flight.len() == CONCURRENT_HANDOVERS {
                in_flight.next().await;
            }
            if clock::monotonic_now() >= deadline {
                return;
            }
            let Ok(request) = UpdateMessage::Learn(results).encode().map(PeerRequest::Update) else { continue };
            in_flight
                .push(async move { coordinator.peers.request(receiver, &request, TrafficClass::Sync, deadline).await });
        }
    }

    while in_flight.next().await.is_some() {}
}

/// Gives `cas` the earlier results that it needs to recognize a retry. They come from this node's cache, and from the
/// other replicas if some are missing here.
pub(super) async fn look_up_results(
    coordinator: &Coordinator,
    route: &KeyRoute,
    cas: &mut Cas,
    now_micros: u64,
    deadline: Instant,
) {
    let Some(query) = cas.sought(now_micros) else { return };

    let mut recalled = coordinator.results.recall(&query);
    cas.set_recalled(recalled.clone());
    let has_all_results = |cas: &Cas| cas.sought(now_micros).is_none();
    if has_all_results(cas) {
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
            && let Ok(UpdateMessage::Recalled(peer_results)) = UpdateMessage::decode(body)
        {
            recalled.merge(peer_results);
            cas.set_recalled(recalled.clone());
            if has_all_results(cas) {
                return;
            }
            // After one reply the other replicas get only a short time, so that a hung one does not hold up the write.
            deadline = deadline.min(clock::monotonic_now() + coordinator.forward_delay(route));
        }
    }
}
