//! Adds the range of a listing to the index, with one scan of the engine that blocks no write.
//!
//! A fill is registered before its scan, and collects the changes that become durable in its range from then on. The
//! scan sees all earlier ones and returns only durable records, so its result with those changes applied is current.
//!
//! A listing that walks many keys, as a backup does, would wait for a scan every few pages. So the first page that ends
//! in a range of such a walk starts the fill of the next range.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::Version;

use super::IndexTables;
use super::page::CLOCK_MARGIN_MICROS;
use super::ranges::Contents;
use super::tree::{IndexKey, PackedMap};
use crate::storage::format::keyspace;
use crate::storage::read::scan::{self, OnCorrupt, PageOptions, PageWithRows, RowKind, ScanPage, ScanQuery};
use crate::storage::{ReadError, Storage};

/// Sorts after every key.
static AFTER_ALL_KEYS: [u8; Key::MAX_BYTES + 1] = [u8::MAX; Key::MAX_BYTES + 1];
/// Records that a fill reads beyond the page, so that a few deletes do not make the range too short.
const SPARE_RECORDS: usize = 16;
/// A listing that has run past the end of a range is walking the keys or consuming a queue. Its fill reads this many
/// pages, and at least this many records, which spreads the cost of one seek per partition.
const READ_AHEAD_PAGES: usize = 4;
const MIN_READ_AHEAD_RECORDS: usize = 512;
/// Bounds the time of a scan, and of building its tables under the lock.
const MAX_RECORDS: usize = 4096;
/// The keys of one fill take at most the index's memory divided by this.
const MIN_FILLS_PER_INDEX: usize = 8;
/// A fill that collects more changes than this is given up.
const MAX_CHANGE_BYTES: usize = 1 << 20;

/// The fills whose scans are running.
#[derive(Default)]
pub(super) struct Fills {
    /// The partitions that all fills and ranges cover: every one that a listing has asked for.
    partitions: BTreeSet<PartitionId>,
    running: BTreeMap<u64, CollectedChanges>,
    started: u64,
}

struct CollectedChanges {
    keys: Range<Bytes>,
    changes: Vec<Change>,
    bytes: usize,
}

struct Change {
    key: Bytes,
    partition: PartitionId,
    version: Option<Version>,
}

impl Fills {
    pub(super) fn covers(&self, partitions: &[PartitionId]) -> bool {
        // Listings name their partitions in order, which takes a single pass.
        let mut known = self.partitions.iter();
        partitions.iter().all(|wanted| known.any(|it| it == wanted) || self.partitions.contains(wanted))
    }

    /// Starts to collect the changes to `keys`, and returns the number that identifies the new fill.
    fn register(&mut self, keys: Range<Bytes>) -> u64 {
        self.started += 1;
        self.running.insert(self.started, CollectedChanges { keys, changes: Vec::new(), bytes: 0 });
        self.started
    }

    /// Hands a durable change to the running fills that cover its key, and cancels any that has collected too much.
    pub(super) fn collect(&mut self, (key, partition): IndexKey<'_>, version: Option<Version>) {
        self.running.retain(|_, fill| {
            if fill.keys.contains(key) {
                fill.changes.push(Change { key: Bytes::copy_from_slice(key), partition, version });
                fill.bytes += size_of::<Change>() + key.len();
            }
            fill.bytes <= MAX_CHANGE_BYTES
        });
    }

    pub(super) fn cancel(&mut self) {
        self.running.clear();
    }
}

/// A registered fill, and the scan that it needs.
pub(in crate::storage) struct Fill<'a> {
    storage: &'a Storage,
    number: u64,
    partitions: Vec<PartitionId>,
    keys: Range<Bytes>,
    options: PageOptions,
    /// Whether the listing has run past the end of a range.
    is_walking: bool,
}

/// Returns the options for a fill's scan of up to `limit` records.
fn scan_options(page: PageOptions, limit: usize, max_index_bytes: usize) -> PageOptions {
    let with_values = false;
    PageOptions {
        // Long keys must not make one range take the whole index.
        max_bytes: max_index_bytes / MIN_FILLS_PER_INDEX,
        // Values that have only just expired are kept, because the next listing's time may be slightly earlier.
        live_at: page.live_at.map(|now| now.saturating_sub(CLOCK_MARGIN_MICROS)),
        ..PageOptions::new(limit.min(MAX_RECORDS), with_values)
    }
}

/// Replaces the empty end, which means that there is no bound.
pub(super) fn exclusive_end(end: &[u8]) -> &[u8] {
    if end.is_empty() { &AFTER_ALL_KEYS } else { end }
}

impl Storage {
    /// Returns where the index should be filled ahead of the listing that got this page, at most once for each range.
    pub(crate) fn take_read_ahead(&self, page: &ScanPage, options: PageOptions) -> Option<Bytes> {
        if !page.more {
            return None;
        }
        let (last, _) = page.items.last()?;
        self.shared().index.state.lock().ranges.take_read_ahead(Contents::of(options), last.as_bytes())
    }

    /// Adds the range of a page to the index, unless it is unreadable. Blocks like [`Fill::scan`].
    pub(crate) fn fill_index(&self, partitions: &[PartitionId], start: &[u8], end: &[u8], page: PageOptions) {
        let fill = Fill::begin(self, partitions, start, end, page);
        if let Ok(scanned) = fill.scan() {
            fill.finish(&scanned);
        }
    }
}

impl<'a> Fill<'a> {
    /// Registers the fill for a page that the index does not cover.
    pub(in crate::storage) fn begin(
        storage: &'a Storage,
        page_partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        page: PageOptions,
    ) -> Self {
        let keys = Bytes::copy_from_slice(start)..Bytes::copy_from_slice(exclusive_end(end));

        // The existing ranges lack the keys of a new partition, so they are all dropped.
        let index = &storage.shared().index;
        let mut state = index.state.lock();
        let _ranges_to_free_after_unlock = if state.fills.covers(page_partitions) {
            None
        } else {
            state.fills.partitions.extend(page_partitions);
            Some(state.take_ranges())
        };

        // The scan covers all known partitions, so only a share of its records belongs to the page.
        let partitions: Vec<PartitionId> = state.fills.partitions.iter().copied().collect();
        let records_per_page =
            page.limit.min(MAX_RECORDS) * partitions.len() / page_partitions.len().max(1) + SPARE_RECORDS;
        let is_walking = state.ranges.is_continued_at(Contents::of(page), start);
        let limit = if is_walking {
            (records_per_page * READ_AHEAD_PAGES).max(MIN_READ_AHEAD_RECORDS)
        } else {
            // Enough listings outside all ranges trigger a build of the whole index.
            state.cold_listings += 1;
            records_per_page
        };

        let number = state.fills.register(keys.clone());
        drop(state);

        let options = scan_options(page, limit, index.max_bytes);
        Self { storage, number, partitions, keys, options, is_walking }
    }

    /// Reads the first records of the range. Blocks on disk I/O, and may wait for a sync.
    pub(in crate::storage) fn scan(&self) -> Result<PageWithRows, ReadError> {
        let query = ScanQuery {
            rows: RowKind::Records,
            partitions: &self.partitions,
            start: &self.keys.start,
            // An empty end also means no bound, and spares each partition's scan a copy of the long sentinel.
            end: if self.keys.end[..] == AFTER_ALL_KEYS { &[] } else { &self.keys.end },
            page: self.options,
            on_corrupt: OnCorrupt::Fail,
        };
        scan::read_page_with_rows(self.storage.shared(), &query)
    }

    /// Packs the scanned records within `keys` into index tables. `rows` has the row of each item of `page`.
    fn build_tables(&self, page: &ScanPage, rows: &[Bytes], keys: &Range<Bytes>) -> IndexTables {
        let entries = rows.iter().zip(&page.items).filter_map(|(row, (_, record))| {
            let (partition, key) = keyspace::parse_record(row)?;
            keys.contains(key).then(|| ((key, partition), record.version()))
        });

        let contents = Contents::of(self.options);
        let values = PackedMap::from_sorted(entries.clone().filter(|(_, version)| version.is_value));
        let tombstones = match contents {
            Contents::All => PackedMap::from_sorted(entries.filter(|(_, version)| !version.is_value)),
            Contents::Live => PackedMap::default(),
        };
        // The scan left out the values that had expired by this time, so the tables cannot serve an earlier one.
        let dead_from = self.options.live_at.unwrap_or(0);
        IndexTables { contents, values, dead: tombstones, dead_from }
    }

    /// Adds the scanned range to the index, unless the fill was given up.
    pub(in crate::storage) fn finish(self, PageWithRows { page, rows }: &PageWithRows) {
        let contents = Contents::of(self.options);
        // A scan that stopped at its limit covers only the keys before its last one.
        let end = match page.items.last() {
            Some((last, _)) if page.more => Bytes::copy_from_slice(last.as_bytes()),
            _ => self.keys.end.clone(),
        };

        let index = &self.storage.shared().index;
        let mut state = index.state.lock();
        let Some(collected) = state.fills.running.remove(&self.number) else { return };
        let keys = state.ranges.without_partial_overlaps(contents, self.keys.start.clone()..end);
        if keys.is_empty() {
            return;
        }

        let mut tables = self.build_tables(page, rows, &keys);
        for Change { key, partition, version } in collected.changes.iter().filter(|change| keys.contains(&change.key)) {
            tables.set((key, *partition), *version);
        }

        // Reading ahead is wasted if the listing stops, so it is done only for a walk whose scans are long.
        let starts_read_ahead = self.is_walking && page.more && page.items.len() > MIN_READ_AHEAD_RECORDS;
        state.ranges.insert(keys, tables, starts_read_ahead);
        state.evict_ranges(index.max_bytes);
    }
}

impl Drop for Fill<'_> {
    fn drop(&mut self) {
        self.storage.shared().index.state.lock().fills.running.remove(&self.number);
    }
}
