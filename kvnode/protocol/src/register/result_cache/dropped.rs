//! Remembers which idempotency keys had a result in the generations that a full cache dropped early.
//!
//! A hash of eight bytes cannot answer a retry, but its absence proves that a request is new. New requests without an
//! issue time therefore succeed at rates whose results do not fit into the cache. A collision only makes an outcome
//! unknown. The hashes are neither saved at a stop nor handed to a new replica.

use std::collections::VecDeque;
use std::time::Duration;

use super::{CACHE_RETENTION, CacheGeneration, GENERATION_DURATION, ResultQuery};

/// Bounds the memory of all periods, which then last for 80 000 results per second.
const MAX_BYTES: usize = 64_000_000;

/// The ranges and slots of one key's results that a cache has dropped early.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DroppedResults {
    /// The serial ranges whose slots are all known.
    pub(super) covered: Vec<(u64, u64)>,
    /// The requested slots that may have a result in these ranges.
    pub(super) slots: Vec<u128>,
}

/// The slots of one node's dropped generations, oldest first.
#[derive(Debug, Default)]
pub(super) struct DroppedSlots {
    periods: VecDeque<Period>,
}

/// The generations that began within one [`GENERATION_DURATION`]. They are merged, so that a lookup needs few searches.
#[derive(Debug, Default)]
struct Period {
    began: Duration,
    expires_at: Duration,
    /// Sorted.
    hashes: Vec<u64>,
    /// Sorted.
    ranges: Vec<SerialRange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SerialRange {
    lineage: u64,
    from: u64,
    to: u64,
}

/// Slots and lineages are hashes or random already, so they need no mixing.
fn hash_slot(lineage: u64, slot: u128) -> u64 {
    slot.to_be_bytes().as_chunks().0.iter().fold(lineage, |hash, half| hash ^ u64::from_be_bytes(*half))
}

impl Period {
    fn add(&mut self, generation: &CacheGeneration) {
        self.expires_at = generation.began + CACHE_RETENTION;

        // The stable sort merges the new items into the sorted ones in linear time.
        self.hashes.reserve_exact(generation.entries.len());
        self.hashes.extend(generation.entries.keys().map(|(lineage, slot)| hash_slot(*lineage, *slot)));
        self.hashes.sort();
        self.hashes.dedup();

        for (&lineage, ranges) in &generation.covered {
            self.ranges.extend(ranges.iter().map(|range| SerialRange { lineage, from: range.from, to: range.to }));
        }
        self.ranges.sort();
        self.ranges.dedup_by(|next, kept| {
            let is_adjoining = next.lineage == kept.lineage && next.from <= kept.to;
            if is_adjoining {
                kept.to = kept.to.max(next.to);
            }
            is_adjoining
        });
    }

    fn ranges_of(&self, lineage: u64) -> &[SerialRange] {
        let start = self.ranges.partition_point(|range| range.lineage < lineage);
        let end = self.ranges.partition_point(|range| range.lineage <= lineage);
        &self.ranges[start..end]
    }

    fn bytes(&self) -> usize {
        size_of_val(self.hashes.as_slice()) + size_of_val(self.ranges.as_slice())
    }
}

impl DroppedSlots {
    /// Keeps the slots of a generation. Beyond the memory limit, the oldest periods give way.
    pub(super) fn add(&mut self, generation: &CacheGeneration) {
        if self.periods.back().is_none_or(|last| generation.began >= last.began + GENERATION_DURATION) {
            self.periods.push_back(Period { began: generation.began, ..Period::default() });
        }
        if let Some(period) = self.periods.back_mut() {
            period.add(generation);
        }

        while self.periods.iter().map(Period::bytes).sum::<usize>() > MAX_BYTES {
            self.periods.pop_front();
        }
    }

    pub(super) fn remove_expired(&mut self, now: Duration) {
        self.periods.retain(|period| now < period.expires_at);
    }

    pub(super) fn recall(&self, query: &ResultQuery) -> DroppedResults {
        let mut dropped = DroppedResults::default();
        for period in &self.periods {
            let ranges = period.ranges_of(query.lineage);
            if ranges.is_empty() {
                continue;
            }

            let had_result = |slot: &&u128| period.hashes.binary_search(&hash_slot(query.lineage, **slot)).is_ok();
            dropped.covered.extend(ranges.iter().map(|range| (range.from, range.to)));
            dropped.slots.extend(query.slots.iter().filter(had_result));
        }
        dropped
    }
}

#[cfg(test)]
mod tests {
    use super::super::CoveredRange;
    use super::*;

    #[test]
    fn oldest_period_gives_way_at_the_memory_limit_and_the_others_expire() {
        let generation = |number: u64| CacheGeneration {
            began: Duration::from_secs(15 * number),
            covered: [(7, vec![CoveredRange { from: number, to: number + 1, mark: None }])].into(),
            ..CacheGeneration::default()
        };
        let covered =
            |dropped: &DroppedSlots| dropped.recall(&ResultQuery { lineage: 7, range: (0, 3), slots: vec![] }).covered;

        let mut dropped = DroppedSlots::default();
        dropped.add(&generation(0));
        dropped.add(&generation(1));
        assert_eq!(covered(&dropped), [(0, 1), (1, 2)]);

        dropped.periods[0].hashes = vec![0; MAX_BYTES / size_of::<u64>()];
        dropped.add(&generation(2));
        assert_eq!(covered(&dropped), [(1, 2), (2, 3)]);

        dropped.remove_expired(generation(1).began + CACHE_RETENTION);
        assert_eq!(covered(&dropped), [(2, 3)]);
    }
}
