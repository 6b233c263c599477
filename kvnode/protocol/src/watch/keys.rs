//! Schedules reads of the keys that feeds report, with one read per key at a time.
//!
//! A report may arrive before the write is on a quorum, and reading then would cause an extra write-back. A key is
//! therefore read once a quorum has reported it, or after a short delay. A read that finds an older stamp than was
//! reported is retried, eventually on all replicas, because only that shows that the record is gone.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;

use super::confirmation::{Confirmation, Required};
use super::{FeedPosition, MAX_WRITE_IN_FLIGHT, ObservedVersion};
use crate::id::NodeId;
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::ring::epoch::RingEpoch;
use crate::stamp::Stamp;

/// How long to wait for reports from a quorum before reading anyway.
const QUORUM_REPORT_WAIT: Duration = Duration::from_millis(30);
/// How much longer to wait for the supplier's report, which saves the read. The coordinator of a put stores it last.
const SUPPLIER_REPORT_WAIT: Duration = Duration::from_millis(10);
/// Maximum backoff between reads that find an older stamp than was reported.
const MAX_READ_BACKOFF: Duration = Duration::from_secs(2);
/// The backoff reaches its maximum after this many doublings.
const MAX_BACKOFF_DOUBLINGS: u32 = 7;
/// Keys per generation of the cache of delivered versions, which saves a read when other replicas report the same
/// write.
const DELIVERED_CACHE_KEYS: usize = 32 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyReadState {
    /// The key is read at this time, or sooner if a quorum reports it.
    Later(MonotonicTime),
    /// The key is in the ready queue.
    Ready,
    Reading,
}

#[derive(Debug)]
struct PendingKey {
    /// The highest reported stamp.
    stamp: Stamp,
    /// The nodes that reported `stamp`.
    reporters: Vec<NodeId>,
    /// The latest confirmation of `stamp` by each node.
    confirmations: Vec<Confirmation>,
    /// Whether `reporters` form a quorum.
    has_quorum: bool,
    /// The feed pages that reported the key.
    pages: Vec<(NodeId, FeedPosition)>,
    state: KeyReadState,
    /// Number of reads that failed or found an older stamp.
    failed_reads: u32,
    reported_at: MonotonicTime,
    /// When the last read began.
    read_at: MonotonicTime,
}

impl PendingKey {
    fn new(stamp: Stamp, state: KeyReadState, now: MonotonicTime) -> Self {
        Self {
            stamp,
            reporters: Vec::new(),
            confirmations: Vec::new(),
            has_quorum: false,
            pages: Vec::new(),
            state,
            failed_reads: 0,
            reported_at: now,
            read_at: now,
        }
    }

    /// Counts a read that failed or `found` an older version than was reported. Returns when to read again.
    fn schedule_retry(&mut self, found: Option<ObservedVersion>, now: MonotonicTime) -> MonotonicTime {
        // A first read may have begun before the write was on a quorum. If it is now, no backoff is needed.
        let was_too_early = self.has_quorum && self.failed_reads == 0 && found.is_some();
        let doublings = self.failed_reads.min(MAX_BACKOFF_DOUBLINGS);
        let backoff = (QUORUM_REPORT_WAIT * (1 << doublings)).min(MAX_READ_BACKOFF);
        let retry_at = if was_too_early { now } else { now + backoff };

        self.failed_reads += 1;
        self.state = KeyReadState::Later(retry_at);
        retry_at
    }
}

/// The reports that a key's read waits for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AwaitedReports {
    pub quorum: usize,
    /// The reachable node whose record can be delivered without a read.
    pub supplier: Option<NodeId>,
}

/// A key to be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRead {
    /// The read's sequence number, from 1.
    pub number: u64,
    pub key: Key,
    /// Whether to read all replicas, because quorum reads did not find the reported stamp.
    pub of_all: bool,
}

/// The consequences of a finished read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KeyReadOutcome {
    /// Whether the result is new and must be sent to watchers.
    pub is_news: bool,
    /// Pages that need not wait for this key any more.
    pub pages: Vec<(NodeId, FeedPosition)>,
    /// Nodes that reported a record that no read found. They must be unreachable, or it would have been found.
    pub unproven: Vec<NodeId>,
}

/// The keys that wait to be read, and the recently delivered versions.
#[derive(Debug, Default)]
pub(crate) struct KeyReadQueue {
    pending: HashMap<Key, PendingKey>,
    ready: VecDeque<Key>,
    delayed: BTreeSet<(MonotonicTime, Key)>,
    delivered_cache: [HashMap<Key, ObservedVersion>; 2],
    /// Number of reads started. `reading` holds those still in flight.
    last_read_number: u64,
    reading: BTreeMap<u64, Key>,
    /// Number of feed polls started.
    pub(super) last_poll_number: u64,
    /// The last poll before `delivered_cache` last lost entries. Polls up to it may confirm older versions than those.
    last_outdated_poll: u64,
}

impl KeyReadQueue {
    /// Returns the number of pending keys.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether the cache shows that watchers already got this stamp of the key, or a newer one.
    #[must_use]
    pub(crate) fn is_reported(&self, key: &Key, stamp: Stamp) -> bool {
        self.delivered_version(key).is_some_and(|seen| seen.stamp >= stamp)
    }

    fn delivered_version(&self, key: &Key) -> Option<ObservedVersion> {
        self.delivered_cache.iter().find_map(|generation| generation.get(key)).copied()
    }

    /// Records a report of a key, and schedules its read. `from` identifies the feed page by its node and first
    /// position. Returns true if that page was not already waiting for this key.
    pub(crate) fn report(
        &mut self,
        (key, stamp): (&Key, Stamp),
        from: (NodeId, FeedPosition),
        awaited: AwaitedReports,
        now: MonotonicTime,
    ) -> bool {
        let read_by = now + QUORUM_REPORT_WAIT;
        let pending = self.pending.entry(key.clone()).or_insert_with(|| {
            self.delayed.insert((read_by, key.clone()));
            PendingKey::new(stamp, KeyReadState::Later(read_by), now)
        });

        // A newer write needs a quorum of its own, so what was counted for the older one is discarded.
        if stamp > pending.stamp {
            pending.stamp = stamp;
            pending.failed_reads = 0;
            pending.reported_at = now;
            pending.has_quorum = false;
            pending.reporters.clear();
            pending.confirmations.clear();
        }
        let (reporter, _) = from;
        let is_new_reporter = stamp == pending.stamp && !pending.reporters.contains(&reporter);
        if is_new_reporter {
            pending.reporters.push(reporter);
        }

        // Only the awaited reports end the wait. Others must not cut a retry's backoff short.
        let has_quorum = pending.reporters.len() >= awaited.quorum;
        let is_first_of_supplier = is_new_reporter && awaited.supplier == Some(reporter);
        if let KeyReadState::Later(at) = pending.state
            && has_quorum
            && (!pending.has_quorum || is_first_of_supplier)
        {
            self.delayed.remove(&(at, key.clone()));
            if awaited.supplier.is_none_or(|supplier| pending.reporters.contains(&supplier)) {
                pending.state = KeyReadState::Ready;
                self.ready.push_back(key.clone());
            } else {
                let read_by = at.min(now + SUPPLIER_REPORT_WAIT);
                pending.state = KeyReadState::Later(read_by);
                self.delayed.insert((read_by, key.clone()));
            }
        }
        pending.has_quorum = has_quorum;

        let is_new = !pending.pages.contains(&from);
        if is_new {
            pending.pages.push(from);
        }
        is_new
    }

    /// Records that a node confirmed the stamp that it has just reported.
    pub(super) fn confirm(&mut self, key: &Key, stamp: Stamp, confirmation: Confirmation) {
        if let Some(pending) = self.pending.get_mut(key).filter(|pending| pending.stamp == stamp) {
            pending.confirmations.retain(|earlier| earlier.node != confirmation.node);
            pending.confirmations.push(confirmation);
        }
    }

    pub(super) fn confirmed_stamp(&self, key: &Key, required: Required, ring: &RingEpoch) -> Option<Stamp> {
        let pending = self.pending.get(key)?;
        let required = Required { after_poll: required.after_poll.max(self.last_outdated_poll), ..required };
        required.is_met(&pending.confirmations, key, ring).then_some(pending.stamp)
    }

    pub(super) fn delays_changes(&self, read: &KeyRead) -> bool {
        // The report of a higher stamp resets `failed_reads`.
        !self.ready.is_empty() || self.pending.get(&read.key).is_some_and(|pending| pending.failed_reads == 0)
    }

    /// Queues a read of a key whose value has expired.
    pub(crate) fn ended(&mut self, key: &Key, now: MonotonicTime) {
        if !self.pending.contains_key(key) {
            self.pending.insert(key.clone(), PendingKey::new(Stamp::ZERO, KeyReadState::Ready, now));
            self.ready.push_back(key.clone());
        }
    }

    /// Starts and returns the next read that is due.
    pub(crate) fn next(&mut self, now: MonotonicTime) -> Option<KeyRead> {
        // The keys whose delay has ended join the ready queue.
        while let Some((at, _)) = self.delayed.first()
            && *at <= now
            && let Some((_, key)) = self.delayed.pop_first()
        {
            if let Some(pending) = self.pending.get_mut(&key) {
                pending.state = KeyReadState::Ready;
                self.ready.push_back(key);
            }
        }

        let key = self.ready.pop_front()?;
        let pending = self.pending.get_mut(&key)?;
        pending.state = KeyReadState::Reading;
        pending.read_at = now;
        self.last_read_number += 1;
        self.reading.insert(self.last_read_number, key.clone());

        // Every second retry reads all replicas, because only that can show that the reported record is gone.
        let of_all = pending.failed_reads > 0 && pending.failed_reads % 2 == 0;
        Some(KeyRead { number: self.last_read_number, of_all, key })
    }

    pub(super) fn is_pending(&self, key: &Key) -> bool {
        self.pending.contains_key(key)
    }

    /// Whether a key is being read at this moment.
    #[must_use]
    pub(crate) fn is_reading(&self, key: &Key) -> bool {
        self.pending.get(key).is_some_and(|pending| pending.state == KeyReadState::Reading)
    }

    /// Returns when [`KeyReadQueue::next`] is next due; `None` if no read is scheduled.
    #[must_use]
    pub(crate) fn next_at(&self) -> Option<MonotonicTime> {
        if self.ready.is_empty() { self.delayed.first().map(|(at, _)| *at) } else { Some(MonotonicTime::default()) }
    }

    /// Returns the number of reads started.
    #[must_use]
    pub(crate) fn begun(&self) -> u64 {
        self.last_read_number
    }

    /// Returns the keys being read, by the read's sequence number.
    #[must_use]
    pub(crate) fn reading(&self) -> &BTreeMap<u64, Key> {
        &self.reading
    }

    /// Handles the result of a read (`None` if it failed). The key is read again until the reported write is found,
    /// is shown to be gone, or is too old to be acknowledged. Only then does the outcome list the feed pages that
    /// waited for the key and, if the write was too old, its reporters as `unproven`.
    pub(crate) fn read(
        &mut self,
        read: &KeyRead,
        found: Option<ObservedVersion>,
        now: MonotonicTime,
    ) -> KeyReadOutcome {
        let KeyRead { number, key, of_all: has_read_all_replicas } = read;
        self.reading.remove(number);

        let delivered = self.delivered_version(key);
        let is_news = found.is_some_and(|found| delivered.is_none_or(|delivered| found > delivered));
        if is_news && let Some(found) = found {
            self.remember_delivered(key, found);
        }

        let mut outcome = KeyReadOutcome { is_news, pages: Vec::new(), unproven: Vec::new() };
        let Some(pending) = self.pending.get_mut(key) else { return outcome };

        let has_found_report = found.is_some_and(|found| found.stamp >= pending.stamp);
        // A read of all replicas shows that a reported record is gone, but only if the report came before the read. A
        // newer report during the read has reset `failed_reads` to 0.
        let has_disproved_report = found.is_some() && *has_read_all_replicas && pending.failed_reads > 0;
        let is_resolved = has_found_report || has_disproved_report;
        // A write that has not reached a quorum by now was not acknowledged, and never will be.
        let is_too_old = found.is_some() && pending.read_at.since(pending.reported_at) >= MAX_WRITE_IN_FLIGHT;
        if !is_resolved && !is_too_old {
            let retry_at = pending.schedule_retry(found, now);
            self.delayed.insert((retry_at, key.clone()));
            return outcome;
        }

        if let Some(pending) = self.pending.remove(key) {
            outcome.pages = pending.pages;
            outcome.unproven = if is_resolved { Vec::new() } else { pending.reporters };
        }
        outcome
    }

    /// Clears the cache of delivered versions, because a new watcher may not have received them.
    pub(crate) fn forget_reported(&mut self) {
        self.delivered_cache = Default::default();
        self.last_outdated_poll = self.last_poll_number;
    }

    /// Marks a key's expiry as undelivered, so that it is reported again.
    pub(super) fn forget_expiry(&mut self, key: &Key) {
        self.delivered_cache
            .iter_mut()
            .filter_map(|generation| generation.get_mut(key))
            .for_each(|seen| seen.ended = false);
    }

    /// Drops the key from the cache of delivered versions if a feed reports a `stamp` whose expiry was already
    /// delivered.
    ///
    /// Such a report means that a replica has erased the expired value. A resuming watcher can then no longer find the
    /// expiry by listing, so the report must not be skipped as a duplicate.
    pub(super) fn forget_if_erased(&mut self, key: &Key, stamp: Stamp) {
        let was_expiry_delivered = self.delivered_version(key) == Some(ObservedVersion { stamp, ended: true });
        if was_expiry_delivered {
            for generation in &mut self.delivered_cache {
                generation.remove(key);
            }
            // The polls sent so far may confirm a version older than the forgotten one, so they no longer count.
            self.last_outdated_poll = self.last_poll_number;
        }
    }

    fn remember_delivered(&mut self, key: &Key, seen: ObservedVersion) {
        if self.delivered_cache[0].len() >= DELIVERED_CACHE_KEYS {
            self.delivered_cache[1] = std::mem::take(&mut self.delivered_cache[0]);
            self.last_outdated_poll = self.last_poll_number;
        }
        self.delivered_cache[0].insert(key.clone(), seen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_reported_during_a_read_of_all_replicas_is_read_again() {
        let (mut keys, key) = (KeyReadQueue::default(), Key::parse("k").expect("a key"));
        let at = |millis| MonotonicTime::default() + Duration::from_millis(millis);
        let stamp = |time| Stamp { time, ..Stamp::ZERO };
        let page = |node| (NodeId::from_bits(node), FeedPosition { process: 1, number: 1 });
        let awaited = AwaitedReports { quorum: 2, supplier: None };
        keys.report((&key, stamp(1)), page(1), awaited, at(0));
        for millis in [1000, 2000] {
            let read = keys.next(at(millis)).expect("a quorum read");
            keys.read(&read, Some(ObservedVersion::default()), at(millis));
        }
        let read = keys.next(at(3000)).filter(|read| read.of_all).expect("a read of all replicas");
        for node in 1..=3 {
            keys.report((&key, stamp(2)), page(node), awaited, at(3001));
        }
        keys.read(&read, Some(ObservedVersion { stamp: stamp(1), ended: false }), at(3002));
        assert_eq!(keys.next(at(3002)).map(|read| read.key), Some(key));
    }
}
