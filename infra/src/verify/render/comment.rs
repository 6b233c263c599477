//! Renders the changes of a plan as Markdown, for a comment on a pull request.
//!
//! The findings come first, then the opened and closed traffic as a diff, then the notes. Each part is cut to fit into
//! a GitHub comment, and says how much it leaves out. The action posts a passing report only if it has the diff.

use super::markdown::escape_cell;
use super::table::{change_lines, changes_summary, replace_control_chars, verdict_label};
use super::{VerifyDocument, acceptance_line, is_confirmed, pluralize, severity_name};
use crate::verify::finding::{Finding, GroupChange, VerifyVerdict};

/// The size limit of the findings and of the diff. GitHub refuses comments of more than 65 536 characters.
const MAX_PART_BYTES: usize = 30_000;
const MAX_NOTES_BYTES: usize = 3_000;
/// kvctl's exit code for findings.
const EXIT_FINDINGS: u8 = 10;

pub(super) fn render_comment(document: &VerifyDocument, changes: &[GroupChange]) -> String {
    let mut text = heading_and_summary(document, changes);
    if !document.findings.is_empty() {
        let mut findings: Vec<&Finding> = document.findings.iter().collect();
        findings.sort_by_key(|finding| finding.accepted.is_some());
        let (rows, omitted) = fit(findings.into_iter().map(finding_row).collect(), MAX_PART_BYTES);
        text.push_str(&format!("\n\n| severity | finding | where | what to do |\n|---|---|---|---|\n{rows}{omitted}"));
    }

    if !changes.is_empty() {
        text.push_str(&diff_section(changes));
    }

    if !document.notes.is_empty() {
        let items = document.notes.iter().map(|note| format!("- {}", escape_cell(note)));
        let (items, omitted) = fit(items.collect(), MAX_NOTES_BYTES);
        text.push_str(&format!("\n\nNotes:\n\n{items}{omitted}"));
    }
    text
}

fn heading_and_summary(document: &VerifyDocument, changes: &[GroupChange]) -> String {
    // The heading stands beside the pull request's check, so unlike the verdict it follows `--fail-on`.
    let result = match document.exit_code {
        0 => VerifyVerdict::Pass,
        EXIT_FINDINGS => VerifyVerdict::Fail,
        _ => VerifyVerdict::Unknown,
    };
    let (label, _) = verdict_label(result);
    let mut text = format!("## kvctl verify: {label}\n\n{}", changes_summary(changes));
    if document.exit_code == 0 && document.verdict != VerifyVerdict::Pass {
        text.push_str(" No finding is severe enough to fail the check.");
    }
    text
}

fn diff_section(changes: &[GroupChange]) -> String {
    // No line can close the code fence, because each starts with a diff marker.
    let lines = changes.iter().flat_map(|change| {
        std::iter::once(format!("@@ {} @@", replace_control_chars(&change.group))).chain(change_lines(change))
    });
    let (lines, omitted) = fit(lines.collect(), MAX_PART_BYTES);
    format!("\n\n```diff\n{lines}\n```{omitted}")
}

/// Joins the lines that fit, and returns them with a note about the others.
fn fit(mut lines: Vec<String>, max_bytes: usize) -> (String, String) {
    let total = lines.len();
    let mut bytes = 0;
    lines.retain(|line| {
        bytes += line.len() + "\n".len();
        bytes <= max_bytes
    });
    let note = match total - lines.len() {
        0 => String::new(),
        more => format!("\n\n{} did not fit; `-o table` shows everything.", pluralize(more, "more line")),
    };
    (lines.join("\n"), note)
}

fn finding_row(finding: &Finding) -> String {
    let name = severity_name(finding.severity);
    let (severity, advice) = match &finding.accepted {
        Some(accepted) => ("accepted".to_owned(), format!("accepted {}", acceptance_line(accepted))),
        None if is_confirmed(finding) => (format!("**{name}**"), finding.fix.clone()),
        None => (format!("unknown, at worst **{name}**"), finding.fix.clone()),
    };
    let place = finding.location.as_ref().map_or_else(|| finding.because.join(", "), ToString::to_string);
    let [summary, place, advice] = [&finding.summary, &place, &advice].map(|text| escape_cell(text));
    format!("| {severity} | {summary} ({}) | {place} | {advice} |", finding.id)
}
