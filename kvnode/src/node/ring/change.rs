//! Agrees on the next ring epoch by Paxos: the acceptor, the proposer, and the broadcast of the result.
//!
//! Every change after the first ring passes through here: replacements, rebalances, finished rebuilds and GC horizons.
//! The rules are in `protocol::ring::next_epoch`; this file persists, sends and waits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::{EpochNumber, NodeId};
use protocol::register::ReplicaRefusal;
use protocol::ring::epoch::RingEpoch;
use protocol::ring::next_epoch::{
    NextEpochAcceptor, NextEpochAcceptorState, NextEpochProposer, NextEpochReply, NextEpochRequest, NextEpochStep,
};
use protocol::ring::opening;
use protocol::ring::replacement::EpochAuthor;

use super::adoption;
use super::state::RingState;
use crate::node::repair::barrier;
use crate::peer::{PeerReply, PeerRequest, Responder, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Document that holds what this node promised about the next epoch.
const ACCEPTOR_DOCUMENT: &str = "next-ring-acceptor";
/// How long one round of messages may take. This leaves time for a few syncs.
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest random pause before another attempt.
const MAX_BACKOFF_MS: u64 = 200;

/// Whether a message belongs to a ring change rather than to bootstrap.
pub(in crate::node) fn is_change_message(bytes: &[u8]) -> bool {
    NextEpochRequest::matches_version(bytes)
}

/// Handles a peer's ring change message.
pub(in crate::node) fn handle_peer_message(state: &Arc<RingState>, bytes: Bytes, respond: Responder) {
    let task_state = Arc::clone(state);
    state.tasks.spawn_to_end("next ring acceptor", async move {
        let reply = match NextEpochRequest::from_bytes(&bytes) {
            Ok(request) => run_acceptor(&task_state, &request).await,
            Err(error) => Err(error.to_string()),
        };
        respond(match reply {
            Ok(reply) => PeerReply::RingCommit(reply.to_bytes()),
            Err(error) => {
                tracing::warn!(error, "cannot process a ring change request");
                PeerReply::Refused(ReplicaRefusal::StoreFailed)
            }
        });
    });
}

/// Runs a request on the local acceptor. Its state is persisted and any epoch adopted before the reply is returned.
async fn run_acceptor(state: &Arc<RingState>, request: &NextEpochRequest) -> Result<NextEpochReply, String> {
    // `Settle` is the barrier before tombstone GC. It shares this message type, but involves no acceptor.
    if *request == NextEpochRequest::Settle {
        return barrier::reply_when_durable(&state.repair).await;
    }
    let _one_at_a_time = state.acceptor.lock().await;
    let decision = load_acceptor(state)?.on_request(request);
    if let Some(durable) = decision.persist {
        state.replica.persist_document(ACCEPTOR_DOCUMENT, durable.to_bytes()).await?;
    }
    if let Some(epoch) = decision.adopt {
        adoption::adopt(state, RingEpoch::clone(&epoch)).await.map_err(|error| error.to_string())?;
    }
    Ok(decision.reply)
}

fn load_acceptor(state: &RingState) -> Result<NextEpochAcceptor, String> {
    let stored = state.storage.document(ACCEPTOR_DOCUMENT).map_err(|error| error.to_string())?;
    let votes = match stored {
        Some(bytes) => Some(NextEpochAcceptorState::from_bytes(&bytes).map_err(|error| error.to_string())?),
        None => None,
    };
    // An acceptor that forgets its votes lets two different epochs be decided. Only the simulator makes it forget.
    let votes = if Safeguard::RingVotes.is_on() { votes } else { None };
    Ok(NextEpochAcceptor::new(state.id, state.replica.ring(), votes))
}

/// Returns this node's name and time, as the author of an epoch.
pub(super) fn local_epoch_author(state: &RingState) -> EpochAuthor {
    EpochAuthor { name: state.members.name.clone(), at_micros: clock::wall_micros() }
}

/// Checks that the nodes which must adopt the next epoch respond to a probe, so that none stays on the old one. These
/// are the `joining` nodes and all live ring nodes, except the `lost` one that the change replaces, if any.
pub(super) async fn check_change_support(
    state: &Arc<RingState>,
    ring: &RingEpoch,
    lost: Option<NodeId>,
    joining: &[NodeId],
) -> Result<(), String> {
    let is_up = |node: NodeId| state.members.is_usable(node);
    let others = ring.nodes().iter().map(|node| node.id).filter(|node| Some(*node) != lost && is_up(*node));
    let deadline = clock::monotonic_now() + ROUND_TIMEOUT;
    let mut replies: FuturesUnordered<_> = others
        .chain(joining.iter().copied())
        .map(|node| async move { (node, send_request(state, node, &NextEpochRequest::Probe, deadline).await) })
        .collect();
    while let Some((node, reply)) = replies.next().await {
        let has_answered = matches!(reply, Some(NextEpochReply::Standing { .. }));
        if !has_answered {
            let name = ring.node(node).map_or_else(|| node.to_string(), |node| node.name.to_string());
            return Err(format!("{name} does not answer"));
        }
    }
    Ok(())
}

/// Has the voters of `ring` decide the next epoch, broadcasts it, and returns whether it is `next`. After an error an
/// epoch may have been decided all the same, so read the ring again before the next attempt.
pub(in crate::node) async fn propose(
    state: &Arc<RingState>,
    ring: &Arc<RingEpoch>,
    next: RingEpoch,
) -> Result<bool, String> {
    let promised = load_acceptor(state)?.promised();
    let (mut proposer, mut step) = NextEpochProposer::start(state.id, ring, Arc::new(next), promised);
    loop {
        step = match step {
            // Replies arrive only within `run_proposer_phase`, so there is nothing to wait for here.
            NextEpochStep::Wait => proposer.on_timeout(),
            NextEpochStep::Send { to, request } => run_proposer_phase(state, &mut proposer, &to, &request).await,
            NextEpochStep::Retry => {
                clock::sleep(Duration::from_millis(rand::random_range(0..MAX_BACKOFF_MS))).await;
                proposer.retry()
            }
            NextEpochStep::Decided { epoch, own } => {
                tracing::info!(epoch = %epoch.number(), own, "the next ring is decided");
                broadcast(state, ring, &epoch).await;
                return Ok(own);
            }
            NextEpochStep::Failed(failure) => return Err(failure.to_string()),
        };
    }
}

/// Opens a closed ring to clients. Returns the epoch that has opened it, or `None` if it already was open.
pub(in crate::node) async fn open(state: &Arc<RingState>) -> Result<Option<EpochNumber>, String> {
    loop {
        let ring = state.replica.ring().ok_or("this node has no ring")?;
        let Some(next) = opening::open(&ring) else { return Ok(None) };
        let number = next.number();
        if propose(state, &ring, next).await? {
            return Ok(Some(number));
        }
        // Another epoch was decided instead, which this node may have yet to adopt.
        clock::sleep(Duration::from_millis(MAX_BACKOFF_MS)).await;
    }
}

/// Sends a request to all voters concurrently, and feeds the replies to the proposer until it advances or times out.
async fn run_proposer_phase(
    state: &Arc<RingState>,
    proposer: &mut NextEpochProposer,
    to: &[NodeId],
    request: &NextEpochRequest,
) -> NextEpochStep {
    let deadline = clock::monotonic_now() + ROUND_TIMEOUT;
    let mut replies: FuturesUnordered<_> =
        to.iter().map(|node| async move { (*node, send_request(state, *node, request, deadline).await) }).collect();
    while let Some((node, reply)) = replies.next().await {
        let Some(reply) = reply else { continue };
        match proposer.on_reply(node, reply) {
            NextEpochStep::Wait => {}
            step => return step,
        }
    }
    proposer.on_timeout()
}

/// Sends `next` to all nodes of both rings at once, so that they disagree only briefly. Failures are ignored, because
/// gossip spreads the epoch too.
pub(super) async fn broadcast(state: &Arc<RingState>, current: &RingEpoch, next: &Arc<RingEpoch>) {
    let deadline = clock::monotonic_now() + ROUND_TIMEOUT;
    let request = &NextEpochRequest::Adopt { epoch: Arc::clone(next) };
    let removed = current.nodes().iter().filter(|node| next.node(node.id).is_none());
    let recipients = next.nodes().iter().chain(removed).filter(|node| state.members.is_usable(node.id));
    let sends: FuturesUnordered<_> = recipients.map(|node| send_request(state, node.id, request, deadline)).collect();
    sends.for_each(|_| std::future::ready(())).await;
}

/// Runs a request on the acceptor of `node`, which may be this node. Any failure counts as no reply.
pub(super) async fn send_request(
    state: &Arc<RingState>,
    node: NodeId,
    request: &NextEpochRequest,
    deadline: Instant,
) -> Option<NextEpochReply> {
    if node == state.id {
        return run_acceptor(state, request).await.ok();
    }
    let message = PeerRequest::RingCommit(request.to_bytes());
    match state.peers.request(node, &message, TrafficClass::Sync, deadline).await {
        Ok(PeerReply::RingCommit(bytes)) => NextEpochReply::from_bytes(&bytes).ok(),
        _ => None,
    }
}
