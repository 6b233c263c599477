//! The specifications of security groups and network ACLs.
//!
//! Rules and entries are kept in AWS's notation. `verify` evaluates which packets they allow.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::field::{FieldValue, SpecField, force_new_field, report_only_field, updatable_field};
use super::model::{ReferenceVisitor, SpecModel};
use super::{Kind, Reference};

/// Inbound or outbound, relative to the filtered interface or subnet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    In,
    Out,
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::In { "in" } else { "out" })
    }
}

/// Ports, both ends included. For ICMP: type and code, -1 for any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortRange {
    pub from: i32,
    pub to: i32,
}

impl PortRange {
    /// ICMP "fragmentation needed", for path MTU discovery. If it is blocked, senders keep retransmitting oversized
    /// packets.
    pub(crate) const TOO_LARGE: Self = Self { from: 3, to: 4 };
}

impl fmt::Display for PortRange {
    /// Formats a single port as `7946` and a range as `1024-65535`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.from == self.to { write!(f, "{}", self.from) } else { write!(f, "{}-{}", self.from, self.to) }
    }
}

/// The remote side of a security group rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Peer {
    /// An IPv4 or IPv6 CIDR as the cloud writes it.
    Cidr(String),
    /// The members of a security group.
    Group(Reference),
    /// A prefix list by id.
    PrefixList(String),
}

/// A security group: a stateful packet filter on network interfaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityGroup {
    pub vpc: Reference,
    /// The security group's description, which cannot be changed after creation.
    pub description: String,
    /// Whether this is the VPC's default group, which is kept empty and is deleted with the VPC.
    pub default: bool,
}

impl SpecModel for SecurityGroup {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc, description, default } = self;
        vec![
            force_new_field("vpc", vpc),
            report_only_field("description", description),
            force_new_field("default", *default),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
    }

    fn deleted_with(&self) -> Option<(Kind, &Reference)> {
        self.default.then_some((Kind::Vpc, &self.vpc))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecurityGroupRule {
    pub group: Reference,
    pub direction: Direction,
    /// `tcp`, `udp`, `icmp`, `icmpv6`, a number, or `-1` for all.
    pub protocol: String,
    /// The port range; `None` for protocols without ports and for `-1` (all protocols).
    pub ports: Option<PortRange>,
    pub peer: Peer,
    pub description: String,
}

impl SecurityGroupRule {
    /// Formats the direction, protocol and ports, for example `in/tcp/7946` or `out/all`.
    fn packets(&self) -> String {
        let protocol = if self.protocol == "-1" { "all" } else { &self.protocol };
        let range = self.ports.map(|range| format!("/{range}")).unwrap_or_default();
        format!("{}/{protocol}{range}", self.direction)
    }
}

impl SpecModel for SecurityGroupRule {
    fn fields(&self) -> Vec<SpecField> {
        // Direction, protocol and ports are compared as the single field `packets`.
        let Self { group, direction: _, protocol: _, ports: _, peer, description } = self;
        let peer: FieldValue = match peer {
            Peer::Cidr(text) | Peer::PrefixList(text) => text.into(),
            Peer::Group(group) => group.into(),
        };
        vec![
            force_new_field("group", group),
            force_new_field("packets", self.packets()),
            force_new_field("peer", peer),
            updatable_field("description", description),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::SecurityGroup, &mut self.group);
        if let Peer::Group(group) = &mut self.peer {
            visitor.visit(Kind::SecurityGroup, group);
        }
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::SecurityGroup, &self.group))
    }

    fn derived_role(&self) -> Option<String> {
        let other = match &self.peer {
            Peer::Cidr(text) | Peer::PrefixList(text) => text,
            Peer::Group(group) => group.role_or_id(),
        };
        Some(format!("{}/{}/{other}", self.group.role()?, self.packets()))
    }
}

/// A network ACL: a stateless packet filter on subnets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAcl {
    pub vpc: Reference,
}

impl SpecModel for NetworkAcl {
    fn fields(&self) -> Vec<SpecField> {
        let Self { vpc } = self;
        vec![force_new_field("vpc", vpc)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::Vpc, &mut self.vpc);
    }
}

/// An entry of a network ACL. The implicit final deny (32767) is never reported.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAclEntry {
    pub acl: Reference,
    pub direction: Direction,
    /// From 1 to 32766. The matching entry with the lowest number decides.
    pub number: u16,
    pub allow: bool,
    /// IANA protocol number as text (`6`, `17`, `1`), or `-1` for all.
    pub protocol: String,
    /// The port range; `None` for protocols without ports and for `-1` (all protocols).
    pub ports: Option<PortRange>,
    /// The remote IPv4 or IPv6 block.
    pub cidr: String,
}

impl SpecModel for NetworkAclEntry {
    fn fields(&self) -> Vec<SpecField> {
        let Self { acl, direction, number, allow, protocol, ports, cidr } = self;
        vec![
            force_new_field("acl", acl),
            force_new_field("number", *number),
            force_new_field("direction", direction.to_string()),
            updatable_field("action", if *allow { "allow" } else { "deny" }),
            updatable_field("protocol", protocol),
            updatable_field("ports", ports.map(|range| range.to_string())),
            updatable_field("cidr", cidr),
        ]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::NetworkAcl, &mut self.acl);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::NetworkAcl, &self.acl))
    }

    fn derived_role(&self) -> Option<String> {
        Some(format!("{}/{}/{}", self.acl.role()?, self.direction, self.number))
    }
}

/// The association of a subnet with an ACL. Every subnet always has exactly one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAclAssociation {
    pub acl: Reference,
    pub subnet: Reference,
}

impl SpecModel for NetworkAclAssociation {
    fn fields(&self) -> Vec<SpecField> {
        let Self { acl, subnet } = self;
        vec![force_new_field("subnet", subnet), updatable_field("acl", acl)]
    }

    fn visit_references(&mut self, visitor: &mut ReferenceVisitor<'_>) {
        visitor.visit(Kind::NetworkAcl, &mut self.acl);
        visitor.visit(Kind::Subnet, &mut self.subnet);
    }

    fn parent(&self) -> Option<(Kind, &Reference)> {
        Some((Kind::Subnet, &self.subnet))
    }

    fn derived_role(&self) -> Option<String> {
        self.subnet.role().map(str::to_owned)
    }
}
