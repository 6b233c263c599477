//! The safeguards that let a put take one round trip, and keep a failed one from returning.
//!
//! As in `safeguards`, each has a plan that breaks a rule without it and passes with it.

use kvsim_daemon::Safeguard;

use super::safeguards::{SECOND, check_refuted};
use super::*;

const PUTTERS: Workload =
    Workload { clients: 6, read_percent: 10, conditional_percent: 0, most_pause_millis: 40, ..IDLE };
/// Longer than a put may take to have its effect.
const LONG_ABSENCE: ScenarioStep = WaitMillis(14_000);
/// The stamps of c1 are then higher than those of the later puts through other nodes.
const FAST_CLOCK: ScenarioStep = SetClock { node: C1, ahead_seconds: 7200 };

/// a1 coordinates writes of the cold keys, and the steps of `failure` follow.
fn failing_coordinator(failure: &[ScenarioStep]) -> Plan {
    let steps = [&[PutCold(A1), SECOND, ExpectTimelyPuts, BeginColdWrites(A1)], failure].concat();
    scripted_plan(IDLE, &steps)
}

#[test]
fn refuted_an_own_copy_before_the_peers() {
    let plan = failing_coordinator(&[WaitMillis(4), Isolate(A1), SECOND, Kill(A1), LONG_ABSENCE]);
    check_refuted(Safeguard::OwnCopyLast, Rule::TimelyPuts, &plan);
}

/// Only b1 gets the writes. Anti-entropy would bring them to c1, but pauses after a collection of tombstones.
#[test]
fn refuted_a_put_that_stays_on_one_peer() {
    let mut plan = failing_coordinator(&[Cut(A1, C1), Cut(B1, A1), WaitMillis(10), Pause(A1), LONG_ABSENCE]);
    plan.steps.splice(..0, [DeleteCold(A1), Compact, WaitMillis(16_000)]);
    check_refuted(Safeguard::UnsettledPutsCompleted, Rule::TimelyPuts, &plan);
}

#[test]
fn refuted_a_put_that_waits_in_a_socket() {
    let plan = failing_coordinator(&[Isolate(A1), LONG_ABSENCE, Heal, SECOND]);
    check_refuted(Safeguard::LatePutsRefused, Rule::TimelyPuts, &plan);
}

/// Only b1 gets the writes, and its disk hangs before it has begun to store them.
#[test]
fn refuted_a_put_that_waits_for_a_hung_disk() {
    let hang = [PutCold(A1), SECOND, ExpectTimelyPuts, Disk(B1, Fault::Hung), Cut(A1, C1), BeginColdWrites(A1)];
    let steps = [&hang[..], &[LONG_ABSENCE, Disk(B1, Fault::None), SECOND]].concat();
    check_refuted(Safeguard::LatePutsRefused, Rule::TimelyPuts, &scripted_plan(IDLE, &steps));
}

/// The put of a busy key waits for c1. Meanwhile a second put of the batch's quiet key reaches b1.
#[test]
fn refuted_an_offer_that_waits_for_the_rest_of_its_batch() {
    let busy = [ExpectPrompt, BeginColdBatch { node: B1, first: 2, count: 1 }, WaitMillis(100), Excuse(C1), Pause(C1)];
    let writes =
        [BeginColdBatch { node: A1, first: 1, count: 2 }, WaitMillis(3), BeginColdWrites(A1), WaitMillis(2500)];
    check_refuted(Safeguard::OffersSentAtOnce, Rule::Prompt, &scripted_plan(IDLE, &[&busy[..], &writes].concat()));
}

/// b1 misses the first puts, and would store the next ones below them.
#[test]
fn refuted_an_offer_below_the_own_version() {
    let steps = [FAST_CLOCK, WaitMillis(3000), Cut(C1, B1), BeginColdWrites(C1), WaitMillis(1200), PutCold(A1)];
    check_refuted(Safeguard::OffersAboveOwnVersion, Rule::Linearizable, &scripted_plan(IDLE, &steps));
}

/// a1 misses the first puts, and offers the next ones below them.
#[test]
fn refuted_an_offer_that_is_acknowledged_below_a_higher_stamp() {
    let steps = [FAST_CLOCK, WaitMillis(3000), Cut(C1, A1), BeginColdWrites(C1), WaitMillis(100), PutCold(A1)];
    check_refuted(Safeguard::OffersCompared, Rule::Linearizable, &scripted_plan(IDLE, &steps));
}

#[test]
fn refuted_a_second_stamp_after_one_refusal() {
    let race = [BeginColdWrites(A1), BeginColdWrites(B1), BeginColdWrites(C1), WaitMillis(1200)];
    check_refuted(Safeguard::BothRefusals, Rule::AtMostOnce, &scripted_plan(IDLE, &race.repeat(3)));
}

/// Half of the clients use nodes that hold no copy of the key.
#[test]
#[ignore = "deep: kvsim"]
fn refuted_offers_on_a_busy_key() {
    let pause = |node| [ExpectPrompt, WaitMillis(3500), Excuse(node), Pause(node), WaitMillis(1500), Resume(node)];
    let plan = Plan { members: 6, hosts: 6, ..scripted_plan(PUTTERS, &[A1, B1, C1].map(pause).concat()) };
    check_refuted(Safeguard::NoOffersOnBusyKeys, Rule::Prompt, &plan);
}

#[test]
fn puts_succeed_just_after_a_clock_is_set() {
    for ahead_seconds in [-7200, -4, 4, 7200] {
        let steps = [PutCold(A1), ExpectPrompt, SetClock { node: A1, ahead_seconds }, DeleteCold(A1), SECOND];
        let counts = assert_passes(scripted_plan(Workload { all_percent: 30, ..PUTTERS }, &steps));
        assert_eq!(counts.get("writes of unknown outcome"), None, "{ahead_seconds}");
    }
}

#[test]
#[ignore = "deep: kvsim"]
fn ring_changes_fail_no_put() {
    let workload = Workload { hot_keys: 200, most_pause_millis: 5, ..PUTTERS };
    let steps =
        [ExpectPrompt, Excuse(C2), Add(C2), AwaitStableRing, Compact, WaitMillis(13_000), Drain(C2), AwaitStableRing];
    for seed in 0..3 {
        let counts = assert_passes(Plan { seed, ..scripted_plan(workload.clone(), &steps) });
        assert_eq!(counts.get("writes of unknown outcome"), None, "seed {seed}");
        assert!(counts["epochs"] >= 7, "{counts:?}");
    }
}
