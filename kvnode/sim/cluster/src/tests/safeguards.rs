//! Each safeguard is needed: a schedule breaks a rule without it, and passes with it.

use kvsim_daemon::Safeguard;

use super::*;
use crate::safeguards::refute;

/// The number of seeds to try. No test pins a seed, because any change to the daemon changes the timing that it gives.
const MAX_SEEDS: u64 = 200;

pub(super) const READERS: Workload = Workload { clients: 4, read_percent: 100, most_pause_millis: 100, ..IDLE };
pub(super) const SECOND: ScenarioStep = WaitMillis(1000);

/// Returns the seeds to try. `KVSIM_FIRST_SEED` shifts them, which shows whether a plan finds its fault only by luck.
fn seeds() -> std::ops::Range<u64> {
    let first = std::env::var("KVSIM_FIRST_SEED").map_or(0, |text| text.parse().expect("KVSIM_FIRST_SEED is a number"));
    first..first + MAX_SEEDS
}

#[track_caller]
pub(super) fn check_refuted(safeguard: Safeguard, rule: Rule, plan: &Plan) {
    // A seed may break another rule first.
    let mut plans = seeds().map(|seed| Plan { seed, ..plan.clone() });
    let mut found = std::iter::from_fn(|| refute(safeguard, &mut plans)).inspect(|found| println!("{found:?}"));
    let breaks_rule = found.any(|(_, violations)| violations.iter().any(|violation| violation.rule == rule));
    assert!(breaks_rule, "no seed breaks {rule:?} only without {safeguard:?}");
}

/// c2 holds hints for b1 when it is removed. Their keys are deleted, and the tombstones dropped.
fn removed_with_hints(afterwards: &[ScenarioStep]) -> Plan {
    let leaves = [Cut(C2, B1), PutCold(C2), SECOND, Remove(C2), AwaitStableRing, DeleteCold(A1), Compact];
    let steps = [&leaves[..], &[WaitMillis(16_000)], afterwards].concat();
    Plan { members: 4, hosts: 4, ..scripted_plan(IDLE, &steps) }
}

/// a1 accepts its own conditional writes, and all nodes die before any is written.
fn crash_after_accept(afterwards: &[ScenarioStep]) -> Plan {
    let outage = ambush(AmbushTrigger::Accept, 3, AmbushFault::KillAll, 10);
    let steps = [PutCold(A1), SECOND, Kill(C1), outage, SwapCold(A1), WaitMillis(3000)];
    scripted_plan(IDLE, &[&steps, afterwards].concat())
}

/// c1 misses writes, and the hints for it are lost with the disk of a1.
const HINTS_LOST: [ScenarioStep; 6] = [PutCold(A1), SECOND, Kill(C1), PutCold(A1), Wipe(A1), Start(C1)];

#[test]
fn refuted_hints_of_a_stale_partition() {
    let plan = removed_with_hints(&[Add(C2), Kill(C2), Start(C2), SECOND]);
    check_refuted(Safeguard::FencedHints, Rule::Deleted, &plan);
}

/// The slow c2 finishes its writes only after it was removed and the tombstones of their keys were dropped.
#[test]
#[ignore = "deep: kvsim"]
fn refuted_a_returning_node_that_serves_its_late_writes() {
    let stalls = [SECOND, Disk(C2, Fault::Slow), PutCold(A1), Pause(C2), WaitMillis(9000)];
    let leaves = [Remove(C2), AwaitStableRing, DeleteCold(A1), Compact, WaitMillis(16_000)];
    let returns = [Resume(C2), Disk(C2, Fault::None), WaitMillis(20_000), Add(C2), AwaitStableRing];
    let plan = Plan { members: 4, hosts: 4, ..scripted_plan(IDLE, &[stalls, leaves, returns].concat()) };
    let is_late = |plan: &Plan| assert_passes(plan.clone()).contains_key("deleted values stored by a removed node");
    let plans = seeds().map(|seed| Plan { seed, ..plan.clone() }).filter(is_late);
    let (_, violations) = refute(Safeguard::EmptiedOnReturn, plans).expect("a late write that is served");
    assert!(violations[0].rule == Rule::Deleted && violations[0].text.contains("c2 serves"), "{violations:?}");
}

#[test]
fn refuted_old_hints_of_a_removed_node() {
    check_refuted(Safeguard::HintsOfReplicasOnly, Rule::Deleted, &removed_with_hints(&[]));
}

#[test]
fn refuted_merge_that_ignores_the_gc_horizon() {
    check_refuted(Safeguard::FloorAtMerge, Rule::Deleted, &removed_with_hints(&[]));
}

/// The restart empties the write-ahead log, which would hide the corrupt row.
#[test]
fn refuted_a_rebuild_that_waits_for_a_corrupt_record() {
    let plan = scripted_plan(IDLE, &[PutCold(A1), SECOND, Restart(A1), WaitMillis(3000), Corrupt(A1), Wipe(B1)]);
    check_refuted(Safeguard::CopyPastCorrupt, Rule::Liveness, &plan);
}

#[test]
fn refuted_a_wrong_clock_that_is_trusted_when_a_node_dies() {
    let steps = [PutCold(A1), SetClock { node: C1, ahead_seconds: 7200 }, WaitMillis(5000), Kill(A1), WaitMillis(3000)];
    check_refuted(Safeguard::ConfirmedClocks, Rule::Linearizable, &scripted_plan(READERS, &steps));
}

#[test]
fn refuted_expiry_beside_a_half_finished_write() {
    check_refuted(Safeguard::SettledExpiry, Rule::Linearizable, &crash_after_accept(&[SuspendSeconds(2000), SECOND]));
}

#[test]
fn refuted_background_expiry_beside_a_half_finished_write() {
    let plan = crash_after_accept(&[SuspendSeconds(3700), WaitMillis(3000)].repeat(3));
    check_refuted(Safeguard::UnsettledValuesStay, Rule::Linearizable, &plan);
}

#[test]
fn refuted_versions_that_start_again_in_a_new_cluster() {
    let plan = Plan { has_successor: true, ..scripted_plan(IDLE, &[PutCold(A1), SwapCold(A1)]) };
    check_refuted(Safeguard::FirstHorizon, Rule::RisingVersions, &plan);
}

/// The slow network delivers the pings of c1 after it has died and started again.
#[test]
fn refuted_a_late_ping_as_a_sign_of_life() {
    let slow = Degrade { delay_millis: 3000, loss_percent: 0 };
    let steps = [slow, WaitMillis(2000), PowerCut(C1), Heal, Start(C1), WaitMillis(6000)];
    check_refuted(Safeguard::LivenessChallenges, Rule::NoCrash, &scripted_plan(IDLE, &steps));
}

/// Only a1 and b1 have the conditional writes, and both are lost.
#[test]
fn refuted_etags_that_repeat_after_a_forced_recovery() {
    let steps = [PutCold(A1), SECOND, Kill(C1), SwapCold(A1), Wipe(A1), Wipe(B1), Start(C1)];
    check_refuted(Safeguard::EpochInEtags, Rule::UniqueEtags, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_a_retry_that_is_called_not_applied() {
    let workload = Workload { clients: 4, hot_keys: 4, all_percent: 60, named_percent: 100, ..IDLE };
    let plan = scripted_plan(workload, &[Pause(C1), WaitMillis(6000), Resume(C1), WaitMillis(2000)].repeat(2));
    check_refuted(Safeguard::UnknownRetries, Rule::HonestErrors, &plan);
}

#[test]
fn refuted_an_old_cursor_without_a_reset() {
    let hour = [SuspendSeconds(3700), WaitMillis(3000)];
    let steps = [&[PutCold(A1), WaitMillis(20_000)][..], &hour.repeat(3)].concat();
    check_refuted(Safeguard::OldCursorsReset, Rule::Watchers, &scripted_plan(Workload { watchers: 5, ..IDLE }, &steps));
}

#[test]
fn refuted_queueing_a_write_that_cannot_succeed() {
    check_refuted(Safeguard::RefusalBeforeQueue, Rule::Availability, &scripted_plan(IDLE, &[PutCold(A1)]));
}

/// c1 cannot store the new epochs, so it reads from itself and b1 and misses writes that only a1 and c2 hold.
#[test]
fn refuted_no_fence() {
    let moves = [PutCold(A1), SECOND, Disk(C1, Fault::Full), Add(C2), AwaitStableRing, Cut(A1, B1), Cut(A1, C1)];
    let steps = [&moves[..], &[PutCold(A1), WaitMillis(4000)]].concat();
    check_refuted(Safeguard::Fence, Rule::Linearizable, &scripted_plan(READERS, &steps));
}

#[test]
fn refuted_rebuild_from_one_source() {
    check_refuted(Safeguard::TwoSources, Rule::Durable, &scripted_plan(IDLE, &HINTS_LOST));
}

#[test]
fn refuted_voting_before_the_rebuild_finishes() {
    let steps = [&HINTS_LOST[..], &[Disk(A1, Fault::NearlyFull), WaitMillis(6000)]].concat();
    check_refuted(Safeguard::MergeBeforeVote, Rule::Linearizable, &scripted_plan(READERS, &steps));
}

#[test]
fn refuted_no_anti_entropy() {
    check_refuted(Safeguard::AntiEntropy, Rule::Liveness, &scripted_plan(IDLE, &HINTS_LOST));
}

#[test]
fn refuted_a_quorum_of_the_new_replicas_only() {
    let steps = [Kill(B1), WaitMillis(9000), Add(C2), Cut(C2, C1), PutCold(A1), Abort];
    check_refuted(Safeguard::OldSet, Rule::Durable, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_a_quorum_of_the_old_replicas_only() {
    let copied = ambush(AmbushTrigger::Progress, 0, AmbushFault::Pause, 2000);
    let steps = [Kill(B1), WaitMillis(9000), copied, Add(C2), SECOND, PutCold(A1), AwaitStableRing];
    check_refuted(Safeguard::NewSet, Rule::Durable, &scripted_plan(IDLE, &steps));
}

/// b1 decides a write and is lost. Only the vote of a1 remains of it.
#[test]
fn refuted_rebuild_that_does_not_copy_votes() {
    let outage = ambush(AmbushTrigger::Record, 0, AmbushFault::KillAll, 10);
    let steps = [PutCold(A1), SECOND, Kill(C1), outage, SwapCold(A1), Wipe(B1)];
    check_refuted(Safeguard::VotesMove, Rule::Durable, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_votes_copied_without_their_tombstone() {
    let plan = crash_after_accept(&[DeleteCold(A1), Compact, WaitMillis(16_000), Wipe(C1)]);
    check_refuted(Safeguard::TombstonesMove, Rule::Deleted, &plan);
}

/// A chosen record is only on c1. It reaches a1 by anti-entropy after c2 has read the records of a1, but not its votes.
#[test]
fn refuted_votes_copied_without_their_record() {
    let (outage, pause) = (
        ambush(AmbushTrigger::Record, 0, AmbushFault::KillAll, 10),
        ambush(AmbushTrigger::Record, 0, AmbushFault::Pause, 12_000),
    );
    let chosen = [PutCold(A1), SECOND, Kill(B1), outage, SwapCold(A1), WaitMillis(2000)];
    let moves = [pause, Add(C2), Cut(B1, A1), Cut(B1, C1), Cut(C2, C1), WaitMillis(20_000)];
    let plan = Plan { partitions: 2, ..scripted_plan(IDLE, &[chosen, moves].concat()) };
    check_refuted(Safeguard::RecordBeforeVotes, Rule::Durable, &plan);
}

#[test]
fn refuted_no_promise_check() {
    let slow = Degrade { delay_millis: 100, loss_percent: 0 };
    let steps = [Cut(A1, B1), Cut(B1, A1), slow, WaitMillis(15_000)];
    let workload = Workload { clients: 4, hot_keys: 2, read_percent: 10, most_pause_millis: 50, ..IDLE };
    check_refuted(Safeguard::PromiseCheck, Rule::UniqueEtags, &scripted_plan(workload, &steps));
}

#[test]
fn refuted_no_reproposal() {
    let outage = ambush(AmbushTrigger::Record, 0, AmbushFault::KillAll, 10);
    let steps = [PutCold(A1), SECOND, outage, SwapCold(A1), Kill(C1), WaitMillis(3000), SwapCold(A1)];
    check_refuted(Safeguard::Reproposal, Rule::UniqueEtags, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_no_operation_ids() {
    let steps = [ambush(AmbushTrigger::Record, 0, AmbushFault::KillAll, 10), WaitMillis(3000)].repeat(3);
    let workload = Workload { clients: 3, hot_keys: 8, named_percent: 100, ..IDLE };
    check_refuted(Safeguard::OperationIds, Rule::HonestErrors, &scripted_plan(workload, &steps));
}

/// b1 misses the deletes, cannot receive their hints, and has not run anti-entropy since it restarted.
#[test]
fn refuted_tombstone_gc_in_one_phase() {
    let missed = [PutCold(A1), SECOND, Kill(B1), DeleteCold(A1), Compact, WaitMillis(10_000)];
    let steps = [&missed[..], &[Start(B1), Cut(A1, B1), WaitMillis(8000)]].concat();
    check_refuted(Safeguard::TwoPhaseCollection, Rule::Deleted, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_expiry_without_a_tombstone() {
    let steps = [&[PutCold(A1)][..], &[SuspendSeconds(3700), WaitMillis(3000)].repeat(3)].concat();
    check_refuted(Safeguard::ExpiryKeepsStamp, Rule::Durable, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_ring_voters_that_forget_their_votes() {
    check_refuted(Safeguard::RingVotes, Rule::OneRing, &scripted_plan(IDLE, &[SECOND, Race(C2)]));
}

#[test]
fn refuted_acknowledged_before_the_sync() {
    let steps = [Disk(A1, Fault::Slow), Disk(B1, Fault::Slow), Disk(C1, Fault::Slow), PutCold(A1)];
    check_refuted(Safeguard::SyncBeforeAck, Rule::Durable, &scripted_plan(IDLE, &steps));
}

/// Every store notices the gap and is quarantined, so the cluster is lost.
#[test]
fn refuted_a_log_that_is_reused_before_the_engine_has_synced() {
    let steps = [&[PutCold(A1), SECOND].repeat(4)[..], &[KillAll]].concat();
    check_refuted(Safeguard::SyncBeforeReuse, Rule::Liveness, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_counts_that_are_saved_later() {
    check_refuted(Safeguard::TotalsInEveryBatch, Rule::Counts, &scripted_plan(IDLE, &[PutCold(A1), Kill(A1)]));
}

#[test]
fn refuted_scrub_that_does_not_recount() {
    check_refuted(Safeguard::ScrubRecounts, Rule::Counts, &scripted_plan(IDLE, &[PutCold(A1), Miscount(A1)]));
}

#[test]
fn refuted_read_repair_below_the_hard_floor() {
    let steps = [Disk(A1, Fault::NearlyFull), WaitMillis(2000), PutCold(B1), WaitMillis(4000)];
    check_refuted(Safeguard::HardFloor, Rule::DiskSpace, &scripted_plan(READERS, &steps));
}

#[test]
fn refuted_filled_disks_without_each_of_their_safeguards() {
    for safeguard in [Safeguard::DiskReserve, Safeguard::RefusalForFullReplicas, Safeguard::ReadFromFullReplicas] {
        check_refuted(safeguard, Rule::DiskSpace, &scripted_plan(IDLE, &[PutCold(A1), Disk(A1, Fault::Filled)]));
    }
}
