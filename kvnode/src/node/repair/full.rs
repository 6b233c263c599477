//! Full repair: compares this node's partitions with the other replicas key by key, and pulls newer records.
//!
//! Unlike `anti_entropy` it relies on no digest. It runs daily, on an operator's
//! request, and before tombstone GC. It reads keys and stamps, and values only where the other replica is newer. It is
//! heavily throttled unless an operator or much garbage is waiting. A ring change aborts it, and the next run starts
//! from the beginning.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::ring::epoch::RingEpoch;
use protocol::throttle::MIN_PAUSE_FACTOR;

use super::pull::{LocalCompleteness, PartitionPull, group_by_sources, sources_of};
use super::state::Repair;
use super::{barrier, gc_progress};
use crate::node::admin::RepairView;
use crate::node::membership::clocks;
use crate::runtime::clock;

/// The pause between automatic repairs.
const REPAIR_INTERVAL: Duration = Duration::from_secs(24 * 3600);
/// The retry delay if a replica could not be read. Retries continue while tombstone GC is waiting.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How often to check whether a repair is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum pause after each page of a non-urgent repair, as a multiple of the page's duration.
const BACKGROUND_PAUSE_FACTOR: u8 = 9;
/// Concurrent pulls while GC is hurried. They never pause, because clients may create garbage at full speed.
const HURRIED_PULLS: usize = 4;

/// The time of the next automatic repair, and the epoch for which it was set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NextRepair {
    epoch: EpochNumber,
    at: Instant,
}

impl NextRepair {
    /// Reschedules after an epoch change: immediately if tombstone GC is waiting, or else after a full interval.
    fn for_epoch(self, epoch: EpochNumber, is_awaited: bool, now: Instant) -> Self {
        let at = if is_awaited { now } else { now + REPAIR_INTERVAL };
        if epoch == self.epoch { self } else { Self { epoch, at } }
    }
}

/// Runs scheduled and requested repairs until shutdown.
pub(in crate::node) async fn run(repair: Arc<Repair>) {
    let mut requests = repair.full_repair_requests.subscribe();
    let mut due = NextRepair { epoch: EpochNumber(0), at: clock::monotonic_now() };
    let mut completed_request = 0;
    let mut is_retry = false;
    loop {
        let _woken = clock::until(clock::monotonic_now() + POLL_INTERVAL, requests.changed()).await;
        let is_stable_member = |ring: &Arc<RingEpoch>| ring.is_stable() && ring.node(repair.id).is_some();
        let Some(ring) = repair.replica.ring().filter(is_stable_member) else { continue };
        let gc_horizon = ring.floor();
        due = due.for_epoch(ring.number(), gc_horizon.is_pending(), clock::monotonic_now());

        // Operators' requests are numbered, and one repair serves all those made before it began.
        let latest_request = *requests.borrow();
        let is_requested = latest_request != completed_request;
        if !is_requested && clock::monotonic_now() < due.at {
            // A scheduled repair that a ring change aborted is not resumed, so it must no longer show as running.
            repair.full_repair.lock().running = false;
            continue;
        }

        let is_urgent = is_requested || gc_progress::is_urgent(gc_horizon, clocks::now_micros(&repair.members));
        let was_aborted = !repair_all(&repair, &ring, latest_request, is_urgent).await;
        if was_aborted {
            continue;
        }
        completed_request = latest_request;

        // An incomplete repair is repeated for as long as GC waits for it. A scheduled one gets a second attempt,
        // so that a reconnect at the wrong moment does not cost a day.
        let is_first_scheduled_attempt = !is_requested && !is_retry;
        let may_retry = gc_horizon.is_pending() || is_first_scheduled_attempt;
        let is_incomplete = || repair.full_repair_view().unread > 0;
        is_retry = may_retry && is_incomplete();
        due.at = clock::monotonic_now() + if is_retry { RETRY_DELAY } else { REPAIR_INTERVAL };
    }
}

/// Repairs all partitions once. `is_urgent` shortens the pauses, because an operator or an early GC run is waiting.
/// Returns false if aborted by a ring change, or by an operator's request that is newer than `request_number`.
async fn repair_all(repair: &Arc<Repair>, ring: &RingEpoch, request_number: u64, is_urgent: bool) -> bool {
    let me = repair.id;
    let held: Vec<PartitionId> = ring.partitions_of(me).collect();
    *repair.full_repair.lock() =
        RepairView { number: request_number, running: true, partitions: held.len(), ..RepairView::default() };

    let min_pause_factor = if is_urgent { MIN_PAUSE_FACTOR } else { BACKGROUND_PAUSE_FACTOR };
    let is_gc_pending = ring.floor().is_pending();
    // Before tombstone GC a replica is read only after its barrier, or a write of an earlier epoch could be missed.
    let past_barrier = if is_gc_pending { nodes_past_barrier(repair, ring).await } else { HashSet::new() };
    let may_read = |source| {
        let is_reachable = repair.members.is_usable(source) && repair.peers.is_connected(source);
        is_reachable && (past_barrier.contains(&source) || !is_gc_pending)
    };

    let mut groups = group_by_sources(ring, me, &held).into_iter();
    while !groups.as_slice().is_empty() {
        // When garbage piles up, GC cannot wait: several groups are then pulled at once, and without pauses.
        let is_hurried = is_gc_pending && repair.gc_progress.is_hurried.load(Ordering::Relaxed);
        let pause_factor = if is_hurried { 0 } else { min_pause_factor };
        let concurrent_pulls = if is_hurried { HURRIED_PULLS } else { 1 };
        let next_groups = groups.by_ref().take(concurrent_pulls);
        let pulls: Vec<_> =
            next_groups.map(|group| repair_group(repair, ring, group, pause_factor, &may_read)).collect();
        let results = join_all(pulls).await;

        if repair.replica.epoch_number() != ring.number() || *repair.full_repair_requests.borrow() != request_number {
            return false;
        }

        record_progress(repair, results);
    }

    record_end(repair, ring);
    true
}

/// Adds the results of some groups of partitions to the progress that operators see. A partition is incomplete if the
/// pull from one of its other replicas failed or was skipped.
fn record_progress(repair: &Repair, results: Vec<GroupResult>) {
    let mut view = repair.full_repair.lock();
    let RepairView { taken: copied_records, compared: compared_partitions, unread: incomplete_partitions, .. } =
        &mut *view;
    for group in results {
        *copied_records += group.copied_records;
        if group.is_complete {
            *compared_partitions += group.partition_count;
        } else {
            *incomplete_partitions += group.partition_count;
        }
    }
}

/// Marks the repair as finished. It counts for tombstone GC only if every partition was compared with all its replicas.
fn record_end(repair: &Repair, ring: &RingEpoch) {
    let mut view = repair.full_repair.lock();
    view.running = false;
    view.finished_micros = clock::wall_micros();

    let RepairView { taken: copied_records, unread: incomplete_partitions, .. } = *view;
    if incomplete_partitions == 0 {
        repair.gc_progress.set_compared(ring.number());
    }
    if copied_records > 0 {
        tracing::warn!(records = copied_records, "anti-entropy repair copied missing records from other replicas");
    }
}

/// The result of repairing partitions that have the same replicas.
struct GroupResult {
    partition_count: usize,
    copied_records: usize,
    /// Whether every other replica was read.
    is_complete: bool,
}

/// Pulls the newer records of a group of partitions from each of their other replicas. The result is incomplete if a
/// pull fails, or if `may_read` rules a replica out.
async fn repair_group(
    repair: &Arc<Repair>,
    ring: &RingEpoch,
    partitions: Vec<PartitionId>,
    min_pause_factor: u8,
    may_read: &impl Fn(NodeId) -> bool,
) -> GroupResult {
    let mut result = GroupResult { partition_count: partitions.len(), copied_records: 0, is_complete: true };
    let Some(first) = partitions.first() else { return result };

    // All partitions of a group have the same sources.
    for source in sources_of(ring, repair.id, *first) {
        let pull = PartitionPull {
            repair,
            ring,
            partitions: &partitions,
            source,
            known: LocalCompleteness::Whole,
            min_pause_factor,
            skips_corrupt: false,
        };
        let copied = if may_read(source) { pull.records().await } else { None };
        match copied {
            Some(records) => result.copied_records += records,
            None => result.is_complete = false,
        }
    }
    result
}

/// Returns the replicas of this node's partitions that have adopted `ring` and synced all writes of earlier epochs.
async fn nodes_past_barrier(repair: &Arc<Repair>, ring: &RingEpoch) -> HashSet<NodeId> {
    let replicas = ring.partitions_of(repair.id).flat_map(|partition| ring.replicas(partition));
    let nodes: BTreeSet<NodeId> = replicas.map(|node| node.id).collect();
    let requests = nodes.into_iter().map(|node| async move { (node, barrier::run_on_node(repair, node).await) });

    let mut past_barrier = HashSet::new();
    for (node, reply) in join_all(requests).await {
        if reply.is_some_and(|reply| reply.adopted == ring.number()) {
            past_barrier.insert(node);
        }
    }
    past_barrier
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_epoch_reschedules_repair() {
        let now = clock::monotonic_now();
        let due = NextRepair { epoch: EpochNumber(3), at: now };
        assert_eq!(due.for_epoch(EpochNumber(3), false, now + REPAIR_INTERVAL), due);
        assert_eq!(
            due.for_epoch(EpochNumber(4), false, now),
            NextRepair { epoch: EpochNumber(4), at: now + REPAIR_INTERVAL }
        );
        assert_eq!(due.for_epoch(EpochNumber(4), true, now), NextRepair { epoch: EpochNumber(4), at: now });
    }
}
