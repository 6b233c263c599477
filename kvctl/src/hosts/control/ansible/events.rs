//! Parses the JSON lines of the callback plugin `kvctl_events.py`. Pure.
//!
//! Any other line is Ansible's own output, and is kept as text.

use std::collections::BTreeMap;

use serde::Deserialize;

/// One line of Ansible's output.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub(crate) enum AnsibleEvent {
    /// A play begins.
    Play { name: String },
    /// A host begins a task.
    Start { host: String, task: String },
    /// A host is done with a task.
    Result {
        host: String,
        task: String,
        state: TaskStatus,
        /// The error message, if any.
        #[serde(default)]
        words: String,
    },
    /// A deletion has left data on a host.
    Kept { host: String, path: String, reason: String },
    /// A play has no hosts.
    Nobody,
    /// The playbook has finished.
    End {
        /// Task counts by host.
        hosts: BTreeMap<String, TaskCounts>,
    },
    /// A line that is not an event.
    #[serde(skip)]
    Text { line: String },
}

/// How a task ended on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TaskStatus {
    /// The task succeeded without changing anything.
    Ok,
    Changed,
    Skipped,
    /// The task failed, but its errors are ignored.
    Ignored,
    Failed,
    Unreachable,
}

/// One host's task counts, by result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub(crate) struct TaskCounts {
    /// Successful tasks, including those in `changed`.
    pub ok: u32,
    pub changed: u32,
    pub failures: u32,
    pub unreachable: u32,
    /// Failed tasks that a `rescue` block handled.
    pub rescued: u32,
}

impl AnsibleEvent {
    #[must_use]
    pub(crate) fn parse(line: &str) -> Self {
        serde_json::from_str(line).unwrap_or_else(|_| Self::Text { line: line.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_events_and_keeps_other_lines_as_text() {
        let result = |state, message: &str| AnsibleEvent::Result {
            host: "a1".to_owned(),
            task: "Copy the program".to_owned(),
            state,
            words: message.to_owned(),
        };
        let line = r#"{"event": "result", "host": "a1", "task": "Copy the program", "state": "changed"}"#;
        assert_eq!(AnsibleEvent::parse(line), result(TaskStatus::Changed, ""));
        let line = r#"{"event": "result", "host": "a1", "task": "Copy the program", "state": "failed", "words": "no"}"#;
        assert_eq!(AnsibleEvent::parse(line), result(TaskStatus::Failed, "no"));
        let line = r#"{"event": "end", "hosts": {"a1": {"ok": 2, "changed": 1, "failures": 0, "unreachable": 0, "rescued": 0}}}"#;
        let counts = TaskCounts { ok: 2, changed: 1, ..TaskCounts::default() };
        assert_eq!(AnsibleEvent::parse(line), AnsibleEvent::End { hosts: [("a1".to_owned(), counts)].into() });
        for message in ["[WARNING]: provided hosts list is empty", r#"{"event": "novelty"}"#, ""] {
            assert_eq!(AnsibleEvent::parse(message), AnsibleEvent::Text { line: message.to_owned() });
        }
    }
}
