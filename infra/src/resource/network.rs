//! The specifications of VPCs, subnets, gateways, routes and endpoints.
//!
//! Routes and associations are identified by their content. `crate::network` allocates the addresses.

use std::collections::BTreeSet;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::field::{FieldValue, SpecField, force_new_field, report_only_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{Kind, Reference};

/// An AWS virtual private cloud.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vpc {
    /// The VPC's primary CIDR block.
    pub cidr: Ipv4Net,
    /// Whether the VPC's DNS resolver is enabled.
    pub dns_support: bool,
    /// Whether instances get DNS names.
    pub dns_hostnames: bool,
    /// Secondary IPv4 and IPv6 blocks that were added manually. Always empty in a desired VPC.
    #[serde(default)]
    pub other_blocks: BTreeSet<String>,
}

impl SpecModel for Vpc {
    fn fields(&self) -> Vec<SpecField> {
        let Self { cidr, dns_support, dns_hostnames, other_blocks } = self;
        vec![
            force_new_field("cidr", cidr.to_string()),
            updatable_field("dns support", *dns_support),
            updatable_field("dns hostnames", *dns_hostnames),
            // Additional blocks may hold foreign resources, so they are only reported.
            report_only_field("other blocks", other_blocks),
        ]
    }
}

/// An internet gateway and its attachment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternetGateway {
    /// The attached VPC; `None` while detached.
    pub vpc: Option<Reference>,
}

impl SpecModel for InternetGateway {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc } = self;
        vec![updatable_field("attached to", vpc.as_ref())]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit_optional(Kind::Vpc, &mut self.vpc);
    }
}

/// A subnet in one availability zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    pub vpc: Reference,
    pub cidr: Ipv4Net,
    /// The availability zone by name, for example `us-east-1a`.
    pub zone: String,
    /// Whether instances get public addresses automatically. Never desired: no instance runs in a public subnet.
    pub public_addresses: bool,
    /// The mode of VPC Block Public Access that applies after exclusions; `None` if it is off or the source lacks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_access_block: Option<PublicAccessBlock>,
}

/// The traffic that VPC Block Public Access drops at an internet gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PublicAccessBlock {
    /// Everything but the connections of NAT gateways.
    Ingress,
    Bidirectional,
}

impl SpecModel for Subnet {
    fn fields(&self) -> Vec<SpecField> {
        // Block Public Access is a setting of the account, so a plan never changes it.
        let Self { vpc, cidr, zone, public_addresses, public_access_block: _ } = self;
        vec![
            force_new_field("vpc", vpc),
            force_new_field("cidr", cidr.to_string()),
            force_new_field("zone", zone),
            updatable_field("public addresses", *public_addresses),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
    }
}

/// An Elastic IP: a fixed public address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ElasticIp {}

impl SpecModel for ElasticIp {
    fn fields(&self) -> Vec<SpecField> {
        let Self {} = self;
        Vec::new()
    }
}

/// A NAT gateway, which gives private subnets outbound internet access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NatGateway {
    /// The public subnet that contains the gateway.
    pub subnet: Reference,
    /// The NAT gateway's Elastic IP.
    pub address: Reference,
}

impl SpecModel for NatGateway {
    fn fields(&self) -> Vec<SpecField> {
        let Self { subnet, address } = self;
        vec![force_new_field("subnet", subnet), force_new_field("address", address)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Subnet, &mut self.subnet);
        visitor.visit(Kind::ElasticIp, &mut self.address);
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTable {
    pub vpc: Reference,
}

impl SpecModel for RouteTable {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc } = self;
        vec![force_new_field("vpc", vpc)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
    }
}

/// The next hop of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteTarget {
    InternetGateway(Reference),
    NatGateway(Reference),
    /// Any other target by id, such as a peering connection, or `blackhole` if the target was deleted.
    Other(String),
}

impl RouteTarget {
    const PROPAGATED_SUFFIX: &str = " (propagated)";

    /// The target of a route that this VPN gateway propagates, or that VPC Route Server propagates to this interface.
    #[must_use]
    pub fn propagated(gateway: &str) -> Self {
        Self::Other(format!("{gateway}{}", Self::PROPAGATED_SUFFIX))
    }

    #[must_use]
    pub fn is_propagated(&self) -> bool {
        matches!(self, Self::Other(id) if id.ends_with(Self::PROPAGATED_SUFFIX))
    }
}

/// One entry of a route table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub table: Reference,
    /// An IPv4 or IPv6 block, or the id of a prefix list (`pl-…`). Gateway endpoint routes and `local` routes are never
    /// reported as resources.
    pub destination: String,
    pub target: RouteTarget,
}

impl SpecModel for Route {
    fn fields(&self) -> Vec<SpecField> {
        let Self { table, destination, target } = self;
        let target: FieldValue = match target {
            RouteTarget::InternetGateway(reference) | RouteTarget::NatGateway(reference) => reference.into(),
            RouteTarget::Other(id) => id.into(),
        };
        vec![
            force_new_field("table", table),
            force_new_field("destination", destination),
            updatable_field("target", target),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::RouteTable, &mut self.table);
        match &mut self.target {
            RouteTarget::InternetGateway(gateway) => visitor.visit(Kind::InternetGateway, gateway),
            RouteTarget::NatGateway(gateway) => visitor.visit(Kind::NatGateway, gateway),
            RouteTarget::Other(_) => {}
        }
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::RouteTable, &self.table))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}", self.table.role()?, self.destination))
    }
}

/// The association of a subnet with a route table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteTableAssociation {
    pub table: Reference,
    pub subnet: Reference,
}

impl SpecModel for RouteTableAssociation {
    fn fields(&self) -> Vec<SpecField> {
        let Self { table, subnet } = self;
        vec![force_new_field("subnet", subnet), updatable_field("table", table)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::RouteTable, &mut self.table);
        visitor.visit(Kind::Subnet, &mut self.subnet);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Subnet, &self.subnet))
    }

    fn derived_role(&self) -> Option<String> {
        self.subnet.role().map(str::to_owned)
    }
}

/// A gateway endpoint, which routes to an AWS service without NAT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayEndpoint {
    pub vpc: Reference,
    /// The AWS service that the endpoint reaches, for example `com.amazonaws.us-east-1.s3`.
    pub service: String,
    /// The route tables that get a route to the service.
    pub tables: BTreeSet<Reference>,
}

impl SpecModel for GatewayEndpoint {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc, service, tables } = self;
        vec![force_new_field("vpc", vpc), force_new_field("service", service), updatable_field("tables", tables)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
        visitor.visit_all(Kind::RouteTable, &mut self.tables);
    }
}

/// Private addresses in the VPC for a service of AWS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterfaceEndpoint {
    pub vpc: Reference,
    /// The AWS service that the endpoint reaches, for example `com.amazonaws.us-east-1.ssm`.
    pub service: String,
    /// The subnets that get an interface, at most one in each zone.
    pub subnets: BTreeSet<Reference>,
    /// The security groups of the endpoint's network interfaces.
    pub groups: BTreeSet<Reference>,
    /// Whether the service's usual host name resolves to them.
    pub private_dns: bool,
}

impl SpecModel for InterfaceEndpoint {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc, service, subnets, groups, private_dns } = self;
        vec![
            force_new_field("vpc", vpc),
            force_new_field("service", service),
            updatable_field("subnets", subnets),
            updatable_field("groups", groups),
            updatable_field("private dns", *private_dns),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
        visitor.visit_all(Kind::Subnet, &mut self.subnets);
        visitor.visit_all(Kind::SecurityGroup, &mut self.groups);
    }
}
