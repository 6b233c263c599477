//! Splits a plan so that new alarms send no notification until their nodes report.
//!
//! A new alarm is evaluated at once, and notifies both when it fires for lack of data and when it first turns OK. So
//! `up` creates alarms muted, and unmutes them last.

use std::collections::BTreeSet;

use super::{Plan, PlanStep, StepAction};
use crate::resource::{DesiredResource, Kind, Spec};

fn only_unmutes(step: &PlanStep) -> bool {
    let StepAction::Update { changes, .. } = &step.action else { return false };
    step.kind() == Kind::Alarm && changes.iter().all(|change| change.field == "actions enabled")
}

#[doc(hidden)]
impl Plan {
    /// Returns the plan that creates its alarms muted, and unmutes none.
    #[must_use]
    pub fn with_alarms_muted(&self) -> Self {
        let mut plan = self.without(only_unmutes);
        for step in &mut plan.steps {
            if let StepAction::Create { resource: DesiredResource { spec: Spec::Alarm(alarm), .. } } = &mut step.action
            {
                alarm.actions_enabled = false;
            }
        }
        plan
    }

    /// Returns a plan of only the steps that unmute an alarm.
    #[must_use]
    pub fn unmuting_alarms(&self) -> Self {
        let steps = self.steps.iter().filter(|step| only_unmutes(step));
        Self { steps: steps.map(|step| PlanStep { after: BTreeSet::new(), ..step.clone() }).collect(), ..self.clone() }
    }
}
