//! The standard `Idempotency-Key` header, which stands in for `Kv-Operation` and `Kv-Issued` on any write of keys.
//!
//! The operation id is a hash of the header and of what the request does, so a different request with the same header
//! is a new write. That cannot be done for `Kv-Operation`, whose ids must equal the stored ones. Attempts may
//! reach nodes of different releases, so the hashed parts must not change.

use http::request::Parts;
use http::{HeaderMap, HeaderValue, header};
use kvnode_api::headers::{IDEMPOTENCY_KEY, KV_ISSUED, KV_OPERATION};
use sha2::{Digest as _, Sha256};

use super::issue_time::{Issued, TimeSource};
use super::query::DataQuery;
use crate::api::problem::{ApiError, INVALID_HEADER};
use crate::node::operation::OperationId;
use crate::runtime::safeguard::Safeguard;

/// An `Idempotency-Key`, combined with the parts of its request that have been read so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct IdempotencyKey {
    pub(super) id: OperationId,
    pub(super) issued: Option<Issued>,
}

impl IdempotencyKey {
    /// Reads the header. Its value may be in quotes, as the IETF draft specifies, or bare, as most clients send it.
    pub(super) fn parse(headers: &HeaderMap) -> Result<Option<Self>, ApiError> {
        let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
        let Some(value) = values.next() else { return Ok(None) };
        let bytes = value.as_bytes();
        let text = bytes.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(bytes);
        if text.is_empty() || values.any(|other| other != value) {
            return Err(ApiError::new(INVALID_HEADER, "idempotency-key is empty or has several values")
                .with_hint("send one new UUID for each write, and the same one in all its attempts"));
        }

        // The time of the first attempt comes from `Kv-Issued`, or else from the value if that is a version 7 UUID.
        let issued = match headers.get(KV_ISSUED) {
            Some(time) => Some(Issued::parse(time.to_str().unwrap_or_default())?),
            None => uuid_v7_seconds(text).map(|seconds| Issued { seconds, source: TimeSource::Uuid }),
        };
        let hash_seed = OperationId(0);
        Ok(Some(Self { id: derive_id(hash_seed, text), issued }))
    }

    /// Reads the header of a request for one key, and hashes what the request does into its id. The caller adds the
    /// value once the body is read.
    ///
    /// The header is ignored if there is a `Kv-Operation`, so that a middleware can add it to the requests of any
    /// program.
    pub(super) fn of_request(parts: &Parts, query: &DataQuery) -> Result<Option<Self>, ApiError> {
        if parts.headers.contains_key(KV_OPERATION) {
            return Ok(None);
        }
        let Some(key) = Self::parse(&parts.headers)? else { return Ok(None) };
        let header = |name| parts.headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
        let increment = query.by.unwrap_or(1);
        let hashed_parts = [
            parts.method.as_str().as_bytes(),
            &query.ttl.unwrap_or_default().as_millis().to_be_bytes(),
            &increment.to_be_bytes(),
            header(header::IF_MATCH),
            header(header::IF_NONE_MATCH),
            header(header::CONTENT_TYPE),
            header(header::CONTENT_ENCODING),
        ];
        Ok(Some(hashed_parts.into_iter().fold(key, Self::with_part)))
    }

    /// Makes the id depend on one more part of the request.
    pub(super) fn with_part(self, part: &[u8]) -> Self {
        if Safeguard::RequestInId.is_on() { Self { id: derive_id(self.id, part), ..self } } else { self }
    }
}

/// Whether a request has an idempotency key in either header.
pub(super) fn is_in(headers: &HeaderMap) -> bool {
    headers.contains_key(KV_OPERATION) || headers.contains_key(IDEMPOTENCY_KEY)
}

fn derive_id(base: OperationId, part: &[u8]) -> OperationId {
    let digest = Sha256::new().chain_update(base.0.to_be_bytes()).chain_update(part).finalize();
    OperationId(u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()))
}

/// Returns the time in a version 7 UUID (RFC 9562 section 5.7). The hyphens are required, because one in 64 strings of
/// random hexadecimal digits has the bits of that version.
fn uuid_v7_seconds(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?;
    let bits = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    let has_uuid_groups = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    let version = (bits >> 76) & 0xf;
    let variant = (bits >> 62) & 0b11;
    if !has_uuid_groups || version != 7 || variant != 0b10 {
        return None;
    }
    let millis = u64::try_from(bits >> 80).ok()?;
    Some(millis / 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_7_uuids_have_a_time() {
        for (text, expected) in [
            ("018bcfe5-6800-7000-8000-000000000001", Some(1_700_000_000)),
            ("018BCFE5-6BE7-7FFF-BFFF-FFFFFFFFFFFF", Some(1_700_000_000)),
            ("018bcfe5-6800-4000-8000-000000000001", None),
            ("018bcfe5-6800-7000-c000-000000000001", None),
            ("018bcfe5680070008000000000000001", None),
            ("job-4711", None),
        ] {
            assert_eq!(uuid_v7_seconds(text.as_bytes()), expected, "{text}");
        }
    }
}
