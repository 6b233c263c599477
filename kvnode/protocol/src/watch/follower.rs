//! Follows the feeds that this node's watchers need, and decides which keys to read and which results are new.
//!
//! The caller polls the feeds, reads the keys and supplies the time. If a write may have been missed, the follower
//! reports that, and watchers get a reset followed by all current values.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::confirmation::{Confirmation, Confirmed, Required, supplier_for};
use super::expiries::{ExpiryQueue, TrackedExpiry};
use super::feed::FeedPage;
use super::keys::{AwaitedReports, KeyRead, KeyReadQueue};
use super::polls::{OpenPolls, Poll};
use super::scopes::{WatchScope, WatchScopes};
use super::sources::FeedSources;
use super::{FeedPosition, ObservedVersion, WatchCursor};
use crate::id::{EpochNumber, NodeId};
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::quorum::Consistency;
use crate::ring::epoch::RingEpoch;
use crate::stamp::Stamp;

/// Polling pauses once this many keys wait to be read. The feeds retain the backlog.
const MAX_PENDING_KEYS: usize = 16 * 1024;
/// No write replaces a value with this stamp, so its key is read when it expires.
#[cfg(test)]
const UNKNOWN_STAMP: Stamp = Stamp { time: u64::MAX, writer: u64::MAX, rmw: u32::MAX };
/// The safety margin subtracted from a cursor's expiry time, for read latency and clock skew.
const CURSOR_EXPIRY_MARGIN: Duration = Duration::from_secs(60);

/// This node's state for following change feeds.
#[derive(Debug, Default)]
pub struct FeedFollower {
    /// The position and health of each node's feed.
    pub sources: FeedSources,
    scopes: WatchScopes,
    polls: OpenPolls,
    keys: KeyReadQueue,
    expiries: ExpiryQueue,
}

/// The choice of feeds and filters.
impl FeedFollower {
    /// Adds a watcher's scope, which no later page skips. Returns true if it is new, so that other polls may be due.
    pub fn add_scope(&mut self, scope: &WatchScope) -> bool {
        let is_new = self.scopes.add(scope, self.sources.ring().map(Arc::as_ref));
        if is_new {
            self.polls.cancel_filtered(|poll, filter| self.scopes.is_hidden_by(scope, poll.node, filter));
        }
        is_new
    }

    pub fn remove_scope(&mut self, scope: &WatchScope) {
        self.scopes.remove(scope, self.sources.ring().map(Arc::as_ref));
    }

    #[must_use]
    pub fn has_prefixes(&self) -> bool {
        self.scopes.has_prefixes()
    }

    /// Returns the individually watched keys that a node holds.
    pub fn keys_on(&self, node: NodeId) -> impl Iterator<Item = &Key> {
        self.scopes.keys_on(node)
    }

    /// Chooses the feeds to follow: those of `all_members` and the whole ring or, if it is `None`, only those of the
    /// nodes that hold watched keys. Returns whether the ring's epoch is new.
    pub fn follow(&mut self, all_members: Option<Vec<NodeId>>, ring: &Arc<RingEpoch>, now: MonotonicTime) -> bool {
        let is_new = self.sources.ring().is_none_or(|known| known.number() != ring.number());
        if is_new {
            self.scopes.reassign(ring);
            // A node may now hold watched keys that the filter of its running poll would skip.
            self.polls.cancel_filtered(|poll, filter| self.scopes.keys_on(poll.node).any(|key| !filter.matches(key)));
        }
        match all_members {
            Some(members) => self.sources.follow(members.into_iter(), ring, now),
            None => self.sources.follow_only(self.scopes.holders().collect(), ring, now),
        }
        self.polls.retain_nodes(|node| self.sources.is_followed(node));
        is_new
    }

    /// Returns the followed nodes without a poll in flight.
    pub fn unpolled(&self) -> impl Iterator<Item = NodeId> {
        self.sources.nodes().filter(|node| !self.polls.is_in_flight(*node))
    }

    /// Returns the next poll of a node; `None` if it is not followed, or while too many keys wait to be read.
    /// `can_filter` allows a filter in the poll, with which the node leaves out unwatched keys.
    pub fn begin_poll(&mut self, node: NodeId, can_filter: bool) -> Option<Poll> {
        let has_too_many_unread_keys = self.keys.len() >= MAX_PENDING_KEYS;
        if !self.sources.is_followed(node) || has_too_many_unread_keys {
            return None;
        }
        let since = self.sources.since(node);

        // A long poll waits for a change. A node that was unreachable, or whose last poll was cancelled, must reply at
        // once instead. That poll has no filter, so that a new watcher cannot cancel it.
        let is_reachable = self.sources.is_heard(node);
        let was_last_poll_cancelled = self.polls.is_lagging(node);
        let may_wait = is_reachable && !was_last_poll_cancelled;
        let filter = if may_wait && can_filter { Some(self.scopes.filter_for(node)) } else { None };

        self.keys.last_poll_number += 1;
        let poll = Poll { node, since, may_wait, filter, number: self.keys.last_poll_number };
        self.polls.begin(&poll);
        Some(poll)
    }

    /// Records that a poll has ended. Returns false if it was cancelled, so that its result must be ignored.
    pub fn end_poll(&mut self, poll: &Poll) -> bool {
        self.polls.end(poll)
    }

    /// Whether each cancelled poll up to this number was repeated.
    #[must_use]
    pub fn has_caught_up(&self, last_poll: u64) -> bool {
        self.polls.has_caught_up(last_poll)
    }

    /// Returns the number of the last started poll.
    #[must_use]
    pub fn last_poll(&self) -> u64 {
        self.keys.last_poll_number
    }

    /// Schedules reads of the watched keys in a polled page, and advances the node's feed position. `confirmed` marks
    /// the entries that were still the node's current versions, which can save those reads.
    pub fn confirmed_page(
        &mut self,
        &Poll { node, since: requested, number, .. }: &Poll,
        (page, confirmed): (&FeedPage, Confirmed),
        own_id: NodeId,
        is_watched: impl Fn(&Key) -> bool,
        now: MonotonicTime,
    ) {
        if self.sources.since(node) != requested {
            // The feed position was rewound during this poll, so the page is stale.
            return;
        }

        let replica_count = self.sources.ring().map_or(1, |ring| ring.replica_count());
        let quorum = Consistency::Quorum.required(replica_count);
        let mut unread_keys = 0;
        for (index, entry) in page.hints.iter().enumerate() {
            // A report that an expired value was erased must not count as delivered in the check below.
            self.keys.forget_if_erased(&entry.key, entry.stamp);
            let is_delivered = self.keys.is_reported(&entry.key, entry.stamp);
            if is_delivered || !is_watched(&entry.key) {
                continue;
            }

            // The key is copied, because it may outlive its page by far.
            let key = entry.key.detached();
            let supplier = self.sources.ring().and_then(|ring| supplier_for(ring, own_id, &key));
            let awaited = AwaitedReports { quorum, supplier: supplier.filter(|node| self.sources.is_heard(*node)) };
            let is_new_in_page = self.keys.report((&key, entry.stamp), (node, page.first), awaited, now);
            if is_new_in_page {
                unread_keys += 1;
            }
            if confirmed.contains(index) {
                let confirmation = Confirmation { node, epoch: confirmed.epoch, poll: number };
                self.keys.confirm(&key, entry.stamp, confirmation);
            }
        }

        self.sources.heard(node, page, unread_keys, now);
    }

    /// Starts and returns the next read that is due.
    pub fn next_read(&mut self, now: MonotonicTime) -> Option<KeyRead> {
        self.keys.next(now)
    }

    /// Returns the stamp with which the supplier's unexpired record is a valid result of a read that just started.
    #[must_use]
    pub fn confirmed_stamp(&self, read: &KeyRead, required: Required) -> Option<Stamp> {
        self.keys.confirmed_stamp(&read.key, required, self.sources.ring()?)
    }

    /// Whether a newer change of its key, or a change of another key, waits for this read of all replicas to end.
    #[must_use]
    pub fn delays_changes(&self, read: &KeyRead) -> bool {
        self.keys.delays_changes(read)
    }

    /// Returns when [`FeedFollower::next_read`] is next due; `None` if no read is scheduled.
    #[must_use]
    pub fn next_at(&self) -> Option<MonotonicTime> {
        self.keys.next_at()
    }

    /// Handles the result of a read (`None` if it failed). Returns whether watchers must be notified.
    pub fn read(&mut self, read: &KeyRead, found: Option<ObservedVersion>, now: MonotonicTime) -> bool {
        if let Some(found) = found {
            self.expiries.on_read(&read.key, found.stamp);
        }
        let outcome = self.keys.read(read, found, now);
        // The feed pages that reported this key no longer wait for it.
        for (node, page) in outcome.pages {
            self.sources.settled(node, page);
        }
        // These nodes reported a record that no read found, so it may exist only there. Their return counts as a gap.
        for node in outcome.unproven {
            self.sources.distrust(node);
        }
        outcome.is_news
    }

    /// Whether a read of the key is scheduled or in flight.
    #[must_use]
    pub fn is_pending(&self, key: &Key) -> bool {
        self.keys.is_pending(key)
    }

    /// Whether a read of the key is in flight. Its result may be older than that of a concurrent read.
    #[must_use]
    pub fn is_reading(&self, key: &Key) -> bool {
        self.keys.is_reading(key)
    }

    /// Returns the number of the last started read and the keys being read, for a joining watcher. These reads may
    /// return older values than the watcher has seen on another node. It therefore ignores them, waits for
    /// [`FeedFollower::has_ended`], and reads the keys itself.
    #[must_use]
    pub fn join(&self) -> (u64, Vec<Key>) {
        (self.keys.begun(), self.keys.reading().values().cloned().collect())
    }

    /// Whether all reads up to this number have ended.
    #[must_use]
    pub fn has_ended(&self, number: u64) -> bool {
        self.keys.reading().first_key_value().is_none_or(|(first, _)| *first > number)
    }

    /// Schedules a read of `key` for when its value expires, at wall time `at` in microseconds.
    #[cfg(test)]
    pub(crate) fn track_expiry(&mut self, key: &Key, at: u64) {
        self.track_value(key, TrackedExpiry { stamp: UNKNOWN_STAMP, at });
    }

    /// Schedules a read of `key` for when its value expires. The stamp lets a later write of the key cancel the read.
    pub fn track_value(&mut self, key: &Key, expiry: TrackedExpiry) {
        // Time goes back when a node stops trusting its clock, so a watcher can get a value whose expiry was reported.
        self.keys.forget_expiry(key);
        self.expiries.track(key, expiry);
    }

    /// Returns the expiry for which a key is being read. Replicas may have erased that value, or even its tombstone.
    #[must_use]
    pub fn passed_expiry(&self, key: &Key) -> Option<TrackedExpiry> {
        self.expiries.passed(key)
    }

    /// Queues reads of the values that expired before `wall_micros`. Returns true if dropped expiries need a new
    /// listing.
    pub fn queue_expired(&mut self, wall_micros: u64, now: MonotonicTime) -> bool {
        while let Some(key) = self.expiries.next_expired(wall_micros) {
            self.keys.ended(&key, now);
        }
        self.expiries.take_missed(wall_micros)
    }

    /// Records that a new watcher missed the reports of these nodes, each optionally since a position. Reports of the
    /// same writes from other nodes then count as new again.
    pub fn missed(&mut self, nodes: &[(NodeId, Option<FeedPosition>)], now: MonotonicTime) {
        if !nodes.is_empty() {
            self.keys.forget_reported();
        }
        nodes.iter().for_each(|(node, since)| self.sources.missed(*node, *since, now));
        self.polls.cancel_filtered(|poll, _| poll.since != self.sources.since(poll.node));
    }

    /// Returns the nodes whose feeds are not being received.
    #[must_use]
    pub fn unheard(&self) -> HashSet<NodeId> {
        self.sources.unheard()
    }

    /// Returns the cursor from which a fully caught-up watcher can resume on any node.
    #[must_use]
    pub fn cursor(&self, wall_micros: u64) -> WatchCursor {
        let epoch = self.sources.ring().map_or(EpochNumber(0), |ring: &Arc<RingEpoch>| ring.number());
        let ended_by = (wall_micros / 1_000_000).saturating_sub(CURSOR_EXPIRY_MARGIN.as_secs());
        WatchCursor { epoch, ended_by, positions: self.sources.positions() }
    }
}
