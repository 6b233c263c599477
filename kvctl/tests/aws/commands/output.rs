//! Machine-readable output: JSON documents, event streams and exit codes.

use serde_json::Value;

use super::{reject_rule, run_expecting_refusal};
use crate::harness::{AwsTestBed, DOWN, PLAN, UP};
use crate::sample::pick_evenly;

const STATUS: &str = "cluster status kvstore-dev --provider aws";

/// Commands with their exit codes before `up`, after `up` and after `down`.
const COMMANDS: [(&str, [i32; 3]); 8] = [
    ("cluster plan --provider aws", [10, 0, 10]),
    ("cluster status kvstore-dev --provider aws", [10, 0, 10]),
    ("cluster list", [0, 0, 0]),
    ("cluster up --provider aws --dry-run", [10, 0, 10]),
    ("cluster up --provider aws", [13, 0, 13]),
    ("cluster down kvstore-dev --provider aws --dry-run", [0, 10, 0]),
    ("cluster down kvstore-dev --provider aws", [0, 13, 0]),
    ("cluster status nobody --provider aws", [2, 2, 2]),
];

#[test]
#[ignore = "deep: aws"]
fn json_output_is_one_document_and_jsonl_ends_with_exit_code() {
    let Some(bed) = AwsTestBed::start() else { return };
    for (when, change) in [(0, None), (1, Some(UP)), (2, Some(DOWN))] {
        if let Some(change) = change {
            assert_event_stream(&bed, &format!("{change} -o jsonl"), 0);
        }
        for (line, exits) in pick_evenly(COMMANDS, 2) {
            let exit = exits[when];
            let run = bed.kvctl(&format!("{line} -o json"));
            run.exits(exit);
            if matches!(exit, 0 | 10) {
                let document: Result<Value, _> = serde_json::from_str(&run.stdout);
                assert!(document.is_ok(), "{line}: {run}");
            } else {
                assert_eq!(run.stdout, "", "{line}: {run}");
                assert!(run.stderr.starts_with("error: ") || run.stderr.contains("\nerror: "), "{line}: {run}");
            }
            if !line.contains("list") && exit != 2 {
                assert_event_stream(&bed, &format!("{line} -o jsonl"), exit);
            }
        }
    }
}

#[test]
#[ignore = "deep: aws-commands"]
fn closed_pipes_change_no_exit_code_or_effect() {
    let Some(bed) = AwsTestBed::start() else { return };
    let closed_pipe = || std::io::pipe().expect("a pipe").1;
    for (line, exit, verdict) in [(PLAN, 10, "ABSENT"), (UP, 0, "HEALTHY"), (DOWN, 0, "ABSENT"), (STATUS, 10, "ABSENT")]
    {
        let status = bed.command(&format!("{line} -o jsonl")).stdout(closed_pipe()).stderr(closed_pipe()).status();
        assert_eq!(status.expect("kvctl runs").code(), Some(exit), "{line}");
        let after = bed.kvctl(STATUS);
        assert!(after.stdout.contains(verdict), "{line}: {after}");
    }
}

/// Asserts that every output line is JSON and that the last one carries the exit code.
fn assert_event_stream(bed: &AwsTestBed, line: &str, exit: i32) {
    let run = bed.kvctl(line);
    run.exits(exit);
    let events: Vec<Value> =
        run.stdout.lines().map(|text| serde_json::from_str(text).unwrap_or_else(|_| panic!("{text}: {run}"))).collect();
    let last = events.last().unwrap_or_else(|| panic!("{line}: {run}"));
    assert_eq!((&last["event"], &last["exit_code"]), (&Value::from("end"), &Value::from(exit)), "{line}");
}

#[test]
#[ignore = "deep: aws-commands"]
fn status_distinguishes_absent_healthy_drifted_and_unknown() {
    let Some(bed) = AwsTestBed::start() else { return };
    let verdict = |exit: i32| {
        let run = bed.kvctl_with(&format!("{STATUS} -o json"), Vec::new(), 0);
        run.exits(exit);
        super::assert_no_changes(&bed, &run);
        let document: Value = serde_json::from_str(&run.stdout).expect("a document");
        (document["verdict"].as_str().unwrap_or_default().to_owned(), document["reasons"].to_string())
    };
    assert_eq!(verdict(10).0, "ABSENT");
    bed.kvctl(UP).exits(0);
    assert_eq!(verdict(0), ("HEALTHY".to_owned(), "[]".to_owned()));
    let census = bed.inventory();
    bed.client().ec2("StopInstances", &[("InstanceId.1", census.id("kvstore-dev-node-a1"))]).xml();
    bed.client().ec2("DeleteFlowLogs", &[("FlowLogId.1", census.id("kvstore-dev-fl-vpc"))]).xml();
    let (word, reasons) = verdict(10);
    assert_eq!(word, "DEGRADED");
    assert!(reasons.contains("1 missing") && reasons.contains("not as desired"), "{reasons}");
    let rule = reject_rule("DescribeFlowLogs", 403, "UnauthorizedOperation", "You may not.");
    run_expecting_refusal(&bed, STATUS, vec![rule], 11, &["UNKNOWN", "ec2:DescribeFlowLogs"]);
}

#[test]
#[ignore = "deep: aws-commands"]
fn list_shows_cluster_between_up_and_down() {
    let Some(bed) = AwsTestBed::start() else { return };
    let listed = |exists: bool| {
        let run = bed.kvctl_with("cluster list -o json", Vec::new(), 0);
        run.exits(0);
        assert_eq!(bed.proxy.calls().len(), 0, "it asks nobody");
        let document: Value = serde_json::from_str(&run.stdout).expect("a document");
        let row = document.as_array().and_then(|rows| rows.iter().find(|row| row["name"] == "kvstore-dev").cloned());
        assert_eq!(row.is_some(), exists, "{run}");
        row.unwrap_or_default()
    };
    listed(false);
    bed.kvctl(UP).exits(0);
    let row = listed(true);
    assert_eq!((&row["provider"], &row["state"]), (&Value::from("aws"), &Value::from("aws us-east-1 123456789012")));
    assert_eq!(row["current"], true);
    bed.kvctl(DOWN).exits(0);
    listed(false);
}

#[test]
fn unknown_cluster_name_is_a_usage_error() {
    let Some(bed) = AwsTestBed::start() else { return };
    for command in ["plan", "up --yes", "status", "down --yes"] {
        let run = run_expecting_refusal(
            &bed,
            &format!("cluster {command} nobody --provider aws"),
            Vec::new(),
            2,
            &["nobody", "-f"],
        );
        assert_eq!(bed.proxy.calls().len(), 0, "{run}");
    }
    std::fs::write(bed.file("cluster.yaml"), "provider: aws\nproject: shop\n").expect("it is written");
    let expected = ["shop-dev", "kvstore-dev"];
    run_expecting_refusal(&bed, "cluster plan kvstore-dev -f cluster.yaml", Vec::new(), 2, &expected);
}
