//! Reads all markers of unfinished work from a cluster's directory.
//!
//! The loader does not ask for the provider, so no caller can miss a marker. Callers only read the value.

use super::roll_kind::RollKind;
use crate::error::CommandError;
use crate::roll::journal::RollJournal;
use crate::roll::runner::journal_file;
use crate::state::aws::{
    DAEMON_FILE, DaemonRecord, JOBS_PENDING_FILE, RepairRecord, TRANSITION_FILE, UNDELIVERED_FILE,
};
use crate::state::restore::RestoreRecord;
use crate::state::{ClusterDir, hosts};

/// The markers of one cluster. Only a cluster in AWS has those after `has_node_change`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unfinished {
    /// The roll whose journal is on this machine, or the reason why that cannot be read.
    pub(super) roll: Option<Result<SavedRoll, CommandError>>,
    pub(super) restore: RestoreRecord,
    /// Whether `up` has begun to change the nodes.
    pub(super) has_node_change: bool,
    /// Whether the first `up` has yet to start a node.
    pub(super) is_first_start: bool,
    pub(super) repairs: RepairRecord,
    /// The file that holds the two markers above, if it cannot be read.
    pub(super) unreadable_record: Option<String>,
    /// Whether some instance may lack a change of `backups`, `alerts` or `prometheus`.
    pub(super) has_pending_jobs: bool,
    /// Whether some node may lack a change of tokens or certificates.
    pub(super) has_undelivered_credentials: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct SavedRoll {
    pub(crate) kind: RollKind,
    pub(crate) journal: RollJournal,
}

impl Unfinished {
    /// Reads the markers. It never fails, because a report must not.
    pub(crate) fn load(dir: &ClusterDir) -> Self {
        let path = |name| dir.root().join(name);
        let with_kind = |journal| SavedRoll { kind: RollKind::decode(&journal), journal };
        let is_local_resize = dir.load().ok().flatten().is_some_and(|saved| saved.next.is_some());

        let record = DaemonRecord::load_if_readable(dir);
        let unreadable_record = record.is_none().then(|| path(DAEMON_FILE).display().to_string());
        let DaemonRecord { is_first_start, repairs, restore, .. } = record.unwrap_or_default();

        Self {
            roll: journal_file::load(dir).transpose().map(|journal| journal.map(with_kind)),
            restore: RestoreRecord::load(dir).unwrap_or(restore),
            has_node_change: is_local_resize || hosts::target_spec_file(dir).exists() || path(TRANSITION_FILE).exists(),
            is_first_start,
            repairs,
            unreadable_record,
            has_pending_jobs: path(JOBS_PENDING_FILE).exists(),
            has_undelivered_credentials: path(UNDELIVERED_FILE).metadata().is_ok_and(|file| file.len() > 0),
        }
    }

    /// Returns the value for a report that shows by itself how far a `down` has come. That mark outlasts a complete
    /// `down`, to keep scheduled repairs off, so it alone does not prove that work is left.
    pub(crate) fn apart_from_down(self) -> Self {
        Self { repairs: RepairRecord { is_down: false, ..self.repairs }, ..self }
    }

    /// Returns the unfinished roll, or the reason why its journal cannot be read.
    pub(crate) fn roll(&self) -> Result<Option<&SavedRoll>, CommandError> {
        self.roll.as_ref().map(Result::as_ref).transpose().map_err(CommandError::clone)
    }

    /// Returns the unfinished roll, unless its journal cannot be read.
    pub(crate) fn saved_roll(&self) -> Option<&SavedRoll> {
        self.roll.as_ref()?.as_ref().ok()
    }

    pub(crate) const fn restore(&self) -> &RestoreRecord {
        &self.restore
    }

    /// Returns the value for a report in which the ring itself has said whether it is closed.
    pub(crate) fn apart_from_restore(self) -> Self {
        Self { restore: RestoreRecord::default(), ..self }
    }

    pub(crate) const fn repairs(&self) -> &RepairRecord {
        &self.repairs
    }

    pub(crate) const fn is_record_readable(&self) -> bool {
        self.unreadable_record.is_none()
    }

    pub(crate) const fn has_node_change(&self) -> bool {
        self.has_node_change
    }

    pub(crate) const fn is_first_start(&self) -> bool {
        self.is_first_start
    }

    pub(crate) const fn has_pending_jobs(&self) -> bool {
        self.has_pending_jobs
    }

    pub(crate) const fn has_undelivered_credentials(&self) -> bool {
        self.has_undelivered_credentials
    }
}

impl SavedRoll {
    pub(super) fn resume_command(&self) -> &'static str {
        if self.kind == RollKind::Replacement { "kvctl cluster up" } else { "kvctl rolling-restart --resume" }
    }

    pub(super) fn progress(&self) -> String {
        let RollJournal { done, left, .. } = &self.journal;
        format!("{} of {} nodes are done", done.len(), done.len() + left.len())
    }
}

#[cfg(test)]
#[path = "markers_tests.rs"]
mod tests;
