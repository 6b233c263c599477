//! The rows of one partition for a scan: all of them, or only those that may be live.
//!
//! A source that leaves out dead rows jumps over known [`dead_ranges`] and records the runs that it finds. It may still
//! yield a dead row: one that is not durable yet, or any once the scan has used up its budget.

use bytes::Bytes;

use super::unreadable;
use crate::storage::engine;
use crate::storage::format::keyspace::{KEY_OFFSET, RowRange};
use crate::storage::format::record;
use crate::storage::read::dead_ranges;
use crate::storage::shared::SharedStore;

/// Maximum dead rows that one scan skips: tens of milliseconds of work. The rest is left to the next page.
const MAX_SKIPPED_ROWS: usize = 20_000;
/// Minimum run of dead rows that is recorded as a range. A shorter run is faster to read than to seek past.
const MIN_RUN: usize = 8;
/// Rows read per hold of the dead ranges' lock, which the committer also needs.
const ROWS_PER_STEP: usize = 64;

/// State that the sources of one scan share for skipping dead rows.
pub(super) struct DeadRowSkipper {
    /// A wall time in microseconds that has certainly passed.
    now: u64,
    budget: usize,
}

impl DeadRowSkipper {
    pub(super) fn at(now: u64) -> Self {
        Self { now, budget: MAX_SKIPPED_ROWS }
    }

    /// Skips a row if it is a durable tombstone or expired value, and returns when it became dead.
    fn pass(&mut self, shared: &SharedStore, row: &[u8], stored: &[u8]) -> Option<u64> {
        let version = record::decode_without_checksum(stored).ok()?.version;
        let dead_from = dead_ranges::visibility_end_time(version).filter(|from| *from <= self.now)?;
        // Only a skipped row is verified here. The others are verified when their records are read.
        record::decode(row, stored).ok()?;
        self.budget = self.budget.checked_sub(1)?;
        (!shared.in_flight.contains(row, version.stamp)).then_some(dead_from)
    }
}

/// An ordered scan of one range of rows.
pub(super) struct PartitionScan<'a> {
    shared: &'a SharedStore,
    /// The engine's row iterator, opened lazily at `position`.
    rows: Option<engine::Rows<'a>>,
    /// Where the current run of dead rows starts.
    position: Vec<u8>,
    end: Vec<u8>,
    /// The last row of the latest unreadable block; empty before the first.
    block_end: Vec<u8>,
}

impl<'a> PartitionScan<'a> {
    pub(super) fn new(shared: &'a SharedStore, (position, end): RowRange) -> Self {
        Self { shared, rows: None, position, end, block_end: Vec::new() }
    }

    /// The next row and its stored head.
    pub(super) fn next(
        &mut self,
        skipping: Option<&mut DeadRowSkipper>,
    ) -> Result<Option<(Bytes, Bytes)>, engine::Error> {
        let Some(skipping) = skipping else { return self.read() };

        let mut run = 0;
        if self.rows.is_none()
            && let Some(end) = self.shared.dead_ranges.lock().end_of(&self.position, skipping.now)
        {
            // A known range is extended by every dead row behind it.
            (self.position, run) = (end, MIN_RUN - 1);
        }

        while let Some((row, stored)) = self.read()? {
            if skipping.pass(self.shared, &row, &stored).is_none() {
                self.move_past(&row);
                return Ok(Some((row, stored)));
            }

            run += 1;
            if run == MIN_RUN {
                self.rows = None;
                while self.skip(skipping)? {}
                run = 0;
            }
        }
        Ok(None)
    }

    /// The next row and its stored head, or without a head the last possible row of a block that cannot be read. Rows
    /// that the log holds are readable, and split such a block.
    pub(super) fn next_past_unreadable(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, engine::Error> {
        let mut read = self.read();
        if is_unreadable(&read) {
            // An iterator that reads ahead fails earlier than a new one.
            (self.rows, self.position) = (None, unreadable::first_row_from(&self.position));
            read = self.read();
        }

        if !is_unreadable(&read) {
            let next = read?;
            next.iter().for_each(|(row, _)| self.move_past(row));
            return Ok(next.map(|(row, stored)| (row, Some(stored))));
        }

        self.rows = None;
        if self.block_end < self.position {
            self.block_end = unreadable::last_row(&self.position, |start| {
                let first = (start < &self.end[..]).then(|| self.shared.store.scan(start, &self.end).next());
                let first = first.flatten().transpose();
                if is_unreadable(&first) { Ok(true) } else { first.map(|_| false) }
            })?;
        }

        let logged = self.shared.disk.as_ref().and_then(|disk| disk.wal.first_logged(&self.position, &self.end));
        let last = match logged.filter(|(row, _)| row[..] <= self.block_end[..]) {
            Some((row, stored)) if row == self.position => {
                self.move_past(&row);
                return Ok(Some((row, Some(stored))));
            }
            Some((row, _)) => unreadable::row_before(&row),
            None => self.block_end.clone(),
        };

        self.move_past(&last);
        // No key is empty, so nothing was skipped.
        if last.len() == KEY_OFFSET { self.next_past_unreadable() } else { Ok(Some((last.into(), None))) }
    }

    fn read(&mut self) -> Result<Option<(Bytes, Bytes)>, engine::Error> {
        if self.position >= self.end {
            return Ok(None);
        }
        self.rows.get_or_insert_with(|| self.shared.store.scan(&self.position, &self.end)).next().transpose()
    }

    fn move_past(&mut self, row: &[u8]) {
        self.position.clear();
        self.position.extend_from_slice(row);
        self.position.push(0);
    }

    /// Moves over a known range or some dead rows, and records those; false at the end of the run.
    fn skip(&mut self, skipping: &mut DeadRowSkipper) -> Result<bool, engine::Error> {
        let shared = self.shared;
        let mut ranges = shared.dead_ranges.lock();
        if let Some(end) = ranges.end_of(&self.position, skipping.now) {
            self.position = end;
        }
        if self.position >= self.end {
            return Ok(false);
        }
        let start = self.position.clone();
        let mut passed = 0;
        let mut dead_from = 0;
        for found in shared.store.scan(&start, &self.end).take(ROWS_PER_STEP) {
            let (row, stored) = found?;
            let Some(from) = skipping.pass(shared, &row, &stored) else { break };
            (passed, dead_from) = (passed + 1, dead_from.max(from));
            self.move_past(&row);
        }
        if passed > 0 {
            ranges.record(&start, &self.position, dead_from);
        }
        Ok(passed == ROWS_PER_STEP)
    }
}

fn is_unreadable<T>(read: &Result<T, engine::Error>) -> bool {
    matches!(read, Err(engine::Error::Damaged { .. }))
}
