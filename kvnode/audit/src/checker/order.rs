//! The search for a linearization of one register, with the register's rules supplied by the caller.
//!
//! The history is swept once, keeping every state that explains it so far (Wing and Gong, Testing and verifying
//! concurrent objects, JPDC 1993). A call takes effect only when some response forces it to, and orders that reach the
//! same state are merged (Lowe, Testing for linearizability, 2017). The search is exact, and exponential in the number
//! of concurrent calls. Writes of unknown outcome stay concurrent for ever, and often any of them explains a read. So
//! the first sweeps keep only a few of those choices: an order that they find is a proof, and their failure proves
//! nothing.
//!
//! [`super::check`] uses it for keys that write a value twice. The simulator and the register's model tests use it with
//! their own rules for conditions, versions and expiry. A write that is retried with an idempotency key is one call,
//! from the first request to the last response, so it can take effect only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How many choices of unknown writes each sweep keeps for otherwise equal states. The last sweep is exhaustive.
const BEAM_WIDTHS: [usize; 4] = [2, 16, 256, usize::MAX];
/// This many comparisons between states cost about as much as one visit, and count as one against the limit.
const COMPARISONS_PER_VISIT: usize = 256;

/// The time span of an operation. Equal times count as concurrent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CallSpan {
    /// The invocation time.
    pub from: u64,
    /// The response time. `None` if the outcome is unknown: the call takes effect at any later time, or never.
    pub to: Option<u64>,
    /// Whether the call never changes the register, like a get or a failed condition.
    pub is_read: bool,
}

/// The result of the linearization search in [`find`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrderVerdict {
    /// Some order explains all responses.
    Linearizable,
    /// No order exists. Holds the index of the first call whose response cannot be explained.
    Violated(usize),
    /// The search reached its limit.
    Undecided,
}

/// Searches for an order of `calls` on a register that starts at `initial`, visiting at most `limit` states a sweep.
///
/// `apply(index, value)` returns the register's value after that call, or `None` if the call cannot have had its
/// outcome while the register held `value`.
pub fn find<V: Copy + Ord>(
    calls: &[CallSpan],
    initial: V,
    limit: usize,
    apply: impl Fn(usize, V) -> Option<V>,
) -> OrderVerdict {
    let mut events = Vec::with_capacity(2 * calls.len());
    for (index, call) in calls.iter().enumerate() {
        events.push((call.from, CallEvent::Invocation, index));
        events.extend(call.to.map(|to| (to, CallEvent::Response, index)));
    }
    events.sort_unstable();

    for width in BEAM_WIDTHS {
        let mut search =
            OrderSearch { calls, apply: &apply, slots: Vec::new(), budget: limit, width, is_exhaustive: true };
        match search.sweep(&events, initial) {
            // This sweep dropped states to stay within `width`, so a wider one may still find an order.
            OrderVerdict::Violated(_) if !search.is_exhaustive => {}
            verdict => return verdict,
        }
    }
    OrderVerdict::Undecided
}

/// Invocations sort first, so that equal times count as concurrent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum CallEvent {
    Invocation,
    Response,
}

/// The number of slots that a [`SlotSet`] holds without allocating.
const INLINE_SLOTS: usize = u128::BITS as usize;

/// A set of slot numbers.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct SlotSet {
    bits: u128,
    overflow: BTreeSet<usize>,
}

impl SlotSet {
    fn contains(&self, slot: usize) -> bool {
        if slot < INLINE_SLOTS { self.bits & (1 << slot) != 0 } else { self.overflow.contains(&slot) }
    }

    fn insert(&mut self, slot: usize) {
        if slot < INLINE_SLOTS {
            self.bits |= 1 << slot;
        } else {
            self.overflow.insert(slot);
        }
    }

    fn remove(&mut self, slot: usize) {
        if slot < INLINE_SLOTS {
            self.bits &= !(1 << slot);
        } else {
            self.overflow.remove(&slot);
        }
    }

    fn len(&self) -> usize {
        self.bits.count_ones() as usize + self.overflow.len()
    }

    fn is_subset(&self, other: &Self) -> bool {
        self.bits & !other.bits == 0 && (self.overflow.is_empty() || self.overflow.is_subset(&other.overflow))
    }
}

/// The register's value and the open calls that have taken effect, split by whether they get a response.
#[derive(Clone)]
struct SearchState<V> {
    value: V,
    applied_with_response: SlotSet,
    applied_unknown: SlotSet,
}

/// States of which none dominates another. A state that has used a subset of the unknown writes of an otherwise equal
/// state can do everything that the other can.
struct Frontier<V>(BTreeMap<(V, SlotSet), Vec<SlotSet>>);

impl<V: Copy + Ord> Frontier<V> {
    /// Adds a state unless it is redundant, and returns whether it did. Of two otherwise equal states, the one that has
    /// used only a subset of the other's writes of unknown outcome can do all that the other can, and is kept.
    fn insert(&mut self, state: &SearchState<V>, budget: &mut usize) -> bool {
        let unknown_write_sets = self.0.entry((state.value, state.applied_with_response.clone())).or_default();
        // The comparisons below take time too, so they are charged to the search's budget of visited states.
        *budget = budget.saturating_sub(unknown_write_sets.len() / COMPARISONS_PER_VISIT);
        if unknown_write_sets.iter().any(|used_writes| used_writes.is_subset(&state.applied_unknown)) {
            return false;
        }
        unknown_write_sets.retain(|used_writes| !state.applied_unknown.is_subset(used_writes));
        unknown_write_sets.push(state.applied_unknown.clone());
        true
    }

    /// Keeps the `width` states with the fewest unknown writes among otherwise equal ones. Returns whether it dropped
    /// any.
    fn prune_to_width(&mut self, width: usize) -> bool {
        let mut has_dropped = false;
        for unknown_write_sets in self.0.values_mut().filter(|unknown_write_sets| unknown_write_sets.len() > width) {
            unknown_write_sets.sort_by_key(SlotSet::len);
            unknown_write_sets.truncate(width);
            has_dropped = true;
        }
        has_dropped
    }

    /// Returns one state for each stored set of applied writes of unknown outcome.
    fn into_states(self) -> Vec<SearchState<V>> {
        let mut states = Vec::new();
        for ((value, applied_with_response), unknown_write_sets) in self.0 {
            for applied_unknown in unknown_write_sets {
                states.push(SearchState {
                    value,
                    applied_with_response: applied_with_response.clone(),
                    applied_unknown,
                });
            }
        }
        states
    }
}

struct OrderSearch<'a, F> {
    calls: &'a [CallSpan],
    apply: F,
    /// The index of the open call in each slot. A call of unknown outcome keeps its slot to the end.
    slots: Vec<Option<usize>>,
    budget: usize,
    width: usize,
    /// False once a state has been dropped to stay within `width`.
    is_exhaustive: bool,
}

impl<F> OrderSearch<'_, F> {
    /// Processes the events in order. Each has a time and the index of its call.
    fn sweep<V: Copy + Ord>(&mut self, events: &[(u64, CallEvent, usize)], initial: V) -> OrderVerdict
    where
        F: Fn(usize, V) -> Option<V>,
    {
        let mut states = vec![SearchState {
            value: initial,
            applied_with_response: SlotSet::default(),
            applied_unknown: SlotSet::default(),
        }];
        for &(_, event, index) in events {
            if event == CallEvent::Invocation {
                self.open_call(index);
                continue;
            }
            match self.force_call(index, states) {
                None => return OrderVerdict::Undecided,
                Some(next) if next.is_empty() => return OrderVerdict::Violated(index),
                Some(next) => states = next,
            }
        }
        OrderVerdict::Linearizable
    }

    fn open_call(&mut self, index: usize) {
        match self.slots.iter_mut().find(|slot| slot.is_none()) {
            Some(free) => *free = Some(index),
            None => self.slots.push(Some(index)),
        }
    }

    /// Returns the states in which call `index` has taken effect, possibly after other open calls. Returns `None` if
    /// the budget runs out. Of states that differ only in their writes of unknown outcome, at most `width` are kept.
    fn force_call<V: Copy + Ord>(&mut self, index: usize, states: Vec<SearchState<V>>) -> Option<Vec<SearchState<V>>>
    where
        F: Fn(usize, V) -> Option<V>,
    {
        // A call gets a slot, by which states refer to it, when it is invoked. If it has none, its response precedes
        // its invocation, and no state explains that.
        let Some(forced_slot) = self.slots.iter().position(|slot| *slot == Some(index)) else {
            return Some(Vec::new());
        };

        // A breadth-first search applies one open write at a time, until the forced call has taken effect.
        let mut seen = Frontier(BTreeMap::new());
        let mut reached = Frontier(BTreeMap::new());
        let mut queue = VecDeque::from(states);
        while let Some(mut state) = queue.pop_front() {
            self.budget = self.budget.checked_sub(1)?;
            let writes = self.apply_reads_and_list_writes(&mut state);
            if state.applied_with_response.contains(forced_slot) {
                // The slot is freed below, and the next call in it must not appear to have taken effect.
                state.applied_with_response.remove(forced_slot);
                reached.insert(&state, &mut self.budget);
                continue;
            }

            for (slot, has_response, value) in writes {
                let mut next = SearchState { value, ..state.clone() };
                let applied = if has_response { &mut next.applied_with_response } else { &mut next.applied_unknown };
                applied.insert(slot);
                if seen.insert(&next, &mut self.budget) {
                    queue.push_back(next);
                }
            }
        }

        self.slots[forced_slot] = None;
        let has_dropped_states = reached.prune_to_width(self.width);
        if has_dropped_states {
            self.is_exhaustive = false;
        }
        Some(reached.into_states())
    }

    /// Lets every possible read take effect, since delaying a read gains nothing. Returns the possible writes: the
    /// slot, whether it gets a response, and the value that it leaves.
    fn apply_reads_and_list_writes<V: Copy>(&self, state: &mut SearchState<V>) -> Vec<(usize, bool, V)>
    where
        F: Fn(usize, V) -> Option<V>,
    {
        let mut writes = Vec::new();
        for (slot, open_call) in self.slots.iter().enumerate() {
            let Some(index) = *open_call else { continue };
            let has_taken_effect = state.applied_with_response.contains(slot) || state.applied_unknown.contains(slot);
            if has_taken_effect {
                continue;
            }
            let Some(value) = (self.apply)(index, state.value) else { continue };
            match self.calls[index] {
                CallSpan { is_read: true, to: Some(_), .. } => state.applied_with_response.insert(slot),
                // A read without a response constrains nothing.
                CallSpan { is_read: true, to: None, .. } => {}
                CallSpan { to, .. } => writes.push((slot, to.is_some(), value)),
            }
        }
        writes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_than_128_calls_can_be_open() {
        // 200 unknown writes of different values, then reads one after another. Each write may happen once.
        let check = |reads: &[usize], expected| {
            let mut calls = vec![CallSpan { from: 0, to: None, is_read: false }; 200];
            calls.extend((1..).zip(reads).map(|(at, _)| CallSpan { from: at, to: Some(at), is_read: true }));
            let apply = |index: usize, value| match index.checked_sub(200) {
                None => Some(Some(index)),
                Some(read) => (value == Some(reads[read])).then_some(value),
            };
            assert_eq!(find(&calls, None, 100_000, apply), expected, "{reads:?}");
        };
        check(&[199, 3, 150], OrderVerdict::Linearizable);
        check(&[199, 3, 199], OrderVerdict::Violated(202));
    }

    /// Unknown deletes, and then rounds of a put and a read that finds nothing. Any unused delete explains each read.
    fn deletes_explain_reads(deletes: usize, rounds: u64) -> OrderVerdict {
        let mut calls = vec![CallSpan { from: 0, to: None, is_read: false }; deletes];
        calls.extend((1..=2 * rounds).map(|at| CallSpan { from: at, to: Some(at), is_read: at % 2 == 0 }));
        find(&calls, false, 100_000, |index, is_present| match calls[index] {
            CallSpan { is_read: true, .. } => (!is_present).then_some(false),
            CallSpan { to, .. } => Some(to.is_some()),
        })
    }

    #[test]
    fn interchangeable_unknown_writes_do_not_stall_the_search() {
        assert_eq!(deletes_explain_reads(60, 60), OrderVerdict::Linearizable);
        assert_eq!(deletes_explain_reads(8, 9), OrderVerdict::Violated(25));
        assert_eq!(deletes_explain_reads(60, 61), OrderVerdict::Undecided);
    }

    #[test]
    fn order_that_a_narrow_sweep_drops_is_still_found() {
        // Any of 20 unknown writes explains the first read. After a put, later reads need all of them but one.
        for spare in 0..20 {
            let needed: Vec<usize> = (0..20).filter(|write| *write != spare).collect();
            let mut calls = vec![CallSpan { from: 0, to: None, is_read: false }; 20];
            calls.extend((1..=21).map(|at| CallSpan { from: at, to: Some(at), is_read: at != 2 }));
            let apply = |index: usize, value: Option<usize>| match index {
                0..20 => Some(Some(index)),
                20 => value.map(Some),
                21 => Some(None),
                _ => (value == Some(needed[index - 22])).then_some(value),
            };
            assert_eq!(find(&calls, None, 100_000, apply), OrderVerdict::Linearizable, "{spare}");
        }
    }

    #[test]
    fn call_that_ends_before_it_begins_is_a_violation() {
        let calls = [CallSpan { from: 2, to: Some(1), is_read: true }];
        assert_eq!(find(&calls, (), 10, |_, ()| Some(())), OrderVerdict::Violated(0));
    }
}
