//! Decides which of a key's waiting writes share the next proposal, and which cannot finish in time.
//!
//! A long queue that started every write would start each just before its deadline, and finish none. So the queue measures
//! its turns, and refuses such writes. This is a pure state machine.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use protocol::register::update::MAX_BATCH_UPDATES;

use crate::node::operation::OperationOptions;

/// Maximum number of queued writes per key. At a few milliseconds each, more would outlast client timeouts.
pub(super) const MAX_WAITING: usize = 1024;
/// The fastest of this many turns predicts the next ones, so that one stall does not empty the queue.
const MEASURED_TURNS: usize = 3;
/// A write needs this fraction of its wait as a margin, for a slower turn and for the way back to its client.
const MARGIN_DIVISOR: u32 = 8;

/// The way in which work takes its turn. Only work of one kind shares a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TurnKind {
    /// A conditional write that takes a whole turn.
    Single,
    /// A conditional write whose success lets the others of its kind be refused after a read.
    Racing,
    /// Updates, and puts without a condition.
    Updates,
    /// Deletes without a condition. Full disks would refuse them together with a put.
    Deletes,
    /// Creates whose refusal needs a vote. Apart from other writes, so that the winner's value is the one that is stored.
    Creates,
    /// Writes that are known to fail, and need only the current ETag.
    Refusals,
}

impl TurnKind {
    /// Returns how many writes fit into one turn.
    pub(super) fn capacity(self) -> usize {
        match self {
            Self::Single | Self::Racing => 1,
            Self::Updates | Self::Deletes | Self::Creates => MAX_BATCH_UPDATES,
            Self::Refusals => MAX_WAITING,
        }
    }
}

/// Work in a key's queue.
pub(super) struct Waiting<T> {
    pub(super) work: T,
    pub(super) kind: TurnKind,
    pub(super) options: OperationOptions,
    pub(super) since: Instant,
}

impl<T> Waiting<T> {
    fn can_finish(&self, start: Instant, turn_duration: Duration) -> bool {
        let margin = start.saturating_duration_since(self.since) / MARGIN_DIVISOR;
        start + turn_duration + margin <= self.options.deadline
    }
}

/// The work of one proposal, with the latest of its deadlines.
pub(super) struct Turn<T> {
    pub(super) work: Vec<T>,
    pub(super) options: OperationOptions,
}

/// The waiting work of one key, oldest first.
pub(super) struct TurnQueue<T> {
    waiting: VecDeque<Waiting<T>>,
    durations: VecDeque<Duration>,
}

impl<T> Default for TurnQueue<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), durations: VecDeque::new() }
    }
}

impl<T> TurnQueue<T> {
    /// Adds work, and returns false instead if the queue is full or too long for its deadline.
    pub(super) fn push(&mut self, new: Waiting<T>) -> bool {
        let would_miss_deadline = self.turn_duration().is_some_and(|duration| {
            let expected_start = new.since + duration * self.turns_before(new.kind);
            !new.can_finish(expected_start, duration)
        });
        if would_miss_deadline || self.waiting.len() >= MAX_WAITING {
            return false;
        }
        self.waiting.push_back(new);
        true
    }

    /// Returns a lower bound for the number of turns that new work of this kind has to wait.
    fn turns_before(&self, kind: TurnKind) -> u32 {
        let count = |kind| self.waiting.iter().filter(|waiting| waiting.kind == kind).count();
        let turns = match kind {
            // The work needs a turn of its own. Waiting `Racing` writes do not count, because most lose without a turn.
            TurnKind::Single | TurnKind::Racing => count(TurnKind::Single),
            // The work shares a turn with its own kind, so only the full batches of that kind certainly come first.
            _ => count(kind) / kind.capacity(),
        };
        u32::try_from(turns).unwrap_or(u32::MAX)
    }

    /// Predicts the duration of a turn; `None` while too few were measured to distinguish a stall from a slow disk.
    fn turn_duration(&self) -> Option<Duration> {
        if self.durations.len() < MEASURED_TURNS { None } else { self.durations.iter().min().copied() }
    }

    /// Records how long a turn with a vote has taken.
    pub(super) fn record_turn(&mut self, duration: Duration) {
        self.durations.truncate(MEASURED_TURNS - 1);
        self.durations.push_front(duration);
    }

    /// Removes the work that matches, and returns whether there was any.
    pub(super) fn remove(&mut self, matches: impl Fn(&T) -> bool) -> bool {
        let count_before = self.waiting.len();
        self.waiting.retain(|waiting| !matches(&waiting.work));
        self.waiting.len() < count_before
    }

    /// Takes the oldest work that can still finish, and all that can share its turn. Late work goes to `refuse`.
    pub(super) fn next_turn(&mut self, now: Instant, mut refuse: impl FnMut(T)) -> Option<Turn<T>> {
        let duration = self.turn_duration().unwrap_or_default();
        let first = loop {
            let oldest = self.waiting.pop_front()?;
            if oldest.can_finish(now, duration) {
                break oldest;
            }
            refuse(oldest.work);
        };

        let mut turn = Turn { work: vec![first.work], options: first.options };
        if first.kind.capacity() == 1 {
            return Some(turn);
        }
        for other in std::mem::take(&mut self.waiting) {
            let is_alike = other.kind == first.kind && other.options.consistency == first.options.consistency;
            if !is_alike || turn.work.len() == first.kind.capacity() {
                self.waiting.push_back(other);
            } else if other.can_finish(now, duration) {
                turn.options.deadline = turn.options.deadline.max(other.options.deadline);
                turn.work.push(other.work);
            } else {
                refuse(other.work);
            }
        }
        debug_assert!(turn.work.len() <= first.kind.capacity(), "a turn fits into one proposal");
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use protocol::quorum::Consistency;

    use super::TurnKind::{Creates, Deletes, Racing, Single, Updates};
    use super::*;
    use crate::runtime::clock;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn waiting<T>(work: T, kind: TurnKind, since: Instant) -> Waiting<T> {
        let options = OperationOptions { consistency: Consistency::Quorum, deadline: since + TIMEOUT };
        Waiting { work, kind, options, since }
    }

    #[test]
    fn work_of_one_kind_shares_the_turn_of_its_oldest() {
        let now = clock::monotonic_now();
        let mut queue = TurnQueue::default();
        for (number, kind) in [Creates, Single, Updates, Deletes, Single, Creates, Updates].into_iter().enumerate() {
            assert!(queue.push(waiting(number, kind, now)));
        }

        let turns = std::iter::from_fn(|| queue.next_turn(now, |number| panic!("{number} was refused")));
        assert_eq!(turns.map(|turn| turn.work).collect::<Vec<_>>(), [&[0, 5][..], &[1], &[2, 6], &[3], &[4]]);
    }

    #[test]
    fn only_as_much_work_is_admitted_as_can_finish() {
        let now = clock::monotonic_now();
        let admitted = |kind, turn_millis: &[u64]| {
            let mut queue = TurnQueue::default();
            turn_millis.iter().for_each(|millis| queue.record_turn(Duration::from_millis(*millis)));
            (0..2000).filter(|_| queue.push(waiting((), kind, now))).count()
        };

        assert_eq!(admitted(Single, &[400; 3]), 4);
        assert_eq!(admitted(Updates, &[400; 3]), 4 * MAX_BATCH_UPDATES);
        assert_eq!(admitted(Racing, &[400; 3]), MAX_WAITING);
        assert_eq!(admitted(Single, &[1, 1, 900]), MAX_WAITING, "one stall");
        assert_eq!(admitted(Single, &[900]), MAX_WAITING, "a stall of the first turn");
    }

    #[test]
    fn one_stall_refuses_no_waiting_work() {
        let stall = Duration::from_millis(1300);
        for kind in [Single, Racing, Updates, Deletes, Creates] {
            for fast_turns in 0..=MEASURED_TURNS {
                let now = clock::monotonic_now();
                let mut queue = TurnQueue::default();
                (0..fast_turns).for_each(|_| queue.record_turn(Duration::from_millis(5)));
                assert!((0..7).all(|number| queue.push(waiting(number, kind, now))));
                queue.record_turn(stall);

                let started = std::iter::from_fn(|| queue.next_turn(now + stall, drop)).flat_map(|turn| turn.work);
                assert_eq!(started.count(), 7, "{kind:?} after {fast_turns} fast turns");
            }
        }
    }

    #[test]
    fn overloaded_queue_starts_only_work_that_finishes() {
        for kind in [Single, Racing, Updates] {
            let mut now = clock::monotonic_now();
            let mut queue = TurnQueue::default();
            for turn_millis in [100, 200, 150].repeat(50) {
                for _ in 0..3 * kind.capacity() {
                    queue.push(waiting(now + TIMEOUT, kind, now));
                }

                let deadlines = queue.next_turn(now, drop).expect("work").work;
                let duration = Duration::from_millis(turn_millis);
                now += duration;
                queue.record_turn(duration);
                assert_eq!(deadlines.iter().filter(|deadline| now <= **deadline).count(), kind.capacity());
            }
        }
    }
}
