//! The state that all watches of this node share: the subscriptions and the follower of the change feeds.
//!
//! The feeds are followed once for the whole node, however many clients watch.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::membership::MonotonicTime;
use protocol::watch::WatchCursor;
use protocol::watch::follower::FeedFollower;
use tokio::sync::Notify;

use super::subscriptions::Subscriptions;
use crate::node::coordinator::state::Coordinator;
use crate::node::membership::clocks;
use crate::node::membership::members::Members;
use crate::node::parts::NodeParts;
use crate::node::replica::state::Replica;
use crate::peer::client::PeerPool;
use crate::runtime::clock;

/// The state shared by all watches of this node.
pub(in crate::node) struct WatchHub {
    pub(super) id: NodeId,
    pub(super) peers: PeerPool,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) coordinator: Arc<Coordinator>,
    /// The origin of the follower's monotonic time.
    pub(super) started_at: Instant,
    pub(super) subscriptions: Subscriptions,
    pub(super) follower: Mutex<FeedFollower>,
    /// The number of the follower's last read that a joining watcher has to wait for.
    pub(super) awaited_read: AtomicU64,
    /// Wakes the follower after a watcher has added a scope or cancelled polls.
    pub(super) polls_due: Notify,
    /// Wakes joining watchers when a feed may have started, failed or caught up.
    pub(super) feeds_changed: Notify,
    /// Whether enough feeds are followed to see every write, as watchers of prefixes need.
    pub(super) is_open: tokio::sync::watch::Sender<bool>,
    /// Where a watcher of a prefix that has received every change so far can resume.
    pub(super) cursor: ArcSwap<WatchCursor>,
    /// The cursor of a watcher that waits for the hub to open. Feeds that reply late start from its positions.
    pub(super) waiting_cursor: Mutex<Option<WatchCursor>>,
}

impl WatchHub {
    pub(in crate::node) fn new(
        parts: &NodeParts,
        members: &Arc<Members>,
        replica: &Arc<Replica>,
        coordinator: &Arc<Coordinator>,
    ) -> Self {
        Self {
            id: parts.id,
            peers: parts.peers.clone(),
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            coordinator: Arc::clone(coordinator),
            started_at: clock::monotonic_now(),
            subscriptions: Subscriptions::default(),
            follower: Mutex::default(),
            awaited_read: AtomicU64::new(0),
            polls_due: Notify::new(),
            feeds_changed: Notify::new(),
            is_open: tokio::sync::watch::Sender::new(false),
            cursor: ArcSwap::from_pointee(WatchCursor::NOWHERE),
            waiting_cursor: Mutex::default(),
        }
    }

    /// The number of open watches.
    pub(in crate::node) fn watchers(&self) -> usize {
        self.subscriptions.count()
    }

    /// Stores the follower's cursor. Borrowing the locked follower keeps an outdated cursor from replacing a newer one.
    pub(super) fn publish_cursor(&self, follower: &FeedFollower) {
        self.cursor.store(Arc::new(follower.cursor(clocks::now_micros(&self.members))));
    }

    pub(super) fn now(&self) -> MonotonicTime {
        MonotonicTime::from_start(clock::monotonic_now().saturating_duration_since(self.started_at))
    }
}
