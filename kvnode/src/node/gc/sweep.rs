//! Walks this node's partitions page by page for one kind of garbage, at a pace that follows the clients' writes.
//!
//! A sweep normally pauses after each page. While it finds garbage and writes arrive faster than it scans, it stops
//! pausing and its pages grow, so that it removes rows at least as fast as the same committer can create them.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use protocol::id::PartitionId;
use protocol::ring::epoch::RingEpoch;

use super::policy::{AWAITED_PAUSE_FACTOR, SweepTotals};
use super::state::Gc;
use crate::node::replica::local::successor_key;
use crate::runtime::clock;
use crate::storage::{Sweep, SweptPage, WriteError};

const MIN_PAGE_ROWS: usize = 500;
/// As many as a commit batch has operations.
const MAX_PAGE_ROWS: usize = 4096;
/// The rows to scan for each write, because only a part of them is garbage.
const ROWS_PER_WRITE: usize = 4;
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// A sweep in progress. Its methods return `None` if the store refuses the work, or if the ring has changed.
pub(super) struct Sweeper<'a> {
    gc: &'a Gc,
    ring: &'a RingEpoch,
    sweep: Sweep,
    pause_factor: u32,
    /// The partitions that are left. The last one is being swept, from the key `start` on.
    partitions: Vec<PartitionId>,
    start: Vec<u8>,
    page_rows: usize,
    page_began: Instant,
    /// The store's count of operations after the previous page.
    operations_before_page: u64,
    totals: SweepTotals,
}

impl<'a> Sweeper<'a> {
    pub(super) fn new(gc: &'a Gc, ring: &'a RingEpoch, sweep: Sweep, pause_factor: u32) -> Self {
        Self {
            gc,
            ring,
            sweep,
            pause_factor,
            partitions: ring.partitions_of(gc.id).collect(),
            start: Vec::new(),
            page_rows: MIN_PAGE_ROWS,
            page_began: clock::monotonic_now(),
            operations_before_page: gc.storage.committed_operations(),
            totals: SweepTotals::default(),
        }
    }

    /// Sweeps all pages, and calls `on_page` once the change of each is durable. Returns `None` if it stopped early.
    pub(super) async fn run(mut self, on_page: impl Fn(&SweptPage)) -> Option<SweepTotals> {
        while let Some(page) = self.sweep_page().await {
            on_page(&page);
            self.advance(&page).await;
        }
        // An unfinished sweep reports its freed bytes too. They trigger the rewrite of the store that a full disk may
        // need before the sweep can finish.
        self.gc.freed_bytes.fetch_add(self.totals.bytes, Ordering::Relaxed);
        self.is_done().then_some(self.totals)
    }

    pub(super) fn is_done(&self) -> bool {
        self.partitions.is_empty()
    }

    /// Sweeps the current page, which stays the same until [`Sweeper::advance`]. Returns `None` if no partition is
    /// left, the ring has changed, or the store failed.
    pub(super) async fn sweep_page(&mut self) -> Option<SweptPage> {
        let Self { gc, sweep, page_rows, .. } = *self;
        let partition = *self.partitions.last()?;

        // The lock keeps a partition from starting to move while its rows are dropped. Erasing expired values keeps
        // their rows, and so is safe in any epoch.
        let _same_ring = if matches!(sweep, Sweep::ExpiredValues { .. }) {
            None
        } else {
            let guard = gc.replica.adopting.lock().await;
            if gc.replica.epoch_number() != self.ring.number() {
                return None;
            }
            Some(guard)
        };

        self.page_began = clock::monotonic_now();
        let storage = gc.storage.clone();
        let start = self.start.clone();
        let (done, swept) = tokio::sync::oneshot::channel();
        let scan = move || storage.sweep(sweep, partition, &start, page_rows, move |page| drop(done.send(page)));
        gc.tasks.run_blocking("sweep", scan).await?;

        let job = if matches!(sweep, Sweep::ExpiredValues { .. }) { "expiry" } else { "tombstone GC" };
        match swept.await.ok()? {
            // Garbage that stays is harmless, but an unfinished sweep holds up the other partitions and anti-entropy.
            Err(WriteError::Damaged) => {
                tracing::warn!(%partition, "{job} skips the rest of a corrupt partition until the store is rebuilt");
                // An empty page ends the partition. The postponed row signals that garbage may remain.
                Some(SweptPage { postponed: 1, ..SweptPage::default() })
            }
            Ok(page) if page.corrupt > 0 => {
                tracing::warn!(%partition, rows = page.corrupt, "{job} skips corrupt rows until the store is rebuilt");
                Some(page)
            }
            page => page.ok(),
        }
    }

    /// Moves past a page, and pauses unless the sweep has to catch up.
    pub(super) async fn advance(&mut self, page: &SweptPage) {
        self.totals.selected += page.selected.len() as u64;
        self.totals.postponed += page.postponed;
        self.totals.bytes += page.bytes;

        self.start = page.last.as_ref().map(|key| successor_key(key.as_bytes())).unwrap_or_default();
        let is_partition_done = page.last.is_none();
        if is_partition_done {
            self.partitions.pop();
        }

        let operations_now = self.gc.storage.committed_operations();
        let writes_since_last_page = operations_now - self.operations_before_page;
        self.operations_before_page = operations_now;
        self.page_rows = next_page_rows(page.scanned, page.selected.len(), writes_since_last_page);

        let pause = (self.page_began.elapsed() * self.pause_factor).min(MAX_PAUSE);
        // A low pause factor marks a sweep that a GC run or a nearly full disk waits for. Only such a sweep stops
        // pausing when garbage piles up.
        let is_awaited = self.pause_factor <= AWAITED_PAUSE_FACTOR;
        let is_hurried = is_awaited && self.gc.repair.gc_progress.is_hurried.load(Ordering::Relaxed);
        let is_catching_up = self.page_rows != MIN_PAGE_ROWS;
        let skips_pause = is_partition_done || is_catching_up || is_hurried;
        if !skips_pause {
            clock::sleep(pause).await;
        }
    }
}

/// Returns the size of the next page, after one during which the store committed `writes` operations.
fn next_page_rows(scanned: usize, selected: usize, writes: u64) -> usize {
    if selected * 2 * ROWS_PER_WRITE < scanned {
        return MIN_PAGE_ROWS;
    }
    usize::try_from(writes).unwrap_or(usize::MAX).saturating_mul(ROWS_PER_WRITE).clamp(MIN_PAGE_ROWS, MAX_PAGE_ROWS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_grow_with_the_writes_only_while_they_hold_garbage() {
        for (selected, writes, expected) in [(500, 10, 500), (500, 300, 1200), (100, 1 << 40, 4096), (10, 3000, 500)] {
            assert_eq!(next_page_rows(500, selected, writes), expected, "{selected} {writes}");
        }
    }
}
