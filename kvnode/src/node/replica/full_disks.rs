//! Which nodes are known to refuse values for lack of disk space.
//!
//! Refusals and health reports add a peer, and only a report removes it. The knowledge may be a moment old, so it only
//! avoids hopeless writes: each store enforces its own floors.

use protocol::id::NodeId;

use super::state::Replica;

impl Replica {
    pub(in crate::node) fn is_disk_full(&self, node: NodeId) -> bool {
        if node == self.id { self.storage.disk_full() } else { self.full_peers.read().contains(&node) }
    }

    pub(in crate::node) fn set_disk_full(&self, node: NodeId, is_full: bool) {
        if is_full && node != self.id {
            self.full_peers.write().insert(node);
        } else {
            self.full_peers.write().remove(&node);
        }
    }

    pub(in crate::node) fn full_peers(&self) -> Vec<NodeId> {
        self.full_peers.read().iter().copied().collect()
    }
}
