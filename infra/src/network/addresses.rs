//! Parses, allocates and validates the CIDR blocks of the VPC and its subnets.
//!
//! Unspecified subnets get the first free blocks of the VPC: all private ones in zone order, then all public ones. They
//! have the largest size at which all subnets fit, and a zone added later uses the space that remains. Explicit blocks
//! never move.

use ipnet::Ipv4Net;

use super::spec::{AwsZoneSpec, NetworkSpec};
use crate::topology::ValidationError;
use crate::topology::layout::validation_error;

/// AWS allows no subnet smaller than /28.
const MAX_PRIVATE_PREFIX: u8 = 28;
/// A load balancer needs eight free addresses per subnet, and refuses subnets smaller than /27.
const MAX_PUBLIC_PREFIX: u8 = 27;
/// The prefix lengths that AWS allows for a VPC.
const VPC_PREFIXES: std::ops::RangeInclusive<u8> = 16..=28;
/// Special-purpose blocks that a VPC cannot use.
const RESERVED_BLOCKS: [(&str, [u8; 4], u8); 4] = [
    ("this host", [0, 0, 0, 0], 8),
    ("loopback", [127, 0, 0, 0], 8),
    ("link-local", [169, 254, 0, 0], 16),
    ("multicast and reserved", [224, 0, 0, 0], 3),
];

/// The (private, public) subnets of each zone, in zone order.
pub(super) type SubnetPairs = Vec<(Ipv4Net, Ipv4Net)>;

/// The subnet blocks in cluster.yaml, in zone order. `None` stands for an unspecified block.
struct ExplicitBlocks {
    private: Vec<Option<Ipv4Net>>,
    public: Vec<Option<Ipv4Net>>,
}

/// One of a zone's two subnets.
#[derive(Clone, Copy)]
enum ZoneSubnet {
    Private,
    Public,
}

impl NetworkSpec {
    /// Fills in unspecified blocks from `known`, the current specification, unless the VPC's block has changed.
    /// Existing zones keep their blocks. New zones avoid those of leaving zones, because both exist while data moves.
    pub(crate) fn keep_addresses(&mut self, known: &Self) {
        if known.vpc_cidr != self.vpc_cidr {
            return;
        }
        let mut leaving = Vec::new();
        for before in &known.zones {
            let Some(zone) = self.zones.iter_mut().find(|zone| zone.name == before.name) else {
                leaving.push(before.clone());
                continue;
            };
            zone.private_cidr = zone.private_cidr.take().or_else(|| before.private_cidr.clone());
            zone.public_cidr = zone.public_cidr.take().or_else(|| before.public_cidr.clone());
        }
        if !leaving.is_empty() {
            self.allocate_around(leaving);
        }
    }

    /// Allocates the unspecified blocks now, because `Network::parse` would not know to avoid the `leaving` zones.
    fn allocate_around(&mut self, leaving: Vec<AwsZoneSpec>) {
        // The leaving zones are included only to reserve their blocks. They come last, so `zip` drops them.
        let with_leaving = Self { zones: [self.zones.clone(), leaving].concat(), ..self.clone() };
        // Errors are ignored here; `Network::parse` reports them.
        let pairs = parse_vpc_cidr(&with_leaving, &mut Vec::new())
            .and_then(|vpc| allocate_subnets(&with_leaving, vpc, &mut Vec::new()));
        for (zone, (private, public)) in self.zones.iter_mut().zip(pairs.unwrap_or_default()) {
            zone.private_cidr = Some(private.to_string());
            zone.public_cidr = Some(public.to_string());
        }
    }
}

/// Parses a CIDR block, rejecting host bits.
pub(crate) fn parse_cidr(text: &str, path: &str, errors: &mut Vec<ValidationError>) -> Option<Ipv4Net> {
    match text.parse::<Ipv4Net>() {
        Err(_) => {
            let reason = format!("{text:?} is not an IPv4 CIDR block");
            errors.push(validation_error(path, reason, "for example 10.0.0.0/16"));
            None
        }
        Ok(net) if net.trunc() != net => {
            let reason = format!("{net} has host bits set");
            errors.push(validation_error(path, reason, format!("{} is the block that holds it", net.trunc())));
            None
        }
        Ok(net) => Some(net),
    }
}

/// Parses and validates the VPC's CIDR block.
pub(super) fn parse_vpc_cidr(draft: &NetworkSpec, errors: &mut Vec<ValidationError>) -> Option<Ipv4Net> {
    let net = parse_cidr(&draft.vpc_cidr, "vpc_cidr", errors)?;
    if !VPC_PREFIXES.contains(&net.prefix_len()) {
        errors.push(validation_error(
            "vpc_cidr",
            format!("{net}: a VPC must be between /16 and /28"),
            "for example 10.0.0.0/16",
        ));
        return None;
    }
    for (what, [a, b, c, d], prefix) in RESERVED_BLOCKS {
        let reserved = Ipv4Net::new_assert([a, b, c, d].into(), prefix);
        if reserved.contains(&net) {
            errors.push(validation_error(
                "vpc_cidr",
                format!("{net} is {what}"),
                "use a private block, for example 10.0.0.0/16",
            ));
            return None;
        }
    }
    Some(net)
}

/// Returns all subnets, explicit and allocated, or `None` after recording the errors.
pub(super) fn allocate_subnets(
    draft: &NetworkSpec,
    vpc: Ipv4Net,
    errors: &mut Vec<ValidationError>,
) -> Option<SubnetPairs> {
    // All explicit blocks are collected first, so that the allocator also avoids those of later zones.
    let explicit = parse_explicit_blocks(draft, vpc, errors)?;
    let taken = explicit.private.iter().chain(&explicit.public).flatten().copied().collect();

    let prefix_len = subnet_prefix_len(vpc, draft.zones.len());
    let mut allocator = SubnetAllocator { vpc, prefix_len, taken };
    let private: Vec<_> =
        explicit.private.into_iter().map(|block| block.or_else(|| allocator.take(MAX_PRIVATE_PREFIX))).collect();
    let public: Vec<_> =
        explicit.public.into_iter().map(|block| block.or_else(|| allocator.take(MAX_PUBLIC_PREFIX))).collect();

    // A block that is still missing did not fit, and fails the whole allocation.
    let pairs: Option<SubnetPairs> =
        private.into_iter().zip(public).map(|(private, public)| private.zip(public)).collect();
    if pairs.is_none() {
        let reason = format!("{vpc} has no room for all subnets of {} zones", draft.zones.len());
        errors.push(validation_error(
            "vpc_cidr",
            reason,
            "use a larger vpc_cidr, or set private_cidr and public_cidr for each zone",
        ));
    }
    pairs
}

/// Returns the subnet blocks that `draft` specifies, or `None` after recording their errors.
fn parse_explicit_blocks(
    draft: &NetworkSpec,
    vpc: Ipv4Net,
    errors: &mut Vec<ValidationError>,
) -> Option<ExplicitBlocks> {
    let errors_before = errors.len();
    let mut taken: Vec<(String, Ipv4Net)> = Vec::new();
    let mut parse_explicit = |index: usize, zone: &AwsZoneSpec, subnet: ZoneSubnet| {
        let (text, name) = match subnet {
            ZoneSubnet::Private => (&zone.private_cidr, "private_cidr"),
            ZoneSubnet::Public => (&zone.public_cidr, "public_cidr"),
        };
        let path = format!("zones[{index}].{name}");
        let net = parse_cidr(text.as_deref()?, &path, errors)?;
        check_subnet(net, vpc, subnet, &path, &taken, errors);
        taken.push((path, net));
        Some(net)
    };

    let mut private = Vec::new();
    let mut public = Vec::new();
    for (index, zone) in draft.zones.iter().enumerate() {
        private.push(parse_explicit(index, zone, ZoneSubnet::Private));
        public.push(parse_explicit(index, zone, ZoneSubnet::Public));
    }
    (errors.len() == errors_before).then_some(ExplicitBlocks { private, public })
}

/// Checks that `net` is inside the VPC, is large enough, and overlaps none of the `taken` blocks, which are listed with
/// their paths in cluster.yaml.
fn check_subnet(
    net: Ipv4Net,
    vpc: Ipv4Net,
    subnet: ZoneSubnet,
    path: &str,
    taken: &[(String, Ipv4Net)],
    errors: &mut Vec<ValidationError>,
) {
    if !vpc.contains(&net) {
        errors.push(validation_error(
            path,
            format!("{net} is outside the VPC {vpc}"),
            format!("choose a block inside {vpc}"),
        ));
    }

    let (kind, max_prefix) = match subnet {
        ZoneSubnet::Private => ("private", MAX_PRIVATE_PREFIX),
        ZoneSubnet::Public => ("public", MAX_PUBLIC_PREFIX),
    };
    if net.prefix_len() > max_prefix {
        let reason = format!("{net} is too small; a {kind} subnet must be at least a /{max_prefix}");
        errors.push(validation_error(path, reason, format!("{} for example", widen_to_prefix(net, max_prefix))));
    }

    if let Some((other_path, overlapped)) = taken.iter().find(|(_, other)| other.contains(&net) || net.contains(other))
    {
        let reason = format!("{net} overlaps {overlapped} ({other_path})");
        errors.push(validation_error(
            path,
            reason,
            "subnets must not overlap; omit one of them to have it chosen automatically",
        ));
    }
}

fn widen_to_prefix(net: Ipv4Net, prefix: u8) -> Ipv4Net {
    Ipv4Net::new(net.network(), prefix).map_or(net, |wide| wide.trunc())
}

/// Returns the shortest prefix length at which two subnets per zone fit in `vpc`.
fn subnet_prefix_len(vpc: Ipv4Net, zones: usize) -> u8 {
    let blocks = (2 * zones.max(1)).next_power_of_two();
    let bits = u8::try_from(blocks.trailing_zeros()).unwrap_or(u8::MAX);
    vpc.prefix_len().saturating_add(bits)
}

struct SubnetAllocator {
    vpc: Ipv4Net,
    prefix_len: u8,
    taken: Vec<Ipv4Net>,
}

impl SubnetAllocator {
    /// Allocates the first free block. Returns `None` if none is left or its prefix would be longer than `max_prefix`.
    fn take(&mut self, max_prefix: u8) -> Option<Ipv4Net> {
        if self.prefix_len > max_prefix {
            return None;
        }
        let mut blocks = self.vpc.subnets(self.prefix_len).ok()?;
        let free =
            blocks.find(|block| !self.taken.iter().any(|other| other.contains(block) || block.contains(other)))?;
        self.taken.push(free);
        Some(free)
    }
}
