//! Decides whether a call makes another round over its endpoints, and how long it waits first.
//!
//! A load balancer keeps sending requests to a dead node until its health checks notice, and answers them with 502, 503
//! or 504 meanwhile. The next attempt usually reaches another node. Whether a write may be repeated at all is decided
//! in `send`.

use std::time::{Duration, Instant};

use super::Client;
use crate::clock;

/// The wait before the second round. It doubles with every round, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The source of a retryable failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureSource {
    /// A load balancer or proxy generated a 502, 503 or 504.
    Gateway,
    /// A node responded with 503 or 504, or the connection broke.
    Node,
}

impl Client {
    /// Whether a failure is worth another round. `reads_keys` is true for a get, a listing, a watch or a batch of gets.
    pub(super) fn is_worth_another_round(&self, cause: FailureSource, reads_keys: bool) -> bool {
        // Multiple endpoints are individual nodes, and each has been tried. A single one may be a load balancer. A
        // refused write is not retried, because an attempt that the deadline cuts short would make its outcome unknown.
        self.may_use_any_node && (cause == FailureSource::Gateway || (reads_keys && self.endpoints.len() == 1))
    }
}

pub(super) async fn sleep_until(end: Instant) {
    clock::until(end, std::future::pending::<()>()).await;
}

/// Exponential backoff between the rounds of one call.
pub(super) struct Backoff {
    deadline: Instant,
    pause: Duration,
}

impl Backoff {
    pub(super) fn until(deadline: Instant) -> Self {
        Self { deadline, pause: INITIAL_BACKOFF }
    }

    /// Waits for the next round. Returns false at once if that round would begin after the deadline.
    pub(super) async fn wait(&mut self) -> bool {
        let resume = clock::monotonic_now() + self.pause;
        if resume >= self.deadline {
            return false;
        }
        sleep_until(resume).await;
        self.pause = (self.pause * 2).min(MAX_BACKOFF);
        true
    }
}
