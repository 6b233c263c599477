//! Generates the script that cloud-init runs on an instance's first boot.
//!
//! The script has settings followed by `loader.sh`. The settings are shell variables, kvnode's configuration and its
//! systemd unit, all quoted by [`shell::quote`]. The loader downloads the rest, which `scripts` holds, from S3.
//! Anyone who can describe the instance can read the script, so it fetches secrets by name and contains none. The
//! output depends only on the network, the node and the artifact.

pub mod boot;
mod configuration;
#[cfg(test)]
mod exporter_tests;
pub mod scripts;
mod shell;
#[cfg(test)]
mod tests;
pub mod tokens;
#[cfg(test)]
mod volume_tests;

use std::net::Ipv4Addr;

use crate::desired::{DATA_DEVICE, DesiredInputs};
use crate::network::{AwsNode, AwsZone, Network};

pub use shell::quote;

/// EC2's size limit for user data, before base64 encoding.
pub const MAX_BYTES: usize = 16 * 1024;
/// The systemd unit of the daemon, the same on every machine.
pub const UNIT: &str = include_str!("../../../terraform/nodes/kvnode.service");

/// Seed nodes per zone: enough that one is always up, and few enough that the largest network's script fits. Gossip
/// discovers the other nodes.
const SEEDS_PER_ZONE: usize = 4;

/// The boot script, which the loader downloads and runs.
pub const BODY: &str = scripts::BOOT.text;
/// The constant part of the user data, which follows the settings.
const LOADER: &str = include_str!("../../../terraform/nodes/loader.sh");

/// The settings for one instance's script.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ScriptSettings {
    cluster: String,
    region: String,
    node: String,
    zone: String,
    address: Ipv4Addr,
    api_port: u16,
    peer_port: u16,
    gossip_port: u16,
    /// The peer addresses of the seed nodes.
    join: Vec<String>,
    /// Names of all nodes, if this one is to form the first ring.
    bootstrap: Vec<String>,
    replicas: u8,
    partitions: u32,
    engine: Option<&'static str>,
    /// The operator's additions to the configuration.
    node_settings: String,
    bucket: String,
    sha256: String,
    /// The path prefix of the SSM parameters, without a trailing slash.
    parameters: String,
    /// The CIDR blocks whose `X-Forwarded-For` header the node logs, as a TOML value.
    proxies: String,
    /// Whether the instance has no route to the internet.
    offline: bool,
}

/// The script for one node; at most [`MAX_BYTES`] for every network that can be parsed.
#[must_use]
pub fn render(network: &Network, node: &AwsNode, inputs: &DesiredInputs) -> String {
    ScriptSettings::of(network, node, inputs).script()
}

/// Shortens the loader, because EC2 limits the size of user data. `terraform/nodes/script.tf` strips the same lines.
fn loader_without_comments() -> String {
    let is_comment = |line: &str| line.trim_start_matches(' ').starts_with('#');
    LOADER.split_inclusive('\n').filter(|line| !is_comment(line)).collect()
}

impl ScriptSettings {
    fn of(network: &Network, node: &AwsNode, inputs: &DesiredInputs) -> Self {
        let ports = network.ports();
        Self {
            cluster: network.cluster().to_owned(),
            region: network.region().to_owned(),
            node: node.name.to_string(),
            zone: node.zone.to_string(),
            address: node.address,
            api_port: ports.api,
            peer_port: ports.peer,
            gossip_port: ports.gossip,
            join: seed_nodes(network, node).map(|other| format!("{}:{}", other.address, ports.peer)).collect(),
            bootstrap: if proposes_first_ring(network, node) { node_names(network) } else { Vec::new() },
            replicas: network.replicas(),
            partitions: network.partitions(),
            engine: network.draft().engine.setting(),
            node_settings: network.draft().node_settings.clone(),
            bucket: network.bucket(&inputs.account),
            sha256: inputs.artifact_sha256.clone(),
            // An empty name yields the SSM path under which all parameters of the cluster are stored.
            parameters: network.parameter("").trim_end_matches('/').to_owned(),
            proxies: default_trusted_proxy(network),
            offline: network.is_offline(),
        }
    }

    fn script(&self) -> String {
        let settings = [
            ("CLUSTER", self.cluster.clone()),
            ("REGION", self.region.clone()),
            ("NODE", self.node.clone()),
            ("ADDRESS", self.address.to_string()),
            ("PORT", self.api_port.to_string()),
            ("VOLUME", DATA_DEVICE.to_owned()),
            ("BUCKET", self.bucket.clone()),
            ("SHA256", self.sha256.clone()),
            ("SCRIPT_SHA256", scripts::BOOT.sha256()),
            ("PARAMETERS", self.parameters.clone()),
            ("OFFLINE", shell::flag(self.offline)),
            ("PROXIES", self.proxies.clone()),
            ("CONFIG", configuration::render(self).trim_end().to_owned()),
            ("UNIT", UNIT.trim_end().to_owned()),
        ];
        let head =
            format!("#!/bin/bash\n# Makes this machine node {} of {}; written by kvctl.\n", self.node, self.cluster);
        [head, shell::assignments(&settings), "\n".to_owned(), loader_without_comments()].concat()
    }
}

/// Returns the TOML value of `trusted-proxy` for a node whose settings lack it; empty if there is none.
#[must_use]
pub fn default_trusted_proxy(network: &Network) -> String {
    let proxies = trusted_proxies(network);
    if proxies.is_empty() { String::new() } else { configuration::toml_array(&proxies) }
}

/// Returns the load balancer's subnets, unless they are in an existing VPC, where others could forge a client address.
fn trusted_proxies(network: &Network) -> Vec<String> {
    if !network.has_load_balancer() || network.vpc_id().is_some() {
        return Vec::new();
    }
    network.zones().iter().map(|zone| zone.public.to_string()).collect()
}

/// Whether a node proposes the first ring. Only the first node of each zone does.
///
/// A ring forms only when all nodes are up, so a few proposers suffice, whereas hundreds would keep outbidding each
/// other. The bootstrap list is harmless once a ring exists.
fn proposes_first_ring(network: &Network, node: &AwsNode) -> bool {
    network.nodes().iter().find(|other| other.zone == node.zone).is_some_and(|first| first.name == node.name)
}

/// Returns a node's seeds: the first few nodes of each zone, except itself.
fn seed_nodes<'a>(network: &'a Network, node: &'a AwsNode) -> impl Iterator<Item = &'a AwsNode> {
    let first = |zone: &'a AwsZone| network.nodes().iter().filter(|other| other.zone == zone.name).take(SEEDS_PER_ZONE);
    network.zones().iter().flat_map(first).filter(|other| other.name != node.name)
}

fn node_names(network: &Network) -> Vec<String> {
    network.nodes().iter().map(|node| node.name.to_string()).collect()
}
