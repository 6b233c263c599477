//! Which nodes exist, which are alive, and whether their clocks agree.
//!
//! Reading order: `identity` and `lineage` (this node and its processes), `gossip`, `members` (what the other groups
//! ask), `neighbours`, `clocks`. Membership never decides which node owns a partition; the ring does.

pub(super) mod clocks;
pub mod gossip;
pub(crate) mod identity;
pub(crate) mod lineage;
pub(super) mod members;
pub(super) mod neighbours;
