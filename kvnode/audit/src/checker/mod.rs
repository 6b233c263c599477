//! Checks whether a history is linearizable: whether each key behaves like a register on which every operation takes
//! effect at one instant between its invocation and its response (Herlihy and Wing, TOPLAS 1990).
//!
//! Linearizability is local, so each key is checked separately. Keys whose puts all write distinct values, as our test
//! clients do, use [`sweep`]: exact, O(n log n). Other keys use [`search`]: exact, but exponential in the concurrency
//! and therefore bounded. Keys with conditional writes or TTLs use [`timed`]. [`shrink`] or [`suffix`] reduces a
//! failing key's history to the operations that matter. Every key starts out absent. The checker knows nothing about
//! nodes, replicas or versions.

pub mod order;
mod search;
mod shrink;
mod suffix;
mod sweep;
#[cfg(test)]
mod tests;
mod timed;
#[cfg(test)]
mod timed_tests;

use std::collections::{BTreeMap, HashSet};

use super::history::{Completion, Operation, RecordedKind, ValueId};

/// Operation counts of a history that passed the check.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryStatistics {
    /// The number of distinct keys in the history.
    pub keys: usize,
    pub operations: usize,
    /// Completed gets. A failed get constrains nothing.
    pub reads: usize,
    /// Puts and deletes that completed `Ok`.
    pub writes: usize,
    /// Operations that were reported as not applied.
    pub refused: usize,
    /// Conditional writes whose condition failed. They constrain the order like reads.
    pub not_met: usize,
    /// Operations of unknown outcome.
    pub unknown: usize,
}

/// The reason that a history failed the check.
#[derive(Debug, thiserror::Error)]
pub enum CheckFailure {
    /// No order explains what the clients saw of one key.
    #[error("{0}")]
    Violation(Box<Violation>),
    /// The search gave up. This never happens with only gets, deletes and puts of unique values.
    #[error("key {key:?} is undecided: it writes a value twice, or needs more than {limit} configurations")]
    Undecided {
        key: String,
        /// The number of search states at which the search gives up.
        limit: usize,
    },
}

/// The kind of a linearizability violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViolationKind {
    /// A read returned a value that was never written.
    NeverWritten,
    /// A read returned the value of a put that was reported as `not_applied`.
    RefusedButObserved,
    /// A read completed before the put of its value began.
    ReadBeforeWritten,
    /// A read returned a value after it must have expired.
    ReadAfterItsEnd,
    /// A conditional write was refused although it found the expected value.
    RefusedThoughMet,
    /// Each operation is plausible alone, but no order explains all of them.
    NoOrder,
}

/// A linearizability violation on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub key: String,
    pub reason: ViolationKind,
    /// The operations that contradict each other, sorted by start time. A delete is included if any of the reads might
    /// have observed it.
    pub operations: Vec<Operation>,
    /// Up to [`MAX_CONTEXT`] other operations on the key that overlap `window`, sorted by start time. Failed reads are
    /// omitted.
    pub context: Vec<Operation>,
    /// The time span of `operations`, in nanoseconds.
    pub window: (u64, u64),
}

/// The maximum number of context operations shown with a violation: about one screen.
pub(crate) const MAX_CONTEXT: usize = 40;

impl std::fmt::Display for Violation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let what = match self.reason {
            ViolationKind::NeverWritten => "a read returned a value that was never written",
            ViolationKind::RefusedButObserved => "a value was read whose put was answered not_applied",
            ViolationKind::ReadBeforeWritten => "a value was read before its put began",
            ViolationKind::ReadAfterItsEnd => "a read returned a value after it must have expired",
            ViolationKind::RefusedThoughMet => "a conditional write was refused though its condition held",
            ViolationKind::NoOrder => "no order of the operations explains the results",
        };
        write!(f, "key {:?} is not linearizable: {what} ({} operations decide it)", self.key, self.operations.len())
    }
}

impl std::error::Error for Violation {}

/// Checks that a history is linearizable. The operations may be in any order.
pub fn check(operations: &[Operation]) -> Result<HistoryStatistics, CheckFailure> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    let mut statistics = HistoryStatistics { operations: operations.len(), ..HistoryStatistics::default() };
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation);
        match (operation.completion, operation.kind) {
            (Completion::Ok { .. }, RecordedKind::Get { .. }) => statistics.reads += 1,
            (Completion::Ok { .. }, _) => statistics.writes += 1,
            (Completion::NotApplied { .. }, _) => statistics.refused += 1,
            (Completion::NotMet { .. }, _) => statistics.not_met += 1,
            (Completion::Unknown, _) => statistics.unknown += 1,
        }
    }
    statistics.keys = keys.len();

    for (key, operations) in keys {
        check_key(key, &operations)?;
    }
    Ok(statistics)
}

fn check_key(key: &str, operations: &[&Operation]) -> Result<(), CheckFailure> {
    let steps = to_register_steps(operations);
    let needs_timed_search =
        |operation: &&Operation| matches!(operation.kind, RecordedKind::Swap { .. } | RecordedKind::PutUntil { .. });
    if operations.iter().any(needs_timed_search) {
        return check_timed_key(key, operations, steps);
    }

    match decide(&steps) {
        KeyVerdict::Linearizable => Ok(()),
        KeyVerdict::Undecided => {
            Err(CheckFailure::Undecided { key: key.to_owned(), limit: search::MAX_CONFIGURATIONS })
        }
        KeyVerdict::Violated => {
            let minimal_steps = shrink::minimize_history(steps);
            Err(CheckFailure::Violation(Box::new(explain_violation(key, operations, &minimal_steps))))
        }
    }
}

/// Checks a key that has conditional writes (swaps) or TTLs. `steps` are its `operations`, reduced for the search.
fn check_timed_key(key: &str, operations: &[&Operation], steps: Vec<RegisterStep>) -> Result<(), CheckFailure> {
    let expiry_windows = timed::expiry_windows_of(operations);

    // The search treats a refused swap as a read, so it would miss one that was refused although its condition held.
    let is_wrongly_refused = |operation: &&Operation| match (operation.kind, operation.completion) {
        (RecordedKind::Swap { expected, .. }, Completion::NotMet { found, .. }) => {
            // While a value expires, it may fail a condition although the response reports the key as absent.
            let may_be_expiring = found.is_none() && !expiry_windows.is_empty();
            found == expected && !may_be_expiring
        }
        _ => false,
    };
    if let Some(index) = operations.iter().position(is_wrongly_refused) {
        let violation = build_violation(key, operations, &[index], ViolationKind::RefusedThoughMet);
        return Err(CheckFailure::Violation(Box::new(violation)));
    }

    let steps = timed::clamp_to_expiry(steps, &expiry_windows);
    match timed::decide(&steps, &expiry_windows, INITIALLY_ABSENT) {
        KeyVerdict::Linearizable => Ok(()),
        KeyVerdict::Undecided => {
            Err(CheckFailure::Undecided { key: key.to_owned(), limit: timed::search_budget(steps.len()) })
        }
        KeyVerdict::Violated => {
            let minimal_steps = suffix::minimize_history(steps, &expiry_windows);
            Err(CheckFailure::Violation(Box::new(explain_violation(key, operations, &minimal_steps))))
        }
    }
}

/// The effect of an operation on the register. `None` (absent) is treated like any other value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegisterEffect {
    Read(Option<ValueId>),
    Write(Option<ValueId>),
    /// Writes `new` if the register holds `expected`.
    Swap {
        expected: Option<ValueId>,
        new: Option<ValueId>,
    },
}

impl RegisterEffect {
    /// Returns the register's value after the operation.
    fn value(self) -> Option<ValueId> {
        match self {
            Self::Read(value) | Self::Write(value) | Self::Swap { new: value, .. } => value,
        }
    }

    /// Returns the value that the register must hold beforehand; `None` if the operation needs no value.
    fn observed_value(self) -> Option<ValueId> {
        match self {
            Self::Read(value) | Self::Swap { expected: value, .. } => value,
            Self::Write(_) => None,
        }
    }

    /// Whether the key must be absent beforehand.
    fn observes_absence(self) -> bool {
        matches!(self, Self::Read(None) | Self::Swap { expected: None, .. })
    }

    fn writes(self) -> bool {
        !matches!(self, Self::Read(_))
    }

    fn is_possible_on(self, register: Option<ValueId>) -> bool {
        match self {
            Self::Read(expected) | Self::Swap { expected, .. } => expected == register,
            Self::Write(_) => true,
        }
    }
}

/// An operation reduced for checking. It takes effect once in `from..=to`, or possibly never unless it is `certain`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RegisterStep {
    effect: RegisterEffect,
    from: u64,
    to: u64,
    certain: bool,
    /// The index into the key's operations.
    index: usize,
}

impl RegisterStep {
    /// Whether the step began after its observed value had expired. [`timed::clamp_to_expiry`] makes such a step end
    /// before it begins.
    fn observes_expired_value(&self) -> bool {
        self.to < self.from
    }
}

/// The initial values of a key whose history is checked from its beginning.
const INITIALLY_ABSENT: &[Option<ValueId>] = &[None];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyVerdict {
    Linearizable,
    Violated,
    Undecided,
}

/// Converts operations to steps. Failed reads and writes reported as not applied constrain nothing, and are dropped.
fn to_register_steps(operations: &[&Operation]) -> Vec<RegisterStep> {
    let step = |(index, operation): (usize, &&Operation)| {
        let effect = match operation.kind {
            RecordedKind::Get { observed } => RegisterEffect::Read(observed),
            RecordedKind::Put { value } | RecordedKind::PutUntil { value, .. } => RegisterEffect::Write(Some(value)),
            RecordedKind::Delete => RegisterEffect::Write(None),
            RecordedKind::Swap { expected, new } => RegisterEffect::Swap { expected, new },
        };

        match (operation.completion, effect) {
            (Completion::Ok { at }, _) => {
                Some(RegisterStep { effect, from: operation.invoked_at, to: at, certain: true, index })
            }
            // A failed condition only reveals the current value, so it counts as a read.
            (Completion::NotMet { at, found }, _) => Some(RegisterStep {
                effect: RegisterEffect::Read(found),
                from: operation.invoked_at,
                to: at,
                certain: true,
                index,
            }),
            // A write without a response may take effect at any later time, or never.
            (Completion::Unknown, RegisterEffect::Write(_) | RegisterEffect::Swap { .. }) => {
                Some(RegisterStep { effect, from: operation.invoked_at, to: u64::MAX, certain: false, index })
            }
            _ => None,
        }
    };

    operations.iter().enumerate().filter_map(step).collect()
}

/// Drops writes of unknown outcome that no read can have observed. This does not change the verdict. In an order that
/// includes such a write `w`, no read lies between `w` and the next write, or it would have returned the value of `w`.
/// So the order stays valid without `w`. Conversely, an order without `w` is one in which it was never applied.
fn without_unobserved_writes(steps: &[RegisterStep]) -> Vec<RegisterStep> {
    let reads = || steps.iter().filter(|step| matches!(step.effect, RegisterEffect::Read(_)));
    let observed_values: HashSet<ValueId> = reads().filter_map(|step| step.effect.value()).collect();
    let last_absence_end = reads().filter(|step| step.effect.value().is_none()).map(|step| step.to).max();
    let may_be_observed = |step: &RegisterStep| match step.effect {
        RegisterEffect::Write(Some(value)) => observed_values.contains(&value),
        RegisterEffect::Write(None) => last_absence_end.is_some_and(|last| last >= step.from),
        RegisterEffect::Read(_) | RegisterEffect::Swap { .. } => true,
    };
    steps.iter().filter(|step| step.certain || may_be_observed(step)).copied().collect()
}

fn decide(steps: &[RegisterStep]) -> KeyVerdict {
    let steps = without_unobserved_writes(steps);
    sweep::decide(&steps).unwrap_or_else(|| search::decide(&steps))
}

/// Builds the report of a violation from `minimal_steps`, the part of the history that still fails after shrinking.
fn explain_violation(key: &str, operations: &[&Operation], minimal_steps: &[RegisterStep]) -> Violation {
    let mut chosen: Vec<usize> = minimal_steps.iter().map(|step| step.index).collect();
    // Shrinking may have cut off the start of the history, so add the writes of the values that were read.
    for value in minimal_steps.iter().filter_map(|step| step.effect.observed_value()) {
        chosen.extend(operations.iter().position(|operation| operation.kind.written() == Some(value)));
    }
    let reason = classify_violation(minimal_steps, operations);
    build_violation(key, operations, &chosen, reason)
}

/// Builds a violation from the operations at `deciding_indices`, which contradict each other. Those that overlap them
/// in time are added as context, except for failed reads, which reveal nothing.
fn build_violation(
    key: &str,
    operations: &[&Operation],
    deciding_indices: &[usize],
    reason: ViolationKind,
) -> Violation {
    let select_sorted = |keep: &dyn Fn(usize, &Operation) -> bool| {
        let kept = operations.iter().enumerate().filter(|(index, operation)| keep(*index, operation));
        let mut kept: Vec<Operation> = kept.map(|(_, operation)| (*operation).clone()).collect();
        kept.sort_by_key(|operation| (operation.invoked_at, operation.completed_at()));
        kept
    };

    let deciding = select_sorted(&|index, _| deciding_indices.contains(&index));
    let start = deciding.iter().map(|operation| operation.invoked_at).min().unwrap_or_default();
    let times = deciding.iter().flat_map(|operation| [Some(operation.invoked_at), operation.completed_at()]);
    let end = times.flatten().max().unwrap_or(start);

    let is_failed_read = |operation: &Operation| {
        matches!(operation.kind, RecordedKind::Get { .. }) && !matches!(operation.completion, Completion::Ok { .. })
    };
    let overlaps_window =
        |operation: &Operation| operation.invoked_at <= end && operation.completed_at().is_none_or(|at| at >= start);
    let mut context = select_sorted(&|index, operation| {
        !deciding_indices.contains(&index) && !is_failed_read(operation) && overlaps_window(operation)
    });
    // Keep the latest, because operations near the end of the window are most likely to be relevant.
    context.drain(..context.len().saturating_sub(MAX_CONTEXT));
    Violation { key: key.to_owned(), reason, operations: deciding, context, window: (start, end) }
}

/// Classifies a violation by the steps that remain after shrinking the key's `operations`.
fn classify_violation(minimal_steps: &[RegisterStep], operations: &[&Operation]) -> ViolationKind {
    let Some(read) = minimal_steps.iter().find(|step| step.effect.observed_value().is_some()) else {
        return ViolationKind::NoOrder;
    };
    let is_write_after_read =
        |step: &RegisterStep| matches!(step.effect, RegisterEffect::Write(_)) && step.from > read.to;

    match minimal_steps {
        [_] => classify_impossible_read(read, operations),
        [first, second]
            if first.effect.value() == second.effect.value() && minimal_steps.iter().any(is_write_after_read) =>
        {
            ViolationKind::ReadBeforeWritten
        }
        _ => ViolationKind::NoOrder,
    }
}

/// Classifies a read that is a violation by itself, by what happened to the put of the value that it saw.
fn classify_impossible_read(read: &RegisterStep, operations: &[&Operation]) -> ViolationKind {
    let value = read.effect.observed_value();
    let Some(put) = operations.iter().find(|operation| operation.kind.written() == value) else {
        return ViolationKind::NeverWritten;
    };
    if read.observes_expired_value() {
        return ViolationKind::ReadAfterItsEnd;
    }

    match put.completion {
        Completion::NotApplied { .. } | Completion::NotMet { .. } => ViolationKind::RefusedButObserved,
        // Shrinking dropped the put, because it began only after the read had ended.
        _ => ViolationKind::ReadBeforeWritten,
    }
}
