//! The API's limits on sizes, counts and times, each with its reason.
//!
//! Reaching a limit causes a response (413, 429, 503) or a clean close, never a growing queue. `admission` accounts for
//! the resources that tokens share, and a [`Gate`] for those of one connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub(crate) use kvnode_api::limits::{
    DEFAULT_TIMEOUT, MAX_ADMIN_BYTES, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS, MAX_HEAD_BYTES,
    MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT,
};

/// The maximum number of concurrent operations from all large batches on a node. It is enough to fill commits, but
/// leaves most of the store and peer queues to other requests.
pub(super) const MAX_BATCHED_OPERATIONS: usize = 2048;
/// The concurrency within one batch for operations that run individually. Each may read the largest value.
pub(crate) const BATCH_CONCURRENCY: usize = 16;
/// How long a body may take to arrive: 1 MiB at 100 KiB/s.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit for forming or changing the ring, which takes a few round trips to each node.
pub(crate) const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// The response bytes that one connection may leave unread: the largest page of a listing, with room to spare.
pub(crate) const MAX_UNSENT_BYTES: usize = 2 * MAX_ANSWER_VALUE_BYTES;
/// How long a read waits for its client to consume another of the earlier responses on the same connection.
pub(crate) const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of watches per HTTP/2 connection. It has 128 more streams, so other requests are never blocked.
pub(crate) const MAX_CONNECTION_WATCHES: usize = 512;
/// Memory of a request besides its data: the longest head, and its task.
pub(super) const REQUEST_OVERHEAD_BYTES: usize = MAX_HEAD_BYTES + 8 * 1024;
/// Values above this size are scheduled as bulk work.
pub(super) const MAX_SMALL_VALUE_BYTES: usize = 16 * 1024;
/// The largest value that is read or written with the priority of a lease.
pub(super) const MAX_LEASE_BYTES: usize = 16 * 1024;
/// Memory of a page or a batch with [`MAX_ANSWER_VALUE_BYTES`] of values: as read, in base64, and as JSON.
pub(super) const MAX_RESPONSE_MEMORY_BYTES: usize = 4 * MAX_ANSWER_VALUE_BYTES;
/// How long a TLS handshake may take: two round trips around the world and a lost packet.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The configurable limits. Those on memory and operations are in `NodeCapacity`.
#[derive(Debug, Clone)]
pub(crate) struct Limits {
    /// Defaults to 1 MiB, because a value passes through memory on every replica at once.
    pub max_value_bytes: usize,
    /// Defaults to 4096. A busy connection has about 128 KiB of buffers.
    pub max_connections: usize,
    /// Requests that take this long are logged. Defaults to 1 s, half of the default operation timeout.
    pub slow_request: Duration,
    /// The interval between checks of a connection; 5 s by default. A request head must arrive within two or three
    /// checks, and an idle connection is closed after 60 (5 minutes).
    pub watch_interval: Duration,
    /// How long a connection may take to finish its requests when the node stops. Defaults to 10 s.
    pub drain_timeout: Duration,
    /// How long a connection without a request stays open when the node stops; 1 s by default. A busy client sends
    /// another request in that time, and learns of the shutdown from the response. A slower one finds the port closed.
    ///
    /// At the connection limit, a connection also has this long to present a token, or to finish once it is evicted.
    pub idle_grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_value_bytes: kvnode_api::put::MAX_VALUE_BYTES,
            max_connections: 4096,
            slow_request: Duration::from_secs(1),
            watch_interval: Duration::from_secs(5),
            drain_timeout: Duration::from_secs(10),
            idle_grace: Duration::from_secs(1),
        }
    }
}

/// A counter with a limit, like a semaphore that never waits. It is cheap to clone, and clones share the count.
#[derive(Debug, Clone)]
pub(crate) struct Gate {
    inner: Arc<GateState>,
}

#[derive(Debug)]
struct GateState {
    count: AtomicUsize,
    limit: usize,
}

/// A permit that returns its amount to the [`Gate`] when dropped.
#[derive(Debug)]
#[must_use = "dropping it leaves the gate"]
pub(crate) struct GatePermit {
    inner: Arc<GateState>,
    amount: usize,
}

impl Gate {
    #[must_use]
    pub(crate) fn new(limit: usize) -> Self {
        Self { inner: Arc::new(GateState { count: AtomicUsize::new(0), limit }) }
    }

    /// Acquires `amount`, or returns `None` if that would exceed the limit.
    pub(crate) fn enter(&self, amount: usize) -> Option<GatePermit> {
        let before = self.inner.count.fetch_add(amount, Ordering::Relaxed);
        let entered = GatePermit { inner: Arc::clone(&self.inner), amount };
        // When refused, dropping `entered` takes the amount back.
        (before.saturating_add(amount) <= self.inner.limit).then_some(entered)
    }

    /// Acquires `amount` regardless of the limit, for work that can no longer be refused.
    pub(super) fn enter_anyway(&self, amount: usize) -> GatePermit {
        self.inner.count.fetch_add(amount, Ordering::Relaxed);
        GatePermit { inner: Arc::clone(&self.inner), amount }
    }

    /// Returns the amount that is currently held.
    #[must_use]
    pub(crate) fn count(&self) -> usize {
        self.inner.count.load(Ordering::Relaxed)
    }

    #[must_use]
    pub(crate) fn limit(&self) -> usize {
        self.inner.limit
    }
}

impl Drop for GatePermit {
    fn drop(&mut self) {
        self.inner.count.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_enforces_its_limit_and_releases_on_drop() {
        let gate = Gate::new(10);
        let six = gate.enter(6);
        assert!(six.is_some() && gate.enter(5).is_none());
        let four = gate.enter(4);
        assert!(four.is_some() && gate.enter(1).is_none());
        drop(six);
        assert_eq!(gate.count(), 4);
        assert!(gate.enter(6).is_some());
    }
}
