//! Operations on the ring. They need only the API, so they are the same for every provider.
//!
//! `change` starts a ring change and waits for it, `rebalance` adds a preview, `receivers` checks the nodes that would
//! get data, and `resize` adds and removes nodes for `cluster up`. `repair`, `compact` and `reclaim` run on each of the
//! `members`.

pub(crate) mod change;
pub(crate) mod compact;
pub(crate) mod members;
pub(crate) mod nodes;
pub(crate) mod rebalance;
pub(crate) mod receivers;
pub(crate) mod reclaim;
pub(crate) mod recover;
pub(crate) mod repair;
pub(crate) mod resize;
