//! Keeps reads that need the disk off the event loop, and all others on it.
//!
//! Neither engine can say whether a row is cached, so this is predicted. While no read needs the disk, all run on the
//! calling thread. After a start, and once a read has needed the disk, only rows in the log or read recently do.
//! The others go to reader threads, until [`HITS_BEFORE_INLINE_READS`] of them in a row were served from memory. The
//! kernel's count of blocks read by a thread distinguishes a miss from a read that was merely preempted.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use parking_lot::{Condvar, Mutex};

use crate::runtime::clock;
use crate::runtime::worker::{self, Worker};
use crate::storage::ReadError;
use crate::storage::commit::committer::FailOnPanic;
use crate::storage::shared::SharedStore;

/// Reads return to the event loop after this many cache hits in a row. The next miss then blocks the loop once.
const HITS_BEFORE_INLINE_READS: u32 = 4096;
/// Faster reads are not worth a system call to find out why they took so long.
const SLOW_READ_THRESHOLD: Duration = Duration::from_micros(50);
/// A smaller store has been read by the time it is open.
const SMALL_STORE_BYTES: u64 = 8 << 20;
/// Threads are started as needed. This many keep an SSD busy.
const MAX_THREADS: usize = 16;
/// Bounds the memory of queued reads. Beyond it, the other replicas have to respond.
const MAX_WAITING: usize = 16_384;
/// Reads do not queue behind a batch that has already taken this long, because the disk may hang.
const MAX_AWAITED_SYNC: Duration = Duration::from_millis(20);
/// Cache per remembered row: a read brings in a whole page of the engine.
const CACHE_PER_ROW: u64 = 16 << 10;

type Job = Box<dyn FnOnce(&Arc<SharedStore>) + Send>;

thread_local! {
    static BLOCKS_READ: Cell<i64> = const { Cell::new(0) };
}

pub(in crate::storage) struct ReaderPool {
    /// Number of cache hits on reader threads before all reads run inline again; 0 while they do.
    hits_until_inline: AtomicU32,
    /// Hashes of recently read rows, each in the one slot that it selects.
    recent: Box<[AtomicU32]>,
    queue: Mutex<ReadQueue>,
    ready: Condvar,
}

#[derive(Default)]
struct ReadQueue {
    waiting: VecDeque<Job>,
    threads: usize,
    idle: usize,
    is_closed: bool,
}

impl ReaderPool {
    /// `cache_bytes` is `None` for a store in memory, whose reads never leave their caller's thread.
    pub(in crate::storage) fn new(cache_bytes: Option<u64>) -> Self {
        let rows = cache_bytes.map_or(0, |bytes| (bytes / CACHE_PER_ROW).clamp(64, 1 << 18));
        let recent = (0..rows).map(|_| AtomicU32::new(0)).collect();
        Self { hits_until_inline: AtomicU32::new(0), recent, queue: Mutex::default(), ready: Condvar::new() }
    }

    /// Runs the read of a row on a thread that may wait for the disk, and notes that the row is cached now.
    pub(in crate::storage) fn read_blocking<T>(&self, row: &[u8], read: impl FnOnce() -> T) -> T {
        // Counts the read as a hit, down to 0. `detect_miss` restarts the count if it was not one.
        let _counted =
            self.hits_until_inline.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |hits| hits.checked_sub(1));
        let found = self.detect_miss(read);
        if self.expects_misses() {
            let (slot, hash) = self.slot(row);
            slot.store(hash, Ordering::Relaxed);
        }
        found
    }

    fn expects_misses(&self) -> bool {
        !self.recent.is_empty() && self.hits_until_inline.load(Ordering::Relaxed) > 0
    }

    /// Notes that the cache of a store of this size is empty.
    pub(in crate::storage) fn expect_misses(&self, store_bytes: u64) {
        if store_bytes > SMALL_STORE_BYTES {
            self.recent.iter().for_each(|slot| slot.store(0, Ordering::Relaxed));
            self.hits_until_inline.store(HITS_BEFORE_INLINE_READS, Ordering::Relaxed);
        }
    }

    /// Ends the threads once the waiting reads are answered.
    pub(in crate::storage) fn close(&self) {
        self.queue.lock().is_closed = true;
        self.ready.notify_all();
    }

    fn slot(&self, row: &[u8]) -> (&AtomicU32, u32) {
        let hash = crc32fast::hash(row);
        (&self.recent[hash as usize % self.recent.len()], hash)
    }

    /// Runs a read, and notes whether it needed the disk.
    pub(in crate::storage) fn detect_miss<T>(&self, read: impl FnOnce() -> T) -> T {
        let began = clock::monotonic_now();
        let found = read();
        if began.elapsed() >= SLOW_READ_THRESHOLD
            && let Ok(usage) = getrusage(UsageWho::RUSAGE_THREAD)
        {
            let blocks_at_last_check = BLOCKS_READ.replace(usage.block_reads());
            let has_read_from_disk = usage.block_reads() != blocks_at_last_check;
            if has_read_from_disk {
                self.hits_until_inline.store(HITS_BEFORE_INLINE_READS, Ordering::Relaxed);
            }
        }
        found
    }
}

impl SharedStore {
    /// Like [`SharedStore::read_row`], but first waits for a conditional write of the row that is about to become
    /// durable.
    ///
    /// A proposer stores its record one sync after the other replicas, and may already have responded. The client's
    /// next read would find this replica behind, and pay two more round trips to repair it.
    pub(in crate::storage) fn read_row_after_votes<T: 'static>(
        self: &Arc<Self>,
        row: bytes::Bytes,
        read: fn(&Self, &[u8]) -> Result<T, ReadError>,
        then: impl FnOnce(&Arc<Self>, &[u8], Result<T, ReadError>) + Send + 'static,
    ) {
        let pending = self.in_flight.highest(&row).stamp;
        let is_conditional = pending.rmw > 0;
        let is_disk_stalled = || self.busy_for().is_some_and(|busy| busy > MAX_AWAITED_SYNC);
        if !is_conditional || is_disk_stalled() {
            return self.read_row(row, read, then);
        }
        let shared = Arc::clone(self);
        let owned_row = row.clone();
        // The wait is only an optimization, so the row is read even if the write fails.
        let waiter = Box::new(move |_| shared.read_row(owned_row, read, then));
        self.in_flight.call_when_durable(&row, pending, waiter);
    }

    /// Whether reading this row is likely to wait for the disk.
    pub(in crate::storage) fn may_miss(&self, row: &[u8]) -> bool {
        if !self.readers.expects_misses() {
            return false;
        }
        let (slot, hash) = self.readers.slot(row);
        let was_read_recently = slot.load(Ordering::Relaxed) == hash;
        !was_read_recently && self.disk.as_ref().is_some_and(|disk| !disk.wal.knows(row))
    }

    /// Runs `read`, and `then` with its result: here, or on a reader thread if the row may need the disk.
    pub(in crate::storage) fn read_row<T: 'static>(
        self: &Arc<Self>,
        row: bytes::Bytes,
        read: fn(&Self, &[u8]) -> Result<T, ReadError>,
        then: impl FnOnce(&Arc<Self>, &[u8], Result<T, ReadError>) + Send + 'static,
    ) {
        let readers = &self.readers;
        if !self.may_miss(&row) {
            return then(self, &row, readers.detect_miss(|| read(self, &row)));
        }

        let mut queue = readers.queue.lock();
        if queue.is_closed {
            drop(queue);
            return then(self, &row, Err(ReadError::Closed));
        }

        self.spawn_reader_if_needed(&mut queue);
        if queue.threads == 0 || queue.waiting.len() >= MAX_WAITING {
            drop(queue);
            let reason = "too many reads are waiting for the disk".into();
            return then(self, &row, Err(ReadError::Failed { reason }));
        }

        queue.waiting.push_back(Box::new(move |shared| {
            let found = shared.readers.read_blocking(&row, || read(shared, &row));
            then(shared, &row, found);
        }));
        readers.ready.notify_one();
    }

    /// Starts a reader thread if no idle one is left for another read. If that fails, the existing threads do the work.
    fn spawn_reader_if_needed(self: &Arc<Self>, queue: &mut ReadQueue) {
        let needs_thread = queue.waiting.len() >= queue.idle && queue.threads < MAX_THREADS;
        if needs_thread && worker::spawn("storage-read", ReadWorker(FailOnPanic(Arc::clone(self)))).is_ok() {
            queue.threads += 1;
        }
    }
}

struct ReadWorker(FailOnPanic);

impl Worker for ReadWorker {
    fn is_ready(&self) -> bool {
        let FailOnPanic(shared) = &self.0;
        let queue = shared.readers.queue.lock();
        queue.is_closed || !queue.waiting.is_empty()
    }

    /// Waits for a queued read and runs it. Returns false, which ends the thread, once the queue is closed and empty.
    fn step(&mut self) -> bool {
        let FailOnPanic(shared) = &self.0;
        let readers = &shared.readers;
        let mut queue = readers.queue.lock();
        queue.idle += 1;
        readers.ready.wait_while(&mut queue, |queue| queue.waiting.is_empty() && !queue.is_closed);
        queue.idle -= 1;
        let Some(job) = queue.waiting.pop_front() else { return false };
        drop(queue);
        job(shared);
        true
    }
}
