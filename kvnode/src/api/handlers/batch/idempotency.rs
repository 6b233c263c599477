//! Determines which writes of a batch have an idempotency key, also if the batch is refused for lack of memory.
//!
//! Such a write may be a retry of one that took effect, so its batch must not be refused as `not_applied`. The body of
//! a refused request is read and discarded anyway; here it is searched on the way, one frame at a time.

use std::time::Duration;

use http::HeaderMap;
use http_body_util::BodyExt as _;

use crate::api::body::RequestBody;
use crate::api::handlers::conditional;
use crate::api::handlers::idempotency_key::IdempotencyKey;
use crate::api::handlers::issue_time::Issued;
use crate::api::limits::MAX_BATCH_BYTES;
use crate::api::problem::ApiError;
use crate::api::types::BatchOperation;
use crate::runtime::clock;

/// The field name of an idempotency key, and the prefixes of the JSON escapes that could spell it.
const PATTERNS: [&str; 3] = ["\"operation\"", "\\u006", "\\u007"];
/// The bytes kept on each side of a frame boundary, which may split a pattern.
const OVERLAP_BYTES: usize = PATTERNS[0].len();
/// How long to wait for the body of a batch that is being refused.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The headers of a batch that make its retries safe.
#[derive(Clone, Copy)]
pub(super) struct BatchRetries {
    /// The issue time of the operations that have a key of their own.
    pub(super) issued: Option<Issued>,
    /// The key of all other writes.
    pub(super) standard_key: Option<IdempotencyKey>,
}

impl BatchRetries {
    pub(super) fn parse(headers: &HeaderMap) -> Result<Self, ApiError> {
        Ok(Self { issued: conditional::issue_time_of_batch(headers)?, standard_key: IdempotencyKey::parse(headers)? })
    }

    /// Whether the operation is a write with an idempotency key.
    pub(super) fn covers(self, operation: &BatchOperation) -> bool {
        match operation {
            BatchOperation::Get { .. } => false,
            BatchOperation::Put { operation: Some(_), .. } | BatchOperation::Delete { operation: Some(_), .. } => true,
            _ => self.standard_key.is_some(),
        }
    }

    /// Derives one write's idempotency key from the batch's `Idempotency-Key` (`standard_key`), by mixing in the
    /// write's index, kind and fields. A get needs no key. The value of a put is mixed in later, when it has been
    /// decoded.
    pub(super) fn for_operation(self, index: usize, operation: &BatchOperation) -> Self {
        let Some(key) = self.standard_key else { return self };
        let (kind, fields) = match operation {
            BatchOperation::Get { .. } => return self,
            BatchOperation::Put { content_type, content_encoding, ttl, if_match, if_none_match, .. } => {
                ("put", [content_type, content_encoding, ttl, if_match, if_none_match].map(Option::as_ref).to_vec())
            }
            BatchOperation::Delete { if_match, .. } => ("delete", vec![if_match.as_ref()]),
            BatchOperation::Renew { ttl, if_match, .. } => ("renew", vec![Some(ttl), if_match.as_ref()]),
        };
        let key = key.with_part(format!("{index} {kind}").as_bytes());
        let parts = fields.into_iter().map(|field| field.map_or(&[][..], String::as_bytes));
        Self { standard_key: Some(parts.fold(key, IdempotencyKey::with_part)), ..self }
    }
}

/// Searches the body for an idempotency key. A body that is interrupted, too large or too slow counts as having one.
pub(super) async fn may_have_idempotency_key(body: RequestBody<'_>) -> bool {
    let search = async {
        let mut previous_frame_tail = Vec::new();
        let mut length = 0;
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else { return true };
            let Some(data) = frame.data_ref() else { continue };
            length += data.len();
            if length > MAX_BATCH_BYTES || may_contain_key_field(&mut previous_frame_tail, data) {
                return true;
            }
        }
        false
    };
    clock::until(clock::monotonic_now() + MAX_WAIT, search).await.unwrap_or(true)
}

/// Whether one of the [`PATTERNS`] is in this frame, or spans its boundary with the earlier ones. `tail` carries the
/// last bytes of those from call to call.
fn may_contain_key_field(tail: &mut Vec<u8>, frame: &[u8]) -> bool {
    let contains = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        PATTERNS.iter().any(|pattern| text.contains(pattern))
    };
    let (head, rest) = frame.split_at(frame.len().min(OVERLAP_BYTES));
    tail.extend_from_slice(head);
    let is_found = contains(tail) || contains(frame);

    // Keep only the last bytes, for a pattern that continues in the next frame.
    tail.extend_from_slice(&rest[rest.len().saturating_sub(OVERLAP_BYTES)..]);
    tail.drain(..tail.len().saturating_sub(OVERLAP_BYTES));
    is_found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idempotency_key_is_found_across_frame_boundaries() {
        for (field, expected) in [("operation", true), ("\\u006fperation", true), ("content_type", false)] {
            let body = format!(r#"{{"operations":[{{"op":"delete","key":"k","if_match":"*","{field}":"n"}}]}}"#);
            for size in 1..=body.len() {
                let mut tail = Vec::new();
                let is_found = body.as_bytes().chunks(size).any(|frame| may_contain_key_field(&mut tail, frame));
                assert_eq!(is_found, expected, "{field} in frames of {size}");
            }
        }
    }
}
