//! `POST` to a key: increments and renewals.
//!
//! The request has no body, only a query and headers. `kv` executes the update, as it does for a put that keeps the
//! TTL.

use http::request::Parts;

#[cfg(test)]
use super::openapi;
use super::query::{self, DataQuery, PostOperation};
use super::state::Api;
use super::{conditional, idempotency_key, kv};
use crate::admission::{AdmissionTicket, RequestCost};
use crate::api::body::{self, RequestBody};
use crate::api::problem::{ApiError, INVALID_BODY, INVALID_QUERY, TOO_LARGE};
use crate::api::response::HttpResponse;
use crate::node::operation::UpdateEffect;
use crate::node::service::NodeService;
use crate::runtime::clock;

/// Increments or renews a key atomically.
#[cfg_attr(test, utoipa::path(post, path = "/v1/kv/{key}", operation_id = "updateKey", tag = "data",
    params(openapi::KeyPath, openapi::Update, openapi::TimeToLive, openapi::Data, openapi::WriteConditions, openapi::Retries, openapi::Sequence),
    responses(
    (status = 200, description = "Durable; the number after the increment", body = String, content_type = "text/plain",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = 201, description = "Durable; the number that the increment created", body = String, content_type = "text/plain",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = 204, description = "Durable; the value was renewed",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = "default", response = openapi::ProblemAnswer))))]
pub(super) async fn post<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let key = kv::key_from_path(parts)?;
    let query = DataQuery::parse(parts.uri.query(), query::POST)?;
    let effect = parse_update_effect(&query)?;
    let headers = conditional::parse_update_headers(parts, &query)?;
    // Reading with a limit of 0 bytes checks that the body is empty.
    body::read(body, 0).await.map_err(|refused| match refused.kind() {
        TOO_LARGE => {
            ApiError::new(INVALID_BODY, "an update has no body").with_hint("give the amount as by=N in the query")
        }
        _ => refused,
    })?;

    let now = clock::monotonic_now();
    let admitted = api.shared.start_operation(ticket, RequestCost::Write, now, query.admission_deadline(now)).await;
    // The refusal of a possible retry reports an unknown outcome, because an earlier attempt may have taken effect.
    let may_be_retry = || idempotency_key::is_in(&parts.headers);
    admitted.map_err(|refused| conditional::adjust_overload_outcome(may_be_retry(), refused))?;

    let write = kv::prepare_update(api, headers, effect, query.ttl)?;
    kv::execute_update(api, parts, key, write, kv::operation_options(&query, now)).await
}

fn parse_update_effect(query: &DataQuery) -> Result<UpdateEffect, ApiError> {
    let detail = match (query.op, query.by, query.ttl) {
        (Some(PostOperation::Increment), by, _) => return Ok(UpdateEffect::Increment(by.unwrap_or(1))),
        (Some(PostOperation::Renew), None, Some(_)) => return Ok(UpdateEffect::Renew),
        (Some(PostOperation::Renew), Some(_), _) => "by is only for op=increment",
        (Some(PostOperation::Renew), None, None) => "op=renew needs the new time to live, such as ttl=30s",
        (None, ..) => "a POST to a key needs op=increment or op=renew; to store a value, use PUT",
    };
    Err(ApiError::new(INVALID_QUERY, detail))
}
