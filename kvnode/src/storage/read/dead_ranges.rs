//! Remembers ranges of rows that hold only tombstones and expired values, so that a listing without the key index
//! jumps over them.
//!
//! A queue workload deletes keys from the front, and their tombstones stay for a day or more. The first scan over them
//! records the range, later scans extend it, and a write into a range splits it. Each tombstone is therefore read about
//! once. The ranges are only a cache: they are not stored, and dropping them costs only time.
//!
//! A range is read from the engine and recorded under one lock, and the committer splits ranges under that lock after
//! it has applied a batch. So a scan either sees a write, or its range is split before the write is acknowledged.

use std::collections::BTreeMap;
use std::ops::Bound;

use protocol::record::Version;
use protocol::stamp::CLOCK_BOUND;

use super::digests::StampChange;
use crate::storage::format::keyspace;

/// Memory for all ranges. A queue needs one range in each partition, so this serves a few hundred queues.
const MAX_BYTES: usize = 8 << 20;
/// Memory of a range besides its two bounds.
const RANGE_BYTES: usize = 96;

/// Disjoint ranges that hold only tombstones and expired values, keyed by their first row.
#[derive(Default)]
pub(in crate::storage) struct DeadRanges {
    ranges: BTreeMap<Vec<u8>, DeadRange>,
    bytes: usize,
}

struct DeadRange {
    /// The exclusive end of the range.
    end: Vec<u8>,
    /// The wall time in microseconds from which all of its values are expired; 0 if it has only tombstones.
    dead_from: u64,
}

/// The wall time from which no reader sees a record; none for a value without a TTL.
pub(in crate::storage) fn visibility_end_time(version: Version) -> Option<u64> {
    if version.is_value { version.expires_at.map(|at| at.saturating_add(2 * CLOCK_BOUND)) } else { Some(0) }
}

impl DeadRanges {
    /// The end of the range that contains `row`. A range whose values are not expired at `now` is dropped: the clock
    /// was set back.
    pub(in crate::storage) fn end_of(&mut self, row: &[u8], now: u64) -> Option<Vec<u8>> {
        let (start, range) = self.containing(row)?;
        if range.dead_from <= now {
            return Some(range.end.clone());
        }
        let start = start.clone();
        self.remove(&start);
        None
    }

    /// Records that `start..end` has no live value from `dead_from` on, and merges it with the ranges that it touches.
    pub(in crate::storage) fn record(&mut self, start: &[u8], end: &[u8], dead_from: u64) {
        let mut merged_start = start.to_vec();
        let mut merged = DeadRange { end: end.to_vec(), dead_from };
        // The touching ranges are absorbed from right to left. The result is dead only once all its parts are.
        while let Some((neighbour_start, _)) =
            self.last_starting_at_or_before(end).filter(|(_, range)| start <= range.end.as_slice())
        {
            let neighbour_start = neighbour_start.clone();
            if let Some(range) = self.remove(&neighbour_start) {
                merged = DeadRange { end: merged.end.max(range.end), dead_from: merged.dead_from.max(range.dead_from) };
            }
            merged_start = merged_start.min(neighbour_start);
        }
        self.insert(merged_start, merged);
    }

    /// Takes the rows that a batch has just written out of their ranges.
    pub(in crate::storage) fn advance(&mut self, restamped: &[StampChange]) {
        if self.ranges.is_empty() {
            return;
        }

        let is_written = |change: &&StampChange| {
            let has_new_stamp = change.after != change.before;
            // A repair can turn a tombstone back into a value without changing its stamp.
            let may_be_restored = change.was_tombstone;
            change.after.is_some() && (has_new_stamp || may_be_restored)
        };
        for StampChange { row, .. } in restamped.iter().filter(is_written) {
            let Some((start, _)) = self.containing(row) else { continue };
            let start = start.clone();
            if let Some(range) = self.remove(&start) {
                self.insert(start, DeadRange { end: row.to_vec(), dead_from: range.dead_from });
                self.insert(keyspace::successor(row), range);
            }
        }
    }

    fn containing(&self, row: &[u8]) -> Option<(&Vec<u8>, &DeadRange)> {
        self.last_starting_at_or_before(row).filter(|(_, range)| row < range.end.as_slice())
    }

    /// The last range that starts at or before `row`.
    fn last_starting_at_or_before(&self, row: &[u8]) -> Option<(&Vec<u8>, &DeadRange)> {
        self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Included(row))).next_back()
    }

    fn insert(&mut self, start: Vec<u8>, range: DeadRange) {
        if start >= range.end {
            return;
        }
        // A full cache simply starts over; later scans record the ranges that are still needed.
        if self.bytes >= MAX_BYTES {
            *self = Self::default();
        }
        self.bytes += RANGE_BYTES + start.len() + range.end.len();
        self.ranges.insert(start, range);
    }

    fn remove(&mut self, start: &[u8]) -> Option<DeadRange> {
        let range = self.ranges.remove(start)?;
        self.bytes -= RANGE_BYTES + start.len() + range.end.len();
        Some(range)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;
    use protocol::stamp::Stamp;

    use super::*;

    proptest! {
        #[test]
        fn ranges_cover_what_was_recorded_and_not_written_since(
            steps in proptest::collection::vec((0u8..20, 0u8..6), 0..40)
        ) {
            let (mut ranges, mut is_dead) = (DeadRanges::default(), [false; 26]);
            for (row, length) in steps {
                if length == 0 {
                    let row = Bytes::from(vec![row]);
                    is_dead[usize::from(row[0])] = false;
                    let (after, version) = (Some(Stamp::ZERO), Some(Version::NONE));
                    ranges.advance(&[StampChange { row, before: None, was_tombstone: false, after, version }]);
                } else {
                    is_dead[usize::from(row)..usize::from(row + length)].fill(true);
                    ranges.record(&[row], &[row + length], 0);
                }
            }
            for (row, expected) in (0u8..).zip(is_dead) {
                prop_assert_eq!(ranges.end_of(&[row], 0).is_some(), expected, "row {}", row);
            }
        }
    }

    #[test]
    fn expired_values_are_read_again_after_the_clock_was_set_back() {
        let mut ranges = DeadRanges::default();
        ranges.record(b"a", b"c", 100);
        ranges.record(b"c", b"e", 0);
        assert_eq!(ranges.end_of(b"b", 100).as_deref(), Some(&b"e"[..]));
        assert_eq!((ranges.end_of(b"b", 99), ranges.bytes), (None, 0));
    }

    #[test]
    fn memory_is_bounded() {
        let mut ranges = DeadRanges::default();
        for number in 0..10_000u32 {
            let start = [&number.to_be_bytes()[..], &[7; 1000]].concat();
            ranges.record(&start, &[&start[..], &[0]].concat(), 0);
            assert!(ranges.bytes < MAX_BYTES + 4096);
        }
    }
}
