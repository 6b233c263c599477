//! Builds a cluster's Ansible inventory: its groups, and the variables that the nodes of every provider have. Pure.
//!
//! The inventory holds the paths of secrets, never their contents. It can be rendered as a dynamic inventory (`--list`)
//! or as an inventory file.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use infra::topology::{NodeName, Ports, Topology, TopologyNode, ZoneName};
use serde_json::{Map, Value, json};

use super::shared_settings::NodeSettings;
use crate::state::{ClusterDir, secrets};

/// The Ansible group that contains all nodes.
const NODES_GROUP: &str = "kvnode";

pub(crate) const SETTINGS_VARIABLE: &str = "kvstore_settings";

/// Maximum number of seed nodes. The daemon accepts 32, and learns the rest through gossip.
const MAX_SEEDS: usize = 32;

/// Host variables and group memberships.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct AnsibleInventory {
    hosts: BTreeMap<String, Map<String, Value>>,
    groups: BTreeMap<String, Vec<String>>,
}

impl AnsibleInventory {
    /// Adds a node to the `kvnode` group and to its zone's group.
    pub(crate) fn add(&mut self, node: &str, zone: &str, variables: Map<String, Value>) {
        for group in [NODES_GROUP.to_owned(), group_of_zone(zone)] {
            self.groups.entry(group).or_default().push(node.to_owned());
        }
        self.hosts.insert(node.to_owned(), variables);
    }

    /// Gives one host other shared settings than the cluster's.
    pub(crate) fn set_settings(&mut self, node: &NodeName, settings: &NodeSettings) {
        if let Some(variables) = self.hosts.get_mut(node.as_str()) {
            variables.insert(SETTINGS_VARIABLE.to_owned(), json!(settings));
        }
    }

    /// Variables of one host; none if there is no such host.
    #[must_use]
    pub(crate) fn host(&self, name: &str) -> Option<Value> {
        self.hosts.get(name).cloned().map(Value::Object)
    }

    /// Renders the inventory as the `--list` output of an inventory script.
    #[must_use]
    pub(crate) fn list(&self) -> Value {
        let mut document = Map::new();
        document.insert("_meta".to_owned(), json!({ "hostvars": self.hosts }));
        document.insert("all".to_owned(), json!({ "children": self.groups.keys().collect::<Vec<_>>() }));
        for (group, hosts) in &self.groups {
            document.insert(group.clone(), json!({ "hosts": hosts }));
        }
        Value::Object(document)
    }

    /// Renders the inventory in the format of an inventory file.
    #[must_use]
    pub(crate) fn file(&self) -> Value {
        let members = |hosts: &Vec<String>| hosts.iter().map(|host| (host.clone(), Value::Null)).collect::<Map<_, _>>();
        let groups: Map<String, Value> =
            self.groups.iter().map(|(group, hosts)| (group.clone(), json!({ "hosts": members(hosts) }))).collect();
        json!({ "all": { "hosts": self.hosts, "children": groups } })
    }
}

/// Returns a zone's Ansible group name, which cannot contain hyphens.
fn group_of_zone(zone: &str) -> String {
    format!("zone_{}", zone.replace('-', "_"))
}

/// A provider-independent description of a cluster's nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InventoryCluster {
    pub cluster: String,
    /// Ports, the same on every node.
    pub ports: Ports,
    /// The number of replicas of each key.
    pub replicas: u8,
    pub partitions: u32,
    /// Name, zone and address of each node.
    pub nodes: Vec<(NodeName, ZoneName, Ipv4Addr)>,
}

impl InventoryCluster {
    #[must_use]
    pub(crate) fn of(topology: &Topology) -> Self {
        let spec = topology.draft();
        let node = |node: &TopologyNode| (node.name.clone(), node.zone.clone(), *node.api.ip());
        Self {
            cluster: topology.cluster().to_string(),
            ports: spec.ports,
            replicas: spec.replicas,
            partitions: spec.partitions,
            nodes: topology.nodes().iter().map(node).collect(),
        }
    }

    /// Builds the inventory. `more` returns a node's provider-specific variables.
    #[must_use]
    pub(crate) fn inventory(
        &self,
        dir: &ClusterDir,
        more: impl Fn(&NodeName) -> Map<String, Value>,
    ) -> AnsibleInventory {
        let mut inventory = AnsibleInventory::default();
        for (name, zone, address) in &self.nodes {
            let mut variables = self.variables(dir, name, zone, *address);
            variables.extend(more(name));
            inventory.add(name.as_str(), zone.as_str(), variables);
        }
        inventory
    }

    /// Returns a node's provider-independent variables. It joins the cluster through other nodes, its seeds.
    fn variables(&self, dir: &ClusterDir, name: &NodeName, zone: &ZoneName, address: Ipv4Addr) -> Map<String, Value> {
        let files = secrets::node_files(dir, name);
        let seeds = self.nodes.iter().filter(|(other, _, _)| other != name).take(MAX_SEEDS);
        let seed_addresses: Vec<String> =
            seeds.map(|(_, _, address)| format!("{address}:{}", self.ports.peer)).collect();
        into_json_object(json!({
            "kvstore_cluster": self.cluster,
            "kvstore_node": name.as_str(),
            "kvstore_zone": zone.as_str(),
            "kvstore_address": address,
            "kvstore_api_port": self.ports.api,
            "kvstore_peer_port": self.ports.peer,
            "kvstore_gossip_port": self.ports.gossip,
            "kvstore_join": seed_addresses,
            "kvstore_replicas": self.replicas,
            "kvstore_partitions": self.partitions,
            "kvstore_ca_file": path_string(secrets::ca_file(dir)),
            "kvstore_certificate_file": path_string(files.certificate),
            "kvstore_key_file": path_string(files.key),
            "kvstore_tokens_file": path_string(dir.tokens_file()),
            "kvstore_keyring_file": path_string(dir.keyring_file()),
        }))
    }
}

/// Converts a path to a string for JSON, lossily if it is not UTF-8.
pub(crate) fn path_string(path: PathBuf) -> String {
    path.into_os_string().into_string().unwrap_or_else(|path| path.to_string_lossy().into_owned())
}

pub(crate) fn into_json_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(object) => object,
        _ => Map::new(),
    }
}
