//! Finds the attributes that one entry of a Terraform plan changes, with both values.
//!
//! The JSON of a plan holds sensitive values in plain text, and marks them in a tree of the same shape. They never leave
//! this module.

use std::collections::BTreeSet;

use serde_json::Value;

/// Stands for a value that exists only once the plan has been applied.
pub const UNKNOWN_VALUE: &str = "(known after apply)";
const SENSITIVE_VALUE: &str = "(sensitive)";

/// One changed value. `None` means that it is not set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AttributeChange {
    /// For example `health_check.0.interval`.
    pub path: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// The same place in the five trees of an entry's `change`.
#[derive(Clone, Copy)]
struct Place<'a> {
    before: &'a Value,
    after: &'a Value,
    unknown: &'a Value,
    sensitive: [&'a Value; 2],
}

impl<'a> Place<'a> {
    fn below(self, index: impl serde_json::value::Index + Copy) -> Self {
        let below = |value: &'a Value| &value[index];
        Self {
            before: below(self.before),
            after: below(self.after),
            unknown: below(self.unknown),
            sensitive: self.sensitive.map(below),
        }
    }
}

/// Returns the differences of the `change` of an entry in `resource_changes`.
pub(super) fn find_changes(change: &Value) -> Vec<AttributeChange> {
    let root = Place {
        before: &change["before"],
        after: &change["after"],
        unknown: &change["after_unknown"],
        sensitive: [&change["before_sensitive"], &change["after_sensitive"]],
    };
    let mut changes = Vec::new();
    collect("", root, &mut changes);

    // The provider repeats a resource's own tags in `tags_all`, together with the default ones.
    let own_tags: BTreeSet<String> =
        changes.iter().filter_map(|it| Some(format!("tags_all.{}", it.path.strip_prefix("tags.")?))).collect();
    changes.retain(|it| !own_tags.contains(&it.path));
    changes
}

fn collect(path: &str, place: Place<'_>, changes: &mut Vec<AttributeChange>) {
    let Place { before, after, unknown, sensitive } = place;
    if before == after && !has_mark(unknown) {
        return;
    }

    let is_leaf = *unknown == true || sensitive.iter().any(|mark| **mark == true);
    let below =
        |name: &dyn std::fmt::Display| if path.is_empty() { name.to_string() } else { format!("{path}.{name}") };
    if !is_leaf && (before.is_object() || after.is_object()) {
        let keys = [before, after, unknown].into_iter().filter_map(Value::as_object).flat_map(|fields| fields.keys());
        return BTreeSet::from_iter(keys).into_iter().for_each(|key| collect(&below(key), place.below(key), changes));
    }
    let lists = [before, after].into_iter().filter_map(Value::as_array);
    if !is_leaf && lists.clone().flatten().any(Value::is_object) {
        let length = lists.map(Vec::len).max().unwrap_or_default();
        return (0..length).for_each(|index| collect(&below(&index), place.below(index), changes));
    }

    let is_sensitive = sensitive.into_iter().any(has_mark);
    let show = |value: &Value| match value {
        Value::Null => None,
        _ if is_sensitive => Some(SENSITIVE_VALUE.to_owned()),
        Value::String(text) => Some(text.clone()),
        _ => Some(value.to_string()),
    };
    let after = if has_mark(unknown) { Some(UNKNOWN_VALUE.to_owned()) } else { show(after) };
    changes.push(AttributeChange { path: path.to_owned(), before: show(before), after });
}

/// Whether a tree of marks has any at or below its root.
fn has_mark(marks: &Value) -> bool {
    match marks {
        Value::Array(items) => items.iter().any(has_mark),
        Value::Object(fields) => fields.values().any(has_mark),
        mark => *mark == true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn render(change: &Value) -> String {
        let line = |it: AttributeChange| format!("{}: {:?} -> {:?}\n", it.path, it.before, it.after);
        find_changes(change).into_iter().map(line).collect()
    }

    #[test]
    fn each_changed_value_appears_once() {
        let change = json!({
            "before": {"id": "x", "days": 30, "check": [{"interval": 5, "path": "/"}], "groups": ["a"],
                       "tags": {"Team": "a"}, "tags_all": {"Team": "a", "Owner": "ann"}},
            "after": {"id": "x", "days": 60, "check": [{"interval": 10, "path": "/"}], "groups": ["a", null],
                      "tags": {"Team": "b"}, "tags_all": {"Team": "b"}},
            "after_unknown": {"groups": [false, true], "version": true},
        });
        insta::assert_snapshot!(render(&change), @r#"
        check.0.interval: Some("5") -> Some("10")
        days: Some("30") -> Some("60")
        groups: Some("[\"a\"]") -> Some("(known after apply)")
        tags.Team: Some("a") -> Some("b")
        tags_all.Owner: Some("ann") -> None
        version: None -> Some("(known after apply)")
        "#);
    }

    #[test]
    fn sensitive_values_are_hidden_wherever_either_side_marks_them() {
        let value = |secret: &str| json!({"block": [{"keys": [secret]}]});
        let marks = [
            json!({"block": true}),
            json!({"block": [true]}),
            json!({"block": [{"keys": true}]}),
            json!({"block": [{"keys": [true]}]}),
        ];
        for mark in marks {
            for side in ["before_sensitive", "after_sensitive"] {
                let text = render(&json!({"before": value("old secret"), "after": value("new secret"), side: mark}));
                assert!(text.contains(SENSITIVE_VALUE) && !text.contains("secret"), "{side} {mark}: {text}");
            }
        }
    }
}
