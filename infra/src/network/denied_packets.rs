//! The packets that a `denied` row forbids: those from its source to its ports, minus its exceptions.
//!
//! Validation of cluster.yaml, a cluster's checks and the checks of any security group all use this one definition.
//! They differ only in how they resolve the names of groups.

use std::ops::RangeInclusive;

use ipnet::IpNet;
use packets::{ICMP, ICMP_V6, PacketBlock, PacketSet, TCP, UDP, all_addresses};

use super::public_addresses::non_public_cidrs;
use super::{DeniedRow, DeniedSource, ProtocolPorts};
use crate::resource::PortRange;

/// ICMP "fragmentation needed" and ICMPv6 "packet too big", as `type * 256 + code`. They grant no access.
const PATH_MTU_DISCOVERY: [(u8, RangeInclusive<u16>); 2] = [(ICMP, 0x0304..=0x0304), (ICMP_V6, 0x0200..=0x02ff)];

/// Resolves the group names in a row for one destination.
pub(crate) struct GroupNames<'a> {
    /// Whether a name stands for the destination.
    pub(crate) is_destination: &'a dyn Fn(&str) -> bool,
    /// The addresses of a group's members.
    pub(crate) members: &'a dyn Fn(&str) -> Vec<IpNet>,
}

impl DeniedRow {
    /// The packets that the row forbids, to any address.
    pub(crate) fn forbidden(&self, names: &GroupNames<'_>) -> PacketSet {
        senders(&self.from, names).intersection(&to_ports(self.packets)).difference(&self.excepted(names))
    }

    /// The packets that the row's exceptions allow, plus path MTU discovery if its source is the internet. An exception
    /// without `to` or `from` applies to every destination or source.
    pub(crate) fn excepted(&self, names: &GroupNames<'_>) -> PacketSet {
        let mut allowed = Vec::new();
        for exception in &self.except {
            let covers_destination = exception.to.as_deref().is_none_or(names.is_destination);
            if !covers_destination {
                continue;
            }
            let from = exception.from.as_ref().map_or_else(PacketSet::all, |from| senders(from, names));
            allowed.push(from.intersection(&to_ports(exception.packets)));
        }

        // Any router on the internet may have to report that a packet is too big. Those messages grant no access.
        if self.from == DeniedSource::Internet {
            allowed.push(PacketSet::of(&PATH_MTU_DISCOVERY.map(|(protocol, messages)| block(protocol, messages))));
        }
        PacketSet::union_of(&allowed)
    }
}

pub(super) fn from_addresses(sources: Vec<IpNet>) -> PacketSet {
    PacketSet::of(&[PacketBlock::between(sources, all_addresses())])
}

fn senders(source: &DeniedSource, names: &GroupNames<'_>) -> PacketSet {
    match source {
        DeniedSource::Addresses(block) => from_addresses(vec![*block]),
        DeniedSource::Group(name) => from_addresses((names.members)(name)),
        DeniedSource::Internet => PacketSet::all().difference(&from_addresses(non_public_cidrs())),
    }
}

/// Returns the packets with this protocol and these destination ports. For ICMP, it ignores the type and code, and
/// returns all ICMP and ICMPv6 messages.
pub(super) fn to_ports(packets: ProtocolPorts) -> PacketSet {
    let port = |number: i32| u16::try_from(number).unwrap_or(u16::MAX);
    let range = |ports: PortRange| port(ports.from)..=port(ports.to);
    match packets {
        ProtocolPorts::All => PacketSet::all(),
        ProtocolPorts::Tcp(ports) => PacketSet::of(&[block(TCP, range(ports))]),
        ProtocolPorts::Udp(ports) => PacketSet::of(&[block(UDP, range(ports))]),
        ProtocolPorts::Icmp(_) => PacketSet::of(&[ICMP, ICMP_V6].map(|protocol| block(protocol, 0..=u16::MAX))),
    }
}

fn block(protocol: u8, destination_ports: RangeInclusive<u16>) -> PacketBlock {
    PacketBlock {
        protocols: protocol..=protocol,
        destination_ports,
        ..PacketBlock::between(all_addresses(), all_addresses())
    }
}
