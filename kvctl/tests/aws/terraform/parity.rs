//! What `up` must do in the same way with both engines: its refusals, its question, and its report of a failure.
//!
//! `drift::terraform` does this for repairs.

use serde_json::{Value, json};

use super::kit::TerraformTestBed;
use crate::commands::references::write_spec;
use crate::commands::{assert_refusal, reject_rule};
use crate::harness::AwsTestBed;

/// The command lines that run `up`.
const UP_COMMANDS: [&str; 3] = ["cluster up --engine sdk", "cluster up --engine terraform", "terraform apply"];

struct Refusal {
    prepare: fn(&AwsTestBed),
    exit: i32,
    message: &'static str,
}

const REFUSALS: [Refusal; 9] = [
    Refusal {
        prepare: |bed| write_spec(bed, "zones: [us-east-1a, us-east-1b, us-east-1x]\n"),
        exit: 13,
        message: "zone us-east-1x is not one of this account's zones",
    },
    Refusal {
        prepare: |bed| bed.client().configure(&json!({ "quota_addresses": 2 })),
        exit: 13,
        message: "needs 3 Elastic IPs (quota 2",
    },
    Refusal {
        prepare: |bed| bed.client().configure(&json!({ "quota_processors": 5 })),
        exit: 13,
        message: "needs 6 vCPUs (quota 5",
    },
    Refusal {
        prepare: |bed| bed.client().configure(&json!({ "quota_vpcs": 1 })),
        exit: 13,
        message: "needs 1 VPC (quota 1",
    },
    Refusal {
        prepare: |bed| write_spec(bed, "image: ami-0123456789abcdef0\n"),
        exit: 13,
        message: "there is no image ami-0123456789abcdef0",
    },
    Refusal {
        prepare: |bed| write_spec(bed, "account: \"210987654321\"\n"),
        exit: 15,
        message: "is in account 210987654321",
    },
    Refusal {
        prepare: |bed| bed.client().configure(&json!({ "denied": ["ec2:DescribeAddresses"] })),
        exit: 11,
        message: "DescribeAddresses",
    },
    Refusal { prepare: create_foreign_profile, exit: 13, message: "does not belong to this cluster" },
    Refusal { prepare: add_remote_context, exit: 13, message: "already refers to a remote cluster" },
];

fn create_foreign_profile(bed: &AwsTestBed) {
    bed.client().iam("CreateInstanceProfile", &[("InstanceProfileName", "kvstore-dev-profile-nodes-us-east-1")]).xml();
}

fn add_remote_context(bed: &AwsTestBed) {
    let reach = "--endpoint https://127.0.0.1:1 --ca-file ca.pem --token-file token";
    bed.kvctl(&format!("context add kvstore-dev --unchecked --keep-context {reach}")).exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn both_engines_refuse_before_they_create_anything() {
    let Some(lab) = TerraformTestBed::start() else { return };
    for refusal in REFUSALS {
        lab.bed.clear();
        write_spec(&lab.bed, "");
        (refusal.prepare)(&lab.bed);

        for command in UP_COMMANDS {
            let run = lab.kvctl(&format!("{command} -f cluster.yaml --yes -o jsonl"));
            assert_refusal(&lab.bed, &run, refusal.exit, &[refusal.message]);
            let only_event: Value = serde_json::from_str(&run.stdout).unwrap_or_default();
            assert_eq!(only_event, json!({ "event": "end", "exit_code": refusal.exit }), "{command}: {run}");
        }
    }
}

fn check_question_and_failure(engine: &str) {
    let Some(lab) = TerraformTestBed::start() else { return };
    let up = format!("cluster up --provider aws --engine {engine}");
    let location = "cluster kvstore-dev (account 123456789012, region us-east-1)";
    assert_refusal(&lab.bed, &lab.kvctl(&up), 13, &[location]);

    lab.bed
        .proxy
        .reset(vec![reject_rule("RunInstances", 400, "PendingVerification", "Your account is being verified")], 0);
    let failed = lab.bed.run_to_completion(lab.command(&format!("{up} --yes --skip-preflight")));
    let (_, report) = failed.exits(14).stderr.split_once("\nrunning  ").unwrap_or_else(|| panic!("{failed}"));
    let lines: Vec<&str> = report.lines().collect();
    assert!(lines[0].contains("3 nat gateways") && !lines[0].contains("instance"), "{failed}");
    assert!(lines[1].starts_with("cost     about 0.") && lines[1].contains("USD an hour"), "{failed}");
    assert!(failed.stderr.contains("wait for its email"), "{failed}");

    lab.bed.client().configure(&json!({ "quota_processors": 5 }));
    let refused = lab.kvctl(&format!("{up} --yes"));
    assert!(refused.exits(13).stderr.contains("3 nat gateways"), "a retry that changes nothing: {refused}");

    let (_, advised) = lines[2].split_once("kvctl ").expect("a command");
    assert!(lab.kvctl(advised).exits(13).stderr.contains(location));
    lab.kvctl(&format!("{advised} --yes")).exits(0);
    assert!(!lab.inventory().text().contains("kvstore-dev-nat-"), "{}", lab.inventory().text());
}

#[test]
#[ignore = "deep: aws-commands"]
fn sdk_engine_names_the_region_and_the_cost_of_a_failure() {
    check_question_and_failure("sdk");
}

#[test]
#[ignore = "deep: terraform"]
fn terraform_names_the_region_and_the_cost_of_a_failure() {
    check_question_and_failure("terraform");
}
