//! The specification of a cluster in its own VPC: addresses, zones, instances and allowed traffic.
//!
//! A [`NetworkSpec`] is unvalidated input. [`Network::parse`] turns it into a [`Network`] or lists all its errors, so
//! every `Network` can be built. Its resources are defined in [`crate::desired`]; this module knows no resources, API
//! calls or prices.

mod acl_entries;
mod addresses;
mod check;
mod denied;
mod denied_packets;
mod existing;
mod existing_vpc;
mod name_overlap;
mod options;
pub(crate) mod placement;
mod platform;
mod policy;
mod public_addresses;
mod routes;
mod rules;
mod safeguards;
mod spec;
mod tags;
#[cfg(test)]
pub(crate) mod tests;
mod waivers;

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

pub(crate) use acl_entries::MAX_ACL_ENTRIES;
pub(crate) use acl_entries::{AclProtocol, AclSide, ExtraAclEntry, HIGH_PORTS};
pub(crate) use addresses::parse_cidr;
pub(crate) use check::EPHEMERAL;
pub(crate) use denied::DeniedTraffic;
pub(crate) use denied_packets::GroupNames;
pub use existing::ExistingResources;
pub(crate) use existing::ExistingZone;
pub(crate) use placement::SubnetLayout;
pub use placement::VpcLayout;
pub use policy::GroupPolicy;
pub(crate) use policy::{DeniedRow, DeniedSource};
pub(crate) use public_addresses::{PRIVATE_CIDRS, non_public_cidrs};
pub(crate) use routes::ExternalRoute;
pub use rules::{ClusterGroup, NODE_EXPORTER_PORT, PROMETHEUS_PORT, ProtocolPorts, RulePeer};
pub(crate) use rules::{GroupId, TrafficRule};
pub(crate) use spec::ExceptionSpec;
pub use spec::{AwsZoneSpec, NetworkSpec};
pub(crate) use spec::{DEFAULT_IMAGE, DEFAULT_TLS_POLICY, DeniedSpec, RouteSpec, RuleSpec, WaiverSpec};
pub use waivers::{Day, Waiver};

use crate::resource::Direction;
use crate::topology::{ClusterName, MAX_ZONES, NodeName, Ports, ValidationError, ZoneName};

/// Limited because the addresses must fit the subnet and every node tracks every other.
pub(crate) const MAX_NODES_PER_ZONE: u8 = 100;
/// Limited because each client block needs a security group rule and one of the 19 network ACL entries.
pub(crate) const MAX_CLIENT_CIDRS: usize = 6;
/// Offset of node addresses in a subnet: node `n`, counted from 1, has this offset plus `n`. Lower ones are reserved.
pub(crate) const FIRST_NODE_ADDRESS: u32 = 10;

/// The validated specification of a cluster in AWS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Network {
    draft: NetworkSpec,
    cluster: ClusterName,
    existing: ExistingResources,
    vpc: Ipv4Net,
    zones: Vec<AwsZone>,
    nodes: Vec<AwsNode>,
    rules: Vec<TrafficRule>,
    joined_routes: Vec<ExternalRoute>,
    denied: Vec<DeniedTraffic>,
    waivers: Vec<Waiver>,
    clients: Vec<Ipv4Net>,
}

/// An availability zone with its two subnets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsZone {
    /// The zone's name, for example `us-east-1a`.
    pub name: ZoneName,
    /// The CIDR block of the private subnet, which holds the zone's nodes.
    pub private: Ipv4Net,
    /// The subnet of the NAT gateway and load balancer.
    pub public: Ipv4Net,
}

impl AwsZone {
    /// Returns the role of the private subnet and its route table, for example `private-us-east-1a`.
    #[must_use]
    pub(crate) fn private_role(&self) -> String {
        format!("private-{}", self.name)
    }

    /// Returns the role of the public subnet.
    #[must_use]
    pub(crate) fn public_role(&self) -> String {
        format!("public-{}", self.name)
    }
}

/// An EC2 instance that runs a storage node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwsNode {
    /// The zone's letter and the node's number in that zone, for example `a1`.
    pub name: NodeName,
    pub zone: ZoneName,
    /// The node's fixed private IP address.
    pub address: Ipv4Addr,
}

impl AwsNode {
    /// Returns the role of the node's subnet.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn subnet_role(&self) -> String {
        format!("private-{}", self.zone)
    }
}

impl Network {
    /// Validates a specification, and allocates its subnets and node addresses.
    ///
    /// # Errors
    /// All validation errors; the list is never empty.
    pub fn parse(draft: NetworkSpec) -> Result<Self, Vec<ValidationError>> {
        Self::parse_with(draft, ExistingResources::default())
    }

    /// Like [`Network::parse`], for a cluster that uses existing resources.
    ///
    /// # Errors
    /// See [`Network::parse`].
    pub fn parse_with(draft: NetworkSpec, existing: ExistingResources) -> Result<Self, Vec<ValidationError>> {
        check::parse(draft, existing)
    }

    /// Returns the specification. Passing it and [`Network::existing`] to `Network::parse_with` reproduces this
    /// network.
    #[must_use]
    pub const fn draft(&self) -> &NetworkSpec {
        &self.draft
    }

    /// Returns the specification with all allocated CIDR blocks made explicit, so that adding a zone moves no subnet.
    #[must_use]
    pub fn settled_draft(&self) -> NetworkSpec {
        let mut draft = self.draft.clone();
        // The blocks of existing subnets are read, not derived.
        if self.vpc_id().is_some() {
            return draft;
        }
        for (zone_spec, zone) in draft.zones.iter_mut().zip(&self.zones) {
            zone_spec.private_cidr = Some(zone.private.to_string());
            zone_spec.public_cidr = Some(zone.public.to_string());
        }
        draft
    }

    /// Returns the cluster name, `{project}-{environment}`, which prefixes every resource name.
    #[must_use]
    pub fn cluster(&self) -> &str {
        self.cluster.as_str()
    }

    /// Returns a full resource name, for example `name("subnet-private-us-east-1a")`.
    #[must_use]
    pub fn name(&self, of: &str) -> String {
        format!("{}-{of}", self.cluster)
    }

    /// Returns the routes to connected networks.
    #[must_use]
    pub(crate) fn joined_routes(&self) -> &[ExternalRoute] {
        &self.joined_routes
    }

    #[must_use]
    pub fn region(&self) -> &str {
        &self.draft.region
    }

    /// Returns the region's AWS partition, as written in ARNs.
    #[must_use]
    pub(crate) fn partition(&self) -> &'static str {
        check::aws_partition(&self.draft.region)
    }

    /// Returns the VPC's CIDR block.
    #[must_use]
    pub(crate) const fn vpc(&self) -> Ipv4Net {
        self.vpc
    }

    /// All zones, in order.
    #[must_use]
    pub fn zones(&self) -> &[AwsZone] {
        &self.zones
    }

    /// All nodes, zone by zone.
    #[must_use]
    pub fn nodes(&self) -> &[AwsNode] {
        &self.nodes
    }

    /// The nodes' ports.
    #[must_use]
    pub const fn ports(&self) -> Ports {
        self.draft.ports
    }

    /// Returns the replication factor.
    #[must_use]
    pub const fn replicas(&self) -> u8 {
        self.draft.replicas
    }

    /// Returns the number of partitions of the key space.
    #[must_use]
    pub(crate) const fn partitions(&self) -> u32 {
        self.draft.partitions
    }

    /// Returns all security group rules: the built-in ones, then the `extra_rules`.
    #[must_use]
    pub fn rules(&self) -> &[TrafficRule] {
        &self.rules
    }

    /// Returns the extra security group rules from cluster.yaml.
    #[must_use]
    pub fn extra_rules(&self) -> &[TrafficRule] {
        &self.rules[self.rules.len() - self.draft.rules.len()..]
    }

    /// Returns the additional network ACL entries that the extra rules need.
    #[must_use]
    pub(crate) fn extra_entries(&self) -> Vec<ExtraAclEntry> {
        acl_entries::entries(self.vpc, self.extra_rules())
    }

    /// Returns whether an ACL allows ICMP "fragmentation needed". It does unless the extra rules use all its entries.
    #[must_use]
    pub(crate) fn allows_path_mtu_discovery(&self, side: AclSide, direction: Direction) -> bool {
        acl_entries::has_room_for_path_mtu_entry(self.vpc, self.extra_rules(), self.clients.len(), side, direction)
    }

    /// Returns the forbidden traffic. Validation guarantees that no rule allows any of it.
    #[must_use]
    pub(crate) fn denied(&self) -> &[DeniedTraffic] {
        &self.denied
    }

    /// Returns the temporarily accepted verification findings.
    #[must_use]
    pub fn waivers(&self) -> &[Waiver] {
        &self.waivers
    }

    /// Returns the CIDR blocks that may reach the load balancer.
    #[must_use]
    pub fn clients(&self) -> &[Ipv4Net] {
        &self.clients
    }

    /// Returns the imported certificate's common name, which is also its first alternative name. The default is
    /// [`Network::balancer_names`].
    #[must_use]
    pub fn domain(&self) -> String {
        self.draft.domain.clone().unwrap_or_else(|| self.balancer_names())
    }

    /// Returns a wildcard for the DNS names of all load balancers in the region. A certificate for it is accepted only
    /// by clients that trust the cluster's CA.
    #[must_use]
    pub fn balancer_names(&self) -> String {
        let suffix = match self.partition() {
            "aws-cn" => "amazonaws.com.cn",
            "aws-eusc" => "amazonaws.eu",
            _ => "amazonaws.com",
        };
        format!("*.{}.elb.{suffix}", self.region())
    }

    /// Returns the name of the artifact bucket. It includes the account and region because bucket names are global.
    #[must_use]
    pub fn bucket(&self, account: &str) -> String {
        self.name_in_region(&format!("artifacts-{account}"))
    }

    /// Like [`Network::name`], with the region appended, for roles, instance profiles and buckets, whose names are
    /// global. Otherwise clusters with the same name in two regions would share and delete each other's resources.
    #[must_use]
    pub(crate) fn name_in_region(&self, rest: &str) -> String {
        self.name(&format!("{rest}-{}", self.region()))
    }

    /// Returns the full SSM parameter name for a path such as `nodes/a1/key.pem`.
    #[must_use]
    pub fn parameter(&self, path: &str) -> String {
        format!("/{}/{path}", self.cluster)
    }

    /// The name of the bucket that holds the cluster's state and lock.
    #[must_use]
    pub fn record_bucket(&self, account: &str) -> String {
        self.name_in_region(&format!("state-{account}"))
    }

    /// Whether the cluster has deletion protection.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.draft.deletion_protection == Some(true)
    }

    /// Returns the SSM path of the operators' shared state. It is outside the cluster's parameter path, so that
    /// policies for that path do not cover it.
    #[must_use]
    pub fn shared_path(&self) -> String {
        format!("/{}.shared", self.cluster)
    }

    /// The name of the bucket that holds the Terraform states of the project's clusters in this region.
    #[must_use]
    pub fn state_bucket(&self, account: &str) -> String {
        format!("{}-terraform-state-{account}-{}", self.draft().project, self.region())
    }

    /// Returns whether the cluster has a load balancer. AWS requires two zones for one; clients of a single-zone
    /// cluster connect to the nodes from inside the VPC.
    #[must_use]
    pub fn has_load_balancer(&self) -> bool {
        self.zones.len() > 1
    }

    /// Returns whether every key keeps a quorum of replicas when any one zone is lost.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn survives_zone_loss(&self) -> bool {
        check::survives_zone_loss(&self.draft)
    }
}
