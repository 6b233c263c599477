//! Describes the observed settings of resources for a baseline.
//!
//! Ids are left out, and so are settings that change by themselves.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::drift::keys_by_id;
use crate::observed::ObservedResource;
use crate::plan::{FieldDifference, MatchedResource};
use crate::resource::{FieldValue, Reference, Spec, SpecField};
use crate::verify::check::CheckContext;
use crate::verify::extent::{Extent, without_ids};

/// The fields that change with an upgrade, with age or with health.
const CHANGING_FIELDS: [&str; 3] = ["user data", "ends soon", "running"];
/// The fields that hold policy documents, which are long and may be sensitive. A digest stands for each.
const POLICY_FIELDS: [&str; 2] = ["trust", "policies"];
const DIGEST_BYTES: usize = 8;

/// Describes the changed fields of a desired resource. A list gets a line for each wrong element, so that correcting
/// some of them stays accepted.
pub(super) fn changed(context: &CheckContext<'_>, kept: &MatchedResource<'_>, changes: &[&FieldDifference]) -> Extent {
    let is_changed = |field: &SpecField| changes.iter().any(|change| change.field == field.name);
    let pairs = fields(context, &kept.found.spec).into_iter().zip(kept.resource.spec.fields());

    let mut lines = Vec::new();
    for (SpecField { name, value, .. }, desired) in pairs.filter(|(field, _)| is_changed(field)) {
        let observed = elements(&value);
        let desired = elements(&desired.value);
        let line = |verb: &str, element: &String| format!("{name} {verb} {}", stable_text(context, name, element));
        match value {
            // A flag has only one wrong value.
            FieldValue::Flag(_) => {}
            _ if CHANGING_FIELDS.contains(&name) => {}
            FieldValue::Texts(_) | FieldValue::References(_) => {
                lines.extend(observed.difference(&desired).map(|element| line("with", element)));
                lines.extend(desired.difference(&observed).map(|element| line("without", element)));
                // A wrong element may still do the job of a missing one, as another recipient of an alarm does.
                lines.extend(observed.is_empty().then(|| format!("{name} is empty")));
            }
            _ => lines.extend(observed.iter().map(|element| line("is", element))),
        }
    }

    if changes.iter().any(|change| ["default status", "target group"].contains(&change.field.as_str())) {
        lines.extend(other_forwarding(&kept.found.spec));
    }
    Extent::of_values(lines)
}

/// Describes all settings of a resource that is not desired, and of its parts, such as the rules of a listener.
pub(super) fn unwanted(context: &CheckContext<'_>, found: &ObservedResource) -> Extent {
    Extent::of_values(unwanted_lines(context, found))
}

fn unwanted_lines(context: &CheckContext<'_>, found: &ObservedResource) -> Vec<String> {
    let mut lines = Vec::from_iter(other_forwarding(&found.spec));
    for SpecField { name, value, .. } in fields(context, &found.spec) {
        if !CHANGING_FIELDS.contains(&name) {
            let texts: Vec<String> = elements(&value).iter().map(|text| stable_text(context, name, text)).collect();
            lines.push(format!("{name} is {}", if texts.is_empty() { "none".to_owned() } else { texts.join(", ") }));
        }
    }

    let parent = Reference::Id(found.id.clone());
    for part in &context.compared.extras {
        if part.found.spec.parent_with_kind() == Some((found.kind(), &parent)) {
            lines.push(format!("{} ({})", part.found.kind().noun(), unwanted_lines(context, part.found).join("; ")));
        }
    }
    lines
}

fn other_forwarding(spec: &Spec) -> Option<String> {
    let forwards = match spec {
        Spec::Listener(listener) => listener.forwards_by_default,
        Spec::ListenerRule(rule) => rule.forwards_otherwise,
        _ => false,
    };
    forwards.then(|| "it forwards requests".to_owned())
}

/// Returns the fields of an observed resource, in which desired resources are named by their keys.
fn fields(context: &CheckContext<'_>, spec: &Spec) -> Vec<SpecField> {
    let keys = keys_by_id(context);
    let with_keys = spec.map_references(&mut |kind, reference| match keys.get(&(kind, &reference.to_string())) {
        Some(key) => Reference::Key((*key).clone()),
        None => reference.clone(),
    });
    with_keys.fields()
}

fn elements(value: &FieldValue) -> BTreeSet<String> {
    match value {
        FieldValue::Texts(texts) => texts.clone(),
        FieldValue::References(references) => references.iter().map(ToString::to_string).collect(),
        single => [single.to_string()].into(),
    }
}

fn stable_text(context: &CheckContext<'_>, field: &str, text: &str) -> String {
    if POLICY_FIELDS.contains(&field) {
        // A saved snapshot hides the cluster's own account.
        let document = context.snapshot.account().map_or_else(|| text.to_owned(), |own| text.replace(&own, "*"));
        return format!("the document sha256:{}", hex::encode(&Sha256::digest(document)[..DIGEST_BYTES]));
    }
    let group = context.snapshot.surroundings.groups.as_ref().and_then(|groups| groups.get(text));
    without_ids(group.map_or(text, |group| &group.name))
}
