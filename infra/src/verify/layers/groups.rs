//! Represents security groups and the intended traffic as sets of packets.
//!
//! A rule's peer is resolved to addresses: a CIDR block directly, a prefix list to its entries, and a group to its
//! members. Rules and intent are translated the same way, so they can be subtracted. An interface with several groups
//! allows whatever any of them allows, so those groups are evaluated together as a [`AttachedGroups`]. This module
//! reports no findings.

mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

pub(crate) use traffic::RuleTraffic;
use traffic::{parse_ports, parse_protocols};

use super::hosts::{Host, HostRole, HostState, addresses_of, find_hosts};
use crate::network::{ClusterGroup, DeniedTraffic, GroupId, Network, RulePeer, TrafficRule};
use crate::observed::ResourceStatus;
use crate::plan::Plan;
use crate::resource::{Direction, Kind, Peer, Reference, ResourceKey, SecurityGroupRule, Spec};
use crate::verify::snapshot::Snapshot;
use packets::PacketSet;

/// An unassignable address that represents any member of a group in another VPC.
const OTHER_VPC_PLACEHOLDER: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 1);

/// The kind of a rule's peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RulePeerKind<'a> {
    /// The rule's peer is a CIDR block.
    Addresses,
    /// The rule's peer is a desired security group that exists.
    Own(ClusterGroup),
    /// The name of a group that is outside the cluster or not desired.
    Foreign(&'a str),
    /// The rule's peer is a security group that does not exist.
    Gone,
    /// The rule's peer is a prefix list.
    List,
}

/// An observed security group rule.
#[derive(Debug, Clone)]
pub(crate) struct GroupRule<'a> {
    pub(crate) id: &'a str,
    /// The id of the rule's group.
    pub(crate) group: &'a str,
    pub(crate) rule: &'a SecurityGroupRule,
    pub(crate) peer: RulePeerKind<'a>,
    /// The rule's traffic, or the reason why it is unknown.
    pub(crate) form: Result<RuleTraffic, String>,
}

impl GroupRule<'_> {
    /// Describes the protocol and ports, as far as they are known.
    pub(crate) fn ports_label(&self) -> String {
        self.form.as_ref().map_or_else(|_| self.rule.protocol.clone(), RuleTraffic::ports_label)
    }

    /// Like [`Self::ports_label`], but with the names of ICMP messages.
    pub(crate) fn describe_ports(&self) -> String {
        self.form.as_ref().map_or_else(|_| self.rule.protocol.clone(), RuleTraffic::to_string)
    }
}

/// An intended rule with its resolved traffic.
#[derive(Debug, Clone)]
pub(crate) struct IntendedRule<'a> {
    pub(crate) rule: &'a TrafficRule,
    pub(crate) form: RuleTraffic,
}

/// Security groups that are attached to the same interfaces.
#[derive(Debug, Clone)]
pub(crate) struct AttachedGroups<'a> {
    /// The groups that should be attached.
    pub(crate) groups: Vec<ClusterGroup>,
    /// The subset of `groups` that exists, with ids.
    pub(crate) ids: Vec<(ClusterGroup, &'a str)>,
    /// Further groups that all these interfaces have.
    pub(crate) others: Vec<String>,
    /// Addresses of the interfaces that share these security groups; never empty.
    pub(crate) samples: Vec<IpAddr>,
}

impl AttachedGroups<'_> {
    /// Returns one member address per family. That is enough, because rules treat all members alike.
    pub(crate) fn local_addresses(&self) -> Vec<IpNet> {
        let v4 = self.samples.iter().copied().find(IpAddr::is_ipv4);
        let mut v6 = self.samples.iter().copied().find(IpAddr::is_ipv6);
        // Members without an IPv6 address get a made-up one, so that IPv6 rules can still be evaluated.
        if v6.is_none()
            && let Some(IpAddr::V4(address)) = v4
        {
            v6 = Some(documentation_ipv6(address));
        }
        v4.into_iter().chain(v6).map(IpNet::from).collect()
    }
}

/// Embeds an IPv4 address in the IPv6 documentation prefix, for a member that has no IPv6 address.
pub(crate) fn documentation_ipv6(address: Ipv4Addr) -> IpAddr {
    let [a, b, c, d] = address.octets();
    let high = u16::from_be_bytes([a, b]);
    let low = u16::from_be_bytes([c, d]);
    IpAddr::V6(Ipv6Addr::new(0x2001, 0x0db8, 0, 0, 0, 0, high, low))
}

/// Every known security group, with its rules and members.
pub(crate) struct ResolvedGroups<'a> {
    network: &'a Network,
    snapshot: &'a Snapshot,
    ids: BTreeMap<ClusterGroup, &'a str>,
    scope: MemberScope,
    /// A missing host has the groups that it ought to get.
    pub(crate) hosts: Vec<Host>,
    members: BTreeMap<String, Vec<IpNet>>,
    rules: Vec<GroupRule<'a>>,
}

/// A security group that exists and is not desired.
struct UndesiredGroup<'a> {
    name: &'a str,
    is_in_cluster_vpc: bool,
}

/// Selects the addresses to which a group reference resolves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberScope {
    /// The current members, or a placeholder if there are none.
    Current,
    /// The current members, plus a placeholder for a future member that has only this group.
    WithFuture,
    /// The current members and the missing hosts. An intended rule also names the hosts that have lost the group.
    WithMissing,
}

impl<'a> ResolvedGroups<'a> {
    /// Resolves the observed groups. The plan matches them to the desired ones.
    pub(crate) fn of(network: &'a Network, snapshot: &'a Snapshot, drift: &'a Plan) -> Self {
        Self::with_scope(MemberScope::Current, network, snapshot, drift)
    }

    /// Like [`ResolvedGroups::of`], with a choice of how group references resolve.
    pub(crate) fn with_scope(
        scope: MemberScope,
        network: &'a Network,
        snapshot: &'a Snapshot,
        drift: &'a Plan,
    ) -> Self {
        let ids = ClusterGroup::ALL.into_iter().filter_map(|group| {
            let key = ResourceKey::new(Kind::SecurityGroup, group.role());
            let mut id = drift.ids.iter().find(|(known, _)| *known == key).map(|(_, id)| id);
            // A group that the plan would replace still filters packets.
            if id.is_none() && scope == MemberScope::WithMissing {
                id = snapshot
                    .observed
                    .of(key.kind)
                    .find(|found| found.role() == Some(group.role()))
                    .map(|found| &found.id);
            }
            Some((group, id?.as_str()))
        });
        let ids: BTreeMap<ClusterGroup, &str> = ids.collect();

        let mut hosts = find_hosts(network, snapshot);
        hosts.retain(|host| host.state != HostState::Missing || scope == MemberScope::WithMissing);
        for host in hosts.iter_mut().filter(|host| host.state == HostState::Missing) {
            host.groups = host
                .role
                .intended_groups()
                .iter()
                .filter_map(|group| ids.get(group))
                .map(ToString::to_string)
                .collect();
        }
        let members = member_addresses_by_group(snapshot, &hosts);
        let mut groups = Self { network, snapshot, ids, scope, hosts, members, rules: Vec::new() };

        // Each group gets a distinct address that AWS reserves, which stands for a future member of only that group.
        if scope == MemberScope::WithFuture {
            for (index, group) in ClusterGroup::ALL.into_iter().enumerate() {
                let Some(id) = groups.id(group) else { continue };
                groups
                    .members
                    .entry(id.to_owned())
                    .or_default()
                    .push(IpAddr::V4(reserved_address(network, index)).into());
            }
        }

        groups.rules = groups.resolve_observed_rules();
        groups
    }

    /// Resolves the rules of the cluster's groups and of the foreign groups around it, once each and sorted by id.
    fn resolve_observed_rules(&self) -> Vec<GroupRule<'a>> {
        let snapshot = self.snapshot;
        let cluster_rules =
            snapshot.observed.of(Kind::SecurityGroupRule).filter(|resource| resource.condition != ResourceStatus::Gone);
        let cluster_rules = cluster_rules.filter_map(|resource| match &resource.spec {
            Spec::SecurityGroupRule(rule) => Some((resource.id.as_str(), rule)),
            _ => None,
        });
        let foreign_rules = snapshot.surroundings.groups.iter().flatten();
        let foreign_rules =
            foreign_rules.flat_map(|(_, neighbour)| neighbour.rules.iter().map(|(id, rule)| (id.as_str(), rule)));

        let mut rules: Vec<GroupRule<'a>> =
            cluster_rules.chain(foreign_rules).map(|(id, rule)| self.resolve_rule(id, rule)).collect();
        rules.sort_by_key(|rule| rule.id);
        rules.dedup_by_key(|rule| rule.id);
        rules
    }

    /// The id of a group that is desired, if it exists.
    pub(crate) fn id(&self, group: ClusterGroup) -> Option<&'a str> {
        self.ids.get(&group).copied()
    }

    /// Returns the groups of a host whose rules were not read. Those of an endpoint are read with it.
    pub(crate) fn unread_groups(&self, host: &Host) -> Vec<String> {
        let is_unread = |id: &&String| !matches!(host.role, HostRole::Endpoint(_)) && !self.is_read(id);
        host.groups.iter().filter(is_unread).cloned().collect()
    }

    /// Whether the snapshot has the group with this id, and so its rules.
    pub(crate) fn is_read(&self, id: &str) -> bool {
        self.foreign(id).is_some()
    }

    /// Returns the rules of the given security groups in one direction.
    pub(crate) fn rules_of(&self, ids: &[&str], direction: Direction) -> Vec<&GroupRule<'a>> {
        self.rules
            .iter()
            .filter(|resolved| resolved.rule.direction == direction && ids.contains(&resolved.group))
            .collect()
    }

    /// Returns the traffic that the readable rules of these groups allow for the interfaces at `locals`.
    pub(crate) fn admitted(&self, ids: &[&str], direction: Direction, locals: &[IpNet]) -> PacketSet {
        let forms = self.rules_of(ids, direction).into_iter().filter_map(|rule| rule.form.as_ref().ok());
        PacketSet::of(&forms.map(|form| form.block(direction, locals)).collect::<Vec<_>>())
    }

    /// Returns the intended rules of these groups. All other traffic is denied.
    pub(crate) fn intended_rules(&self, groups: &[ClusterGroup], direction: Direction) -> Vec<IntendedRule<'a>> {
        let rules = self.network.rules().iter();
        let rules = rules.filter(|rule| rule.direction == direction && groups.contains(&rule.group));
        rules.map(|rule| IntendedRule { rule, form: self.intended(rule) }).collect()
    }

    /// Returns the `denied` rows of cluster.yaml for a group, with the packets that they forbid.
    pub(crate) fn denied(&self, group: ClusterGroup) -> Vec<(&'a DeniedTraffic, PacketSet)> {
        let members = |group| self.id(group).map(|id| self.members_of(id)).unwrap_or_default();
        let rows = self.network.denied().iter().filter(|row| row.to == group);
        rows.map(|row| (row, row.forbidden(&members))).collect()
    }

    pub(crate) fn intended(&self, rule: &TrafficRule) -> RuleTraffic {
        let remotes = match rule.other {
            RulePeer::Cidr(cidr) => vec![IpNet::V4(cidr)],
            RulePeer::Group(group) => self.intended_members(group),
            RulePeer::Foreign(id) => self.members_of(&id.to_string()),
        };
        RuleTraffic::of_packets(rule.packets, remotes)
    }

    /// Returns the addresses that the specification means by one of its groups.
    pub(crate) fn intended_members(&self, group: ClusterGroup) -> Vec<IpNet> {
        let mut members = self.id(group).map(|id| self.members_of(id)).unwrap_or_default();
        if self.scope == MemberScope::WithMissing {
            members.extend(addresses_of(
                self.hosts.iter().filter(|host| host.role == HostRole::of(group) && host.is_required),
            ));
        }
        members
    }

    /// Returns the groups of a role, with sample addresses of their interfaces.
    pub(crate) fn attached(&self, role: HostRole) -> AttachedGroups<'a> {
        let groups = role.intended_groups().to_vec();
        let ids: Vec<(ClusterGroup, &'a str)> =
            groups.iter().filter_map(|group| Some((*group, self.id(*group)?))).collect();

        let hosts = || self.hosts.iter().filter(|host| host.role == role);
        let mut others = hosts().next().map(|host| host.groups.clone()).unwrap_or_default();
        others.retain(|id| ids.iter().all(|(_, own)| own != id) && hosts().all(|host| host.groups.contains(id)));

        let mut samples = self.sample_members(&ids);
        samples.sort_unstable();
        AttachedGroups { groups, ids, others, samples: samples.iter().map(first_host).collect() }
    }

    /// Returns the members that all these groups share. Rules need some address to be evaluated against, so the
    /// fallbacks are the members of the last group, and then a placeholder.
    fn sample_members(&self, ids: &[(ClusterGroup, &str)]) -> Vec<IpNet> {
        let members_per_group: Vec<Vec<IpNet>> = ids.iter().map(|(_, id)| self.members_of(id)).collect();
        let (Some(first), Some(last)) = (members_per_group.first(), members_per_group.last()) else {
            return vec![IpAddr::V4(reserved_address(self.network, 0)).into()];
        };
        let is_in_every_group = |address: &IpNet| members_per_group.iter().all(|members| members.contains(address));
        let shared: Vec<IpNet> = first.iter().copied().filter(is_in_every_group).collect();
        if shared.is_empty() { last.clone() } else { shared }
    }

    /// Returns the addresses of a group's members, with a placeholder for future members where one is needed.
    pub(crate) fn members_of(&self, id: &str) -> Vec<IpNet> {
        let mut members = self.members.get(id).cloned().unwrap_or_default();
        if let Some(placeholder) = self.future_member_of(id, &members) {
            members.push(IpAddr::V4(placeholder).into());
        }
        members
    }

    /// Returns an address that no host can have, which stands for the members that a group may get. It is `None` if the
    /// group needs no such placeholder, or does not exist.
    fn future_member_of(&self, id: &str, members: &[IpNet]) -> Option<Ipv4Addr> {
        if let Some((_, placeholder)) = self.declared_foreign_groups().find(|(declared, _)| declared.to_string() == id)
        {
            return Some(placeholder);
        }
        // One of the cluster's own groups needs a placeholder only while it is empty.
        if let Some(index) = ClusterGroup::ALL.iter().position(|group| self.id(*group) == Some(id)) {
            return members.is_empty().then(|| reserved_address(self.network, index));
        }
        match self.foreign(id) {
            Some(group) if group.is_in_cluster_vpc => Some(self.same_vpc_placeholder()),
            Some(_) => Some(OTHER_VPC_PLACEHOLDER),
            // Foreign groups were not queried, so this one may exist.
            None if self.snapshot.surroundings.groups.is_none() => Some(OTHER_VPC_PLACEHOLDER),
            None => None,
        }
    }

    /// Returns an unassignable address that represents any member of a foreign group in the cluster's VPC.
    fn same_vpc_placeholder(&self) -> Ipv4Addr {
        self.network.vpc().broadcast()
    }

    /// Returns the foreign groups that extra rules name. Each gets its own placeholder address, so that rules for
    /// different groups stay distinct.
    fn declared_foreign_groups(&self) -> impl Iterator<Item = (GroupId, Ipv4Addr)> {
        let ids = self.network.extra_rules().iter().filter_map(|rule| match rule.other {
            RulePeer::Foreign(id) => Some(id),
            RulePeer::Cidr(_) | RulePeer::Group(_) => None,
        });
        ids.zip((OTHER_VPC_PLACEHOLDER.to_bits() + 1..).map(Ipv4Addr::from_bits))
    }

    /// Returns the placeholders of the cluster's groups that have no members.
    pub(crate) fn empty_group_placeholders(&self) -> Vec<IpNet> {
        self.ids.values().filter(|id| !self.members.contains_key(**id)).flat_map(|id| self.members_of(id)).collect()
    }

    /// Returns all placeholders for future members. No host has these addresses, so they cannot serve as witnesses.
    pub(crate) fn placeholder_addresses(&self) -> Vec<IpNet> {
        let group_indexes = 0..ClusterGroup::ALL.len();
        let per_group = group_indexes
            .map(|index| reserved_address(self.network, index))
            .chain(self.declared_foreign_groups().map(|(_, address)| address));
        per_group
            .chain([self.same_vpc_placeholder(), OTHER_VPC_PLACEHOLDER])
            .map(|address| IpAddr::V4(address).into())
            .collect()
    }

    /// Looks up a group that the specification lacks: first among the cluster's resources, then among those around it.
    fn foreign(&self, id: &str) -> Option<UndesiredGroup<'a>> {
        let observed = self.snapshot.observed.of(Kind::SecurityGroup).find(|group| group.id == id);
        if let Some(found) = observed {
            return Some(UndesiredGroup { name: &found.name, is_in_cluster_vpc: true });
        }
        let neighbours = self.snapshot.surroundings.groups.as_ref()?;
        let neighbour = neighbours.get(id)?;
        let is_in_cluster_vpc = self.snapshot.observed.of(Kind::Vpc).any(|vpc| vpc.id == neighbour.vpc);
        Some(UndesiredGroup { name: &neighbour.name, is_in_cluster_vpc })
    }

    fn resolve_rule(&self, id: &'a str, rule: &'a SecurityGroupRule) -> GroupRule<'a> {
        let group = match &rule.group {
            Reference::Id(id) => id.as_str(),
            Reference::Key(key) => key.role.as_str(),
        };
        GroupRule { id, group, rule, peer: self.peer(&rule.peer), form: self.resolve_traffic(rule) }
    }

    fn peer(&self, peer: &'a Peer) -> RulePeerKind<'a> {
        let id = match peer {
            Peer::Cidr(_) => return RulePeerKind::Addresses,
            Peer::PrefixList(_) => return RulePeerKind::List,
            // A key names a group of the specification. One that exists is referred to by its id.
            Peer::Group(Reference::Key(_)) => return RulePeerKind::Gone,
            Peer::Group(Reference::Id(id)) => id,
        };
        if let Some((group, _)) = self.ids.iter().find(|(_, known)| *known == id) {
            return RulePeerKind::Own(*group);
        }
        match self.foreign(id) {
            Some(group) => RulePeerKind::Foreign(group.name),
            // Without a listing of the foreign groups, nothing shows that this one is gone.
            None if self.snapshot.surroundings.groups.is_none() => RulePeerKind::Foreign(id),
            None => RulePeerKind::Gone,
        }
    }

    fn resolve_traffic(&self, rule: &SecurityGroupRule) -> Result<RuleTraffic, String> {
        let protocols =
            parse_protocols(&rule.protocol).ok_or_else(|| format!("{:?} is not a protocol", rule.protocol))?;
        let ports =
            parse_ports(&protocols, rule.ports).ok_or_else(|| format!("{:?} is not a port range", rule.ports))?;
        let remotes = match &rule.peer {
            Peer::Cidr(cidr) => vec![cidr.parse().map_err(|_| format!("{cidr:?} is not a CIDR block"))?],
            Peer::Group(group) => self.members_of(&group.to_string()),
            list @ Peer::PrefixList(id) => {
                let entries = self.snapshot.surroundings.addresses_of(list);
                entries.ok_or_else(|| format!("the entries of {id} are not known"))?
            }
        };
        Ok(RuleTraffic { protocols, ports, remotes })
    }
}

/// Returns one of the VPC addresses that AWS reserves.
fn reserved_address(network: &Network, index: usize) -> Ipv4Addr {
    network.vpc().hosts().nth(index).unwrap_or(OTHER_VPC_PLACEHOLDER)
}

/// Returns an address in the block that an instance can have. AWS reserves the first four of a subnet.
pub(crate) fn first_host(block: &IpNet) -> IpAddr {
    if block.prefix_len() == block.max_prefix_len() {
        block.addr()
    } else {
        block.hosts().nth(3).unwrap_or(block.addr())
    }
}

/// Returns the member addresses by group id: those of the hosts, and of any other observed interface.
fn member_addresses_by_group(snapshot: &Snapshot, hosts: &[Host]) -> BTreeMap<String, Vec<IpNet>> {
    let mut members: BTreeMap<String, Vec<IpNet>> = BTreeMap::new();
    for host in hosts {
        host.groups.iter().for_each(|group| members.entry(group.clone()).or_default().extend(&host.addresses));
    }

    let of_hosts = BTreeSet::from_iter(addresses_of(hosts));
    for interface in snapshot.surroundings.interfaces.iter().flatten() {
        for address in interface.addresses.iter().copied().map(IpNet::from).filter(|one| !of_hosts.contains(one)) {
            interface.groups.iter().for_each(|group| members.entry(group.clone()).or_default().push(address));
        }
    }
    members
}
