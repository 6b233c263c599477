//! The unvalidated specification of a cluster on existing hosts, as plain strings and numbers.
//!
//! The list of hosts has no default. [`HostsSpec::example`] provides placeholders to edit.

use crate::topology::{self, Ports, StorageEngine};

/// A network reserved for documentation (RFC 5737).
const EXAMPLE_NETWORK: &str = "192.0.2";
/// The private networks (RFC 1918), which may reach the API by default.
const PRIVATE_CIDRS: [&str; 3] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"];

/// The unvalidated specification of a cluster on hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostsSpec {
    /// The cluster's name, which also names its state directory and context.
    pub cluster: String,
    /// Failure domains with their machines, in order.
    pub zones: Vec<HostZoneSpec>,
    /// The number of replicas of each key.
    pub replicas: u8,
    /// Partitions of the key space, a power of two; cannot be changed later.
    pub partitions: u32,
    /// The storage engine for new stores.
    pub engine: StorageEngine,
    /// The ports that every node listens on.
    pub ports: Ports,
    /// Allows a layout that cannot survive the loss of one zone.
    pub accept_zone_outage: bool,
    /// The lifetime of new certificates in days; `None` is five years.
    pub certificate_days: Option<u16>,
    /// A certificate from another CA for the API port.
    pub api_certificate: Option<topology::ApiCertificateSpec>,
    pub ssh: SshSpec,
    /// CIDR blocks that may reach the API, in addition to the nodes.
    pub client_cidrs: Vec<String>,
    /// CIDR blocks that may read the host metrics.
    pub monitoring_cidrs: Vec<String>,
}

/// The unvalidated specification of a zone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostZoneSpec {
    pub name: String,
    pub hosts: Vec<HostSpec>,
}

/// The unvalidated specification of a host. Unset ssh settings default to the cluster's.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostSpec {
    /// The node name. Defaults to the zone and position, for example `a1`.
    pub name: Option<String>,
    /// The address at which other nodes and clients reach the host.
    pub address: String,
    /// The name or address for ssh. Defaults to `address`.
    pub ssh_host: Option<String>,
    pub ssh_port: Option<u16>,
    pub ssh_user: Option<String>,
}

/// The cluster's ssh settings, which a host can override.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SshSpec {
    pub user: String,
    pub port: u16,
    /// The private key file. By default ssh selects a key.
    pub key_file: Option<String>,
    /// The policy for unknown host keys: `accept-new` or `known`.
    pub host_keys: String,
}

impl Default for SshSpec {
    fn default() -> Self {
        Self { user: "root".to_owned(), port: 22, key_file: None, host_keys: "accept-new".to_owned() }
    }
}

impl Default for HostsSpec {
    /// Returns the default settings, without any hosts.
    fn default() -> Self {
        let topology::LocalSpec { replicas, partitions, engine, ports, accept_zone_outage, .. } =
            topology::LocalSpec::default();
        Self {
            cluster: "hosts".to_owned(),
            zones: Vec::new(),
            replicas,
            partitions,
            engine,
            ports,
            accept_zone_outage,
            certificate_days: None,
            api_certificate: None,
            ssh: SshSpec::default(),
            client_cidrs: PRIVATE_CIDRS.map(str::to_owned).to_vec(),
            monitoring_cidrs: Vec::new(),
        }
    }
}

impl HostsSpec {
    /// Every host with its path in cluster.yaml.
    pub(super) fn hosts_with_paths(&self) -> impl Iterator<Item = (String, &HostSpec)> {
        self.zones.iter().enumerate().flat_map(|(zone_index, zone)| {
            let path = move |index: usize| format!("zones[{zone_index}].hosts[{index}]");
            zone.hosts.iter().enumerate().map(move |(index, host)| (path(index), host))
        })
    }

    /// Returns a draft with placeholder hosts in these zones, for the user to edit.
    #[must_use]
    pub fn example(zones: &[topology::LocalZoneSpec]) -> Self {
        let mut last_octet = 10_u16;
        let mut next_host = || {
            last_octet += 1;
            HostSpec { address: format!("{EXAMPLE_NETWORK}.{last_octet}"), ..HostSpec::default() }
        };
        let zones = zones.iter().map(|zone| HostZoneSpec {
            name: zone.name.clone(),
            hosts: (0..zone.nodes).map(|_| next_host()).collect(),
        });
        Self { zones: zones.collect(), ..Self::default() }
    }
}
