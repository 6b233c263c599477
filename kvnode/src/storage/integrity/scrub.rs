//! The scrub: reads all stored data and compares it with the tally.
//!
//! It visits all heads in row order, a few at a time, while writes continue, and keeps running sums of the heads
//! visited. A batch that changes a visited head updates these sums; other changes are picked up when the scrub reaches
//! them. At the end the sums must equal the tally, or rows are missing. Each value is read as a client would read it.
//! The caller schedules the steps and decides how to handle a loss.
//! Records and tombstones are counted in the same way, and a scrub that finds the store intact corrects its totals.

use std::sync::Arc;

use bytes::Bytes;

use super::tally::{HeadSums, Tally};
use super::totals::RecordTotals;
use crate::runtime::safeguard::Safeguard;
use crate::storage::ReadError;
use crate::storage::commit::batch::BatchEffects;
use crate::storage::engine::Batch;
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::{keyspace, record};
use crate::storage::shared::SharedStore;
use crate::storage::wal::RowBloomFilter;

/// Heads read per step. Writes are blocked meanwhile, for a few milliseconds of disk time.
const HEADS_PER_STEP: usize = 64;

/// The tally of all applied batches, synced or not, and the progress of the running scrub.
#[derive(Default)]
pub(in crate::storage) struct AppliedState {
    pub(in crate::storage) tally: Tally,
    totals: RecordTotals,
    /// The totals as stored. After a correction they differ from `totals` until the next batch.
    saved_totals: RecordTotals,
    cursor: Option<ScrubCursor>,
    scrubs: u64,
}

struct ScrubCursor {
    scrub: u64,
    last: Bytes,
    sums: HeadSums,
    totals: RecordTotals,
}

impl ScrubCursor {
    /// Counts a batch's changes to the rows that the scrub has passed, and so will not read again.
    fn count_changes_to_visited_rows(&mut self, effects: &BatchEffects) {
        self.totals = self.totals.after(effects.restamped.iter().filter(|change| change.row <= self.last));
        for change in effects.changes.iter().filter(|change| change.row <= self.last) {
            self.sums.change(change.before, change.after);
        }
    }
}

impl AppliedState {
    /// Resets to the values loaded from the store, which cancels a running scrub.
    pub(in crate::storage) fn restart(&mut self, tally: Tally, totals: RecordTotals) {
        self.tally = tally;
        self.totals = totals;
        self.saved_totals = totals;
        self.cursor = None;
    }

    /// Works out the totals after a batch, and adds them to it if they have changed.
    pub(in crate::storage) fn save_totals(&self, batch: &mut Batch, effects: &mut BatchEffects) {
        effects.totals = self.totals.after(&effects.restamped);
        if effects.totals != self.saved_totals && (Safeguard::TotalsInEveryBatch.is_on() || batch.is_empty()) {
            effects.totals.save(batch);
        }
    }

    /// Updates the totals, the tally and any running scrub for a batch that was just applied.
    pub(in crate::storage) fn advance(&mut self, mut tally: Tally, effects: &BatchEffects) {
        let BatchEffects { changes, restamped: changed_records, totals, .. } = effects;
        // The batch stores `totals`, but a scrub may have corrected `self.totals` since the batch was built. So the
        // changed records are counted on top of the current totals.
        self.totals = self.totals.after(changed_records);
        self.saved_totals = *totals;

        // A store from an older release has no sums until its first scrub ends. If that happened after this batch's
        // tally was made, the batch's changes are added to the new sums.
        if tally.sums.is_none()
            && let Some(mut sums) = self.tally.sums
        {
            changes.iter().for_each(|change| sums.change(change.before, change.after));
            tally.sums = Some(sums);
        }
        self.tally = tally;

        if let Some(cursor) = &mut self.cursor {
            cursor.count_changes_to_visited_rows(effects);
        }
    }
}

/// The result of a completed scrub.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ScrubReport {
    /// Records, hints and documents read.
    pub heads: u64,
    /// Number of heads that fail a checksum. All requests for them are refused.
    pub damaged: u64,
    /// True if acknowledged records are missing or stale, so the store must not be trusted.
    pub lost: bool,
}

/// A running scrub, from [`crate::storage::Storage::scrub`]. Starting a new one cancels it.
pub(crate) struct Scrub {
    shared: Arc<SharedStore>,
    number: u64,
    ranges: std::vec::IntoIter<keyspace::RowRange>,
    range: Option<keyspace::RowRange>,
    found: ScrubReport,
}

/// The filter that a scrub refills. A scrub changes it only while `applied` is locked, so two scrubs never mix in it.
fn filter_to_refill(shared: &SharedStore) -> Option<&RowBloomFilter> {
    shared.disk.as_ref().map(|disk| &disk.wal.filter)
}

impl Scrub {
    /// Starts a scrub, and cancels any running one by replacing its cursor. The Bloom filter of existing rows is
    /// restarted too, because the scrub refills it.
    pub(in crate::storage) fn new(shared: Arc<SharedStore>) -> Self {
        let mut applied = shared.applied.lock();
        applied.scrubs += 1;
        let number = applied.scrubs;
        applied.cursor = Some(ScrubCursor {
            scrub: number,
            last: Bytes::new(),
            sums: HeadSums::default(),
            totals: RecordTotals::default(),
        });
        if let Some(filter) = filter_to_refill(&shared) {
            filter.restart();
        }
        drop(applied);

        let mut ranges = keyspace::head_ranges().to_vec().into_iter();
        let range = ranges.next();
        Self { shared, number, ranges, range, found: ScrubReport::default() }
    }

    /// Scrubs the next few heads, and returns the result once all are done. Blocks on disk I/O. An error ends the
    /// scrub: the engine found corruption, the store was closed or reopened, or a newer scrub started.
    pub(crate) fn step(&mut self) -> Result<Option<ScrubReport>, ReadError> {
        let Some((start, end)) = self.range.take() else { return self.compare().map(Some) };
        let rows = self.sum_next_heads(&start, &end)?;
        self.range = match rows.last() {
            Some(last) => Some((keyspace::successor(last), end)),
            None => self.ranges.next(),
        };
        for row in rows {
            self.found.heads += 1;
            match self.shared.visible_record(&row) {
                Ok(_) => {}
                Err(ReadError::Damaged) => self.found.damaged += 1,
                Err(other) => return Err(other),
            }
        }
        Ok(None)
    }

    /// Adds the next heads to the running sums while writes are blocked, and returns their rows.
    fn sum_next_heads(&self, start: &[u8], end: &[u8]) -> Result<Vec<Bytes>, ReadError> {
        let _gate = self.shared.apply_gate.read();
        let mut applied = self.shared.applied.lock();
        let cursor = self.own_cursor(&mut applied)?;
        let mut rows = Vec::with_capacity(HEADS_PER_STEP);
        for step in self.shared.store.scan(start, end).take(HEADS_PER_STEP) {
            let (row, stored) = step.map_err(|error| self.shared.read_error(ChunkReadError::Engine(error)))?;
            cursor.sums.change(super::tally::NO_HEAD, record::fingerprint(&stored));
            if keyspace::is_record(&row)
                && let Ok(head) = record::decode(&row, &stored)
            {
                cursor.totals.count(head.version);
            }
            cursor.last = row.clone();
            rows.push(row);
        }

        // The scrub visits every row, so it also rebuilds the Bloom filter of existing rows.
        if let Some(filter) = filter_to_refill(&self.shared) {
            filter.add(rows.iter().map(|row| &row[..]));
        }
        if rows.is_empty() {
            // Mark the whole range as visited, so that later writes to its tail update the sums.
            cursor.last = Bytes::copy_from_slice(end);
        }
        Ok(rows)
    }

    /// Ends the scrub by comparing its sums with the tally. An intact store also gets its new filter and totals.
    fn compare(&self) -> Result<ScrubReport, ReadError> {
        // A lookup can meet corruption in parts of the engine that a scan never reads. That counts as damage too.
        let lookup_fails = self.shared.disk.as_ref().is_some_and(|disk| disk.wal.lookup_still_fails());
        let _gate = self.shared.apply_gate.read();
        let mut applied = self.shared.applied.lock();
        let ScrubCursor { sums, totals, .. } = *self.own_cursor(&mut applied)?;
        applied.cursor = None;

        // A store that an earlier release wrote has no sums yet. This first count becomes the baseline.
        let expected = *applied.tally.sums.get_or_insert(sums);
        // A corrupt head may have another fingerprint, so the XOR proves a loss only if there is no such head.
        let lost = sums.heads != expected.heads || (sums.xor != expected.xor && self.found.damaged == 0);
        let damaged = if lookup_fails { self.found.damaged.max(1) } else { self.found.damaged };

        if !lost && damaged == 0 {
            self.adopt_filter_and_totals(&mut applied, totals);
        }
        Ok(ScrubReport { lost, damaged, ..self.found })
    }

    /// Puts the refilled Bloom filter and the recounted `totals` to use. They are valid only if the scrub could read
    /// every row.
    fn adopt_filter_and_totals(&self, applied: &mut AppliedState, totals: RecordTotals) {
        if let Some(filter) = filter_to_refill(&self.shared) {
            filter.complete();
        }
        // An older release may have left wrong counts. Only tests turn their correction off.
        if applied.totals != totals && Safeguard::ScrubRecounts.is_on() {
            tracing::info!(totals.records, totals.tombstones, "corrected the stored counts");
            applied.totals = totals;
            // The next batch stores the corrected counts.
            self.shared.wake_committer();
        }
    }

    fn own_cursor<'a>(&self, applied: &'a mut AppliedState) -> Result<&'a mut ScrubCursor, ReadError> {
        let ended = || ReadError::Failed {
            reason: "the scrub was superseded by another scrub, or the store was reopened".into(),
        };
        applied.cursor.as_mut().filter(|cursor| cursor.scrub == self.number).ok_or_else(ended)
    }
}
