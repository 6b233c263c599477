//! Keeps the nodes' copies of the registry equal: two nodes compare fingerprints, and merge if they differ.
//!
//! A node compares with every peer after its start and after each change of its copy, and retries those that it
//! missed. It also asks one peer in each round, which covers a peer that cannot connect to it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvnode_api::tokens::{TokenRegistry, TokenUse};
use protocol::id::NodeId;
use protocol::register::ReplicaRefusal;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::state::TokenState;
use crate::node::membership::clocks;
use crate::peer::{PeerReply, PeerRequest, Responder, TrafficClass};
use crate::runtime::clock;

const ROUND_INTERVAL: Duration = Duration::from_secs(1);
const INCOMPLETE_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The time in which a peer must answer and store a copy.
pub(super) const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a turn lasts if its change does not end it: longer than the exchanges of one change.
const TURN_LENGTH: Duration = Duration::from_secs(6);

/// A request to a peer, as JSON.
#[derive(Serialize, Deserialize)]
pub(super) enum TokenRequest {
    /// The peer merges `registry`, and replies with a [`CompareReply`] once its copy is durable.
    Compare {
        fingerprint: String,
        registry: Option<TokenRegistry>,
        wants_uses: bool,
        #[serde(default)]
        lacks_ring: bool,
    },
    /// The reply says whether the change with this id has the turn.
    TakeTurn(u64),
    EndTurn(u64),
}

#[derive(Serialize, Deserialize)]
pub(super) struct CompareReply {
    fingerprint: String,
    /// The peer's copy, unless it has the caller's fingerprint.
    registry: Option<TokenRegistry>,
    pub(super) uses: Vec<TokenUse>,
    /// Whether the peer is no part of a quorum; see `state`.
    #[serde(default)]
    is_incomplete: bool,
    /// The ids in the peer's ring, for a caller that has none.
    #[serde(default)]
    ring_nodes: Vec<String>,
}

/// The result of comparing this node's copy with its peers'.
pub(super) struct ComparedCopies {
    /// The peers that have stored all that this node knew.
    pub(super) replies: BTreeMap<NodeId, CompareReply>,
    /// Whether this node has stored what it knows now.
    pub(super) is_stored: bool,
}

impl ComparedCopies {
    /// Whether a node has stored the copy, and counts towards a quorum.
    pub(super) fn is_vouched_for_by(&self, state: &TokenState, node: NodeId) -> bool {
        if node == state.members.id {
            return self.is_stored && state.is_complete();
        }
        self.replies.get(&node).is_some_and(|reply| !reply.is_incomplete)
    }

    pub(super) fn has_quorum(&self, state: &TokenState) -> bool {
        if state.replica.ring().is_some() {
            return state.replica.has_quorums_among(|node| self.is_vouched_for_by(state, node));
        }
        // A node that waits to join does not know the partitions, but a whole ring holds a quorum of each.
        let vouching = self.replies.keys().filter(|node| self.is_vouched_for_by(state, **node));
        let vouching: Vec<String> = vouching.map(NodeId::to_string).collect();
        let is_whole_ring = |ids: &[String]| !ids.is_empty() && ids.iter().all(|id| vouching.contains(id));
        self.replies.values().any(|reply| is_whole_ring(&reply.ring_nodes))
    }
}

/// The first request of a comparison.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Fingerprint,
    WithUses,
    /// Sends the copy at once, because it has just changed.
    Push,
}

/// Compares copies, dates the uses of tokens and sets their clock, until shutdown.
pub(in crate::node) async fn run(state: Arc<TokenState>) {
    // The fingerprint that this node's copy had when it last compared with each peer.
    let mut compared: BTreeMap<NodeId, String> = BTreeMap::new();
    for round in 0_usize.. {
        clock::sleep(ROUND_INTERVAL).await;
        state.record_uses();
        set_clock(&state);

        let fingerprint = state.copy().fingerprint.clone();
        let mut peers = connected_peers(&state);
        compared.retain(|peer, known| *known == fingerprint && peers.contains(peer));
        let regular = round.checked_rem(peers.len()).map(|position| peers[position]);
        peers.retain(|peer| !compared.contains_key(peer) || Some(*peer) == regular);

        let copies = compare_and_persist(&state, &peers, Comparison::Fingerprint).await;
        compared.extend(copies.replies.into_keys().map(|peer| (peer, fingerprint.clone())));
    }
}

/// Returns once this node's copy is complete.
pub(in crate::node) async fn complete_copy(state: Arc<TokenState>) {
    while !state.is_complete() {
        if state.replica.ring().is_some() {
            catch_up(&state).await;
        }
        clock::sleep(INCOMPLETE_RETRY_INTERVAL).await;
    }
    state.mark_complete(true);
}

/// Merges the copies of all peers that respond in time.
pub(in crate::node) async fn catch_up(state: &TokenState) {
    let copies = compare_and_persist(state, &connected_peers(state), Comparison::Fingerprint).await;
    set_clock(state);

    // After a forced recovery no quorum may be left. The copies of all nodes then hold all that has survived.
    let has_merged = |id: NodeId| id == state.members.id || copies.replies.contains_key(&id);
    let has_merged_all = state.replica.ring().is_some_and(|ring| ring.nodes().iter().all(|node| has_merged(node.id)));
    if copies.has_quorum(state) || has_merged_all {
        state.mark_complete(copies.is_stored);
    }
    state.has_caught_up.store(true, Ordering::Relaxed);
}

fn set_clock(state: &TokenState) {
    state.clock.set(clocks::now_micros(&state.members));
}

/// Returns the names of this node, of the ring's nodes, and of those that wait to join it.
pub(super) fn known_nodes(state: &TokenState) -> BTreeMap<NodeId, String> {
    let members = state.members.gossip.members();
    let present = members.iter().filter(|record| record.state.is_present() || record.member.id == state.members.id);
    let mut nodes: BTreeMap<_, _> = present.map(|record| (record.member.id, record.member.name.to_string())).collect();
    if let Some(ring) = state.replica.ring() {
        nodes.extend(ring.nodes().iter().map(|node| (node.id, node.name.to_string())));
    }
    nodes
}

/// Returns the connected peers, sorted by id.
pub(super) fn connected_peers(state: &TokenState) -> Vec<NodeId> {
    let peers = known_nodes(state).into_keys().filter(|peer| *peer != state.members.id);
    peers.filter(|peer| state.peers.is_connected(*peer)).collect()
}

pub(super) async fn compare_and_persist(
    state: &TokenState,
    peers: &[NodeId],
    comparison: Comparison,
) -> ComparedCopies {
    let deadline = clock::monotonic_now() + EXCHANGE_TIMEOUT;
    let comparisons = peers.iter().map(async |peer| Some((*peer, compare(state, *peer, comparison, deadline).await?)));
    let replies = join_all(comparisons).await.into_iter().flatten().collect();
    let stored = clock::until(clock::monotonic_now() + EXCHANGE_TIMEOUT, state.persist()).await;
    ComparedCopies { replies, is_stored: stored == Some(Ok(())) }
}

async fn compare(state: &TokenState, peer: NodeId, comparison: Comparison, deadline: Instant) -> Option<CompareReply> {
    let mut sends_copy = comparison == Comparison::Push;
    loop {
        let copy = state.copy();
        let request = TokenRequest::Compare {
            fingerprint: copy.fingerprint.clone(),
            registry: sends_copy.then(|| copy.registry.clone()),
            wants_uses: comparison == Comparison::WithUses,
            lacks_ring: state.replica.ring().is_none(),
        };
        let reply: CompareReply = call(state, peer, &request, deadline).await?;
        if let Some(registry) = &reply.registry {
            state.merge(registry);
        }
        if sends_copy || reply.fingerprint == state.copy().fingerprint {
            return Some(CompareReply { registry: None, ..reply });
        }
        sends_copy = true;
    }
}

/// Sends a request. Returns `None` if the peer does not reply to it in time.
pub(super) async fn call<T: DeserializeOwned>(
    state: &TokenState,
    peer: NodeId,
    request: &TokenRequest,
    deadline: Instant,
) -> Option<T> {
    // Not `TrafficClass::Sync`: on that connection it would wait behind the pages of a transfer.
    match state.peers.request(peer, &PeerRequest::Tokens(encode(request)), TrafficClass::Repair, deadline).await {
        Ok(PeerReply::Tokens(reply)) => serde_json::from_slice(&reply).ok(),
        _ => None,
    }
}

/// Answers a peer's [`TokenRequest`], in a task of its own.
pub(in crate::node) fn handle_peer_message(
    state: &Arc<TokenState>,
    message: bytes::Bytes,
    deadline: Instant,
    respond: Responder,
) {
    let task_state = Arc::clone(state);
    state.tasks.spawn("token request", async move {
        let reply = clock::until(deadline, answer(&task_state, &message)).await.flatten();
        respond(reply.map_or(PeerReply::Refused(ReplicaRefusal::StoreFailed), PeerReply::Tokens));
    });
}

async fn answer(state: &TokenState, message: &[u8]) -> Option<bytes::Bytes> {
    match serde_json::from_slice(message).ok()? {
        TokenRequest::TakeTurn(change) => Some(encode(&take_turn(state, change))),
        TokenRequest::EndTurn(change) => {
            end_turn(state, change);
            Some(encode(&()))
        }
        TokenRequest::Compare { fingerprint, registry, wants_uses, lacks_ring } => {
            if let Some(registry) = &registry {
                state.merge(registry);
            }
            // In this order, a copy from before the node was complete is never reported as complete.
            let is_incomplete = !state.is_complete();
            let copy = state.copy();
            state.persist().await.ok()?;
            let ring = state.replica.ring().filter(|_| lacks_ring);
            Some(encode(&CompareReply {
                is_incomplete,
                ring_nodes: ring.iter().flat_map(|ring| ring.nodes()).map(|node| node.id.to_string()).collect(),
                registry: (copy.fingerprint != fingerprint).then(|| copy.registry.clone()),
                fingerprint: copy.fingerprint.clone(),
                uses: if wants_uses { state.uses() } else { Vec::new() },
            }))
        }
    }
}

/// Gives a change the turn, unless another one has it.
pub(super) fn take_turn(state: &TokenState, change: u64) -> bool {
    let now = clock::monotonic_now();
    let mut turn = state.turn.lock();
    let is_free = turn.is_none_or(|(holder, until)| holder == change || until <= now);
    if is_free {
        *turn = Some((change, now + TURN_LENGTH));
    }
    is_free
}

pub(super) fn end_turn(state: &TokenState, change: u64) {
    state.turn.lock().take_if(|(holder, _)| *holder == change);
}

fn encode(message: &impl Serialize) -> bytes::Bytes {
    serde_json::to_vec(message).expect("invariant: strings and numbers serialize").into()
}
