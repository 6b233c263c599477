//! Editing the cluster.yaml of an existing cluster changes only the affected resources.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::drift::planned_steps;
use crate::harness::AwsTestBed;
use crate::inventory::AccountInventory;

const UP: &str = "cluster up -f cluster.yaml --yes";
const PLAN: &str = "cluster plan -f cluster.yaml -o json";

fn write_spec(bed: &AwsTestBed, zones: &[&str], more: &str) {
    let zones: String = zones.iter().map(|zone| format!("  - us-east-1{zone}\n")).collect();
    let text = format!("provider: aws\nzones:\n{zones}{more}");
    std::fs::write(bed.file("cluster.yaml"), text).expect("it is written");
}

/// Plans and applies cluster.yaml, and returns the planned steps.
fn apply_spec_change(bed: &AwsTestBed) -> Vec<String> {
    plan_and_apply(bed, UP)
}

/// Like `change`, but first checks that `up` changes nothing without `--accept-outage`.
fn change_with_outage(bed: &AwsTestBed) -> Vec<String> {
    let run = bed.kvctl_with(UP, Vec::new(), 0);
    run.exits(13);
    assert!(run.stderr.contains("the cluster would stop serving") && run.stderr.contains("--accept-outage"), "{run}");
    // `SendCommand` only asks the SSM agents whether the nodes respond.
    assert!(bed.proxy.changes().iter().all(|call| call.action == "SendCommand"), "{run}");
    plan_and_apply(bed, &format!("{UP} --accept-outage"))
}

/// Like `change`, but first checks that `up` changes nothing unless both the outage and the loss of data are accepted.
fn remove_nodes_without_the_ring(bed: &AwsTestBed) -> Vec<String> {
    for (flags, reason) in [
        ("", "data cannot be moved off d1"),
        ("--accept-outage", "data cannot be moved off d1"),
        ("--accept-risk", "the cluster would stop serving"),
    ] {
        let run = bed.kvctl_with(&format!("{UP} {flags}"), Vec::new(), 0);
        assert!(run.exits(13).stderr.contains(reason) && run.stderr.contains("session-manager-plugin"), "{run}");
        assert_eq!(bed.proxy.changes().len(), 0, "{run}");
    }
    plan_and_apply(bed, &format!("{UP} --accept-outage --accept-risk"))
}

fn plan_and_apply(bed: &AwsTestBed, up: &str) -> Vec<String> {
    let before = bed.inventory();
    let plan = bed.kvctl(PLAN);
    plan.exits(10);
    let planned = planned_steps(&serde_json::from_str::<Value>(&plan.stdout).expect("a document"), &before);
    bed.kvctl(up).exits(0);
    bed.kvctl(PLAN).exits(0);
    planned
}

/// Returns the names of the resources that were deleted or replaced since `before`.
fn deleted_since(before: &AccountInventory, bed: &AwsTestBed) -> BTreeSet<String> {
    before.missing_in(&bed.inventory()).into_iter().collect()
}

#[test]
#[ignore = "deep: aws"]
fn adding_and_removing_a_zone_leaves_other_zones_unchanged() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, &["a", "b", "c"], "");
    bed.kvctl(UP).exits(0);
    let three = bed.inventory();
    write_spec(&bed, &["a", "b", "c", "d"], "");
    // No node is running that could add the new one to the ring.
    assert!(bed.kvctl(UP).exits(13).stderr.contains("session-manager-plugin is not installed"));
    let planned = plan_and_apply(&bed, &format!("{UP} --accept-outage"));
    let unexpected: Vec<&String> =
        planned.iter().filter(|step| !step.starts_with("create ") && !updates_shared_resource(step)).collect();
    assert_eq!(unexpected, [""; 0], "{planned:#?}");
    let elsewhere: Vec<&String> = planned
        .iter()
        .filter(|step| step.starts_with("create ") && !step.contains("us-east-1d") && !step.contains("d1"))
        .collect();
    assert_eq!(elsewhere, [""; 0], "{planned:#?}");
    assert_eq!(deleted_since(&three, &bed), BTreeSet::new());
    write_spec(&bed, &["a", "b", "c"], "");
    let planned = remove_nodes_without_the_ring(&bed);
    let unexpected: Vec<&String> =
        planned.iter().filter(|step| !step.starts_with("delete ") && !updates_shared_resource(step)).collect();
    assert_eq!(unexpected, [""; 0], "{planned:#?}");
    assert_eq!(deleted_since(&three, &bed), BTreeSet::new());
}

#[test]
#[ignore = "deep: aws"]
fn custom_tags_apply_to_all_resources_and_change_in_place() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, &["a", "b", "c"], "tags:\n  cost-center: 4711\n");
    bed.kvctl(UP).exits(0);
    bed.kvctl(PLAN).exits(0);
    let before = bed.inventory();
    write_spec(&bed, &["a", "b", "c"], "tags:\n  cost-center: 4712\n");
    let planned = apply_spec_change(&bed);
    let other: Vec<&String> = planned.iter().filter(|step| !step.ends_with(": tag cost-center")).collect();
    assert_eq!(other, [""; 0], "{planned:#?}");
    assert!(planned.len() > 50, "{planned:#?}");
    assert_eq!(deleted_since(&before, &bed), BTreeSet::new());
}

/// Returns whether the step updates a resource that all zones share.
fn updates_shared_resource(step: &str) -> bool {
    ["change load-balancer/main: subnets", "change gateway-endpoint/s3: tables"].contains(&step)
}

#[test]
#[ignore = "deep: aws"]
fn changing_client_cidrs_changes_only_two_rules() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, &["a", "b", "c"], "");
    bed.kvctl(UP).exits(0);
    let before = bed.inventory();
    write_spec(&bed, &["a", "b", "c"], "client_cidrs:\n  - 203.0.113.0/24\n");
    let planned = apply_spec_change(&bed);
    assert_eq!(
        planned,
        [
            "change network-acl-entry/public/in/100: cidr",
            "create security-group-rule/lb/in/tcp/8080/203.0.113.0/24",
            "delete security-group-rule/kvstore-dev-sg-lb/in/8080-8080/0.0.0.0/0",
        ]
    );
    let rule = "kvstore-dev-sg-lb/in/8080-8080/0.0.0.0/0".to_owned();
    assert_eq!(deleted_since(&before, &bed), BTreeSet::from([rule]));
}

#[test]
#[ignore = "deep: aws"]
fn changing_instance_type_replaces_instances_and_keeps_volumes() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, &["a", "b", "c"], "");
    bed.kvctl(UP).exits(0);
    let before = bed.inventory();
    write_spec(&bed, &["a", "b", "c"], "instance_type: m6i.xlarge\n");
    let planned = change_with_outage(&bed);
    let kinds: BTreeSet<&str> = planned.iter().filter_map(|step| step.split('/').next()).collect();
    assert_eq!(
        kinds,
        BTreeSet::from([
            "create instance",
            "create target-registration",
            "create volume-attachment",
            "delete instance",
            "delete target-registration",
        ]),
        "{planned:#?}"
    );
    let instances = ["a1", "b1", "c1"].map(|node| format!("kvstore-dev-node-{node}"));
    assert_eq!(deleted_since(&before, &bed), BTreeSet::from(instances));
    let after = bed.inventory();
    assert!(after.of_kind("instance").iter().all(|line| line.contains("m6i.xlarge")), "{}", after.text());
    assert_eq!(after.of_kind("volume"), before.of_kind("volume"));
}

#[test]
fn aws_plan_warns_of_too_few_partitions() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, &["a", "b", "c", "d"], "partitions: 8\n");
    let plan = bed.kvctl(PLAN);
    assert!(plan.exits(10).stderr.contains("warning: 8 partitions are too few for 4 nodes"), "{plan}");
}
