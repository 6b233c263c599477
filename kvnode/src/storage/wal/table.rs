//! The rows of one half of the log, in memory, and the scan that merges such tables with the engine.
//!
//! Lookups use a hash map, and sorted blocks of its positions keep the order. A table only grows: a scan that holds one
//! still finds its rows after they have moved to the engine.

use std::borrow::Borrow;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use indexmap::IndexMap;
use indexmap::map::MutableKeys;
use parking_lot::RwLock;

use super::entry::Change;
use crate::storage::engine::{Error, Rows};

/// Memory of a row beyond its bytes: its places in the map and the order, and its allocation.
const ROW_OVERHEAD_BYTES: usize = 176;
const MAX_JOINED_BYTES: usize = 384;
/// A smaller row counts as this much. Flushing it takes about as long, and a store of small rows needs little other memory.
const MIN_ROW_BYTES: usize = 600;
/// A block of the order is split at this length, which bounds the positions that an insertion moves.
const BLOCK_ROWS: usize = 256;

#[derive(Default)]
pub(super) struct Table(RwLock<Contents>);

#[derive(Default)]
struct Contents {
    /// Each row's newest change, and the number of the first entry that changed it.
    rows: IndexMap<Packed, u64>,
    /// Positions in `rows`, sorted by row. No block is empty.
    order: Vec<Vec<usize>>,
    bytes: usize,
}

/// A change as the table stores it. It compares as its row.
enum Packed {
    /// The row and a short value in one allocation, and the length of the row.
    Joined(Arc<[u8]>, usize),
    /// A removal, or a value that is too long to be worth copying.
    Apart(Box<[u8]>, Option<Bytes>),
}

impl Packed {
    fn new((row, value): Change, buffer: &mut Vec<u8>) -> Self {
        let Some(short) = value.as_ref().filter(|value| value.len() <= MAX_JOINED_BYTES) else {
            return Self::Apart(row[..].into(), value);
        };
        buffer.clear();
        buffer.extend_from_slice(&row);
        buffer.extend_from_slice(short);
        Self::Joined(buffer[..].into(), row.len())
    }

    fn row(&self) -> &[u8] {
        match self {
            Self::Joined(both, row_bytes) => &both[..*row_bytes],
            Self::Apart(row, _) => row,
        }
    }

    fn value(&self) -> Option<Bytes> {
        match self {
            Self::Joined(both, row_bytes) => Some(Bytes::from_owner(Arc::clone(both)).slice(row_bytes..)),
            Self::Apart(_, value) => value.clone(),
        }
    }

    fn change(&self) -> Change {
        (Bytes::copy_from_slice(self.row()), self.value())
    }

    fn weight(&self) -> usize {
        let bytes = match self {
            Self::Joined(both, _) => both.len(),
            Self::Apart(row, value) => row.len() + value.as_ref().map_or(0, Bytes::len),
        };
        (bytes + ROW_OVERHEAD_BYTES).max(MIN_ROW_BYTES)
    }
}

impl Borrow<[u8]> for Packed {
    fn borrow(&self) -> &[u8] {
        self.row()
    }
}

impl Hash for Packed {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.row().hash(state);
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Self) -> bool {
        self.row() == other.row()
    }
}

impl Eq for Packed {}

impl Contents {
    /// The block and the offset after the last row that is below the bound.
    fn seek(&self, from: Bound<&[u8]>) -> (usize, usize) {
        let rows = self.rows.keys();
        let is_below = |at: &usize| !RangeBounds::<[u8]>::contains(&(from, Bound::Unbounded), rows[*at].row());
        let block = self.order.partition_point(|block| is_below(&block[0])).saturating_sub(1);
        (block, self.order.get(block).map_or(0, |block| block.partition_point(is_below)))
    }

    fn sort_in(&mut self, position: usize) {
        let (at, offset) = self.seek(Bound::Included(self.rows.keys()[position].row()));
        let Some(block) = self.order.get_mut(at) else { return self.order.push(vec![position]) };
        block.insert(offset, position);
        if block.len() == BLOCK_ROWS {
            let upper = block.split_off(BLOCK_ROWS / 2);
            self.order.insert(at + 1, upper);
        }
    }

    fn starting_at(&self, from: Bound<&[u8]>) -> impl Iterator<Item = &Packed> {
        let (block, offset) = self.seek(from);
        let blocks = self.order[block..].iter().enumerate();
        let positions = blocks.flat_map(move |(number, block)| &block[if number == 0 { offset } else { 0 }..]);
        positions.filter_map(|at| Some(self.rows.get_index(*at)?.0))
    }
}

impl Table {
    /// Adds the changes of the entry with this number.
    pub(super) fn insert(&self, number: u64, changes: Vec<Change>) {
        let mut buffer = Vec::new();
        let changes: Vec<_> = changes.into_iter().map(|change| Packed::new(change, &mut buffer)).collect();
        let contents = &mut *self.0.write();
        for change in changes {
            contents.bytes += change.weight();
            if let Some((_, known, _)) = contents.rows.get_full_mut2(change.row()) {
                contents.bytes -= std::mem::replace(known, change).weight();
            } else {
                let (position, _) = contents.rows.insert_full(change, number);
                contents.sort_in(position);
            }
        }
    }

    /// `None` if the table has no change of the row, and `Some(None)` if it removes it.
    pub(super) fn get(&self, row: &[u8]) -> Option<Option<Bytes>> {
        self.0.read().rows.get_key_value(row).map(|(packed, _)| packed.value())
    }

    /// Whether an entry up to this number changes the row.
    pub(super) fn is_changed_by(&self, row: &[u8], number: u64) -> bool {
        self.0.read().rows.get(row).is_some_and(|first| *first <= number)
    }

    /// The first change within a lower bound.
    fn first(&self, from: Bound<&[u8]>) -> Option<Change> {
        self.0.read().starting_at(from).next().map(Packed::change)
    }

    /// The first changes within a lower bound that make up at least `bytes` of [`Table::bytes`], and their exact part.
    pub(super) fn part(&self, from: Bound<&[u8]>, bytes: usize) -> (Vec<Change>, usize) {
        let (mut changes, mut taken) = (Vec::new(), 0);
        for packed in self.0.read().starting_at(from) {
            changes.push(packed.change());
            taken += packed.weight();
            if taken >= bytes {
                break;
            }
        }
        (changes, taken)
    }

    /// An upper estimate of its memory; 0 only if it is empty.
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]

        #[test]
        fn the_table_is_a_sorted_map(steps in prop::collection::vec((0..1500u16, prop::option::of(0..3usize)), 0..2000)) {
            let (table, mut model) = (Table::default(), BTreeMap::new());
            let row = |number: u16| Bytes::from(number.to_string());
            for (number, length) in steps {
                let value = length.map(|length| Bytes::from(vec![b'9'; length * MAX_JOINED_BYTES]));
                table.insert(1, vec![(row(number), value.clone())]);
                model.insert(row(number), value);
            }
            for row in (0..1500).map(row) {
                prop_assert_eq!(table.get(&row), model.get(&row).cloned());
                for from in [Bound::Included(&row[..]), Bound::Excluded(&row[..])] {
                    let expected = model.range::<[u8], _>((from, Bound::Unbounded)).next();
                    prop_assert_eq!(table.first(from), expected.map(|(row, value)| (row.clone(), value.clone())));
                }
            }
            prop_assert_eq!(table.part(Bound::Unbounded, usize::MAX), (model.into_iter().collect(), table.bytes()));
        }
    }
}
