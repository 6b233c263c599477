//! Chooses the feeds that a new watch follows, and waits until they are received.
//!
//! A watch of one key follows only that key's replicas, and its cursor is a version. A watch of a prefix
//! follows all nodes, and its cursor has a position in each feed.

use std::pin::pin;
use std::time::Instant;

use protocol::key::Key;
use protocol::watch::follower::FeedFollower;
use protocol::watch::scopes::WatchScope;
use protocol::watch::single_key;

use super::follow::{FIRST_POLL_WAIT, STRAGGLER_WAIT};
use super::notice::WatchQuery;
use super::state::WatchHub;
use crate::runtime::clock;

pub(super) fn choose(query: &WatchQuery) -> WatchScope {
    let is_single_key = query.end.strip_suffix(&[0]) == Some(&query.prefix[..]);
    if is_single_key && let Ok(key) = Key::parse(query.prefix.clone()) {
        return WatchScope::Key(key);
    }
    WatchScope::Prefix(query.prefix.clone())
}

/// Waits until the feeds report every future write in a scope that was just added. Returns false at the deadline.
pub(super) async fn wait_for_feeds(hub: &WatchHub, scope: &WatchScope, deadline: Instant) -> bool {
    if let WatchScope::Key(key) = scope {
        let is_covered = wait_until(hub, deadline, |follower| single_key::is_covered(&follower.sources, key)).await;
        // The key must be read again whenever another of its feeds starts, so the remaining feeds get a moment to start
        // first. A timeout here only costs that extra read.
        let straggler_deadline = clock::monotonic_now() + STRAGGLER_WAIT;
        wait_until(hub, straggler_deadline, |follower| !single_key::awaits_first_poll(&follower.sources, key)).await;
        return is_covered;
    }

    // A lagging feed would report writes from before the watch began, so the feeds get a moment to catch up. After a
    // timeout the watch starts anyway, as soon as the hub is open, which means that no future write can be missed.
    let last_poll = hub.follower.lock().last_poll();
    wait_until(hub, clock::monotonic_now() + FIRST_POLL_WAIT, |follower| follower.has_caught_up(last_poll)).await;
    let mut is_open = hub.is_open.subscribe();
    clock::until(deadline, is_open.wait_for(|open| *open)).await.is_some_and(|opened| opened.is_ok())
}

/// Waits until `is_ready` holds. Returns false at the deadline.
async fn wait_until(hub: &WatchHub, deadline: Instant, is_ready: impl Fn(&FeedFollower) -> bool) -> bool {
    loop {
        let mut changed = pin!(hub.feeds_changed.notified());
        // Registering before the check ensures that a change right after it ends the wait.
        changed.as_mut().enable();
        if is_ready(&hub.follower.lock()) {
            return true;
        }
        if clock::until(deadline, changed).await.is_none() {
            return false;
        }
    }
}
