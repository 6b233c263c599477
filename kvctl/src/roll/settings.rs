//! Compares the settings that each node runs with new ones, and finds the nodes that must restart.
//!
//! Nodes are compared one by one, because an abandoned or partial roll leaves them different. Providers read the
//! settings.

use std::collections::{BTreeMap, BTreeSet};

use infra::topology::NodeName;
use serde::Serialize;

use crate::nodes::names::format_nodes;
use crate::nodes::shared_settings::NodeSettings;

/// Each node's settings, or the reason why they could not be read.
pub(crate) type ObservedSettings = BTreeMap<NodeName, Result<LoadedSettings, String>>;

/// The settings in one node's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LoadedSettings {
    pub values: NodeSettings,
    /// Whether the running process is older than its configuration, so that it may have other values.
    pub is_stale: bool,
}

impl From<NodeSettings> for LoadedSettings {
    fn from(values: NodeSettings) -> Self {
        Self { values, is_stale: false }
    }
}

/// The changes that new settings make. The default changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(crate) struct SettingsPlan {
    pub(crate) changes: Vec<SettingChange>,
    /// The nodes that do not certainly run the new settings.
    pub(crate) restart: Vec<NodeName>,
    /// The reason for each node whose settings could not be read.
    pub(crate) unread: BTreeMap<NodeName, String>,
    /// Whether this identity may not ask any node, so that the plan rests on kvctl's record of the settings.
    #[serde(skip)]
    pub(crate) is_denied: bool,
}

/// One setting's change from one value. `None` stands for kvnode's default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct SettingChange {
    pub(crate) name: String,
    pub(crate) old: Option<String>,
    pub(crate) new: Option<String>,
    pub(crate) nodes: Vec<NodeName>,
}

impl SettingsPlan {
    /// Plans a cluster that has yet to start, whose nodes need no restart.
    pub(crate) fn initial(desired: &NodeSettings) -> Self {
        let mut plan = Self::default();
        plan.add_changes(None, &NodeSettings::new(), desired);
        plan
    }

    /// Compares each node with `desired`. A node that could not be read is taken to have `assumed`. Without that
    /// assumption, it must restart.
    pub(crate) fn between(observed: &ObservedSettings, desired: &NodeSettings, assumed: Option<&NodeSettings>) -> Self {
        let mut plan = Self::default();
        for (node, settings) in observed {
            let (values, is_stale) = match settings {
                Ok(loaded) => (Some(&loaded.values), loaded.is_stale),
                Err(why) => {
                    plan.unread.insert(node.clone(), why.clone());
                    (assumed, false)
                }
            };

            if let Some(values) = values {
                plan.add_changes(Some(node), values, desired);
            }
            if is_stale || values != Some(desired) {
                plan.restart.push(node.clone());
            }
        }
        plan.changes.sort_by(|left, right| left.name.cmp(&right.name));
        plan
    }

    fn add_changes(&mut self, node: Option<&NodeName>, current: &NodeSettings, desired: &NodeSettings) {
        let names: BTreeSet<&String> = current.keys().chain(desired.keys()).collect();
        for name in names.into_iter().filter(|name| current.get(*name) != desired.get(*name)) {
            let old = current.get(name).cloned();
            match self.changes.iter_mut().find(|change| change.name == *name && change.old == old) {
                Some(change) => change.nodes.extend(node.cloned()),
                None => {
                    let new = desired.get(name).cloned();
                    let nodes = node.cloned().into_iter().collect();
                    self.changes.push(SettingChange { name: name.clone(), old, new, nodes });
                }
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.restart.is_empty()
    }

    /// Returns a line for each change and for each node that could not be read.
    pub(crate) fn change_lines(&self) -> Vec<String> {
        let show = |value: &Option<String>| match value {
            Some(value) => value.escape_debug().to_string(),
            None => "(default)".to_owned(),
        };

        let mut lines = Vec::new();
        for SettingChange { name, old, new, nodes } in &self.changes {
            let is_on_all = nodes.len() == self.restart.len();
            let place = if is_on_all { String::new() } else { format!(", on {}", format_nodes(nodes)) };
            lines.push(format!("setting  {name}: {} -> {}{place}", show(old), show(new)));
        }
        lines.extend(self.unread.iter().map(|(node, why)| format!("unknown  the settings of {node}: {why}")));
        lines
    }

    /// Returns the lines of `cluster plan`, which also name the nodes to restart.
    pub(crate) fn lines(&self) -> Vec<String> {
        let mut lines = self.change_lines();
        if !self.restart.is_empty() {
            let nodes: Vec<&str> = self.restart.iter().map(NodeName::as_str).collect();
            lines.push(format!("restart  {}, one at a time", nodes.join(", ")));
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every map of two settings, each absent or with one of two values.
    fn all_settings() -> Vec<NodeSettings> {
        let values = [None, Some("1"), Some("2")];
        let pairs = values.into_iter().flat_map(|first| values.map(|second| [("x", first), ("y", second)]));
        let present = |(name, value): (&str, Option<&str>)| Some((name.to_owned(), value?.to_owned()));
        pairs.map(|pair| pair.into_iter().filter_map(present).collect()).collect()
    }

    fn node(name: &str) -> NodeName {
        name.parse().expect("a name")
    }

    /// Applies a plan's changes to one node's settings.
    fn applied(plan: &SettingsPlan, node: &NodeName, mut values: NodeSettings) -> NodeSettings {
        for change in plan.changes.iter().filter(|change| change.nodes.contains(node)) {
            assert_eq!(values.remove(&change.name), change.old);
            values.extend(change.new.clone().map(|new| (change.name.clone(), new)));
        }
        values
    }

    #[test]
    fn changes_lead_each_node_to_the_desired_settings_and_only_those_nodes_restart() {
        let all = all_settings();
        let mut states: Vec<Result<LoadedSettings, String>> = vec![Err("silent".to_owned())];
        for is_stale in [false, true] {
            states.extend(all.iter().map(|values| Ok(LoadedSettings { values: values.clone(), is_stale })));
        }

        for desired in &all {
            for (first, second) in states.iter().flat_map(|first| states.iter().map(move |second| (first, second))) {
                let observed = ObservedSettings::from([(node("a1"), first.clone()), (node("b1"), second.clone())]);
                let plan = SettingsPlan::between(&observed, desired, None);
                for (node, state) in observed {
                    assert_eq!(plan.restart.contains(&node), state != Ok(desired.clone().into()), "{plan:?}");
                    assert_eq!(plan.unread.contains_key(&node), state.is_err());
                    if let Ok(loaded) = state {
                        assert_eq!(applied(&plan, &node, loaded.values), *desired);
                    }
                }
            }
        }
    }

    #[test]
    fn lines_show_old_and_new_values_and_what_is_assumed() {
        let settings = |pairs: &[(&str, &str)]| -> NodeSettings {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let recorded = settings(&[("hint-age", "1h")]);
        let observed = ObservedSettings::from([
            (node("a1"), Ok(settings(&[("cache-size", "1GiB"), ("hint-age", "1h")]).into())),
            (node("b1"), Ok(recorded.clone().into())),
            (node("c1"), Err("no answer".to_owned())),
        ]);

        let plan = SettingsPlan::between(&observed, &settings(&[("cache-size", "2GiB")]), Some(&recorded));

        insta::assert_snapshot!(plan.lines().join("\n"), @r"
        setting  cache-size: 1GiB -> 2GiB, on a1
        setting  cache-size: (default) -> 2GiB, on b1 and c1
        setting  hint-age: 1h -> (default)
        unknown  the settings of c1: no answer
        restart  a1, b1, c1, one at a time
        ");
    }
}
