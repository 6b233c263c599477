//! Tests the AWS commands' refusals, output formats, exit codes and handling of specification changes.

mod boot;
pub(crate) mod credentials;
pub(crate) mod defaults;
mod dry_runs;
pub(crate) mod existing_roles;
mod lifecycle;
pub(crate) mod networks;
pub(crate) mod new_account;
pub(crate) mod options;
mod output;
pub(crate) mod policy;
mod policy_denials;
mod propagation;
pub(crate) mod references;
mod refusals;
mod region;
pub(crate) mod safeguards;
mod saved_plans;
mod screens;
pub(crate) mod services;
mod specification;
mod target;
mod uploads;
pub(crate) mod used_account;

use testkit::run::KvctlRun;

use crate::harness::AwsTestBed;
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const PLAN_JSON: &str = "cluster plan --provider aws -o json";

/// Runs a command and asserts that it exits with `exit`, prints every given fragment and changes nothing.
#[track_caller]
pub(crate) fn run_expecting_refusal(
    bed: &AwsTestBed,
    line: &str,
    rules: Vec<FaultRule>,
    exit: i32,
    fragments: &[&str],
) -> KvctlRun {
    let run = bed.kvctl_with(line, rules, 0);
    assert_refusal(bed, &run, exit, fragments);
    run
}

#[track_caller]
pub(crate) fn assert_refusal(bed: &AwsTestBed, run: &KvctlRun, exit: i32, fragments: &[&str]) {
    run.exits(exit);
    let reported = format!("{}{}", run.stdout, run.stderr);
    for word in fragments {
        assert!(reported.contains(word), "it does not say {word:?}: {run}");
    }
    assert_no_changes(bed, run);
}

#[track_caller]
fn assert_no_changes(bed: &AwsTestBed, run: &KvctlRun) {
    let changes: Vec<String> = bed.proxy.changes().into_iter().map(|call| call.action).collect();
    assert_eq!(changes, [""; 0], "{run}");
}

/// Returns a proxy rule that rejects every call of `actions`.
pub(crate) fn reject_rule(actions: &'static str, status: u16, code: &'static str, message: &'static str) -> FaultRule {
    FaultRule { actions, when: Trigger::Always, effect: FaultEffect::Refuse { status, code, message } }
}
