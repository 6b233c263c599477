//! Describes the parameters and the events of a watch.
//!
//! OpenAPI 3.1 has no schema for the items of a stream, so generators take that of the response for one event's data.

#![expect(dead_code, reason = "only the derived descriptions are used")]

use serde::Serialize;
use utoipa::{IntoParams, ToSchema};

use crate::api::types::ListItem;

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub(in crate::api::handlers) struct WatchKeys {
    /// Only keys with this prefix
    #[param(max_length = 1025)]
    prefix: Option<String>,
    /// Instead of `prefix`: exactly this key
    #[param(min_length = 1, max_length = 1024)]
    key: Option<String>,
    /// The id of the event to resume after
    cursor: Option<String>,
    /// `false`: skip the current values, and send only changes
    present: Option<bool>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(in crate::api::handlers) struct Resume {
    /// Like `cursor`, which it overrides
    #[param(rename = "Last-Event-ID", nullable = false)]
    last_event_id: Option<String>,
}

/// The data of one event of a watch. Ignore types that you do not know.
#[derive(Serialize, ToSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(in crate::api::handlers) enum WatchEvent {
    /// The key has this value.
    #[schema(title = "PutEvent")]
    Put(ListItem),
    /// The key was deleted, or has expired if `expires_at` is set.
    #[schema(title = "DeleteEvent")]
    Delete(ListItem),
    /// Changes may have been missed. All current values follow, and any other key is absent.
    #[schema(title = "ResetEvent")]
    Reset,
    /// All current values have been sent.
    #[schema(title = "CompleteEvent")]
    Complete,
}
