//! Reads everything that the store holds, and compares it with what its batches say it must hold.
//!
//! A scrub goes through all heads in the order of their rows, a few at a time, while writes go on. The sums of what it
//! has passed are kept beside the tally: a batch that changes a head behind the scrub changes them too, one that
//! changes a head before it is met there. So at the end they equal the tally, or rows are missing. Each value is read as
//! a client would read it. When to run a step, and what becomes of a store that lost something, is decided elsewhere.
//! Records and tombstones are counted in the same way, and a scrub that finds the store intact corrects its totals.

use std::sync::Arc;

use bytes::Bytes;

use super::chunk::JoinError;
use super::draft::Published;
use super::engine::Batch;
use super::shared::Shared;
use super::tally::{Sums, Tally};
use super::totals::Totals;
use super::wal::Filter;
use super::{ReadError, keyspace, record};
use crate::runtime::safeguard::Safeguard;

/// Heads read in one step: writes wait meanwhile, and a disk takes milliseconds for so many.
const HEADS_PER_STEP: usize = 64;

/// The tally of what the engine shows, synced or not, and the sums of the scrub under way.
#[derive(Default)]
pub(super) struct Applied {
    pub(super) tally: Tally,
    totals: Totals,
    /// The totals in the store, which differ from a correction until the next batch.
    saved_totals: Totals,
    passed: Option<Passed>,
    scrubs: u64,
}

struct Passed {
    scrub: u64,
    last: Bytes,
    sums: Sums,
    totals: Totals,
}

impl Applied {
    /// Over what was found in the store; a scrub under way has to start again.
    pub(super) fn restart(&mut self, tally: Tally, totals: Totals) {
        (self.tally, self.totals, self.saved_totals) = (tally, totals, totals);
        self.passed = None;
    }

    /// Works out the totals after a batch, and adds them to it if they have changed.
    pub(super) fn save_totals(&self, batch: &mut Batch, published: &mut Published) {
        published.totals = self.totals.after(&published.restamped);
        if published.totals != self.saved_totals && (Safeguard::TotalsInEveryBatch.is_on() || batch.is_empty()) {
            published.totals.save(batch);
        }
    }

    /// Notes a batch that was just applied.
    pub(super) fn advance(&mut self, mut tally: Tally, published: &Published) {
        let Published { changes, restamped, totals, .. } = published;
        // Counted again, because a scrub may have corrected the totals since the batch was built.
        (self.totals, self.saved_totals) = (self.totals.after(restamped), *totals);
        // The first scrub may have ended since the batch was sealed.
        if let (None, Some(mut sums)) = (tally.sums, self.tally.sums) {
            changes.iter().for_each(|change| sums.change(change.before, change.after));
            tally.sums = Some(sums);
        }
        self.tally = tally;
        if let Some(passed) = &mut self.passed {
            passed.totals = passed.totals.after(restamped.iter().filter(|change| change.row <= passed.last));
            for change in changes.iter().filter(|change| change.row <= passed.last) {
                passed.sums.change(change.before, change.after);
            }
        }
    }
}

/// What a scrub found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Scrubbed {
    /// Records, hints and documents read.
    pub heads: u64,
    /// Those of them that fail a checksum. They are refused wherever they are asked for.
    pub damaged: u64,
    /// True if others are missing, or older than what was acknowledged: this store must not be trusted.
    pub lost: bool,
}

/// A scrub under way, from [`super::Storage::scrub`]. A new one ends an older one.
pub struct Scrub {
    shared: Arc<Shared>,
    number: u64,
    ranges: std::vec::IntoIter<keyspace::Range>,
    range: Option<keyspace::Range>,
    found: Scrubbed,
}

/// The filter that a scrub refills. A scrub changes it only while `applied` is locked, so two scrubs never mix in it.
fn filter(shared: &Shared) -> Option<&Filter> {
    shared.disk.as_ref().map(|disk| &disk.wal.filter)
}

impl Scrub {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let mut applied = shared.applied.lock();
        applied.scrubs += 1;
        let number = applied.scrubs;
        applied.passed =
            Some(Passed { scrub: number, last: Bytes::new(), sums: Sums::default(), totals: Totals::default() });
        filter(&shared).inspect(|filter| filter.restart());
        drop(applied);
        let mut ranges = keyspace::head_ranges().to_vec().into_iter();
        let range = ranges.next();
        Self { shared, number, ranges, range, found: Scrubbed::default() }
    }

    /// Reads a few more; answers what was found once all was read. Blocks for the disk. An error ends the scrub: the
    /// engine found damage, or the store was closed, reopened, or is scrubbed anew.
    pub fn step(&mut self) -> Result<Option<Scrubbed>, ReadError> {
        let Some((start, end)) = self.range.take() else { return self.compare().map(Some) };
        let rows = self.pass(&start, &end)?;
        self.range = match rows.last() {
            Some(last) => Some(([last, &[0][..]].concat(), end)),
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

    /// Adds up the next heads, while nothing is applied.
    fn pass(&self, start: &[u8], end: &[u8]) -> Result<Vec<Bytes>, ReadError> {
        let _gate = self.shared.apply_gate.read();
        let mut applied = self.shared.applied.lock();
        let passed = self.mine(&mut applied)?;
        let mut rows = Vec::with_capacity(HEADS_PER_STEP);
        for step in self.shared.store.scan(start, end).take(HEADS_PER_STEP) {
            let (row, stored) = step.map_err(|error| self.shared.read_error(JoinError::Engine(error)))?;
            passed.sums.change(0, record::fingerprint(&stored));
            if keyspace::is_record(&row)
                && let Ok(head) = record::decode(&row, &stored)
            {
                passed.totals.count(head.version);
            }
            passed.last = row.clone();
            rows.push(row);
        }
        filter(&self.shared).inspect(|filter| filter.add(rows.iter().map(|row| &row[..])));
        if rows.is_empty() {
            // What comes behind the last head of this range from now on is not met any more.
            passed.last = Bytes::copy_from_slice(end);
        }
        Ok(rows)
    }

    fn compare(&self) -> Result<Scrubbed, ReadError> {
        let lookup_fails = self.shared.disk.as_ref().is_some_and(|disk| disk.wal.lookup_still_fails());
        let _gate = self.shared.apply_gate.read();
        let mut applied = self.shared.applied.lock();
        let Passed { sums, totals, .. } = *self.mine(&mut applied)?;
        applied.passed = None;
        // The first count of a store that an earlier release wrote: from now on it is known what there must be.
        let expected = *applied.tally.sums.get_or_insert(sums);
        let lost = sums.heads != expected.heads || (sums.xor != expected.xor && self.found.damaged == 0);
        let damaged = self.found.damaged.max(lookup_fails.into());
        if !lost && damaged == 0 {
            filter(&self.shared).inspect(|filter| filter.complete());
            if applied.totals != totals && Safeguard::ScrubRecounts.is_on() {
                tracing::info!(totals.records, totals.tombstones, "corrected the stored counts");
                applied.totals = totals;
                self.shared.wake_committer();
            }
        }
        Ok(Scrubbed { lost, damaged, ..self.found })
    }

    fn mine<'a>(&self, applied: &'a mut Applied) -> Result<&'a mut Passed, ReadError> {
        let ended = || ReadError::Failed {
            reason: "the scrub was superseded by another scrub, or the store was reopened".into(),
        };
        applied.passed.as_mut().filter(|passed| passed.scrub == self.number).ok_or_else(ended)
    }
}
