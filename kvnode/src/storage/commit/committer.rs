//! Group commit: one thread applies all queued operations as one batch, syncs once and acknowledges them all.
//!
//! The next batch accumulates during a sync, so batches grow with load. After a batch of a few writes the thread also
//! pauses for the duration of a sync, because fewer, larger batches use far less CPU. A lone writer never waits. A
//! batch that hits a full disk is refused, and an engine without a log is reopened.
//! Any other failure is final: after a failed sync the kernel may have dropped the pages and let the next one succeed
//! (Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020), so it is never repeated.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use protocol::id::{NodeId, PartitionId};

use super::batch::{BatchBuilder, BatchEffects, MutationOutcome};
use super::hint::{HintLedger, HintLimits};
use super::in_flight::Waiter;
use super::mutation::Mutation;
use super::queue::QueuedOperation;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::runtime::worker::{self, Worker};
use crate::storage::WriteError;
use crate::storage::engine::{self, Batch};
use crate::storage::integrity::tally::Tally;
use crate::storage::shared::SharedStore;
use crate::storage::wal::Flusher;

/// Batch sizes after which the committer pauses to collect more writes. Several operations indicate concurrent writers.
/// A larger batch already amortizes its sync, so a pause would only add latency.
const LINGER_BATCH_SIZES: std::ops::Range<usize> = 4..64;

/// Maximum pause between batches: about one sync on a slow disk, and small compared to a loaded node's latency.
const MAX_LINGER: Duration = Duration::from_millis(1);

/// Interval between attempts to reopen an engine that ran out of space.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// Operations with their outcomes, to be reported when the batch completes.
type PendingCompletions = Vec<(QueuedOperation, Result<(), WriteError>)>;

/// Runs until the queue has ended and is empty.
pub(in crate::storage) struct Committer {
    shared: Arc<SharedStore>,
    /// The committer's own copy of the published hint ledger.
    ledger: HintLedger,
    /// When a reopen last failed; none while the engine is up.
    down_since: Option<Instant>,
    /// Dirty marks in the current batch. They are requeued if it fails.
    uncommitted_dirty_marks: BTreeSet<(NodeId, PartitionId)>,
    /// Number of dirty marks made so far.
    dirty_mark_count: u64,
    /// The batch that the next step syncs.
    unsynced: Option<UnsyncedBatch>,
    /// The number of operations taken for the current batch.
    batch_size: usize,
    /// The thread that moves the log to the engine.
    flusher: Option<worker::Thread>,
    _fail_on_panic: FailOnPanic,
}

/// A batch that is visible in the engine but not yet durable.
struct UnsyncedBatch {
    /// The sync is timed from here, because the simulator's disk takes its time between two steps.
    written_at: Instant,
    /// `None` for a self-test, which leaves no entry in the log.
    number: Option<u64>,
    bytes: usize,
    effects: BatchEffects,
    completions: PendingCompletions,
}

/// Fails the store if its thread panics, because operations would otherwise wait forever.
pub(in crate::storage) struct FailOnPanic(pub(in crate::storage) Arc<SharedStore>);

impl Drop for FailOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fail_store(&self.0, "a storage thread panicked");
        }
    }
}

/// A batch takes two steps: one applies it, and the next syncs and acknowledges it.
impl Worker for Committer {
    fn is_ready(&self) -> bool {
        self.unsynced.is_some() || self.shared.queue.is_ready()
    }

    /// Syncs the last batch, or else waits for operations and applies the next one. Once the queue has ended, it closes
    /// the store and returns false, which ends the thread.
    fn step(&mut self) -> bool {
        if let Some(batch) = self.unsynced.take() {
            self.sync(batch);
        } else if let Some(operations) = self.shared.queue.take() {
            self.shared.set_busy(true);
            self.batch_size = operations.iter().map(|operation| operation.mutation.operations()).sum();
            self.apply(operations);
        } else {
            self.close();
            return false;
        }

        // Without a sync to wait for, the batch has ended.
        if self.unsynced.is_none() {
            // A few operations indicate concurrent writers, so a pause lets more of them share the next sync.
            if LINGER_BATCH_SIZES.contains(&self.batch_size) {
                clock::pause_thread(self.shared.counters.last_sync().min(MAX_LINGER));
            }
            self.shared.set_busy(false);
        }
        true
    }
}

impl Committer {
    /// A committer for this store. Starts the flusher of its log.
    pub(in crate::storage) fn new(shared: Arc<SharedStore>) -> std::io::Result<Self> {
        let flusher = shared.disk.as_ref().map(|disk| Flusher::new(Arc::clone(&disk.wal), Arc::clone(&shared)));
        let flusher = flusher.map(|flusher| worker::spawn("storage-flush", flusher)).transpose()?;
        let ledger = shared.ledger.lock().clone();
        Ok(Self {
            _fail_on_panic: FailOnPanic(Arc::clone(&shared)),
            shared,
            ledger,
            down_since: None,
            uncommitted_dirty_marks: BTreeSet::new(),
            dirty_mark_count: 0,
            unsynced: None,
            batch_size: 0,
            flusher,
        })
    }

    /// Commits a last batch, empties the log and closes the engine.
    fn close(&mut self) {
        self.shared.reclaim.stop();
        if self.shared.failure.get().is_none() {
            // Even without operations, a batch saves the pending marks of partitions that need a repair.
            self.apply(Vec::new());
            if let Some(batch) = self.unsynced.take() {
                self.sync(batch);
            }
        }

        // On a full disk the log stays: a flush would use the reserve, and the next start needs the log's blocks.
        if let Some(disk) = &self.shared.disk
            && self.shared.failure.get().is_none()
            && !self.shared.guard.is_below_hard_floor()
            && let Err(error) = disk.wal.empty()
        {
            tracing::warn!(%error, "the write-ahead log was not emptied; the next start of this release applies it");
        }

        self.shared.readers.close();
        self.shared.store.close();
        if let Some(flusher) = self.flusher.take() {
            flusher.join();
        }
    }

    /// Hands the operations to the engine as one batch, and leaves it in `unsynced` if it needs a sync. They are
    /// refused instead if the store has failed, the engine is down or the log has no room.
    fn apply(&mut self, operations: Vec<QueuedOperation>) {
        debug_assert!(self.unsynced.is_none(), "a batch is written only after the previous one is synced");
        if let Some(reason) = self.shared.failure.get() {
            let failed = WriteError::Failed { reason: Arc::clone(reason) };
            return self.refuse(operations, &failed);
        }

        let operations = self.refuse_client_data_if_files_are_lost(operations);
        self.reopen_if_down();
        // `retry_if_due` resumes a stalled flush, and returns whether the engine behind the log is still down.
        let is_engine_down =
            self.down_since.is_some() || self.shared.disk.as_ref().is_some_and(|disk| disk.wal.retry_if_due());
        if is_engine_down {
            return self.refuse(operations, &WriteError::DiskFull);
        }

        let shared = Arc::clone(&self.shared);
        let (mut batch, effects, mut completions) = self.build_batch(&shared, operations);
        if batch.is_empty() {
            return self.finish_without_changes(completions);
        }

        if let Some(disk) = &shared.disk {
            // A log entry is atomic. Marking the batch as atomic too lets its tally (the row that summarizes the store)
            // omit the list of changed rows.
            batch.join();
            match disk.wal.make_room(batch.bytes()) {
                Ok(()) => {}
                // Nothing was written yet, so callers get the error which promises that their write had no effect.
                Err(engine::Error::Full) if shared.guard.is_full() => {
                    return self.reject(&WriteError::BelowFloor, completions);
                }
                Err(error) => return self.abort_batch(&error, completions),
            }
        }

        // Sealing adds the new tally row, with the number of this batch.
        let tally = shared.applied.lock().tally.seal(&mut batch, &effects.changes);
        let bytes = batch.bytes();
        #[cfg(test)]
        if shared.config.acknowledge_before_sync {
            return self.commit_with_early_acknowledgement(batch, completions);
        }

        if let Err(error) = self.make_visible(batch, tally, &effects) {
            return self.abort_batch(&error, completions);
        }
        self.acknowledge_early_if_safeguard_is_off(&mut completions);
        let written_at = clock::monotonic_now();
        self.unsynced = Some(UnsyncedBatch { written_at, number: Some(tally.batch), bytes, effects, completions });
    }

    /// A deliberate fault that the storage tests must detect.
    #[cfg(test)]
    fn commit_with_early_acknowledgement(&self, batch: Batch, completions: PendingCompletions) {
        self.shared.store.apply(batch).expect("only tests get here");
        self.complete(completions);
        drop(self.shared.store.sync());
    }

    /// A deliberate fault that the simulator must detect.
    fn acknowledge_early_if_safeguard_is_off(&self, completions: &mut PendingCompletions) {
        if !Safeguard::SyncBeforeAck.is_on() {
            self.complete(std::mem::take(completions));
        }
    }

    /// Refuses client data while files of the store are missing, and returns the remaining operations.
    ///
    /// Documents are still written, because the node must follow changes of the ring so that other nodes can be rebuilt
    /// from it. Losing them is safe: without its files the node restarts under a new id.
    fn refuse_client_data_if_files_are_lost(&self, operations: Vec<QueuedOperation>) -> Vec<QueuedOperation> {
        let has_lost_files = self.shared.guard.files.check_log_paths();
        if !has_lost_files {
            return operations;
        }
        let (refused, rest) = operations.into_iter().partition(|operation| operation.mutation.stores_client_data());
        self.refuse(refused, &WriteError::FilesLost);
        rest
    }

    /// Completes operations that change no row. If one is a self-test of the disk, a test page is written to the log,
    /// and they all wait for its sync. A store in memory has no disk to test.
    fn finish_without_changes(&mut self, completions: PendingCompletions) {
        let has_self_test = completions.iter().any(|(operation, _)| matches!(operation.mutation, Mutation::SelfTest));
        if !has_self_test {
            return self.complete(completions);
        }
        let Some(disk) = &self.shared.disk else { return self.complete(completions) };

        if let Err(error) = disk.wal.write_test_page() {
            return self.abort_batch(&error, completions);
        }
        let effects = BatchEffects::default();
        let written_at = clock::monotonic_now();
        self.unsynced = Some(UnsyncedBatch { written_at, number: None, bytes: 0, effects, completions });
    }

    /// Makes an applied batch durable, publishes its effects and acknowledges its operations.
    fn sync(&mut self, UnsyncedBatch { written_at, number, bytes, effects, completions }: UnsyncedBatch) {
        if let Err(error) = self.shared.store.sync() {
            return self.abort_batch(&error, completions);
        }

        let operations = completions.iter().map(|(operation, _)| operation.mutation.operations()).sum();
        self.shared.counters.committed(operations, bytes, written_at.elapsed());
        // Only a self-test has no batch number. It changes nothing, so there is nothing to publish.
        if let Some(number) = number {
            debug_assert!(
                self.shared.disk.as_ref().is_none_or(|disk| disk.wal.has_synced(number)),
                "batch {number} is acknowledged only after the sync that covers it"
            );
            self.shared.acknowledged.record(number);
            self.publish(effects);
            if completions.iter().any(|(operation, _)| operation.mutation.stores_client_data()) {
                self.shared.commit_results.record_success();
            }
        }
        self.complete(completions);
    }

    /// Builds one batch from the operations, and returns it with the completions that must wait for its sync. An
    /// operation whose data is already durable is acknowledged here.
    fn build_batch(
        &mut self,
        shared: &SharedStore,
        operations: Vec<QueuedOperation>,
    ) -> (Batch, BatchEffects, PendingCompletions) {
        let age_micros = u64::try_from(shared.config.hint_age.as_micros()).unwrap_or(u64::MAX);
        let limits = HintLimits { bytes: shared.config.hint_bytes_per_target, age_micros };
        let mut builder = BatchBuilder::new(
            &*shared.store,
            &self.ledger,
            limits,
            shared.guard.allowance(),
            clock::wall_micros(),
            clock::monotonic_now(),
            self.dirty_mark_count,
        );
        builder.reserve(operations.iter().map(|operation| operation.mutation.operations()).sum());

        let mut completions = PendingCompletions::with_capacity(operations.len());
        let mut already_durable = PendingCompletions::new();
        for operation in operations {
            match builder.add(&operation.mutation) {
                Ok(MutationOutcome::InBatch) => completions.push((operation, Ok(()))),
                Ok(MutationOutcome::Durable) => already_durable.push((operation, Ok(()))),
                Err(error) => completions.push((operation, Err(error))),
            }
        }

        // A partition whose hint could not be stored is marked dirty, so that all of it is pushed to the target.
        for (target, partition) in std::mem::take(&mut *shared.pending_dirty_marks.lock()) {
            // Marking reads nothing, so it cannot fail.
            let _marked = builder.add(&Mutation::MarkDirty { target, partition });
            self.uncommitted_dirty_marks.insert((target, partition));
        }

        let (mut batch, mut effects) = builder.finish();
        self.dirty_mark_count = effects.marks;
        // A rise of `corrupt_reads` starts a scrub. Without it, changes to a corrupt row would keep failing until the
        // daily scrub.
        shared.counters.corrupt_reads.fetch_add(effects.corrupt, Ordering::Relaxed);
        shared.counters.refused_disk_full.fetch_add(effects.refused, Ordering::Relaxed);

        self.complete(already_durable);
        shared.applied.lock().save_totals(&mut batch, &mut effects);
        (batch, effects, completions)
    }

    /// Applies a batch without syncing it, and updates the state in memory that mirrors the store.
    fn make_visible(&self, batch: Batch, tally: Tally, effects: &BatchEffects) -> Result<(), engine::Error> {
        // Tombstone GC must learn of a write before it can read it, or it would take the record for an old one.
        self.shared.gc_run.note_writes(&effects.restamped);

        // The gate keeps the scrub and other readers from seeing the new rows with the old summaries of them.
        let _gate = self.shared.apply_gate.write();
        self.shared.store.apply(batch)?;
        self.shared.applied.lock().advance(tally, effects);
        self.shared.digests.lock().advance(&effects.restamped);
        self.shared.dead_ranges.lock().advance(&effects.restamped);
        Ok(())
    }

    /// Shows the effects of a durable batch in the index, the counters, the hint counts and the documents.
    fn publish(&mut self, effects: BatchEffects) {
        // These marks of partitions that need a repair were kept only to be queued again if the batch failed.
        self.uncommitted_dirty_marks.clear();

        let shared = &self.shared;
        shared.index.advance(&effects.restamped);
        *shared.counters.totals.lock() = effects.totals;
        shared.counters.expiring.fetch_add(effects.expiring, Ordering::Relaxed);
        shared.counters.expired.fetch_add(effects.expired, Ordering::Relaxed);
        shared.counters.collected.fetch_add(effects.collected, Ordering::Relaxed);
        shared.counters.orphaned_votes.fetch_add(effects.orphaned_votes, Ordering::Relaxed);

        if !effects.targets.is_empty() {
            let no_hints = super::hint::TargetHints::default();
            self.ledger.extend(effects.targets);
            self.ledger.retain(|_, hints| *hints != no_hints);
            shared.ledger.lock().clone_from(&self.ledger);
        }

        for (name, bytes) in effects.documents {
            match bytes {
                Some(bytes) => shared.documents.write().insert(name, bytes),
                None => shared.documents.write().remove(&name),
            };
        }
    }

    /// Fails a batch that could not be made durable. Any error except a full disk also fails the store.
    fn abort_batch(&mut self, error: &engine::Error, completions: PendingCompletions) {
        let outcome = if *error == engine::Error::Full {
            // A log never shows a failed batch, but an engine without one may. That engine is reopened before any
            // response, and the new generation fails the reads that may have seen the batch.
            let has_log = self.shared.disk.is_some();
            if !has_log {
                self.reopen();
                self.shared.generation.fetch_add(1, Ordering::SeqCst);
            }
            WriteError::DiskFull
        } else {
            let reason = error.to_string();
            fail_store(&self.shared, &reason);
            WriteError::Failed { reason: reason.into() }
        };
        self.reject(&outcome, completions);
    }

    fn reject(&mut self, outcome: &WriteError, completions: PendingCompletions) {
        self.shared.pending_dirty_marks.lock().append(&mut self.uncommitted_dirty_marks);
        self.refuse(completions.into_iter().map(|(operation, _)| operation).collect(), outcome);
    }

    fn reopen_if_down(&mut self) {
        if self.down_since.is_some_and(|since| since.elapsed() >= REOPEN_INTERVAL) {
            self.reopen();
        }
    }

    /// Reopens the engine, or records that it is down. Only transient errors are retried. Any other error, especially a
    /// failed sync, fails the store.
    fn reopen(&mut self) {
        let shared = &self.shared;
        let Err(error) = shared.store.reopen().and_then(|()| shared.reload_counts()) else {
            self.down_since = None;
            return;
        };

        let is_transient = match &error {
            engine::Error::Full | engine::Error::Busy => true,
            // Engines report corruption if they cannot write while opening on a full disk.
            engine::Error::Damaged { .. } => shared.guard.is_full(),
            engine::Error::Failed { .. } | engine::Error::Closed => false,
        };
        if !is_transient {
            fail_store(shared, &error.to_string());
        }
        self.down_since = Some(clock::monotonic_now());
    }

    /// Fails operations that are in no batch, or in one that was not written.
    fn refuse(&self, operations: Vec<QueuedOperation>, error: &WriteError) {
        if operations.iter().any(|operation| operation.mutation.stores_client_data()) {
            self.shared.commit_results.record_failure(error.clone());
        }
        self.complete(operations.into_iter().map(|operation| (operation, Err(error.clone()))).collect());
    }

    /// Removes the operations from the in-flight table and the queue's accounting, then runs their callbacks and
    /// wakes the readers that waited for their writes.
    fn complete(&self, completions: PendingCompletions) {
        let mut woken: Vec<(Waiter, Result<(), Arc<str>>)> = Vec::new();
        for (operation, outcome) in &completions {
            if outcome.is_err()
                && let Mutation::Hint { target, partition, .. } = &operation.mutation
            {
                // The hint was not stored, so mark its partition dirty instead.
                self.shared.pending_dirty_marks.lock().insert((*target, *partition));
            }

            let mut waiters = Vec::new();
            for write in operation.mutation.writes() {
                self.shared.in_flight.finish(&write.row, write.version.stamp, &mut waiters);
            }
            for waiter in waiters {
                let read_outcome = match outcome {
                    Ok(()) => Ok(()),
                    Err(error) => Err(Arc::from(error.to_string())),
                };
                woken.push((waiter, read_outcome));
            }
        }

        self.shared.queue.release(completions.iter().map(|(operation, _)| &operation.mutation));
        for (operation, outcome) in completions {
            if let Some(done) = operation.done {
                done(outcome);
            }
        }
        woken.into_iter().for_each(|(waiter, outcome)| waiter(outcome));
    }
}

/// Permanently fails the store. The first call logs the reason and runs the failure hook.
pub(in crate::storage) fn fail_store(shared: &SharedStore, reason: &str) {
    let reason: Arc<str> = reason.into();
    if shared.failure.set(Arc::clone(&reason)).is_ok() {
        // A new generation fails the reads in progress, which may have seen data that will never be durable.
        shared.generation.fetch_add(1, Ordering::SeqCst);
        shared.queue.end(WriteError::Failed { reason: Arc::clone(&reason) });
        tracing::error!(%reason, "the store has failed");
        (shared.config.on_failure)(&reason);
    }
}
