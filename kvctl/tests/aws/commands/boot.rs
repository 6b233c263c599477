//! Tests how `up` and `logs` report a first boot that is visible only in the console output.
//!
//! These instances have no machine and no SSM agent. `kvctl/tests/machine/whole` tests the same on machines that boot.

use serde_json::json;

use crate::harness::{AwsTestBed, UP};

const STARTED: &str = "[  9.1] cloud-init[812]: 2026-01-01T00:00:09Z kvstore: making this machine node a1 of kvstore-dev\r\n\
                       [  9.2] cloud-init[812]: 2026-01-01T00:00:09Z kvstore: step: secrets\r\n";
const FAILED: &str = "[ 99.0] cloud-init[812]: An error occurred (AccessDeniedException)\r\n\
                      [190.0] cloud-init[812]: 2026-01-01T00:03:10Z kvstore: FAILED in step secrets: gave up\r\n";

#[test]
#[ignore = "deep: aws-commands"]
fn failed_boot_reports_step_and_log() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.client().configure(&json!({ "target_health": "unhealthy", "console": format!("{STARTED}{FAILED}") }));
    // Run at real speed, so that the target health timeout does not expire before the boot logs are read.
    let mut up = bed.command(UP);
    up.env("KVCTL_AWS_HASTE", "1");
    let run = bed.run_to_completion(up);
    run.exits(14);
    for expected in ["the first boot of a1 failed in step secrets: gave up", "a1 | An error occurred (AccessDenied"] {
        assert!(run.stderr.contains(expected), "{run}");
    }
    let logs = bed.kvctl("logs --node a1");
    assert!(logs.exits(11).stdout.contains("2026-01-01T00:03:10Z a1 kvstore: FAILED in step secrets"), "{logs}");
}

#[test]
fn without_a_load_balancer_up_waits_for_the_first_boots() {
    let Some(bed) = AwsTestBed::start() else { return };
    std::fs::write(
        bed.file("cluster.yaml"),
        "provider: aws\nzones: [us-east-1a]\nnodes_per_zone: 3\naccept_zone_outage: true\n",
    )
    .expect("written");
    bed.kvctl("cluster up -f cluster.yaml --yes").exits(0);
    bed.client().configure(&json!({ "instances_boot": false, "console": STARTED }));
    let run = bed.kvctl("cluster up -f cluster.yaml --yes --timeout 1s");
    assert!(run.exits(12).stderr.contains("the first boot of a1 is in step secrets"), "{run}");
}
