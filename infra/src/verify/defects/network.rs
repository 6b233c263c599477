//! Defects of the VPC and its routes, of network ACLs, and of end-to-end paths.
//!
//! Each of the three has a type of its own. Severity and witness are left to the checks.

use ipnet::{IpNet, Ipv4Net};
use packets::Packet;

use super::{Defect, join_with_commas};
use crate::network::MAX_ACL_ENTRIES;
use crate::observed::ObservedResource;
use crate::resource::{Direction, Reference, Subnet};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::paths::{FlowBlockage, ReachabilityRow};

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum NetworkDefect<'a> {
    #[error("{name} does not exist")]
    Missing { name: &'a str },
    #[error("{} has additional CIDR blocks: {}", name_and_id(.vpc), join_with_commas(.blocks))]
    OtherBlocks { vpc: &'a ObservedResource, blocks: Vec<&'a String> },
    #[error("{} has {block}, desired {desired}", name_and_id(.vpc))]
    Block { vpc: &'a ObservedResource, block: Ipv4Net, desired: Ipv4Net },
    #[error("{}: {differences}", name_and_id(.vpc))]
    Dns { vpc: &'a ObservedResource, differences: &'a str },
    #[error("{name} does not exist in {zone}")]
    NoSubnet { name: &'a str, zone: &'a str },
    #[error("{role} ({id}) is {} in {}, desired {} in {}", .found.cidr, .found.zone, .desired.cidr, .desired.zone)]
    SubnetElsewhere { role: &'a str, id: &'a str, found: &'a Subnet, desired: &'a Subnet },
    #[error("{role} ({id}) gives instances public addresses")]
    PublicAddresses { role: &'a str, id: &'a str },
    #[error("{id} ({block}) is in the cluster's network and is not the cluster's")]
    UnmanagedSubnet { id: &'a str, block: IpNet },
    #[error("{name} ({id}) is not attached to the network")]
    Detached { name: &'a str, id: &'a str },
    #[error("{zone} has no NAT gateway: nodes there do not reach the internet")]
    NoNat { zone: &'a str },
    #[error("{} failed: {reason}", name_and_id(.gateway))]
    NatFailed { gateway: &'a ObservedResource, reason: &'a str },
    #[error("{} is in {subnet}, not in {desired}", name_and_id(.gateway))]
    NatElsewhere { gateway: &'a ObservedResource, subnet: &'a str, desired: &'a str },
    #[error("the NAT gateway of {zone} ({id}) uses {address}, not {desired}")]
    NatAddress { zone: &'a str, id: &'a str, address: &'a Reference, desired: &'a str },
    #[error("{name} ({id}) leads to {service}, not to {desired}")]
    EndpointService { name: &'a str, id: &'a str, service: &'a str, desired: &'a str },
    #[error("rule {rule} of the endpoints' security group: {why}")]
    EndpointRule { rule: &'a str, why: &'a str },
    #[error("{name} ({id}) does not serve {}", join_with_commas(*.tables))]
    EndpointTables { name: &'a str, id: &'a str, tables: &'a [&'a str] },
    #[error("{subnet} sends {destination} through the NAT gateway of {zone}")]
    ThroughOtherZone { subnet: &'a str, destination: &'a str, zone: &'a str },
    #[error("{subnet} sends {destination} to nothing: its target is gone")]
    Blackhole { subnet: &'a str, destination: &'a str },
    #[error("{subnet} sends {destination} straight to the internet")]
    ToInternet { subnet: &'a str, destination: &'a str },
    #[error("{subnet} sends {destination} to {target}, which is not intended")]
    UnintendedRoute { subnet: &'a str, destination: &'a str, target: &'a str },
    #[error("{subnet} sends {destination} to {target}, which diverts the cluster's traffic")]
    PropagatedRoute { subnet: &'a str, destination: &'a str, target: &'a str },
    #[error("{subnet} has no route for {packet}")]
    NoRoute { subnet: &'a str, packet: Packet },
    #[error("{} uses {table}, not {desired}", join_with_commas(*.subnets))]
    OtherTable { subnets: &'a [String], table: &'a str, desired: &'a str },
}

impl Defect for NetworkDefect<'_> {
    fn intended(&self) -> Option<String> {
        let Self::OtherTable { subnets, desired, .. } = self else { return None };
        Some(format!("{desired} is the table of {}", join_with_commas(*subnets)))
    }

    fn fix(&self) -> Option<String> {
        let fix = match self {
            Self::OtherBlocks { .. } => {
                "move their resources to another VPC, then remove the blocks (aws ec2 disassociate-vpc-cidr-block)"
            }
            Self::PropagatedRoute { .. } => {
                "stop advertising this block to the VPN gateway or route server, or turn off route propagation for the table"
            }
            _ => return None,
        };
        Some(fix.to_owned())
    }
}

/// Formats a resource as `name (id)`.
fn name_and_id(found: &ObservedResource) -> String {
    format!("{} ({})", found.name, found.id)
}

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum AclDefect<'a> {
    /// `entry` is the denying entry, or `None` if no entry matches. `flow` describes the intended flow.
    #[error("{acl} ({side}) blocks {packet} {}: {}", describe_direction(*.direction), describe_acl_denial(*.entry))]
    Blocks {
        acl: &'a str,
        side: SubnetTier,
        direction: Direction,
        packet: Packet,
        entry: Option<u16>,
        flow: Option<String>,
    },
    #[error("{acl} ({side}) lets {packet} pass {}, by {}", describe_direction(*.direction), join_with_commas(*.entries))]
    LetsPass { acl: &'a str, side: SubnetTier, direction: Direction, packet: Packet, entries: &'a [String] },
    #[error("{entry} is shadowed: earlier entries match all its packets")]
    Shadowed { entry: &'a str },
    #[error("{acl} ({side}) has {count} of {MAX_ACL_ENTRIES} entries for packets going {direction}")]
    NearlyFull { acl: &'a str, side: SubnetTier, direction: Direction, count: usize },
    #[error("{} uses {acl}, not {desired}", join_with_commas(*.subnets))]
    OtherList { subnets: &'a [&'a str], side: SubnetTier, acl: &'a str, desired: &'a str },
}

impl Defect for AclDefect<'_> {
    fn intended(&self) -> Option<String> {
        match self {
            Self::Blocks { side, flow, .. } => {
                Some(flow.clone().unwrap_or_else(|| format!("network acl {side} passes")))
            }
            Self::LetsPass { side, .. } => Some(format!("network acl {side} blocks it")),
            Self::OtherList { side, .. } => Some(format!("{side} is the network ACL of every {side} subnet")),
            Self::Shadowed { .. } | Self::NearlyFull { .. } => None,
        }
    }
}

const fn describe_direction(direction: Direction) -> &'static str {
    match direction {
        Direction::In => "coming in",
        Direction::Out => "going out",
    }
}

fn describe_acl_denial(entry: Option<u16>) -> String {
    entry.map_or_else(|| "no entry allows it".to_owned(), |number| format!("entry {number} denies it"))
}

#[derive(thiserror::Error, Debug)]
pub(in crate::verify) enum PathDefect<'a> {
    #[error("{:?} from {} to {} is {} at {}: {}", .row.reason, .row.from, .row.to, describe_stop(.stop), .stop.id, .stop.packet)]
    Blocked { row: &'a ReachabilityRow, stop: &'a FlowBlockage },
    #[error("{packet} passes from {} to {}", .row.from, .row.to)]
    Open { row: &'a ReachabilityRow, packet: Packet },
    #[error("{flow:?} is blocked: {reason}")]
    Outage { flow: &'a str, reason: &'a str, fix: &'a str },
}

const fn describe_stop(stop: &FlowBlockage) -> &'static str {
    if stop.is_diverted { "diverted" } else { "blocked" }
}

impl Defect for PathDefect<'_> {
    fn intended(&self) -> Option<String> {
        Some(match self {
            Self::Blocked { row, .. } => format!("{}: from {} to {}", row.reason, row.from, row.to),
            Self::Open { row, .. } => row.reason.clone(),
            Self::Outage { flow, .. } => (*flow).to_owned(),
        })
    }

    fn fix(&self) -> Option<String> {
        match self {
            Self::Outage { fix, .. } => Some((*fix).to_owned()),
            Self::Blocked { stop, .. } if stop.by_design => None,
            _ => Some("to find the rule or route at fault, run all checks: kvctl verify".to_owned()),
        }
    }
}
