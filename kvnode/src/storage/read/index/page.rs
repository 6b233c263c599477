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

use super::fill::exclusive_end;
use super::ranges::Contents;
use super::tree::Cursor;
use super::{CORRUPT, IndexState, IndexTables};
use crate::storage::Storage;
use crate::storage::format::{keyspace, record};
use crate::storage::read::dead_ranges;
use crate::storage::read::scan::{self, MAX_PAGE_BYTES, PageOptions, ScanPage};
use crate::storage::shared::SharedStore;

/// Entries that are visited under one hold of the lock: tens of microseconds. A short page takes one hold.
const VISITS_PER_HOLD: usize = 4096;
/// Cost of moving an expired value to the dead entries, measured in visits.
const VISITS_PER_MOVE: usize = 32;
/// Cost of entering a listed range, measured in visits.
const VISITS_PER_RANGE: usize = 16;
/// Maximum expired values that a page skips. Later ones are listed, to show the caller the progress.
const MAX_SKIPPED_EXPIRED: usize = 20_000;
/// Microseconds for which a value must be expired before it is moved, because estimates of the time vary a little.
pub(super) const MOVE_DELAY_MICROS: u64 = 1_000_000;
/// Limits of a short page: its number of values, none of which may be chunked, and its key bytes.
const SHORT_VALUES: usize = 32;
const SHORT_KEY_BYTES: usize = 128 << 10;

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
        let read = || PageCollector::new(partitions, start, end, options, false).page(self.shared());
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
        PageCollector::new(partitions, start, end, options, true).page(self.shared()).ok()
    }
}

/// Why the index gave no page.
enum Miss {
    /// The page reaches keys that are in no listed range.
    NotCovered,
    /// Any reason that a fill would not remove.
    Unusable,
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
    is_short: bool,
    /// All keys of the page, in one allocation.
    keys: Vec<u8>,
    found: Vec<(Range<usize>, PartitionId, Version)>,
    passed: usize,
    /// The work done under the current hold of the lock.
    visits: usize,
    more: bool,
}

impl<'a> PageCollector<'a> {
    fn new(partitions: &'a [PartitionId], start: &[u8], end: &'a [u8], options: PageOptions, is_short: bool) -> Self {
        let mut is_wanted = vec![false; partitions.iter().max().map_or(0, |last| usize::from(last.0) + 1)];
        partitions.iter().for_each(|partition| is_wanted[usize::from(partition.0)] = true);
        let options = PageOptions { max_bytes: options.max_bytes.min(MAX_PAGE_BYTES), ..options };
        let position = (start.to_vec(), PartitionId(0));
        let keys = Vec::new();
        let found = Vec::new();
        let end = exclusive_end(end);
        Self { partitions, is_wanted, position, end, options, is_short, keys, found, passed: 0, visits: 0, more: false }
    }

    fn page(mut self, shared: &SharedStore) -> Result<ScanPage, Miss> {
        let generation = shared.generation();
        loop {
            let mut state = shared.index.state.lock();
            if self.collect_during_hold(&mut state)? {
                break;
            } else if self.is_short {
                return Err(Miss::Unusable);
            }
            MutexGuard::unlock_fair(state);
        }
        let page = self.read(shared).ok_or(Miss::Unusable)?;
        shared.check_not_rolled_back(generation).map(|()| page).map_err(|_| Miss::Unusable)
    }

    /// Visits some entries of the whole index, or else of adjacent ranges; true if no more are needed.
    fn collect_during_hold(&mut self, state: &mut IndexState) -> Result<bool, Miss> {
        self.visits = 0;
        if let Some(whole) = state.whole.as_mut().filter(|whole| whole.is_complete) {
            return self.collect(&mut whole.tables).ok_or(Miss::Unusable);
        }
        if !state.fills.covers(self.partitions) {
            return Err(Miss::NotCovered);
        }
        while self.visits < VISITS_PER_HOLD {
            let key = self.position.0.clone();
            let contents = Contents::of(self.options);
            let visited =
                state.ranges.read(contents, &key, |range| (self.collect(&mut range.tables), range.end.clone()));
            match visited.ok_or(Miss::NotCovered)? {
                (Some(true), end) if !self.more && &end[..] < self.end => {
                    self.position = (end.to_vec(), PartitionId(0));
                }
                (is_complete, _) => return is_complete.ok_or(Miss::Unusable),
            }
            self.visits += VISITS_PER_RANGE;
        }
        Ok(false)
    }

    /// Visits some entries; true if these tables have no more for the page, none if the index cannot serve it.
    fn collect(&mut self, tables: &mut IndexTables) -> Option<bool> {
        if self.options.live_at.is_some_and(|now| now < tables.dead_from) {
            // The clock was set back, so some of the dead values are live again.
            return None;
        }
        let mut expired = Vec::new();
        let is_complete = self.visit(tables, &mut expired);
        for (key, partition, version) in expired {
            tables.values.set((&key, partition), None);
            if tables.contents == Contents::All {
                tables.dead.set((&key, partition), Some(version));
            }
            tables.dead_from = tables.dead_from.max(dead_ranges::visibility_end_time(version).unwrap_or(u64::MAX));
        }
        is_complete
    }

    fn visit(&mut self, tables: &IndexTables, expired: &mut Vec<(Vec<u8>, PartitionId, Version)>) -> Option<bool> {
        let from = (&self.position.0[..], self.position.1);
        let live_at = self.options.live_at;
        let mut values = tables.values.seek(from);
        let mut dead = live_at.is_none().then(|| tables.dead.seek(from));
        loop {
            let cursor = match &mut dead {
                Some(dead) if is_before(dead, &values) => dead,
                _ => &mut values,
            };
            let entry = cursor.entry().filter(|((key, _), _)| *key < self.end);
            let Some(((key, partition), version)) = entry else { return Some(true) };

            if self.visits >= VISITS_PER_HOLD {
                self.position = (key.to_vec(), partition);
                return Some(false);
            }
            self.visits += 1;

            let is_wanted = self.is_wanted.get(usize::from(partition.0)) == Some(&true);
            if let Some(now) = live_at.filter(|now| self.passed < MAX_SKIPPED_EXPIRED && version.ended_by(*now)) {
                self.passed += 1;
                if version.ended_by(now.saturating_sub(MOVE_DELAY_MICROS)) {
                    self.visits += VISITS_PER_MOVE;
                    expired.push((key.to_vec(), partition, version));
                }
            } else if is_wanted && !self.add((key, partition), version)? {
                self.more = true;
                return Some(true);
            }

            cursor.advance();
        }
    }

    /// Adds an entry; false if it does not fit, none if the index cannot serve it.
    fn add(&mut self, (key, partition): (&[u8], PartitionId), version: Version) -> Option<bool> {
        let count = self.found.len();
        let bytes = self.keys.len() + key.len();
        if count >= self.options.limit || (count > 0 && bytes > self.options.max_bytes) {
            return Some(false);
        }
        let is_long = bytes > SHORT_KEY_BYTES || (self.options.with_values && count >= SHORT_VALUES);
        if version == CORRUPT || (self.is_short && is_long) {
            return None;
        }
        self.found.push((self.keys.len()..bytes, partition, version));
        self.keys.extend_from_slice(key);
        Some(true)
    }

    /// Turns the entries into records.
    fn read(self, shared: &SharedStore) -> Option<ScanPage> {
        let mut page = ScanPage { items: Vec::with_capacity(self.found.len()), more: self.more, damaged: 0 };
        let keys = Bytes::from(self.keys);
        let mut bytes = 0;
        let mut in_flight = Vec::new();
        for (range, partition, version) in self.found {
            let key = Key::parse(keys.slice(range)).ok()?;
            let record = if self.options.with_values && version.is_value {
                let row = keyspace::record_row(partition, &key);
                let read = || read_record(shared, &row, self.is_short);
                let record = match self.is_short {
                    true if shared.may_miss(&row) => return None,
                    true => shared.readers.detect_miss(read)?,
                    false => shared.readers.read_blocking(&row, read)?,
                };
                if record.stamp != version.stamp && shared.in_flight.contains(&row, record.stamp) {
                    in_flight.push((row, record.stamp));
                }
                record
            } else {
                record_without_value(version)
            };

            bytes += key.as_bytes().len() + record.value_bytes();
            if !page.items.is_empty() && bytes > self.options.max_bytes {
                page.more = true;
                break;
            }
            page.items.push((key, record));
        }

        if !in_flight.is_empty() {
            (!self.is_short).then_some(())?;
            scan::await_durable(shared, in_flight.iter().map(|(row, stamp)| (&row[..], *stamp))).ok()?;
        }
        Some(page)
    }
}

fn is_before(one: &Cursor<'_>, other: &Cursor<'_>) -> bool {
    one.entry().is_some_and(|(one, _)| other.entry().is_none_or(|(other, _)| one < other))
}

fn read_record(shared: &SharedStore, row: &[u8], is_short: bool) -> Option<Record> {
    let stored = shared.store.get(row).ok()??;
    let head = record::decode(row, &stored).ok()?;
    match head.chunked_bytes {
        0 => head.into_record(&stored, Bytes::new()).ok(),
        _ if is_short => None,
        _ => shared.visible_record(row).ok()?,
    }
}

fn record_without_value(Version { stamp, is_value, expires_at }: Version) -> Record {
    let value = Value { bytes: Bytes::new(), content_type: None, expires_at };
    Record { stamp, content: if is_value { Content::Value(value) } else { Content::Tombstone } }
}
