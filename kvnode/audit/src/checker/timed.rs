//! The checker for keys with conditional writes or TTLs.
//!
//! Like [`super::order`], it tracks all possible orders in one pass over time. Values are unique here, which keeps it
//! fast on long histories:
//!
//! - An order is abandoned as soon as it overwrites a value that is read later.
//! - A write of unknown outcome is tracked only while an operation may still observe it.
//! - If orders differ only in how many deletes of unknown outcome they used, the one with the fewest is kept.
//!
//! A value with a TTL may be read as absent from its earliest expiry time, and must not be read after its latest.
//! [`clamp_to_expiry`] enforces the latest. The earliest is checked when a step is applied, which is as late as
//! possible, so no valid order is missed.
//!
//! A step is an operation that takes effect in `from..=to`, and is `certain` unless its outcome is unknown. A swap is a
//! conditional write. The observers of a value are the steps that read it or expect it.

use std::collections::{HashMap, HashSet};

use super::{KeyVerdict, RegisterEffect, RegisterStep};
use crate::history::{Operation, RecordedKind, ValueId};

/// The earliest and latest expiry time of each value with a TTL.
pub(super) type ExpiryWindows = HashMap<ValueId, (u64, u64)>;

/// Stands for any value that no operation will observe. Clients count their ids upwards and never reach it.
pub(super) const UNOBSERVED_VALUE: ValueId = ValueId(u64::MAX - 1);

/// The base budget of search states. Longer histories get more.
const BASE_CONFIGURATIONS: usize = 200_000;
/// The additional budget of search states for each step.
const CONFIGURATIONS_PER_STEP: usize = 100;

/// Returns the budget of search states for a history of this length.
pub(super) fn search_budget(steps: usize) -> usize {
    BASE_CONFIGURATIONS + CONFIGURATIONS_PER_STEP * steps
}

pub(super) fn expiry_windows_of(operations: &[&Operation]) -> ExpiryWindows {
    let expiry_window = |operation: &&Operation| match operation.kind {
        RecordedKind::PutUntil { value, fades, ends } => Some((value, (fades, ends))),
        _ => None,
    };
    operations.iter().filter_map(expiry_window).collect()
}

/// Clamps the end of each read to the latest expiry time of the value that it saw. A conditional write may take effect
/// later, because its condition was checked earlier. A step that began after the expiry gets `to < from`, which
/// [`decide`] reports as a violation.
pub(super) fn clamp_to_expiry(steps: Vec<RegisterStep>, expiry_windows: &ExpiryWindows) -> Vec<RegisterStep> {
    let clamp = |mut step: RegisterStep| {
        let window = step.effect.observed_value().and_then(|value| expiry_windows.get(&value));
        let Some(&(_, latest_expiry)) = window else { return step };

        let is_read = matches!(step.effect, RegisterEffect::Read(_));
        let began_after_expiry = step.from > latest_expiry;
        let has_response = step.certain;
        if has_response && (is_read || began_after_expiry) {
            step.to = step.to.min(latest_expiry);
        }
        step
    };
    steps.into_iter().map(clamp).collect()
}

/// Drops steps of unknown outcome that no completed step can have observed, even through other steps of unknown
/// outcome; [`super::without_unobserved_writes`] shows that this is sound. An unobserved put with a TTL may still
/// explain why the key was absent later, so it is kept as a delete.
pub(super) fn relevant_steps(steps: &[RegisterStep], expiry_windows: &ExpiryWindows) -> Vec<RegisterStep> {
    let mut kept: Vec<RegisterStep> = steps.iter().filter(|step| step.certain).copied().collect();
    // A kept swap observes a value too, which can make another step relevant, so this repeats until nothing changes.
    loop {
        let observed_values: HashSet<ValueId> = kept.iter().filter_map(|step| step.effect.observed_value()).collect();
        let last_absence_end = kept.iter().filter(|step| step.effect.observes_absence()).map(|step| step.to).max();

        let mut relevant = Vec::new();
        for &step in steps {
            if step.certain || step.effect.value().is_some_and(|value| observed_values.contains(&value)) {
                relevant.push(step);
            } else if let Some(delete) = reduce_to_delete(step, expiry_windows)
                && last_absence_end.is_some_and(|last| last >= delete.from)
            {
                // The delete began early enough to explain why some step found the key absent.
                relevant.push(delete);
            }
        }

        if relevant == kept {
            return relevant;
        }
        kept = relevant;
    }
}

/// Returns the delete that an unobserved write amounts to, or `None` if it cannot remove a value.
fn reduce_to_delete(step: RegisterStep, expiry_windows: &ExpiryWindows) -> Option<RegisterStep> {
    let mut from = step.from;
    if let Some(value) = step.effect.value() {
        // Writing a value leaves the key absent only if the value has a TTL, and only once it can have expired.
        let (earliest_expiry, _) = expiry_windows.get(&value)?;
        from = from.max(*earliest_expiry);
    }

    let effect = match step.effect {
        // A swap that expects an absent key has no earlier value to remove.
        RegisterEffect::Swap { expected: None, .. } | RegisterEffect::Read(_) => return None,
        RegisterEffect::Swap { expected, .. } => RegisterEffect::Swap { expected, new: None },
        RegisterEffect::Write(_) => RegisterEffect::Write(None),
    };
    Some(RegisterStep { effect, from, ..step })
}

/// Decides whether some order explains the steps, starting from any of `initial`. Returns `Undecided` if a value
/// is written twice or the search budget runs out.
pub(super) fn decide(
    steps: &[RegisterStep],
    expiry_windows: &ExpiryWindows,
    initial: &[Option<ValueId>],
) -> KeyVerdict {
    let steps = relevant_steps(steps, expiry_windows);

    let mut written = HashSet::new();
    let writes = steps.iter().filter(|step| step.effect.writes());
    let are_distinct = writes.filter_map(|step| step.effect.value()).all(|value| written.insert(value));
    if !are_distinct {
        return KeyVerdict::Undecided;
    }

    if steps.iter().any(RegisterStep::observes_expired_value) {
        return KeyVerdict::Violated;
    }
    TimedSearch::new(&steps, expiry_windows, initial).run()
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct TimedState {
    register: Option<ValueId>,
    /// The in-flight steps that have been applied, sorted.
    applied_steps: Vec<usize>,
}

/// Maps each search state to the fewest deletes of unknown outcome that lead to it.
type TimedStates = HashMap<TimedState, usize>;

/// Records a state if it is new or needs fewer deletes than before, and returns whether it did.
fn insert_if_better(states: &mut TimedStates, state: &TimedState, used_deletes: usize) -> bool {
    match states.get_mut(state) {
        Some(fewest) if *fewest <= used_deletes => false,
        Some(fewest) => {
            *fewest = used_deletes;
            true
        }
        None => {
            states.insert(state.clone(), used_deletes);
            true
        }
    }
}

/// A search event. The variant order breaks ties, so that equal times count as concurrent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TimedEvent {
    Called(usize),
    /// One more delete of unknown outcome is available from now on. Such deletes are interchangeable.
    UnknownDelete,
    Completed(usize),
    /// All operations that observed this write of unknown outcome have completed.
    ObserversCompleted(usize),
}

/// A summary of all operations in the history that observe one value.
#[derive(Clone, Copy, Default)]
struct Observers {
    /// The latest invocation time among the completed operations that observe the value.
    last_invocation: u64,
    /// The latest response time among the completed operations that observe the value.
    last_response: u64,
    /// Whether any operation that observes the value has an unknown outcome.
    has_unknown_outcome: bool,
}

impl Observers {
    fn has_completed_operation(&self) -> bool {
        self.last_response > 0
    }
}

struct TimedSearch<'a> {
    steps: &'a [RegisterStep],
    expiry_windows: &'a ExpiryWindows,
    observers: HashMap<ValueId, Observers>,
    /// Marks the completed plain puts whose value is never observed and never expires.
    is_unobserved_put: Vec<bool>,
    in_flight: Vec<usize>,
    /// The number of deletes of unknown outcome that have been invoked so far.
    available_deletes: usize,
    states: TimedStates,
    budget: usize,
    now: u64,
}

impl<'a> TimedSearch<'a> {
    /// Prepares a search from the `initial` values. For each value, it first sums up the steps that observe it.
    fn new(steps: &'a [RegisterStep], expiry_windows: &'a ExpiryWindows, initial: &[Option<ValueId>]) -> Self {
        let mut observers: HashMap<ValueId, Observers> = HashMap::new();
        for step in steps {
            if let Some(value) = step.effect.observed_value() {
                let value_observers = observers.entry(value).or_default();
                if step.certain {
                    value_observers.last_invocation = value_observers.last_invocation.max(step.from);
                    value_observers.last_response = value_observers.last_response.max(step.to);
                } else {
                    value_observers.has_unknown_outcome = true;
                }
            }
        }

        // Marks each completed put whose value is never observed and never expires.
        let is_unobserved_put = steps
            .iter()
            .map(|step| match step.effect {
                RegisterEffect::Write(Some(value)) if step.certain => {
                    !observers.contains_key(&value) && !expiry_windows.contains_key(&value)
                }
                _ => false,
            })
            .collect();

        let used_deletes = 0;
        let initial_state =
            |register: &Option<ValueId>| (TimedState { register: *register, applied_steps: Vec::new() }, used_deletes);
        Self {
            steps,
            expiry_windows,
            observers,
            is_unobserved_put,
            in_flight: Vec::new(),
            available_deletes: 0,
            states: initial.iter().map(initial_state).collect(),
            budget: search_budget(steps.len()),
            now: 0,
        }
    }

    /// Returns the starts and ends of the steps in time order. A write of unknown outcome gets an end only if a
    /// completed step observes its value.
    fn events(&self) -> Vec<(u64, TimedEvent)> {
        let mut events = Vec::with_capacity(2 * self.steps.len());
        for (index, step) in self.steps.iter().enumerate() {
            if !step.certain && step.effect == RegisterEffect::Write(None) {
                // Deletes of unknown outcome are interchangeable, so the search only counts them.
                events.push((step.from, TimedEvent::UnknownDelete));
                continue;
            }
            events.push((step.from, TimedEvent::Called(index)));
            if step.certain {
                events.push((step.to, TimedEvent::Completed(index)));
            } else if let Some(value_observers) = step.effect.value().and_then(|value| self.observers.get(&value))
                && value_observers.has_completed_operation()
            {
                // A write of unknown outcome never completes, so it is tracked until its last observer has.
                events.push((step.from.max(value_observers.last_response), TimedEvent::ObserversCompleted(index)));
            }
        }
        events.sort_unstable();
        events
    }

    /// Replays the events. `states` holds the results of all orders that are valid so far, so none means a violation.
    fn run(mut self) -> KeyVerdict {
        for (at, event) in self.events() {
            self.now = at;
            match event {
                TimedEvent::Called(index) => self.in_flight.push(index),
                TimedEvent::UnknownDelete => self.available_deletes += 1,
                TimedEvent::ObserversCompleted(index) => self.drop_step(index),
                TimedEvent::Completed(index) => {
                    let is_within_budget = self.force_step(index);
                    if !is_within_budget {
                        return KeyVerdict::Undecided;
                    }
                    if self.states.is_empty() {
                        return KeyVerdict::Violated;
                    }
                    self.in_flight.retain(|&other| other != index);
                    self.drop_obsolete_deletes();
                }
            }
        }
        KeyVerdict::Linearizable
    }

    /// Stops tracking step `index`. States that differed only in whether they had applied it are merged.
    fn drop_step(&mut self, index: usize) {
        self.in_flight.retain(|&other| other != index);
        let mut merged = TimedStates::new();
        for (mut state, used_deletes) in std::mem::take(&mut self.states) {
            state.applied_steps.retain(|&other| other != index);
            insert_if_better(&mut merged, &state, used_deletes);
        }
        self.states = merged;
    }

    /// Drops conditional deletes of unknown outcome whose expected value is gone, since they can no longer apply.
    fn drop_obsolete_deletes(&mut self) {
        let is_obsolete = |index: &usize| {
            let step = self.steps[*index];
            let RegisterEffect::Swap { expected: Some(expected), new: None } = step.effect else { return false };
            !step.certain && !self.may_hold_now_or_later(expected)
        };
        let obsolete: Vec<usize> = self.in_flight.iter().copied().filter(is_obsolete).collect();
        for index in obsolete {
            self.drop_step(index);
        }
    }

    /// Whether the register holds `value` in some state, or a running or future step writes it.
    fn may_hold_now_or_later(&self, value: ValueId) -> bool {
        let writes_value = |step: &RegisterStep| step.effect.value() == Some(value) && step.effect.writes();
        self.states.keys().any(|state| state.register == Some(value))
            || self.in_flight.iter().any(|&index| writes_value(&self.steps[index]))
            || self.steps.iter().any(|step| step.from > self.now && writes_value(step))
    }

    /// Replaces the states by those in which step `index` has been applied, possibly after other steps in flight.
    /// Returns false if the budget runs out.
    fn force_step(&mut self, index: usize) -> bool {
        let mut reached = TimedStates::new();
        let mut seen = TimedStates::new();
        let mut to_visit = Vec::new();
        for (mut state, used_deletes) in std::mem::take(&mut self.states) {
            state.register = self.canonical_value(state.register);
            let state = self.with_reads_applied(state);
            if insert_if_better(&mut seen, &state, used_deletes) {
                to_visit.push((state, used_deletes));
            }
        }

        // A depth-first search applies one write at a time, until step `index` is applied.
        while let Some((mut state, used_deletes)) = to_visit.pop() {
            let Some(remaining) = self.budget.checked_sub(1) else { return false };
            self.budget = remaining;
            if let Ok(position) = state.applied_steps.binary_search(&index) {
                // The step is complete, and a state lists only steps that are still in flight.
                state.applied_steps.remove(position);
                insert_if_better(&mut reached, &state, used_deletes);
                continue;
            }

            // Other puts whose value is never read are skipped, because they are applied along with the next overwrite.
            let candidates = self.in_flight.iter().filter(|&&other| other == index || !self.is_unobserved_put[other]);
            let after_steps = candidates.filter_map(|&other| Some((self.after_step(&state, other)?, used_deletes)));
            let after_delete = self.after_unknown_delete(&state, used_deletes);

            for (next, used_deletes) in after_steps.chain(after_delete) {
                let next = self.with_reads_applied(next);
                if insert_if_better(&mut seen, &next, used_deletes) {
                    to_visit.push((next, used_deletes));
                }
            }
        }

        self.states = reached;
        true
    }

    /// Uses one more delete of unknown outcome, if one is left and it changes the state. Returns the new count too.
    fn after_unknown_delete(&self, state: &TimedState, used_deletes: usize) -> Option<(TimedState, usize)> {
        if used_deletes >= self.available_deletes {
            return None;
        }
        let next = self.after_write(state, RegisterEffect::Write(None))?;
        if next == *state { None } else { Some((next, used_deletes + 1)) }
    }

    /// Returns the state after step `index`, or `None` if the step is impossible there or was already applied.
    fn after_step(&self, state: &TimedState, index: usize) -> Option<TimedState> {
        if state.applied_steps.binary_search(&index).is_ok() {
            return None;
        }
        let effect = self.steps[index].effect;
        if let RegisterEffect::Read(expected) | RegisterEffect::Swap { expected, .. } = effect
            && !self.may_read_as(state.register, expected)
        {
            return None;
        }

        let mut next = if effect.writes() { self.after_write(state, effect)? } else { state.clone() };
        // `after_write` has already listed this step if it is a put whose value is never read.
        if let Err(position) = next.applied_steps.binary_search(&index) {
            next.applied_steps.insert(position, index);
        }
        Some(next)
    }

    /// Returns the state after a write, or `None` if a later operation still observes the current value.
    fn after_write(&self, state: &TimedState, effect: RegisterEffect) -> Option<TimedState> {
        let observers = state.register.and_then(|value| self.observers.get(&value));
        let is_observed_later = observers.is_some_and(|value_observers| value_observers.last_invocation > self.now);
        if is_observed_later {
            return None;
        }

        let mut applied_steps = state.applied_steps.clone();
        // A put whose value is never read is harmless just before an unconditional write, so all such puts go here.
        if matches!(effect, RegisterEffect::Write(_)) {
            for &put in self.in_flight.iter().filter(|&&other| self.is_unobserved_put[other]) {
                if let Err(position) = applied_steps.binary_search(&put) {
                    applied_steps.insert(position, put);
                }
            }
        }
        Some(TimedState { register: self.canonical_value(effect.value()), applied_steps })
    }

    /// Replaces a value that will not be observed again by a canonical one, so that equivalent states merge.
    fn canonical_value(&self, register: Option<ValueId>) -> Option<ValueId> {
        let value = register?;
        let may_still_observe = |value_observers: &Observers| {
            value_observers.has_unknown_outcome || value_observers.last_response >= self.now
        };
        if self.observers.get(&value).is_some_and(may_still_observe) {
            return register;
        }

        match self.expiry_windows.get(&value) {
            // The value may have expired, so it is equivalent to an absent key.
            Some((earliest_expiry, _)) if *earliest_expiry <= self.now => None,
            // The value keeps its identity, which determines when it may expire.
            Some(_) => register,
            None => Some(UNOBSERVED_VALUE),
        }
    }

    fn may_read_as(&self, register: Option<ValueId>, expected: Option<ValueId>) -> bool {
        let may_have_expired =
            |value| self.expiry_windows.get(&value).is_some_and(|(earliest_expiry, _)| *earliest_expiry <= self.now);
        register == expected || (expected.is_none() && register.is_some_and(may_have_expired))
    }

    /// Applies every possible read. A read changes nothing, so delaying it gains nothing.
    fn with_reads_applied(&self, mut state: TimedState) -> TimedState {
        for &index in self.in_flight.iter().filter(|&&index| !self.steps[index].effect.writes()) {
            state = self.after_step(&state, index).unwrap_or(state);
        }
        state
    }
}
