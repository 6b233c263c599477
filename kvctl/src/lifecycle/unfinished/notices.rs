//! Words the unfinished work of a cluster, each with the command that finishes it.
//!
//! A notice is only a warning, and changes no exit code.

use infra::topology::NodeName;
use kvnode_api::types::Advice;
use serde::Serialize;

use super::admission::{Operation, admit};
use super::markers::Unfinished;
use crate::lifecycle::health::check::{CheckGrade, DoctorCheck};
use crate::nodes::names::format_nodes;
use crate::roll::runner::journal_file::UnfinishedRoll;
use crate::session::Session;

const CONTINUE_UP: &str = "to continue it: kvctl cluster up";

#[derive(Debug, Serialize)]
pub(super) struct Notice {
    pub(super) kind: &'static str,
    pub(super) summary: String,
    pub(super) advice: String,
}

/// The JSON fields of `cluster status`.
#[derive(Serialize)]
pub(crate) struct UnfinishedReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    unfinished_roll: Option<UnfinishedRoll>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unfinished: Vec<Notice>,
}

impl Unfinished {
    pub(crate) fn report(&self) -> UnfinishedReport {
        UnfinishedReport { unfinished_roll: self.roll_report(), unfinished: self.notices() }
    }

    pub(crate) fn warn(&self, session: &Session) {
        for Notice { summary, advice, .. } in self.notices() {
            session.ui.warn(format!("warning: {summary}\n         {advice}"));
        }
    }

    pub(crate) fn doctor_checks(&self) -> Vec<DoctorCheck> {
        let check =
            |notice: Notice| DoctorCheck::new(notice.kind, CheckGrade::Warning, notice.summary).with_fix(notice.advice);
        self.notices().into_iter().map(check).collect()
    }

    pub(crate) fn roll_report(&self) -> Option<UnfinishedRoll> {
        let roll = match self.roll.as_ref()? {
            Ok(roll) => roll,
            Err(error) => {
                let summary = format!("a rolling restart is unfinished, and {}", error.message());
                return Some(UnfinishedRoll { summary, advice: error.hints().join("; "), ..UnfinishedRoll::default() });
            }
        };

        let journal = roll.journal.clone();
        let summary = format!(
            "the rolling restart that began at {} is running or was interrupted: {}",
            journal.begun,
            roll.progress()
        );
        let advice =
            format!("to continue it: {}; to give it up: kvctl rolling-restart --abandon", roll.resume_command());
        Some(UnfinishedRoll { begun: Some(journal.begun), done: journal.done, left: journal.left, summary, advice })
    }

    /// Returns the advice for a node that is down because a roll is restarting it.
    pub(crate) fn advice_for_rolled_node(&self, node: &NodeName) -> Option<Advice> {
        let roll = self.saved_roll()?;
        roll.journal.batch.as_ref()?.nodes.iter().any(|it| it.node == *node).then(|| Advice {
            action: format!("wait for the rolling restart to bring {node} back; if it was interrupted, continue it"),
            commands: vec![roll.resume_command().to_owned()],
        })
    }

    pub(super) fn notices(&self) -> Vec<Notice> {
        let mut notices = Vec::new();
        let mut add = |kind, summary: &str, advice: &str| {
            notices.push(Notice { kind, summary: summary.to_owned(), advice: advice.to_owned() });
        };

        if let Some(roll) = self.roll_report() {
            add("roll", &roll.summary, &roll.advice);
        }
        if let Some(file) = &self.unreadable_record {
            let summary = format!("{file} cannot be read; it names the nodes' binary and volumes");
            add("record", &summary, "restore the file, or write it again: kvctl cluster up");
        }

        if let Some(command) = &self.restore.unfinished {
            let advice = format!("to finish it: {command}; if another machine has finished it: kvctl cluster up");
            add("restore", "a restore is running or was interrupted, so no client is served", &advice);
        }

        if self.repairs.is_down {
            let advice = "to finish it, adding --delete-data if you used that: kvctl cluster down; to bring the cluster back: kvctl cluster up";
            add("down", "`cluster down` is running or was interrupted, so scheduled repairs are off", advice);
        } else if self.is_first_start {
            add("up", "the first `cluster up` is running or has stopped early", CONTINUE_UP);
        } else if self.has_node_change {
            add("up", "a `cluster up` is running or has stopped early", CONTINUE_UP);
        }

        if self.repairs.is_refreshing || !self.repairs.unfinished.is_empty() {
            let nodes: Vec<_> = self.repairs.unfinished.iter().cloned().collect();
            let work = if self.repairs.is_refreshing {
                "a refresh of the image".to_owned()
            } else {
                format!("the repair of {}", format_nodes(&nodes))
            };
            // Only a plain `up` is certain to be admitted, and it clears these marks too.
            let is_admitted = admit(Operation::Repair, self).is_ok();
            let advice = if is_admitted { "to continue it: kvctl cluster up --repair-only" } else { CONTINUE_UP };
            add("repair", &format!("{work} is running or was interrupted"), advice);
        }

        if self.has_pending_jobs {
            add("jobs", "a change of backups, alerts or Prometheus may not have reached every instance", CONTINUE_UP);
        }
        if self.has_undelivered_credentials {
            add("delivery", "a change of tokens or certificates may not have reached every node", CONTINUE_UP);
        }
        notices
    }
}
