//! Replaces the nodes' general advice by what works for a cluster that this machine manages.
//!
//! The nodes know neither why a peer is down nor what earlier commands have left unfinished. This changes only kvctl's copy
//! of their health document.

use infra::topology::NodeName;
use kvnode_api::health::RESTORE_TOPIC;
use kvnode_api::types::{Advice, ConditionKind};

use super::status::ClusterAssessment;
use crate::lifecycle::unfinished::{Operation, Unfinished, admit};
use crate::nodes::bootstrap::LOWER_FLOOR_ADVICE;

impl ClusterAssessment {
    /// Adds what is unfinished, and advises `node start` wherever it would work. `can_start` holds for a node whose kvnode
    /// is not running, on a machine and a disk that are in order.
    pub(crate) fn with_remedies(mut self, unfinished: Unfinished, can_start: impl Fn(&NodeName) -> bool) -> Self {
        let is_admitted = admit(Operation::StartNode, &unfinished).is_ok();
        for condition in self.evaluation.health.iter_mut().flat_map(|health| &mut health.conditions) {
            if let Some(command) =
                unfinished.restore().unfinished.as_ref().filter(|_| condition.topic.as_deref() == Some(RESTORE_TOPIC))
            {
                condition.advice.commands = vec![command.clone()];
            }

            let is_away = matches!(condition.kind, ConditionKind::NodeDown | ConditionKind::NodeUnreachable);
            let Some(Ok(node)) = condition.node.as_deref().map(str::parse::<NodeName>) else { continue };
            if is_away && let Some(advice) = unfinished.advice_for_rolled_node(&node) {
                condition.advice = advice;
            } else if is_away && is_admitted && can_start(&node) {
                condition.advice =
                    Advice { action: format!("start {node}"), commands: vec![format!("kvctl node start {node}")] };
            }
        }
        let has_ring = self.health().is_some_and(|health| health.epoch > 0);
        self.unfinished = if has_ring { unfinished.apart_from_restore() } else { unfinished };
        self
    }

    /// Adds the way out if full disks have stopped the writes. It does not apply in AWS, where new instances start with the
    /// recorded settings.
    pub(crate) fn with_lower_floor_advice(mut self) -> Self {
        if let Some(health) = &mut self.evaluation.health
            && health.availability.unwritable > 0
            && let Some(last) =
                health.conditions.iter_mut().rfind(|condition| condition.kind == ConditionKind::DiskFull)
        {
            // It stays out of `commands`, because a program that runs those must not stop the cluster.
            last.advice.action.push_str(&format!("; {LOWER_FLOOR_ADVICE}"));
        }
        self
    }
}
