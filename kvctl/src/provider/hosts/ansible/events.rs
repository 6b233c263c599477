//! What `kvctl_events.py` tells, line by line. Pure.
//!
//! Other lines are Ansible's own words, and kept as such.

use std::collections::BTreeMap;

use serde::Deserialize;

/// One line.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(tag = "event", rename_all = "lowercase")]
pub enum Event {
    /// A play begins.
    Play {
        /// Its name.
        name: String,
    },
    /// A host begins a task.
    Start {
        /// The host.
        host: String,
        /// The task's name.
        task: String,
    },
    /// A host is done with a task.
    Result {
        /// The host.
        host: String,
        /// The task's name.
        task: String,
        /// How it ended.
        state: State,
        /// What the host said, if it complained.
        #[serde(default)]
        words: String,
    },
    /// A play has no hosts.
    Nobody,
    /// Everything is over.
    End {
        /// What was done, by host.
        hosts: BTreeMap<String, Counts>,
    },
    /// Anything else.
    #[serde(skip)]
    Text {
        /// The line.
        line: String,
    },
}

/// How a task ended on a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// It was as desired already.
    Ok,
    /// Something was changed.
    Changed,
    /// It was not for this host.
    Skipped,
    /// It failed, which does not matter.
    Ignored,
    /// It failed.
    Failed,
    /// The host cannot be reached.
    Unreachable,
}

/// Tasks of one host by their end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub struct Counts {
    /// As desired, those that changed something included.
    pub ok: u32,
    /// That changed something.
    pub changed: u32,
    /// That failed.
    pub failures: u32,
    /// That could not reach the host.
    pub unreachable: u32,
    /// That failed and were made up for.
    pub rescued: u32,
}

impl Event {
    /// Reads a line.
    #[must_use]
    pub fn parse(line: &str) -> Self {
        serde_json::from_str(line).unwrap_or_else(|_| Self::Text { line: line.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_events_or_words() {
        let result = |state, words: &str| Event::Result {
            host: "a1".to_owned(),
            task: "Copy the program".to_owned(),
            state,
            words: words.to_owned(),
        };
        let line = r#"{"event": "result", "host": "a1", "task": "Copy the program", "state": "changed"}"#;
        assert_eq!(Event::parse(line), result(State::Changed, ""));
        let line = r#"{"event": "result", "host": "a1", "task": "Copy the program", "state": "failed", "words": "no"}"#;
        assert_eq!(Event::parse(line), result(State::Failed, "no"));
        let line = r#"{"event": "end", "hosts": {"a1": {"ok": 2, "changed": 1, "failures": 0, "unreachable": 0, "rescued": 0}}}"#;
        let counts = Counts { ok: 2, changed: 1, ..Counts::default() };
        assert_eq!(Event::parse(line), Event::End { hosts: [("a1".to_owned(), counts)].into() });
        for words in ["[WARNING]: provided hosts list is empty", r#"{"event": "novelty"}"#, ""] {
            assert_eq!(Event::parse(words), Event::Text { line: words.to_owned() });
        }
    }
}
