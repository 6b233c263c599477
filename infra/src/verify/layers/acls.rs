//! Evaluates a network ACL's ordered entries into the set of packets that it allows.
//!
//! The matching entry with the lowest number decides, and the default is deny. Entries constrain only the remote
//! address, so the sets include every local address. This module knows nothing about intended traffic.

use std::net::IpAddr;
use std::ops::RangeInclusive;

use ipnet::IpNet;

use crate::resource::{DesiredResource, Direction, Kind, NetworkAclEntry, PortRange, Reference, ResourceKey, Spec};
use crate::verify::snapshot::{Snapshot, SnapshotAclEntry};
use packets::{ICMP, ICMP_V6, Packet, PacketBlock, PacketSet, TCP, UDP, all_addresses};

/// An ACL entry as a packet set.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedAclEntry {
    /// The `Found::id` of an observed entry, or the role of a desired one.
    pub(crate) id: String,
    pub(crate) number: u16,
    pub(crate) allow: bool,
    /// Every packet that the ACL entry matches.
    pub(crate) packets: PacketSet,
}

/// A network ACL, with the entries of each direction sorted by number.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessList {
    incoming: Vec<ResolvedAclEntry>,
    outgoing: Vec<ResolvedAclEntry>,
}

impl AccessList {
    /// Returns the observed ACL with this id, or `None` if it was not observed.
    pub(crate) fn observed(snapshot: &Snapshot, id: &str) -> Option<Self> {
        let is_observed = snapshot.observed.of(Kind::NetworkAcl).any(|found| found.id == id)
            || snapshot.surroundings.neighbours.as_ref().is_some_and(|neighbours| neighbours.lists.contains_key(id));
        is_observed.then(|| Self::with_id(snapshot, id))
    }

    /// Collects the observed entries of the ACL with this id.
    pub(crate) fn with_id(snapshot: &Snapshot, id: &str) -> Self {
        let own = Reference::Id(id.to_owned());
        let mut list = Self::default();
        for found in snapshot.observed.of(Kind::NetworkAclEntry) {
            if let Spec::NetworkAclEntry(entry) = &found.spec
                && entry.acl == own
            {
                list.add(&found.id, entry.direction, &EntryMatcher::of(entry));
            }
        }
        let neighbours = snapshot.surroundings.neighbours.as_ref();
        let foreign_entries = neighbours.and_then(|neighbours| neighbours.lists.get(id));
        if let Some(entries) = foreign_entries {
            list.add_all(id, entries);
        }
        list.sort();
        list
    }

    /// Builds a network ACL from snapshot entries.
    pub(crate) fn of_entries(id: &str, entries: &[SnapshotAclEntry]) -> Self {
        let mut list = Self::default();
        list.add_all(id, entries);
        list.sort();
        list
    }

    fn add_all(&mut self, id: &str, entries: &[SnapshotAclEntry]) {
        for entry in entries {
            self.add(
                &format!("{id}/{}/{}", entry.direction, entry.number),
                entry.direction,
                &EntryMatcher::of_foreign(entry),
            );
        }
    }

    /// Returns the desired ACL with this key.
    pub(crate) fn desired(desired: &[DesiredResource], key: &ResourceKey) -> Self {
        let mut list = Self::default();
        for resource in desired {
            if let Spec::NetworkAclEntry(entry) = &resource.spec
                && entry.acl.key() == Some(key)
            {
                list.add(&resource.key.role, entry.direction, &EntryMatcher::of(entry));
            }
        }
        list.sort();
        list
    }

    fn add(&mut self, id: &str, direction: Direction, matcher: &EntryMatcher<'_>) {
        let Some(packets) = matcher.packets(direction) else { return };
        let entry = ResolvedAclEntry { id: id.to_owned(), number: matcher.number, allow: matcher.allow, packets };
        match direction {
            Direction::In => self.incoming.push(entry),
            Direction::Out => self.outgoing.push(entry),
        }
    }

    fn sort(&mut self) {
        for entries in [&mut self.incoming, &mut self.outgoing] {
            entries.sort_by(|left, right| (left.number, &left.id).cmp(&(right.number, &right.id)));
            // One entry may have been seen in two queries.
            entries.dedup_by(|left, right| left.number == right.number && left.packets == right.packets);
        }
    }

    /// Returns the entries of one direction in evaluation order.
    pub(crate) fn entries(&self, direction: Direction) -> &[ResolvedAclEntry] {
        match direction {
            Direction::In => &self.incoming,
            Direction::Out => &self.outgoing,
        }
    }

    /// Returns each entry with the packets that it matches and no earlier entry does.
    pub(crate) fn effective_matches(&self, direction: Direction) -> Vec<(&ResolvedAclEntry, PacketSet)> {
        let mut earlier = PacketSet::none();
        let mut matches = Vec::new();
        for entry in self.entries(direction) {
            matches.push((entry, entry.packets.difference(&earlier)));
            earlier = earlier.union(&entry.packets);
        }
        matches
    }

    /// Returns the allowed packets. Entries are applied from last to first, each overriding the result so far. Adjacent
    /// entries with the same action are merged.
    pub(crate) fn admitted(&self, direction: Direction) -> PacketSet {
        let mut admitted = PacketSet::none();
        for run in self.entries(direction).chunk_by(|left, right| left.allow == right.allow).rev() {
            let matched = PacketSet::union_of(run.iter().map(|entry| &entry.packets));
            let allow = run.first().is_some_and(|entry| entry.allow);
            admitted = if allow { admitted.union(&matched) } else { admitted.difference(&matched) };
        }
        admitted
    }

    /// Returns the first entry that matches the packet.
    pub(crate) fn first_match(&self, direction: Direction, packet: &Packet) -> Option<&ResolvedAclEntry> {
        self.entries(direction).iter().find(|entry| entry.packets.contains(packet))
    }
}

/// Returns the association id and ACL id of a subnet, or `None` if no association was observed.
pub(crate) fn acl_of_subnet<'a>(snapshot: &'a Snapshot, subnet: &str) -> Option<(&'a str, &'a str)> {
    let own = Reference::Id(subnet.to_owned());
    snapshot.observed.of(Kind::NetworkAclAssociation).find_map(|found| match &found.spec {
        Spec::NetworkAclAssociation(association) if association.subnet == own => match &association.acl {
            Reference::Id(acl) => Some((found.id.as_str(), acl.as_str())),
            Reference::Key(_) => None,
        },
        _ => None,
    })
}

/// The fields of an ACL entry, independent of the query that returned it.
struct EntryMatcher<'a> {
    number: u16,
    allow: bool,
    protocol: &'a str,
    ports: Option<PortRange>,
    cidr: Option<IpNet>,
}

impl<'a> EntryMatcher<'a> {
    fn of(entry: &'a NetworkAclEntry) -> Self {
        let cidr = entry.cidr.parse().ok();
        Self { number: entry.number, allow: entry.allow, protocol: &entry.protocol, ports: entry.ports, cidr }
    }

    fn of_foreign(entry: &'a SnapshotAclEntry) -> Self {
        let cidr = Some(entry.cidr);
        Self { number: entry.number, allow: entry.allow, protocol: &entry.protocol, ports: entry.ports, cidr }
    }

    /// Returns the matched packets, or `None` for an unparsable entry, which matches nothing.
    fn packets(&self, direction: Direction) -> Option<PacketSet> {
        let protocols = parse_protocols(self.protocol)?;
        let is_any_protocol = protocols.start() != protocols.end();
        // AWS writes "any port" as -1. For ICMP, packet sets keep the type and code in the destination port.
        let destination_ports = match (*protocols.start(), self.ports) {
            _ if is_any_protocol => 0..=u16::MAX,
            (TCP | UDP, Some(ports)) if ports.from >= 0 => to_port_number(ports.from)..=to_port_number(ports.to),
            (ICMP | ICMP_V6, Some(ports)) => icmp_range(ports),
            _ => 0..=u16::MAX,
        };
        let (sources, destinations) = match direction {
            Direction::In => (vec![self.cidr?], all_addresses()),
            Direction::Out => (all_addresses(), vec![self.cidr?]),
        };
        Some(PacketSet::of(&[PacketBlock {
            protocols,
            destination_ports,
            ..PacketBlock::between(sources, destinations)
        }]))
    }
}

/// The numbers that a protocol's name or number stands for.
fn parse_protocols(text: &str) -> Option<RangeInclusive<u8>> {
    let protocol = match text {
        "-1" | "all" => return Some(0..=255),
        "tcp" => TCP,
        "udp" => UDP,
        "icmp" => ICMP,
        "icmpv6" => ICMP_V6,
        number => number.parse().ok()?,
    };
    Some(protocol..=protocol)
}

fn to_port_number(number: i32) -> u16 {
    u16::try_from(number.clamp(0, i32::from(u16::MAX))).unwrap_or(u16::MAX)
}

/// Encodes an ICMP type (`from`) and code (`to`) as a port range. -1 means any.
fn icmp_range(ports: PortRange) -> RangeInclusive<u16> {
    let Ok(kind) = u8::try_from(ports.from) else { return 0..=u16::MAX };
    match u8::try_from(ports.to) {
        Ok(code) => u16::from_be_bytes([kind, code])..=u16::from_be_bytes([kind, code]),
        Err(_) => u16::from_be_bytes([kind, 0])..=u16::from_be_bytes([kind, u8::MAX]),
    }
}

/// Returns the CIDR block that contains only this address.
pub(crate) fn host_cidr(address: IpAddr) -> IpNet {
    IpNet::from(address)
}
