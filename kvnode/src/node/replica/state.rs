//! The state of this replica: the adopted epoch, the partitions it may not serve yet, and its hybrid logical clock.
//!
//! The epoch changes only through [`Replica::install`] and [`Replica::displace`]. The checks that requests pass are in
//! `fence`.

use std::collections::BTreeSet;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::membership::clock_vote;
use protocol::membership::member::MemberFacts;
use protocol::quorum::Consistency;
use protocol::ring::epoch::{RingEpoch, RingNode};
use protocol::ring::rebuild::RebuildProgress;
use protocol::stamp::{HybridClock, Stamp};
use protocol::watch::feed::FeedTail;
use tokio::sync::watch;

use super::feed::FeedRecorder;
use super::scans::ScanRunner;
use crate::node::membership::members::Members;
use crate::node::parts::NodeParts;
use crate::peer::claim::NodeIdConflict;
use crate::peer::client::PeerPool;
use crate::runtime::clock;
use crate::storage::Storage;

/// This replica's state, including its adopted epoch and its hybrid logical clock.
pub(in crate::node) struct Replica {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) peers: PeerPool,
    pub(super) members: Arc<Members>,
    pub(super) epoch: ArcSwapOption<RingEpoch>,
    /// Held for reading while an admitted request is handed to the store, and for writing while the epoch is replaced.
    /// So every request of the old epoch is in the store's queue before any request of the new one.
    fence: RwLock<()>,
    /// Serializes adoptions, so that an older epoch never replaces a newer one. Holding it keeps the epoch unchanged
    /// across an await.
    pub(in crate::node) adopting: tokio::sync::Mutex<()>,
    /// The partitions copied so far during a rebuild or a rebalance.
    pub(in crate::node) rebuilt: ArcSwapOption<RebuildProgress>,
    /// Partitions that moved back before cleanup had deleted them. They are not served until they are empty.
    pub(in crate::node) stale: ArcSwap<BTreeSet<PartitionId>>,
    pub(in crate::node) feed: FeedRecorder,
    pub(in crate::node) scans: ScanRunner,
    pub(super) full_peers: RwLock<BTreeSet<NodeId>>,
    hybrid: Mutex<HybridClock>,
    /// Set when another process turns out to own this node's id.
    pub(super) displaced: watch::Sender<Option<NodeIdConflict>>,
}

impl Replica {
    /// Creates a replica without an epoch. `saved_feed` is the tail of the previous process's change feed.
    pub(in crate::node) fn new(parts: &NodeParts, members: &Arc<Members>, saved_feed: Option<FeedTail>) -> Self {
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            members: Arc::clone(members),
            epoch: ArcSwapOption::empty(),
            fence: RwLock::default(),
            adopting: tokio::sync::Mutex::new(()),
            rebuilt: ArcSwapOption::empty(),
            stale: ArcSwap::default(),
            feed: FeedRecorder::new(parts.writer, saved_feed),
            scans: ScanRunner::new(parts, members),
            full_peers: RwLock::default(),
            hybrid: Mutex::new(HybridClock::new(parts.writer)),
            displaced: watch::Sender::new(None),
        }
    }

    /// Returns the adopted epoch, if there is one.
    pub(in crate::node) fn ring(&self) -> Option<Arc<RingEpoch>> {
        self.epoch.load_full()
    }

    /// Returns the number of the adopted epoch, or 0.
    pub(in crate::node) fn epoch_number(&self) -> EpochNumber {
        self.epoch.load().as_ref().map_or(EpochNumber(0), |ring| ring.number())
    }

    /// Whether the ring includes this node's id.
    pub(in crate::node) fn is_in_ring(&self) -> bool {
        self.epoch.load().as_ref().is_some_and(|ring| ring.node(self.id).is_some())
    }

    /// Keeps the epoch from being replaced until the guard is dropped. The lock is recursive, because a reply that is
    /// given at once may lead to the next request.
    pub(in crate::node) fn pin_epoch(&self) -> RwLockReadGuard<'_, ()> {
        self.fence.read_recursive()
    }

    /// Whether any thread has pinned the epoch or is replacing it. For assertions only.
    pub(super) fn is_epoch_pinned(&self) -> bool {
        self.fence.is_locked()
    }

    /// Starts serving under an epoch that is already durable.
    pub(in crate::node) fn install(&self, ring: RingEpoch) {
        self.members.clock_voters.store(Arc::new(clock_vote::voters(ring.nodes())));
        {
            // No request is admitted under this lock, so each sees the change feed and the ring at the same epoch.
            let _nothing_admitted = self.fence.write();
            self.feed.adopt(ring.number());
            self.epoch.store(Some(Arc::new(ring)));
        }
        // A node whose id belongs to another process must have no epoch. `displace` may run concurrently, and sets its
        // flag before it clears the epoch, so checking last leaves no epoch behind.
        if self.is_displaced() {
            self.epoch.store(None);
        }
    }

    /// Stops serving permanently. Clients that are still connected get "not applied".
    pub(super) fn displace(&self, contest: NodeIdConflict) {
        // The flag comes first, so that a concurrent `install` cannot leave an epoch behind.
        self.displaced.send_replace(Some(contest));
        self.epoch.store(None);
    }

    pub(in crate::node) fn is_displaced(&self) -> bool {
        self.displaced.borrow().is_some()
    }

    /// Publishes this node's epoch and draining flag through gossip.
    pub(in crate::node) fn advertise(&self) {
        let ring = self.epoch.load();
        self.members.gossip.set_local(MemberFacts {
            cluster: ring.as_ref().map(|ring| ring.cluster()),
            epoch: self.epoch_number(),
            epoch_hash: ring.as_ref().map(|ring| ring.hash().0).unwrap_or_default(),
            draining: self.members.is_draining(),
        });
    }

    /// Whether a quorum of every partition is connected. True without a ring, as there is no peer to wait for.
    pub(in crate::node) fn has_connected_quorums(&self) -> bool {
        self.has_quorums_among(|node| node == self.id || self.peers.is_connected(node))
    }

    /// Whether the nodes that `is_included` accepts are a quorum of every partition. True without a ring.
    pub(in crate::node) fn has_quorums_among(&self, is_included: impl Fn(NodeId) -> bool) -> bool {
        let Some(ring) = self.ring() else { return true };
        let reached = |node: &RingNode| is_included(node.id);
        let required = Consistency::Quorum.required(ring.replica_count());
        (0..ring.partitioner().count()).all(|partition| ring.copies_among(PartitionId(partition), reached) >= required)
    }

    /// Issues a new stamp above `floor`.
    pub(in crate::node) fn issue_stamp(&self, floor: Stamp) -> Stamp {
        self.hybrid.lock().issue(clock::wall_micros(), floor)
    }

    /// Advances the hybrid clock past a stamp, unless the stamp is too far in the future.
    pub(in crate::node) fn observe(&self, stamp: Stamp) {
        self.hybrid.lock().observe(clock::wall_micros(), stamp);
    }

    /// Writes a document to the store and returns once it is durable.
    pub(in crate::node) async fn persist_document(&self, name: &str, bytes: Bytes) -> Result<(), String> {
        let (done, stored) = tokio::sync::oneshot::channel();
        self.storage.put_document(name, bytes, move |result| drop(done.send(result)));
        stored.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }
}
