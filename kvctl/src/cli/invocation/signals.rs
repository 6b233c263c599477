//! Stops a command on SIGINT, SIGTERM or SIGHUP.
//!
//! The command runs on a thread of its own, and the main thread only receives signals. So kvctl also ends when the
//! command is blocked on a pipe or a terminal, and as process 1, whose signals have no default action.

use std::process::ExitCode;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use kvnode_runtime::clock;
use nix::sys::signal::Signal;
use tokio::runtime::Runtime;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::oneshot;

use crate::data::job::signals::{self, SIGNAL_EXIT_BASE, SignalListeners};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::interruption::Interruption;
use crate::ui;

/// `timeout`, systemd and a closing terminal each send two signals for one request. They arrive within this time.
const DUPLICATE_WINDOW: Duration = Duration::from_secs(1);
/// A command that has not noticed its abort after this time is blocked in a system call.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an aborted command may take to release its lock and stop its processes. A job gets 5 s to stop, and
/// releasing a lock in AWS takes a few calls.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the last message may take, since standard error may be what blocks the command.
const MESSAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// The usual stack size of a main thread.
const STACK_BYTES: usize = 8 * 1024 * 1024;

/// Runs `command` until it returns, or abandons it if it does not stop in time after a signal.
///
/// # Errors
/// The handlers or the thread cannot be set up. The command has not started.
pub(super) fn supervise(
    runtime: &Runtime,
    interruption: &Interruption,
    command: impl FnOnce() -> Exit + Send + 'static,
) -> Result<ExitCode, CommandError> {
    let _context = runtime.enter();
    let mut requests =
        StopRequests::listen().map_err(|error| CommandError::failed("cannot handle signals").because(&error))?;

    // The channel closes when the command returns or panics.
    let (running, ended) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new().name("command".to_owned()).stack_size(STACK_BYTES).spawn(move || {
        let _running = running;
        command()
    });
    let thread = thread.map_err(|error| CommandError::failed("cannot start a thread").because(&error))?;

    let has_ended = runtime.block_on(async {
        tokio::select! {
            biased;
            _ = ended => true,
            () = relay_until_abandoned(&mut requests, interruption) => false,
        }
    });
    let exit = if has_ended {
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    } else {
        report_abandoned(interruption);
        Exit::Interrupted
    };

    Ok(prepare_exit(exit, requests.last))
}

/// Returns the exit code. A supervisor that stopped the command with SIGTERM or SIGHUP expects the process to die of
/// that signal, so it is scheduled to be raised again just before kvctl exits. The code is then only a fallback.
fn prepare_exit(exit: Exit, last_request: Option<StopRequest>) -> ExitCode {
    match last_request {
        Some(StopRequest { signal, .. }) if exit == Exit::Interrupted && signal != Signal::SIGINT => {
            signals::defer(signal);
            ExitCode::from(SIGNAL_EXIT_BASE + signal as u8)
        }
        _ => exit.into(),
    }
}

/// Passes requests on to the command. Returns when kvctl must exit without waiting for it any longer.
async fn relay_until_abandoned(requests: &mut StopRequests, interruption: &Interruption) {
    requests.next().await;
    // A command that can stop gracefully accepts the first signal, and is aborted only by the next one.
    while interruption.accept() {
        requests.next().await;
    }

    // The command gets a moment to notice the abort, and more time if it is cleaning up. Another signal ends that time.
    interruption.abort();
    clock::sleep(NOTICE_TIMEOUT).await;
    if interruption.has_cleanup() {
        clock::until(clock::monotonic_now() + CLEANUP_TIMEOUT, requests.next()).await;
    }
}

/// Tries to report that kvctl exits although the command has not stopped. kvctl must exit even if this fails.
fn report_abandoned(interruption: &Interruption) {
    if interruption.is_quiet() {
        return;
    }
    let mut error = interruption.abort_error();
    if interruption.has_cleanup() {
        error = error.hint("the cleanup did not finish; a cluster in AWS may stay locked for others for five minutes");
    }

    // Standard error may block, so another thread prints, and closes the channel when it is done.
    let (printing, printed) = mpsc::sync_channel::<()>(0);
    drop(std::thread::Builder::new().spawn(move || {
        ui::print_error(&error);
        drop(printing);
    }));
    let _closed_or_timed_out = printed.recv_timeout(MESSAGE_TIMEOUT);
}

#[derive(Clone, Copy)]
struct StopRequest {
    signal: Signal,
    at: Instant,
}

impl StopRequest {
    /// A second Ctrl-C is always deliberate, however soon it comes.
    fn duplicates(self, earlier: Self) -> bool {
        let is_second_ctrl_c = self.signal == Signal::SIGINT && earlier.signal == Signal::SIGINT;
        !is_second_ctrl_c && self.at.duration_since(earlier.at) < DUPLICATE_WINDOW
    }
}

struct StopRequests {
    /// A shell starts background jobs with SIGINT ignored, but a script can still send it on purpose.
    interrupt: unix::Signal,
    /// These stay ignored if they were, as under nohup.
    others: SignalListeners,
    last: Option<StopRequest>,
}

impl StopRequests {
    fn listen() -> std::io::Result<Self> {
        let others = SignalListeners::install_for(&[Signal::SIGHUP, Signal::SIGTERM])?;
        Ok(Self { interrupt: unix::signal(SignalKind::interrupt())?, others, last: None })
    }

    /// Waits for a signal that is not a duplicate of the last request, and records it as the last one.
    async fn next(&mut self) {
        loop {
            let signal = tokio::select! {
                _ = self.interrupt.recv() => Signal::SIGINT,
                signal = self.others.next() => signal,
            };
            let request = StopRequest { signal, at: clock::monotonic_now() };
            let is_duplicate = self.last.is_some_and(|earlier| request.duplicates(earlier));
            if !is_duplicate {
                self.last = Some(request);
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGTERM};

    use super::*;

    #[test]
    fn signals_in_quick_succession_are_one_request_except_for_ctrl_c() {
        let at = clock::monotonic_now();
        for (first, second, millis, expected) in [
            (SIGTERM, SIGTERM, 1, true),
            (SIGTERM, SIGHUP, 1, true),
            (SIGINT, SIGINT, 1, false),
            (SIGTERM, SIGTERM, 1000, false),
            (SIGINT, SIGTERM, 7500, false),
        ] {
            let later = StopRequest { signal: second, at: at + Duration::from_millis(millis) };
            assert_eq!(later.duplicates(StopRequest { signal: first, at }), expected, "{first} {second} {millis}");
        }
    }
}
