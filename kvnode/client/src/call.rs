//! A request that any endpoint can serve, and the response or failure of one attempt.
//!
//! The properties of a call decide whether `send` may repeat it and whether `round` may hedge it.

use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Method, StatusCode};
use kvnode_api::headers::{KV_OPERATION, KV_PRIORITY};
use kvnode_api::types::Outcome;

use super::error::root_cause;
use crate::clock;

/// The maximum size of a response body. The server limits a page of values to much less.
const MAX_RESPONSE_BYTES: usize = 64 * 1024 * 1024;
const MAX_SMALL_BODY_BYTES: usize = 16 * 1024;
const MAX_SMALL_BATCH_BYTES: usize = 1024;

/// An HTTP request that is not tied to an endpoint.
#[derive(Clone)]
pub(super) struct ApiCall {
    pub(super) method: Method,
    pub(super) path_and_query: String,
    pub(super) body: Option<Bytes>,
    pub(super) content_type: Option<String>,
    pub(super) headers: Vec<(HeaderName, String)>,
    /// Whether the call is a read, or an idempotent request that is retried like one.
    pub(super) is_read: bool,
}

impl ApiCall {
    pub(super) fn read(path_and_query: impl Into<String>) -> Self {
        let path_and_query = path_and_query.into();
        Self { method: Method::GET, path_and_query, body: None, content_type: None, headers: Vec::new(), is_read: true }
    }

    /// A write with an idempotency key is applied at most once, and nodes report all its failures as unknown.
    pub(super) fn is_idempotent(&self) -> bool {
        self.is_read || self.headers.iter().any(|(name, _)| *name == KV_OPERATION)
    }

    pub(super) fn reads_keys(&self) -> bool {
        self.is_read && self.is_on_keys()
    }

    /// Whether a healthy node may take long: a listing, a view of the cluster, a large batch or a large value.
    pub(super) fn is_bulk(&self) -> bool {
        let target = &self.path_and_query;
        let bytes = self.body.as_ref().map_or(0, Bytes::len);
        if target.starts_with("/v1/batch") {
            return bytes > MAX_SMALL_BATCH_BYTES;
        }
        let is_quick = ["/v1/kv/", "/v1/kv?watch", "/version"].iter().any(|path| target.starts_with(path));
        !is_quick || bytes > MAX_SMALL_BODY_BYTES
    }

    /// Whether the call renews or releases a lock.
    pub(super) fn is_for_lease(&self) -> bool {
        self.headers.iter().any(|(name, _)| *name == KV_PRIORITY)
    }

    pub(super) fn ask_for_lease_priority(&mut self) {
        self.headers.push((KV_PRIORITY, "lease".to_owned()));
    }

    pub(super) fn is_on_keys(&self) -> bool {
        ["/v1/kv", "/v1/batch"].iter().any(|path| self.path_and_query.starts_with(path))
    }

    /// Whether the call is a view, the metrics or an admin request.
    pub(super) fn is_relayable(&self) -> bool {
        let path = &self.path_and_query;
        path == "/metrics" || (path.starts_with("/v1/") && !self.is_on_keys() && !path.starts_with("/v1/terraform/"))
    }

    /// Whether the call is a health probe, for which a 503 is a plain-text result and not an error.
    pub(super) fn is_probe(&self) -> bool {
        ["/livez", "/readyz"].iter().any(|path| self.path_and_query.starts_with(path))
    }

    /// The outcome to report when no node has stated one.
    pub(super) fn outcome_if_lost(&self) -> Outcome {
        if self.is_read { Outcome::NotApplied } else { Outcome::Unknown }
    }
}

/// A fully read HTTP response of any status.
pub(super) struct BufferedResponse {
    pub(super) endpoint: String,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// The outcome to report if this response cannot be understood.
    pub(super) outcome_if_unusable: Outcome,
}

impl BufferedResponse {
    /// Reads the body that follows `head`, which is the status and headers of a response or the error of the attempt.
    pub(super) async fn read(
        endpoint: &str,
        head: Result<reqwest::Response, AttemptError>,
        call: &ApiCall,
        deadline: Instant,
    ) -> Result<Self, AttemptError> {
        let mut response = head?;
        let announced_bytes = response.content_length().and_then(|length| usize::try_from(length).ok());
        let mut body = bytes::BytesMut::with_capacity(announced_bytes.unwrap_or(0).min(MAX_RESPONSE_BYTES));
        let status = response.status();
        let headers = std::mem::take(response.headers_mut());
        loop {
            match clock::until(deadline, response.chunk()).await.ok_or_else(AttemptError::timed_out)? {
                Ok(Some(chunk)) if body.len() + chunk.len() > MAX_RESPONSE_BYTES => return Err(AttemptError::TooLong),
                Ok(Some(chunk)) => body.extend_from_slice(&chunk),
                Ok(None) => break,
                Err(error) => return Err(AttemptError::Lost(root_cause(&error))),
            }
        }

        let endpoint = endpoint.to_owned();
        let outcome_if_unusable = call.outcome_if_lost();
        Ok(Self { endpoint, status, headers, body: body.freeze(), outcome_if_unusable })
    }
}

/// The reason that an attempt has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum AttemptError {
    /// The request was certainly not applied.
    #[error("{0}")]
    NotSent(String),
    /// The request may have been applied.
    #[error("{0}")]
    Lost(String),
    #[error("its response is longer than {MAX_RESPONSE_BYTES} bytes")]
    TooLong,
}

impl AttemptError {
    pub(super) fn timed_out() -> Self {
        Self::Lost("operation timed out".to_owned())
    }
}
