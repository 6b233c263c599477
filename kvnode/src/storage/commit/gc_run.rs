//! Notes which keys had a conditional write since a GC horizon was announced.
//!
//! Such a write keeps the time of the record that it replaces, so its stamp does not show whether the comparison of the
//! replicas covered it. A record that was stored here before the announcement was covered, because every other replica
//! reads this one afterwards. The memory is fixed, and does not depend on the amount of garbage: a false positive of
//! the filter, or a restart, only leaves a tombstone for the next run.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::id::EpochNumber;

use crate::storage::read::digests::StampChange;
use crate::storage::wal::filter::RowBloomFilter;

const MIN_FILTER_BYTES: u64 = 64 << 10;
/// With ten million keys written during one run, about 1 % of the other tombstones wait for the next.
const MAX_FILTER_BYTES: u64 = 16 << 20;
/// A run takes time in proportion to the records, and so do the writes during it.
const FILTER_BYTES_PER_RECORD: u64 = 4;

/// One run of tombstone GC whose announcement this process has seen.
pub(in crate::storage) struct GcRun {
    pub(in crate::storage) horizon: u64,
    /// The epoch under which the replicas are compared.
    pub(in crate::storage) epoch: EpochNumber,
    written: RowBloomFilter,
}

impl GcRun {
    /// Whether a record that was just read from the store is older than the run.
    pub(in crate::storage) fn covers(&self, row: &[u8]) -> bool {
        self.written.excludes(row)
    }
}

/// The current run, if there is one.
#[derive(Default)]
pub(in crate::storage) struct GcRunSlot(Mutex<Option<Arc<GcRun>>>);

impl GcRunSlot {
    pub(in crate::storage) fn begin(&self, horizon: u64, epoch: EpochNumber, records: u64) {
        let bytes = records.saturating_mul(FILTER_BYTES_PER_RECORD).clamp(MIN_FILTER_BYTES, MAX_FILTER_BYTES);
        let written = RowBloomFilter::new(bytes);
        written.restart();
        written.complete();
        *self.0.lock() = Some(Arc::new(GcRun { horizon, epoch, written }));
    }

    pub(in crate::storage) fn of_horizon(&self, horizon: u64) -> Option<Arc<GcRun>> {
        self.0.lock().clone().filter(|run| run.horizon == horizon)
    }

    pub(in crate::storage) fn end(&self, horizon: u64) {
        self.0.lock().take_if(|run| run.horizon <= horizon);
    }

    /// Notes the conditional writes of a batch, before it becomes visible.
    pub(super) fn note_writes(&self, changes: &[StampChange]) {
        let Some(run) = self.0.lock().clone() else { return };
        let is_conditional =
            |change: &&StampChange| change.after != change.before && change.after.is_some_and(|stamp| stamp.rmw > 0);
        run.written.add(changes.iter().filter(is_conditional).map(|change| &change.row[..]));
    }
}
