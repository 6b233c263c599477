//! Kills kvctl at each call and reruns it. `up` must leave exactly one of each resource, and `down` none.
//!
//! Each round kills an `up` at one call and the following `down` at another. The call takes effect but kvctl gets no
//! response, so every intermediate state occurs. A kill before a call would leave the same state as one after the
//! previous call. Runs a sample of the calls, or every tenth with `KVSTORE_DEEP=1`, on parallel test beds.
//! `KVSTORE_FULL=1` adds the others.

use std::sync::atomic::{AtomicUsize, Ordering};

use testkit::run::KILLED;

use crate::harness::{AwsTestBed, DOWN, UP};
use crate::network::reference_lines;
use crate::proxy::{FaultEffect, FaultRule, Trigger};
use crate::sample::is_deep_run;
use crate::state;

const SAMPLED_ROUNDS: usize = 2;
const PARALLEL_BEDS: usize = 2;

fn kill_at_call_rules(index: usize) -> Vec<FaultRule> {
    vec![FaultRule { actions: "*", when: Trigger::Index(index), effect: FaultEffect::KillAfter }]
}

/// Returns the number of calls that `up` and `down` make without faults.
fn count_calls(bed: &AwsTestBed) -> (usize, usize) {
    bed.kvctl_with(UP, Vec::new(), 0).exits(0);
    let up = bed.proxy.calls().len();
    bed.kvctl_with(DOWN, Vec::new(), 0).exits(0);
    (up, bed.proxy.calls().len())
}

fn kill_and_resume_up_and_down(bed: &AwsTestBed, up: usize, down: usize) {
    bed.clear();
    let killed = bed.kvctl_with(UP, kill_at_call_rules(up), 0);
    assert!(killed.exit == KILLED || bed.proxy.hits() == [0], "up was to be killed at call {up}: {killed}");
    let again = bed.kvctl_with(UP, Vec::new(), 0);
    let context = format!("up, killed at call {up}, then again: {again}");
    assert_eq!(again.exit, 0, "{context}");
    bed.inventory().assert_lines(&reference_lines(), &context);
    assert_eq!(state::stored(bed), (true, 1), "{context}");

    let killed = bed.kvctl_with(DOWN, kill_at_call_rules(down), 0);
    assert!(killed.exit == KILLED || bed.proxy.hits() == [0], "down was to be killed at call {down}: {killed}");
    let again = bed.kvctl_with(DOWN, Vec::new(), 0);
    let context = format!("down, killed at call {down}, then again: {again}");
    assert_eq!(again.exit, 0, "{context}");
    bed.inventory().assert_lines(&[], &context);
    assert_eq!(state::stored(bed), (false, 0), "{context}");
}

#[test]
fn up_and_down_converge_after_kill_at_any_call() {
    let Some(bed) = AwsTestBed::start() else { return };
    let (up, down) = count_calls(&bed);
    let is_deep = is_deep_run();
    let stride = if testkit::search::is_full_size() { 1 } else { 10 };
    let offset = usize::try_from(testkit::search::first_seed()).expect("it fits") % stride;
    let rounds = if is_deep { up.max(down).div_ceil(stride) } else { SAMPLED_ROUNDS };
    // Some indexes may not be reached, because the number of readiness polls depends on timing.
    let index = |round: usize, calls: usize| {
        if is_deep { (round * stride + offset) % calls } else { (round * calls + calls / 2) / SAMPLED_ROUNDS }
    };
    let next = AtomicUsize::new(0);
    let work = |bed: &AwsTestBed| {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= rounds {
                return;
            }
            kill_and_resume_up_and_down(bed, index(number, up), index(number, down));
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..PARALLEL_BEDS {
            scope.spawn(|| AwsTestBed::start().as_ref().map(work));
        }
        work(&bed);
    });
    eprintln!(
        "kill sweep: {rounds} rounds; up makes {up} calls, down {down}; all came to one of each, then to nothing"
    );
}
