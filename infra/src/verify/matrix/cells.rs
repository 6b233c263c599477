//! Fills the cells of the matrix, with an entry for each rule that concerns a source.
//!
//! Intended traffic is followed end to end with its replies. Unintended traffic is what the security groups admit
//! beyond that, and is followed through the receiver's ACL and routes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{PacketBlock, PacketSet, TCP, all_addresses};

use super::sources::{Source, SourceKind, peer_name};
use super::{HTTPS, ObservedNetwork, Role, TrafficEntry, TrafficState, ports_label};
use crate::network::{ClusterGroup, Network};
use crate::plan::Plan;
use crate::resource::{Direction, Kind};
use crate::verify::layers::flows::{FlowLocation, SubnetTier, intended_flows};
use crate::verify::layers::groups::{GroupRule, IntendedRule, ResolvedGroups, RuleTraffic};
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::paths::PathEvaluator;
use crate::verify::owner::find_traffic_obstacles;
use crate::verify::snapshot::SnapshotQuery;

/// A role that accepts connections, with its inbound rules.
pub(super) struct Receiver<'a> {
    pub(super) role: Role,
    pub(super) intended: Vec<IntendedRule<'a>>,
    /// The observed rules.
    pub(super) rules: Vec<GroupRule<'a>>,
    addresses: Vec<IpNet>,
    /// The packets that the intended rules admit.
    specified: PacketSet,
    /// The packets that the observed rules admit; none if the role's resources are missing.
    admitted: PacketSet,
}

impl Receiver<'_> {
    pub(super) fn unintended_packets(&self, rule: &RuleTraffic) -> PacketSet {
        rule.packets(Direction::In, &self.addresses).difference(&self.specified)
    }
}

/// Returns the load balancer, if the cluster has one, and the nodes.
pub(super) fn receivers<'a>(seen: ObservedNetwork<'_>, plan: &Plan, groups: &ResolvedGroups<'a>) -> Vec<Receiver<'a>> {
    let lookup = ResourceIndex::between(seen.desired, &seen.snapshot.observed, plan);
    let mut receivers = Vec::new();
    for unit in groups.units(seen.desired) {
        let is_balancer = unit.groups.contains(&ClusterGroup::LoadBalancer);
        if is_balancer && !seen.network.has_load_balancer() {
            continue;
        }

        let ids: Vec<&str> = unit.ids.iter().map(|(_, id)| *id).collect();
        let addresses = unit.addresses_in_each_subnet(seen.network);
        let intended = groups.intended_rules(&unit.groups, Direction::In);
        let blocks: Vec<PacketBlock> = intended.iter().map(|one| one.form.block(Direction::In, &addresses)).collect();
        // A load balancer that does not exist admits nothing, whatever its security group allows.
        let is_missing = is_balancer && lookup.by_role(Kind::LoadBalancer, "main").is_none();
        receivers.push(Receiver {
            role: if is_balancer { Role::LoadBalancer } else { Role::Nodes },
            rules: groups.rules_of(&ids, Direction::In).into_iter().cloned().collect(),
            specified: PacketSet::of(&blocks),
            admitted: if is_missing { PacketSet::none() } else { groups.admitted(&ids, Direction::In, &addresses) },
            intended,
            addresses,
        });
    }
    receivers.sort_by_key(|receiver| receiver.role);
    receivers
}

/// The effect of the ACLs and routes between two security groups.
struct PathEffect<'a> {
    /// The intended requests that fail.
    blocked: &'a PacketSet,
    deliverable: PacketSet,
}

/// Returns all entries, in the order of the rows and columns.
pub(super) fn entries(
    seen: ObservedNetwork<'_>,
    plan: &Plan,
    receivers: &[Receiver<'_>],
    sources: &[Source],
) -> Vec<TrafficEntry> {
    let paths = PathEvaluator::of(seen.network, seen.snapshot, seen.desired, plan);
    let blocked = paths.blocked_requests().union(&blocked_by_owner(seen));

    let mut entries = Vec::new();
    for receiver in receivers {
        let tier = if receiver.role == Role::LoadBalancer { SubnetTier::Public } else { SubnetTier::Private };
        let path = PathEffect { blocked: &blocked, deliverable: paths.deliverable_packets(tier, &receiver.addresses) };
        for (index, source) in sources.iter().enumerate() {
            let is_balancer_to_itself = source.kind == SourceKind::Balancer && receiver.role == Role::LoadBalancer;
            if !is_balancer_to_itself {
                entries.extend(intended_entries(index, source, receiver, &path));
                entries.extend(unintended_entries(index, source, receiver, &path));
            }
        }
    }
    if let Some(nodes) = sources.iter().position(|source| source.kind == SourceKind::Nodes) {
        entries.extend(outbound_entries(nodes, seen.network, &blocked));
    }

    merge_equal_ports(entries)
}

/// Returns the intended requests that the owner of an existing VPC blocks. Each obstacle has only one sample packet,
/// which is widened to all traffic between the same subnets on the same port.
fn blocked_by_owner(seen: ObservedNetwork<'_>) -> PacketSet {
    let is_existing_vpc = seen.network.vpc_id().is_some();
    let was_owner_queried = seen.snapshot.surroundings.was_taken(SnapshotQuery::Neighbours);
    if !is_existing_vpc || !was_owner_queried {
        return PacketSet::none();
    }

    let subnet_of = |address| vec![widen_to_subnet(seen.network, address)];
    let service_ports = intended_ports(seen.network);
    let mut blocks = Vec::new();
    for obstacle in find_traffic_obstacles(seen.network, &seen.snapshot.observed.found) {
        if !obstacle.is_blocked {
            continue;
        }
        // An obstacle without a sample is the security group of a VPC endpoint, which blocks the nodes' HTTPS.
        let Some(packet) = obstacle.packet else {
            blocks.push(https_block());
            continue;
        };
        // The sample is either a request to one of our ports, or the reply to one.
        let request = if service_ports.contains(&packet.destination_port) { packet } else { packet.reply() };
        blocks.push(PacketBlock {
            protocols: request.protocol..=request.protocol,
            destination_ports: request.destination_port..=request.destination_port,
            ..PacketBlock::between(subnet_of(request.source), subnet_of(request.destination))
        });
    }
    PacketSet::of(&blocks)
}

/// Returns the cluster's subnet that holds `address`, or only the address if none does.
fn widen_to_subnet(network: &Network, address: IpAddr) -> IpNet {
    let mut subnets = network.zones().iter().flat_map(|zone| [zone.private, zone.public]).map(IpNet::V4);
    subnets.find(|subnet| subnet.contains(&address)).unwrap_or(IpNet::from(address))
}

fn intended_ports(network: &Network) -> BTreeSet<u16> {
    let ports = network.ports();
    BTreeSet::from([ports.api, ports.peer, ports.gossip, network.draft().listener_port(), HTTPS])
}

fn https_block() -> PacketBlock {
    let anything = PacketBlock::between(all_addresses(), all_addresses());
    PacketBlock { protocols: TCP..=TCP, destination_ports: HTTPS..=HTTPS, ..anything }
}

/// Builds an entry for the source with this index. `TrafficMatrix::of` fills in `from` once the names are redacted.
fn entry(source: usize, to: Role, traffic: &RuleTraffic, state: TrafficState, packets: PacketSet) -> TrafficEntry {
    let traffic = RuleTraffic { remotes: Vec::new(), ..traffic.clone() };
    TrafficEntry {
        source,
        from: String::new(),
        to,
        ports: ports_label(&traffic),
        state,
        traffic: Some(traffic),
        packets,
    }
}

/// Returns an entry for each specified rule that lets `source` reach the receiver. `index` is the source's row.
fn intended_entries(
    index: usize,
    source: &Source,
    receiver: &Receiver<'_>,
    path: &PathEffect<'_>,
) -> Vec<TrafficEntry> {
    let mut entries = Vec::new();
    for IntendedRule { form, .. } in &receiver.intended {
        let packets = form.packets(Direction::In, &receiver.addresses).intersection(&source.packets);
        if packets.is_empty() {
            continue;
        }

        let refused_by_groups = packets.difference(&receiver.admitted);
        let blocked_on_path = packets.intersection(path.blocked);
        let failing = refused_by_groups.union(&blocked_on_path);
        let is_outside = source.kind.is_outside_vpc();
        entries.push(if !failing.is_empty() {
            entry(index, receiver.role, form, TrafficState::Blocked, failing)
        } else if is_outside && !packets.overlaps(&path.deliverable) {
            entry(index, receiver.role, form, TrafficState::Unrouted, packets)
        } else {
            entry(index, receiver.role, form, TrafficState::Allowed, packets)
        });
    }
    entries
}

/// Returns an entry for each rule that admits more from `source` than is specified. `index` is the source's row.
fn unintended_entries(
    index: usize,
    source: &Source,
    receiver: &Receiver<'_>,
    path: &PathEffect<'_>,
) -> Vec<TrafficEntry> {
    let mut entries = Vec::new();
    for rule in &receiver.rules {
        let Ok(form) = &rule.form else {
            // An unreadable rule has a row of its own, which is named after its peer and has no addresses.
            if source.addresses.is_empty() && source.name == peer_name(rule) {
                entries.push(unknown_entry(index, receiver.role, rule));
            }
            continue;
        };
        let packets = receiver.unintended_packets(form).intersection(&source.packets);
        if packets.is_empty() {
            continue;
        }

        let arriving = packets.intersection(&path.deliverable);
        entries.push(if arriving.is_empty() {
            entry(index, receiver.role, form, TrafficState::Filtered, packets)
        } else {
            entry(index, receiver.role, form, TrafficState::Open, arriving)
        });
    }
    entries
}

fn unknown_entry(source: usize, to: Role, rule: &GroupRule<'_>) -> TrafficEntry {
    let traffic = RuleTraffic::of(rule.rule, Vec::new());
    let ports = traffic.as_ref().map_or_else(|| "unreadable".to_owned(), ports_label);
    let state = TrafficState::Unknown;
    TrafficEntry { source, from: String::new(), to, ports, state, traffic, packets: PacketSet::none() }
}

/// Returns the connections that the nodes must be able to open.
fn outbound_entries(nodes_row: usize, network: &Network, blocked: &PacketSet) -> Vec<TrafficEntry> {
    let mut entries = Vec::new();
    for flow in intended_flows(network) {
        let is_from_nodes = matches!(flow.from.group, Some(ClusterGroup::Nodes | ClusterGroup::Monitoring));
        // The flows without a rule are HTTPS to AWS services, NTP and DNS. An existing VPC has to carry only HTTPS.
        let is_https = flow.request.destination_ports == (HTTPS..=HTTPS);
        let is_required_outbound = match flow.rule {
            Some(_) => flow.to.place == FlowLocation::Outside,
            None => network.vpc_id().is_none() || is_https,
        };
        if !is_from_nodes || !is_required_outbound {
            continue;
        }

        let PacketBlock { protocols, destination_ports: ports, .. } = flow.request.clone();
        let traffic = RuleTraffic { protocols, ports, remotes: Vec::new() };
        let packets = PacketSet::of(&[flow.request]);
        let failing = packets.intersection(blocked);
        entries.push(if failing.is_empty() {
            entry(nodes_row, Role::Outbound, &traffic, TrafficState::Allowed, packets)
        } else {
            entry(nodes_row, Role::Outbound, &traffic, TrafficState::Blocked, failing)
        });
    }
    entries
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
    // The entry that stays also takes over the packets of its equally urgent duplicates.
    entries.dedup_by(|later, first| {
        let is_same = key(later) == key(first);
        if is_same && later.state == first.state {
            first.packets = first.packets.union(&later.packets);
        }
        is_same
    });
    entries
}
