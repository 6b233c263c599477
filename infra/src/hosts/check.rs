//! Validates a draft of a cluster on hosts, and reports every violation, not just the first.
//!
//! `topology` validates zones, replicas and ports. This module adds the rules for hosts, ssh and addresses.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;

use super::setup::is_safe_ssh_argument;
use super::{Host, HostKeyPolicy, Hosts, HostsOptions, HostsSpec, MAX_CIDRS};
use crate::network::parse_cidr;
use crate::topology::layout::{self, validation_error};
use crate::topology::{self, NodeName, Topology, TopologyNode, ValidationError, ZoneName};

pub(super) fn parse(draft: HostsSpec, setup: HostsOptions) -> Result<Hosts, Vec<ValidationError>> {
    let mut problems = check_layout(&draft);
    let addresses = check_addresses(&draft, &mut problems);
    let names = check_names(&draft, &mut problems);
    check_ssh(&draft, &mut problems);
    setup.check(&draft, &mut problems);
    let host_keys = parse_host_key_policy(&draft.ssh.host_keys, &mut problems);
    let clients = parse_cidrs(&draft.client_cidrs, "client_cidrs", &mut problems);
    let monitoring = parse_cidrs(&draft.monitoring_cidrs, "monitoring_cidrs", &mut problems);
    let Some(host_keys) = host_keys else { return Err(problems) };
    if !problems.is_empty() {
        return Err(problems);
    }

    let hosts = build_hosts(&draft, &setup, &addresses, &names)?;
    let nodes = hosts.iter().map(|host| host.node.clone()).collect();
    let topology = Topology::of_nodes(to_topology_spec(&draft), nodes)?;
    Ok(Hosts { draft, setup, topology, hosts, host_keys, clients, monitoring })
}

/// Returns a topology draft with one node per host.
pub(super) fn to_topology_spec(draft: &HostsSpec) -> topology::LocalSpec {
    let zone = |zone: &super::HostZoneSpec| topology::LocalZoneSpec {
        name: zone.name.clone(),
        nodes: u8::try_from(zone.hosts.len()).unwrap_or(u8::MAX),
    };
    topology::LocalSpec {
        cluster: draft.cluster.clone(),
        zones: draft.zones.iter().map(zone).collect(),
        places: BTreeMap::new(),
        replicas: draft.replicas,
        partitions: draft.partitions,
        engine: draft.engine,
        ports: draft.ports,
        accept_zone_outage: draft.accept_zone_outage,
        certificate_days: draft.certificate_days,
        api_certificate: draft.api_certificate.clone(),
    }
}

fn check_layout(draft: &HostsSpec) -> Vec<ValidationError> {
    if draft.zones.is_empty() {
        let fix = "name zones, and the machines of each: kvctl cluster init --provider hosts writes an example";
        return vec![validation_error("zones", "there are no machines", fix)];
    }
    let mut problems = layout::check(&to_topology_spec(draft)).err().unwrap_or_default();
    for problem in &mut problems {
        // The topology's `nodes` key is called `hosts` in this provider's file.
        if let Some(zone) = problem.path.strip_suffix(".nodes") {
            problem.path = format!("{zone}.hosts");
        }
    }
    problems
}

/// Checks that each host has a unicast IPv4 address of its own. Returns the addresses that parse, in order.
fn check_addresses(draft: &HostsSpec, problems: &mut Vec<ValidationError>) -> Vec<Ipv4Addr> {
    let mut parsed: Vec<(String, Ipv4Addr)> = Vec::new();
    for (path, host) in draft.hosts_with_paths() {
        let path = format!("{path}.address");
        let Ok(address) = host.address.parse::<Ipv4Addr>() else {
            let reason = format!("{:?} is not an IPv4 address", host.address);
            problems.push(validation_error(
                path,
                reason,
                "nodes listen on it: use an address, not a name, for example 10.0.0.11",
            ));
            continue;
        };

        if address.is_unspecified() || address.is_multicast() || address.is_broadcast() {
            problems.push(validation_error(
                &path,
                format!("{address} is not a unicast address"),
                "for example 10.0.0.11",
            ));
        }
        if let Some((earlier_path, _)) = parsed.iter().find(|(_, other)| *other == address) {
            problems.push(validation_error(
                &path,
                format!("{address} is {earlier_path} too"),
                "each machine runs one node",
            ));
        }
        parsed.push((path, address));
    }

    check_mixed_loopback(&parsed, problems);
    parsed.into_iter().map(|(_, address)| address).collect()
}

/// Reports each loopback address at its path in cluster.yaml, unless all hosts have one, as in a single-machine test.
fn check_mixed_loopback(parsed: &[(String, Ipv4Addr)], problems: &mut Vec<ValidationError>) {
    let loopback_count = parsed.iter().filter(|(_, address)| address.is_loopback()).count();
    if loopback_count > 0 && loopback_count < parsed.len() {
        for (path, address) in parsed.iter().filter(|(_, address)| address.is_loopback()) {
            let reason = format!("{address} is reachable only from its own machine");
            problems.push(validation_error(path, reason, "give the address that the others see"));
        }
    }
}

/// Returns the node names in order, omitting invalid ones.
fn check_names(draft: &HostsSpec, problems: &mut Vec<ValidationError>) -> Vec<NodeName> {
    let mut names: Vec<NodeName> = Vec::new();
    let mut explicit_names: Vec<NodeName> = Vec::new();

    for (index, zone) in draft.zones.iter().enumerate() {
        for (position, host) in zone.hosts.iter().enumerate() {
            let path = format!("zones[{index}].hosts[{position}].name");
            let name = host.name.clone().unwrap_or_else(|| layout::node_name(&zone.name, position + 1));
            let name = match name.parse::<NodeName>() {
                Ok(name) => name,
                // An invalid generated name comes from an invalid zone name, which is reported separately.
                Err(_) if host.name.is_none() => continue,
                Err(error) => {
                    problems.push(layout::invalid_name_error(&path, &error));
                    continue;
                }
            };

            // A clash of two generated names comes from a repeated zone name, which is reported separately.
            let involves_explicit_name = host.name.is_some() || explicit_names.contains(&name);
            if names.contains(&name) && involves_explicit_name {
                problems.push(validation_error(
                    path,
                    format!("node {name} is named twice"),
                    "give it a name of its own",
                ));
            }
            if host.name.is_some() {
                explicit_names.push(name.clone());
            }
            names.push(name);
        }
    }
    names
}

fn check_ssh(draft: &HostsSpec, problems: &mut Vec<ValidationError>) {
    check_ssh_argument("ssh.user", "user", &draft.ssh.user, "use root, or a user with passwordless sudo", problems);
    check_port("ssh.port", draft.ssh.port, problems);
    if let Some(file) = &draft.ssh.key_file
        && !(file.starts_with('/') || file.starts_with("~/"))
    {
        let reason = format!("{file:?} is not an absolute path");
        problems.push(validation_error("ssh.key_file", reason, "for example ~/.ssh/id_ed25519"));
    }
    for (path, host) in draft.hosts_with_paths() {
        if let Some(user) = &host.ssh_user {
            check_ssh_argument(&format!("{path}.ssh_user"), "user", user, "omit it to log in as ssh.user", problems);
        }
        if let Some(name) = &host.ssh_host {
            check_ssh_argument(&format!("{path}.ssh_host"), "host", name, "a name or an address", problems);
        }
        if let Some(port) = host.ssh_port {
            check_port(&format!("{path}.ssh_port"), port, problems);
        }
    }
}

/// Checks that ssh will take the value as a single argument and not as an option.
fn check_ssh_argument(path: &str, noun: &str, word: &str, fix: &str, problems: &mut Vec<ValidationError>) {
    if !is_safe_ssh_argument(word) {
        problems.push(validation_error(path, format!("{word:?} is not a valid ssh {noun}"), fix));
    }
}

fn check_port(path: &str, port: u16, problems: &mut Vec<ValidationError>) {
    if port == 0 {
        problems.push(validation_error(path, "0 is no port", "ssh listens on 22 unless told otherwise"));
    }
}

fn parse_host_key_policy(text: &str, problems: &mut Vec<ValidationError>) -> Option<HostKeyPolicy> {
    let parsed = [HostKeyPolicy::AcceptNew, HostKeyPolicy::Known].into_iter().find(|policy| policy.word() == text);
    if parsed.is_none() {
        let reason = format!("{text:?} is not a host key policy");
        problems.push(validation_error(
            "ssh.host_keys",
            reason,
            "accept-new or known; a changed key is always refused",
        ));
    }
    parsed
}

fn parse_cidrs(texts: &[String], key: &str, problems: &mut Vec<ValidationError>) -> Vec<Ipv4Net> {
    if texts.len() > MAX_CIDRS {
        let reason = format!("{} blocks, at most {MAX_CIDRS} are possible", texts.len());
        problems.push(validation_error(key, reason, "merge adjacent blocks into larger ones"));
    }
    let block = |(index, text): (usize, &String)| parse_cidr(text, &format!("{key}[{index}]"), problems);
    texts.iter().enumerate().filter_map(block).collect()
}

fn build_hosts(
    draft: &HostsSpec,
    setup: &HostsOptions,
    addresses: &[Ipv4Addr],
    names: &[NodeName],
) -> Result<Vec<Host>, Vec<ValidationError>> {
    // `parse` calls this only if it found no problem, so the lists have one name and one address for each host.
    let mut names_and_addresses = names.iter().zip(addresses);
    let mut hosts = Vec::new();
    for (index, zone) in draft.zones.iter().enumerate() {
        let zone_name: ZoneName = zone
            .name
            .parse()
            .map_err(|error| vec![layout::invalid_name_error(&format!("zones[{index}].name"), &error)])?;
        for (host, (node_name, address)) in zone.hosts.iter().zip(&mut names_and_addresses) {
            let socket = |port| SocketAddrV4::new(*address, port);
            let ports = draft.ports;
            let ssh_host = host.ssh_host.clone().unwrap_or_else(|| host.address.clone());

            // The operator's own ssh configuration supplies the port and user only if cluster.yaml omits them.
            let login = setup.ssh_logins.get(&ssh_host).cloned().unwrap_or_default();
            let configured_port = if setup.omits_ssh_port { login.port } else { None };
            let configured_user = if setup.omits_ssh_user { login.user } else { None };

            hosts.push(Host {
                node: TopologyNode {
                    name: node_name.clone(),
                    zone: zone_name.clone(),
                    api: socket(ports.api),
                    peer: socket(ports.peer),
                    gossip: socket(ports.gossip),
                },
                ssh_host,
                ssh_port: host.ssh_port.or(configured_port).unwrap_or(draft.ssh.port),
                ssh_user: host.ssh_user.clone().or(configured_user).unwrap_or_else(|| draft.ssh.user.clone()),
            });
        }
    }
    Ok(hosts)
}
