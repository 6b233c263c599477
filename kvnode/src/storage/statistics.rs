//! Storage statistics, updated through atomics and read as one plain struct.
//!
//! Counters start at zero with the process, except for the numbers of records, which are stored (see `totals`).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::integrity::totals::RecordTotals;

/// A snapshot of the store's counters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Records stored, tombstones included.
    pub records: u64,
    /// Tombstones stored.
    pub tombstones: u64,
    /// Bytes of the engine's files.
    pub store_bytes: u64,
    /// Writes submitted and not yet completed.
    pub queued_writes: u64,
    /// Total size of the queued writes.
    pub queued_bytes: u64,
    /// Duration of the last sync.
    pub last_sync: Duration,
    /// Duration of all syncs.
    pub total_sync: Duration,
    /// Syncs done.
    pub syncs: u64,
    /// Operations (writes, hints, documents) in all batches. Divide by `syncs` for the mean batch size.
    pub committed_operations: u64,
    /// Bytes handed to the engine.
    pub committed_bytes: u64,
    /// Operations in the last batch.
    pub last_batch: u64,
    /// Writes refused because the queue was full.
    pub refused_overloaded: u64,
    /// Writes refused because the disk was full.
    pub refused_disk_full: u64,
    /// Reads that hit corruption.
    pub damaged_reads: u64,
    /// Delivery attempts in which a target rejected an individual hint.
    pub refused_hints: u64,
    /// Values written with a TTL.
    pub expiring: u64,
    /// Expired values whose space was reclaimed.
    pub expired: u64,
    /// Tombstones collected.
    pub collected: u64,
}

/// The counters behind [`Statistics`].
#[derive(Default)]
pub(super) struct StorageCounters {
    /// The totals after the last durable batch.
    pub(super) totals: Mutex<RecordTotals>,
    pub(super) last_sync_nanos: AtomicU64,
    pub(super) total_sync_nanos: AtomicU64,
    pub(super) syncs: AtomicU64,
    pub(super) committed_operations: AtomicU64,
    pub(super) committed_bytes: AtomicU64,
    pub(super) last_batch: AtomicU64,
    pub(super) refused_overloaded: AtomicU64,
    pub(super) refused_disk_full: AtomicU64,
    pub(super) corrupt_reads: AtomicU64,
    pub(super) refused_hints: AtomicU64,
    pub(super) expiring: AtomicU64,
    pub(super) expired: AtomicU64,
    pub(super) collected: AtomicU64,
    /// An estimate of the keys that have votes and no record. Each sweep of the votes corrects it.
    pub(super) orphaned_votes: AtomicI64,
}

impl StorageCounters {
    /// How long the last sync took.
    pub(super) fn last_sync(&self) -> Duration {
        Duration::from_nanos(self.last_sync_nanos.load(Ordering::Relaxed))
    }

    /// Counts one commit.
    pub(super) fn committed(&self, operations: usize, bytes: usize, sync: Duration) {
        let nanos = u64::try_from(sync.as_nanos()).unwrap_or(u64::MAX);
        self.last_sync_nanos.store(nanos, Ordering::Relaxed);
        self.total_sync_nanos.fetch_add(nanos, Ordering::Relaxed);
        self.syncs.fetch_add(1, Ordering::Relaxed);
        self.committed_operations.fetch_add(operations as u64, Ordering::Relaxed);
        self.committed_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.last_batch.store(operations as u64, Ordering::Relaxed);
    }

    /// Returns a snapshot. The caller fills in the store size and queue depth.
    pub(super) fn read(&self) -> Statistics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let RecordTotals { records, tombstones } = *self.totals.lock();
        Statistics {
            records,
            tombstones,
            last_sync: Duration::from_nanos(read(&self.last_sync_nanos)),
            total_sync: Duration::from_nanos(read(&self.total_sync_nanos)),
            syncs: read(&self.syncs),
            committed_operations: read(&self.committed_operations),
            committed_bytes: read(&self.committed_bytes),
            last_batch: read(&self.last_batch),
            refused_overloaded: read(&self.refused_overloaded),
            refused_disk_full: read(&self.refused_disk_full),
            damaged_reads: read(&self.corrupt_reads),
            refused_hints: read(&self.refused_hints),
            expiring: read(&self.expiring),
            expired: read(&self.expired),
            collected: read(&self.collected),
            ..Statistics::default()
        }
    }
}
