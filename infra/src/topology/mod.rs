//! The desired layout of a cluster: zones, nodes, addresses and the number of replicas.
//!
//! A [`LocalSpec`] is unvalidated input. [`Topology::parse`] turns it into a [`Topology`] or lists all its errors, so
//! every `Topology` can be built. It knows nothing about processes or clouds. `change` defines what a new draft must
//! preserve while nodes are running.

mod certificates;
mod change;
pub(crate) mod layout;
mod name;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use serde::{Deserialize, Serialize};

pub(crate) use certificates::ApiCertificateSpec;
pub(crate) use certificates::CERTIFICATE_DAYS;
pub(crate) use name::NameError;
pub use name::{ClusterName, NodeName, ZoneName};

/// The reference network has room for six private and six public subnets.
pub(crate) const MAX_ZONES: usize = 6;
/// Keeps the last address octet within 1 to 254, and the full mesh of peers small.
pub(crate) const MAX_NODES_PER_ZONE: u8 = 32;
/// Allows a quorum of 4 out of 7. More replicas only add latency.
pub(crate) const MAX_REPLICAS: u8 = 7;
/// A partition number has 16 bits, and every epoch lists all partitions.
pub const MAX_PARTITIONS: u32 = 4096;

/// The unvalidated layout of a cluster. The state directory stores it in this form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalSpec {
    /// The cluster's name, which also names its state directory and context.
    pub cluster: String,
    /// Failure domains, in order: the k-th gets the addresses 127.0.k.x, unless `places` says otherwise.
    pub zones: Vec<LocalZoneSpec>,
    /// The address slots of zones whose position in the list has changed, by name. Slot `n` is 127.0.(n + 1).x.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub places: BTreeMap<String, u8>,
    /// The number of replicas of each key.
    pub replicas: u8,
    /// Partitions of the key space, a power of two; cannot be changed later.
    pub partitions: u32,
    /// The storage engine for new stores.
    #[serde(default, skip_serializing_if = "StorageEngine::is_default")]
    pub engine: StorageEngine,
    /// The ports that every node listens on.
    pub ports: Ports,
    /// Allows a layout that cannot survive the loss of one zone.
    pub accept_zone_outage: bool,
    /// The lifetime of new certificates in days; `None` is five years.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_days: Option<u16>,
    /// A certificate from another CA for the API port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_certificate: Option<ApiCertificateSpec>,
}

/// The unvalidated specification of a zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalZoneSpec {
    pub name: String,
    pub nodes: u8,
}

/// The embedded database that stores a node's data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StorageEngine {
    /// The sled database, the only engine that release 0.1.0 supports.
    #[default]
    Sled,
    /// The fjall database, a log-structured merge tree.
    Fjall,
}

impl StorageEngine {
    /// Returns the spelling used in cluster.yaml and in the daemon's settings.
    #[must_use]
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Sled => "sled",
            Self::Fjall => "fjall",
        }
    }

    /// The default is never serialized, so that state files and settings of release 0.1.0 stay unchanged.
    #[must_use]
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the daemon's `storage-engine` setting, or `None` for the default.
    #[must_use]
    pub fn setting(self) -> Option<&'static str> {
        (!self.is_default()).then(|| self.word())
    }
}

/// The three ports of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ports {
    /// The TCP port of the REST API, served over TLS.
    pub api: u16,
    /// The TCP port for node-to-node traffic.
    pub peer: u16,
    /// The UDP port for membership gossip.
    pub gossip: u16,
}

impl Default for Ports {
    fn default() -> Self {
        Self { api: 8080, peer: 7946, gossip: 7947 }
    }
}

impl Default for LocalSpec {
    /// Returns three single-node zones with three replicas, which survives the loss of any zone.
    fn default() -> Self {
        let zones = ["a", "b", "c"].map(|name| LocalZoneSpec { name: name.to_owned(), nodes: 1 });
        Self {
            cluster: "local".to_owned(),
            zones: zones.to_vec(),
            places: BTreeMap::new(),
            replicas: 3,
            partitions: 256,
            engine: StorageEngine::default(),
            ports: Ports::default(),
            accept_zone_outage: false,
            certificate_days: None,
            api_certificate: None,
        }
    }
}

/// A validation error in a draft, with a suggested fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct ValidationError {
    /// The value's path in cluster.yaml, for example `zones[1].nodes`.
    pub path: String,
    pub reason: String,
    pub fix: String,
}

/// A validated cluster layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Topology {
    draft: LocalSpec,
    cluster: ClusterName,
    nodes: Vec<TopologyNode>,
}

/// A node of a topology.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopologyNode {
    /// The node's name, unique in the cluster.
    pub name: NodeName,
    pub zone: ZoneName,
    pub api: SocketAddrV4,
    pub peer: SocketAddrV4,
    pub gossip: SocketAddrV4,
}

impl Topology {
    /// Validates a draft and assigns names and loopback addresses to its nodes.
    ///
    /// # Errors
    /// Returns all problems, in the order of the draft. The list is never empty.
    pub fn parse(draft: LocalSpec) -> Result<Self, Vec<ValidationError>> {
        layout::check(&draft)?;
        let cluster = draft.cluster.parse().map_err(|error| vec![layout::invalid_name_error("cluster", &error)])?;
        let mut nodes = Vec::new();
        for (index, zone) in draft.zones.iter().enumerate() {
            let name: ZoneName = zone
                .name
                .parse()
                .map_err(|error| vec![layout::invalid_name_error(&format!("zones[{index}].name"), &error)])?;
            for ordinal in 1..=zone.nodes {
                nodes.push(layout::build_node(&name, draft.address_slot(index), ordinal, draft.ports)?);
            }
        }
        Ok(Self { draft, cluster, nodes })
    }

    /// Builds a topology from nodes that already have names and addresses, ordered by zone as in the draft.
    ///
    /// # Errors
    /// See [`Topology::parse`].
    pub(crate) fn of_nodes(draft: LocalSpec, nodes: Vec<TopologyNode>) -> Result<Self, Vec<ValidationError>> {
        layout::check(&draft)?;
        let cluster = draft.cluster.parse().map_err(|error| vec![layout::invalid_name_error("cluster", &error)])?;
        Ok(Self { draft, cluster, nodes })
    }

    /// Returns the original draft. If the nodes use local loopback addresses, [`Topology::parse`] reproduces this
    /// topology from it.
    #[must_use]
    pub fn draft(&self) -> &LocalSpec {
        &self.draft
    }

    #[must_use]
    pub fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    /// All nodes, zone by zone.
    #[must_use]
    pub fn nodes(&self) -> &[TopologyNode] {
        &self.nodes
    }

    #[must_use]
    pub fn node(&self, name: &NodeName) -> Option<&TopologyNode> {
        self.nodes.iter().find(|node| node.name == *name)
    }

    #[must_use]
    pub fn zone_count(&self) -> usize {
        self.draft.zones.len()
    }

    /// Whether every key keeps a quorum of replicas when any one zone is lost.
    #[must_use]
    pub fn survives_zone_loss(&self) -> bool {
        layout::survives_zone_loss(&self.draft)
    }
}

/// The loopback address of node `ordinal` (from 1) of the zone at `place` (from 0).
#[must_use]
pub(crate) fn loopback_address(place: usize, ordinal: u8) -> Option<Ipv4Addr> {
    let zone = u8::try_from(place + 1).ok()?;
    Some(Ipv4Addr::new(127, 0, zone, ordinal))
}
