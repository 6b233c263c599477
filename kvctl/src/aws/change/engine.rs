//! The interface between the stages of a node change and the engine that applies them.
//!
//! Each stage observes and plans again without another prompt. Its plan is therefore refused if it would stop a node
//! outside the stage's scope.

use std::time::Duration;

use infra::topology::NodeName;

use crate::aws::state::AwsCommand;
use crate::error::CommandError;
use crate::exit_code::Exit;

/// The part of an engine that applies stages.
pub(crate) trait StageEngine {
    /// Returns the timeout of one stage.
    fn timeout(&self) -> Duration;

    /// Creates the network of the command's target. Instances outside the scope keep their type and image.
    async fn apply_stage(&self, command: AwsCommand<'_>, scope: StageScope<'_>) -> Result<(), CommandError>;
}

/// The nodes that a stage may stop.
#[derive(Default, Clone, Copy)]
pub(crate) struct StageScope<'a> {
    /// Nodes that get new instances.
    pub(crate) replaced: &'a [NodeName],
    /// Nodes that have left the ring and are deleted with their volumes and secrets.
    pub(crate) retired: &'a [NodeName],
    /// Nodes that are already out of service.
    pub(crate) absent: &'a [NodeName],
    /// Leaving nodes that are down. Nothing is created, started or awaited for them.
    pub(crate) abandoned: &'a [NodeName],
}

/// The state of a node change after its stages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StagesOutcome {
    /// The change needs no stages, so the engine's plan is still to be applied.
    NotStaged,
    Complete,
    /// The ring is as desired, but the next `up` must delete some resources of retired nodes.
    DeletionsPending,
}

impl StageScope<'_> {
    /// Refuses a plan that stops nodes outside this stage's scope.
    pub(crate) fn check_stopped_nodes(&self, stopped: &[&str]) -> Result<(), CommandError> {
        let in_scope = [self.replaced, self.retired, self.absent].concat();
        let unexpected = stopped.iter().find(|node| in_scope.iter().all(|allowed| allowed.as_str() != **node));
        let Some(node) = unexpected else { return Ok(()) };
        Err(CommandError::new(Exit::Partial, format!("the next stage would stop {node} unexpectedly"))
            .hint("the stage was not started; to see what has changed: kvctl cluster plan"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_refuses_to_stop_nodes_outside_its_scope() {
        let replaced = ["a1".parse().expect("a name")];
        let scope = StageScope { replaced: &replaced, ..StageScope::default() };
        assert!(scope.check_stopped_nodes(&["a1"]).is_ok());
        assert!(scope.check_stopped_nodes(&["a1", "b1"]).is_err_and(|error| error.message().contains("stop b1")));
    }
}
