//! The routes that list and change the cluster's tokens, and the one from which a backup copies them.
//!
//! Clients make the secrets and send only hashes. The audit log gets the tokens' names and roles, but no prefix.

use http::StatusCode;
use http::request::Parts;

use super::state::Api;
use super::{audit, auth, query};
use crate::api::body::{self, RequestBody};
use crate::api::problem::{ApiError, INVALID_BODY, NOT_KEPT, QUORUM_UNAVAILABLE, TOKEN_CONFLICT};
use crate::api::response::{HttpResponse, json};
use crate::api::tokens::{
    MAX_REGISTRY_BYTES, Role, TokenChange, TokenChangeDocument, TokenEffect, TokenListDocument, TokenRefusal,
    TokenRegistry,
};
use crate::api::types::Outcome;
use crate::node::service::{NodeService, TokenChangeError};

/// Leaves room for white space around the largest registry.
const MAX_CHANGE_BYTES: usize = 2 * MAX_REGISTRY_BYTES;
/// The number of tokens in one audit line, whose length is limited.
const TOKENS_PER_AUDIT_LINE: usize = 5;

/// Lists the tokens with their last use; role admin.
#[cfg_attr(test, utoipa::path(get, path = "/v1/admin/tokens", operation_id = "listTokens", tag = "admin", responses(
    (status = 200, description = "The tokens, without their secrets", body = TokenListDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn list<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    require_authentication(api)?;
    let document: TokenListDocument = api.node.list_tokens(api.shared.access.hash_of(&parts.headers)).await;
    // The peers' copies may have revoked the caller.
    api.shared.access.require(Role::Admin, &parts.headers)?;
    Ok(json(StatusCode::OK, &document))
}

/// Creates, updates, rotates or revokes tokens; role admin. Safe to repeat. It returns once every reachable node has
/// stored the change. Only a revocation works without a quorum, so check `nodes.has_quorum` after it.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/change-tokens", operation_id = "changeTokens", tag = "admin",
    request_body = TokenChange, responses(
    (status = 200, description = "What has changed, and on which nodes", body = TokenChangeDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn change<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let change: TokenChange = body::parse_json(&body::read(body, MAX_CHANGE_BYTES).await?)?;
    require_authentication(api)?;
    audit::describe(parts, || describe_request(&change));

    let result = api.node.change_tokens(change, api.shared.access.hash_of(&parts.headers)).await;
    let document: TokenChangeDocument = result.map_err(change_error)?;
    let changes: Vec<&TokenEffect> = document.effects.iter().filter(|it| it.effect.is_change()).collect();
    let describe = |it: &&TokenEffect| format!("{} {} ({})", it.effect.name(), it.token.name, it.token.role());
    let lines =
        changes.chunks(TOKENS_PER_AUDIT_LINE).map(|chunk| Vec::from_iter(chunk.iter().map(describe)).join(", "));
    audit::log_token_changes(parts, lines);
    Ok(json(StatusCode::OK, &document))
}

/// Returns the hashes of the tokens that the cluster keeps, and of the revoked ones, for a backup; role read, without
/// a prefix.
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv-tokens", operation_id = "exportTokens", tag = "cluster",
    params(("quorum" = Option<bool>, Query, description = "Merge the copies of a quorum first, or fail with 503")),
    responses(
    (status = 200, description = "The responding node's copy", body = TokenRegistry),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn export<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    let mut needs_quorum = false;
    query::for_each_parameter(parts.uri.query().unwrap_or_default(), &["quorum"], |name, value| {
        query::parse_flag(name, value).map(|is_set| needs_quorum = is_set)
    })?;

    let registry: TokenRegistry = if needs_quorum {
        api.node.quorum_token_registry().await.map_err(change_error)?
    } else {
        api.node.token_registry()
    };
    Ok(json(StatusCode::OK, &registry))
}

/// Anybody could otherwise plant a token that becomes valid when authentication is switched on.
fn require_authentication<S: NodeService>(api: &Api<S>) -> Result<(), ApiError> {
    let refusal = || ApiError::new(TOKEN_CONFLICT, "authentication is off on this node, so it has no tokens");
    api.shared.access.tokens().map(drop).ok_or_else(refusal)
}

fn describe_request(change: &TokenChange) -> String {
    match change {
        TokenChange::Create { token } => format!("create {}", token.name),
        TokenChange::Update { name, .. } => format!("update {name}"),
        TokenChange::Rotate { name, .. } => format!("rotate {name}"),
        TokenChange::Revoke { name, .. } => format!("revoke {name}"),
        TokenChange::Apply { tokens, prune } => {
            format!("apply {} tokens{}", tokens.len(), if *prune { ", and revoke the others" } else { "" })
        }
        TokenChange::Merge { registry } => format!("merge {} tokens", registry.tokens.len()),
    }
}

fn change_error(error: TokenChangeError) -> ApiError {
    match error {
        TokenChangeError::Refused(TokenRefusal::Invalid(reason)) => ApiError::new(INVALID_BODY, reason),
        TokenChangeError::Refused(refusal) => ApiError::new(TOKEN_CONFLICT, refusal.to_string()),
        TokenChangeError::NoQuorum(names) => {
            let lacking = if names.is_empty() { "a ring".to_owned() } else { names.join(", ") };
            ApiError::new(QUORUM_UNAVAILABLE, format!("this request needs a quorum, which lacks {lacking}"))
                .with_hint("only a revocation, and a backup with --consistency one, work without a quorum")
        }
        TokenChangeError::CallerRefused => auth::unknown_token_error(),
        TokenChangeError::Busy => ApiError::overloaded("other changes of the tokens kept this one waiting"),
        TokenChangeError::NotStored => {
            ApiError::new(NOT_KEPT, "no node has stored the change, so it may not outlast a restart")
                .with_outcome(Outcome::Unknown)
        }
    }
}
