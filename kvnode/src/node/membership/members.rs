//! This node's identity, its connections, and what it currently believes about the liveness of its peers.
//!
//! The sets of dead and draining peers are snapshots of gossip, refreshed by `ring::adoption`, so that the request path
//! reads them without a lock.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use protocol::id::{NodeId, NodeName, ZoneName};

use super::gossip::GossipHandle;
use crate::peer::client::PeerPool;
use crate::peer::handshake::LocalIdentity;

/// The reason that gossip does not report a peer as alive.
#[derive(Clone, Copy)]
pub(in crate::node) enum Absence {
    /// The peer is reported as dead or left.
    Dead,
    /// The peer is in the ring, but gossip has no record of it, and so will never declare it dead.
    Unseen,
}

/// This node's identity, peer connections and view of peer liveness.
pub(in crate::node) struct Members {
    pub(in crate::node) id: NodeId,
    pub(in crate::node) name: NodeName,
    pub(in crate::node) zone: ZoneName,
    pub(super) peers: PeerPool,
    pub(in crate::node) local: Arc<LocalIdentity>,
    pub(in crate::node) gossip: GossipHandle,
    absent_peers: ArcSwap<HashMap<NodeId, Absence>>,
    /// Draining peers still receive writes; other work goes elsewhere if it can.
    draining_peers: ArcSwap<HashSet<NodeId>>,
    /// The nodes of the ring, grouped by the vote on the time that they share.
    pub(in crate::node) clock_voters: ArcSwap<Vec<Vec<NodeId>>>,
    /// The peers that this node observes closely; see `neighbours`.
    pub(in crate::node) neighbours: ArcSwap<Vec<NodeId>>,
    /// Whether this node is draining.
    draining: AtomicBool,
}

impl Members {
    pub(in crate::node) fn new(
        id: NodeId,
        name: NodeName,
        zone: ZoneName,
        peers: PeerPool,
        local: Arc<LocalIdentity>,
        gossip: GossipHandle,
    ) -> Self {
        Self {
            id,
            name,
            zone,
            peers,
            local,
            gossip,
            absent_peers: ArcSwap::default(),
            draining_peers: ArcSwap::default(),
            clock_voters: ArcSwap::default(),
            neighbours: ArcSwap::default(),
            draining: AtomicBool::new(false),
        }
    }

    /// Whether a node is worth sending to: gossip does not report it as dead or left, and knows it unless it is
    /// connected.
    pub(in crate::node) fn is_usable(&self, node: NodeId) -> bool {
        match self.absent_peers.load().get(&node) {
            None => true,
            Some(Absence::Dead) => false,
            Some(Absence::Unseen) => self.peers.is_connected(node),
        }
    }

    pub(in crate::node) fn is_peer_draining(&self, node: NodeId) -> bool {
        self.draining_peers.load().contains(&node)
    }

    /// Replaces both sets, and reconnects at once to peers that are no longer absent.
    pub(in crate::node) fn set_liveness(&self, absent: HashMap<NodeId, Absence>, draining: HashSet<NodeId>) {
        self.draining_peers.store(Arc::new(draining));
        let absent = Arc::new(absent);
        let before = self.absent_peers.swap(Arc::clone(&absent));
        for node in before.keys().filter(|node| !absent.contains_key(*node)) {
            self.peers.nudge(*node);
        }
    }

    pub(in crate::node) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    pub(in crate::node) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::Relaxed);
    }
}
