//! Reads a page of a listing from the index, and its values from the engine.
//!
//! A page of names touches neither the engine nor the writes in flight. A value may be newer than its entry, and is
//! then returned only once it is durable. Whatever else is unexpected, such as a corrupt or missing record, yields no
//! page: the caller scans the engine, which reports it.

use std::ops::Range;

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Value, Version};
use protocol::stamp::Stamp;

use super::fill::exclusive_end;
use super::ranges::Contents;
use super::tree::Cursor;
use super::{CORRUPT, IndexState, IndexTables};
use crate::storage::Storage;
use crate::storage::format::{keyspace, record};
use crate::storage::read::dead_ranges;
use crate::storage::read::scan::{self, MAX_PAGE_BYTES, PageOptions, ScanPage};
use crate::storage::shared::SharedStore;

/// Entries that are visited under one hold of the lock: tens of microseconds. A nonblocking page takes one hold.
pub(super) const VISITS_PER_LOCK: usize = 4096;
/// Cost of moving an expired value to the dead entries, measured in visits.
const VISITS_PER_MOVE: usize = 32;
/// Cost of entering a listed range, measured in visits.
const VISITS_PER_RANGE: usize = 16;
/// Maximum expired values that a page skips. Later ones are listed, to show the caller the progress.
const MAX_SKIPPED_EXPIRED: usize = 20_000;
/// Microseconds for which a value must be expired before it is moved, because estimates of the time vary a little.
pub(super) const CLOCK_MARGIN_MICROS: u64 = 1_000_000;
/// Limits of a nonblocking page: its number of values, none of which may be chunked, and its key bytes. Such a page is
/// read on the event loop, where other requests wait for it.
const MAX_NONBLOCKING_VALUES: usize = 32;
const MAX_NONBLOCKING_KEY_BYTES: usize = 128 << 10;

impl Storage {
    /// Like [`Storage::scan_page`], but without content types unless values are read; none if the index cannot serve
    /// it. Adds the range to the index if needed, so it may block on disk I/O and for a sync.
    pub(crate) fn indexed_page(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        options: PageOptions,
    ) -> Option<ScanPage> {
        let read = || PageCollector::new(partitions, start, end, options).page(self.shared());
        match read() {
            Err(Miss::NotCovered) => {
                self.fill_index(partitions, start, end, options);
                read().ok()
            }
            other => other.ok(),
        }
    }

    /// Like [`Storage::indexed_page`], but returns `None` unless it is cheap and needs no sync or disk read.
    pub(crate) fn short_indexed_page(
        &self,
        partitions: &[PartitionId],
        start: &[u8],
        end: &[u8],
        options: PageOptions,
    ) -> Option<ScanPage> {
        let collector = PageCollector { is_nonblocking: true, ..PageCollector::new(partitions, start, end, options) };
        collector.page(self.shared()).ok()
    }
}

/// Why the index gave no page.
enum Miss {
    /// The page reaches keys that are in no listed range.
    NotCovered,
    /// Any reason that a fill would not remove.
    Unusable,
}

/// Why a visit of index entries ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VisitEnd {
    /// The page is full, or there are no more entries for it.
    Finished,
    /// The lock has been held for long enough.
    Paused,
}

/// The state for collecting one page.
struct PageCollector<'a> {
    partitions: &'a [PartitionId],
    /// Whether the page covers each partition, indexed by partition number.
    is_wanted: Vec<bool>,
    /// The first entry that is not visited yet.
    position: (Vec<u8>, PartitionId),
    end: &'a [u8],
    options: PageOptions,
    /// Whether the page must be cheap, and need no sync or disk read.
    is_nonblocking: bool,
    /// All keys of the page, in one allocation.
    keys: Vec<u8>,
    found: Vec<(Range<usize>, PartitionId, Version)>,
    skipped_expired: usize,
    /// The work done under the current hold of the lock.
    visits: usize,
    more: bool,
}

impl<'a> PageCollector<'a> {
    fn new(partitions: &'a [PartitionId], start: &[u8], end: &'a [u8], options: PageOptions) -> Self {
        // This table is indexed by partition number.
        let table_len = partitions.iter().max().map_or(0, |highest| usize::from(highest.0) + 1);
        let mut is_wanted = vec![false; table_len];
        for partition in partitions {
            is_wanted[usize::from(partition.0)] = true;
        }

        Self {
            partitions,
            is_wanted,
            position: (start.to_vec(), PartitionId(0)),
            end: exclusive_end(end),
            options: PageOptions { max_bytes: options.max_bytes.min(MAX_PAGE_BYTES), ..options },
            is_nonblocking: false,
            keys: Vec::new(),
            found: Vec::new(),
            skipped_expired: 0,
            visits: 0,
            more: false,
        }
    }

    /// Collects the page's entries and reads their records. A long collection pauses to let others take the index's
    /// lock; a nonblocking one gives up at that point.
    fn page(mut self, shared: &SharedStore) -> Result<ScanPage, Miss> {
        let generation = shared.generation();
        loop {
            let mut state = shared.index.state.lock();
            match self.collect_while_locked(&mut state)? {
                VisitEnd::Finished => break,
                VisitEnd::Paused if self.is_nonblocking => return Err(Miss::Unusable),
                VisitEnd::Paused => MutexGuard::unlock_fair(state),
            }
        }

        let page = self.read(shared).ok_or(Miss::Unusable)?;
        shared.check_not_rolled_back(generation).map_err(|_| Miss::Unusable)?;
        Ok(page)
    }

    /// Adds entries to the page until it is finished, or the work allowed under one lock is used up. They come from the
    /// index of the whole store if that is complete, and otherwise from consecutive cached ranges.
    fn collect_while_locked(&mut self, state: &mut IndexState) -> Result<VisitEnd, Miss> {
        self.visits = 0;
        if let Some(whole) = state.whole.as_mut().filter(|whole| whole.is_complete) {
            return self.collect(&mut whole.tables);
        }
        self.collect_from_ranges(state)
    }

    /// Adds entries from consecutive cached ranges. Fails if they lack one of the page's partitions or leave a gap.
    fn collect_from_ranges(&mut self, state: &mut IndexState) -> Result<VisitEnd, Miss> {
        if !state.fills.covers(self.partitions) {
            return Err(Miss::NotCovered);
        }

        while self.visits < VISITS_PER_LOCK {
            let (key, _) = self.position.clone();
            let contents = Contents::of(self.options);
            let visited =
                state.ranges.read(contents, &key, |range| (self.collect(&mut range.tables), range.end.clone()));
            let (visit_end, range_end) = visited.ok_or(Miss::NotCovered)?;

            if visit_end? == VisitEnd::Paused {
                return Ok(VisitEnd::Paused);
            }
            let is_page_full = self.more;
            if is_page_full || &range_end[..] >= self.end {
                return Ok(VisitEnd::Finished);
            }

            // The page continues in the next range.
            self.position = (range_end.to_vec(), PartitionId(0));
            self.visits += VISITS_PER_RANGE;
        }
        Ok(VisitEnd::Paused)
    }

    /// Adds entries of `tables` to the page, and takes the expired ones out of `tables.values`, so that later listings
    /// need not skip them. `tables.dead_from` is the time by which all values taken out had expired.
    fn collect(&mut self, tables: &mut IndexTables) -> Result<VisitEnd, Miss> {
        if self.options.live_at.is_some_and(|now| now < tables.dead_from) {
            // The clock was set back, so some of the dead values are live again.
            return Err(Miss::Unusable);
        }

        let mut expired = Vec::new();
        let visit_end = self.visit(tables, &mut expired);
        for (key, partition, version) in expired {
            tables.values.set((&key, partition), None);
            if tables.contents == Contents::All {
                tables.dead.set((&key, partition), Some(version));
            }
            let expired_at = dead_ranges::visibility_end_time(version).unwrap_or(u64::MAX);
            tables.dead_from = tables.dead_from.max(expired_at);
        }
        visit_end
    }

    /// Adds entries to the page in key order. Expired values to take out of `tables.values` go to `expired`.
    /// `self.visits` measures the work done under the lock of the index, and at its limit the visit pauses.
    fn visit(
        &mut self,
        tables: &IndexTables,
        expired: &mut Vec<(Vec<u8>, PartitionId, Version)>,
    ) -> Result<VisitEnd, Miss> {
        let (start_key, start_partition) = &self.position;
        let from = (&start_key[..], *start_partition);
        let live_at = self.options.live_at;
        let mut values = tables.values.seek(from);
        // A listing without `live_at` also wants tombstones and expired values, so it merges both maps.
        let mut dead = if live_at.is_none() { Some(tables.dead.seek(from)) } else { None };

        loop {
            let cursor = match &mut dead {
                Some(dead) if is_before(dead, &values) => dead,
                _ => &mut values,
            };
            let entry = cursor.entry().filter(|((key, _), _)| *key < self.end);
            let Some(((key, partition), version)) = entry else { return Ok(VisitEnd::Finished) };

            if self.visits >= VISITS_PER_LOCK {
                self.position = (key.to_vec(), partition);
                return Ok(VisitEnd::Paused);
            }
            self.visits += 1;

            // After too many expired values, the rest are listed, so that the page ends and the caller sees progress.
            if let Some(now) = live_at
                && version.ended_by(now)
                && self.skipped_expired < MAX_SKIPPED_EXPIRED
            {
                self.skip_expired((key, partition), version, now, expired);
            } else if self.wants_partition(partition) {
                if !self.has_room_for(key) {
                    self.more = true;
                    return Ok(VisitEnd::Finished);
                }
                self.add((key, partition), version)?;
            }

            cursor.advance();
        }
    }

    fn wants_partition(&self, partition: PartitionId) -> bool {
        self.is_wanted.get(usize::from(partition.0)) == Some(&true)
    }

    /// Counts a skipped value, and adds it to `expired` unless it has only just expired.
    fn skip_expired(
        &mut self,
        (key, partition): (&[u8], PartitionId),
        version: Version,
        now: u64,
        expired: &mut Vec<(Vec<u8>, PartitionId, Version)>,
    ) {
        self.skipped_expired += 1;
        // A value leaves the live entries only if a listing with a slightly earlier clock also finds it expired.
        if version.ended_by(now.saturating_sub(CLOCK_MARGIN_MICROS)) {
            self.visits += VISITS_PER_MOVE;
            expired.push((key.to_vec(), partition, version));
        }
    }

    /// The first key of a page may exceed the limit of bytes.
    fn has_room_for(&self, key: &[u8]) -> bool {
        let bytes_fit = self.found.is_empty() || self.keys.len() + key.len() <= self.options.max_bytes;
        self.found.len() < self.options.limit && bytes_fit
    }

    /// Adds an entry, unless its record is corrupt or it is too much for a nonblocking page.
    fn add(&mut self, (key, partition): (&[u8], PartitionId), version: Version) -> Result<(), Miss> {
        let key_range = self.keys.len()..self.keys.len() + key.len();
        let has_max_values = self.options.with_values && self.found.len() >= MAX_NONBLOCKING_VALUES;
        let exceeds_nonblocking_limits = key_range.end > MAX_NONBLOCKING_KEY_BYTES || has_max_values;
        if version == CORRUPT || (self.is_nonblocking && exceeds_nonblocking_limits) {
            return Err(Miss::Unusable);
        }
        // All keys share one buffer, and an entry holds only the range of its key.
        self.found.push((key_range, partition, version));
        self.keys.extend_from_slice(key);
        Ok(())
    }

    /// Turns the entries into records. Returns `None` if one is unreadable, or if a nonblocking page would have to wait
    /// for the disk or for a sync.
    fn read(self, shared: &SharedStore) -> Option<ScanPage> {
        let mut page = ScanPage { items: Vec::with_capacity(self.found.len()), more: self.more, damaged: 0 };
        let keys = Bytes::from(self.keys);
        let mut page_bytes = 0;
        let mut unsynced = Vec::new();
        for (key_range, partition, version) in self.found {
            let key = Key::parse(keys.slice(key_range)).ok()?;
            let record = if self.options.with_values && version.is_value {
                let row = keyspace::record_row(partition, &key);
                let record = read_tracking_cache(shared, &row, self.is_nonblocking)?;
                // The index has only durable versions, but the engine may already show a newer one.
                if record.stamp != version.stamp && shared.in_flight.contains(&row, record.stamp) {
                    unsynced.push((row, record.stamp));
                }
                record
            } else {
                record_without_value(version)
            };

            page_bytes += key.as_bytes().len() + record.value_bytes();
            // A page takes its first item whatever its size, so that the listing advances.
            if !page.items.is_empty() && page_bytes > self.options.max_bytes {
                page.more = true;
                break;
            }
            page.items.push((key, record));
        }

        ensure_durable(shared, &unsynced, self.is_nonblocking).then_some(page)
    }
}

fn is_before(first: &Cursor<'_>, second: &Cursor<'_>) -> bool {
    first.entry().is_some_and(|(first, _)| second.entry().is_none_or(|(second, _)| first < second))
}

/// Waits for the sync of these rows, unless the page is nonblocking. Returns whether all are known to be durable.
fn ensure_durable(shared: &SharedStore, unsynced: &[(Bytes, Stamp)], is_nonblocking: bool) -> bool {
    if unsynced.is_empty() {
        return true;
    }
    if is_nonblocking {
        return false;
    }
    scan::await_durable(shared, unsynced.iter().map(|(row, stamp)| (&row[..], *stamp))).is_ok()
}

/// Like [`read_record`], but also updates the prediction of which rows are cached. A nonblocking read returns `None` if
/// the row is likely to need the disk.
fn read_tracking_cache(shared: &SharedStore, row: &[u8], is_nonblocking: bool) -> Option<Record> {
    let read = || read_record(shared, row, is_nonblocking);
    if !is_nonblocking {
        return shared.readers.read_blocking(row, read);
    }
    if shared.may_miss(row) {
        return None;
    }
    shared.readers.detect_miss(read)
}

/// Returns `None` if the record is missing or unreadable, or if a nonblocking read would have to fetch its chunks.
fn read_record(shared: &SharedStore, row: &[u8], is_nonblocking: bool) -> Option<Record> {
    let stored = shared.store.get(row).ok()??;
    let head = record::decode(row, &stored).ok()?;
    let is_inline = head.chunked_bytes == 0;
    if is_inline {
        let no_chunks = Bytes::new();
        return head.into_record(&stored, no_chunks).ok();
    }
    if is_nonblocking {
        return None;
    }
    shared.visible_record(row).ok().flatten()
}

fn record_without_value(Version { stamp, is_value, expires_at }: Version) -> Record {
    let value = Value { bytes: Bytes::new(), content_type: None, expires_at };
    Record { stamp, content: if is_value { Content::Value(value) } else { Content::Tombstone } }
}
