//! One run of a playbook: its lines become events, and its exit becomes a result or a typed error.
//!
//! A playbook can be killed and run again at any time, so it runs through `external_tool::run_piped`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kvnode_runtime::clock;
use serde_json::Value;

use super::{AnsibleBinary, AnsibleEvent, Error, TaskCounts, TaskStatus, sources};
use crate::state::{self, ClusterDir};
use crate::tools::embedded::write_if_changed;
use crate::tools::external_tool::{self, IoError, LineSplitter};

/// Ansible's working directory, inside the cluster's directory.
const WORKSPACE_DIR: &str = "ansible";
const INVENTORY: &str = "hosts.json";
const CALLBACK: &str = "kvctl_events";
/// Number of log lines to show when Ansible reports no failed host.
const LOG_TAIL_LINES: usize = 8;
/// Maximum size of an event line, which can hold the whole output of a failed task.
const MAX_LINE_BYTES: usize = 16 * 1024 * 1024;

/// The playbooks and inventory in a cluster's directory. They can be deleted at any time: the next command recreates
/// them.
#[derive(Debug, Clone)]
pub(crate) struct AnsibleWorkspace {
    dir: PathBuf,
    binary: AnsibleBinary,
}

/// A playbook to run.
#[derive(Debug, Clone)]
pub(crate) struct Playbook<'a> {
    /// The file name, for example `bootstrap.yml`.
    pub name: &'static str,
    /// The hosts for `--limit`; empty means all hosts.
    pub only: &'a [String],
    /// The value of `--extra-vars`.
    pub variables: Value,
    /// Whether to run in check mode, which changes nothing.
    pub check: bool,
    /// Timeout of the whole run.
    pub limit: Duration,
}

/// A task that failed on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HostFailure {
    pub host: String,
    pub task: String,
    /// The failed task's error message.
    pub words: String,
}

/// The result of a successful playbook run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PlaybookResult {
    /// Task counts by host.
    pub counts: std::collections::BTreeMap<String, TaskCounts>,
    /// Host and task of everything that was changed, or would be.
    pub changes: Vec<(String, String)>,
}

impl PlaybookResult {
    /// Whether the playbook changed any host.
    #[must_use]
    pub(crate) fn changed(&self) -> bool {
        !self.changes.is_empty()
    }
}

/// Accumulates the events of a playbook run.
#[derive(Default)]
struct EventCollector {
    result: PlaybookResult,
    failures: Vec<HostFailure>,
    finished: bool,
}

impl EventCollector {
    fn record(&mut self, event: &AnsibleEvent) {
        match event {
            AnsibleEvent::Result { host, task, state: TaskStatus::Changed, .. } => {
                self.result.changes.push((host.clone(), task.clone()));
            }
            AnsibleEvent::Result {
                host,
                task,
                state: TaskStatus::Failed | TaskStatus::Unreachable,
                words: message,
            } => {
                self.failures.push(HostFailure { host: host.clone(), task: task.clone(), words: message.clone() });
            }
            AnsibleEvent::End { hosts } => {
                self.result.counts.clone_from(hosts);
                self.finished = true;
            }
            _ => {}
        }
    }

    /// Returns the failure of each failed host. Rescued failures are omitted.
    fn take_failures(&mut self) -> Vec<HostFailure> {
        let mut failures: Vec<HostFailure> = Vec::new();
        for failure in std::mem::take(&mut self.failures) {
            let counts = self.result.counts.get(&failure.host);
            let was_rescued = counts.is_some_and(|counts| counts.failures + counts.unreachable == 0);
            if !was_rescued {
                // A host's last failure is the one that stopped it.
                failures.retain(|earlier| earlier.host != failure.host);
                failures.push(failure);
            }
        }
        failures
    }
}

impl AnsibleWorkspace {
    /// Writes the playbooks and the inventory into the cluster's directory.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub(crate) fn prepare(dir: &ClusterDir, binary: AnsibleBinary, inventory: &Value) -> Result<Self, Error> {
        let dir = dir.root().join(WORKSPACE_DIR);
        sources::write(&dir)?;
        write_if_changed(&dir.join(INVENTORY), &format!("{inventory:#}\n"))?;
        Ok(Self { dir, binary })
    }

    /// Runs a playbook to completion, and passes its events to `sink`.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn run(
        &self,
        playbook: &Playbook<'_>,
        sink: &mut dyn FnMut(&AnsibleEvent),
    ) -> Result<PlaybookResult, Error> {
        let log = self.dir.join(playbook.name).with_extension("log");
        let mut collector = EventCollector::default();
        let mut on_line = |line: &str| {
            let event = AnsibleEvent::parse(line);
            collector.record(&event);
            sink(&event);
        };
        let run =
            external_tool::run_piped(self.command(playbook), &log, LineSplitter::new(MAX_LINE_BYTES, &mut on_line));
        match clock::until(clock::monotonic_now() + playbook.limit, run).await {
            None => Err(Error::Late { playbook: playbook.name, limit: playbook.limit }),
            Some(Err(IoError { action, path, source })) => Err(state::Error::Io { action, path, source }.into()),
            Some(Ok(status)) => run_result(playbook.name, &status, collector, &log),
        }
    }

    fn command(&self, playbook: &Playbook<'_>) -> Command {
        let mut command = self.binary.command();
        command.current_dir(&self.dir).args(["--inventory", INVENTORY, playbook.name]);
        if !playbook.only.is_empty() {
            command.args(["--limit", &playbook.only.join(",")]);
        }
        if playbook.check {
            command.arg("--check");
        }
        if !playbook.variables.is_null() {
            command.args(["--extra-vars", &playbook.variables.to_string()]);
        }
        command
            .env("ANSIBLE_CONFIG", self.dir.join("ansible.cfg"))
            .env("ANSIBLE_CALLBACK_PLUGINS", self.dir.join("callback"))
            .env("ANSIBLE_STDOUT_CALLBACK", CALLBACK)
            .env("ANSIBLE_HOST_KEY_CHECKING", "True")
            .env("ANSIBLE_RETRY_FILES_ENABLED", "False")
            .env("ANSIBLE_NOCOLOR", "1")
            .env("PYTHONUNBUFFERED", "1");

        command
    }
}

/// Returns a playbook's result or its failed hosts. If it broke off without either, the error holds the log's tail.
fn run_result(
    playbook: &'static str,
    status: &std::process::ExitStatus,
    mut collector: EventCollector,
    log: &Path,
) -> Result<PlaybookResult, Error> {
    let failures = collector.take_failures();
    if !failures.is_empty() {
        return Err(Error::Failed { playbook, troubles_of: failures });
    }
    if status.success() && collector.finished {
        return Ok(collector.result);
    }
    // Errors before the first task go to standard error, which is in the log.
    Err(Error::Ended { playbook, status: status.to_string(), words: read_log_tail(log) })
}

/// Returns the last lines of the log that are not events. An unreadable log yields none.
fn read_log_tail(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    let is_json_event = |line: &str| line.starts_with('{');
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty() && !is_json_event(line)).collect();
    let tail_start = lines.len().saturating_sub(LOG_TAIL_LINES);
    lines[tail_start..].join("\n")
}

#[cfg(test)]
#[path = "run_tests.rs"]
mod tests;
