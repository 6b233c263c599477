//! Alerts are delivered, and only when something is wrong.
//!
//! This file tests the topic and the warm-up of new alarms. `replay` evaluates the alarms on real metrics, `retirement`
//! runs the rest of the metrics job, and `upgrade` starts from a cluster of release 0.5.0.

mod replay;
mod retirement;
pub(crate) mod upgrade;

use serde_json::json;
use testkit::run::KvctlRun;

use crate::client::EmulatorClient;
use crate::commands::references::{UP_FILE, write_spec};
use crate::commands::safeguards::{TOPIC, assert_prints, count_alerts};
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed};

const ALARMS: usize = 27;

fn count_muted(client: EmulatorClient) -> usize {
    client.cloudwatch("DescribeAlarms", &[]).body.matches("<ActionsEnabled>false<").count()
}

fn set_state(client: EmulatorClient, state: &str) {
    let alarm = [("AlarmName", "kvstore-dev-alarm-unavailable"), ("StateValue", state), ("StateReason", "a test")];
    client.cloudwatch("SetAlarmState", &alarm).xml();
}

/// Asserts that no alarm fires, although none is muted.
#[track_caller]
fn assert_quiet(client: EmulatorClient) {
    let alarms = client.cloudwatch("DescribeAlarms", &[]).body;
    assert!(alarms.contains("<StateValue>INSUFFICIENT_DATA<") && !alarms.contains("<StateValue>ALARM<"), "{alarms}");
    assert_eq!(count_muted(client), 0);
}

/// Runs the first `up`, during which no node reports.
pub(crate) fn check_quiet_creation(bed: &AwsTestBed, up: impl Fn() -> KvctlRun) {
    write_spec(bed, "alerts: ops@unconfirmed.example\n");
    bed.enforce_policy_parts(ALL_POLICY_PARTS, "-f cluster.yaml");
    bed.client().configure(&json!({ "metrics_missing": true }));

    up().exits(0);

    assert_eq!(count_alerts(bed), (ALARMS, 1));
    assert_quiet(bed.client());
    bed.client().configure(&json!({ "metrics_missing": false }));
}

pub(crate) fn check_added_subscription_survives(bed: &AwsTestBed, kvctl: impl Fn(&str) -> KvctlRun) {
    let client = bed.client();
    client.sns("Subscribe", &[("TopicArn", TOPIC), ("Protocol", "email"), ("Endpoint", "other@example.com")]).xml();
    assert_prints(kvctl("cluster down --yes").exits(0), &["1 topic: kvstore-dev-alerts", "about 24.40 USD a month"]);
    assert_eq!(count_alerts(bed), (0, 1));
    assert_prints(kvctl("cluster status").exits(10), &["ABSENT"]);
    kvctl(UP_FILE).exits(0);
    assert!(client.sns("ListSubscriptionsByTopic", &[("TopicArn", TOPIC)]).body.contains("other@example.com"));
    bed.assert_nothing_denied();
}

#[test]
#[ignore = "deep: aws-commands"]
fn failed_up_leaves_no_alarm_muted() {
    let Some(bed) = AwsTestBed::start() else { return };
    write_spec(&bed, "alerts: ops@example.com\n");
    bed.client().configure(&json!({ "metrics_missing": true, "full_zones": ["us-east-1c"] }));

    let run = bed.kvctl(UP_FILE);

    assert!(run.exit != 0 && run.stderr.contains("capacity"), "{run}");
    assert_quiet(bed.client());
}

#[test]
#[ignore = "deep: aws-commands"]
fn new_alarms_warm_up_and_undeliverable_alerts_are_reported() {
    let Some(bed) = AwsTestBed::start() else { return };
    let client = bed.client();
    check_quiet_creation(&bed, || bed.kvctl(UP_FILE));
    set_state(client, "ALARM");
    assert_prints(bed.kvctl("cluster status").exits(0), &["alarm-unavailable is firing", "example is unconfirmed"]);
    check_added_subscription_survives(&bed, |line| bed.kvctl(line));

    let pager = "arn:aws:sns:us-east-1:123456789012:pager";
    write_spec(&bed, &format!("alerts: {pager}\n"));
    assert_prints(bed.kvctl(UP_FILE).exits(0), &["pager was not checked"]);
    bed.enforce_policy_parts("read-only", "");
    assert_prints(bed.kvctl("cluster status").exits(10), &["pager does not exist"]);
    client.sns("CreateTopic", &[("Name", "pager")]).xml();
    assert_prints(bed.kvctl("cluster status").exits(10), &["pager has no confirmed subscription"]);
    client.sns("Subscribe", &[("TopicArn", pager), ("Protocol", "email"), ("Endpoint", "ops@example.com")]).xml();
    bed.kvctl("cluster status").exits(0);
    let key = [("TopicArn", pager), ("AttributeName", "KmsMasterKeyId"), ("AttributeValue", "alias/aws/sns")];
    client.sns("SetTopicAttributes", &key).xml();
    assert_prints(bed.kvctl("cluster status").exits(10), &["pager is encrypted with alias/aws/sns"]);
}
