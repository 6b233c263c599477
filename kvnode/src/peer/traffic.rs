//! Counts the messages and bytes that this node receives from peers in its own zone and in other zones.
//!
//! The receiver counts, because it always knows the sender; the sum over all nodes is the cluster's traffic. Handshakes
//! and the overhead of TLS, TCP, UDP and IP are not included.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use protocol::id::NodeId;

/// The traffic of one transport.
#[derive(Debug, Default)]
pub(crate) struct ZoneTraffic {
    pub(crate) same_zone: TrafficCount,
    pub(crate) other_zones: TrafficCount,
}

#[derive(Debug, Default)]
pub(crate) struct TrafficCount {
    pub(crate) messages: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

impl ZoneTraffic {
    pub(crate) fn record(&self, is_same_zone: bool, messages: usize, bytes: usize) {
        let count = if is_same_zone { &self.same_zone } else { &self.other_zones };
        count.messages.fetch_add(messages as u64, Ordering::Relaxed);
        count.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

/// The traffic of all peer connections. A peer counts as being in another zone until gossip reports its zone.
#[derive(Debug, Default)]
pub(crate) struct ConnectionTraffic {
    same_zone_peers: ArcSwap<BTreeSet<NodeId>>,
    pub(crate) received: ZoneTraffic,
}

impl ConnectionTraffic {
    pub(crate) fn set_same_zone_peers(&self, peers: BTreeSet<NodeId>) {
        self.same_zone_peers.store(Arc::new(peers));
    }

    pub(super) fn record(&self, from: NodeId, frames: usize, bytes: usize) {
        self.received.record(self.same_zone_peers.load().contains(&from), frames, bytes);
    }
}
