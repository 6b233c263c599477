//! Runs a command while a lock is held: waits for the lock, renews it, passes signals on, and releases it.
//!
//! `lease` acquires the lock.
//! `supervise` runs the command as a guarded job, which is stopped before the lease can expire.

pub(crate) mod lease;
mod supervise;

use kvnode_runtime::clock;

pub(crate) use self::supervise::LockedCommand;
use self::supervise::{report_outcome, supervise};
use crate::data::job::handle::JobHandle;
use crate::data::job::messages::JobOutcome;
use crate::data::job::signals::{SIGNAL_EXIT_BASE, SignalListeners};
use crate::error::CommandError;
use crate::platform;
use crate::session::Session;

/// Returns the exit code of the command, as a shell reports it.
pub(crate) async fn run(session: &Session, job: &LockedCommand<'_>) -> Result<u8, CommandError> {
    platform::require_linux("the lock command")?;
    let client = session.client(lease::REQUEST_TIMEOUT)?.balanced();
    let result = run_with(session, &client, job).await;
    lease::finish_cleanups(&client).await;
    result
}

/// Acquires the lock, runs the command and releases the lock. Returns the command's exit code, or a shell's code for
/// the signal that ended the wait.
async fn run_with(session: &Session, client: &kvclient::Client, job: &LockedCommand<'_>) -> Result<u8, CommandError> {
    let mut signals =
        SignalListeners::install().map_err(|error| CommandError::failed("cannot handle signals").because(&error))?;
    let supervision_error =
        |error: std::io::Error| CommandError::failed("cannot supervise the command").because(&error);
    // The guard is the process that will run the command. It starts before the lock is acquired and lives until after
    // the release, so that its start and exit do not add to the time for which the lock is held.
    let guard = JobHandle::spawn_guard().map_err(supervision_error)?;

    let mut lock = tokio::select! {
        lock = lease::acquire(session, client, job.name, job.ttl, job.wait) => lock?,
        signal = signals.next() => return Ok(SIGNAL_EXIT_BASE + signal as u8),
    };

    let ended = supervise(session, job, guard, &mut lock, &mut signals).await.map_err(supervision_error);
    let is_still_running = matches!(ended, Ok((JobOutcome::Survived(_), _)));
    let (result, _idle_guard) = match ended {
        Ok((outcome, guard)) => (report_outcome(session, job, &lock, outcome), Some(guard)),
        Err(error) => (Err(error), None),
    };

    // Processes that could not be stopped keep the lock until its lease expires.
    if is_still_running {
        return result;
    }
    // A lost lock has nothing to release, and its cluster may be unreachable.
    let is_lost = lock.remaining().is_zero();
    if !is_lost {
        release(session, lock).await;
    }
    result
}

/// Releases the lock, and warns if that does not succeed before its lease expires.
async fn release(session: &Session, lock: kvclient::Lock) {
    let lease_end = clock::monotonic_now() + lock.remaining();
    let is_released = matches!(clock::until(lease_end, lock.release()).await, Some(Ok(_)));
    if !is_released {
        session.ui.warn("could not release the lock; it is free when its lease expires");
    }
}
