//! Renders a comparison as text: the verdict, then one line per difference.
//!
//! Long values are truncated, and lists show only the items that the other side lacks. Programs should read the
//! comparison itself.

use super::{ComparisonOutcome, ComparisonSide, DifferenceKind, EngineComparison, EngineDifference};

/// The most characters shown of a value, since policies can be long. JSON output has the full value.
const MAX_VALUE_CHARS: usize = 120;

/// Summarizes a comparison in one sentence.
#[must_use]
pub fn format_verdict(comparison: &EngineComparison) -> String {
    let EngineComparison { first, same, differences, undetermined, .. } = comparison;
    let (first_label, second_label) = side_labels(comparison);
    let subject = if *first == ComparisonSide::Model { "The two engines" } else { "The two sides" };

    match comparison.outcome() {
        ComparisonOutcome::Same if *first == ComparisonSide::Model => {
            format!("The two engines create the same {same} resources.")
        }
        ComparisonOutcome::Same => format!("The two sides have the same {same} resources."),
        ComparisonOutcome::Undetermined => format!(
            "It cannot be determined whether they are the same: {} not known before the apply.",
            pluralize(undetermined.len(), "value is", "values are")
        ),
        ComparisonOutcome::Differ => {
            let count_of = |way| differences.iter().filter(|difference| difference.way == way).count();
            let parts = [
                (count_of(DifferenceKind::Differs), "not alike".to_owned()),
                (count_of(DifferenceKind::OnlyFirst), format!("only in {first_label}")),
                (count_of(DifferenceKind::OnlySecond), format!("only in {second_label}")),
            ];
            let parts: Vec<String> =
                parts.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
            let places = pluralize(differences.len(), "place", "places");
            format!("{subject} differ in {places}: {}.", parts.join(", "))
        }
    }
}

fn pluralize(number: usize, singular: &str, plural: &str) -> String {
    format!("{number} {}", if number == 1 { singular } else { plural })
}

/// Returns labels that distinguish the two sides of a comparison.
#[must_use]
pub fn side_labels(comparison: &EngineComparison) -> (&'static str, &'static str) {
    let EngineComparison { first, second, .. } = comparison;
    if first != second {
        return (first.words(), second.words());
    }
    match first {
        ComparisonSide::Model => (first.words(), second.words()),
        ComparisonSide::TerraformPlan => ("the first plan", "the second plan"),
        ComparisonSide::TerraformState => ("the first state", "the second state"),
        ComparisonSide::Snapshot => ("the first snapshot", "the second snapshot"),
    }
}

/// Returns one line per difference, then one per undetermined value.
#[must_use]
pub fn difference_lines(comparison: &EngineComparison) -> Vec<String> {
    let mut lines: Vec<String> =
        comparison.differences.iter().map(|difference| format_difference(comparison, difference)).collect();
    lines.extend(comparison.undetermined.iter().map(|value| format!("unknown  {}: {}", value.what, value.why)));
    lines
}

fn format_difference(comparison: &EngineComparison, difference: &EngineDifference) -> String {
    let EngineDifference { way, kind, role, name, address, field, first, second, .. } = difference;
    let resource = if role.is_empty() { kind.clone() } else { format!("{kind}/{role}") };
    let address = address.as_ref().map(|address| format!("  {address}")).unwrap_or_default();
    let name = if name.is_empty() { String::new() } else { format!("  {name}") };
    let (first_label, second_label) = side_labels(comparison);
    let labelled =
        |side: &str, value: &Option<String>| format!("{side} {}", truncate(value.as_deref().unwrap_or("none")));
    match way {
        DifferenceKind::OnlyFirst => format!("only in {first_label}  {resource}{name}{address}"),
        DifferenceKind::OnlySecond => {
            // If the model cannot represent the resource, `second` holds the reason instead of a value.
            let why = second.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            format!("only in {second_label}  {resource}{name}{address}{why}")
        }
        DifferenceKind::Differs => {
            let field = field.as_deref().unwrap_or_default();
            format!(
                "differs  {resource}{address}  {field}: {}, {}",
                labelled(first_label, first),
                labelled(second_label, second)
            )
        }
    }
}

/// Truncates a value to `MAX_VALUE_CHARS` characters.
fn truncate(value: &str) -> String {
    match value.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}
