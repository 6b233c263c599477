//! The canonical form of a set of packets, and its operations.
//!
//! A set stores its diagram's nodes in canonical order, so two sets are equal exactly if they contain the same packets.
//! Sets are cheap to clone and can be shared between threads: each operation uses its own temporary arena.

use std::fmt;
use std::sync::Arc;

use ipnet::IpNet;

use super::boxes::{Boxes, PacketBox};
use super::diagram::{ALL, DecisionNode, DecisionNodeId, Diagram, NONE, SetOperation, TERMINALS};
use super::dimension::{
    AddressFamily, DESTINATION, DESTINATION_PORT, FAMILY, PROTOCOL, SOURCE, SOURCE_PORT, address_to_bits,
    contains_packet, max_value, restrict_to_range,
};
use super::{ICMP, ICMP_V6, Packet, PacketBlock, witness};

/// The number of boxes that [`fmt::Debug`] prints; a set may have thousands.
const MAX_DEBUG_BOXES: usize = 8;

#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PacketSet {
    nodes: Arc<[DecisionNode]>,
    root: DecisionNodeId,
}

impl PacketSet {
    /// Returns the empty set.
    #[must_use]
    pub fn none() -> Self {
        Self { nodes: Arc::new(TERMINALS), root: NONE }
    }

    /// Returns the set of all IPv4 and IPv6 packets.
    #[must_use]
    pub fn all() -> Self {
        Self { nodes: Arc::new(TERMINALS), root: ALL }
    }

    /// Returns the set of one packet, or the empty set if its address families differ.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn single(packet: &Packet) -> Self {
        Self::of(&[PacketBlock {
            protocols: packet.protocol..=packet.protocol,
            sources: vec![packet.source.into()],
            destinations: vec![packet.destination.into()],
            source_ports: packet.source_port..=packet.source_port,
            destination_ports: packet.destination_port..=packet.destination_port,
        }])
    }

    /// Returns the union of the blocks.
    #[must_use]
    pub fn of(blocks: &[PacketBlock]) -> Self {
        let mut diagram = Diagram::new();
        let root = union_of_blocks(&mut diagram, blocks);
        Self::from_diagram(&diagram, root)
    }

    /// Returns the union of many sets. This is far cheaper than repeated calls of [`Self::union`].
    #[must_use]
    pub fn union_of<'a>(sets: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut diagram = Diagram::new();
        let sets = sets.into_iter().map(|set| diagram.import(&set.nodes, set.root)).collect();
        let root = diagram.union_of(sets);
        Self::from_diagram(&diagram, root)
    }

    #[must_use]
    pub fn union(&self, other: &Self) -> Self {
        self.combined(SetOperation::Union, other)
    }

    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        self.combined(SetOperation::Intersection, other)
    }

    /// Returns the packets that are in `self` but not in `other`.
    #[must_use]
    pub fn difference(&self, other: &Self) -> Self {
        self.combined(SetOperation::Difference, other)
    }

    #[must_use]
    pub fn is_subset_of(&self, other: &Self) -> bool {
        self.difference(other).is_empty()
    }

    /// Whether the two sets share a packet.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        !self.intersection(other).is_empty()
    }

    /// Returns the replies to all packets of the set; see [`Packet::reply`].
    #[must_use]
    pub fn replies(&self) -> Self {
        let mut diagram = Diagram::new();
        let set = diagram.import(&self.nodes, self.root);
        let all_icmp = build_protocol_set(&mut diagram, &[ICMP, ICMP_V6]);
        let icmp = diagram.combine(SetOperation::Intersection, set, all_icmp);
        let others = diagram.combine(SetOperation::Difference, set, all_icmp);

        // ICMP has its type and code in the place of a port, so only its addresses are swapped.
        let icmp_replies = diagram.rename(icmp, swap_address_variable);
        let other_replies = diagram.rename(others, |variable| swap_port_variable(swap_address_variable(variable)));
        let root = diagram.combine(SetOperation::Union, icmp_replies, other_replies);
        Self::from_diagram(&diagram, root)
    }

    /// Returns the packets that differ from one of the set at most in their source address and port, as under NAT.
    #[must_use]
    pub fn with_any_sender(&self) -> Self {
        let mut diagram = Diagram::new();
        let set = diagram.import(&self.nodes, self.root);
        let root = diagram.free_variables(set, |variable| SOURCE.contains(variable) || SOURCE_PORT.contains(variable));
        Self::from_diagram(&diagram, root)
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.root == NONE
    }

    /// Whether the set contains the packet. A packet with mixed address families is in no set.
    #[must_use]
    pub fn contains(&self, packet: &Packet) -> bool {
        contains_packet(&self.nodes, self.root, packet)
    }

    /// Returns a sample packet. The choice is deterministic and prefers familiar values: TCP, source port 40000, and
    /// documentation addresses for the internet.
    #[must_use]
    pub fn witness(&self) -> Option<Packet> {
        let mut diagram = Diagram::new();
        let root = diagram.import(&self.nodes, self.root);
        witness::choose(&mut diagram, root)
    }

    /// Partitions the set into disjoint boxes, in a deterministic order: IPv4 first, then by protocol, source,
    /// destination, destination port and source port. There may be very many, so take only a few.
    #[must_use]
    pub fn boxes(&self) -> Boxes {
        Boxes::of(Arc::clone(&self.nodes), self.root)
    }

    /// Returns the number of diagram nodes, which determines the cost of operations.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn size(&self) -> usize {
        self.nodes.len()
    }

    fn from_diagram(diagram: &Diagram, root: DecisionNodeId) -> Self {
        let nodes: Arc<[DecisionNode]> = diagram.export(root).into();
        let root = if root <= ALL { root } else { DecisionNodeId::try_from(nodes.len() - 1).unwrap_or(root) };
        Self { nodes, root }
    }

    fn combined(&self, operation: SetOperation, other: &Self) -> Self {
        if self == other {
            return if operation == SetOperation::Difference { Self::none() } else { self.clone() };
        }
        // Ids from two node lists are comparable only if one is a terminal, which has the same id in both.
        let has_terminal = matches!(self.root, NONE | ALL) || matches!(other.root, NONE | ALL);
        if has_terminal && let Some(root) = operation.trivial_result(self.root, other.root) {
            return match root {
                NONE => Self::none(),
                ALL => Self::all(),
                _ if root == self.root => self.clone(),
                _ => other.clone(),
            };
        }

        let mut diagram = Diagram::new();
        let left = diagram.import(&self.nodes, self.root);
        let right = diagram.import(&other.nodes, other.root);
        let root = diagram.combine(operation, left, right);
        Self::from_diagram(&diagram, root)
    }
}

/// Formats a set as, for example, `{tcp 10.0.0.0/8 -> 10.0.1.0/24 port 22, ...}`.
impl fmt::Debug for PacketSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut boxes = self.boxes();
        let shown: Vec<String> =
            boxes.by_ref().take(MAX_DEBUG_BOXES).map(|packet_box: PacketBox| packet_box.to_string()).collect();
        let more = if boxes.next().is_some() { ", ..." } else { "" };
        write!(f, "{{{}{more}}}", shown.join(", "))
    }
}

/// Returns the union of the blocks. Sorting puts similar blocks together, which keeps intermediate unions small.
pub(super) fn union_of_blocks(diagram: &mut Diagram, blocks: &[PacketBlock]) -> DecisionNodeId {
    let mut sorted: Vec<&PacketBlock> = blocks.iter().collect();
    sorted.sort_by_key(|block| (*block.protocols.start(), block.sources.first(), block.destinations.first()));
    let sets = sorted.into_iter().map(|block| build_block(diagram, block)).collect();
    diagram.union_of(sets)
}

fn build_block(diagram: &mut Diagram, block: &PacketBlock) -> DecisionNodeId {
    let [ipv4, ipv6] = AddressFamily::ALL.map(|family| build_block_of_family(diagram, block, family));
    diagram.node(FAMILY.first, ipv4, ipv6)
}

/// Returns the set of a block's packets in one address family, without a test of the family bit.
fn build_block_of_family(diagram: &mut Diagram, block: &PacketBlock, family: AddressFamily) -> DecisionNodeId {
    let widen = |ports: &std::ops::RangeInclusive<u16>| u128::from(*ports.start())..=u128::from(*ports.end());
    let source_ports = widen(&block.source_ports);
    let destination_ports = widen(&block.destination_ports);
    let protocols = u128::from(*block.protocols.start())..=u128::from(*block.protocols.end());

    // A diagram is built from the bottom up, so the last field comes first.
    let set = restrict_to_range(diagram, SOURCE_PORT.first, SOURCE_PORT.bits, &source_ports, ALL);
    let set = restrict_to_range(diagram, DESTINATION_PORT.first, DESTINATION_PORT.bits, &destination_ports, set);
    let set = restrict_to_networks(diagram, DESTINATION.first, family, &block.destinations, set);
    let set = restrict_to_networks(diagram, SOURCE.first, family, &block.sources, set);
    restrict_to_range(diagram, PROTOCOL.first, PROTOCOL.bits, &protocols, set)
}

/// Returns the subset of `later_fields` in which the address field that starts at `first_variable` lies in one of
/// `nets`.
fn restrict_to_networks(
    diagram: &mut Diagram,
    first_variable: u16,
    family: AddressFamily,
    nets: &[IpNet],
    later_fields: DecisionNodeId,
) -> DecisionNodeId {
    let mut nets: Vec<&IpNet> = nets.iter().filter(|net| AddressFamily::of(net.addr()) == family).collect();
    // The union is fastest if similar networks are adjacent.
    nets.sort();
    let mut set_of = |net: &IpNet| {
        let bits = if family == AddressFamily::V4 { 32 } else { 128 };
        let low = address_to_bits(net.network());
        let high = low + max_value(bits - u16::from(net.prefix_len()));
        restrict_to_range(diagram, first_variable, bits, &(low..=high), later_fields)
    };
    let sets = nets.into_iter().map(&mut set_of).collect();
    diagram.union_of(sets)
}

fn build_protocol_set(diagram: &mut Diagram, numbers: &[u8]) -> DecisionNodeId {
    let protocol_set = |&number: &u8| {
        restrict_to_range(diagram, PROTOCOL.first, PROTOCOL.bits, &(u128::from(number)..=u128::from(number)), ALL)
    };
    let sets = numbers.iter().map(protocol_set).collect();
    diagram.union_of(sets)
}

const fn swap_address_variable(variable: u16) -> u16 {
    let distance = DESTINATION.first - SOURCE.first;
    if SOURCE.contains(variable) {
        variable + distance
    } else if DESTINATION.contains(variable) {
        variable - distance
    } else {
        variable
    }
}

const fn swap_port_variable(variable: u16) -> u16 {
    let distance = SOURCE_PORT.first - DESTINATION_PORT.first;
    if DESTINATION_PORT.contains(variable) {
        variable + distance
    } else if SOURCE_PORT.contains(variable) {
        variable - distance
    } else {
        variable
    }
}
