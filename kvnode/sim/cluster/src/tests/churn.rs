//! Expiry follows a majority of the zones, and nothing stays of dead keys.

use kvsim_daemon::Safeguard;

use super::safeguards::{READERS, SECOND, check_refuted};
use super::*;

fn set_clocks(nodes: [usize; 2], ahead_seconds: i64) -> [ScenarioStep; 2] {
    nodes.map(|node| SetClock { node, ahead_seconds })
}

#[test]
fn refuted_a_wrong_zone_that_wins_when_another_fails() {
    let steps = [[PutCold(A1), SECOND], set_clocks([C1, C2], 7200), [Kill(A1), WaitMillis(6000)]].concat();
    let plan = Plan { members: 4, hosts: 4, ..scripted_plan(READERS, &steps) };
    check_refuted(Safeguard::ZoneClockVotes, Rule::Linearizable, &plan);
}

/// After its restart, a1 has no reading of zone c.
#[test]
fn expiry_continues_without_the_largest_zone() {
    let steps =
        [Kill(C1), Kill(C2), Restart(A1), WaitMillis(12_000), Churn(A1), Disk(A1, Fault::Low), WaitMillis(25_000)];
    let outcome = run::execute(Plan { members: 4, hosts: 4, ..scripted_plan(IDLE, &steps) }, TraceDetail::Events);
    assert_eq!(outcome.violations, []);
    let mut during_outage = outcome.trace.iter().take_while(|line| !line.contains("all faults end"));
    assert!(during_outage.any(|line| line.contains("a1 syncs churn/session") && line.contains("tombstone")));
}

/// a1 starts while most clocks are wrong, and erases live values for lack of space. Reads through it must find them.
#[test]
fn refuted_a_repair_that_overlooks_erased_values() {
    let erases = [Disk(A1, Fault::Low), Restart(A1), WaitMillis(6000), Disk(A1, Fault::None), WaitMillis(3000)];
    let steps = [&[PutCold(A1), SECOND][..], &set_clocks([A1, B1], 7200), &erases].concat();
    check_refuted(Safeguard::ErasedValuesRestored, Rule::Liveness, &scripted_plan(IDLE, &steps));
}

#[test]
fn step_of_all_clocks_erases_nothing_even_on_a_full_disk() {
    let before = [PutCold(A1), WaitMillis(3000), Disk(A1, Fault::Low)];
    let steps = [&before[..], &[SetClock { node: A1, ahead_seconds: 7200 }, WaitMillis(6000)]].concat();
    let counts = assert_passes(Plan { members: 1, hosts: 1, replicas: 1, ..scripted_plan(IDLE, &steps) });
    assert_eq!(counts.get("expired values reclaimed"), None);
}

/// The watchers wait for the dead c1 while values expire and are erased, and then resume on the other nodes.
#[test]
fn refuted_an_early_erasure_that_a_resuming_watcher_misses() {
    let before = [PutCold(A1), SECOND, SuspendSeconds(1720), WaitMillis(70_000)];
    let away = [Disk(A1, Fault::Low), Disk(B1, Fault::Low), WatchAt(C1), Kill(C1), WaitMillis(20_000)];
    let steps = [&before[..], &away, &[Heal, WaitMillis(5000)]].concat();
    check_refuted(Safeguard::ErasuresInFeed, Rule::Watchers, &scripted_plan(Workload { watchers: 2, ..IDLE }, &steps));
}

#[test]
fn refuted_gc_that_keeps_the_votes_of_refused_writes() {
    check_refuted(Safeguard::OrphanedVotesDropped, Rule::Garbage, &scripted_plan(IDLE, &[SECOND, Churn(A1)]));
}

#[test]
fn refuted_gc_that_leaves_half_finished_writes() {
    let steps = [SECOND, ambush(AmbushTrigger::Accept, 0, AmbushFault::KillAll, 10), Churn(A1), SECOND];
    check_refuted(Safeguard::SettledBeforeGc, Rule::Garbage, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_reads_that_undo_gc() {
    let steps = [PutCold(A1), SECOND, Churn(A1)];
    check_refuted(Safeguard::ReadsSpareGc, Rule::Garbage, &scripted_plan(IDLE, &steps));
}

#[test]
fn one_gc_run_empties_a_healthy_cluster_and_a_single_node() {
    for members in [1, 3] {
        let plan = Plan { members, hosts: members, replicas: members, ..scripted_plan(IDLE, &[SECOND, Churn(A1)]) };
        let counts = assert_passes(plan);
        assert_eq!(counts.get("short-lived writes"), Some(&6));
        assert_eq!(counts.get("stores emptied of garbage"), Some(&1));
        assert_eq!(counts.get("further GC runs for that"), None);
    }
}

/// Any node starts a run, and not only the first of the ring.
#[test]
fn disk_that_is_short_of_space_starts_gc() {
    for node in [A1, C1] {
        let steps = [DeleteMany(A1), SECOND, Disk(node, Fault::Low), WaitMillis(75_000)];
        assert_eq!(assert_passes(scripted_plan(IDLE, &steps)).get("tombstones dropped"), Some(&(3 * 1200)));
    }
}
