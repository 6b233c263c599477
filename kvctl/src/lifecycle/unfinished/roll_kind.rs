//! The kind of an unfinished roll, and its stored form.
//!
//! Earlier releases refuse a journal with an unknown field, so the kind has no field of its own. It is a prefix of the
//! roll's id, or the first line of the roll's settings file.

use crate::nodes::node_settings;
use crate::roll::journal::RollJournal;

const REPLACEMENT_ID_PREFIX: &str = "replace-";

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

impl RollKind {
    pub(super) fn decode(journal: &RollJournal) -> Self {
        if journal.id.starts_with(REPLACEMENT_ID_PREFIX) {
            Self::Replacement
        } else if journal.change.config.as_deref().is_some_and(node_settings::is_declared) {
            Self::Settings
        } else {
            Self::Restart
        }
    }

    /// Returns the id that marks a journal as that of a replacement.
    pub(crate) fn replacement_id(unique_id: &str) -> String {
        format!("{REPLACEMENT_ID_PREFIX}{unique_id}")
    }
}
