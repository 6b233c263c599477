//! The contents of `cluster.json`: a local cluster's specification, and each node's binary and configuration.
//!
//! All nodes normally share these. During a roll they are stored per node, so that a node that dies is restarted with
//! what it had. `state` reads and writes the file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use infra::topology::{LocalSpec, NodeName, Topology};
use serde::{Deserialize, Serialize};

/// Format version. Increment it when an older kvctl could misread the file; unknown fields are rejected anyway.
pub(super) const VERSION: u32 = 1;

/// The contents of `cluster.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LocalClusterState {
    pub(super) version: u32,
    /// The current specification, including nodes that are being removed.
    pub draft: LocalSpec,
    /// The specification that takes effect once the nodes being removed have left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<LocalSpec>,
    /// Whether the ring was formed, which happens only once.
    pub formed: bool,
    /// The kvnode binary, if the user chose one.
    pub program: Option<PathBuf>,
    /// The kvnode configuration file, if any. The flags that kvctl passes take precedence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<PathBuf>,
    /// Per-node overrides of the binary and configuration.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    nodes: BTreeMap<String, NodeStartConfig>,
}

/// The binary and configuration file that a node starts with.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NodeStartConfig {
    /// The kvnode binary; if `None`, it is searched for.
    pub program: Option<PathBuf>,
    pub config: Option<PathBuf>,
}

impl LocalClusterState {
    /// Creates the state of a new cluster.
    #[must_use]
    pub(crate) fn new(spec: LocalSpec, program: Option<PathBuf>) -> Self {
        Self { version: VERSION, draft: spec, next: None, formed: false, program, config: None, nodes: BTreeMap::new() }
    }

    /// Starts a resize to `next`. `all` also includes the nodes that have yet to leave.
    pub(crate) fn reshape(&mut self, all: &LocalSpec, next: &LocalSpec) {
        self.draft = all.clone();
        self.next = if all == next { None } else { Some(next.clone()) };
    }

    /// Removes the highest-numbered node of a zone from the specification.
    pub(crate) fn forget_last_of(&mut self, zone: &str) {
        for entry in self.draft.zones.iter_mut().filter(|entry| entry.name == zone) {
            entry.nodes = entry.nodes.saturating_sub(1);
        }
        self.draft.zones.retain(|zone| zone.nodes > 0);
        // Nodes are removed one by one. A layout on the way may not survive a zone outage, but must still be valid.
        self.draft.accept_zone_outage = true;
    }

    /// Returns a node's binary and configuration.
    #[must_use]
    pub(crate) fn start_of(&self, node: &NodeName) -> NodeStartConfig {
        let own = self.nodes.get(node.as_str()).cloned();
        own.unwrap_or_else(|| NodeStartConfig { program: self.program.clone(), config: self.config.clone() })
    }

    /// Sets a node's binary and configuration. Once all nodes agree, they become the cluster's default.
    pub(crate) fn set_start(&mut self, topology: &Topology, node: &NodeName, start_config: NodeStartConfig) {
        self.nodes.insert(node.to_string(), start_config.clone());
        let all_nodes_agree = topology.nodes().iter().all(|node| self.start_of(&node.name) == start_config);
        if all_nodes_agree {
            self.nodes.clear();
            self.program = start_config.program;
            self.config = start_config.config;
        }
    }

    /// Sets the binary for every node's next start, without restarting any.
    pub(crate) fn set_program(&mut self, program: PathBuf) {
        for start in self.nodes.values_mut() {
            start.program = Some(program.clone());
        }
        self.program = Some(program);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn override_on_all_nodes_becomes_the_default() {
        let topology = Topology::parse(LocalSpec::default()).expect("the default");
        let mut saved = LocalClusterState::new(LocalSpec::default(), None);
        let old = saved.clone();
        let new = NodeStartConfig { program: Some("/new".into()), config: None };
        let [first, second, third] = topology.nodes() else { panic!("three nodes") };
        saved.set_start(&topology, &first.name, new.clone());
        assert_eq!(
            (saved.start_of(&first.name), saved.start_of(&second.name)),
            (new.clone(), NodeStartConfig::default())
        );
        let text = serde_json::to_string(&saved).expect("written");
        assert_eq!(serde_json::from_str::<LocalClusterState>(&text).expect("read"), saved);
        saved.set_start(&topology, &first.name, NodeStartConfig::default());
        assert_eq!(saved, old, "taken back leaves no trace");
        for node in [first, second, third] {
            saved.set_start(&topology, &node.name, new.clone());
        }
        assert_eq!(saved, LocalClusterState { program: new.program.clone(), ..old });
    }

    #[test]
    fn reads_file_without_optional_config() {
        let saved = LocalClusterState::new(LocalSpec::default(), None);
        let mut old = serde_json::to_value(&saved).expect("written");
        assert!(old.as_object_mut().expect("an object").remove("config").is_none(), "not written unless needed");
        assert_eq!(serde_json::from_value::<LocalClusterState>(old).expect("read"), saved);
    }
}
