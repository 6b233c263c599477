//! A cluster that has lost its instances or all its volumes: what `up`, `status` and `doctor` say and do.
//!
//! `terraform::state` runs the first scenario with the other engine.

use kvnode_runtime::clock;
use serde_json::{Value, json};
use testkit::run::{KILLED, KvctlRun};

use super::{BUCKET, UP, read_record, terminate};
use crate::commands::references::write_spec;
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed, DOWN};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const BACKUPS: &str = "kvstore-dev-backups-123456789012-us-east-1";
const NODES: [&str; 3] = ["a1", "b1", "c1"];

/// Deletes the volumes of nodes whose instances are terminated or terminating.
fn delete_volumes(bed: &AwsTestBed, nodes: &[&str]) {
    let inventory = bed.inventory();
    for node in nodes {
        let volume = [("VolumeId", inventory.id(&format!("kvstore-dev-vol-{node}")))];
        let is_deleted = (0..100).any(|_| {
            clock::pause_thread(std::time::Duration::from_millis(50));
            bed.client().ec2("DeleteVolume", &volume).status == 200
        });
        assert!(is_deleted, "the volume of {node} stays attached");
    }
}

#[track_caller]
fn assert_refused(bed: &AwsTestBed, run: &KvctlRun, backup: &str) {
    for fragment in ["has lost its data", "--restore-from", "--start-empty", backup] {
        assert!(run.exits(13).stderr.contains(fragment), "{fragment}: {run}");
    }
    assert!(bed.inventory().of_kind("volume").iter().all(|line| !line.contains("-vol-")), "{run}");
}

fn doctor_check(run: &KvctlRun, name: &str) -> Value {
    let checks: Vec<Value> = serde_json::from_str(&run.stdout).expect("a document");
    checks.into_iter().find(|check| check["check"] == name).unwrap_or_default()
}

pub(crate) fn lose_all_volumes(bed: &AwsTestBed, engine: &str, kvctl: impl Fn(&str) -> KvctlRun) {
    write_spec(bed, "backups: daily\n");
    bed.enforce_policy_parts(ALL_POLICY_PARTS, "-f cluster.yaml");
    kvctl(&format!("{UP} --engine {engine}")).exits(0);
    assert_eq!(doctor_check(&kvctl("doctor -o json"), "kvstore-dev: backup")["grade"], "unknown");
    let backup = format!("{BACKUPS}/daily/kvstore-dev-20260101T000000.000000Z.jsonl.zst");
    assert_eq!(bed.client().s3("PUT", &format!("/{backup}"), "keys").status, 200);
    terminate(bed, &NODES);
    assert!(kvctl("cluster status").exits(10).stdout.starts_with("UNAVAILABLE"));
    let doctor = kvctl("doctor -o json");
    assert_eq!(doctor_check(doctor.exits(10), "kvstore-dev: health")["grade"], "fail");
    assert_eq!(doctor_check(&doctor, "kvstore-dev: backup")["grade"], "ok");
    assert_eq!(doctor_check(&doctor, "ports"), Value::Null, "this machine runs no node");

    delete_volumes(bed, &NODES);
    bed.delete_state();
    assert_refused(bed, &kvctl(UP), &format!("s3://{backup}"));
    assert!(kvctl("cluster plan -f cluster.yaml").exits(10).stderr.contains("up requires --restore-from"));
    assert!(kvctl("cluster status -f cluster.yaml").exits(10).stdout.contains("its data is lost"));
    kvctl(&format!("{UP} --start-empty")).exits(0);
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws-commands"]
fn lost_volumes_are_replaced_only_on_request() {
    let Some(bed) = AwsTestBed::start() else { return };
    lose_all_volumes(&bed, "sdk", |line| bed.kvctl(line));
}

#[test]
#[ignore = "deep: aws"]
fn only_an_unfinished_first_up_or_a_deletion_permits_a_fresh_start() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "share_secrets: false\n");
    let kill = FaultRule { actions: "CreateVolume", when: Trigger::Always, effect: FaultEffect::KillBefore };
    assert_eq!(bed.kvctl_with(UP, vec![kill], 0).exit, KILLED);
    bed.kvctl_with(UP, Vec::new(), 0).exits(0);
    // From here on, the state is one that release 0.4.0 could have written.
    assert!(!read_record(bed.client()).to_string().contains("is_first_start"));

    bed.kvctl("cluster down --yes").exits(0);
    delete_volumes(&bed, &NODES[..2]);
    assert!(!bed.kvctl("cluster plan").exits(10).stderr.contains("lost"), "one volume is left");
    delete_volumes(&bed, &NODES[2..]);
    assert_refused(&bed, &bed.kvctl(UP), "knows of no backup");
    bed.kvctl("verify all --fix --yes");
    // Release 0.3.0 kept no state in AWS.
    bed.client().s3("DELETE", &format!("{BUCKET}/state.json"), "");
    bed.delete_state();
    assert_refused(&bed, &bed.kvctl(UP), "knows of no backup");

    bed.kvctl(DOWN).exits(0);
    bed.kvctl(UP).exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn status_without_the_nodes_rests_on_the_load_balancer() {
    let Some(bed) = AwsTestBed::start() else { return };
    let check = |exit, start: &str| {
        let run = bed.kvctl("cluster status");
        let headline = run.exits(exit).stdout.lines().next().unwrap_or_default();
        assert!(headline.starts_with(start) && headline.ends_with("(the nodes were not asked)"), "{run}");
    };
    write_spec(&bed, "");
    bed.kvctl(UP).exits(0);
    check(0, "HEALTHY  kvstore-dev: the load balancer finds 3 of 3 nodes ready");
    bed.client().configure(&json!({ "target_health": "unhealthy" }));
    check(10, "UNAVAILABLE  kvstore-dev: the load balancer finds 0 of 3 nodes ready");
    bed.client().configure(&json!({ "target_health": "healthy" }));
    terminate(&bed, &["a1"]);
    check(10, "DEGRADED  kvstore-dev: the load balancer finds 2 of 3 nodes ready");
    terminate(&bed, &["b1"]);
    check(10, "UNAVAILABLE  kvstore-dev: 1 of 3 nodes have a running instance");
}

#[test]
#[ignore = "deep: aws"]
fn status_without_the_nodes_and_a_load_balancer_is_unknown() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl("cluster up --provider aws --zones 1 --replicas 1 --accept-zone-outage --yes").exits(0);
    let run = bed.kvctl("cluster status");
    assert!(run.exits(11).stdout.starts_with("UNKNOWN") && run.stdout.contains("no load balancer"), "{run}");
}
