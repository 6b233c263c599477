//! Operations of many clients on many keys, and the recorder that collects them while the clients run.
//!
//! Clients identify values by numbers, which should be unique within a history: a read then identifies the write that
//! it saw, and the checker is fast. Times are monotonic nanoseconds from a shared origin; equal times count as
//! concurrent. An operation that is never completed stays `Unknown`.

use std::sync::Arc;

use parking_lot::Mutex;

/// Identifies a written value. Clients use a new one for each put.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueId(pub u64);

/// Identifies a sequential client, which has at most one operation in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u32);

/// The type of an operation, with its arguments and the result of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordedKind {
    /// A read. `observed` is valid only if the operation completed `Ok`; `None` means that the key was absent.
    Get {
        observed: Option<ValueId>,
    },
    Put {
        value: ValueId,
    },
    /// A put with a TTL. Clocks may disagree, so between `fades` and `ends` it may be read as present or absent.
    PutUntil {
        value: ValueId,
        /// The earliest time at which the value may have expired, in nanoseconds.
        fades: u64,
        /// The latest time at which the value may still be read, in nanoseconds; [`u64::MAX`] if unknown.
        ends: u64,
    },
    /// A delete, which also succeeds if the key is absent.
    Delete,
    /// A conditional write, applied only if the key holds `expected`. A write that was retried with an idempotency key
    /// is one operation, from the first request to the last response.
    Swap {
        /// The value that the key must have; `None` if the key must be absent.
        expected: Option<ValueId>,
        /// The value to write; `None` for a conditional delete.
        new: Option<ValueId>,
    },
}

impl RecordedKind {
    /// Returns the value that the operation writes, if any.
    #[must_use]
    pub fn written(self) -> Option<ValueId> {
        match self {
            Self::Put { value } | Self::PutUntil { value, .. } => Some(value),
            Self::Swap { new, .. } => new,
            Self::Get { .. } | Self::Delete => None,
        }
    }
}

/// The outcome of an operation as its client saw it. `at` is the arrival time of the response, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Completion {
    /// The operation took effect at one instant between its start and `at`.
    Ok { at: u64 },
    /// The store reported that the operation had no effect and never will.
    NotApplied { at: u64 },
    /// The condition of a [`RecordedKind::Swap`] failed. The write had no effect and never will, but it observed the
    /// key.
    NotMet {
        at: u64,
        /// The value that the key had instead of the expected one.
        found: Option<ValueId>,
    },
    /// No response, or one with outcome `unknown`. The operation may take effect at any time after its start, or never.
    Unknown,
}

/// One call of one client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    pub client: ClientId,
    /// Any encoding of the key, as long as it is used consistently.
    pub key: Arc<str>,
    pub kind: RecordedKind,
    /// The start time, in nanoseconds.
    pub invoked_at: u64,
    pub completion: Completion,
}

impl Operation {
    /// Returns the arrival time of the response, unless the outcome is unknown.
    #[must_use]
    pub(crate) fn completed_at(&self) -> Option<u64> {
        match self.completion {
            Completion::Ok { at } | Completion::NotApplied { at } | Completion::NotMet { at, .. } => Some(at),
            Completion::Unknown => None,
        }
    }
}

/// The capacity of a recorder: about 1 GiB, or a hundred times the longest test.
pub(crate) const MAX_OPERATIONS: usize = 10_000_000;

/// The recorder already holds [`MAX_OPERATIONS`]. The operation was not recorded and must not be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the history is full: it holds {MAX_OPERATIONS} operations")]
pub(crate) struct Full;

/// Identifies an in-flight operation in its recorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperationTicket(usize);

/// Collects the operations of concurrent clients; shared by reference or `Arc`.
#[derive(Debug, Default)]
pub struct Recorder {
    operations: Mutex<Vec<Operation>>,
}

impl Recorder {
    /// Records the start of a call, which must precede sending its first byte. The `observed` of a get is ignored.
    pub(crate) fn begin(
        &self,
        client: ClientId,
        key: Arc<str>,
        kind: RecordedKind,
        invoked_at: u64,
    ) -> Result<OperationTicket, Full> {
        let mut operations = self.operations.lock();
        if operations.len() >= MAX_OPERATIONS {
            return Err(Full);
        }
        operations.push(Operation { client, key, kind, invoked_at, completion: Completion::Unknown });
        Ok(OperationTicket(operations.len() - 1))
    }

    /// Records the outcome of a put or delete. The completion time is clamped to the start time.
    pub(crate) fn complete(&self, ticket: OperationTicket, completion: Completion) {
        if let Some(operation) = self.operations.lock().get_mut(ticket.0) {
            operation.completion = clamp_to_start(completion, operation.invoked_at);
        }
    }

    /// Records the result of a successful get.
    pub fn complete_get(&self, ticket: OperationTicket, observed: Option<ValueId>, at: u64) {
        self.complete_as(ticket, RecordedKind::Get { observed }, Completion::Ok { at });
    }

    /// Records the outcome and replaces the `kind`, for details that were not known at the start.
    pub fn complete_as(&self, ticket: OperationTicket, kind: RecordedKind, completion: Completion) {
        if let Some(operation) = self.operations.lock().get_mut(ticket.0) {
            operation.kind = kind;
            operation.completion = clamp_to_start(completion, operation.invoked_at);
        }
    }

    /// How many operations have completed `Ok` so far.
    #[must_use]
    pub fn succeeded(&self) -> usize {
        let operations = self.operations.lock();
        operations.iter().filter(|operation| matches!(operation.completion, Completion::Ok { .. })).count()
    }

    /// Returns all operations so far, sorted by start time. In-flight operations are `Unknown`.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        let mut operations = self.operations.lock().clone();
        operations.sort_by_key(|operation| operation.invoked_at);
        operations
    }
}

/// Raises the time of a completion to `start`, so that no operation ends before it begins.
fn clamp_to_start(completion: Completion, start: u64) -> Completion {
    match completion {
        Completion::Ok { at } => Completion::Ok { at: at.max(start) },
        Completion::NotApplied { at } => Completion::NotApplied { at: at.max(start) },
        Completion::NotMet { at, found } => Completion::NotMet { at: at.max(start), found },
        Completion::Unknown => Completion::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncompleted_operation_has_unknown_outcome() {
        let recorder = Recorder::default();
        let put = RecordedKind::Put { value: ValueId(1) };
        let first = recorder.begin(ClientId(0), "k".into(), put, 5).expect("room");
        let second = recorder.begin(ClientId(1), "k".into(), RecordedKind::Get { observed: None }, 2).expect("room");
        recorder.complete_get(second, Some(ValueId(9)), 1);
        let operations = recorder.operations();
        assert_eq!(operations[1].completion, Completion::Unknown);
        assert_eq!(operations[0].kind, RecordedKind::Get { observed: Some(ValueId(9)) });
        assert_eq!(operations[0].completed_at(), Some(2), "never before its start");
        recorder.complete(first, Completion::NotApplied { at: 8 });
        assert_eq!(recorder.operations()[1].completed_at(), Some(8));
    }
}
