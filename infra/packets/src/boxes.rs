//! Splits a packet set into disjoint boxes, for display and for describing the packets that remain.
//!
//! Do not compute with boxes: a small set can have very many. They are produced lazily and in a fixed order, so a
//! caller can take only the first few.

use std::fmt;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Subnets, Ipv6Subnets};

use super::diagram::{DecisionNode, DecisionNodeId, NONE};
use super::dimension::{AddressFamily, DIMENSIONS, FAMILY, FieldInterval, field_intervals};
use super::{ICMP, ICMP_V6, PacketBlock, TCP, UDP};

/// The packets of one address family in which each field lies in a range.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PacketBox {
    /// IANA protocol numbers.
    pub protocols: RangeInclusive<u8>,
    pub sources: RangeInclusive<IpAddr>,
    pub destinations: RangeInclusive<IpAddr>,
    pub source_ports: RangeInclusive<u16>,
    /// The destination port range. See [`super::Packet::destination_port`] for the ICMP encoding.
    pub destination_ports: RangeInclusive<u16>,
}

impl PacketBox {
    /// Converts the box to a block that matches the same packets.
    #[must_use]
    pub fn block(&self) -> PacketBlock {
        PacketBlock {
            protocols: self.protocols.clone(),
            sources: range_to_cidrs(&self.sources),
            destinations: range_to_cidrs(&self.destinations),
            source_ports: self.source_ports.clone(),
            destination_ports: self.destination_ports.clone(),
        }
    }
}

/// Returns the fewest CIDR blocks that cover exactly this range.
fn range_to_cidrs(range: &RangeInclusive<IpAddr>) -> Vec<IpNet> {
    match (*range.start(), *range.end()) {
        (IpAddr::V4(low), IpAddr::V4(high)) => Ipv4Subnets::new(low, high, 0).map(IpNet::V4).collect(),
        (IpAddr::V6(low), IpAddr::V6(high)) => Ipv6Subnets::new(low, high, 0).map(IpNet::V6).collect(),
        _ => Vec::new(),
    }
}

/// Formats a box as, for example, `tcp 203.0.113.0/24 -> 10.0.1.16-10.0.1.18 port 7946`.
impl fmt::Display for PacketBox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let low = *self.protocols.start();
        let high = *self.protocols.end();
        match (low, high) {
            (TCP, TCP) => f.write_str("tcp")?,
            (UDP, UDP) => f.write_str("udp")?,
            (ICMP, ICMP) => f.write_str("icmp")?,
            (ICMP_V6, ICMP_V6) => f.write_str("icmpv6")?,
            (0, u8::MAX) => f.write_str("any")?,
            (low, high) if low == high => write!(f, "protocol {low}")?,
            (low, high) => write!(f, "protocols {low}-{high}")?,
        }
        write!(f, " {}", DisplayAddresses(&self.sources))?;
        DisplayPorts(&self.source_ports).fmt(f)?;
        write!(f, " -> {}", DisplayAddresses(&self.destinations))?;
        DisplayPorts(&self.destination_ports).fmt(f)
    }
}

struct DisplayAddresses<'a>(&'a RangeInclusive<IpAddr>);

impl fmt::Display for DisplayAddresses<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match range_to_cidrs(self.0).as_slice() {
            _ if self.0.start() == self.0.end() => write!(f, "{}", self.0.start()),
            [net] => write!(f, "{net}"),
            _ => write!(f, "{}-{}", self.0.start(), self.0.end()),
        }
    }
}

struct DisplayPorts<'a>(&'a RangeInclusive<u16>);

impl fmt::Display for DisplayPorts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (*self.0.start(), *self.0.end()) {
            (0, u16::MAX) => Ok(()),
            (low, high) if low == high => write!(f, " port {low}"),
            (low, high) => write!(f, " ports {low}-{high}"),
        }
    }
}

/// The disjoint boxes of a packet set, from [`super::PacketSet::boxes`].
#[derive(Debug, Clone)]
pub struct Boxes {
    nodes: Arc<[DecisionNode]>,
    /// The partial boxes that are still to be expanded. The last one is next.
    stack: Vec<PartialBox>,
}

/// A partial box: the leading fields are fixed, and `rest` is the set for the remaining ones.
#[derive(Debug, Clone)]
struct PartialBox {
    family: AddressFamily,
    settled: Vec<FieldInterval>,
    rest: DecisionNodeId,
}

impl PartialBox {
    /// Returns the box if every field is settled, that is, has its interval.
    fn to_complete_box(&self) -> Option<PacketBox> {
        let [protocol, source, destination, destination_port, source_port] = self.settled.as_slice() else {
            return None;
        };
        let addresses =
            |interval: &FieldInterval| self.family.address(interval.low)..=self.family.address(interval.high);
        Some(PacketBox {
            protocols: narrow(protocol.low)..=narrow(protocol.high),
            sources: addresses(source),
            destinations: addresses(destination),
            source_ports: narrow(source_port.low)..=narrow(source_port.high),
            destination_ports: narrow(destination_port.low)..=narrow(destination_port.high),
        })
    }
}

impl Boxes {
    pub(super) fn of(nodes: Arc<[DecisionNode]>, root: DecisionNodeId) -> Self {
        // The last argument only sets the width of addresses, so either family will do for the family bit.
        let family_intervals = field_intervals(&nodes, root, FAMILY, AddressFamily::V4);

        // IPv4 is pushed last, so that its boxes come first.
        let mut stack = Vec::new();
        for family in [AddressFamily::V6, AddressFamily::V4] {
            let family_bit = family as u128;
            let interval =
                family_intervals.iter().find(|interval| (interval.low..=interval.high).contains(&family_bit));
            if let Some(interval) = interval
                && interval.later_fields != NONE
            {
                stack.push(PartialBox { family, settled: Vec::new(), rest: interval.later_fields });
            }
        }
        Self { nodes, stack }
    }
}

impl Iterator for Boxes {
    type Item = PacketBox;

    fn next(&mut self) -> Option<PacketBox> {
        loop {
            let partial = self.stack.pop()?;
            if let Some(complete) = partial.to_complete_box() {
                return Some(complete);
            }

            // Split on the next field. The first dimension is the family, which is not among the settled fields.
            let dimension = DIMENSIONS[1 + partial.settled.len()];
            // The lowest interval is pushed last, so that it is expanded first.
            for interval in field_intervals(&self.nodes, partial.rest, dimension, partial.family).into_iter().rev() {
                let settled = partial.settled.iter().copied().chain([interval]).collect();
                self.stack.push(PartialBox { family: partial.family, settled, rest: interval.later_fields });
            }
        }
    }
}

/// Converts a field's value to the field's integer type.
pub(super) fn narrow<T: TryFrom<u128>>(number: u128) -> T {
    T::try_from(number).ok().expect("invariant: a value fits the width of its field")
}
