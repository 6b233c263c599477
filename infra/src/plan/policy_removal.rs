//! Recognises the steps that only take policies away from a role.
//!
//! Organisations attach policies to every instance role, and an operator may not be allowed to detach them. No node
//! needs such a step, so `up` takes it last, where a denial holds up nothing else.

use super::{FieldDifference, PlanStep, StepAction};
use crate::resource::{Role, Spec};

impl PlanStep {
    /// Whether the step updates a role that already has everything that it needs.
    #[must_use]
    pub fn only_removes_policies(&self) -> bool {
        let StepAction::Update { resource, changes, .. } = &self.action else { return false };
        let Spec::Role(role) = &resource.spec else { return false };

        changes.iter().all(|FieldDifference { field, from: observed, .. }| match field.as_str() {
            "managed policies" => role.managed_policies.iter().all(|arn| observed.split(", ").any(|one| one == arn)),
            // With the policy for another VPC, no node could read its key.
            "policies" if observed.contains(Role::VPC_POLICY) => false,
            "policies" => role.policies.iter().all(|(name, text)| observed.contains(&format!("{name}: {text}"))),
            _ => false,
        })
    }
}
