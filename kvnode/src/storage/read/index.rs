//! An index in memory of durable records, ordered by key, so that a listing is one seek and not one per partition.
//!
//! It holds each key's partition and version, and no values. The committer updates it after a batch's sync and before
//! its acknowledgements, so it shows every acknowledged write and nothing that a power cut could take back.
//!
//! It is a cache of at most an eighth of the engine's, and is dropped when the engine is reopened. A small store is
//! indexed as a whole in the background when the node starts. The index of a large store starts with the ranges that are
//! listed, so their cost does not depend on the other keys, and is completed if listings keep asking for new ranges and
//! all keys fit. When the index of the whole store outgrows the bound, ranges take over.
//!
//! Reading order: `tree` (the compact sorted map), this file (the life cycle), `ranges` and `fill` (the listed ranges),
//! `page` (how the index is read), `live_keys` (how a count reads it).

pub(in crate::storage) mod fill;
pub(in crate::storage) mod live_keys;
mod page;
mod ranges;
mod tree;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use protocol::id::PartitionId;
use protocol::record::Version;

use self::fill::Fills;
use self::ranges::{Contents, ListedRanges};
use self::tree::PackedMap;
use super::digests::StampChange;
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::{keyspace, record};
use crate::storage::shared::SharedStore;
use crate::storage::{ReadError, Storage};

/// The index may take the engine's cache size divided by this.
const CACHE_DIVISOR: u64 = 8;
/// The size of an entry whose key differs little from the previous one.
const MIN_ENTRY_BYTES: u64 = 30;
/// The whole store is indexed after this many cold listings, plus one for each [`RECORDS_PER_COLD_LISTING`]. By then
/// their scans have cost about a quarter of the build.
const MIN_COLD_LISTINGS: u64 = 3;
const RECORDS_PER_COLD_LISTING: u64 = 4096;
/// A store with fewer records is indexed when the node starts, which takes a few seconds in the background.
const MAX_RECORDS_INDEXED_AT_START: u64 = 1_000_000;
/// Records that are read or changed under one hold of a lock.
const RECORDS_PER_LOCK: usize = 64;
/// Number of lock acquisitions per build step.
const LOCKS_PER_STEP: usize = 32;
/// Sentinel version for a corrupt record. No real write has its stamp.
const CORRUPT: Version = Version { is_value: true, ..Version::NONE };

pub(in crate::storage) struct KeyIndex {
    max_bytes: usize,
    state: Mutex<IndexState>,
    /// Whether an [`IndexBuild`] exists. Only one does at a time, so its tables are never those of another.
    is_claimed: AtomicBool,
}

#[derive(Default)]
struct IndexState {
    /// The index of the whole store, present once a build has started.
    whole: Option<WholeIndex>,
    /// The number of records at which that index outgrew the bound.
    overflowed_at: Option<u64>,
    ranges: ListedRanges,
    fills: Fills,
    /// The number of listings that began outside of all ranges.
    cold_listings: u64,
}

impl IndexState {
    /// Removes all ranges, and returns them so that the caller can free them without the lock.
    fn take_ranges(&mut self) -> ListedRanges {
        self.fills.cancel();
        std::mem::take(&mut self.ranges)
    }

    /// Removes and returns the whole index if it has outgrown `max_bytes`, and notes how many records it had.
    fn take_whole_if_over(&mut self, max_bytes: usize) -> Option<WholeIndex> {
        let whole = self.whole.take_if(|whole| whole.tables.bytes() > max_bytes)?;
        let records = whole.tables.entries();
        self.overflowed_at = Some(records);
        tracing::info!(records, "the key index has no room for all keys, and now keeps the ranges that are listed");
        Some(whole)
    }

    /// Returns the number of records from which the whole index is not expected to fit into `max_bytes`.
    const fn max_indexable_records(&self, max_bytes: usize) -> u64 {
        match self.overflowed_at {
            // The store must have shrunk by 10 %, so that one near the limit is not rescanned repeatedly.
            Some(records_at_overflow) => records_at_overflow / 10 * 9,
            None => max_bytes as u64 / MIN_ENTRY_BYTES,
        }
    }

    /// Fits the ranges into the memory that the whole index leaves.
    fn evict_ranges(&mut self, max_bytes: usize) {
        let taken = self.whole.as_ref().map_or(0, |whole| whole.tables.bytes());
        self.ranges.evict_down_to(max_bytes.saturating_sub(taken));
    }
}

#[derive(Default)]
struct WholeIndex {
    tables: IndexTables,
    is_complete: bool,
}

#[derive(Default)]
struct IndexTables {
    contents: Contents,
    values: PackedMap,
    /// Tombstones, and expired values that a listing has passed. Listings of live keys never look here.
    dead: PackedMap,
    /// The wall time in microseconds from which all values that `values` lacks are expired.
    dead_from: u64,
}

impl IndexTables {
    /// Sets an entry, or removes it if `version` is `None`. A tombstone goes to `dead`, unless the tables hold only
    /// live values; then it removes the entry.
    fn set(&mut self, index_key: (&[u8], PartitionId), version: Option<Version>) {
        let is_value = version.is_some_and(|version| version.is_value);
        if self.contents == Contents::Live {
            self.values.set(index_key, version.filter(|version| version.is_value));
            return;
        }
        let (target, other) =
            if is_value { (&mut self.values, &mut self.dead) } else { (&mut self.dead, &mut self.values) };
        // An entry is in at most one of the two maps.
        let was_in_target = target.set(index_key, version);
        if !was_in_target {
            other.set(index_key, None);
        }
    }

    fn entries(&self) -> u64 {
        self.values.entries() + self.dead.entries()
    }

    fn bytes(&self) -> usize {
        self.values.bytes() + self.dead.bytes()
    }
}

impl KeyIndex {
    pub(in crate::storage) fn new(cache_bytes: u64) -> Self {
        let max_bytes = usize::try_from(cache_bytes / CACHE_DIVISOR).unwrap_or(usize::MAX);
        Self { max_bytes, state: Mutex::default(), is_claimed: AtomicBool::new(false) }
    }

    /// Updates the index for a batch that has just become durable.
    pub(in crate::storage) fn advance(&self, restamped: &[StampChange]) {
        // `update_whole` releases the lock after each part, so that a large batch does not hold up listings.
        for part in restamped.chunks(RECORDS_PER_LOCK) {
            let mut state = self.state.lock();
            for StampChange { row, version, .. } in part {
                if let Some((partition, key)) = keyspace::parse_record(row) {
                    state.ranges.set((key, partition), *version);
                    state.fills.collect((key, partition), *version);
                }
            }
            self.update_whole(state, part.iter().map(|change| (&change.row[..], change.version)));
        }
    }

    /// Drops the index, because the engine may now hold other records.
    pub(in crate::storage) fn reset(&self) {
        let mut state = self.state.lock();
        let _freed_without_the_lock = (state.whole.take(), state.take_ranges());
        drop(state);
    }

    /// Updates the versions of record rows in the whole index, and enforces the bound. Returns false if there is no
    /// such index, or it has just overflowed.
    fn update_whole<'a>(
        &self,
        mut state: MutexGuard<'_, IndexState>,
        rows: impl Iterator<Item = (&'a [u8], Option<Version>)>,
    ) -> bool {
        if let Some(whole) = &mut state.whole {
            for (row, version) in rows {
                if let Some((partition, key)) = keyspace::parse_record(row) {
                    whole.tables.set((key, partition), version);
                }
            }
        }
        let _index_to_free_after_unlock = state.take_whole_if_over(self.max_bytes);
        state.evict_ranges(self.max_bytes);
        let exists = state.whole.is_some();
        // The caller locks again at once for its next rows. A fair unlock lets a waiting listing go first.
        MutexGuard::unlock_fair(state);
        exists
    }
}

/// Returns the version of a stored record, or [`CORRUPT`] if it cannot be decoded.
fn indexed_version(row: &[u8], stored: &[u8]) -> Version {
    record::decode(row, stored).map_or(CORRUPT, |head| head.version)
}

/// Indexes the whole store, step by step.
pub(crate) struct IndexBuild {
    shared: Arc<SharedStore>,
    /// The rows that are not read yet.
    rest: keyspace::RowRange,
}

impl Storage {
    /// Whether the store is small enough to be indexed before any listing has asked for it.
    pub(crate) fn is_indexed_at_start(&self) -> bool {
        self.shared().counters.totals.lock().records < MAX_RECORDS_INDEXED_AT_START
    }

    /// Whether enough listings have missed the index to justify indexing the whole store.
    pub(crate) fn is_whole_index_due(&self) -> bool {
        let records = self.shared().counters.totals.lock().records;
        self.shared().index.state.lock().cold_listings >= MIN_COLD_LISTINGS + records / RECORDS_PER_COLD_LISTING
    }

    /// Starts to index the whole store; none if that index exists, is being built, or is known not to fit.
    pub(crate) fn begin_index(&self) -> Option<IndexBuild> {
        let shared = self.shared();
        let records = shared.counters.totals.lock().records;
        let mut state = shared.index.state.lock();
        let max_records = state.max_indexable_records(shared.index.max_bytes);
        if state.whole.is_some() || records >= max_records {
            return None;
        }
        let has_other_build = shared.index.is_claimed.swap(true, Ordering::SeqCst);
        if has_other_build {
            return None;
        }

        state.whole = Some(WholeIndex::default());
        let unbounded: &[u8] = &[];
        let (start, _) = keyspace::record_range(PartitionId(0), unbounded, unbounded);
        let (_, end) = keyspace::record_range(PartitionId(u16::MAX), unbounded, unbounded);
        Some(IndexBuild { shared: Arc::clone(shared), rest: (start, end) })
    }

    /// Opens the index to listings, once the records that its build has read are durable.
    pub(crate) fn finish_index(&self, build: IndexBuild) {
        self.settle(move |outcome| {
            if outcome.is_ok() {
                build.complete();
            }
        });
    }

    #[cfg(test)]
    pub(in crate::storage) fn index_bytes(&self) -> Option<usize> {
        self.shared().index.state.lock().whole.as_ref().map(|whole| whole.tables.bytes())
    }

    #[cfg(test)]
    pub(in crate::storage) fn listed_range_bytes(&self) -> usize {
        self.shared().index.state.lock().ranges.bytes()
    }
}

impl IndexBuild {
    /// Indexes the next records. Returns true when done, or if the index was dropped. Blocks on disk I/O.
    pub(crate) fn step(&mut self) -> Result<bool, ReadError> {
        let shared = &self.shared;
        let (start, end) = &mut self.rest;
        for _ in 0..LOCKS_PER_STEP {
            // The gate blocks writes until these records are indexed, so a stale version never replaces a newer one.
            let _gate = shared.apply_gate.read();
            let rows: Result<Vec<_>, _> = shared.store.scan(start, end).take(RECORDS_PER_LOCK).collect();
            let rows = rows.map_err(|error| {
                // The build cannot finish without these rows, so its partial index is dropped.
                shared.index.reset();
                shared.read_error(ChunkReadError::Engine(error))
            })?;

            let versions = rows.iter().map(|(row, stored)| (&row[..], Some(indexed_version(row, stored))));
            let index_exists = shared.index.update_whole(shared.index.state.lock(), versions);
            if !index_exists || rows.len() < RECORDS_PER_LOCK {
                return Ok(true);
            }
            let (last_row, _) = &rows[RECORDS_PER_LOCK - 1];
            *start = keyspace::successor(last_row);
        }
        Ok(false)
    }

    fn complete(&self) {
        let mut state = self.shared.index.state.lock();
        let Some(whole) = &mut state.whole else { return };
        whole.is_complete = true;
        tracing::info!(bytes = whole.tables.bytes(), "the key index is ready");

        // The whole index makes the ranges redundant. They are freed after the unlock, so that no listing waits.
        let ranges = state.take_ranges();
        drop(state);
        drop(ranges);
    }
}

impl Drop for IndexBuild {
    fn drop(&mut self) {
        let index = &self.shared.index;
        let _unfinished = index.state.lock().whole.take_if(|whole| !whole.is_complete);
        index.is_claimed.store(false, Ordering::SeqCst);
    }
}
