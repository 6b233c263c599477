//! Watches free space, so that client values are refused before the engine meets a full disk.
//!
//! No engine we know goes on after a failed append; refusing early keeps the node able to delete and to repair.
//! Asked at every client write, it asks the system at most once a second. It deletes nothing.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;

use crate::runtime::clock;

/// How old an answer may be: at 200 MB/s a disk loses 200 MB in that time, a fifth of the highest floor.
const MAX_AGE: Duration = Duration::from_secs(1);

/// How much shall stay free: a share of the disk, and never more than a number of bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Floor {
    /// Share of the whole disk, in percent.
    pub percent: u8,
    /// Most bytes, however large the disk.
    pub most_bytes: u64,
}

impl Floor {
    /// 5 %, and at most 1 GiB. What is still written below the floor does not grow with the disk: 200 MB between two
    /// looks, up to 192 MiB that wait in the queue, the segments that the engine copies to reclaim others; the rest is
    /// for tombstones, hints and repairs until somebody makes room.
    pub const DEFAULT: Self = Self { percent: 5, most_bytes: 1 << 30 };

    /// None at all.
    pub const NONE: Self = Self { percent: 0, most_bytes: 0 };

    /// The floor of a disk of this size, in bytes.
    #[must_use]
    pub fn of(self, disk_bytes: u64) -> u64 {
        let share = u128::from(disk_bytes) * u128::from(self.percent) / 100;
        u64::try_from(share).unwrap_or(u64::MAX).min(self.most_bytes)
    }
}

/// The free space of a store's file system, at most a second old.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Bytes that the daemon's user can still write.
    pub free_bytes: u64,
    /// Client values are refused when less than this is free.
    pub floor_bytes: u64,
}

/// The size of the file system that holds a directory, in bytes; the maximum if it is unknown.
pub(super) fn disk_bytes(directory: &std::path::Path) -> u64 {
    let bytes = statvfs(directory).map(|space| space.blocks().saturating_mul(space.fragment_size()));
    bytes.ok().filter(|bytes| *bytes > 0).unwrap_or(u64::MAX)
}

/// Free space of one file system against a floor.
pub(super) struct DiskGuard {
    folder: Option<PathBuf>,
    floor: Floor,
    started: Instant,
    /// Milliseconds after `started` at which to ask again.
    next_check: AtomicU64,
    full: AtomicBool,
    space: Mutex<Option<DiskSpace>>,
}

impl DiskGuard {
    /// Watches the file system of `folder`; without one it is never full.
    pub(super) fn new(folder: Option<PathBuf>, floor: Floor) -> Self {
        let started = clock::monotonic_now();
        Self {
            folder,
            floor,
            started,
            next_check: AtomicU64::new(0),
            full: AtomicBool::new(false),
            space: Mutex::new(None),
        }
    }

    /// None without a directory, or if its file system has never answered.
    pub(super) fn space(&self) -> Option<DiskSpace> {
        self.is_full();
        *self.space.lock()
    }

    /// Whether less than the floor is free.
    pub(super) fn is_full(&self) -> bool {
        let Some(folder) = &self.folder else { return false };
        let now = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
        let due = self.next_check.load(Ordering::Relaxed);
        let next = now.saturating_add(u64::try_from(MAX_AGE.as_millis()).unwrap_or(u64::MAX));
        let mine =
            now >= due && self.next_check.compare_exchange(due, next, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        if mine && let Ok(space) = statvfs(folder) {
            let bytes = |blocks: u64| blocks.saturating_mul(space.fragment_size());
            let (free_bytes, floor_bytes) = (bytes(space.blocks_available()), self.floor.of(bytes(space.blocks())));
            self.full.store(free_bytes < floor_bytes, Ordering::Relaxed);
            *self.space.lock() = Some(DiskSpace { free_bytes, floor_bytes });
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
            assert_eq!(Floor { percent, ..Floor::DEFAULT }.of(disk), floor, "{percent} % of {disk}");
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
    fn the_real_disk_is_asked() {
        let folder = Some(std::env::temp_dir());
        let of = |percent| Floor { percent, most_bytes: u64::MAX };
        assert!(!DiskGuard::new(folder.clone(), of(0)).is_full(), "no disk has less than nothing free");
        assert!(DiskGuard::new(folder, of(101)).is_full(), "no disk has more than everything free");
        assert!(!DiskGuard::new(None, of(101)).is_full());
    }
}
