//! The state that repairs and transfers share: the throttle, the progress of the full repair, and readiness for GC.
//!
//! `ring` and `gc` hold it too, because a rebuild pulls partitions and tombstone GC waits for a full repair.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use protocol::id::NodeId;
use tokio::sync::watch;

use super::gc_progress::GcProgress;
use super::throttle::NodeThrottle;
use crate::admission::NodeCapacity;
use crate::metrics::Metrics;
use crate::node::admin::RepairView;
use crate::node::membership::members::Members;
use crate::node::parts::NodeParts;
use crate::node::replica::state::Replica;
use crate::peer::client::PeerPool;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// The state shared by repairs and transfers.
pub(in crate::node) struct Repair {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) peers: PeerPool,
    pub(super) tasks: Tasks,
    pub(super) metrics: Metrics,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    /// The memory budget, which pulls and hints are charged to.
    pub(super) capacity: Arc<NodeCapacity>,
    pub(in crate::node) throttle: Arc<NodeThrottle>,
    pub(in crate::node) gc_progress: GcProgress,
    /// Number of pages copied by rebuilds and moves, used to detect stalls.
    pub(in crate::node) filled_pages: AtomicU64,
    /// How many full repairs operators have requested since the start.
    pub(super) full_repair_requests: watch::Sender<u64>,
    /// The running or last full repair.
    pub(super) full_repair: Mutex<RepairView>,
}

impl Repair {
    pub(in crate::node) fn new(
        parts: &NodeParts,
        members: &Arc<Members>,
        replica: &Arc<Replica>,
        capacity: &Arc<NodeCapacity>,
    ) -> Self {
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            tasks: parts.tasks.clone(),
            metrics: parts.metrics.clone(),
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            capacity: Arc::clone(capacity),
            throttle: Arc::new(NodeThrottle::new(parts)),
            gc_progress: GcProgress::default(),
            filled_pages: AtomicU64::new(0),
            full_repair_requests: watch::Sender::new(0),
            full_repair: Mutex::default(),
        }
    }

    /// Requests a full repair that starts now, and returns its number.
    pub(in crate::node) fn request_full_repair(&self) -> u64 {
        self.full_repair_requests.send_modify(|requests| *requests += 1);
        *self.full_repair_requests.borrow()
    }

    /// Whether this node is still dropping the tombstones of the last GC run. A peer that has finished would copy them.
    pub(super) fn is_dropping_tombstones(&self) -> bool {
        self.replica.ring().is_some_and(|ring| {
            ring.is_stable() && ring.node(self.id).is_some() && self.storage.has_gc_run(ring.floor().in_force)
        })
    }

    pub(in crate::node) fn full_repair_view(&self) -> RepairView {
        self.full_repair.lock().clone()
    }
}
