//! The numbers of records and tombstones in a store.
//!
//! Every batch that changes them carries them, so they are exact after a crash. Earlier releases saved the row only
//! once a second, and a node may return from such a release at any start. So each scrub counts again and corrects it.

use protocol::record::Version;

use crate::storage::engine::{Batch, Error, Store};
use crate::storage::format::{counter, keyspace};
use crate::storage::read::digests::StampChange;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::storage) struct RecordTotals {
    /// The number of records, including tombstones.
    pub(in crate::storage) records: u64,
    pub(in crate::storage) tombstones: u64,
}

impl RecordTotals {
    /// Loads the totals, which are zero if their row is missing or corrupt.
    pub(in crate::storage) fn load(store: &dyn Store) -> Result<Self, Error> {
        let row = keyspace::totals_row();
        let [records, tombstones] =
            store.get(&row)?.and_then(|stored| counter::decode(&row, &stored)).unwrap_or_default();
        Ok(Self { records, tombstones })
    }

    pub(in crate::storage) fn save(self, batch: &mut Batch) {
        let row = keyspace::totals_row();
        let stored = counter::encode(&row, [self.records, self.tombstones]);
        batch.put(row, stored);
    }

    pub(in crate::storage) fn count(&mut self, version: Version) {
        self.records += 1;
        self.tombstones += u64::from(!version.is_value);
    }

    /// The totals after these changes. They saturate, because loaded totals may be too low.
    pub(in crate::storage) fn after<'a>(mut self, changes: impl IntoIterator<Item = &'a StampChange>) -> Self {
        for change in changes.into_iter().filter(|change| keyspace::is_record(&change.row)) {
            if change.before.is_some() {
                self.records = self.records.saturating_sub(1);
            }
            if change.was_tombstone {
                self.tombstones = self.tombstones.saturating_sub(1);
            }
            if let Some(version) = change.version {
                self.count(version);
            }
        }
        self
    }
}
