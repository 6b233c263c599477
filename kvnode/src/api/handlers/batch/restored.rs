//! Recognizes the creates with which a restore loads a closed cluster.
//!
//! The node writes them without a vote, at the cost of a plain put. `protocol::register::restored` explains why that is
//! safe. The node hands a create back if its key already has a record, or if the ring has opened meanwhile.

use http::request::Parts;
use protocol::quorum::Consistency;
use protocol::record::Value;

use crate::admission::AdmissionTicket;
use crate::api::body;
use crate::api::handlers::state::Api;
use crate::api::handlers::{kv, restore};
use crate::api::types::{BatchOperation, times};
use crate::node::operation::{BatchItem, OperationOptions};
use crate::node::service::NodeService;

/// How the creates of a batch are written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Creates {
    ByVote,
    Restored,
}

impl Creates {
    pub(super) fn of<S: NodeService>(api: &Api<S>, parts: &Parts, options: OperationOptions) -> Self {
        let is_restore = restore::is_restore_request(parts) && api.node.is_closed() == Some(true);
        if is_restore && options.consistency == Consistency::Quorum { Self::Restored } else { Self::ByVote }
    }

    /// Converts a create of a restore for the node. Returns `None` for any other operation, and for an invalid one.
    pub(super) fn to_restored_item<S: NodeService>(
        self,
        api: &Api<S>,
        operation: &BatchOperation,
        ticket: &mut AdmissionTicket,
    ) -> Option<BatchItem> {
        let BatchOperation::Put {
            key, value, content_type, content_encoding, ttl, if_match: None, if_none_match, ..
        } = operation
        else {
            return None;
        };
        if self != Self::Restored || if_none_match.as_deref() != Some("*") {
            return None;
        }

        // Every attempt must write the same record, so the expiry must be a timestamp and not a duration.
        let expires_at = match ttl {
            Some(text) => Some(times::parse_moment(text)?),
            None => None,
        };
        let key = kv::parse_key(key).ok()?;
        let media = (content_type.as_deref(), content_encoding.as_deref());
        let value = super::parse_put_value(api, value, media, ttl.as_deref()).ok()?;

        let bytes = body::attach_reservation(value.bytes, ticket, &api.shared.bodies);
        Some(BatchItem::Restore(key, Value { bytes, content_type: value.content_type, expires_at }))
    }
}
