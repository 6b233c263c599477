//! Keeps clients out of a cluster that is being restored, and opens it afterwards with `POST /v1/kv-open`.
//!
//! That path begins with `/v1/kv`, so that a restore through a load balancer can finish. It cannot close a cluster.

use std::time::Duration;

use http::StatusCode;
use http::request::Parts;
use kvnode_api::headers::KV_RESTORE;

use super::action::ApiAction;
use super::auth::{UnconfirmedToken, incomplete_tokens_error};
use super::state::Api;
use super::{audit, outcome, query};
use crate::api::problem::{ApiError, DEADLINE, RESTORING};
use crate::api::response::{HttpResponse, json};
use crate::api::tokens::Role;
use crate::api::types::{OpenResponse, Outcome};
use crate::node::operation::FailedOperation;
use crate::node::service::NodeService;
use crate::runtime::clock;

const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn is_restore_request(parts: &Parts) -> bool {
    parts.headers.get(KV_RESTORE).is_some_and(|value| value == "true")
}

/// Refuses a request for keys unless the ring is open, or the request is part of the restore. `may_be_retry` says
/// whether it has an idempotency key.
pub(super) fn require_open<S: NodeService>(
    api: &Api<S>,
    action: ApiAction,
    parts: &Parts,
    may_be_retry: bool,
) -> Result<(), ApiError> {
    match api.node.is_closed() {
        // The ring has arrived after the request's head. Even if the tokens have too, the request was granted its rights
        // without them, so the client must send it again.
        Some(_) if parts.extensions.get::<UnconfirmedToken>().is_some() => Err(incomplete_tokens_error(may_be_retry)),
        Some(false) => Ok(()),
        Some(true) if is_restore_request(parts) => api.shared.access.require(Role::Admin, &parts.headers),
        Some(true) => Err(ApiError::new(RESTORING, "it serves no client until its backup is loaded")
            .with_hint("try again later; if the restore was interrupted, see: kvctl cluster status")),
        // A closed ring could otherwise arrive while the request's body is read.
        None => {
            let mut failed = FailedOperation::NO_RING;
            // Another node may have applied the first attempt.
            failed.failure.may_be_applied = may_be_retry;
            Err(outcome::record_failure(api, action.operation(), &failed))
        }
    }
}

/// Ends a restore, and opens the cluster to clients.
#[cfg_attr(test, utoipa::path(post, path = "/v1/kv-open", operation_id = "open", tag = "admin", responses(
    (status = 200, description = "The cluster is open", body = OpenResponse),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn open<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let opened_in = clock::until(clock::monotonic_now() + OPEN_TIMEOUT, api.node.open())
        .await
        .unwrap_or_else(|| Err(format!("the ring was not opened in {} s", OPEN_TIMEOUT.as_secs())))
        .map_err(|reason| ApiError::new(DEADLINE, reason).with_outcome(Outcome::Unknown).with_hint("try again"))?;

    if let Some(epoch) = opened_in {
        api.node.note_actor(epoch, audit::describe_caller(parts)).await;
    }
    Ok(json(StatusCode::OK, &OpenResponse { already: opened_in.is_none() }))
}
