//! The order of a table's rows, for scans and for the flush.
//!
//! A new row is only appended to the block that covers it. A block is sorted when it is full or is read. Sorting many
//! rows at once costs far fewer cache misses than a binary search for each of them.

use std::ops::{Bound, RangeBounds};

use super::arena::{Arena, Span};

/// A block is split at this length, which bounds the time of one sort.
const BLOCK_ROWS: usize = 256;

#[derive(Default)]
pub(super) struct RowOrder {
    /// The first row of every block but the first. They are copies, so that finding a block stays in the CPU's cache.
    bounds: Vec<Box<[u8]>>,
    blocks: Vec<Block>,
}

#[derive(Default)]
struct Block {
    rows: Vec<Span>,
    is_sorted: bool,
}

impl Block {
    /// Sorts the block's rows if necessary, and returns them.
    fn sorted(&mut self, arena: &Arena) -> &[Span] {
        if !self.is_sorted {
            self.is_sorted = true;
            // The stable sort is used because it is fast when most rows are already in order.
            self.rows.sort_by_key(|row| arena.get(*row));
        }
        &self.rows
    }
}

impl RowOrder {
    /// Inserts a row that is not yet in the order.
    pub(super) fn insert(&mut self, arena: &Arena, row: Span) {
        if self.blocks.is_empty() {
            self.blocks.push(Block::default());
        }
        let at = self.block_of(arena.get(row));
        let block = &mut self.blocks[at];
        block.rows.push(row);
        block.is_sorted = false;
        if block.rows.len() == BLOCK_ROWS {
            // A full block is split in two, and its median row becomes the bound between them.
            let median = block.sorted(arena)[BLOCK_ROWS / 2];
            self.bounds.insert(at, arena.get(median).into());
            let upper_half = block.rows.split_off(BLOCK_ROWS / 2);
            self.blocks.insert(at + 1, Block { rows: upper_half, is_sorted: true });
        }
    }

    /// Returns the rows from a lower bound onward, in order.
    pub(super) fn starting_at<'a>(
        &'a mut self,
        arena: &'a Arena,
        from: Bound<&'a [u8]>,
    ) -> impl Iterator<Item = &'a [u8]> {
        let first_block = match from {
            Bound::Included(row) | Bound::Excluded(row) => self.block_of(row),
            Bound::Unbounded => 0,
        };
        let is_before_start =
            move |row: &Span| !RangeBounds::<[u8]>::contains(&(from, Bound::Unbounded), arena.get(*row));
        let sorted_rows_from_start = move |block: &'a mut Block| {
            let rows = block.sorted(arena);
            &rows[rows.partition_point(is_before_start)..]
        };
        self.blocks[first_block..].iter_mut().flat_map(sorted_rows_from_start).map(|row| arena.get(*row))
    }

    fn block_of(&self, row: &[u8]) -> usize {
        self.bounds.partition_point(|bound| **bound <= *row)
    }
}
