//! The bounded queue between writers and the committer thread.
//!
//! Writers push under a lock, and the committer takes up to one batch at a time. Operations count against the limits
//! until they complete, not just until they are taken. Each [`QueueShare`] has its own limits.
//!
//! Operations are taken in the order of their arrival, with one exception. When a peer stalls, seconds of writes store
//! their hints at once. Hints therefore get only half of a batch, and other operations overtake the rest.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

use super::mutation::{Mutation, QueueShare};
use crate::storage::WriteError;

/// Most bytes in one batch, unless a single operation is larger: well under an engine segment, which a batch must
/// not span, and about what a disk takes in the time of a few syncs.
pub(in crate::storage) const MAX_BATCH_BYTES: usize = 4 << 20;

/// Maximum operations per batch, which bounds the wait behind many tiny ones.
pub(in crate::storage) const MAX_BATCH_OPERATIONS: usize = 4096;

/// Hints arrive in bursts, and a refused one costs the push of a whole partition, so they get this multiple of the
/// limits.
const HINT_LIMIT_FACTOR: usize = 2;

/// A callback that is called once with the outcome of a queued operation.
pub(in crate::storage) type CommitCallback = Box<dyn FnOnce(Result<(), WriteError>) + Send>;

/// A queued mutation and its completion callback.
pub(in crate::storage) struct QueuedOperation {
    pub(in crate::storage) mutation: Mutation,
    /// The completion callback; `None` for internal operations.
    pub(in crate::storage) done: Option<CommitCallback>,
}

/// A rejected operation, returned with the reason.
pub(in crate::storage) struct RejectedOperation {
    pub(in crate::storage) operation: QueuedOperation,
    pub(in crate::storage) error: WriteError,
}

/// A number of writes or operations, and their size.
#[derive(Debug, Clone, Copy, Default)]
struct Load {
    count: usize,
    bytes: usize,
}

/// A batch that is being taken from the queue.
#[derive(Default)]
struct TakenBatch {
    operations: Vec<QueuedOperation>,
    total: Load,
    /// The part of `total` that other operations may overtake.
    deferrable: Load,
}

impl TakenBatch {
    fn has_room(&self) -> bool {
        self.total.count < MAX_BATCH_OPERATIONS && self.total.bytes < MAX_BATCH_BYTES
    }

    /// Half of a batch lets hints keep up with the writes that cause them, however busy the clients are.
    fn has_room_for_deferrable(&self) -> bool {
        self.deferrable.count < MAX_BATCH_OPERATIONS / 2 && self.deferrable.bytes < MAX_BATCH_BYTES / 2
    }

    fn add(&mut self, operation: QueuedOperation) {
        let count = operation.mutation.operations();
        let (_, bytes) = operation.mutation.weight();
        self.total.count += count;
        self.total.bytes += bytes;
        if operation.mutation.is_deferrable() {
            self.deferrable.count += count;
            self.deferrable.bytes += bytes;
        }
        self.operations.push(operation);
    }
}

/// The bounded queue of operations that are waiting or being committed.
pub(in crate::storage) struct CommitQueue {
    state: Mutex<CommitQueueState>,
    ready: Condvar,
    max_writes: usize,
    max_bytes: usize,
}

#[derive(Default)]
struct CommitQueueState {
    waiting: VecDeque<QueuedOperation>,
    /// Operations that were overtaken, in order. They arrived before all of `waiting`.
    deferred: VecDeque<QueuedOperation>,
    /// The writes that have not completed, by share.
    used: [Load; QueueShare::COUNT],
    committer_idle: bool,
    ended: Option<WriteError>,
}

impl CommitQueueState {
    fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.deferred.is_empty()
    }
}

impl CommitQueue {
    /// An empty queue with these bounds.
    pub(in crate::storage) fn new(max_writes: usize, max_bytes: usize) -> Self {
        Self { state: Mutex::new(CommitQueueState::default()), ready: Condvar::new(), max_writes, max_bytes }
    }

    /// Adds an operation, or gives it back with the reason.
    pub(in crate::storage) fn push(&self, operation: QueuedOperation) -> Result<(), Box<RejectedOperation>> {
        let (writes, bytes) = operation.mutation.weight();
        let share = operation.mutation.share();
        let factor = if share == QueueShare::Hints { HINT_LIMIT_FACTOR } else { 1 };

        let mut state = self.state.lock();
        if let Some(reason) = &state.ended {
            let error = reason.clone();
            return Err(Box::new(RejectedOperation { operation, error }));
        }
        let used = &mut state.used[share as usize];
        if used.count + writes > self.max_writes * factor || used.bytes + bytes > self.max_bytes * factor {
            return Err(Box::new(RejectedOperation { operation, error: WriteError::Overloaded }));
        }

        used.count += writes;
        used.bytes += bytes;
        state.waiting.push_back(operation);

        if state.committer_idle {
            state.committer_idle = false;
            drop(state);
            self.ready.notify_one();
        }
        Ok(())
    }

    /// Waits for operations and takes a batch of them; none once the queue has ended and is empty.
    pub(in crate::storage) fn take(&self) -> Option<Vec<QueuedOperation>> {
        let mut state = self.state.lock();
        while state.is_empty() {
            if state.ended.is_some() {
                return None;
            }
            state.committer_idle = true;
            self.ready.wait(&mut state);
        }
        state.committer_idle = false;

        let mut batch = TakenBatch::default();
        batch.operations.reserve((state.deferred.len() + state.waiting.len()).min(MAX_BATCH_OPERATIONS));
        while batch.has_room_for_deferrable() {
            let Some(operation) = state.deferred.pop_front() else { break };
            batch.add(operation);
        }

        while batch.has_room() {
            let Some(operation) = state.waiting.pop_front() else { break };
            if !operation.mutation.is_deferrable() {
                batch.add(operation);
            } else if batch.has_room_for_deferrable() {
                debug_assert!(state.deferred.is_empty(), "a deferrable operation overtakes no other");
                batch.add(operation);
            } else {
                state.deferred.push_back(operation);
            }
        }
        Some(batch.operations)
    }

    /// Whether [`CommitQueue::take`] would return at once.
    pub(in crate::storage) fn is_ready(&self) -> bool {
        let state = self.state.lock();
        !state.is_empty() || state.ended.is_some()
    }

    /// Releases the capacity of completed operations.
    pub(in crate::storage) fn release<'a>(&self, completed: impl Iterator<Item = &'a Mutation>) {
        let mut state = self.state.lock();
        for mutation in completed {
            let (writes, bytes) = mutation.weight();
            let used = &mut state.used[mutation.share() as usize];
            used.count -= writes;
            used.bytes -= bytes;
        }
    }

    /// Closes the queue, so that new operations fail with the first `reason` given. Queued ones are still processed.
    pub(in crate::storage) fn end(&self, reason: WriteError) {
        let mut state = self.state.lock();
        state.ended.get_or_insert(reason);
        drop(state);
        self.ready.notify_all();
    }

    /// Writes and bytes waiting or under way, in all shares.
    pub(in crate::storage) fn depth(&self) -> (usize, usize) {
        let used = self.state.lock().used;
        (used.iter().map(|share| share.count).sum(), used.iter().map(|share| share.bytes).sum())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use bytes::Bytes;
    use proptest::prelude::*;
    use protocol::id::NodeId;
    use protocol::stamp::Stamp;

    use super::*;

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Kind {
        Hints,
        Barrier,
        Sweep,
        Document,
    }

    fn mutation(kind: Kind, bytes: Bytes) -> Mutation {
        match kind {
            Kind::Hints => {
                Mutation::RemoveHints { target: NodeId::from_bits(1), delivered: vec![(bytes, Stamp::ZERO)] }
            }
            Kind::Barrier => Mutation::Barrier,
            Kind::Sweep => Mutation::RemoveRows { rows: vec![bytes] },
            Kind::Document => Mutation::Document { name: String::new(), bytes: Some(bytes) },
        }
    }

    /// Pushes operations of these kinds and sizes, and takes a batch after those that say so. Returns the positions of
    /// the operations in the order in which they were taken.
    fn order_of_taking(steps: &[(Kind, usize, bool)]) -> Vec<usize> {
        let queue = CommitQueue::new(steps.len(), steps.len() * MAX_BATCH_BYTES);
        let complete = |batch: Vec<QueuedOperation>| {
            queue.release(batch.iter().map(|operation| &operation.mutation));
            batch.into_iter().filter_map(|operation| operation.done).for_each(|done| done(Ok(())));
        };
        let content = Bytes::from(vec![0; MAX_BATCH_BYTES]);
        let (sender, taken) = channel();

        for (position, &(kind, bytes, takes_batch)) in steps.iter().enumerate() {
            let sender = sender.clone();
            let done: CommitCallback = Box::new(move |_| sender.send(position).unwrap());
            let operation = QueuedOperation { mutation: mutation(kind, content.slice(..bytes)), done: Some(done) };
            assert!(queue.push(operation).is_ok());
            if takes_batch {
                complete(queue.take().unwrap());
            }
        }

        queue.end(WriteError::Closed);
        std::iter::from_fn(|| queue.take()).for_each(complete);
        assert_eq!(queue.depth(), (0, 0));
        taken.try_iter().collect()
    }

    fn any_step() -> impl Strategy<Value = (Kind, usize, bool)> {
        let kind = prop::sample::select(vec![Kind::Hints, Kind::Hints, Kind::Barrier, Kind::Sweep, Kind::Document]);
        (kind, 0..MAX_BATCH_BYTES / 2, prop::bool::weighted(0.1))
    }

    proptest! {
        #[test]
        fn hints_and_barriers_overtake_nothing_and_nothing_else_is_overtaken(
            steps in prop::collection::vec(any_step(), 1..60),
        ) {
            let order = order_of_taking(&steps);
            prop_assert_eq!(order.len(), steps.len());

            let may_wait = |position: usize| matches!(steps[position].0, Kind::Hints | Kind::Barrier);
            for (index, &first) in order.iter().enumerate() {
                for &overtaken in order[index..].iter().filter(|later| **later < first) {
                    prop_assert!(may_wait(overtaken) && !may_wait(first), "{} overtook {}", first, overtaken);
                }
            }
        }
    }
}
