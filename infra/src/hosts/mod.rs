//! The model of a cluster on existing hosts: their addresses, ssh access and permitted clients.
//!
//! [`Hosts::parse`] validates a [`HostsSpec`] and returns [`Hosts`] or all problems. Nodes, zones and replicas form an
//! ordinary [`Topology`]. The playbooks decide what is installed on a host; this module opens no connections.

mod change;
mod check;
mod firewall;
mod setup;
mod spec;
#[cfg(test)]
pub(crate) mod tests;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

pub use firewall::{FirewallRule, FirewallScope};
pub(crate) use setup::HostOverrides;
pub use setup::SshLogin;
pub use setup::{HostsOptions, JumpHost};
pub use spec::{HostSpec, HostsSpec};
pub(crate) use spec::{HostZoneSpec, SshSpec};

use crate::topology::{ClusterName, NodeName, Topology, TopologyNode, ValidationError};

/// The most CIDR blocks in a list. It must stay readable, and each block becomes a firewall rule on every host.
pub(crate) const MAX_CIDRS: usize = 64;

/// Where a node keeps its data unless `data_dir` is set.
pub const DEFAULT_DATA_DIR: &str = "/var/lib/kvnode/data";

/// A validated cluster on existing hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hosts {
    draft: HostsSpec,
    setup: HostsOptions,
    topology: Topology,
    hosts: Vec<Host>,
    host_keys: HostKeyPolicy,
    clients: Vec<Ipv4Net>,
    monitoring: Vec<Ipv4Net>,
}

/// A machine that runs one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    pub node: TopologyNode,
    /// The name or address for ssh. It may differ from the address that nodes and clients use.
    pub ssh_host: String,
    pub ssh_port: u16,
    /// The ssh login: either root or a user with passwordless sudo.
    pub ssh_user: String,
}

/// The policy for unknown ssh host keys. A changed key is always rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostKeyPolicy {
    /// Trusts and records a host's ssh key on first use.
    AcceptNew,
    /// Requires the key to be in the user's `known_hosts`.
    Known,
}

impl HostKeyPolicy {
    /// Returns the policy's name in cluster.yaml.
    #[must_use]
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::AcceptNew => "accept-new",
            Self::Known => "known",
        }
    }
}

impl Hosts {
    /// Checks a draft.
    ///
    /// # Errors
    /// Returns all problems, in the order of the draft. The list is never empty.
    pub fn parse(draft: HostsSpec) -> Result<Self, Vec<ValidationError>> {
        check::parse(draft, HostsOptions::default())
    }

    /// Checks a draft and its optional settings.
    ///
    /// # Errors
    /// See [`Hosts::parse`].
    pub fn parse_with(draft: HostsSpec, setup: HostsOptions) -> Result<Self, Vec<ValidationError>> {
        check::parse(draft, setup)
    }

    /// Returns the cluster's optional settings, as written in cluster.yaml.
    #[must_use]
    pub const fn setup(&self) -> &HostsOptions {
        &self.setup
    }

    fn setup_of(&self, host: &Host) -> HostOverrides {
        self.setup.hosts.get(&host.node.api.ip().to_string()).cloned().unwrap_or_default()
    }

    /// The bastion through which ssh reaches a host.
    #[must_use]
    pub fn jump(&self, host: &Host) -> Option<JumpHost> {
        let text = self.setup_of(host).ssh_jump.or_else(|| self.setup.jump.clone())?;
        if text == setup::NO_JUMP { None } else { JumpHost::parse(&text) }
    }

    /// The address that a host's node binds, if the file names one.
    #[must_use]
    pub fn listen_address(&self, host: &Host) -> Option<Ipv4Addr> {
        self.setup_of(host).listen_address?.parse().ok()
    }

    /// Whether a host's node needs a volume for its data; `None` leaves that to the host.
    #[must_use]
    pub fn own_volume(&self, host: &Host) -> Option<bool> {
        self.setup_of(host).own_volume.or(self.setup.own_volume)
    }

    /// The directory of a host's data, if the file names one.
    #[must_use]
    pub fn data_dir(&self, host: &Host) -> Option<String> {
        self.setup_of(host).data_dir.or_else(|| self.setup.data_dir.clone())
    }

    /// Returns the original draft. [`Hosts::setup`] has the remaining settings.
    #[must_use]
    pub const fn draft(&self) -> &HostsSpec {
        &self.draft
    }

    #[must_use]
    pub const fn topology(&self) -> &Topology {
        &self.topology
    }

    #[must_use]
    pub fn cluster(&self) -> &ClusterName {
        self.topology.cluster()
    }

    /// All machines, zone by zone.
    #[must_use]
    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    /// Returns the host that runs this node.
    #[must_use]
    pub fn host(&self, node: &NodeName) -> Option<&Host> {
        self.hosts.iter().find(|host| host.node.name == *node)
    }

    /// Returns the policy for unknown host keys.
    #[must_use]
    pub const fn host_keys(&self) -> HostKeyPolicy {
        self.host_keys
    }

    /// Returns the private key file, or `None` if ssh selects a key.
    #[must_use]
    pub fn key_file(&self) -> Option<&str> {
        self.draft.ssh.key_file.as_deref()
    }

    /// Returns the networks that may reach the API, in addition to the nodes.
    #[must_use]
    pub fn clients(&self) -> &[Ipv4Net] {
        &self.clients
    }

    /// Returns the networks that may read the host metrics.
    #[must_use]
    pub fn monitoring(&self) -> &[Ipv4Net] {
        &self.monitoring
    }
}
