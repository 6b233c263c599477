//! Background jobs that meet a corrupt row or an unreadable block on their own node.
//!
//! No client reads the keys, so only the job can notice. The seed picks the row, which may have a newer version in the
//! write-ahead log, so each test checks that its situation was reached.

use super::*;

const INITIAL_WRITES: [ScenarioStep; 3] = [PutCold(A1), SwapCold(A1), WaitMillis(3000)];
const FAULTS_END: &str = "all faults end";

/// Runs the steps on four nodes, asserts that the run passes, and returns its trace.
#[track_caller]
fn run_and_trace(seed: u64, steps: &[ScenarioStep]) -> Vec<String> {
    let plan = Plan { seed, members: 4, hosts: 4, ..scripted_plan(IDLE, &[&INITIAL_WRITES, steps].concat()) };
    let outcome = run::execute(plan, TraceDetail::Logs);
    assert_eq!((&outcome.violations[..], outcome.counts.get("forced recoveries")), (&[][..], None), "seed {seed}");
    outcome.trace
}

/// Whether the trace has lines with these texts, in this order.
fn has_in_order(trace: &[String], texts: &[&str]) -> bool {
    let mut lines = trace.iter();
    texts.iter().all(|text| lines.any(|line| line.contains(text)))
}

#[test]
fn a_move_finishes_when_the_stale_partition_of_its_receiver_is_corrupt() {
    for fault in [Corrupt(C2), BreakBlock(C2)] {
        let trace = run_and_trace(1, &[Remove(C2), AwaitStableRing, fault, Add(C2), AwaitStableRing, Compact]);
        assert!(has_in_order(&trace, &["Add(3)", "[c2] ERROR the store can no longer be trusted"]), "{fault:?}");
    }
}

/// The rows of the block are removed when the log is replayed, so a scan passes it and only lookups fail.
#[test]
fn a_move_finishes_when_its_receiver_cannot_look_up_keys_that_it_does_not_hold() {
    let leaves = [Drain(C2), AwaitStableRing, WaitMillis(3000), BreakBlock(C2), Kill(C2), Start(C2)];
    let steps = [&leaves[..], &[WaitMillis(2000), Add(C2), AwaitStableRing]].concat();
    let expected = ["unreadable", "[c2] INFO scrubbed: all", "Add(3)", "[c2] ERROR the store can no longer be trusted"];
    assert!((1..20).any(|seed| has_in_order(&run_and_trace(seed, &steps), &expected)));
}

/// GC waits until every node has deleted the partitions that moved away.
#[test]
fn tombstone_gc_finishes_when_a_partition_that_moved_away_is_corrupt() {
    for fault in [Corrupt(C2), BreakBlock(C2)] {
        // A clean stop empties the log. Otherwise it usually holds a newer version of the row that is corrupted.
        let flushes = [Restart(C2), WaitMillis(3000)];
        let drains = [Pause(C2), WaitMillis(15_000), Drain(C2), AwaitStableRing, fault, Resume(C2), Compact];
        let steps = [&flushes[..], &drains].concat();
        let expected = ["Resume(3)", "[c2] ERROR the store can no longer be trusted"];
        assert!((1..20).any(|seed| has_in_order(&run_and_trace(seed, &steps), &expected)), "{fault:?}");
    }
}

/// a1 has no room for a second store. The full repair before GC does not read votes.
#[test]
fn tombstone_gc_finishes_on_a_store_that_is_kept_with_a_corrupt_vote() {
    let steps =
        [DeleteCold(A1), Disk(A1, Fault::NearlyFull), WaitMillis(2000), Corrupt(A1), Compact, WaitMillis(25_000)];
    let expected = ["corrupted row p", "[a1] WARN tombstone GC skips", "[a1] INFO tombstone GC finished", FAULTS_END];
    let traces = (1..20).map(|seed| run_and_trace(seed, &steps)).filter(|trace| has_in_order(trace, &expected[..1]));
    let mut finished = traces.inspect(|trace| assert!(has_in_order(trace, &expected[2..]), "{}", trace.join("\n")));
    assert!(finished.any(|trace| has_in_order(&trace, &expected)), "no seed corrupts a vote that GC reads");
}

#[test]
fn expiry_continues_behind_an_unreadable_block() {
    let hours = [SuspendSeconds(3700), WaitMillis(3000)].repeat(3);
    let steps = [&[PutCold(A1), Disk(A1, Fault::NearlyFull), WaitMillis(2000), BreakBlock(A1)], &hours[..]].concat();
    let expected = ["[a1] WARN expiry skips", "a1 syncs k/cold", FAULTS_END];
    assert!((1..20).any(|seed| has_in_order(&run_and_trace(seed, &steps), &expected)));
}

/// After the restart gossip does not know c2, so it never declares it dead.
#[test]
fn a_move_past_a_corrupt_record_does_not_wait_for_a_removed_node_that_gossip_never_saw() {
    let restart = [Corrupt(A1), KillAll, Start(A1), Start(B1), Start(C1), WaitMillis(5000)];
    let steps = [&restart[..], &[Remove(C2), WaitMillis(20_000)]].concat();
    let trace = (1..20).map(|seed| run_and_trace(seed, &steps)).find(|trace| has_in_order(trace, &["copied past"]));
    let expected = ["copied past", "this node has copied all its partitions", FAULTS_END];
    assert!(has_in_order(&trace.expect("a seed corrupts a partition that moves"), &expected));
}
