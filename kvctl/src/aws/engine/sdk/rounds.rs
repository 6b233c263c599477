//! Selects the steps that each round of `up` applies, and says when the rounds are over.
//!
//! `up` plans again after every round, so the steps are recognised by their actions. This file does no I/O.

use infra::plan::{Plan, PlanStep, StepAction};
use infra::topology::NodeName;

use crate::aws::nodes::boot::target_node;

/// The steps that no round applies.
pub(super) struct SkippedSteps {
    /// The removals of policies that the operator has confirmed. They come last, where a denial holds up nothing.
    policy_removals: Vec<PlanStep>,
    stopped_nodes: Vec<NodeName>,
}

impl SkippedSteps {
    pub(super) fn new(confirmed: &Plan, stopped_nodes: Vec<NodeName>) -> Self {
        Self { policy_removals: confirmed.filtered(PlanStep::only_removes_policies).steps, stopped_nodes }
    }

    /// Returns the part of `plan` that the next round applies.
    pub(super) fn due(&self, plan: &Plan) -> Plan {
        // `filtered` keeps a postponed step that another one needs. It also reorders, so it is used only if necessary.
        let has_postponed = plan.steps.iter().any(|step| self.is_postponed(step));
        let plan = if has_postponed { &plan.filtered(|step| !self.is_postponed(step)) } else { plan };
        plan.without(|step| self.waits_in_vain(step))
    }

    /// Whether `plan` has only skipped steps left.
    pub(super) fn is_settled(&self, plan: &Plan) -> bool {
        let possible = plan.without(|step| self.waits_in_vain(step));
        plan.blockers.is_empty() && possible.steps.iter().all(|step| self.is_postponed(step))
    }

    fn is_postponed(&self, step: &PlanStep) -> bool {
        self.policy_removals.iter().any(|removal| removal.action == step.action)
    }

    /// The target of a stopped node never becomes healthy, and without a quorum nor do the others.
    fn waits_in_vain(&self, step: &PlanStep) -> bool {
        let may_lack_quorum = !self.stopped_nodes.is_empty() && matches!(step.action, StepAction::Await { .. });
        target_node(step).is_some_and(|node| self.stopped_nodes.contains(&node) || may_lack_quorum)
    }
}
