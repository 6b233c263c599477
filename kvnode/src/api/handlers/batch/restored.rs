//! The creates of a batch with `restore=true`, with which a restore loads a closed cluster.
//!
//! The node writes them without a vote, at the cost of a plain put; see `protocol::register::restored`. Such a write stores
//! no result by which a vote could recognize it. So these creates are never put to a vote instead: a batch that is read
//! late would bring back the keys that clients have deleted since. They get `needs-vote`, and the client sends them again
//! without the parameter. A node of 0.9.0 refuses the parameter, so it cannot vote on them either.

use kvnode_api::put;
use protocol::quorum::Consistency;
use protocol::record::Value;

use crate::admission::AdmissionTicket;
use crate::api::body;
use crate::api::handlers::kv;
use crate::api::handlers::state::Api;
use crate::api::problem::{ApiError, NEEDS_VOTE};
use crate::api::types::{BatchOperation, times};
use crate::node::operation::{BatchItem, OperationOptions};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// How the creates of a batch are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Creates {
    ByVote,
    Restored,
}

impl Creates {
    pub(super) fn restores(self, operation: &BatchOperation) -> bool {
        self == Self::Restored && matches!(operation, BatchOperation::Put { if_none_match: Some(_), .. })
    }
}

/// Converts a create of a restore for the node. Returns `None` if it is invalid, or if only a vote can write it.
pub(super) fn to_batch_item<S: NodeService>(
    api: &Api<S>,
    operation: &BatchOperation,
    options: OperationOptions,
    ticket: &mut AdmissionTicket,
) -> Option<BatchItem> {
    let BatchOperation::Put { key, value, content_type, content_encoding, ttl, if_match: None, if_none_match, .. } =
        operation
    else {
        return None;
    };
    if options.consistency != Consistency::Quorum || if_none_match.as_deref() != Some("*") {
        return None;
    }

    // Every attempt must write the same record, so the expiry must be a timestamp and not a duration.
    let expires_at = match ttl {
        Some(text) => Some(times::parse_moment(text)?),
        None => None,
    };
    let key = kv::parse_key(key).ok()?;
    let media = (content_type.as_deref(), content_encoding.as_deref());
    let value = put::parse(value, media, ttl.as_deref(), api.shared.limits.max_value_bytes, clock::wall_micros).ok()?;

    let bytes = body::attach_reservation(value.bytes.into(), ticket, &api.shared.bodies);
    Some(BatchItem::Restore(key, Value { bytes, content_type: value.content_type, expires_at }))
}

pub(super) fn needs_vote_error() -> ApiError {
    ApiError::new(NEEDS_VOTE, "the cluster is open, or the key is not known to be new")
        .with_hint("send this create again without restore=true")
}
