//! A queue per key, so that this node runs one proposal for a key at a time.
//!
//! Writes that queue do not outbid each other. The queue only improves speed and fairness; correctness comes from the
//! votes. `turns` orders the waiting writes, and the key's guard keeps them apart from reads that settle an expired value.
//! The ballot that one turn leaves for the next is here too.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::id::EpochNumber;
use protocol::key::Key;
use protocol::register::acceptor::Ballot;
use protocol::register::cas::{CasWrite, KeptBallot};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::contention::OnContention;
use super::turns::{MAX_WAITING, Turn, TurnQueue, Waiting};
use crate::node::operation::{FailedOperation, UpdateReceipt};
use crate::peer::wire::update::QueuedWrite;

/// The size of each of the two generations of kept ballots. A key that falls out of both needs a prepare again.
const BALLOT_GENERATION_BYTES: usize = 12 << 20;
/// The low bits of a round 0 proposer number, which count within one process. The high bits count node starts.
const PROPOSER_COUNTER_BITS: u32 = 40;

type KeySemaphores = Arc<Mutex<HashMap<Key, Arc<Semaphore>>>>;

/// This node's per-key queues. A queue exists only while it is in use.
#[derive(Default)]
pub(super) struct KeyQueues {
    keys: KeySemaphores,
    /// Conditional writes and updates that wait for a proposal.
    pub(super) writes: WorkByKey<ProposedWrite>,
    /// Conditional writes that are known to fail, and wait for a shared read of the current ETag.
    pub(super) refusals: WorkByKey<()>,
    ballots: Mutex<BallotCache>,
    numbers: AtomicU64,
}

/// The kept ballots, in two generations. Keys are copied, because one may be a slice of a large read buffer.
#[derive(Default)]
struct BallotCache {
    recent: HashMap<Vec<u8>, KeptBallot>,
    recent_bytes: usize,
    older: HashMap<Vec<u8>, KeptBallot>,
}

impl BallotCache {
    fn get(&self, key: &Key) -> Option<&KeptBallot> {
        self.recent.get(key.as_bytes()).or_else(|| self.older.get(key.as_bytes()))
    }
}

/// A write that this node is to propose.
pub(super) struct ProposedWrite {
    pub(super) write: QueuedWrite,
    pub(super) on_contention: OnContention,
}

/// The way in which work leaves its queue.
pub(super) enum TurnResult {
    Finished(Result<UpdateReceipt, FailedOperation>),
    /// The work was not started, because it could not have finished in time.
    TooLate,
    /// The write was not started, because the key's last proposal shows that its condition fails.
    RuledOut,
}

/// Work, and the channel to the request that waits for it.
pub(super) struct QueuedWork<T> {
    /// Identifies the work for [`WorkByKey::withdraw`].
    pub(super) ticket: u64,
    pub(super) work: T,
    pub(super) result_tx: oneshot::Sender<TurnResult>,
}

/// The place that new work got in its queue.
pub(super) enum QueuePlace {
    /// The caller must start the task that serves the key.
    First,
    Behind,
    Refused,
}

/// Waiting work by key. A key has an entry while a task serves it.
pub(super) struct WorkByKey<T> {
    keys: Mutex<HashMap<Key, TurnQueue<QueuedWork<T>>>>,
    tickets: AtomicU64,
}

impl<T> Default for WorkByKey<T> {
    fn default() -> Self {
        Self { keys: Mutex::default(), tickets: AtomicU64::new(0) }
    }
}

impl<T> WorkByKey<T> {
    pub(super) fn next_ticket(&self) -> u64 {
        self.tickets.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn push(&self, key: &Key, waiting: Waiting<QueuedWork<T>>) -> QueuePlace {
        let mut keys = self.keys.lock();
        let place = if keys.contains_key(key) { QueuePlace::Behind } else { QueuePlace::First };
        // A new queue refuses nothing, so no entry is left without a task.
        if keys.entry(key.clone()).or_default().push(waiting) { place } else { QueuePlace::Refused }
    }

    /// Removes work, and returns false if it has already left the queue.
    pub(super) fn withdraw(&self, key: &Key, ticket: u64) -> bool {
        self.keys.lock().get_mut(key).is_some_and(|queue| queue.remove(|queued| queued.ticket == ticket))
    }

    pub(super) fn record_turn(&self, key: &Key, duration: Duration) {
        if let Some(queue) = self.keys.lock().get_mut(key) {
            queue.record_turn(duration);
        }
    }

    /// Takes the work of the next turn. Work whose client has left is dropped, and work that cannot finish in time is
    /// refused. After `None` the queue is gone and its task must end, because the key's next write spawns a new one.
    pub(super) fn next_turn(&self, key: &Key, now: Instant) -> Option<Turn<QueuedWork<T>>> {
        let mut keys = self.keys.lock();
        let queue = keys.get_mut(key)?;
        queue.remove(|queued| queued.result_tx.is_closed());

        let turn = queue.next_turn(now, |late| drop(late.result_tx.send(TurnResult::TooLate)));
        if turn.is_none() {
            keys.remove(key);
        }
        turn
    }
}

/// Exclusive use of a key. Dropping it admits the next write in the queue.
pub(super) struct KeyGuard {
    // Drop order matters: the permit must release its reference before `_place` checks whether the queue is unused.
    _permit: Option<OwnedSemaphorePermit>,
    _place: QueueRef,
}

/// A reference to a key's queue, held while waiting and running. Dropping the last one removes the queue.
struct QueueRef {
    keys: KeySemaphores,
    key: Key,
    queue: Option<Arc<Semaphore>>,
}

impl KeyQueues {
    /// Waits for exclusive use of a key. Returns `None` immediately if the queue is full. Cancel-safe.
    pub(super) async fn acquire(&self, key: &Key) -> Option<KeyGuard> {
        let queue = {
            let mut keys = self.keys.lock();
            let queue = keys.entry(key.clone()).or_insert_with(|| Arc::new(Semaphore::new(1)));
            // Each write holds two references: its `QueueRef`, and its permit or pending acquire.
            if Arc::strong_count(queue) > 2 * MAX_WAITING {
                return None;
            }
            Arc::clone(queue)
        };
        // Dropping the last `QueueRef` removes the key's queue. It is created before the wait, which may be cancelled.
        let queue_ref = QueueRef { keys: Arc::clone(&self.keys), key: key.clone(), queue: Some(Arc::clone(&queue)) };
        // This cannot fail, because the semaphore is never closed.
        let permit = queue.acquire_owned().await.ok();
        Some(KeyGuard { _permit: permit, _place: queue_ref })
    }

    /// Keeps a ballot for the key's next proposal.
    pub(super) fn keep_ballot(&self, key: &Key, kept: KeptBallot) {
        let mut ballots = self.ballots.lock();
        // The cache is bounded by keeping two generations: when the recent one is full, the older one is evicted.
        if ballots.recent_bytes >= BALLOT_GENERATION_BYTES {
            ballots.older = std::mem::take(&mut ballots.recent);
            ballots.recent_bytes = 0;
        }
        ballots.recent_bytes += entry_bytes(key, &kept);
        ballots.recent.insert(key.as_bytes().to_vec(), kept);
    }

    /// Removes the kept ballot, so that it is used at most once.
    pub(super) fn take_kept_ballot(&self, key: &Key) -> Option<KeptBallot> {
        let mut ballots = self.ballots.lock();
        let Some(kept) = ballots.recent.remove(key.as_bytes()) else { return ballots.older.remove(key.as_bytes()) };
        ballots.recent_bytes -= entry_bytes(key, &kept);
        Some(kept)
    }

    /// Whether the key's last proposal in this epoch shows that a change will never be applied.
    pub(super) fn rules_out(&self, key: &Key, epoch: EpochNumber, change: &CasWrite) -> bool {
        self.ballots.lock().get(key).is_some_and(|kept| kept.ballot().epoch == epoch && kept.rules_out(change))
    }

    /// Returns a number for a ballot that is above all earlier ones of this node, also across restarts; `None` if the
    /// numbers are used up. Its high bits count the node's starts, and its low bits the calls in this process.
    pub(super) fn next_proposer_number(&self, start_count: u64) -> Option<u64> {
        let count = self.numbers.fetch_add(1, Ordering::Relaxed);
        let numbers_per_start: u64 = 1 << PROPOSER_COUNTER_BITS;
        if count >= numbers_per_start {
            return None;
        }
        Some(start_count.checked_mul(numbers_per_start)? + count)
    }

    /// Drops a kept ballot that another proposer has outbid, because trying it would waste a round trip.
    pub(super) fn drop_kept_below(&self, key: &Key, ballot: Ballot) {
        let is_outbid = self.ballots.lock().get(key).is_some_and(|kept| kept.ballot() < ballot);
        if is_outbid {
            drop(self.take_kept_ballot(key));
        }
    }
}

/// Estimates the memory of an entry, including the map's spare slots and allocator overhead.
fn entry_bytes(key: &Key, kept: &KeptBallot) -> usize {
    key.as_bytes().len() + kept.bytes() + 128
}

impl Drop for QueueRef {
    fn drop(&mut self) {
        let mut keys = self.keys.lock();
        drop(self.queue.take());
        if keys.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            keys.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn queue_is_fifo_and_removed_when_empty() {
        let (queues, key) = (KeyQueues::default(), Key::parse("k").expect("a key"));
        let first = queues.acquire(&key).await.expect("room");
        let (mut second, mut third) = (Box::pin(queues.acquire(&key)), Box::pin(queues.acquire(&key)));
        assert!(second.as_mut().now_or_never().is_none() && third.as_mut().now_or_never().is_none());
        drop(first);
        assert!(third.as_mut().now_or_never().is_none(), "it came last");
        let turn = second.await.expect("its turn");
        // A cancelled waiter leaves no queue behind.
        drop(third);
        drop(turn);
        assert!(queues.keys.lock().is_empty());
    }

    #[tokio::test]
    async fn full_queue_refuses_immediately() {
        let (queues, key) = (KeyQueues::default(), Key::parse("k").expect("a key"));
        let _first = queues.acquire(&key).await;
        let mut waiting: Vec<_> = (0..2 * MAX_WAITING).map(|_| Box::pin(queues.acquire(&key))).collect();
        let refused = waiting.iter_mut().filter_map(|turn| turn.as_mut().now_or_never()).count();
        assert!((MAX_WAITING..2 * MAX_WAITING).contains(&refused), "{refused}");
    }
}
