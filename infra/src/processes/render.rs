//! Renders a plan as text: the verdict, then one line per node.
//!
//! The caller adds colours.

use std::fmt;

use super::{ProcessAction, ProcessPlan, ProcessRisk};

impl fmt::Display for ProcessPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return write!(f, "NO CHANGES  {} nodes are up to date", self.steps.len());
        }

        if self.blockers.is_empty() {
            write!(f, "CHANGES  {}", summarize_changes(self))?;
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

/// Summarises what the plan changes, for example `2 to start, 1 to adopt; the ring will be formed`.
fn summarize_changes(plan: &ProcessPlan) -> String {
    let count_steps =
        |is_counted: fn(&ProcessAction) -> bool| plan.steps.iter().filter(|step| is_counted(&step.action)).count();
    let counts = [
        (count_steps(|action| *action == ProcessAction::Start), "to start"),
        (count_steps(|action| matches!(action, ProcessAction::Restart { .. })), "to restart one by one"),
        (count_steps(|action| matches!(action, ProcessAction::Adopt { .. })), "to adopt"),
        (count_steps(|action| *action == ProcessAction::Await), "to wait for"),
    ];
    let nonzero_counts = counts.into_iter().filter(|(count, _)| *count > 0);
    let phrases: Vec<String> = nonzero_counts.map(|(count, label)| format!("{count} {label}")).collect();

    let mut clauses = Vec::new();
    if !phrases.is_empty() {
        clauses.push(phrases.join(", "));
    }
    if plan.forms_ring {
        clauses.push("the ring will be formed".to_owned());
    }
    clauses.join("; ")
}
