//! Builds a cluster's Ansible inventory: its groups, and the variables that the playbooks need. Pure.
//!
//! The inventory holds the paths of secrets, never their contents. It can be rendered as a dynamic inventory (`--list`)
//! or as an inventory file.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use infra::hosts::{FirewallRule, FirewallScope, Host, Hosts};
use infra::topology::{NodeName, Ports, Topology, TopologyNode, ZoneName};
use serde_json::{Map, Value, json};

use super::cluster_state::{HostsState, stored_binary_path};
use super::read_token::read_token_file;
use super::ssh::common_options;
use crate::nodes::shared_settings::{SharedSettings, with_engine};
use crate::shell::shell_quote;
use crate::state::{ClusterDir, secrets};

/// The Ansible group that contains all nodes.
const NODES_GROUP: &str = "kvnode";
const SETTINGS_VARIABLE: &str = "kvstore_settings";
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
    pub(crate) fn set_settings(&mut self, node: &NodeName, settings: &SharedSettings) {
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
fn path_string(path: PathBuf) -> String {
    path.into_os_string().into_string().unwrap_or_else(|path| path.to_string_lossy().into_owned())
}

fn into_json_object(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(object) => object,
        _ => Map::new(),
    }
}

/// The inventory of a cluster on hosts.
#[must_use]
pub(crate) fn from_hosts(dir: &ClusterDir, hosts: &Hosts, state: &HostsState) -> AnsibleInventory {
    InventoryCluster::of(hosts.topology()).inventory(dir, |name| {
        let mut variables = hosts.host(name).map(|host| host_variables(dir, hosts, host)).unwrap_or_default();
        variables.extend(cluster_variables(dir, hosts, state));
        variables
    })
}

/// Returns the variables that are the same for all hosts.
fn cluster_variables(dir: &ClusterDir, hosts: &Hosts, state: &HostsState) -> Map<String, Value> {
    // The CIDR blocks were validated, so their original text can be passed on.
    let spec = hosts.draft();
    let mut variables = into_json_object(json!({
        "kvstore_client_cidrs": spec.client_cidrs,
        "kvstore_monitoring_cidrs": spec.monitoring_cidrs,
        "kvstore_read_token_file": path_string(read_token_file(dir)),
        SETTINGS_VARIABLE: with_engine(&state.settings, spec.engine),
    }));
    if let Some(api) = &spec.api_certificate {
        variables.insert("kvstore_api_certificate_file".to_owned(), json!(api.cert_file));
        variables.insert("kvstore_api_key_file".to_owned(), json!(api.key_file));
    }
    if let Some(digest) = &state.program {
        variables.extend(into_json_object(json!({
            "kvstore_program_file": path_string(stored_binary_path(dir, digest)),
            "kvstore_program_sha256": digest,
        })));
    }
    variables
}

fn host_variables(dir: &ClusterDir, hosts: &Hosts, host: &Host) -> Map<String, Value> {
    let options = common_options(dir, hosts, &host.node.name);
    let options: Vec<String> = options.iter().map(|option| shell_quote(option)).collect();
    let mut variables = into_json_object(json!({
        "ansible_host": host.ssh_host,
        "ansible_port": host.ssh_port,
        "ansible_user": host.ssh_user,
        "ansible_ssh_common_args": options.join(" "),
    }));

    let rules = &hosts.setup().firewall_more_rules;
    if !rules.is_empty() {
        variables.insert("kvstore_firewall_more_rules".to_owned(), rules.iter().map(rule_variable).collect());
    }

    // Settings that cluster.yaml leaves out get the playbooks' defaults.
    let optional = [
        ("ansible_ssh_private_key_file", json!(hosts.key_file())),
        ("kvstore_listen_address", json!(hosts.listen_address(host))),
        ("kvstore_own_volume", json!(hosts.own_volume(host))),
        ("kvstore_firewall", json!(hosts.setup().firewall)),
        ("kvstore_firewall_scope", json!(hosts.setup().firewall_scope.map(FirewallScope::word))),
        ("kvstore_data_dir", json!(hosts.data_dir(host))),
        ("kvstore_node_exporter", json!(hosts.setup().node_exporter)),
    ];
    let given = optional.into_iter().filter(|(_, value)| !value.is_null());
    variables.extend(given.map(|(name, value)| (name.to_owned(), value)));
    variables
}

fn rule_variable(rule: &FirewallRule) -> Value {
    json!({ "what": rule.what, "protocol": rule.protocol, "port": rule.port, "from": rule.from })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use infra::hosts::HostsSpec;

    use super::*;

    fn inventory() -> AnsibleInventory {
        let zones = ["a", "eu-1"].map(|name| infra::topology::LocalZoneSpec { name: name.to_owned(), nodes: 1 });
        let mut spec = HostsSpec { replicas: 1, accept_zone_outage: true, ..HostsSpec::example(&zones) };
        spec.ssh.key_file = Some("~/.ssh/id".to_owned());
        spec.client_cidrs = vec!["10.0.0.0/8".to_owned()];
        let hosts = Hosts::parse(spec).expect("possible");
        let state = HostsState { program: Some("beef".to_owned()), ..HostsState::default() };
        from_hosts(&ClusterDir::new(Path::new("/s"), hosts.cluster()), &hosts, &state)
    }

    #[test]
    fn host_variables_match_snapshot() {
        let host = inventory().host("a1").expect("there");
        let lines = host.as_object().expect("variables").iter().map(|(name, value)| format!("{name}: {value}"));
        let lines: std::collections::BTreeSet<String> = lines.collect();
        insta::assert_snapshot!(lines.into_iter().collect::<Vec<_>>().join("\n"), @r#"
        ansible_host: "192.0.2.11"
        ansible_port: 22
        ansible_ssh_common_args: "-o ConnectTimeout=10 -o ServerAliveInterval=5 -o ServerAliveCountMax=3 -o BatchMode=yes -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/s/hosts/ssh/known_hosts -o ControlMaster=auto -o ControlPersist=60s -o ControlPath=/s/hosts/ssh/25c97f96 -o IdentitiesOnly=yes"
        ansible_ssh_private_key_file: "~/.ssh/id"
        ansible_user: "root"
        kvstore_address: "192.0.2.11"
        kvstore_api_port: 8080
        kvstore_ca_file: "/s/hosts/certs/ca.pem"
        kvstore_certificate_file: "/s/hosts/certs/a1.pem"
        kvstore_client_cidrs: ["10.0.0.0/8"]
        kvstore_cluster: "hosts"
        kvstore_gossip_port: 7947
        kvstore_join: ["192.0.2.12:7946"]
        kvstore_key_file: "/s/hosts/certs/a1-key.pem"
        kvstore_keyring_file: "/s/hosts/keyring"
        kvstore_monitoring_cidrs: []
        kvstore_node: "a1"
        kvstore_partitions: 256
        kvstore_peer_port: 7946
        kvstore_program_file: "/s/hosts/programs/beef/kvnode"
        kvstore_program_sha256: "beef"
        kvstore_read_token_file: "/s/hosts/read.token"
        kvstore_replicas: 1
        kvstore_settings: {}
        kvstore_tokens_file: "/s/hosts/tokens"
        kvstore_zone: "a"
        "#);
        assert_eq!(inventory().host("z9"), None);
    }

    #[test]
    fn dynamic_and_file_inventories_agree() {
        let inventory = inventory();
        let list = inventory.list();
        assert_eq!(list["all"]["children"], json!(["kvnode", "zone_a", "zone_eu_1"]));
        assert_eq!(list["zone_eu_1"], json!({ "hosts": ["eu-1-1"] }));
        assert_eq!(list["_meta"]["hostvars"]["a1"], inventory.host("a1").expect("there"));
        let file = inventory.file();
        assert_eq!(file["all"]["children"]["kvnode"], json!({ "hosts": { "a1": null, "eu-1-1": null } }));
        assert_eq!(file["all"]["hosts"], list["_meta"]["hostvars"]);
    }
}
