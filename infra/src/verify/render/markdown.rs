//! Renders a report as Markdown, for a pull request comment or a CI summary.
//!
//! The verdict is the heading, and the findings form a table. Text from the cloud is escaped, so it cannot end a cell
//! or inject a heading, a link, a mention or HTML.

use super::{VerifyDocument, format_finding_witness, severity_name, subject_line, table, worst_case};
use crate::verify::finding::{Finding, FindingStatus};

pub(super) const ZERO_WIDTH_SPACE: char = '\u{200b}';

pub(super) fn render_findings(document: &VerifyDocument) -> String {
    let (word, _) = table::verdict_label(document.verdict);
    let counts = table::format_counts(document);
    let source = table::source_summary(document);
    let mut text = format!("## kvctl verify: {word}\n\n{} ({})", escape_cell(&counts), escape_cell(&source));
    if document.findings.is_empty() {
        return text;
    }
    text.push_str("\n\n| severity | check | finding | witness | because | intended | fix |");
    text.push_str("\n|---|---|---|---|---|---|---|");
    for finding in &document.findings {
        text.push_str(&row(finding));
    }
    text
}

fn row(finding: &Finding) -> String {
    let severity = match finding.status {
        _ if finding.accepted.is_some() => "accepted".to_owned(),
        FindingStatus::Unknown => {
            worst_case(finding).map_or("unknown".to_owned(), |worst| format!("unknown, at worst {worst}"))
        }
        FindingStatus::Fail => severity_name(finding.severity).to_owned(),
    };
    let location = finding.location.as_ref().map(|location| format!(" ({location})")).unwrap_or_default();
    let subject = subject_line(finding);
    let summary = if subject.is_empty() { finding.summary.clone() } else { format!("{}: {subject}", finding.summary) };
    let cells = [
        severity,
        finding.id.clone(),
        summary,
        format_finding_witness(finding),
        finding.because.join(", ") + &location,
        finding.intended.clone(),
        finding.fix.clone(),
    ];
    let cells: Vec<String> = cells.iter().map(|text| escape_cell(text)).collect();
    format!("\n| {} |", cells.join(" | "))
}

/// Inserts zero-width spaces where GitHub would turn plain text into a link, a mention or a reference to an issue.
pub(super) fn break_links(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for (offset, letter) in text.char_indices() {
        let before = &text.as_bytes()[..offset];
        let after = &text[offset + letter.len_utf8()..];
        let follows =
            |word: &str| before[before.len().saturating_sub(word.len())..].eq_ignore_ascii_case(word.as_bytes());
        let precedes_number = after.starts_with(|next: char| next.is_ascii_digit());
        let breaks_before = match letter {
            ':' => after.starts_with("//"),
            '.' => follows("www"),
            '-' => follows("gh") && precedes_number,
            _ => false,
        };
        let breaks_after = letter == '@' || (letter == '#' && precedes_number);

        if breaks_before {
            safe.push(ZERO_WIDTH_SPACE);
        }
        safe.push(letter);
        if breaks_after {
            safe.push(ZERO_WIDTH_SPACE);
        }
    }
    safe
}

/// Escapes text for a table cell.
#[must_use]
pub fn escape_cell(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for letter in break_links(text).chars() {
        match letter {
            '|' | '\\' | '`' | '*' | '[' | ']' | '_' | '#' | '~' | '$' => {
                safe.push('\\');
                safe.push(letter);
            }
            ZERO_WIDTH_SPACE => safe.push_str("&#8203;"),
            '<' => safe.push_str("&lt;"),
            '>' => safe.push_str("&gt;"),
            '&' => safe.push_str("&amp;"),
            letter if text_file::terminal::is_unsafe_char(letter) => safe.push(' '),
            letter => safe.push(letter),
        }
    }
    safe
}
