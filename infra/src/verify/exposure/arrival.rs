//! Decides whether packets that a security group admits from the internet really arrive at one of its members.
//!
//! A packet arrives if the member has a public address, the subnet's route to the sender leads to an internet gateway,
//! and the network ACL admits it. To arrive, all three must be known. To be stopped, every resource that may use the
//! group must be known, and one layer must be known to stop the packet before each of them. A packet also arrives if it
//! reaches a network load balancer or an accelerator that forwards it to the member.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{Packet, PacketSet};

use super::forwarding::ForwardedPath;
use super::index::InventoryIndex;
use super::inventory::{Addressing, GroupMember, InventoryGroup, InventorySubnet};
use super::opening::SERVICE_PORTS;
use super::sets::{IpFamily, from_sources};
use crate::resource::{Direction, RouteTarget};
use crate::verify::finding::Witness;
use crate::verify::layers::acls::AccessList;
use crate::verify::layers::groups::first_host;
use crate::verify::layers::routes::{self, NextHop};

/// Whether the packets reach a group member, or what stops them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Arrival<'a> {
    Arrives {
        at: &'a str,
    },
    Forwarded {
        at: &'a str,
        listener: &'a str,
    },
    MayBeForwarded {
        at: &'a str,
        listener: &'a str,
    },
    /// The member has a public address, but its routes or its ACL are not known.
    MayArrive {
        at: &'a str,
    },
    Unknown,
    DroppedByAcl {
        at: &'a str,
        acl: &'a str,
    },
    NoRoute {
        at: &'a str,
        table: &'a str,
    },
    NoPublicAddress {
        at: &'a str,
    },
    Unused,
}

/// How likely it is that the packets arrive, most likely first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ArrivalRank {
    Certain,
    Possible,
    Unknown,
    Stopped,
}

impl Arrival<'_> {
    const fn rank(&self) -> ArrivalRank {
        match self {
            Self::Arrives { .. } | Self::Forwarded { .. } => ArrivalRank::Certain,
            Self::MayArrive { .. } | Self::MayBeForwarded { .. } => ArrivalRank::Possible,
            Self::Unknown => ArrivalRank::Unknown,
            Self::DroppedByAcl { .. } | Self::NoRoute { .. } | Self::NoPublicAddress { .. } | Self::Unused => {
                ArrivalRank::Stopped
            }
        }
    }

    /// Describes a packet that the group admits and that has this fate.
    fn witness(&self, packet: Packet) -> Witness {
        let admitted = Witness::passing(packet);
        match *self {
            Self::Arrives { .. } | Self::Forwarded { .. } => Witness { arrives: Some(true), ..admitted },
            Self::MayArrive { .. } | Self::MayBeForwarded { .. } | Self::Unknown => admitted,
            Self::DroppedByAcl { acl: blocker, .. } | Self::NoRoute { table: blocker, .. } => {
                Witness { arrives: Some(false), stopped_by: Some(blocker.to_owned()), ..admitted }
            }
            Self::NoPublicAddress { .. } | Self::Unused => Witness { arrives: Some(false), ..admitted },
        }
    }
}

impl fmt::Display for Arrival<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Arrives { at } => write!(f, "the packet arrives at {at}"),
            Self::Forwarded { at, listener } => write!(f, "the packet arrives at {at} through {listener}"),
            Self::MayBeForwarded { at, listener } => {
                write!(f, "{listener} forwards to {at}, but the path is not known")
            }
            Self::MayArrive { at } => write!(f, "{at} has a public address, but the path to it is not known"),
            Self::Unknown => f.write_str("whether the packet arrives is not known"),
            Self::DroppedByAcl { at, .. } => write!(f, "a network ACL drops the packet before {at}"),
            Self::NoRoute { at, .. } => write!(f, "{at} has no route to an internet gateway"),
            Self::NoPublicAddress { at } => write!(f, "{at} has no public address"),
            Self::Unused => f.write_str("no interface uses the group"),
        }
    }
}

/// The packets whose senders a route table can answer.
struct RoutedSenders {
    /// These have a route through an internet gateway.
    certain: PacketSet,
    /// This also includes routes to a firewall or a transit gateway, behind which the path is not known.
    possible: PacketSet,
}

impl RoutedSenders {
    fn of(table: &str, routes: &BTreeMap<String, RouteTarget>) -> Self {
        let resolved = routes::resolve_routes(table, routes, None).routes;
        // A sender can be answered if a route leads to it, so the inbound packets are the outbound ones reversed.
        let senders = |is_via: fn(&NextHop) -> bool| {
            let outbound = resolved.iter().filter(|route| is_via(&route.target)).map(|route| &route.packets);
            PacketSet::union_of(outbound).replies()
        };
        let certain = senders(|target| matches!(target, NextHop::InternetGateway(_)));

        let possible = if routes.iter().any(|(destination, target)| may_answer_any_sender(destination, target)) {
            PacketSet::all()
        } else {
            // The path behind another target, such as a firewall or a transit gateway, is not known.
            certain.union(&senders(|target| matches!(target, NextHop::Other(_))))
        };
        Self { certain, possible }
    }
}

/// Whether a route's destination is a prefix list, which may hold any sender, and its target may let connections in.
fn may_answer_any_sender(destination: &str, target: &RouteTarget) -> bool {
    let is_prefix_list = destination.parse::<IpNet>().is_err();
    let is_vpc_endpoint = matches!(target, RouteTarget::Other(id) if id.starts_with("vpce-"));
    let is_outbound_only = is_vpc_endpoint || matches!(target, RouteTarget::NatGateway(_));
    is_prefix_list && !is_outbound_only
}

/// The packets from the internet that get as far as a member's security groups.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Reach {
    pub(super) certain: PacketSet,
    /// This also includes the packets that no known layer stops.
    pub(super) possible: PacketSet,
}

impl Reach {
    fn union_of(reaches: &[Self]) -> Self {
        let certain = PacketSet::union_of(reaches.iter().map(|reach| &reach.certain));
        let possible = PacketSet::union_of(reaches.iter().map(|reach| &reach.possible));
        Self { certain, possible }
    }
}

/// Selects the members that count as having a public address.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PublicMembers {
    Known,
    /// Also those for which the input does not say.
    Possible,
}

/// Follows packets to the members of groups. Each route table and network ACL is evaluated once.
pub(super) struct ArrivalTracer<'a> {
    index: &'a InventoryIndex<'a>,
    tables: BTreeMap<&'a str, RoutedSenders>,
    acls: BTreeMap<&'a str, PacketSet>,
    /// The packets that may arrive at a member whose groups are not known.
    reaching_unassigned: PacketSet,
    /// The part of them for members that are known to have a public address.
    reaching_public_unassigned: PacketSet,
}

impl<'a> ArrivalTracer<'a> {
    pub(super) fn of(index: &'a InventoryIndex<'a>) -> Self {
        let mut tables = BTreeMap::new();
        let mut acls = BTreeMap::new();
        for subnet in index.inventory.subnets.values() {
            if let Some((id, routes)) = &subnet.routes {
                tables.entry(id.as_str()).or_insert_with(|| RoutedSenders::of(id, routes));
            }
            if let Some((id, entries)) = &subnet.acl {
                acls.entry(id.as_str()).or_insert_with(|| AccessList::of_entries(id, entries).admitted(Direction::In));
            }
        }

        let none = PacketSet::none;
        let tracer = Self { index, tables, acls, reaching_unassigned: none(), reaching_public_unassigned: none() };
        let unassigned: Vec<_> = index.inventory.members.iter().filter(|member| member.groups.is_none()).collect();
        Self {
            reaching_unassigned: tracer.direct_reach(&unassigned, PublicMembers::Possible).possible,
            reaching_public_unassigned: tracer.direct_reach(&unassigned, PublicMembers::Known).possible,
            ..tracer
        }
    }

    /// Returns the packets that may reach a public user of a group: one of its known `members`, or a resource that the
    /// input does not show as such. Members of other stacks count only where their groups would.
    pub(super) fn worst_reach(&self, group: &InventoryGroup, members: &[&'a GroupMember]) -> PacketSet {
        let inventory = self.index.inventory;
        let may_have_other_members = !inventory.has_all_members && !group.is_new && !inventory.tolerates_unseen_groups;
        if may_have_other_members || group.has_hidden_members {
            return PacketSet::all();
        }
        self.reach(members, PublicMembers::Possible).possible.union(&self.reaching_public_unassigned)
    }

    /// The packets that reach any of these members.
    pub(super) fn reach(&self, members: &[&'a GroupMember], public: PublicMembers) -> Reach {
        Reach::union_of(&[self.direct_reach(members, public), self.forwarded_reach(members, None)])
    }

    /// The packets that load balancers forward to any of these members, through one listener or through all.
    pub(super) fn forwarded_reach(&self, members: &[&'a GroupMember], listener: Option<&str>) -> Reach {
        let mut reaches = Vec::new();
        for member in members {
            let paths = self.paths_to(member).filter(|path| listener.is_none_or(|place| place == path.listener.place));
            reaches.extend(paths.map(|path| self.follow_path(path, member)));
        }
        Reach::union_of(&reaches)
    }

    fn paths_to(&self, member: &GroupMember) -> impl Iterator<Item = &'a ForwardedPath<'a>> + use<'a> {
        self.index.forwarded.get(member.place.as_str()).into_iter().flatten()
    }

    /// Returns the packets from the internet that one load balancer listener delivers to `target`.
    fn follow_path(&self, path: &ForwardedPath<'a>, target: &GroupMember) -> Reach {
        let reaching = if path.is_accelerated {
            Reach { certain: PacketSet::all(), possible: PacketSet::all() }
        } else {
            self.direct_reach(&path.balancer, PublicMembers::Possible)
        };
        let sent = path.forward(&reaching);
        if !path.preserves_client_address {
            return sent;
        }

        // The target's network ACL sees the client's address too. If that ACL is unknown, no packet is certain.
        match self.acl_of(target) {
            Some((_, acl)) => {
                Reach { certain: sent.certain.intersection(acl), possible: sent.possible.intersection(acl) }
            }
            None => Reach { certain: PacketSet::none(), ..sent },
        }
    }

    /// The packets of `set` that each listener may forward to a member.
    fn follow_forwarded(&self, member: &'a GroupMember, set: &PacketSet) -> Vec<(PacketSet, Arrival<'a>)> {
        let at = member.place.as_str();
        // A member whose groups are unknown may not use the examined group, so no arrival at it is certain.
        let has_known_groups = member.groups.is_some();
        let mut outcomes = Vec::new();
        for path in self.paths_to(member) {
            let listener = path.listener.place.as_str();
            let reach = self.follow_path(path, member);
            if set.overlaps(&reach.certain) && has_known_groups {
                outcomes.push((set.intersection(&reach.certain), Arrival::Forwarded { at, listener }));
            } else if set.overlaps(&reach.possible) && at == listener {
                // A member with the listener's own name is a placeholder for targets that the input lacks.
                outcomes.push((set.intersection(&reach.possible), Arrival::Unknown));
            } else if set.overlaps(&reach.possible) {
                outcomes.push((set.intersection(&reach.possible), Arrival::MayBeForwarded { at, listener }));
            }
        }
        outcomes
    }

    /// The packets that reach any of these members at its own public address.
    /// `public` decides whether a member counts if it is not known to have one.
    pub(super) fn direct_reach(&self, members: &[&'a GroupMember], public: PublicMembers) -> Reach {
        let mut certain = Vec::new();
        let mut possible = Vec::new();
        for member in distinct_members(members.iter().copied()) {
            let routes = self.routes_of(member);
            let acl = self.acl_of(member);
            for family in IpFamily::BOTH {
                let addressing = addressing_of(member, family);
                let counts_as_public = match addressing {
                    Addressing::Public => true,
                    Addressing::Unknown => public == PublicMembers::Possible,
                    Addressing::Private => false,
                };
                if !counts_as_public {
                    continue;
                }

                let unstopped = self.unstopped_packets(member, family);
                // Arrival is certain only if the address, the ACL and the routes are all known.
                if addressing == Addressing::Public
                    && acl.is_some()
                    && let Some((_, senders)) = routes
                {
                    certain.push(unstopped.intersection(&senders.certain));
                }
                possible.push(unstopped);
            }
        }
        Reach { certain: PacketSet::union_of(&certain), possible: PacketSet::union_of(&possible) }
    }

    /// Returns the packets of one family that neither the member's route table nor its ACL is known to stop.
    fn unstopped_packets(&self, member: &GroupMember, family: IpFamily) -> PacketSet {
        let mut unstopped = from_sources(family.addresses());
        if let Some((_, senders)) = self.routes_of(member) {
            unstopped = unstopped.intersection(&senders.possible);
        }
        if let Some((_, admitted)) = self.acl_of(member) {
            unstopped = unstopped.intersection(admitted);
        }
        unstopped
    }

    /// Follows packets of one address family to members of a group, and picks a witness among those that get furthest.
    pub(super) fn trace(
        &self,
        group: &InventoryGroup,
        members: &[&'a GroupMember],
        set: &PacketSet,
        family: IpFamily,
    ) -> (Option<Witness>, Arrival<'a>) {
        let has_all_members = self.index.inventory.has_all_members;
        let (member, packets, mut arrival) = match self.furthest_outcome(members, set, family) {
            Some((member, packets, arrival)) => (Some(member), packets, arrival),
            None if has_all_members => (None, set.clone(), Arrival::Unused),
            None => (None, set.clone(), Arrival::Unknown),
        };

        // The packets count as stopped only if no unknown resource may use the group and receive them.
        let may_have_other_members = !has_all_members && !group.is_new;
        if arrival.rank() == ArrivalRank::Stopped && (may_have_other_members || set.overlaps(&self.reaching_unassigned))
        {
            arrival = Arrival::Unknown;
        }

        let sample = self.sample_packet(packets, member, family);
        (sample.map(|packet| arrival.witness(packet)), arrival)
    }

    /// Follows `set` to each member, through load balancers and directly. Returns the most likely arrival with its
    /// member and packets, or `None` if there are no members.
    fn furthest_outcome(
        &self,
        members: &[&'a GroupMember],
        set: &PacketSet,
        family: IpFamily,
    ) -> Option<(&'a GroupMember, PacketSet, Arrival<'a>)> {
        let mut outcomes = Vec::new();
        for &member in members {
            for (packets, arrival) in self.follow_forwarded(member, set) {
                outcomes.push((member, packets, arrival));
            }
        }
        for member in distinct_members(members.iter().copied()) {
            let (packets, arrival) = self.follow(member, set.clone(), family);
            outcomes.push((member, packets, arrival));
        }

        // The lowest rank is the most likely arrival.
        outcomes.into_iter().min_by_key(|(_, _, arrival)| arrival.rank())
    }

    /// Picks one of the packets: to the member's address, and to an administration or database port if it can.
    fn sample_packet(
        &self,
        mut packets: PacketSet,
        member: Option<&'a GroupMember>,
        family: IpFamily,
    ) -> Option<Packet> {
        if packets.overlaps(&SERVICE_PORTS) {
            packets = packets.intersection(&SERVICE_PORTS);
        }
        if let Some(address) = member.and_then(|member| member_address(member, self.subnet(member), family)) {
            packets = packets.intersection(&routes::packets_to(vec![address.into()]));
        }
        packets.witness()
    }

    fn subnet(&self, member: &GroupMember) -> Option<&'a InventorySubnet> {
        self.index.inventory.subnets.get(member.subnet.as_ref()?)
    }

    /// The id of a member's route table and the senders that it can answer, if the table is known.
    fn routes_of(&self, member: &GroupMember) -> Option<(&'a str, &RoutedSenders)> {
        let (id, _) = self.subnet(member)?.routes.as_ref()?;
        Some((id.as_str(), self.tables.get(id.as_str())?))
    }

    /// The id of a member's network ACL and the packets that it admits, if the ACL is known.
    fn acl_of(&self, member: &GroupMember) -> Option<(&'a str, &PacketSet)> {
        let (id, _) = self.subnet(member)?.acl.as_ref()?;
        Some((id.as_str(), self.acls.get(id.as_str())?))
    }

    /// Returns the packets that get furthest towards a member, and where they end.
    fn follow(&self, member: &'a GroupMember, mut set: PacketSet, family: IpFamily) -> (PacketSet, Arrival<'a>) {
        let at = member.place.as_str();
        let addressing = addressing_of(member, family);
        if addressing == Addressing::Private {
            return (set, Arrival::NoPublicAddress { at });
        }

        let routes = self.routes_of(member);
        if let Some((table, senders)) = routes {
            if !set.overlaps(&senders.possible) {
                return (set, Arrival::NoRoute { at, table });
            }
            set = set.intersection(&senders.possible);
        }

        let acl = self.acl_of(member);
        if let Some((acl, admitted)) = acl {
            if !set.overlaps(admitted) {
                return (set, Arrival::DroppedByAcl { at, acl });
            }
            set = set.intersection(admitted);
        }

        // Nothing stops the packets, but the member may have no public address, or may not use the examined group.
        if addressing == Addressing::Unknown || member.groups.is_none() {
            return (set, Arrival::Unknown);
        }

        // The packets certainly arrive only if the ACL is known and their route leads to an internet gateway.
        match routes.map(|(_, senders)| set.intersection(&senders.certain)) {
            Some(routed) if acl.is_some() && !routed.is_empty() => (routed, Arrival::Arrives { at }),
            _ => (set, Arrival::MayArrive { at }),
        }
    }
}

fn addressing_of(member: &GroupMember, family: IpFamily) -> Addressing {
    let is_public = match family {
        IpFamily::V4 => member.has_public_ipv4,
        IpFamily::V6 => member.has_public_ipv6,
    };
    is_public.map_or(Addressing::Unknown, Addressing::public_if)
}

/// Keeps the first of the members that the same packets reach.
fn distinct_members<'a>(members: impl Iterator<Item = &'a GroupMember>) -> impl Iterator<Item = &'a GroupMember> {
    let mut seen = BTreeSet::new();
    members.filter(move |&member| seen.insert((&member.subnet, member.has_public_ipv4, member.has_public_ipv6)))
}

/// The member's address, or one that it could get in its subnet.
fn member_address(member: &GroupMember, subnet: Option<&InventorySubnet>, family: IpFamily) -> Option<IpAddr> {
    let block: Option<&IpNet> = subnet.and_then(|subnet| subnet.block.as_ref());
    member.addresses.iter().copied().chain(block.map(first_host)).find(|address| IpFamily::of(*address) == family)
}
