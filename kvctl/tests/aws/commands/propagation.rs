//! Denials and missing objects that kvctl's own last call explains are retried, and lasting ones are reported.
//!
//! `terraform::lifecycle` has the late tag with Terraform.

use serde_json::json;

use crate::harness::{AwsTestBed, DOWN, UP};
use crate::network::reference_lines;
use crate::proxy::{FaultEffect, FaultRule, Trigger};

#[test]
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
