//! Renders a report as SARIF 2.1.0 (OASIS), for code scanning tools.
//!
//! Each requested check is a rule, and each finding is a result located in the Terraform source, or else in the
//! specification file. Undetermined findings have the kind `open`, which is neither a failure nor a pass. Witness,
//! evidence and fix appear both in the message and, for programs, in `properties`.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::markdown::{ZERO_WIDTH_SPACE, break_links};
use super::table::replace_control_chars;
use super::{VerifyDocument, acceptance_line, evidence_rows, severity_name};
use crate::verify::explanation::{Explanation, explanations};
use crate::verify::finding::{CheckResult, Finding, FindingStatus, Severity};

const SCHEMA: &str = "https://docs.oasis-open.org/sarif/sarif/v2.1.0/errata01/os/schemas/sarif-schema-2.1.0.json";
/// The bytes that are escaped in a path: all but `/` and the unreserved characters of RFC 3986.
const PATH_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// Renders the report as a SARIF log.
#[must_use]
pub fn render_sarif(document: &VerifyDocument) -> String {
    let known = explanations();
    let rules: Vec<Value> = document.checks.iter().map(|check| rule(document, check, &known)).collect();
    let results: Vec<Value> = document.findings.iter().map(|finding| result(document, finding)).collect();
    let driver = json!({
        "name": "kvctl verify",
        "semanticVersion": env!("CARGO_PKG_VERSION"),
        "rules": rules,
    });

    let mut invocation = json!({ "executionSuccessful": true, "exitCode": document.exit_code });
    let is_utc_time = document.taken.ends_with('Z');
    if is_utc_time {
        invocation["endTimeUtc"] = json!(document.taken);
    }

    let log = json!({
        "$schema": SCHEMA,
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": driver },
            "invocations": [invocation],
            "results": results,
            "columnKind": "unicodeCodePoints",
            "properties": {
                "verdict": document.verdict,
                "cluster": document.cluster,
                "source": document.source,
                "calls": document.calls,
            },
        }],
    });
    format!("{log:#}")
}

/// Describes a check as a SARIF rule. A check without an explanation has only its id and title.
fn rule(document: &VerifyDocument, check: &CheckResult, explanations: &[Explanation]) -> Value {
    let mut rule = json!({ "id": check.id, "shortDescription": { "text": check.title } });
    if let Some(explanation) = explanations.iter().find(|explanation| explanation.id == check.id) {
        rule["fullDescription"] = json!({ "text": explanation.rationale });
        rule["help"] = json!({ "text": explanation.fix });
        rule["defaultConfiguration"] = json!({ "level": level(explanation.severity) });
        rule["properties"] = json!({ "tags": ["security", explanation.topic.name()] });
        // A rule's score overrides the levels of its results, so it is given only if it fits all of them.
        let mut severities = document.findings_of(check).map(|finding| finding.severity);
        let severity = severities.next().unwrap_or(explanation.severity);
        if severities.all(|other| other == severity) {
            rule["properties"]["security-severity"] = json!(security_severity_score(severity));
        }
    }
    rule
}

/// Describes a finding as a SARIF result. One without a location points at the first line of the specification.
fn result(document: &VerifyDocument, finding: &Finding) -> Value {
    let is_undetermined = finding.status == FindingStatus::Unknown;
    let subject = &finding.resource;
    let name = if subject.name.is_empty() { &subject.id } else { &subject.name };
    let (file, line) = finding.location.as_ref().map_or((&document.specification, 1), |at| (&at.file, at.line));

    let mut result = json!({
        "ruleId": finding.id,
        "kind": if is_undetermined { "open" } else { "fail" },
        "level": if is_undetermined { "none" } else { level(finding.severity) },
        "message": { "text": message(finding) },
        "locations": [{
            "physicalLocation": {
                "artifactLocation": { "uri": path_to_uri(file) },
                "region": { "startLine": line },
            },
            "logicalLocations": [{ "name": name, "fullyQualifiedName": subject.id, "kind": "resource" }],
        }],
        "partialFingerprints": { "kvctl/v1": finding.fingerprint },
        "properties": {
            "severity": severity_name(finding.severity),
            "because": finding.because,
            "intended": finding.intended,
            "fix": finding.fix,
        },
    });

    if let Some(index) = document.checks.iter().position(|check| check.id == finding.id) {
        result["ruleIndex"] = json!(index);
    }
    if let Some(accepted) = &finding.accepted {
        let justification = acceptance_line(accepted);
        result["suppressions"] = json!([{ "kind": "external", "status": "accepted", "justification": justification }]);
    }
    if let Some(witness) = &finding.witness {
        result["properties"]["witness"] = json!(witness);
    }
    result
}

fn message(finding: &Finding) -> String {
    let mut text = escape_message(&finding.summary);
    for (title, row) in evidence_rows(finding) {
        text.push_str(&format!("\n{title}: {}", escape_message(&row)));
    }
    text
}

/// In a message, brackets make a link and braces a placeholder (SARIF 3.11.5 and 3.11.6). Viewers may also render HTML.
fn escape_message(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for letter in break_links(&replace_control_chars(text)).chars() {
        match letter {
            '\\' | '[' | ']' => safe.extend(['\\', letter]),
            '{' | '}' => safe.extend([letter, letter]),
            '<' => safe.extend([letter, ZERO_WIDTH_SPACE]),
            _ => safe.push(letter),
        }
    }
    safe
}

const fn level(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical | Severity::High => "error",
        Severity::Medium => "warning",
        Severity::Low | Severity::Info => "note",
    }
}

/// Returns the `security-severity` score, from 0.1 to 10, by which code scanning sorts.
const fn security_severity_score(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "9.5",
        Severity::High => "8.0",
        Severity::Medium => "5.5",
        Severity::Low => "3.0",
        Severity::Info => "0.1",
    }
}

/// Percent-encodes a path as a URI reference.
fn path_to_uri(path: &str) -> String {
    utf8_percent_encode(path, PATH_ESCAPES).to_string()
}
