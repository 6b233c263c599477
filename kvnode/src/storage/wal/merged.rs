//! The scan that merges the log's tables with the engine.
//!
//! The newest change of a row wins, and a removal hides the row. The scan holds no lock between two rows.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::entry::RowChange;
use super::table::WalTable;
use crate::storage::engine::{Error, Rows};

/// The rows of an engine with the changes of tables over them.
pub(super) struct MergedRows<'a> {
    /// The log's tables, newest first, each with its next change.
    tables: Vec<(Arc<WalTable>, Option<RowChange>)>,
    engine: std::iter::Fuse<Rows<'a>>,
    next_in_engine: Option<(Bytes, Bytes)>,
    end: Vec<u8>,
}

impl<'a> MergedRows<'a> {
    /// Starts a scan of `start..end`. The caller must take `tables` before it opens the `engine` scan. Otherwise a
    /// table that is flushed in between would be missing from both.
    pub(super) fn new(tables: impl Iterator<Item = Arc<WalTable>>, engine: Rows<'a>, start: &[u8], end: &[u8]) -> Self {
        let with_first = |table: Arc<WalTable>| {
            let first = table.first(Bound::Included(start));
            (table, first)
        };
        Self {
            tables: tables.map(with_first).collect(),
            engine: engine.fuse(),
            next_in_engine: None,
            end: end.to_vec(),
        }
    }

    /// Moves the engine's scan and every table past `row`, because its newest change hides all older versions.
    fn move_past(&mut self, row: &Bytes) {
        self.next_in_engine.take_if(|(stored_row, _)| *stored_row == *row);
        for (table, next) in &mut self.tables {
            if next.as_ref().is_some_and(|(next_row, _)| next_row == row) {
                *next = table.first(Bound::Excluded(&row[..]));
            }
        }
    }

    /// Returns the tables' change of the lowest row, unless the engine's next row or the scan's end comes first.
    fn next_logged_change(&self) -> Option<RowChange> {
        // Among equal rows, `min_by_key` returns the first, which is from the newest table.
        let change = self.tables.iter().filter_map(|(_, next)| next.as_ref()).min_by_key(|(row, _)| row)?;
        let (row, _) = change;
        let is_in_range = row[..] < self.end[..];
        let is_engine_first = self.next_in_engine.as_ref().is_some_and(|(stored_row, _)| stored_row < row);
        (is_in_range && !is_engine_first).then(|| change.clone())
    }
}

impl Iterator for MergedRows<'_> {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.next_in_engine.is_none() {
                match self.engine.next().transpose() {
                    Ok(stored) => self.next_in_engine = stored,
                    Err(error) => {
                        // The scan must not continue with the log's rows alone, which would leave gaps.
                        self.tables.clear();
                        return Some(Err(error));
                    }
                }
            }

            // The engine's row is next unless the log has a change at or before it.
            let Some((row, value)) = self.next_logged_change() else {
                return self.next_in_engine.take().map(Ok);
            };

            self.move_past(&row);

            // A change without a value is a removal, and yields nothing.
            if let Some(value) = value {
                return Some(Ok((row, value)));
            }
        }
    }
}
