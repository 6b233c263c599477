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
    one: ComparisonSide,
    second: &ResourceGraph,
    other: ComparisonSide,
) -> EngineComparison {
    // Several resources can have the same key, so each key has a list of candidates.
    let mut left: BTreeMap<&ResourceKey, Vec<&ResourceNode>> = BTreeMap::new();
    for node in &second.nodes {
        left.entry(&node.key).or_default().push(node);
    }

    let mut differences = Vec::new();
    let mut same = 0;
    for node in &first.nodes {
        let Some(alike) = left.get_mut(&node.key).and_then(|all| take_closest_match(node, all, (one, other))) else {
            differences.push(resource_difference(DifferenceKind::OnlyFirst, node));
            continue;
        };
        same += usize::from(alike.is_empty());
        differences.extend(alike);
    }

    differences.extend(left.into_values().flatten().map(|node| resource_difference(DifferenceKind::OnlySecond, node)));
    differences.sort_by(|one, other| sort_key(one).cmp(&sort_key(other)));

    EngineComparison {
        first: one,
        second: other,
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
    all: &mut Vec<&ResourceNode>,
    sides: (ComparisonSide, ComparisonSide),
) -> Option<Vec<EngineDifference>> {
    let best = (0..all.len())
        .map(|at| (diff_resources(node, all[at], sides), at))
        .min_by_key(|(reported, at)| (reported.len(), *at));
    let (reported, at) = best?;
    let _twin = all.remove(at);
    Some(reported)
}

/// A difference within one resource: the field, both values, and whether the field is a reference.
type FieldMismatch = (String, (String, String), bool);

/// Returns all differences between the two sides of one resource.
fn diff_resources(
    node: &ResourceNode,
    twin: &ResourceNode,
    sides: (ComparisonSide, ComparisonSide),
) -> Vec<EngineDifference> {
    let all = diff_fields(node, twin).into_iter().chain(diff_name(node, twin)).chain(diff_tags(node, twin, sides.1));
    let address = twin.address.as_ref().or(node.address.as_ref());
    all.map(|(field, (first, second), by_reference)| EngineDifference {
        address: address.cloned(),
        field: Some(field),
        first: Some(first),
        second: Some(second),
        by_reference,
        ..resource_difference(DifferenceKind::Differs, node)
    })
    .collect()
}

fn diff_fields(node: &ResourceNode, twin: &ResourceNode) -> Vec<FieldMismatch> {
    let differing = node.fields.iter().zip(&twin.fields).filter(|(expected, seen)| expected.value.differs(&seen.value));
    let reported = differing.map(|(expected, seen)| {
        let by_reference =
            matches!(expected.value, FieldValue::Reference(_) | FieldValue::References(_) | FieldValue::Absent);
        (expected.name.to_owned(), format_values(&expected.value, &seen.value), by_reference)
    });
    let images = node.image.clone().zip(twin.image.clone()).filter(|(expected, seen)| expected != seen);
    reported.chain(images.map(|images| ("image".to_owned(), images, false))).collect()
}

/// Compares the AWS names, falling back to the display names. A wrong `Name` tag is reported as a tag instead.
fn diff_name(node: &ResourceNode, twin: &ResourceNode) -> Option<FieldMismatch> {
    let expected = node.own_name.as_ref().unwrap_or(&node.name);
    let seen = twin.own_name.as_ref().unwrap_or(&twin.name);
    let is_reported = twin.own_name.is_none() && twin.tags.get(NAME_TAG) != node.tags.get(NAME_TAG);
    (expected != seen && !is_reported).then(|| ("name".to_owned(), (expected.clone(), seen.clone()), false))
}

/// Compares the tags that describe the design, not a volume's history. `ManagedBy` is compared with the manager that
/// the second side should have, not with the first side's.
fn diff_tags(node: &ResourceNode, twin: &ResourceNode, side: ComparisonSide) -> Vec<FieldMismatch> {
    let keys: BTreeSet<&String> = node.tags.keys().chain(twin.tags.keys()).collect();
    let text = |node: &ResourceNode, key: &str| node.tags.get(key).cloned().unwrap_or_else(|| NONE.to_owned());
    let both = keys.into_iter().filter(|key| ![USER_DATA_TAG, FORMAT_TAG].contains(&key.as_str())).map(|key| {
        let expected = text(node, key);
        let seen = text(twin, key);
        let expected =
            if key == MANAGED_BY { side.manager().map_or_else(|| seen.clone(), str::to_owned) } else { expected };
        (format!("tag {key}"), (expected, seen), false)
    });
    both.filter(|(_, (expected, seen), _)| expected != seen).collect()
}

/// Formats two values. Lists show only the items that the other side lacks.
fn format_values(first: &FieldValue, second: &FieldValue) -> (String, String) {
    let (Some(one), Some(other)) = (list_items(first), list_items(second)) else {
        return (first.to_string(), second.to_string());
    };
    let lacking = |one: &BTreeSet<String>, other: &BTreeSet<String>| {
        let all: Vec<&str> = one.difference(other).map(String::as_str).collect();
        if all.is_empty() { NONE.to_owned() } else { all.join(", ") }
    };
    (lacking(&one, &other), lacking(&other, &one))
}

/// Adds a difference for everything in Terraform that the model cannot represent.
pub(super) fn add_unmodelled_resources(comparison: &mut EngineComparison, details: &TerraformDetails) {
    for note in &details.beyond {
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
    for UnknownAttribute { kind, what } in &details.unknown {
        let Some((_, _, why)) =
            NOT_COMPARED.iter().find(|(kind, attribute, _)| is_attribute_of_type(what, kind, attribute))
        else {
            let kind = kind.to_string();
            comparison.differences.retain(|one| match one.way {
                DifferenceKind::OnlyFirst | DifferenceKind::OnlySecond => one.kind != kind,
                DifferenceKind::Differs => !(one.by_reference && is_attribute_at_address(what, one.address.as_deref())),
            });
            comparison
                .undetermined
                .push(UncomparedValue { what: what.clone(), why: "known only after the apply".to_owned() });
            continue;
        };
        comparison.not_compared.push(UncomparedValue { what: what.clone(), why: (*why).to_owned() });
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

/// Returns the resource type in a Terraform address, skipping modules. Instance keys may contain any character.
fn terraform_resource_type(address: &str) -> Option<&str> {
    let mut rest = address;
    while let Some(inside) = rest.strip_prefix("module.") {
        let end = inside.find(['.', '['])?;
        rest = &inside[end..];
        if let Some(key) = rest.strip_prefix('[') {
            let close = if key.starts_with('"') { key.find("\"]")? + 2 } else { key.find(']')? + 1 };
            rest = &key[close..];
        }
        rest = rest.strip_prefix('.')?;
    }
    rest.split('.').next()
}
