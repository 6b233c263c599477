//! The key ranges that were listed recently, each with its own index tables.
//!
//! The committer keeps every range current, so a range serves listings until it is evicted. The least recently listed
//! one goes first. Ranges of one [`Contents`] never overlap, and a page may continue from one into the next.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;

use bytes::Bytes;
use protocol::record::Version;

use super::IndexTables;
use super::tree::IndexKey;
use crate::storage::PageOptions;

/// Memory of a range besides its entries and bounds: mostly the first nodes of its maps.
const RANGE_OVERHEAD_BYTES: usize = 1024;
/// A range that writes have grown beyond this is dropped, so that it does not evict the others.
const MAX_RANGE_ENTRIES: u64 = 32_768;

/// The records that index tables hold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Contents {
    /// Tombstones and expired values too, as watches need them.
    #[default]
    All,
    /// Only values that may be live, so that a queue's deleted keys take no memory.
    Live,
}

impl Contents {
    pub(super) fn of(page: PageOptions) -> Self {
        if page.live_at.is_some() { Self::Live } else { Self::All }
    }
}

pub(super) struct ListedRange {
    /// The exclusive end.
    pub(super) end: Bytes,
    pub(super) tables: IndexTables,
    /// The range's key in [`ListedRanges::by_use`].
    last_use: u64,
    read_ahead: ReadAhead,
}

/// Whether a listing of a range fills the range after it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReadAhead {
    Off,
    Due,
    Started,
}

struct RangeId {
    contents: Contents,
    start: Bytes,
}

#[derive(Default)]
pub(super) struct ListedRanges {
    /// For each kind of [`Contents`], the ranges by their start.
    by_start: [BTreeMap<Bytes, ListedRange>; 2],
    by_use: BTreeMap<u64, RangeId>,
    uses: u64,
    bytes: usize,
}

impl ListedRanges {
    /// Calls `read` with the range that covers a key, and marks that range as used.
    pub(super) fn read<T>(
        &mut self,
        contents: Contents,
        key: &[u8],
        read: impl FnOnce(&mut ListedRange) -> T,
    ) -> Option<T> {
        self.uses += 1;
        let this_use = self.uses;
        let (previous_use, result) = self.update_covering(contents, key, |range| {
            let previous_use = std::mem::replace(&mut range.last_use, this_use);
            (previous_use, read(range))
        })?;

        if let Some(id) = self.by_use.remove(&previous_use) {
            self.by_use.insert(this_use, id);
        }
        Some(result)
    }

    /// Sets or removes an entry in the ranges that cover it. A range that grows too large is dropped, so that it does
    /// not evict the others.
    pub(super) fn set(&mut self, index_key: IndexKey<'_>, version: Option<Version>) {
        let (key, _) = index_key;
        for contents in [Contents::All, Contents::Live] {
            let changed = self.update_covering(contents, key, |range| {
                range.tables.set(index_key, version);
                (range.tables.entries(), range.last_use)
            });
            // Every use has its own number, so `last_use` identifies the range.
            if let Some((entries, last_use)) = changed
                && entries > MAX_RANGE_ENTRIES
            {
                self.remove_by_last_use(last_use);
            }
        }
    }

    /// Whether a fill from this key continues a range. At the end of a range only its read-ahead does, because the next
    /// prefix begins there too.
    pub(super) fn is_continued_at(&self, contents: Contents, key: &[u8]) -> bool {
        let mut before = self.by_start[contents as usize].range::<[u8], _>((Unbounded, Included(key)));
        before.next_back().is_some_and(|(_, range)| {
            key < &range.end[..] || (range.end == key && range.read_ahead == ReadAhead::Started)
        })
    }

    /// Returns where to read ahead of a listing that has reached a key, at most once for each range.
    pub(super) fn take_read_ahead(&mut self, contents: Contents, key: &[u8]) -> Option<Bytes> {
        let claim_read_ahead = |range: &mut ListedRange| {
            if range.read_ahead != ReadAhead::Due {
                return None;
            }
            range.read_ahead = ReadAhead::Started;
            Some(range.end.clone())
        };
        let range_end = self.update_covering(contents, key, claim_read_ahead).flatten()?;
        let is_already_indexed = self.covering(contents, &range_end).is_some();
        if is_already_indexed { None } else { Some(range_end) }
    }

    /// The bounds of the range that covers a key.
    fn covering(&self, contents: Contents, key: &[u8]) -> Option<Range<Bytes>> {
        let (start, range) =
            self.by_start[contents as usize].range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        (key < &range.end[..]).then(|| start.clone()..range.end.clone())
    }

    /// Narrows `keys` until every existing range is either inside or outside of them. The result may be empty.
    pub(super) fn without_partial_overlaps(&self, contents: Contents, keys: Range<Bytes>) -> Range<Bytes> {
        let first = self.covering(contents, &keys.start).filter(|range| range.start < keys.start);
        let last = self.covering(contents, &keys.end);
        first.map_or(keys.start, |range| range.end)..last.map_or(keys.end, |range| range.start)
    }

    /// Adds a range that is not empty and has no partial overlaps. It replaces the ranges inside it. With
    /// `starts_read_ahead`, the first page that ends in this range triggers the indexing of the keys after it.
    pub(super) fn insert(&mut self, Range { start, end }: Range<Bytes>, tables: IndexTables, starts_read_ahead: bool) {
        let contents = tables.contents;
        let inside = (Included(&start[..]), Excluded(&end[..]));
        while let Some((_, replaced)) = self.by_start[contents as usize].range::<[u8], _>(inside).next() {
            self.remove_by_last_use(replaced.last_use);
        }
        // The number of its last use identifies a range in `by_use`, which is the order of eviction.
        self.uses += 1;
        let read_ahead = if starts_read_ahead { ReadAhead::Due } else { ReadAhead::Off };
        let range = ListedRange { end, tables, last_use: self.uses, read_ahead };
        self.bytes += range_bytes(&start, &range);
        self.by_use.insert(self.uses, RangeId { contents, start: start.clone() });
        self.by_start[contents as usize].insert(start, range);
    }

    pub(super) fn evict_down_to(&mut self, max_bytes: usize) {
        while self.bytes > max_bytes
            && let Some((oldest, _)) = self.by_use.first_key_value()
        {
            self.remove_by_last_use(*oldest);
        }
    }

    /// Counts the memory in use again, without the running total.
    #[cfg(test)]
    pub(super) fn bytes(&self) -> usize {
        self.by_start.iter().flatten().map(|(start, range)| range_bytes(start, range)).sum()
    }

    /// Changes the range that covers a key, and accounts for its new size.
    fn update_covering<T>(
        &mut self,
        contents: Contents,
        key: &[u8],
        change: impl FnOnce(&mut ListedRange) -> T,
    ) -> Option<T> {
        let mut before = self.by_start[contents as usize].range_mut::<[u8], _>((Unbounded, Included(key)));
        let (_, range) = before.next_back().filter(|(_, range)| key < &range.end[..])?;
        self.bytes -= range.tables.bytes();
        let result = change(range);
        self.bytes += range.tables.bytes();
        Some(result)
    }

    fn remove_by_last_use(&mut self, last_use: u64) {
        if let Some(RangeId { contents, start }) = self.by_use.remove(&last_use)
            && let Some(range) = self.by_start[contents as usize].remove(&start)
        {
            self.bytes -= range_bytes(&start, &range);
        }
    }
}

fn range_bytes(start: &[u8], range: &ListedRange) -> usize {
    RANGE_OVERHEAD_BYTES + start.len() + range.end.len() + range.tables.bytes()
}
