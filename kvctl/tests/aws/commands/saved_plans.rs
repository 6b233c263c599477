//! A saved plan is applied exactly as written, or not at all.

use std::collections::BTreeSet;

use serde_json::Value;

use super::run_expecting_refusal;
use crate::harness::{AwsTestBed, UP};

const SAVE_PLAN: &str = "cluster plan --provider aws --out plan.json";
const APPLY_PLAN: &str = "cluster up --provider aws --yes --plan plan.json -o jsonl";

fn format_resource_key(value: &Value) -> String {
    format!("{}/{}", value["kind"].as_str().unwrap_or_default(), value["role"].as_str().unwrap_or_default())
}

/// Causes drift by changing the log group's retention.
fn set_log_retention(bed: &AwsTestBed, days: u32) {
    let group = serde_json::json!({ "logGroupName": "kvstore-dev-lg-flow-logs", "retentionInDays": days });
    let reply = bed.client().json("logs", "Logs_20140328.PutRetentionPolicy", &group);
    assert_eq!(reply.status, 200, "{}", reply.body);
}

#[test]
fn saved_plan_applies_exactly_its_steps() {
    let Some(bed) = AwsTestBed::start() else { return };
    let plan: Value = serde_json::from_str(&bed.kvctl(&format!("{SAVE_PLAN} -o json")).exits(10).stdout).expect("JSON");
    let steps = plan["plan"]["steps"].as_array().expect("steps");
    let planned: BTreeSet<String> = steps.iter().map(|step| format_resource_key(&step["key"])).collect();
    let run = bed.kvctl(APPLY_PLAN);
    run.exits(0);
    let events = run.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let done: Vec<String> =
        events.filter(|event| event["event"] == "done").map(|event| format_resource_key(&event["key"])).collect();
    assert_eq!(done.len(), steps.len(), "{run}");
    assert_eq!(done.into_iter().collect::<BTreeSet<_>>(), planned, "{run}");
    bed.kvctl(super::PLAN_JSON).exits(0);
}

#[test]
#[ignore = "deep: aws"]
fn stale_saved_plan_is_refused() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    set_log_retention(&bed, 1);
    bed.kvctl(SAVE_PLAN).exits(10);
    set_log_retention(&bed, 3);
    run_expecting_refusal(&bed, APPLY_PLAN, Vec::new(), 13, &["plan again", "nothing was changed"]);
    bed.kvctl(SAVE_PLAN).exits(10);
    bed.kvctl(APPLY_PLAN).exits(0);
    // A plan that has been applied does not repair the same drift again.
    set_log_retention(&bed, 3);
    run_expecting_refusal(&bed, APPLY_PLAN, Vec::new(), 13, &["plan again"]);
}

#[test]
#[ignore = "deep: aws"]
fn invalid_or_foreign_plan_file_is_refused() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(SAVE_PLAN).exits(10);
    let text = std::fs::read_to_string(bed.file("plan.json")).expect("it was written");
    let other = text.replacen("\"kvstore-dev\"", "\"kvstore-prod\"", 1);
    for (content, exit, expected) in [
        (Some(other.as_str()), 2, "kvstore-prod"),
        (Some("{}"), 2, "is not a saved plan"),
        (Some("not a plan"), 2, "is not a saved plan"),
        (Some(text.replacen("\"format\": 2", "\"format\": 1", 1).as_str()), 2, "has format 1"),
        (None, 2, "--out FILE"),
    ] {
        match content {
            Some(content) => std::fs::write(bed.file("plan.json"), content).expect("it is written"),
            None => std::fs::remove_file(bed.file("plan.json")).expect("it was there"),
        }
        run_expecting_refusal(&bed, APPLY_PLAN, Vec::new(), exit, &[expected]);
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn up_and_down_require_confirmation() {
    let Some(bed) = AwsTestBed::start() else { return };
    run_expecting_refusal(&bed, "cluster up --provider aws", Vec::new(), 13, &["--yes"]);
    bed.kvctl(SAVE_PLAN).exits(10);
    run_expecting_refusal(&bed, "cluster up --provider aws --plan plan.json", Vec::new(), 13, &["--yes"]);
    bed.kvctl(UP).exits(0);
    run_expecting_refusal(&bed, "cluster down kvstore-dev --provider aws", Vec::new(), 13, &["--yes"]);
}
