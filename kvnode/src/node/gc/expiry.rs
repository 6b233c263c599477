//! Reclaims the space of expired values. Only the stamp of each remains, as for a deleted key.
//!
//! Each replica does this on its own: replicas compare records by stamp, and readers no longer see the value. A value
//! is normally kept for an hour after its expiry, so that a watcher that reconnects finds it. If the disk is short of
//! space or an operator asks, it is erased at once, and the change feed notifies such a watcher instead.

use std::sync::Arc;
use std::time::Duration;

use super::policy::{Erase, ExpirySchedule, ROUTINE_RETENTION, SweepTotals};
use super::state::Gc;
use super::sweep::Sweeper;
use crate::node::repair::gc_progress::micros;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::{Sweep, SweptPage};

/// Until this long after an expiry, a node whose clock is behind may still find the value live.
const MIN_RETENTION: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Makes the passes that [`ExpirySchedule`] asks for.
pub(in crate::node) async fn run(gc: Arc<Gc>) {
    let mut schedule = ExpirySchedule::new(clock::monotonic_now());
    loop {
        clock::sleep(POLL_INTERVAL).await;
        let is_short_of_space = gc.schedule.lock().garbage().is_short_of_space;
        let ttl_writes = gc.storage.statistics().expiring;
        let Some(pass) = schedule.due_pass(clock::monotonic_now(), is_short_of_space, ttl_writes) else { continue };
        // An aborted pass stays due, so the next iteration repeats it.
        let Some(totals) = erase(&gc, pass.which, pass.pause_factor).await else { continue };
        if let Some(rest) = schedule.finish_pass(pass, totals, clock::monotonic_now()) {
            clock::sleep(rest).await;
        }
    }
}

/// Erases expired values in all of this node's partitions: `Erase::All` includes those that expired within the last
/// hour. Returns `None` if the pass was aborted, or if this node has not read the clocks of a majority yet.
pub(super) async fn erase(gc: &Gc, which: Erase, pause_factor: u32) -> Option<SweepTotals> {
    let ring = gc.replica.ring()?;
    let retention = if which == Erase::All { MIN_RETENTION } else { ROUTINE_RETENTION };
    let sweep = Sweep::ExpiredValues { expired_by: gc.steady_micros()?.saturating_sub(micros(retention)) };
    // A watcher that reconnects can no longer find a value that was erased early, so the change feed must report it.
    let notify_watchers = |page: &SweptPage| {
        if which == Erase::All && Safeguard::ErasuresInFeed.is_on() {
            page.selected.iter().for_each(|erased| gc.replica.feed.record_write(&erased.key, erased.stamp));
        }
    };
    Sweeper::new(gc, &ring, sweep, pause_factor).run(notify_watchers).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::start_alone;
    use crate::storage::WriteOrigin;
    use protocol::id::PartitionId;
    use protocol::key::Key;
    use protocol::record::{Content, Record, Value};
    use protocol::ring::samples::{self, epoch};
    use protocol::stamp::Stamp;

    #[tokio::test]
    async fn reclaims_only_expired_values_in_all_partitions() {
        let node = start_alone().await;
        let gc = Arc::clone(&node.gc);
        let ring = epoch(1, vec![samples::node(1, "a")]);
        let partitions = ring.partitioner().count();
        node.replica.install(ring);
        let expiries = [Some(1), Some(clock::wall_micros() - 60_000_000), Some(u64::MAX / 2), None];
        for (number, expires_at) in (1..).zip(expiries.into_iter().cycle()).take(4000) {
            let key = Key::parse(format!("key-{number}").into_bytes()).expect("a key");
            let value = Value { bytes: vec![7; 10].into(), content_type: None, expires_at };
            let record = Record { stamp: Stamp { time: 1, writer: 1, rmw: 0 }, content: Content::Value(value) };
            // Use two partitions, so that each needs several batches.
            let partition = PartitionId(if number % 3 == 0 { 0 } else { partitions - 1 });
            let (done, written) = tokio::sync::oneshot::channel();
            gc.storage.write(partition, &key, &record, WriteOrigin::Client, move |outcome| drop(done.send(outcome)));
            written.await.expect("answered").expect("written");
        }
        for (which, erased, postponed) in [(Erase::Old, 1000, 2000), (Erase::All, 2000, 1000)] {
            assert_eq!(erase(&gc, which, 0).await.map(|totals| totals.postponed), Some(postponed));
            let statistics = gc.storage.statistics();
            assert_eq!((statistics.expired, statistics.tombstones, statistics.records), (erased, erased, 4000));
        }
    }
}
