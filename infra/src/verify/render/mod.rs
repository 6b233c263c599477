//! Renders a report as text for people, CI systems and code scanning tools. It is pure.
//!
//! Each format has its own file; JSON is the serialized document itself. Rendering never changes a finding, and only
//! `screen` and `comment`, the Markdown for the changes of a plan, omit what exceeds their room. `redaction` hides
//! sensitive values beforehand.

mod comment;
mod junit;
mod markdown;
mod redaction;
mod sarif;
mod screen;
mod table;
#[cfg(test)]
mod tests;

use serde::Serialize;

use super::finding::{
    CheckOutcome, CheckResult, Finding, FindingAcceptance, FindingStatus, GroupChange, Severity, VerifyReport,
    VerifyVerdict, Witness,
};
use crate::resource::Kind;

pub use junit::render_junit;
pub use markdown::escape_cell;
pub use redaction::redact_text;
pub use sarif::render_sarif;
pub use screen::{ReportRoom, render_screen, screen_rank};
pub use table::{ReportHighlight, finding_line, headline, render_table};

/// The source of the verified data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReportSource {
    /// A live query of AWS.
    Live,
    TerraformPlan,
    TerraformState,
    /// A saved snapshot.
    Snapshot,
    /// An observation of the local machine.
    Local,
    /// The output of `aws ec2 describe-security-groups`.
    DescribeSecurityGroups,
}

impl ReportSource {
    /// Returns the name used on the command line.
    #[must_use]
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::TerraformPlan => "terraform-plan",
            Self::TerraformState => "terraform-state",
            Self::Snapshot => "snapshot",
            Self::Local => "local",
            Self::DescribeSecurityGroups => "describe-security-groups",
        }
    }
}

/// A report with the metadata that renderers need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VerifyDocument {
    pub verdict: VerifyVerdict,
    pub cluster: String,
    pub source: ReportSource,
    /// The observation time, as RFC 3339 in UTC; empty if the source has none.
    pub taken: String,
    /// The number of API calls made.
    pub calls: usize,
    pub exit_code: u8,
    /// The path of the specification file, to which code scanning annotations point.
    #[serde(skip)]
    pub specification: String,
    pub checks: Vec<CheckResult>,
    /// The findings, sorted by descending severity.
    pub findings: Vec<Finding>,
    /// The traffic that a plan opens and closes, if it was compared with its prior state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changes: Option<Vec<GroupChange>>,
    /// Remarks on the input, such as the parts that were not checked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The matrix of sources and roles, if reachability alone was verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reachability: Option<super::matrix::TrafficMatrix>,
}

/// The number of checks per outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct CheckCounts {
    pub passed: usize,
    pub failed: usize,
    pub unknown: usize,
    pub skipped: usize,
}

impl VerifyDocument {
    /// Wraps a report. The caller sets the exit code, because it knows the severity threshold. `taken` is the
    /// time of the observation in RFC 3339, and `calls` the number of API calls that it took.
    #[must_use]
    pub fn new(report: VerifyReport, cluster: String, source: ReportSource, taken: String, calls: usize) -> Self {
        let VerifyReport { verdict, checks, findings, .. } = report;
        let specification = "cluster.yaml".to_owned();
        Self {
            verdict,
            cluster,
            source,
            taken,
            calls,
            exit_code: 0,
            specification,
            checks,
            findings,
            changes: None,
            notes: Vec::new(),
            reachability: None,
        }
    }

    /// Replaces these values in all findings and notes, and drops the witness of a finding that had one of them.
    pub fn redact(&mut self, values: &[String]) {
        for finding in &mut self.findings {
            redaction::redact_finding(finding, values);
        }
        for note in &mut self.notes {
            *note = redact_text(note, values);
        }
    }

    /// Counts the checks by outcome.
    #[must_use]
    pub fn counts(&self) -> CheckCounts {
        let mut counts = CheckCounts::default();
        for check in &self.checks {
            match check.outcome {
                CheckOutcome::Pass => counts.passed += 1,
                CheckOutcome::Fail => counts.failed += 1,
                CheckOutcome::Unknown => counts.unknown += 1,
                CheckOutcome::Skipped => counts.skipped += 1,
            }
        }
        counts
    }

    /// Returns the findings of one check.
    fn findings_of<'a>(&'a self, check: &'a CheckResult) -> impl Iterator<Item = &'a Finding> {
        self.findings.iter().filter(move |finding| finding.id == check.id)
    }
}

/// Renders the report as Markdown.
#[must_use]
pub fn render_markdown(document: &VerifyDocument) -> String {
    match &document.changes {
        Some(changes) => comment::render_comment(document, changes),
        None => markdown::render_findings(document),
    }
}

/// Returns a severity's name as used on the command line.
#[must_use]
pub const fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Info => "info",
        Severity::Low => "low",
        Severity::Medium => "medium",
        Severity::High => "high",
        Severity::Critical => "critical",
    }
}

/// Describes whether the packet passes the finding's layer, and whether another layer drops it.
fn describe_delivery(witness: &Witness, kind: Option<Kind>) -> String {
    match &witness.stopped_by {
        _ if !witness.passes => "does not pass".to_owned(),
        None => "passes".to_owned(),
        Some(by) => {
            let layer = kind.map(|kind| format!(" the {}", kind.noun())).unwrap_or_default();
            format!("passes{layer}; {by} still drops it")
        }
    }
}

/// Formats a witness as `tcp 203.0.113.9:40000 → 10.0.1.17:7946 passes`. `kind` is that of the finding's subject.
fn witness_line(witness: &Witness, kind: Option<Kind>) -> String {
    let endpoint = |address: &str, port: u16| {
        if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
    };
    let Witness { protocol, source, source_port, destination, destination_port, .. } = witness;
    let delivery = describe_delivery(witness, kind);
    match protocol.as_str() {
        "tcp" | "udp" => {
            format!(
                "{protocol} {} → {} {delivery}",
                endpoint(source, *source_port),
                endpoint(destination, *destination_port)
            )
        }
        "icmp" | "icmpv6" => {
            // ICMP has no ports. A witness stores the type in the port's high byte and the code in its low byte.
            let [icmp_type, code] = destination_port.to_be_bytes();
            format!("{protocol} type {icmp_type} code {code} {source} → {destination} {delivery}")
        }
        other => format!("protocol {other} {source} → {destination} {delivery}"),
    }
}

pub(super) fn format_finding_witness(finding: &Finding) -> String {
    finding.witness.as_ref().map(|witness| witness_line(witness, finding.resource.kind)).unwrap_or_default()
}

/// Formats the subject, for example `security group kvstore-dev-sg-nodes (sg-0d1)`.
fn subject_line(finding: &Finding) -> String {
    let subject = &finding.resource;
    let label = if subject.name.is_empty() {
        subject.id.clone()
    } else if subject.id.is_empty() || subject.id == subject.name {
        subject.name.clone()
    } else if subject.id.starts_with('(') {
        // A placeholder such as `(missing)` already has its parentheses.
        format!("{} {}", subject.name, subject.id)
    } else {
        format!("{} ({})", subject.name, subject.id)
    };

    match subject.kind {
        None => label,
        Some(kind) if label.is_empty() => kind.noun().to_owned(),
        Some(kind) => format!("{} {label}", kind.noun()),
    }
}

/// Formats an acceptance, for example `by waiver until 2026-03-31: renamed in March`.
fn acceptance_line(accepted: &FindingAcceptance) -> String {
    let until = accepted.until.as_ref().map(|day| format!(" until {day}")).unwrap_or_default();
    format!("by {}{until}: {}", accepted.by, accepted.reason)
}

/// Returns a finding's non-empty detail rows with their labels.
fn evidence_rows(finding: &Finding) -> impl Iterator<Item = (&'static str, String)> {
    let rows = [
        ("resource", subject_line(finding)),
        ("location", finding.location.as_ref().map(ToString::to_string).unwrap_or_default()),
        ("at worst", worst_case(finding).unwrap_or_default().to_owned()),
        ("witness", format_finding_witness(finding)),
        ("because", finding.because.join(", ")),
        ("intended", finding.intended.clone()),
        ("fix", finding.fix.clone()),
        ("accepted", finding.accepted.as_ref().map(acceptance_line).unwrap_or_default()),
    ];
    rows.into_iter().filter(|(_, row)| !row.is_empty())
}

/// The severity of an undetermined finding, if its worst case is known.
fn worst_case(finding: &Finding) -> Option<&'static str> {
    (!is_confirmed(finding) && finding.traffic.is_some()).then(|| severity_name(finding.severity))
}

/// Pluralizes a noun: `1 finding`, `2 findings`.
pub(super) fn pluralize(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Whether a finding is confirmed rather than undetermined.
fn is_confirmed(finding: &Finding) -> bool {
    finding.status == FindingStatus::Fail
}
