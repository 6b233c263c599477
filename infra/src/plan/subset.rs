//! Extracts a part of a plan that can be applied alone: the chosen steps and their dependencies.
//!
//! Steps are copied without replanning, and the ids of existing resources are kept. Steps may be reordered within their
//! dependencies.

use std::collections::{BTreeMap, BTreeSet};

use super::{Plan, PlanStep, StepAction, StepId};

impl Plan {
    /// Returns a plan of the `chosen` steps and their dependencies, with deletions as late as possible. Blockers are
    /// kept, and notes are dropped.
    #[must_use]
    pub(crate) fn only(&self, chosen: &BTreeSet<StepId>) -> Self {
        let included = self.with_dependencies(chosen);
        let order = self.sort_deletions_last(&included);

        // A step's id is its position, so the new order changes the ids.
        let new_ids: BTreeMap<StepId, StepId> = order.iter().enumerate().map(|(new, old)| (*old, new)).collect();
        let renumber = |old: &StepId| PlanStep {
            after: self.steps[*old].after.iter().map(|dependency| new_ids[dependency]).collect(),
            ..self.steps[*old].clone()
        };
        Self { steps: order.iter().map(renumber).collect(), notes: Vec::new(), ..self.clone() }
    }

    /// Returns the `chosen` steps and their direct and indirect dependencies. Ids that name no step are ignored.
    fn with_dependencies(&self, chosen: &BTreeSet<StepId>) -> BTreeSet<StepId> {
        let mut included: BTreeSet<StepId> = BTreeSet::new();
        let mut pending: Vec<StepId> = chosen.iter().copied().filter(|step| *step < self.steps.len()).collect();
        while let Some(step) = pending.pop() {
            if included.insert(step) {
                pending.extend(&self.steps[step].after);
            }
        }
        included
    }

    /// Returns a plan of the steps that satisfy `is_chosen`, and their dependencies.
    #[must_use]
    pub fn filtered(&self, is_chosen: impl Fn(&PlanStep) -> bool) -> Self {
        self.only(&(0..self.steps.len()).filter(|at| is_chosen(&self.steps[*at])).collect::<BTreeSet<_>>())
    }

    /// Returns the plan without the deletions that no other step needs.
    #[must_use]
    pub fn without_deletions(&self) -> Self {
        self.filtered(|step| !matches!(step.action, StepAction::Delete { .. }))
    }

    /// Returns the plan without the steps that satisfy `is_excluded`, and without those that depend on them.
    #[must_use]
    pub fn without(&self, is_excluded: impl Fn(&PlanStep) -> bool) -> Self {
        // Steps depend only on earlier ones, so one pass also drops the indirect dependents.
        let mut kept = BTreeSet::new();
        for (id, step) in self.steps.iter().enumerate() {
            if !is_excluded(step) && step.after.is_subset(&kept) {
                kept.insert(id);
            }
        }
        // `only` reorders the steps and drops the notes, so it is skipped if nothing is excluded, and the notes are
        // restored otherwise.
        if kept.len() == self.steps.len() {
            self.clone()
        } else {
            Self { notes: self.notes.clone(), ..self.only(&kept) }
        }
    }

    /// Returns a plan of only the first step, if that has no dependencies.
    #[must_use]
    pub fn first(&self) -> Option<Self> {
        let first = self.steps.first().filter(|step| step.after.is_empty())?;
        Some(Self { steps: vec![first.clone()], ..self.clone() })
    }

    /// Sorts the steps in dependency order, picking a deletion only when no other step is ready.
    fn sort_deletions_last(&self, steps: &BTreeSet<StepId>) -> Vec<StepId> {
        let mut remaining = steps.clone();
        let mut order = Vec::with_capacity(steps.len());
        let is_deletion = |step: StepId| matches!(self.steps[step].action, StepAction::Delete { .. });
        while let Some(&earliest) = remaining.first() {
            let ready = remaining.iter().copied().filter(|step| self.steps[*step].after.is_disjoint(&remaining));
            // Steps depend only on earlier ones, so `ready` always includes `earliest`.
            let next = ready.min_by_key(|step| (is_deletion(*step), *step)).unwrap_or(earliest);
            remaining.remove(&next);
            order.push(next);
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::NetworkSpec;
    use crate::plan::tests::build_desired_resources;
    use crate::plan::tests::cloud_model::CloudModel;
    use crate::resource::Kind;

    #[test]
    fn subset_includes_dependencies_and_applies() {
        let desired = build_desired_resources(NetworkSpec::default());
        let world = CloudModel::empty();
        let plan = Plan::between(&desired, &world.observed);
        for at in 0..plan.steps.len() {
            let part = plan.only(&BTreeSet::from([at]));
            let mut world = world.clone();
            world.apply(&part);
            assert!(part.steps.iter().any(|step| step.key == plan.steps[at].key));
            assert!(part.steps.len() <= at + 1);
        }
    }

    #[test]
    fn creations_come_before_deletions() {
        let desired = build_desired_resources(NetworkSpec::default());
        let mut world = CloudModel::of(&desired);
        // One extra rule and one missing rule.
        let rules = world.ids(|one| one.kind() == Kind::SecurityGroupRule);
        let (kind, id) = rules[0].clone();
        let missing = world.get_mut(kind, &id).spec.clone();
        world.remove(kind, &id);
        let crate::resource::Spec::SecurityGroupRule(mut extra) = missing else { panic!("a rule") };
        extra.ports = Some(crate::resource::PortRange { from: 22, to: 22 });
        let _id = world.push_untagged(crate::resource::Spec::SecurityGroupRule(extra));
        let plan = Plan::between(&desired, &world.observed);
        let all: BTreeSet<StepId> = (0..plan.steps.len()).collect();
        let actions: Vec<bool> =
            plan.only(&all).steps.iter().map(|step| matches!(step.action, StepAction::Delete { .. })).collect();
        assert_eq!(actions, [false, true]);
        assert_eq!(plan.only(&all).first().map(|plan| plan.steps.len()), Some(1));
    }
}
