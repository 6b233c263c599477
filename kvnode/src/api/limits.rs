//! What bounds the API: sizes, counts and times, each with its reason.
//!
//! Reaching a bound is a response (413, 429, 503) or a clean close, never a queue that grows. What tokens share is counted
//! by `admission`; a [`Gate`] counts what one connection holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub use kvnode_api::limits::{
    DEFAULT_TIMEOUT, MAX_ADMIN_BYTES, MAX_ANSWER_VALUE_BYTES, MAX_BATCH_BYTES, MAX_BATCH_OPERATIONS, MAX_HEAD_BYTES,
    MAX_LIST_KEYS, MAX_LIST_VALUES, MAX_TIMEOUT,
};

/// Operations of all large batches that run together on a node: enough to fill its commits, few enough to leave most
/// of the queues of stores and peer connections to other requests.
pub(super) const MAX_BATCHED_OPERATIONS: usize = 2048;
/// Operations of one batch that run at once if they cannot run together with the rest. Each may read the largest value.
pub const BATCH_CONCURRENCY: usize = 16;
/// How long a body may take to arrive: 1 MiB at 100 KiB/s.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a forming of the ring may take: a few round trips to each node.
pub const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of answers that one connection may leave unread: the longest page of a listing, with room to spare.
pub const MAX_UNSENT_BYTES: usize = 2 * MAX_ANSWER_VALUE_BYTES;
/// How long a read waits for its client to take the next of the earlier responses on the same connection.
pub const UNREAD_TIMEOUT: Duration = Duration::from_secs(10);
/// Watches on one HTTP/2 connection. The connection has 128 streams more, so that other requests never wait for these.
pub const MAX_CONNECTION_WATCHES: usize = 512;
/// Memory of a request besides its data: the longest head, and its task.
pub(super) const REQUEST_BYTES: usize = MAX_HEAD_BYTES + 8 * 1024;
/// A value up to this size makes a small request.
pub(super) const SMALL_BYTES: usize = 16 * 1024;
/// Memory of a page or a batch with [`MAX_ANSWER_VALUE_BYTES`] of values: as read, in base64, and as JSON.
pub(super) const LARGEST_ANSWER_BYTES: usize = 4 * MAX_ANSWER_VALUE_BYTES;
/// How long a TLS handshake may take: two round trips around the world and a lost packet.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The bounds that an operator may set. Those on memory and operations apply only if the node has no capacity to share.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Longest value in bytes. 1 MiB: a value passes through memory on every replica at once.
    pub max_value_bytes: usize,
    /// Open connections. 4096: about 128 KiB of buffers each when they are busy.
    pub max_connections: usize,
    /// Operations on data in flight. 1024: beyond that, waiting only adds latency.
    pub max_operations: usize,
    /// This and `max_answer_bytes` add up to the one budget for all request data. 128 MiB.
    pub max_body_bytes: usize,
    /// The other part of that budget. 128 MiB.
    pub max_answer_bytes: usize,
    /// Requests that take this long are logged. 1 s: half of what an operation may take.
    pub slow_request: Duration,
    /// How often a connection is checked. 5 s: a head must arrive within two or three checks, an idle connection
    /// is closed after 60 (5 minutes).
    pub watch_interval: Duration,
    /// How long a connection may go on with what it has begun when the node stops. 10 s.
    pub drain_timeout: Duration,
    /// How long a connection without a request stays open when the node stops. 1 s: a busy client asks again within
    /// it, and learns it from the response; the port is closed by then, and who waits longer finds it so. On a full
    /// node a connection also has this long to show a token, or to finish when it has to make room.
    pub idle_grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_value_bytes: 1024 * 1024,
            max_connections: 4096,
            max_operations: 1024,
            max_body_bytes: 128 * 1024 * 1024,
            max_answer_bytes: 128 * 1024 * 1024,
            slow_request: Duration::from_secs(1),
            watch_interval: Duration::from_secs(5),
            drain_timeout: Duration::from_secs(10),
            idle_grace: Duration::from_secs(1),
        }
    }
}

/// Lets in up to a limit and refuses the rest at once. Cheap to clone; clones share the count.
#[derive(Debug, Clone)]
pub struct Gate {
    inner: Arc<Inside>,
}

#[derive(Debug)]
struct Inside {
    count: AtomicUsize,
    limit: usize,
}

/// Leaves the gate when dropped.
#[derive(Debug)]
#[must_use = "dropping it leaves the gate"]
pub struct Entered {
    inner: Arc<Inside>,
    amount: usize,
}

impl Gate {
    /// A gate for `limit` at once.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self { inner: Arc::new(Inside { count: AtomicUsize::new(0), limit }) }
    }

    /// Enters with an amount; none if that would pass the limit.
    pub fn enter(&self, amount: usize) -> Option<Entered> {
        let before = self.inner.count.fetch_add(amount, Ordering::Relaxed);
        let entered = Entered { inner: Arc::clone(&self.inner), amount };
        // When refused, dropping `entered` takes the amount back.
        (before.saturating_add(amount) <= self.inner.limit).then_some(entered)
    }

    /// Enters whatever the limit: for what cannot be refused any more.
    pub(super) fn enter_anyway(&self, amount: usize) -> Entered {
        self.inner.count.fetch_add(amount, Ordering::Relaxed);
        Entered { inner: Arc::clone(&self.inner), amount }
    }

    /// How much is inside now.
    #[must_use]
    pub fn count(&self) -> usize {
        self.inner.count.load(Ordering::Relaxed)
    }

    /// The limit.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.inner.limit
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        self.inner.count.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gate_refuses_what_does_not_fit_and_remembers_who_left() {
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
