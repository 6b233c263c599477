//! The progress of a Terraform run: the number of finished resources, and the slowest pending one.
//!
//! [`ResourceProgress`] is pure. Warnings are shown at once; errors are reported when the command ends.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use infra::terraform::{DiagnosticSeverity, TerraformEvent, TerraformPhase};
use kvnode_runtime::clock;

use crate::error::CommandError;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::progress::ProgressTask;

const HEARTBEAT_POLL: Duration = Duration::from_secs(1);

/// The counts of finished, failed and pending resources.
#[derive(Debug, Default)]
struct ResourceProgress {
    total: usize,
    done: usize,
    failed: usize,
    /// The action and elapsed seconds of each pending resource, by address.
    waits: BTreeMap<String, (String, u64)>,
}

impl ResourceProgress {
    fn record_event(&mut self, event: &TerraformEvent) {
        let TerraformEvent::Apply { step, address, action, elapsed_seconds, .. } = event else { return };
        match step {
            TerraformPhase::Start | TerraformPhase::Progress => {
                self.waits.insert(address.clone(), (action.clone(), *elapsed_seconds));
            }
            TerraformPhase::Complete => {
                self.waits.remove(address);
                self.done += 1;
            }
            TerraformPhase::Errored => {
                self.waits.remove(address);
                self.failed += 1;
            }
        }
    }

    fn text(&self) -> String {
        let mut parts = Vec::new();
        if self.total > 0 {
            // `done` can exceed the total, which omits imported resources that Terraform then updates.
            parts.push(format!("{}/{}", self.done, self.total.max(self.done)));
        }
        if self.failed > 0 {
            parts.push(format!("{} failed", self.failed));
        }

        let longest_wait = self.waits.iter().max_by_key(|(_, (_, seconds))| *seconds);
        if let Some((address, (action, seconds))) = longest_wait {
            let others = self.waits.len() - 1;
            let more = if others == 0 { String::new() } else { format!(" and {others} more") };
            parts.push(format!("waiting for {address} ({action}, {seconds} s){more}"));
        }
        parts.join(", ")
    }
}

/// The progress display of one Terraform run.
pub(super) struct TerraformDisplay<'a> {
    session: &'a Session,
    task: ProgressTask,
    work: ResourceProgress,
    first_write_error: Option<CommandError>,
}

impl<'a> TerraformDisplay<'a> {
    /// `total` is the number of resources that the run changes, and may be 0.
    pub(super) fn new(session: &'a Session, name: &str, total: usize) -> Self {
        let task = session.ui.progress().task(format!("terraform {name}"));
        Self { session, task, work: ResourceProgress { total, ..ResourceProgress::default() }, first_write_error: None }
    }

    /// Keeps the heartbeats coming while Terraform is silent, as it is for most of a plan.
    pub(super) fn heartbeats(&self) -> impl Future<Output = Infallible> + use<> {
        let task = self.task.clone();
        async move {
            loop {
                clock::sleep(HEARTBEAT_POLL).await;
                task.beat();
            }
        }
    }

    pub(super) fn handle_event(&mut self, event: &TerraformEvent) {
        if self.session.settings.output == OutputMode::Jsonl
            && let Err(error) = self.session.ui.json_line(event)
        {
            self.first_write_error.get_or_insert(error);
        }
        if let TerraformEvent::Diagnostic(diagnostic) = event
            && diagnostic.severity == DiagnosticSeverity::Warning
        {
            self.session.ui.note(format!("warning  {}: {}", diagnostic.summary, diagnostic.detail));
        }
        self.work.record_event(event);
        self.task.waiting(&self.work.text());
    }

    /// Marks the run as succeeded or failed.
    ///
    /// # Errors
    /// The event stream could not be written.
    pub(super) fn end(self, succeeded: bool) -> Result<(), CommandError> {
        let text = self.work.text();
        if succeeded {
            self.task.done(&text);
        } else {
            self.task.failed(&text);
        }
        self.first_write_error.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_names_slowest_pending_resource() {
        let mut work = ResourceProgress { total: 3, ..ResourceProgress::default() };
        let mut take = |step, address: &str, seconds| {
            work.record_event(&TerraformEvent::Apply {
                step,
                address: address.to_owned(),
                action: "create".to_owned(),
                id: None,
                elapsed_seconds: seconds,
            });
            work.text()
        };
        assert_eq!(take(TerraformPhase::Start, "a", 0), "0/3, waiting for a (create, 0 s)");
        let _text = take(TerraformPhase::Start, "b", 0);
        assert_eq!(take(TerraformPhase::Progress, "b", 10), "0/3, waiting for b (create, 10 s) and 1 more");
        assert_eq!(take(TerraformPhase::Complete, "b", 12), "1/3, waiting for a (create, 0 s)");
        assert_eq!(take(TerraformPhase::Errored, "a", 2), "1/3, 1 failed");
        assert_eq!(ResourceProgress { total: 0, ..work }.text(), "1 failed", "a plan has no total");
    }
}
