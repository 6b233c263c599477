//! Asks the nodes which keys changed since a client's cursor.
//!
//! `protocol::watch::resume` decides what to ask and whether the replies cover the whole gap. Once they do, a slow
//! node is left to the follower, which reads its feed from the cursor's position.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::key::Key;
use protocol::watch::WatchCursor;
use protocol::watch::resume::CursorResume;

use super::follow;
use super::state::WatchHub;
use super::subscriptions::Subscription;
use crate::runtime::clock;

/// Returns the keys that may have changed; `None` if the client needs a `reset`. The watcher must already be
/// subscribed.
pub(super) async fn keys_changed_since(
    hub: &Arc<WatchHub>,
    cursor: &WatchCursor,
    subscription: &Subscription,
) -> Option<BTreeSet<Key>> {
    let mut resume = CursorResume::new(cursor, &hub.follower.lock().sources)?;
    let poll_feed = |(node, since)| async move { (node, follow::poll_feed(hub, node, since, Duration::ZERO).await) };
    let mut pages: FuturesUnordered<_> = resume.asks().into_iter().map(poll_feed).collect();

    loop {
        // Once the replies cover every write since the cursor, the remaining nodes get only a short wait.
        let next = if resume.is_covered() {
            clock::until(clock::monotonic_now() + follow::STRAGGLER_WAIT, pages.next()).await.flatten()
        } else {
            pages.next().await
        };
        let Some((node, page)) = next else { break };
        // A failed poll is not retried. `finish` decides whether the other nodes make up for it.
        let Some(page) = page else { continue };
        if let Some(next_page_start) = resume.page(node, &page, |key| subscription.watches(key)) {
            pages.push(poll_feed((node, next_page_start)));
        }
    }

    // The follower rewinds the feeds that were not read to their end, and polls them for this watcher.
    let missed = resume.finish()?;
    let mut follower = hub.follower.lock();
    follower.missed(&missed.nodes, hub.now());
    // The hub's shared cursor is rewound too, because it may be past feed entries that this watcher has not received.
    hub.publish_cursor(&follower);
    if !missed.nodes.is_empty() {
        hub.polls_due.notify_one();
    }
    Some(missed.keys)
}
