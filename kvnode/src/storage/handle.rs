//! [`Storage`]: the handle the rest of the node holds.
//!
//! Cheap to clone; every method may be called from any thread. Completions are called exactly once, on the calling
//! thread, the committer's or a reader's, and must not block or close the store. Only [`Storage::scan`],
//! [`Storage::close`] and the `_blocking` methods wait.
//!
//! Each kind of blocking work has a thread:
//! - `storage-open` opens the store, so that the node can handle signals meanwhile;
//! - `storage-commit` appends queued writes to the log, syncs and acknowledges them;
//! - `storage-flush` moves a full half of the log to the engine;
//! - `storage-read` runs the reads that are likely to wait for the disk;
//! - `storage-reclaim` rewrites the engine's files to return disk space;
//! - `storage-close` closes the store, so that a hung disk cannot hold up the exit.

mod hints;
mod joined;
mod pages;
mod requests;
mod sweeps;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::id::PartitionId;
use protocol::key::Key;
use protocol::record::{Content, Record, Version, version_of};
pub(crate) use requests::KeyChange;
pub(crate) use sweeps::{Sweep, SweptPage};

use joined::JoinedCompletion;

use super::commit::committer::{Committer, fail_store};
use super::commit::hint;
use super::commit::mutation::{EncodedRecord, Mutation};
use super::commit::queue::{CommitCallback, QueuedOperation, RejectedOperation};
use super::disk::directory::{self, DataDirLock};
use super::disk::disk_guard::DiskGuard;
use super::format::keyspace;
use super::integrity::quarantine::{self, QuarantinedStore};
use super::integrity::recovery::{engine_in_use, open_engine, open_error};
use super::integrity::scrub::Scrub;
use super::shared::SharedStore;
use super::statistics::Statistics;
use super::{
    Engine, MAX_DOCUMENT_BYTES, MAX_DOCUMENT_NAME_BYTES, MAX_VALUE_BYTES, OpenError, ReadError, StorageConfig,
    WriteError, WriteOrigin, engine,
};
use crate::runtime::worker;

/// For [`Storage::admit`]: a value that is stored by itself, not inside a vote, may have the full length.
const NO_OVERHEAD_BYTES: usize = 0;
/// Most bytes of one operation made of several writes, so that a batch stays bounded.
const MAX_OPERATION_BYTES: usize = 1 << 20;

/// An open store.
#[derive(Clone)]
pub struct Storage {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<SharedStore>,
    committer: Mutex<Option<worker::Thread>>,
    dir_lock: Mutex<Option<DataDirLock>>,
    quarantined: Option<QuarantinedStore>,
}

impl Storage {
    /// Opens or creates the store and starts its committer. All data visible at that point is durable. Returns
    /// [`OpenError::Damaged`] if acknowledged writes are missing.
    pub fn open(mut config: StorageConfig) -> Result<Self, OpenError> {
        let dir = config.directory.clone();
        let is_on_disk = !matches!(config.engine, Engine::Memory(_));
        let dir_lock = if is_on_disk { Some(directory::lock_data_dir(&dir)?) } else { None };
        if is_on_disk {
            keep_existing_engine(&mut config)?;
        }

        let floor = config.free_floor;
        let guard = Arc::new(if is_on_disk {
            DiskGuard::with_reserve(dir.clone(), floor)
        } else {
            DiskGuard::new(None, floor)
        });

        // Opening an engine writes to the disk, so it may use the whole reserve if the disk is full.
        let loan = guard.reserve.borrow(guard.reserve.target());
        let parts = open_engine(&config, &guard)?;
        let quarantined = if is_on_disk { quarantine::last_quarantined_store(&dir) } else { None };
        let shared = Arc::new(SharedStore::new(config, parts, guard));
        load_in_memory_state(&shared).and_then(|()| apply_log(&shared)).map_err(|error| {
            shared.store.close();
            open_error(&shared.config, &error)
        })?;

        drop(loan);
        shared.guard.refill_reserve(shared.store.size_on_disk());
        // The engine's cache is still empty, so the first reads are likely to need the disk.
        shared.readers.expect_misses(shared.store.size_on_disk());

        let thread =
            Committer::new(Arc::clone(&shared)).and_then(|committer| worker::spawn("storage-commit", committer));
        let thread = thread.map_err(|error| {
            shared.store.close();
            OpenError::Failed { folder: dir, reason: error.to_string().into() }
        })?;

        let inner = Inner { shared, committer: Mutex::new(Some(thread)), dir_lock: Mutex::new(dir_lock), quarantined };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Merges a record. Succeeds once it, or a newer one, is durable.
    pub fn write(
        &self,
        partition: PartitionId,
        key: &Key,
        record: &Record,
        origin: WriteOrigin,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        // Only client writes are refused this early. The node's own may use some of the space that it keeps free.
        let refuses_values = origin == WriteOrigin::Client && self.disk_full();
        if let Err(error) = self.admit(Some(record), refuses_values, NO_OVERHEAD_BYTES) {
            return done(Err(error));
        }

        let write = EncodedRecord::new(keyspace::record_row(partition, key), record);
        self.submit(Mutation::Write(write), Some(Box::new(done)));
    }

    /// Merges several records, not atomically. Succeeds once all are durable; after an error, some of them may be.
    pub fn write_many(
        &self,
        records: Vec<(PartitionId, Key, Record)>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        self.repair_many(records, None, done);
    }

    /// Like [`Storage::write_many`], but can restore values that this node expired too early.
    ///
    /// Expiry erases a value by turning it into a tombstone with the same stamp, which an ordinary write does not
    /// replace. Here a value replaces that tombstone if it is still live at the wall time `restore_live_at`. With
    /// `None`, nothing is restored.
    pub(crate) fn repair_many(
        &self,
        records: Vec<(PartitionId, Key, Record)>,
        restore_live_at: Option<u64>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        let encoded = records.into_iter().map(|(partition, key, record)| {
            let mut write = encode(keyspace::record_row(partition, &key), &record)?;
            write.restores_erased = restore_live_at.is_some_and(|now| record.version().is_live(now));
            Ok(write)
        });
        let encoded: Result<Vec<EncodedRecord>, WriteError> = encoded.collect();
        let operations = match encoded {
            Ok(writes) if writes.is_empty() => return done(Ok(())),
            Ok(writes) => split_into_operations(writes),
            Err(error) => return done(Err(error)),
        };

        let joined = JoinedCompletion::new(operations.len(), Box::new(done));
        for writes in operations {
            let joined = Arc::clone(&joined);
            let done: CommitCallback = Box::new(move |outcome| joined.complete_one(outcome));
            self.submit(Mutation::WriteMany(writes), Some(done));
        }
    }

    /// Reads the durable record of a key. `done` usually runs before this returns.
    pub fn read(
        &self,
        partition: PartitionId,
        key: &Key,
        done: impl FnOnce(Result<Option<Record>, ReadError>) + Send + 'static,
    ) {
        let row = keyspace::record_row(partition, key);
        // The engine also shows unsynced writes. If it discards them, the generation changes and this read fails.
        let generation = self.shared().generation();
        self.shared().read_row_after_votes(row, SharedStore::visible_record, move |shared, row, found| match found {
            Ok(found) => shared.when_durable(row, version_of(found.as_ref()).stamp, generation, found, done),
            Err(error) => done(Err(error)),
        });
    }

    /// Reads a key's durable version without the value. `done` usually runs before this returns.
    pub(crate) fn read_version(
        &self,
        partition: PartitionId,
        key: &Key,
        done: impl FnOnce(Result<Version, ReadError>) + Send + 'static,
    ) {
        let row = keyspace::record_row(partition, key);
        // The engine also shows unsynced writes. If it discards them, the generation changes and this read fails.
        let generation = self.shared().generation();
        self.shared().read_row_after_votes(row, SharedStore::visible_version, move |shared, row, found| match found {
            Ok(found) => shared.when_durable(row, found.stamp, generation, found, done),
            Err(error) => done(Err(error)),
        });
    }

    /// Returns a key's highest stored or in-flight version, durable or not. Used by the first round of a write.
    pub(crate) fn latest_version(&self, partition: PartitionId, key: &Key) -> Result<Version, ReadError> {
        latest_version(self.shared(), &keyspace::record_row(partition, key))
    }

    /// Like [`Storage::latest_version`], but does not block on the disk. `done` usually runs before this returns.
    pub(crate) fn read_latest_version(
        &self,
        partition: PartitionId,
        key: &Key,
        done: impl FnOnce(Result<Version, ReadError>) + Send + 'static,
    ) {
        self.shared().read_row(keyspace::record_row(partition, key), latest_version, move |_, _, found| done(found));
    }

    /// Reads whether a key has votes, without waiting for queued ones. `done` usually runs before this returns.
    pub(crate) fn read_has_votes(
        &self,
        partition: PartitionId,
        key: &Key,
        done: impl FnOnce(Result<bool, ReadError>) + Send + 'static,
    ) {
        let row = keyspace::proposal_row(&keyspace::record_row(partition, key));
        self.shared().read_row(row, SharedStore::visible_version, move |_, _, found| {
            done(found.map(|votes| votes != Version::NONE));
        });
    }

    /// Returns a named document as of the last sync, if it exists.
    pub fn document(&self, name: &str) -> Result<Option<Bytes>, ReadError> {
        self.shared().check_not_failed()?;
        Ok(self.shared().documents.read().get(name).cloned())
    }

    /// Creates or replaces a document, and succeeds once it is durable. The length of `name` is 1 to
    /// [`MAX_DOCUMENT_NAME_BYTES`], `bytes` at most [`MAX_DOCUMENT_BYTES`].
    pub(crate) fn put_document(
        &self,
        name: &str,
        bytes: Bytes,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        for (length, max) in [(bytes.len(), MAX_DOCUMENT_BYTES), (name.len(), MAX_DOCUMENT_NAME_BYTES)] {
            if length > max {
                return done(Err(WriteError::TooLarge { bytes: length, max }));
            }
        }
        let mutation = Mutation::Document { name: name.to_owned(), bytes: Some(bytes) };
        self.submit(mutation, Some(Box::new(done)));
    }

    /// [`Storage::put_document`] for threads that may wait, such as at start.
    pub fn put_document_blocking(&self, name: &str, bytes: Bytes) -> Result<(), WriteError> {
        let (sender, receiver) = mpsc::sync_channel(1);
        self.put_document(name, bytes, move |outcome| drop(sender.send(outcome)));
        receiver.recv().unwrap_or(Err(WriteError::Closed))
    }

    /// Removes a document if there is one; success once that is durable.
    pub(crate) fn remove_document(&self, name: &str, done: impl FnOnce(Result<(), WriteError>) + Send + 'static) {
        let mutation = Mutation::Document { name: name.to_owned(), bytes: None };
        self.submit(mutation, Some(Box::new(done)));
    }

    /// Returns a snapshot of the store's statistics.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let (writes, bytes) = self.shared().queue.depth();
        Statistics {
            store_bytes: self.shared().store.size_on_disk(),
            queued_writes: writes as u64,
            queued_bytes: bytes as u64,
            ..self.shared().counters.read()
        }
    }

    /// How long the batch under way has taken so far; none while the committer is idle. A healthy one takes
    /// milliseconds.
    #[must_use]
    pub(crate) fn committer_stuck_for(&self) -> Option<Duration> {
        self.shared().busy_for()
    }

    /// Returns the duration of the last sync, or of the running one if that is longer.
    pub(crate) fn sync_duration(&self) -> Duration {
        self.shared().counters.last_sync().max(self.committer_stuck_for().unwrap_or_default())
    }

    /// Whether client values are refused because the disk is below its free-space floor.
    #[must_use]
    pub(crate) fn disk_full(&self) -> bool {
        self.shared().guard.is_full()
    }

    /// Whether the engine ran out of space and has not reopened, so that reads fail too.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.shared().disk.as_ref().is_some_and(|disk| disk.wal.is_engine_down())
    }

    /// Whether files of the store were deleted, moved or replaced, so that it refuses writes.
    pub(crate) fn has_lost_files(&self) -> bool {
        self.shared().guard.files.is_lost()
    }

    /// Returns `Ok` if any records were committed since the last call, otherwise the last error; `None` without either.
    pub(crate) fn take_commit_results(&self) -> Option<Result<(), WriteError>> {
        self.shared().commit_results.take()
    }

    /// Takes the path of a write through the queue, the log and a sync, but leaves the store as it is.
    pub(crate) fn test_commit(&self, done: impl FnOnce(Result<(), WriteError>) + Send + 'static) {
        self.submit(Mutation::SelfTest, Some(Box::new(done)));
    }

    /// Recovers from a full disk: reopens a stopped engine, resumes a stalled flush and resizes the file that reserves
    /// disk space. A node calls it periodically, because a full store gets no writes that would trigger this. It first
    /// checks for deleted or moved store files, and does nothing more while one is missing. Blocks on I/O.
    pub(crate) fn maintain_space(&self) {
        let shared = self.shared();
        let Some(disk) = &shared.disk else { return };
        if shared.guard.files.detect_loss() {
            return;
        }
        // Any error but a full disk is fatal. The log records it, and its flusher thread then fails the store.
        if matches!(disk.wal.revive_engine(), Ok(()) | Err(engine::Error::Full)) {
            disk.wal.retry_if_due();
            shared.guard.refill_reserve(shared.store.size_on_disk());
        }
    }

    /// The free space of the store's file system; none for a store in memory.
    #[must_use]
    pub fn disk_space(&self) -> Option<super::DiskSpace> {
        self.shared().guard.space()
    }

    /// The name of the engine that holds the store, which may differ from the configured one.
    #[must_use]
    pub(crate) fn engine_name(&self) -> &'static str {
        self.shared().config.engine.name()
    }

    /// Returns the number of the last durable batch. It only grows, so a peer that remembers a higher number can detect
    /// that this store is a stale copy.
    #[must_use]
    pub(crate) fn batch_number(&self) -> u64 {
        self.shared().acknowledged.number()
    }

    /// Marks the store as untrustworthy, for example because peers remember a higher [`Storage::batch_number`]. It
    /// fails immediately, and the next [`Storage::open_or_quarantine`] quarantines it. Blocks for a sync. An error
    /// means that the mark is not durable; the store has still failed.
    pub(crate) fn distrust(&self, reason: &str) -> std::io::Result<()> {
        let config = &self.shared().config;
        let noted = match config.engine {
            Engine::Sled | Engine::Fjall => {
                quarantine::mark_distrusted(&config.directory.join(config.engine.name()), reason)
            }
            Engine::Memory(_) => Ok(()),
        };
        fail_store(self.shared(), reason);
        noted
    }

    /// Returns the quarantined store that this one replaced, if any. In that case the node has a new id, lacks writes
    /// that it once acknowledged, and must not vote until it is rebuilt.
    #[must_use]
    pub(crate) fn quarantined(&self) -> Option<&QuarantinedStore> {
        self.inner.quarantined.as_ref()
    }

    /// Starts an incremental scrub of the whole store.
    #[must_use]
    pub(crate) fn scrub(&self) -> Scrub {
        Scrub::new(Arc::clone(self.shared()))
    }

    /// Returns the reason if the store has permanently failed.
    #[must_use]
    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.shared().failure.get().cloned()
    }

    /// Refuses new work, commits accepted writes, and releases the files and the directory lock. Idempotent.
    pub fn close(&self) {
        self.inner.close();
    }

    pub(super) fn shared(&self) -> &Arc<SharedStore> {
        &self.inner.shared
    }

    /// Refuses a value if the disk is full, or if it is too long with this overhead.
    fn admit(&self, record: Option<&Record>, is_full: bool, overhead_bytes: usize) -> Result<(), WriteError> {
        if is_full && record.is_some_and(|record| matches!(record.content, Content::Value(_))) {
            self.shared().counters.refused_disk_full.fetch_add(1, Ordering::Relaxed);
            return Err(WriteError::BelowFloor);
        }
        check_length(record.map_or(0, Record::value_bytes) + overhead_bytes)
    }

    fn submit(&self, mutation: Mutation, done: Option<CommitCallback>) {
        let shared = self.shared();
        // Register the writes before queueing them, or the committer could finish them first.
        for write in mutation.writes() {
            shared.in_flight.submit(&write.row, write.version);
        }
        let Err(refused) = shared.queue.push(QueuedOperation { mutation, done }) else { return };

        // The queue refused the operation, so its registration is undone.
        let RejectedOperation { operation, error } = *refused;
        let mut woken = Vec::new();
        for write in operation.mutation.writes() {
            shared.in_flight.withdraw(&write.row, write.version.stamp, &mut woken);
        }
        if error == WriteError::Overloaded {
            shared.counters.refused_overloaded.fetch_add(operation.mutation.operations() as u64, Ordering::Relaxed);
        }
        if let Some(done) = operation.done {
            done(Err(error));
        }
        // The refused write never reached the engine, so these readers saw an earlier write with the same stamp. That
        // write is no longer in flight, so what they read is durable and their reads succeed.
        for waiter in woken {
            waiter(Ok(()));
        }
    }
}

impl Inner {
    fn close(&self) {
        self.shared.queue.end(WriteError::Closed);
        let Some(thread) = self.committer.lock().take() else { return };
        // If this runs inside a completion, the committer ends right afterwards.
        thread.join();
        drop(self.dir_lock.lock().take());
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.close();
    }
}

/// Replaces the configured engine with that of the existing store, if there is one.
fn keep_existing_engine(config: &mut StorageConfig) -> Result<(), OpenError> {
    let in_use = engine_in_use(config)?;
    if in_use.name() != config.engine.name() {
        tracing::warn!(
            engine = in_use.name(),
            "the store keeps its existing storage engine; the configured one applies only when this node is replaced"
        );
    }
    config.engine = in_use;
    Ok(())
}

/// Groups writes, in order, into operations of at most `MAX_OPERATION_BYTES`. A larger write forms one of its own.
fn split_into_operations(writes: Vec<EncodedRecord>) -> Vec<Vec<EncodedRecord>> {
    let mut operations = vec![Vec::new()];
    let mut bytes = 0;
    for write in writes {
        let size = write.size();
        if bytes > 0 && bytes + size > MAX_OPERATION_BYTES {
            operations.push(Vec::new());
            bytes = 0;
        }
        bytes += size;
        if let Some(last) = operations.last_mut() {
            last.push(write);
        }
    }
    operations
}

fn encode(row: Bytes, record: &Record) -> Result<EncodedRecord, WriteError> {
    check_length(record.value_bytes()).map(|()| EncodedRecord::new(row, record))
}

fn check_length(bytes: usize) -> Result<(), WriteError> {
    if bytes > MAX_VALUE_BYTES { Err(WriteError::TooLarge { bytes, max: MAX_VALUE_BYTES }) } else { Ok(()) }
}

fn latest_version(shared: &SharedStore, row: &[u8]) -> Result<Version, ReadError> {
    // Check the in-flight table first: a write that leaves it in between is already in the engine.
    let in_flight = shared.in_flight.highest(row);
    let stored = shared.visible_version(row)?;
    shared.check_not_failed()?;
    Ok(if in_flight.stamp > stored.stamp { in_flight } else { stored })
}

/// Moves a replayed log to the engine. An engine too corrupt to take it is found here, where it can be quarantined;
/// later it would stop the node after every start. On a full disk the rows stay in memory.
fn apply_log(shared: &SharedStore) -> Result<(), engine::Error> {
    let Some(disk) = &shared.disk else { return Ok(()) };
    if shared.guard.is_below_hard_floor() {
        return Ok(());
    }
    match disk.wal.flush_all() {
        Err(engine::Error::Full) => Ok(()),
        outcome => outcome,
    }
}

/// Loads the counters, hint ledger and documents of a newly opened store into memory.
fn load_in_memory_state(shared: &SharedStore) -> Result<(), engine::Error> {
    shared.reload_counts()?;
    *shared.ledger.lock() = hint::load(&*shared.store)?;

    // A document is always stored as a value, so anything else in this range means corruption.
    let (start, end) = keyspace::document_range();
    let mut documents = BTreeMap::new();
    for row in shared.store.scan(&start, &end) {
        let (row, _) = row?;
        let damaged = || engine::Error::Damaged { reason: "a stored document has a checksum mismatch".into() };
        let name = keyspace::parse_document(&row).ok_or_else(damaged)?;
        let record = shared.visible_record(&row).map_err(|_| damaged())?.ok_or_else(damaged)?;
        let Content::Value(value) = record.content else { return Err(damaged()) };
        documents.insert(name.to_owned(), value.bytes);
    }
    *shared.documents.write() = documents;
    Ok(())
}
