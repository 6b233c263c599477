//! The state of garbage collection: what is due or requested, and handles to the groups that GC drives.
//!
//! The progress of GC is in `repair::gc_progress`, because repairs depend on it too.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::key::Key;

use super::policy::GcSchedule;
use super::steady_clock::SteadyClock;
use crate::node::membership::clocks;
use crate::node::membership::members::Members;
use crate::node::operation::FailedOperation;
use crate::node::parts::NodeParts;
use crate::node::repair::state::Repair;
use crate::node::replica::state::Replica;
use crate::node::ring::state::RingState;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// Runs a Paxos round on a key. It is passed in, because background work does not import the client path.
pub(in crate::node) type SettleVotes =
    Box<dyn Fn(Key) -> BoxFuture<'static, Result<(), FailedOperation>> + Send + Sync>;

/// This node's shared state for garbage collection.
pub(in crate::node) struct Gc {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) tasks: Tasks,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) repair: Arc<Repair>,
    pub(super) ring_state: Arc<RingState>,
    pub(super) started_at: Instant,
    /// The highest GC horizon that an operator requested, in wall microseconds; 0 if there was no request.
    pub(super) requested: AtomicU64,
    pub(super) settle_votes: SettleVotes,
    pub(super) schedule: Mutex<GcSchedule>,
    steady_clock: Mutex<SteadyClock>,
    /// The size of the rows that sweeps have removed.
    pub(super) freed_bytes: AtomicU64,
}

impl Gc {
    pub(in crate::node) fn new(
        parts: &NodeParts,
        members: &Arc<Members>,
        replica: &Arc<Replica>,
        repair: &Arc<Repair>,
        ring_state: &Arc<RingState>,
        settle_votes: SettleVotes,
    ) -> Self {
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            tasks: parts.tasks.clone(),
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            repair: Arc::clone(repair),
            ring_state: Arc::clone(ring_state),
            started_at: clock::monotonic_now(),
            requested: AtomicU64::new(0),
            settle_votes,
            schedule: Mutex::default(),
            steady_clock: Mutex::default(),
            freed_bytes: AtomicU64::new(0),
        }
    }

    /// Returns the time by which values may be erased; `None` without a ring, or without the clocks of a majority.
    pub(super) fn steady_micros(&self) -> Option<u64> {
        self.replica.ring()?;
        let wall_micros = clocks::expiry_micros(&self.members)?;
        Some(self.steady_clock.lock().advance(clock::monotonic_now(), wall_micros))
    }

    /// Gives the steady clock a reading. Only one from before a step of the clocks protects values from that step.
    pub(super) fn record_time(&self) {
        let _unneeded = self.steady_micros();
    }

    /// Requests GC of all tombstones written so far, and returns the horizon in wall microseconds.
    pub(in crate::node) fn request(&self) -> u64 {
        // The corrected time, because a horizon in the future would block all later ones.
        let up_to = clocks::now_micros(&self.members);
        self.requested.fetch_max(up_to, Ordering::Relaxed);
        up_to
    }
}
