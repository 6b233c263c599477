//! The faults of a drill, and the trait through which providers inject them.
//!
//! Each provider describes what it did, because providers implement a partition differently.

use std::time::Duration;

use infra::topology::NodeName;

use crate::nodes::action::ActionError;
use crate::roll::driver::RollDriver;

/// A fault to inject into a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrillFault {
    /// The node is killed without warning, as in a power loss.
    Crash,
    /// The node is isolated from all other nodes, and keeps its in-memory state.
    Cut,
    /// The node's process is suspended, and its connections stay open.
    Pause,
}

/// Injects faults into a provider's nodes, and reverts them.
pub(crate) trait FaultInjector: RollDriver {
    /// Injects the fault into all `nodes` at once, and returns a description of it. `duration` is the planned duration.
    /// Remote nodes repair themselves some time after that, in case kvctl never does.
    fn break_nodes(
        &self,
        fault: DrillFault,
        nodes: &[NodeName],
        duration: Duration,
    ) -> impl Future<Output = Result<String, ActionError>>;

    /// Reverts a fully or partly injected fault. Idempotent. Dropping the driver also attempts a repair, without
    /// waiting.
    fn repair(&self) -> impl Future<Output = Result<(), ActionError>>;
}
