//! The JSON bodies of listings and batches.
//!
//! The compatibility rules of the parent module apply: fields may be added, but never renamed or given a new meaning.

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

use super::Problem;

/// One page of keys in byte order over all partitions; not a snapshot: `GET /v1/kv`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct ListDocument {
    /// Live keys of this page.
    pub items: Vec<ListItem>,
    /// Opaque; pass it as `cursor` for the next page. Absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// One page of keys and common prefixes: `GET /v1/kv?delimiter=/`. It also reads a page without a delimiter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct DelimitedListDocument {
    /// Live keys without the delimiter after the prefix, in byte order.
    pub items: Vec<ListItem>,
    /// The common prefixes of the other live keys, in byte order.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub prefixes: Vec<CommonPrefix>,
    /// Opaque; pass it as `cursor` for the next page. Absent at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The start of one or more keys, up to and including the first delimiter after the prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct CommonPrefix {
    /// Percent-encoded, as the `prefix` parameter takes it.
    pub prefix: String,
    /// The prefix as plain text; absent if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
}

/// The number of live keys in a range; not a snapshot: `GET /v1/kv?count`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct CountDocument {
    /// Keys that this request counted.
    pub count: u64,
    /// Present if keys remain: pass it as `cursor`, and add up the counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A listed key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(remote = "Self")] // `version` implements the traits, and adds its field.
pub struct ListItem {
    /// Percent-encoded, as in a path.
    pub key: String,
    /// The key as plain text, for clients that encode paths themselves; absent if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// As in the `ETag` header, quotes included.
    pub etag: String,
    /// Base64; only with `values=true` or `form=records`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Stored Content-Type; only with `values=true` or a `form`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Stored Content-Encoding of the value; only with `values=true` or a `form`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<String>,
    /// Size of the value in bytes; only with a `form`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// When the value expires, RFC 3339 in UTC; absent if it has no TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// Up to 100 operations that run concurrently and are not atomic: `POST /v1/batch`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BatchRequest {
    /// The operations. Those on one key run in their order, and stop after one that fails with 5xx.
    #[cfg_attr(feature = "openapi", schema(min_items = 1, max_items = 100))]
    pub operations: Vec<BatchOperation>,
}

/// One operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(tag = "op", rename_all = "lowercase", deny_unknown_fields)]
pub enum BatchOperation {
    /// Reads a key.
    Get {
        /// Percent-encoded, as in a path.
        key: String,
    },
    /// Writes a key.
    Put {
        /// Percent-encoded, as in a path.
        key: String,
        /// Base64.
        value: String,
        /// Content-Type to store.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        content_type: Option<String>,
        /// Content-Encoding to store, if the value is encoded.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        content_encoding: Option<String>,
        /// Time to live, for example `60s` or `1h30m`; or an expiry time, RFC 3339.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        ttl: Option<String>,
        /// As in the `If-Match` header.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_match: Option<String>,
        /// As in the `If-None-Match` header: `*` only.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_none_match: Option<String>,
        /// As in the `Kv-Operation` header; only with a condition.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        operation: Option<String>,
    },
    /// Deletes a key.
    Delete {
        /// Percent-encoded, as in a path.
        key: String,
        /// As in the `If-Match` header.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_match: Option<String>,
        /// As in the `Kv-Operation` header; only with a condition.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        operation: Option<String>,
    },
    /// Sets a new TTL without sending the value again. The value is unchanged but gets a new ETag.
    Renew {
        /// Percent-encoded, as in a path.
        key: String,
        /// New time to live from now, for example `60s` or `1h30m`; or an expiry time, RFC 3339.
        ttl: String,
        /// As in the `If-Match` header; any value if absent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        if_match: Option<String>,
    },
}

/// The result of each operation, in request order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct BatchResponse {
    /// One per operation.
    pub results: Vec<BatchResult>,
}

/// The result of one operation of a batch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(remote = "Self")] // `version` implements the traits, and adds its field.
pub struct BatchResult {
    /// The key as sent.
    pub key: String,
    /// The HTTP status the operation would have had on its own.
    pub status: u16,
    /// As in the `ETag` header, quotes included: of the value on success, and of the current value if a condition
    /// failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub etag: Option<String>,
    /// The value in base64, for a get that found one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// Stored Content-Type, for a get that found a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Stored Content-Encoding, for a get that found a value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<String>,
    /// As in the `Kv-Acks` header, for a write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acks: Option<String>,
    /// Why it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}
