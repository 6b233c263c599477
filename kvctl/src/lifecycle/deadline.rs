//! The deadline of `cluster up` on this machine and on hosts.
//!
//! `--timeout` limits the whole command. The default limit does not count a rebalance or a rebuild, whose duration
//! depends on the amount of data.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::nodes::bootstrap::BootstrapWait;
use crate::nodes::daemon::StartedNode;
use crate::ui::progress::ProgressTask;

pub(crate) struct UpDeadline {
    at: Cell<Instant>,
    limit: Duration,
    is_fixed: bool,
}

impl UpDeadline {
    /// `timeout` is the value of `--timeout`.
    pub(crate) fn new(began: Instant, timeout: Option<Duration>, default: Duration) -> Self {
        let limit = timeout.unwrap_or(default);
        Self { at: Cell::new(began + limit), limit, is_fixed: timeout.is_some() }
    }

    /// The deadline that `--timeout` has set, if any.
    pub(crate) fn fixed(&self) -> Option<Instant> {
        self.is_fixed.then(|| self.at.get())
    }

    /// Starts the default limit again, because the time until `now` was spent on copying data.
    pub(crate) fn renew(&self, now: Instant) {
        if !self.is_fixed {
            self.at.set(now + self.limit);
        }
    }

    /// Returns a wait that fails at the deadline, or when one of the `started` daemons exits.
    pub(crate) fn wait<'a>(
        &self,
        started: &'a mut [StartedNode],
        task: &'a ProgressTask,
    ) -> BootstrapWait<'a, ProgressTask> {
        BootstrapWait { started, deadline: self.at.get(), limit: self.limit, task }
    }

    /// Like [`Self::wait`], for nodes on other machines, whose processes kvctl cannot watch.
    pub(crate) fn wait_remote<'a>(&self, task: &'a ProgressTask) -> BootstrapWait<'a, ProgressTask> {
        self.wait(&mut [], task)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_default_limit_is_renewed() {
        let began = kvnode_runtime::clock::monotonic_now();
        let seconds = Duration::from_secs;
        for (timeout, end) in [(None, 65), (Some(seconds(10)), 10)] {
            let deadline = UpDeadline::new(began, timeout, seconds(60));
            deadline.renew(began + seconds(5));
            assert_eq!(deadline.at.get(), began + seconds(end));
        }
    }
}
