//! Schedules that once broke a guarantee, for bugs whose fix has no `Safeguard` switch.

use std::rc::Rc;

use kvsim_world::disk;
use kvsim_world::host::Host;

use super::*;
use crate::clients::COLD_KEYS;
use crate::recovery;

#[test]
fn rebuild_finishes_despite_unreadable_source_block() {
    for seed in 1..=3 {
        let steps = [PutCold(A1), WaitMillis(3000), BreakBlock(A1), Wipe(B1)];
        let counts = assert_passes(Plan { seed, ..scripted_plan(IDLE, &steps) });
        assert_eq!(counts.get("forced recoveries"), None);
    }
}

#[test]
fn correct_clock_stays_trusted_after_confirming_node_dies() {
    let wrong = [SetClock { node: C1, ahead_seconds: 7200 }, WaitMillis(5000), Kill(A1), WaitMillis(15_000)];
    for (node, refused) in [(B1, None), (C1, Some(&3))] {
        let counts = assert_passes(scripted_plan(IDLE, &[&wrong[..], &[PutCold(node)]].concat()));
        assert_eq!(counts.get("writes refused for a wrong clock"), refused);
    }
}

#[test]
fn repair_finishes_on_an_aborted_ring() {
    let steps = [PutCold(A1), Disk(C2, Fault::NearlyFull), WaitMillis(2000), Add(C2), Abort];
    assert_eq!(assert_passes(scripted_plan(IDLE, &steps)).get("aborted rings at the end"), Some(&1));
}

/// Every partition is on a1, c1 and c2. Some seeds end with a conditional write while a1 is dead.
#[test]
fn a_conditional_write_is_refused_at_once_if_only_one_zone_is_left() {
    for seed in 0..8 {
        assert_passes(Plan { seed, members: 4, hosts: 4, ..scripted_plan(IDLE, &[Remove(B1), AwaitStableRing]) });
    }
}

/// a1 refuses values, so conditional writes win their votes and are written in zone c, but cannot be acknowledged.
#[test]
fn a_conditional_write_is_not_acknowledged_from_one_zone() {
    let steps = [Remove(B1), AwaitStableRing, Disk(A1, Fault::NearlyFull), WaitMillis(2000), SwapCold(C1)];
    let counts = assert_passes(Plan { members: 4, hosts: 4, ..scripted_plan(IDLE, &steps) });
    assert_eq!(counts.get("writes of unknown outcome"), Some(&6));
}

#[test]
fn a_forced_recovery_ends_the_wait_after_two_lost_stores() {
    let counts = assert_passes(scripted_plan(IDLE, &[PutCold(A1), WaitMillis(1000), Wipe(A1), Wipe(B1)]));
    assert_eq!(counts.get("forced recoveries"), Some(&1));
}

/// The seed picks the block. Losing a block of records leaves orphaned votes, which must not block conditional writes.
#[test]
fn the_last_replica_is_copied_past_an_unreadable_block() {
    let mut lost_keys = 0;
    for seed in 1..=4 {
        // A clean stop empties the write-ahead log, which would otherwise restore some rows of the block.
        let flushed = [PutCold(A1), SwapCold(A1), WaitMillis(1000), Stop(A1), WaitMillis(3000), Start(A1)];
        let steps = [&flushed[..], &[WaitMillis(3000), BreakBlock(A1), Wipe(B1), Wipe(C1)]].concat();
        let outcome = run::execute(Plan { seed, ..scripted_plan(IDLE, &steps) }, TraceDetail::Logs);
        assert_eq!((&outcome.violations[..], outcome.counts.get("forced recoveries")), (&[][..], Some(&1)), "{seed}");
        let line = |text: &str| outcome.trace.iter().find(|line| line.contains(text)).expect(text);
        assert!(line("copied past an unreadable block").contains("PartitionId"));
        let block = line("unreadable: ");
        for key in COLD_KEYS {
            // The first read in the trace happens before the recovery checks overwrite the key.
            let is_lost = line(&format!("get {key} ")).ends_with("None");
            let is_in_block = block.split("b\"").any(|row| row.starts_with('r') && row.contains(key));
            assert_eq!(is_lost, is_in_block, "seed {seed}: {key} and {block}");
            lost_keys += usize::from(is_lost);
        }
    }
    assert!((1..4 * 3).contains(&lost_keys), "blocks of records and of votes were tried: {lost_keys}");
}

/// Only a1 and b1 have the last writes. A copy that did not wait for b1 would skip the one that is corrupt on a1.
#[test]
fn move_does_not_skip_corrupt_record_while_another_source_is_down() {
    let missed = [PutCold(A1), WaitMillis(1000), Kill(C1), PutCold(B1), Corrupt(A1), Kill(B1), Start(C1)];
    let steps = [&missed[..], &[WaitMillis(9000), Add(C2), WaitMillis(5000)]].concat();
    let outcome = run::execute(scripted_plan(IDLE, &steps), TraceDetail::Logs);
    assert_eq!((&outcome.violations[..], outcome.counts.get("accepted ring changes")), (&[][..], Some(&1)));
    assert_eq!(outcome.trace.iter().find(|line| line.contains("copied past")), None);
}

/// After the restart, gossip knows neither old id, so neither is ever declared dead.
#[test]
fn two_lost_stores_are_replaced_after_a_restart_of_all_nodes() {
    let steps = [PutCold(A1), Drain(C2), AwaitStableRing, Wipe(C2), Wipe(A1), KillAll];
    let counts = assert_passes(Plan { members: 4, hosts: 4, ..scripted_plan(IDLE, &steps) });
    assert_eq!(counts.get("forced recoveries"), None);
}

/// c1 runs only briefly between two samples of the ground truth, and responds to health requests during that time.
#[test]
fn a_node_that_responds_between_two_pauses_may_count_as_healthy() {
    let steps = [Pause(C1), WaitMillis(290), Resume(C1), WaitMillis(10)].repeat(60);
    assert_passes(scripted_plan(IDLE, &steps));
}

/// a1 misses deletes while it is down, and returns with a full disk, to which no hints are sent.
#[test]
fn full_node_catches_up_on_deletes() {
    let missed = [PutCold(A1), WaitMillis(1000), Kill(A1), DeleteCold(B1), Disk(A1, Fault::Filled)];
    let steps = [&missed[..], &[Start(A1), WaitMillis(25_000)]].concat();
    let outcome = run::execute(scripted_plan(IDLE, &steps), TraceDetail::Events);
    let while_full = outcome.trace.iter().take_while(|line| !line.contains("all faults end"));
    assert_eq!(while_full.filter(|line| line.contains("a1 syncs k/cold") && line.contains("tombstone")).count(), 6);
    assert_eq!(outcome.violations, []);
}

/// A needless hedge starts a second proposer. The two slow each other down, which must not cause further hedges.
#[test]
#[ignore = "deep: kvsim"]
fn a_hot_key_over_slow_links_keeps_one_proposer() {
    for seed in 0..4 {
        assert_passes(Plan { seed, ..hot_key_over_slow_links(10, 1000) });
        // These links are slower than guarantee 9 assumes. The next ping, within 2 s, corrects the hedge delay.
        assert_passes(Plan { seed, ..hot_key_over_slow_links(25, 3000) });
    }
}

#[test]
fn one_wrong_clock_does_not_choose_the_first_horizon() {
    for (wrong_node, ahead_days) in [A1, B1, C1].into_iter().flat_map(|node| [(node, 365), (node, -365)]) {
        let sim = Sim::new(scripted_plan(IDLE, &[]), TraceDetail::Nothing);
        let scenario = async move {
            sim.nodes.create(&sim.plan);
            sim.nodes.get(wrong_node).host.set_clock_offset(ahead_days * 86_400_000_000);
            let observer = Rc::clone(&sim);
            disk::observe(move |store, changes| observer.stores.borrow_mut().on_durable(&observer, store, changes));
            assert!(recovery::form_cluster(&sim).await);
            disk::observe(|_, _| {});
            sim.nodes.remove_files();
            Host::OUTSIDE.wall_micros().abs_diff(sim.stores.borrow().first_horizon())
        };
        let error_micros = kvsim_world::run(1, scenario).expect("no panic");
        assert!(error_micros < 10_000_000, "{error_micros} µs with node {wrong_node} {ahead_days} days ahead");
    }
}
