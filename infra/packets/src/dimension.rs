//! Maps the bits of a packet to diagram variables, and recovers the intervals of a field from a diagram.
//!
//! The order is family, protocol, source, destination, destination port, source port, each with its most significant
//! bit first. An IPv4 address uses the first 32 variables of an address field; the others are never tested for IPv4.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::Packet;
use super::diagram::{DecisionNode, DecisionNodeId, Diagram, NONE, node_of};

/// The range of variables that holds one field of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Dimension {
    pub(super) first: u16,
    pub(super) bits: u16,
}

impl Dimension {
    const fn after(self, bits: u16) -> Self {
        Self { first: self.first + self.bits, bits }
    }

    pub(super) const fn contains(self, variable: u16) -> bool {
        variable >= self.first && variable < self.first + self.bits
    }
}

pub(super) const PORT_BITS: u16 = 16;
/// The address family bit: 0 for IPv4, 1 for IPv6.
pub(super) const FAMILY: Dimension = Dimension { first: 0, bits: 1 };
pub(super) const PROTOCOL: Dimension = FAMILY.after(8);
pub(super) const SOURCE: Dimension = PROTOCOL.after(128);
pub(super) const DESTINATION: Dimension = SOURCE.after(128);
pub(super) const DESTINATION_PORT: Dimension = DESTINATION.after(PORT_BITS);
pub(super) const SOURCE_PORT: Dimension = DESTINATION_PORT.after(PORT_BITS);

/// All packet fields, in the order of their diagram variables.
pub(super) const DIMENSIONS: [Dimension; 6] = [FAMILY, PROTOCOL, SOURCE, DESTINATION, DESTINATION_PORT, SOURCE_PORT];

/// An IP address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AddressFamily {
    V4,
    V6,
}

impl AddressFamily {
    pub(super) const ALL: [Self; 2] = [Self::V4, Self::V6];

    pub(super) const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    const fn address_bits(self) -> u16 {
        match self {
            Self::V4 => 32,
            Self::V6 => 128,
        }
    }

    /// Returns the width of a field in packets of this family.
    pub(super) fn bits(self, dimension: Dimension) -> u16 {
        if dimension == SOURCE || dimension == DESTINATION { self.address_bits() } else { dimension.bits }
    }

    pub(super) fn address(self, number: u128) -> IpAddr {
        match self {
            Self::V4 => IpAddr::V4(u32::try_from(number).unwrap_or(u32::MAX).into()),
            Self::V6 => IpAddr::V6(number.into()),
        }
    }
}

pub(super) fn address_to_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Returns the largest value that fits in `bits` bits.
pub(super) const fn max_value(bits: u16) -> u128 {
    match bits {
        0 => 0,
        bits => u128::MAX >> (128 - bits),
    }
}

/// Returns the subset of `later_fields` in which a field lies in `range`. The field consists of `bits` variables from
/// `first_variable` on, and `later_fields` must test only variables after them.
pub(super) fn restrict_to_range(
    diagram: &mut Diagram,
    first_variable: u16,
    bits: u16,
    range: &RangeInclusive<u128>,
    later_fields: DecisionNodeId,
) -> DecisionNodeId {
    let low = *range.start();
    let high = *range.end();
    if low > high {
        return NONE;
    }
    if low == 0 && high == max_value(bits) {
        return later_fields;
    }

    // The most significant bit splits the range in two, and each part is a range of the remaining bits.
    let half = max_value(bits) / 2 + 1;
    let lower = if low < half {
        let in_lower_half = low..=high.min(half - 1);
        restrict_to_range(diagram, first_variable + 1, bits - 1, &in_lower_half, later_fields)
    } else {
        NONE
    };
    let upper = if high >= half {
        let in_upper_half = low.saturating_sub(half)..=high - half;
        restrict_to_range(diagram, first_variable + 1, bits - 1, &in_upper_half, later_fields)
    } else {
        NONE
    };

    diagram.node(first_variable, lower, upper)
}

/// Returns the value and bit width of each field, in the order of [`DIMENSIONS`].
fn field_values(packet: &Packet) -> [(u128, u16); 6] {
    let family = AddressFamily::of(packet.source);
    let bits = family.address_bits();
    [
        (if family == AddressFamily::V4 { 0 } else { 1 }, FAMILY.bits),
        (packet.protocol.into(), PROTOCOL.bits),
        (address_to_bits(packet.source), bits),
        (address_to_bits(packet.destination), bits),
        (packet.destination_port.into(), PORT_BITS),
        (packet.source_port.into(), PORT_BITS),
    ]
}

/// Whether the set contains the packet. A packet with mixed address families is in no set.
pub(super) fn contains_packet(nodes: &[DecisionNode], root: DecisionNodeId, packet: &Packet) -> bool {
    if AddressFamily::of(packet.source) != AddressFamily::of(packet.destination) {
        return false;
    }
    let values = field_values(packet);
    let mut id = root;
    for (dimension, (value, bits)) in DIMENSIONS.into_iter().zip(values) {
        while dimension.contains(node_of(nodes, id).variable) {
            let node = node_of(nodes, id);
            let bits_from_top = node.variable - dimension.first;
            let shift = bits.saturating_sub(bits_from_top + 1);
            id = if (value >> shift) & 1 == 0 { node.zero } else { node.one };
        }
    }
    id != NONE
}

/// A maximal interval of one field's values that all lead to the same set for the later fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FieldInterval {
    pub(super) low: u128,
    pub(super) high: u128,
    pub(super) later_fields: DecisionNodeId,
}

/// Returns a field's intervals in order, except those that lead to the empty set. The set must test no earlier field.
pub(super) fn field_intervals(
    nodes: &[DecisionNode],
    id: DecisionNodeId,
    dimension: Dimension,
    family: AddressFamily,
) -> Vec<FieldInterval> {
    let mut intervals = Vec::new();
    let field = Dimension { first: dimension.first, bits: family.bits(dimension) };
    let lowest_value = 0;
    collect_intervals(nodes, id, field, lowest_value, &mut intervals);
    intervals
}

/// Collects the intervals of the values that start at `low` and differ only in the field's `remaining` bits.
fn collect_intervals(
    nodes: &[DecisionNode],
    id: DecisionNodeId,
    remaining: Dimension,
    low: u128,
    intervals: &mut Vec<FieldInterval>,
) {
    let Dimension { first, bits } = remaining;
    if id == NONE {
        return;
    }

    // If no remaining bit is tested, all these values lead to the same set.
    let node = node_of(nodes, id);
    if node.variable >= first + bits {
        let high = low + max_value(bits);
        match intervals.last_mut() {
            // Adjacent intervals that lead to the same set are merged.
            Some(last) if last.later_fields == id && last.high + 1 == low => last.high = high,
            _ => intervals.push(FieldInterval { low, high, later_fields: id }),
        }
        return;
    }

    let (zero, one) = node.cofactors(id, first);
    let lower_bits = Dimension { first: first + 1, bits: bits - 1 };
    let upper_half_start = low + max_value(lower_bits.bits) + 1;
    collect_intervals(nodes, zero, lower_bits, low, intervals);
    collect_intervals(nodes, one, lower_bits, upper_half_start, intervals);
}
