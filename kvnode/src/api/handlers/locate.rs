//! Reports which node of this zone holds a key, so that a client's next request for that key saves a hop.
//!
//! A request asks with `Kv-Locate`, and the response names the node in `Kv-Replica`. That is only advice, since any node
//! serves any key.

use http::HeaderValue;
use http::request::Parts;
use kvnode_api::headers::KV_LOCATE;

use super::action::ApiAction;
use super::kv;
use crate::node::service::NodeService;

/// Returns the value of `Kv-Replica` for an authorized request, if it asks for one and there is a better node.
pub(super) fn replica_header(node: &impl NodeService, action: ApiAction, parts: &Parts) -> Option<HeaderValue> {
    let is_on_one_key = matches!(action, ApiAction::Get | ApiAction::Write | ApiAction::Delete);
    if !is_on_one_key {
        return None;
    }
    let wants_location = parts.headers.get(KV_LOCATE).is_some_and(|value| value == "true");
    if !wants_location {
        return None;
    }

    let key = kv::key_from_path(parts).ok()?;
    let replica = node.replica_in_zone(&key)?;
    HeaderValue::from_str(replica.as_str()).ok()
}
