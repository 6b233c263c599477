//! The safeguards that apply a request at most once, however late an attempt arrives.
//!
//! The proxy holds first attempts until a plan ends. By then their retries have succeeded, and the plan has made the
//! replicas evict or lose the results.

use kvsim_daemon::Safeguard;

use super::safeguards::{SECOND, check_refuted};
use super::*;
use crate::themes::rolling_restart;

const HELD: Workload =
    Workload { named_percent: 100, held_percent: 50, read_percent: 0, most_pause_millis: 100, ..IDLE };
const HELD_SWAPS: Workload = Workload { clients: 3, ..HELD };
const HELD_UPDATES: Workload = Workload { updaters: 1, ..HELD };
/// All nodes lose their cached results.
const OUTAGE: [ScenarioStep; 5] = [KillAll, Start(A1), Start(B1), Start(C1), WaitMillis(3000)];

fn lost_results_plan(workload: Workload) -> Plan {
    scripted_plan(workload, &[&[SECOND, RestSeconds(8), WaitMillis(200), Flood][..], &OUTAGE].concat())
}

/// Without its issue time, a new request cannot be distinguished from a retry whose result was lost.
#[test]
fn refuted_arrival_times_as_issue_times() {
    let steps = [&[Flood][..], &OUTAGE, &[ExpectPrompt, SECOND]].concat();
    check_refuted(Safeguard::IssueTimes, Rule::Prompt, &scripted_plan(HELD_UPDATES, &steps));
}

#[test]
fn refuted_evictions_without_a_mark() {
    check_refuted(Safeguard::EvictionMark, Rule::AtMostOnce, &lost_results_plan(HELD_UPDATES));
}

/// One wrong time would raise the mark above the times of all other clients.
#[test]
fn refuted_an_issue_time_in_the_future() {
    let workload = Workload { held_percent: 0, timings: &[Timing::Right, Timing::Wrong], ..HELD_UPDATES };
    let steps = [&[RestSeconds(6), Flood, Flood][..], &OUTAGE, &[ExpectPrompt, WaitMillis(3000)]].concat();
    check_refuted(Safeguard::IssueTimeRange, Rule::Prompt, &scripted_plan(workload, &steps));
}

#[test]
fn refuted_refusals_that_are_not_recorded() {
    check_refuted(Safeguard::RecordedRefusals, Rule::AtMostOnce, &scripted_plan(HELD_SWAPS, &[WaitMillis(2000)]));
}

/// The flood has early times, so only the session's own entry can raise the mark above its held attempts.
#[test]
fn refuted_a_session_whose_time_goes_back() {
    let timings = &[Timing::Wrong, Timing::Behind, Timing::Behind];
    check_refuted(
        Safeguard::SessionKeepsTime,
        Rule::AtMostOnce,
        &lost_results_plan(Workload { session_percent: 100, timings, ..HELD_UPDATES }),
    );
}

/// c1 saves the results of the first flood and misses the later ones, which the others lose.
#[test]
fn refuted_cached_results_with_a_gap() {
    let steps = [&[Flood, Stop(C1), WaitMillis(3000), Flood][..], &OUTAGE].concat();
    check_refuted(Safeguard::ContiguousResults, Rule::AtMostOnce, &scripted_plan(HELD_UPDATES, &steps));
}

/// The attempts are minutes old, so only nodes whose clocks were set back let them in.
#[test]
fn refuted_an_attempt_from_before_tombstone_gc() {
    let collected = [
        WaitMillis(2000),
        RestSeconds(340),
        SECOND,
        SuspendSeconds(300),
        WaitMillis(3000),
        Compact,
        WaitMillis(20_000),
    ];
    let clocks = [SetClock { node: A1, ahead_seconds: -320 }, SetClock { node: B1, ahead_seconds: -310 }];
    let steps = [&collected[..], &clocks, &[WaitMillis(15_000)]].concat();
    check_refuted(
        Safeguard::IssueHorizon,
        Rule::AtMostOnce,
        &scripted_plan(Workload { hot_keys: 8, hold_millis: &[335_000], ..HELD_SWAPS }, &steps),
    );
}

#[test]
fn refuted_a_rolling_restart_that_loses_cached_results() {
    let workload = Workload { updaters: 1, named_percent: 100, timings: &[Timing::Untimed], ..IDLE };
    let steps = [vec![ExpectPrompt, Flood], rolling_restart(3), vec![SECOND]].concat();
    check_refuted(Safeguard::SavedResults, Rule::Prompt, &scripted_plan(workload, &steps));
}

#[test]
fn refuted_a_result_replayed_to_a_different_write() {
    let workload = Workload { held_percent: 0, reused_percent: 50, ..HELD_SWAPS };
    check_refuted(Safeguard::Fingerprints, Rule::UniqueEtags, &scripted_plan(workload, &[SECOND]));
}

/// Fingerprints then refuse the write, but a program that reuses its `Idempotency-Key` worked with release 0.4.0.
#[test]
fn refuted_an_id_from_the_idempotency_key_alone() {
    let workload = Workload { standard_percent: 100, reused_percent: 50, ..HELD_SWAPS };
    check_refuted(Safeguard::RequestInId, Rule::HonestErrors, &scripted_plan(workload, &[SECOND]));
}

#[test]
fn refuted_late_plain_writes_without_an_id() {
    let workload = Workload { standard_percent: 100, conditional_percent: 0, ..HELD_SWAPS };
    check_refuted(Safeguard::OperationIds, Rule::AtMostOnce, &scripted_plan(workload, &[SECOND]));
}
