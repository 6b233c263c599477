//! Batches: up to 100 gets, puts, deletes and renewals in one request. A batch is not atomic.
//!
//! The operations run under one deadline, and the batch counts as one operation in flight. Gets, puts and deletes run
//! all at once, so that they share their messages to the replicas. Renewals, and operations that the node hands back,
//! follow a few at a time. `order` makes a key's later operations wait, and `restored` spares the creates of a restore
//! their votes. Each operation has its own status; the batch fails as a whole only if its body is invalid.

mod idempotency;
mod order;
mod renew;
mod restored;

use std::num::NonZeroU32;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::{future, stream};
use http::StatusCode;
use http::request::Parts;
use kvnode_api::put;
use kvnode_api::value_text;

use self::idempotency::BatchRetries;
use self::order::PlacedOperation;
use self::restored::Creates;
use super::query::{self, DataQuery};
use super::state::Api;
use super::{audit, conditional, kv, media, outcome, scope};
use crate::admission::{AdmissionTicket, OPERATION_WORK, RequestCost};
use crate::api::body::{self, RequestBody};
use crate::api::limits::{
    BATCH_CONCURRENCY, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS, MAX_RESPONSE_MEMORY_BYTES,
};
use crate::api::problem::{ApiError, INVALID_BODY, KEY_ABSENT, QUORUM_UNAVAILABLE, TOO_LARGE, UNCONFIRMED};
use crate::api::response::{HttpResponse, json_with_items};
use crate::api::session::ConnectionSession;
use crate::api::tokens::Role;
use crate::api::types::{BatchOperation, BatchRequest, BatchResponse, BatchResult, Outcome};
use crate::metrics::Operation;
use crate::node::operation::{BatchItem, BatchOutcome, OperationOptions, PutValue, ReadResult, WriteReceipt};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// A body is in memory three times: raw, parsed and decoded.
const BODY_COPIES: usize = 3;
/// Memory of an operation in flight besides its value: its state machine, its requests and its result.
const OPERATION_BYTES: usize = 4096;
/// The operations of a batch are cheaper than single ones, because they share messages.
const BATCHED_OPERATION_WORK: usize = OPERATION_WORK / 4;

/// POST of a batch; role read if it only gets, else write.
#[cfg_attr(test, utoipa::path(post, path = "/v1/batch", operation_id = "batch", tag = "data", params(super::openapi::Data, super::openapi::Restore, super::openapi::Retries),
    request_body = BatchRequest, responses(
    (status = 200, description = "The result of each operation", body = BatchResponse),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn batch<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
    mut ticket: AdmissionTicket,
    rate: Option<NonZeroU32>,
    session: &ConnectionSession,
) -> Result<HttpResponse, ApiError> {
    let query = DataQuery::parse(parts.uri.query(), query::BATCH)?;
    let retries = BatchRetries::parse(&parts.headers)?;

    let shared = &api.shared;
    let expected_bytes = body::expected_length(body, MAX_BATCH_BYTES)?;
    let deadline = query.admission_deadline(clock::monotonic_now());
    if let Err(refused) = shared.reserve(&mut ticket, BODY_COPIES * expected_bytes, deadline).await {
        let may_be_retry = retries.standard_key.is_some() || idempotency::may_have_idempotency_key(body).await;
        return Err(conditional::adjust_overload_outcome(may_be_retry, refused));
    }

    let raw_body = body::read(body, MAX_BATCH_BYTES).await?;
    let request: BatchRequest = body::parse_json(&raw_body)?;
    let body_bytes = BODY_COPIES * raw_body.len();
    // The batch is charged for the larger of its data and its operations. Base64 takes 4 characters for 3 bytes.
    let decoded_bytes = raw_body.len() / 4 * 3;
    ticket.add_upload(decoded_bytes);
    ticket.add_work((BATCHED_OPERATION_WORK * request.operations.len()).saturating_sub(decoded_bytes));
    drop(raw_body);

    check_operations(api, parts, &request.operations)?;
    let audited_deletes = audit::mark_bulk_delete(parts, &request.operations)?;

    let is_idempotent = request.operations.iter().any(|operation| retries.covers(operation));
    super::restore::require_open(api, super::action::ApiAction::Batch, parts, is_idempotent)?;
    // A batch that may be a retry must not be refused as "not applied", because its first attempt may have been.
    let overload_error = |refused| conditional::adjust_overload_outcome(is_idempotent, refused);
    shared.limit_rate(ticket.account(), rate, request.operations.len()).map_err(overload_error)?;
    // Check for room now: once the batch has run, its response must be sent, because it reports what was written.
    if !session.outbox.has_room() {
        return Err(overload_error(shared.unread_responses_error()));
    }

    let now = clock::monotonic_now();
    let peak_bytes = body_bytes
        + OPERATION_BYTES * request.operations.len()
        + max_response_bytes(&request.operations, shared.limits.max_value_bytes);
    shared.reserve(&mut ticket, peak_bytes, query.admission_deadline(now)).await.map_err(overload_error)?;
    shared
        .start_operation(&mut ticket, RequestCost::Bulk, now, query.admission_deadline(now))
        .await
        .map_err(overload_error)?;

    let options = kv::operation_options(&query, now);
    let creates = if query.restore { Creates::Restored } else { Creates::ByVote };
    let results = run_in_rounds(api, request.operations, retries, creates, options, &mut ticket).await;

    if let Some(audited_deletes) = audited_deletes {
        audit::describe_deletes(parts, &audited_deletes, &results);
    }

    let value_bytes = results.iter().filter_map(|result| result.value.as_ref()).map(String::len).sum();
    // `json_with_items` fills the empty list, and can attach a value to each item. These already contain theirs.
    let results = results.into_iter().map(|result| (result, Bytes::new()));
    let response = json_with_items(&BatchResponse { results: Vec::new() }, results, value_bytes).await;
    Ok(session.outbox.track_reserved(response, ticket))
}

/// The progress of one operation of a batch.
enum OperationStage {
    Waiting(BatchOperation),
    Done(BatchResult),
}

/// Checks the number of operations, and that the token may access their keys and make their writes.
fn check_operations<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    operations: &[BatchOperation],
) -> Result<(), ApiError> {
    scope::check_batch(parts, operations)?;

    let count = operations.len();
    if !(1..=MAX_BATCH_OPERATIONS).contains(&count) {
        let detail = format!("a batch has 1 to {MAX_BATCH_OPERATIONS} operations, this has {count}");
        return Err(ApiError::new(INVALID_BODY, detail));
    }

    // A token that was revoked while the body arrived writes nothing.
    if operations.iter().any(scope::is_write) {
        api.shared.access.require(Role::Write, &parts.headers)?;
    }
    Ok(())
}

/// Runs all operations, and returns their results in request order. Once the running total of value bytes exceeds the
/// response's limit, results with a value are replaced by errors.
async fn run_in_rounds<S: NodeService>(
    api: &Api<S>,
    operations: Vec<BatchOperation>,
    retries: BatchRetries,
    creates: Creates,
    options: OperationOptions,
    ticket: &mut AdmissionTicket,
) -> Vec<BatchResult> {
    let mut results: Vec<Option<BatchResult>> = vec![None; operations.len()];
    let mut value_bytes = 0;
    for round in order::into_rounds(operations) {
        // A write that has failed may still take effect, by itself or in a retry, and would then undo the later ones.
        let has_failed = |index: usize| results[index].as_ref().is_some_and(|result| result.status >= 500);
        let (skipped, round): (Vec<_>, _) = round.into_iter().partition(|it| it.after_write.is_some_and(has_failed));
        for PlacedOperation { index, operation, .. } in skipped {
            results[index] = Some(skipped_result(api, operation, retries));
        }

        let stages = run_small_operations(api, round, retries, creates, options, ticket).await;
        let mut finished = stream::iter(stages)
            .map(|(index, stage)| match stage {
                OperationStage::Done(result) => future::Either::Left(std::future::ready((index, result))),
                OperationStage::Waiting(operation) => future::Either::Right(Box::pin(async move {
                    (index, run_operation(api, operation, index, retries, options).await)
                })),
            })
            .buffered(BATCH_CONCURRENCY);
        while let Some((index, result)) = finished.next().await {
            results[index] = Some(enforce_value_limit(&mut value_bytes, result));
        }
    }
    results.into_iter().flatten().collect()
}

/// Runs the operations that need little memory, all at once. Returns each one's index and stage, in request order:
/// its result, or `Waiting` if the caller must still run it.
async fn run_small_operations<S: NodeService>(
    api: &Api<S>,
    operations: Vec<PlacedOperation>,
    retries: BatchRetries,
    creates: Creates,
    options: OperationOptions,
    ticket: &mut AdmissionTicket,
) -> Vec<(usize, OperationStage)> {
    // Permits bound the operations of large batches in flight on this node. A small batch needs none, so it never
    // queues behind large ones.
    let _permits = if operations.len() > BATCH_CONCURRENCY
        && let Ok(count) = u32::try_from(operations.len())
    {
        let Some(permits) = clock::until(options.deadline, api.shared.batched.acquire_many(count)).await else {
            let refuse = |PlacedOperation { index, operation, .. }| {
                (index, OperationStage::Done(overloaded_result(api, operation, retries)))
            };
            return operations.into_iter().map(refuse).collect();
        };
        Some(permits)
    } else {
        None
    };

    // Plain operations go to the node together, and conditional ones run beside them. The rest is left to the caller.
    let mut items = Vec::new();
    let mut plain = Vec::new();
    let mut conditional = Vec::new();
    let mut stages = Vec::new();
    for PlacedOperation { index, operation, .. } in operations {
        if creates.restores(&operation) {
            if let Some(item) = restored::to_batch_item(api, &operation, options, ticket) {
                items.push(item);
                plain.push((index, operation));
            } else {
                stages.push((index, OperationStage::Done(needs_vote_result(operation))));
            }
        } else if is_conditional(&operation, retries) {
            conditional.push(async move {
                (index, OperationStage::Done(Box::pin(run_operation(api, operation, index, retries, options)).await))
            });
        } else if let Some(item) = to_batch_item(api, &operation, ticket) {
            items.push(item);
            plain.push((index, operation));
        } else {
            stages.push((index, OperationStage::Waiting(operation)));
        }
    }

    let (outcomes, conditional_stages) =
        future::join(api.node.batch(items, options), future::join_all(conditional)).await;
    stages.extend(conditional_stages);
    stages.extend(plain.into_iter().zip(outcomes).map(|((index, operation), outcome)| match outcome {
        Some(outcome) => (index, OperationStage::Done(to_batch_result(api, operation, outcome))),
        None if creates.restores(&operation) => (index, OperationStage::Done(needs_vote_result(operation))),
        // The node changed nothing for this operation, which must now run on its own.
        None => (index, OperationStage::Waiting(operation)),
    }));

    stages.sort_unstable_by_key(|(index, _)| *index);
    stages
}

/// Whether it is a put or a delete with a condition or an idempotency key.
fn is_conditional(operation: &BatchOperation, retries: BatchRetries) -> bool {
    match operation {
        BatchOperation::Put { if_match, if_none_match, .. } => {
            if_match.is_some() || if_none_match.is_some() || retries.covers(operation)
        }
        BatchOperation::Delete { if_match, .. } => if_match.is_some() || retries.covers(operation),
        BatchOperation::Get { .. } | BatchOperation::Renew { .. } => false,
    }
}

/// Converts an unconditional operation for the node. Returns `None` for a renewal or an invalid operation, which
/// then runs on its own and reports any error there. A large value takes its memory reservation along from `ticket`.
fn to_batch_item<S: NodeService>(
    api: &Api<S>,
    operation: &BatchOperation,
    ticket: &mut AdmissionTicket,
) -> Option<BatchItem> {
    Some(match operation {
        BatchOperation::Get { key } => BatchItem::Get(kv::parse_key(key).ok()?),
        BatchOperation::Delete { key, .. } => BatchItem::Write(kv::parse_key(key).ok()?, None),
        BatchOperation::Put { key, value, content_type, content_encoding, ttl, .. } => {
            let media = (content_type.as_deref(), content_encoding.as_deref());
            let key = kv::parse_key(key).ok()?;
            let value = parse_put_value(api, value, media, ttl.as_deref()).ok()?;
            let bytes = body::attach_reservation(value.bytes, ticket, &api.shared.bodies);
            BatchItem::Write(key, Some(PutValue { bytes, ..value }))
        }
        BatchOperation::Renew { .. } => return None,
    })
}

fn key_and_kind(operation: BatchOperation) -> (String, Operation) {
    match operation {
        BatchOperation::Get { key } => (key, Operation::Get),
        BatchOperation::Delete { key, .. } => (key, Operation::Delete),
        BatchOperation::Put { key, .. } | BatchOperation::Renew { key, .. } => (key, Operation::Put),
    }
}

fn to_batch_result<S: NodeService>(api: &Api<S>, operation: BatchOperation, outcome: BatchOutcome) -> BatchResult {
    let (key, kind) = key_and_kind(operation);
    let result = match outcome {
        BatchOutcome::Got(got) => read_result(got),
        BatchOutcome::Wrote(wrote) => Ok(put_or_delete_result(&wrote, matches!(kind, Operation::Put))),
        BatchOutcome::Failed(failed) => Err(outcome::record_failure(api, kind, &failed)),
    };
    finish_operation(api, key, matches!(kind, Operation::Get), result)
}

/// Returns the result for an operation that follows a failed write of its key.
fn skipped_result<S: NodeService>(api: &Api<S>, operation: BatchOperation, retries: BatchRetries) -> BatchResult {
    let detail = "not run, because an earlier write of its key has failed";
    // With an idempotency key, an earlier attempt may have applied it.
    let refused = if retries.covers(&operation) {
        ApiError::new(UNCONFIRMED, detail).with_outcome(Outcome::Unknown)
    } else {
        ApiError::new(QUORUM_UNAVAILABLE, detail)
    };
    let (key, kind) = key_and_kind(operation);
    finish_operation(api, key, matches!(kind, Operation::Get), Err(refused))
}

fn needs_vote_result(operation: BatchOperation) -> BatchResult {
    let (key, _) = key_and_kind(operation);
    error_result(key, restored::needs_vote_error())
}

/// Returns the result for an operation whose batch was not admitted before its deadline.
fn overloaded_result<S: NodeService>(api: &Api<S>, operation: BatchOperation, retries: BatchRetries) -> BatchResult {
    let refused = conditional::adjust_overload_outcome(retries.covers(&operation), ApiError::overloaded("operations"));
    let (key, kind) = key_and_kind(operation);
    finish_operation(api, key, matches!(kind, Operation::Get), Err(refused))
}

/// Returns the worst-case memory for the values that these operations read.
fn max_response_bytes(operations: &[BatchOperation], max_value_bytes: usize) -> usize {
    let reads = operations
        .iter()
        .filter(|operation| matches!(operation, BatchOperation::Get { .. } | BatchOperation::Renew { .. }));
    (reads.count() * 4 * max_value_bytes).min(MAX_RESPONSE_MEMORY_BYTES)
}

/// Replaces a result by an error once the values in the response exceed their size limit.
fn enforce_value_limit(value_bytes: &mut usize, result: BatchResult) -> BatchResult {
    *value_bytes += result.value.as_ref().map_or(0, String::len);
    if result.value.is_none() || *value_bytes <= MAX_ANSWER_VALUE_BYTES {
        return result;
    }
    let detail = format!("the values of this batch exceed {MAX_ANSWER_VALUE_BYTES} bytes");
    let refused = ApiError::new(TOO_LARGE, detail).with_hint("read this key on its own");
    error_result(result.key, refused)
}

/// Runs one operation on its own. The `operation` field of a put or a delete is its idempotency key.
async fn run_operation<S: NodeService>(
    api: &Api<S>,
    operation: BatchOperation,
    index: usize,
    retries: BatchRetries,
    options: OperationOptions,
) -> BatchResult {
    let BatchRetries { issued, standard_key } = retries.for_operation(index, &operation);
    let is_read = matches!(operation, BatchOperation::Get { .. });

    let (key, result) = match operation {
        BatchOperation::Get { key } => {
            let result = get(api, &key, options).await;
            (key, result)
        }
        BatchOperation::Put { key, value, content_type, content_encoding, ttl, if_match, if_none_match, operation } => {
            let conditions = conditional::RawConditions {
                if_match: if_match.as_deref(),
                if_none_match: if_none_match.as_deref(),
                operation: operation.as_deref(),
                issued,
                standard_key,
            };
            let media = (content_type.as_deref(), content_encoding.as_deref());
            let value = parse_put_value(api, &value, media, ttl.as_deref());
            let result = write(api, &key, value.map(Some), conditions, options).await;
            (key, result)
        }
        BatchOperation::Renew { key, ttl, if_match } => {
            let result = Box::pin(renew::renew(api, &key, &ttl, if_match.as_deref(), standard_key, options)).await;
            let result = result.map(|renewed| BatchResult {
                etag: Some(renewed.etag),
                ..write_result(&renewed.wrote, StatusCode::NO_CONTENT)
            });
            (key, result)
        }
        BatchOperation::Delete { key, if_match, operation } => {
            let if_match = if_match.as_deref();
            let operation = operation.as_deref();
            let conditions =
                conditional::RawConditions { if_match, if_none_match: None, operation, issued, standard_key };
            let no_value = Ok(None);
            let result = write(api, &key, no_value, conditions, options).await;
            (key, result)
        }
    };

    finish_operation(api, key, is_read, result)
}

/// Records an operation in the metrics, and builds its result.
fn finish_operation<S: NodeService>(
    api: &Api<S>,
    key: String,
    is_read: bool,
    result: Result<BatchResult, ApiError>,
) -> BatchResult {
    let has_failed = result.as_ref().is_err_and(|refused| refused.kind().status.is_server_error());
    api.shared.metrics.batched(is_read, has_failed);
    match result {
        Ok(result) => BatchResult { key, ..result },
        Err(refused) => error_result(key, refused),
    }
}

async fn get<S: NodeService>(api: &Api<S>, key: &str, options: OperationOptions) -> Result<BatchResult, ApiError> {
    let got = api.node.get(kv::parse_key(key)?, options).await;
    read_result(got.map_err(|failed| outcome::record_failure(api, Operation::Get, &failed))?)
}

fn read_result(got: ReadResult) -> Result<BatchResult, ApiError> {
    let Some((stamp, value)) = got.value else {
        return Err(
            ApiError::new(KEY_ABSENT, "it was never written, was deleted or has expired").with_epoch(got.epoch.0)
        );
    };
    let type_and_encoding = value.content_type.as_deref().map(media::split);
    Ok(BatchResult {
        etag: Some(outcome::format_etag(stamp)),
        value: Some(value_text::encode(&value.bytes)),
        content_type: type_and_encoding.map(|(content_type, _)| content_type.to_owned()),
        content_encoding: type_and_encoding.and_then(|(_, coding)| coding).map(str::to_owned),
        ..empty_result(StatusCode::OK)
    })
}

fn parse_put_value<S: NodeService>(
    api: &Api<S>,
    value: &str,
    media: (Option<&str>, Option<&str>),
    ttl: Option<&str>,
) -> Result<PutValue, ApiError> {
    let parsed = put::parse(value, media, ttl, api.shared.limits.max_value_bytes, clock::wall_micros)?;
    Ok(PutValue { bytes: parsed.bytes.into(), content_type: parsed.content_type, ttl: parsed.ttl })
}

/// Puts the value, or deletes the key if the value is `None`.
/// `value` is the result of parsing, so that an invalid key is reported before an invalid value.
async fn write<S: NodeService>(
    api: &Api<S>,
    key: &str,
    value: Result<Option<PutValue>, ApiError>,
    conditions: conditional::RawConditions<'_>,
    options: OperationOptions,
) -> Result<BatchResult, ApiError> {
    let key = kv::parse_key(key)?;
    let value = value?;
    let is_put = value.is_some();

    let receipt = match (conditional::parse(conditions, options.consistency)?, value) {
        (Some(conditional), value) => {
            let applied = Box::pin(conditional::write(api, key, conditional, value, options)).await?;
            return Ok(BatchResult { etag: Some(applied.etag), ..put_or_delete_result(&applied.receipt, is_put) });
        }
        (None, Some(value)) => {
            let receipt = api.node.put(key, value, options).await;
            receipt.map_err(|failed| outcome::record_failure(api, Operation::Put, &failed))?
        }
        (None, None) => {
            let receipt = api.node.delete(key, options).await;
            receipt.map_err(|failed| outcome::record_failure(api, Operation::Delete, &failed))?
        }
    };
    Ok(put_or_delete_result(&receipt, is_put))
}

fn put_or_delete_result(receipt: &WriteReceipt, is_put: bool) -> BatchResult {
    write_result(receipt, if is_put && !receipt.replaced { StatusCode::CREATED } else { StatusCode::NO_CONTENT })
}

fn write_result(receipt: &WriteReceipt, status: StatusCode) -> BatchResult {
    BatchResult {
        etag: Some(outcome::format_etag(receipt.stamp)),
        acks: Some(kv::format_acks(receipt)),
        ..empty_result(status)
    }
}

fn error_result(key: String, refused: ApiError) -> BatchResult {
    let status = refused.kind().status;
    let etag = refused.etag();
    BatchResult { key, etag, problem: Some(refused.into_problem(None)), ..empty_result(status) }
}

/// Returns a result with only a status. The caller fills in the key and the other fields.
fn empty_result(status: StatusCode) -> BatchResult {
    let status = status.as_u16();
    BatchResult {
        key: String::new(),
        status,
        etag: None,
        value: None,
        content_type: None,
        content_encoding: None,
        acks: None,
        problem: None,
    }
}
