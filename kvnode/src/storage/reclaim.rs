//! Returns disk space: empties the log and rewrites the engine, on a thread of its own, while the store is in use.
//!
//! The thread rests as long as it works, and gives up before the copy would make the node refuse writes. The rewrite
//! itself is in `on_disk::copy`. Progress is kept in memory only, so a restart forgets it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Storage;
use super::commit::Alarm;
use super::disk_guard::{DiskGuard, DiskSpace};
use super::engine::Error;
use super::on_disk::{Copied, Rewrite};
use super::shared::Shared;
use super::wal::Wal;
use crate::runtime::clock;
use crate::runtime::worker::{self, Worker};

/// Free space kept above the disk floor, for the writes between two checks.
const MARGIN_BYTES: u64 = 64 << 20;
const MIN_REST: Duration = Duration::from_millis(1);
const MAX_REST: Duration = Duration::from_millis(100);

/// The current or last attempt to return disk space.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reclaimed {
    /// Whether it is still running.
    pub running: bool,
    /// The size of the store when it began, in bytes.
    pub bytes_before: u64,
    /// Bytes of rows copied so far.
    pub bytes_copied: u64,
    /// The size of the store at its end, or why it failed; `None` until then.
    pub outcome: Option<Result<u64, String>>,
}

#[derive(Default)]
pub(super) struct Reclaim(Mutex<State>);

#[derive(Default)]
struct State {
    progress: Reclaimed,
    thread: Option<worker::Thread>,
    is_stopped: bool,
}

impl Reclaim {
    /// Ends a running attempt, waits for it, and refuses new ones.
    pub(super) fn stop(&self) {
        let mut state = self.0.lock();
        state.is_stopped = true;
        let thread = state.thread.take();
        drop(state);
        thread.into_iter().for_each(worker::Thread::join);
    }
}

impl Storage {
    /// Begins to return unused disk space in the background, unless that is running already.
    pub fn reclaim(&self) -> Reclaimed {
        let shared = self.shared();
        let mut state = shared.reclaim.0.lock();
        if !state.progress.running && !state.is_stopped {
            let bytes_before = shared.store.size_on_disk();
            let outcome = shared.disk.as_ref().map_or(Some(Ok(bytes_before)), |disk| {
                let (wal, engine) = (Arc::clone(&disk.wal), Arc::clone(&disk.engine));
                let job = Job { alarm: Alarm(Arc::clone(shared)), wal, engine, reserve: None };
                let spawned = worker::spawn("storage-reclaim", job).map(|thread| state.thread = Some(thread));
                spawned.err().map(|error| Err(format!("cannot start a thread: {error}")))
            });
            state.progress = Reclaimed { running: outcome.is_none(), bytes_before, bytes_copied: 0, outcome };
        }
        state.progress.clone()
    }

    /// The progress of [`Storage::reclaim`].
    #[must_use]
    pub fn reclaimed(&self) -> Reclaimed {
        self.shared().reclaim.0.lock().progress.clone()
    }
}

/// The free space at which the copy is given up. A node that is below its floor already may use half of the rest.
fn reserve(DiskSpace { free_bytes, floor_bytes }: DiskSpace) -> u64 {
    free_bytes.checked_sub(floor_bytes).map_or(free_bytes / 2, |above| floor_bytes + MARGIN_BYTES.min(above / 2))
}

struct Job {
    alarm: Alarm,
    wal: Arc<Wal>,
    engine: Arc<dyn Rewrite>,
    /// `None` before the first step.
    reserve: Option<u64>,
}

impl Job {
    fn advance(&mut self, shared: &Shared) -> Result<Copied, Error> {
        if shared.reclaim.0.lock().is_stopped || shared.failure.get().is_some() {
            return Err(Error::Failed { reason: "the node is stopping".into() });
        }
        let space = || DiskGuard::new(Some(shared.config.directory.clone()), shared.config.free_floor).space();
        let Some(reserved) = self.reserve else {
            self.wal.empty()?;
            self.reserve = Some(space().map_or(0, reserve));
            return Ok(Copied::More(0));
        };
        let copied = self.engine.rewrite_step()?;
        match copied {
            Copied::More(1..) if space().is_some_and(|space| space.free_bytes < reserved) => return Err(Error::Full),
            Copied::More(0) | Copied::Done => shared.readers.expect_misses(shared.store.size_on_disk()),
            Copied::More(_) => {}
        }
        Ok(copied)
    }
}

impl Worker for Job {
    fn is_ready(&self) -> bool {
        true
    }

    fn step(&mut self) -> bool {
        let (shared, began) = (Arc::clone(&self.alarm.0), clock::monotonic_now());
        let outcome = match self.advance(&shared) {
            Ok(Copied::More(bytes)) => {
                shared.reclaim.0.lock().progress.bytes_copied += bytes;
                clock::pause_thread(began.elapsed().clamp(MIN_REST, MAX_REST));
                return true;
            }
            Ok(Copied::Done) => Ok(shared.store.size_on_disk()),
            Err(Error::Full) => Err("the disk has no room for a copy of the live data; enlarge the volume".to_owned()),
            Err(error) => Err(error.to_string()),
        };
        self.engine.abandon_rewrite();
        match &outcome {
            Ok(store_bytes) => tracing::info!(store_bytes, "reclaimed disk space"),
            Err(reason) => tracing::warn!(%reason, "could not reclaim disk space"),
        }
        let progress = &mut shared.reclaim.0.lock().progress;
        (progress.running, progress.outcome) = (false, Some(outcome));
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_never_takes_a_node_below_its_floor() {
        let mib = |free: u64| reserve(DiskSpace { free_bytes: free << 20, floor_bytes: 100 << 20 }) >> 20;
        assert_eq!([1000, 120, 100, 60, 0].map(mib), [164, 110, 100, 30, 0]);
    }
}
