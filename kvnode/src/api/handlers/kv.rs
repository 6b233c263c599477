//! Requests on one key: GET, HEAD, PUT, DELETE and `?explain=true`.
//!
//! This is the API's hot path, so it parses by hand, copies a value only once and builds few headers. Write conditions
//! are parsed in `conditional`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use kvnode_api::headers::{KV_PRIORITY, KV_VERSION};
use kvnode_api::version;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Value;
use protocol::stamp::Stamp;

use super::action::KEY_PREFIX;
#[cfg(test)]
use super::openapi;
use super::outcome::{self, AppliedWrite, format_etag, record_failure};
use super::query::{self, DataQuery};
use super::state::Api;
use super::{conditional, idempotency_key, issue_time, media};
use crate::admission::{AdmissionTicket, RequestCost};
use crate::api::body::RequestBody;
use crate::api::limits::{MAX_LEASE_BYTES, MAX_SMALL_VALUE_BYTES};
use crate::api::problem::{ApiError, INVALID_KEY, KEY_ABSENT, TOO_LARGE};
use crate::api::response::{HttpResponse, header_value, json};
use crate::api::tokens::Role;
use crate::api::types::{ExplainDocument, ExplainReplica, times};
use crate::api::{KV_ACKS, KV_CONSISTENCY, KV_EPOCH, KV_EXPIRES, body, key_text};
use crate::metrics::Operation;
use crate::node::operation::{
    KeyExplanation, OperationOptions, PutValue, ReadResult, UpdateEffect, UpdateId, UpdateReceipt, UpdateStatus,
    UpdateWrite, WriteReceipt,
};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// The Content-Type of a value that was stored without one.
const OCTET_STREAM: HeaderValue = HeaderValue::from_static("application/octet-stream");

/// Private caches must revalidate a value on every use. Shared caches must not store it, since they do not know who may
/// read it.
const ALWAYS_REVALIDATE: HeaderValue = HeaderValue::from_static("private, no-cache");

/// Values share an origin with the dashboard, which holds a token, so a browser must not run scripts in them.
const SANDBOX: HeaderValue = HeaderValue::from_static("sandbox; default-src 'none'");
const NO_SNIFFING: HeaderValue = HeaderValue::from_static("nosniff");
/// The number of headers in a typical read response, so that their map is allocated once.
const GET_HEADER_COUNT: usize = 12;

/// GET and HEAD of a key.
#[cfg_attr(test, utoipa::path(get, path = "/v1/kv/{key}", operation_id = "getKey", tag = "data", params(openapi::KeyPath, openapi::Data, openapi::Explain, openapi::Conditions), responses(
    (status = 200, description = "The value with its stored content type and encoding; with explain=true, an explanation",
     content((inline(openapi::RawValue) = "application/octet-stream"), (ExplainDocument = "application/json"),
             (inline(openapi::RawValue) = "*/*")),
     headers(("etag" = String, description = "Version of the value, quoted; not with explain=true"),
             ("kv-expires" = String, description = "Expiry time, RFC 3339 in UTC; only if the value has one"),
             ("kv-epoch" = u64, description = "Ring epoch; not with explain=true"),
             ("cache-control" = String, description = "Caching policy"),
             ("content-security-policy" = String, description = "A sandbox without scripts; not with explain=true"),
             ("x-content-type-options" = String, description = "`nosniff`; not with explain=true"),
             ("content-encoding" = String, description = "Only if it was stored with one"),
             ("kv-consistency" = String, description = "`one` if the read used consistency=one"))),
    (status = 304, description = "The value is the one that If-None-Match names",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("cache-control" = String, description = "Caching policy"))),
    (status = "default", response = openapi::ProblemAnswer))))]
pub(super) async fn get<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    started: Instant,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let key = key_from_path(parts)?;
    let query = DataQuery::parse(parts.uri.query(), query::GET)?;

    let admission_deadline = query.admission_deadline(started);
    api.shared.reserve(ticket, api.shared.limits.max_value_bytes, admission_deadline).await?;
    api.shared.start_operation(ticket, RequestCost::Read, started, admission_deadline).await?;

    let options = operation_options(&query, started);
    if query.explain {
        return Box::pin(explain(api, parts, key, options)).await;
    }
    let got = api.node.get(key, options).await.map_err(|failed| record_failure(api, Operation::Get, &failed))?;
    // The token is charged for the value that was read, even if the response leaves it out (HEAD, 304).
    let value_bytes = got.value.as_ref().map_or(0, |(_, value)| value.bytes.len());
    ticket.note_response(value_bytes);

    // Otherwise the header would exempt large reads from pacing.
    if value_bytes > MAX_LEASE_BYTES && asks_for_lease_priority(parts) {
        let detail = format!("a value of over {MAX_LEASE_BYTES} bytes cannot be read with the priority of a lease");
        return Err(ApiError::new(TOO_LARGE, detail).with_hint("omit Kv-Priority"));
    }
    read_response(got, query.consistency, &parts.headers)
}

pub(super) fn asks_for_lease_priority(parts: &Parts) -> bool {
    parts.headers.get(KV_PRIORITY).is_some_and(|value| value == "lease")
}

/// Builds the response to a read: the value, 304 if the client has it, or an error if it is absent or fails `If-Match`.
fn read_response(got: ReadResult, consistency: Consistency, headers: &HeaderMap) -> Result<HttpResponse, ApiError> {
    let Some((stamp, value)) = got.value else {
        return Err(
            ApiError::new(KEY_ABSENT, "it was never written, was deleted or has expired").with_epoch(got.epoch.0)
        );
    };

    let etag = format_etag(stamp);
    // RFC 9110 section 13.2.2 requires evaluating `If-Match` before `If-None-Match`.
    check_if_match(headers, &etag).map_err(|refused| refused.with_epoch(got.epoch.0))?;

    let unchanged =
        headers.get_all(header::IF_NONE_MATCH).iter().any(|etags| matches_etag(etags, &etag, EtagComparison::Weak));
    let expiry = value.expires_at.and_then(times::moment);
    let mut response = Response::new(Full::new(if unchanged { Bytes::new() } else { value.bytes }));
    response.headers_mut().reserve(GET_HEADER_COUNT);
    if let Some(expiry) = expiry {
        response.headers_mut().insert(KV_EXPIRES, header_value(expiry));
    }

    if unchanged {
        *response.status_mut() = StatusCode::NOT_MODIFIED;
    } else {
        add_content_headers(response.headers_mut(), value.content_type.as_deref());
    }

    response.headers_mut().insert(header::CACHE_CONTROL, ALWAYS_REVALIDATE);
    add_version_headers(&mut response, etag, got.epoch.0, consistency);
    Ok(response)
}

/// Adds the content type and encoding that were stored with a value, and keeps browsers from running the value.
fn add_content_headers(headers: &mut HeaderMap, stored_media_type: Option<&str>) {
    let (content_type, coding) = stored_media_type.map_or(("", None), media::split);
    // Content types are validated on write, but a node of another release may have been less strict.
    let valid_type = HeaderValue::from_str(content_type).ok().filter(|value| !value.is_empty());
    headers.insert(header::CONTENT_TYPE, valid_type.unwrap_or(OCTET_STREAM));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, NO_SNIFFING);
    headers.insert(header::CONTENT_SECURITY_POLICY, SANDBOX);
    if let Some(coding) = coding.and_then(|text| HeaderValue::from_str(text).ok()) {
        headers.insert(header::CONTENT_ENCODING, coding);
    }
}

/// How a PUT writes, as its query and headers decide.
enum PutKind {
    /// A write to the replicas, without a vote.
    Plain,
    /// A write with a condition or an idempotency key, on which the replicas vote.
    Conditional(conditional::ParsedCondition),
    /// An update that replaces the value and keeps its expiry time.
    KeepTtl(conditional::UpdateHeaders),
}

impl PutKind {
    fn parse(parts: &Parts, query: &DataQuery) -> Result<Self, ApiError> {
        if query.keep_ttl {
            return conditional::parse_update_headers(parts, query).map(Self::KeepTtl);
        }
        Ok(conditional::parse_write_headers(parts, query)?.map_or(Self::Plain, Self::Conditional))
    }
}

/// PUT of a key.
#[cfg_attr(test, utoipa::path(put, path = "/v1/kv/{key}", operation_id = "putKey", tag = "data", params(openapi::KeyPath, openapi::Data, openapi::TimeToLive, openapi::KeepTtl, openapi::WriteConditions, openapi::Retries, openapi::WriteSession, openapi::Sequence),
    request_body(content = inline(openapi::RawValue), content_type = "application/octet-stream",
        description = "The value, at most 1 MiB. Any Content-Type is accepted and stored, as is Content-Encoding"),
    responses(
    (status = 201, description = "Durable; the put found no earlier value. Racing plain puts can all get this status, so to create a key only once, send `If-None-Match: *`",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = 204, description = "Durable; a value was replaced",
     headers(("etag" = String, description = "Version of the value, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = "default", response = openapi::ProblemAnswer))))]
pub(super) async fn put<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
    started: Instant,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let key = key_from_path(parts)?;
    let query = DataQuery::parse(parts.uri.query(), query::PUT)?;
    let kind = PutKind::parse(parts, &query)?;
    let content_type = media::from_headers(&parts.headers)?;

    // With an idempotency key, an earlier attempt may have taken effect, so a refusal must not claim "not applied".
    let mark_unknown_if_retry =
        |refused| conditional::adjust_overload_outcome(idempotency_key::is_in(&parts.headers), refused);
    let max_bytes = api.shared.limits.max_value_bytes;
    let expected_bytes = body::expected_length(body, max_bytes)?;
    api.shared
        .reserve(ticket, expected_bytes, query.admission_deadline(started))
        .await
        .map_err(mark_unknown_if_retry)?;
    let bytes = body::attach_reservation(body::read(body, max_bytes).await?, ticket, &api.shared.bodies);

    // The timeout starts after the last byte of the body, so that a slow upload does not use up the replicas' time.
    let now = clock::monotonic_now();
    let cost = if bytes.len() > MAX_SMALL_VALUE_BYTES { RequestCost::Bulk } else { RequestCost::Write };
    ticket.add_upload(bytes.len());
    api.shared
        .start_operation(ticket, cost, now, query.admission_deadline(now))
        .await
        .map_err(mark_unknown_if_retry)?;

    let options = operation_options(&query, now);
    let value = PutValue { bytes, content_type, ttl: query.ttl };
    let applied = match kind {
        PutKind::Plain => put_plain(api, key, value, options).await?,
        PutKind::Conditional(condition) => {
            Box::pin(conditional::write(api, key, condition, Some(value), options)).await?
        }
        PutKind::KeepTtl(headers) => {
            let PutValue { bytes, content_type, ttl } = value;
            let effect = UpdateEffect::Replace(Value { bytes, content_type, expires_at: None });
            let write = prepare_update(api, headers, effect, ttl)?;
            return Box::pin(execute_update(api, parts, key, write, options)).await;
        }
    };
    let status = if applied.receipt.replaced { StatusCode::NO_CONTENT } else { StatusCode::CREATED };
    Ok(write_response(applied, status, query.consistency))
}

/// Writes a value unconditionally, without consensus. With a TTL, the node also returns the expiry time that it chose.
async fn put_plain<S: NodeService>(
    api: &Api<S>,
    key: Key,
    value: PutValue,
    options: OperationOptions,
) -> Result<AppliedWrite, ApiError> {
    let written = if value.ttl.is_some() {
        Box::pin(api.node.put_until(key, value, options)).await
    } else {
        api.node.put(key, value, options).await.map(|receipt| (receipt, None))
    };
    let (receipt, expires_at) = written.map_err(|failed| record_failure(api, Operation::Put, &failed))?;
    Ok(AppliedWrite::new(receipt, expires_at))
}

/// Builds an update, with the id by which replicas recognize its retries if the client sent an idempotency key. It
/// checks the time of the first attempt (`issued`) against the clock, so call it after all waits for admission.
pub(super) fn prepare_update<S: NodeService>(
    api: &Api<S>,
    headers: conditional::UpdateHeaders,
    effect: UpdateEffect,
    ttl: Option<Duration>,
) -> Result<UpdateWrite, ApiError> {
    let conditional::UpdateHeaders { condition, name: mut update_id, mut issued, standard_key } = headers;
    let (kind_tag, value): (u128, &[u8]) = match &effect {
        UpdateEffect::Increment(_) => (1, &[]),
        UpdateEffect::Replace(value) => (2, &value.bytes),
        UpdateEffect::Renew => (3, &[]),
        UpdateEffect::Write(_) => unreachable!("invariant: `keyed_write` names its own updates"),
    };

    // The id from a standard `Idempotency-Key` header also covers the value, and has no sequence number.
    if let Some(standard_key) = standard_key {
        let operation_id = standard_key.with_part(value).id;
        update_id = Some(UpdateId { slot: operation_id.0, sequence: 0 });
        issued = standard_key.issued;
    }
    // `slot` is the hash of the idempotency key. The kind is mixed into it, so that reusing that key for another kind
    // of update does not return the earlier result.
    let update_id = update_id.map(|id| UpdateId { slot: id.slot ^ kind_tag, ..id });

    let issued = issue_time::check(&api.node, &api.shared.time, issued)?;
    Ok(UpdateWrite { name: update_id, issued, condition, effect, ttl })
}

/// Executes an update and builds its response.
pub(super) async fn execute_update<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    key: Key,
    write: UpdateWrite,
    options: OperationOptions,
) -> Result<HttpResponse, ApiError> {
    let is_increment = matches!(write.effect, UpdateEffect::Increment(_));
    let updated = api.node.update(key, write, options).await;
    let UpdateReceipt { verdict, wrote: receipt } =
        updated.map_err(|failed| record_failure(api, Operation::Put, &failed))?;

    let if_match = parts.headers.get(header::IF_MATCH).and_then(|etags| etags.to_str().ok());
    let etag =
        outcome::update_etag_or_error(verdict, if_match).map_err(|refused| refused.with_epoch(receipt.epoch.0))?;

    let status = match verdict.ending {
        UpdateStatus::Created => StatusCode::CREATED,
        _ if is_increment => StatusCode::OK,
        _ => StatusCode::NO_CONTENT,
    };
    let applied = AppliedWrite { receipt, etag, expires_at: verdict.expires_at };
    let mut response = write_response(applied, status, options.consistency);
    if is_increment {
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        *response.body_mut() = Full::new(verdict.number.to_string().into());
    }
    Ok(response)
}

/// DELETE of a key.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/kv/{key}", operation_id = "deleteKey", tag = "data", params(openapi::KeyPath, openapi::Data, openapi::WriteConditions, openapi::Retries, openapi::WriteSession), responses(
    (status = 204, description = "Durable; the key has no value, whether or not it had one",
     headers(("etag" = String, description = "Version of the deletion, quoted"), ("kv-epoch" = u64, description = "Ring epoch"),
             ("kv-acks" = String, description = "Durability receipt: `replicas=3/3; zones=3`"))),
    (status = "default", response = openapi::ProblemAnswer))))]
pub(super) async fn delete<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    started: Instant,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let key = key_from_path(parts)?;
    let query = DataQuery::parse(parts.uri.query(), query::DELETE)?;
    let condition = conditional::parse_write_headers(parts, &query)?;

    // With an idempotency key, an earlier attempt may have taken effect, so a refusal must not claim "not applied".
    let mark_unknown_if_retry =
        |refused| conditional::adjust_overload_outcome(idempotency_key::is_in(&parts.headers), refused);
    api.shared
        .start_operation(ticket, RequestCost::Write, started, query.admission_deadline(started))
        .await
        .map_err(mark_unknown_if_retry)?;
    let options = operation_options(&query, started);

    let applied = match condition {
        None => {
            let deleted = api.node.delete(key, options).await;
            let receipt = deleted.map_err(|failed| record_failure(api, Operation::Delete, &failed))?;
            AppliedWrite::new(receipt, None)
        }
        Some(condition) => Box::pin(conditional::write(api, key, condition, None, options)).await?,
    };
    Ok(write_response(applied, StatusCode::NO_CONTENT, query.consistency))
}

fn write_response(applied: AppliedWrite, status: StatusCode, consistency: Consistency) -> HttpResponse {
    let AppliedWrite { receipt, etag, expires_at } = applied;
    let mut response = Response::new(Full::default());
    *response.status_mut() = status;
    response.headers_mut().insert(KV_ACKS, header_value(format_acks(&receipt)));
    if let Some(expiry) = expires_at.and_then(times::moment) {
        response.headers_mut().insert(KV_EXPIRES, header_value(expiry));
    }
    add_version_headers(&mut response, etag, receipt.epoch.0, consistency);
    response
}

/// Adds the ETag, its sortable form `Kv-Version`, and the ring epoch. `Kv-Consistency` is added only as a warning that
/// the response has weaker guarantees than a quorum gives.
fn add_version_headers(response: &mut HttpResponse, etag: String, epoch: u64, consistency: Consistency) {
    let headers = response.headers_mut();
    if let Some(version) = version::of_etag(&etag) {
        headers.insert(KV_VERSION, header_value(version));
    }
    headers.insert(header::ETAG, header_value(etag));
    headers.insert(KV_EPOCH, HeaderValue::from(epoch));
    if consistency == Consistency::One {
        headers.insert(KV_CONSISTENCY, HeaderValue::from_static("one"));
    }
}

async fn explain<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    key: Key,
    options: OperationOptions,
) -> Result<HttpResponse, ApiError> {
    api.shared.access.require(Role::Admin, &parts.headers)?;
    let text = key_text::encode(key.as_bytes());
    let explained =
        api.node.explain(key, options).await.map_err(|failed| record_failure(api, Operation::Get, &failed))?;
    Ok(json(StatusCode::OK, &explain_document(text, explained)))
}

fn explain_document(key: String, explained: KeyExplanation) -> ExplainDocument {
    let replicas = explained.replicas.into_iter().map(|replica| ExplainReplica {
        node: replica.name.to_string(),
        zone: replica.zone.to_string(),
        answered: replica.latency.is_some(),
        // The zero stamp means that the key was never written on this replica.
        etag: replica.stamp.filter(|stamp| *stamp != Stamp::ZERO).map(format_etag),
        tombstone: replica.tombstone,
        expired: replica.expired,
        latency_micros: replica.latency.map(|latency| u64::try_from(latency.as_micros()).unwrap_or(u64::MAX)),
        hints: replica.hints,
    });
    ExplainDocument { key, partition: explained.partition.0, epoch: explained.epoch.0, replicas: replicas.collect() }
}

/// Parses the key in the path: everything after `/v1/kv/`, including slashes.
pub(super) fn key_from_path(parts: &Parts) -> Result<Key, ApiError> {
    let text = parts.uri.path().strip_prefix(KEY_PREFIX).unwrap_or_default();
    parse_key(text)
}

/// Parses a percent-encoded key.
pub(super) fn parse_key(text: &str) -> Result<Key, ApiError> {
    let decoded = key_text::decode(text.as_bytes()).map_err(|error| ApiError::new(INVALID_KEY, error.to_string()))?;
    // Check the length before copying, because a path may be far longer than a key.
    if decoded.is_empty() || decoded.len() > Key::MAX_BYTES {
        let error = protocol::key::KeyError { length: decoded.len() };
        return Err(ApiError::new(INVALID_KEY, error.to_string()));
    }
    Key::parse(decoded.into_owned()).map_err(|error| ApiError::new(INVALID_KEY, error.to_string()))
}

pub(super) fn operation_options(query: &DataQuery, started: Instant) -> OperationOptions {
    OperationOptions { consistency: query.consistency, deadline: started + query.timeout }
}

/// Formats the durability receipt, as in `replicas=3/3; zones=3`.
pub(super) fn format_acks(receipt: &WriteReceipt) -> String {
    format!("replicas={}/{}; zones={}", receipt.acked.len(), receipt.replicas_total, receipt.zones_acked)
}

/// How ETags are compared (RFC 9110 section 8.8.3.2).
#[derive(Clone, Copy, PartialEq, Eq)]
enum EtagComparison {
    /// Used for `If-Match`: a weak ETag never matches.
    Strong,
    /// Used for `If-None-Match`: a `W/` prefix is ignored.
    Weak,
}

/// Fails if a read has an `If-Match` header that does not match `etag`.
fn check_if_match(headers: &HeaderMap, etag: &str) -> Result<(), ApiError> {
    if !headers.contains_key(header::IF_MATCH) {
        return Ok(());
    }
    let lists = headers.get_all(header::IF_MATCH);
    if lists.iter().any(|etags| matches_etag(etags, etag, EtagComparison::Strong)) {
        return Ok(());
    }

    let has_weak = lists.iter().any(|etags| etags.to_str().is_ok_and(outcome::has_weak_etag));
    Err(outcome::if_match_error("the key's ETag is not among those in if-match", has_weak))
}

/// Whether a header's list of ETags matches `etag`.
fn matches_etag(header: &HeaderValue, etag: &str, comparison: EtagComparison) -> bool {
    let Ok(text) = header.to_str() else {
        return false;
    };
    let comparable = |candidate| match comparison {
        EtagComparison::Strong => candidate,
        EtagComparison::Weak => str::strip_prefix(candidate, "W/").unwrap_or(candidate),
    };
    text.split(',').map(str::trim).any(|candidate| candidate == "*" || comparable(candidate) == etag)
}
