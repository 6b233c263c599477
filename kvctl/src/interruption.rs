//! The state of a request to stop, shared by a command and the thread that receives its signals.
//!
//! A signal aborts the command by dropping its future. If the command can stop gracefully, the first signal only
//! requests that. SIGINT, SIGTERM and SIGHUP mean the same here; `cli::invocation::signals` receives them.

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use crate::error::CommandError;
use crate::exit_code::Exit;

/// The handling of a signal, which by default aborts the command. If the command can stop gracefully, the first signal
/// requests that and the second aborts.
#[derive(Debug, Clone, Default)]
pub struct Interruption {
    state: watch::Sender<StopState>,
    advice: Arc<OnceLock<&'static str>>,
}

#[derive(Debug, Default)]
struct StopState {
    is_graceful: bool,
    is_quiet: bool,
    /// Whether the command has reported how it stops.
    is_acknowledged: bool,
    progress: StopProgress,
    /// The number of live [`CleanupGuard`]s.
    cleanups: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum StopProgress {
    #[default]
    Running,
    Requested,
    Aborted,
}

/// Postpones an abort while it lives, so that its holder can release something over the network.
pub(crate) struct CleanupGuard(watch::Sender<StopState>);

impl Drop for CleanupGuard {
    fn drop(&mut self) {
        self.0.send_modify(|state| state.cleanups -= 1);
    }
}

impl Interruption {
    /// Makes the first signal request a graceful stop.
    pub(crate) fn end_orderly(&self) {
        self.state.send_modify(|state| state.is_graceful = true);
    }

    /// Makes the next signal abort the command again, after a phase that could stop gracefully.
    pub(crate) fn end_at_once(&self) {
        self.state.send_modify(|state| state.is_graceful = false);
    }

    /// Like [`Self::end_orderly`], with a hint for a command that is not resumed by simply running it again.
    pub(crate) fn end_orderly_or(&self, advice: &'static str) {
        self.set_abort_hint(advice);
        self.end_orderly();
    }

    /// Sets the hint to print after an abort, for a command that is not resumed by running it again.
    pub(crate) fn set_abort_hint(&self, advice: &'static str) {
        // The first hint wins: a command has only one way to resume.
        let _first = self.advice.set(advice);
    }

    /// Suppresses the interruption message, for read-only commands.
    pub(crate) fn end_quietly(&self) {
        self.state.send_modify(|state| state.is_quiet = true);
    }

    /// Whether the interruption message is suppressed.
    #[must_use]
    pub(crate) fn is_quiet(&self) -> bool {
        self.state.borrow().is_quiet
    }

    /// Returns the hint to print after an abort.
    #[must_use]
    pub(crate) fn advice(&self) -> &'static str {
        self.advice.get().copied().unwrap_or("run the same command again to continue")
    }

    /// Whether a stop was requested.
    #[must_use]
    pub(crate) fn is_requested(&self) -> bool {
        self.state.borrow().progress != StopProgress::Running
    }

    /// Waits until a stop is requested.
    pub(crate) async fn wait(&self) {
        self.wait_until(|state| state.progress != StopProgress::Running).await;
    }

    /// Records that the command has reported how it stops.
    pub(crate) fn acknowledge(&self) {
        self.state.send_modify(|state| state.is_acknowledged = true);
    }

    /// Whether the command is stopping gracefully, and has not reported that.
    pub(crate) fn needs_acknowledgement(&self) -> bool {
        let state = self.state.borrow();
        state.progress == StopProgress::Requested && !state.is_acknowledged
    }

    /// Requests a graceful stop. Returns false if the command has none, or if it was already requested.
    pub(crate) fn accept(&self) -> bool {
        self.state.send_if_modified(|state| {
            let is_accepted = state.is_graceful && state.progress == StopProgress::Running;
            if is_accepted {
                state.progress = StopProgress::Requested;
            }
            is_accepted
        })
    }

    pub(crate) fn abort(&self) {
        self.state.send_modify(|state| state.progress = StopProgress::Aborted);
    }

    /// Postpones an abort until the guard is dropped. The time for that is limited.
    pub(crate) fn postpone_abort(&self) -> CleanupGuard {
        self.state.send_modify(|state| state.cleanups += 1);
        CleanupGuard(self.state.clone())
    }

    pub(crate) fn has_cleanup(&self) -> bool {
        self.state.borrow().cleanups > 0
    }

    /// Waits for an abort, even a postponed one.
    pub(crate) async fn wait_for_abort(&self) {
        self.wait_until(|state| state.progress == StopProgress::Aborted).await;
    }

    /// Waits until the command must be dropped.
    pub(crate) async fn wait_for_drop(&self) {
        self.wait_for_abort().await;
        self.wait_until(|state| state.cleanups == 0).await;
    }

    /// Returns the error of an aborted command.
    pub(crate) fn abort_error(&self) -> CommandError {
        CommandError::new(Exit::Interrupted, "interrupted")
            .hint(format!("operations that had started may still be running; {}", self.advice()))
    }

    async fn wait_until(&self, condition: impl FnMut(&StopState) -> bool) {
        // This cannot fail, because `self` keeps the channel open.
        drop(self.state.subscribe().wait_for(condition).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn first_ctrl_c_requests_graceful_stop_and_second_aborts() {
        let interruption = Interruption::default();
        assert!(!interruption.accept());
        interruption.end_orderly();
        assert!(interruption.accept());
        assert!(interruption.is_requested());
        assert!(!interruption.accept(), "the second one ends it");
    }

    #[test]
    fn only_a_graceful_stop_needs_an_acknowledgement() {
        let interruption = Interruption::default();
        interruption.end_orderly();
        assert!(!interruption.needs_acknowledgement());
        interruption.accept();
        assert!(interruption.needs_acknowledgement());
        interruption.acknowledge();
        assert!(!interruption.needs_acknowledgement());

        let aborted = Interruption::default();
        aborted.abort();
        assert!(!aborted.needs_acknowledgement());
    }

    #[test]
    fn an_aborted_command_is_dropped_after_its_cleanup() {
        let interruption = Interruption::default();
        let cleanup = interruption.postpone_abort();
        interruption.abort();
        assert!(interruption.wait_for_abort().now_or_never().is_some());
        assert!(interruption.wait_for_drop().now_or_never().is_none());
        drop(cleanup);
        assert!(interruption.wait_for_drop().now_or_never().is_some());
    }
}
