//! Checks each output format of `verify`, using third-party parsers and the official SARIF schema.

use std::io::Write as _;
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{VERIFY, delete_flow_log};
use crate::emulator;
use crate::harness::{AwsTestBed, UP};

/// Returns a third-party validator's errors for a SARIF document, or an empty string if it is valid.
pub(super) fn sarif_errors(text: &str) -> String {
    let python = emulator::find_python().expect("there is an emulator, so there is its Python");
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/aws/verify");
    let mut child = Command::new(python)
        .args(["-B", &format!("{dir}/valid.py"), &format!("{dir}/sarif-schema-2.1.0.json")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Python starts");
    child.stdin.take().expect("piped").write_all(text.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    assert!(output.status.success(), "{}", output.status);
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "deep: aws-commands"]
fn sarif_jsonl_junit_and_markdown_reports_are_valid() {
    let Some(bed) = AwsTestBed::start() else { return };
    bed.kvctl(UP).exits(0);
    delete_flow_log(&bed);
    let render = |form: &str| bed.kvctl(&format!("{VERIFY} -o {form}")).exits(10).stdout.clone();

    let sarif = render("sarif");
    assert_eq!(sarif_errors(&sarif), "");
    let mut log: Value = serde_json::from_str(&sarif).expect("a document");
    let results = log["runs"][0]["results"].as_array().expect("results");
    assert_eq!(
        (results.len(), &results[0]["ruleId"], &results[0]["level"]),
        (1, &"KV-FLOW-001".into(), &"error".into())
    );
    let index = usize::try_from(results[0]["ruleIndex"].as_u64().expect("an index")).expect("small");
    assert_eq!(log["runs"][0]["tool"]["driver"]["rules"][index]["id"], "KV-FLOW-001");
    // Check that the validator can fail.
    log["runs"][0]["results"][0]["level"] = "catastrophe".into();
    assert!(sarif_errors(&log.to_string()).contains("catastrophe"));

    let lines: Vec<Value> =
        render("jsonl").lines().map(|line| serde_json::from_str(line).expect("a document a line")).collect();
    let [finding, end] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!((&finding["event"], &finding["id"]), (&"finding".into(), &"KV-FLOW-001".into()));
    assert_eq!((&end["event"], &end["exit_code"], &end["verdict"]), (&"end".into(), &10.into(), &"fail".into()));

    let junit = render("junit");
    assert_eq!(junit.matches("<failure ").count(), 1, "{junit}");
    assert_eq!(
        junit.matches("<testcase ").count() + 2,
        junit.matches("name=\"").count() - junit.matches("classname=\"").count()
    );
    let markdown = render("markdown");
    assert!(
        markdown.starts_with("## kvctl verify: FAIL\n") && markdown.contains("| high | KV-FLOW-001 |"),
        "{markdown}"
    );
}

#[test]
fn explain_describes_checks_and_suggests_ids_for_typos() {
    let Some(bed) = AwsTestBed::start() else { return };
    let all: Value = serde_json::from_str(&bed.kvctl("explain -o json").exits(0).stdout).expect("a document");
    let all = all.as_array().expect("a list").clone();
    assert!(all.len() > 30, "{}", all.len());
    for id in [&all[0], all.last().expect("some")].map(|one| one["id"].as_str().expect("an id")) {
        let reported = bed.kvctl(&format!("explain {id}"));
        assert!(reported.exits(0).stdout.starts_with(id), "{reported}");
    }
    let run = bed.kvctl("explain KV-FLOW-01");
    assert!(run.exits(2).stderr.contains("did you mean KV-FLOW-001"), "{run}");
}
