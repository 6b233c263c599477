//! Asks a node whether it would accept puts, without changing a key.
//!
//! The puts are real requests, so they count against the token's rate, and a refusal appears in the audit log.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::{Client, Options};
use kvnode_api::types::{BatchOperation, BatchRequest, BatchResponse};

use super::{REQUEST_TIMEOUT, RETRY_TIMEOUT, RetryState, is_retryable};

/// Sends puts that cannot be applied. The node checks the token and the size (413) before it rejects a put for its
/// other fields.
pub(super) async fn send(
    client: &Client,
    keys: impl IntoIterator<Item = String>,
    size: usize,
) -> Result<BatchResponse, kvclient::Error> {
    let put = |key| BatchOperation::Put {
        key,
        value: STANDARD.encode(vec![0; size]),
        content_type: None,
        content_encoding: None,
        // Each of these two prevents the write: the TTL is invalid, and a weak ETag never matches.
        ttl: Some("0s".to_owned()),
        if_match: Some("W/\"preflight\"".to_owned()),
        if_none_match: None,
        operation: None,
    };
    let request = BatchRequest { operations: keys.into_iter().map(put).collect() };
    let options = Options { timeout: Some(REQUEST_TIMEOUT), ..Options::default() };

    let mut attempts = RetryState::begin(client.clone(), RETRY_TIMEOUT);
    loop {
        match attempts.client.batch_results(&request, options).await {
            Err(error) if is_retryable(&error) && attempts.back_off().await => {}
            result => return result,
        }
    }
}
