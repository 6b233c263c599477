//! `cluster up` adds, removes and replaces nodes of a running cluster, even when it is killed partway.
//!
//! Nodes are real processes that start and stop with their instances. `terraform::change` covers Terraform.

pub(crate) mod cluster;
mod existing_vpc;
pub(crate) mod foresight;
pub(crate) mod plan_rule;
pub(crate) mod repair;
pub(crate) mod schedule;
mod workflow;

use serde_json::{Value, json};

use self::cluster::{PLAN, RunningAwsCluster, UP};
use crate::commands::used_account::{restore_copy, volume_exists};
use crate::instances::{EmulatedInstance, bed_with_node_addresses, write_daemon_wrapper};
use crate::proxy::FaultEffect::{KillAfter, KillBefore};

pub(crate) const FOUR_NODES: &str = "zones: [{name: us-east-1a, nodes: 2}, us-east-1b, us-east-1c]";
pub(crate) const OTHER_ZONE: &str = "zones: [us-east-1a, us-east-1b, us-east-1d]";
pub(crate) const LARGER_INSTANCE_TYPE: &str = "instance_type: m6i.xlarge";
const OTHER_IMAGE: &str = "image: /aws/service/ami-amazon-linux-latest/al2023-ami-kernel-6.1-x86_64";

#[test]
#[ignore = "deep: aws-commands"]
fn node_joins_ring_after_launch_and_leaves_before_termination() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(FOUR_NODES);
    let plan: Value = serde_json::from_str(&cluster.kvctl(&format!("{PLAN} -o json"), 10).stdout).expect("a document");
    let nodes = &plan["nodes"];
    assert_eq!(nodes["ring"]["change"]["moves"], 8, "{nodes}");
    assert!(nodes["ring"]["bytes"].is_u64() && nodes["monthly_difference"].as_f64() > Some(50.0), "{nodes}");
    cluster.up_killed_at(KillAfter, "RegisterTargets");
    assert_eq!(cluster.ring(), "a1 b1 c1");
    cluster.kvctl(UP, 0);
    assert_eq!(cluster.ring(), "a1 a2 b1 c1");

    let copy = restore_copy(bed.client(), bed.inventory().id("kvstore-dev-vol-a2"));
    cluster.write_spec("");
    cluster.up_killed_at(KillBefore, "DeregisterTargets|TerminateInstances");
    assert_eq!(cluster.ring(), "a1 b1 c1");
    assert!(cluster.kvctl(UP, 0).stderr.contains(&format!("{copy} has the tags of a2")));
    assert!(volume_exists(bed.client(), &copy));
    bed.client().ec2("DeleteVolume", &[("VolumeId", &copy)]).xml();
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws"]
fn node_and_ring_commands_work_on_aws() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(FOUR_NODES);
    for (line, ring) in [
        (UP, "a1 a2 b1 c1"),
        ("node drain a2", "(a2) a1 b1 c1"),
        ("node undrain a2", "a1 a2 b1 c1"),
        ("node decommission a2", "a1 b1 c1"),
        ("ring abort", "a1 b1 c1"),
        (UP, "a1 a2 b1 c1"),
        ("node drain a1", "(a1) a2 b1 c1"),
        ("node replace a2", "a1 b1 c1"),
    ] {
        cluster.kvctl(line, 0);
        assert_eq!(cluster.ring(), ring, "{line}");
    }
    assert!(cluster.kvctl("ring history", 0).stdout.contains("a2"));
}

#[test]
#[ignore = "deep: aws"]
fn repair_and_compact_reach_each_node_through_its_own_tunnel() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    let report = |line: &str| serde_json::from_str::<Value>(&cluster.kvctl(line, 0).stdout).expect("JSON");
    let of_nodes = |report: &Value, field: &str| -> Vec<Option<u64>> {
        report["nodes"].as_array().expect("nodes").iter().map(|node| node[field].as_u64()).collect()
    };
    cluster.kvctl("kv delete gone --consistency all", 0);
    // A node numbers its repairs, so a node that was asked in place of another would skip numbers.
    let (first, second) = (report("repair -o json"), report("repair -o json"));
    let next: Vec<_> =
        of_nodes(&first, "number").into_iter().map(|number| Some(number.expect("a number") + 1)).collect();
    assert_eq!((next.len(), of_nodes(&second, "number")), (3, next), "{first} {second}");
    let compacted = report("compact --reclaim -o json");
    assert_eq!(of_nodes(&compacted, "tombstones_before"), [Some(1); 3], "{compacted}");
}

#[test]
#[ignore = "deep: aws"]
fn zone_and_node_changes_resume_after_up_is_killed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(OTHER_ZONE);
    // Subnets and volumes are deleted concurrently, so either may come first.
    let deletions = ["DeleteSubnet|DeleteVolume", "Delete*"];
    for call in ["CreateSubnet", "RunInstances", "AttachVolume", "TerminateInstances"].into_iter().chain(deletions) {
        cluster.up_killed_at(KillAfter, call);
    }
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 d1");
    cluster.write_spec("nodes_per_zone: 2");
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 a2 b1 b2 c1 c2");
    cluster.kvctl("cluster down --yes", 0);
}

#[test]
#[ignore = "deep: aws"]
fn stopped_cluster_can_change_zones() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.kvctl("cluster down --yes", 0);
    cluster.write_spec(OTHER_ZONE);
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 d1");
}

#[test]
#[ignore = "deep: aws"]
fn rolling_instance_replacement_resumes_after_up_is_killed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(OTHER_IMAGE);
    cluster.kvctl(UP, 0);
    cluster.assert_replaced_one_at_a_time(3);
    cluster.write_spec(&format!("{OTHER_IMAGE}\n{LARGER_INSTANCE_TYPE}"));
    for call in ["DeregisterTargets", "TerminateInstances", "RunInstances", "AttachVolume", "RegisterTargets"] {
        cluster.up_killed_at(KillAfter, call);
    }
    assert!(cluster.kvctl("rolling-restart --resume", 13).stderr.contains("kvctl cluster up"));
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 c1");
    assert!(bed.inventory().of_kind("instance").iter().all(|line| line.contains("m6i.xlarge")));
    assert_eq!(cluster.kvctl("ring history -o jsonl", 0).stdout.lines().count(), 1, "each node kept its store");
}

#[test]
#[ignore = "deep: aws"]
fn a_cluster_moves_to_graviton_one_node_at_a_time() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    move_to_graviton(&RunningAwsCluster::start(&bed));
}

/// Changes only `instance_type`. The daemon for arm64 is a stand-in here; the part `arm` of the deep tests runs a real
/// one.
pub(crate) fn move_to_graviton(cluster: &RunningAwsCluster<'_>) {
    write_daemon_wrapper(&cluster.bed.file("bin/kvnode-aarch64"), 64);
    cluster.write_spec("instance_type: m7g.large");
    cluster.kvctl(UP, 0);
    cluster.assert_replaced_one_at_a_time(3);
    cluster.assert_converged("a1 b1 c1");
    let programs = EmulatedInstance::all(cluster.bed).into_iter().map(|machine| machine.read("usr/local/bin/kvnode"));
    assert_eq!(programs.filter(|text| text.contains("release 64")).count(), 3);
    let instances = cluster.bed.client().ec2("DescribeInstances", &[]).body;
    assert_eq!(instances.matches("<architecture>arm64<").count(), 3);
}

#[test]
#[ignore = "deep: aws"]
fn unbootable_image_affects_one_instance_and_can_be_reverted() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    let before = bed.inventory();
    bed.client().configure(&json!({ "instances_boot": false }));
    cluster.write_spec(OTHER_IMAGE);
    for _ in 0..2 {
        cluster.kvctl(&format!("{UP} --timeout 15s"), 12);
    }
    bed.client().configure(&json!({ "instances_boot": true }));
    cluster.write_spec("");
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 c1");
    assert_eq!(before.missing_in(&bed.inventory()), ["kvstore-dev-node-a1"]);
}

#[test]
#[ignore = "deep: aws"]
fn dead_node_blocks_instance_replacement_but_can_be_removed() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.write_spec(FOUR_NODES);
    cluster.kvctl(UP, 0);
    bed.client().configure(&json!({ "instances_boot": false }));
    bed.client().ec2("TerminateInstances", &[("InstanceId.1", bed.inventory().id("kvstore-dev-node-a2"))]).xml();
    cluster.write_spec(&format!("{FOUR_NODES}\n{LARGER_INSTANCE_TYPE}"));
    cluster.kvctl(&format!("{UP} --timeout 10s"), 12);
    assert!(cluster.kvctl(UP, 13).stderr.contains("no instance was replaced: a2"));
    cluster.assert_replaced_one_at_a_time(0);
    cluster.write_spec("");
    cluster.kvctl(UP, 0);
    cluster.assert_converged("a1 b1 c1");
}
