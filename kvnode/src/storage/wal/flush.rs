//! Moves the frozen table to the engine, in order and in synced steps, and then writes the mark.
//!
//! A thread of its own does this. A writer that needs the frozen half runs the same steps, which holds it back while the
//! flush lags. On a full disk the table stays in memory and its entries in the log; the engine is reopened, and the
//! flush starts again when a write arrives a second or more later.
//!
//! Each step competes with requests for the disk, so the thread rests between steps while the active half fills slowly.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::Wal;
use super::table::Table;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::runtime::worker::Worker;
use crate::storage::commit::{Alarm, fail};
use crate::storage::engine::{Batch, Error};
use crate::storage::shared::Shared;
use crate::storage::{keyspace, tally};

/// Bytes between two syncs of the engine. sled does not survive a power cut with several unsynced segments.
const STEP_BYTES: usize = 2 << 20;
const RETRY_EVERY: Duration = Duration::from_secs(1);
/// A table takes about 16 steps at most, so at this pace its flush ends when the active half is half full.
const STEPS_PER_HALF: u64 = 32;
/// An idle node finishes its flush too, which frees the table and shortens a replay.
pub(super) const LONGEST_REST: Duration = Duration::from_secs(1);
const RECHECK_EVERY: Duration = Duration::from_millis(10);

pub(super) struct Progress {
    /// The last row of the frozen table that the engine has.
    after: Option<Bytes>,
    /// The last entry that is durable in the engine.
    mark: u64,
    /// The steps of [`STEP_BYTES`] that this flush has taken.
    full_steps: u64,
}

impl Progress {
    pub(super) fn new(mark: u64) -> Self {
        Self { after: None, mark, full_steps: 0 }
    }
}

/// The state that is read without waiting for a step.
#[derive(Default)]
pub(super) struct Signal {
    /// When the flush found the disk full.
    pub(super) stalled_at: Option<Instant>,
    /// Whether the engine could not be reopened since.
    is_down: bool,
}

impl Wal {
    /// Resumes a flush that has waited long enough for space. Returns whether the engine is down meanwhile.
    pub(in crate::storage) fn retry_if_due(&self) -> bool {
        let mut signal = self.signal.lock();
        if signal.stalled_at.take_if(|at| at.elapsed() >= RETRY_EVERY).is_some() {
            self.changed.notify_all();
        }
        signal.is_down
    }

    /// Returns once the table that is frozen now is durable in the engine.
    pub(super) fn flush_frozen(&self) -> Result<(), Error> {
        let Some(table) = self.tables.read().frozen.clone() else { return self.unless_ended() };
        while self.tables.read().frozen.as_ref().is_some_and(|frozen| Arc::ptr_eq(frozen, &table)) {
            self.flush_step()?;
        }
        Ok(())
    }

    pub(super) fn flush_step(&self) -> Result<(), Error> {
        let mut progress = self.flush.lock();
        self.unless_ended()?;
        let Some(table) = self.tables.read().frozen.clone() else { return Ok(()) };
        let Signal { stalled_at: None, is_down } = *self.signal.lock() else { return Err(Error::Full) };
        let outcome = if is_down {
            self.reopen_engine(progress.mark)
        } else {
            match self.write_step(&mut progress, &table) {
                Err(Error::Full) => self.reopen_engine(progress.mark).and(Err(Error::Full)),
                other => other,
            }
        };
        if outcome == Err(Error::Full) {
            *progress = Progress::new(progress.mark);
            self.signal.lock().stalled_at = Some(clock::monotonic_now());
        }
        self.noting(outcome)
    }

    fn write_step(&self, progress: &mut Progress, table: &Table) -> Result<(), Error> {
        let (mut batch, mark_row) = (Batch::default(), keyspace::tally_row());
        while batch.bytes() < STEP_BYTES {
            let from = progress.after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let Some((row, value)) = table.first(from) else { break };
            progress.after = Some(row.clone());
            match value {
                _ if row == mark_row => {}
                Some(value) => batch.put(row, value),
                None => batch.remove(row),
            }
        }
        progress.full_steps += u64::from(batch.bytes() >= STEP_BYTES);
        let is_last = batch.is_empty();
        if is_last && let Some(Some(mark)) = table.get(&mark_row) {
            batch.put(mark_row, mark);
        }
        self.engine.apply(batch)?;
        if Safeguard::SyncBeforeReuse.is_on() {
            self.engine.sync()?;
        }
        if is_last {
            *progress = Progress::new(tally::last_batch(&*self.engine)?);
            self.tables.write().frozen = None;
        }
        Ok(())
    }

    /// [`Error::Full`] stands for every reason that passes with time.
    fn reopen_engine(&self, mark: u64) -> Result<(), Error> {
        self.signal.lock().is_down = true;
        match self.engine.reopen().and_then(|()| tally::last_batch(&*self.engine)) {
            Ok(found) if found < mark => Err(Error::Damaged {
                reason: format!("the engine had batch {mark} and ends with batch {found}").into(),
            }),
            Ok(_) => {
                self.signal.lock().is_down = false;
                Ok(())
            }
            Err(Error::Busy) => Err(Error::Full),
            // Engines report damage when they cannot write while they open.
            Err(Error::Damaged { .. }) if self.guard.is_full() => Err(Error::Full),
            Err(error) => Err(error),
        }
    }

    /// Whether the flush is far enough ahead of the writers to delay its next step.
    pub(super) fn may_rest(&self, rested: Duration) -> bool {
        let steps = self.flush.lock().full_steps;
        let is_ahead = |used: u64, limit: u64| used * STEPS_PER_HALF < limit * steps;
        let (position, table) = (self.position.load(Ordering::Relaxed), self.tables.read().active.bytes() as u64);
        rested < LONGEST_REST
            && self.ended.get().is_none()
            && is_ahead(position, self.limits.half_bytes)
            && is_ahead(table, self.limits.table_bytes)
    }

    fn has_work(&self, signal: &Signal) -> bool {
        self.ended.get().is_some() || (signal.stalled_at.is_none() && self.tables.read().frozen.is_some())
    }
}

/// The thread that flushes. It ends when the log is closed or has failed.
pub(in crate::storage) struct Flusher {
    wal: Arc<Wal>,
    alarm: Alarm,
    /// Since the last step.
    rested: Duration,
}

impl Flusher {
    pub(in crate::storage) fn new(wal: Arc<Wal>, shared: Arc<Shared>) -> Self {
        Self { wal, alarm: Alarm(shared), rested: Duration::ZERO }
    }
}

impl Worker for Flusher {
    fn is_ready(&self) -> bool {
        self.wal.has_work(&self.wal.signal.lock())
    }

    fn step(&mut self) -> bool {
        let wal = &self.wal;
        wal.changed.wait_while(&mut wal.signal.lock(), |signal| !wal.has_work(signal));
        if wal.may_rest(self.rested) {
            clock::pause_thread(RECHECK_EVERY);
            self.rested += RECHECK_EVERY;
            return true;
        }
        self.rested = Duration::ZERO;
        match wal.flush_step() {
            Ok(()) | Err(Error::Full) => true,
            Err(Error::Closed) => false,
            Err(error) => {
                fail(&self.alarm.0, &error.to_string());
                false
            }
        }
    }
}
