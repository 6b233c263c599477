//! Builds the Ansible inventory of a cluster on hosts, with the variables that the playbooks need. Pure.
//!
//! `nodes::inventory` has the part that all providers share.

use infra::hosts::{FirewallRule, FirewallScope, Host, Hosts};
use serde_json::{Map, Value, json};

use super::cluster_state::{HostsState, stored_binary_path};
use super::read_token::read_token_file;
use super::ssh::common_options;
use crate::nodes::inventory::{AnsibleInventory, InventoryCluster, SETTINGS_VARIABLE, into_json_object, path_string};
use crate::nodes::shared_settings::with_engine;
use crate::shell::shell_quote;
use crate::state::ClusterDir;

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
