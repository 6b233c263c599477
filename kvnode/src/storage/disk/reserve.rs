//! A preallocated file that keeps disk space from other programs, so that a node works on a disk that they filled.
//!
//! Work that must succeed takes a [`ReserveLoan`], which shrinks the file until enough is free. The file takes the
//! unused part back when the last loan ends, because the other program may still be writing. Errors only leave the
//! reserve smaller. Which writes are accepted is decided by `disk_guard`.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use nix::fcntl::posix_fallocate;
use nix::sys::statvfs::statvfs;
use parking_lot::Mutex;

use crate::runtime::safeguard::Safeguard;

const FILE: &str = "reserve";
/// Six segments of sled, which fills one whenever it opens a store or a copy.
const MIN_BYTES: u64 = 96 << 20;
const MAX_BYTES: u64 = 1 << 30;
/// The reserve follows the size of the store in these steps.
const STEP_BYTES: u64 = 16 << 20;
/// Left free when a loan is taken back: the file system needs blocks for its own records of the file.
const SLACK_BYTES: u64 = 128 << 10;
/// The most that is withheld from deletes, for the next start and for reclaiming.
const MAX_WITHHELD_BYTES: u64 = 128 << 20;
/// The most that one step of a flush borrows, and so the most that another program can take meanwhile.
const MAX_FLUSH_LOAN_BYTES: u64 = 8 << 20;
/// A small reserve makes smaller loans to a flush, so that it holds this many.
const MIN_LOANS_PER_RESERVE: u64 = 8;
/// A flush waits once fewer loans than this are left, apart from the withheld bytes.
const MIN_SPARE_LOANS: u64 = 2;
/// A flush does not borrow while the space of this many loans is free.
const AMPLE_FREE_LOANS: u64 = 4;

/// The size that the reserve should have.
fn target_bytes(store_bytes: u64, disk_bytes: u64) -> u64 {
    (MIN_BYTES + store_bytes / 8 / STEP_BYTES * STEP_BYTES).min(MAX_BYTES).min(disk_bytes / 5)
}

fn file_bytes(directory: &Path) -> u64 {
    directory.join(FILE).metadata().map_or(0, |file| file.len())
}

/// Disk space held in a preallocated file. The default has no file and lends nothing.
#[derive(Default)]
pub(in crate::storage) struct DiskReserve {
    directory: Option<PathBuf>,
    target: AtomicU64,
    /// The length of the file. During a resize, this is the smaller of the old and new lengths.
    held: AtomicU64,
    /// The loans of reserved space. Locked while the reserve file changes.
    loans: Mutex<Loans>,
    #[cfg(test)]
    pub(in crate::storage) fake_free_bytes: Mutex<Option<u64>>,
}

#[derive(Default)]
struct Loans {
    open: usize,
    /// Bytes that were lent out and not yet taken back.
    owed_bytes: u64,
}

/// Keeps released space free until it is dropped.
pub(in crate::storage) struct ReserveLoan(Arc<DiskReserve>);

impl Drop for ReserveLoan {
    fn drop(&mut self) {
        let Self(reserve) = &*self;
        let mut loans = reserve.loans.lock();
        loans.open -= 1;
        if loans.open == 0 && loans.owed_bytes > 0 {
            let wanted = loans.owed_bytes;
            reserve.grow(&mut loans, wanted, SLACK_BYTES);
        }
    }
}

impl DiskReserve {
    /// Finds the reserve of a locked data directory, or deletes it if none is wanted.
    pub(in crate::storage) fn open(directory: &Path, is_wanted: bool, disk_bytes: u64) -> Self {
        // Only tests turn the safeguard off, to show that a node needs the reserve on a full disk.
        let keeps_reserve = is_wanted && Safeguard::DiskReserve.is_on();
        if !keeps_reserve {
            // The file usually does not exist, and one that cannot be deleted only wastes space.
            drop(std::fs::remove_file(directory.join(FILE)));
            return Self::default();
        }
        let held = file_bytes(directory);
        // The store's size is not known yet; `fit_to` corrects the target once it is open.
        let target_for_empty_store = target_bytes(0, disk_bytes);
        let target = held.max(target_for_empty_store).into();
        Self { directory: Some(directory.to_owned()), target, held: held.into(), ..Self::default() }
    }

    pub(in crate::storage) fn target(&self) -> u64 {
        self.target.load(Ordering::SeqCst)
    }

    fn held(&self) -> u64 {
        self.held.load(Ordering::SeqCst)
    }

    /// The free bytes that belong to the reserve, because the file lacks them.
    pub(in crate::storage) fn deficit(&self) -> u64 {
        self.target().saturating_sub(self.held())
    }

    /// Sets the target for a store of this size. [`DiskReserve::refill`] changes the file.
    pub(in crate::storage) fn fit_to(&self, store_bytes: u64, disk_bytes: u64) {
        if self.directory.is_some() {
            self.target.store(target_bytes(store_bytes, disk_bytes), Ordering::SeqCst);
        }
    }

    /// Resizes the reserve file toward its target, using only the space above the free-space floor.
    pub(in crate::storage) fn refill(&self, floor_bytes: u64) {
        let Some(directory) = &self.directory else { return };
        let mut loans = self.loans.lock();
        // The file is measured again, because an operator may have deleted it.
        self.held.store(file_bytes(directory), Ordering::SeqCst);

        let is_lent_space_in_use = loans.open > 0 && loans.owed_bytes > 0;
        if !is_lent_space_in_use {
            let no_limit = u64::MAX;
            self.grow(&mut loans, no_limit, floor_bytes);
        }
        // An oversized reserve stays while the disk is short, because another program would take the difference.
        if self.free_bytes() > floor_bytes {
            self.shrink(self.held().saturating_sub(self.target()));
        }
    }

    /// Releases space until this much is free, or the reserve is empty.
    pub(in crate::storage) fn borrow(self: &Arc<Self>, free_bytes: u64) -> ReserveLoan {
        let mut loans = self.loans.lock();
        loans.open += 1;
        loans.owed_bytes += self.shrink(free_bytes.saturating_sub(self.free_bytes()));
        ReserveLoan(Arc::clone(self))
    }

    /// Returns whether one step of a flush has room to run. If space is short, it borrows some and stores that in
    /// `loan`. A flush without room must wait, because an engine that runs out of space serves no reads until it has
    /// reopened. An engine that `has_unsynced_rows` in its buffers may borrow even the last of the reserve.
    pub(in crate::storage) fn lend_to_flush(
        self: &Arc<Self>,
        loan: &mut Option<ReserveLoan>,
        has_unsynced_rows: bool,
    ) -> bool {
        let loan_bytes = self.flush_loan_bytes();
        let (free, held) = self.free_and_held();
        // Some bytes are withheld for the next start and for reclaiming space.
        let required_bytes = self.withheld_bytes() + MIN_SPARE_LOANS * loan_bytes;
        let is_reserve_spent = free.saturating_add(held) < required_bytes;
        if is_reserve_spent && !has_unsynced_rows {
            return false;
        }
        if !is_reserve_spent && self.has_ample_space() {
            return true;
        }

        *loan = Some(self.borrow(loan_bytes));
        // Another program may take the released space at once. The step runs if at least half of it is left.
        self.free_bytes() >= loan_bytes / 2
    }

    /// Whether so much is free that a step of a flush needs no loan.
    pub(in crate::storage) fn has_ample_space(&self) -> bool {
        self.free_bytes() >= AMPLE_FREE_LOANS * self.flush_loan_bytes()
    }

    fn flush_loan_bytes(&self) -> u64 {
        MAX_FLUSH_LOAN_BYTES.min(self.target() / MIN_LOANS_PER_RESERVE)
    }

    /// Whether the log may still grow for deletes. It continues after flushes have stopped.
    pub(in crate::storage) fn has_room_for_deletes(&self) -> bool {
        self.directory.is_some() && self.spendable_bytes() > self.withheld_bytes()
    }

    fn withheld_bytes(&self) -> u64 {
        MAX_WITHHELD_BYTES.min(self.target() / 2)
    }

    /// The bytes that could be written with the whole reserve released.
    pub(in crate::storage) fn spendable_bytes(&self) -> u64 {
        let (free, held) = self.free_and_held();
        free.saturating_add(held)
    }

    fn free_and_held(&self) -> (u64, u64) {
        let _unchanged = self.loans.lock();
        (self.free_bytes(), self.held())
    }

    /// The bytes that this process can write now; the maximum if that is unknown.
    fn free_bytes(&self) -> u64 {
        #[cfg(test)]
        if let Some(bytes) = *self.fake_free_bytes.lock() {
            return bytes;
        }
        let Some(Ok(space)) = self.directory.as_deref().map(statvfs) else { return u64::MAX };
        let mut blocks = space.blocks_available();
        if nix::unistd::geteuid().is_root() {
            // Root may use the reserved blocks, except for the 2 %, or 4096 at most, that ext4 keeps for itself.
            blocks = blocks.max(space.blocks_free().saturating_sub((space.blocks() / 50).min(4096)));
        }
        blocks.saturating_mul(space.fragment_size())
    }

    /// Shrinks the reserve file, and returns the bytes released.
    fn shrink(&self, bytes: u64) -> u64 {
        let held = self.held();
        let bytes = bytes.min(held);
        if bytes > 0 {
            self.held.store(held - bytes, Ordering::SeqCst);
            // The sync is needed because ext4 reuses freed blocks only after a commit of its journal.
            self.change_file(|file| file.set_len(held - bytes).and_then(|()| file.sync_all()));
        }
        bytes
    }

    /// Grows the file toward its target by up to `max_bytes`, and leaves `min_free_bytes` of the disk free.
    fn grow(&self, loans: &mut Loans, max_bytes: u64, min_free_bytes: u64) {
        let old_length = self.held();
        let growth_bytes = max_bytes.min(self.deficit()).min(self.free_bytes().saturating_sub(min_free_bytes));
        if growth_bytes == 0 {
            return;
        }
        self.change_file(|file| {
            let mut new_length = old_length + growth_bytes;
            // Allocating from offset 0 also fills any holes, which a copied file may have.
            if posix_fallocate(file, 0, new_length.try_into().map_err(io::Error::other)?).is_err() {
                // Less was free than reported, and ext4 has extended the file until the disk was full. The file gives
                // `min_free_bytes` of that back.
                new_length = file.metadata()?.len().saturating_sub(min_free_bytes).max(old_length);
                file.set_len(new_length)?;
            }
            self.held.store(new_length, Ordering::SeqCst);
            loans.owed_bytes = loans.owed_bytes.saturating_sub(new_length - old_length);
            Ok(())
        });
    }

    fn change_file(&self, change: impl FnOnce(&File) -> io::Result<()>) {
        let Some(directory) = &self.directory else { return };
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(directory.join(FILE));
        if let Err(error) = file.and_then(|file| change(&file)) {
            tracing::debug!(%error, "could not resize the disk reserve");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_grows_with_the_store_and_fits_small_disks() {
        let mib = |(store, disk): (u64, u64)| target_bytes(store << 20, disk << 20) >> 20;
        assert_eq!([(0, 8192), (127, 8192), (1024, 8192), (50_000, 99_000), (0, 60)].map(mib), [96, 96, 224, 1024, 12]);
    }

    #[test]
    fn reserve_refills_after_last_borrow_and_after_file_deletion() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join(FILE);
        let length = || path.metadata().expect("it exists").len();
        let reserve = Arc::new(DiskReserve::open(directory.path(), true, 5 << 20));
        reserve.refill(0);
        let (everything, nothing) = (reserve.borrow(u64::MAX), reserve.borrow(0));
        drop(everything);
        reserve.refill(0);
        assert_eq!((length(), reserve.deficit()), (0, 1 << 20));
        drop(nothing);
        assert_eq!((length(), reserve.deficit()), (1 << 20, 0));

        std::fs::remove_file(&path).expect("removed");
        reserve.refill(u64::MAX);
        assert!(!path.exists(), "it took space below the floor");
        reserve.refill(0);
        assert_eq!(length(), 1 << 20);
    }
}
