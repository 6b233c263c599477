//! Reads the cluster.yaml keys of the hosts provider.
//!
//! This module reports unknown keys, missing keys and wrong types. `hosts` validates the values.

use super::{OtherProviderKeys, YamlItem, YamlReader, YamlSection, aws, other_provider_keys, read_engine, read_ports};
use crate::hosts::{
    FirewallRule, FirewallScope, HostOverrides, HostSpec, HostZoneSpec, HostsOptions, HostsSpec, SshSpec,
};

pub(super) const KEYS: [&str; 22] = [
    "cluster",
    "provider",
    "zones",
    "ssh",
    "replicas",
    "partitions",
    "engine",
    "ports",
    "accept_zone_outage",
    "certificate_days",
    "api_certificate",
    "client_cidrs",
    "monitoring_cidrs",
    "data_dir",
    "own_volume",
    "firewall",
    "firewall_scope",
    "firewall_more_rules",
    "node_exporter",
    "node_settings",
    "tokens",
    "version",
];
const ZONE_KEYS: [&str; 2] = ["name", "hosts"];
const HOST_KEYS: [&str; 9] =
    ["name", "address", "ssh_host", "ssh_port", "ssh_user", "ssh_jump", "listen_address", "data_dir", "own_volume"];
const RULE_KEYS: [&str; 4] = ["what", "protocol", "port", "from"];
const SSH_KEYS: [&str; 5] = ["user", "port", "key_file", "host_keys", "jump"];

/// Reads the cluster's layout and the options for setting up its hosts. `read_zones` and `read_ssh` add to the options.
pub(super) fn read_spec(reader: &mut YamlReader) -> (HostsSpec, HostsOptions) {
    let default = HostsSpec::default();
    let aws_keys = other_provider_keys(&KEYS, &aws::KEYS);
    let fix = "list existing machines by zone: write hosts: below each zone";
    let Some(root) = reader.root(&KEYS, &[OtherProviderKeys { keys: &aws_keys, fix }]) else {
        return (default, HostsOptions::default());
    };

    // `read_ssh` clears each `omits_ssh_*` flag if the file sets that key.
    let mut options = HostsOptions {
        own_volume: reader.flag(&root, "own_volume"),
        firewall: reader.flag(&root, "firewall"),
        firewall_scope: read_firewall_scope(reader, &root),
        firewall_more_rules: read_firewall_rules(reader, &root),
        data_dir: reader.optional_text(&root, "data_dir"),
        omits_ssh_user: true,
        omits_ssh_port: true,
        node_exporter: reader.flag(&root, "node_exporter"),
        ..HostsOptions::default()
    };

    let draft = HostsSpec {
        cluster: reader.text(&root, "cluster").unwrap_or(default.cluster),
        zones: read_zones(reader, &root, &mut options).unwrap_or_default(),
        replicas: reader.number(&root, "replicas").unwrap_or(default.replicas),
        partitions: reader.number(&root, "partitions").unwrap_or(default.partitions),
        engine: read_engine(reader, &root),
        ports: read_ports(reader, &root, default.ports),
        accept_zone_outage: reader.flag(&root, "accept_zone_outage").unwrap_or(default.accept_zone_outage),
        certificate_days: super::read_certificate_days(reader, &root),
        api_certificate: super::read_api_certificate(reader, &root),
        ssh: read_ssh(reader, &root, default.ssh, &mut options),
        client_cidrs: read_cidrs(reader, &root, "client_cidrs").unwrap_or(default.client_cidrs),
        monitoring_cidrs: read_cidrs(reader, &root, "monitoring_cidrs").unwrap_or(default.monitoring_cidrs),
    };
    (draft, options)
}

fn read_cidrs(reader: &mut YamlReader, root: &YamlSection, key: &str) -> Option<Vec<String>> {
    reader.string_list(root, key, "write one block per line: - 10.0.0.0/8")
}

fn read_firewall_scope(reader: &mut YamlReader, root: &YamlSection) -> Option<FirewallScope> {
    let word = reader.optional_text(root, "firewall_scope")?;
    let scope = [FirewallScope::Host, FirewallScope::OwnPorts].into_iter().find(|scope| scope.word() == word);
    if scope.is_none() {
        reader.add_problem("firewall_scope", format!("unknown scope {word}"), "use own-ports or host");
    }
    scope
}

fn read_firewall_rules(reader: &mut YamlReader, root: &YamlSection) -> Vec<FirewallRule> {
    let example = "for example: - {what: web, protocol: tcp, port: 443, from: [0.0.0.0/0]}";
    let items = reader.list(root, "firewall_more_rules", example).unwrap_or_default();
    // An unreadable rule becomes an empty one, which keeps the indexes in later error messages correct.
    items.iter().map(|item| read_firewall_rule(reader, item, example).unwrap_or_default()).collect()
}

/// Returns `None` if the item is not a mapping. Missing keys are reported with the advice `fix`.
fn read_firewall_rule(reader: &mut YamlReader, item: &YamlItem, fix: &str) -> Option<FirewallRule> {
    let section = reader.item(item, &RULE_KEYS)?;
    let missing: Vec<&str> = RULE_KEYS.into_iter().filter(|key| !section.has(key)).collect();
    if !missing.is_empty() {
        reader.add_problem(&item.path, format!("the rule has no {}", missing.join(", no ")), fix);
    }
    Some(FirewallRule {
        what: reader.text(&section, "what").unwrap_or_default(),
        protocol: reader.text(&section, "protocol").unwrap_or_default(),
        port: reader.text(&section, "port").unwrap_or_default(),
        from: read_cidrs(reader, &section, "from").unwrap_or_default(),
    })
}

/// Reads the `ssh` section. `options` receives the jump host, and whether user and port are left to `~/.ssh/config`.
fn read_ssh(reader: &mut YamlReader, root: &YamlSection, default: SshSpec, options: &mut HostsOptions) -> SshSpec {
    let Some(section) = reader.section(root, "ssh", &SSH_KEYS) else { return default };
    options.jump = reader.optional_text(&section, "jump");
    options.omits_ssh_user = !section.has("user");
    options.omits_ssh_port = !section.has("port");
    SshSpec {
        user: reader.text(&section, "user").unwrap_or(default.user),
        port: reader.number(&section, "port").unwrap_or(default.port),
        key_file: reader.optional_text(&section, "key_file"),
        host_keys: reader.text(&section, "host_keys").unwrap_or(default.host_keys),
    }
}

fn read_zones(reader: &mut YamlReader, root: &YamlSection, options: &mut HostsOptions) -> Option<Vec<HostZoneSpec>> {
    let items = reader.list(root, "zones", "write one zone per item: - name: a")?;
    Some(items.iter().map(|item| read_zone(reader, item, options)).collect())
}

/// Reads a zone and its hosts, whose overrides of cluster-wide settings go into `options`.
fn read_zone(reader: &mut YamlReader, item: &YamlItem, options: &mut HostsOptions) -> HostZoneSpec {
    let Some(section) = reader.item(item, &ZONE_KEYS) else {
        // The reader has reported this item. An empty zone keeps the indexes in later error messages correct.
        return HostZoneSpec { name: String::new(), hosts: Vec::new() };
    };

    let name = reader.text(&section, "name").unwrap_or_default();
    let missing: Vec<&str> = ZONE_KEYS.into_iter().filter(|key| !section.has(key)).collect();
    if !missing.is_empty() {
        reader.add_problem(&item.path, format!("the zone has no {}", missing.join(", no ")), "both are needed");
    }

    let hosts = reader.list(&section, "hosts", "write one address per line: - 10.0.0.11").unwrap_or_default();
    HostZoneSpec { name, hosts: hosts.iter().map(|host| read_host(reader, host, options)).collect() }
}

/// Reads a bare address or a mapping. The host's overrides of cluster-wide settings go into `options`.
fn read_host(reader: &mut YamlReader, item: &YamlItem, options: &mut HostsOptions) -> HostSpec {
    if let Some(address) = item.text() {
        return HostSpec { address: address.to_owned(), ..HostSpec::default() };
    }

    let Some(section) = reader.item(item, &HOST_KEYS) else { return HostSpec::default() };
    if !section.has("address") {
        reader.add_problem(&item.path, "the host has no address", "add address:");
    }

    let draft = HostSpec {
        name: reader.optional_text(&section, "name"),
        address: reader.text(&section, "address").unwrap_or_default(),
        ssh_host: reader.optional_text(&section, "ssh_host"),
        ssh_port: reader.number(&section, "ssh_port"),
        ssh_user: reader.optional_text(&section, "ssh_user"),
    };

    let overrides = HostOverrides {
        listen_address: reader.optional_text(&section, "listen_address"),
        ssh_jump: reader.optional_text(&section, "ssh_jump"),
        own_volume: reader.flag(&section, "own_volume"),
        data_dir: reader.optional_text(&section, "data_dir"),
    };
    if overrides != HostOverrides::default() {
        options.hosts.insert(draft.address.clone(), overrides);
    }
    draft
}
