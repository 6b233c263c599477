//! Tombstone GC: agrees on a GC horizon with the other nodes, then drops the local tombstones below it.
//!
//! Any node announces a horizon when `policy` or an operator says so. Every node then completes a full repair under
//! that epoch, settles its unfinished writes and erases its expired values. After that, the first live node of the
//! ring, or the one that the operator asked, enforces the horizon. A node that is down therefore delays GC, which loses
//! nothing. The rules are in `protocol::register::gc_horizon` and the epochs in `protocol::ring::tombstone_gc`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::{EpochNumber, NodeId};
use protocol::ring::epoch::RingEpoch;
use protocol::ring::tombstone_gc;

use super::expiry;
use super::policy::{self, AWAITED_PAUSE_FACTOR, Erase, RunTimes};
use super::state::Gc;
use super::sweep::Sweeper;
use super::votes;
use crate::node::membership::clocks;
use crate::node::operation::MemberState;
use crate::node::repair::barrier;
use crate::node::repair::gc_progress::micros;
use crate::node::ring::change;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::Sweep;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each node waits this much longer than the one before it in the ring, because a run is usually due on all at once.
const DELAY_PER_NODE: Duration = Duration::from_secs(2);

/// Takes this node's steps of each GC run, and advances the GC horizon when that is its turn. Runs until shutdown.
pub(in crate::node) async fn run(gc: Arc<Gc>) {
    // `None` forces one sweep after the start, even without a horizon, to count the Paxos votes that have no record.
    let mut swept_up_to: Option<u64> = None;
    let mut urgent_horizon = 0;

    loop {
        clock::sleep(POLL_INTERVAL).await;
        let is_stable_member = |ring: &Arc<RingEpoch>| ring.is_stable() && ring.node(gc.id).is_some();
        let Some(ring) = gc.replica.ring().filter(is_stable_member) else { continue };

        let gc_horizon = ring.floor();
        // A very recent horizon means that the run is urgent, and erases all expired values. That is remembered,
        // because the horizon ages during the run.
        if gc_horizon.is_pending() && policy::erases_all_expired(gc_horizon, clocks::now_micros(&gc.members)) {
            urgent_horizon = gc_horizon.announced;
        }

        let needs_sweep = swept_up_to.is_none_or(|swept| swept < gc_horizon.in_force);
        if needs_sweep && drop_garbage(&gc, &ring).await.is_some() {
            swept_up_to = Some(gc_horizon.in_force);
        }

        if gc_horizon.is_pending() && gc.repair.gc_progress.awaits_preparation(ring.number()) {
            let is_urgent = urgent_horizon == gc_horizon.announced;
            let values_to_erase = if is_urgent { Erase::All } else { Erase::Old };
            // After a failure the preparation is still awaited, so the next iteration repeats it.
            prepare(&gc, &ring, values_to_erase).await;
        }

        if let Some(next) = next_gc_epoch(&gc, &ring).await
            && let Err(reason) = change::propose(&gc.ring_state, &ring, next).await
        {
            tracing::debug!(%reason, "the nodes did not agree on a tombstone GC horizon; retrying");
        }
    }
}

/// Readies this node for the enforcement of the horizon: settles its unfinished writes and erases its expired values.
/// Returns `None` if a step was aborted.
async fn prepare(gc: &Gc, ring: &RingEpoch, values_to_erase: Erase) -> Option<()> {
    // An unfinished conditional write could otherwise win after the other replicas have dropped their votes.
    if Safeguard::SettledBeforeGc.is_on() {
        votes::settle_all(gc, ring).await?;
    }
    // All replicas erase the same values, or one that dropped a tombstone would copy the expired value back.
    expiry::erase(gc, values_to_erase, AWAITED_PAUSE_FACTOR).await?;
    gc.repair.gc_progress.set_prepared(ring.number());
    Some(())
}

/// Returns the epoch that enforces the pending horizon, or announces a new one if none is pending. Returns `None` if no
/// step is due from this node, or if some node is not ready for it.
async fn next_gc_epoch(gc: &Arc<Gc>, ring: &RingEpoch) -> Option<RingEpoch> {
    let requested_up_to = gc.requested.load(Ordering::Relaxed);
    let gc_horizon = ring.floor();
    let is_operator_waiting = requested_up_to > gc_horizon.in_force;
    if gc_horizon.is_pending() {
        let is_enforcer = is_operator_waiting || is_first_alive(gc, ring);
        if !is_enforcer {
            return None;
        }
        let next = tombstone_gc::enforce(ring)?;
        // Every node must have repaired under this epoch, or a replica that missed a delete would bring the key back.
        let test_skips_repair = || !Safeguard::TwoPhaseCollection.is_on();
        let has_repaired = |repaired_epoch| repaired_epoch == ring.number() || test_skips_repair();
        return all_pass_barrier(gc, ring, has_repaired).await.then_some(next);
    }

    let now = clocks::expiry_micros(&gc.members)?;
    let requested_horizon = if is_operator_waiting { policy::requested_horizon(requested_up_to, now) } else { None };
    let up_to = requested_horizon.or_else(|| automatic_horizon(gc, ring, now))?;
    let next = tombstone_gc::announce(ring, up_to)?;
    // An announcement drops nothing, so it needs no earlier repair.
    all_pass_barrier(gc, ring, |_repaired_epoch| true).await.then_some(next)
}

fn is_first_alive(gc: &Gc, ring: &RingEpoch) -> bool {
    let members = gc.members.gossip.members();
    let is_alive =
        |id: NodeId| members.iter().any(|record| record.member.id == id && record.member_state() == MemberState::Alive);
    ring.nodes().iter().find(|node| is_alive(node.id)).is_some_and(|node| node.id == gc.id)
}

/// Returns the horizon for this node's own garbage, if a run is due and could finish.
fn automatic_horizon(gc: &Gc, ring: &RingEpoch, wall_micros: u64) -> Option<u64> {
    // A run is usually due on all nodes at once, so they stagger their proposals by their position in the ring.
    let position = u32::try_from(ring.nodes().iter().position(|node| node.id == gc.id)?).ok()?;
    let times = RunTimes {
        now: clock::monotonic_now(),
        uptime: gc.started_at.elapsed(),
        last_horizon_age: Duration::from_micros(wall_micros.saturating_sub(ring.floor().announced)),
    };
    let age = gc.schedule.lock().due_horizon_age(times, DELAY_PER_NODE * position)?;
    let can_finish = ring.nodes().iter().all(|node| gc.members.is_usable(node.id));
    can_finish.then(|| wall_micros.saturating_sub(micros(age)))
}

/// Whether every node has adopted `ring`, has synced its earlier writes, and passes `is_ready`. That predicate gets the
/// last epoch under which the node finished its full repair and its other preparations for GC.
async fn all_pass_barrier(gc: &Arc<Gc>, ring: &RingEpoch, is_ready: impl Fn(EpochNumber) -> bool) -> bool {
    let nodes = ring.nodes().iter().map(|node| node.id);
    let mut replies: FuturesUnordered<_> = nodes.map(|node| barrier::run_on_node(&gc.repair, node)).collect();
    while let Some(reply) = replies.next().await {
        let has_passed = reply.is_some_and(|reply| reply.adopted == ring.number() && is_ready(reply.ready_for_gc));
        if !has_passed {
            return false;
        }
    }
    true
}

/// Drops the tombstones and votes below the horizon that is in force. Returns `None` if aborted.
async fn drop_garbage(gc: &Gc, ring: &RingEpoch) -> Option<()> {
    let gc_horizon = ring.floor();
    let sweep = |sweep| Sweeper::new(gc, ring, sweep, AWAITED_PAUSE_FACTOR).run(|_| {});
    // The horizon of the first epoch is older than all records.
    let has_horizon = gc_horizon.in_force > 0 && ring.number() > EpochNumber(1);
    let mut dropped_tombstones = 0;
    if has_horizon {
        dropped_tombstones = sweep(Sweep::Tombstones(gc_horizon)).await?.selected;
    }

    // Orphaned votes are the Paxos votes of keys without a record. Their sweep also runs without a horizon, because it
    // counts those that stay (`postponed`), which helps to decide when the next run is due.
    let mut dropped_votes = 0;
    if Safeguard::OrphanedVotesDropped.is_on() {
        let totals = sweep(Sweep::OrphanedVotes(gc_horizon)).await?;
        gc.storage.set_orphaned_votes(totals.postponed);
        dropped_votes = totals.selected;
    }

    if has_horizon {
        tracing::info!(deletes = dropped_tombstones, orphaned_votes = dropped_votes, "tombstone GC finished");
    }
    gc.schedule.lock().finish_run(dropped_tombstones + dropped_votes);
    gc.storage.end_gc_run(gc_horizon.in_force);
    gc.repair.gc_progress.set_dropped(gc_horizon.in_force);
    Some(())
}
