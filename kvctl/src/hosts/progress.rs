//! Runs a playbook and shows its progress: one line for each host, with its latest task.
//!
//! Ansible announces a task before it evaluates the task's condition. A line therefore names a task only once it has
//! run, or has taken too long to be a skipped one. The result of the run is reported by the caller.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use infra::hosts::Host;
use kvnode_runtime::clock;

use super::control::ansible::{AnsibleEvent, AnsibleWorkspace, Error, Playbook, PlaybookResult, TaskStatus};
use crate::session::Session;
use crate::ui::progress::ProgressTask;

/// A task that has no result after this time is really running. Ansible skips one in tens of milliseconds.
const SKIP_TIME: Duration = Duration::from_secs(3);
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);

/// The tasks that a host's line may name.
#[derive(Default)]
struct HostActivity {
    /// The last task that was not skipped.
    executed: String,
    /// The task without a result yet.
    announced: Option<AnnouncedTask>,
}

struct AnnouncedTask {
    name: String,
    since: Instant,
}

impl HostActivity {
    fn start(&mut self, task: &str, now: Instant) {
        self.announced = Some(AnnouncedTask { name: strip_role(task), since: now });
    }

    fn finish(&mut self, task: &str, status: TaskStatus) {
        self.announced = None;
        match status {
            TaskStatus::Skipped => {}
            TaskStatus::Failed => self.executed = format!("{} failed", strip_role(task)),
            _ => self.executed = strip_role(task),
        }
    }

    fn describe(&self, now: Instant) -> &str {
        match &self.announced {
            Some(task) if now.duration_since(task.since) >= SKIP_TIME => &task.name,
            _ => &self.executed,
        }
    }
}

/// The progress display of one Ansible run.
pub(super) struct AnsibleDisplay {
    tasks: BTreeMap<String, ProgressTask>,
    /// The hosts that have begun a task, without those that became unreachable.
    activities: RefCell<BTreeMap<String, HostActivity>>,
}

impl AnsibleDisplay {
    pub(super) fn new(session: &Session, hosts: &[Host]) -> Self {
        let progress = session.ui.progress();
        let task = |host: &Host| {
            let node = &host.node;
            (node.name.to_string(), progress.task(format!("zone {}  {}  {}", node.zone, node.name, host.ssh_host)))
        };
        Self { tasks: hosts.iter().map(task).collect(), activities: RefCell::default() }
    }

    /// Runs a playbook, and passes its events to `sink` too.
    pub(super) async fn run(
        &self,
        workspace: &AnsibleWorkspace,
        playbook: &Playbook<'_>,
        mut sink: impl FnMut(&AnsibleEvent),
    ) -> Result<PlaybookResult, Error> {
        let mut on_event = |event: &AnsibleEvent| {
            self.handle_event(event);
            sink(event);
        };
        let mut run = pin!(workspace.run(playbook, &mut on_event));
        loop {
            if let Some(result) = clock::until(clock::monotonic_now() + REDRAW_INTERVAL, &mut run).await {
                return result;
            }
            for (host, activity) in self.activities.borrow().iter() {
                self.update_host(host, |line| line.waiting(activity.describe(clock::monotonic_now())));
            }
        }
    }

    fn handle_event(&self, event: &AnsibleEvent) {
        let mut activities = self.activities.borrow_mut();
        match event {
            AnsibleEvent::Start { host, task } => {
                activities.entry(host.clone()).or_default().start(task, clock::monotonic_now());
            }
            AnsibleEvent::Result { host, state: TaskStatus::Unreachable, .. } => {
                activities.remove(host);
                self.update_host(host, |line| line.failed("unreachable"));
            }
            AnsibleEvent::Result { host, task, state, .. } => {
                activities.entry(host.clone()).or_default().finish(task, *state);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_names_a_slow_task_but_no_skipped_one() {
        let start = clock::monotonic_now();
        let later = start + SKIP_TIME;
        let mut activity = HostActivity::default();
        activity.start("kvnode : Copy the program", start);
        assert_eq!(activity.describe(later), "Copy the program");
        activity.finish("kvnode : Copy the program", TaskStatus::Changed);

        activity.start("kvnode : Fail without a ring", later);
        assert_eq!(activity.describe(later), "Copy the program");
        activity.finish("kvnode : Fail without a ring", TaskStatus::Skipped);
        assert_eq!(activity.describe(later + SKIP_TIME), "Copy the program");

        activity.finish("kvnode : Start the service", TaskStatus::Failed);
        assert_eq!(activity.describe(later), "Start the service failed");
    }
}
