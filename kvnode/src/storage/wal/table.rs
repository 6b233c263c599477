//! The rows of one half of the log, in memory, and the scan that merges such tables with the engine.
//!
//! Lookups use a hash map, and a set keeps the order. A table only grows: a scan that holds one still finds its rows
//! after they have moved to the engine.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use super::entry::Change;
use crate::storage::engine::{Error, Rows};

/// Memory of a row beyond its bytes: its places in the map and the set, and two reference counts.
const ROW_OVERHEAD_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct Table(RwLock<Contents>);

#[derive(Default)]
struct Contents {
    /// Each row's newest value, and the number of the first entry that changed it.
    values: HashMap<Bytes, (Option<Bytes>, u64)>,
    order: BTreeSet<Bytes>,
    bytes: usize,
}

/// A row's part of [`Table::bytes`].
pub(super) fn weight(row: &[u8], value: Option<&Bytes>) -> usize {
    row.len() + value.map_or(0, Bytes::len) + ROW_OVERHEAD_BYTES
}

impl Table {
    /// Adds the changes of the entry with this number.
    pub(super) fn insert(&self, number: u64, changes: Vec<Change>) {
        let contents = &mut *self.0.write();
        for (row, value) in changes {
            contents.bytes += weight(&row, value.as_ref());
            if let Some((known, _)) = contents.values.get_mut(&row) {
                contents.bytes -= weight(&row, std::mem::replace(known, value).as_ref());
            } else {
                contents.order.insert(row.clone());
                contents.values.insert(row, (value, number));
            }
        }
    }

    /// `None` if the table has no change of the row, and `Some(None)` if it removes it.
    pub(super) fn get(&self, row: &[u8]) -> Option<Option<Bytes>> {
        self.0.read().values.get(row).map(|(value, _)| value.clone())
    }

    /// Whether an entry up to this number changes the row.
    pub(super) fn is_changed_by(&self, row: &[u8], number: u64) -> bool {
        self.0.read().values.get(row).is_some_and(|(_, first)| *first <= number)
    }

    /// The first change within a lower bound.
    pub(super) fn first(&self, from: Bound<&[u8]>) -> Option<Change> {
        let contents = self.0.read();
        let row = contents.order.range::<[u8], _>((from, Bound::Unbounded)).next()?;
        Some((row.clone(), contents.values.get(row)?.0.clone()))
    }

    /// An estimate of its memory; 0 only if it is empty.
    pub(super) fn bytes(&self) -> usize {
        self.0.read().bytes
    }
}

/// The rows of an engine with the changes of tables over them.
pub(super) struct Merged<'a> {
    /// The newest first, each with its next change.
    tables: Vec<(Arc<Table>, Option<Change>)>,
    engine: std::iter::Fuse<Rows<'a>>,
    stored: Option<(Bytes, Bytes)>,
    end: Vec<u8>,
}

impl<'a> Merged<'a> {
    /// `engine` must have been opened after the tables were taken, or it could miss the rows of a table between them.
    pub(super) fn new(tables: impl Iterator<Item = Arc<Table>>, engine: Rows<'a>, start: &[u8], end: &[u8]) -> Self {
        let with_first = |table: Arc<Table>| {
            let first = table.first(Bound::Included(start));
            (table, first)
        };
        Self { tables: tables.map(with_first).collect(), engine: engine.fuse(), stored: None, end: end.to_vec() }
    }
}

impl Iterator for Merged<'_> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.stored.is_none() {
                match self.engine.next().transpose() {
                    Ok(stored) => self.stored = stored,
                    Err(error) => {
                        self.tables.clear();
                        return Some(Err(error));
                    }
                }
            }
            // Of equal rows `min_by_key` returns the first, which is the newest.
            let change = self.tables.iter().filter_map(|(_, next)| next.as_ref()).min_by_key(|change| &change.0);
            let is_next = |row: &Bytes| row[..] < self.end[..] && self.stored.as_ref().is_none_or(|it| *row <= it.0);
            let Some((row, value)) = change.filter(|(row, _)| is_next(row)).cloned() else {
                return self.stored.take().map(Ok);
            };
            self.stored.take_if(|stored| stored.0 == row);
            for (table, next) in &mut self.tables {
                if next.as_ref().is_some_and(|next| next.0 == row) {
                    *next = table.first(Bound::Excluded(&row[..]));
                }
            }
            if let Some(value) = value {
                return Some(Ok((row, value)));
            }
        }
    }
}
