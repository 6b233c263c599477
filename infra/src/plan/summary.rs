//! Counts a plan's changes and finds its highest risk.
//!
//! `render` formats the numbers.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{Plan, PlanStep, Risk, StepAction};
use crate::resource::ResourceKey;

/// Number of resources per action. Each resource is counted once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct PlanSummary {
    /// Number of resources to create, excluding replacements.
    pub create: usize,
    /// Number of resources to update in place.
    pub update: usize,
    /// Number of resources to delete, excluding replacements.
    pub delete: usize,
    /// Number of resources to delete and recreate.
    pub replace: usize,
    /// Number of resources that the plan only waits for.
    pub wait: usize,
}

impl Plan {
    /// Returns whether the plan has neither steps nor blockers.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.blockers.is_empty()
    }

    /// Returns all steps except those that only wait.
    pub fn changes(&self) -> impl Iterator<Item = &PlanStep> {
        self.steps.iter().filter(|step| !matches!(step.action, StepAction::Await { .. }))
    }

    /// The greatest risk of all steps.
    #[must_use]
    pub fn risk(&self) -> Risk {
        self.steps.iter().map(|step| step.risk).max().unwrap_or(Risk::Safe)
    }

    /// Returns the resources that are deleted and recreated.
    #[must_use]
    pub fn replaced(&self) -> BTreeSet<&ResourceKey> {
        let made: BTreeSet<&ResourceKey> = self.keys(|action| matches!(action, StepAction::Create { .. })).collect();
        self.keys(|action| matches!(action, StepAction::Delete { .. })).filter(|key| made.contains(key)).collect()
    }

    fn keys(&self, which: fn(&StepAction) -> bool) -> impl Iterator<Item = &ResourceKey> {
        self.steps.iter().filter(move |step| which(&step.action)).map(|step| &step.key)
    }

    /// Counts the affected resources by action.
    #[must_use]
    pub fn summary(&self) -> PlanSummary {
        let count = |is_counted: fn(&StepAction) -> bool| self.keys(is_counted).count();
        // A replacement has a create step and a delete step, but counts as neither.
        let replace = self.replaced().len();
        PlanSummary {
            create: count(|action| matches!(action, StepAction::Create { .. })) - replace,
            update: count(|action| matches!(action, StepAction::Update { .. })),
            delete: count(|action| matches!(action, StepAction::Delete { .. })) - replace,
            replace,
            wait: count(|action| matches!(action, StepAction::Await { .. })),
        }
    }
}
