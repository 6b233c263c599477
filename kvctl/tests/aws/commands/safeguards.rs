//! `backups` and `alerts`: their resources, cost and drift, and switching them on a running cluster.
//!
//! Results are read directly from the emulator. The tests in `machine` run the jobs themselves.

use infra::user_data::scripts;
use testkit::run::KvctlRun;

use super::references::{UP_FILE, write_spec};
use super::run_expecting_refusal;
use crate::change::cluster::RunningAwsCluster;
use crate::harness::{AwsTestBed, DOWN};
use crate::instances::bed_with_node_addresses;

pub(crate) const GUARDED: &str = "backups: daily\nalerts: ops@example.com\n";
pub(crate) const BUCKET: &str = "/kvstore-dev-backups-123456789012-us-east-1";
pub(crate) const TOPIC: &str = "arn:aws:sns:us-east-1:123456789012:kvstore-dev-alerts";

#[track_caller]
pub(crate) fn assert_prints(run: &KvctlRun, fragments: &[&str]) {
    for fragment in fragments {
        assert!(run.stdout.contains(fragment), "it does not print {fragment:?}: {run}");
    }
}

/// Returns the numbers of alarms and of topics.
pub(crate) fn count_alerts(bed: &AwsTestBed) -> (usize, usize) {
    let (alarms, topics) = (bed.client().cloudwatch("DescribeAlarms", &[]), bed.client().sns("ListTopics", &[]));
    (alarms.body.matches("<AlarmName>").count(), topics.body.matches("<TopicArn>").count())
}

/// Returns how many instances have the backup timer, and how many the metrics timer.
pub(crate) fn count_timers(bed: &AwsTestBed) -> [usize; 2] {
    ["backup", "metrics"].map(|job| {
        let roots = std::fs::read_dir(bed.file("machines")).expect("the instances").flatten();
        roots.filter(|root| root.path().join(format!("etc/systemd/system/kvstore-{job}.timer")).exists()).count()
    })
}

#[test]
#[ignore = "deep: aws-commands"]
fn backups_and_alerts_are_created_repaired_and_removed_without_nat() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    write_spec(&bed, &format!("{GUARDED}nat: none\n"));
    let costs =
        ["\nsummary  1 vpc, ", "backups: add 0.99 USD a month", "alerts: 27 alarms and their metrics cost 9.41 USD"];
    assert_prints(bed.kvctl("cluster plan -f cluster.yaml").exits(10), &costs);
    assert_prints(bed.kvctl(UP_FILE).exits(0), &[&format!("s3:/{BUCKET}/daily/")]);
    assert_eq!(count_alerts(&bed), (27, 1));
    assert!(client.ec2("DescribeVpcEndpoints", &[]).body.contains("com.amazonaws.us-east-1.monitoring"));
    assert_eq!(client.s3("GET", &format!("{BUCKET}?versioning"), "").value("Status"), "Enabled");
    let instance = bed.inventory().id("kvstore-dev-node-a1").to_owned();
    let alarm = |role: &str| {
        client.cloudwatch("DescribeAlarms", &[("AlarmNames.member.1", &format!("kvstore-dev-alarm-{role}"))])
    };
    assert_eq!(alarm("a1-recover").value("Value"), instance);
    assert_eq!(alarm("unavailable").value("TreatMissingData"), "breaching", "in a total outage no node reports");
    assert!(alarm("lb-errors").value("Value").starts_with("app/kvstore-dev-alb/"));
    for (method, path, status) in [
        ("PUT", "/daily/one", 200),
        ("DELETE", "/daily/one", 403),
        ("DELETE", "/daily/one?versionId=1", 403),
        ("PUT", "?lifecycle", 403),
        ("PUT", "?versioning", 403),
    ] {
        assert_eq!(client.s3_for(&instance, method, &format!("{BUCKET}{path}")).status, status, "{method} {path}");
    }
    bed.kvctl("verify all").exits(0);

    client.cloudwatch("DisableAlarmActions", &[("AlarmNames.member.1", "kvstore-dev-alarm-backup")]).xml();
    client.s3("DELETE", &format!("{BUCKET}?lifecycle"), "");
    assert_prints(bed.kvctl("verify all").exits(10), &["KV-CLUSTER-004", "KV-S3-006"]);
    client.sns("Subscribe", &[("TopicArn", TOPIC), ("Protocol", "email"), ("Endpoint", "other@example.com")]).xml();
    client.ec2("TerminateInstances", &[("InstanceId.1", &instance)]).xml();
    write_spec(&bed, "backups: daily\nalerts: new@unconfirmed.example\nnat: none\n");
    assert_prints(bed.kvctl(UP_FILE).exits(0), &["new@unconfirmed.example gets no alerts until"]);
    assert_eq!(alarm("a1-recover").value("Value"), bed.inventory().id("kvstore-dev-node-a1"));
    assert_eq!(alarm("backup").value("ActionsEnabled"), "true");
    let subscribed = client.sns("ListSubscriptionsByTopic", &[("TopicArn", TOPIC)]).body;
    assert_eq!(["ops@", "new@", "other@"].map(|user| subscribed.contains(user)), [false, true, true]);

    assert_prints(bed.kvctl(DOWN).exits(0), &["kept      bucket kvstore-dev-backups-"]);
    assert_eq!(count_alerts(&bed), (0, 0));
    assert_eq!(client.s3("GET", &format!("{BUCKET}/daily/one"), "").status, 200);
    assert_eq!(bed.inventory().of_kind("bucket").len(), 1);
}

#[test]
fn backups_need_a_kvctl_for_the_instances() {
    let Some(bed) = AwsTestBed::start() else { return };
    assert_prints(bed.kvctl("cluster init --provider aws --to -").exits(0), &["\nbackups: \"daily\"", "\n# alerts: "]);
    let (kind, file) = other_architecture();
    std::fs::remove_file(bed.file("bin").join(file)).expect("removed");
    write_spec(&bed, &format!("instance_type: {kind}\n"));
    run_expecting_refusal(&bed, UP_FILE, Vec::new(), 2, &["needs a kvctl for Linux", file, "`backups: off`"]);
}

#[test]
#[ignore = "deep: aws-commands"]
fn up_without_a_local_kvctl_keeps_that_of_the_nodes() {
    let Some(bed) = AwsTestBed::start() else { return };
    let (kind, file) = other_architecture();
    write_spec(&bed, &format!("backups: daily\ninstance_type: {kind}\n"));
    bed.kvctl(UP_FILE).exits(0);
    std::fs::remove_file(bed.file("bin").join(file)).expect("removed");
    bed.kvctl("cluster plan -f cluster.yaml").exits(0);
    bed.kvctl(UP_FILE).exits(0);
}

/// Returns an instance type that cannot run this machine's kvctl, and the file name of the kvctl that it needs.
fn other_architecture() -> (&'static str, &'static str) {
    if cfg!(target_arch = "aarch64") { ("m6i.large", "kvctl-x86_64") } else { ("m7g.large", "kvctl-aarch64") }
}

#[test]
#[ignore = "deep: aws"]
fn jobs_are_switched_on_and_off_on_instances_of_an_earlier_release() {
    let Some((_turn, bed)) = bed_with_node_addresses() else { return };
    let cluster = RunningAwsCluster::start(&bed);
    // Earlier releases uploaded no boot script, and had other user data.
    let script = format!("{}/kvnode/{}/machine.sh", BUCKET.replace("backups", "artifacts"), scripts::BOOT.sha256());
    assert_eq!(bed.client().s3("DELETE", &script, "").status, 204);
    let instance = bed.inventory().id("kvstore-dev-node-a1").to_owned();
    let tag = [("ResourceId.1", instance.as_str()), ("Tag.1.Key", "kvstore:user-data"), ("Tag.1.Value", "0")];
    bed.client().ec2("CreateTags", &tag).xml();
    cluster.kvctl("cluster status", 0);
    cluster.kvctl("verify all", 0);
    assert!(bed.proxy.calls().iter().all(|call| call.action != "DescribeAlarms"), "old policies do not allow it");

    cluster.write_spec(GUARDED);
    cluster.kvctl(UP_FILE, 0);
    cluster.assert_replaced_one_at_a_time(0);
    assert_eq!((count_timers(&bed), count_alerts(&bed)), ([3, 3], (27, 1)));
    assert_prints(&cluster.kvctl("verify all", 0), &["KV-EC2-005"]);
    cluster.kvctl("token create app --role read", 0);

    cluster.write_spec("backups: off");
    cluster.up_killed_at(crate::proxy::FaultEffect::KillBefore, "DeleteTopic");
    assert_eq!(count_timers(&bed), [0, 0], "the jobs stop before they lose their permissions");
    assert_prints(&cluster.kvctl(UP_FILE, 0), &["off       backups, alerts, deletion_protection"]);
    assert_eq!((count_timers(&bed), count_alerts(&bed)), ([0, 0], (0, 0)));
    assert_eq!(bed.client().s3("HEAD", BUCKET, "").status, 200);
    cluster.assert_converged("a1 b1 c1");
}

#[test]
#[ignore = "deep: aws-commands"]
fn prometheus_is_checked_uploaded_and_kept_for_other_machines() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "prometheus: server\n");
    run_expecting_refusal(&bed, UP_FILE, Vec::new(), 2, &["`prometheus` in cluster.yaml", "linux-amd64"]);
    std::fs::write(bed.file("server"), "#!/bin/sh\n# Prometheus\n").expect("written");
    bed.kvctl(UP_FILE).exits(0);
    assert_prints(bed.kvctl("token list").exits(0), &["prometheus-on-nodes"]);
    std::fs::remove_file(bed.file("server")).expect("removed");
    bed.delete_state();
    assert!(bed.kvctl("cluster plan -f cluster.yaml").exits(0).stderr.contains("the nodes keep their Prometheus"));
    bed.kvctl(DOWN).exits(0);
    assert_eq!(bed.inventory().of_kind("bucket").len(), 0);
}
