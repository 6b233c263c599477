//! The expiry times of watched values, one for each key. No feed reports an expiry, so the follower must remember it.
//!
//! Beyond the limit the latest times are dropped, and the earliest dropped one is kept. When that time passes, watchers
//! must list their values again.

use std::collections::{BTreeSet, HashMap};

use crate::key::Key;
use crate::stamp::Stamp;

/// Maximum number of keys whose expiry is tracked. It bounds the node's memory.
pub(crate) const MAX_TRACKED_EXPIRIES: usize = 256 * 1024;

/// The expiry of one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrackedExpiry {
    pub stamp: Stamp,
    /// The wall time in microseconds from which readers no longer see the value.
    pub at: u64,
}

#[derive(Debug, Default)]
pub(super) struct ExpiryQueue {
    /// Also has the keys whose time has passed, until they were read.
    by_key: HashMap<Key, TrackedExpiry>,
    waiting: BTreeSet<(u64, Key)>,
    earliest_dropped: Option<u64>,
}

impl ExpiryQueue {
    /// Schedules a read of the key for when its value expires. Beyond the limit, it drops the latest expiry.
    pub(super) fn track(&mut self, key: &Key, expiry: TrackedExpiry) {
        // Reads can finish out of order, so an older value must not postpone the expiry that is already scheduled.
        let is_redundant =
            self.by_key.get(key).is_some_and(|tracked| tracked.stamp >= expiry.stamp && tracked.at <= expiry.at);
        let is_still_scheduled = || self.passed(key).is_none();
        if is_redundant && is_still_scheduled() {
            return;
        }

        self.remove(key);
        self.by_key.insert(key.clone(), expiry);
        self.waiting.insert((expiry.at, key.clone()));

        if self.by_key.len() > MAX_TRACKED_EXPIRIES
            && let Some((latest_time, dropped_key)) = self.waiting.pop_last()
        {
            self.by_key.remove(&dropped_key);
            self.earliest_dropped = Some(self.earliest_dropped.unwrap_or(latest_time).min(latest_time));
        }
    }

    /// Stops tracking a key if its expiry was read, or if `found` has replaced its value.
    pub(super) fn on_read(&mut self, key: &Key, found: Stamp) {
        if self.by_key.get(key).is_some_and(|tracked| tracked.stamp < found) || self.passed(key).is_some() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: &Key) {
        if let Some((key, tracked)) = self.by_key.remove_entry(key) {
            self.waiting.remove(&(tracked.at, key));
        }
    }

    /// Returns a key's expiry if it has passed and was not read yet.
    pub(super) fn passed(&self, key: &Key) -> Option<TrackedExpiry> {
        self.by_key.get(key).copied().filter(|tracked| !self.waiting.contains(&(tracked.at, key.clone())))
    }

    /// Returns the next key whose value expired before this time.
    pub(super) fn next_expired(&mut self, wall_micros: u64) -> Option<Key> {
        self.waiting.first().filter(|(at, _)| *at < wall_micros)?;
        self.waiting.pop_first().map(|(_, key)| key)
    }

    /// Returns true, once, when the time of a dropped expiry has passed.
    pub(super) fn take_missed(&mut self, wall_micros: u64) -> bool {
        self.earliest_dropped.take_if(|at| *at < wall_micros).is_some()
    }
}
