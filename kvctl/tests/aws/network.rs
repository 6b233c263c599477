//! Creates and deletes the reference network, checking every resource, rule, tag and name.
//!
//! `reference.txt` lists the expected resources in the format of `inventory`. It was checked against the design line by
//! line, so edit it instead of regenerating it.

use std::collections::BTreeMap;

use crate::foreign;
use crate::harness::{AwsTestBed, CLUSTER, DOWN, PLAN, UP};
use crate::inventory::AccountInventory;

/// Returns the expected inventory lines, sorted.
pub(crate) fn reference_lines() -> Vec<String> {
    use infra::user_data::scripts::{BOOT, JOBS};
    let text = include_str!("reference.txt").replace("SCRIPT_SHA256", &BOOT.sha256());
    let text = text.replace("JOBS_SHA256", &JOBS.sha256());
    let mut lines: Vec<String> = text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect();
    lines.sort();
    lines
}

#[test]
fn up_creates_exactly_the_reference_network() {
    let Some(bed) = AwsTestBed::start() else { return };
    let run = bed.kvctl(UP);
    run.exits(0);
    let census = bed.inventory();
    census.assert_lines(&reference_lines(), &run);
    assert_tags(&census);
}

/// Asserts that each resource has exactly the expected tags, and that its role is unique within its kind.
fn assert_tags(census: &AccountInventory) {
    let common = [
        ("Environment", "dev"),
        ("Project", "kvstore"),
        ("ManagedBy", "kvctl"),
        ("Region", "us-east-1"),
        ("kvstore:cluster", CLUSTER),
    ];
    let mut roles: BTreeMap<(String, String), String> = BTreeMap::new();
    for (resource, tags) in &census.tags {
        for (key, value) in common {
            assert_eq!(tags.get(key).map(String::as_str), Some(value), "{key} of {resource}: {tags:?}");
        }
        let kind = resource.split(' ').next().unwrap_or_default();
        let mut more: Vec<&str> = tags.keys().map(String::as_str).collect();
        more.retain(|key| !common.iter().any(|(common, _)| common == key));
        let desired: &[&str] = match kind {
            "instance" => &["Name", "kvstore:role", "kvstore:user-data"],
            // No node has booted, so no volume has been formatted. The account has copied the last tag from the instance.
            "volume" => &["Name", "kvstore:format", "kvstore:role", "kvstore:user-data"],
            "parameter" if resource.ends_with("/key.pem") => &["Name", "kvstore:address", "kvstore:role"],
            _ => &["Name", "kvstore:role"],
        };
        assert_eq!(more, desired, "{resource}");
        let role = (kind.to_owned(), tags["kvstore:role"].clone());
        if let Some(other) = roles.insert(role.clone(), resource.clone()) {
            panic!("{role:?} is played by {resource} and {other}");
        }
    }
    for (kind, role) in [
        ("vpc", "main"),
        ("igw", "main"),
        ("subnet", "private-us-east-1a"),
        ("nat", "us-east-1c"),
        ("eip", "us-east-1b"),
        ("rtb", "public"),
        ("sg", "default"),
        ("acl", "private"),
        ("alb", "main"),
        ("target-group", "nodes"),
        ("bucket", "artifacts"),
        ("parameter", "nodes/a1/key.pem"),
        ("instance", "a1"),
        ("volume", "c1"),
    ] {
        assert!(roles.contains_key(&(kind.to_owned(), role.to_owned())), "no {kind} plays {role}");
    }
}

#[test]
fn second_up_is_a_no_op() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let run = bed.kvctl_with(UP, Vec::new(), 0);
    assert_eq!(bed.proxy.changing_actions(), [""; 0], "{}", run.exits(0));

    // Without jobs, not even the lock is taken.
    bed.kvctl(DOWN).exits(0);
    std::fs::write(bed.file("plain.yaml"), "provider: aws\nbackups: off\n").expect("written");
    bed.kvctl("cluster up -f plain.yaml --yes").exits(0);
    for line in [UP, PLAN, "cluster plan --provider aws -o json"] {
        let run = bed.kvctl_with(line, Vec::new(), 0);
        run.exits(0);
        assert_eq!(bed.proxy.changes().iter().map(|call| &call.action).collect::<Vec<_>>(), [""; 0], "{line}: {run}");
    }
    let run = bed.kvctl(UP);
    assert!(run.stdout.contains("No changes"), "{run}");
}

#[test]
fn plans_and_dry_runs_change_nothing() {
    let Some(bed) = AwsTestBed::start() else { return };
    for line in [PLAN, "cluster up --provider aws --yes --dry-run"] {
        let run = bed.kvctl_with(line, Vec::new(), 0);
        run.exits(10);
        assert_eq!(bed.proxy.changes().len(), 0, "{line}: {run}");
    }
    bed.inventory().assert_lines(&[], &"nothing was made");
    bed.kvctl(UP).exits(0);
    let run = bed.kvctl_with(&format!("{DOWN} --dry-run"), Vec::new(), 0);
    run.exits(10);
    assert_eq!(bed.proxy.changes().len(), 0, "{run}");
}

#[test]
fn down_deletes_all_and_only_cluster_resources() {
    let Some(bed) = AwsTestBed::start() else { return };
    foreign::create_resources(bed.client());
    let before = bed.inventory();
    bed.kvctl(UP).exits(0);
    let all: Vec<String> = [before.lines.clone(), reference_lines()].concat();
    bed.inventory().assert_lines(&all, &"the cluster stands beside what was there");
    let run = bed.kvctl(DOWN);
    run.exits(0);
    let after = bed.inventory();
    after.assert_lines(&before.lines, &run);
    assert_eq!(after.tags, before.tags);
    let again = bed.kvctl_with(DOWN, Vec::new(), 0);
    again.exits(0);
    assert_eq!(bed.proxy.changes().len(), 0, "{again}");
}

#[test]
fn down_keeps_volumes_by_default_and_up_reuses_them() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    let volumes = bed.inventory();
    let volume = volumes.id("kvstore-dev-vol-a1").to_owned();
    let run = bed.kvctl(&DOWN.replace(" --delete-data", ""));
    run.exits(0);
    let kept = bed.inventory();
    assert_eq!(kept.of_kind("volume").len(), 3, "{run}");
    assert_eq!(
        kept.of_kind("vpc").len() + kept.of_kind("instance").len() + kept.of_kind("nat").len(),
        0,
        "{}",
        kept.text()
    );
    let run = bed.kvctl(UP);
    run.exits(0);
    let census = bed.inventory();
    census.assert_lines(&reference_lines(), &run);
    assert_eq!(census.id("kvstore-dev-vol-a1"), volume, "the same disk");
    let run = bed.kvctl(DOWN);
    run.exits(0);
    bed.inventory().assert_lines(&[], &run);
}

#[test]
#[ignore = "deep: aws"]
fn saved_plan_ignores_unrelated_changes_and_applies_once() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl("cluster plan --provider aws --out plan.json").exits(10);
    bed.client().ec2("CreateVpc", &[("CidrBlock", "10.77.0.0/16")]).xml();
    bed.kvctl("cluster up --provider aws --yes --plan plan.json").exits(0);
    let run = bed.kvctl_with("cluster up --provider aws --yes --plan plan.json", Vec::new(), 0);
    run.exits(0);
    assert_eq!(bed.proxy.changes().len(), 0, "{run}");
}

#[test]
fn non_interactive_up_requires_yes() {
    let Some(bed) = AwsTestBed::start() else { return };
    let run = bed.kvctl_with("cluster up --provider aws", Vec::new(), 0);
    assert!(matches!(run.exit, 2 | 13), "{run}");
    assert!(run.stderr.contains("--yes"), "{run}");
    assert_eq!(bed.proxy.changes().len(), 0, "{run}");
}
