//! What `cluster.json` remembers: what the cluster shall look like, and with what its nodes are started.
//!
//! Nodes are started alike, but while a roll brings them another program or configuration: then each has its own, so
//! that whoever starts a node that died gives it what it had. How the file is kept is in `state`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use infra::topology::{Draft, NodeName, Topology};
use serde::{Deserialize, Serialize};

/// Form of `cluster.json`; raised when an older kvctl could misread it. One that does not know a field refuses.
pub(super) const VERSION: u32 = 1;

/// What `cluster.json` remembers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Saved {
    /// Form of the file.
    pub(super) version: u32,
    /// What the cluster looks like, with the nodes that are still to leave.
    pub draft: Draft,
    /// What it is to look like once they have left.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Draft>,
    /// Whether the ring was formed: never done a second time.
    pub formed: bool,
    /// The daemon's program, if one was named.
    pub program: Option<PathBuf>,
    /// The daemon's configuration file, if one was given; settings of kvctl win over it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config: Option<PathBuf>,
    /// Nodes that are started otherwise, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    nodes: BTreeMap<String, Start>,
}

/// With what a node is started, as far as that was chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Start {
    /// The daemon's program; if none, it is looked for.
    pub program: Option<PathBuf>,
    /// Its configuration file.
    pub config: Option<PathBuf>,
}

impl Saved {
    /// A cluster that was just asked for.
    #[must_use]
    pub fn new(draft: Draft, program: Option<PathBuf>) -> Self {
        Self { version: VERSION, draft, next: None, formed: false, program, config: None, nodes: BTreeMap::new() }
    }

    /// Has the cluster become `next`. Until the others have left, `all` says which nodes there are.
    pub fn reshape(&mut self, all: &Draft, next: &Draft) {
        self.draft = all.clone();
        self.next = (all != next).then(|| next.clone());
    }

    /// The last node of a zone is gone.
    pub fn forget_last_of(&mut self, zone: &str) {
        for one in self.draft.zones.iter_mut().filter(|one| one.name == zone) {
            one.nodes = one.nodes.saturating_sub(1);
        }
        self.draft.zones.retain(|zone| zone.nodes > 0);
        // Asked of what it becomes, not of what is on the way there.
        self.draft.accept_zone_outage = true;
    }

    /// With what a node is started.
    #[must_use]
    pub fn start_of(&self, node: &NodeName) -> Start {
        let own = self.nodes.get(node.as_str()).cloned();
        own.unwrap_or_else(|| Start { program: self.program.clone(), config: self.config.clone() })
    }

    /// Has a node started with something else. Once all nodes are, it is the cluster's.
    pub fn set_start(&mut self, topology: &Topology, node: &NodeName, start: Start) {
        self.nodes.insert(node.to_string(), start.clone());
        if topology.nodes().iter().all(|node| self.start_of(&node.name) == start) {
            self.nodes.clear();
            (self.program, self.config) = (start.program, start.config);
        }
    }

    /// Has every node started with this program from now on; none is restarted for it.
    pub fn set_program(&mut self, program: PathBuf) {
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
    fn what_all_nodes_have_is_the_clusters() {
        let topology = Topology::parse(Draft::default()).expect("the default");
        let mut saved = Saved::new(Draft::default(), None);
        let old = saved.clone();
        let new = Start { program: Some("/new".into()), config: None };
        let [first, second, third] = topology.nodes() else { panic!("three nodes") };
        saved.set_start(&topology, &first.name, new.clone());
        assert_eq!((saved.start_of(&first.name), saved.start_of(&second.name)), (new.clone(), Start::default()));
        let text = serde_json::to_string(&saved).expect("written");
        assert_eq!(serde_json::from_str::<Saved>(&text).expect("read"), saved);
        saved.set_start(&topology, &first.name, Start::default());
        assert_eq!(saved, old, "taken back leaves no trace");
        for node in [first, second, third] {
            saved.set_start(&topology, &node.name, new.clone());
        }
        assert_eq!(saved, Saved { program: new.program.clone(), ..old });
    }

    #[test]
    fn a_file_of_the_last_release_is_read() {
        let saved = Saved::new(Draft::default(), None);
        let mut old = serde_json::to_value(&saved).expect("written");
        assert!(old.as_object_mut().expect("an object").remove("config").is_none(), "not written unless needed");
        assert_eq!(serde_json::from_value::<Saved>(old).expect("read"), saved);
    }
}
