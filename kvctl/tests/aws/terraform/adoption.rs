//! Moves a cluster between the SDK and Terraform engines. No id changes, nothing is interrupted, and a killed adoption
//! completes when rerun.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::kit::{STATE_BUCKET, TerraformTestBed, child_pids, wait};
use crate::harness::{self, CLUSTER};
use crate::inventory::AccountInventory;
use crate::network::reference_lines;

const TO_TERRAFORM: &str = "cluster adopt --engine terraform --yes";
const TO_KVCTL: &str = "cluster adopt --engine sdk --yes";
const VERIFY: &str = "verify all kvstore-dev --provider aws";
/// The timeout for a killed process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The mutating calls allowed during adoption. They only set tags or rewrite existing values.
const HARMLESS_CALLS: [&str; 15] = [
    "AddTags",
    "AddTagsToCertificate",
    "AddTagsToResource",
    "CreateTags",
    "ModifyLoadBalancerAttributes",
    "ModifyTargetGroupAttributes",
    "PUT object",
    "DELETE object",
    "PutBucketTagging",
    "PUT bucket?tagging",
    "PutParameter",
    "RegisterTargets",
    "TagInstanceProfile",
    "TagResource",
    "TagRole",
];

/// Asserts that all resources and ids are unchanged, except that `ManagedBy` is now `manager`.
#[track_caller]
fn assert_only_manager_changed(
    lab: &TerraformTestBed,
    before: &AccountInventory,
    manager: &str,
    context: &dyn std::fmt::Display,
) {
    let after = lab.inventory();
    after.assert_lines(&before.lines, context);
    assert_eq!(before.missing_in(&after), [""; 0], "made anew: {context}");
    assert_eq!(after.tags.len(), before.tags.len());
    for ((whose, tags), (other, mut expected)) in after.tags.into_iter().zip(before.tags.clone()) {
        assert_eq!(whose, other);
        let _old = expected.insert("ManagedBy".to_owned(), manager.to_owned());
        assert_eq!(tags, expected, "{whose}: {context}");
    }
}

/// Asserts that all mutating calls of the last command are in `HARMLESS_CALLS`.
#[track_caller]
fn assert_only_harmless_calls(lab: &TerraformTestBed, context: &dyn std::fmt::Display) {
    let actions: BTreeSet<String> = lab.bed.proxy.changes().into_iter().map(|call| call.action).collect();
    let odd: Vec<&String> = actions.iter().filter(|action| !HARMLESS_CALLS.contains(&action.as_str())).collect();
    assert!(odd.is_empty(), "{odd:?}\n{context}");
}

fn change_ssh_rule(lab: &TerraformTestBed, action: &str, group: &str) {
    let parameters = [
        ("GroupId", group),
        ("IpPermissions.1.IpProtocol", "tcp"),
        ("IpPermissions.1.FromPort", "22"),
        ("IpPermissions.1.ToPort", "22"),
        ("IpPermissions.1.IpRanges.1.CidrIp", "0.0.0.0/0"),
    ];
    let reply = lab.bed.client().ec2(action, &parameters);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

/// Returns the managed resources and data sources in Terraform's state.
fn state_resources(lab: &TerraformTestBed) -> Vec<serde_json::Value> {
    let reply = lab.bed.client().s3("GET", &format!("/{STATE_BUCKET}/{CLUSTER}/terraform.tfstate"), "");
    let state: serde_json::Value = serde_json::from_str(&reply.body).expect("a state");
    state["resources"].as_array().cloned().unwrap_or_default()
}

#[test]
#[ignore = "deep: terraform"]
fn adoption_round_trip_recreates_nothing() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.kvctl(harness::UP).exits(0);
    let before = lab.inventory();
    before.assert_lines(&reference_lines(), &"by kvctl's own engine");

    let run = lab.kvctl("cluster adopt --engine terraform --dry-run -o json");
    run.exits(10);
    assert!(lab.bed.proxy.changes().is_empty(), "{run}");
    let reported: serde_json::Value = serde_json::from_str(&run.stdout).expect("a document");
    let made = reported["made"].as_array().expect("a list").len();
    assert_eq!((&reported["imported"], made), (&128.into(), 3), "{run}");
    let refused = lab.kvctl("cluster adopt --engine terraform");
    assert!(refused.exits(13).stderr.contains("--yes"), "{refused}");

    let run = lab.kvctl(&format!("{TO_TERRAFORM} -o json"));
    run.exits(0);
    assert_only_manager_changed(&lab, &before, "terraform", &run);
    let managed = state_resources(&lab).into_iter().filter(|block| block["mode"] == "managed");
    let held: usize = managed.map(|block| block["instances"].as_array().map_or(0, Vec::len)).sum();
    assert_eq!(reported["imported"], held - made, "the dry run foretold what the state holds");
    for (line, exit, fragment) in [
        ("terraform plan", 0, "NO CHANGES"),
        ("cluster up --yes", 0, "No changes"),
        ("cluster up --engine sdk --yes", 13, "kvctl cluster adopt --engine sdk"),
        (TO_TERRAFORM, 0, "No changes"),
        (VERIFY, 0, "PASS  "),
    ] {
        let run = lab.kvctl(line);
        assert!(format!("{}{}", run.exits(exit).stdout, run.stderr).contains(fragment), "{line}: {run}");
        assert_eq!(lab.changes(), [""; 0], "{line}: {run}");
    }

    check_manual_rule_blocks_adoption(&lab, &before);

    let run = lab.kvctl(TO_KVCTL);
    run.exits(0);
    assert_only_harmless_calls(&lab, &run);
    assert_only_manager_changed(&lab, &before, "kvctl", &run);
    assert_eq!(state_resources(&lab).len(), 0, "Terraform can destroy nothing any more");
    for (line, exit, fragment) in [
        ("cluster up --yes", 0, "No changes"),
        (TO_KVCTL, 0, "No changes"),
        ("terraform destroy --yes", 13, "managed by kvctl"),
        (VERIFY, 0, "PASS  "),
    ] {
        let run = lab.kvctl(line);
        assert!(format!("{}{}", run.exits(exit).stdout, run.stderr).contains(fragment), "{line}: {run}");
        assert_eq!(lab.changes(), [""; 0], "{line}: {run}");
    }
    assert_only_manager_changed(&lab, &before, "kvctl", &"at the end");
    let run = lab.kvctl(harness::DOWN);
    run.exits(0);
    lab.inventory().assert_lines(&[], &run);
}

/// Checks that Terraform misses a manually added rule, that `verify` finds it, and that it blocks adoption.
fn check_manual_rule_blocks_adoption(lab: &TerraformTestBed, before: &AccountInventory) {
    let group = before.id("kvstore-dev-sg-nodes").to_owned();
    change_ssh_rule(lab, "AuthorizeSecurityGroupIngress", &group);
    let run = lab.kvctl("terraform plan");
    assert!(run.exits(0).stdout.contains("NO CHANGES"), "Terraform does not see it: {run}");
    let run = lab.kvctl("verify sg-rules kvstore-dev --provider aws");
    assert!(run.exits(10).stdout.contains("tcp 22") || run.stdout.contains(":22"), "{run}");
    for line in [TO_KVCTL, TO_TERRAFORM] {
        let run = lab.kvctl(line);
        assert!(run.exits(13).stderr.contains("is not part of it"), "{run}");
        assert_eq!(lab.changes(), [""; 0], "{line}: {run}");
    }
    change_ssh_rule(lab, "RevokeSecurityGroupIngress", &group);
}

#[test]
#[ignore = "deep: terraform"]
fn killed_adoption_resumes_in_both_directions() {
    let Some(lab) = TerraformTestBed::start() else { return };
    lab.kvctl(harness::UP).exits(0);
    let before = lab.inventory();

    // Kill kvctl during retagging. Terraform continues and keeps its lock, until it is killed too.
    let mut kvctl = lab.start_until(TO_TERRAFORM, "CreateTags", 5);
    let terraform = child_pids(kvctl.id());
    kvctl.kill().expect("it runs");
    assert_eq!(wait(&mut kvctl, EXIT_TIMEOUT), None);
    // More calls than Terraform has in flight. Then it is paused, or it could finish before the next run sees its lock.
    lab.wait_for_calls("CreateTags", 16, || ());
    for process in &terraform {
        kill(Pid::from_raw(*process), Signal::SIGSTOP).expect("it runs");
    }
    let run = lab.kvctl(TO_TERRAFORM);
    assert!(run.exits(13).stderr.contains("the state is locked by"), "{run}");
    let all: Vec<i32> = terraform.iter().flat_map(|one| child_pids(u32::try_from(*one).expect("a pid"))).collect();
    assert!(!all.is_empty(), "Terraform works with its provider: {terraform:?}");
    for process in terraform.into_iter().chain(all) {
        kill(Pid::from_raw(process), Signal::SIGKILL).expect("it runs");
    }
    // The stale lock remains until it is explicitly released.
    let run = lab.kvctl(TO_KVCTL);
    assert!(run.exits(13).stderr.contains("the state is locked by"), "{run}");
    let locked = lab.lock().expect("a lock");
    let lock: serde_json::Value = serde_json::from_str(&locked).expect("a lock");
    lab.kvctl(&format!("terraform unlock {} --yes", lock["ID"].as_str().expect("an id"))).exits(0);
    for line in ["cluster up --engine sdk --yes", "cluster up --engine terraform --yes"] {
        let run = lab.kvctl(line);
        assert!(run.exits(13).stderr.contains("kvctl cluster adopt"), "neither writes half of a cluster: {run}");
        assert_eq!(lab.changes(), [""; 0], "{run}");
    }
    let run = lab.kvctl(TO_TERRAFORM);
    run.exits(0);
    assert_only_manager_changed(&lab, &before, "terraform", &run);
    let run = lab.kvctl("terraform plan");
    assert!(run.exits(0).stdout.contains("NO CHANGES"), "{run}");

    // Adopt in the other direction, again killed during retagging.
    let mut kvctl = lab.start_until(TO_KVCTL, "CreateTags", 5);
    kvctl.kill().expect("it runs");
    assert_eq!(wait(&mut kvctl, EXIT_TIMEOUT), None);
    assert!(!state_resources(&lab).is_empty(), "Terraform knows everything until kvctl is the manager");
    let run = lab.kvctl("cluster up --engine sdk --yes");
    assert!(run.exits(13).stderr.contains("kvctl cluster adopt --engine sdk"), "{run}");
    let run = lab.kvctl(TO_KVCTL);
    run.exits(0);
    assert_only_manager_changed(&lab, &before, "kvctl", &run);
    assert_eq!(state_resources(&lab).len(), 0);
    let run = lab.kvctl(harness::DOWN);
    run.exits(0);
    lab.inventory().assert_lines(&[], &run);
}
