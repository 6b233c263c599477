//! Remembers how one kind of work has ended since it was last looked at.
//!
//! It is on the path of every request, so a success only reads one flag, unless it is the first. `node::outcomes` takes
//! the results every second and decides what they mean.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

/// Whether any work has succeeded, and the last failure.
pub(crate) struct RecentResults<E> {
    has_succeeded: AtomicBool,
    last_failure: Mutex<Option<E>>,
}

impl<E> Default for RecentResults<E> {
    fn default() -> Self {
        Self { has_succeeded: AtomicBool::new(false), last_failure: Mutex::new(None) }
    }
}

impl<E> RecentResults<E> {
    pub(crate) fn record_success(&self) {
        // An unconditional store would move the cache line between cores.
        if !self.has_succeeded.load(Ordering::Relaxed) {
            self.has_succeeded.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn record_failure(&self, error: E) {
        *self.last_failure.lock() = Some(error);
    }

    /// Returns `Ok` if any work has succeeded since the last call, otherwise the last failure; `None` without work.
    pub(crate) fn take(&self) -> Option<Result<(), E>> {
        let failure = self.last_failure.lock().take();
        if self.has_succeeded.swap(false, Ordering::Relaxed) { Some(Ok(())) } else { failure.map(Err) }
    }
}
