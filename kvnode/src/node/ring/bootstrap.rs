//! Forms the first ring: persists the acceptor's state and sends the proposer's messages.
//!
//! Only an explicit request starts it (`kvctl cluster up` or `kvnode --bootstrap`). The request names the exact nodes,
//! and all of them must be alive and agree, so two half-started clusters cannot merge or split. The acceptor handles
//! one request at a time and replies only after its state is durable.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::id::{ClusterId, NodeId, NodeName};
use protocol::key::Partitioner;
use protocol::membership::member::Member;
use protocol::register::ReplicaRefusal;
use protocol::ring::epoch::{AddressError, FirstEpochError, NodeState, RingEpoch, RingNode};
use protocol::ring::first_epoch::{
    FirstEpochAcceptor, FirstEpochAcceptorState, FirstEpochFailure, FirstEpochProposer, FirstEpochReply,
    FirstEpochRequest, FirstEpochStep,
};

use super::adoption;
use super::state::RingState;
use crate::node::admin::{BootstrapError, BootstrapOutcome, BootstrapParams};
use crate::node::membership::gossip::MemberRecord;
use crate::node::operation::MemberState;
use crate::peer::{PeerReply, PeerRequest, Responder, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Document that holds the acceptor's durable state.
const ACCEPTOR_DOCUMENT: &str = "first-ring-acceptor";
/// The weight of every node in the first ring.
const DEFAULT_WEIGHT: u32 = 100;
/// How long one round of messages may take.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);
const CLOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Longest random pause before another attempt.
const MAX_BACKOFF_MS: u64 = 300;

/// Handles a peer's bootstrap message.
pub(in crate::node) fn handle_peer_message(state: &Arc<RingState>, bytes: Bytes, respond: Responder) {
    let task_state = Arc::clone(state);
    state.tasks.spawn_to_end("first ring acceptor", async move {
        let reply = match FirstEpochRequest::from_bytes(&bytes) {
            Ok(request) => run_acceptor(&task_state, &request).await,
            Err(error) => Err(error.to_string()),
        };
        respond(match reply {
            Ok(reply) => PeerReply::RingCommit(reply.to_bytes()),
            Err(error) => {
                tracing::warn!(error, "cannot process a bootstrap request");
                PeerReply::Refused(ReplicaRefusal::StoreFailed)
            }
        });
    });
}

/// Runs a request on the local acceptor. Its state is persisted and any epoch adopted before the reply is returned.
async fn run_acceptor(state: &Arc<RingState>, request: &FirstEpochRequest) -> Result<FirstEpochReply, String> {
    let _one_at_a_time = state.acceptor.lock().await;
    let acceptor = FirstEpochAcceptor::new(state.id, load_acceptor_state(state)?, state.replica.ring());
    let decision = acceptor.on_request(request);
    if let Some(durable) = decision.persist {
        state.replica.persist_document(ACCEPTOR_DOCUMENT, durable.to_bytes()).await?;
    }
    if let Some(epoch) = decision.adopt {
        adoption::adopt(state, RingEpoch::clone(&epoch)).await.map_err(|error| error.to_string())?;
    }
    Ok(decision.reply)
}

fn load_acceptor_state(state: &RingState) -> Result<FirstEpochAcceptorState, String> {
    match state.storage.document(ACCEPTOR_DOCUMENT).map_err(|error| error.to_string())? {
        Some(bytes) => FirstEpochAcceptorState::from_bytes(&bytes).map_err(|error| error.to_string()),
        None => Ok(FirstEpochAcceptorState::NEW),
    }
}

/// Executes a bootstrap request.
pub(in crate::node) async fn propose(
    state: &Arc<RingState>,
    params: BootstrapParams,
) -> Result<BootstrapOutcome, BootstrapError> {
    if let Some(ring) = state.replica.ring() {
        return check_existing_ring(&ring, &params);
    }

    if let Some(quarantined) = state.storage.quarantined() {
        // The node could form a ring of one by itself, which would look healthy despite the lost data.
        let dir = quarantined.folder.parent().unwrap_or(&quarantined.folder).display();
        let reason = format!(
            "the store of {} was quarantined, so it cannot vote; to start without its data, move {dir} away and \
             restart it",
            state.members.name
        );
        return Err(BootstrapError::NotAgreed { reason });
    }

    let mut proposal = build_first_epoch(state, &params)?;
    let impossible = |error: FirstEpochError| BootstrapError::Impossible { reason: error.to_string() };
    if Safeguard::FirstHorizon.is_on() {
        let now_micros = median_wall_micros(state, proposal.nodes()).await;
        proposal = proposal.created_at(now_micros).map_err(impossible)?;
    }
    if params.is_closed {
        proposal = proposal.closed().map_err(impossible)?;
    }

    let promised = load_acceptor_state(state).map_err(|reason| BootstrapError::NotAgreed { reason })?.promised;
    let (mut proposer, mut step) = FirstEpochProposer::start(state.id, Arc::new(proposal), promised);

    let mut may_be_decided = false;
    loop {
        may_be_decided |= sends_accept_or_commit(&step);
        step = match step {
            // No request is outstanding between phases, so a wait could only end in the timeout.
            FirstEpochStep::Wait => proposer.on_timeout(),
            FirstEpochStep::Send { to, request } => run_proposer_phase(state, &mut proposer, &to, &request).await,
            FirstEpochStep::Retry { .. } => {
                clock::sleep(Duration::from_millis(rand::random_range(0..MAX_BACKOFF_MS))).await;
                proposer.retry()
            }
            FirstEpochStep::Committed { epoch, own } => {
                return Ok(BootstrapOutcome { cluster: epoch.cluster(), epoch: epoch.number(), already: !own });
            }
            FirstEpochStep::Failed(failure) => return Err(to_bootstrap_error(failure, may_be_decided)),
        };
    }
}

/// Returns the time by the median of the nodes' clocks, or the earlier of the two in the middle. Tombstone GC would stall
/// until a horizon in the future is reached, so a single wrong clock must not choose it.
async fn median_wall_micros(state: &RingState, nodes: &[RingNode]) -> u64 {
    let peers = || nodes.iter().filter(|node| node.id != state.id).map(|node| state.peers.last_clock_of(node.id));
    // A peer's clock is known a round trip after it has connected.
    let deadline = clock::monotonic_now() + ROUND_TIMEOUT;
    while peers().any(|reading| reading.is_none()) && clock::monotonic_now() < deadline {
        clock::sleep(CLOCK_POLL_INTERVAL).await;
    }

    let own = state.peers.own_clock();
    let mut times: Vec<u64> = peers().flatten().chain([own.reading]).map(|reading| own.micros_on(reading)).collect();
    times.sort_unstable();
    times[(times.len() - 1) / 2]
}

/// Handles a bootstrap when a ring exists. It succeeds only if it names the same nodes.
fn check_existing_ring(ring: &RingEpoch, params: &BootstrapParams) -> Result<BootstrapOutcome, BootstrapError> {
    let mut desired = params.nodes.clone();
    let mut nodes: Vec<NodeName> = ring.nodes().iter().map(|node| node.name.clone()).collect();
    desired.sort();
    nodes.sort();
    if desired == nodes {
        return Ok(BootstrapOutcome { cluster: ring.cluster(), epoch: ring.number(), already: true });
    }
    Err(BootstrapError::OtherRing { cluster: ring.cluster(), nodes })
}

/// Sends a request to all of `to` concurrently, and feeds the replies to the proposer until it advances or times out.
async fn run_proposer_phase(
    state: &Arc<RingState>,
    proposer: &mut FirstEpochProposer,
    to: &[NodeId],
    request: &FirstEpochRequest,
) -> FirstEpochStep {
    let deadline = clock::monotonic_now() + ROUND_TIMEOUT;
    let mut replies: futures_util::stream::FuturesUnordered<_> =
        to.iter().map(|node| async move { (*node, send_request(state, *node, request, deadline).await) }).collect();
    while let Some((node, reply)) = futures_util::StreamExt::next(&mut replies).await {
        let Some(reply) = reply else { continue };
        match proposer.on_reply(node, reply) {
            FirstEpochStep::Wait => {}
            step => return step,
        }
    }
    proposer.on_timeout()
}

/// Returns the reply of `node`'s acceptor, or `None` on any failure. This node's own acceptor is called directly.
async fn send_request(
    state: &Arc<RingState>,
    node: NodeId,
    request: &FirstEpochRequest,
    deadline: std::time::Instant,
) -> Option<FirstEpochReply> {
    if node == state.id {
        return run_acceptor(state, request).await.ok();
    }
    let message = PeerRequest::RingCommit(request.to_bytes());
    match state.peers.request(node, &message, TrafficClass::Sync, deadline).await {
        Ok(PeerReply::RingCommit(bytes)) => FirstEpochReply::from_bytes(&bytes).ok(),
        _ => None,
    }
}

/// Builds the requested first epoch from the gossip records of the named nodes.
fn build_first_epoch(state: &RingState, params: &BootstrapParams) -> Result<RingEpoch, BootstrapError> {
    let members = state.members.gossip.members();
    let mut nodes = Vec::new();
    let mut missing = Vec::new();
    for name in &params.nodes {
        match live_member(&members, name, state.id) {
            Some(member) => nodes.push(ring_node(member)),
            None => missing.push(name.clone()),
        }
    }
    if !missing.is_empty() {
        return Err(BootstrapError::Missing { missing });
    }

    let impossible = |reason: String| BootstrapError::Impossible { reason };
    let nodes: Result<Vec<RingNode>, AddressError> = nodes.into_iter().collect();
    let nodes = nodes.map_err(|error| impossible(error.to_string()))?;
    if !nodes.iter().any(|node| node.id == state.id) {
        return Err(impossible(format!("{} is not among the named nodes; ask one of them", state.members.name)));
    }

    let hash_key = rand::random();
    let partitioner = Partitioner::new(hash_key, params.partitions).map_err(|error| impossible(error.to_string()))?;
    let cluster = ClusterId::from_bits(rand::random());
    let placement_seed = rand::random();
    RingEpoch::first(cluster, nodes, usize::from(params.replicas), partitioner, placement_seed)
        .map_err(|error| impossible(error.to_string()))
}

/// Returns the live member with this name. A node that restarted with an empty directory is also listed under its old
/// id, at first as alive, so this node itself and then the latest start take precedence.
fn live_member<'a>(members: &'a [MemberRecord], name: &NodeName, this: NodeId) -> Option<&'a Member> {
    let alive = members.iter().filter(|record| record.member_state() == MemberState::Alive);
    let named = alive.map(|record| &*record.member).filter(|member| member.name == *name);
    named.max_by_key(|member| (member.id == this, member.incarnation))
}

/// Converts a gossip member to an active ring node.
pub(super) fn ring_node(member: &Member) -> Result<RingNode, AddressError> {
    Ok(RingNode {
        id: member.id,
        name: member.name.clone(),
        zone: member.zone.clone(),
        weight: DEFAULT_WEIGHT,
        api: member.addresses.api.to_string().parse()?,
        peer: member.addresses.peer.to_string().parse()?,
        gossip: member.addresses.gossip.to_string().parse()?,
        state: NodeState::Active,
    })
}

/// Whether a step sends an accept or a commit. After that the ring may be decided even if no reply arrives.
fn sends_accept_or_commit(step: &FirstEpochStep) -> bool {
    matches!(
        step,
        FirstEpochStep::Send { request: FirstEpochRequest::Accept { .. } | FirstEpochRequest::Commit { .. }, .. }
    )
}

fn to_bootstrap_error(failure: FirstEpochFailure, may_be_decided: bool) -> BootstrapError {
    let reason = failure.to_string();
    match failure {
        FirstEpochFailure::OtherRing { cluster, nodes, .. } => BootstrapError::OtherRing { cluster, nodes },
        _ if may_be_decided => BootstrapError::Unconfirmed { reason },
        _ => BootstrapError::NotAgreed { reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::membership::member::{Incarnation, MemberAddresses, MemberFacts, State};
    use protocol::ring::first_epoch::Ballot;

    /// Returns the client's error for a bootstrap of two nodes in which the given number vote and none commits.
    fn error_with_voters(voters: usize) -> BootstrapError {
        let ids = [1, 2].map(NodeId::from_bits);
        let nodes = ids.map(|id| RingNode {
            id,
            name: format!("n{}", id.bits()).parse().expect("a name"),
            zone: "a".parse().expect("a zone"),
            weight: DEFAULT_WEIGHT,
            api: "h:1".parse().expect("an address"),
            peer: "h:2".parse().expect("an address"),
            gossip: "h:3".parse().expect("an address"),
            state: NodeState::Active,
        });
        let partitioner = Partitioner::new([1; 16], 8).expect("a power of two");
        let ring = RingEpoch::first(ClusterId::from_bits(1), nodes.to_vec(), 2, partitioner, 1).expect("a ring");
        let (mut proposer, mut step) = FirstEpochProposer::start(ids[0], Arc::new(ring), Ballot::ZERO);
        let mut proposed = false;
        loop {
            proposed |= sends_accept_or_commit(&step);
            let reply = |request: &FirstEpochRequest| match request {
                FirstEpochRequest::Prepare { ballot } => {
                    Some(FirstEpochReply::Promised { ballot: *ballot, accepted: None })
                }
                FirstEpochRequest::Accept { ballot, .. } => Some(FirstEpochReply::Accepted { ballot: *ballot }),
                FirstEpochRequest::Commit { .. } => None,
            };
            step = match step {
                FirstEpochStep::Wait => proposer.on_timeout(),
                FirstEpochStep::Retry { .. } => proposer.retry(),
                FirstEpochStep::Send { request, .. } => {
                    let replies = ids.iter().take(voters).filter_map(|id| Some((*id, reply(&request)?)));
                    let steps: Vec<FirstEpochStep> = replies.map(|(id, reply)| proposer.on_reply(id, reply)).collect();
                    steps.into_iter().find(|step| *step != FirstEpochStep::Wait).unwrap_or(FirstEpochStep::Wait)
                }
                FirstEpochStep::Failed(failure) => return to_bootstrap_error(failure, proposed),
                FirstEpochStep::Committed { .. } => unreachable!("nobody stores the ring"),
            };
        }
    }

    #[test]
    fn an_earlier_id_of_a_node_does_not_block_the_first_ring() {
        let name: NodeName = "a1".parse().expect("a name");
        let record = |id, started_millis, state| {
            let (address, incarnation) =
                ("127.0.0.1:1".parse().expect("an address"), Incarnation::at_start(None, started_millis));
            let member = Member {
                id: NodeId::from_bits(id),
                name: name.clone(),
                zone: "a".parse().expect("a zone"),
                addresses: MemberAddresses { api: address, peer: address, gossip: address },
                incarnation,
                release: "0.3.0".parse().expect("a release"),
                facts: MemberFacts::default(),
                load: 0,
            };
            MemberRecord { member: Arc::new(member), state, incarnation, since_micros: 0 }
        };
        // The old id sorts first, and this node's clock may have been behind when it started.
        for (old_state, old_start, this) in [(State::Dead, 9000, 7), (State::Alive, 1000, 7), (State::Alive, 9000, 2)] {
            let members = [record(1, old_start, old_state), record(2, 5000, State::Alive)];
            let found = live_member(&members, &name, NodeId::from_bits(this)).map(|member| member.id);
            assert_eq!(found, Some(NodeId::from_bits(2)));
        }
    }

    #[test]
    fn failure_after_proposal_is_unconfirmed() {
        assert!(matches!(error_with_voters(2), BootstrapError::Unconfirmed { .. }), "decided and not stored");
        assert!(matches!(error_with_voters(1), BootstrapError::NotAgreed { .. }), "never proposed");
    }
}
