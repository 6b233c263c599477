//! `--lock-timeout`: starts a command once its cluster's lock is free, and again if another command took it first.
//!
//! Waiting happens outside the command, so that it plans from the state that the previous holder has left.

use std::time::{Duration, Instant};

use kvnode_runtime::clock;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A long wait polls less often, because each poll is a line in the nodes' audit logs.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT_HINT: &str = "the lock was not free within --lock-timeout";

/// Runs `command` once the cluster's lock is free. After the timeout it runs the command anyway, which then fails with
/// its usual error for a held lock. Without a cluster to lock or without `--lock-timeout`, it does not wait.
pub(super) async fn run(
    session: &Session,
    cluster: Option<&Target>,
    command: impl AsyncFn() -> Result<Exit, CommandError>,
) -> Result<Exit, CommandError> {
    let (Some(cluster), Some(timeout)) = (cluster, session.settings.lock_timeout) else {
        return Box::pin(command())
            .await
            .map_err(|error| hint_if_contended(error, "to wait for the lock, add --lock-timeout 10m"));
    };

    let mut wait = LockWait { began: clock::monotonic_now(), timeout, announced_holder: None };
    loop {
        wait.until_free_or_timed_out(session, cluster).await?;

        let result = Box::pin(command()).await;
        let is_contended = was_blocked_by_holder(session, cluster, &result).await;
        let should_retry = is_contended && !wait.remaining().is_zero() && !session.interruption.is_requested();
        if !should_retry {
            return result.map_err(|error| hint_if_contended(error, TIMEOUT_HINT));
        }

        // The command may have switched Ctrl-C to a graceful stop, which this loop would not notice.
        session.interruption.end_at_once();
        wait.pause().await;
    }
}

/// The wait for the lock, across all attempts of a command.
struct LockWait {
    began: Instant,
    timeout: Duration,
    /// The description of the holder that was last printed.
    announced_holder: Option<String>,
}

impl LockWait {
    /// Polls the lock and announces each new holder. A timeout is an error only if the holder has just a lease.
    async fn until_free_or_timed_out(&mut self, session: &Session, cluster: &Target) -> Result<(), CommandError> {
        while let Some(holder) = dispatch::find_lock_holder(session, cluster).await {
            let has_timed_out = self.remaining().is_zero();
            if has_timed_out && holder.is_lease {
                // The holder has only the nodes' maintenance lease, which most commands do not check. They would not
                // fail by themselves, but run in the middle of the holder's rolling restart.
                let error = CommandError::new(Exit::Refused, holder.description).hint("nothing was changed");
                return Err(error.hint(TIMEOUT_HINT));
            }
            if has_timed_out {
                break;
            }

            if self.announced_holder.as_ref() != Some(&holder.description) {
                session.ui.note(format!("waiting for the lock: {}", holder.description));
                self.announced_holder = Some(holder.description);
            }
            self.pause().await;
        }
        Ok(())
    }

    fn waited(&self) -> Duration {
        clock::monotonic_now().duration_since(self.began)
    }

    fn remaining(&self) -> Duration {
        self.timeout.saturating_sub(self.waited())
    }

    async fn pause(&self) {
        clock::sleep(poll_interval(self.waited()).min(self.remaining())).await;
    }
}

/// Whether a command ended with this result because another command holds the lock.
async fn was_blocked_by_holder(session: &Session, cluster: &Target, result: &Result<Exit, CommandError>) -> bool {
    let exit = match result {
        Ok(exit) => *exit,
        Err(error) => error.exit(),
    };
    // A rolling restart or a drill may refuse to start because of another command's effects, before it tries the
    // lock. Such a refusal has changed nothing, so it is retried too.
    result.as_ref().is_err_and(CommandError::is_contended)
        || (exit == Exit::Refused && dispatch::find_lock_holder(session, cluster).await.is_some())
}

/// Backs off to a tenth of the time that has been spent waiting.
fn poll_interval(waited: Duration) -> Duration {
    (waited / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL)
}

fn hint_if_contended(error: CommandError, hint: &str) -> CommandError {
    if error.is_contended() { error.hint(hint) } else { error }
}
