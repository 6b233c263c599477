//! Returns disk space: empties the log and rewrites the engine, on a thread of its own, while the store is in use.
//!
//! The thread pauses for as long as it works, and aborts before the copy would make the node refuse writes. A node that
//! is already at its disk floor uses the rest of the disk and the reserve. The rewrite is in `on_disk::copy`. Progress
//! is kept only in memory, so a restart loses it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::disk_guard::DiskSpace;
use super::reserve::ReserveLoan;
use crate::runtime::clock;
use crate::runtime::worker::{self, Worker};
use crate::storage::commit::committer::FailOnPanic;
use crate::storage::engine::on_disk::{Rewrite, RewriteStep};
use crate::storage::engine::{Error, Store as _};
use crate::storage::shared::SharedStore;
use crate::storage::wal::Wal;
use crate::storage::{Storage, WriteError};

/// Free space kept above the disk floor, for the writes between two checks.
const MARGIN_BYTES: u64 = 64 << 20;
/// Free space that each step borrows: an engine may write a whole segment or table at once.
const STEP_LOAN_BYTES: u64 = 128 << 20;
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// The current or last attempt to return disk space.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReclaimProgress {
    /// Whether the reclaim is still running.
    pub running: bool,
    /// The size of the store when the reclaim began, in bytes.
    pub bytes_before: u64,
    /// Bytes of rows copied so far.
    pub bytes_copied: u64,
    /// The size of the store after the reclaim, or why the reclaim failed; `None` until it ends.
    pub outcome: Option<Result<u64, String>>,
}

#[derive(Default)]
pub(in crate::storage) struct Reclaim(Mutex<ReclaimJobState>);

#[derive(Default)]
struct ReclaimJobState {
    progress: ReclaimProgress,
    thread: Option<worker::Thread>,
    is_stopped: bool,
}

impl Reclaim {
    /// Ends a running reclaim, waits for it, and refuses new ones.
    pub(in crate::storage) fn stop(&self) {
        let mut state = self.0.lock();
        state.is_stopped = true;
        let thread = state.thread.take();
        drop(state);
        if let Some(thread) = thread {
            thread.join();
        }
    }
}

impl Storage {
    /// Begins to return unused disk space in the background, unless that is running already.
    pub fn reclaim(&self) -> ReclaimProgress {
        let shared = self.shared();
        let mut state = shared.reclaim.0.lock();
        if state.progress.running || state.is_stopped {
            return state.progress.clone();
        }

        let bytes_before = shared.store.size_on_disk();
        let mut progress = ReclaimProgress { bytes_before, ..ReclaimProgress::default() };
        if let Some(disk) = &shared.disk {
            let wal = Arc::clone(&disk.wal);
            let engine = Arc::clone(&disk.engine);
            let job = ReclaimJob {
                fail_on_panic: FailOnPanic(Arc::clone(shared)),
                wal,
                engine,
                abort_threshold: None,
                loan: None,
            };
            match worker::spawn("storage-reclaim", job) {
                Ok(thread) => {
                    state.thread = Some(thread);
                    progress.running = true;
                }
                Err(error) => progress.outcome = Some(Err(format!("cannot start a thread: {error}"))),
            }
        } else {
            // A store in memory has no disk space to return, so its final size is its size now.
            progress.outcome = Some(Ok(bytes_before));
        }

        state.progress = progress;
        state.progress.clone()
    }

    /// The progress of [`Storage::reclaim`].
    #[must_use]
    pub fn reclaimed(&self) -> ReclaimProgress {
        self.shared().reclaim.0.lock().progress.clone()
    }
}

/// The free-space threshold at which the copy is aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AbortThreshold {
    /// At this much free space, so that the node keeps accepting writes.
    Free(u64),
    /// When this much is left of the free space and the reserve together.
    Spendable(u64),
}

impl AbortThreshold {
    /// Protects the floor, unless the room above it is less than the reserve: writes would soon fail anyway.
    fn new(DiskSpace { free_bytes, floor_bytes, .. }: DiskSpace, reserve_bytes: u64) -> Self {
        match free_bytes.checked_sub(floor_bytes).filter(|above| *above >= reserve_bytes) {
            Some(above) => Self::Free(floor_bytes + MARGIN_BYTES.min(above / 2)),
            None => Self::Spendable(reserve_bytes / 16),
        }
    }
}

struct ReclaimJob {
    fail_on_panic: FailOnPanic,
    wal: Arc<Wal>,
    engine: Arc<dyn Rewrite>,
    /// The disk space threshold that aborts the reclaim; `None` before the first step.
    abort_threshold: Option<AbortThreshold>,
    loan: Option<ReserveLoan>,
}

impl ReclaimJob {
    /// Reopens the engine if a full disk has stopped it, empties the log, and sets the free space at which the copy is
    /// aborted. If the free space cannot be measured, there is no such limit.
    fn prepare(&mut self, shared: &SharedStore) -> Result<(), Error> {
        self.wal.revive_engine()?;
        self.empty_log(shared)?;
        let never_abort = AbortThreshold::Free(0);
        self.abort_threshold = Some(match shared.guard.measure() {
            Some(space) => AbortThreshold::new(space, shared.guard.reserve.target()),
            None => never_abort,
        });
        Ok(())
    }

    /// Runs one step of the reclaim; the first one only prepares. `More` holds the number of bytes copied.
    fn advance(&mut self, shared: &SharedStore) -> Result<RewriteStep, Error> {
        if shared.reclaim.0.lock().is_stopped || shared.failure.get().is_some() {
            return Err(Error::Failed { reason: "the node is stopping".into() });
        }
        let guard = &shared.guard;
        if guard.files.is_lost() {
            return Err(Error::Failed { reason: WriteError::FilesLost.to_string().into() });
        }

        let Some(abort_threshold) = self.abort_threshold else {
            self.prepare(shared)?;
            return Ok(RewriteStep::More(0));
        };

        // A `Spendable` threshold means that the disk is nearly full, so the copy has to borrow from the reserve.
        self.loan = match abort_threshold {
            AbortThreshold::Spendable(_) => Some(guard.reserve.borrow(STEP_LOAN_BYTES)),
            AbortThreshold::Free(_) => None,
        };
        let step = self.engine.rewrite_step(&|row| self.wal.latest_change(row))?;
        // The copied rows may include unsynced changes of the log, which must be durable before the copy can take over.
        self.wal.sync()?;

        let is_out_of_space = || match abort_threshold {
            AbortThreshold::Free(bytes) => guard.measure().is_some_and(|space| space.free_bytes < bytes),
            AbortThreshold::Spendable(bytes) => guard.reserve.spendable_bytes() < bytes,
        };
        match step {
            RewriteStep::More(copied_bytes) if copied_bytes > 0 && is_out_of_space() => return Err(Error::Full),
            // A step that copies nothing may have switched to the new engine, whose cache is empty.
            RewriteStep::More(0) | RewriteStep::Done => shared.readers.expect_misses(shared.store.size_on_disk()),
            RewriteStep::More(_) => {}
        }

        // On a nearly full disk, the space just freed repays the loan. It also makes room to empty the log, which the
        // first step may have had to skip.
        if step == RewriteStep::Done && self.loan.is_some() {
            self.loan = None;
            guard.refill_reserve(shared.store.size_on_disk());
            self.empty_log(shared)?;
        }
        Ok(step)
    }

    /// Does nothing on a full disk, where a flush would take the space that the copy needs.
    fn empty_log(&self, shared: &SharedStore) -> Result<(), Error> {
        shared.guard.measure();
        if shared.guard.is_full() { Ok(()) } else { self.wal.empty() }
    }
}

impl Worker for ReclaimJob {
    fn is_ready(&self) -> bool {
        true
    }

    /// Runs one step, and returns whether more remain. After the last one, it cleans up and records the outcome.
    fn step(&mut self) -> bool {
        let FailOnPanic(shared) = &self.fail_on_panic;
        let shared = Arc::clone(shared);
        let began = clock::monotonic_now();
        let outcome = match self.advance(&shared) {
            Ok(RewriteStep::More(bytes)) => {
                shared.reclaim.0.lock().progress.bytes_copied += bytes;
                clock::pause_thread(began.elapsed().clamp(MIN_PAUSE, MAX_PAUSE));
                return true;
            }
            Ok(RewriteStep::Done) => Ok(shared.store.size_on_disk()),
            Err(Error::Full) => {
                Err("the disk has no room for a copy of the live data; delete more keys or enlarge the volume"
                    .to_owned())
            }
            Err(error) => Err(error.to_string()),
        };

        // An aborted reclaim leaves a partial copy to delete. After a success there is nothing to abandon.
        self.engine.abandon_rewrite();
        self.loan = None;
        // Measuring refreshes the cached free space, by which writes are accepted or refused.
        shared.guard.measure();

        match &outcome {
            Ok(store_bytes) => tracing::info!(store_bytes, "reclaimed disk space"),
            Err(reason) => tracing::warn!(%reason, "could not reclaim disk space"),
        }
        let progress = &mut shared.reclaim.0.lock().progress;
        progress.running = false;
        progress.outcome = Some(outcome);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_near_its_floor_copies_into_the_reserve() {
        let limit = |free: u64| {
            AbortThreshold::new(
                DiskSpace { free_bytes: free << 20, floor_bytes: 100 << 20, size_bytes: 2 << 30 },
                64 << 20,
            )
        };
        assert_eq!([1000, 164].map(limit), [AbortThreshold::Free(164 << 20), AbortThreshold::Free(132 << 20)]);
        assert_eq!([163, 60, 0].map(limit), [AbortThreshold::Spendable(4 << 20); 3]);
    }
}
