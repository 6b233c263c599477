//! A Bloom filter of all records and votes, so that looking up a new key does not reach the engine.
//!
//! A scrub fills it while writes continue. It is used only after that scrub has found no row lost or corrupt.
//! Deleted rows stay in it until the next scrub. With too many rows it merely stops helping.

use std::hash::{DefaultHasher, Hasher};

use parking_lot::RwLock;

use crate::storage::format::keyspace;

pub(in crate::storage) struct RowBloomFilter {
    length: usize,
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    /// The filter's bits; empty before the first scrub.
    words: Vec<u64>,
    is_complete: bool,
}

impl RowBloomFilter {
    pub(in crate::storage) fn new(bytes: u64) -> Self {
        Self { length: usize::try_from(bytes / 8).unwrap_or(1).max(1), state: RwLock::default() }
    }

    /// Empties the filter. It excludes nothing until [`RowBloomFilter::complete`].
    pub(in crate::storage) fn restart(&self) {
        let empty = State { words: vec![0; self.length], is_complete: false };
        *self.state.write() = empty;
    }

    /// Adds rows to the filter. A row must be added before it becomes visible.
    pub(in crate::storage) fn add<'a>(&self, rows: impl Iterator<Item = &'a [u8]>) {
        let masks: Vec<_> = rows.filter_map(|row| self.word_and_mask(row)).collect();
        let mut state = self.state.write();
        for (word_index, mask) in masks {
            if let Some(word) = state.words.get_mut(word_index) {
                *word |= mask;
            }
        }
    }

    /// Declares that every row of the store was added since [`RowBloomFilter::restart`].
    pub(in crate::storage) fn complete(&self) {
        self.state.write().is_complete = true;
    }

    /// Whether the store certainly has no such row.
    pub(in crate::storage) fn excludes(&self, row: &[u8]) -> bool {
        let Some((at, bits)) = self.word_and_mask(row) else { return false };
        let state = self.state.read();
        state.is_complete && state.words.get(at).is_some_and(|word| word & bits != bits)
    }

    /// Returns the index of a row's word and its bits there, or `None` for a kind of row that the filter omits.
    ///
    /// A row's four bits share one word, so a lookup costs one cache miss. Collisions cost only time, so the hash needs
    /// no key.
    fn word_and_mask(&self, row: &[u8]) -> Option<(usize, u64)> {
        if !keyspace::is_record(row) && !keyspace::is_proposal(row) {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(row);
        let hash = hasher.finish();

        // The upper half of the hash selects the word, and each group of six lower bits selects a bit in it.
        let word = (hash >> 32) as usize % self.length;
        let bit = |shift: u32| 1u64 << ((hash >> shift) & 63);
        Some((word, bit(0) | bit(6) | bit(12) | bit(18)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_excludes_most_absent_rows_and_no_added_row() {
        let rows: Vec<_> = (0..4000).map(|number| format!("r{number}").into_bytes()).collect();
        let ((added, absent), filter) = (rows.split_at(2000), RowBloomFilter::new(4000));
        let excluded = |rows: &[Vec<u8>]| rows.iter().filter(|row| filter.excludes(row)).count();
        filter.restart();
        filter.add(added.iter().map(Vec::as_slice));
        assert_eq!(excluded(&rows), 0);
        filter.complete();
        assert_eq!(excluded(added), 0);
        assert!(excluded(absent) > 1960, "{}", excluded(absent));
        assert!(!filter.excludes(&keyspace::tally_row()), "a scrub does not pass counters and chunks");
        filter.restart();
        assert_eq!(excluded(&rows), 0);
    }
}
