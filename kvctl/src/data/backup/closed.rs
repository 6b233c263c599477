//! Ends the restore of a closed cluster with `kvctl restore --finish` or `--abandon`.
//!
//! `up --restore-from` and the chart's `awaitRestore` form such a cluster. It opens once a restore has loaded every key,
//! or when the operator abandons that.

use super::restore::RestoreOptions;
use crate::cluster::change::record_opened_by_restore;
use crate::data::bulk::{self, LoadCounts};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::closed_start::{self, RingState};
use crate::session::Session;

/// Reports the counts of a restore, and opens the cluster if every key is loaded.
pub(crate) async fn finish(
    session: &Session,
    counts: &LoadCounts,
    options: &RestoreOptions,
) -> Result<Exit, CommandError> {
    let exit = bulk::report_counts(session, counts, options.overwrite)?;
    if options.prefix.is_some() && RingState::ask(&bulk::client(session)?).await != RingState::Open {
        let error = CommandError::new(Exit::Partial, "the cluster stays closed, because only one prefix was loaded");
        return Err(closed_start::add_advice(error, "repeat the command without --prefix"));
    }
    open(session).await?;
    Ok(exit)
}

/// Opens the cluster with the keys that it has, once the operator has confirmed that.
pub(crate) async fn abandon(session: &Session) -> Result<Exit, CommandError> {
    let (cluster, _) = session.context()?;
    session
        .ui
        .confirm(&format!("This lets clients use {cluster} without the keys that are yet to be restored"), &cluster)?;
    if !open(session).await? {
        session.ui.note(format!("{cluster} was open already"));
    }
    Ok(Exit::Ok)
}

/// Returns whether the cluster was closed.
async fn open(session: &Session) -> Result<bool, CommandError> {
    let was_closed = closed_start::open(session, &bulk::client(session)?).await?;
    Box::pin(record_opened_by_restore(session)).await;
    Ok(was_closed)
}
