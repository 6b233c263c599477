//! Renders a report as text: the verdict, then each finding with its evidence, most severe first.
//!
//! Undetermined findings with the same cause are shown once. The caller supplies a function that colours words.

use super::{VerifyDocument, evidence_rows, is_confirmed, pluralize, severity_name};
use crate::resource::Direction;
use crate::verify::finding::{Finding, FindingStatus, GroupChange, Severity, VerifyVerdict};

/// The headline column at which the source summary starts, if there is room.
const SOURCE_COLUMN: usize = 56;
/// The most check ids listed for one shared undetermined cause.
const MAX_LISTED_IDS: usize = 6;

/// Selects the colour of a highlighted word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportHighlight {
    Good,
    Warning,
    Bad,
}

/// A finding as text, or several undetermined ones with the same cause.
pub(super) struct FindingBlock<'a> {
    pub(super) finding: &'a Finding,
    pub(super) title: String,
    evidence: Vec<(&'static str, String)>,
}

impl FindingBlock<'_> {
    /// Returns the title and the evidence, each line preceded by a line break.
    pub(super) fn render(&self) -> String {
        let mut text = format!("\n{}", self.title);
        for (label, row) in &self.evidence {
            text.push_str(&format!("\n      {label:<9}  {}", replace_control_chars(row)));
        }
        text
    }
}

/// Renders the whole report as text.
pub fn render_table(document: &VerifyDocument, paint: &dyn Fn(ReportHighlight, &str) -> String) -> String {
    let findings: String = finding_blocks(document, paint).iter().map(FindingBlock::render).collect();
    format!("{}{findings}{}", headline(document, paint), changes_section(document))
}

pub(super) fn finding_blocks<'a>(
    document: &'a VerifyDocument,
    paint: &dyn Fn(ReportHighlight, &str) -> String,
) -> Vec<FindingBlock<'a>> {
    let mut blocks = Vec::new();
    let mut reported: Vec<&Finding> = Vec::new();
    for finding in &document.findings {
        // A shared block shows only the cause, so a finding with traffic or an acceptance needs a block of its own.
        let can_share_block =
            finding.status == FindingStatus::Unknown && finding.traffic.is_none() && finding.accepted.is_none();
        if can_share_block {
            let has_same_cause =
                |other: &&Finding| (&other.summary, &other.resource.id) == (&finding.summary, &finding.resource.id);
            if reported.iter().any(has_same_cause) {
                continue;
            }
            reported.push(finding);
            let ids = document.findings.iter().filter(has_same_cause).map(|other| other.id.as_str());
            blocks.push(unknown_block(finding, &ids_line(ids.collect()), paint));
        } else {
            let title = finding_line(finding, paint);
            blocks.push(FindingBlock { finding, title, evidence: evidence_rows(finding).collect() });
        }
    }
    blocks
}

/// Lists what a plan opens and closes, after an empty line. It is empty for other reports.
pub(super) fn changes_section(document: &VerifyDocument) -> String {
    let Some(changes) = &document.changes else { return String::new() };
    let mut text = format!("\n\n{}", changes_summary(changes));
    for change in changes {
        let location = change.location.as_ref().map(|location| format!(" ({location})")).unwrap_or_default();
        text.push_str(&format!("\n{}", replace_control_chars(&format!("{}{location}", change.group))));
        change_lines(change).for_each(|line| text.push_str(&format!("\n  {line}")));
    }
    text
}

/// Says in one sentence how many groups a plan opens and closes.
pub(super) fn changes_summary(changes: &[GroupChange]) -> String {
    let opened = changes.iter().filter(|change| !change.opens.is_empty()).count();
    let closed = changes.iter().filter(|change| !change.closes.is_empty()).count();
    let groups = |count| pluralize(count, "security group");
    match (opened, closed) {
        (0, 0) => "The plan does not change what any security group allows.".to_owned(),
        (_, 0) => format!("The plan opens traffic in {}.", groups(opened)),
        (0, _) => format!("The plan closes traffic in {} and opens none.", groups(closed)),
        _ => format!("The plan opens traffic in {} and closes traffic in {closed}.", groups(opened)),
    }
}

/// Formats a group's changes, for example `+ opens inbound: tcp/22 from 0.0.0.0/0`.
pub(super) fn change_lines(change: &GroupChange) -> impl Iterator<Item = String> {
    let opens = change.opens.iter().map(|row| (if row.certain { "+ opens" } else { "+ may open" }, row));
    let closes = change.closes.iter().map(|row| (if row.certain { "- closes" } else { "- may close" }, row));
    opens.chain(closes).map(|(verb, row)| {
        let direction = if row.direction == Direction::In { "inbound" } else { "outbound" };
        format!("{verb} {direction}: {}", replace_control_chars(&row.summary))
    })
}

/// Renders the first line, for example `FAIL  2 findings, 39 checks passed  dev, live, read 14:02:11, 9 calls`.
pub fn headline(document: &VerifyDocument, paint: &dyn Fn(ReportHighlight, &str) -> String) -> String {
    let (word, mark) = verdict_label(document.verdict);
    let counts = format_counts(document);
    let width = SOURCE_COLUMN.saturating_sub(word.len() + 2).max(counts.chars().count() + 2);
    format!("{}  {counts:<width$}{}", paint(mark, word), source_summary(document))
}

/// Returns the verdict's label and colour.
pub(super) const fn verdict_label(verdict: VerifyVerdict) -> (&'static str, ReportHighlight) {
    match verdict {
        VerifyVerdict::Pass => ("PASS", ReportHighlight::Good),
        VerifyVerdict::Fail => ("FAIL", ReportHighlight::Bad),
        VerifyVerdict::Unknown => ("UNKNOWN", ReportHighlight::Warning),
    }
}

/// Summarizes the results, for example `2 findings, 39 checks passed`.
pub(super) fn format_counts(document: &VerifyDocument) -> String {
    let counts = document.counts();
    let accepted = document.findings.iter().filter(|finding| finding.accepted.is_some()).count();
    let open = document.findings.iter().filter(|finding| finding.accepted.is_none() && is_confirmed(finding)).count();

    let mut parts = Vec::new();
    if open > 0 {
        parts.push(pluralize(open, "finding"));
    }
    if accepted > 0 {
        parts.push(format!("{accepted} accepted"));
    }
    parts.push(format!("{} passed", pluralize(counts.passed, "check")));
    if counts.unknown > 0 {
        parts.push(format!("{} could not be determined", counts.unknown));
    }
    if counts.skipped > 0 {
        parts.push(format!("{} skipped", counts.skipped));
    }
    parts.join(", ")
}

/// Summarizes the source, for example `dev, live, read 14:02:11, 9 calls`.
pub(super) fn source_summary(document: &VerifyDocument) -> String {
    let VerifyDocument { cluster, source, taken, calls, .. } = document;
    let mut parts = vec![cluster.clone(), source.name().to_owned()];
    if !taken.is_empty() {
        // Live data needs only the time. Saved data also needs the date.
        let time = taken.split_once('T').map_or(taken.as_str(), |(_, time)| time);
        parts.push(match source {
            super::ReportSource::Live | super::ReportSource::Local => format!("read {}", time.trim_end_matches('Z')),
            _ => format!("of {taken}"),
        });
    }
    if *calls > 0 {
        parts.push(pluralize(*calls, "call"));
    }
    parts.join(", ")
}

/// The first line of a finding: `HIGH  KV-SG-004  the whole internet reaches the nodes' peer port`.
pub fn finding_line(finding: &Finding, paint: &dyn Fn(ReportHighlight, &str) -> String) -> String {
    let word = match finding.status {
        FindingStatus::Unknown => "unknown",
        FindingStatus::Fail => severity_name(finding.severity),
    };
    let mark = if is_confirmed(finding) && finding.severity >= Severity::Medium {
        ReportHighlight::Bad
    } else {
        ReportHighlight::Warning
    };
    format!("{}  {}  {}", paint(mark, &word.to_uppercase()), finding.id, replace_control_chars(&finding.summary))
}

fn unknown_block<'a>(
    finding: &'a Finding,
    ids: &str,
    paint: &dyn Fn(ReportHighlight, &str) -> String,
) -> FindingBlock<'a> {
    let word = paint(ReportHighlight::Warning, "UNKNOWN");
    let title = format!("{word}  {ids}  {}", replace_control_chars(&finding.summary));
    FindingBlock { finding, title, evidence: vec![("fix", finding.fix.clone())] }
}

/// Replaces control characters, so that untrusted names and tags cannot inject terminal escape sequences.
pub(super) fn replace_control_chars(text: &str) -> String {
    text.chars().map(|letter| if text_file::terminal::is_unsafe_char(letter) { ' ' } else { letter }).collect()
}

fn ids_line(mut ids: Vec<&str>) -> String {
    ids.dedup();
    let more = ids.len().saturating_sub(MAX_LISTED_IDS);
    ids.truncate(MAX_LISTED_IDS);
    let text = ids.join(", ");
    if more > 0 { format!("{text} and {more} more") } else { text }
}
