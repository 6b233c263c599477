//! Compares two resource graphs by resource, field and tag.
//!
//! A multi-valued field reports only the values that the other side lacks. User data is compared by digest, so its tag
//! is skipped.

use std::collections::{BTreeMap, BTreeSet};

use super::graph::{ResourceGraph, ResourceNode, list_items};
use super::{ComparisonSide, DifferenceKind, EngineComparison, EngineDifference, NOT_COMPARED, UncomparedValue};
use crate::resource::{FORMAT_TAG, FieldValue, MANAGED_BY, ResourceKey};
use crate::verify::terraform::{TerraformDetails, UnknownAttribute};

/// This tag is skipped, because the field `user data` reports the same difference.
const USER_DATA_TAG: &str = "kvstore:user-data";
const NAME_TAG: &str = "Name";
const NONE: &str = "none";

pub(super) fn diff_graphs(
    first: &ResourceGraph,
    first_side: ComparisonSide,
    second: &ResourceGraph,
    second_side: ComparisonSide,
) -> EngineComparison {
    // Several resources can have the same key, so each key has a list of candidates.
    let mut unmatched: BTreeMap<&ResourceKey, Vec<&ResourceNode>> = BTreeMap::new();
    for node in &second.nodes {
        unmatched.entry(&node.key).or_default().push(node);
    }

    let mut differences = Vec::new();
    let mut same = 0;
    for node in &first.nodes {
        let candidates = unmatched.get_mut(&node.key);
        let Some(mismatches) = candidates.and_then(|candidates| take_closest_match(node, candidates, second_side))
        else {
            differences.push(resource_difference(DifferenceKind::OnlyFirst, node));
            continue;
        };
        if mismatches.is_empty() {
            same += 1;
        }
        differences.extend(mismatches);
    }

    for node in unmatched.into_values().flatten() {
        differences.push(resource_difference(DifferenceKind::OnlySecond, node));
    }
    differences.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));

    EngineComparison {
        first: first_side,
        second: second_side,
        first_resources: first.nodes.len(),
        second_resources: second.nodes.len(),
        same,
        differences,
        undetermined: Vec::new(),
        not_compared: Vec::new(),
    }
}

fn sort_key(difference: &EngineDifference) -> (&str, &str, DifferenceKind, Option<&str>, Option<&str>) {
    let EngineDifference { way, kind, role, address, field, .. } = difference;
    (kind, role, *way, address.as_deref(), field.as_deref())
}

fn resource_difference(way: DifferenceKind, node: &ResourceNode) -> EngineDifference {
    EngineDifference {
        way,
        kind: node.key.kind.to_string(),
        role: node.key.role.clone(),
        name: node.name.clone(),
        address: node.address.clone(),
        field: None,
        first: None,
        second: None,
        by_reference: false,
    }
}

/// Removes the candidate that differs least from `node`, and returns the differences.
fn take_closest_match(
    node: &ResourceNode,
    candidates: &mut Vec<&ResourceNode>,
    second_side: ComparisonSide,
) -> Option<Vec<EngineDifference>> {
    let (closest, differences) = candidates
        .iter()
        .map(|candidate| diff_resources(node, candidate, second_side))
        .enumerate()
        .min_by_key(|(_, differences)| differences.len())?;
    candidates.remove(closest);
    Some(differences)
}

/// A difference within one resource.
struct FieldMismatch {
    field: String,
    first: String,
    second: String,
    /// Whether the field refers to another resource.
    by_reference: bool,
}

impl FieldMismatch {
    fn of_text(field: &str, first: &str, second: &str) -> Self {
        Self { field: field.to_owned(), first: first.to_owned(), second: second.to_owned(), by_reference: false }
    }
}

/// Returns all differences between the two sides of one resource.
fn diff_resources(
    node: &ResourceNode,
    counterpart: &ResourceNode,
    second_side: ComparisonSide,
) -> Vec<EngineDifference> {
    let mut mismatches = diff_fields(node, counterpart);
    mismatches.extend(diff_name(node, counterpart));
    mismatches.extend(diff_tags(node, counterpart, second_side));

    let address = counterpart.address.as_ref().or(node.address.as_ref());
    mismatches
        .into_iter()
        .map(|FieldMismatch { field, first, second, by_reference }| EngineDifference {
            address: address.cloned(),
            field: Some(field),
            first: Some(first),
            second: Some(second),
            by_reference,
            ..resource_difference(DifferenceKind::Differs, node)
        })
        .collect()
}

/// Compares the fields of two resources of one kind, which list them in the same order. Images are compared only if
/// both sides have one.
fn diff_fields(node: &ResourceNode, counterpart: &ResourceNode) -> Vec<FieldMismatch> {
    let differing =
        node.fields.iter().zip(&counterpart.fields).filter(|(expected, seen)| expected.value.differs(&seen.value));
    let mut mismatches = Vec::new();
    for (expected, seen) in differing {
        // References are marked, because a Terraform plan may not know them yet. An absent value may be an optional
        // reference.
        let by_reference =
            matches!(expected.value, FieldValue::Reference(_) | FieldValue::References(_) | FieldValue::Absent);
        let (first, second) = format_values(&expected.value, &seen.value);
        mismatches.push(FieldMismatch { field: expected.name.to_owned(), first, second, by_reference });
    }

    if let Some(expected) = &node.image
        && let Some(seen) = &counterpart.image
        && expected != seen
    {
        mismatches.push(FieldMismatch::of_text("image", expected, seen));
    }
    mismatches
}

/// Compares the AWS names, falling back to the display names. A wrong `Name` tag is reported as a tag instead.
fn diff_name(node: &ResourceNode, counterpart: &ResourceNode) -> Option<FieldMismatch> {
    let expected = node.own_name.as_ref().unwrap_or(&node.name);
    let seen = counterpart.own_name.as_ref().unwrap_or(&counterpart.name);
    let is_reported_as_tag =
        counterpart.own_name.is_none() && counterpart.tags.get(NAME_TAG) != node.tags.get(NAME_TAG);
    (expected != seen && !is_reported_as_tag).then(|| FieldMismatch::of_text("name", expected, seen))
}

/// Returns the tags in which `counterpart` differs from `node`. Its `ManagedBy` tag is compared instead with the name
/// of the engine (kvctl or Terraform) of `counterpart_side`.
fn diff_tags(node: &ResourceNode, counterpart: &ResourceNode, counterpart_side: ComparisonSide) -> Vec<FieldMismatch> {
    let keys: BTreeSet<&String> = node.tags.keys().chain(counterpart.tags.keys()).collect();
    let mut mismatches = Vec::new();
    // User data is compared as a field. The format tag only records that a volume has not been formatted yet.
    let ignored_tags = [USER_DATA_TAG, FORMAT_TAG];
    for key in keys.into_iter().filter(|key| !ignored_tags.contains(&key.as_str())) {
        let seen = counterpart.tags.get(key).map_or(NONE, String::as_str);
        let expected = if key == MANAGED_BY {
            // A side that belongs to no engine may have any value.
            counterpart_side.manager().unwrap_or(seen)
        } else {
            node.tags.get(key).map_or(NONE, String::as_str)
        };
        if expected != seen {
            mismatches.push(FieldMismatch::of_text(&format!("tag {key}"), expected, seen));
        }
    }
    mismatches
}

/// Formats two values. Lists show only the items that the other side lacks.
fn format_values(first: &FieldValue, second: &FieldValue) -> (String, String) {
    let (Some(first_items), Some(second_items)) = (list_items(first), list_items(second)) else {
        return (first.to_string(), second.to_string());
    };
    let format_surplus = |items: &BTreeSet<String>, other_items: &BTreeSet<String>| {
        let surplus: Vec<&str> = items.difference(other_items).map(String::as_str).collect();
        if surplus.is_empty() { NONE.to_owned() } else { surplus.join(", ") }
    };
    (format_surplus(&first_items, &second_items), format_surplus(&second_items, &first_items))
}

/// Adds a difference for everything in Terraform that the model cannot represent.
pub(super) fn add_unmodelled_resources(comparison: &mut EngineComparison, details: &TerraformDetails) {
    // Each note has the form `ADDRESS: reason`.
    let unmodelled_notes = &details.beyond;
    for note in unmodelled_notes {
        let (address, why) = note.split_once(": ").unwrap_or((note, ""));
        comparison.differences.push(EngineDifference {
            way: DifferenceKind::OnlySecond,
            kind: terraform_resource_type(address).unwrap_or_default().to_owned(),
            role: String::new(),
            name: String::new(),
            address: Some(address.to_owned()),
            field: None,
            first: None,
            second: Some(why.to_owned()),
            by_reference: false,
        });
    }
}

/// Records each value that the plan does not know, as not compared if it is in `NOT_COMPARED` and as undetermined
/// otherwise. Drops the differences that an undetermined value could explain, such as a missing resource.
pub(super) fn record_unknown_values(comparison: &mut EngineComparison, details: &TerraformDetails) {
    for UnknownAttribute { kind, what: attribute_path } in &details.unknown {
        let exemption = NOT_COMPARED
            .iter()
            .find(|(resource_type, attribute, _)| is_attribute_of_type(attribute_path, resource_type, attribute));
        if let Some((_, _, why)) = exemption {
            comparison.not_compared.push(UncomparedValue { what: attribute_path.clone(), why: (*why).to_owned() });
            continue;
        }

        let kind = kind.to_string();
        let may_stem_from_unknown = |difference: &EngineDifference| match difference.way {
            DifferenceKind::OnlyFirst | DifferenceKind::OnlySecond => difference.kind == kind,
            DifferenceKind::Differs => {
                difference.by_reference && is_attribute_at_address(attribute_path, difference.address.as_deref())
            }
        };
        comparison.differences.retain(|difference| !may_stem_from_unknown(difference));
        comparison
            .undetermined
            .push(UncomparedValue { what: attribute_path.clone(), why: "known only after the apply".to_owned() });
    }
}

/// Whether the path of an unknown value names this attribute of this resource type.
fn is_attribute_of_type(what: &str, kind: &str, attribute: &str) -> bool {
    let Some(address) = what.strip_suffix(attribute).and_then(|rest| rest.strip_suffix('.')) else { return false };
    terraform_resource_type(address) == Some(kind)
}

fn is_attribute_at_address(what: &str, address: Option<&str>) -> bool {
    address.is_some_and(|address| what.strip_prefix(address).is_some_and(|rest| rest.starts_with('.')))
}

/// Returns the resource type in a Terraform address: `aws_vpc` for `module.network["a"].aws_vpc.main`.
fn terraform_resource_type(address: &str) -> Option<&str> {
    let mut rest = address;
    while let Some(module) = rest.strip_prefix("module.") {
        let name_end = module.find(['.', '['])?;
        rest = &module[name_end..];
        if let Some(key) = rest.strip_prefix('[') {
            // A quoted key may itself contain dots and brackets.
            let terminator = if key.starts_with('"') { "\"]" } else { "]" };
            let (_, after_key) = key.split_once(terminator)?;
            rest = after_key;
        }
        rest = rest.strip_prefix('.')?;
    }
    rest.split('.').next()
}
