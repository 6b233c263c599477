//! The fjall 3 engine: a log-structured merge tree behind a journal.
//!
//! Every batch is one atomic journal entry, and a sync is one `fdatasync` on the calling thread. This module handles
//! three cases that fjall does not: a kill while its directory is being created, a power cut that leaves a hole in the
//! last journal entry, and writes that outrun its background worker.

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ::fjall::config::{PartitioningPolicy, PinningPolicy};
use ::fjall::{AbstractTree as _, DatabaseBuilder, Keyspace, KeyspaceCreateOptions, LsmError, PersistMode};
use bytes::Bytes;
use parking_lot::Mutex;

use super::on_disk::{Database, from_io, from_sync_error};
use super::{Batch, Error, Rows, engine_dir};
use crate::runtime::clock;
use crate::storage::disk::disk_guard::{DiskFloor, DiskGuard, disk_bytes};

/// The subdirectory for fjall's files, and its temporary name during creation.
const DB_DIR: &str = "db";
const NEW_DB_DIR: &str = "db.new";
const KEYSPACE: &str = "rows";

/// Maximum memtable size, which is also the size of a flushed table.
const MAX_MEMTABLE_BYTES: u64 = 64 << 20;
/// Minimum memtable size: a quarter of the smallest cache.
const MIN_MEMTABLE_BYTES: u64 = 256 << 10;
/// A memtable takes at most the disk's size, and the cache's size, divided by these.
const MEMTABLES_PER_DISK: u64 = 128;
const MEMTABLES_PER_CACHE: u64 = 4;
/// Tables kept open, so that a large store leaves descriptors to clients.
const OPEN_TABLES: usize = 128;
/// Full memtables that may wait for the worker.
const MAX_SEALED: usize = 2;
/// The sealed memtables at which fjall itself makes writes wait, without a deadline.
const STALLING_SEALED: usize = 4;
/// The memtable of a paused store may grow to this size. Then the worker runs, whatever the free space.
const MAX_PAUSED_MEMTABLE_BYTES: u64 = 2 * MAX_MEMTABLE_BYTES;
/// The runs in level 0 at which fjall makes writes wait for its worker.
const STALLING_RUNS: usize = 20;
/// How long a write waits for the worker before the store fails: far longer than any compaction.
const MAX_STALL: Duration = Duration::from_secs(600);
const STALL_CHECK_EVERY: Duration = Duration::from_millis(5);

/// An open fjall database.
pub(in crate::storage) struct Fjall {
    rows: Keyspace,
    db: ::fjall::Database,
    files: PathBuf,
    memtable: Mutex<Memtable>,
    max_stall: Duration,
    /// Whether the database has no worker, so that it writes only its journal.
    is_paused: bool,
}

/// The active memtable as of the last commit.
struct Memtable {
    id: u64,
    bytes: u64,
    /// The size at which the memtable is sealed.
    limit: u64,
}

/// Whether fjall runs the worker that flushes and compacts.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BackgroundWork {
    Running,
    Paused,
}

impl Fjall {
    fn load(files: &Path, cache_bytes: u64, work: BackgroundWork) -> ::fjall::Result<Self> {
        Self::load_with(::fjall::Database::builder(files), files, cache_bytes, work)
    }

    fn load_with(
        builder: DatabaseBuilder<::fjall::Database>,
        files: &Path,
        cache_bytes: u64,
        work: BackgroundWork,
    ) -> ::fjall::Result<Self> {
        // A memtable is flushed as one file, which must fit into the space that the node keeps free on a small disk.
        let share_of_disk = disk_bytes(files.parent().unwrap_or(files)) / MEMTABLES_PER_DISK;
        let share_of_cache = cache_bytes / MEMTABLES_PER_CACHE;
        let memtable_limit = share_of_disk.clamp(MIN_MEMTABLE_BYTES, MAX_MEMTABLE_BYTES).min(share_of_cache);

        // Use at most one worker: a second one would spin while the first compacts.
        let is_paused = work == BackgroundWork::Paused;
        let workers = if is_paused { 0 } else { 1 };
        let builder = builder.worker_threads_unchecked(workers).max_cached_files(Some(OPEN_TABLES));
        let db = builder.cache_size(cache_bytes).open()?;

        // With filters and indexes in memory a read takes one block from the disk.
        let options = KeyspaceCreateOptions::default()
            .max_memtable_size(memtable_limit)
            .filter_block_partitioning_policy(PartitioningPolicy::all(false))
            .index_block_partitioning_policy(PartitioningPolicy::all(false))
            .filter_block_pinning_policy(PinningPolicy::all(true))
            .index_block_pinning_policy(PinningPolicy::all(true));
        let rows = db.keyspace(KEYSPACE, || options)?;
        let memtable = Mutex::new(Memtable { id: rows.tree.active_memtable().id(), bytes: 0, limit: memtable_limit });
        Ok(Self { rows, db, files: files.to_owned(), memtable, max_stall: MAX_STALL, is_paused })
    }

    /// Seals a full memtable before the next commit, and waits while too many are sealed.
    ///
    /// fjall leaves the sealing to its worker, and queues a request with every commit to a full memtable. During a long
    /// compaction the memtable grows without bound and the queue fills; the worker then blocks on its own queue for
    /// ever.
    fn make_room(&self, memtable: &mut Memtable) -> Result<(), Error> {
        let active = self.rows.tree.active_memtable();
        let was_sealed_since_last_commit = active.id() != memtable.id;
        if was_sealed_since_last_commit && memtable.bytes >= MIN_MEMTABLE_BYTES {
            // fjall keeps the limit that the store was created with, and does not disclose it. The size at which it
            // sealed the last memtable is an upper bound, unless that is too small to be any store's limit.
            memtable.limit = memtable.limit.min(memtable.bytes);
        }

        // A paused database has no worker to flush a sealed memtable, so its active one keeps growing.
        if active.size() <= memtable.limit || self.is_paused {
            return Ok(());
        }
        drop(active);

        let began = clock::monotonic_now();
        while self.rows.sealed_memtable_count() >= MAX_SEALED {
            // This call serves as a health check: it fails if fjall's worker has stopped with an error.
            self.db.persist(PersistMode::Buffer).map_err(|error| self.write_error(&error))?;
            if began.elapsed() >= self.max_stall {
                let reason = format!("fjall wrote no memtable to disk for {} s", self.max_stall.as_secs());
                return Err(Error::Failed { reason: reason.into() });
            }
            clock::pause_thread(STALL_CHECK_EVERY);
        }

        // fjall's worker may have sealed the memtable during the wait.
        if self.rows.tree.active_memtable().size() > memtable.limit {
            self.rows.rotate_memtable().map_err(|error| self.write_error(&error))?;
        }
        Ok(())
    }

    fn write_error(&self, error: &::fjall::Error) -> Error {
        if self.is_out_of_space(error) { Error::Full } else { from_fjall(error) }
    }

    /// Creates an empty store under a temporary name and renames it, because fjall cannot open a partly created one.
    fn create(dir: &Path, cache_bytes: u64) -> Result<(), Error> {
        let new = dir.join(NEW_DB_DIR);
        if new.exists() {
            std::fs::remove_dir_all(&new).map_err(|error| from_io(&error))?;
        }
        Self::load(&new, cache_bytes, BackgroundWork::Running).map_err(|error| from_fjall(&error))?.close()?;
        let renamed = std::fs::rename(new, dir.join(DB_DIR));
        renamed.and_then(|()| engine_dir::sync_dir(dir)).map_err(|error| from_io(&error))
    }

    /// Recovers from a torn last journal entry. fjall drops an entry whose end is missing but rejects one with a hole,
    /// so this zeroes the journal's last nonzero byte, if any. If that batch was acknowledged, the store detects the
    /// loss when it opens. The outer error is from editing the journal, and the inner one from fjall.
    fn load_without_last_entry(
        files: &Path,
        cache_bytes: u64,
        work: BackgroundWork,
    ) -> io::Result<::fjall::Result<Self>> {
        let (_, path) = list_journals(files)?.pop_last().ok_or(io::ErrorKind::NotFound)?;
        let bytes = std::fs::read(&path)?;
        let last_nonzero = bytes.iter().rposition(|byte| *byte != 0);
        let Some(last_nonzero) = last_nonzero else { return Ok(Self::load(files, cache_bytes, work)) };
        let journal = OpenOptions::new().write(true).open(path)?;
        journal.write_all_at(&[0], last_nonzero as u64)?;
        let loaded = Self::load(files, cache_bytes, work);
        if matches!(loaded, Err(::fjall::Error::JournalRecovery(_))) {
            // The corruption is elsewhere, so restore the byte.
            journal.write_all_at(&bytes[last_nonzero..=last_nonzero], last_nonzero as u64)?;
        }
        Ok(loaded)
    }

    /// Guesses whether fjall's worker failed on a full disk, since fjall does not report the cause. Less free space
    /// than a few tables counts as full, because a loan from the reserve may have freed that much since.
    fn is_out_of_space(&self, error: &::fjall::Error) -> bool {
        let floor = DiskFloor { percent: 100, most_bytes: 3 * MAX_MEMTABLE_BYTES };
        matches!(error, ::fjall::Error::Poisoned) && DiskGuard::new(Some(self.files.clone()), floor).is_full()
    }

    /// Opens the database, creating it if necessary. A journal that fjall rejects may have been torn by a power cut, so
    /// it gets a second attempt without its last entry.
    fn recover(dir: &Path, cache_bytes: u64, work: BackgroundWork) -> Result<Self, Error> {
        let files = dir.join(DB_DIR);
        if !files.try_exists().map_err(|error| from_io(&error))? {
            Self::create(dir, cache_bytes)?;
        }
        let mut loaded = Self::load(&files, cache_bytes, work);
        if matches!(loaded, Err(::fjall::Error::JournalRecovery(_))) {
            loaded = Self::load_without_last_entry(&files, cache_bytes, work).map_err(|error| from_io(&error))?;
        }
        loaded.map_err(|error| from_fjall(&error))
    }
}

impl Database for Fjall {
    fn open(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        Self::recover(dir, cache_bytes, BackgroundWork::Running)
    }

    /// Opens the database without its background worker, to save space on a full disk. It gets the worker anyway if it
    /// could take no writes without it.
    fn open_paused(dir: &Path, cache_bytes: u64) -> Result<Self, Error> {
        let paused = Self::recover(dir, cache_bytes, BackgroundWork::Paused)?;
        let would_stall_writes =
            paused.rows.sealed_memtable_count() >= STALLING_SEALED || paused.rows.tree.l0_run_count() >= STALLING_RUNS;
        let is_short_of_space = true;
        if would_stall_writes || paused.must_resume(is_short_of_space) {
            drop(paused);
            return Self::open(dir, cache_bytes);
        }
        Ok(paused)
    }

    fn must_resume(&self, is_short_of_space: bool) -> bool {
        let limit = || if is_short_of_space { MAX_PAUSED_MEMTABLE_BYTES } else { self.memtable.lock().limit };
        self.is_paused && self.rows.tree.active_memtable().size() > limit()
    }

    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.rows.get(row).map_err(|error| from_fjall(&error))?.map(Bytes::from_owner))
    }

    fn apply(&self, batch: Batch) -> Result<(), Error> {
        // All changes of an entry have one sequence number, so only the last one of each row may go in.
        let mut last_change_by_row = BTreeMap::new();
        last_change_by_row.extend(batch.into_changes());
        let mut entry = self.db.batch();
        for (row, value) in last_change_by_row {
            match value {
                Some(value) => entry.insert(&self.rows, &row[..], &value[..]),
                None => entry.remove(&self.rows, &row[..]),
            }
        }

        let mut memtable = self.memtable.lock();
        self.make_room(&mut memtable)?;
        // The next `make_room` needs the id and size of the memtable that takes this entry. It is looked up before the
        // commit, because fjall may seal it right afterwards.
        let active = self.rows.tree.active_memtable();
        entry.commit().map_err(|error| self.write_error(&error))?;
        memtable.id = active.id();
        memtable.bytes = active.size();
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        let synced = self.db.persist(PersistMode::SyncData);
        synced.map_err(|error| if self.is_out_of_space(&error) { Error::Full } else { from_sync_error(&error) })
    }

    fn scan(&self, start: &[u8], end: &[u8]) -> Rows<'static> {
        Box::new(self.rows.range(start..end.max(start)).map(|guard| {
            let (row, value) = guard.into_inner().map_err(|error| from_fjall(&error))?;
            Ok((Bytes::from_owner(row), Bytes::from_owner(value)))
        }))
    }

    /// Adds up the sizes here, because fjall's own total blocks during a sync.
    fn size_on_disk(&self) -> io::Result<u64> {
        let journals = list_journals(&self.files)?.into_values().filter_map(|path| path.metadata().ok());
        Ok(self.rows.disk_space() + journals.map(|journal| engine_dir::allocated_bytes(&journal)).sum::<u64>())
    }

    fn close(self) -> Result<(), Error> {
        self.sync()
    }
}

/// The journals by their numbers; the last one is written to.
fn list_journals(files: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut found = BTreeMap::new();
    for entry in files.read_dir()? {
        let entry = entry?;
        if let Some(number) = entry.file_name().to_str().and_then(|name| name.strip_suffix(".jnl")?.parse().ok()) {
            found.insert(number, entry.path());
        }
    }
    Ok(found)
}

fn from_fjall(error: &::fjall::Error) -> Error {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    let reason = error.to_string().into();
    match error {
        ::fjall::Error::Io(error) | ::fjall::Error::Storage(LsmError::Io(error)) => match error.kind() {
            // A corrupt file name, offset or length shows up as one of these I/O errors.
            InvalidData | InvalidInput | NotFound | UnexpectedEof => Error::Damaged { reason },
            _ => from_io(error),
        },
        ::fjall::Error::Locked => Error::Busy,
        ::fjall::Error::Poisoned => Error::Failed { reason },
        _ => Error::Damaged { reason },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use ::fjall::compaction::filter::{
        CompactionFilter, CompactionFilterResult, Context, Factory, ItemAccessor, Verdict,
    };

    use super::*;

    /// Holds every compaction until it is released.
    #[derive(Clone, Default)]
    struct CompactionBlocker(Arc<AtomicBool>);

    impl Factory for CompactionBlocker {
        fn name(&self) -> &str {
            "brake"
        }

        fn make_filter(&self, _context: &Context) -> Box<dyn CompactionFilter> {
            Box::new(self.clone())
        }
    }

    impl CompactionFilter for CompactionBlocker {
        fn filter_item(&mut self, _item: ItemAccessor<'_>, _context: &Context) -> CompactionFilterResult {
            while !self.0.load(Ordering::Relaxed) {
                clock::pause_thread(STALL_CHECK_EVERY);
            }
            Ok(Verdict::Keep)
        }
    }

    #[test]
    fn backlog_is_bounded_during_a_long_compaction_and_the_worker_survives_it() {
        let (dir, brake) = (tempfile::tempdir().expect("folder"), CompactionBlocker::default());
        let factory: Arc<dyn Factory> = Arc::new(brake.clone());
        let builder = ::fjall::Database::builder(dir.path());
        let builder = builder.with_compaction_filter_factories(Arc::new(move |_| Some(Arc::clone(&factory))));
        let mut store =
            Fjall::load_with(builder, dir.path(), 4 * MIN_MEMTABLE_BYTES, BackgroundWork::Running).expect("opens");
        // Small, so that more commits fit into a memtable than requests into the worker's queue.
        let put = |store: &Fjall, number: u32| {
            let mut batch = Batch::default();
            batch.put((number % 1000).to_be_bytes().to_vec().into(), vec![7; 100].into());
            store.apply(batch)
        };
        store.max_stall = Duration::from_millis(100);
        let is_held = |store: &Fjall| store.db.active_compactions() > 0;
        let stalled = (0..100_000).find_map(|number| put(&store, number).err().filter(|_| is_held(&store)));
        let backlog = store.db.write_buffer_size();
        brake.0.store(true, Ordering::Relaxed);
        assert!(matches!(stalled, Some(Error::Failed { .. })), "writes went on: {stalled:?}");
        assert!(backlog < (MAX_SEALED as u64 + 2) * MIN_MEMTABLE_BYTES, "{backlog} bytes");

        store.max_stall = Duration::from_secs(60);
        (0..10_000).try_for_each(|number| put(&store, number)).expect("the worker continues");
    }
}
