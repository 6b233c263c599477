//! The input of verification: the planner's observation plus the data that only verification needs.
//!
//! A snapshot is plain data. It can be taken from AWS or built from Terraform's JSON, saved and loaded. Data that was
//! not queried is `None`, and denied queries are listed in `unseen`.

mod saved;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use saved::{AccountVisibility, LoadError, MAX_BYTES};

use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::resource::{
    DesiredResource, Direction, Kind, Peer, PortRange, Reference, RouteTarget, SecurityGroupRule, Tags,
};

/// The only supported version of the snapshot file format.
pub const FORMAT: u32 = 1;

/// The source of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum SnapshotSource {
    /// A live query of AWS.
    Live { account: String, region: String },
    /// `terraform show -json` of a plan: the expected result of applying it.
    TerraformPlan,
    /// `terraform show -json` of a state: the resources as Terraform last recorded them.
    TerraformState,
}

/// The observed state of a cluster and its VPC at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// The snapshot format version, which must equal [`FORMAT`].
    pub format: u32,
    pub source: SnapshotSource,
    /// The observation time, as RFC 3339 in UTC.
    pub taken: String,
    /// The number of API calls made; 0 for Terraform files.
    pub calls: usize,
    /// The cluster's resources.
    pub observed: ObservedCluster,
    pub surroundings: Surroundings,
}

/// An AWS query that verification needs and the planner does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SnapshotQuery {
    /// The `DescribeNetworkInterfaces` query for the cluster's VPC.
    Interfaces,
    /// The query for the entries of the prefix lists that rules refer to.
    PrefixLists,
    /// Foreign security groups: all in the VPC, and any that the cluster's rules or interfaces use.
    Groups,
    /// The VPC's other subnets, route tables and ACLs, regardless of owner.
    Neighbours,
    /// The query for the health of the load balancer's registered targets.
    TargetHealth,
    /// The target groups in the VPC that are not the cluster's, and their targets.
    TargetGroups,
    /// The policies of the cluster's buckets, and the settings of its state buckets.
    Buckets,
}

impl SnapshotQuery {
    pub const ALL: [Self; 7] = [
        Self::Interfaces,
        Self::PrefixLists,
        Self::Groups,
        Self::Neighbours,
        Self::TargetHealth,
        Self::TargetGroups,
        Self::Buckets,
    ];
}

/// The results of the verification-only queries. Each is `None` if the source lacks the data, as Terraform files do.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Surroundings {
    /// Network interfaces in the cluster's network.
    pub interfaces: Option<Vec<Interface>>,
    /// Entries of managed prefix lists by id; a list that could not be read is missing.
    pub prefix_lists: Option<BTreeMap<String, Vec<IpNet>>>,
    /// Every group of the cluster's network that is not the cluster's, and every group that its rules name, by id. A
    /// group that a rule names and that is missing here does not exist.
    pub groups: Option<BTreeMap<String, ForeignSecurityGroup>>,
    /// The VPC's subnets, route tables and ACLs that are not the cluster's, including the main table and default ACL.
    pub neighbours: Option<ForeignNetworkResources>,
    /// AWS's health state for each target, by the `Found::id` of its registration.
    pub target_health: Option<BTreeMap<String, String>>,
    /// The target groups in the VPC that are not the cluster's.
    pub target_groups: Option<Vec<ForeignTargetGroup>>,
    /// The cluster's buckets that exist, including its state buckets.
    pub buckets: Option<Vec<BucketAccess>>,
    /// IPv6 blocks of the network.
    pub vpc_ipv6: Vec<IpNet>,
    /// The queries that AWS denied.
    pub unseen: Vec<UnseenQuery>,
}

/// A snapshot query that AWS denied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnseenQuery {
    #[serde(rename = "look")]
    pub query: SnapshotQuery,
    /// The AWS API action.
    pub action: String,
    /// AWS's error message.
    pub reason: String,
}

/// A network interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub id: String,
    /// The subnet id.
    pub subnet: String,
    /// The private addresses.
    pub addresses: Vec<IpAddr>,
    /// The public address.
    pub public: Option<IpAddr>,
    /// The ids of the attached security groups.
    pub groups: Vec<String>,
    /// The instance that the interface is attached to.
    pub instance: Option<String>,
    /// AWS's description, for example `ELB app/kvstore-dev-alb/1`.
    pub description: String,
    /// AWS's interface type, for example `interface`, `nat_gateway` or `network_load_balancer`.
    pub kind: String,
}

/// A foreign or leftover security group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignSecurityGroup {
    pub name: String,
    /// The VPC id.
    pub vpc: String,
    pub tags: Tags,
    /// The rules that were read, by id.
    pub rules: BTreeMap<String, SecurityGroupRule>,
}

/// A target group that does not belong to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignTargetGroup {
    pub arn: String,
    pub name: String,
    /// The names of the load balancers that forward to it.
    pub balancers: Vec<String>,
    /// The instance id or address of each target, and its port.
    pub targets: Vec<(String, u16)>,
}

/// The settings that decide who else can reach a bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketAccess {
    /// The bucket's purpose, such as `backups` or `state`.
    pub role: String,
    pub name: String,
    /// The bucket policy as JSON, if it has one.
    pub policy: Option<String>,
    /// `None` for a bucket that is among the observed resources, which have this setting.
    pub blocks_public_access: Option<bool>,
}

/// The VPC's subnets, route tables and ACLs that do not belong to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ForeignNetworkResources {
    /// Subnets that are not the cluster's: id and block.
    pub subnets: BTreeMap<String, IpNet>,
    /// Routes of the main route table, by destination.
    pub main_routes: BTreeMap<String, RouteTarget>,
    /// The main route table.
    pub main_table: Option<String>,
    /// The routes, by destination, of each subnet that is associated with a foreign table. Keyed by subnet id. Subnets
    /// without an association use the main table and are not listed.
    pub tables: BTreeMap<String, BTreeMap<String, RouteTarget>>,
    /// The routes that a VPN gateway propagates into the cluster's own tables, by table id and destination. The planner
    /// never sees them, because they cannot be deleted.
    #[serde(default)]
    pub propagated: BTreeMap<String, BTreeMap<String, RouteTarget>>,
    /// The entries of the default ACL and other foreign ACLs, by ACL id.
    pub lists: BTreeMap<String, Vec<SnapshotAclEntry>>,
}

/// One entry of a network ACL that is not the cluster's, or is for IPv6.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotAclEntry {
    pub direction: Direction,
    /// The rule number. Lower numbers are evaluated first.
    pub number: u16,
    pub allow: bool,
    /// The IANA protocol number, or `-1` for all protocols.
    pub protocol: String,
    /// The port range, or the type and code for ICMP.
    pub ports: Option<PortRange>,
    /// The remote addresses.
    pub cidr: IpNet,
}

impl Snapshot {
    /// Whether resources of this kind may exist without having been observed.
    pub(super) fn is_unread(&self, kind: Kind) -> bool {
        self.observed.unseen.iter().any(|unseen| unseen.kinds.contains(&kind))
    }

    /// Returns what would be observed if exactly the desired resources existed. Their keys stand in for their ids. Like
    /// the snapshot of a Terraform plan, it has no surroundings.
    #[must_use]
    pub fn as_specified(cluster: &str, desired: &[DesiredResource]) -> Self {
        let observe = |resource: &DesiredResource| ObservedResource {
            id: resource.key.to_string(),
            name: resource.name.clone(),
            tags: resource.tags.clone(),
            spec: resource.spec.map_references(&mut |_, reference| match reference {
                Reference::Key(key) => Reference::Id(key.to_string()),
                Reference::Id(_) => reference.clone(),
            }),
            condition: ResourceStatus::Ready,
        };
        let found = desired.iter().map(observe).collect();

        Self {
            format: FORMAT,
            source: SnapshotSource::TerraformPlan,
            taken: String::new(),
            calls: 0,
            observed: ObservedCluster { cluster: cluster.to_owned(), found, unseen: Vec::new() },
            surroundings: Surroundings::default(),
        }
    }
}

impl Surroundings {
    /// Whether the snapshot has this query's result.
    #[must_use]
    pub(crate) const fn was_taken(&self, query: SnapshotQuery) -> bool {
        match query {
            SnapshotQuery::Interfaces => self.interfaces.is_some(),
            SnapshotQuery::PrefixLists => self.prefix_lists.is_some(),
            SnapshotQuery::Groups => self.groups.is_some(),
            SnapshotQuery::Neighbours => self.neighbours.is_some(),
            SnapshotQuery::TargetHealth => self.target_health.is_some(),
            SnapshotQuery::TargetGroups => self.target_groups.is_some(),
            SnapshotQuery::Buckets => self.buckets.is_some(),
        }
    }

    /// Whether a load balancer other than the cluster's may be in the VPC. Every one has interfaces there.
    #[must_use]
    pub(crate) fn may_have_foreign_balancer(&self, observed: &ObservedCluster) -> bool {
        let is_foreign_balancer = |interface: &Interface| {
            let is_own = |own: &ObservedResource| interface.description.starts_with(&format!("ELB app/{}/", own.name));
            let is_balancer = interface.description.starts_with("ELB ") || interface.kind.ends_with("load_balancer");
            is_balancer && !observed.of(Kind::LoadBalancer).any(is_own)
        };
        self.interfaces.as_ref().is_none_or(|interfaces| interfaces.iter().any(is_foreign_balancer))
    }

    /// Returns the error if this query was denied.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn refused(&self, query: SnapshotQuery) -> Option<&UnseenQuery> {
        self.unseen.iter().find(|unseen| unseen.query == query)
    }

    /// Resolves a CIDR or prefix list peer to addresses. Returns `None` for a group or an unknown list.
    #[must_use]
    pub(crate) fn addresses_of(&self, peer: &Peer) -> Option<Vec<IpNet>> {
        match peer {
            Peer::Cidr(cidr) => Some(vec![cidr.parse().ok()?]),
            Peer::PrefixList(id) => self.prefix_lists.as_ref()?.get(id).cloned(),
            Peer::Group(_) => None,
        }
    }
}
