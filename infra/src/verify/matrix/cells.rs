//! Fills the cells of the matrix, with an entry for each rule that concerns a source.
//!
//! It only sorts each rule's packets by what `layers::delivery` says of them. Intended traffic needs its replies, and
//! unintended traffic is open as soon as it arrives.

use ipnet::IpNet;
use packets::{ICMP, PacketBlock, PacketSet, TCP};

use super::sources::{Source, SourceKind, peer_name};
use super::{Role, TrafficEntry, TrafficState, ports_label};
use crate::network::{Network, non_public_cidrs};
use crate::resource::Direction;
use crate::verify::layers::delivery::{Effect, Leg, Place};
use crate::verify::layers::flows::FlowLocation;
use crate::verify::layers::groups::{GroupRule, IntendedRule, ResolvedGroups, RuleTraffic, documentation_ipv6};
use crate::verify::layers::hosts::{Host, HostRole, addresses_of};
use crate::verify::layers::paths::Reachability;
use crate::verify::layers::routes::packets_from;
use crate::verify::owner::hindered_flows;

/// A role that accepts connections, with its inbound rules.
pub(super) struct Receiver<'a> {
    pub(super) role: Role,
    pub(super) intended: Vec<IntendedRule<'a>>,
    /// The rules of the attached groups, each with the packets that it admits beyond the specification.
    pub(super) rules: Vec<(GroupRule<'a>, PacketSet)>,
    /// The attached groups whose rules the source lacks.
    pub(super) unread_groups: Vec<String>,
    addresses: Vec<IpNet>,
}

/// Returns the load balancer, if the cluster has one, and the nodes.
pub(super) fn receivers<'a>(groups: &ResolvedGroups<'a>, reachability: &Reachability) -> Vec<Receiver<'a>> {
    let mut receivers = Vec::new();
    for (role, host_role) in [(Role::LoadBalancer, HostRole::Balancer), (Role::Nodes, HostRole::Node)] {
        let hosts: Vec<&Host> = groups.hosts.iter().filter(|host| host.role == host_role).collect();
        if hosts.is_empty() {
            continue;
        }

        let with_excess = |rule: &GroupRule<'a>| {
            let mut members =
                addresses_of(hosts.iter().copied().filter(|host| host.groups.iter().any(|id| id == rule.group)));
            // A made-up address lets IPv6 rules be shown before a host has one.
            if let Some(IpNet::V4(first)) = members.first() {
                members.push(documentation_ipv6(first.addr()).into());
            }
            let admitted = rule.form.as_ref().map_or(PacketSet::none(), |form| form.packets(Direction::In, &members));
            (rule.clone(), admitted.difference(&reachability.specified).difference(&reachability.ignored))
        };
        let ids: Vec<&str> = hosts.iter().flat_map(|host| &host.groups).map(String::as_str).collect();
        receivers.push(Receiver {
            role,
            intended: groups.intended_rules(host_role.intended_groups(), Direction::In),
            rules: groups.rules_of(&ids, Direction::In).into_iter().map(with_excess).collect(),
            unread_groups: hosts.iter().flat_map(|host| groups.unread_groups(host)).collect(),
            addresses: reachability.delivery.addresses(host_role),
        });
    }
    receivers
}

/// Sorts packets into states.
struct Classifier<'a> {
    reachability: &'a Reachability,
    /// The intended requests, with the source ports that their senders use.
    requests: PacketSet,
    /// The requests that must arrive and do not.
    blocked: PacketSet,
    /// The requests that are dropped, or whose replies are.
    failing: PacketSet,
    hidden: PacketSet,
    balancer_admits_nobody: bool,
}

type Parts = Vec<(TrafficState, PacketSet)>;

impl<'a> Classifier<'a> {
    fn of(network: &Network, reachability: &'a Reachability) -> Self {
        let delivery = &reachability.delivery;
        let by_owner = hindered_flows(network, delivery);
        let obstacles = reachability.blockages.iter().chain(by_owner.iter().map(|flow| &flow.obstacles)).flatten();
        let requests: Vec<PacketBlock> = reachability.flows.iter().map(|flow| flow.request.clone()).collect();
        Self {
            reachability,
            requests: PacketSet::of(&requests),
            blocked: PacketSet::union_of(obstacles.filter(|one| one.effect == Effect::Drops).map(|one| &one.requests)),
            failing: delivery.requests(|obstacle| obstacle.effect == Effect::Drops),
            hidden: delivery.requests(|obstacle| obstacle.effect == Effect::Hides),
            balancer_admits_nobody: network.balancer_admits_nobody(),
        }
    }

    fn intended(&self, traffic: &RuleTraffic, source: &Source, packets: &PacketSet) -> Parts {
        let mut blocked = packets.intersection(&self.blocked);
        let mut sent = packets.difference(&self.reachability.ignored);
        if traffic.protocols == (ICMP..=ICMP) {
            // ICMP opens no connection, so no flow covers it.
            blocked = sent.intersection(&self.reachability.delivery.requests(|obstacle| {
                obstacle.is_at_cluster_host() && obstacle.place == Place::Receiver && obstacle.effect == Effect::Drops
            }));
        } else if sent.overlaps(&self.requests) {
            sent = sent.intersection(&self.requests);
        } else {
            // No host of the cluster's flows uses the rule, as in a cluster of one node.
            return vec![(TrafficState::Blocked, blocked), (TrafficState::Allowed, packets.clone())];
        }
        if source.kind == SourceKind::Internet {
            sent = sent.difference(&packets_from(non_public_cidrs()));
        }

        let passing = sent.difference(&self.failing);
        vec![
            (TrafficState::Blocked, blocked),
            (TrafficState::Unknown, passing.intersection(&self.hidden)),
            (TrafficState::Allowed, passing),
            (TrafficState::Unrouted, packets.clone()),
        ]
    }

    fn unintended(&self, packets: PacketSet) -> Parts {
        let dropped = self.reachability.delivery.requests(|one| one.leg != Leg::Reply && one.effect == Effect::Drops);
        vec![
            (TrafficState::Open, self.reachability.arriving(&packets)),
            (TrafficState::Unknown, packets.difference(&dropped)),
            (TrafficState::Filtered, packets),
        ]
    }

    /// Returns the entries of one cell. `row` is the index of `source`.
    fn cell(&self, row: usize, source: &Source, receiver: &Receiver<'_>) -> Vec<TrafficEntry> {
        let mut entries = Vec::new();
        let has_clients = receiver.role != Role::LoadBalancer || !self.balancer_admits_nobody;
        for IntendedRule { form, .. } in receiver.intended.iter().filter(|_| has_clients) {
            let packets = form.packets(Direction::In, &receiver.addresses).intersection(&source.packets);
            entries.extend(entry(row, receiver.role, Some(form), self.intended(form, source, &packets)));
        }

        // What cannot be read has a row of its own, which has its name and no addresses.
        let is_row_of = |name: &String| source.addresses.is_empty() && source.name == *name;
        let unknown = |traffic: Option<RuleTraffic>| {
            entry(row, receiver.role, traffic.as_ref(), vec![(TrafficState::Unknown, PacketSet::all())])
        };
        for (rule, excess) in &receiver.rules {
            let packets = excess.intersection(&source.packets);
            entries.extend(match &rule.form {
                Ok(form) if !packets.is_empty() => entry(row, receiver.role, Some(form), self.unintended(packets)),
                Err(_) if is_row_of(&peer_name(rule)) => unknown(RuleTraffic::of(rule.rule, Vec::new())),
                _ => None,
            });
        }
        if receiver.unread_groups.iter().any(is_row_of) {
            entries.extend(unknown(None));
        }
        entries
    }

    /// Returns the connections that the nodes must be able to open.
    fn outbound(&self, row: usize, nodes: &Source) -> Vec<TrafficEntry> {
        let mut entries = Vec::new();
        for flow in &self.reachability.flows {
            let is_from_nodes = flow.from.group.map(HostRole::of) == Some(HostRole::Node);
            if is_from_nodes && (flow.rule.is_none() || flow.to.place == FlowLocation::Outside) {
                let PacketBlock { protocols, destination_ports: ports, .. } = flow.request.clone();
                let traffic = RuleTraffic { protocols, ports, remotes: Vec::new() };
                let parts = self.intended(&traffic, nodes, &PacketSet::of(std::slice::from_ref(&flow.request)));
                entries.extend(entry(row, Role::Outbound, Some(&traffic), parts));
            }
        }
        entries
    }
}

/// Returns all entries, in the order of the rows and columns.
pub(super) fn entries(
    network: &Network,
    reachability: &Reachability,
    receivers: &[Receiver<'_>],
    sources: &[Source],
) -> Vec<TrafficEntry> {
    let classifier = Classifier::of(network, reachability);
    let mut entries = Vec::new();
    for (row, source) in sources.iter().enumerate() {
        for receiver in receivers {
            let is_balancer_to_itself = source.kind == SourceKind::Balancer && receiver.role == Role::LoadBalancer;
            if !is_balancer_to_itself {
                entries.extend(classifier.cell(row, source, receiver));
            }
        }
        if source.kind == SourceKind::Nodes {
            entries.extend(classifier.outbound(row, source));
        }
    }
    merge_equal_ports(entries)
}

/// Builds an entry, unless it has no packets. `TrafficMatrix::of` fills in `from` once the names are redacted.
fn entry(source: usize, to: Role, traffic: Option<&RuleTraffic>, parts: Parts) -> Option<TrafficEntry> {
    let traffic = traffic.map(|traffic| RuleTraffic { remotes: Vec::new(), ..traffic.clone() });
    let ports = traffic.as_ref().map_or_else(|| "unreadable".to_owned(), ports_label);
    let state = parts.iter().filter(|(_, packets)| !packets.is_empty()).map(|(state, _)| *state).max()?;
    Some(TrafficEntry { source, from: String::new(), to, ports, state, traffic, parts })
}

/// Sorts the entries, and keeps the most urgent one of those with the same ports in a cell.
fn merge_equal_ports(mut entries: Vec<TrafficEntry>) -> Vec<TrafficEntry> {
    let key = |entry: &TrafficEntry| {
        let range = entry.traffic.as_ref().map(|traffic| {
            let protocol = *traffic.protocols.start();
            // ICMP has a lower number than TCP and UDP, but is listed after them.
            let is_listed_last = protocol < TCP;
            (is_listed_last, protocol, *traffic.ports.start(), *traffic.ports.end())
        });
        (entry.source, entry.to, range)
    };
    entries.sort_by_key(|entry| (key(entry), std::cmp::Reverse(entry.state)));
    // The entry that stays also takes over the packets of its duplicates.
    entries.dedup_by(|later, first| {
        let is_same = key(later) == key(first);
        if is_same {
            first.parts.append(&mut later.parts);
        }
        is_same
    });
    entries
}
