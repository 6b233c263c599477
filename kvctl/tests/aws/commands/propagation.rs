//! Denials and missing objects that kvctl's own last call explains are retried, and lasting ones are reported.
//!
//! `terraform::lifecycle` has the late tag with Terraform.

use serde_json::json;

use crate::harness::{AwsTestBed, DOWN, UP};
use crate::network::reference_lines;
use crate::proxy::{FaultEffect, FaultRule, Trigger};

#[test]
#[ignore = "deep: aws-commands"]
fn late_tag_new_bucket_and_repeated_deletion_stop_nothing() {
    let Some(bed) = AwsTestBed::start() else { return };
    let empty = bed.inventory().lines;
    bed.client().configure(&json!({ "late_tag_denials": 3, "new_bucket_misses": 4 }));
    let run = bed.kvctl(&format!("{UP} -o jsonl"));
    bed.inventory().assert_lines(&reference_lines(), run.exits(0));
    assert_eq!(run.stdout.matches("UnauthorizedOperation").count(), 3, "{run}");

    let denial = FaultEffect::Refuse { status: 403, code: "UnauthorizedOperation", message: "no" };
    for (loss, exit) in [(FaultEffect::DropBefore, 15), (FaultEffect::DropAfter, 0)] {
        let rules = [(Trigger::First(1), loss), (Trigger::Always, denial.clone())];
        let rules = rules.map(|(when, effect)| FaultRule { actions: "DeleteVpc", when, effect });
        bed.kvctl_with(DOWN, rules.into(), 0).exits(exit);
        assert!(bed.proxy.hits()[1] > 0);
    }
    assert_eq!(bed.inventory().lines, empty);
}

#[test]
fn lasting_denial_and_missing_state_are_reported() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (setting, exit, message) in
        [("new_bucket_misses", 14, "S3 does not find"), ("late_tag_denials", 15, "ec2:RevokeSecurityGroup")]
    {
        bed.clear();
        bed.client().configure(&json!({ setting: 1000 }));
        let run = bed.kvctl(UP);
        assert!(run.exits(exit).stderr.contains(message), "{run}");
    }
}

/// Runs `up` and `down` while each answer that can be stale is so by this chance.
fn run_through_stale_answers(bed: &AwsTestBed, chance: f64, seed: u64) {
    bed.clear();
    let empty = bed.inventory().lines;
    let run_stale = |line: &str| {
        bed.client().configure(&json!({ "stale": chance, "stale_seed": seed }));
        let run = bed.kvctl(line);
        bed.client().configure(&json!({ "stale": 0.0 }));
        assert!(run.exit == 0, "chance {chance}, seed {seed}: {run}");
        run
    };

    let run = run_stale(UP);
    bed.inventory().assert_lines(&reference_lines(), &run);
    run_stale(DOWN);
    assert_eq!(bed.inventory().lines, empty, "chance {chance}, seed {seed}");
    assert!(bed.client().settings()["stale_answers"].as_u64() > Some(20));
}

#[test]
#[ignore = "deep: aws-commands"]
fn up_and_down_work_through_stale_answers() {
    let Some(bed) = AwsTestBed::start() else { return };
    run_through_stale_answers(&bed, 1.0, 0);
    run_through_stale_answers(&bed, 0.5, 0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn up_and_down_work_through_many_mixtures_of_stale_answers() {
    let Some(bed) = AwsTestBed::start() else { return };
    let first = std::env::var("KVSTORE_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for (seed, chance) in (first + 1..).zip([0.2, 0.5, 0.8, 0.2, 0.5, 0.8]) {
        run_through_stale_answers(&bed, chance, seed);
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn propagated_route_is_left_alone() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    for (origin, exit) in [("EnableVgwRoutePropagation", 0), ("Advertisement", 0), ("CreateRoute", 10)] {
        bed.client().configure(&json!({ "propagated_route": origin }));
        bed.kvctl("cluster plan").exits(exit);
    }
}
