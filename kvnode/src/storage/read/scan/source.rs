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
const MIN_RECORDED_RUN: usize = 8;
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

    /// Skips a row if it is a durable tombstone or expired value, and returns the time at which it became dead.
    /// `None` means that the row must be yielded: it is live, corrupt or unsynced, or the budget of skips is spent.
    fn try_skip(&mut self, shared: &SharedStore, row: &[u8], stored: &[u8]) -> Option<u64> {
        let version = record::decode_without_checksum(stored).ok()?.version;
        let dead_from = dead_ranges::visibility_end_time(version).filter(|from| *from <= self.now)?;
        // Only a skipped row is verified here. The others are verified when their records are read.
        record::decode(row, stored).ok()?;
        if self.budget == 0 {
            return None;
        }
        self.budget -= 1;

        let is_unsynced = shared.in_flight.contains(row, version.stamp);
        if is_unsynced { None } else { Some(dead_from) }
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
        skipper: Option<&mut DeadRowSkipper>,
    ) -> Result<Option<(Bytes, Bytes)>, engine::Error> {
        let Some(skipper) = skipper else { return self.read() };

        // A scan that is about to open its iterator inside a known dead range starts after that range.
        let mut dead_rows = 0;
        if self.rows.is_none()
            && let Some(end) = self.shared.dead_ranges.lock().end_of(&self.position, skipper.now)
        {
            self.position = end;
            // Even one more dead row is worth recording here, because it extends the known range.
            dead_rows = MIN_RECORDED_RUN - 1;
        }

        while let Some((row, stored)) = self.read()? {
            if skipper.try_skip(self.shared, &row, &stored).is_none() {
                self.move_past(&row);
                return Ok(Some((row, stored)));
            }

            dead_rows += 1;
            if dead_rows == MIN_RECORDED_RUN {
                // The run is long enough to record, so it is read again from its start, under the lock of the ranges.
                self.rows = None;
                while self.skip_and_record(skipper)? {}
                dead_rows = 0;
            }
        }
        Ok(None)
    }

    /// Returns the next row and its stored head. A corrupt block of the engine is skipped, and reported as the last row
    /// that it may hold, without a head.
    pub(super) fn next_past_unreadable(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, engine::Error> {
        let mut read = self.read();
        if is_unreadable(&read) {
            // The iterator may have failed while reading ahead, so a new one checks whether this position is readable.
            self.rows = None;
            self.position = unreadable::first_row_from(&self.position);
            read = self.read();
        }

        if is_unreadable(&read) {
            return self.skip_unreadable_block();
        }
        let Some((row, stored)) = read? else { return Ok(None) };
        self.move_past(&row);
        Ok(Some((row, Some(stored))))
    }

    /// Moves past the corrupt block at the current position, and returns the last skipped row, without a head. If the
    /// write-ahead log has the row at that position, it returns that row and its head instead.
    fn skip_unreadable_block(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, engine::Error> {
        // The failed iterator cannot continue, so the next read opens a new one.
        self.rows = None;
        let is_new_block = self.block_end < self.position;
        if is_new_block {
            self.block_end = unreadable::last_row(&self.position, |start| self.is_unreadable_from(start))?;
        }

        // A row of the block that is also in the write-ahead log can be read from there, so the skip stops before it.
        let logged = self.shared.disk.as_ref().and_then(|disk| disk.wal.first_logged(&self.position, &self.end));
        let last_skipped = match logged.filter(|(row, _)| row[..] <= self.block_end[..]) {
            Some((row, stored)) if row == self.position => {
                self.move_past(&row);
                return Ok(Some((row, Some(stored))));
            }
            Some((row, _)) => unreadable::row_before(&row),
            None => self.block_end.clone(),
        };

        self.move_past(&last_skipped);
        if last_skipped.len() == KEY_OFFSET {
            // That row would have the empty key, which does not exist, so nothing was skipped.
            return self.next_past_unreadable();
        }
        Ok(Some((last_skipped.into(), None)))
    }

    /// Whether a scan from `start` meets corruption before its first row.
    fn is_unreadable_from(&self, start: &[u8]) -> Result<bool, engine::Error> {
        if start >= &self.end[..] {
            return Ok(false);
        }
        match self.shared.store.scan(start, &self.end).next() {
            Some(Err(engine::Error::Damaged { .. })) => Ok(true),
            Some(Err(error)) => Err(error),
            Some(Ok(_)) | None => Ok(false),
        }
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

    /// Jumps over any known dead range, then skips up to `ROWS_PER_STEP` dead rows and records them as a range. Returns
    /// whether more dead rows may follow.
    fn skip_and_record(&mut self, skipper: &mut DeadRowSkipper) -> Result<bool, engine::Error> {
        let shared = self.shared;
        let mut ranges = shared.dead_ranges.lock();
        if let Some(end) = ranges.end_of(&self.position, skipper.now) {
            self.position = end;
        }
        if self.position >= self.end {
            return Ok(false);
        }

        let start = self.position.clone();
        let mut skipped = 0;
        let mut all_dead_since = 0;
        for found in shared.store.scan(&start, &self.end).take(ROWS_PER_STEP) {
            let (row, stored) = found?;
            let Some(row_dead_since) = skipper.try_skip(shared, &row, &stored) else { break };
            skipped += 1;
            all_dead_since = all_dead_since.max(row_dead_since);
            self.move_past(&row);
        }
        if skipped > 0 {
            ranges.record(&start, &self.position, all_dead_since);
        }
        Ok(skipped == ROWS_PER_STEP)
    }
}

fn is_unreadable<T>(read: &Result<T, engine::Error>) -> bool {
    matches!(read, Err(engine::Error::Damaged { .. }))
}
