//! The sled 0.34 engine, with the extra syncs that it needs to be durable.
//!
//! On Linux sled's `flush` only writes and calls `sync_file_range`, which orders nothing and commits no metadata. So
//! each sync here flushes, calls `fdatasync` on the `db` file, and syncs the directory if it changed. It uses a
//! separate descriptor, which reports any write-back error since it was opened, even if sled saw the error first.
//!
//! Segments are as large as sled allows, for two reasons. sled cannot recover a batch that spans segments after a power
//! cut, and it stores anything over a quarter of a segment in blob files that it never syncs.

use std::fs::{File, TryLockError};
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ::sled::{Db, IVec, Mode};
use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;

use super::on_disk::{Database, from_io, from_sync_error};
use super::{Batch, Error, Rows, engine_dir};
use crate::runtime::clock;

/// sled's maximum; see the module docs. Buffer pages are touched only when written, so an idle node does not pay for
/// it.
const SEGMENT_BYTES: usize = 16 << 20;

/// Space kept allocated behind the end of the file. Reads write too, when they finish the split or merge of a page, and
/// after one failed write sled reads nothing from the disk.
const PREALLOCATED_BYTES: i64 = 4 << 20;

/// Polls for sled's threads to release the files: 100 ms in total. Reads wait this long during a reopen after a full
/// disk.
const UNLOCK_POLL_ATTEMPTS: u32 = 20;
const UNLOCK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// An open sled database.
pub(in crate::storage) struct Sled {
    db: Db,
    file: File,
    dir: File,
    dir_synced_at: Mutex<Option<SystemTime>>,
}

impl Sled {
    fn sync_everything(&self, dir: &Path) -> Result<(), Error> {
        self.db.flush().map_err(|error| from_sled(&error))?;
        engine_dir::sync_files(dir).map_err(|error| from_sync_error(&error))?;
        self.sync_dir().map_err(|error| from_sync_error(&error))
    }

    fn apply_atomically(&self, changes: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        let mut batch = ::sled::Batch::default();
        for (row, value) in changes {
            match value {
                Some(value) => batch.insert(&row[..], &value[..]),
                None => batch.remove(&row[..]),
            }
        }
        self.db.apply_batch(batch).map_err(|error| from_sled(&error))
    }

    /// Applies rows one by one, each atomically. This avoids sled's batch API, which first writes out its log buffer
    /// twice.
    fn apply_each(&self, changes: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        for (row, value) in changes {
            let written = match value {
                Some(value) => self.db.insert(row, &value[..]),
                None => self.db.remove(row),
            };
            written.map_err(|error| from_sled(&error))?;
        }
        Ok(())
    }

    /// Preallocates space past the end of the file, if the disk has room.
    fn preallocate(&self) {
        if let Some(end) = self.file.metadata().ok().and_then(|file| file.len().try_into().ok()) {
            let _allocated = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, end, PREALLOCATED_BYTES);
        }
    }

    fn sync_dir(&self) -> io::Result<()> {
        let modified = self.dir.metadata()?.modified()?;
        let mut synced_at = self.dir_synced_at.lock();
        if *synced_at != Some(modified) {
            self.dir.sync_all()?;
            *synced_at = Some(modified);
        }
        Ok(())
    }
}

impl Database for Sled {
    /// Waits briefly for the previous instance to release its file lock. That happens only after its last scan and
    /// background write, which can be some time after it was dropped.
    fn wait_until_unused(dir: &Path) -> Result<(), Error> {
        for _ in 0..UNLOCK_POLL_ATTEMPTS {
            let lock_attempt = match File::open(dir.join("db")) {
                Ok(file) => file.try_lock(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(from_io(&error)),
            };
            match lock_attempt {
                Ok(()) => return Ok(()),
                Err(TryLockError::WouldBlock) => clock::pause_thread(UNLOCK_POLL_INTERVAL),
                Err(TryLockError::Error(error)) => return Err(from_io(&error)),
            }
        }
        Err(Error::Busy)
    }

    /// The cache size during a rewrite. sled caches its writes, so the full size would double node memory.
    fn cache_while_copying(cache_bytes: u64) -> u64 {
        cache_bytes.min(8 << 20)
    }

    fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        let config = ::sled::Config::new()
            .path(dir)
            .cache_capacity(cache_bytes)
            .segment_size(SEGMENT_BYTES)
            .mode(Mode::HighThroughput)
            .flush_every_ms(None);
        let db = config.open().map_err(|error| from_sled(&error))?;
        let opened = Self {
            db,
            file: File::options().write(true).open(dir.join("db")).map_err(|error| from_io(&error))?,
            dir: File::open(dir).map_err(|error| from_io(&error))?,
            dir_synced_at: Mutex::new(None),
        };
        // Unsynced writes of a killed process are visible through the page cache, so sync them before serving them.
        opened.sync_everything(dir)?;
        opened.preallocate();
        Ok(opened)
    }

    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.db.get(row).map_err(|error| from_sled(&error))?.map(Bytes::from_owner))
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let joined = batch.is_joined();
        let changes = batch.into_changes();
        if joined { self.apply_atomically(&changes) } else { self.apply_each(&changes) }
    }

    fn sync(&self) -> Result<(), Error> {
        // A flush that runs out of space loses no pages, so it is reported like a failed apply.
        self.db.flush().map_err(|error| from_sled(&error))?;
        self.preallocate();
        self.file.sync_data().and_then(|()| self.sync_dir()).map_err(|error| from_sync_error(&error))
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Rows<'static> {
        let range = (Bound::Included(IVec::from(start)), Bound::Excluded(IVec::from(end)));
        Box::new(self.db.range(range).map(|step| {
            let (row, value) = step.map_err(|error| from_sled(&error))?;
            Ok((Bytes::from_owner(row), Bytes::from_owner(value)))
        }))
    }

    fn size_on_disk(&self) -> io::Result<u64> {
        let file = self.file.metadata()?;
        Ok(engine_dir::allocated_bytes(&file).min(file.len()))
    }

    fn close(self) -> Result<(), Error> {
        // sled flushes when it is dropped.
        drop(self.db);
        self.file.sync_all().map_err(|error| from_sync_error(&error))
    }
}

fn from_sled(error: &::sled::Error) -> Error {
    match error {
        ::sled::Error::Io(error) => from_io(error),
        ::sled::Error::Corruption { .. } => Error::Damaged { reason: error.to_string().into() },
        other => Error::Failed { reason: other.to_string().into() },
    }
}
