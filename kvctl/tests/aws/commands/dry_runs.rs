//! Preflight dry runs match the real requests, and can be skipped.
//!
//! Also covers instances that EC2 terminates right after launch, which no dry run can predict.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::references::{UP_FILE, write_spec};
use super::{reject_rule, run_expecting_refusal};
use crate::harness::{AwsTestBed, OPERATOR_ACCESS_KEY, UP};
use crate::proxy::RecordedCall;

/// The suffix of the placeholder id of a resource that does not exist yet.
const PLACEHOLDER_ID_SUFFIX: &str = "-00000000000000000";

fn request_fields(call: &RecordedCall) -> BTreeMap<&str, &str> {
    let pairs = call.form.split('&').filter_map(|pair| pair.split_once('='));
    // One placeholder represents all route tables of a new endpoint.
    pairs.filter(|(name, _)| !matches!(*name, "DryRun" | "ClientToken" | "RouteTableId.2" | "RouteTableId.3")).collect()
}

/// Asserts that each dry run of the last command was followed by the same request; returns their actions.
#[track_caller]
fn assert_dry_runs_match(bed: &AwsTestBed) -> BTreeSet<String> {
    let calls = bed.proxy.calls();
    let dry_runs = calls.iter().filter_map(|call| Some((call.action.strip_prefix("DryRun:")?, request_fields(call))));
    let check = |(action, dry): (&str, BTreeMap<&str, &str>)| {
        let real: Vec<_> = calls.iter().filter(|call| call.action == action).map(request_fields).collect();
        let same = |real: &BTreeMap<&str, &str>| {
            real.keys().eq(dry.keys())
                && dry.iter().all(|(name, value)| value.ends_with(PLACEHOLDER_ID_SUFFIX) || real[name] == *value)
        };
        assert!(real.iter().any(same), "dry run: {dry:?}\nreal: {real:?}");
        action.to_owned()
    };
    dry_runs.map(check).collect()
}

#[test]
#[ignore = "deep: aws-commands"]
fn dry_runs_match_real_requests_under_deny_policy() {
    let Some(bed) = AwsTestBed::start() else { return };
    let mut policy = bed.enforce_policy_parts(crate::harness::ALL_POLICY_PARTS, "");
    let unencrypted = json!({ "Bool": { "ec2:Encrypted": false } });
    let rule = json!({ "Effect": "Deny", "Action": "ec2:*", "Resource": "*", "Condition": unencrypted });
    policy["Statement"].as_array_mut().expect("statements").push(rule);
    bed.client().enforce(OPERATOR_ACCESS_KEY, &policy);
    bed.kvctl_with(UP, Vec::new(), 0).exits(0);
    assert!(assert_dry_runs_match(&bed).len() >= 18);

    // One plan that restores the flow log, replaces the instances, changes tags, and both adds and removes a zone.
    let flow_log = bed.client().ec2("DescribeFlowLogs", &[]).value("flowLogId");
    bed.client().ec2("DeleteFlowLogs", &[("FlowLogId.1", &flow_log)]).xml();
    write_spec(&bed, "zones: [us-east-1a, us-east-1b, us-east-1d]\ninstance_type: m6i.xlarge\ntags: {Team: storage}\n");
    bed.kvctl_with(&format!("{UP_FILE} --accept-outage --accept-risk"), Vec::new(), 0).exits(0);
    let dry_run_actions = assert_dry_runs_match(&bed);
    for action in ["CreateFlowLogs", "CreateTags", "DeleteSubnet", "RunInstances", "TerminateInstances"] {
        assert!(dry_run_actions.contains(action), "{action} is not in {dry_run_actions:?}");
    }
    bed.assert_nothing_denied();
}

#[test]
fn skip_preflight_avoids_denied_dry_runs() {
    let Some(bed) = AwsTestBed::start() else { return };
    let rules = || vec![reject_rule("DryRun:CreateVpc", 403, "UnauthorizedOperation", "no dry runs here")];
    run_expecting_refusal(&bed, UP, rules(), 15, &["not allowed: ec2:CreateVpc", "--skip-preflight"]);
    bed.kvctl_with(&format!("{UP} --skip-preflight --dry-run"), rules(), 0).exits(10);
    bed.kvctl_with(&format!("{UP} --skip-preflight"), rules(), 0).exits(0);
    assert_eq!(assert_dry_runs_match(&bed), BTreeSet::new());
}

#[test]
#[ignore = "deep: aws-commands"]
fn an_instance_terminated_at_launch_is_reported_with_ec2s_reason() {
    let Some(bed) = AwsTestBed::start() else { return };
    let key = "arn:aws:kms:us-east-1:123456789012:key/disabled";
    let reason = "Client.InvalidKMSKey.InvalidState: The KMS key provided is in an incorrect state";
    bed.client().configure(&json!({ "default_ebs_key": key, "launch_failure": reason }));
    let run = bed.kvctl(UP);
    for expected in [
        &format!("default EBS key {key}"),
        &format!("3 times and failed each time: EC2 terminated it: {reason}"),
        "`kms_key`",
    ] {
        assert!(run.exits(14).stderr.contains(expected), "{expected}: {run}");
    }
    bed.client().configure(&json!({ "default_ebs_key": "alias/aws/ebs", "launch_failure": "" }));
    assert!(!bed.kvctl(UP).exits(0).stderr.contains("default EBS key"));
}
