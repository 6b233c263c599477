//! Measures the garbage and the free space every second, and lets the store recover from a full disk without writes.
//!
//! `Storage::maintain_space` checks the files and keeps the reserve. An engine rarely returns the space of removed rows,
//! so a store on a full disk is rewritten once enough of them are gone.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::policy::{self, Garbage, RewriteSchedule};
use super::state::Gc;
use crate::runtime::clock;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::node) async fn run(gc: Arc<Gc>) {
    let at_start = gc.storage.statistics();
    let mut rewrites = RewriteSchedule::after_start(at_start.records, at_start.tombstones);
    loop {
        clock::sleep(MAINTENANCE_INTERVAL).await;
        // Expiry needs regular clock readings, so that a later jump of the wall clock erases no value early.
        gc.record_time();
        let task_gc = Arc::clone(&gc);
        let maintenance = gc.tasks.run_blocking("disk space", move || maintain(&task_gc, rewrites));
        // If the task panics, the schedule of rewrites stays as it was.
        rewrites = maintenance.await.unwrap_or(rewrites);
    }
}

/// Measures and publishes the garbage, and starts a rewrite of the store if one is due. Returns the updated schedule.
fn maintain(gc: &Gc, mut rewrites: RewriteSchedule) -> RewriteSchedule {
    let storage = &gc.storage;
    storage.maintain_space();
    let statistics = storage.statistics();
    let garbage = Garbage {
        dead_keys: statistics.tombstones + storage.orphaned_votes(),
        live_keys: statistics.records.saturating_sub(statistics.tombstones),
        is_short_of_space: storage.disk_space().is_some_and(|it| policy::is_short_of_space(it, statistics.store_bytes)),
    };
    publish(gc, garbage);

    let freed_bytes = gc.freed_bytes.load(Ordering::Relaxed);
    if storage.disk_full() && rewrites.start_if_due(&storage.reclaimed(), freed_bytes, statistics.store_bytes) {
        tracing::info!("the disk is full; rewriting the store to return the space of its garbage");
        storage.reclaim();
    }
    rewrites
}

fn publish(gc: &Gc, garbage: Garbage) {
    let now = clock::monotonic_now();
    let mut schedule = gc.schedule.lock();
    schedule.observe(garbage, now);
    gc.repair.gc_progress.is_hurried.store(garbage.needs_hurry(), Ordering::Relaxed);
    gc.repair.gc_progress.is_behind.store(schedule.is_behind(now), Ordering::Relaxed);
}
