//! The `http` state backend of Terraform and OpenTofu, at `/v1/terraform/NAME`.
//!
//! A state and its lock are one value (`stored`) under the key `terraform/NAME`. Every change reads that value, applies
//! `rules`, and writes the result on the condition that the value is unchanged. A write can therefore never succeed
//! after its lock was lost. `upload` receives states, and `history` saves the one from before each run.

mod history;
mod misconfiguration;
mod rules;
mod stored;
mod upload;
mod values;

use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use kvnode_api::terraform::{HEADER_BYTES, KEY_PREFIX, Lock, MAX_STATE_BYTES, split_version_key};
use protocol::key::Key;

use self::history::StateHistory;
use self::rules::{TerraformChange, TerraformDecision};
use self::stored::{CODEC_BYTES, MAX_INFO_BYTES, StoredState};
use self::values::{default_deadline, load, working_memory, write_if};
use super::action::{STATE_PREFIX, StateAction};
#[cfg(test)]
use super::openapi;
use super::state::Api;
use super::{audit, kv};
use crate::admission::{AdmissionTicket, RequestCost};
use crate::api::body::{self, RequestBody};
use crate::api::key_text;
use crate::api::problem::{
    ApiError, DEADLINE, INVALID_BODY, INVALID_HEADER, INVALID_KEY, INVALID_QUERY, KEY_ABSENT, TOO_LARGE,
};
use crate::api::response::{HttpResponse, json, with_content_type};
use crate::api::session::ConnectionSession;
use crate::api::types::Outcome;
use crate::node::operation::CasCondition;
use crate::node::service::NodeService;
use crate::runtime::clock;

/// Longest lock id in bytes. Terraform's are UUIDs.
const MAX_ID_BYTES: usize = 128;
/// The maximum number of attempts for one change. Each conflict means that another client's change succeeded.
const MAX_ATTEMPTS: usize = 16;
/// How many of those attempts may fail for lack of replicas. Terraform itself retries only twice.
const MAX_FAILED_ATTEMPTS: usize = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Handles any request for a state.
pub(super) async fn respond<S: NodeService>(
    api: &Api<S>,
    action: StateAction,
    parts: &Parts,
    body: RequestBody<'_>,
    mut ticket: AdmissionTicket,
    session: &ConnectionSession,
) -> Result<HttpResponse, ApiError> {
    let key = state_key_from_path(parts)?;
    let lock_id = lock_id_of(parts, action)?;
    if action == StateAction::Delete {
        audit::describe_key(parts, key.as_bytes());
    }

    if action != StateAction::Read && split_version_key(key.as_bytes()).is_some() {
        let refused = ApiError::new(INVALID_KEY, "the name is that of a saved version, which is read-only");
        return Err(refused.with_hint("use a name that does not end in #version- and ten digits"));
    }
    refuse_unsupported_headers(parts, action)?;

    api.shared.reserve(&mut ticket, working_memory(api), default_deadline()).await?;
    let response = match action {
        StateAction::Read => read(api, key, &mut ticket).await,
        StateAction::Write => write(api, key, lock_id, parts, body, &mut ticket).await,
        StateAction::Delete => {
            // With `unlock_method = "DELETE"`, the request has lock info, and must not remove the state. That of
            // `force-unlock` is empty, but Terraform still sends its checksum, which a real deletion lacks.
            let has_lock_info = parse_lock(&body::read(body, MAX_INFO_BYTES).await?).is_ok();
            if has_lock_info || parts.headers.contains_key("content-md5") {
                return Err(misconfiguration::lock_method_error());
            }
            delete(api, key, lock_id, &mut ticket).await
        }
        StateAction::Lock => {
            let lock = parse_lock(&body::read(body, MAX_INFO_BYTES).await?)?;
            apply(api, key, TerraformChange::Lock(lock), &mut ticket).await
        }
        StateAction::Unlock => {
            let info = body::read(body, MAX_INFO_BYTES).await?;
            let change = parse_and_audit_unlock(&info, parts, &key)?;
            apply(api, key, change, &mut ticket).await
        }
    }?;

    // Only a read is refused if the connection has no room for its response. Any other action has already taken effect.
    if action == StateAction::Read {
        session.outbox.room_for(&response).map_err(|_| api.shared.unread_responses_error())?;
    }
    Ok(session.outbox.track_reserved(response, ticket))
}

/// Read a Terraform state.
///
/// These routes also accept Basic authentication with the token as password. The path has two more methods, which
/// OpenAPI cannot describe: LOCK and UNLOCK, with Terraform's lock info as body. They return 200, or 423 with the lock
/// info of the holder.
#[cfg_attr(test, utoipa::path(get, path = "/v1/terraform/{name}", operation_id = "getState", tag = "terraform",
    params(("name" = String, Path, description = "Name of the state; its key is `terraform/NAME`")), responses(
    (status = 200, description = "The state as it was written", content_type = "application/json"),
    (status = 404, response = openapi::ProblemAnswer), (status = 409, response = openapi::ProblemAnswer),
    (status = "default", response = openapi::ProblemAnswer))))]
async fn read<S: NodeService>(api: &Api<S>, key: Key, ticket: &mut AdmissionTicket) -> Result<HttpResponse, ApiError> {
    api.shared.start_operation(ticket, RequestCost::Bulk, clock::monotonic_now(), default_deadline()).await?;
    let absent = || ApiError::new(KEY_ABSENT, "no state has been written under this name");
    let (_, value) = load(api, &key).await?.ok_or_else(absent)?;
    // The value may hold only a lock.
    if StoredState::parse(&value)?.compressed.is_none() {
        return Err(absent());
    }

    let length = stored::state_length(&value)?;
    api.shared.reserve(ticket, value.len() + CODEC_BYTES + length, default_deadline()).await?;
    let mut response = with_content_type(StatusCode::OK, "application/json", stored::decompress(&value, length).await?);
    response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// Write a Terraform state that is unlocked, or as the holder of its lock.
///
/// PUT and PATCH do the same.
#[cfg_attr(test, utoipa::path(post, path = "/v1/terraform/{name}", operation_id = "putState", tag = "terraform",
    params(("name" = String, Path, description = "Name of the state"),
           ("ID" = Option<String>, Query, description = "Id of the lock, if the state is locked")),
    request_body(content = inline(openapi::RawState), content_type = "application/octet-stream",
        description = "The state: at most 16 MiB, and just under 1 MiB after compression. `Content-MD5` is verified"),
    responses((status = 200, description = "Durable"), (status = 409, response = openapi::ProblemAnswer),
    (status = "default", response = openapi::ProblemAnswer))))]
async fn write<S: NodeService>(
    api: &Api<S>,
    key: Key,
    lock_id: Option<String>,
    parts: &Parts,
    body: RequestBody<'_>,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    let max_compressed_bytes = api.shared.limits.max_value_bytes.saturating_sub(HEADER_BYTES);
    // The token is charged for the body's size. An oversized body counts as 0, because it is refused unread below.
    ticket.add_work(body::expected_length(body, MAX_STATE_BYTES).unwrap_or(0));
    let written = async {
        let state = upload::receive(body, &parts.headers, max_compressed_bytes).await?;
        if lock_id.is_none() {
            misconfiguration::refuse_lock_as_state(&state.beginning)?;
        }
        apply(api, key, TerraformChange::Write { id: lock_id, state }, ticket).await
    };
    // Terraform shows its user only the status code, so the reason is logged for the operator.
    written.await.inspect_err(|refused| {
        if matches!(refused.kind().status, StatusCode::CONFLICT | StatusCode::PAYLOAD_TOO_LARGE) {
            tracing::warn!(reason = refused.detail(), "refused to write a Terraform state");
        }
    })
}

/// Delete a Terraform state that is unlocked, or as the holder of its lock.
#[cfg_attr(test, utoipa::path(delete, path = "/v1/terraform/{name}", operation_id = "deleteState", tag = "terraform",
    params(("name" = String, Path, description = "Name of the state"),
           ("ID" = Option<String>, Query, description = "Id of the lock, if the state is locked")),
    responses((status = 200, description = "Durable"), (status = 409, response = openapi::ProblemAnswer),
    (status = "default", response = openapi::ProblemAnswer))))]
async fn delete<S: NodeService>(
    api: &Api<S>,
    key: Key,
    id: Option<String>,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    apply(api, key, TerraformChange::Delete { id }, ticket).await
}

/// Applies a change, and starts again from the read after a conflict or a failure.
async fn apply<S: NodeService>(
    api: &Api<S>,
    key: Key,
    mut change: TerraformChange,
    ticket: &mut AdmissionTicket,
) -> Result<HttpResponse, ApiError> {
    api.shared.start_operation(ticket, RequestCost::Bulk, clock::monotonic_now(), default_deadline()).await?;

    let mut failures = 0;
    let mut unknown_outcome = None;
    for _ in 0..MAX_ATTEMPTS {
        let refused = match try_apply(api, &key, &mut change, ticket).await {
            Ok(Some(response)) => return Ok(response),
            // Another client changed the state in between, which does not count as a failure.
            Ok(None) => continue,
            Err(refused) => refused,
        };

        failures += 1;
        let is_transient =
            matches!(refused.kind().status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT);
        let may_retry = is_transient && failures < MAX_FAILED_ATTEMPTS;
        if !may_retry {
            // An earlier attempt that may have been applied is reported instead, because this refusal does not undo it.
            return Err(unknown_outcome.unwrap_or(refused));
        }

        if unknown_outcome.is_none() && refused.outcome() == Outcome::Unknown {
            unknown_outcome = Some(refused);
        }
        clock::sleep(RETRY_DELAY).await;
    }

    Err(unknown_outcome.unwrap_or_else(|| ApiError::new(DEADLINE, "other clients kept changing the state or its lock")))
}

/// Reads the state, decides on the change, saves the old state if needed, and writes the new one. Returns `None` if
/// another client changed the value in between, so that the caller must start again.
async fn try_apply<S: NodeService>(
    api: &Api<S>,
    key: &Key,
    change: &mut TerraformChange,
    ticket: &mut AdmissionTicket,
) -> Result<Option<HttpResponse>, ApiError> {
    // A large write takes part of the ticket's reserved memory with it. The reservation is therefore topped up here,
    // after any earlier attempt, and again after the old state is saved.
    api.shared.reserve(ticket, working_memory(api), default_deadline()).await?;
    let (old_stamp, old_state) = match load(api, key).await? {
        Some((stamp, value)) => (Some(stamp), StoredState::parse(&value)?),
        None => (None, StoredState::default()),
    };

    if matches!(change, TerraformChange::Lock(_)) && old_state.compressed.is_none() {
        misconfiguration::refuse_separate_lock_address(key.as_bytes())?;
    }

    let success = || Some(with_content_type(StatusCode::OK, "text/plain", Bytes::new()));
    let mut new_state = match decide_and_pin_unlock(&old_state, change)? {
        TerraformDecision::Done => return Ok(success()),
        TerraformDecision::Held(lock) => return Ok(Some(json(StatusCode::LOCKED, &lock.info))),
        TerraformDecision::Remove => None,
        TerraformDecision::Store(new_state) => Some(new_state),
    };

    // The old state is saved before it is replaced. There are two exceptions: `open` returns `None` if the name is too
    // long to have versions, and without `old_stamp` the key did not exist, so there is nothing to save.
    let must_save = rules::needs_version(&old_state, new_state.as_ref());
    let mut history = if must_save { StateHistory::open(api, key, &old_state.header).await } else { None };
    if let Some(history) = &mut history
        && let Some(old_stamp) = old_stamp
    {
        let Some(number) = history.save(api, old_stamp, old_state, ticket).await? else { return Ok(None) };
        if let Some(new_state) = &mut new_state {
            new_state.header.runs.newest_version = Some(number);
            new_state.header.runs.has_saved_version = true;
        }
        api.shared.reserve(ticket, working_memory(api), default_deadline()).await?;
    }

    let if_unchanged = old_stamp.map_or(CasCondition::Absent, |stamp| CasCondition::OneOf(vec![stamp]));
    let is_written = write_if(api, key, if_unchanged, new_state, api.shared.limits.max_value_bytes, ticket).await?;
    if !is_written {
        return Ok(None);
    }

    if let Some(history) = history {
        history.prune(api).await;
    }
    Ok(success())
}

/// Decides what `change` does to the state. It also turns a force-unlock into an unlock of the current lock, so that a
/// retry cannot release a lock that another client has acquired since.
fn decide_and_pin_unlock(state: &StoredState, change: &mut TerraformChange) -> Result<TerraformDecision, ApiError> {
    let decision = rules::decide(state.clone(), change)?;
    if matches!(change, TerraformChange::ForceUnlock)
        && let Some(lock) = &state.header.lock
    {
        *change = TerraformChange::Unlock(lock.id.clone());
    }
    Ok(decision)
}

/// The key of the state that a path names.
pub(super) fn state_key_from_path(parts: &Parts) -> Result<Key, ApiError> {
    match parts.uri.path().strip_prefix(STATE_PREFIX).unwrap_or_default() {
        "" => Err(ApiError::new(INVALID_KEY, "the path has no state name").with_hint("use /v1/terraform/NAME")),
        name => kv::parse_key(&format!("{KEY_PREFIX}{name}")),
    }
}

/// Parses `ID`, the only query parameter, which writes and deletes accept.
fn lock_id_of(parts: &Parts, action: StateAction) -> Result<Option<String>, ApiError> {
    let Some(query) = parts.uri.query().filter(|query| !query.is_empty()) else { return Ok(None) };
    let invalid = || ApiError::new(INVALID_QUERY, "the only parameter is ID, the lock id of a POST or DELETE");
    if !matches!(action, StateAction::Write | StateAction::Delete) || query.contains('&') {
        return Err(invalid());
    }

    let encoded = query.strip_prefix("ID=").ok_or_else(invalid)?;
    let id = key_text::decode(encoded.as_bytes()).map_err(|_| invalid())?;
    String::from_utf8(id.into_owned()).map(Some).map_err(|_| invalid())
}

/// Parses the body of an unlock, and marks a forced one for the audit log. The lock's holder repeats its whole lock
/// info, including `Who`. A force-unlock sends nothing (Terraform) or only the id (OpenTofu).
fn parse_and_audit_unlock(body: &[u8], parts: &Parts, key: &Key) -> Result<TerraformChange, ApiError> {
    let lock = if body.is_empty() { None } else { Some(parse_lock(body)?) };
    let who = lock.as_ref().and_then(|lock| lock.info["Who"].as_str());
    let is_forced = who.is_none_or(str::is_empty);
    if is_forced {
        audit::mark_forced_unlock(parts, key.as_bytes());
    }
    Ok(lock.map_or(TerraformChange::ForceUnlock, |lock| TerraformChange::Unlock(lock.id)))
}

fn parse_lock(body: &[u8]) -> Result<Lock, ApiError> {
    let info: serde_json::Value = body::parse_json(body)?;
    let is_valid = |id: &&str| (1..=MAX_ID_BYTES).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
    let Some(id) = info["ID"].as_str().filter(is_valid).map(str::to_owned) else {
        let detail = format!("the lock info needs an ID of 1 to {MAX_ID_BYTES} visible ASCII characters");
        return Err(ApiError::new(INVALID_BODY, detail));
    };
    // Check the size again, because JSON numbers can grow when they are serialized.
    if info.to_string().len() > MAX_INFO_BYTES {
        return Err(ApiError::new(TOO_LARGE, format!("the lock info may have at most {MAX_INFO_BYTES} bytes")));
    }
    Ok(Lock { id, info, serial: None })
}

/// Rejects headers that would change the meaning of a write, and so must not be ignored.
fn refuse_unsupported_headers(parts: &Parts, action: StateAction) -> Result<(), ApiError> {
    let names = ["content-encoding", "content-range", "if-match", "if-none-match", "if-unmodified-since"];
    match names.into_iter().find(|name| action != StateAction::Read && parts.headers.contains_key(*name)) {
        Some(name) => Err(ApiError::new(INVALID_HEADER, format!("{name} is not supported for a Terraform state"))),
        None => Ok(()),
    }
}
