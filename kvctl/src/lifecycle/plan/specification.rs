//! Compares the specification that `up` would record with the recorded one, key by key.
//!
//! Some keys affect no resource and no running node, so only this change shows them. It is pure.

use std::collections::{BTreeMap, BTreeSet};

use infra::spec::{self, Specification};
use serde_json::Value;

use super::change::{Action, Change, Subject};
use super::cluster_plan::ClusterPlan;

const NAME: &str = "cluster.yaml";
/// The AWS profile is not recorded, because each machine has its own.
const PROFILE_KEY: &str = "profile";
/// This key has a path on the operator's machine. The file itself is compared by its digest, as a resource.
const PROMETHEUS_KEY: &str = "prometheus";

impl ClusterPlan {
    /// Adds the difference between the `recorded` specification, which a new cluster lacks, and the `desired` one.
    pub(crate) fn add_specification(&mut self, recorded: Option<&Specification>, desired: &Specification) {
        let Some(recorded) = recorded else {
            return self.changes.push(Change::new(Subject::Specification, Action::Create, NAME));
        };
        let change = compare(&spec::render(recorded), &spec::render(desired));
        if !change.attributes.is_empty() {
            self.add(change);
        }
    }
}

/// Returns a change with an attribute for each key in which two rendered specifications differ.
pub(super) fn compare(before: &str, after: &str) -> Change {
    let [before, after] = [before, after].map(|text| {
        let mut values = BTreeMap::new();
        flatten(String::new(), &spec::read_yaml(text).unwrap_or_default(), &mut values);
        values
    });

    let mut change = Change::new(Subject::Specification, Action::Update, NAME);
    for key in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let [old, new] = [&before, &after].map(|values| values.get(key).map(String::as_str));
        let is_path = |value: Option<&str>| value.is_some_and(|value| value.starts_with('/'));
        let is_of_this_machine = key == PROFILE_KEY || (key == PROMETHEUS_KEY && is_path(old) && is_path(new));
        if old != new && !is_of_this_machine {
            change = change.with_value(key, old, new);
        }
    }
    change
}

/// Collects the values below `path`. A list of plain values stays whole.
fn flatten(path: String, value: &Value, values: &mut BTreeMap<String, String>) {
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            fields.iter().for_each(|(key, value)| flatten(format!("{path}{dot}{key}"), value, values));
        }
        Value::Array(items) if items.iter().any(Value::is_object) => {
            items.iter().enumerate().for_each(|(index, item)| flatten(format!("{path}[{index}]"), item, values));
        }
        Value::Array(items) => {
            values.insert(path, format!("[{}]", Vec::from_iter(items.iter().map(plain)).join(", ")));
        }
        _ => {
            values.insert(path, plain(value));
        }
    }
}
