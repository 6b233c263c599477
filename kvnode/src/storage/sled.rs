//! The sled 0.34 engine, made durable by us.
//!
//! On Linux sled's own `flush` writes and calls `sync_file_range`, which orders nothing and commits no metadata, so
//! every sync here is: flush, then `fdatasync` of sled's `db` file through our own descriptor (a descriptor
//! reports a write-back error that happened after it was opened, whoever else saw it first), and an fsync of the
//! folder when it changed. Segments are as large as sled allows: a batch that spans several segments is what its
//! recovery fails on after a power cut, and what goes to never-synced blob files is what exceeds a quarter of one.
//! It decides nothing about what is stored.

use std::fs::{File, TryLockError};
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::time::{Duration, SystemTime};

use ::sled::{Db, IVec, Mode};
use bytes::Bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use parking_lot::Mutex;

use super::engine::{Batch, Error, Rows};
use super::engine_folder;
use super::on_disk::{Database, failed_sync, from_io};
use crate::runtime::clock;

/// sled's largest: see above. Its pages are touched only as they are written, so an idle node does not pay for it.
const SEGMENT_BYTES: usize = 16 << 20;

/// Space kept allocated behind the end of the file. Reads write too, when they finish the split or merge of a page, and
/// after one failed write sled reads nothing from the disk.
const PREALLOCATED_BYTES: i64 = 4 << 20;

/// How often, and for how long between, an open looks whether sled's own threads have let go of the files: a tenth of
/// a second in all, for which reads wait while a store that ran full opens again.
const UNUSED_CHECKS: u32 = 20;
const UNUSED_CHECK_EVERY: Duration = Duration::from_millis(5);

/// sled in one folder.
pub(super) struct Sled {
    db: Db,
    file: File,
    folder: File,
    folder_synced_at: Mutex<Option<SystemTime>>,
}

impl Sled {
    fn sync_everything(&self, folder: &Path) -> Result<(), Error> {
        self.db.flush().map_err(|error| from_sled(&error))?;
        engine_folder::sync_files(folder).map_err(|error| failed_sync(&error))?;
        self.sync_folder().map_err(|error| failed_sync(&error))
    }

    fn apply_together(&self, changes: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        let mut batch = ::sled::Batch::default();
        for (row, value) in changes {
            match value {
                Some(value) => batch.insert(&row[..], &value[..]),
                None => batch.remove(&row[..]),
            }
        }
        self.db.apply_batch(batch).map_err(|error| from_sled(&error))
    }

    /// sled's batch writes its log buffer out twice before it begins; single rows, atomic as they are, do not.
    fn apply_each(&self, changes: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        for (row, value) in changes {
            let before = match value {
                Some(value) => self.db.insert(row, &value[..]),
                None => self.db.remove(row),
            };
            before.map_err(|error| from_sled(&error))?;
        }
        Ok(())
    }

    /// Does nothing without room for it.
    fn preallocate(&self) {
        if let Some(end) = self.file.metadata().ok().and_then(|file| file.len().try_into().ok()) {
            let _allocated = fallocate(&self.file, FallocateFlags::FALLOC_FL_KEEP_SIZE, end, PREALLOCATED_BYTES);
        }
    }

    fn sync_folder(&self) -> io::Result<()> {
        let modified = self.folder.metadata()?.modified()?;
        let mut synced_at = self.folder_synced_at.lock();
        if *synced_at != Some(modified) {
            self.folder.sync_all()?;
            *synced_at = Some(modified);
        }
        Ok(())
    }
}

impl Database for Sled {
    /// Waits a little until nobody holds what was open here before. sled gives its lock back with the last scan and the
    /// last of its own threads that still writes, which is some time after it was dropped.
    fn wait_until_unused(folder: &Path) -> Result<(), Error> {
        for _ in 0..UNUSED_CHECKS {
            let tried = File::open(folder.join("db")).map(|file| file.try_lock());
            match tried {
                Ok(Err(TryLockError::WouldBlock)) => clock::pause_thread(UNUSED_CHECK_EVERY),
                Ok(Err(TryLockError::Error(error))) => return Err(from_io(&error)),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(from_io(&error)),
                Ok(Ok(())) | Err(_) => return Ok(()),
            }
        }
        Err(Error::Busy)
    }

    /// sled caches what it writes, so the full size would double the node's memory.
    fn cache_while_copying(cache_bytes: u64) -> u64 {
        cache_bytes.min(8 << 20)
    }

    fn open(folder: &Path, cache_bytes: u64) -> Result<Self, Error> {
        let config = ::sled::Config::new()
            .path(folder)
            .cache_capacity(cache_bytes)
            .segment_size(SEGMENT_BYTES)
            .mode(Mode::HighThroughput)
            .flush_every_ms(None);
        let db = config.open().map_err(|error| from_sled(&error))?;
        let opened = Self {
            db,
            file: File::options().write(true).open(folder.join("db")).map_err(|error| from_io(&error))?,
            folder: File::open(folder).map_err(|error| from_io(&error))?,
            folder_synced_at: Mutex::new(None),
        };
        // What a killed process left in the page cache is visible now, so it must be durable before it is served.
        opened.sync_everything(folder)?;
        opened.preallocate();
        Ok(opened)
    }

    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.db.get(row).map_err(|error| from_sled(&error))?.map(Bytes::from_owner))
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let joined = batch.is_joined();
        let changes = batch.into_changes();
        if joined { self.apply_together(&changes) } else { self.apply_each(&changes) }
    }

    fn sync(&self) -> Result<(), Error> {
        // Refused for lack of space, this lost no page: it counts as a failed apply.
        self.db.flush().map_err(|error| from_sled(&error))?;
        self.preallocate();
        self.file.sync_data().and_then(|()| self.sync_folder()).map_err(|error| failed_sync(&error))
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
        Ok(engine_folder::allocated(&file).min(file.len()))
    }

    fn close(self) -> Result<(), Error> {
        // sled flushes when it is dropped.
        drop(self.db);
        self.file.sync_all().map_err(|error| failed_sync(&error))
    }
}

fn from_sled(error: &::sled::Error) -> Error {
    match error {
        ::sled::Error::Io(error) => from_io(error),
        ::sled::Error::Corruption { .. } => Error::Damaged { reason: error.to_string().into() },
        other => Error::Failed { reason: other.to_string().into() },
    }
}
