//! Renders a report for a terminal: the findings that a packet can reach first, and as much of them as fits.
//!
//! The first finding always has its evidence, unless the reachability matrix takes that room. What a plan changes is
//! always listed. `table` has the parts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::table::{FindingBlock, ReportHighlight, changes_section, finding_blocks, headline, replace_control_chars};
use super::{VerifyDocument, is_confirmed, severity_name};
use crate::verify::finding::{Finding, Severity};

/// The room that a report has.
pub struct ReportRoom<'a> {
    pub rows: usize,
    /// Counts the rows that a text takes.
    pub count_rows: &'a dyn Fn(&str) -> usize,
}

/// Renders the report, and says what it omits for lack of room.
pub fn render_screen(
    document: &VerifyDocument,
    paint: &dyn Fn(ReportHighlight, &str) -> String,
    room: &ReportRoom<'_>,
) -> String {
    let mut blocks = finding_blocks(document, paint);
    blocks.sort_by_key(|block| screen_rank(block.finding));

    let headline = without_padding(&headline(document, paint));
    let changes = changes_section(document);

    // The section starts with a line break, so its first row is the last row of the findings.
    let added_rows = (room.count_rows)(&changes).saturating_sub(1);
    // A long list of changes scrolls anyway, so it takes at most half of the rows from the findings.
    let rows_for_changes = added_rows.min(room.rows / 2);
    let rows = room.rows - rows_for_changes;
    let render = |listed, detailed| format!("{headline}{}", render_blocks(&blocks, listed, detailed));
    let fits = |listed, detailed| (room.count_rows)(&render(listed, detailed)) <= rows;

    let least_detailed = usize::from(document.reachability.is_none());
    let (listed, detailed) = fitting_counts(blocks.len(), least_detailed, rows, fits);
    render(listed, detailed) + &changes
}

/// Puts the columns of a padded line two spaces apart.
fn without_padding(line: &str) -> String {
    let columns: Vec<&str> = line.split("  ").map(str::trim).filter(|column| !column.is_empty()).collect();
    columns.join("  ")
}

/// Returns how many of `total` findings to list in `rows`, and how many of those to show in detail. As many as possible
/// are listed, and only the remaining rows are used for details. `fits` takes the same two counts.
fn fitting_counts(
    total: usize,
    least_detailed: usize,
    rows: usize,
    fits: impl Fn(usize, usize) -> bool,
) -> (usize, usize) {
    if fits(total, total) {
        return (total, total);
    }

    let always_shown = total.min(1);
    let always_detailed = total.min(least_detailed);
    let max_listed = total.min(rows);
    let listed = (always_shown..=max_listed).rfind(|count| fits(*count, always_detailed)).unwrap_or(always_shown);
    let detailed = (always_detailed..=listed).rfind(|count| fits(listed, *count)).unwrap_or(always_detailed);
    (listed, detailed)
}

/// Ranks a finding for a terminal, lowest first: reachable ones, then the others, then accepted ones.
#[must_use]
pub fn screen_rank(finding: &Finding) -> impl Ord + use<> {
    let witness = finding.witness.as_ref();
    let arrives = witness.is_some_and(|witness| witness.arrives == Some(true));
    // An informational finding, such as a public web server, is reachable too but needs no attention.
    let is_urgent = arrives && is_confirmed(finding) && finding.severity > Severity::Info;
    let is_blocked_elsewhere = witness.is_some_and(|witness| witness.passes && witness.arrives == Some(false));

    // `false` sorts first, so each flag moves a finding down the list.
    (finding.accepted.is_some(), !is_urgent, Reverse(finding.severity), !is_confirmed(finding), is_blocked_elsewhere)
}

/// Renders the first `listed` findings, of which the first `detailed` have their evidence.
fn render_blocks(blocks: &[FindingBlock<'_>], listed: usize, detailed: usize) -> String {
    let mut text: String = blocks[..detailed].iter().map(FindingBlock::render).collect();
    text.extend(blocks[detailed..listed].iter().map(render_brief));

    if listed < blocks.len() {
        text.push_str(&format!("\nand {}; to list all, add --verbose", count_by_severity(&blocks[listed..])));
    } else if detailed < listed {
        text.push_str("\nfor the evidence and fix of each finding, add --verbose");
    }
    text
}

/// Renders a finding without its evidence, but with enough to find its resource.
fn render_brief(block: &FindingBlock<'_>) -> String {
    let Finding { resource, summary, location, accepted, .. } = block.finding;
    let name = if resource.name.is_empty() { &resource.id } else { &resource.name };
    let mut remarks = Vec::new();
    if !summary.contains(name.as_str()) {
        remarks.push(name.clone());
    }
    remarks.extend(location.as_ref().map(ToString::to_string));
    remarks.extend(accepted.as_ref().map(|accepted| format!("accepted by {}", accepted.by)));

    if remarks.is_empty() {
        return format!("\n{}", block.title);
    }
    format!("\n{} ({})", block.title, replace_control_chars(&remarks.join(", ")))
}

/// Counts findings, for example `5 more (1 high, 3 low, 1 accepted)`.
fn count_by_severity(blocks: &[FindingBlock<'_>]) -> String {
    let mut confirmed: BTreeMap<Severity, usize> = BTreeMap::new();
    let mut unknown = 0;
    let mut accepted = 0;
    for FindingBlock { finding, .. } in blocks {
        if finding.accepted.is_some() {
            accepted += 1;
        } else if is_confirmed(finding) {
            *confirmed.entry(finding.severity).or_default() += 1;
        } else {
            unknown += 1;
        }
    }

    let most_severe_first = confirmed.into_iter().rev().map(|(severity, count)| (severity_name(severity), count));
    let unknown_then_accepted =
        [("unknown", unknown), ("accepted", accepted)].into_iter().filter(|(_, count)| *count > 0);
    let counts: Vec<String> =
        most_severe_first.chain(unknown_then_accepted).map(|(label, count)| format!("{count} {label}")).collect();
    format!("{} more ({})", blocks.len(), counts.join(", "))
}
