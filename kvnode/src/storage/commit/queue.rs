//! The bounded queue between writers and the committer thread.
//!
//! Writers push under a lock, and the committer takes up to one batch at a time. Operations count against the limits
//! until they complete, not just until they are taken.

use std::collections::VecDeque;

use parking_lot::{Condvar, Mutex};

use super::mutation::Mutation;
use crate::storage::WriteError;

/// Most bytes in one batch, unless a single operation is larger: well under an engine segment, which a batch must
/// not span, and about what a disk takes in the time of a few syncs.
pub(in crate::storage) const MAX_BATCH_BYTES: usize = 4 << 20;

/// Maximum operations per batch, which bounds the wait behind many tiny ones.
pub(in crate::storage) const MAX_BATCH_OPERATIONS: usize = 4096;

/// Internal operations, such as hints, have no caller that could retry, so they may use this multiple of the limits.
const INTERNAL_FACTOR: usize = 2;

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

/// The origin of an operation, which determines its queue limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum QueueClass {
    /// Submitted by a caller that can handle a refusal.
    External,
    /// Background bookkeeping, such as hints.
    Internal,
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
    writes: usize,
    bytes: usize,
    committer_idle: bool,
    ended: Option<WriteError>,
}

impl CommitQueue {
    /// An empty queue with these bounds.
    pub(in crate::storage) fn new(max_writes: usize, max_bytes: usize) -> Self {
        Self { state: Mutex::new(CommitQueueState::default()), ready: Condvar::new(), max_writes, max_bytes }
    }

    /// Adds an operation, or gives it back with the reason.
    pub(in crate::storage) fn push(
        &self,
        operation: QueuedOperation,
        kind: QueueClass,
    ) -> Result<(), Box<RejectedOperation>> {
        let (writes, bytes) = operation.mutation.weight();
        let limit_multiplier = if kind == QueueClass::Internal { INTERNAL_FACTOR } else { 1 };

        let mut state = self.state.lock();
        if let Some(reason) = &state.ended {
            let error = reason.clone();
            return Err(Box::new(RejectedOperation { operation, error }));
        }
        if state.writes + writes > self.max_writes * limit_multiplier
            || state.bytes + bytes > self.max_bytes * limit_multiplier
        {
            return Err(Box::new(RejectedOperation { operation, error: WriteError::Overloaded }));
        }

        state.writes += writes;
        state.bytes += bytes;
        state.waiting.push_back(operation);

        if state.committer_idle {
            state.committer_idle = false;
            drop(state);
            self.ready.notify_one();
        }
        Ok(())
    }

    /// Waits for operations and takes a batch of them, in order; none once the queue has ended and is empty.
    pub(in crate::storage) fn take(&self) -> Option<Vec<QueuedOperation>> {
        let mut state = self.state.lock();
        while state.waiting.is_empty() {
            if state.ended.is_some() {
                return None;
            }
            state.committer_idle = true;
            self.ready.wait(&mut state);
        }
        state.committer_idle = false;

        let mut batch_operations = 0;
        let mut batch_bytes = 0;
        let mut taken = Vec::with_capacity(state.waiting.len().min(MAX_BATCH_OPERATIONS));
        while batch_operations < MAX_BATCH_OPERATIONS && batch_bytes < MAX_BATCH_BYTES {
            let Some(operation) = state.waiting.pop_front() else { break };
            batch_operations += operation.mutation.operations();
            let (_, operation_bytes) = operation.mutation.weight();
            batch_bytes += operation_bytes;
            taken.push(operation);
        }
        Some(taken)
    }

    /// Whether [`CommitQueue::take`] would return at once.
    pub(in crate::storage) fn is_ready(&self) -> bool {
        let state = self.state.lock();
        !state.waiting.is_empty() || state.ended.is_some()
    }

    /// Releases the capacity of completed operations.
    pub(in crate::storage) fn release(&self, writes: usize, bytes: usize) {
        let mut state = self.state.lock();
        state.writes -= writes;
        state.bytes -= bytes;
    }

    /// Closes the queue, so that new operations fail with the first `reason` given. Queued ones are still processed.
    pub(in crate::storage) fn end(&self, reason: WriteError) {
        let mut state = self.state.lock();
        state.ended.get_or_insert(reason);
        drop(state);
        self.ready.notify_all();
    }

    /// Writes and bytes waiting or under way.
    pub(in crate::storage) fn depth(&self) -> (usize, usize) {
        let state = self.state.lock();
        (state.writes, state.bytes)
    }
}
