//! Ends the restore of a closed cluster, which serves no client until then.
//!
//! `up --restore-from` and the chart's `awaitRestore` form such a cluster. It opens once a restore has loaded every key,
//! or when the operator abandons that.

use std::time::Duration;

use crate::data::bulk::{self, LoadCounts};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// A closed cluster refuses at once, and the client would retry that for its whole timeout.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a session whose requests a closed cluster serves. `command` would finish the restore.
pub(crate) fn restoring_session(session: &Session, command: String) -> Session {
    let mut session = session.clone();
    session.restore_command = Some(command);
    session
}

/// Whether the cluster refuses clients because of an unfinished restore.
pub(super) async fn is_closed(session: &Session) -> bool {
    let mut as_client = session.clone();
    as_client.restore_command = None;
    let Ok(client) = as_client.client(PROBE_TIMEOUT) else { return false };
    let refusal = client.cluster_id().await.err();
    refusal.is_some_and(|error| error.problem().is_some_and(|problem| problem.kind.ends_with(":restoring")))
}

/// Reports the counts of a restore, and opens the cluster if every key is loaded.
pub(crate) async fn finish(session: &Session, counts: &LoadCounts, overwrite: bool) -> Result<Exit, CommandError> {
    let exit = bulk::report_counts(session, counts, overwrite)?;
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

/// Opens the cluster to clients. Returns whether it was closed.
pub(super) async fn open(session: &Session) -> Result<bool, CommandError> {
    let was_closed = !bulk::client(session)?.open_cluster().await?.already;
    if was_closed {
        session.ui.note("the cluster is open to clients");
    }
    Ok(was_closed)
}

/// Adds the two ways out of a closed cluster to an error.
pub(crate) fn add_advice(error: CommandError, finishing_command: &str) -> CommandError {
    error
        .hint(format!("to finish the restore: {finishing_command}"))
        .hint("to serve only the keys loaded so far: kvctl restore --abandon")
}
