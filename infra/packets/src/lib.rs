//! Exact set algebra on network packets: union, intersection, difference, replies, and a sample packet as witness.
//!
//! A packet is a protocol number, a source and a destination address (IPv4 or IPv6) and two ports. For ICMP the
//! destination port is `type * 256 + code` and the source port is ignored. Two sets are equal exactly if they contain
//! the same packets, however they were written. The crate knows nothing about rules, groups or networks.
//!
//! Fields are independent: a block with all protocols and one port also contains "packets" of protocols that have no
//! ports. Callers that build blocks from rules must give such protocols all ports.

mod boxes;
mod diagram;
mod dimension;
mod set;
#[cfg(test)]
mod tests;
mod witness;

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use set::PacketSet;

/// IANA number of ICMP.
pub const ICMP: u8 = 1;
/// IANA number of TCP.
pub const TCP: u8 = 6;
/// IANA number of UDP.
pub const UDP: u8 = 17;
/// IANA number of ICMP for IPv6.
pub const ICMP_V6: u8 = 58;

/// A packet header. Both addresses belong to the same family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Packet {
    /// The IANA protocol number.
    pub protocol: u8,
    pub source: IpAddr,
    /// The source port; 0 for protocols without ports.
    pub source_port: u16,
    pub destination: IpAddr,
    /// `type * 256 + code` for ICMP, and 0 for other protocols without ports.
    pub destination_port: u16,
}

impl Packet {
    /// Returns the reply, with source and destination swapped. ICMP keeps its port fields, because the reply is another
    /// message of the same exchange.
    #[must_use]
    pub const fn reply(self) -> Self {
        let icmp = matches!(self.protocol, ICMP | ICMP_V6);
        Self {
            protocol: self.protocol,
            source: self.destination,
            source_port: if icmp { self.source_port } else { self.destination_port },
            destination: self.source,
            destination_port: if icmp { self.destination_port } else { self.source_port },
        }
    }
}

/// Formats a packet as, for example, `tcp 203.0.113.9:40000 -> 10.0.1.17:7946`.
impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = |address: IpAddr, port: u16| match address {
            IpAddr::V4(address) => format!("{address}:{port}"),
            IpAddr::V6(address) => format!("[{address}]:{port}"),
        };
        let source = self.source;
        let destination = self.destination;
        match self.protocol {
            TCP | UDP => {
                let name = if self.protocol == TCP { "tcp" } else { "udp" };
                let from = endpoint(source, self.source_port);
                let to = endpoint(destination, self.destination_port);
                write!(f, "{name} {from} -> {to}")
            }
            ICMP | ICMP_V6 => {
                let [kind, code] = self.destination_port.to_be_bytes();
                write!(f, "icmp type {kind} code {code} {source} -> {destination}")
            }
            other => write!(f, "protocol {other} {source} -> {destination}"),
        }
    }
}

/// A packet filter that constrains each field independently. It matches both families if both address lists do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PacketBlock {
    /// IANA protocol numbers.
    pub protocols: RangeInclusive<u8>,
    /// A packet matches if any of these networks contains its source address.
    pub sources: Vec<IpNet>,
    pub destinations: Vec<IpNet>,
    pub source_ports: RangeInclusive<u16>,
    /// The destination port range. See [`Packet::destination_port`] for the ICMP encoding.
    pub destination_ports: RangeInclusive<u16>,
}

impl PacketBlock {
    /// Matches every packet from `sources` to `destinations`.
    #[must_use]
    pub fn between(sources: Vec<IpNet>, destinations: Vec<IpNet>) -> Self {
        Self { protocols: 0..=255, sources, destinations, source_ports: 0..=65535, destination_ports: 0..=65535 }
    }
}

/// Returns CIDR blocks that cover all IPv4 and IPv6 addresses.
#[must_use]
pub fn all_addresses() -> Vec<IpNet> {
    vec![IpNet::V4(ipnet::Ipv4Net::default()), IpNet::V6(ipnet::Ipv6Net::default())]
}
