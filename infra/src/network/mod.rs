//! The specification of a cluster in its own VPC: addresses, zones, instances and allowed traffic.
//!
//! A [`Draft`] is unvalidated input. [`Network::parse`] turns it into a [`Network`] or lists all its errors, so every
//! `Network` can be built. Its resources are defined in [`crate::desired`]; this module knows no resources, API calls
//! or prices.

mod addresses;
mod check;
mod denied;
mod draft;
mod existing;
mod existing_vpc;
mod lists;
mod machines;
mod options;
pub(crate) mod placement;
mod policy;
mod routes;
mod rules;
mod tags;
#[cfg(test)]
pub(crate) mod tests;
mod waivers;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

pub(crate) use addresses::block;
pub(crate) use check::EPHEMERAL;
pub use denied::{Denied, MAX_DENIED};
pub use draft::{DEFAULT_IMAGE, DEFAULT_TLS_POLICY, DeniedDraft, Draft, RouteDraft, RuleDraft, WaiverDraft, ZoneDraft};
pub use existing::{Existing, ExistingZone};
pub(crate) use lists::MAX_ENTRIES;
pub use lists::{HIGH, ListEntry, ListSide, Protocol};
pub use placement::{SubnetLayout, VpcLayout};
pub use policy::{DeniedRow, Policy, Sender};
pub use routes::{JoinedRoute, MAX_ROUTES};
pub use rules::{Group, GroupId, MAX_EXTRA_RULES, NODE_EXPORTER_PORT, Other, PROMETHEUS_PORT, Packets, Rule};
pub use tags::MAX_TAGS;
pub use waivers::{Day, MAX_WAIVERS, Waiver};

use crate::resource::Direction;
use crate::topology::{ClusterName, Impossible, MAX_ZONES, NodeName, Ports, ZoneName};

/// Most nodes in a zone. Their addresses must fit, and every node knows every other.
pub const MAX_NODES_PER_ZONE: u8 = 100;
/// Most blocks of client addresses: each takes a rule and a network ACL entry, of which there are 19.
pub const MAX_CLIENT_CIDRS: usize = 6;
/// The first node of a zone has the subnet's address plus this plus one: what lies below is the cloud's and ours.
pub const FIRST_NODE_ADDRESS: u32 = 10;

/// A cluster in a network that can be built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    draft: Draft,
    cluster: ClusterName,
    existing: Existing,
    vpc: Ipv4Net,
    zones: Vec<Zone>,
    nodes: Vec<Node>,
    rules: Vec<Rule>,
    joined_routes: Vec<JoinedRoute>,
    denied: Vec<Denied>,
    waivers: Vec<Waiver>,
    clients: Vec<Ipv4Net>,
}

/// An availability zone with its two subnets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    /// Its name, for example `us-east-1a`.
    pub name: ZoneName,
    /// Where its nodes are.
    pub private: Ipv4Net,
    /// Where its NAT gateway and the load balancer are.
    pub public: Ipv4Net,
}

impl Zone {
    /// Role of its private subnet and of that one's route table, for example `private-us-east-1a`.
    #[must_use]
    pub fn private_role(&self) -> String {
        format!("private-{}", self.name)
    }

    /// Role of its public subnet.
    #[must_use]
    pub fn public_role(&self) -> String {
        format!("public-{}", self.name)
    }
}

/// An instance that holds data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its name, for example `a1`: the zone's letter and its number there.
    pub name: NodeName,
    /// The zone it is in.
    pub zone: ZoneName,
    /// Its fixed private address.
    pub address: Ipv4Addr,
}

impl Node {
    /// Role of the subnet it is in.
    #[must_use]
    pub fn subnet_role(&self) -> String {
        format!("private-{}", self.zone)
    }
}

impl Network {
    /// Checks a draft and lays its subnets and nodes out.
    ///
    /// # Errors
    /// Everything that is impossible about it; never an empty list.
    pub fn parse(draft: Draft) -> Result<Self, Vec<Impossible>> {
        Self::parse_with(draft, Existing::default())
    }

    /// As [`Network::parse`], for a cluster that uses resources of others.
    ///
    /// # Errors
    /// As [`Network::parse`].
    pub fn parse_with(draft: Draft, existing: Existing) -> Result<Self, Vec<Impossible>> {
        check::parse(draft, existing)
    }

    /// What it was made from; `Network::parse_with` of it and [`Network::existing`] gives this network again.
    #[must_use]
    pub const fn draft(&self) -> &Draft {
        &self.draft
    }

    /// The draft with every derived block of addresses written down: zones added to it move nothing.
    #[must_use]
    pub fn settled_draft(&self) -> Draft {
        let mut draft = self.draft.clone();
        // The blocks of existing subnets are read, not derived.
        if self.vpc_id().is_some() {
            return draft;
        }
        for (asked, zone) in draft.zones.iter_mut().zip(&self.zones) {
            asked.private_cidr = Some(zone.private.to_string());
            asked.public_cidr = Some(zone.public.to_string());
        }
        draft
    }

    /// `{project}-{environment}`: the cluster's name, and the start of every other.
    #[must_use]
    pub fn cluster(&self) -> &str {
        self.cluster.as_str()
    }

    /// The name of one of its resources, for example `name("subnet-private-us-east-1a")`.
    #[must_use]
    pub fn name(&self, of: &str) -> String {
        format!("{}-{of}", self.cluster)
    }

    /// Routes to networks of others.
    #[must_use]
    pub fn joined_routes(&self) -> &[JoinedRoute] {
        &self.joined_routes
    }

    /// The cloud's region.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.draft.region
    }

    /// The part of the cloud's world that the region is in, as ARNs name it.
    #[must_use]
    pub fn partition(&self) -> &'static str {
        check::partition(&self.draft.region)
    }

    /// The addresses of the network.
    #[must_use]
    pub const fn vpc(&self) -> Ipv4Net {
        self.vpc
    }

    /// All zones, in order.
    #[must_use]
    pub fn zones(&self) -> &[Zone] {
        &self.zones
    }

    /// All nodes, zone by zone.
    #[must_use]
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The nodes' ports.
    #[must_use]
    pub const fn ports(&self) -> Ports {
        self.draft.ports
    }

    /// Copies of each key.
    #[must_use]
    pub const fn replicas(&self) -> u8 {
        self.draft.replicas
    }

    /// Partitions of the key space.
    #[must_use]
    pub const fn partitions(&self) -> u32 {
        self.draft.partitions
    }

    /// Everything that is allowed: the reference network's rules, then the `extra_rules`.
    #[must_use]
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// The rules that were asked for beside those of the reference network.
    #[must_use]
    pub fn extra_rules(&self) -> &[Rule] {
        &self.rules[self.rules.len() - self.draft.rules.len()..]
    }

    /// What network ACLs must let pass for the extra rules, beside what they let pass anyway.
    #[must_use]
    pub fn extra_entries(&self) -> Vec<ListEntry> {
        lists::entries(self.vpc, self.extra_rules())
    }

    /// Whether one of the two network ACLs lets pass what routers say of packets that are too large for their way. It does
    /// unless the extra rules fill it.
    #[must_use]
    pub fn hears_of_large_packets(&self, side: ListSide, direction: Direction) -> bool {
        lists::has_room(self.vpc, self.extra_rules(), self.clients.len(), side, direction)
    }

    /// What must never be allowed. No rule of this network allows any of it.
    #[must_use]
    pub fn denied(&self) -> &[Denied] {
        &self.denied
    }

    /// Findings of verification that are accepted for a while.
    #[must_use]
    pub fn waivers(&self) -> &[Waiver] {
        &self.waivers
    }

    /// Who may reach the load balancer.
    #[must_use]
    pub fn clients(&self) -> &[Ipv4Net] {
        &self.clients
    }

    /// The host name that the imported certificate is for: its subject's common name and first alternative name.
    /// Unless one was asked for, that is [`Network::balancer_names`].
    #[must_use]
    pub fn domain(&self) -> String {
        self.draft.domain.clone().unwrap_or_else(|| self.balancer_names())
    }

    /// The names that the cloud gives to load balancers, of which ours is one, as a wildcard. Only those who trust the
    /// cluster's own authority are convinced by a certificate for it.
    #[must_use]
    pub fn balancer_names(&self) -> String {
        let suffix = match self.partition() {
            "aws-cn" => "amazonaws.com.cn",
            "aws-eusc" => "amazonaws.eu",
            _ => "amazonaws.com",
        };
        format!("*.{}.elb.{suffix}", self.region())
    }

    /// The bucket that holds the cluster's artifacts in an account. Buckets share one world of names.
    #[must_use]
    pub fn bucket(&self, account: &str) -> String {
        self.name_in_region(&format!("artifacts-{account}"))
    }

    /// As [`Network::name`], for what is named in all regions at once: roles, profiles, buckets. Clusters of one name
    /// in two regions of an account would otherwise share it, and delete it under each other.
    #[must_use]
    pub fn name_in_region(&self, rest: &str) -> String {
        self.name(&format!("{rest}-{}", self.region()))
    }

    /// The full name of a secret or certificate, by its path below the cluster, for example `nodes/a1/key.pem`.
    #[must_use]
    pub fn parameter(&self, path: &str) -> String {
        format!("/{}/{path}", self.cluster)
    }

    /// Where its operators share their folder: beside its own parameters, so that no policy for those reaches it.
    #[must_use]
    pub fn shared_path(&self) -> String {
        format!("/{}.shared", self.cluster)
    }

    /// The name of the bucket that holds the Terraform states of the project's clusters in this region.
    #[must_use]
    pub fn state_bucket(&self, account: &str) -> String {
        format!("{}-terraform-state-{account}-{}", self.draft().project, self.region())
    }

    /// Whether there is a load balancer. The cloud makes none in a single zone; clients reach its nodes from inside
    /// the network then.
    #[must_use]
    pub fn has_load_balancer(&self) -> bool {
        self.zones.len() > 1
    }

    /// Whether every key keeps a quorum of its copies when any one zone is lost.
    #[must_use]
    pub fn survives_zone_loss(&self) -> bool {
        check::survives_zone_loss(&self.draft)
    }
}
