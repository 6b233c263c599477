//! Renders a report as JUnit XML for CI systems, with one test case per check.
//!
//! A failed check becomes a failure and an undetermined one an error. A check is skipped if the source has no data for
//! it, or if its findings are accepted. Characters that XML cannot represent are dropped.

use super::{VerifyDocument, acceptance_line, evidence_rows, finding_line, is_confirmed};
use crate::verify::finding::{CheckOutcome, CheckResult, Finding, Severity};
use crate::verify::xml::escape_xml;

/// Renders the report as JUnit XML.
#[must_use]
pub fn render_junit(document: &VerifyDocument) -> String {
    let count = |outcome| document.checks.iter().filter(|check| case_outcome(document, check) == outcome).count();
    let name = escape_xml(&format!("kvctl verify {}", document.cluster));
    let numbers = format!(
        "tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"{}\"",
        document.checks.len(),
        count(CheckOutcome::Fail),
        count(CheckOutcome::Unknown),
        count(CheckOutcome::Skipped)
    );
    let mut text = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
    text.push_str(&format!("<testsuites name=\"{name}\" {numbers}>\n  <testsuite name=\"{name}\" {numbers}"));
    if !document.taken.is_empty() {
        // The JUnit schema allows no time zone in a timestamp.
        text.push_str(&format!(" timestamp=\"{}\"", escape_xml(document.taken.trim_end_matches('Z'))));
    }
    text.push_str(">\n");
    for check in &document.checks {
        text.push_str(&test_case(document, check));
    }
    text.push_str("  </testsuite>\n</testsuites>");
    text
}

/// The outcome of a check without its accepted findings. It is unchanged if none is accepted or a failure stays open,
/// and it is `Skipped` if the accepted findings were all that was wrong.
fn case_outcome(document: &VerifyDocument, check: &CheckResult) -> CheckOutcome {
    let (accepted, open): (Vec<&Finding>, Vec<&Finding>) =
        document.findings_of(check).partition(|finding| finding.accepted.is_some());
    let has_open_failure = open.iter().any(|finding| is_confirmed(finding) && finding.severity > Severity::Info);
    let has_open_unknown = !open.into_iter().all(is_confirmed);

    if accepted.is_empty() || has_open_failure {
        check.outcome
    } else if check.outcome == CheckOutcome::Unknown || has_open_unknown {
        CheckOutcome::Unknown
    } else {
        CheckOutcome::Skipped
    }
}

/// Renders a check as a `<testcase>`, whose class is the check's id without its number. Unless the check passes, its
/// accepted findings become the test's output.
fn test_case(document: &VerifyDocument, check: &CheckResult) -> String {
    let class = check.id.rsplit_once('-').map_or(check.id.as_str(), |(class, _)| class);
    let name = escape_xml(&format!("{} {}", check.id, check.title));
    let start_tag = format!("    <testcase classname=\"kvctl.verify.{}\" name=\"{name}\"", escape_xml(class));

    let accepted: Vec<&Finding> = document.findings_of(check).filter(|finding| finding.accepted.is_some()).collect();
    let mut body = match case_outcome(document, check) {
        CheckOutcome::Pass => return format!("{start_tag}/>\n"),
        CheckOutcome::Skipped => skipped_element(&accepted),
        CheckOutcome::Fail => findings_element(document, check, "failure"),
        CheckOutcome::Unknown => findings_element(document, check, "error"),
    };
    if !accepted.is_empty() {
        let texts: Vec<String> = accepted.into_iter().map(format_finding).collect();
        body.push_str(&format!("      <system-out>{}</system-out>\n", escape_xml(&texts.join("\n"))));
    }
    format!("{start_tag}>\n{body}    </testcase>\n")
}

fn skipped_element(accepted: &[&Finding]) -> String {
    let reason = match accepted.iter().find_map(|finding| finding.accepted.as_ref()) {
        Some(first) => format!("accepted {}", acceptance_line(first)),
        None => "this source has no data for the check".to_owned(),
    };
    format!("      <skipped message=\"{}\"/>\n", escape_xml(&reason))
}

/// Puts the open findings of a check in one element, because many consumers accept only one.
fn findings_element(document: &VerifyDocument, check: &CheckResult, element: &str) -> String {
    let findings: Vec<&Finding> = document.findings_of(check).filter(|finding| finding.accepted.is_none()).collect();
    let message = match findings[..] {
        [] => "depends on a result that could not be determined".to_owned(),
        [only] => only.summary.clone(),
        _ => format!("{} findings", findings.len()),
    };
    let body: Vec<String> = findings.into_iter().map(format_finding).collect();
    let message = escape_xml(&message);
    let body = escape_xml(&body.join("\n"));
    format!("      <{element} message=\"{message}\" type=\"{}\">{body}</{element}>\n", escape_xml(&check.id))
}

fn format_finding(finding: &Finding) -> String {
    let mut text = finding_line(finding, &|_, word| word.to_owned());
    for (title, row) in evidence_rows(finding) {
        text.push_str(&format!("\n{title}: {row}"));
    }
    text
}
