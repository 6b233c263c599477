//! This node's watch subscriptions, indexed by key prefix, and the changes queued for each.
//!
//! A change is shared by all watchers of one token, and counts once against that token's memory. If it does not fit,
//! only its key is queued. The queued keys count too; past that limit, or past `protocol::watch::viewer`'s, a slow
//! client gets a `reset` followed by all current values.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::key::Key;
use protocol::watch::scopes::WatchScope;
use protocol::watch::viewer::{Viewer, ViewerChange};
use tokio::sync::Notify;

use super::notice::{MAX_WATCHERS, WatchedChange};
use crate::admission::{AdmissionTicket, FairSlots, SlotHandle, TokenAccount};

/// Queued keys are charged to the token in steps of this size. The first step is in every watcher's base allowance.
const KEY_STEP_BYTES: usize = 16 << 10;

/// One watcher's subscription and its queued changes.
pub(super) struct Subscription {
    pub(super) account: Arc<TokenAccount>,
    pub(super) viewer: Mutex<Viewer<Arc<WatchedChange>>>,
    prefix: Bytes,
    /// The first key that is not watched; empty for no such bound.
    pub(super) end: Bytes,
    pub(super) scope: WatchScope,
    /// Set under the follower's lock once the feeds are current. Earlier reports may be older than the watch.
    pub(super) has_joined: AtomicBool,
    /// The memory reservation for the viewer's keys.
    key_reservation: Mutex<AdmissionTicket>,
    /// The follower's last poll when this watcher joined or last read for itself. Accessed under the follower's lock.
    pub(super) caught_up_at_poll: AtomicU64,
    pub(super) woken: Notify,
    /// Set to end the stream, so that the client reconnects to another node.
    pub(super) is_closed: AtomicBool,
    /// The client connected while this node was draining, so it presumably knows no other node.
    pub(super) joined_during_drain: bool,
}

impl Subscription {
    pub(super) fn follows_all_feeds(&self) -> bool {
        matches!(self.scope, WatchScope::Prefix(_))
    }

    pub(super) fn watches(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(&self.prefix) && (self.end.is_empty() || key.as_bytes() < &self.end[..])
    }

    /// Modifies the viewer, which holds the watcher's queue, and reserves memory for the queued keys. If the token has
    /// too little left, the queue is dropped and the client gets a reset.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Viewer<Arc<WatchedChange>>) -> T) -> T {
        let mut viewer = self.viewer.lock();
        let result = change(&mut viewer);

        // The size is rounded down to whole steps, because every watcher's base allowance includes the first step.
        let charged_bytes = viewer.key_bytes() / KEY_STEP_BYTES * KEY_STEP_BYTES;
        let mut reservation = self.key_reservation.lock();
        if !reservation.try_hold(charged_bytes) {
            viewer.overflow();
            reservation.hold(0);
        }
        result
    }
}

/// The subscriptions of all watchers on this node.
pub(super) struct Subscriptions {
    by_prefix: RwLock<BTreeMap<Bytes, Vec<Arc<Subscription>>>>,
    seats: Mutex<FairSlots<Arc<Subscription>>>,
    watcher_added: Notify,
}

impl Default for Subscriptions {
    fn default() -> Self {
        Self {
            by_prefix: RwLock::default(),
            seats: Mutex::new(FairSlots::new(MAX_WATCHERS)),
            watcher_added: Notify::new(),
        }
    }
}

impl Subscriptions {
    pub(super) fn count(&self) -> usize {
        self.seats.lock().count()
    }

    /// Waits until there is at least one watcher.
    pub(super) async fn wait_for_watcher(&self) {
        while self.count() == 0 {
            self.watcher_added.notified().await;
        }
    }

    /// Adds a watcher of the keys below `end` that have the viewer's prefix, and gives it one of the node's limited
    /// seats. Returns `None` if its token has used its share. A full node evicts a watcher of the token with the most
    /// seats.
    pub(super) fn subscribe(
        &self,
        viewer: Viewer<Arc<WatchedChange>>,
        scope: WatchScope,
        end: Bytes,
        account: Arc<TokenAccount>,
        joined_during_drain: bool,
    ) -> Option<(Arc<Subscription>, SlotHandle)> {
        let prefix = viewer.prefix().clone();
        let viewer = Mutex::new(viewer);
        let key_reservation = Mutex::new(AdmissionTicket::for_watch(Arc::clone(&account)));
        let subscription = Arc::new(Subscription {
            account,
            viewer,
            prefix: prefix.clone(),
            end,
            scope,
            has_joined: AtomicBool::new(false),
            key_reservation,
            caught_up_at_poll: AtomicU64::new(0),
            woken: Notify::new(),
            is_closed: AtomicBool::new(false),
            joined_during_drain,
        });

        let mut seats = self.seats.lock();
        let (seat, evicted) = seats.take(subscription.account.id(), Arc::clone(&subscription))?;
        let update_count = |account: &TokenAccount| account.set_watchers(seats.held_by(account.id()));
        if let Some(evicted) = &evicted {
            update_count(&evicted.account);
        }
        update_count(&subscription.account);
        drop(seats);

        if let Some(evicted) = evicted {
            evicted.is_closed.store(true, Ordering::Relaxed);
            evicted.woken.notify_one();
            // The task of an evicted client that is not reading can take a minute to end, so stop queueing for it now.
            self.remove_from_index(&evicted);
        }

        self.by_prefix.write().entry(prefix).or_default().push(Arc::clone(&subscription));
        self.watcher_added.notify_one();
        Some((subscription, seat))
    }

    pub(super) fn unsubscribe(&self, subscription: &Arc<Subscription>, seat: SlotHandle) {
        self.remove_from_index(subscription);
        let mut seats = self.seats.lock();
        seats.leave(seat);
        subscription.account.set_watchers(seats.held_by(subscription.account.id()));
    }

    fn remove_from_index(&self, subscription: &Arc<Subscription>) {
        let prefix = &subscription.prefix;
        let mut by_prefix = self.by_prefix.write();
        if let Some(subscriptions) = by_prefix.get_mut(prefix) {
            subscriptions.retain(|other| !Arc::ptr_eq(other, subscription));
            if subscriptions.is_empty() {
                by_prefix.remove(prefix);
            }
        }
    }

    pub(super) fn is_watched(&self, key: &Key) -> bool {
        prefixes_of(&self.by_prefix.read(), key.as_bytes())
            .flatten()
            .any(|subscription| subscription.watches(key) && subscription.has_joined.load(Ordering::Relaxed))
    }

    /// Wakes the watchers of these keys, so that they check their feeds.
    pub(super) fn wake<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let by_prefix = self.by_prefix.read();
        let watching = keys.filter_map(|key| by_prefix.get(key.as_bytes())).flatten();
        watching.for_each(|subscription| subscription.woken.notify_one());
    }

    pub(super) fn wake_all(&self) {
        self.for_each(|_| true, |_| {});
    }

    /// Returns the last poll that may report an older version of `key` than one of its watchers got elsewhere.
    pub(super) fn caught_up_at_poll(&self, key: &Key) -> u64 {
        let by_prefix = self.by_prefix.read();
        let watching =
            prefixes_of(&by_prefix, key.as_bytes()).flatten().filter(|subscription| subscription.watches(key));
        watching.map(|subscription| subscription.caught_up_at_poll.load(Ordering::Relaxed)).max().unwrap_or(0)
    }

    /// Queues a change for all watchers of its key. `read` is the number of the follower's read that found it.
    pub(super) fn offer(&self, change: &WatchedChange, read: u64) {
        // The watchers of a token share one copy of the change. It is `None` if the token has no memory for it.
        let mut copy_by_account: BTreeMap<u64, Option<Arc<WatchedChange>>> = BTreeMap::new();
        let by_prefix = self.by_prefix.read();
        let watching = prefixes_of(&by_prefix, change.key.as_bytes()).flatten();
        for subscription in watching.filter(|subscription| subscription.watches(&change.key)) {
            let copy = copy_by_account.entry(subscription.account.id()).or_insert_with(|| {
                let mut ticket = AdmissionTicket::for_watch(Arc::clone(&subscription.account));
                ticket.try_hold(change.footprint()).then(|| change.charged_to(&Arc::new(ticket)))
            });
            subscription.update(|viewer| match copy {
                Some(copy) => viewer.offer(ViewerChange { read, ..to_viewer_change(copy) }),
                None => viewer.offer_key(change.key.clone(), change.seen, read),
            });
            subscription.woken.notify_one();
        }
    }

    pub(super) fn reset(&self, is_selected: impl Fn(&Subscription) -> bool) {
        self.for_each(is_selected, |subscription| subscription.update(Viewer::overrun));
    }

    /// Resets all watchers, but lets running listings finish, because the reason may recur sooner than a listing ends.
    pub(super) fn reset_after_listing(&self) {
        self.for_each(|_| true, |subscription| subscription.update(Viewer::overflow));
    }

    /// Ends the selected watches.
    pub(super) fn close(&self, is_selected: impl Fn(&Subscription) -> bool) {
        self.for_each(is_selected, |subscription| subscription.is_closed.store(true, Ordering::Relaxed));
    }

    fn for_each(&self, is_selected: impl Fn(&Subscription) -> bool, act: impl Fn(&Subscription)) {
        for subscription in self.by_prefix.read().values().flatten().filter(|it| is_selected(it)) {
            act(subscription);
            subscription.woken.notify_one();
        }
    }
}

/// Returns the entries whose keys are prefixes of `key`, longest first. It takes a few seeks, whatever the map's size.
fn prefixes_of<'a, T>(map: &'a BTreeMap<Bytes, T>, key: &'a [u8]) -> impl Iterator<Item = &'a T> {
    let mut longest_possible = Some(key);
    std::iter::from_fn(move || {
        loop {
            let longest = longest_possible?;
            // No prefix sorts after the key, so the best candidate is the last entry up to the longest possible prefix.
            let (candidate, entry) = map.range::<[u8], _>((Bound::Unbounded, Bound::Included(longest))).next_back()?;
            let common_length = candidate.iter().zip(longest).take_while(|(a, b)| a == b).count();
            let is_prefix = common_length == candidate.len();
            if is_prefix {
                // The search continues with shorter prefixes, and ends after the empty one.
                longest_possible = common_length.checked_sub(1).map(|shorter| &key[..shorter]);
                return Some(entry);
            }
            // A longer prefix of the key would sort after the candidate, and the seek would have found it.
            longest_possible = Some(&key[..common_length]);
        }
    })
}

/// Wraps a change that was read for a single watcher.
pub(super) fn to_viewer_change(change: &Arc<WatchedChange>) -> ViewerChange<Arc<WatchedChange>> {
    let bytes = change.value.as_ref().map_or(0, |value| value.bytes.len());
    ViewerChange { key: change.key.clone(), seen: change.seen, read: 0, bytes, what: Arc::clone(change) }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_prefix_of_a_key_is_found(prefixes in vec(vec(0u8..3, 0..4), 0..20), key in vec(0u8..3, 1..5)) {
            let map: BTreeMap<Bytes, Vec<u8>> = prefixes.into_iter().map(|it| (it.clone().into(), it)).collect();
            prop_assert!(prefixes_of(&map, &key).eq(map.values().rev().filter(|prefix| key.starts_with(prefix))));
        }
    }
}
