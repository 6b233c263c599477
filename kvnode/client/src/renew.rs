//! Renewals, which give a value a new TTL without changing or resending it.
//!
//! A renewal is sent as a batch, which a cluster's load balancer forwards like any other key operation.

use std::time::Duration;

use http::Method;

use super::call::ApiCall;
use super::operations::{option_parameters, with_query};
use super::{Client, Error, Options};
use kvnode_api::key_text;
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResponse};

/// The result of a renewal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Renewed {
    /// The value has the new TTL.
    Done {
        /// The new ETag, including its quotes.
        etag: String,
    },
    /// The key has no value.
    Absent,
    /// The key's ETag differs from `if_match`, and nothing was changed.
    NotMet {
        /// The ETag of the current value.
        etag: Option<String>,
    },
}

impl Client {
    /// Makes a key expire `ttl` from now, truncated to milliseconds. With `if_match`, the key must still have that
    /// ETag.
    pub async fn renew(
        &self,
        key: &[u8],
        ttl: Duration,
        if_match: Option<&str>,
        options: Options,
    ) -> Result<Renewed, Error> {
        let ttl = format!("{}ms", ttl.as_millis());
        let renewal = BatchOperation::Renew { key: key_text::encode(key), ttl, if_match: if_match.map(str::to_owned) };
        let body = BatchRequest { operations: vec![renewal] };
        let call = ApiCall {
            method: Method::POST,
            path_and_query: with_query("/v1/batch".to_owned(), &option_parameters(options)),
            body: Some(serde_json::to_vec(&body).expect("invariant: API bodies serialize").into()),
            content_type: Some("application/json".to_owned()),
            headers: Vec::new(),
            // Not safe to retry: a successful first attempt changes the ETag.
            is_read: false,
        };

        let response = self.send(&call).await?;
        let endpoint = response.endpoint.clone();
        let missing_result = response.bad_response_error("the response has no result".to_owned());
        let Some(result) = response.json::<BatchResponse>()?.results.pop() else { return Err(missing_result) };

        match (result.status, result.etag, result.problem) {
            (200..=299, Some(etag), _) => Ok(Renewed::Done { etag }),
            (404, ..) => Ok(Renewed::Absent),
            (412, etag, _) => Ok(Renewed::NotMet { etag }),
            (.., Some(problem)) => Err(Error::Refused { endpoint, problem: Box::new(problem) }),
            _ => Err(missing_result),
        }
    }
}
