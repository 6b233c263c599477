//! Renders the cluster.yaml of a cluster on existing hosts.
//!
//! Optional keys that are not set are shown as comments with an example. Nothing is checked: a draft is written as is.

use super::text::{YamlWriter, quote_yaml};
use crate::hosts::{FirewallRule, FirewallScope, HostOverrides, HostSpec, HostsOptions, HostsSpec};

pub(super) fn render(draft: &HostsSpec, setup: &HostsOptions) -> String {
    let mut text =
        YamlWriter::new("# A kvstore cluster on existing machines. Check it: kvctl cluster plan -f cluster.yaml");
    text.line(&format!("cluster: {}", quote_yaml(&draft.cluster)), "names its state directory and its context");
    text.line("provider: hosts", "reached by ssh, set up by Ansible");

    text.line("zones:", "failure domains; replicas of a key go to different zones");
    for zone in &draft.zones {
        text.line(&format!("  - name: {}", quote_yaml(&zone.name)), "");
        text.line("    hosts:", "the address that nodes and clients use");
        zone.hosts.iter().for_each(|host| write_host(&mut text, host, setup));
    }
    text.line("#     - address: \"192.0.2.99\"", "optional settings of one host:");
    text.line("#       name: \"archive\"", "default: zone and position, for example a1");
    text.line("#       ssh_host: \"db9.example\"", "this host's own ssh name; also ssh_port, ssh_user, ssh_jump");
    text.line("#       listen_address: \"10.0.0.9\"", "its own address, if NAT translates the one above");

    write_ssh(&mut text, draft, setup);
    write_replication_and_ports(&mut text, draft);
    text.certificates(draft.certificate_days, draft.api_certificate.as_ref());
    write_cidrs(&mut text, "client_cidrs", &draft.client_cidrs, "who may reach the API; the nodes always may");
    write_cidrs(&mut text, "monitoring_cidrs", &draft.monitoring_cidrs, "who may read the host metrics (TCP 9100)");

    text.optional("data_dir", setup.data_dir.as_deref(), "/srv/kvnode", "default: /var/lib/kvnode/data");
    text.optional_unquoted("own_volume", setup.own_volume, "true", "never start without the volume of the data");
    write_firewall(&mut text, setup);
    text.optional_unquoted("node_exporter", setup.node_exporter, "false", "false installs no exporter of host metrics");
    text.finish()
}

fn write_firewall(text: &mut YamlWriter, setup: &HostsOptions) {
    text.optional_unquoted("firewall", setup.firewall, "false", "false installs no nftables rules");
    let scope = setup.firewall_scope.map(FirewallScope::word);
    text.optional(
        "firewall_scope",
        scope,
        "own-ports",
        "own-ports guards only ours; host, the default, closes all others",
    );

    if setup.firewall_more_rules.is_empty() {
        text.line("# firewall_more_rules:", "who may reach the hosts' other services");
        text.line("#   - {what: web, protocol: tcp, port: 443, from: [0.0.0.0/0]}", "");
        return;
    }
    text.line("firewall_more_rules:", "who may reach the hosts' other services");
    for FirewallRule { what, protocol, port, from } in &setup.firewall_more_rules {
        let what = quote_yaml(what);
        let port = quote_yaml(port);
        let from = from.iter().map(|source| quote_yaml(source)).collect::<Vec<_>>().join(", ");
        text.line(&format!("  - {{what: {what}, protocol: {protocol}, port: {port}, from: [{from}]}}"), "");
    }
}

fn write_host(text: &mut YamlWriter, host: &HostSpec, setup: &HostsOptions) {
    let HostSpec { name, address, ssh_host, ssh_port, ssh_user } = host;
    let HostOverrides { listen_address, ssh_jump, own_volume, data_dir } =
        &setup.hosts.get(address).cloned().unwrap_or_default();
    let quoted_settings = [
        ("name", name),
        ("ssh_host", ssh_host),
        ("ssh_user", ssh_user),
        ("ssh_jump", ssh_jump),
        ("listen_address", listen_address),
        ("data_dir", data_dir),
    ];

    let has_only_address =
        ssh_port.is_none() && own_volume.is_none() && quoted_settings.iter().all(|(_, value)| value.is_none());
    if has_only_address {
        return text.line(&format!("      - {}", quote_yaml(address)), "");
    }

    text.line(&format!("      - address: {}", quote_yaml(address)), "");
    for (key, value) in quoted_settings {
        if let Some(value) = value {
            text.line(&format!("        {key}: {}", quote_yaml(value)), "");
        }
    }
    if let Some(port) = ssh_port {
        text.line(&format!("        ssh_port: {port}"), "");
    }
    if let Some(own_volume) = own_volume {
        text.line(&format!("        own_volume: {own_volume}"), "");
    }
}

fn write_ssh(text: &mut YamlWriter, draft: &HostsSpec, setup: &HostsOptions) {
    text.line("ssh:", "");
    if setup.omits_ssh_user {
        text.line("# user: \"admin\"", "needs passwordless sudo; default: from ~/.ssh/config, else root");
    } else {
        text.line(&format!("  user: {}", quote_yaml(&draft.ssh.user)), "root, or a user with passwordless sudo");
    }
    if setup.omits_ssh_port {
        text.line("# port: 2222", "default: from ~/.ssh/config, else 22");
    } else {
        text.line(&format!("  port: {}", draft.ssh.port), "");
    }
    match &draft.ssh.key_file {
        Some(file) => text.line(&format!("  key_file: {}", quote_yaml(file)), ""),
        None => text.line("# key_file: \"~/.ssh/id_ed25519\"", "default: the keys that ssh finds"),
    }
    let jump = setup.jump.as_ref().map(|jump| format!("  jump: {}", quote_yaml(jump)));
    text.line(jump.as_deref().unwrap_or("# jump: \"me@bastion.example\""), "ssh goes through it; it is not a node");
    let host_keys = format!("  host_keys: {}", quote_yaml(&draft.ssh.host_keys));
    text.line(&host_keys, "accept-new: remembered at first contact; known: must be known before");
}

fn write_replication_and_ports(text: &mut YamlWriter, draft: &HostsSpec) {
    text.line(&format!("replicas: {}", draft.replicas), "copies of each key; a quorum is more than half of them");
    text.line(&format!("partitions: {}", draft.partitions), "a power of two; cannot be changed later");
    text.optional("engine", draft.engine.setting(), "fjall", "storage engine of new nodes; default: sled");
    text.line("ports:", "");
    text.line(&format!("  api: {}", draft.ports.api), "REST over TLS (TCP)");
    text.line(&format!("  peer: {}", draft.ports.peer), "node to node, mutual TLS (TCP)");
    text.line(&format!("  gossip: {}", draft.ports.gossip), "membership (UDP)");
    let accept = format!("accept_zone_outage: {}", draft.accept_zone_outage);
    text.line(&accept, "true allows a layout that cannot survive a zone loss");
}

fn write_cidrs(text: &mut YamlWriter, key: &str, blocks: &[String], comment: &str) {
    if blocks.is_empty() {
        return text.line(&format!("{key}: []"), comment);
    }
    text.line(&format!("{key}:"), comment);
    for block in blocks {
        text.line(&format!("  - {}", quote_yaml(block)), "");
    }
}
