//! The cluster's tokens: this node's copy (`state`), its exchange with peers (`exchange`), and changes (`change`).
//!
//! Every node has the whole list on disk, so authentication needs neither a quorum nor a read, and no key route can
//! reach the list. The rules for merging and changing it are in `kvnode_api::tokens`.

pub(super) mod change;
pub(super) mod exchange;
pub(super) mod state;
