//! The lifecycle shared by disk engines: opening, reopening and closing them, and containing their panics.
//!
//! An engine implements [`Database`] and may panic on corrupt files. [`DiskEngine`] wraps it as a [`Store`] and
//! maintains the open marker of `engine_dir`.

mod copy;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use self::copy::RewriteStage;
pub(in crate::storage) use self::copy::{Rewrite, RewriteStep};
use super::{Batch, Error, Rows, Store, engine_copies, engine_dir};
use crate::storage::disk::disk_guard::DiskGuard;
use crate::storage::disk::store_files::StoreFile;

/// Where both engines keep their data: a file of sled, and a directory of fjall.
const DATA_ENTRY: &str = "db";

/// An open disk engine. Its methods have the same contracts as their namesakes in [`Store`].
pub(in crate::storage) trait Database: Sized + Send + Sync + 'static {
    /// Returns [`Error::Busy`] if a previous instance still holds the directory's files.
    fn wait_until_unused(_dir: &Path) -> Result<(), Error> {
        Ok(())
    }
    /// Returns the cache size for a copy that is being filled next to an engine with `cache_bytes`.
    fn cache_while_copying(cache_bytes: u64) -> u64 {
        cache_bytes
    }
    /// Opens or creates the database in a prepared directory.
    fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Error>;
    /// Like `open`, but without background work, which would use up the reserve of a full disk.
    fn open_paused(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        Self::open(dir, cache_bytes)
    }
    /// Whether the database was opened paused, and must be reopened before it takes more writes.
    fn must_resume(&self, _is_short_of_space: bool) -> bool {
        false
    }
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error>;
    fn apply(&self, batch: Batch) -> Result<(), Error>;
    fn sync(&self) -> Result<(), Error>;
    fn scan(&self, start: &[u8], end: &[u8]) -> Rows<'static>;
    fn size_on_disk(&self) -> io::Result<u64>;
    /// Closes the database. On success, all its writes are durable.
    fn close(self) -> Result<(), Error>;
}

/// A disk engine and its directory.
pub(in crate::storage) struct DiskEngine<D> {
    dir: PathBuf,
    cache_bytes: u64,
    guard: Arc<DiskGuard>,
    /// The open engine, or the error that keeps it down.
    database: RwLock<Result<D, Error>>,
    /// Set after a fatal write or sync error. The page cache may then differ from the disk, so a close is not clean.
    failed: AtomicBool,
    /// The number of the copy that is open: see `engine_copies`.
    copy_number: AtomicU64,
    /// Held during a step of a rewrite and during a reopen, which both open and delete files. Taken first.
    files: Mutex<()>,
    /// Held during every write, and while rows are copied. Taken before `database`.
    rewrite: Mutex<Option<RewriteStage<D>>>,
    /// Set if it is unknown whether a copy's marker is on the disk. No files may be deleted then.
    is_active_copy_unknown: AtomicBool,
    /// A reference count of open scans: every scan of `database` holds a clone.
    scans: Mutex<Arc<()>>,
}

impl<D: Database> DiskEngine<D> {
    /// Opens or creates; everything found is durable when this returns.
    pub(in crate::storage) fn open(dir: PathBuf, cache_bytes: u64, guard: Arc<DiskGuard>) -> Result<Self, Error> {
        engine_copies::finish_switch(&dir).map_err(|error| from_io(&error))?;
        let database = RwLock::new(Ok(Self::load(&dir, engine_copies::OWN_DIRECTORY, cache_bytes, &guard)?));
        Ok(Self {
            dir,
            cache_bytes,
            guard,
            database,
            failed: AtomicBool::new(false),
            copy_number: AtomicU64::new(engine_copies::OWN_DIRECTORY),
            files: Mutex::default(),
            rewrite: Mutex::default(),
            is_active_copy_unknown: AtomicBool::new(false),
            scans: Mutex::default(),
        })
    }

    fn load(dir: &Path, copy_number: u64, cache_bytes: u64, guard: &DiskGuard) -> Result<D, Error> {
        let files = engine_copies::path(dir, copy_number);
        // Do not touch the files, or drop them from the cache, while another instance uses them.
        D::wait_until_unused(&files)?;
        engine_dir::prepare(dir).map_err(|error| from_io(&error))?;
        // `prepare` cleans only `dir` itself, but a rewritten engine lives in a subdirectory.
        if copy_number != engine_copies::OWN_DIRECTORY {
            engine_dir::remove_leftovers(&files).map_err(|error| from_io(&error))?;
        }

        // On a nearly full disk, the engine's background work would use up the reserved space.
        let open = if guard.is_below_hard_floor() { D::open_paused } else { D::open };
        let database = catch_engine_panic(|| open(&files, cache_bytes))?;
        guard.files.watch(StoreFile::Engine, files.join(DATA_ENTRY));
        Ok(database)
    }

    fn with<T>(&self, operation: impl FnOnce(&D) -> Result<T, Error>) -> Result<T, Error> {
        match &*self.database.read() {
            Ok(database) => catch_engine_panic(|| operation(database)),
            Err(error) => Err(error.clone()),
        }
    }

    /// Like [`DiskEngine::with`], but records fatal errors in `failed`.
    fn write(&self, operation: impl FnOnce(&D) -> Result<(), Error>) -> Result<(), Error> {
        self.with(operation).inspect_err(|error| {
            if *error != Error::Full {
                self.failed.store(true, Ordering::Relaxed);
            }
        })
    }
}

impl<D: Database> Store for DiskEngine<D> {
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        self.with(|database| database.get(row))
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let mut stage = self.rewrite.lock();
        copy::mirror_batch(&mut stage, &batch);
        let is_short = self.guard.is_below_hard_floor();
        self.write(|database| if database.must_resume(is_short) { Err(Error::Full) } else { database.apply(batch) })
    }

    fn sync(&self) -> Result<(), Error> {
        self.write(D::sync)
    }

    fn scan<'a>(&'a self, start: &[u8], end: &[u8]) -> Rows<'a> {
        let opened = self.with(|database| Ok((database.scan(start, end), Arc::clone(&self.scans.lock()))));
        let (mut rows, scan_count) = match opened {
            Ok(opened) => opened,
            Err(error) => return Box::new(std::iter::once(Err(error))),
        };
        let mut ended = false;
        Box::new(std::iter::from_fn(move || {
            // The iterator owns this reference, so a rewrite keeps the old engine until the scan is dropped.
            let _counted = &scan_count;
            if ended {
                return None;
            }
            let step = catch_engine_panic(|| rows.next().transpose());
            ended = !matches!(step, Ok(Some(_)));
            step.transpose()
        }))
    }

    fn size_on_disk(&self) -> u64 {
        let size = self.with(|database| database.size_on_disk().map_err(|error| from_io(&error)));
        let copy_number = self.copy_number.load(Ordering::Relaxed);
        size.unwrap_or_else(|_| engine_dir::engine_bytes(&engine_copies::path(&self.dir, copy_number)))
    }

    fn reopen(&self) -> Result<(), Error> {
        let _files = self.files.lock();
        // An engine is reopened after it ran out of space, so a running rewrite fails with that reason.
        self.end_rewrite(Some(Error::Full));

        let mut database = self.database.write();
        // After a failed switch to a rewritten copy, only the next start can determine which copy is the store.
        if matches!(&*database, Err(Error::Closed)) || self.is_active_copy_unknown.load(Ordering::Relaxed) {
            return Err(Error::Closed);
        }
        // Drop the old instance first, so that it releases its files.
        *database = Err(Error::Busy);
        *database = Self::load(&self.dir, self.copy_number.load(Ordering::Relaxed), self.cache_bytes, &self.guard);
        database.as_ref().map(|_| ()).map_err(Error::clone)
    }

    fn close(&self) {
        self.abandon_rewrite();
        self.guard.files.forget(StoreFile::Engine);
        let Ok(database) = std::mem::replace(&mut *self.database.write(), Err(Error::Closed)) else { return };

        let is_clean_close = catch_engine_panic(|| database.close()).is_ok() && !self.failed.load(Ordering::Relaxed);
        if is_clean_close {
            // An error only leaves the open marker in place. The next start then moves a rewritten engine into place
            // itself, and rereads the files from disk.
            let _released = engine_copies::finish_switch(&self.dir).and_then(|()| engine_dir::mark_closed(&self.dir));
        }
    }
}

/// Converts an engine panic into a corruption error. This is unwind-safe, because only the engine's own state is
/// affected.
fn catch_engine_panic<T>(operation: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
        Err(Error::Damaged { reason: format!("the engine panicked: {}", text.unwrap_or("no message")).into() })
    })
}

pub(in crate::storage) fn from_io(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full,
        _ => Error::Failed { reason: error.to_string().into() },
    }
}

/// Converts a sync error. It is always fatal, even on a full disk, because pages may have been lost.
pub(in crate::storage) fn from_sync_error(error: &impl std::fmt::Display) -> Error {
    Error::Failed { reason: format!("sync failed: {error}").into() }
}
