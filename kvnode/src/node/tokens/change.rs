//! Lists and changes the tokens for an operator: merges the peers' copies, decides, and gives every peer the result.
//!
//! Changes take turns, which the reachable node with the lowest id hands out, so each decision sees those before it.
//! Safety does not depend on that. If a partition lets two changes run at once, their results are merged.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kvnode_api::tokens::{
    Role, TokenChange, TokenChangeDocument, TokenFacts, TokenHash, TokenListDocument, TokenNodes, TokenRegistry,
    TokenUse,
};
use protocol::id::NodeId;

use super::exchange::{
    self, ComparedCopies, Comparison, EXCHANGE_TIMEOUT, TokenRequest, compare_and_persist, connected_peers,
};
use super::state::TokenState;
use crate::node::admin::TokenChangeError;
use crate::runtime::clock;

/// Longer than the turn of a change whose node has crashed.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(in crate::node) async fn list(state: &TokenState, caller: Option<TokenHash>) -> TokenListDocument {
    let copies = compare_and_persist(state, &connected_peers(state), Comparison::WithUses).await;
    let nodes = describe_nodes(state, &copies);

    let mut ages: BTreeMap<TokenHash, u64> = BTreeMap::new();
    for TokenUse { hash, seconds_ago } in copies.replies.into_values().flat_map(|reply| reply.uses).chain(state.uses())
    {
        ages.entry(hash).and_modify(|age| *age = seconds_ago.min(*age)).or_insert(seconds_ago);
    }
    let uses = ages.into_iter().map(|(hash, seconds_ago)| TokenUse { hash, seconds_ago }).collect();

    let (tokens, copy) = state.list();
    TokenListDocument { tokens, uses, caller, registry: copy.registry.clone(), nodes }
}

/// Returns a copy that has every change which a quorum has stored.
pub(in crate::node) async fn read_quorum(state: &TokenState) -> Result<TokenRegistry, TokenChangeError> {
    let copies = compare_and_persist(state, &connected_peers(state), Comparison::Fingerprint).await;
    let nodes = describe_nodes(state, &copies);
    if nodes.has_quorum { Ok(state.registry()) } else { Err(TokenChangeError::NoQuorum(nodes.missing)) }
}

pub(in crate::node) async fn execute(
    state: &TokenState,
    change: &TokenChange,
    caller: Option<TokenHash>,
) -> Result<TokenChangeDocument, TokenChangeError> {
    let id = rand::random();
    let mut peers = connected_peers(state);
    let arbiter = await_turn(state, &mut peers, id).await?;
    let result = execute_in_turn(state, &peers, change, caller).await;

    if arbiter == state.members.id {
        exchange::end_turn(state, id);
    } else {
        let deadline = clock::monotonic_now() + EXCHANGE_TIMEOUT;
        let _expires_otherwise: Option<()> = exchange::call(state, arbiter, &TokenRequest::EndTurn(id), deadline).await;
    }
    result
}

/// Waits for the turn, and returns the node that has given it. Removes the silent nodes that it tries from `peers`.
async fn await_turn(state: &TokenState, peers: &mut Vec<NodeId>, id: u64) -> Result<NodeId, TokenChangeError> {
    let deadline = clock::monotonic_now() + TURN_TIMEOUT;
    loop {
        let own_id = state.members.id;
        let arbiter = peers.first().map_or(own_id, |lowest| own_id.min(*lowest));
        let has_turn = if arbiter == own_id {
            Some(exchange::take_turn(state, id))
        } else {
            exchange::call(state, arbiter, &TokenRequest::TakeTurn(id), clock::monotonic_now() + EXCHANGE_TIMEOUT).await
        };

        match has_turn {
            Some(true) => return Ok(arbiter),
            None => peers.retain(|peer| *peer != arbiter),
            Some(false) if clock::monotonic_now() >= deadline => return Err(TokenChangeError::Busy),
            Some(false) => clock::sleep(TURN_POLL_INTERVAL).await,
        }
    }
}

async fn execute_in_turn(
    state: &TokenState,
    peers: &[NodeId],
    change: &TokenChange,
    caller: Option<TokenHash>,
) -> Result<TokenChangeDocument, TokenChangeError> {
    let copies = compare_and_persist(state, peers, Comparison::Fingerprint).await;
    let before = describe_nodes(state, &copies);
    if change.needs_quorum() && !before.has_quorum {
        return Err(TokenChangeError::NoQuorum(before.missing));
    }

    // The request was authenticated by this node's copy, which may have lacked the caller's revocation.
    let now_micros = state.clock.now_micros();
    if caller.is_some_and(|hash| !is_admin(state, hash, now_micros)) {
        return Err(TokenChangeError::CallerRefused);
    }

    let (accepted, copy) = state.list();
    let facts = TokenFacts { accepted: &accepted, registry: &copy.registry, caller, now_micros };
    let decision = change.decide(facts).map_err(TokenChangeError::Refused)?;
    state.merge(&decision.delta);

    // A peer that could not store its copy is sent the change too, because it still applies it.
    let copies = compare_and_persist(state, peers, Comparison::Push).await;
    let nodes = describe_nodes(state, &copies);
    if copies.replies.is_empty() && !copies.is_stored {
        return Err(TokenChangeError::NotStored);
    }
    Ok(TokenChangeDocument { effects: decision.effects, registry: state.registry(), nodes })
}

fn is_admin(state: &TokenState, hash: TokenHash, now_micros: u64) -> bool {
    let accepted = state.accepted.load();
    let token = accepted.all().iter().rfind(|token| token.hash == hash);
    token.is_some_and(|token| token.role == Role::Admin && !token.terms.is_expired(now_micros / 1_000_000))
}

/// Sorts the nodes by whether they vouch for the current tokens.
fn describe_nodes(state: &TokenState, copies: &ComparedCopies) -> TokenNodes {
    let all: BTreeSet<_> = exchange::known_nodes(state).into_iter().map(|(id, name)| (name, id)).collect();
    let mut nodes = TokenNodes { has_quorum: copies.has_quorum(state), ..TokenNodes::default() };
    for (name, id) in all {
        if copies.is_vouched_for_by(state, id) { &mut nodes.current } else { &mut nodes.missing }.push(name);
    }
    nodes
}
