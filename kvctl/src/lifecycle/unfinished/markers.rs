//! Reads the markers of unfinished work, and decodes the kind of a roll.
//!
//! `aws::account::markers` adds those that only a cluster in AWS has.

use super::repair_record::RepairRecord;
use crate::error::CommandError;
use crate::nodes::node_settings;
use crate::roll::journal::RollJournal;
use crate::roll::runner::journal_file;
use crate::state::{ClusterDir, hosts, restore_note};

/// The id prefix of a roll in which `cluster up` replaces instances. Using the id keeps the journal readable by earlier
/// releases.
pub(crate) const REPLACEMENT_ID_PREFIX: &str = "replace-";

/// The markers of one cluster. Only a cluster in AWS has those after `has_node_change`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unfinished {
    /// The roll whose journal is on this machine, or the reason why that cannot be read.
    pub(crate) roll: Option<Result<SavedRoll, CommandError>>,
    /// The command that finishes the last restore that this machine has begun. The ring shows whether it is unfinished.
    pub(crate) restore_command: Option<String>,
    /// Whether `up` has begun to change the nodes.
    pub(crate) has_node_change: bool,
    /// Whether the first `up` has yet to start a node.
    pub(crate) is_first_start: bool,
    pub(crate) repairs: RepairRecord,
    /// The file that holds the two markers above, if it cannot be read.
    pub(crate) unreadable_record: Option<String>,
    /// Whether some instance may lack a change of `backups`, `alerts` or `prometheus`.
    pub(crate) has_pending_jobs: bool,
    /// Whether some node may lack a change of tokens or certificates.
    pub(crate) has_undelivered_credentials: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct SavedRoll {
    pub(crate) kind: RollKind,
    pub(crate) journal: RollJournal,
}

/// The command that has begun a roll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RollKind {
    /// `rolling-restart`, with or without a change or a patch.
    Restart,
    /// `up`, for `node_settings`.
    Settings,
    /// `up` or a repair, for new instances.
    Replacement,
}

impl Unfinished {
    /// Reads the markers that need no support for AWS. It never fails, because a report must not.
    pub(crate) fn load(dir: &ClusterDir) -> Self {
        let roll = journal_file::load(dir).transpose().map(|journal| journal.map(SavedRoll::of));
        let is_local_resize = dir.load().ok().flatten().is_some_and(|saved| saved.next.is_some());
        let has_node_change = is_local_resize || hosts::target_spec_file(dir).exists();
        Self { roll, restore_command: restore_note::load(dir), has_node_change, ..Self::default() }
    }

    /// Returns the unfinished roll, unless its journal cannot be read.
    pub(crate) fn saved_roll(&self) -> Option<&SavedRoll> {
        self.roll.as_ref()?.as_ref().ok()
    }
}

impl SavedRoll {
    fn of(journal: RollJournal) -> Self {
        let kind = if journal.id.starts_with(REPLACEMENT_ID_PREFIX) {
            RollKind::Replacement
        } else if journal.change.config.as_deref().is_some_and(node_settings::is_declared) {
            RollKind::Settings
        } else {
            RollKind::Restart
        };
        Self { kind, journal }
    }

    pub(super) fn resume_command(&self) -> &'static str {
        if self.kind == RollKind::Replacement { "kvctl cluster up" } else { "kvctl rolling-restart --resume" }
    }

    pub(super) fn progress(&self) -> String {
        let RollJournal { done, left, .. } = &self.journal;
        format!("{} of {} nodes are done", done.len(), done.len() + left.len())
    }
}
