//! A cluster with the alarms and the role of release 0.5.0, under the policies that that release printed.
//!
//! `terraform::safeguards` runs the same check with Terraform.

use serde_json::Value;
use testkit::run::KvctlRun;

use super::{ALARMS, count_muted};
use crate::commands::references::{UP_FILE, write_spec};
use crate::commands::safeguards::count_alerts;
use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY};

const METRICS_POLICY: [(&str, &str); 2] =
    [("RoleName", "kvstore-dev-role-nodes-us-east-1"), ("PolicyName", "publish-metrics")];
const EARLIER_DOCUMENT: &str = r#"{"Version": "2012-10-17", "Statement": [{
    "Effect": "Allow", "Action": ["cloudwatch:PutMetricData"], "Resource": ["*"],
    "Condition": {"StringEquals": {"cloudwatch:namespace": "kvstore/kvstore-dev"}}}]}"#;

/// Returns the union of some policies of release 0.5.0: parts of the operator's, or `nodes`.
pub(super) fn earlier_policy(names: &str) -> Value {
    let all: Value = serde_json::from_str(include_str!("../fixtures/policies-0.5.0.json")).expect("a JSON document");
    let statements: Vec<&Value> = names.split(' ').flat_map(|name| all[name].as_array().expect(name)).collect();
    serde_json::json!({ "Statement": statements })
}

fn put_metrics_policy(bed: &AwsTestBed, document: &str) {
    let [role, name] = METRICS_POLICY;
    bed.client().iam("PutRolePolicy", &[role, name, ("PolicyDocument", document)]).xml();
}

/// Takes a running cluster with alerts back to release 0.5.0. An operator repairs it, and an administrator upgrades it.
pub(crate) fn check_upgrade(bed: &AwsTestBed, kvctl: impl Fn(&str) -> KvctlRun) {
    let client = bed.client();
    put_metrics_policy(bed, EARLIER_DOCUMENT);
    for role in ["image", "a1-root-disk", "b1-root-disk", "c1-root-disk"] {
        client.cloudwatch("DeleteAlarms", &[("AlarmNames.member.1", &format!("kvstore-dev-alarm-{role}"))]).xml();
    }
    client.enforce(OPERATOR_ACCESS_KEY, &earlier_policy("read-only"));
    kvctl("cluster status").exits(0);
    kvctl("verify all").exits(0);

    client.cloudwatch("DisableAlarmActions", &[("AlarmNames.member.1", "kvstore-dev-alarm-unavailable")]).xml();
    client.ec2("TerminateInstances", &[("InstanceId.1", bed.inventory().id("kvstore-dev-node-a1"))]).xml();
    client.enforce(OPERATOR_ACCESS_KEY, &earlier_policy("read-only operate secrets"));
    let repair = kvctl(UP_FILE);
    assert!(repair.exits(0).stderr.contains("the nodes' role was not updated"), "{repair}");
    assert_eq!([count_alerts(bed).0, count_muted(client)], [ALARMS, 0]);

    client.enforce(OPERATOR_ACCESS_KEY, &earlier_policy("read-only operate secrets setup"));
    kvctl(UP_FILE).exits(0);
    assert!(client.iam("GetRolePolicy", &METRICS_POLICY).body.contains("StartInstances"));
    kvctl("cluster plan").exits(0);
}

#[test]
#[ignore = "deep: aws-commands"]
fn cluster_of_release_0_5_works_under_its_policies_and_is_upgraded() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "alerts: ops@example.com\n");
    bed.client().enforce(OPERATOR_ACCESS_KEY, &earlier_policy(crate::harness::ALL_POLICY_PARTS));
    bed.kvctl(UP_FILE).exits(0);
    check_upgrade(&bed, |line| bed.kvctl(line));

    // Any other document is drift.
    put_metrics_policy(&bed, &EARLIER_DOCUMENT.replace("kvstore-dev", "other"));
    bed.kvctl("cluster plan").exits(10);
}
