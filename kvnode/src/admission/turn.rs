//! A request's place in one of its token's queues, from its arrival until it ends.
//!
//! This connects the state machine in `queue` to the clock and to tasks. Reads, small writes, bulk requests and watches
//! each have a queue, so that a token's gets do not wait behind its own import.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::account::TokenAccount;
use super::queue::{STALL_TIME, TurnQueue};
use crate::runtime::clock;

/// How often a waiting request checks for stalled ones within [`STALL_TIME`].
const CHECKS_PER_STALL_TIME: u32 = 4;
/// A request with this much work lets the event loop serve all other sockets before it runs.
pub(super) const LARGE_WORK: usize = 32 << 10;

/// The cost class of a request, as far as it is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestCost {
    /// A get.
    Read,
    /// A put of a small value, or a delete.
    Write,
    /// A put of a large value, a listing, a batch, a view, or a read for a watch.
    Bulk,
}

/// The index of the watches' queue, which follows those of the cost classes.
pub(super) const WATCH_QUEUE: usize = RequestCost::Bulk as usize + 1;

/// Dropping a turn starts the next requests of its queue.
#[derive(Debug)]
pub(super) struct Turn {
    account: Arc<TokenAccount>,
    queue: usize,
    id: u64,
    /// `None` until the request runs.
    response_bytes: Option<usize>,
}

impl Turn {
    /// Waits until a request may run, or returns `None` at the deadline.
    pub(super) async fn take(account: Arc<TokenAccount>, queue: usize, work: usize, deadline: Instant) -> Option<Self> {
        let (waker, mut started) = oneshot::channel();
        let id = update_queue(&account, queue, |queue, _| queue.push(work, waker));
        let mut turn = Self { account, queue, id, response_bytes: None };
        let estimate = loop {
            // Stalled requests free their room in the queue, but no event announces a stall. So the wait is interrupted
            // regularly for an empty update, which starts the requests that now fit.
            let check_at = deadline.min(clock::monotonic_now() + STALL_TIME / CHECKS_PER_STALL_TIME);
            match clock::until(check_at, &mut started).await {
                Some(estimate) => break estimate.ok()?,
                None if check_at == deadline => return None,
                None => update_queue(&turn.account, queue, |_, _| ()),
            }
        };

        // A large request lets other tasks run first. Requests that never wait for I/O would otherwise run back to
        // back.
        if estimate >= LARGE_WORK {
            tokio::task::yield_now().await;
        }

        // With a response size, dropping the turn counts as finishing the request and not as cancelling it.
        turn.response_bytes = Some(0);
        Some(turn)
    }

    /// Records the size of the result. The largest one counts.
    pub(super) fn note_response(&mut self, bytes: usize) {
        self.response_bytes = self.response_bytes.max(Some(bytes));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        update_queue(&self.account, self.queue, |queue, now| match self.response_bytes {
            Some(bytes) => queue.finish(self.id, bytes, now),
            None => queue.cancel(self.id),
        });
    }
}

/// Changes a queue, and wakes the requests that may then start.
fn update_queue<T>(
    account: &TokenAccount,
    queue: usize,
    change: impl FnOnce(&mut TurnQueue<oneshot::Sender<usize>>, Duration) -> T,
) -> T {
    let mut queue = account.state.turn_queues[queue].lock();
    let now = clock::monotonic_now();
    let uptime = account.capacity.age(now);
    let result = change(&mut queue, uptime);

    while let Some((waker, estimate)) = queue.start_next(uptime) {
        // A request that has stopped listening is about to cancel its turn.
        let _is_listening = waker.send(estimate);
    }

    // The node remembers when a request last had to wait, and behind how many running ones.
    if let Some(running) = queue.running_when_full() {
        *account.capacity.last_full_window.lock() = Some((now, running));
    }
    result
}
