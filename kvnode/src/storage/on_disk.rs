//! What engines with files have in common: they are opened, opened again and closed alike, and no panic leaves them.
//!
//! An engine implements [`Database`], and may panic over damaged files. [`OnDisk`] makes a [`Store`] of it, and keeps the
//! mark of `engine_folder`. It decides nothing about what is stored.

mod copy;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::copy::Stage;
pub(super) use self::copy::{Copied, Rewrite};
use super::disk_guard::DiskGuard;
use super::engine::{Batch, Error, Rows, Store};
use super::{engine_copies, engine_folder};

/// An engine while it is open. Methods promise what those of [`Store`] with the same names do.
pub(super) trait Database: Sized + Send + Sync + 'static {
    /// [`Error::Busy`] if what was open in this folder before has not let go of it.
    fn wait_until_unused(_folder: &Path) -> Result<(), Error> {
        Ok(())
    }
    /// The cache of a copy while it is being filled, beside an engine that has `cache_bytes`.
    fn cache_while_copying(cache_bytes: u64) -> u64 {
        cache_bytes
    }
    /// Opens or creates, in a folder that was prepared.
    fn open(folder: &Path, cache_bytes: u64) -> Result<Self, Error>;
    /// The same without background work, which would use up the reserve of a full disk.
    fn open_paused(folder: &Path, cache_bytes: u64) -> Result<Self, Error> {
        Self::open(folder, cache_bytes)
    }
    /// Whether it was opened paused, and must be reopened before it takes more writes.
    fn must_resume(&self, _is_short_of_space: bool) -> bool {
        false
    }
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error>;
    fn apply(&self, batch: Batch) -> Result<(), Error>;
    fn sync(&self) -> Result<(), Error>;
    fn scan(&self, start: &[u8], end: &[u8]) -> Rows<'static>;
    fn size_on_disk(&self) -> io::Result<u64>;
    /// Success means that all it ever wrote is on the disk.
    fn close(self) -> Result<(), Error>;
}

/// An engine in one folder.
pub(super) struct OnDisk<D> {
    folder: PathBuf,
    cache_bytes: u64,
    guard: Arc<DiskGuard>,
    /// Or why it is down.
    database: RwLock<Result<D, Error>>,
    /// Set by a write or sync that failed for good: what is cached may not be on the disk, and a close is not clean.
    failed: AtomicBool,
    /// The number of the copy that is open: see `engine_copies`.
    home: AtomicU64,
    /// Held during a step of a rewrite and during a reopen, which both open and delete files. Taken first.
    files: Mutex<()>,
    /// Held during every write, and while rows are copied. Taken before `database`.
    rewrite: Mutex<Option<Stage<D>>>,
    /// Set if it is unknown whether a copy's marker is on the disk. No files may be deleted then.
    is_undecided: AtomicBool,
    /// Every scan of `database` holds a clone.
    scans: Mutex<Arc<()>>,
}

impl<D: Database> OnDisk<D> {
    /// Opens or creates; everything found is durable when this returns.
    pub(super) fn open(folder: PathBuf, cache_bytes: u64, guard: Arc<DiskGuard>) -> Result<Self, Error> {
        engine_copies::settle(&folder).map_err(|error| from_io(&error))?;
        let database = RwLock::new(Ok(Self::load(&folder, 0, cache_bytes, &guard)?));
        let (failed, home, files, rewrite, is_undecided, scans) = Default::default();
        Ok(Self { folder, cache_bytes, guard, database, failed, home, files, rewrite, is_undecided, scans })
    }

    fn load(folder: &Path, home: u64, cache_bytes: u64, guard: &DiskGuard) -> Result<D, Error> {
        let files = engine_copies::path(folder, home);
        // Somebody else's files are not to be touched, let alone dropped from the cache.
        D::wait_until_unused(&files)?;
        engine_folder::prepare(folder).map_err(|error| from_io(&error))?;
        if home > 0 {
            engine_folder::remove_leftovers(&files).map_err(|error| from_io(&error))?;
        }
        let open = if guard.is_below_hard_floor() { D::open_paused } else { D::open };
        guarded(|| open(&files, cache_bytes))
    }

    fn with<T>(&self, act: impl FnOnce(&D) -> Result<T, Error>) -> Result<T, Error> {
        match &*self.database.read() {
            Ok(database) => guarded(|| act(database)),
            Err(error) => Err(error.clone()),
        }
    }

    /// [`OnDisk::with`] for what changes files.
    fn write(&self, act: impl FnOnce(&D) -> Result<(), Error>) -> Result<(), Error> {
        self.with(act).inspect_err(|error| {
            if *error != Error::Full {
                self.failed.store(true, Ordering::Relaxed);
            }
        })
    }
}

impl<D: Database> Store for OnDisk<D> {
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        self.with(|database| database.get(row))
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let mut stage = self.rewrite.lock();
        copy::mirror(&mut stage, &batch);
        let is_short = self.guard.is_below_hard_floor();
        self.write(|database| if database.must_resume(is_short) { Err(Error::Full) } else { database.apply(batch) })
    }

    fn sync(&self) -> Result<(), Error> {
        self.write(D::sync)
    }

    fn scan<'a>(&'a self, start: &[u8], end: &[u8]) -> Rows<'a> {
        let opened = self.with(|database| Ok((database.scan(start, end), Arc::clone(&self.scans.lock()))));
        let (mut rows, count) = match opened {
            Ok(opened) => opened,
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let mut ended = false;
        Box::new(std::iter::from_fn(move || {
            let _counted = &count;
            if ended {
                return None;
            }
            let step = guarded(|| rows.next().transpose());
            ended = !matches!(step, Ok(Some(_)));
            step.transpose()
        }))
    }

    fn size_on_disk(&self) -> u64 {
        let size = self.with(|database| database.size_on_disk().map_err(|error| from_io(&error)));
        let home = self.home.load(Ordering::Relaxed);
        size.unwrap_or_else(|_| engine_folder::engine_bytes(&engine_copies::path(&self.folder, home)))
    }

    fn reopen(&self) -> Result<(), Error> {
        let _files = self.files.lock();
        self.interrupt(Some(Error::Full));
        let mut database = self.database.write();
        if matches!(&*database, Err(Error::Closed)) || self.is_undecided.load(Ordering::Relaxed) {
            return Err(Error::Closed);
        }
        // It must let go of its files before they can be opened again.
        *database = Err(Error::Busy);
        *database = Self::load(&self.folder, self.home.load(Ordering::Relaxed), self.cache_bytes, &self.guard);
        database.as_ref().map(|_| ()).map_err(Error::clone)
    }

    fn close(&self) {
        self.abandon_rewrite();
        let Ok(database) = std::mem::replace(&mut *self.database.write(), Err(Error::Closed)) else { return };
        if guarded(|| database.close()).is_ok() && !self.failed.load(Ordering::Relaxed) {
            // A mark that stays costs the next start a look at the disk, no more.
            let _released = engine_copies::settle(&self.folder).and_then(|()| engine_folder::release(&self.folder));
        }
    }
}

/// Turns a panic into damage. Nothing that is shared is left half changed by us: all state is the engine's own.
fn guarded<T>(act: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Error::Damaged { reason: format!("the engine panicked: {}", text.unwrap_or("no message")).into() })
    })
}

pub(super) fn from_io(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full,
        _ => Error::Failed { reason: error.to_string().into() },
    }
}

/// A sync that failed may have lost pages, whatever its reason: never to be taken for a full disk alone.
pub(super) fn failed_sync(error: &impl std::fmt::Display) -> Error {
    Error::Failed { reason: format!("sync failed: {error}").into() }
}
