//! The refusal of `cluster up` to put an empty store in the place of a cluster that has lost all its data.
//!
//! Clients would read "not found" for every key, with their old address and tokens. Each provider finds the loss in its
//! own way; the decision and the advice are here.

use std::path::Path;

use kvnode_runtime::clock;

use crate::advice::quote_path;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::ClusterDir;
use crate::state::backup_note::BackupNote;
use crate::ui::table::format_age;

/// A cluster that has served, and of whose data nothing is left.
pub(crate) struct LostData {
    /// The cluster's name and the evidence of the loss.
    summary: String,
    pub(crate) backup: Option<BackupNote>,
}

impl LostData {
    /// `evidence` completes "NAME has lost its data: ".
    pub(crate) fn new(dir: &ClusterDir, evidence: &str) -> Self {
        Self { summary: format!("{} has lost its data: {evidence}", dir.cluster()), backup: BackupNote::load(dir) }
    }

    /// Lets `up` continue only if the operator has chosen an empty start or a restore.
    pub(crate) fn require_consent(&self, session: &Session) -> Result<(), CommandError> {
        if session.starts_empty {
            return Ok(());
        }
        let error = CommandError::new(Exit::Refused, &self.summary)
            .hint("no empty cluster was started; if the data still exists, put it back and run the command again");
        Err(self.choices(clock::wall_seconds()).into_iter().fold(error, CommandError::hint))
    }

    /// Adds the loss to a plan or a status.
    pub(crate) fn warn(&self, session: &Session) {
        let remedy = if session.starts_empty { "" } else { "; up requires --restore-from or --start-empty" };
        session.ui.warn(format!("warning: {}{remedy}", self.summary));
    }

    /// Returns the hints for the operator: what is known of a backup, how to restore it, and how to start empty.
    fn choices(&self, now: u64) -> [String; 3] {
        let (backup_status, source) = match &self.backup {
            None => ("kvctl knows of no backup; to look for one: kvctl backup --list SOURCE".to_owned(), None),
            Some(backup) => describe_backup(backup, now),
        };
        [
            backup_status,
            format!("to restore it: kvctl cluster up --restore-from {}", source.as_deref().unwrap_or("SOURCE")),
            "to continue without the data: kvctl cluster up --start-empty".to_owned(),
        ]
    }
}

/// Returns a sentence about the backup, and its quoted location unless the backup is known to be gone.
fn describe_backup(BackupNote { location, taken }: &BackupNote, now: u64) -> (String, Option<String>) {
    let path = Path::new(location);
    let age = format_age(now.saturating_sub(*taken));
    // A location such as an S3 URL cannot be checked here, so it is assumed to exist.
    let is_local_file = path.is_absolute();
    if is_local_file && !path.exists() {
        (format!("the newest known backup, {age} old, is no longer at {}", quote_path(path)), None)
    } else {
        (format!("the newest known backup is {age} old"), Some(quote_path(path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_names_a_backup_only_if_it_may_exist() {
        let advice = |location: Option<&str>| {
            let backup = location.map(|location| BackupNote { location: location.to_owned(), taken: 0 });
            LostData { summary: String::new(), backup }.choices(7200)[..2].join("\n")
        };
        assert_eq!(
            advice(Some("s3://vault/kv/one.jsonl")),
            "the newest known backup is 2h old\nto restore it: kvctl cluster up --restore-from s3://vault/kv/one.jsonl"
        );
        let moved = advice(Some("/nowhere/one.jsonl"));
        assert!(moved.contains("is no longer at /nowhere/one.jsonl") && moved.ends_with("from SOURCE"), "{moved}");
        assert!(advice(None).starts_with("kvctl knows of no backup"));
    }
}
