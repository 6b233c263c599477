//! Decides which of this project's own keys a listing or a watch shows: lock queues, saved Terraform versions, and the
//! records of mirrors.
//!
//! The first two are stored beside the user's keys, so that the same token prefixes cover them, but none is the user's
//! data. A request shows them only if it names them, or asks for the history. Reads and writes of one key are not
//! affected. The node that receives the request filters, so its replicas may run any release.

use http::request::Parts;
use kvnode_api::MIRROR_RECORD_PREFIX;
use kvnode_api::headers::KV_HISTORY;

use super::query::parse_bytes;
use crate::api::problem::{ApiError, INVALID_HEADER};
use crate::node::internal_keys::{InternalKey, InternalKind};

/// The internal keys that one request shows.
#[derive(Debug)]
pub(super) struct KeyVisibility {
    /// The request's `prefix`, `start` and `key`.
    bounds: Vec<Vec<u8>>,
    has_history: bool,
}

impl KeyVisibility {
    /// Finds out which internal keys a listing or a watch asks for. The caller has validated the query, so decoding
    /// errors are ignored here.
    pub(super) fn of(parts: &Parts) -> Result<Self, ApiError> {
        let pairs = parts.uri.query().unwrap_or_default().split('&');
        let parameters: Vec<_> = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
        let mut bounds = Vec::new();
        for bound_name in ["prefix", "start", "key"] {
            let values = parameters.iter().filter(|(name, _)| *name == bound_name);
            bounds.extend(values.filter_map(|(_, value)| parse_bytes(bound_name, value).ok()));
        }

        let has_history = match parts.headers.get(KV_HISTORY).map(http::HeaderValue::as_bytes) {
            Some(b"true") => true,
            Some(b"false") => false,
            Some(_) => return Err(ApiError::new(INVALID_HEADER, "kv-history must be true or false")),
            None => is_backup(&parameters),
        };
        Ok(Self { bounds, has_history })
    }

    /// Whether a watch reports the key.
    pub(super) fn shows(&self, key: &[u8]) -> bool {
        InternalKey::parse(key).is_none_or(|internal| {
            (self.has_history && internal.kind == InternalKind::StateVersion)
                || self.bounds.iter().any(|bound| bound.starts_with(internal.stem))
        })
    }

    /// Whether a listing has the key. Queue keys always expire, so a backup keeps a key that only looks like one.
    pub(super) fn lists(&self, key: &[u8], expires: bool) -> bool {
        self.shows(key) || (self.has_history && !expires && !key.starts_with(MIRROR_RECORD_PREFIX.as_bytes()))
    }
}

/// Whether a listing pages through whole records, as a backup does. It needs the saved Terraform versions.
fn is_backup(parameters: &[(&str, &str)]) -> bool {
    parameters.contains(&("form", "records")) && parameters.iter().any(|(name, _)| *name == "limit")
}
