//! Ring administration: adding, draining and removing nodes (`POST /v1/admin/ring`), forced recovery and ring history.
//!
//! This file only translates requests and responses. `protocol::ring::rebalance` decides what moves and whether it may.

use http::StatusCode;
use http::request::Parts;
use protocol::id::{EpochNumber, NodeName};

use super::state::Api;
use super::timestamps::rfc3339;
use super::{audit, query};
use crate::api::body::{self, RequestBody};
use crate::api::limits::{BOOTSTRAP_TIMEOUT, MAX_ADMIN_BYTES};
use crate::api::problem::{ApiError, INVALID_BODY, NO_RING, RING_BUSY, RING_CONFLICT, RING_RISK, RING_UNCONFIRMED};
use crate::api::response::{HttpResponse, json};
use crate::api::types::{
    EpochDocument, Outcome, RecoveryRequest, RecoveryResponse, RingChangeRequest, RingChangeResponse,
    RingHistoryDocument, ShareDocument,
};
use crate::node::service::{EpochView, NodeService, RecoveryOutcome, RingChange, RingChangeError, RingChangeOutcome};
use crate::runtime::clock;

/// Lists the most recent ring epochs.
#[cfg_attr(test, utoipa::path(get, path = "/v1/ring/history", operation_id = "ringHistory", tag = "cluster", responses(
    (status = 200, description = "What each epoch changed", body = RingHistoryDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn history<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    // Fetch the other nodes' reports first, since they carry the callers of recent ring changes.
    api.node.health().await;
    let epoch =
        |epoch: EpochView| EpochDocument { epoch: epoch.number.0, at: rfc3339(epoch.at_micros), text: epoch.text };
    let epochs = api.node.ring_history().into_iter().map(epoch).collect();
    Ok(json(StatusCode::OK, &RingHistoryDocument { epochs }))
}

/// Adds, drains or removes nodes; partitions move in the background.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/ring", operation_id = "changeRing", tag = "admin",
    request_body = RingChangeRequest, responses(
    (status = 200, description = "The partitions that move, and the epoch that starts the change", body = RingChangeResponse),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn change<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let bytes = body::read(body, MAX_ADMIN_BYTES).await?;
    let change = parse(&body::parse_json(&bytes)?)?;
    audit::describe(parts, || describe_change(&change));
    let epoch_before = api.node.view().epoch;
    let dry_run = change.dry_run;
    let changed = with_ring_timeout(api.node.change_ring(change)).await?;
    let has_started_epoch = !dry_run && changed.epoch > epoch_before;
    if has_started_epoch {
        record_caller_in_history(api, parts, epoch_before).await;
    }
    Ok(json(StatusCode::OK, &ring_change_response(changed)))
}

/// Last resort after too many nodes lost their data: rebuilds them from the surviving replicas. Acknowledged writes may
/// be lost.
#[cfg_attr(test, utoipa::path(post, path = "/v1/admin/force-recover", operation_id = "forceRecovery", tag = "admin",
    request_body = RecoveryRequest, responses(
    (status = 200, description = "The data at risk, and whether the recovery was applied", body = RecoveryResponse),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn force_recovery<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let bytes = body::read(body, MAX_ADMIN_BYTES).await?;
    let request: RecoveryRequest = body::parse_json(&bytes)?;
    let mut errors = Vec::new();
    let named_nodes = parse_node_names("lost", &request.lost, &mut errors);
    if !errors.is_empty() {
        return Err(ApiError::new(INVALID_BODY, errors.join("; ")));
    }

    // A request that names no node is a dry run.
    let forced = !named_nodes.is_empty();
    let epoch_before = api.node.view().epoch;
    audit::describe(parts, || if forced { format!("lost {}", request.lost.join(",")) } else { "dry run".to_owned() });
    let confirmed_lost = if forced { Some(named_nodes) } else { None };
    let RecoveryOutcome { epoch, lost, partitions, at_risk, without_copy } =
        with_ring_timeout(api.node.force_recovery(confirmed_lost)).await?;
    if forced {
        record_caller_in_history(api, parts, epoch_before).await;
    }
    let lost = lost.iter().map(ToString::to_string).collect();
    Ok(json(StatusCode::OK, &RecoveryResponse { forced, epoch: epoch.0, lost, partitions, at_risk, without_copy }))
}

async fn with_ring_timeout<T>(operation: impl Future<Output = Result<T, RingChangeError>>) -> Result<T, ApiError> {
    let done = clock::until(clock::monotonic_now() + BOOTSTRAP_TIMEOUT, operation).await;
    let timed_out = || RingChangeError::Unconfirmed { reason: "the request timed out".to_owned() };
    done.unwrap_or_else(|| Err(timed_out())).map_err(|error| ring_change_error(&error))
}

/// Parses the node names of one field, and adds an error to `errors` for each invalid one.
fn parse_node_names(field: &str, names: &[String], errors: &mut Vec<String>) -> Vec<NodeName> {
    let parse = |name: &String| name.parse().map_err(|error| errors.push(format!("{field}: {error}"))).ok();
    names.iter().filter_map(parse).collect()
}

/// Records the caller as the author of the epoch with which its change began: the one after `epoch_before`.
async fn record_caller_in_history<S: NodeService>(api: &Api<S>, parts: &Parts, epoch_before: EpochNumber) {
    let first_new_epoch = EpochNumber(epoch_before.0 + 1);
    api.node.note_actor(first_new_epoch, audit::describe_caller(parts)).await;
}

/// Validates the request, and reports all its errors together.
fn parse(request: &RingChangeRequest) -> Result<RingChange, ApiError> {
    let mut errors = Vec::new();
    let add = parse_node_names("add", &request.add, &mut errors);
    let drain = parse_node_names("drain", &request.drain, &mut errors);
    let remove = parse_node_names("remove", &request.remove, &mut errors);

    let names: Vec<&NodeName> = add.iter().chain(&drain).chain(&remove).collect();
    if let Some(repeated) = (0..names.len()).find(|&index| names[..index].contains(&names[index])) {
        errors.push(format!("{} is named twice", names[repeated]));
    }
    if request.abort && !names.is_empty() {
        errors.push("abort cannot be combined with add, drain or remove".to_owned());
    }
    if !errors.is_empty() {
        return Err(ApiError::new(INVALID_BODY, errors.join("; ")));
    }

    let RingChangeRequest { abort, accept_risk, dry_run, .. } = *request;
    Ok(RingChange { add, drain, remove, abort, epoch: request.epoch.map(EpochNumber), accept_risk, dry_run })
}

/// Describes a change for the audit log, as in `add a2; remove a1; dry run`.
fn describe_change(change: &RingChange) -> String {
    let lists = [("add", &change.add), ("drain", &change.drain), ("remove", &change.remove)];
    let lists = lists
        .into_iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(verb, names)| format!("{verb} {}", names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(",")));
    let mut clauses: Vec<String> = lists.collect();
    // A request that names no node concerns the change that is already under way.
    if clauses.is_empty() {
        clauses.push(if change.abort { "abort" } else { "resume" }.to_owned());
    }
    if change.accept_risk {
        clauses.push("accept risk".to_owned());
    }
    if change.dry_run {
        clauses.push("dry run".to_owned());
    }
    clauses.join("; ")
}

/// Builds the response, with each node's number of partitions `now` and after the change (`then`).
fn ring_change_response(changed: RingChangeOutcome) -> RingChangeResponse {
    let share = |(name, (now, then)): (NodeName, (usize, usize))| (name.to_string(), ShareDocument { now, then });
    RingChangeResponse {
        epoch: changed.epoch.0,
        moves: changed.moves,
        nodes: changed.partitions.into_iter().map(share).collect(),
        loses: changed.loses.map(|zone| zone.to_string()),
    }
}

fn ring_change_error(error: &RingChangeError) -> ApiError {
    let detail = error.to_string();
    match error {
        RingChangeError::NoRing => ApiError::new(NO_RING, detail),
        RingChangeError::Missing { .. } => ApiError::new(RING_CONFLICT, detail)
            .with_hint("start these nodes with --join and the address of a cluster member"),
        RingChangeError::MovedOn { current } => ApiError::new(RING_BUSY, detail)
            .with_epoch(current.0)
            .with_hint("check the result with GET /v1/ring before you retry"),
        RingChangeError::Refused { .. } => ApiError::new(RING_CONFLICT, detail),
        RingChangeError::Risky { .. } => ApiError::new(RING_RISK, detail)
            .with_hint("add a node in another zone first, or accept the risk (`accept_risk`)"),
        RingChangeError::Unconfirmed { .. } => ApiError::new(RING_UNCONFIRMED, detail)
            .with_outcome(Outcome::Unknown)
            .with_hint("check the result with GET /v1/ring; the request is safe to repeat"),
    }
}
