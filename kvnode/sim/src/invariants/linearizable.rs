//! Every key is linearizable (Herlihy and Wing 1990): gets, puts, deletes, conditional writes and their repetitions.
//!
//! The history is swept once, keeping all states that explain it so far; an operation is put in order only when some
//! answer forces it (just-in-time linearization, Lowe 2017). A write with an unknown outcome may take effect once, at any
//! later time; one that was not applied, never. Stamps serve as the names of values, and their order is not used.

use std::collections::{BTreeMap, VecDeque};

use protocol::record::Record;
use protocol::register::cas::Condition;
use protocol::stamp::{CLOCK_BOUND, Stamp};

use super::{Invariant, Violation};
use crate::disk::Key;
use crate::history::{Action, Entry, History, Number, writer_of};
use crate::node::Answer;
use crate::trace::Brief;
use crate::world::World;

/// Whose value each stamp names. With two values under one stamp an ETag would mean nothing.
#[derive(Default)]
pub(super) struct Stamps(BTreeMap<(Key, Stamp), Number>);

impl Stamps {
    pub(super) fn note(&mut self, key: Key, record: &Record) -> Result<(), Violation> {
        let Some(writer) = writer_of(record) else { return Ok(()) };
        let first = *self.0.entry((key, record.stamp)).or_insert(writer);
        if first == writer {
            return Ok(());
        }
        Err(Invariant::Linearizable.violated(Some(key), format!("{} has the stamp of value #{first}", Brief(record))))
    }
}

pub(crate) fn check(world: &World) -> Result<(), Violation> {
    let (history, stamps) = (world.history.borrow(), world.invariants.stamps.borrow());
    Key::all().try_for_each(|key| Sweep::new(&history, &stamps).run(key))
}

#[derive(Clone, Copy)]
struct State {
    value: Option<Number>,
    /// The open operations that have taken effect, by their slots.
    done: u128,
}

/// States of which none is as good as another. One that has used up fewer unknown writes can do all that the other can.
#[derive(Default)]
struct States(BTreeMap<(Option<Number>, u128), Vec<u128>>);

impl States {
    fn insert(&mut self, state: State, unknown: u128) -> bool {
        let alike = self.0.entry((state.value, state.done & !unknown)).or_default();
        if alike.iter().any(|done| done & !state.done == 0) {
            return false;
        }
        alike.retain(|done| state.done & !done != 0);
        alike.push(state.done);
        true
    }

    fn iter(&self) -> impl Iterator<Item = State> {
        self.0.iter().flat_map(|((value, _), alike)| alike.iter().map(|done| State { value: *value, done: *done }))
    }
}

struct Sweep<'a> {
    history: &'a History,
    stamps: &'a Stamps,
    /// Invoked and not answered, each with the bit of its slot.
    open: BTreeMap<Number, u128>,
    /// Slots of those that are never answered.
    unknown: u128,
}

impl<'a> Sweep<'a> {
    fn new(history: &'a History, stamps: &'a Stamps) -> Self {
        Self { history, stamps, open: BTreeMap::new(), unknown: 0 }
    }

    fn run(mut self, key: Key) -> Result<(), Violation> {
        let mut events = Vec::new();
        for (number, entry) in self.history.of(key) {
            match entry.result {
                Ok(_) => events.extend([(entry.invoked, false, number), (entry.ended, true, number)]),
                Err(_) if entry.is_unknown_write() => events.push((entry.invoked, false, number)),
                Err(_) => {}
            }
        }
        events.sort_unstable();
        let mut states = vec![State { value: None, done: 0 }];
        for (at, is_answer, number) in events {
            let entry = &self.history.entries[number];
            if is_answer {
                states = self.force(number, states);
            } else {
                let taken: u128 = self.open.values().sum();
                let slot = 1_u128.checked_shl(taken.trailing_ones()).expect("at most 128 open operations of a key");
                self.open.insert(number, slot);
                self.unknown |= if entry.result.is_err() { slot } else { 0 };
            }
            if states.is_empty() {
                let text = format!("no order explains #{number} ({}: {})", Brief(entry), Brief(&entry.result));
                return Err(Violation { invariant: Invariant::Linearizable, at, key: Some(key), text });
            }
        }
        Ok(())
    }

    /// All states in which this operation has taken effect, after any others that are open.
    fn force(&mut self, answered: Number, states: Vec<State>) -> Vec<State> {
        let forced = self.open[&answered];
        let (mut seen, mut after, mut queue) = (States::default(), States::default(), VecDeque::from(states));
        while let Some(mut state) = queue.pop_front() {
            let mut writes = Vec::new();
            for (number, slot) in &self.open {
                let entry = &self.history.entries[*number];
                match entry.result {
                    _ if state.done & slot != 0 || !self.fits(entry, state.value) => {}
                    // What changes nothing is best put in order as soon as it fits.
                    Ok(Answer::Got(_) | Answer::NotMet(_)) => state.done |= slot,
                    _ => writes.push(((entry.action != Action::Delete).then_some(*number), slot)),
                }
            }
            if state.done & forced != 0 {
                after.insert(State { done: state.done & !forced, ..state }, self.unknown);
            } else {
                let next = writes.into_iter().map(|(value, slot)| State { value, done: state.done | slot });
                queue.extend(next.filter(|state| seen.insert(*state, self.unknown)));
            }
        }
        self.open.remove(&answered);
        after.iter().collect()
    }

    /// Whether an operation can have had its result while the key held this value.
    fn fits(&self, entry: &Entry, value: Option<Number>) -> bool {
        let (may_live, may_be_gone) = match value.map(|number| &self.history.entries[number]) {
            None => (false, true),
            // Never before its time; after it for the grace of twice the bound, by a clock that is a bound behind.
            Some(Entry { action: Action::Put { ttl: Some(ttl) }, invoked, ended, .. }) => {
                (entry.invoked <= ended + ttl + 3 * CLOCK_BOUND, entry.ended >= invoked + ttl)
            }
            Some(_) => (true, false),
        };
        let is_at = |stamp: &Stamp| value.is_some_and(|number| self.is_named(number, *stamp));
        let (if_live, if_gone) = match &entry.condition {
            None => (true, true),
            Some(Condition::Absent) => (false, true),
            Some(Condition::Present) => (true, false),
            Some(Condition::OneOf(stamps)) => (stamps.iter().any(is_at), false),
        };
        match &entry.result {
            Ok(Answer::Got(None)) => may_be_gone,
            Ok(Answer::Got(Some(record))) => may_live && writer_of(record) == value && is_at(&record.stamp),
            Ok(Answer::NotMet(None)) => may_be_gone && !if_gone,
            Ok(Answer::NotMet(Some(stamp))) => may_live && !if_live && is_at(stamp),
            Ok(Answer::Wrote(_)) | Err(_) => (may_live && if_live) || (may_be_gone && if_gone),
        }
    }

    fn is_named(&self, value: Number, stamp: Stamp) -> bool {
        let writer = &self.history.entries[value];
        match writer.result {
            Ok(Answer::Wrote(reported)) => reported == stamp,
            _ => self.stamps.0.get(&(writer.key, stamp)) == Some(&value),
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::id::PartitionId;

    use super::*;
    use crate::executor::SECOND;
    use crate::history::value;
    use crate::node::Failed;

    const KEY: Key = Key(PartitionId(0));

    fn record(number: Number) -> Record {
        Record { stamp: Stamp { time: number as u64 + 1, ..Stamp::ZERO }, content: value(number, None) }
    }

    /// `FROM TO ACTION RESULT`, in seconds; a number as the result is the value that was found.
    fn entry(number: Number, text: &str) -> Entry {
        let [invoked, ended, action, result] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let (action, condition) = match action {
            "get" => (Action::Get, None),
            "put" => (Action::Put { ttl: None }, None),
            "put-for-10" => (Action::Put { ttl: Some(10 * SECOND) }, None),
            "delete" => (Action::Delete, None),
            "create" => (Action::Put { ttl: None }, Some(Condition::Absent)),
            "replace-0" => (Action::Put { ttl: None }, Some(Condition::OneOf(vec![record(0).stamp]))),
            other => panic!("{other}"),
        };
        let result = match result {
            "ok" => Ok(Answer::Wrote(record(number).stamp)),
            "unknown" => Err(Failed::too_late(true)),
            "refused" => Err(Failed::UNAVAILABLE),
            found if action == Action::Get => Ok(Answer::Got(found.parse().ok().map(record))),
            found => Ok(Answer::NotMet(found.parse().ok().map(|number| record(number).stamp))),
        };
        let [invoked, ended] = [invoked, ended].map(|text| text.parse::<u64>().unwrap() * SECOND);
        Entry { key: KEY, action, condition, invoked, ended, repeated_until: 0, result }
    }

    fn check(text: &str, expected: bool) {
        let history = History { entries: text.split(", ").enumerate().map(|(at, text)| entry(at, text)).collect() };
        let mut stamps = Stamps::default();
        (0..history.entries.len()).for_each(|number| stamps.note(KEY, &record(number)).unwrap());
        assert_eq!(Sweep::new(&history, &stamps).run(KEY).is_ok(), expected, "{text}");
    }

    #[test]
    fn reads_follow_real_time() {
        check("0 1 put ok, 2 3 get 0", true);
        check("0 1 put ok, 2 3 get none", false);
        check("0 9 put ok, 1 2 get none, 3 4 get 0", true);
        check("0 9 put ok, 1 2 get 0, 3 4 get none", false);
        check("0 9 put ok, 1 2 put ok, 10 11 get 1", true);
    }

    #[test]
    fn an_unknown_write_takes_effect_at_most_once_and_a_refused_one_never() {
        check("0 1 put unknown, 2 3 get none, 4 5 get 0", true);
        check("0 1 create unknown, 2 3 get 0, 4 5 delete ok, 6 7 get 0", false);
        check("0 1 put refused, 2 3 get 0", false);
    }

    #[test]
    fn of_two_conditional_writes_on_one_value_one_wins() {
        check("0 2 create ok, 1 3 create 0", true);
        check("0 2 create ok, 1 3 create ok", false);
        check("0 1 put ok, 2 4 replace-0 ok, 3 5 replace-0 ok", false);
        check("0 1 put ok, 2 3 replace-0 0", false);
        check("0 1 create 0", false);
    }

    #[test]
    fn a_value_ends_neither_early_nor_much_too_late() {
        check("0 1 put-for-10 ok, 8 9 get none", false);
        check("0 1 put-for-10 ok, 10 10 get none, 11 11 get 0, 12 12 create ok", true);
        check("0 1 put-for-10 ok, 13 14 get 0", false);
    }
}
