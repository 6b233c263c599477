//! The checker for keys with conditional writes or TTLs.
//!
//! Like [`super::order`], it tracks all possible orders in one pass over time. Values are unique here, which keeps it
//! fast on long histories:
//!
//! - An order is abandoned as soon as it overwrites a value that is read later.
//! - A write of unknown outcome is tracked only while an operation may still observe it.
//! - If orders differ only in how many deletes of unknown outcome they used, the one with the fewest is kept.
//!
//! A value with a TTL may be read as absent from its earliest expiry time (`fades`), and must not be read after its
//! latest (`ends`). [`clamp_to_expiry`] enforces the latest. The earliest is checked when a step is applied, which is
//! as late as possible, so no valid order is missed.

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
/// later, because its condition was checked earlier. A step that began after the expiry gets `to < from`.
pub(super) fn clamp_to_expiry(steps: Vec<RegisterStep>, expiry_windows: &ExpiryWindows) -> Vec<RegisterStep> {
    let bound = |mut step: RegisterStep| {
        let seen = step.effect.observed().flatten();
        if let Some((_, ends)) = seen.and_then(|value| expiry_windows.get(&value))
            && step.certain
            && (matches!(step.effect, RegisterEffect::Read(_)) || step.from > *ends)
        {
            step.to = step.to.min(*ends);
        }
        step
    };
    steps.into_iter().map(bound).collect()
}

/// Drops steps of unknown outcome that no completed step can have observed, even through other steps of unknown
/// outcome; [`super::without_unobserved_writes`] shows that this is sound. An unobserved put with a TTL may still
/// explain why the key was absent later, so it is kept as a delete.
pub(super) fn relevant_steps(steps: &[RegisterStep], expiry_windows: &ExpiryWindows) -> Vec<RegisterStep> {
    let mut kept: Vec<RegisterStep> = steps.iter().filter(|step| step.certain).copied().collect();
    // A kept swap observes a value too, which can make another step relevant, so this repeats until nothing changes.
    loop {
        let observed = || kept.iter().filter_map(|step| step.effect.observed().map(|value| (value, step.to)));
        let seen: HashSet<ValueId> = observed().filter_map(|(value, _)| value).collect();
        let last_absent = observed().filter(|(value, _)| value.is_none()).map(|(_, to)| to).max();

        let keep = |step: &RegisterStep| {
            let mut step = *step;
            match step.effect.value() {
                _ if step.certain => return Some(step),
                Some(value) if seen.contains(&value) => return Some(step),
                // An unobserved value is kept only if it has a TTL, as a delete from its earliest expiry.
                Some(value) => step.from = step.from.max(expiry_windows.get(&value)?.0),
                None => {}
            }
            step.effect = match step.effect {
                RegisterEffect::Swap { expected: None, .. } | RegisterEffect::Read(_) => return None,
                RegisterEffect::Swap { expected, .. } => RegisterEffect::Swap { expected, new: None },
                RegisterEffect::Write(_) => RegisterEffect::Write(None),
            };
            last_absent.is_some_and(|last| last >= step.from).then_some(step)
        };

        let more: Vec<RegisterStep> = steps.iter().filter_map(keep).collect();
        if more == kept {
            return more;
        }
        kept = more;
    }
}

/// Decides whether some order explains the steps, starting from any of `initial`. Written values must be distinct.
pub(super) fn decide(
    steps: &[RegisterStep],
    expiry_windows: &ExpiryWindows,
    initial: &[Option<ValueId>],
) -> KeyVerdict {
    let steps = relevant_steps(steps, expiry_windows);
    let mut written = HashSet::new();
    let puts = steps.iter().filter(|step| !matches!(step.effect, RegisterEffect::Read(_)));
    if !puts.filter_map(|step| step.effect.value()).all(|value| written.insert(value)) {
        return KeyVerdict::Undecided;
    }
    if steps.iter().any(|step| step.to < step.from) {
        return KeyVerdict::Violated;
    }
    TimedSearch::new(&steps, expiry_windows, initial).run()
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct TimedState {
    register: Option<ValueId>,
    /// The in-flight steps that have been applied, sorted.
    happened: Vec<usize>,
}

/// Maps each search state to the fewest deletes of unknown outcome that lead to it.
type TimedStates = HashMap<TimedState, usize>;

/// Records a state if it is new or needs fewer deletes than before, and returns whether it did.
fn insert_if_better(all: &mut TimedStates, one: &TimedState, removals: usize) -> bool {
    match all.get_mut(one) {
        Some(least) if *least <= removals => false,
        Some(least) => {
            *least = removals;
            true
        }
        None => all.insert(one.clone(), removals).is_none(),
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
    Settled(usize),
}

/// A summary of all operations in the history that observe one value.
#[derive(Clone, Copy, Default)]
struct Observers {
    /// The latest invocation time among the completed operations that observe the value.
    last_call: u64,
    /// The latest response time among the completed operations that observe the value.
    last_response: u64,
    /// Whether any operation that observes the value has an unknown outcome.
    has_unknown_outcome: bool,
}

struct TimedSearch<'a> {
    steps: &'a [RegisterStep],
    expiry_windows: &'a ExpiryWindows,
    observers: HashMap<ValueId, Observers>,
    /// Marks the completed plain puts whose value is never observed and never expires.
    is_unobserved_put: Vec<bool>,
    in_flight: Vec<usize>,
    removals: usize,
    configurations: TimedStates,
    budget: usize,
    now: u64,
}

impl<'a> TimedSearch<'a> {
    fn new(steps: &'a [RegisterStep], expiry_windows: &'a ExpiryWindows, initial: &[Option<ValueId>]) -> Self {
        let mut observers: HashMap<ValueId, Observers> = HashMap::new();
        for step in steps {
            if let Some(Some(value)) = step.effect.observed() {
                let all = observers.entry(value).or_default();
                if step.certain {
                    all.last_call = all.last_call.max(step.from);
                    all.last_response = all.last_response.max(step.to);
                }
                all.has_unknown_outcome |= !step.certain;
            }
        }

        let is_unseen = |value| !observers.contains_key(&value) && !expiry_windows.contains_key(&value);
        let is_idle = |step: &RegisterStep| {
            step.certain && matches!(step.effect, RegisterEffect::Write(Some(value)) if is_unseen(value))
        };
        let idle = steps.iter().map(is_idle).collect();

        let begin = |register: &Option<ValueId>| (TimedState { register: *register, happened: Vec::new() }, 0);
        let configurations = initial.iter().map(begin).collect();
        let left = search_budget(steps.len());
        Self {
            steps,
            expiry_windows,
            observers,
            is_unobserved_put: idle,
            in_flight: Vec::new(),
            removals: 0,
            configurations,
            budget: left,
            now: 0,
        }
    }

    fn events(&self) -> Vec<(u64, TimedEvent)> {
        let mut events = Vec::with_capacity(2 * self.steps.len());
        for (index, step) in self.steps.iter().enumerate() {
            if !step.certain && step.effect == RegisterEffect::Write(None) {
                events.push((step.from, TimedEvent::UnknownDelete));
                continue;
            }
            events.push((step.from, TimedEvent::Called(index)));
            if step.certain {
                events.push((step.to, TimedEvent::Completed(index)));
            } else if let Some(all) = step.effect.value().and_then(|value| self.observers.get(&value))
                && all.last_response > 0
            {
                events.push((step.from.max(all.last_response), TimedEvent::Settled(index)));
            }
        }
        events.sort_unstable();
        events
    }

    fn run(mut self) -> KeyVerdict {
        for (at, event) in self.events() {
            self.now = at;
            match event {
                TimedEvent::Called(index) => self.in_flight.push(index),
                TimedEvent::UnknownDelete => self.removals += 1,
                TimedEvent::Settled(index) => self.drop_step(index),
                TimedEvent::Completed(index) => {
                    if !self.force_step(index) {
                        return KeyVerdict::Undecided;
                    }
                    if self.configurations.is_empty() {
                        return KeyVerdict::Violated;
                    }
                    self.in_flight.retain(|&other| other != index);
                    self.drop_obsolete_swaps();
                }
            }
        }
        KeyVerdict::Linearizable
    }

    fn drop_step(&mut self, index: usize) {
        self.in_flight.retain(|&other| other != index);
        let mut rest = TimedStates::new();
        for (mut configuration, removals) in std::mem::take(&mut self.configurations) {
            configuration.happened.retain(|&other| other != index);
            insert_if_better(&mut rest, &configuration, removals);
        }
        self.configurations = rest;
    }

    /// Drops conditional deletes of unknown outcome whose expected value is gone, since they can no longer apply.
    fn drop_obsolete_swaps(&mut self) {
        let is_late = |index: &usize| {
            let step = self.steps[*index];
            let RegisterEffect::Swap { expected: Some(expected), new: None } = step.effect else { return false };
            let to_come = |other: &RegisterStep| other.effect.value() == Some(expected) && other.effect.writes();
            !step.certain
                && self.configurations.keys().all(|one| one.register != Some(expected))
                && !self.in_flight.iter().any(|&other| to_come(&self.steps[other]))
                && !self.steps.iter().any(|other| other.from > self.now && to_come(other))
        };
        let late: Vec<usize> = self.in_flight.iter().copied().filter(is_late).collect();
        late.into_iter().for_each(|index| self.drop_step(index));
    }

    /// Advances each state by the fewest steps that apply step `index`. Returns false if the budget runs out.
    fn force_step(&mut self, index: usize) -> bool {
        let mut reached = TimedStates::new();
        let mut seen = TimedStates::new();
        let mut open = Vec::new();
        for (mut configuration, removals) in std::mem::take(&mut self.configurations) {
            configuration.register = self.canonical_value(configuration.register);
            let configuration = self.with_reads(configuration);
            if insert_if_better(&mut seen, &configuration, removals) {
                open.push((configuration, removals));
            }
        }

        while let Some((mut configuration, removals)) = open.pop() {
            let Some(left) = self.budget.checked_sub(1) else { return false };
            self.budget = left;
            if let Ok(position) = configuration.happened.binary_search(&index) {
                configuration.happened.remove(position);
                insert_if_better(&mut reached, &configuration, removals);
                continue;
            }

            // Other unobserved puts need no branch of their own, because `after_write` orders them.
            let useful = self.in_flight.iter().filter(|&&other| other == index || !self.is_unobserved_put[other]);
            let steps = useful.filter_map(|&other| Some((self.after_step(&configuration, other)?, removals)));
            let removed = (removals < self.removals).then(|| self.after_write(&configuration, None, true)).flatten();
            let removed = removed.filter(|next| *next != configuration).map(|next| (next, removals + 1));

            for (next, removals) in steps.chain(removed) {
                let next = self.with_reads(next);
                if insert_if_better(&mut seen, &next, removals) {
                    open.push((next, removals));
                }
            }
        }

        self.configurations = reached;
        true
    }

    /// Returns the state after step `index`, or `None` if the step is impossible there or was already applied.
    fn after_step(&self, configuration: &TimedState, index: usize) -> Option<TimedState> {
        configuration.happened.binary_search(&index).err()?;
        let effect = self.steps[index].effect;
        if !effect.observed().is_none_or(|expected| self.may_read_as(configuration.register, expected)) {
            return None;
        }
        let mut next = if effect.writes() {
            self.after_write(configuration, effect.value(), matches!(effect, RegisterEffect::Write(_)))?
        } else {
            configuration.clone()
        };
        if let Err(position) = next.happened.binary_search(&index) {
            next.happened.insert(position, index);
        }
        Some(next)
    }

    /// Returns the state after writing `register`, or `None` if a later operation still observes the current value. All
    /// unobserved puts in flight are ordered just before an unconditional write.
    fn after_write(
        &self,
        configuration: &TimedState,
        register: Option<ValueId>,
        is_unconditional: bool,
    ) -> Option<TimedState> {
        let observers = configuration.register.and_then(|value| self.observers.get(&value));
        if observers.is_some_and(|all| all.last_call > self.now) {
            return None;
        }
        let mut happened = configuration.happened.clone();
        if is_unconditional {
            for &idle in self.in_flight.iter().filter(|&&other| self.is_unobserved_put[other]) {
                if let Err(position) = happened.binary_search(&idle) {
                    happened.insert(position, idle);
                }
            }
        }
        Some(TimedState { register: self.canonical_value(register), happened })
    }

    /// Replaces a value that will not be observed again by a canonical one, so that equivalent states merge.
    fn canonical_value(&self, register: Option<ValueId>) -> Option<ValueId> {
        let value = register?;
        let is_seen = |all: &Observers| all.has_unknown_outcome || all.last_response >= self.now;
        match self.expiry_windows.get(&value) {
            _ if self.observers.get(&value).is_some_and(is_seen) => register,
            Some((fades, _)) if *fades <= self.now => None,
            Some(_) => register,
            None => Some(UNOBSERVED_VALUE),
        }
    }

    fn may_read_as(&self, register: Option<ValueId>, expected: Option<ValueId>) -> bool {
        let may_have_expired = |value| self.expiry_windows.get(&value).is_some_and(|(fades, _)| *fades <= self.now);
        register == expected || (expected.is_none() && register.is_some_and(may_have_expired))
    }

    /// Applies every possible read. A read changes nothing, so delaying it gains nothing.
    fn with_reads(&self, mut configuration: TimedState) -> TimedState {
        for &index in self.in_flight.iter().filter(|&&index| !self.steps[index].effect.writes()) {
            configuration = self.after_step(&configuration, index).unwrap_or(configuration);
        }
        configuration
    }
}
