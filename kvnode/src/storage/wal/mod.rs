//! The write-ahead log: a [`Store`] in front of an engine, in which a batch costs one write and one sync.
//!
//! A batch is appended to the active half of the log (`entry`, `files`) and to that half's `table` in memory. When the
//! half or its table is full, the table is frozen and the other half takes over, while `flush` writes the frozen rows
//! to the engine. Reads look at the active table, then the frozen one, then the `filter`, then the engine.
//!
//! An entry has the number of its batch, and the engine gets the tally last. So the engine's tally is the *mark*: it
//! names the last entry that need not be replayed. A write that fails for lack of space leaves nothing visible, and
//! every other error is final. Locks are taken in the order `files`, `flush`, `signal`, `tables`.

mod arena;
mod entry;
mod files;
pub(super) mod filter;
mod flush;
mod merged;
mod order;
mod table;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, RwLock};

use self::files::WalFiles;
pub(super) use self::filter::RowBloomFilter;
pub(super) use self::flush::Flusher;
use self::flush::{FlushProgress, FlushStatus};
use self::merged::MergedRows;
pub(super) use self::table::MAX_COPIED_BYTES;
use self::table::WalTable;
use super::disk::disk_guard::DiskGuard;
use super::engine::{Batch, Error, LoggedChange, Rows, Store, ValueSource};
use super::integrity::tally;
use crate::runtime::wal_file;

const MIN_HALF_BYTES: u64 = 64 << 10;
/// Bounds the time that a start spends replaying the log.
const MAX_HALF_BYTES: u64 = 32 << 20;
/// Below the hard floor a half grows only to this size, so that the log does not use up the reserve.
const SHORT_HALF_BYTES: u64 = 4 << 20;
/// Entries after a start that may exceed a half whose flush waits for space. A node cannot start without writing.
const STARTUP_ENTRIES: u64 = 32;
/// The size to which the active half may grow while files are lost. Only documents and bookkeeping are written then.
const MAX_HALF_BYTES_WITHOUT_FILES: u64 = 2 * MAX_HALF_BYTES;
/// The smallest cache that an engine is given.
const MIN_CACHE_BYTES: u64 = 1 << 20;

/// The sizes at which the log switches halves. One batch may exceed either limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct WalLimits {
    half_bytes: u64,
    table_bytes: u64,
}

impl WalLimits {
    /// Both halves and their rows in the engine fit below the default disk floor, and both tables into a quarter of the
    /// cache.
    pub(super) fn new(cache_bytes: u64, disk_bytes: u64) -> Self {
        let pages = (disk_bytes / 128).clamp(MIN_HALF_BYTES, MAX_HALF_BYTES) / entry::PAGE_BYTES as u64;
        let half_bytes = wal_file::half_bytes(pages * entry::PAGE_BYTES as u64);
        Self { half_bytes, table_bytes: (cache_bytes / 8).clamp(MIN_HALF_BYTES, MAX_HALF_BYTES) }
    }

    fn filter_bytes(self) -> u64 {
        self.table_bytes / 8
    }

    /// The cache that is left for the engine. An engine takes up to three times its cache, so this pays for both tables
    /// and the filter.
    pub(super) fn engine_cache(self, cache_bytes: u64) -> u64 {
        cache_bytes.saturating_sub(self.table_bytes).max(cache_bytes.min(MIN_CACHE_BYTES))
    }
}

#[derive(Clone)]
struct WalTables {
    active: Arc<WalTable>,
    /// Holds only synced entries. The other half is in use for as long as this is set.
    frozen: Option<Arc<WalTable>>,
}

/// An engine with its log.
pub(super) struct Wal {
    engine: Arc<dyn Store>,
    limits: WalLimits,
    guard: Arc<DiskGuard>,
    files: Mutex<WalFiles>,
    flush: Mutex<FlushProgress>,
    signal: Mutex<FlushStatus>,
    changed: Condvar,
    tables: RwLock<WalTables>,
    pub(super) filter: RowBloomFilter,
    file_bytes: AtomicU64,
    /// The end of the last entry, for the flusher: `files` is locked during every sync.
    position: AtomicU64,
    /// The number of the last entry that this process has synced, for the flusher too.
    synced: AtomicU64,
    /// The bytes of the frozen table that the flush has passed, for writers: `flush` is locked during the engine's
    /// syncs.
    flushed_bytes: AtomicU64,
    /// The number of the last entry that was replayed.
    replayed: u64,
    /// The first fatal error of the log, or [`Error::Closed`].
    ended: OnceLock<Error>,
    /// The last row that the engine could not look up.
    unreadable: Mutex<Option<Bytes>>,
}

impl Wal {
    /// Replays the log in `directory` into memory.
    pub(super) fn open(
        engine: Arc<dyn Store>,
        directory: &Path,
        limits: WalLimits,
        guard: Arc<DiskGuard>,
    ) -> Result<Self, Error> {
        let mark = tally::last_batch(&*engine)?;
        let (files, [active_table, previous_table]) = files::replay(directory, mark, Arc::clone(&guard.files))?;
        // Any rows replayed from the previous half still have to be flushed to the engine.
        let frozen = (previous_table.bytes() > 0).then(|| Arc::new(previous_table));

        Ok(Self {
            engine,
            limits,
            guard,
            file_bytes: AtomicU64::new(files.bytes()),
            position: AtomicU64::new(files.position),
            synced: AtomicU64::new(0),
            flushed_bytes: AtomicU64::new(0),
            replayed: files.number,
            files: Mutex::new(files),
            flush: Mutex::new(FlushProgress::new(mark)),
            signal: Mutex::default(),
            changed: Condvar::new(),
            tables: RwLock::new(WalTables { active: Arc::new(active_table), frozen }),
            filter: RowBloomFilter::new(limits.filter_bytes()),
            ended: OnceLock::new(),
            unreadable: Mutex::default(),
        })
    }

    /// Changes halves if a batch of this size does not fit, which waits for a flush that lags. [`Store::apply`] does it
    /// too, but the committer asks first so that it never waits while it holds up readers.
    pub(super) fn make_room(&self, bytes: usize) -> Result<(), Error> {
        self.keep_pace_with_flush(bytes);
        self.ensure_room(&mut self.files.lock(), bytes)
    }

    /// Does what appending an entry of one page does, but adds no entry. The caller syncs the log.
    pub(super) fn write_test_page(&self) -> Result<(), Error> {
        let mut files = self.files.lock();
        self.ensure_room(&mut files, entry::PAGE_BYTES)?;
        self.record_fatal_error(files.write_test_page())?;
        self.file_bytes.store(files.bytes(), Ordering::Relaxed);
        Ok(())
    }

    /// Moves the mark past all entries so far. Writes continue meanwhile.
    pub(super) fn flush_all(&self) -> Result<(), Error> {
        self.flush_frozen()?;
        self.switch_halves(&mut self.files.lock())?;
        self.flush_frozen()
    }

    /// Moves all entries so far to the engine, and deletes the files that hold no later ones.
    pub(super) fn empty(&self) -> Result<(), Error> {
        // A flush that has stalled on a full disk is retried at once.
        self.signal.lock().stalled_at = None;
        // The log has two halves, and a concurrent write can keep a round from freeing more than one of them.
        for _ in 0..2 {
            self.flush_all()?;
            let mut files = self.files.lock();
            // A writer may have frozen another table since the flush, and its file is then still needed.
            if self.tables.read().frozen.is_none() {
                Self::remove_flushed_files(&mut files)?;
            }
            self.file_bytes.store(files.bytes(), Ordering::Relaxed);
        }
        Ok(())
    }

    /// Deletes the inactive file, whose entries must be in the engine, and the active one if it is empty.
    fn remove_flushed_files(files: &mut WalFiles) -> Result<(), Error> {
        files.remove_other()?;
        if files.position == 0 {
            // Only the inactive file can be deleted, hence the switch.
            files.switch();
            files.remove_other()?;
        }
        Ok(())
    }

    /// Whether the tables or the filter know a row, so that reading it does not reach the engine.
    pub(super) fn knows(&self, row: &[u8]) -> bool {
        self.peek_recent(row, &mut |_| {})
    }

    fn peek_recent(&self, row: &[u8], look: &mut dyn FnMut(&[u8])) -> bool {
        let WalTables { active, frozen } = &*self.tables.read();
        active.peek(row, look)
            || frozen.as_ref().is_some_and(|table| table.peek(row, look))
            || self.filter.excludes(row)
    }

    /// Whether a sync of this process has covered the entry with this number.
    pub(super) fn has_synced(&self, number: u64) -> bool {
        self.synced.load(Ordering::Acquire) >= number
    }

    /// The log's latest change of a row, synced or not.
    pub(super) fn latest_change(&self, row: &[u8]) -> LoggedChange {
        let tables = self.tables.read();
        match (tables.active.get(row), &tables.frozen) {
            (LoggedChange::Unchanged, Some(frozen)) => frozen.get(row),
            (change, _) => change,
        }
    }

    /// The first row of a range that the log holds, without reading the engine.
    pub(super) fn first_logged(&self, start: &[u8], end: &[u8]) -> Option<(Bytes, Bytes)> {
        let WalTables { active, frozen } = self.tables.read().clone();
        MergedRows::new(std::iter::once(active).chain(frozen), Box::new(std::iter::empty()), start, end).next()?.ok()
    }

    fn get_stored(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        self.engine.get(row).inspect_err(|error| {
            if matches!(error, Error::Damaged { .. }) {
                *self.unreadable.lock() = Some(Bytes::copy_from_slice(row));
            }
        })
    }

    /// Whether the last lookup that met corruption in the engine meets it again. A scan can miss that corruption: it
    /// reads no filters, and passes no row that has been removed.
    pub(super) fn lookup_still_fails(&self) -> bool {
        let row = self.unreadable.lock().clone();
        row.is_some_and(|row| matches!(self.engine.get(&row), Err(Error::Damaged { .. })))
    }

    /// Switches to the other half of the log if `bytes` do not fit into the active one.
    fn ensure_room(&self, files: &mut WalFiles, bytes: usize) -> Result<(), Error> {
        self.check_open()?;
        let bytes = bytes as u64;
        let table_bytes = self.tables.read().active.bytes() as u64;
        if files.position + bytes <= self.half_bytes(files) && table_bytes + bytes <= self.limits.table_bytes {
            return Ok(());
        }

        // A switch would wait for the rest of the flush, which takes seconds on a full disk.
        if self.is_flush_left_to_writers() && self.may_overrun(files, table_bytes) {
            return Ok(());
        }

        match self.switch_halves(files) {
            // The other half cannot be freed now. The active one may exceed its size temporarily, so that deletes still
            // work on a full disk.
            Err(Error::Full) if self.may_overrun(files, table_bytes) => Ok(()),
            outcome => outcome,
        }
    }

    /// Whether the log's active half may exceed its limits while the flush waits for space or for lost files.
    fn may_overrun(&self, files: &WalFiles, table_bytes: u64) -> bool {
        if self.guard.files.is_lost() {
            return files.position.max(table_bytes) < MAX_HALF_BYTES_WITHOUT_FILES;
        }
        let is_starting_on_full_disk = self.guard.is_full() && files.number < self.replayed + STARTUP_ENTRIES;
        // The disk need not be full any more: a stalled flush notices free space only at its next attempt.
        let has_room = || files.position.max(table_bytes) < MAX_HALF_BYTES && self.guard.reserve.has_room_for_deletes();
        is_starting_on_full_disk || has_room()
    }

    fn half_bytes(&self, files: &WalFiles) -> u64 {
        let most = if self.guard.is_below_hard_floor() { files.length().max(SHORT_HALF_BYTES) } else { u64::MAX };
        self.limits.half_bytes.min(most)
    }

    /// Appends an entry. If the disk is full, it borrows space from the node's disk reserve and tries once more.
    fn append(&self, files: &mut WalFiles, pages: &[u8]) -> Result<(), Error> {
        // The file grows in large steps of zero padding, which stop at the size of a half. A file that has outgrown
        // that size is padded without a limit, so that few appends need new disk space.
        let half_bytes = self.half_bytes(files);
        let padding_limit = if files.position < half_bytes { half_bytes } else { u64::MAX };
        match files.append(pages, padding_limit) {
            Err(Error::Full) => {
                let padding_with_margin = 2 * files::MAX_GROWTH_BYTES;
                let _loan = self.guard.reserve.borrow(pages.len() as u64 + padding_with_margin);
                files.append(pages, padding_limit)
            }
            outcome => outcome,
        }
    }

    fn count_unflushed(&self, WalTables { active, frozen }: &WalTables) {
        let bytes = active.bytes() + frozen.as_ref().map_or(0, |table| table.bytes());
        self.guard.unflushed_bytes.store(bytes as u64, Ordering::Relaxed);
    }

    /// Freezes the active table for the flush, and continues in the other half of the log.
    fn switch_halves(&self, files: &mut WalFiles) -> Result<(), Error> {
        self.check_open()?;
        if files.position == 0 {
            return Ok(());
        }
        // Missing store files are reported like a full disk, because any other error would stop the node.
        if self.guard.files.detect_loss() {
            return Err(Error::Full);
        }

        // A frozen table holds only synced entries, and the other half is free only once its table is flushed.
        self.record_fatal_error(files.sync())?;
        self.flush_frozen()?;
        files.switch();
        self.position.store(0, Ordering::Relaxed);

        // The flusher checks for a frozen table under this lock, so holding it prevents a lost wake-up.
        let _signal = self.signal.lock();
        let mut tables = self.tables.write();
        debug_assert!(tables.frozen.is_none(), "a half is reused only after its table is in the engine");
        tables.frozen = Some(std::mem::take(&mut tables.active));
        self.changed.notify_all();
        Ok(())
    }

    fn check_open(&self) -> Result<(), Error> {
        self.ended.get().map_or(Ok(()), |error| Err(error.clone()))
    }

    /// Remembers a final error, so that the failed step is never repeated.
    fn record_fatal_error(&self, result: Result<(), Error>) -> Result<(), Error> {
        result.map_err(|error| if error == Error::Full { error } else { self.end(error) })
    }

    fn end(&self, error: Error) -> Error {
        let _signal = self.signal.lock();
        self.changed.notify_all();
        self.ended.get_or_init(|| error).clone()
    }
}

impl Store for Arc<Wal> {
    fn get(&self, row: &[u8]) -> Result<Option<Bytes>, Error> {
        self.check_open()?;
        match self.latest_change(row) {
            LoggedChange::Replaced(value) => Ok(Some(value)),
            LoggedChange::Removed => Ok(None),
            LoggedChange::Unchanged if self.filter.excludes(row) => Ok(None),
            LoggedChange::Unchanged => self.get_stored(row),
        }
    }

    fn peek(&self, row: &[u8], look: &mut dyn FnMut(&[u8], ValueSource)) -> Result<(), Error> {
        self.check_open()?;
        let is_answered_from_memory = self.peek_recent(row, &mut |value| look(value, ValueSource::Log));
        if !is_answered_from_memory && let Some(value) = self.get_stored(row)? {
            look(&value, ValueSource::Engine);
        }
        Ok(())
    }

    /// Appends a batch as one atomic entry. Its first change must be the tally row, with the next batch number.
    fn apply(&self, batch: Batch) -> Result<(), Error> {
        let mut files = self.files.lock();
        match self.ensure_room(&mut files, batch.bytes()) {
            // The caller has already made room for the batch, but added the small tally row afterwards. On a full disk,
            // the log exceeds its limit by that row instead of refusing the batch.
            Err(Error::Full) if self.guard.is_full() => {}
            outcome => outcome?,
        }

        let number = files.number + 1;
        let changes = batch.into_changes();
        let tally_number = changes.first().and_then(|(row, value)| tally::decode_batch_number(row, value.as_ref()?));
        if tally_number != Some(number) {
            return Err(self.end(Error::Failed { reason: format!("batch {number} lacks its tally").into() }));
        }

        let appended = self.append(&mut files, &entry::encode(number, &changes));
        self.record_fatal_error(appended)?;
        self.file_bytes.store(files.bytes(), Ordering::Relaxed);
        self.position.store(files.position, Ordering::Relaxed);

        let written_rows = changes.iter().filter(|(_, value)| value.is_some()).map(|(row, _)| &row[..]);
        self.filter.add(written_rows);
        let tables = self.tables.read();
        tables.active.insert(number, changes);
        self.count_unflushed(&tables);
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        let mut files = self.files.lock();
        self.check_open()?;
        self.record_fatal_error(files.sync())?;
        self.synced.store(files.number, Ordering::Release);
        Ok(())
    }

    fn scan<'a>(&'a self, start: &[u8], end: &[u8]) -> Rows<'a> {
        if let Err(error) = self.check_open() {
            return Box::new(std::iter::once(Err(error)));
        }
        let WalTables { active, frozen } = self.tables.read().clone();
        Box::new(MergedRows::new(std::iter::once(active).chain(frozen), self.engine.scan(start, end), start, end))
    }

    fn size_on_disk(&self) -> u64 {
        self.engine.size_on_disk() + self.file_bytes.load(Ordering::Relaxed)
    }

    /// Does nothing: memory still matches the disk after a transient error, and the flush reopens the engine itself.
    fn reopen(&self) -> Result<(), Error> {
        self.check_open()
    }

    /// Closes the store without emptying the log; see [`Wal::empty`].
    fn close(&self) {
        self.end(Error::Closed);
        let mut progress = self.flush.lock();
        self.engine.close();
        progress.loan = None;
    }
}

/// Reads arbitrary bytes as a file of the log and as the payload of an entry; true if they are a payload.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn fuzz(data: &[u8]) -> bool {
    std::hint::black_box((entry::consecutive_entries(data), entry::highest_number(data)));
    let Some(changes) = entry::decode_changes(data).filter(|changes| !changes.is_empty()) else { return false };
    assert_eq!(entry::decode(&entry::encode(1, &changes), 0).map(|entry| entry.changes), Some(changes));
    true
}
