//! Decides when GC starts, stops yielding to clients or counts as falling behind, when expired values are erased, and
//! when a store is rewritten.
//!
//! A run reads the whole store, so it waits for garbage in proportion to the live keys, which bounds its cost per dead
//! key. An epoch carries only the horizon. Its age shows the other nodes why the run was started.

use std::time::{Duration, Instant};

use protocol::register::gc_horizon::GcHorizon;

use crate::node::repair::gc_progress::{GC_INTERVAL, micros};
use crate::storage::{DiskSpace, ReclaimProgress};

/// Less garbage than this is not worth a ring change.
const MIN_DEAD_KEYS: u64 = 1000;
/// Less garbage than this can wait for the daily run, unless the disk is short of space.
const MANY_DEAD_KEYS: u64 = 100_000;
/// From this much garbage on, GC may slow clients down.
const HURRIED_DEAD_KEYS: u64 = 1_000_000;
/// The age of the horizon for an operator, or for a disk that is short of space. A write that is in flight across the
/// epoch change fails if its stamp is below the horizon, so this spares all younger writes.
const MIN_HORIZON_AGE: Duration = Duration::from_secs(10);
/// The age of the horizon for much garbage.
const MUCH_GARBAGE_HORIZON_AGE: Duration = Duration::from_secs(180);
/// How long much garbage waits: until its votes are old enough for that horizon.
const MUCH_GARBAGE_WAIT: Duration = Duration::from_secs(300);
/// The shortest rest between runs, in which anti-entropy evens out the tombstones that only some replicas kept.
const PRESSURE_WAIT: Duration = Duration::from_secs(60);
/// How long most keys may be dead without a run that removes a tenth of them.
const BEHIND_AFTER: Duration = Duration::from_secs(3600);
/// The interval between routine passes over expired values, and the time for which they keep a value after its expiry.
pub(super) const ROUTINE_RETENTION: Duration = Duration::from_secs(3600);
/// The pause after a page of a sweep, as a multiple of its duration, for routine and for awaited work.
const ROUTINE_PAUSE_FACTOR: u32 = 9;
pub(super) const AWAITED_PAUSE_FACTOR: u32 = 1;
/// A pass that keeps more than this many values for each one that it erases is followed by a rest.
const LIVE_VALUES_PER_ERASED: u64 = 9;
/// A rewrite needs removed rows of this fraction of the store, whose files can take ten times the size of their rows.
const STORE_BYTES_PER_FREED_BYTE: u64 = 32;
/// After a start, a full disk gets one rewrite if more than one in this many records is a tombstone.
const RECORDS_PER_OVERDUE_TOMBSTONE: u64 = 4;

/// The garbage in this node's store.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Garbage {
    /// Tombstones, and keys that have only votes.
    pub(super) dead_keys: u64,
    pub(super) live_keys: u64,
    pub(super) is_short_of_space: bool,
}

impl Garbage {
    fn is_much(self) -> bool {
        self.dead_keys >= MANY_DEAD_KEYS.max(self.live_keys / 4)
    }

    fn is_pressing(self) -> bool {
        self.is_short_of_space && self.dead_keys >= MIN_DEAD_KEYS.max(self.live_keys / 20)
    }

    pub(super) fn needs_hurry(self) -> bool {
        self.is_pressing() || self.dead_keys >= HURRIED_DEAD_KEYS.max(self.live_keys)
    }
}

/// Whether the room above the floor is less than a fifth of the disk, and less than the store already takes.
pub(super) fn is_short_of_space(space: DiskSpace, store_bytes: u64) -> bool {
    space.free_bytes < space.floor_bytes.saturating_add(store_bytes.min(space.size_bytes / 5))
}

/// Whether the run for a newly announced horizon should erase all expired values, and not only those of an hour ago.
pub(super) fn erases_all_expired(gc_horizon: GcHorizon, now: u64) -> bool {
    now.saturating_sub(gc_horizon.announced) < micros(MUCH_GARBAGE_HORIZON_AGE / 2)
}

/// Returns the horizon for an operator's request, once it is old enough.
pub(super) fn requested_horizon(requested: u64, now: u64) -> Option<u64> {
    Some(now.saturating_sub(micros(MIN_HORIZON_AGE))).filter(|up_to| *up_to >= requested)
}

/// Follows the garbage over time.
#[derive(Debug, Default)]
pub(super) struct GcSchedule {
    garbage: Garbage,
    /// Since when the garbage has been worth a run; not before the end of the last one.
    waiting_since: Option<Instant>,
    mostly_dead_since: Option<Instant>,
}

impl GcSchedule {
    pub(super) fn observe(&mut self, garbage: Garbage, now: Instant) {
        let is_mostly_dead = garbage.dead_keys >= MANY_DEAD_KEYS.max(garbage.live_keys);
        self.garbage = garbage;
        let is_worth_a_run = garbage.is_much() || garbage.is_pressing();
        self.waiting_since = if is_worth_a_run { self.waiting_since.or(Some(now)) } else { None };
        self.mostly_dead_since = if is_mostly_dead { self.mostly_dead_since.or(Some(now)) } else { None };
    }

    pub(super) fn garbage(&self) -> Garbage {
        self.garbage
    }

    /// Records the end of a run that removed this many dead keys.
    pub(super) fn finish_run(&mut self, removed: u64) {
        self.waiting_since = None;
        if removed >= self.garbage.dead_keys / 10 {
            self.mostly_dead_since = None;
        }
    }

    pub(super) fn is_behind(&self, now: Instant) -> bool {
        self.mostly_dead_since.is_some_and(|since| now.saturating_duration_since(since) >= BEHIND_AFTER)
    }

    /// Returns how far in the past the next GC horizon should lie, if a run has been due for `delay`. A run is due when
    /// the disk is short of space, when there is much garbage, or else daily.
    pub(super) fn due_horizon_age(&self, times: RunTimes, delay: Duration) -> Option<Duration> {
        // `waiting_since` is set only while there is enough garbage for a run ahead of the daily one.
        let waited = self.waiting_since.map_or(Duration::ZERO, |since| times.now.saturating_duration_since(since));
        if self.garbage.is_pressing() && waited >= PRESSURE_WAIT + delay {
            return Some(MIN_HORIZON_AGE);
        }
        if waited >= MUCH_GARBAGE_WAIT + delay {
            return Some(MUCH_GARBAGE_HORIZON_AGE);
        }

        // The horizon of a daily run starts one interval old, so it is two intervals old when the next run is due.
        let is_day_over = times.uptime >= GC_INTERVAL + delay && times.last_horizon_age >= 2 * GC_INTERVAL + delay;
        if is_day_over && self.garbage.dead_keys >= MIN_DEAD_KEYS { Some(GC_INTERVAL) } else { None }
    }
}

/// The times that decide whether a run is due.
#[derive(Debug, Clone, Copy)]
pub(super) struct RunTimes {
    pub(super) now: Instant,
    pub(super) uptime: Duration,
    pub(super) last_horizon_age: Duration,
}

/// The sums over the pages of a sweep.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SweepTotals {
    pub(super) selected: u64,
    pub(super) postponed: u64,
    pub(super) bytes: u64,
}

/// Which expired values a pass erases.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Erase {
    /// Values that expired at least an hour ago.
    Old,
    All,
}

/// A pass over the expired values that has begun.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpiryPass {
    pub(super) which: Erase,
    pub(super) pause_factor: u32,
    began: Instant,
    ttl_writes: u64,
}

/// Asks for a pass hourly, and continually while the disk is short of space. Passes are skipped while the store has no
/// values with a TTL.
#[derive(Debug)]
pub(super) struct ExpirySchedule {
    next_routine_pass: Instant,
    /// The count of writes with a TTL before the last pass, if that pass left no such value.
    ttl_writes_when_none_left: Option<u64>,
}

impl ExpirySchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self { next_routine_pass: now + ROUTINE_RETENTION, ttl_writes_when_none_left: None }
    }

    /// Returns the pass over expired values that is due, if any. It stays due until it is finished. `ttl_writes` counts
    /// the values that were written with a TTL.
    pub(super) fn due_pass(&mut self, now: Instant, is_short_of_space: bool, ttl_writes: u64) -> Option<ExpiryPass> {
        let is_due = is_short_of_space || now >= self.next_routine_pass;
        if !is_due {
            return None;
        }
        // Nothing can have expired if the last pass left no value with a TTL, and none was written since.
        if self.ttl_writes_when_none_left == Some(ttl_writes) {
            self.next_routine_pass = now + ROUTINE_RETENTION;
            return None;
        }
        let which = if is_short_of_space { Erase::All } else { Erase::Old };
        let pause_factor = if is_short_of_space { AWAITED_PAUSE_FACTOR } else { ROUTINE_PAUSE_FACTOR };
        Some(ExpiryPass { which, pause_factor, began: now, ttl_writes })
    }

    /// Records a finished pass. Returns how long to rest if it was an urgent pass that found little to erase, because a
    /// disk that is full of live values would otherwise be scanned without a pause.
    pub(super) fn finish_pass(&mut self, pass: ExpiryPass, totals: SweepTotals, now: Instant) -> Option<Duration> {
        let SweepTotals { selected: erased, postponed: expiring_later, .. } = totals;
        // If no value with a TTL is left, passes are skipped until the count of TTL writes changes.
        self.ttl_writes_when_none_left = if expiring_later == 0 { Some(pass.ttl_writes) } else { None };
        self.next_routine_pass = pass.began + ROUTINE_RETENTION;

        let is_mostly_live = erased * LIVE_VALUES_PER_ERASED < expiring_later;
        let was_urgent = pass.which == Erase::All;
        let rest = now.saturating_duration_since(pass.began) * ROUTINE_PAUSE_FACTOR;
        if was_urgent && is_mostly_live { Some(rest.min(ROUTINE_RETENTION)) } else { None }
    }
}

/// Decides when a store on a full disk is rewritten.
#[derive(Debug, Clone, Copy)]
pub(super) struct RewriteSchedule {
    /// The bytes that sweeps had freed when the last rewrite began.
    freed_before_last_rewrite: u64,
    /// Whether an earlier process may have erased many values and stopped before it had rewritten the store.
    is_overdue: bool,
}

impl RewriteSchedule {
    /// The count of freed bytes does not survive a restart, but each erased value has left a tombstone.
    pub(super) fn after_start(records: u64, tombstones: u64) -> Self {
        Self { freed_before_last_rewrite: 0, is_overdue: tombstones > records / RECORDS_PER_OVERDUE_TOMBSTONE }
    }

    /// Returns whether a rewrite of the store is due, and if so notes that one starts. It is due if sweeps have freed
    /// enough since the last one, or if the previous process left one overdue. `freed_bytes` is a running total.
    pub(super) fn start_if_due(&mut self, last_rewrite: &ReclaimProgress, freed_bytes: u64, store_bytes: u64) -> bool {
        // A rewrite fails if the live data does not fit beside the store. A retry then risks only as much copying as
        // the failed attempt did, so it is due sooner.
        let has_failed = matches!(last_rewrite.outcome, Some(Err(_)));
        let bytes_to_copy = if has_failed { last_rewrite.bytes_copied } else { store_bytes };
        let has_freed_enough =
            || freed_bytes - self.freed_before_last_rewrite > bytes_to_copy / STORE_BYTES_PER_FREED_BYTE;
        let is_due = !last_rewrite.running && (self.is_overdue || has_freed_enough());
        if is_due {
            *self = Self { freed_before_last_rewrite: freed_bytes, is_overdue: false };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    const DAY: u64 = 24 * 3600;

    #[test]
    fn run_starts_by_amount_by_disk_pressure_or_daily() {
        for (dead_keys, live_keys, is_short_of_space, uptime, last_horizon_age, expected) in [
            (100_000, 400_000, false, 300, 0, Some(180)),
            (100_000, 400_000, false, 299, 0, None),
            (100_000, 500_000, false, 300, 0, None),
            (99_999, 0, false, 300, 0, None),
            (1000, 20_000, true, 60, 0, Some(10)),
            (1000, 20_000, true, 59, 0, None),
            (1000, 30_000, true, 600, 0, None),
            (1000, 30_000, false, DAY, 2 * DAY, Some(DAY)),
            (1000, 30_000, false, DAY, 2 * DAY - 1, None),
            (1000, 30_000, false, DAY / 2, 2 * DAY, None),
            (999, 0, true, DAY, 2 * DAY, None),
        ] {
            let began = clock::monotonic_now();
            let mut schedule = GcSchedule::default();
            schedule.observe(Garbage { dead_keys, live_keys, is_short_of_space }, began);
            let [uptime, last_horizon_age] = [uptime, last_horizon_age].map(Duration::from_secs);
            let times = RunTimes { now: began + uptime, uptime, last_horizon_age };
            let age = schedule.due_horizon_age(times, Duration::ZERO);
            assert_eq!(age.map(|age| age.as_secs()), expected, "{schedule:?} {times:?}");
            assert_eq!(schedule.due_horizon_age(times, Duration::from_secs(1)), None, "another node goes first");
        }
    }

    #[test]
    fn requested_horizon_waits_for_writes_in_flight_and_erases_all_expired_values() {
        let requested = 5 * micros(GC_INTERVAL);
        assert_eq!(requested_horizon(requested, requested + 9_999_999), None);
        assert_eq!(requested_horizon(requested, requested + 10_000_000), Some(requested));
        let gc_horizon = GcHorizon { announced: requested, in_force: 0 };
        assert!(erases_all_expired(gc_horizon, requested + 12_000_000));
        assert!(!erases_all_expired(gc_horizon, requested + micros(MUCH_GARBAGE_HORIZON_AGE)));
    }

    #[test]
    fn gc_is_behind_until_a_run_removes_garbage() {
        let began = clock::monotonic_now();
        let mut schedule = GcSchedule::default();
        schedule.observe(Garbage { dead_keys: 200_000, live_keys: 5, is_short_of_space: false }, began);
        assert!(!schedule.is_behind(began + BEHIND_AFTER / 2));
        schedule.finish_run(100);
        assert!(schedule.is_behind(began + BEHIND_AFTER));
        schedule.finish_run(50_000);
        assert!(!schedule.is_behind(began + BEHIND_AFTER));
    }

    #[test]
    fn expired_values_are_erased_hourly_while_any_value_has_a_ttl() {
        let began = clock::monotonic_now();
        let hour = |count| began + ROUTINE_RETENTION * count;
        let mut schedule = ExpirySchedule::new(began);
        assert!(schedule.due_pass(began + ROUTINE_RETENTION / 2, false, 7).is_none());
        let aborted = schedule.due_pass(hour(1), false, 7).expect("an hour has passed");
        assert_eq!(aborted.which, Erase::Old);
        let pass = schedule.due_pass(hour(1), false, 7).expect("the aborted pass is repeated");
        assert_eq!(schedule.finish_pass(pass, SweepTotals::default(), hour(1)), None);
        assert!(schedule.due_pass(hour(1), false, 8).is_none());
        assert!(schedule.due_pass(hour(2), false, 7).is_none(), "no value has a TTL");
        assert!(schedule.due_pass(hour(3), false, 8).is_some());
    }

    #[test]
    fn disk_that_is_short_of_space_is_scanned_at_once_but_rests_if_most_values_are_live() {
        let began = clock::monotonic_now();
        let mut schedule = ExpirySchedule::new(began);
        for (selected, expected) in [(100, None), (99, Some(Duration::from_secs(18)))] {
            let pass = schedule.due_pass(began, true, 7).expect("the disk is short of space");
            assert_eq!(pass.which, Erase::All);
            let totals = SweepTotals { selected, postponed: 900, bytes: 0 };
            assert_eq!(schedule.finish_pass(pass, totals, began + Duration::from_secs(2)), expected);
        }
    }

    #[test]
    fn rewrite_needs_new_garbage_and_less_of_it_after_a_failure() {
        let done = ReclaimProgress::default();
        let running = ReclaimProgress { running: true, ..done.clone() };
        let failed = ReclaimProgress { bytes_copied: 320, outcome: Some(Err("no room".to_owned())), ..done.clone() };
        let mut schedule = RewriteSchedule::after_start(100, 25);
        for (last, freed_bytes, expected) in [
            (&done, 100, false),
            (&running, 101, false),
            (&done, 101, true),
            (&failed, 101, false),
            (&failed, 112, true),
            (&done, 150, false),
        ] {
            assert_eq!(schedule.start_if_due(last, freed_bytes, 3200), expected, "{last:?} {freed_bytes}");
        }
    }

    #[test]
    fn store_that_starts_with_many_tombstones_is_rewritten_once() {
        let mut schedule = RewriteSchedule::after_start(100, 26);
        assert!(schedule.start_if_due(&ReclaimProgress::default(), 0, 3200));
        assert!(!schedule.start_if_due(&ReclaimProgress::default(), 0, 3200));
    }

    #[test]
    fn small_store_on_a_shared_disk_is_short_of_space_only_near_the_floor() {
        for (free_bytes, store_bytes, expected) in [(260, 700, false), (240, 700, true), (60, 1, false), (49, 0, true)]
        {
            let space = DiskSpace { free_bytes, floor_bytes: 50, size_bytes: 1000 };
            assert_eq!(is_short_of_space(space, store_bytes), expected, "{free_bytes} {store_bytes}");
        }
    }
}
