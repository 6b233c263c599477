//! Chooses a set's sample packet (its witness) deterministically, preferring values that users recognise.
//!
//! Each preference in turn narrows the set, unless that would empty it. The lowest remaining packet is chosen. The
//! order of the preferences therefore matters most.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Subnets, Ipv6Net};

use super::boxes::narrow;
use super::diagram::{DecisionNodeId, Diagram, NONE, SetOperation};
use super::dimension::{
    AddressFamily, DESTINATION, DESTINATION_PORT, FAMILY, FieldInterval, PROTOCOL, SOURCE, SOURCE_PORT, field_intervals,
};
use super::set::union_of_blocks;
use super::{ICMP, ICMP_V6, Packet, PacketBlock, TCP, UDP, all_addresses};

/// A typical ephemeral client port.
const PREFERRED_SOURCE_PORT: u16 = 40000;
/// An ICMP echo request (type 8, code 0), encoded as a destination port.
const ECHO_REQUEST: u16 = 8 << 8;
/// An ICMPv6 echo request (type 128, code 0), encoded as a destination port.
const ECHO_REQUEST_V6: u16 = 128 << 8;
/// Preferred sources: addresses reserved for documentation.
const PREFERRED_SOURCES: [IpAddr; 4] = [
    IpAddr::V4(DOCUMENTATION_ADDRESSES[0]),
    IpAddr::V4(DOCUMENTATION_ADDRESSES[1]),
    IpAddr::V4(DOCUMENTATION_ADDRESSES[2]),
    documentation_v6(9),
];
/// Preferred destinations. The order differs, so that a witness does not have the same address at both ends.
const PREFERRED_DESTINATIONS: [IpAddr; 4] = [
    IpAddr::V4(DOCUMENTATION_ADDRESSES[1]),
    IpAddr::V4(DOCUMENTATION_ADDRESSES[0]),
    IpAddr::V4(DOCUMENTATION_ADDRESSES[2]),
    documentation_v6(10),
];
const DOCUMENTATION_ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(203, 0, 113, 9), Ipv4Addr::new(198, 51, 100, 9), Ipv4Addr::new(192, 0, 2, 9)];
/// The IPv4 unicast range, which excludes "this network", multicast and reserved addresses.
const UNICAST_V4: (Ipv4Addr, Ipv4Addr) = (Ipv4Addr::new(1, 0, 0, 0), Ipv4Addr::new(223, 255, 255, 255));
/// The IPv6 global unicast range.
const UNICAST_V6: (Ipv6Addr, u8) = (Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3);

const fn documentation_v6(host: u16) -> IpAddr {
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, host))
}

/// Returns the witness of a set, or `None` if it is empty.
pub(super) fn choose(diagram: &mut Diagram, root: DecisionNodeId) -> Option<Packet> {
    let mut set = root;
    for blocks in preferences() {
        let preferred = union_of_blocks(diagram, &blocks);
        let narrowed = diagram.combine(SetOperation::Intersection, set, preferred);
        if narrowed != NONE {
            set = narrowed;
        }
    }
    lowest_packet(diagram, set)
}

/// Returns the preferred values for a sample packet, highest priority first.
fn preferences() -> Vec<Vec<PacketBlock>> {
    let protocols = vec![vec![of_protocol(TCP)], vec![of_protocol(UDP)], vec![of_protocol(ICMP), of_protocol(ICMP_V6)]];
    protocols.into_iter().chain(address_preferences()).chain(port_preferences()).collect()
}

/// Prefers IPv4, and at each end an address reserved for documentation, or else any unicast address.
fn address_preferences() -> Vec<Vec<PacketBlock>> {
    let from = |nets: Vec<IpNet>| vec![PacketBlock { sources: nets, ..any_packet() }];
    let to = |nets: Vec<IpNet>| vec![PacketBlock { destinations: nets, ..any_packet() }];

    let (first_unicast, last_unicast) = UNICAST_V4;
    let min_prefix_len = 0;
    let unicast: Vec<IpNet> =
        Ipv4Subnets::new(first_unicast, last_unicast, min_prefix_len).map(IpNet::V4).chain(hosts_v6()).collect();

    let mut ranked = vec![from(all_addresses_of(AddressFamily::V4))];
    ranked.extend(PREFERRED_SOURCES.map(|address| from(vec![address.into()])));
    ranked.push(from(unicast.clone()));
    ranked.extend(PREFERRED_DESTINATIONS.map(|address| to(vec![address.into()])));
    ranked.push(to(unicast));
    ranked
}

/// Prefers a ping for ICMP, and for TCP and UDP the ports of a real connection.
fn port_preferences() -> Vec<Vec<PacketBlock>> {
    // An ICMP packet has its type and code in the place of the destination port.
    let icmp_message = |protocol, type_and_code| PacketBlock {
        destination_ports: type_and_code..=type_and_code,
        ..of_protocol(protocol)
    };
    let to_nonzero_port = |protocol| PacketBlock { destination_ports: 1..=u16::MAX, ..of_protocol(protocol) };
    let from_client_port =
        |protocol| PacketBlock { source_ports: PREFERRED_SOURCE_PORT..=PREFERRED_SOURCE_PORT, ..of_protocol(protocol) };

    vec![
        vec![icmp_message(ICMP, ECHO_REQUEST), icmp_message(ICMP_V6, ECHO_REQUEST_V6)],
        vec![to_nonzero_port(TCP), to_nonzero_port(UDP)],
        vec![from_client_port(TCP), from_client_port(UDP)],
    ]
}

fn any_packet() -> PacketBlock {
    PacketBlock::between(all_addresses(), all_addresses())
}

fn of_protocol(protocol: u8) -> PacketBlock {
    PacketBlock { protocols: protocol..=protocol, ..any_packet() }
}

fn hosts_v6() -> Option<IpNet> {
    Ipv6Net::new(UNICAST_V6.0, UNICAST_V6.1).ok().map(IpNet::V6)
}

fn all_addresses_of(family: AddressFamily) -> Vec<IpNet> {
    all_addresses().into_iter().filter(|net| AddressFamily::of(net.addr()) == family).collect()
}

/// Picks a low value for each field in turn, among the packets that the earlier picks leave. The source port is instead
/// the one nearest to a typical client port.
fn lowest_packet(diagram: &Diagram, set: DecisionNodeId) -> Option<Packet> {
    let nodes = diagram.nodes();
    // The family is not known yet, but the last argument matters only for address fields.
    let family_bit = *field_intervals(nodes, set, FAMILY, AddressFamily::V4).first()?;
    let family = if family_bit.low == 0 { AddressFamily::V4 } else { AddressFamily::V6 };

    let intervals = |set, field| field_intervals(nodes, set, field, family);
    let protocol = *intervals(family_bit.later_fields, PROTOCOL).first()?;
    let (source, after_source) = first_host_address(&intervals(protocol.later_fields, SOURCE))?;
    let (destination, after_destination) = first_host_address(&intervals(after_source, DESTINATION))?;
    let destination_ports = *intervals(after_destination, DESTINATION_PORT).first()?;
    let source_ports = intervals(destination_ports.later_fields, SOURCE_PORT);
    let source_port = nearest_port(&source_ports, preferred_source_port(protocol.low).into())?;

    Some(Packet {
        protocol: narrow(protocol.low),
        source: family.address(source),
        source_port: narrow(source_port),
        destination: family.address(destination),
        destination_port: narrow(destination_ports.low),
    })
}

fn preferred_source_port(protocol: u128) -> u16 {
    let has_ports = protocol == u128::from(TCP) || protocol == u128::from(UDP);
    if has_ports { PREFERRED_SOURCE_PORT } else { 0 }
}

/// Returns the lowest address, or the next one if the lowest looks like the network address of a block of four or more.
fn first_host_address(intervals: &[FieldInterval]) -> Option<(u128, DecisionNodeId)> {
    let FieldInterval { low, high, later_fields } = *intervals.first()?;
    let is_network_address = low.is_multiple_of(4) && high - low >= 3;
    Some((if is_network_address { low + 1 } else { low }, later_fields))
}

fn nearest_port(intervals: &[FieldInterval], preferred_port: u128) -> Option<u128> {
    intervals
        .iter()
        .map(|interval| preferred_port.clamp(interval.low, interval.high))
        .min_by_key(|port| port.abs_diff(preferred_port))
}
