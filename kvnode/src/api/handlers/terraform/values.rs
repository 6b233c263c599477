//! Reads and conditionally writes the values of states and of their saved versions.
//!
//! Each operation uses a quorum and has its own deadline. Nothing is retried here.

use bytes::Bytes;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::stamp::Stamp;

use super::stored::{CODEC_BYTES, StoredState};
use crate::admission::AdmissionTicket;
use crate::api::body;
use crate::api::handlers::outcome::{self, ConditionalOutcome, record_failure};
use crate::api::handlers::state::Api;
use crate::api::limits::DEFAULT_TIMEOUT;
use crate::api::problem::{ApiError, TOO_LARGE};
use crate::metrics::Operation;
use crate::node::operation::{CasCondition, ConditionalWrite, OperationOptions, PutValue};
use crate::node::service::NodeService;
use crate::runtime::clock;

pub(super) async fn load<S: NodeService>(api: &Api<S>, key: &Key) -> Result<Option<(Stamp, Bytes)>, ApiError> {
    let got = api
        .node
        .get(key.clone(), quorum_options())
        .await
        .map_err(|failed| record_failure(api, Operation::Get, &failed))?;
    Ok(got.value.map(|(stamp, value)| (stamp, value.bytes)))
}

/// Writes `stored` as a value of at most `max` bytes; `None` deletes the key. Returns whether the condition held.
pub(super) async fn write_if<S: NodeService>(
    api: &Api<S>,
    key: &Key,
    condition: CasCondition,
    stored: Option<StoredState>,
    max: usize,
    ticket: &mut AdmissionTicket,
) -> Result<bool, ApiError> {
    let bytes = stored.map(|stored| stored.to_value());
    if bytes.as_ref().is_some_and(|bytes| bytes.len() > max) {
        return Err(ApiError::new(TOO_LARGE, format!("the state and its lock exceed the {max} bytes of a value")));
    }

    let bytes = bytes.map(|bytes| body::attach_reservation(bytes, ticket, &api.shared.bodies));
    let value = bytes.map(|bytes| PutValue { bytes, content_type: Some("application/gzip".into()), ttl: None });

    let write = ConditionalWrite { condition, id: None, issued: None, session: None, value };
    let decided = outcome::write_if(api, key.clone(), write, quorum_options()).await?;
    Ok(matches!(decided, ConditionalOutcome::Applied(_)))
}

/// Returns the memory for one change: the old value, the new value, an upload buffer that may have doubled, and the
/// codec.
pub(super) fn working_memory<S>(api: &Api<S>) -> usize {
    4 * api.shared.limits.max_value_bytes + CODEC_BYTES
}

pub(super) fn default_deadline() -> std::time::Instant {
    clock::monotonic_now() + DEFAULT_TIMEOUT
}

pub(super) fn quorum_options() -> OperationOptions {
    OperationOptions { consistency: Consistency::Quorum, deadline: default_deadline() }
}
