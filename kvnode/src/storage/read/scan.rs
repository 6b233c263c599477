//! Pages of records in key order over several partitions: a k-way merge of one engine scan per partition.
//!
//! A page is bounded in items and bytes. It is not a snapshot: each record is current as of when the scan reached it.
//! Like every read it returns only durable records, and may wait for one sync to ensure that. It must therefore run on
//! a thread that may block, never in a completion callback.

mod source;
mod unreadable;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::mpsc;

use bytes::Bytes;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Value};
use protocol::stamp::Stamp;

use self::source::{DeadRowSkipper, PartitionScan};
use crate::storage::ReadError;
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::{keyspace, record};
use crate::storage::shared::SharedStore;

/// Maximum key and value bytes in a multi-record page. This bounds memory per request, and leaves room for stamps and
/// content types within a peer frame.
pub(in crate::storage) const MAX_PAGE_BYTES: usize = 3 << 20;

/// A page of records in key order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScanPage {
    /// The records, tombstones included; values are empty unless asked for.
    pub items: Vec<(Key, Record)>,
    /// True if the range has more records after the last item.
    pub more: bool,
    /// Number of corrupt records skipped. Only [`crate::storage::Storage::scan_intact`] skips any.
    pub damaged: u64,
}

/// The size and content of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct PageOptions {
    /// Maximum number of records in a page.
    pub limit: usize,
    /// Most bytes of keys and values, up to 3 MiB. A page has one record however large that is.
    pub max_bytes: usize,
    /// Whether values are read.
    pub with_values: bool,
    /// Lets the scan leave out tombstones, and values that are expired at this wall time in microseconds. The cost of
    /// the page then follows the records that it returns. Some dead records may still be among them.
    pub live_at: Option<u64>,
}

impl PageOptions {
    /// Creates options for a page of all records, including tombstones.
    #[must_use]
    pub(crate) fn new(limit: usize, with_values: bool) -> Self {
        Self { limit, max_bytes: MAX_PAGE_BYTES, with_values, live_at: None }
    }
}

/// The kind of rows to scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum RowKind {
    Records,
    /// Acceptor states for conditional writes, each encoded as a value. They may not be durable yet.
    Votes,
}

/// The parameters of a scan.
pub(in crate::storage) struct ScanQuery<'a> {
    pub(in crate::storage) rows: RowKind,
    pub(in crate::storage) partitions: &'a [PartitionId],
    pub(in crate::storage) start: &'a [u8],
    pub(in crate::storage) end: &'a [u8],
    pub(in crate::storage) page: PageOptions,
    pub(in crate::storage) on_corrupt: OnCorrupt,
}

/// How a scan handles a corrupt record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum OnCorrupt {
    /// The scan fails.
    Fail,
    /// The record is counted and left out.
    Skip,
    /// The key is listed with a tombstone at [`Stamp::ZERO`], which no write has. A block that the engine cannot read
    /// is listed as an empty value at that stamp, under the last key that it may hold.
    Mark,
}

/// A page, and the row of each of its items.
pub(in crate::storage) struct PageWithRows {
    pub(super) page: ScanPage,
    pub(super) rows: Vec<Bytes>,
}

/// Reads one page; blocks for at most the syncs under way.
pub(in crate::storage) fn read_page(shared: &SharedStore, query: &ScanQuery<'_>) -> Result<ScanPage, ReadError> {
    read_page_with_rows(shared, query).map(|read| read.page)
}

pub(super) fn read_page_with_rows(shared: &SharedStore, query: &ScanQuery<'_>) -> Result<PageWithRows, ReadError> {
    let generation = shared.generation();
    let PageWithRows { page, rows } = merge_partition_scans(shared, query)?;
    await_durable(shared, rows.iter().zip(&page.items).map(|(row, (_, record))| (&row[..], record.stamp)))?;
    shared.check_not_rolled_back(generation)?;
    Ok(PageWithRows { page, rows })
}

/// Blocks until every record that was read, given by its row and stamp, is durable.
pub(in crate::storage) fn await_durable<'a>(
    shared: &SharedStore,
    read: impl Iterator<Item = (&'a [u8], Stamp)>,
) -> Result<(), ReadError> {
    let (sender, receiver) = mpsc::channel();
    for (row, stamp) in read {
        if shared.in_flight.contains(row, stamp) {
            let sender = sender.clone();
            let waiter = Box::new(move |outcome| drop(sender.send(outcome)));
            shared.in_flight.call_when_durable(row, stamp, waiter);
        }
    }

    // The loop ends when the last waiter has dropped its clone of the sender.
    drop(sender);
    for outcome in receiver {
        outcome.map_err(|reason| ReadError::Failed { reason })?;
    }
    Ok(())
}

/// Reads one page in key order. Its records may not be durable yet.
fn merge_partition_scans(shared: &SharedStore, query: &ScanQuery<'_>) -> Result<PageWithRows, ReadError> {
    let mut merged = MergedScan::new(shared, query)?;
    let mut page = ScanPage::default();
    let mut rows = Vec::new();
    let mut bytes = 0;
    while let Some((key, row, stored)) = merged.next()? {
        if page.items.len() >= query.page.limit {
            page.more = true;
            break;
        }

        let Some(record) = record_to_list(shared, query, &row, stored)? else {
            page.damaged += 1;
            continue;
        };

        bytes += key.as_bytes().len() + record.value_bytes();
        // The first item may exceed the limit, or a listing could never get past it.
        if !page.items.is_empty() && bytes > query.page.max_bytes.min(MAX_PAGE_BYTES) {
            page.more = true;
            break;
        }
        page.items.push((key, record));
        rows.push(row);
    }

    Ok(PageWithRows { page, rows })
}

/// Returns the record or corruption marker to list for a row, or `None` if the query skips it as corrupt. `stored` is
/// `None` for a block that the engine cannot read.
fn record_to_list(
    shared: &SharedStore,
    query: &ScanQuery<'_>,
    row: &Bytes,
    stored: Option<Bytes>,
) -> Result<Option<Record>, ReadError> {
    let Some(stored) = stored else { return Ok(Some(unreadable_block_marker())) };
    match read_record(shared, row, &stored, query.page.with_values) {
        Err(ReadError::Damaged) if query.on_corrupt == OnCorrupt::Mark => Ok(Some(corrupt_record_marker())),
        Err(ReadError::Damaged) if query.on_corrupt == OnCorrupt::Skip => Ok(None),
        read => read.map(Some),
    }
}

fn corrupt_record_marker() -> Record {
    Record { stamp: Stamp::ZERO, content: Content::Tombstone }
}

fn unreadable_block_marker() -> Record {
    let empty = Value { bytes: Bytes::new(), content_type: None, expires_at: None };
    Record { stamp: Stamp::ZERO, content: Content::Value(empty) }
}

/// Decodes the record in a scanned row. Unless `with_value` is set, a value keeps its metadata but has no bytes.
fn read_record(shared: &SharedStore, row: &Bytes, stored: &Bytes, with_value: bool) -> Result<Record, ReadError> {
    let damaged = |_damage| shared.read_error(ChunkReadError::Corrupt);
    let head = record::decode(row, stored).map_err(damaged)?;
    // A long value is stored in separate chunk rows, so the whole record is looked up again.
    if with_value && head.chunked_bytes > 0 {
        // The record may have been deleted and collected since its head was read.
        let deleted = Record { stamp: head.version.stamp, content: Content::Tombstone };
        return Ok(shared.visible_record(row)?.unwrap_or(deleted));
    }

    let no_chunks = Bytes::new();
    let mut record = head.into_record(stored, no_chunks).map_err(damaged)?;
    if let Content::Value(value) = &mut record.content
        && !with_value
    {
        value.bytes = Bytes::new();
    }
    Ok(record)
}

/// Returns the range of rows that the query covers in one partition.
fn row_range(query: &ScanQuery<'_>, partition: PartitionId) -> keyspace::RowRange {
    let records = keyspace::record_range(partition, query.start, query.end);
    match query.rows {
        RowKind::Records => records,
        RowKind::Votes => keyspace::proposal_range(records),
    }
}

/// A key, its row and its stored head; no head for an unreadable block.
type ScanItem = (Key, Bytes, Option<Bytes>);

struct MergedScan<'a> {
    shared: &'a SharedStore,
    sources: Vec<PartitionScan<'a>>,
    skipping: Option<DeadRowSkipper>,
    marks_unreadable_blocks: bool,
    /// The next item of each source that has one; keys first, so that the heap orders by key.
    heads: BinaryHeap<Reverse<(ScanItem, usize)>>,
}

impl<'a> MergedScan<'a> {
    /// Opens a scan for each partition of the query, and puts the first row of each on the merge heap.
    fn new(shared: &'a SharedStore, query: &ScanQuery<'_>) -> Result<Self, ReadError> {
        let mut sources = Vec::with_capacity(query.partitions.len());
        for partition in query.partitions {
            let (start, end) = row_range(query, *partition);
            if start < end {
                sources.push(PartitionScan::new(shared, (start, end)));
            }
        }
        let skipping = query.page.live_at.map(DeadRowSkipper::at);
        let heads = BinaryHeap::with_capacity(sources.len());
        let marks_unreadable_blocks = query.on_corrupt == OnCorrupt::Mark;
        let mut merge = Self { shared, sources, skipping, marks_unreadable_blocks, heads };
        for index in 0..merge.sources.len() {
            merge.advance(index)?;
        }
        Ok(merge)
    }

    /// Pushes the next row of the source at `index` onto the merge heap, if it has one.
    fn advance(&mut self, index: usize) -> Result<(), ReadError> {
        let source = &mut self.sources[index];
        let next = if self.marks_unreadable_blocks {
            source.next_past_unreadable()
        } else {
            // Only an unreadable block lacks a head, and here it is an error.
            let with_head = |(row, stored)| (row, Some(stored));
            source.next(self.skipping.as_mut()).map(|next| next.map(with_head))
        };
        let next = next.map_err(|error| self.shared.read_error(ChunkReadError::Engine(error)))?;

        if let Some((row, stored)) = next {
            let key = keyspace::key_of_row(&row).ok_or_else(|| self.shared.read_error(ChunkReadError::Corrupt))?;
            let item: ScanItem = (key, row, stored);
            self.heads.push(Reverse((item, index)));
        }
        Ok(())
    }

    fn next(&mut self) -> Result<Option<ScanItem>, ReadError> {
        let Some(Reverse((next, index))) = self.heads.pop() else { return Ok(None) };
        self.advance(index)?;
        Ok(Some(next))
    }
}
