//! Runs the command of a lock that has been acquired, renews the lease meanwhile, and passes signals on.
//!
//! Each renewal moves the deadlines at which the job's guard stops it. This returns only when the job has ended, so
//! that the lock is never released before.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use kvclient::Lock;

use crate::data::job::handle::JobHandle;
use crate::data::job::messages::{JobOutcome, JobSpec, LeaseDeadlines};
use crate::data::job::signals::SignalListeners;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// How long a command has between SIGTERM and SIGKILL once another client may hold the lock.
const GRACE_AFTER_LOSS: Duration = Duration::from_secs(1);

/// A command, and the lock to hold while it runs.
pub(crate) struct LockedCommand<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) ttl: Duration,
    /// How long to wait for the lock; none means without limit.
    pub(crate) wait: Option<Duration>,
    /// How long the lock is held at most after the command has exited.
    pub(crate) linger: Duration,
    pub(crate) program: &'a OsString,
    pub(crate) arguments: &'a [OsString],
}

/// Returns how the job ended, and its handle. A job that exited after the lock was lost counts as stopped.
pub(super) async fn supervise(
    session: &Session,
    command: &LockedCommand<'_>,
    job: JobHandle,
    lock: &mut Lock,
    signals: &mut SignalListeners,
) -> io::Result<(JobOutcome, JobHandle)> {
    let deadlines = |lock: &Lock| LeaseDeadlines::new(command.ttl, || lock.remaining());
    let mut job = job.respawn_if_dead()?;
    // The command has missed the signals that kvctl's process group got before now, so they must be forwarded too.
    signals.forget_group_signals();
    job.run(&JobSpec {
        program: command.program.clone(),
        arguments: command.arguments.to_vec(),
        environment: vec![("KVCTL_FENCING_TOKEN".to_owned(), lock.fencing_token().into())],
        input: None,
        lease: Some(deadlines(lock)?),
        linger: command.linger,
        group: job.separate_group(),
    });

    // After a loss, another client may hold the lock, so the job gets at most a tenth of a lease to stop.
    let grace_after_loss = GRACE_AFTER_LOSS.min(command.ttl / 10);
    let mut is_lost = false;
    let outcome = loop {
        tokio::select! {
            biased;
            outcome = job.wait(&session.ui) => break outcome,
            renewed = lock.renew(), if !is_lost => if renewed.is_ok() {
                job.extend(deadlines(lock)?);
            } else {
                is_lost = true;
                job.stop(grace_after_loss);
            },
            signal = signals.next() => job.forward(signal, signals.reached_group(signal)),
        }
    };

    match outcome {
        JobOutcome::Exited(_) | JobOutcome::CutShort if is_lost => Ok((JobOutcome::Stopped, job)),
        _ => Ok((outcome, job)),
    }
}

/// Returns the exit code of the command, as a shell reports it.
pub(super) fn report_outcome(
    session: &Session,
    command: &LockedCommand<'_>,
    lock: &Lock,
    outcome: JobOutcome,
) -> Result<u8, CommandError> {
    let lost =
        |result: &str| CommandError::new(Exit::Partial, format!("the lock was lost or could not be renewed, {result}"));
    match outcome {
        JobOutcome::Exited(code) => Ok(code),
        JobOutcome::CutShort => {
            Err(CommandError::new(Exit::Partial, "the command succeeded, but its background work had to be stopped")
                .hint("end the script with `wait`, stop its helpers yourself, or start a daemon with `setsid`"))
        }
        JobOutcome::NotStarted { exit_code, reason } => {
            session.ui.warn(format!("cannot run {:?}: {reason}", command.program));
            Ok(exit_code)
        }
        JobOutcome::Stopped => {
            Err(lost("so the command was stopped").hint(super::lease::advice_after_loss(session, lock)))
        }
        JobOutcome::Survived(survivors) => Err(lost(&format!("but the command could not be stopped: {survivors}"))
            .hint("stop these processes now; they may belong to another user, or wait for a disk")),
    }
}
