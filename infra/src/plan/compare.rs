//! Compares a desired resource with its observed counterpart.
//!
//! It compares each field of `Spec::fields`, and only the tags that kvctl sets. Each difference states whether it needs
//! an update, a replacement or no action.

use super::{FieldDifference, role_upgrade};
use crate::observed::ObservedResource;
use crate::resource::{DesiredResource, FieldValue, Kind, OnChange, Spec};

/// Compared through the field `user data` instead. Updating the tag would hide that the instance booted with other
/// data.
const USER_DATA_TAG: &str = "kvstore:user-data";

/// Returns all differences. `spec` is that of `found`, with references to kept resources translated to keys.
pub(super) fn differences(desired: &DesiredResource, found: &ObservedResource, spec: &Spec) -> Vec<FieldDifference> {
    // A role with an earlier release's policy is compared as if it were upgraded, because that upgrade is made outside
    // the plan.
    let upgraded = role_upgrade::upgraded(spec, &desired.spec);
    let spec = upgraded.as_ref().unwrap_or(spec);

    let mut differences: Vec<FieldDifference> = spec
        .fields()
        .into_iter()
        .zip(desired.spec.fields())
        .filter(|(observed, expected)| observed.value.differs(&expected.value))
        .map(|(observed, expected)| FieldDifference {
            field: expected.name.to_owned(),
            from: observed.value.to_string(),
            to: expected.value.to_string(),
            on_change: if would_shrink_volume(desired.key.kind, &observed.value, &expected.value) {
                OnChange::Leave
            } else {
                expected.on_change
            },
        })
        .collect();

    differences.extend(tag_differences(desired, found));
    differences
}

/// Returns the desired tags that `found` lacks or has with another value.
fn tag_differences(desired: &DesiredResource, found: &ObservedResource) -> Vec<FieldDifference> {
    // User data is compared as a field. Rewriting its digest tag would hide that the instance booted with other data.
    let wrong_tags =
        desired.tags.iter().filter(|(tag, value)| *tag != USER_DATA_TAG && found.tags.get(*tag) != Some(*value));
    wrong_tags
        .map(|(tag, value)| FieldDifference {
            field: format!("tag {tag}"),
            from: found.tags.get(tag).cloned().unwrap_or_else(|| "none".to_owned()),
            to: value.clone(),
            on_change: OnChange::Configure,
        })
        .collect()
}

/// Volumes can only grow, so an attempt to shrink one would fail on every run.
const fn would_shrink_volume(kind: Kind, observed: &FieldValue, expected: &FieldValue) -> bool {
    match (kind, observed, expected) {
        (Kind::Volume, FieldValue::Number(observed), FieldValue::Number(expected)) => *expected < *observed,
        _ => false,
    }
}

/// Returns whether `spec` can become `desired` without a replacement.
pub(super) fn can_update_in_place(desired: &DesiredResource, spec: &Spec) -> bool {
    let needs_no_replacement = |(observed, expected): (crate::resource::SpecField, crate::resource::SpecField)| {
        expected.on_change != OnChange::Replace || !observed.value.differs(&expected.value)
    };
    spec.kind() == desired.key.kind && spec.fields().into_iter().zip(desired.spec.fields()).all(needs_no_replacement)
}

/// Describes a difference, for example `tag Owner is bob, desired kvctl`.
pub(super) fn describe_difference(difference: &FieldDifference) -> String {
    if difference.field == "running" && difference.from == "no" {
        return "it is not running".to_owned();
    }
    format!("{} is {}, desired {}", difference.field, difference.from, difference.to)
}
