//! Renders a plan as text: the verdict, then one line per node.
//!
//! The caller adds colours.

use std::fmt;

use super::{ProcessAction, ProcessPlan, ProcessRisk};

impl fmt::Display for ProcessPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count =
            |is_counted: fn(&ProcessAction) -> bool| self.steps.iter().filter(|step| is_counted(&step.action)).count();
        if self.is_empty() {
            return write!(f, "NO CHANGES  {} nodes are up to date", self.steps.len());
        }

        if self.blockers.is_empty() {
            let counts = [
                (count(|action| *action == ProcessAction::Start), "to start"),
                (count(|action| matches!(action, ProcessAction::Restart { .. })), "to restart one by one"),
                (count(|action| matches!(action, ProcessAction::Adopt { .. })), "to adopt"),
                (count(|action| *action == ProcessAction::Await), "to wait for"),
            ];
            let counted =
                counts.into_iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
            let counted = counted.collect::<Vec<_>>().join(", ");
            let ring = if self.forms_ring { "the ring will be formed" } else { "" };
            let separator = if counted.is_empty() || ring.is_empty() { "" } else { "; " };
            write!(f, "CHANGES  {counted}{separator}{ring}")?;
        } else {
            write!(f, "BLOCKED  the plan cannot be applied, for {} reasons", self.blockers.len())?;
            for blocker in &self.blockers {
                write!(f, "\n  {blocker}")?;
            }
        }

        let name_width = self.steps.iter().map(|step| step.node.as_str().len()).max().unwrap_or(0);
        let zone_width = self.steps.iter().map(|step| step.zone.as_str().len()).max().unwrap_or(0);
        for step in &self.steps {
            let risk = if step.risk == ProcessRisk::Disruptive { " (interrupts its requests in flight)" } else { "" };
            write!(
                f,
                "\n  {:<7}  {:<name_width$}  zone {:<zone_width$}  {}{risk}",
                step.action, step.node, step.zone, step.because
            )?;
        }
        Ok(())
    }
}
