//! Compares the cluster's two network ACLs with the desired ones, and derives the traffic that must cross them.
//!
//! Packet sets exclude traffic within a subnet, which bypasses the ACL. One local address represents each subnet,
//! because entries match only the remote address.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use super::acls::{AccessList, host_cidr};
use super::flows::{self, FlowLocation, IntendedFlow, SubnetTier, reply_block, subtract_cidrs};
use super::lookup::ResourceIndex;
use crate::network::{AwsZone, FIRST_NODE_ADDRESS, Network};
use crate::observed::ObservedResource;
use crate::resource::{Direction, Kind, ResourceKey};
use crate::verify::check::CheckContext;
use packets::{Packet, PacketBlock, PacketSet};

/// A documentation address that represents a host on the internet.
pub(crate) const SAMPLE_INTERNET_HOST: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

pub(crate) const DIRECTIONS: [Direction; 2] = [Direction::In, Direction::Out];

/// The ACL of the private or of the public subnets.
pub(crate) struct SubnetAcl<'a> {
    pub(crate) side: SubnetTier,
    pub(crate) found: &'a ObservedResource,
    /// The network ACL's observed entries.
    pub(crate) observed: AccessList,
    pub(crate) desired: AccessList,
}

/// Returns the cluster's ACLs that exist.
pub(crate) fn collect_subnet_acls<'a>(context: &CheckContext<'a>, lookup: &ResourceIndex<'a>) -> Vec<SubnetAcl<'a>> {
    let acl = |side: SubnetTier| {
        let key = ResourceKey::new(Kind::NetworkAcl, side.role());
        let found = lookup.by_key(&key)?;
        let list = AccessList::observed(context.snapshot, &found.id)?;
        let desired = AccessList::desired(context.desired, &key);
        Some(SubnetAcl { side, found, observed: list, desired })
    };
    SubnetTier::BOTH.into_iter().filter_map(acl).collect()
}

impl SubnetAcl<'_> {
    /// Whether the entries equal the desired ones in order, ignoring their numbers. If so, no set algebra is needed.
    pub(crate) fn is_as_desired(&self, direction: Direction) -> bool {
        let effects = |list: &AccessList| -> Vec<(bool, PacketSet)> {
            list.entries(direction).iter().map(|line| (line.allow, line.packets.clone())).collect()
        };
        effects(&self.observed) == effects(&self.desired)
    }

    /// Returns the `candidates` that the desired ACL allows and this one blocks.
    pub(crate) fn wrongly_blocked(&self, direction: Direction, candidates: &PacketSet) -> PacketSet {
        let needed = candidates.intersection(&self.desired.admitted(direction));
        if needed.is_empty() { needed } else { needed.difference(&self.observed.admitted(direction)) }
    }

    /// Returns the packets that this ACL allows and the desired one blocks.
    pub(crate) fn wrongly_allowed(&self, network: &Network, direction: Direction) -> PacketSet {
        let admitted = self.observed.admitted(direction).intersection(&crossing_packets(network, self.side, direction));
        admitted.difference(&self.desired.admitted(direction))
    }

    /// Returns the entries to create or update so that these packets pass.
    pub(crate) fn repair_keys(
        &self,
        lookup: &ResourceIndex<'_>,
        direction: Direction,
        packets: &PacketSet,
    ) -> Vec<ResourceKey> {
        let entries = self.desired.entries(direction);
        let matches_packets = |role: &str| {
            entries.iter().any(|entry| entry.id == role && !entry.packets.intersection(packets).is_empty())
        };
        let steps = lookup.repair_steps(Kind::NetworkAclEntry).filter(|step| matches_packets(&step.key.role));
        steps.map(|step| step.key.clone()).collect()
    }

    /// Returns the keys of the entries among `ids` that need an update.
    pub(crate) fn changed_keys(&self, lookup: &ResourceIndex<'_>, ids: &[String]) -> Vec<ResourceKey> {
        let keys = ids.iter().filter_map(|id| lookup.key_of(Kind::NetworkAclEntry, id));
        keys.filter(|key| lookup.repair_step(key).is_some()).cloned().collect()
    }

    /// Returns the id of the entry that matches the packet, or the ACL's id if none does.
    pub(crate) fn deciding_ids(&self, direction: Direction, packet: &Packet) -> Vec<String> {
        vec![self.observed.first_match(direction, packet).map_or_else(|| self.found.id.clone(), |line| line.id.clone())]
    }
}

/// Returns a representative address of a subnet: its first node's, or the address that one would have.
pub(crate) fn sample_subnet_address(network: &Network, side: SubnetTier, zone: &AwsZone) -> Ipv4Addr {
    if side == SubnetTier::Private
        && let Some(node) = network.nodes().iter().find(|node| node.zone == zone.name)
    {
        return node.address;
    }
    // Node `n` has the offset `FIRST_NODE_ADDRESS + n`, and nodes are counted from 1.
    Ipv4Addr::from(u32::from(side.block(zone).network()).saturating_add(FIRST_NODE_ADDRESS + 1))
}

/// Returns a sample of `packets`, preferably between familiar addresses: nodes, gateways and the sample internet host.
pub(crate) fn familiar_witness(network: &Network, packets: &PacketSet) -> Option<Packet> {
    if packets.is_empty() {
        return None;
    }
    let familiar = packets.intersection(&packets_between_familiar_hosts(network));
    familiar.witness().or_else(|| packets.witness())
}

/// Returns the packets from each node, gateway or sample internet host to each of the others.
fn packets_between_familiar_hosts(network: &Network) -> PacketSet {
    let zones = network.zones().iter();
    let gateways = zones.map(|zone| sample_subnet_address(network, SubnetTier::Public, zone));
    let addresses = network.nodes().iter().map(|node| node.address).chain(gateways).chain([SAMPLE_INTERNET_HOST]);
    let hosts: Vec<IpNet> = addresses.map(|address| host_cidr(IpAddr::V4(address))).collect();

    let to_others = |host: &IpNet| {
        let others = hosts.iter().copied().filter(|other| other != host).collect();
        PacketBlock::between(vec![*host], others)
    };
    PacketSet::of(&hosts.iter().map(to_others).collect::<Vec<_>>())
}

/// Returns all packets that can reach the ACL of the public or private subnets (`side`) in this direction. The subnets
/// are specified without IPv6 blocks, so every IPv6 packet counts.
pub(crate) fn crossing_packets(network: &Network, side: SubnetTier, direction: Direction) -> PacketSet {
    let all_ipv4 = ipnet::Ipv4Net::default();
    let all_ipv6 = IpNet::V6(ipnet::Ipv6Net::default());
    let blocks: Vec<PacketBlock> = network
        .zones()
        .iter()
        .map(|zone| {
            let sample_host = IpAddr::V4(sample_subnet_address(network, side, zone));
            let mut remotes = subtract_cidrs(all_ipv4, &[side.block(zone)]);
            remotes.push(all_ipv6);
            let locals = vec![host_cidr(sample_host), all_ipv6];
            match direction {
                Direction::In => PacketBlock::between(remotes, locals),
                Direction::Out => PacketBlock::between(locals, remotes),
            }
        })
        .collect();
    PacketSet::of(&blocks)
}

/// The intended traffic that crosses an ACL in one direction.
pub(crate) struct RequiredTraffic {
    /// The packets that open a flow.
    pub(crate) requests: PacketSet,
    pub(crate) replies: PacketSet,
}

/// Returns the traffic that the ACL of `side` must allow in this direction.
pub(crate) fn required_traffic(network: &Network, side: SubnetTier, direction: Direction) -> RequiredTraffic {
    let mut requests = Vec::new();
    let mut replies = Vec::new();
    for flow in flows::intended_flows(network).iter().filter(|flow| flow.from.place != flow.to.place) {
        for crossing in acl_crossings(network, flow, side) {
            if crossing.direction == direction {
                requests.push(crossing.request);
            } else {
                replies.push(reply_block(&crossing.request));
            }
        }
    }
    RequiredTraffic { requests: PacketSet::of(&requests), replies: PacketSet::of(&replies) }
}

/// Requests that cross an ACL in one direction. Their replies cross it in the other.
pub(crate) struct AclCrossing {
    direction: Direction,
    pub(crate) request: PacketBlock,
}

/// Lists each time that a flow crosses the ACL of `side`.
pub(crate) fn acl_crossings(network: &Network, flow: &IntendedFlow, side: SubnetTier) -> Vec<AclCrossing> {
    let is_behind_acl = |place: FlowLocation| matches!(place, FlowLocation::Subnet(tier, _) if tier == side);
    let mut crossings = Vec::new();

    // An extra rule opens only its own direction, so the ACL on the peer's side need not allow the flow.
    if is_behind_acl(flow.from.place) && flow.only_direction != Some(Direction::In) {
        crossings.push(AclCrossing { direction: Direction::Out, request: flow.request.clone() });
    }
    if is_behind_acl(flow.to.place) && flow.only_direction != Some(Direction::Out) {
        crossings.push(AclCrossing { direction: Direction::In, request: flow.request.clone() });
    }

    // Traffic to the internet enters and leaves the public subnet through the NAT gateway.
    let is_built_in_flow = flow.only_direction.is_none();
    if side == SubnetTier::Public
        && is_built_in_flow
        && let Some(zone) = flow.nat_zone(network).and_then(|zone| network.zones().get(zone))
    {
        crossings.push(AclCrossing { direction: Direction::In, request: flow.request.clone() });
        crossings.push(AclCrossing { direction: Direction::Out, request: flow.after_nat(zone) });
    }

    crossings
}
