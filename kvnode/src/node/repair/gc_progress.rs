//! Records how far this node is with the preconditions of tombstone GC, and up to where GC has run.
//!
//! The full repair, partition cleanup and `gc` report here. It lives in `repair` so that neither the first two nor
//! `status` depend on `gc`. Nothing is persisted: after a restart the work is done again.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use protocol::id::EpochNumber;
use protocol::register::gc_horizon::GcHorizon;

/// The interval of the routine GC run, and the minimum age of the tombstones that it drops.
pub(in crate::node) const GC_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// This node's progress toward the next tombstone GC.
#[derive(Default)]
pub(in crate::node) struct GcProgress {
    /// The last epoch under which cleanup had removed all partitions that this node does not own.
    clean: AtomicU64,
    /// The last epoch under which a full repair compared all partitions with all replicas.
    compared: AtomicU64,
    /// The last epoch under which, after that, unfinished conditional writes were settled and expired values erased.
    prepared: AtomicU64,
    /// The GC horizon up to which local tombstones were dropped.
    dropped: AtomicU64,
    /// Whether there is so much garbage that GC no longer yields to clients.
    pub(in crate::node) is_hurried: AtomicBool,
    /// Whether GC is falling behind, which is a health condition.
    pub(in crate::node) is_behind: AtomicBool,
}

impl GcProgress {
    /// Returns the GC horizon up to which local tombstones were dropped.
    pub(in crate::node) fn dropped_up_to(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    pub(in crate::node) fn set_dropped(&self, up_to: u64) {
        self.dropped.store(up_to, Ordering::Relaxed);
    }

    /// Records that partition cleanup has finished under `epoch`.
    pub(in crate::node) fn set_clean(&self, epoch: EpochNumber) {
        self.clean.store(epoch.0, Ordering::Relaxed);
    }

    /// Records that a full repair has completed under `epoch`.
    pub(super) fn set_compared(&self, epoch: EpochNumber) {
        self.compared.store(epoch.0, Ordering::Relaxed);
    }

    /// Whether the full repair under `epoch` has completed, and the steps after it have not.
    pub(in crate::node) fn awaits_preparation(&self, epoch: EpochNumber) -> bool {
        self.compared.load(Ordering::Relaxed) == epoch.0 && self.prepared.load(Ordering::Relaxed) != epoch.0
    }

    pub(in crate::node) fn set_prepared(&self, epoch: EpochNumber) {
        self.prepared.store(epoch.0, Ordering::Relaxed);
    }

    /// Returns the last epoch under which this node was ready for a GC horizon to take effect.
    pub(in crate::node) fn ready_epoch(&self) -> EpochNumber {
        EpochNumber(self.clean.load(Ordering::Relaxed).min(self.prepared.load(Ordering::Relaxed)))
    }
}

/// Whether a horizon is pending that is more recent than the routine run's.
pub(super) fn is_urgent(gc_horizon: GcHorizon, now: u64) -> bool {
    gc_horizon.is_pending() && gc_horizon.announced > now.saturating_sub(micros(GC_INTERVAL / 2))
}

/// Converts a duration to microseconds, saturating.
pub(in crate::node) fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}
