//! Counts of the hints kept for each target, and the decision when a partition is marked dirty instead.
//!
//! A hint is a record that a replica missed. Hints are capped in bytes and age per target; past a cap only the
//! partition is remembered, and the whole of it is pushed when the target returns. The counts are stored in the
//! batch that changes them, so that opening needs no scan. Delivery is not decided here.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::record::Record;

use crate::storage::engine::{self, Store};
use crate::storage::format::{counter, keyspace};

/// A summary of the hints stored for one target node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HintCount {
    /// The number of hints awaiting delivery.
    pub count: u64,
    /// The stored size of the hints awaiting delivery.
    pub bytes: u64,
    /// Partitions whose hints were capped and that await a full push.
    pub dirty: Vec<PartitionId>,
    /// Sequence number of the target's latest dirty mark, for [`crate::storage::Storage::clear_dirty`].
    pub marks: u64,
}

/// A page of one target's hints, ordered by partition and key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HintPage {
    pub hints: Vec<(PartitionId, Key, Record)>,
    /// Number of newly found corrupt hints that were skipped.
    pub damaged: u64,
    /// The last hint scanned, after which the next page begins. `None` if there were no hints.
    pub last: Option<(PartitionId, Key)>,
}

/// Hints of one target, as the committer counts them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::storage) struct TargetHints {
    /// The number of hints stored for the target.
    pub(in crate::storage) count: u64,
    /// The stored size of the target's hints.
    pub(in crate::storage) bytes: u64,
    /// Wall time at which `count` last rose from zero.
    pub(in crate::storage) since_micros: u64,
    /// Partitions marked dirty.
    pub(in crate::storage) dirty: BTreeSet<PartitionId>,
    /// Sequence number of the latest dirty mark. It reveals marks that were added during a push.
    pub(in crate::storage) marks: u64,
}

/// Hint counts by target node.
pub(in crate::storage) type HintLedger = BTreeMap<NodeId, TargetHints>;

/// The size and age limits on each target's hints.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct HintLimits {
    pub(in crate::storage) bytes: u64,
    /// Microseconds for which hints are collected.
    pub(in crate::storage) age_micros: u64,
}

impl TargetHints {
    /// Returns whether another hint of this size would exceed the size or age limit.
    pub(in crate::storage) fn would_exceed(&self, limits: HintLimits, size: u64, now_micros: u64) -> bool {
        let too_old = self.count > 0 && now_micros.saturating_sub(self.since_micros) > limits.age_micros;
        too_old || self.bytes.saturating_add(size) > limits.bytes
    }

    /// Counts a hint that is stored now.
    pub(in crate::storage) fn add(&mut self, size: u64, now_micros: u64) {
        if self.count == 0 {
            self.since_micros = now_micros;
        }
        self.count += 1;
        self.bytes = self.bytes.saturating_add(size);
    }

    /// Subtracts a hint that is removed or replaced.
    pub(in crate::storage) fn subtract(&mut self, size: u64) {
        self.count = self.count.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(size);
        if self.count == 0 {
            self.bytes = 0;
            self.since_micros = 0;
        }
    }

    /// Encodes the counters for storage.
    pub(in crate::storage) fn encode(&self, row: &[u8]) -> Bytes {
        counter::encode(row, [self.count, self.bytes, self.since_micros])
    }

    /// Returns the public summary of the target's hints.
    pub(in crate::storage) fn count(&self) -> HintCount {
        HintCount {
            count: self.count,
            bytes: self.bytes,
            dirty: self.dirty.iter().copied().collect(),
            marks: self.marks,
        }
    }
}

/// Loads the hint counts and dirty partitions of all targets from the store. A corrupt row reads as absent.
pub(in crate::storage) fn load(store: &dyn Store) -> Result<HintLedger, engine::Error> {
    let mut ledger = HintLedger::new();
    let (start, end) = keyspace::hint_counter_range();
    for row in store.scan(&start, &end) {
        let (row, stored) = row?;
        if let Some(target) = keyspace::parse_hint_counter(&row)
            && let Some([count, bytes, since_micros]) = counter::decode(&row, &stored)
        {
            ledger.insert(target, TargetHints { count, bytes, since_micros, ..TargetHints::default() });
        }
    }

    let (start, end) = keyspace::dirty_range();
    for row in store.scan(&start, &end) {
        if let Some((target, partition)) = keyspace::parse_dirty(&row?.0) {
            ledger.entry(target).or_default().dirty.insert(partition);
        }
    }
    Ok(ledger)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_size_and_age_limits_count_from_first_hint() {
        let limits = HintLimits { bytes: 100, age_micros: 1000 };
        let mut target = TargetHints::default();
        assert!(!target.would_exceed(limits, 100, 5_000_000), "nothing is old while there is nothing");
        target.add(60, 5_000_000);
        target.add(40, 5_000_900);
        for (size, now, past) in [(0, 5_001_000, false), (0, 5_001_001, true), (1, 5_000_900, true)] {
            assert_eq!(target.would_exceed(limits, size, now), past, "{size} {now}");
        }
        target.subtract(60);
        target.subtract(40);
        assert_eq!(target.count(), HintCount::default());
        assert!(!target.would_exceed(limits, 100, 9_000_000), "the age starts again");
    }
}
