//! `--lock-timeout`: starts a command once its cluster's lock is free, and again if another command took it first.
//!
//! Waiting happens outside the command, so that it plans from the state that the previous holder has left.

use std::time::Duration;

use kvnode_runtime::clock;

use crate::cluster::dispatch::{self, ClusterArguments};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `command`. When the time is up, it runs once more and reports the lock as it does without the flag.
pub(super) async fn run(
    session: &Session,
    cluster: Option<&ClusterArguments<'_>>,
    command: impl AsyncFn() -> Result<Exit, CommandError>,
) -> Result<Exit, CommandError> {
    let (Some(cluster), Some(timeout)) = (cluster, session.settings.lock_timeout) else {
        return Box::pin(command())
            .await
            .map_err(|error| add_hint(error, "to wait for the lock, add --lock-timeout 10m"));
    };
    let began = clock::monotonic_now();
    let remaining = || timeout.saturating_sub(clock::monotonic_now().duration_since(began));
    let mut announced = None;
    loop {
        while !remaining().is_zero()
            && let Some(holder) = dispatch::find_lock_holder(session, cluster).await
        {
            if announced.as_ref() != Some(&holder) {
                session.ui.note(format!("waiting for the lock: {holder}"));
                announced = Some(holder);
            }
            clock::sleep(POLL_INTERVAL.min(remaining())).await;
        }
        let result = Box::pin(command()).await;
        let is_contended = match &result {
            Err(error) if error.is_contended() => true,
            // A roll or a drill may notice the other command's work before its lock. A refusal has changed nothing.
            _ if result.as_ref().map_or_else(CommandError::exit, |exit| *exit) == Exit::Refused => {
                dispatch::find_lock_holder(session, cluster).await.is_some()
            }
            _ => false,
        };
        if !is_contended || remaining().is_zero() || session.interruption.is_requested() {
            return result.map_err(|error| add_hint(error, "the lock was not free within --lock-timeout"));
        }
        session.interruption.end_at_once();
        clock::sleep(POLL_INTERVAL.min(remaining())).await;
    }
}

fn add_hint(error: CommandError, hint: &str) -> CommandError {
    if error.is_contended() { error.hint(hint) } else { error }
}
