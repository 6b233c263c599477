//! Checks that watchers get the latest value of every key, under thousands of random schedules of writes and failures.
//!
//! [`world`] drives the real state machines against model replicas. For each rule, a test disables it and expects a
//! violation.

mod confirmations;
mod expiry;
mod late_feeds;
mod single_keys;
mod world;

use world::{WatchWeakness, WatchWorld, WorldLayout};

/// Number of random schedules: enough to detect every injected defect.
const SEEDS: u64 = 2_000;
const LARGE_CLUSTER_SEEDS: u64 = 400;

/// Describes the first schedule in which a watcher ends with a wrong value, or gets values out of order.
fn first_violation(layout: WorldLayout, weakness: WatchWeakness) -> Option<String> {
    let seeds = if layout == WorldLayout::Large { LARGE_CLUSTER_SEEDS } else { SEEDS };
    (0..seeds).find_map(|seed| {
        WatchWorld::new(seed, layout, weakness).run().err().map(|wrong| format!("seed {seed}: {wrong}"))
    })
}

fn check_refuted(weakness: WatchWeakness) {
    assert!(
        first_violation(WorldLayout::Small, weakness).is_some(),
        "{weakness:?} was not refuted: the model is too weak"
    );
}

#[test]
fn watchers_receive_every_latest_value() {
    if let Some(violation) = first_violation(WorldLayout::Small, WatchWeakness::None) {
        panic!("{violation}");
    }
}

#[test]
fn watchers_of_single_keys_receive_every_latest_value_once() {
    assert_eq!(first_violation(WorldLayout::Large, WatchWeakness::None), None);
}

#[test]
fn refuted_no_read_after_a_gap_in_the_feeds_of_a_key() {
    assert!(first_violation(WorldLayout::Large, WatchWeakness::NoReadAfterGap).is_some());
}

#[test]
fn refuted_pages_with_an_outdated_filter() {
    assert!(first_violation(WorldLayout::Large, WatchWeakness::OutdatedFilter).is_some());
}

#[test]
fn most_watchers_resume_without_reset() {
    let (mut resumed, mut anew) = (0, 0);
    for seed in 0..500 {
        let mut world = WatchWorld::new(seed, WorldLayout::Small, WatchWeakness::None);
        world.run().expect("no violation");
        resumed += world.resumed;
        anew += world.resets;
    }
    assert!(resumed > anew, "{resumed} went on, {anew} were told everything anew");
}

#[test]
fn refuted_reads_of_less_than_was_reported() {
    check_refuted(WatchWeakness::AnyReadWillDo);
}

#[test]
fn refuted_cursors_ahead_of_reads() {
    check_refuted(WatchWeakness::CursorAheadOfReads);
}

#[test]
fn refuted_an_overrun_without_a_reset() {
    check_refuted(WatchWeakness::NoReset);
}

#[test]
fn refuted_older_values_after_newer_ones() {
    check_refuted(WatchWeakness::OlderAfterNewer);
}

#[test]
fn refuted_reads_from_before_a_watcher_joined() {
    check_refuted(WatchWeakness::JoinsAtOnce);
}

#[test]
fn refuted_confirmation_without_a_quorum() {
    check_refuted(WatchWeakness::ConfirmedByOne);
}

#[test]
fn refuted_confirmations_from_before_a_watcher_caught_up() {
    check_refuted(WatchWeakness::StaleConfirmations);
}
