//! The cluster's two network ACLs as they are and as they are desired, and what has to cross them.
//!
//! A set is cut down to what can reach the list at all: packets that stay inside a subnet do not. On this side one
//! address of each subnet stands for all, because entries know only the other side.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;

use super::acls::{AccessList, only};
use super::flows::{self, Flow, Place, Side, answers, without};
use super::lookup::Lookup;
use crate::network::{FIRST_NODE_ADDRESS, Network, Zone};
use crate::observed::Found;
use crate::resource::{Direction, Key, Kind};
use crate::verify::check::Context;
use packets::{Block, Packet, PacketSet};

/// An address of the internet that people recognise.
pub(crate) const SOMEBODY: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

/// Every direction.
pub(crate) const DIRECTIONS: [Direction; 2] = [Direction::In, Direction::Out];

/// One of the two lists.
pub(crate) struct SubnetAcl<'a> {
    pub(crate) side: Side,
    pub(crate) found: &'a Found,
    /// As it is.
    pub(crate) list: AccessList,
    /// As it is desired.
    pub(crate) desired: AccessList,
}

/// The lists that exist.
pub(crate) fn subnet_acls<'a>(context: &Context<'a>, lookup: &Lookup<'a>) -> Vec<SubnetAcl<'a>> {
    let acl = |side: Side| {
        let key = Key::new(Kind::NetworkAcl, side.role());
        let found = lookup.found(&key)?;
        let list = AccessList::seen(context.snapshot, &found.id)?;
        let desired = AccessList::desired(context.desired, &key);
        Some(SubnetAcl { side, found, list, desired })
    };
    Side::BOTH.into_iter().filter_map(acl).collect()
}

impl SubnetAcl<'_> {
    /// Whether the entries that matter are the desired ones, in the desired order: then nothing has to be computed.
    pub(crate) fn is_as_desired(&self, direction: Direction) -> bool {
        let says = |list: &AccessList| -> Vec<(bool, PacketSet)> {
            list.lines(direction).iter().map(|line| (line.allow, line.packets.clone())).collect()
        };
        says(&self.list) == says(&self.desired)
    }

    /// What the desired list lets pass and this one does not, of some packets.
    pub(crate) fn missing(&self, direction: Direction, of: &PacketSet) -> PacketSet {
        let needed = of.intersection(&self.desired.admitted(direction));
        if needed.is_empty() { needed } else { needed.difference(&self.list.admitted(direction)) }
    }

    /// What this list lets pass and the desired one does not.
    pub(crate) fn extra(&self, network: &Network, direction: Direction) -> PacketSet {
        let admitted = self.list.admitted(direction).intersection(&crossing(network, self.side, direction));
        admitted.difference(&self.desired.admitted(direction))
    }

    /// Desired entries that would have to be made or changed for some packets to pass.
    pub(crate) fn repairing(&self, lookup: &Lookup<'_>, direction: Direction, packets: &PacketSet) -> Vec<Key> {
        let lines = self.desired.lines(direction);
        let helps =
            |role: &str| lines.iter().any(|line| line.id == role && !line.packets.intersection(packets).is_empty());
        let steps = lookup.repairing(Kind::NetworkAclEntry).filter(|step| helps(&step.key.role));
        steps.map(|step| step.key.clone()).collect()
    }

    /// Desired entries that are found under one of these ids and differ.
    pub(crate) fn changed(&self, lookup: &Lookup<'_>, ids: &[String]) -> Vec<Key> {
        let keys = ids.iter().filter_map(|id| lookup.key(Kind::NetworkAclEntry, id));
        keys.filter(|key| lookup.repairs(key).is_some()).cloned().collect()
    }

    /// The entries that decide about a packet, or the list itself where none does.
    pub(crate) fn because(&self, direction: Direction, packet: &Packet) -> Vec<String> {
        vec![self.list.deciding(direction, packet).map_or_else(|| self.found.id.clone(), |line| line.id.clone())]
    }
}

/// An address in a subnet that people recognise: its first node, or where a node would be.
pub(crate) fn address_in(network: &Network, side: Side, zone: &Zone) -> Ipv4Addr {
    let node = network.nodes().iter().find(|node| node.zone == zone.name).filter(|_| side == Side::Private);
    let first = u32::from(side.block(zone).network()).saturating_add(FIRST_NODE_ADDRESS + 1);
    node.map_or_else(|| Ipv4Addr::from(first), |node| node.address)
}

/// One of these packets, between addresses that people recognise if there is one: of nodes, of gateways, and of
/// somebody on the internet.
pub(crate) fn recognisable(network: &Network, packets: &PacketSet) -> Option<Packet> {
    let zones = network.zones().iter();
    let gateways = zones.map(|zone| address_in(network, Side::Public, zone));
    let known = network.nodes().iter().map(|node| node.address).chain(gateways).chain([SOMEBODY]);
    let known: Vec<IpNet> = known.map(|address| only(IpAddr::V4(address))).collect();
    // Nobody sends to itself.
    let to_others = |one: &IpNet| {
        let others = known.iter().copied().filter(|other| other != one).collect();
        Block::between(vec![*one], others)
    };
    let between = PacketSet::of(&known.iter().map(to_others).collect::<Vec<_>>());
    packets.intersection(&between).witness().or_else(|| packets.witness())
}

/// Everything that can come to a list of this side.
pub(crate) fn crossing(network: &Network, side: Side, direction: Direction) -> PacketSet {
    let blocks: Vec<Block> = network
        .zones()
        .iter()
        .map(|zone| {
            let own = IpAddr::V4(address_in(network, side, zone));
            let mut others = without(ipnet::Ipv4Net::default(), &[side.block(zone)]);
            others.push(IpNet::V6(ipnet::Ipv6Net::default()));
            let here = vec![only(own), IpNet::V6(ipnet::Ipv6Net::default())];
            match direction {
                Direction::In => Block::between(others, here),
                Direction::Out => Block::between(here, others),
            }
        })
        .collect();
    PacketSet::of(&blocks)
}

/// What intended flows send across the list of a side.
pub(crate) struct Demand {
    /// The packets that open a flow.
    pub(crate) first: PacketSet,
    /// The answers.
    pub(crate) replies: PacketSet,
}

/// What has to pass the list of a side in one direction, whatever the list is.
pub(crate) fn demand(network: &Network, side: Side, direction: Direction) -> Demand {
    let (mut first, mut replies) = (Vec::new(), Vec::new());
    for flow in flows::all(network).iter().filter(|flow| flow.from.place != flow.to.place) {
        for (crossing, packets, reply) in hops(network, flow, side) {
            if crossing == direction {
                if reply { &mut replies } else { &mut first }.push(packets);
            }
        }
    }
    Demand { first: PacketSet::of(&first), replies: PacketSet::of(&replies) }
}

/// How a flow crosses the lists of one side: the way, the packets, whether they are answers.
pub(crate) fn hops(network: &Network, flow: &Flow, side: Side) -> Vec<(Direction, Block, bool)> {
    let on = |place: Place| matches!(place, Place::Subnet(of, _) if of == side);
    let mut hops = Vec::new();
    if on(flow.from.place) && flow.only != Some(Direction::In) {
        hops.push((Direction::Out, flow.first.clone(), false));
        hops.push((Direction::In, answers(&flow.first), true));
    }
    if on(flow.to.place) && flow.only != Some(Direction::Out) {
        hops.push((Direction::In, flow.first.clone(), false));
        hops.push((Direction::Out, answers(&flow.first), true));
    }
    // On its way to the world it goes through the NAT gateway, in and out of the public subnet.
    if side == Side::Public
        && flow.only.is_none()
        && let Some(zone) = flow.gateway(network).and_then(|zone| network.zones().get(zone))
    {
        let translated = flow.translated(zone);
        hops.push((Direction::In, flow.first.clone(), false));
        hops.push((Direction::Out, answers(&flow.first), true));
        hops.push((Direction::Out, translated.clone(), false));
        hops.push((Direction::In, answers(&translated), true));
    }
    hops
}
