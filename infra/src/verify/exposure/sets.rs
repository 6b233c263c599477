//! Converts between rules and packet sets.
//!
//! A rule's peer is always the packet's source here, also for outbound rules, and the destination is any address.
//! [`to_rows`] depends only on the packets of a set, so rules with the same effect get the same description.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::LazyLock;

use ipnet::IpNet;
use packets::{PacketBlock, PacketSet, all_addresses};

use crate::network::non_public_cidrs;
use crate::resource::Direction;
use crate::verify::layers::groups::RuleTraffic;

pub(super) const ALL_PROTOCOLS: RangeInclusive<u8> = 0..=u8::MAX;
pub(super) const ALL_PORTS: RangeInclusive<u16> = 0..=u16::MAX;

/// All packets whose source is not a public address.
pub(super) static NON_PUBLIC: LazyLock<PacketSet> = LazyLock::new(|| from_sources(non_public_cidrs()));

/// Every protocol and port from these sources.
pub(super) const fn all_traffic(remotes: Vec<IpNet>) -> RuleTraffic {
    RuleTraffic { protocols: ALL_PROTOCOLS, ports: ALL_PORTS, remotes }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    pub(super) const BOTH: [Self; 2] = [Self::V4, Self::V6];

    pub(super) const fn of(address: IpAddr) -> Self {
        if address.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// The block that holds the whole family.
    pub(super) fn addresses(self) -> Vec<IpNet> {
        all_addresses().into_iter().filter(|block| Self::of(block.addr()) == self).collect()
    }
}

/// The protocols and ports of `form`, from other sources.
pub(in crate::verify) fn with_sources(form: &RuleTraffic, remotes: Vec<IpNet>) -> RuleTraffic {
    RuleTraffic { protocols: form.protocols.clone(), ports: form.ports.clone(), remotes }
}

/// The part of `form` that lies within the protocols and ports of `range`.
pub(super) fn clip(form: &RuleTraffic, range: &RuleTraffic) -> RuleTraffic {
    fn overlap<T: Ord + Copy>(left: &RangeInclusive<T>, right: &RangeInclusive<T>) -> RangeInclusive<T> {
        *left.start().max(right.start())..=*left.end().min(right.end())
    }
    let protocols = overlap(&form.protocols, &range.protocols);
    let ports = overlap(&form.ports, &range.ports);
    RuleTraffic { protocols, ports, remotes: form.remotes.clone() }
}

pub(in crate::verify) fn to_set<'a>(forms: impl IntoIterator<Item = &'a RuleTraffic>) -> PacketSet {
    let anywhere = all_addresses();
    PacketSet::of(&forms.into_iter().map(|form| form.block(Direction::In, &anywhere)).collect::<Vec<_>>())
}

pub(super) fn from_sources(blocks: Vec<IpNet>) -> PacketSet {
    to_set([&all_traffic(blocks)])
}

/// The fewest CIDR blocks that hold the sources of a set.
pub(super) fn sources_of(set: &PacketSet) -> Vec<IpNet> {
    let blocks = |set: &PacketSet| set.boxes().flat_map(|packet_box| packet_box.block().sources).collect();
    // The second pass merges the blocks that only their ports kept apart.
    blocks(&from_sources(blocks(set)))
}

/// Cuts the ports into ranges so that each of `ranges` covers a piece either fully or not at all.
pub(super) fn port_pieces<'a>(ranges: impl Iterator<Item = &'a RangeInclusive<u16>>) -> Vec<RangeInclusive<u16>> {
    let ends = ranges.flat_map(|ports| [Some(*ports.start()), ports.end().checked_add(1)]);
    let cuts = Vec::from_iter(ends.flatten().collect::<BTreeSet<u16>>());
    cuts.iter().enumerate().map(|(at, first)| *first..=cuts.get(at + 1).map_or(u16::MAX, |next| next - 1)).collect()
}

/// Describes a set as rows whose union is exactly the set: first the sources with all traffic, then by port.
pub(in crate::verify) fn to_rows(set: &PacketSet) -> Vec<RuleTraffic> {
    if set.is_empty() {
        return Vec::new();
    }

    // A source is restricted if the set lacks any packet from it. The other sources share one row for all traffic.
    let absent_packets = PacketSet::all().difference(set);
    let restricted_sources = sources_of(&absent_packets);
    let unrestricted = set.difference(&from_sources(restricted_sources));
    let mut rows = Vec::new();
    if !unrestricted.is_empty() {
        rows.push(all_traffic(sources_of(&unrestricted)));
    }

    let mut by_protocols: BTreeMap<(u8, u8), Vec<PacketBlock>> = BTreeMap::new();
    for packet_box in set.difference(&unrestricted).boxes() {
        by_protocols.entry(packet_box.protocols.clone().into_inner()).or_default().push(packet_box.block());
    }
    for ((first, last), blocks) in by_protocols {
        for ports in port_pieces(blocks.iter().map(|block| &block.destination_ports)) {
            let remotes = sources_on_port(&blocks, *ports.start(), &unrestricted);
            if !remotes.is_empty() {
                push_merged(&mut rows, RuleTraffic { protocols: first..=last, ports, remotes });
            }
        }
    }
    rows
}

/// Returns the sources from which `blocks` admit `port`. The `unrestricted` sources reach every port, so they are
/// included if that merges the result into fewer CIDR blocks.
fn sources_on_port(blocks: &[PacketBlock], port: u16, unrestricted: &PacketSet) -> Vec<IpNet> {
    let covering = blocks.iter().filter(|block| block.destination_ports.contains(&port));
    let sources = from_sources(covering.flat_map(|block| block.sources.iter().copied()).collect());

    let exact = sources_of(&sources);
    let with_unrestricted = sources_of(&sources.union(unrestricted));
    if with_unrestricted.len() < exact.len() { with_unrestricted } else { exact }
}

/// Appends a row, or extends the last one if it has the same sources and ends at the preceding port.
pub(super) fn push_merged(rows: &mut Vec<RuleTraffic>, row: RuleTraffic) {
    let continues = |last: &RuleTraffic| {
        let is_adjacent = last.ports.end().checked_add(1) == Some(*row.ports.start());
        is_adjacent && last.protocols == row.protocols && last.remotes == row.remotes
    };
    match rows.last_mut() {
        Some(last) if continues(last) => {
            last.ports = *last.ports.start()..=*row.ports.end();
        }
        _ => rows.push(row),
    }
}

/// Describes blocks, as `0.0.0.0/0 except 10.0.0.0/8` where that is shorter than the list.
pub(super) fn describe_sources(blocks: &[IpNet]) -> Vec<String> {
    let (v4, v6): (Vec<IpNet>, Vec<IpNet>) = blocks.iter().partition(|block| block.addr().is_ipv4());
    [describe_one_family(&v4), describe_one_family(&v6)].concat()
}

/// Lists blocks of one address family, or writes them as `OUTER except HOLES` if that names fewer blocks.
fn describe_one_family(blocks: &[IpNet]) -> Vec<String> {
    let texts = |blocks: &[IpNet]| blocks.iter().map(IpNet::to_string).collect::<Vec<_>>();
    // The form with `except` names at least two blocks itself.
    if blocks.len() <= 2 {
        return texts(blocks);
    }
    let mut supernets = std::iter::successors(blocks.first().copied(), IpNet::supernet);
    let Some(outer) = supernets.find(|outer| blocks.iter().all(|block| outer.contains(block))) else {
        return texts(blocks);
    };

    let holes = sources_of(&from_sources(vec![outer]).difference(&from_sources(blocks.to_vec())));
    let is_shorter = holes.len() + 1 < blocks.len();
    if is_shorter && !holes.is_empty() {
        return vec![format!("{outer} except {}", texts(&holes).join(" and "))];
    }
    texts(blocks)
}
