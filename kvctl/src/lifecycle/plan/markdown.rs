//! Renders a plan as the comment of a pull request: the verdict, the hazards, the cost, and then the folded details.
//!
//! Names and values come from the author of the pull request, so all of them are escaped. It is pure.

use std::collections::BTreeMap;

use infra::plan::Risk;
use infra::verify::render::escape_cell as escape;

use super::change::{Action, Attribute, Change, Subject};
use super::cluster_plan::{ClusterPlan, CostChange, HazardKind, Verdict};

/// GitHub refuses a comment of more than 65 536 characters.
const MAX_BYTES: usize = 60_000;
/// Keeps the sections above the details within about half of that.
const MAX_SECTION_BYTES: usize = 3_500;
const MAX_VALUE_CHARS: usize = 200;
/// An excerpt shows this much of what precedes a difference.
const CONTEXT_CHARS: usize = 40;
const SEE_JSON: &str = "more; `-o json` lists them all";

pub(super) fn render(plan: &ClusterPlan) -> String {
    let mut text = render_verdict(plan);
    text.push_str(&render_section("Blocked", plan.blockers.iter().cloned()));

    let mut hazards: BTreeMap<HazardKind, Vec<String>> = BTreeMap::new();
    plan.hazards.iter().for_each(|hazard| hazards.entry(hazard.kind).or_default().push(hazard.text.clone()));
    for (kind, texts) in hazards {
        text.push_str(&render_section(heading(kind), texts.into_iter()));
    }
    let unknown = plan.unknown.iter().map(|unknown| format!("{}: {}", unknown.subject.plural(), unknown.why));
    text.push_str(&render_section("Unknown", unknown));

    if !plan.needs.is_empty() {
        let flags = Vec::from_iter(plan.needs.iter().map(|consent| format!("`{}`", consent.flag())));
        text.push_str(&format!("\n`up` needs {} to apply this plan.\n", flags.join(" and ")));
    }
    if let Some(cost) = plan.cost.as_ref().filter(|_| !plan.is_empty()) {
        text.push_str(&format!("\n**Cost:** {}.\n", describe_cost(cost)));
    }

    let notes = render_section("Notes", plan.notes.iter().cloned());
    if !plan.is_empty() {
        text.push_str(&render_details(&plan.changes, MAX_BYTES.saturating_sub(text.len() + notes.len())));
    }
    (text + &notes).trim_end().to_owned()
}

const fn heading(kind: HazardKind) -> &'static str {
    match kind {
        HazardKind::DataLoss => "Deleted data",
        HazardKind::Outage => "Outages",
        HazardKind::OpenedPort => "Newly opened ports",
        HazardKind::WiderRights => "New and widened rights",
        HazardKind::Revocation => "Revoked tokens",
        HazardKind::RemovedSafeguard => "Removed safeguards",
    }
}

fn render_verdict(plan: &ClusterPlan) -> String {
    let verdict = match plan.verdict() {
        Verdict::NoChanges => "no changes",
        Verdict::Changes if plan.basis.is_new => "a new cluster",
        Verdict::Changes if plan.hazards.is_empty() => "changes",
        Verdict::Changes => "changes that need attention",
        Verdict::Unknown => "not everything could be compared",
        Verdict::Blocked => "the plan cannot be applied",
    };
    let mut text = format!("### {}: {verdict}\n", escape(&plan.cluster));

    let mut counts: BTreeMap<Subject, BTreeMap<Action, usize>> = BTreeMap::new();
    for change in plan.changes.iter().filter(|change| change.subject != Subject::Specification) {
        *counts.entry(change.subject).or_default().entry(change.action).or_default() += 1;
    }
    let describe = |(subject, actions): (Subject, BTreeMap<Action, usize>)| {
        let actions = Vec::from_iter(actions.iter().map(|(action, count)| format!("{count} to {}", action.verb())));
        format!("{} ({})", subject.plural(), actions.join(", "))
    };
    let location = plan.basis.location.iter().map(|location| format!("In {}.", escape(location)));
    let subjects = Vec::from_iter(counts.into_iter().map(describe)).join(", ");
    let sentences: Vec<String> =
        location.chain((!subjects.is_empty()).then(|| format!("Changes: {subjects}."))).collect();
    if !sentences.is_empty() {
        text.push_str(&format!("\n{}\n", sentences.join(" ")));
    }
    text
}

fn render_section(heading: &str, items: impl ExactSizeIterator<Item = String>) -> String {
    if items.len() == 0 {
        return String::new();
    }
    let (lines, omitted) = take_within(items.map(|item| format!("- {}\n", escape(&item))), MAX_SECTION_BYTES);
    let rest = if omitted == 0 { String::new() } else { format!("- and {omitted} {SEE_JSON}\n") };
    format!("\n**{heading}**\n\n{lines}{rest}")
}

fn describe_cost(CostChange { before, after, unpriced }: &CostChange) -> String {
    let difference = after - before;
    let mut text = if difference.abs() < 1.0 {
        format!("unchanged, at about {after:.0} USD a month")
    } else {
        format!("{difference:+.0} USD a month, from {before:.0} to {after:.0}")
    };
    if !unpriced.is_empty() {
        text.push_str(&format!(", without {}, whose price is unknown", escape(&unpriced.join(", "))));
    }
    text
}

fn render_details(changes: &[Change], max_bytes: usize) -> String {
    // A plan of a new cluster has a hundred resources, which must not push the rest out of a long comment.
    let mut changes: Vec<&Change> = changes.iter().collect();
    changes
        .sort_by_key(|change| (change.subject == Subject::Resource, change.action == Action::Create, change.subject));

    let (rows, omitted) = take_within(changes.iter().map(|change| render_row(change)), max_bytes);
    let rest = if omitted == 0 { String::new() } else { format!("\nAnd {omitted} {SEE_JSON}.\n") };
    let table = format!("| subject | action | name | details |\n|---|---|---|---|\n{rows}");
    format!("\n<details>\n<summary>All changes ({})</summary>\n\n{table}{rest}\n</details>\n", changes.len())
}

fn render_row(change: &Change) -> String {
    let action = match change.risk {
        Risk::Safe => change.action.verb().to_owned(),
        Risk::Disruptive | Risk::Destructive => format!("**{}**", change.action.verb()),
    };
    let detail = Some(escape(&change.detail)).filter(|detail| !detail.is_empty());
    let values = change.attributes.iter().map(|attribute| render_attribute(attribute, change.action));
    let details = Vec::from_iter(detail.into_iter().chain(values)).join("<br>");
    format!("| {} | {action} | {} | {details} |\n", change.subject.plural(), escape(&change.name))
}

fn render_attribute(Attribute { name, before, after }: &Attribute, action: Action) -> String {
    // Two long values, such as policies, may differ only far from their start.
    let common = before.iter().zip(after).flat_map(|(before, after)| before.chars().zip(after.chars()));
    let skipped = match common.take_while(|(before, after)| before == after).count() {
        equal if equal > MAX_VALUE_CHARS / 2 => equal - CONTEXT_CHARS,
        _ => 0,
    };
    let show = |value: &Option<String>| value.as_deref().map_or("*not set*".to_owned(), |it| excerpt(it, skipped));
    let value = match (before, after) {
        (None, _) if action != Action::Update => show(after),
        (_, None) if action != Action::Update => show(before),
        _ => format!("{} → {}", show(before), show(after)),
    };
    format!("{}: {value}", escape(name))
}

/// Returns the part of `value` that follows the `skipped` characters and fits into a table.
fn excerpt(value: &str, skipped: usize) -> String {
    let mut rest = value.chars().skip(skipped);
    let shown: String = rest.by_ref().take(MAX_VALUE_CHARS).collect();
    let ellipsis_if = |is_cut| if is_cut { "…" } else { "" };
    format!("{}{}{}", ellipsis_if(skipped > 0), escape(&shown), ellipsis_if(rest.next().is_some()))
}

/// Joins the lines that fit into `max_bytes`, and counts the others.
fn take_within(lines: impl Iterator<Item = String>, max_bytes: usize) -> (String, usize) {
    let (mut text, mut omitted) = (String::new(), 0);
    for line in lines {
        if text.len() + line.len() <= max_bytes {
            text.push_str(&line);
        } else {
            omitted += 1;
        }
    }
    (text, omitted)
}
