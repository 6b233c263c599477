//! The progress of an Ansible run: one line for each host, with its current task.
//!
//! The result of the run is reported by the caller.

use std::collections::BTreeMap;

use infra::hosts::Host;

use crate::provider::hosts::ansible::{AnsibleEvent, PlaybookResult, TaskStatus};
use crate::session::Session;
use crate::ui::progress::ProgressTask;

/// The progress display of one Ansible run.
pub(super) struct AnsibleDisplay {
    tasks: BTreeMap<String, ProgressTask>,
}

impl AnsibleDisplay {
    pub(super) fn new(session: &Session, hosts: &[Host]) -> Self {
        let progress = session.ui.progress();
        let task = |host: &Host| {
            let node = &host.node;
            (node.name.to_string(), progress.task(format!("zone {}  {}  {}", node.zone, node.name, host.ssh_host)))
        };
        Self { tasks: hosts.iter().map(task).collect() }
    }

    pub(super) fn handle_event(&self, event: &AnsibleEvent) {
        match event {
            AnsibleEvent::Start { host, task } => self.update_host(host, |line| line.waiting(&strip_role(task))),
            AnsibleEvent::Result { host, task, state: TaskStatus::Failed, .. } => {
                self.update_host(host, |line| line.waiting(&format!("{} failed", strip_role(task))));
            }
            AnsibleEvent::Result { host, state: TaskStatus::Unreachable, .. } => {
                self.update_host(host, |line| line.failed("unreachable"));
            }
            _ => {}
        }
    }

    fn update_host(&self, host: &str, draw: impl FnOnce(&ProgressTask)) {
        if let Some(line) = self.tasks.get(host) {
            draw(line);
        }
    }

    /// Shows each host's number of changed tasks. `result` is `None` after a failed run, and nothing is shown.
    pub(super) fn end(&self, result: Option<&PlaybookResult>) {
        let Some(result) = result else { return };
        for (host, line) in &self.tasks {
            let counts = result.counts.get(host).copied().unwrap_or_default();
            line.done(&match counts.changed {
                0 => "as desired".to_owned(),
                changed => format!("{changed} of {} tasks changed something", counts.ok),
            });
        }
    }
}

/// Strips the role from a task name such as `kvnode : Copy the program`.
pub(super) fn strip_role(task: &str) -> String {
    task.rsplit(" : ").next().unwrap_or(task).to_owned()
}
