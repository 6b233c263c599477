//! Renders a report with every kind of finding in every format.

use super::*;
use crate::resource::Kind;
use crate::verify::finding::{FindingAcceptance, FindingSubject};

fn subject(kind: Option<Kind>, id: &str, name: &str) -> FindingSubject {
    FindingSubject { kind, id: id.to_owned(), name: name.to_owned() }
}

fn open_port_finding() -> Finding {
    Finding {
        id: "KV-SG-004".to_owned(),
        severity: Severity::High,
        status: FindingStatus::Fail,
        summary: "the whole internet reaches the nodes' peer port".to_owned(),
        resource: subject(Some(Kind::SecurityGroup), "sg-0d1", "kvstore-dev-sg-nodes"),
        witness: Some(Witness {
            protocol: "tcp".to_owned(),
            source: "203.0.113.9".to_owned(),
            source_port: 40_000,
            destination: "10.0.1.17".to_owned(),
            destination_port: 7946,
            passes: true,
            arrives: None,
            stopped_by: None,
            packet: None,
        }),
        because: vec!["sgr-0a1".to_owned(), "sgr-0a2".to_owned()],
        intended: "7946/tcp from kvstore-dev-sg-nodes only".to_owned(),
        fix: "revoke sgr-0a1, sgr-0a2".to_owned(),
        desired: Vec::new(),
        fingerprint: "KV-SG-004/nodes/in/tcp/7946".to_owned(),
        things: Vec::new(),
        location: None,
        traffic: None,
        extent: crate::verify::extent::Extent::default(),
        suppressed_by: Vec::new(),
        accepted: None,
    }
}

fn unknown_finding(id: &str) -> Finding {
    Finding {
        id: id.to_owned(),
        severity: Severity::Medium,
        status: FindingStatus::Unknown,
        summary: "could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)".to_owned(),
        resource: subject(None, "DescribeFlowLogs", ""),
        witness: None,
        because: Vec::new(),
        intended: "the network's traffic is recorded".to_owned(),
        fix: "allow DescribeFlowLogs, then verify again".to_owned(),
        desired: Vec::new(),
        fingerprint: format!("{id}/unseen/DescribeFlowLogs"),
        things: Vec::new(),
        location: None,
        traffic: None,
        extent: Default::default(),
        suppressed_by: Vec::new(),
        accepted: None,
    }
}

fn finding_with_markup() -> Finding {
    Finding {
        id: "KV-TAG-002".to_owned(),
        severity: Severity::Low,
        summary: "the name is <b>|`x`</b> &\u{1}\"more\"".to_owned(),
        resource: subject(Some(Kind::Subnet), "(missing)", "kvstore-dev"),
        witness: None,
        because: Vec::new(),
        accepted: Some(FindingAcceptance {
            by: "waiver".to_owned(),
            reason: "renamed in March".to_owned(),
            until: Some("2026-03-31".to_owned()),
        }),
        ..open_port_finding()
    }
}

fn check_result(id: &str, outcome: CheckOutcome, findings: usize) -> CheckResult {
    CheckResult { id: id.to_owned(), title: format!("what {id} asks"), outcome, findings }
}

fn report_of(checks: Vec<CheckResult>, findings: Vec<Finding>) -> VerifyReport {
    let mut report = VerifyReport { verdict: VerifyVerdict::Pass, checks, findings, suppressed: Vec::new() };
    report.sort_and_update_verdict();
    report
}

fn document() -> VerifyDocument {
    let checks = vec![
        check_result("KV-SG-003", CheckOutcome::Pass, 0),
        check_result("KV-SG-004", CheckOutcome::Fail, 1),
        check_result("KV-REACH-002", CheckOutcome::Skipped, 0),
        check_result("KV-TAG-002", CheckOutcome::Fail, 1),
        check_result("KV-FLOW-001", CheckOutcome::Unknown, 1),
        check_result("KV-FLOW-002", CheckOutcome::Unknown, 1),
    ];
    let findings = vec![
        open_port_finding(),
        unknown_finding("KV-FLOW-001"),
        unknown_finding("KV-FLOW-002"),
        finding_with_markup(),
    ];
    let report = report_of(checks, findings);
    let taken = "2026-01-01T14:02:11Z".to_owned();
    VerifyDocument {
        exit_code: 10,
        ..VerifyDocument::new(report, "kvstore-dev".to_owned(), ReportSource::Live, taken, 9)
    }
}

fn paint_plain(_: ReportHighlight, word: &str) -> String {
    word.to_owned()
}

#[test]
fn screen_puts_reachable_findings_first_and_says_what_it_omits() {
    let mut reachable = Finding { id: "KV-SG-001".to_owned(), severity: Severity::Medium, ..open_port_finding() };
    reachable.witness.as_mut().expect("a witness").arrives = Some(true);
    let findings = vec![open_port_finding(), finding_with_markup(), reachable, unknown_finding("KV-FLOW-001")];
    let report = VerifyReport { verdict: VerifyVerdict::Fail, checks: Vec::new(), findings, suppressed: Vec::new() };
    let document = VerifyDocument::new(report, "dev".to_owned(), ReportSource::Live, String::new(), 0);
    let last_lines = |rows: usize| {
        let room = ReportRoom { rows, count_rows: &|text| text.lines().count() };
        let text = render_screen(&document, &|_, word| word.to_owned(), &room);
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[1].starts_with("MEDIUM  KV-SG-001") && lines[6].contains("fix"), "{text}");
        lines[7..].join("\n")
    };

    assert_eq!(last_lines(0), "and 3 more (1 high, 1 unknown, 1 accepted); to list all, add --verbose");
    insta::assert_snapshot!(last_lines(9), @r"
    HIGH  KV-SG-004  the whole internet reaches the nodes' peer port (kvstore-dev-sg-nodes)
    and 2 more (1 unknown, 1 accepted); to list all, add --verbose
    ");
    assert!(last_lines(11).ends_with("accepted by waiver)\nfor the evidence and fix of each finding, add --verbose"));
    assert!(last_lines(usize::MAX).ends_with("renamed in March"));
}

#[test]
fn table_shows_verdict_then_evidence() {
    insta::assert_snapshot!(render_table(&document(), &paint_plain), @r#"
    FAIL  1 finding, 1 accepted, 1 check passed, 2 could not be determined, 1 skipped  kvstore-dev, live, read 14:02:11, 9 calls
    HIGH  KV-SG-004  the whole internet reaches the nodes' peer port
          resource   security group kvstore-dev-sg-nodes (sg-0d1)
          witness    tcp 203.0.113.9:40000 → 10.0.1.17:7946 passes
          because    sgr-0a1, sgr-0a2
          intended   7946/tcp from kvstore-dev-sg-nodes only
          fix        revoke sgr-0a1, sgr-0a2
    UNKNOWN  KV-FLOW-001, KV-FLOW-002  could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)
          fix        allow DescribeFlowLogs, then verify again
    LOW  KV-TAG-002  the name is <b>|`x`</b> & "more"
          resource   subnet kvstore-dev (missing)
          intended   7946/tcp from kvstore-dev-sg-nodes only
          fix        revoke sgr-0a1, sgr-0a2
          accepted   by waiver until 2026-03-31: renamed in March
    "#);
}

#[test]
fn table_without_findings_is_one_line() {
    let checks = vec![check_result("KV-SG-003", CheckOutcome::Pass, 0)];
    let report = report_of(checks, Vec::new());
    let document = VerifyDocument::new(report, "dev".to_owned(), ReportSource::TerraformPlan, String::new(), 0);
    insta::assert_snapshot!(render_table(&document, &paint_plain), @"PASS  1 check passed                                    dev, terraform-plan");
}

#[test]
fn table_colours_labels_by_severity() {
    let painted = render_table(&document(), &|mark, word| format!("<{mark:?} {word}>"));
    for expected in ["<Bad FAIL>", "<Bad HIGH>", "<Warning LOW>", "<Warning UNKNOWN>"] {
        assert!(painted.contains(expected), "{expected} in\n{painted}");
    }
}

#[test]
fn renders_json() {
    let mut document = document();
    document.findings.truncate(1);
    document.checks.truncate(2);
    let text = serde_json::to_string_pretty(&document).expect("plain data");
    insta::assert_snapshot!(text, @r#"
    {
      "verdict": "fail",
      "cluster": "kvstore-dev",
      "source": "live",
      "taken": "2026-01-01T14:02:11Z",
      "calls": 9,
      "exit_code": 10,
      "checks": [
        {
          "id": "KV-SG-003",
          "title": "what KV-SG-003 asks",
          "outcome": "pass",
          "findings": 0
        },
        {
          "id": "KV-SG-004",
          "title": "what KV-SG-004 asks",
          "outcome": "fail",
          "findings": 1
        }
      ],
      "findings": [
        {
          "id": "KV-SG-004",
          "severity": "high",
          "status": "fail",
          "summary": "the whole internet reaches the nodes' peer port",
          "resource": {
            "kind": "security_group",
            "id": "sg-0d1",
            "name": "kvstore-dev-sg-nodes"
          },
          "witness": {
            "protocol": "tcp",
            "source": "203.0.113.9",
            "source_port": 40000,
            "destination": "10.0.1.17",
            "destination_port": 7946,
            "passes": true
          },
          "because": [
            "sgr-0a1",
            "sgr-0a2"
          ],
          "intended": "7946/tcp from kvstore-dev-sg-nodes only",
          "fix": "revoke sgr-0a1, sgr-0a2",
          "wanted": [],
          "fingerprint": "KV-SG-004/nodes/in/tcp/7946"
        }
      ]
    }
    "#);
}

/// Returns the SARIF log with fake check ids, so that it does not depend on the texts of real checks.
fn sarif_log(checks: Vec<CheckResult>, findings: Vec<Finding>) -> serde_json::Value {
    let mut document = VerifyDocument { checks, findings, ..document() };
    document.checks.iter_mut().for_each(|one| one.id = one.id.replace("KV-", "XX-"));
    document.findings.iter_mut().for_each(|one| one.id = one.id.replace("KV-", "XX-"));
    serde_json::from_str(&render_sarif(&document)).expect("a document")
}

#[test]
fn renders_sarif_log() {
    let log = sarif_log(vec![check_result("KV-SG-003", CheckOutcome::Pass, 0)], Vec::new());
    insta::assert_snapshot!(format!("{log:#}"), @r#"
    {
      "$schema": "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json",
      "runs": [
        {
          "columnKind": "unicodeCodePoints",
          "invocations": [
            {
              "endTimeUtc": "2026-01-01T14:02:11Z",
              "executionSuccessful": true,
              "exitCode": 10
            }
          ],
          "properties": {
            "calls": 9,
            "cluster": "kvstore-dev",
            "source": "live",
            "verdict": "fail"
          },
          "results": [],
          "tool": {
            "driver": {
              "name": "kvctl verify",
              "rules": [
                {
                  "id": "XX-SG-003",
                  "shortDescription": {
                    "text": "what KV-SG-003 asks"
                  }
                }
              ],
              "semanticVersion": "0.10.0"
            }
          }
        }
      ],
      "version": "2.1.0"
    }
    "#);
}

#[test]
fn sarif_has_a_result_per_finding() {
    let log = sarif_log(vec![check_result("KV-SG-004", CheckOutcome::Fail, 1)], vec![open_port_finding()]);
    insta::assert_snapshot!(format!("{:#}", log["runs"][0]["results"][0]), @r#"
    {
      "kind": "fail",
      "level": "error",
      "locations": [
        {
          "logicalLocations": [
            {
              "fullyQualifiedName": "sg-0d1",
              "kind": "resource",
              "name": "kvstore-dev-sg-nodes"
            }
          ],
          "physicalLocation": {
            "artifactLocation": {
              "uri": "cluster.yaml"
            },
            "region": {
              "startLine": 1
            }
          }
        }
      ],
      "message": {
        "text": "the whole internet reaches the nodes' peer port\nresource: security group kvstore-dev-sg-nodes (sg-0d1)\nwitness: tcp 203.0.113.9:40000 → 10.0.1.17:7946 passes\nbecause: sgr-0a1, sgr-0a2\nintended: 7946/tcp from kvstore-dev-sg-nodes only\nfix: revoke sgr-0a1, sgr-0a2"
      },
      "partialFingerprints": {
        "kvctl/v1": "KV-SG-004/nodes/in/tcp/7946"
      },
      "properties": {
        "because": [
          "sgr-0a1",
          "sgr-0a2"
        ],
        "fix": "revoke sgr-0a1, sgr-0a2",
        "intended": "7946/tcp from kvstore-dev-sg-nodes only",
        "severity": "high",
        "witness": {
          "destination": "10.0.1.17",
          "destination_port": 7946,
          "passes": true,
          "protocol": "tcp",
          "source": "203.0.113.9",
          "source_port": 40000
        }
      },
      "ruleId": "XX-SG-004",
      "ruleIndex": 0
    }
    "#);
}

#[test]
fn sarif_marks_unknown_and_accepted_findings() {
    let check = |finding: Finding, kind: &str, level: &str, suppressions: usize| {
        let log = sarif_log(vec![check_result("KV-SG-004", CheckOutcome::Fail, 1)], vec![finding]);
        let result = &log["runs"][0]["results"][0];
        assert_eq!((result["kind"].as_str(), result["level"].as_str()), (Some(kind), Some(level)), "{result}");
        assert_eq!(result["suppressions"].as_array().map_or(0, Vec::len), suppressions, "{result}");
    };
    check(open_port_finding(), "fail", "error", 0);
    check(unknown_finding("KV-FLOW-001"), "open", "none", 0);
    check(finding_with_markup(), "fail", "note", 1);
    check(Finding { severity: Severity::Medium, ..open_port_finding() }, "fail", "warning", 0);
}

#[test]
fn sarif_rule_includes_explanation() {
    let checks = vec![check_result("KV-LOCAL-004", CheckOutcome::Pass, 0)];
    let document =
        VerifyDocument::new(report_of(checks, Vec::new()), "dev".to_owned(), ReportSource::Local, String::new(), 0);
    let log: serde_json::Value = serde_json::from_str(&render_sarif(&document)).expect("a document");
    let rule = &log["runs"][0]["tool"]["driver"]["rules"][0];
    assert_eq!(rule["defaultConfiguration"]["level"], "error");
    assert_eq!(rule["properties"]["security-severity"], "8.0");
    assert!(rule["help"]["text"].as_str().is_some_and(|text| text.contains("bind it to a single address")), "{rule}");
}

#[test]
fn sarif_score_of_a_rule_fits_all_its_results_or_is_absent() {
    let score = |severities: &[Severity]| {
        let finding =
            |severity: &Severity| Finding { id: "KV-OPEN-005".to_owned(), severity: *severity, ..open_port_finding() };
        let checks = vec![check_result("KV-OPEN-005", CheckOutcome::Fail, severities.len())];
        let document = VerifyDocument { checks, findings: severities.iter().map(finding).collect(), ..document() };
        let log: serde_json::Value = serde_json::from_str(&render_sarif(&document)).expect("a document");
        log["runs"][0]["tool"]["driver"]["rules"][0]["properties"]["security-severity"].clone()
    };
    assert_eq!(score(&[Severity::High]), "8.0");
    assert_eq!(score(&[Severity::Info]), "0.1");
    assert!(score(&[Severity::High, Severity::Info]).is_null());
}

#[test]
fn names_do_not_become_links() {
    let summary = "[a](https://e.test) WWW.e.test <img> @team #12 GH-12 {0} $x$\nnext".to_owned();
    let document = VerifyDocument { findings: vec![Finding { summary, ..open_port_finding() }], ..document() };
    let log: serde_json::Value = serde_json::from_str(&render_sarif(&document)).expect("a document");
    let message = log["runs"][0]["results"][0]["message"]["text"].as_str().expect("a message").replace('\u{200b}', "^");
    assert!(
        message.starts_with(r"\[a\](https^://e.test) WWW^.e.test <^img> @^team #^12 GH^-12 {{0}} $x$ next"),
        "{message}"
    );
    for changes in [None, Some(Vec::new())] {
        let text = render_markdown(&VerifyDocument { changes, ..document.clone() }).replace("&#8203;", "^");
        assert!(
            text.contains(r"\[a\](https^://e.test) WWW^.e.test &lt;img&gt; @^team \#^12 GH^-12 {0} \$x\$ next"),
            "{text}"
        );
    }
}

#[test]
fn comment_on_a_large_plan_fits_and_counts_omitted_lines() {
    let findings = vec![open_port_finding(); 2000];
    let text = render_markdown(&VerifyDocument { findings, changes: Some(Vec::new()), ..document() });
    let omitted = 2000 - text.matches("KV-SG-004").count();
    assert!(text.len() < 65_536 && text.contains(&format!("{omitted} more lines did not fit")), "{text}");
}

#[test]
fn comment_has_the_result_of_the_exit_code_and_fits_with_notes() {
    let notes = vec!["@team <b>".to_owned(); 2000];
    for (exit_code, heading) in [(0, "PASS"), (10, "FAIL"), (11, "UNKNOWN")] {
        let changes = Some(Vec::new());
        let text = render_markdown(&VerifyDocument { exit_code, changes, notes: notes.clone(), ..document() });
        assert!(text.starts_with(&format!("## kvctl verify: {heading}\n")), "{text}");
        assert!(text.contains("\n- @&#8203;team &lt;b&gt;\n") && text.ends_with("shows everything."), "{text}");
    }
}

#[test]
fn redaction_removes_a_value_and_its_witness() {
    let findings = vec![Finding { summary: "203.0.113.9/32 may reach tcp/7946".to_owned(), ..open_port_finding() }];
    let mut document = VerifyDocument { findings, ..document() };
    document.redact(&["203.0.113.9/32".to_owned()]);
    let text = render_sarif(&document);
    assert!(text.contains("(sensitive) may reach") && !text.contains("203.0.113"), "{text}");
}

#[test]
fn renders_junit() {
    insta::assert_snapshot!(render_junit(&document()), @r#"
    <?xml version="1.0" encoding="UTF-8"?>
    <testsuites name="kvctl verify kvstore-dev" tests="6" failures="1" errors="2" skipped="2">
      <testsuite name="kvctl verify kvstore-dev" tests="6" failures="1" errors="2" skipped="2" timestamp="2026-01-01T14:02:11">
        <testcase classname="kvctl.verify.KV-SG" name="KV-SG-003 what KV-SG-003 asks"/>
        <testcase classname="kvctl.verify.KV-SG" name="KV-SG-004 what KV-SG-004 asks">
          <failure message="the whole internet reaches the nodes' peer port" type="KV-SG-004">HIGH  KV-SG-004  the whole internet reaches the nodes' peer port
    resource: security group kvstore-dev-sg-nodes (sg-0d1)
    witness: tcp 203.0.113.9:40000 → 10.0.1.17:7946 passes
    because: sgr-0a1, sgr-0a2
    intended: 7946/tcp from kvstore-dev-sg-nodes only
    fix: revoke sgr-0a1, sgr-0a2</failure>
        </testcase>
        <testcase classname="kvctl.verify.KV-REACH" name="KV-REACH-002 what KV-REACH-002 asks">
          <skipped message="this source has no data for the check"/>
        </testcase>
        <testcase classname="kvctl.verify.KV-TAG" name="KV-TAG-002 what KV-TAG-002 asks">
          <skipped message="accepted by waiver until 2026-03-31: renamed in March"/>
          <system-out>LOW  KV-TAG-002  the name is &lt;b&gt;|`x`&lt;/b&gt; &amp; &quot;more&quot;
    resource: subnet kvstore-dev (missing)
    intended: 7946/tcp from kvstore-dev-sg-nodes only
    fix: revoke sgr-0a1, sgr-0a2
    accepted: by waiver until 2026-03-31: renamed in March</system-out>
        </testcase>
        <testcase classname="kvctl.verify.KV-FLOW" name="KV-FLOW-001 what KV-FLOW-001 asks">
          <error message="could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)" type="KV-FLOW-001">UNKNOWN  KV-FLOW-001  could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)
    resource: DescribeFlowLogs
    intended: the network's traffic is recorded
    fix: allow DescribeFlowLogs, then verify again</error>
        </testcase>
        <testcase classname="kvctl.verify.KV-FLOW" name="KV-FLOW-002 what KV-FLOW-002 asks">
          <error message="could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)" type="KV-FLOW-002">UNKNOWN  KV-FLOW-002  could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation)
    resource: DescribeFlowLogs
    intended: the network's traffic is recorded
    fix: allow DescribeFlowLogs, then verify again</error>
        </testcase>
      </testsuite>
    </testsuites>
    "#);
}

#[test]
fn renders_markdown() {
    insta::assert_snapshot!(render_markdown(&document()), @r#"
    ## kvctl verify: FAIL

    1 finding, 1 accepted, 1 check passed, 2 could not be determined, 1 skipped (kvstore-dev, live, read 14:02:11, 9 calls)

    | severity | check | finding | witness | because | intended | fix |
    |---|---|---|---|---|---|---|
    | high | KV-SG-004 | the whole internet reaches the nodes' peer port: security group kvstore-dev-sg-nodes (sg-0d1) | tcp 203.0.113.9:40000 → 10.0.1.17:7946 passes | sgr-0a1, sgr-0a2 | 7946/tcp from kvstore-dev-sg-nodes only | revoke sgr-0a1, sgr-0a2 |
    | unknown | KV-FLOW-001 | could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation): DescribeFlowLogs |  |  | the network's traffic is recorded | allow DescribeFlowLogs, then verify again |
    | unknown | KV-FLOW-002 | could not be determined: DescribeFlowLogs was refused (UnauthorizedOperation): DescribeFlowLogs |  |  | the network's traffic is recorded | allow DescribeFlowLogs, then verify again |
    | accepted | KV-TAG-002 | the name is &lt;b&gt;\|\`x\`&lt;/b&gt; &amp; "more": subnet kvstore-dev (missing) |  |  | 7946/tcp from kvstore-dev-sg-nodes only | revoke sgr-0a1, sgr-0a2 |
    "#);
}

#[test]
fn witnesses_of_every_protocol_are_reported() {
    let check = |protocol: &str, source: &str, port: u16, expected: &str| {
        let (protocol, source) = (protocol.to_owned(), source.to_owned());
        let witness = Witness {
            protocol,
            destination: source.clone(),
            source,
            source_port: 40_000,
            destination_port: port,
            passes: false,
            arrives: None,
            stopped_by: None,
            packet: None,
        };
        assert_eq!(witness_line(&witness, None), expected);
    };
    check("udp", "192.0.2.1", 53, "udp 192.0.2.1:40000 → 192.0.2.1:53 does not pass");
    check("tcp", "2001:db8::1", 53, "tcp [2001:db8::1]:40000 → [2001:db8::1]:53 does not pass");
    check("icmp", "192.0.2.1", 2048, "icmp type 8 code 0 192.0.2.1 → 192.0.2.1 does not pass");
    check("47", "192.0.2.1", 0, "protocol 47 192.0.2.1 → 192.0.2.1 does not pass");
}

#[test]
fn witness_line_names_the_dropping_resource() {
    let check = |passes: bool, stopped_by: Option<&str>, kind: Option<Kind>, expected: &str| {
        let known = open_port_finding().witness.expect("one");
        let stopped_by = stopped_by.map(str::to_owned);
        let witness = Witness { passes, arrives: Some(passes && stopped_by.is_none()), stopped_by, ..known };
        assert_eq!(witness_line(&witness, kind), format!("tcp 203.0.113.9:40000 → 10.0.1.17:7946 {expected}"));
    };
    let (group, list) = (Some(Kind::SecurityGroup), Some("acl-1/in/100"));
    check(true, None, group, "passes");
    check(true, list, group, "passes the security group; acl-1/in/100 still drops it");
    check(true, list, None, "passes; acl-1/in/100 still drops it");
    check(false, Some("sg-1"), group, "does not pass");
}

#[test]
fn verdict_is_unknown_if_no_check_ran() {
    let check = |outcomes: &[CheckOutcome], expected| {
        let checks: Vec<CheckResult> = outcomes.iter().map(|one| check_result("KV-SG-001", *one, 0)).collect();
        assert_eq!(report_of(checks, Vec::new()).verdict, expected, "{outcomes:?}");
    };
    check(&[], VerifyVerdict::Unknown);
    check(&[CheckOutcome::Skipped], VerifyVerdict::Unknown);
    check(&[CheckOutcome::Skipped, CheckOutcome::Pass], VerifyVerdict::Pass);
    check(&[CheckOutcome::Unknown, CheckOutcome::Pass], VerifyVerdict::Unknown);
}
