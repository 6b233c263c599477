//! `cluster up` repairs a cluster of real nodes after failures of AWS, and patches its instances.
//!
//! `terraform::change` runs the same scenarios with Terraform.

use std::sync::Arc;

use serde_json::json;
use testkit::run::KvctlRun;

use super::cluster::{PLAN, RunningAwsCluster, UP};
use super::{LARGER_INSTANCE_TYPE, OTHER_ZONE};
use crate::instances::bed_with_node_addresses;
use crate::proxy::FaultEffect::{KillAfter, Meanwhile};
use crate::proxy::{FaultRule, Trigger};

fn resource_id(cluster: &RunningAwsCluster<'_>, name: &str) -> String {
    cluster.bed.inventory().id(&format!("kvstore-dev-{name}")).to_owned()
}

#[track_caller]
fn assert_prints(run: &KvctlRun, fragment: &str) {
    assert!(run.stdout.contains(fragment) || run.stderr.contains(fragment), "{fragment}: {run}");
}

/// Runs `up` with `flags`, and asserts that it replaces exactly the instances and volumes in `names`.
#[track_caller]
fn assert_replaces(cluster: &RunningAwsCluster<'_>, flags: &str, names: &[&str]) {
    let before = cluster.bed.inventory();
    cluster.kvctl(format!("{UP} {flags}").trim_end(), 0);
    let mut replaced = before.missing_in(&cluster.bed.inventory());
    replaced.sort();
    assert_eq!(replaced, names.iter().map(|name| format!("kvstore-dev-{name}")).collect::<Vec<_>>());
}

pub(crate) fn replace_hung_instance(cluster: &RunningAwsCluster<'_>) {
    cluster.restrict_to_repairs();
    cluster.bed.client().configure(&json!({ "hung_instances": [resource_id(cluster, "node-b1")] }));
    let status = cluster.kvctl("cluster status", 10);
    assert_prints(&status, "b1 fails EC2's status checks (instance)");
    assert_prints(&status, "--replace-instance b1");
    assert_prints(&cluster.kvctl(&format!("{UP} --replace-volume c1"), 13), "1 of 3 replicas left");
    assert_replaces(cluster, "--replace-instance b1", &["node-b1"]);
}

pub(crate) fn replace_failed_volume(cluster: &RunningAwsCluster<'_>) {
    cluster.restrict_to_repairs();
    let [instance, volume] = ["node-c1", "vol-c1"].map(|name| resource_id(cluster, name));
    cluster.bed.client().configure(&json!({ "hung_instances": [instance], "failed_volumes": [volume] }));
    assert_prints(&cluster.kvctl("cluster status -o json", 10), "volume_failed");
    assert_replaces(cluster, "--replace-volume c1", &["node-c1", "vol-c1"]);
    cluster.assert_converged("a1 b1 c1");
}

/// Zone c can neither start nor delete anything, until it recovers.
pub(crate) fn leave_dead_zone(cluster: &RunningAwsCluster<'_>) {
    // Alarms refer to instances, and must not bring back the dead one. Turning them on is no repair.
    let alerts = "alerts: ops@example.com";
    cluster.write_spec(alerts);
    cluster.kvctl(UP, 0);
    cluster.restrict_to_repairs();
    let client = cluster.bed.client();
    client.ec2("TerminateInstances", &[("InstanceId.1", &resource_id(cluster, "node-c1"))]).xml();
    client.configure(&json!({ "dead_zones": ["us-east-1c"], "full_zones": ["us-east-1c"] }));
    cluster.write_spec(&format!("{OTHER_ZONE}\n{alerts}"));
    // Each zone's gateway has an address, and the dead zone keeps its own. Those of load balancers do not count.
    client.configure(&json!({ "quota_addresses": 3 }));
    assert_prints(&cluster.kvctl(UP, 13), "--skip-preflight");
    client.configure(&json!({ "quota_addresses": 4 }));
    assert_prints(&cluster.kvctl(UP, 14), "not all resources could be deleted");
    assert_eq!(cluster.ring(), "a1 b1 d1");
    assert!(!client.cluster_balancer().body.contains("us-east-1c"));
    client.configure(&json!({ "dead_zones": [] }));
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 d1");
}

pub(crate) fn refresh_image(cluster: &RunningAwsCluster<'_>) {
    cluster.restrict_to_repairs();
    let client = cluster.bed.client();
    for (days, is_old) in [(90, false), (91, true)] {
        client.configure(&json!({ "image_age_days": days }));
        assert_eq!(cluster.kvctl("cluster status", 0).stdout.contains("--refresh-image"), is_old);
    }
    let name = json!({ "Name": "/aws/service/ami-amazon-linux-latest/al2023-ami-minimal-kernel-default-x86_64" });
    let latest = client.json("ssm", "AmazonSSM.GetParameter", &name).json()["Parameter"]["Value"].clone();
    client.configure(&json!({ "latest_image": latest }));
    cluster.kvctl(PLAN, 0);
    assert_replaces(cluster, "--refresh-image", &["node-a1", "node-b1", "node-c1"]);
    cluster.assert_replaced_one_at_a_time(3);
    cluster.kvctl(&format!("{UP} --refresh-image --dry-run"), 0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn hung_instance_and_failed_volume_are_replaced() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    assert_prints(&cluster.kvctl(&format!("{UP} --replace-instance z9"), 2), "its nodes are a1, b1, c1");
    bed.enforce_printed_policy("-f cluster.yaml");
    replace_hung_instance(&cluster);
    replace_failed_volume(&cluster);
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws"]
fn dead_zone_is_left() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    leave_dead_zone(&RunningAwsCluster::start(&bed));
}

#[test]
#[ignore = "deep: aws"]
fn repairs_work_while_a_dead_zone_keeps_its_instance() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    let [b1, c1] = ["node-b1", "node-c1"].map(|name| resource_id(&cluster, name));
    bed.client().configure(&json!({ "dead_zones": ["us-east-1c"], "hung_instances": [c1] }));
    cluster.write_spec(OTHER_ZONE);
    assert_prints(&cluster.kvctl(UP, 14), "not all resources could be deleted");
    bed.client().configure(&json!({ "hung_instances": [b1, c1] }));
    cluster.kvctl(&format!("{UP} --replace-instance b1"), 14);
    assert_ne!(resource_id(&cluster, "node-b1"), b1);
    assert!(
        bed.proxy.changes().iter().all(|call| !["CreateNatGateway", "CreateSubnet"].contains(&call.action.as_str())),
        "zone c is not rebuilt"
    );
    bed.client().configure(&json!({ "dead_zones": [] }));
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 d1");
}

#[test]
#[ignore = "deep: aws"]
fn old_image_is_reported_and_refreshed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    refresh_image(&RunningAwsCluster::start(&bed));
}

#[test]
#[ignore = "deep: aws"]
fn serving_nodes_get_new_instances_and_volumes() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    bed.client().configure(&json!({ "retiring_instances": [resource_id(&cluster, "node-b1")] }));
    let status = cluster.kvctl("cluster status", 0);
    assert_prints(&status, "b1 is scheduled for instance-retirement from 2040-01-02");
    assert!(!status.stdout.contains("system-reboot"), "{status}");
    assert_replaces(&cluster, "--replace-instance b1", &["node-b1"]);
    cluster.assert_replaced_one_at_a_time(1);
    let two_volumes = format!("{UP} --replace-volume b1 --replace-volume c1");
    cluster.kvctl(&two_volumes, 13);
    cluster.kvctl(&format!("{two_volumes} --accept-risk --dry-run"), 10);
    cluster.write_spec("deletion_protection: true");
    assert_prints(&cluster.kvctl(&format!("{two_volumes} --accept-risk"), 13), "deletion_protection");
    assert_replaces(&cluster, "--replace-volume c1", &["node-c1", "vol-c1"]);
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws"]
fn instance_is_replaced_only_if_its_volume_is_really_gone() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    let [instance, volume] = ["node-b1", "vol-b1"].map(|name| resource_id(&cluster, name));
    bed.client().ec2("DeleteTags", &[("ResourceId.1", &volume), ("Tag.1.Key", "kvstore:cluster")]).xml();
    assert!(!cluster.kvctl(PLAN, 10).stdout.contains("repairs"));
    bed.client().ec2("DetachVolume", &[("VolumeId", &volume), ("InstanceId", &instance), ("Device", "/dev/sdf")]).xml();
    bed.client().ec2("DeleteVolume", &[("VolumeId", &volume)]).xml();
    cluster.up_killed_at(KillAfter, "TerminateInstances");
    cluster.kvctl(UP, 0);
    assert_ne!(resource_id(&cluster, "node-b1"), instance);
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws"]
fn volume_stays_if_another_node_fails_after_the_plan() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    let (before, hung) = (bed.inventory(), json!({ "hung_instances": [resource_id(&cluster, "node-b1")] }));
    // The first write takes the lock, after the plan has been confirmed.
    let effect = Meanwhile(Arc::new(move |client| client.configure(&hung)));
    let rule = FaultRule { actions: "PUT object", when: Trigger::First(1), effect };
    let run = cluster.run(&format!("{UP} --replace-volume c1"), vec![rule]);
    assert_prints(run.exits(13), "deleting the volume of c1 may lose data");
    assert_eq!(bed.proxy.hits(), [1]);
    assert_eq!(before.missing_in(&bed.inventory()), [""; 0]);
    // The refused request is not carried out later.
    assert_replaces(&cluster, "--replace-instance b1", &["node-b1"]);
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws"]
fn accept_outage_covers_neither_data_loss_nor_the_healthy_instances_of_a_repair() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.restrict_to_repairs();
    bed.client().configure(&json!({ "hung_instances": [resource_id(&cluster, "node-b1")] }));
    assert_prints(&cluster.kvctl(&format!("{UP} --replace-volume c1 --accept-outage"), 13), "may lose data");
    assert_prints(&cluster.kvctl(&format!("{UP} --replace-volume c1 --accept-risk"), 13), "c1 may still be serving");
    cluster.write_spec(LARGER_INSTANCE_TYPE);
    assert_replaces(&cluster, "--replace-instance b1 --accept-outage", &["node-a1", "node-b1", "node-c1"]);
    let replacement = ["TerminateInstances", "RunInstances"];
    let mut calls: Vec<String> = bed.proxy.changes().into_iter().map(|call| call.action).collect();
    calls.retain(|action| replacement.contains(&action.as_str()));
    calls.dedup();
    assert_eq!(calls, replacement.repeat(3));
    cluster.assert_converged("a1 b1 c1");
}
