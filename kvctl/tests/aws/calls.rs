//! The number, concurrency and rate of kvctl's AWS calls, and its handling of throttling.

use crate::harness::{AwsTestBed, DOWN, UP};
use crate::network::reference_lines;
use crate::proxy::{FaultEffect, FaultRule, RecordedCall, Trigger};

/// Call limit for a first `up`, which makes about 370 calls.
const MAX_UP_CALLS: usize = 600;
/// Call limit for an `up` with nothing to do, and for `verify`.
const MAX_NO_OP_UP_CALLS: usize = 100;
const MAX_DOWN_CALLS: usize = 500;

/// Returns the peak number of mutating calls in flight.
fn peak_concurrency(calls: &[RecordedCall]) -> usize {
    let begins = calls.iter().filter(|call| call.mutating);
    begins
        .map(|one| {
            let under_way = |other: &&RecordedCall| {
                other.mutating && other.began <= one.began && other.ended.is_none_or(|end| end > one.began)
            };
            calls.iter().filter(under_way).count()
        })
        .max()
        .unwrap_or(0)
}

#[test]
#[ignore = "deep: aws"]
fn call_count_and_concurrency_are_bounded() {
    let Some(bed) = AwsTestBed::start() else { return };
    let mut measurements = Vec::new();
    for (what, line, most) in [
        ("first up", UP, MAX_UP_CALLS),
        ("quiet up", UP, MAX_NO_OP_UP_CALLS),
        ("verify", "verify all", MAX_NO_OP_UP_CALLS),
        ("down", DOWN, MAX_DOWN_CALLS),
    ] {
        let run = bed.kvctl_with(line, Vec::new(), 0);
        run.exits(0);
        let calls = bed.proxy.calls();
        assert!(calls.len() <= most, "{what}: {} calls", calls.len());
        measurements.push(format!("{what}: {} calls, {} changing", calls.len(), bed.proxy.changes().len()));
        if what == "first up" {
            let at_once = peak_concurrency(&calls);
            assert!((2..=16).contains(&at_once), "{at_once} at once");
            measurements.push(format!("{at_once} at once"));
        }
    }
    eprintln!("calls: {}", measurements.join("; "));
}

#[test]
#[ignore = "deep: aws"]
fn throttled_calls_are_retried() {
    let Some(bed) = AwsTestBed::start() else { return };
    let busy = FaultEffect::Refuse { status: 503, code: "RequestLimitExceeded", message: "Request limit exceeded." };
    let rules = vec![FaultRule { actions: "*", when: Trigger::OneIn { calls: 10, most: 40 }, effect: busy }];
    let run = bed.kvctl_with(UP, rules, 5);
    run.exits(0);
    assert!(bed.proxy.hits()[0] > 10, "{:?}", bed.proxy.hits());
    bed.inventory().assert_lines(&reference_lines(), &run);
}

#[test]
#[ignore = "deep: aws"]
fn call_rate_limit_is_respected() {
    let Some(bed) = AwsTestBed::start() else { return };
    let mut command = bed.command(UP);
    command.env("KVCTL_AWS_RATE", "60");
    let run = bed.run_to_completion(command);
    run.exits(0);
    let calls = bed.proxy.calls();
    let last = calls.last().map_or(0, |call| call.began);
    // A burst of 50 may leave at once, the others at 60 a second.
    let least = (calls.len() - 50) as u64 * 1_000_000 / 60;
    assert!(last >= least * 9 / 10, "{} calls in {last} microseconds", calls.len());
}
