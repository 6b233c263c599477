//! Prepares a cluster's directory for `up --restore-from`, so that a new ring serves no client until its backup is loaded.
//!
//! kvctl asks for a closed ring when it forms one. On hosts and in AWS the nodes form it themselves, and get the same
//! request as a line of their token file. Without a restore, these functions do nothing.

use crate::error::CommandError;
use crate::session::Session;
use crate::state::{ClusterDir, restore_note, secrets};

/// Records how to finish the restore.
pub(crate) fn record(session: &Session, dir: &ClusterDir) -> Result<(), CommandError> {
    session.restore_command.iter().try_for_each(|command| Ok(restore_note::save(dir, command)?))
}

/// Also marks the token file, which the nodes must get before they start.
pub(crate) fn record_and_mark(session: &Session, dir: &ClusterDir) -> Result<(), CommandError> {
    record(session, dir)?;
    if session.restore_command.is_some() {
        secrets::add_closed_start_mark(dir)?;
    }
    Ok(())
}
