//! Watches free space, so that values are refused before the engine meets a full disk.
//!
//! Below the floor, clients' values and hints are refused. Below the hard floor, half of it, so is every other value.
//! Space that the `reserve` lacks, or that the log's rows will take in the engine, is not free. The committer
//! measures before each batch, and other callers use a measurement that is at most a second old.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

pub use kvnode_api::disk::DiskFloor;
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;

use super::reserve::DiskReserve;
use super::store_files::StoreFiles;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How old a measurement may be while nothing is written.
const MAX_MEASUREMENT_AGE: Duration = Duration::from_secs(1);

/// The free space of a store's file system, at most a second old.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that the daemon's user can still write, less those that the store has set aside.
    pub free_bytes: u64,
    /// Client values are refused when less than this is free.
    pub floor_bytes: u64,
    /// The size of the file system.
    pub size_bytes: u64,
}

impl DiskSpace {
    /// The bytes above the hard floor; the maximum without a floor.
    fn room_bytes(self) -> u64 {
        if self.floor_bytes == 0 { u64::MAX } else { self.free_bytes.saturating_sub(self.floor_bytes / 2) }
    }
}

/// The space that one batch may use for anything but deletes.
#[derive(Debug, Clone, Copy)]
pub(in crate::storage) struct BatchSpaceBudget {
    room_bytes: u64,
    pub(in crate::storage) takes_hints: bool,
}

impl BatchSpaceBudget {
    /// Deducts a row, which is written to the log and to the engine. False if it does not fit.
    pub(in crate::storage) fn spend(&mut self, bytes: usize) -> bool {
        let Some(remaining) = self.room_bytes.checked_sub(2 * bytes as u64) else { return false };
        self.room_bytes = remaining;
        true
    }
}

/// The size of the file system that holds a directory, in bytes; the maximum if it is unknown.
pub(in crate::storage) fn disk_bytes(directory: &std::path::Path) -> u64 {
    let bytes = statvfs(directory).map(|space| space.blocks().saturating_mul(space.fragment_size()));
    bytes.ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
}

/// Free space of one file system against a floor.
pub(in crate::storage) struct DiskGuard {
    dir: Option<PathBuf>,
    floor: DiskFloor,
    started: Instant,
    /// Time of the next measurement, in milliseconds after `started`.
    next_check: AtomicU64,
    full: AtomicBool,
    space: Mutex<Option<DiskSpace>>,
    pub(in crate::storage) reserve: Arc<DiskReserve>,
    pub(in crate::storage) files: Arc<StoreFiles>,
    /// The bytes of rows that are only in the log so far.
    pub(in crate::storage) unflushed_bytes: AtomicU64,
}

impl DiskGuard {
    /// Watches the file system of the given directory. Without a directory, it never reports a full disk.
    pub(in crate::storage) fn new(dir: Option<PathBuf>, floor: DiskFloor) -> Self {
        let started = clock::monotonic_now();
        Self {
            dir,
            floor,
            started,
            next_check: AtomicU64::new(0),
            full: AtomicBool::new(false),
            space: Mutex::new(None),
            reserve: Arc::default(),
            files: Arc::default(),
            unflushed_bytes: AtomicU64::new(0),
        }
    }

    /// The guard of a locked data directory, with its reserve.
    pub(in crate::storage) fn with_reserve(directory: PathBuf, floor: DiskFloor) -> Self {
        let disk_bytes = disk_bytes(&directory);
        let reserve = Arc::new(DiskReserve::open(&directory, floor.of(disk_bytes) > 0, disk_bytes));
        Self { reserve, ..Self::new(Some(directory), floor) }
    }

    /// Resizes the reserve for the store's size, as far as free space allows. Blocks on disk I/O.
    pub(in crate::storage) fn refill_reserve(&self, store_bytes: u64) {
        if let Some(disk_bytes) = self.dir.as_deref().map(disk_bytes) {
            self.reserve.fit_to(store_bytes, disk_bytes);
            self.reserve.refill(self.floor.of(disk_bytes));
            self.measure();
        }
    }

    /// Returns the space that the next batch may use, so that values never take the room that deletes need. There is no
    /// limit if free space is unknown, or if a test has turned the hard floor off.
    pub(in crate::storage) fn allowance(&self) -> BatchSpaceBudget {
        match self.measure() {
            Some(space) if Safeguard::HardFloor.is_on() => {
                BatchSpaceBudget { room_bytes: space.room_bytes(), takes_hints: space.free_bytes >= space.floor_bytes }
            }
            _ => BatchSpaceBudget { room_bytes: u64::MAX, takes_hints: true },
        }
    }

    pub(in crate::storage) fn is_below_hard_floor(&self) -> bool {
        self.is_full() && self.space.lock().is_some_and(|space| space.room_bytes() == 0)
    }

    /// Measures the free space and updates the cached result. Returns `None`, and keeps the cached result, if the store
    /// has no directory or the file system cannot be queried.
    pub(in crate::storage) fn measure(&self) -> Option<DiskSpace> {
        // What the reserve file lacks is not free. That deficit is read before and after the measurement, because the
        // file may be resized meanwhile.
        let deficit_before = self.reserve.deficit();
        let file_system = statvfs(self.dir.as_deref()?).ok()?;
        let deficit = deficit_before.max(self.reserve.deficit());
        let set_aside = deficit + self.unflushed_bytes.load(Ordering::Relaxed);

        let to_bytes = |blocks: u64| blocks.saturating_mul(file_system.fragment_size());
        let size_bytes = to_bytes(file_system.blocks());
        let free_bytes = to_bytes(file_system.blocks_available()).saturating_sub(set_aside);
        let floor_bytes = self.floor.of(size_bytes);

        let mut space = self.space.lock();
        self.full.store(free_bytes < floor_bytes, Ordering::Relaxed);
        *space = Some(DiskSpace { free_bytes, floor_bytes, size_bytes });
        *space
    }

    /// Returns a recent measurement, or `None` without a directory or if `statvfs` has never succeeded.
    pub(in crate::storage) fn space(&self) -> Option<DiskSpace> {
        // Measures again if the last measurement is too old.
        self.is_full();
        *self.space.lock()
    }

    /// Whether free disk space is below the floor.
    pub(in crate::storage) fn is_full(&self) -> bool {
        let now_millis = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let due_millis = self.next_check.load(Ordering::Relaxed);
        let max_age_millis = u64::try_from(MAX_MEASUREMENT_AGE.as_millis()).unwrap_or(u64::MAX);
        let next_millis = now_millis.saturating_add(max_age_millis);
        // Of several concurrent callers, only the one that moves the due time measures.
        if now_millis >= due_millis
            && self.next_check.compare_exchange(due_millis, next_millis, Ordering::Relaxed, Ordering::Relaxed).is_ok()
        {
            self.measure();
        }
        self.full.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn the_floor_is_a_share_of_small_disks_and_a_gibibyte_of_large_ones() {
        let check = |percent: u8, disk: u64, floor: u64| {
            assert_eq!(DiskFloor { percent, ..DiskFloor::DEFAULT }.of(disk), floor, "{percent} % of {disk}");
        };
        check(5, 0, 0);
        check(5, 100, 5);
        check(5, 8 * GIB, 8 * GIB / 20);
        check(5, 20 * GIB, GIB);
        check(5, 250 * GIB, GIB);
        check(50, GIB, GIB / 2);
        check(50, 16_384 * GIB, GIB);
        check(0, 250 * GIB, 0);
        check(50, u64::MAX, GIB);
    }

    #[test]
    fn guard_measures_real_file_system() {
        let dir = Some(std::env::temp_dir());
        let of = |percent| DiskFloor { percent, most_bytes: u64::MAX };
        assert!(!DiskGuard::new(dir.clone(), of(0)).is_full(), "no disk has less than nothing free");
        assert!(DiskGuard::new(dir, of(101)).is_full(), "no disk has more than everything free");
        assert!(!DiskGuard::new(None, of(101)).is_full());
    }
}
