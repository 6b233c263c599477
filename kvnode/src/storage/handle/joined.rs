//! Combines the completions of separately queued operations.
//!
//! The callback runs once, after the last operation finishes, in whatever order they do.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::storage::WriteError;
use crate::storage::commit::queue::CommitCallback;

/// One completion for several operations: the first error, else success, once all have ended.
pub(super) struct JoinedCompletion {
    remaining: AtomicUsize,
    state: Mutex<JoinedOutcome>,
}

struct JoinedOutcome {
    outcome: Result<(), WriteError>,
    done: Option<CommitCallback>,
}

impl JoinedCompletion {
    pub(super) fn new(operations: usize, done: CommitCallback) -> Arc<Self> {
        let state = Mutex::new(JoinedOutcome { outcome: Ok(()), done: Some(done) });
        Arc::new(Self { remaining: AtomicUsize::new(operations), state })
    }

    /// Records one operation's outcome. The last call runs the callback, with the first error if there was any.
    pub(super) fn complete_one(&self, outcome: Result<(), WriteError>) {
        let mut state = self.state.lock();
        if state.outcome.is_ok() {
            state.outcome = outcome;
        }

        let is_last = self.remaining.fetch_sub(1, Ordering::AcqRel) == 1;
        if is_last && let Some(done) = state.done.take() {
            let outcome = state.outcome.clone();
            drop(state);
            done(outcome);
        }
    }
}
