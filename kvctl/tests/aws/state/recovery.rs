//! Operating a cluster from an empty state directory: repairs, deletion protection, and rebuilding from a backup.
//!
//! `terraform::state` runs the first scenario with the other engine.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use testkit::run::KvctlRun;

use super::{FETCH, UP, edit_record, read_parameter, running_instance, stored, terminate};
use crate::change::cluster::RunningAwsCluster;
use crate::commands::references::write_spec;
use crate::harness::{AwsTestBed, DOWN};
use crate::instances::{bed_with_node_addresses, write_daemon_wrapper};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const SETTING: &str = "drain-timeout = '7s'";

fn user_data(bed: &AwsTestBed, node: &str) -> String {
    let request = [("InstanceId", &*running_instance(bed, node)), ("Attribute", "userData")];
    let encoded = bed.client().ec2("DescribeInstanceAttribute", &request).value("value");
    String::from_utf8(STANDARD.decode(encoded).expect("base64")).expect("text")
}

pub(crate) fn repair_and_delete_without_secrets(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    write_spec(bed, "share_secrets: false\ndeletion_protection: true\n");
    kvctl(&format!("{UP} --engine {engine}")).exits(0);
    assert_eq!(stored(bed), (true, 0));
    let digest = kvctl::tools::digest::sha256(&bed.file("bin/kvnode")).expect("readable");
    let secrets =
        || ["ca.pem", "tokens", "nodes/b1/key.pem"].map(|name| read_parameter(bed, &format!("/kvstore-dev/{name}")));
    let before = (secrets(), running_instance(bed, "a1"));
    edit_record(bed.client(), |record| record["config"]["files"]["node-settings.toml"] = json!(SETTING));

    bed.delete_state();
    write_spec(bed, "");
    std::fs::write(bed.file("bin/kvnode"), "#!/bin/sh\n# another release\n").expect("written");
    kvctl("cluster status -f cluster.yaml").exits(0);
    terminate(bed, &["b1"]);
    kvctl(UP).exits(0);
    let script = user_data(bed, "b1");
    assert!(script.contains(&digest) && script.contains("rolling-restart.\ndrain-timeout = '\\''7s"), "{script}");
    assert_eq!((secrets(), running_instance(bed, "a1")), before);
    assert!(kvctl("certs renew").exits(15).stderr.contains("ca-key.pem is missing"));

    bed.delete_state();
    write_spec(bed, "deletion_protection: false\n");
    for line in [DOWN, "cluster down -f cluster.yaml --yes"] {
        assert!(kvctl(line).exits(13).stderr.contains("has deletion protection"), "{line}");
    }
    assert!(kvctl("cluster plan -f cluster.yaml").exits(10).stdout.contains("protection is turned OFF"));
    kvctl("cluster up -f cluster.yaml").exits(13);
    let dry = kvctl("cluster down -f cluster.yaml --dry-run");
    assert!(dry.exits(10).stderr.contains("has deletion protection"), "{dry}");
    for kept in ["bucket kvstore-dev-state-", "about 24.00 USD a month, with 300 GiB of volumes"] {
        assert!(dry.stdout.contains(kept), "{dry}");
    }
    terminate(bed, &["b1"]);
    kvctl("cluster unprotect -f cluster.yaml").exits(13);
    bed.kvctl_with("cluster unprotect -f cluster.yaml --yes", Vec::new(), 0).exits(0);
    assert!(bed.proxy.changes().iter().all(|call| call.action == "PUT object"));
    bed.delete_state();
    kvctl(DOWN).exits(0);
    assert_eq!(stored(bed), (false, 0));
}

#[test]
#[ignore = "deep: aws-commands"]
fn unshared_protected_cluster_is_repaired_from_an_empty_directory() {
    let Some(bed) = AwsTestBed::start() else { return };
    assert!(bed.kvctl("cluster init --provider aws --to -").exits(0).stdout.contains("\ndeletion_protection: true"));
    repair_and_delete_without_secrets(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws"]
fn replaced_instance_gets_the_rolled_binary_and_settings() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.kvctl(FETCH, 0);
    write_daemon_wrapper(&bed.file("next"), 2);
    std::fs::write(bed.file("more.toml"), format!("# why\n{SETTING}\n")).expect("written");
    cluster.kvctl("rolling-restart --upgrade next --config more.toml --dwell 0s", 0);
    cluster.kvctl("token rotate --end-old", 0);
    assert!(!cluster.kvctl("cluster status --state-dir second", 0).stdout.contains("were not asked"));
    terminate(&bed, &["b1"]);
    cluster.kvctl("cluster up --yes --state-dir second", 0);
    let root = bed.file("machines").join(running_instance(&bed, "b1"));
    let read = |path| std::fs::read_to_string(root.join(path)).expect("installed");
    assert!(read("usr/local/bin/kvnode").contains("release 2") && read("etc/kvstore/kvnode.toml").contains(SETTING));
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws"]
fn lost_cluster_is_rebuilt_with_its_tokens_and_ca() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    std::fs::write(bed.file("app"), cluster.kvctl("token create app", 0).stdout).expect("written");
    std::fs::write(bed.file("ca.pem"), read_parameter(&bed, "/kvstore-dev/ca.pem")).expect("written");
    bed.client().s3("PUT", "/vault", "");
    cluster.kvctl("backup s3://vault/kv/", 0);
    let restore = format!("{UP} --restore-from s3://vault/kv/");
    assert!(cluster.kvctl(&restore, 13).stderr.contains("still has the data"));

    cluster.kvctl("cluster down --yes", 0);
    let kept = bed.inventory();
    for node in ["a1", "b1", "c1"] {
        bed.client().ec2("DeleteVolume", &[("VolumeId", kept.id(&format!("kvstore-dev-vol-{node}")))]).xml();
    }
    for name in kept.of_kind("parameter").iter().filter_map(|line| line.split(' ').nth(1)) {
        bed.client().json("ssm", "AmazonSSM.DeleteParameter", &json!({ "Name": name })).json();
    }
    bed.client().s3("DELETE", "/kvstore-dev-backups-123456789012-us-east-1", "");
    bed.delete_state();
    let refused = cluster.kvctl("cluster down -f cluster.yaml --delete-data", 13);
    assert!(refused.stderr.contains("deletes the CA"), "{refused}");
    bed.delete_state();
    cluster.kvctl(&format!("{restore} --dry-run"), 10);
    assert!(bed.proxy.changes().is_empty());
    assert!(cluster.kvctl(&restore, 0).stderr.contains("the cluster is open to clients"));
    cluster.assert_converged("a1 b1 c1");
    cluster.kvctl("kv put key1 newer", 0);
    serde_json::from_str::<serde_json::Value>(&cluster.kvctl(&format!("{restore} -o json"), 0).stdout)
        .expect("one report");
    let get = "kv get key1 --endpoint https://10.0.0.11:8080 --ca-file ca.pem --token-file app --state-dir client";
    assert_eq!(cluster.kvctl(get, 0).stdout.trim(), "newer");
}

#[test]
#[ignore = "deep: aws"]
fn new_instances_of_a_lost_cluster_form_a_closed_ring_from_its_kept_parameters() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.kvctl("backup saved/", 0);

    // The mark stays after the restore, so an empty start must remove it.
    for choice in ["--restore-from saved/", "--start-empty"] {
        cluster.kvctl("cluster down --yes", 0);
        let kept = bed.inventory();
        for node in ["a1", "b1", "c1"] {
            bed.client().ec2("DeleteVolume", &[("VolumeId", kept.id(&format!("kvstore-dev-vol-{node}")))]).xml();
        }
        let was_closed = cluster.kvctl(&format!("{UP} {choice}"), 0).stderr.contains("the cluster is open to clients");
        assert_eq!(was_closed, choice != "--start-empty");
        assert_eq!(cluster.kvctl("kv list", 0).stdout.contains("key1"), choice != "--start-empty");
    }
}

#[test]
#[ignore = "deep: aws"]
fn machine_without_the_plugin_learns_of_an_unfinished_restore() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.kvctl("backup saved", 0);
    let restore = format!("{UP} --restore-from saved");
    let elsewhere = |line: &str| bed.kvctl(&format!("{line} -f cluster.yaml --state-dir second"));

    // The first run dies before the ring exists, and the second one after it.
    for actions in ["CreateVolume", "RegisterTargets"] {
        cluster.kvctl("cluster down --yes", 0);
        let kept = bed.inventory();
        for node in ["a1", "b1", "c1"] {
            bed.client().ec2("DeleteVolume", &[("VolumeId", kept.id(&format!("kvstore-dev-vol-{node}")))]).xml();
        }
        bed.kvctl_with(
            &restore,
            vec![FaultRule { actions, when: Trigger::First(1), effect: FaultEffect::KillAfter }],
            0,
        );
        bed.proxy.reset(Vec::new(), 0);

        let plain = elsewhere("cluster up --yes --start-empty --lock-timeout 5m");
        assert!(plain.exits(14).stderr.contains("--restore-from"), "{plain}");
        assert!(elsewhere("cluster status").exits(10).stdout.contains("restore is unfinished"));
        elsewhere("cluster plan").exits(10);

        cluster.kvctl(&restore, 0);
        cluster.assert_converged("a1 b1 c1");
        elsewhere("cluster status").exits(0);
        elsewhere("cluster up").exits(0);
    }
}

/// Follows the runbook for a lost machine, then rotates the CA with one step on each of two machines.
#[test]
#[ignore = "deep: aws"]
fn lost_secrets_are_replaced_and_a_colleague_finishes_a_rotation() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    cluster.kvctl("cluster share --stop", 0);
    super::copy_state(&bed, "second");
    bed.delete_state();
    for line in [UP, "token rotate --end-old", "certs rotate-ca --yes", "certs rotate-ca --finish --yes"] {
        cluster.kvctl(line, 0);
    }
    assert!(cluster.kvctl("certs renew --state-dir second", 13).stderr.contains("are not the current ones"));
    for line in ["cluster share --yes", "certs rotate-ca --yes", "certs rotate-ca --finish --yes --state-dir second"] {
        cluster.kvctl(line, 0);
    }
    assert!(!cluster.kvctl("cluster status", 0).stdout.contains("were not asked"));
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws-commands"]
fn a_new_machine_finds_the_clusters_of_the_account() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "");
    bed.kvctl(UP).exits(0);
    assert!(!bed.kvctl("cluster plan").exits(0).stderr.contains("cluster.yaml"), "the file is what was applied");
    bed.enforce_policy_parts("read-only", "");
    let list = |options: &str| {
        let run = bed.kvctl(&format!("cluster list -o jsonl {options}"));
        run.exits(0).stdout.lines().map(str::to_owned).collect::<Vec<_>>()
    };
    assert!(list("--state-dir second").is_empty());
    let found = list("--state-dir second --provider aws");
    assert!(
        matches!(&found[..], [row] if row.contains("kvstore-dev") && row.contains("3 running instances, 6 volumes")),
        "{found:?}"
    );
    assert_eq!(list("--provider aws"), list(""), "a known cluster is listed once");
    bed.assert_nothing_denied();
    assert!(list("--state-dir second --region eu-west-1").is_empty());
}
