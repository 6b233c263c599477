//! Shared helpers with which key handlers report an outcome: ETags, failed operations and failed conditions.
//!
//! It imports no handler.

use http::header;
use kvnode_api::types::UNKNOWN_OUTCOME_ADVICE;
use protocol::id::EpochNumber;
use protocol::key::Key;
use protocol::stamp::Stamp;

use super::state::Api;
use crate::api::problem::{
    ApiError, FORGOTTEN, KEY_ABSENT, NOT_A_NUMBER, OPERATION_REUSED, OVERFLOW, PRECONDITION_FAILED,
};
use crate::api::response::header_value;
use crate::api::types::Outcome;
use crate::metrics::Operation;
use crate::node::operation::{
    ConditionalResult, ConditionalWrite, FailedOperation, FailureKind, OperationOptions, UpdateResult, UpdateStatus,
    WriteReceipt,
};
use crate::node::service::NodeService;

/// The facts about an applied write that its response shows.
pub(super) struct AppliedWrite {
    pub(super) receipt: WriteReceipt,
    pub(super) etag: String,
    pub(super) expires_at: Option<u64>,
}

impl AppliedWrite {
    /// Describes a write that has a record of its own.
    pub(super) fn new(receipt: WriteReceipt, expires_at: Option<u64>) -> Self {
        Self { etag: format_etag(receipt.stamp), receipt, expires_at }
    }
}

/// The outcome of a conditional write that the replicas have decided.
pub(super) enum ConditionalOutcome {
    Applied(AppliedWrite),
    /// `current` is the stamp of the key's value, if it has one.
    NotMet {
        current: Option<Stamp>,
        epoch: EpochNumber,
    },
}

/// Runs a conditional write. A failure and an unknown outcome are errors, but an unmet condition is not.
pub(super) async fn write_if<S: NodeService>(
    api: &Api<S>,
    key: Key,
    write: ConditionalWrite,
    options: OperationOptions,
) -> Result<ConditionalOutcome, ApiError> {
    let operation = if write.value.is_some() { Operation::Put } else { Operation::Delete };
    let decided = api.node.write_if(key, write, options).await;
    let (result, expires_at) = decided.map_err(|failed| record_failure(api, operation, &failed))?;
    match result {
        ConditionalResult::Wrote(receipt) => Ok(ConditionalOutcome::Applied(AppliedWrite::new(receipt, expires_at))),
        ConditionalResult::NotMet { current, epoch } => Ok(ConditionalOutcome::NotMet { current, epoch }),
        ConditionalResult::KeyReused => Err(reused_key_error()),
        ConditionalResult::Forgotten { epoch } => Err(forgotten_error().with_epoch(epoch.0)),
    }
}

/// Counts a failed operation in the metrics, and converts it to an API error.
pub(super) fn record_failure<S: NodeService>(api: &Api<S>, operation: Operation, failed: &FailedOperation) -> ApiError {
    let reason = match failed.failure.kind {
        FailureKind::QuorumUnavailable => "quorum_unavailable",
        FailureKind::Deadline => "deadline",
        FailureKind::Overloaded => "overloaded",
        FailureKind::DiskFull => "disk_full",
        FailureKind::StoreFailed => "store_failed",
        FailureKind::NoRing => "no_ring",
        FailureKind::NotReplica => "ring_changed",
        FailureKind::WrongClock => "wrong_clock",
    };
    api.shared.metrics.quorum_failed(operation, reason);
    let is_read = matches!(operation, Operation::Get | Operation::List);
    ApiError::from_failed(failed, is_read)
}

/// Appends a number in lowercase hexadecimal, without leading zeros.
fn push_hex(text: &mut Vec<u8>, number: u64) {
    const BITS_PER_DIGIT: usize = 4;
    let digits: [u8; 16] = std::array::from_fn(|index| {
        let shift = (15 - index) * BITS_PER_DIGIT;
        b"0123456789abcdef"[((number >> shift) & 0xf) as usize]
    });
    // `| 1` keeps one digit of the number 0.
    let leading_zero_digits = (number | 1).leading_zeros() as usize / BITS_PER_DIGIT;
    text.extend_from_slice(&digits[leading_zero_digits..]);
}

/// Formats a stamp as the ETag `"time-writer-rmw"`, in hexadecimal and with the quotes. `rmw` counts the
/// read-modify-writes since the last plain write.
pub(super) fn format_etag(stamp: Stamp) -> String {
    const ETAG_CAPACITY_BYTES: usize = 48;
    // The digits are written by hand, because `format!` would take a tenth of the time of a listing.
    let mut etag = Vec::with_capacity(ETAG_CAPACITY_BYTES);
    for (separator, number) in [(b'"', stamp.time), (b'-', stamp.writer), (b'-', stamp.rmw.into())] {
        etag.push(separator);
        push_hex(&mut etag, number);
    }
    etag.push(b'"');
    String::from_utf8(etag).unwrap_or_default()
}

/// Whether a list of ETags has a weak one.
pub(super) fn has_weak_etag(etags: &str) -> bool {
    etags.split(',').any(|etag| etag.trim_start().starts_with("W/"))
}

/// Returns the error for a failed `If-Match`. A weak ETag is reported as the cause, because reading the key again
/// through the same proxy would only return another weak one.
pub(super) fn if_match_error(detail: &'static str, has_weak: bool) -> ApiError {
    if !has_weak {
        return ApiError::new(PRECONDITION_FAILED, detail);
    }
    ApiError::new(PRECONDITION_FAILED, "if-match has a weak ETag (W/), which never matches")
        .with_hint("a proxy that compresses responses, such as nginx, adds the W/; remove it, or turn compression off")
}

/// Returns the error for a condition that failed because the key has no value.
pub(super) fn no_value_error() -> ApiError {
    ApiError::new(PRECONDITION_FAILED, "the key has no value")
}

/// Returns the error for a request whose idempotency key belongs to a different one. The refusal is not stored, so it
/// says nothing about other attempts, which may arrive when the replicas no longer have that request's result.
pub(super) fn reused_key_error() -> ApiError {
    ApiError::new(OPERATION_REUSED, "a different write to this key had the same kv-operation or session number")
        .with_outcome(Outcome::Unknown)
        .with_hint("this attempt changed nothing; give each write a new idempotency key, such as a UUID")
}

/// Returns the error for a write that cannot be distinguished from a retry. A 412 could deny an attempt that was applied.
fn forgotten_error() -> ApiError {
    let detail = "the key has changed too often for the replicas to know whether this write was already applied";
    ApiError::new(FORGOTTEN, detail).with_outcome(Outcome::Unknown).with_hint(format!(
        "{UNKNOWN_OUTCOME_ADVICE}; for later writes to busy keys, send a version 7 UUID in idempotency-key, or kv-issued"
    ))
}

/// Returns the ETag of an applied update, or the error of a rejected one. `if_match` is the request's header, which
/// only serves to point out a weak ETag in the error.
pub(super) fn update_etag_or_error(verdict: UpdateResult, if_match: Option<&str>) -> Result<String, ApiError> {
    let UpdateResult { ending: status, stamp, step, .. } = verdict;
    // Updates of one key are applied in batches, of which only the final value is stored. An intermediate value gets
    // its position in the batch (`step`) appended to its ETag, so that no later condition matches it.
    let is_stored = step == 0;
    let etag = if is_stored { format_etag(stamp) } else { format!("\"{stamp}-{step:x}\"") };

    Err(match status {
        UpdateStatus::Created | UpdateStatus::Replaced => return Ok(etag),
        // A zero stamp means that the key has no value.
        UpdateStatus::NotMet if stamp == Stamp::ZERO => no_value_error(),
        UpdateStatus::NotMet => {
            let is_weak = if_match.is_some_and(has_weak_etag);
            if_match_error("the key has another value", is_weak).with_header(header::ETAG, header_value(etag))
        }
        UpdateStatus::Absent => ApiError::new(KEY_ABSENT, "it was never written, was deleted or has expired"),
        UpdateStatus::NotANumber => {
            ApiError::new(NOT_A_NUMBER, "the value is not a signed 64-bit integer in decimal text")
                .with_hint("put a number such as 0, or delete the key")
        }
        UpdateStatus::Overflow => ApiError::new(OVERFLOW, "the sum does not fit a signed 64-bit integer")
            .with_hint("use a smaller increment, or put a new value"),
        // A reused idempotency key has no status of its own. It is encoded as one special `Forgotten` result.
        UpdateStatus::Forgotten if verdict == UpdateResult::KEY_REUSED => reused_key_error(),
        UpdateStatus::Forgotten => forgotten_error(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn an_etag_is_its_stamp_in_quotes(time: u64, writer: u64, rmw: u32, shift in 0..=32u32) {
            let stamp = Stamp { time: time >> shift >> shift, writer, rmw: rmw.checked_shr(shift).unwrap_or(0) };
            assert_eq!(format_etag(stamp), format!("\"{stamp}\""));
        }
    }
}
