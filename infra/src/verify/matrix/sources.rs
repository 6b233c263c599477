//! Divides all addresses into the rows of the matrix.
//!
//! An address belongs to the narrowest source that has it: the members of a security group, then the blocks that rules
//! and routes name, the VPC among them, and finally the internet.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use ipnet::IpNet;
use packets::PacketSet;

use super::cells::Receiver;
use crate::network::{ClusterGroup, Network, PRIVATE_CIDRS, RulePeer};
use crate::resource::Peer;
use crate::verify::layers::groups::{GroupRule, ResolvedGroups, RulePeerKind};
use crate::verify::layers::hosts::{HostRole, addresses_of};
use crate::verify::layers::internet::is_internet;
use crate::verify::layers::routes::packets_from;

/// The most rows for blocks that only unintended rules name. Further blocks count as part of the source around them.
const MAX_UNINTENDED_BLOCKS: usize = 8;

/// A row of the matrix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) name: String,
    pub(crate) kind: SourceKind,
    /// The addresses, with those of the narrower sources among them.
    pub(crate) addresses: Vec<IpNet>,
    /// All packets from the addresses that belong to no narrower source.
    pub(crate) packets: PacketSet,
}

/// Where a source is, from the outside inwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SourceKind {
    Internet,
    /// Private addresses that are not known to be in the VPC.
    Network,
    Vpc,
    /// The members of a security group that is not the cluster's.
    Group,
    Balancer,
    Nodes,
}

impl SourceKind {
    pub(crate) const fn is_outside_vpc(self) -> bool {
        matches!(self, Self::Internet | Self::Network)
    }
}

impl Source {
    fn new(name: &str, kind: SourceKind, addresses: Vec<IpNet>) -> Self {
        Self { name: name.to_owned(), kind, packets: packets_from(addresses.clone()), addresses }
    }
}

/// Returns the sources, which share no address, from the outside inwards.
pub(super) fn list(network: &Network, groups: &ResolvedGroups<'_>, receivers: &[Receiver<'_>]) -> Vec<Source> {
    let mut sources = Vec::new();
    let mut claimed = PacketSet::none();
    let mut add = |mut source: Source, claimed: &mut PacketSet| {
        source.packets = source.packets.difference(claimed);
        *claimed = claimed.union(&source.packets);
        let is_always_listed = matches!(source.kind, SourceKind::Balancer | SourceKind::Nodes);
        if is_always_listed || !source.packets.is_empty() {
            sources.push(source);
        }
    };

    // The narrowest come first, because each source takes its addresses from the later ones.
    for source in group_sources(network, groups, receivers) {
        add(source, &mut claimed);
    }
    // No host has a placeholder address, so those belong to none of the blocks.
    claimed = claimed.union(&packets_from(groups.placeholder_addresses()));
    let mut blocks = Vec::from_iter(named_blocks(network, receivers));
    blocks.sort_by_key(|block| (Reverse(block.prefix_len()), *block));
    for block in blocks {
        add(block_source(network, block), &mut claimed);
    }

    sources.extend(unreadable_rule_sources(receivers));
    sources.sort_by_key(|source| (source.kind, source.addresses.first().map(IpNet::prefix_len)));
    sources
}

/// Returns a source without addresses for the peer of each unreadable rule and for each unread group, as their row.
fn unreadable_rule_sources(receivers: &[Receiver<'_>]) -> Vec<Source> {
    let unread = receivers.iter().flat_map(|receiver| &receiver.rules).filter(|(rule, _)| rule.form.is_err());
    let groups = receivers.iter().flat_map(|receiver| receiver.unread_groups.clone());
    let names: BTreeSet<String> = unread.map(|(rule, _)| peer_name(rule)).chain(groups).collect();
    names.iter().map(|name| Source::new(name, SourceKind::Network, Vec::new())).collect()
}

/// Returns the name of the row for a rule whose peer is not a known block.
pub(super) fn peer_name(rule: &GroupRule<'_>) -> String {
    match (&rule.peer, &rule.rule.peer) {
        (RulePeerKind::Foreign(name), _) if !name.is_empty() => (*name).to_owned(),
        (_, Peer::Cidr(text) | Peer::PrefixList(text)) => text.clone(),
        (_, Peer::Group(group)) => group.to_string(),
    }
}

/// Returns the sources that are members of security groups: the nodes, the load balancer, the foreign groups in
/// intended rules, and then those in observed rules. A group may appear more than once.
fn group_sources(network: &Network, groups: &ResolvedGroups<'_>, receivers: &[Receiver<'_>]) -> Vec<Source> {
    let members = |group| groups.intended_members(group);
    let balancer = addresses_of(groups.hosts.iter().filter(|host| host.role == HostRole::Balancer));
    let mut nodes = [ClusterGroup::Nodes, ClusterGroup::Monitoring].map(members).concat();
    nodes.retain(|address| !balancer.contains(address));
    let mut sources = vec![Source::new("nodes", SourceKind::Nodes, nodes)];
    if network.has_load_balancer() {
        sources.push(Source::new("load balancer", SourceKind::Balancer, members(ClusterGroup::LoadBalancer)));
    }

    for receiver in receivers {
        for intended in &receiver.intended {
            if let RulePeer::Foreign(id) = intended.rule.other {
                sources.push(Source::new(&id.to_string(), SourceKind::Group, intended.form.remotes.clone()));
            }
        }
    }
    for (rule, _) in receivers.iter().flat_map(|receiver| &receiver.rules) {
        if let (RulePeerKind::Foreign(_), Ok(form)) = (&rule.peer, &rule.form) {
            sources.push(Source::new(&peer_name(rule), SourceKind::Group, form.remotes.clone()));
        }
    }
    sources
}

/// Returns the CIDR blocks that get a row: those of the specification, and some that unintended rules admit.
fn named_blocks(network: &Network, receivers: &[Receiver<'_>]) -> BTreeSet<IpNet> {
    let all_ipv4 = IpNet::default();
    let mut blocks = BTreeSet::from([all_ipv4]);
    // An existing VPC is not trusted as a whole, so no rule is about its block.
    if network.vpc_id().is_none() {
        blocks.insert(network.vpc().into());
    }
    blocks.extend(network.joined_routes().iter().map(|route| IpNet::V4(route.destination)));
    for intended in receivers.iter().flat_map(|receiver| &receiver.intended) {
        if let RulePeer::Cidr(block) = intended.rule.other {
            blocks.insert(block.into());
        }
    }

    let mut unintended = unintended_blocks(receivers);
    // A block without a row counts towards the row around it. For IPv6 that is `::/0`, which is added only if needed.
    if unintended.iter().any(|block| block.addr().is_ipv6()) {
        blocks.insert(IpNet::V6(ipnet::Ipv6Net::default()));
    }
    // A block that is large enough to count as the internet needs no row of its own.
    unintended.retain(|block| !blocks.contains(block) && !is_internet(&[*block], &[]));
    blocks.extend(unintended.into_iter().take(MAX_UNINTENDED_BLOCKS));
    blocks
}

/// Returns the source blocks of the rules that admit more than is specified.
fn unintended_blocks(receivers: &[Receiver<'_>]) -> BTreeSet<IpNet> {
    let mut unintended = BTreeSet::new();
    for (rule, excess) in receivers.iter().flat_map(|receiver| &receiver.rules) {
        if let (RulePeerKind::Addresses | RulePeerKind::List, Ok(form)) = (&rule.peer, &rule.form)
            && !excess.is_empty()
        {
            unintended.extend(form.remotes.iter().map(IpNet::trunc));
        }
    }
    unintended
}

/// Names and classifies a block. A public block counts as the internet only if the cluster faces the internet: in its
/// own VPC, or through a public load balancer.
fn block_source(network: &Network, block: IpNet) -> Source {
    let is_own_vpc = network.vpc_id().is_none();
    let vpc = IpNet::V4(network.vpc());
    let is_private = PRIVATE_CIDRS.iter().any(|private| private.contains(&block))
        || network.joined_routes().iter().any(|route| IpNet::V4(route.destination).contains(&block));
    let faces_internet = is_own_vpc || (network.has_load_balancer() && !network.is_internal());

    let kind = if network.known_vpc().is_some() && vpc.contains(&block) {
        SourceKind::Vpc
    } else if is_private || !faces_internet {
        SourceKind::Network
    } else {
        SourceKind::Internet
    };
    let is_all_ipv4 = block == IpNet::default();
    let name = match kind {
        SourceKind::Internet if is_all_ipv4 => "the internet",
        SourceKind::Network if is_all_ipv4 => "any address",
        SourceKind::Vpc if block == vpc => "the VPC",
        _ => &block.to_string(),
    };
    Source::new(name, kind, vec![block])
}
