//! The result of `up --repair-only`: what was repaired, and what is left to a person.
//!
//! It reports what AWS shows. The nodes are not asked, so it is no health check.

use std::collections::BTreeMap;

use infra::plan::{NodeRepairs, RepairAction};
use infra::topology::NodeName;
use serde::Serialize;

use crate::aws::account::connection::{AwsConnection, AwsTarget};
use crate::aws::nodes::maintenance::{MaintenanceNotice, MaintenanceReport};
use crate::aws::resources::observe::ObservedPlan;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

#[derive(Serialize)]
pub(super) struct RepairReport {
    cluster: String,
    dry_run: bool,
    pub(super) repairs: BTreeMap<NodeName, RepairAction>,
    pub(super) left: Vec<String>,
    /// The reasons why a future repair would fail. They do not change the exit code.
    warnings: Vec<String>,
}

impl RepairReport {
    pub(super) fn new(target: &AwsTarget, dry_run: bool, repairs: BTreeMap<NodeName, RepairAction>) -> Self {
        Self { cluster: target.name.to_string(), dry_run, repairs, left: Vec::new(), warnings: Vec::new() }
    }

    /// Adds the skipped nodes, the differences from the specification, and the failures that EC2 reports.
    pub(super) async fn add_differences(
        &mut self,
        target: &AwsTarget,
        connected: &AwsConnection,
        current: &ObservedPlan,
        repairs: &NodeRepairs,
    ) {
        self.left.extend(repairs.skipped.iter().map(|(node, reason)| format!("{node} is not repaired: {reason}")));

        for step in &current.plan.steps {
            let would_be_repaired = self.dry_run && repairs.plan.steps.iter().any(|repair| repair.key == step.key);
            if !would_be_repaired {
                self.left.push(format!("{} {}: {}", step.kind().noun(), step.name, step.because));
            }
        }
        // A replacement has two steps with the same reason.
        self.left.dedup();

        let maintenance = MaintenanceReport::read(connected.cloud.clients(), &target.network, &current.observed).await;
        let failures = maintenance.notices.into_iter().filter(MaintenanceNotice::is_failure);
        self.left.extend(failures.map(|notice| notice.message));
    }

    pub(super) fn add_warnings(&mut self, causes: Vec<String>) {
        self.warnings.extend(causes.into_iter().map(|cause| format!("a lost instance would not be replaced: {cause}")));
    }

    /// Prints the report, and returns the exit code.
    pub(super) fn print(&self, session: &Session) -> Result<Exit, CommandError> {
        for warning in &self.warnings {
            session.ui.warn(format!("warning: {warning}"));
        }

        let is_settled = self.left.is_empty() && (self.repairs.is_empty() || !self.dry_run);
        session.print_result(self, |ui| if is_settled { ui.outcome(self.render()) } else { ui.text(self.render()) })?;
        Ok(if is_settled { Exit::Ok } else { Exit::Findings })
    }

    fn render(&self) -> String {
        if self.repairs.is_empty() && self.left.is_empty() {
            return format!("Cluster {}: nothing to repair.", self.cluster);
        }

        let repaired = match (self.repairs.len(), self.dry_run) {
            (0, _) => "no node was repaired".to_owned(),
            (count, true) => format!("{} would be repaired", pluralize(count, "node")),
            (count, false) => format!("{} repaired", pluralize(count, "node")),
        };
        let left = if self.left.is_empty() { "nothing else differs" } else { "a person is needed" };
        let mut text = format!("Cluster {}: {repaired}; {left}.", self.cluster);

        for (node, action) in &self.repairs {
            let what = match action {
                RepairAction::Launch => "a new instance for its volume",
                RepairAction::Start => "a start of its retired instance",
                RepairAction::Finish => "the rest of an earlier repair",
                RepairAction::Replace => "a new instance with the latest image",
            };
            text.push_str(&format!("\n  repair    {node}: {what}"));
        }
        text.extend(self.left.iter().map(|line| format!("\n  left      {line}")));
        if !self.left.is_empty() {
            text.push_str("\n  see it    kvctl cluster status");
        }
        text
    }
}
