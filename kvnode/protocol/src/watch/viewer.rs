//! The delivery state of one watcher: its pending changes, their order, and resets.
//!
//! Changes from the node's [`follower`](super::follower) wait in a bounded queue, with one entry per key. Existing
//! values are read for this watcher alone: page by page for a new watch, and key by key when resuming from a cursor.
//! Each read waits until the previous results are delivered, so a slow client slows only its own reads. `T` is the
//! opaque payload.
//!
//! Every key reaches a client that keeps reading, however slowly. The queue and the listing take turns. A change whose
//! value does not fit into the queue waits as a key, and is read again in its turn. If even the keys do not fit, the
//! client gets a reset, but only after a listing that is under way has reached its end.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;

use super::ObservedVersion;
use crate::key::Key;

/// Maximum number of queued keys per watcher. It bounds the memory that a slow client holds.
pub(crate) const MAX_QUEUED_KEYS: usize = 4096;
/// Maximum bytes of queued values per watcher. A single value always fits.
pub(crate) const MAX_QUEUED_BYTES: usize = 4 << 20;
/// The memory overhead of a queued key.
const ENTRY_BYTES: usize = 192;
/// An emptied queue with a larger capacity frees its buffers.
const MAX_IDLE_CAPACITY: usize = 32;

/// A change on its way to a watcher.
#[derive(Debug, Clone)]
pub struct ViewerChange<T> {
    pub key: Key,
    pub seen: ObservedVersion,
    /// Number of the follower's read that found it; 0 if it was read for one watcher alone.
    pub read: u64,
    /// The payload's size in memory.
    pub bytes: usize,
    /// The payload to deliver.
    pub what: T,
}

/// The caller's next action for a watcher.
#[derive(Debug, PartialEq, Eq)]
pub enum ViewerStep<T> {
    /// Send a reset: the client's state may be stale, and all current values follow.
    Reset,
    /// Send a change to the watcher.
    Tell {
        what: T,
        /// Whether the watcher is caught up after this change, so that the current cursor is valid for it.
        is_all: bool,
    },
    /// Read the next page of current values, and pass it to [`Viewer::listed`].
    List {
        start: Bytes,
        /// Whether to report only what the follower may have missed: writes in flight and expired values.
        is_quiet: bool,
    },
    /// Read this key and hand it to [`Viewer::read`].
    Read(Key),
    /// Notify the client that all current values have been sent.
    Complete,
    /// There is nothing to do before the next change.
    Wait,
}

#[derive(Debug)]
enum ViewerPhase {
    /// Keys that changed while the watcher was away.
    CatchingUp(VecDeque<Key>),
    Listing {
        next: Bytes,
        is_quiet: bool,
        /// Whether a page is being read.
        is_reading: bool,
    },
    Complete,
    Live,
}

/// A change in the queue.
#[derive(Debug)]
struct QueuedChange<T> {
    version: ObservedVersion,
    bytes: usize,
    /// The payload; `None` if the key must be read again.
    payload: Option<T>,
}

/// The undelivered changes of one watcher.
#[derive(Debug)]
pub struct Viewer<T> {
    prefix: Bytes,
    /// The follower's last read that began before this watcher joined.
    last_read_before_join: u64,
    phase: ViewerPhase,
    /// Results read for this watcher alone. They are delivered before the queue.
    own_read_results: VecDeque<T>,
    order: VecDeque<Key>,
    queued: HashMap<Key, QueuedChange<T>>,
    queued_value_bytes: usize,
    /// Memory of the keys in `order`, and of those to catch up on.
    queued_key_bytes: usize,
    missed_key_bytes: usize,
    /// Entries of the queue that come before the next page or missed key.
    changes_before_next_read: usize,
    /// The queue overflowed during a listing, so a reset follows the listing.
    has_overflowed: bool,
    /// Versions delivered while the follower was reading the same key. Its older results must be suppressed.
    delivered_ahead: HashMap<Key, ObservedVersion>,
    needs_reset: bool,
}

impl<T> Viewer<T> {
    /// Creates a watcher of `prefix`. It first receives all current values. If `is_quiet`, that listing has only
    /// what the feeds do not show: writes in flight and expired values.
    #[must_use]
    pub fn new(prefix: Bytes, is_quiet: bool) -> Self {
        let phase = ViewerPhase::Listing { next: prefix.clone(), is_quiet, is_reading: false };
        Self {
            prefix,
            last_read_before_join: 0,
            phase,
            own_read_results: VecDeque::new(),
            order: VecDeque::new(),
            queued: HashMap::new(),
            queued_value_bytes: 0,
            queued_key_bytes: 0,
            missed_key_bytes: 0,
            changes_before_next_read: 0,
            has_overflowed: false,
            delivered_ahead: HashMap::new(),
            needs_reset: false,
        }
    }

    /// Ignores the follower's reads up to number `last_read_before_join`; see
    /// [`FeedFollower::join`](super::follower::FeedFollower::join).
    pub fn join(&mut self, last_read_before_join: u64) {
        self.last_read_before_join = last_read_before_join;
        self.clear_queue();
    }

    fn clear_queue(&mut self) {
        self.order = VecDeque::new();
        self.queued = HashMap::new();
        self.queued_value_bytes = 0;
        self.queued_key_bytes = 0;
    }

    /// Returns the memory used by pending keys, excluding their values.
    #[must_use]
    pub fn key_bytes(&self) -> usize {
        self.queued_key_bytes + self.missed_key_bytes
    }

    /// Resumes the watcher by reading `keys`, which may have changed since its cursor.
    pub fn catch_up(&mut self, keys: impl IntoIterator<Item = Key>) {
        let keys: VecDeque<Key> = keys.into_iter().collect();
        self.missed_key_bytes = keys.iter().map(entry_bytes).sum();
        self.phase = ViewerPhase::CatchingUp(keys);
    }

    #[must_use]
    pub fn prefix(&self) -> &Bytes {
        &self.prefix
    }

    /// Drops pending changes and schedules a reset.
    pub fn overrun(&mut self) {
        self.needs_reset = true;
        self.clear_queue();
        if let ViewerPhase::CatchingUp(keys) = &mut self.phase {
            *keys = VecDeque::new();
            self.missed_key_bytes = 0;
        }
    }

    /// Drops the queue for lack of memory and schedules a reset. A running full listing finishes first, or busy keys
    /// could keep the client from ever receiving the last keys.
    pub fn overflow(&mut self) {
        let is_sending_all_values =
            matches!(self.phase, ViewerPhase::Listing { is_quiet: false, .. } | ViewerPhase::Complete);
        if is_sending_all_values {
            // `step` sees this flag and sends the reset once the listing is complete.
            self.has_overflowed = true;
            self.clear_queue();
        } else {
            // No listing has to finish, so the reset is the very next step.
            self.overrun();
        }
    }

    /// Queues a change of a watched key.
    pub fn offer(&mut self, reported: ViewerChange<T>) {
        let ViewerChange { key, seen, read, bytes, what } = reported;
        self.enqueue(key, read, QueuedChange { version: seen, bytes, payload: Some(what) });
    }

    /// Queues a change without its value. The key is read again when it reaches the front.
    pub fn offer_key(&mut self, key: Key, seen: ObservedVersion, read: u64) {
        self.enqueue(key, read, QueuedChange { version: seen, bytes: 0, payload: None });
    }

    /// Queues a change that the follower's read with this number found, unless the client does not need it.
    fn enqueue(&mut self, key: Key, read_number: u64, mut change: QueuedChange<T>) {
        let predates_watcher = read_number <= self.last_read_before_join;
        if predates_watcher {
            return;
        }

        let is_delivered = self.delivered_ahead.remove(&key).is_some_and(|delivered| delivered >= change.version);
        let is_covered_by_listing = self.needs_reset || self.has_overflowed || self.will_be_listed(&key);
        let is_queued = self.queued.get(&key).is_some_and(|queued| queued.version >= change.version);
        if is_delivered || is_covered_by_listing || is_queued {
            return;
        }

        // A newer change of a queued key keeps that key's place in the order.
        let was_queued = self.remove_queued(&key);
        if !was_queued {
            self.queued_key_bytes += entry_bytes(&key);
            self.order.push_back(key.clone());
        }
        // One value is always admitted, however large it is.
        let holds_other_values = self.queued_value_bytes > 0;
        if holds_other_values && self.queued_value_bytes + change.bytes > MAX_QUEUED_BYTES {
            // The value does not fit, so the key is read again in its turn.
            change.bytes = 0;
            change.payload = None;
        }
        self.queued_value_bytes += change.bytes;
        self.queued.insert(key, change);
        if self.order.len() > MAX_QUEUED_KEYS {
            self.overflow();
        }
        debug_assert!(self.queued.len() <= self.order.len(), "every queued change has a place in the delivery order");
    }

    /// Returns the step for the first queued change: deliver it, or read its key again if it was queued without a
    /// value. Returns `None` if the queue is empty or it is the listing's turn.
    fn dequeue(&mut self) -> Option<ViewerStep<T>> {
        let is_live = matches!(self.phase, ViewerPhase::Live);
        while (is_live || self.changes_before_next_read > 0)
            && let Some(key) = self.order.pop_front()
        {
            self.changes_before_next_read = self.changes_before_next_read.saturating_sub(1);
            self.queued_key_bytes -= entry_bytes(&key);
            // The change is gone if a read for this watcher alone has superseded it.
            let Some(change) = self.queued.remove(&key) else { continue };
            self.queued_value_bytes -= change.bytes;

            // An empty queue gives back the memory that a burst of changes made it allocate.
            let has_oversized_buffers = self.order.is_empty() && self.order.capacity() > MAX_IDLE_CAPACITY;
            if has_oversized_buffers {
                self.clear_queue();
            }

            let is_caught_up = is_live && self.queued.is_empty();
            return Some(match change.payload {
                Some(what) => ViewerStep::Tell { what, is_all: is_caught_up },
                None => ViewerStep::Read(key),
            });
        }
        None
    }

    /// Whether a later page of the listing will cover `key`, so that it need not be queued.
    fn will_be_listed(&self, key: &Key) -> bool {
        let ViewerPhase::Listing { next, is_quiet: false, is_reading: false } = &self.phase else { return false };
        key.as_bytes() >= &**next
    }

    fn remove_queued(&mut self, key: &Key) -> bool {
        let dropped = self.queued.remove(key);
        self.queued_value_bytes -= dropped.as_ref().map_or(0, |dropped| dropped.bytes);
        dropped.is_some()
    }

    /// Returns the next action. The caller must complete a requested read before the next call.
    pub fn step(&mut self) -> ViewerStep<T> {
        let is_deferred_reset_due = self.has_overflowed && matches!(self.phase, ViewerPhase::Live);
        if self.needs_reset || is_deferred_reset_due {
            self.needs_reset = false;
            self.own_read_results = VecDeque::new();
            self.has_overflowed = false;
            self.phase = ViewerPhase::Listing { next: self.prefix.clone(), is_quiet: false, is_reading: false };
            return ViewerStep::Reset;
        }

        if let Some(payload) = self.own_read_results.pop_front() {
            let is_caught_up = false;
            return ViewerStep::Tell { what: payload, is_all: is_caught_up };
        }
        // All results are delivered, so their buffer is freed.
        self.own_read_results = VecDeque::new();

        if matches!(self.phase, ViewerPhase::Complete) {
            self.phase = ViewerPhase::Live;
            return ViewerStep::Complete;
        }

        self.dequeue().unwrap_or_else(|| self.start_own_read())
    }

    /// Requests the next missed key or the next page of the listing. Returns `Wait` if neither is left. The changes
    /// that are already queued when a key is requested take their turn before the following read.
    fn start_own_read(&mut self) -> ViewerStep<T> {
        match &mut self.phase {
            ViewerPhase::CatchingUp(keys) => match keys.pop_front() {
                Some(key) => {
                    self.missed_key_bytes -= entry_bytes(&key);
                    self.changes_before_next_read = self.order.len();
                    ViewerStep::Read(key)
                }
                // The feeds do not show writes in flight or expired values. A quiet listing reports only those.
                None => self.list_quietly(),
            },
            ViewerPhase::Listing { next, is_quiet, is_reading } => {
                *is_reading = true;
                ViewerStep::List { start: next.clone(), is_quiet: *is_quiet }
            }
            ViewerPhase::Complete | ViewerPhase::Live => ViewerStep::Wait,
        }
    }

    fn list_quietly(&mut self) -> ViewerStep<T> {
        self.phase = ViewerPhase::Listing { next: self.prefix.clone(), is_quiet: true, is_reading: true };
        ViewerStep::List { start: self.prefix.clone(), is_quiet: true }
    }

    /// Queues a page for delivery and, if a listing is running, advances it. `next` is the start of the next page, or
    /// `None` at the end. `is_follower_reading` returns whether the follower has a read of a key in flight.
    pub fn listed(
        &mut self,
        page: Vec<ViewerChange<T>>,
        next: Option<Bytes>,
        is_follower_reading: impl Fn(&Key) -> bool,
    ) {
        for reported in page {
            self.read(reported, &is_follower_reading);
        }
        // The changes that are queued by now take their turn before the next page.
        self.changes_before_next_read = self.order.len();

        let ViewerPhase::Listing { is_quiet, .. } = self.phase else { return };
        self.phase = match next {
            Some(next) => ViewerPhase::Listing { next, is_quiet, is_reading: false },
            // A quiet listing only looks for missed changes, so the client is not notified of its end.
            None if is_quiet => ViewerPhase::Live,
            None => ViewerPhase::Complete,
        };
    }

    /// Queues the result of a read made for this watcher alone, and ensures that no older version of the key follows
    /// it. `is_follower_reading` returns whether the follower has a read of a key in flight.
    pub fn read(&mut self, reported: ViewerChange<T>, is_follower_reading: impl Fn(&Key) -> bool) {
        let ViewerChange { key, seen: version, what: payload, .. } = reported;

        // `delivered_ahead` suppresses the follower's results up to a version, and is needed only during its reads.
        if is_follower_reading(&key) {
            self.delivered_ahead.retain(|other_key, _| is_follower_reading(other_key));
            self.delivered_ahead.insert(key.clone(), version);
        } else {
            // A value can expire twice if the clock is set back. A leftover entry would suppress the second expiry.
            self.delivered_ahead.remove(&key);
        }

        let supersedes_queued = self.queued.get(&key).is_some_and(|queued| queued.version <= version);
        if supersedes_queued {
            self.remove_queued(&key);
        }
        self.own_read_results.push_back(payload);
    }
}

fn entry_bytes(key: &Key) -> usize {
    ENTRY_BYTES + key.as_bytes().len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::Stamp;

    /// Simulates a client that takes one step each time `busy` keys change, with values of `bytes` bytes. The quiet
    /// keys sort last, one per page. Returns the numbers of steps and resets until the client has them all.
    fn steps_to_the_quiet_keys(busy: usize, bytes: usize) -> Option<(u64, usize)> {
        let key = |name: String| Key::parse(name.into_bytes()).expect("a key");
        let change = |key: Key, time| {
            let seen = ObservedVersion { stamp: Stamp { time, writer: 1, rmw: 0 }, ended: false };
            ViewerChange { key: key.clone(), seen, read: time, bytes, what: key }
        };
        let (mut viewer, mut resets) = (Viewer::new(Bytes::new(), false), 0);
        for time in 1..100 {
            match viewer.step() {
                ViewerStep::Reset => resets += 1,
                ViewerStep::List { start, .. } => {
                    let number = start.last().map_or(0, |digit| digit - b'0');
                    let next = (number < 3).then(|| Bytes::from(format!("quiet{}", number + 1)));
                    viewer.listed(vec![change(key(format!("quiet{number}")), time)], next, |_| false);
                }
                ViewerStep::Read(key) => viewer.read(change(key, time), |_| false),
                ViewerStep::Tell { what, .. } if what.as_bytes() == b"quiet3" => return Some((time, resets)),
                ViewerStep::Tell { .. } | ViewerStep::Complete | ViewerStep::Wait => {}
            }
            (0..busy).for_each(|number| viewer.offer(change(key(format!("busy{number}")), time + 1)));
            assert!(viewer.queued_value_bytes <= MAX_QUEUED_BYTES && viewer.order.len() <= MAX_QUEUED_KEYS);
        }
        None
    }

    #[test]
    fn a_slow_watcher_gets_the_quiet_keys_however_busy_the_others_are() {
        for (busy, bytes) in [(1, 1), (6, 1 << 20), (MAX_QUEUED_KEYS + 1, 1)] {
            assert!(matches!(steps_to_the_quiet_keys(busy, bytes), Some((_, 0))), "{busy} keys of {bytes} bytes");
        }
    }

    #[test]
    fn an_overflow_during_a_listing_ends_in_a_reset() {
        let mut viewer = Viewer::<()>::new(Bytes::new(), false);
        assert!(matches!(viewer.step(), ViewerStep::List { .. }));
        viewer.overflow();
        viewer.listed(Vec::new(), None, |_| false);
        assert_eq!([viewer.step(), viewer.step()], [ViewerStep::Complete, ViewerStep::Reset]);
    }
}
