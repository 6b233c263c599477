//! Moves the frozen table to the engine, in order and in small steps, and then writes the mark.
//!
//! A thread of its own does this. A writer that needs the frozen half runs the same steps, which holds it back while
//! the flush lags. The flush waits while files of the store are lost, because the engine may fail without them.
//!
//! The thread works as late as it can, and in step with the writers. It then never holds a core for long, and it can
//! skip the rows that have been rewritten in the active half meanwhile, because a replay restores those.
//!
//! On a full disk the flush borrows from the reserve, and the program that filled the disk may take every loan. So the
//! thread rests, and each batch runs a share of the steps and returns its loan: a node that only reads lends nothing.
//! When the reserve is spent, the table stays in memory and its entries in the log, and the flush is retried a second or
//! more later. An engine that ran out of space is reopened.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::table::WalTable;
use super::{Wal, WalLimits, WalTables};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::runtime::worker::Worker;
use crate::storage::commit::committer::{FailOnPanic, fail_store};
use crate::storage::disk::reserve::ReserveLoan;
use crate::storage::engine::{Batch, Error, LoggedChange};
use crate::storage::format::keyspace;
use crate::storage::integrity::tally;
use crate::storage::shared::SharedStore;

/// Bytes between two syncs of the engine. sled does not survive a power cut with several unsynced segments.
const SYNC_BYTES: usize = 2 << 20;
/// Bytes of the table in one step, which takes a fraction of a millisecond.
const STEP_BYTES: usize = 8 << 10;
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// Reopening the engine borrows the reserve's size divided by this, which is more than a segment of sled.
const REOPENS_PER_RESERVE: u64 = 4;
/// On a full disk, a batch flushes this many times its own size, so that the flush gains on the writers.
const SHARE_PER_BATCH_BYTE: usize = 2;
/// The least that a batch flushes there. Even the smallest takes a page of the log.
const MIN_SHARE_BYTES: usize = 4 * STEP_BYTES;
/// The fill level at which one half of the log is full.
const FULL_LEVEL: u64 = 1_000_000;
/// The level of the active half at which the flush should end. The remainder absorbs a slow sync.
const FLUSH_DUE_LEVEL: u64 = FULL_LEVEL * 75 / 100;
/// How much of the active half may fill during the flush of a full table.
const FLUSH_SPREAD_LEVEL: u64 = FULL_LEVEL * 70 / 100;
/// Only before a batch of this size does the committer wait for a flush that lags, as long as the active half has room.
const PACED_BATCH_BYTES: usize = 128 << 10;
const FLUSH_PAUSE: Duration = Duration::from_millis(5);
/// Each pause counts as this many written bytes, so that an idle node also finishes its flush, in about 15 s at most.
const BYTES_PER_PAUSE: u64 = 8 << 10;

#[derive(Default)]
pub(super) struct FlushProgress {
    /// The last row of the frozen table that was written or skipped.
    after: Option<Bytes>,
    /// The bytes of the table up to that row.
    passed_bytes: u64,
    /// The bytes that the engine has not synced yet.
    unsynced_bytes: usize,
    /// The last entry that is durable in the engine.
    mark: u64,
    pauses: u64,
    /// The loan from the disk reserve, while the flush uses it.
    pub(super) loan: Option<ReserveLoan>,
    /// Whether this attempt has reopened the engine already.
    has_reopened: bool,
    /// The engine's size after the last sync outside a flush.
    idle_bytes: u64,
    /// An error of the engine that is not reported while files are lost: stopping the node would lose the data.
    deferred_error: Option<Error>,
}

impl FlushProgress {
    pub(super) fn new(mark: u64) -> Self {
        Self { mark, ..Self::default() }
    }
}

/// The state that is read without waiting for a step.
#[derive(Default)]
pub(super) struct FlushStatus {
    /// When the flush found the disk full.
    pub(super) stalled_at: Option<Instant>,
    /// Whether the engine could not be reopened since the flush stalled on a full disk.
    is_down: bool,
    /// Whether the thread has left the flush to the writers.
    is_thread_resting: bool,
}

impl Wal {
    /// Resumes a flush that has waited long enough for space. Returns whether the engine is down meanwhile.
    pub(in crate::storage) fn retry_if_due(&self) -> bool {
        let mut signal = self.signal.lock();
        let has_stall_ended = signal.stalled_at.take_if(|at| at.elapsed() >= RETRY_EVERY).is_some();
        if has_stall_ended || (signal.is_thread_resting && self.guard.reserve.has_ample_space()) {
            signal.is_thread_resting = false;
            self.changed.notify_all();
        }
        signal.is_down
    }

    /// Returns once the table that is frozen now is durable in the engine.
    pub(super) fn flush_frozen(&self) -> Result<(), Error> {
        let Some(table) = self.tables.read().frozen.clone() else { return self.check_open() };
        while self.tables.read().frozen.as_ref().is_some_and(|frozen| Arc::ptr_eq(frozen, &table)) {
            self.flush_step()?;
        }
        Ok(())
    }

    /// Runs one step of the flush. [`Error::Full`] means that it has stalled, for space or for lost files.
    pub(super) fn flush_step(&self) -> Result<(), Error> {
        self.run_step(&mut self.flush.lock())
    }

    /// Runs a step for the thread, or lets it rest on a full disk. An engine that is down, or that has unsynced rows in
    /// its buffers, cannot wait for a writer.
    fn step_or_rest(&self) -> Result<(), Error> {
        let mut progress = self.flush.lock();
        self.check_open()?;
        if progress.unsynced_bytes > 0 || self.is_engine_down() || !self.is_flush_left_to_writers() {
            return self.run_step(&mut progress);
        }
        progress.loan = None;
        self.signal.lock().is_thread_resting = true;
        Ok(())
    }

    /// Whether a table waits for a flush that may have to borrow space.
    pub(super) fn is_flush_left_to_writers(&self) -> bool {
        self.tables.read().frozen.is_some() && !self.guard.reserve.has_ample_space()
    }

    /// Runs a batch's share of the flush on a full disk, and returns the loan.
    fn flush_share(&self, batch_bytes: usize) -> Result<(), Error> {
        let mut progress = self.flush.lock();
        let share_bytes = MIN_SHARE_BYTES.max(SHARE_PER_BATCH_BYTE * batch_bytes);
        for _ in 0..share_bytes.div_ceil(STEP_BYTES) {
            self.run_step(&mut progress)?;
            while progress.unsynced_bytes > 0 {
                self.run_step(&mut progress)?;
            }
        }
        progress.loan = None;
        Ok(())
    }

    fn run_step(&self, progress: &mut FlushProgress) -> Result<(), Error> {
        self.check_open()?;
        let Some(table) = self.tables.read().frozen.clone() else { return Ok(()) };
        let FlushStatus { stalled_at, is_down, .. } = *self.signal.lock();
        if stalled_at.is_some() {
            return Err(Error::Full);
        }

        let mut outcome = self.attempt_step(progress, &table, is_down);

        // The engine may have failed only because files are lost, so the error waits until they are back.
        if matches!(outcome, Err(Error::Failed { .. } | Error::Damaged { .. })) && self.guard.files.detect_loss() {
            progress.deferred_error = outcome.err();
            outcome = Err(Error::Full);
        }

        // A stalled flush returns its borrowed space, and `retry_if_due` starts a new attempt later.
        if outcome == Err(Error::Full) {
            progress.loan = None;
            progress.has_reopened = false;
            self.signal.lock().stalled_at = Some(clock::monotonic_now());
        }

        self.flushed_bytes.store(progress.passed_bytes, Ordering::Relaxed);
        self.record_fatal_error(outcome)
    }

    pub(in crate::storage) fn is_engine_down(&self) -> bool {
        self.signal.lock().is_down
    }

    /// Writes the next part of `table`, or reopens an engine that is down. [`Error::Full`] means that the flush must
    /// wait, for space or for lost files.
    fn attempt_step(&self, progress: &mut FlushProgress, table: &WalTable, is_engine_down: bool) -> Result<(), Error> {
        if self.guard.files.is_lost() {
            return Err(Error::Full);
        }
        // An error that was held back while files were lost counts now that they are back.
        if let Some(error) = progress.deferred_error.take() {
            return Err(error);
        }
        if is_engine_down {
            return self.reopen_engine(progress);
        }

        let has_unsynced_rows = progress.unsynced_bytes > 0;
        let has_room = self.guard.reserve.lend_to_flush(&mut progress.loan, has_unsynced_rows);
        if has_room { self.write_step_or_reopen(progress, table) } else { Err(Error::Full) }
    }

    /// Reopens an engine that is down, or whose background work has run out of space and left partial files.
    pub(in crate::storage) fn revive_engine(&self) -> Result<(), Error> {
        let may_need_reopen = self.is_engine_down() || self.guard.is_below_hard_floor();
        if !may_need_reopen {
            return self.check_open();
        }
        let mut progress = self.flush.lock();
        self.check_open()?;

        if self.is_engine_down() {
            return self.record_fatal_error(self.reopen_engine(&mut progress));
        }
        // The engine is up but the disk is nearly full, so a sync tests whether its background work has failed. With
        // buffered rows that sync needs space, and is left to the flush.
        if progress.unsynced_bytes > 0 {
            return Ok(());
        }
        let outcome = match self.sync_idle_engine(&mut progress) {
            Err(Error::Full) => self.reopen_engine(&mut progress),
            synced => synced,
        };
        self.record_fatal_error(outcome)
    }

    /// Syncs the engine outside a flush. If it has grown, it gets a loan so that it can preallocate space again.
    fn sync_idle_engine(&self, progress: &mut FlushProgress) -> Result<(), Error> {
        self.engine.sync()?;
        let bytes = self.engine.size_on_disk();
        let has_grown = bytes > progress.idle_bytes;
        progress.idle_bytes = bytes;

        let reserve = &self.guard.reserve;
        let mut loan = None;
        // Claiming unsynced rows obtains the loan even from a reserve that is nearly spent.
        let has_unsynced_rows = true;
        if has_grown && reserve.has_room_for_deletes() && reserve.lend_to_flush(&mut loan, has_unsynced_rows) {
            // sled preallocates during a sync, so this one takes the space that the loan has just freed.
            self.engine.sync()?;
        }
        Ok(())
    }

    /// Runs a write step, and reopens an engine that reports a full disk: it may have run out of space only in its
    /// background work. If that happens twice in one attempt, the flush stalls.
    fn write_step_or_reopen(&self, progress: &mut FlushProgress, table: &WalTable) -> Result<(), Error> {
        let written = self.write_step(progress, table);
        if written != Err(Error::Full) {
            return written;
        }

        // Even a flush that will stall reopens the engine, which serves no reads until then.
        let is_second_failure = progress.has_reopened;
        self.reopen_engine(progress)?;
        if is_second_failure { Err(Error::Full) } else { Ok(()) }
    }

    /// Writes the next rows, or syncs them, or ends the flush once all are synced.
    fn write_step(&self, progress: &mut FlushProgress, table: &WalTable) -> Result<(), Error> {
        // With borrowed space every write is synced, because sled buffers writes and only a sync shows what they use.
        let is_sync_due =
            if progress.loan.is_some() { progress.unsynced_bytes > 0 } else { progress.unsynced_bytes >= SYNC_BYTES };
        if !is_sync_due && let Some(batch) = self.next_rows(progress, table) {
            progress.unsynced_bytes += batch.bytes();
            return if batch.is_empty() { Ok(()) } else { self.engine.apply(batch) };
        }

        if progress.unsynced_bytes > 0 {
            progress.unsynced_bytes = 0;
            return self.sync_flushed_rows();
        }
        self.end_flush(progress, table)
    }

    /// Writes the mark, the row that records which entries of the log the engine has, and frees the frozen
    /// table. All its other rows must be synced.
    fn end_flush(&self, progress: &mut FlushProgress, table: &WalTable) -> Result<(), Error> {
        let mark_row = keyspace::tally_row();
        // Every log entry writes this row, so only a table without entries lacks it.
        if let LoggedChange::Replaced(mark) = table.get(&mark_row) {
            debug_assert_eq!(progress.passed_bytes, table.bytes() as u64, "a flush writes the tally last");
            let mut batch = Batch::default();
            batch.put(mark_row, mark);
            self.engine.apply(batch)?;
        }
        self.sync_flushed_rows()?;

        *progress = FlushProgress::new(tally::last_batch(&*self.engine)?);
        let mut tables = self.tables.write();
        tables.frozen = None;
        self.count_unflushed(&tables);
        Ok(())
    }

    /// The log will overwrite flushed entries, so without this sync a power cut would lose them. Only tests skip it.
    fn sync_flushed_rows(&self) -> Result<(), Error> {
        if Safeguard::SyncBeforeReuse.is_on() { self.engine.sync() } else { Ok(()) }
    }

    /// Advances by one step, and returns the rows of it that the engine needs; `None` at the end of the table.
    fn next_rows(&self, progress: &mut FlushProgress, table: &WalTable) -> Option<Batch> {
        let active = Arc::clone(&self.tables.read().active);
        let last_synced_entry = self.synced.load(Ordering::Acquire);

        let from = progress.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let (changes, bytes) = table.part(from, STEP_BYTES);
        let (last_row, _) = changes.last()?;
        progress.after = Some(last_row.clone());
        progress.passed_bytes += bytes as u64;

        let mut batch = Batch::default();
        let mark_row = keyspace::tally_row();
        for (row, value) in changes {
            // The mark is written last, by `end_flush`. A row that a newer log entry changes is obsolete, but only if
            // that entry is synced, because a crash could lose it otherwise.
            if row == mark_row || active.is_changed_by(&row, last_synced_entry) {
                continue;
            }
            match value {
                Some(value) => batch.put(row, value),
                None => batch.remove(row),
            }
        }
        Some(batch)
    }

    /// Reopens the engine. All transient failures are reported as [`Error::Full`].
    fn reopen_engine(&self, progress: &mut FlushProgress) -> Result<(), Error> {
        self.check_may_reopen()?;

        // Another program may take the loan, so only an engine that did not open with less gets the whole reserve.
        let reserve = &self.guard.reserve;
        let loan_bytes = if self.is_engine_down() { reserve.target() } else { reserve.target() / REOPENS_PER_RESERVE };
        let _loan = reserve.borrow(loan_bytes);
        // Reopening may lose unsynced rows, so the flush starts over.
        let mark = progress.mark;
        *progress = FlushProgress { pauses: progress.pauses, has_reopened: true, ..FlushProgress::new(mark) };
        // The engine decides by the cached free space whether to open without its background work.
        self.guard.measure();

        self.reopen_and_check_mark(mark)
    }

    /// Fails with [`Error::Full`] if reopening the engine must wait, for lost files or for space.
    fn check_may_reopen(&self) -> Result<(), Error> {
        // Opening would create an empty engine in the place of the lost one.
        if self.guard.files.detect_loss() {
            return Err(Error::Full);
        }
        // Opening reads the whole engine, which is wasted while nothing can be written.
        if self.is_engine_down() && self.guard.reserve.spendable_bytes() < SYNC_BYTES as u64 {
            return Err(Error::Full);
        }
        Ok(())
    }

    /// Reopens the engine, and records whether it is up. It must still have the batch `mark`, with which the previous
    /// flush ended.
    fn reopen_and_check_mark(&self, mark: u64) -> Result<(), Error> {
        // Requests wait for the engine meanwhile, and are refused only if it stays down.
        let reopened = self.engine.reopen().and_then(|()| tally::last_batch(&*self.engine));
        let is_up = reopened.as_ref().is_ok_and(|last_batch| *last_batch >= mark);
        self.signal.lock().is_down = !is_up;

        match reopened {
            Ok(last_batch) if last_batch < mark => Err(Error::Damaged {
                reason: format!("the engine had batch {mark} and ends with batch {last_batch}").into(),
            }),
            Ok(_) => Ok(()),
            Err(Error::Busy) => Err(Error::Full),
            // Engines report corruption if they cannot write while opening.
            Err(Error::Damaged { .. }) if self.guard.is_full() => Err(Error::Full),
            Err(error) => Err(error),
        }
    }

    /// Predicts how full the active half of the log will be when the flush ends, on a scale where `FULL_LEVEL` is full.
    /// `position` is the length of its entries now. Returns `None` if no flush is running.
    fn level_at_end_of_flush(&self, position: u64) -> Option<u64> {
        let WalTables { active, frozen } = &*self.tables.read();
        let WalLimits { half_bytes, table_bytes } = self.limits;
        let frozen_bytes = frozen.as_ref()?.bytes() as u64;
        let unflushed_bytes = frozen_bytes.saturating_sub(self.flushed_bytes.load(Ordering::Relaxed));

        let file_level = FULL_LEVEL * position / half_bytes;
        let table_level = FULL_LEVEL * active.bytes() as u64 / table_bytes;
        // Writers may add `FLUSH_SPREAD_LEVEL` while a whole table is flushed.
        let growth_during_flush = FLUSH_SPREAD_LEVEL * unflushed_bytes / table_bytes;
        Some(file_level.max(table_level) + growth_during_flush)
    }

    /// Makes a large batch wait until the flush can end before the active half is full. Many short waits replace one
    /// long stall of all writes at the next switch. On a full disk, every batch runs its share instead.
    ///
    /// A step records its error, and the caller's next check reports it.
    pub(super) fn keep_pace_with_flush(&self, batch_bytes: usize) {
        if self.is_flush_left_to_writers() {
            return drop(self.flush_share(batch_bytes));
        }
        let lags = || self.level_at_end_of_flush(self.position.load(Ordering::Relaxed)) > Some(FULL_LEVEL);
        while batch_bytes >= PACED_BATCH_BYTES && lags() && self.flush_step().is_ok() {}
    }

    /// Returns true, and counts a pause, if the flush is far enough ahead of the writers to delay its next step.
    pub(super) fn take_pause(&self) -> bool {
        let mut progress = self.flush.lock();
        // Each pause counts as written bytes, so that the flush of an idle node also becomes due.
        let position = self.position.load(Ordering::Relaxed).max(progress.pauses * BYTES_PER_PAUSE);
        let Some(predicted_log_fill) = self.level_at_end_of_flush(position) else { return false };

        let is_urgent = progress.loan.is_some()
            || self.guard.is_below_hard_floor()
            || self.ended.get().is_some()
            || self.is_engine_down();
        if is_urgent || predicted_log_fill >= FLUSH_DUE_LEVEL {
            return false;
        }
        progress.pauses += 1;
        true
    }

    fn has_work(&self, signal: &FlushStatus) -> bool {
        let waits_for_space = signal.stalled_at.is_some() || signal.is_thread_resting;
        self.ended.get().is_some() || (!waits_for_space && self.tables.read().frozen.is_some())
    }
}

/// The thread that flushes. It ends when the log is closed or has failed.
pub(in crate::storage) struct Flusher {
    wal: Arc<Wal>,
    fail_on_panic: FailOnPanic,
}

impl Flusher {
    pub(in crate::storage) fn new(wal: Arc<Wal>, shared: Arc<SharedStore>) -> Self {
        Self { wal, fail_on_panic: FailOnPanic(shared) }
    }
}

impl Worker for Flusher {
    fn is_ready(&self) -> bool {
        self.wal.has_work(&self.wal.signal.lock())
    }

    /// Waits for work, then pauses or flushes one step. Returns false, which ends the thread, once the store has
    /// closed or failed.
    fn step(&mut self) -> bool {
        let wal = &self.wal;
        wal.changed.wait_while(&mut wal.signal.lock(), |signal| !wal.has_work(signal));
        if wal.take_pause() {
            clock::pause_thread(FLUSH_PAUSE);
            return true;
        }
        match wal.step_or_rest() {
            // A full disk only stalls the flush, so the thread keeps running and waits for the retry.
            Ok(()) | Err(Error::Full) => true,
            Err(Error::Closed) => false,
            Err(error) => {
                let FailOnPanic(shared) = &self.fail_on_panic;
                fail_store(shared, &error.to_string());
                false
            }
        }
    }
}
