//! Finds and runs `ansible-playbook`, and follows its progress.
//!
//! The playbooks are in `playbooks/`, and the callers act on their results. `events` parses the output of the callback
//! plugin `kvctl_events.py`, and `sources` embeds the playbooks.

mod binary;
mod events;
mod run;
mod sources;

use std::path::PathBuf;
use std::time::Duration;

pub(crate) use binary::{AnsibleBinary, MIN_VERSION};
pub(crate) use events::{AnsibleEvent, TaskCounts, TaskStatus};
pub(crate) use run::{AnsibleWorkspace, HostFailure, Playbook, PlaybookResult};

use crate::state;
use crate::tools::external_tool::search_location;

/// A failure to find or run Ansible.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Ansible was not found. Nothing was changed.
    #[error("ansible-playbook was not found {}", search_location(named.as_deref()))]
    NoProgram {
        /// The path that the user gave; `None` if the search path was used.
        named: Option<PathBuf>,
    },
    /// Ansible is older than [`MIN_VERSION`]. Nothing was changed.
    #[error("{} is from ansible-core {version}, {MIN_VERSION} or newer is needed", program.display())]
    TooOld { program: PathBuf, version: String },
    /// The binary cannot be run, or does not behave like Ansible.
    #[error("{} cannot be used: {reason}", program.display())]
    Unusable { program: PathBuf, reason: String },
    /// Some hosts failed. Completed tasks stay in effect on all hosts, and running the playbook again resumes.
    #[error("{playbook} failed on {}", format_failures(troubles_of))]
    Failed {
        playbook: &'static str,
        /// The failure of each host.
        troubles_of: Vec<HostFailure>,
    },
    /// Ansible exited early without reporting a failure of any host.
    #[error("{playbook} ended early ({status}): {words}")]
    Ended {
        playbook: &'static str,
        /// Ansible's exit status.
        status: String,
        /// The last lines of Ansible's log.
        words: String,
    },
    /// The playbook timed out and was killed.
    #[error("{playbook} did not finish in {} s", limit.as_secs())]
    Late { playbook: &'static str, limit: Duration },
    /// The working directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
}

fn format_failures(failures: &[HostFailure]) -> String {
    let describe = |failure: &HostFailure| {
        format!("{}, at {:?}:\n  {}", failure.host, failure.task, failure.words.replace('\n', "\n  "))
    };
    failures.iter().map(describe).collect::<Vec<_>>().join("\n")
}
