//! What a drill does to nodes, and what a provider does for it.
//!
//! Each provider says in words what it did, because "partition" is not the same everywhere.

use std::time::Duration;

use infra::topology::NodeName;

use crate::rolling::driver::{Driver, Failed};

/// What happens to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It ends without a word, as if its power had gone.
    Crash,
    /// It is cut off: it hears no other node and no other hears it, and it comes back with what it knew.
    Cut,
}

/// A provider's way to break nodes and to repair them.
pub trait Breaking: Driver {
    /// Breaks nodes, all at once; says in words what was done to them. They are to be repaired after `lasts`: a provider
    /// whose nodes are elsewhere has them repair themselves some time later, should nobody come.
    fn break_nodes(
        &self,
        fault: Fault,
        nodes: &[NodeName],
        lasts: Duration,
    ) -> impl Future<Output = Result<String, Failed>>;

    /// Repairs what was broken, wholly or in part. May be repeated. A driver that is dropped with broken nodes repairs them
    /// as well as it can without waiting.
    fn repair(&self) -> impl Future<Output = Result<(), Failed>>;
}
