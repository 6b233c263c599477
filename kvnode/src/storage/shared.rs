//! State shared by the handle and the committer, and the read path that returns only durable records.
//!
//! A read notes the generation, reads the engine, checks the in-flight table, and compares the generation again. If the
//! stamp is in flight, it waits for that sync and returns the record as it was read. So even a constantly rewritten key
//! delays a reader by at most one sync.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::id::{NodeId, PartitionId};
use protocol::record::{Record, Version};
use protocol::stamp::Stamp;

use super::commit::gc_run::GcRunSlot;
use super::commit::hint::HintLedger;
use super::commit::in_flight::InFlightWrites;
use super::commit::mutation::Mutation;
use super::commit::queue::{CommitQueue, QueuedOperation};
use super::disk::disk_guard::DiskGuard;
use super::disk::reclaim::Reclaim;
use super::engine::{self, Store};
use super::format::chunk::{self, ChunkReadError};
use super::format::record;
use super::integrity::acknowledged::AcknowledgedBatch;
use super::integrity::recovery::{DiskParts, OpenedEngine};
use super::integrity::scrub::AppliedState;
use super::integrity::tally::Tally;
use super::integrity::totals::RecordTotals;
use super::read::dead_ranges::DeadRanges;
use super::read::digests::Digests;
use super::read::index::KeyIndex;
use super::read::readers::ReaderPool;
use super::read::summary;
use super::statistics::StorageCounters;
use super::{ReadError, StorageConfig, WriteError};
use crate::runtime::clock;
use crate::runtime::recent_results::RecentResults;

/// Maximum number of corrupt hints tracked per target. With more than this, the disk needs replacing anyway.
const MAX_CORRUPT_HINTS: usize = 1000;

/// State of one open store.
pub(super) struct SharedStore {
    pub(super) config: StorageConfig,
    pub(super) store: Box<dyn Store>,
    /// The parts of `store`; none for the memory engine.
    pub(super) disk: Option<DiskParts>,
    pub(super) readers: ReaderPool,
    pub(super) reclaim: Reclaim,
    pub(super) in_flight: InFlightWrites,
    pub(super) gc_run: GcRunSlot,
    pub(super) queue: CommitQueue,
    pub(super) guard: Arc<DiskGuard>,
    pub(super) counters: StorageCounters,
    /// How the recent batches with records have ended.
    pub(super) commit_results: RecentResults<WriteError>,
    /// Hint counts as of the last sync. Only the committer changes them.
    pub(super) ledger: Mutex<HintLedger>,
    /// All documents as of the last sync. They are few and small, and serving them from here hides unsynced changes.
    pub(super) documents: RwLock<BTreeMap<String, Bytes>>,
    /// Partitions to mark dirty because a hint found no room, in the queue or on the disk.
    pub(super) pending_dirty_marks: Mutex<BTreeSet<(NodeId, PartitionId)>>,
    /// Corrupt hints by target, tracked so that each marks its partition dirty only once.
    pub(super) corrupt_hints: Mutex<BTreeMap<NodeId, BTreeSet<Bytes>>>,
    /// Held for reading while chunks must not be replaced, for writing while a batch is applied.
    pub(super) apply_gate: RwLock<()>,
    /// The tally and totals of all applied batches. Updated while `apply_gate` is held for writing.
    pub(super) applied: Mutex<AppliedState>,
    /// Partition digests of all applied batches. Updated while `apply_gate` is held for writing.
    pub(super) digests: Mutex<Digests>,
    /// Ranges that listings can skip. Updated after a batch is applied and before it is acknowledged.
    pub(super) dead_ranges: Mutex<DeadRanges>,
    /// The keys in order. Changed after a batch is durable and before it is acknowledged.
    pub(super) index: KeyIndex,
    /// The last batch that is durable.
    pub(super) acknowledged: AcknowledgedBatch,
    /// Incremented whenever visible but unsynced data may have been rolled back.
    pub(super) generation: AtomicU64,
    pub(super) failure: OnceLock<Arc<str>>,
    opened_at: Instant,
    /// Microseconds after `opened_at` at which the batch under way began, plus one; 0 while there is none.
    busy_since: AtomicU64,
}

impl SharedStore {
    /// Creates the state for a newly opened engine.
    pub(super) fn new(
        config: StorageConfig,
        OpenedEngine { store, acknowledged, disk }: OpenedEngine,
        guard: Arc<DiskGuard>,
    ) -> Self {
        let disk_cache_bytes = disk.is_some().then_some(config.cache_bytes);
        Self {
            queue: CommitQueue::new(config.queue_writes, config.queue_bytes),
            readers: ReaderPool::new(disk_cache_bytes),
            index: KeyIndex::new(config.cache_bytes),
            reclaim: Reclaim::default(),
            disk,
            config,
            store,
            in_flight: InFlightWrites::new(),
            gc_run: GcRunSlot::default(),
            guard,
            counters: StorageCounters::default(),
            commit_results: RecentResults::default(),
            ledger: Mutex::new(HintLedger::new()),
            documents: RwLock::new(BTreeMap::new()),
            pending_dirty_marks: Mutex::new(BTreeSet::new()),
            corrupt_hints: Mutex::new(BTreeMap::new()),
            apply_gate: RwLock::new(()),
            applied: Mutex::default(),
            digests: Mutex::default(),
            dead_ranges: Mutex::default(),
            acknowledged,
            generation: AtomicU64::new(0),
            failure: OnceLock::new(),
            opened_at: clock::monotonic_now(),
            busy_since: AtomicU64::new(0),
        }
    }

    /// Loads the tally and totals after an open, and resets the caches. Reports corruption if acknowledged data is
    /// missing.
    pub(super) fn reload_counts(&self) -> Result<(), engine::Error> {
        let tally = Tally::load(&*self.store, self.acknowledged.read_from_file())?;
        self.acknowledged.start_from(tally.batch);
        let totals = RecordTotals::load(&*self.store)?;
        self.applied.lock().restart(tally, totals);
        *self.counters.totals.lock() = totals;
        *self.digests.lock() = Digests::default();
        *self.dead_ranges.lock() = DeadRanges::default();
        self.index.reset();
        Ok(())
    }

    /// Reads a record from the engine. It may not be durable yet.
    pub(super) fn visible_record(&self, row: &[u8]) -> Result<Option<Record>, ReadError> {
        match self.read_once(row) {
            // A long value spans several rows, and looks corrupt if a write replaces it between their reads. So the
            // read is repeated with writes blocked.
            Err(ChunkReadError::Corrupt) => {
                let _gate = self.apply_gate.read();
                self.read_once(row).map_err(|error| self.read_error(error))
            }
            other => other.map_err(|error| self.read_error(error)),
        }
    }

    fn read_once(&self, row: &[u8]) -> Result<Option<Record>, ChunkReadError> {
        let Some(stored) = self.store.get(row).map_err(ChunkReadError::Engine)? else { return Ok(None) };
        let head = record::decode(row, &stored).map_err(|_damage| ChunkReadError::Corrupt)?;
        let chunks = chunk::join(&*self.store, row, head.version.stamp, head.chunked_bytes)?;
        head.into_record(&stored, chunks).map(Some).map_err(|_damage| ChunkReadError::Corrupt)
    }

    /// Reads a record's version from the engine. It may not be durable yet.
    pub(super) fn visible_version(&self, row: &[u8]) -> Result<Version, ReadError> {
        let head = summary::lookup(&*self.store, row).map_err(|error| self.read_error(error))?;
        Ok(head.map_or(Version::NONE, |head| head.version))
    }

    /// Calls `done` with the value once the stamp that was read with it is durable: usually at once.
    pub(super) fn when_durable<T: Send + 'static>(
        self: &Arc<Self>,
        row: &[u8],
        stamp: Stamp,
        generation: u64,
        value: T,
        done: impl FnOnce(Result<T, ReadError>) + Send + 'static,
    ) {
        if !self.in_flight.contains(row, stamp) {
            return done(self.check_not_rolled_back(generation).map(|()| value));
        }
        let shared = Arc::clone(self);
        let waiter = Box::new(move |outcome: Result<(), Arc<str>>| {
            let outcome = outcome.map_err(|reason| ReadError::Failed { reason });
            done(outcome.and_then(|()| shared.check_not_rolled_back(generation)).map(|()| value));
        });
        self.in_flight.call_when_durable(row, stamp, waiter);
    }

    /// Returns the store's generation. Take it before reading the engine, to detect a rollback.
    pub(super) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Fails if data read since `generation` may have been rolled back.
    pub(super) fn check_not_rolled_back(&self, generation: u64) -> Result<(), ReadError> {
        self.check_not_failed()?;
        if self.generation() == generation {
            return Ok(());
        }
        Err(ReadError::Failed { reason: "the store was reopened".into() })
    }

    /// Fails if the store has failed, since the engine still shows writes that never reached the disk. Call it after
    /// reading: a failure is recorded before the affected writes leave the in-flight table.
    pub(super) fn check_not_failed(&self) -> Result<(), ReadError> {
        self.failure.get().map_or(Ok(()), |reason| Err(ReadError::Failed { reason: Arc::clone(reason) }))
    }

    /// Converts an error into a [`ReadError`], counting it if it is corruption.
    pub(super) fn read_error(&self, error: ChunkReadError) -> ReadError {
        match error {
            ChunkReadError::Corrupt | ChunkReadError::Engine(engine::Error::Damaged { .. }) => {
                self.counters.corrupt_reads.fetch_add(1, Ordering::Relaxed);
                ReadError::Damaged
            }
            ChunkReadError::Engine(engine::Error::Closed) => ReadError::Closed,
            ChunkReadError::Engine(other) => ReadError::Failed { reason: other.to_string().into() },
        }
    }

    /// Records a corrupt hint, and returns whether it was previously unknown. Hints beyond `MAX_CORRUPT_HINTS` are not
    /// remembered, so they count as unknown every time.
    pub(super) fn record_corrupt_hint(&self, target: NodeId, row: &Bytes) -> bool {
        let mut all = self.corrupt_hints.lock();
        let known = all.entry(target).or_default();
        let is_new = !known.contains(row);
        if is_new && known.len() < MAX_CORRUPT_HINTS {
            known.insert(row.clone());
        }
        is_new
    }

    /// Makes an idle committer run a batch. A queue that refuses this is busy or closed.
    pub(super) fn wake_committer(&self) {
        drop(self.queue.push(QueuedOperation { mutation: Mutation::Barrier, done: None }));
    }

    /// Marks the committer as busy with a new batch, or as idle.
    pub(super) fn set_busy(&self, busy: bool) {
        let since = if busy { self.elapsed_micros() + 1 } else { 0 };
        self.busy_since.store(since, Ordering::Relaxed);
    }

    /// How long the batch under way has taken so far.
    pub(super) fn busy_for(&self) -> Option<Duration> {
        let since = self.busy_since.load(Ordering::Relaxed).checked_sub(1)?;
        Some(Duration::from_micros(self.elapsed_micros().saturating_sub(since)))
    }

    fn elapsed_micros(&self) -> u64 {
        u64::try_from(self.opened_at.elapsed().as_micros()).unwrap_or(u64::MAX - 1)
    }
}
