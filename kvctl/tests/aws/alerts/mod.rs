//! Alerts are delivered, and only when something is wrong.
//!
//! This file tests the topic and the muting of new alarms. `replay` evaluates the alarms on real metrics.

mod replay;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::client::EmulatorClient;
use crate::commands::references::{UP_FILE, write_spec};
use crate::commands::safeguards::{TOPIC, assert_prints, count_alerts};
use crate::harness::{ALL_POLICY_PARTS, AwsTestBed, KvctlRun};
use crate::proxy::{FaultEffect, FaultRule, Trigger};

const ALARMS: usize = 22;

fn count_muted(client: EmulatorClient) -> usize {
    client.cloudwatch("DescribeAlarms", &[]).body.matches("<ActionsEnabled>false<").count()
}

fn set_state(client: EmulatorClient, state: &str) {
    let alarm = [("AlarmName", "kvstore-dev-alarm-unavailable"), ("StateValue", state), ("StateReason", "a test")];
    client.cloudwatch("SetAlarmState", &alarm).xml();
}

/// Runs the first `up`, during which an alarm fires for lack of data and ends some polls later.
pub(crate) fn check_quiet_creation(bed: &AwsTestBed, up: impl Fn() -> KvctlRun) {
    write_spec(bed, "alerts: ops@unconfirmed.example\n");
    bed.enforce_policy_parts(ALL_POLICY_PARTS, "-f cluster.yaml");
    let muted_polls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&muted_polls);
    let end_later = move |client: EmulatorClient| {
        let is_firing = client.cloudwatch("DescribeAlarms", &[]).body.contains("<StateValue>ALARM<");
        if is_firing && count_muted(client) == ALARMS && counter.fetch_add(1, Ordering::Relaxed) == 4 {
            set_state(client, "OK");
        }
    };
    let rules = vec![
        FaultRule {
            actions: "SendCommand",
            when: Trigger::First(1),
            effect: FaultEffect::Meanwhile(Arc::new(|client| set_state(client, "ALARM"))),
        },
        FaultRule {
            actions: "DescribeAlarms",
            when: Trigger::Always,
            effect: FaultEffect::Meanwhile(Arc::new(end_later)),
        },
    ];
    bed.proxy.reset(rules, 0);
    let run = up();
    bed.proxy.reset(Vec::new(), 0);
    run.exits(0);
    assert_eq!([muted_polls.load(Ordering::Relaxed), count_muted(bed.client())], [5, 0], "{run}");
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
fn new_alarms_are_muted_and_undeliverable_alerts_are_reported() {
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
