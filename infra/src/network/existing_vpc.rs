//! Validates and lays out a cluster in an existing VPC.
//!
//! CIDR blocks and node addresses come from AWS. Until `placement` has filled them in, a network has placeholders for
//! them and [`Network::is_placed`] is false.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::addresses::{SubnetPairs, parse_cidr};
use super::{AwsZone, ExistingResources, ExistingZone, Network, NetworkSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

impl Network {
    /// Whether all CIDR blocks and node addresses are known.
    #[must_use]
    pub fn is_placed(&self) -> bool {
        // In a VPC that kvctl creates, all of them follow from the specification.
        if self.vpc_id().is_none() {
            return true;
        }
        self.draft.zones.iter().all(|zone| {
            let Some(existing) = self.existing.zones.get(&zone.name) else { return false };
            let has_blocks =
                zone.private_cidr.is_some() && (existing.public_subnet.is_none() || zone.public_cidr.is_some());
            has_blocks && existing.addresses.len() >= usize::from(zone.nodes)
        })
    }

    /// Returns the VPC's block, unless it is only the default that stands in for that of an existing VPC.
    pub(crate) fn known_vpc(&self) -> Option<Ipv4Net> {
        (self.is_placed() && self.zones.iter().all(|zone| self.vpc.contains(&zone.private))).then_some(self.vpc)
    }

    /// Ids of the existing subnets of a zone's nodes and of its load balancer, which may be the same.
    #[must_use]
    pub fn subnet_ids(&self, zone: &AwsZone) -> Option<(&str, &str)> {
        let known = self.existing.zones.get(zone.name.as_str())?;
        let private = known.private_subnet.as_deref()?;
        Some((private, known.public_subnet.as_deref().unwrap_or(private)))
    }

    /// Whether the load balancer takes its addresses from a subnet of the nodes.
    #[must_use]
    pub fn balancer_shares_node_subnet(&self) -> bool {
        self.zones().iter().filter_map(|zone| self.subnet_ids(zone)).any(|(private, public)| private == public)
    }
}

fn is_id(text: &str, prefix: &str) -> bool {
    let is_hex = |id: &str| id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    text.strip_prefix(prefix).is_some_and(|id| matches!(id.len(), 8 | 17) && is_hex(id))
}

/// Refuses keys that need `vpc_id` and lack it, or that would change the owner's network.
pub(super) fn check(draft: &NetworkSpec, existing: &ExistingResources, errors: &mut Vec<ValidationError>) {
    let Some(id) = &existing.vpc_id else {
        for (index, _) in draft.zones.iter().enumerate().filter(|(_, zone)| existing.zones.contains_key(&zone.name)) {
            errors.push(validation_error(
                format!("zones[{index}]"),
                "subnet IDs and addresses need vpc_id",
                "add it, or remove them",
            ));
        }
        return;
    };

    if !is_id(id, "vpc-") {
        errors.push(validation_error("vpc_id", format!("{id:?} is not a VPC ID"), "for example vpc-0123456789abcdef0"));
    }

    let wants_nat_gateways = draft.nat.is_some() && !draft.is_offline();
    for (key, is_set) in [("nat", wants_nat_gateways), ("routes", !draft.routes.is_empty())] {
        if is_set {
            errors.push(validation_error(
                key,
                "kvctl does not change the routes of an existing VPC",
                "remove it, and ask the VPC's owner",
            ));
        }
    }
}

/// Returns the blocks of each zone's subnets. A zone without a public subnet uses the private block for both.
pub(super) fn parse_subnets(
    draft: &NetworkSpec,
    existing: &ExistingResources,
    errors: &mut Vec<ValidationError>,
) -> Option<SubnetPairs> {
    let errors_before = errors.len();
    let has_public_balancer = draft.zones.len() > 1 && draft.load_balancer.as_deref() != Some("internal");
    let empty_zone = ExistingZone::default();
    let mut pairs = SubnetPairs::new();

    for (number, zone) in (0_u8..).zip(&draft.zones) {
        let existing_zone = existing.zones.get(&zone.name).unwrap_or(&empty_zone);
        let path = format!("zones[{number}]");

        check_subnet_ids(&zone.name, existing_zone, &path, has_public_balancer, errors);

        let mut parse_block =
            |text: &Option<String>, key: &str| parse_cidr(text.as_deref()?, &format!("{path}.{key}"), errors);
        let private = parse_block(&zone.private_cidr, "private_cidr");
        let public = parse_block(&zone.public_cidr, "public_cidr");
        check_addresses(&existing_zone.addresses, private, &path, errors);

        // A block from the reserved range 240.0.0.0/4 stands in until `placement` has filled in the real one.
        let private = private.unwrap_or_else(|| Ipv4Net::new_assert([240, 0, number, 0].into(), 24));
        pairs.push((private, public.unwrap_or(private)));
    }

    (errors.len() == errors_before).then_some(pairs)
}

/// Checks that a zone has a valid ID for its private subnet, and for its public one if that is given or needed.
fn check_subnet_ids(
    zone_name: &str,
    existing_zone: &ExistingZone,
    path: &str,
    has_public_balancer: bool,
    errors: &mut Vec<ValidationError>,
) {
    let subnet_id_error = |key: &str, id: &str| {
        (!is_id(id, "subnet-")).then(|| {
            let reason = format!("{id:?} is not a subnet ID");
            validation_error(format!("{path}.{key}"), reason, "for example subnet-0123456789abcdef0")
        })
    };
    let missing_error = |key: &str, fix: &str| validation_error(path, format!("{zone_name} has no {key}"), fix);

    match &existing_zone.private_subnet {
        Some(id) => errors.extend(subnet_id_error("private_subnet", id)),
        None => {
            let fix = "add it; `kvctl cluster init` with --vpc finds the subnets";
            errors.push(missing_error("private_subnet", fix));
        }
    }

    match &existing_zone.public_subnet {
        Some(id) => errors.extend(subnet_id_error("public_subnet", id)),
        None if has_public_balancer => {
            errors.push(missing_error("public_subnet", "add it, or set load_balancer: internal"));
        }
        None => {}
    }
}

/// Checks that a zone's node addresses are valid, distinct and assignable in its private `subnet`. The last check is
/// skipped if the subnet's block is invalid or not known yet (`None`).
fn check_addresses(addresses: &[String], subnet: Option<Ipv4Net>, path: &str, errors: &mut Vec<ValidationError>) {
    for (index, text) in addresses.iter().enumerate() {
        let reason = match (text.parse::<Ipv4Addr>(), subnet) {
            (Err(_), _) => format!("{text:?} is not an IPv4 address"),
            _ if addresses[..index].contains(text) => format!("{text} is listed twice"),
            (Ok(address), Some(subnet)) if !is_assignable(subnet, address) => {
                format!("{text} is outside {subnet}, or reserved by AWS")
            }
            _ => continue,
        };
        errors.push(validation_error(
            format!("{path}.addresses[{index}]"),
            reason,
            "list a free address of the private subnet for each node",
        ));
    }
}

/// AWS reserves the first four addresses of a subnet and the last.
pub(super) fn is_assignable(subnet: Ipv4Net, address: Ipv4Addr) -> bool {
    subnet.contains(&address) && address.to_bits() - subnet.network().to_bits() >= 4 && address != subnet.broadcast()
}
