//! Finds the security groups that a resource refers to, if the table of types does not say how it uses them.
//!
//! Such a resource may be of a newer provider, or may hold a document such as a state machine or a Kubernetes manifest.
//! It is taken to have those groups, and whether it is public stays unknown.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::verify::terraform::document::{TerraformResource, has_mark};
use crate::verify::terraform::reader::{GROUP, ResourceReader, TAG_ATTRIBUTES};

pub(super) fn referenced_groups<'a>(reader: &ResourceReader<'a>, item: &'a TerraformResource) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    for (_, value) in item.values.iter().filter(|(name, _)| !is_label(name)) {
        collect_group_ids(value, &mut ids);
    }

    // A plan omits a whole list or document if one part of it is unknown, so only the configuration shows its groups.
    if reader.changes_more_than_tags(item) {
        let unknown = item.unknown.as_object().into_iter().flatten().filter(|(_, marks)| has_mark(marks));
        for (name, _) in unknown.filter(|(name, _)| !is_label(name)) {
            ids.extend(reader.mentioned_ids(item, name, GROUP));
        }
    }
    ids
}

fn is_label(attribute: &str) -> bool {
    TAG_ATTRIBUTES.contains(&attribute) || attribute == "description"
}

/// Collects the words that look like the id of a group, also from within an ARN or a document.
fn collect_group_ids(value: &Value, ids: &mut BTreeSet<String>) {
    match value {
        Value::String(text) if text.contains("sg-") => {
            let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
            ids.extend(words.filter(|word| word.starts_with("sg-")).map(str::to_owned));
        }
        Value::Array(elements) => elements.iter().for_each(|element| collect_group_ids(element, ids)),
        Value::Object(fields) => fields.values().for_each(|field| collect_group_ids(field, ids)),
        _ => {}
    }
}
