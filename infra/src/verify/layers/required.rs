//! Says which intended packets must arrive, and so which obstacles are faults.
//!
//! A rule can allow more than the specification provides a way for, as from the internet to an internal load balancer.
//! In an existing VPC, only the cluster's own hosts are checked here, and `verify::owner` checks the rest.

use std::collections::BTreeMap;

use ipnet::{IpNet, Ipv4Net};
use packets::{PacketBlock, PacketSet, TCP, all_addresses};

use super::delivery::{Cause, Delivery, Effect, Obstacle, Place};
use super::flows::{
    FlowEndpoint, FlowLocation, HTTPS_PORT, IntendedFlow, SubnetTier, aws_services, intended_flows, subtract_cidrs,
};
use super::groups::ResolvedGroups;
use super::hosts::{HostRole, addresses_of};
use super::routes::{packets_from, packets_to};
use crate::network::{Network, RulePeer, non_public_cidrs};
use crate::resource::Direction;

/// Keeps the addresses in one zone's subnet, and those in no subnet of that tier, so that a moved host is not lost.
pub(crate) fn in_zone(network: &Network, tier: SubnetTier, zone: usize, mut addresses: Vec<IpNet>) -> Vec<IpNet> {
    let zone_of = |address: &IpNet| network.zones().iter().position(|one| IpNet::V4(tier.block(one)).contains(address));
    addresses.retain(|address| zone_of(address).is_none_or(|index| index == zone));
    addresses
}

/// Returns the intended flows with the addresses of hosts and services in place of whole subnets.
pub(super) fn narrowed_flows(network: &Network, groups: &ResolvedGroups<'_>, delivery: &Delivery) -> Vec<IntendedFlow> {
    let narrow = |end: &FlowEndpoint| match (end.group, end.place) {
        (Some(group), FlowLocation::Subnet(tier, zone)) => {
            in_zone(network, tier, zone, delivery.addresses(HostRole::of(group)))
        }
        _ => end.addresses.clone(),
    };
    let not_public =
        non_public_cidrs().into_iter().filter_map(|one| if let IpNet::V4(one) = one { Some(one) } else { None });
    let internet = subtract_cidrs(Ipv4Net::default(), &not_public.chain([network.vpc()]).collect::<Vec<_>>());

    let mut flows = intended_flows(network);
    for flow in &mut flows {
        flow.request.sources = narrow(&flow.from);
        flow.request.destinations = narrow(&flow.to);
        match flow.rule.map(|index| &network.rules()[index]) {
            Some(rule) if matches!(rule.other, RulePeer::Foreign(_)) => {
                narrow_to_members(flow, &groups.intended(rule).remotes);
            }
            Some(_) => {}
            None if network.vpc_id().is_none() && !network.is_offline() => {
                flow.request.destinations.clone_from(&internet);
            }
            None => flow.request.destinations = service_addresses(network, delivery, flow),
        }
    }
    flows
}

/// Narrows a flow to the members of the foreign group that its rule names. Without known members, they may be anywhere
/// in the VPC.
fn narrow_to_members(flow: &mut IntendedFlow, members: &[IpNet]) {
    let is_inbound = flow.only_direction == Some(Direction::In);
    let peers = if is_inbound { &mut flow.request.sources } else { &mut flow.request.destinations };
    // One address is the placeholder for future members.
    if members.len() > 1 {
        *peers = members.iter().copied().filter(|member| peers.iter().any(|block| block.contains(member))).collect();
    }
}

/// Returns the destinations of an outbound flow where the nodes need only AWS's services.
fn service_addresses(network: &Network, delivery: &Delivery, flow: &IntendedFlow) -> Vec<IpNet> {
    if flow.request.destination_ports != (HTTPS_PORT..=HTTPS_PORT) {
        return Vec::new();
    }
    let mut services = aws_services(network);
    if network.is_offline() {
        services.retain(|service| (*service == "s3") == (flow.to.place == FlowLocation::Outside));
    }
    let subnet = flow.from.addresses[0];
    services.into_iter().flat_map(|service| delivery.service_addresses(subnet, service)).collect()
}

/// Returns, for each flow, the parts of the obstacles that wrongly drop or divert it.
pub(super) fn blockages(
    network: &Network,
    groups: &ResolvedGroups<'_>,
    delivery: &Delivery,
    flows: &[IntendedFlow],
    ignored: &PacketSet,
) -> Vec<Vec<Obstacle>> {
    let ignored = ignored.union(&packets_from(addresses_of(delivery.hosts.iter().filter(|host| !host.is_required))));
    let intended =
        PacketSet::of(&flows.iter().map(|flow| flow.request.clone()).collect::<Vec<_>>()).difference(&ignored);
    let with_way = intended.difference(&without_way(network, delivery));
    // The specification names every route of its own VPC, so a detour is reported even if its end cannot be seen.
    let faults =
        || delivery.obstacles.iter().filter(|one| one.effect == Effect::Drops || matches!(one.cause, Cause::Route(_)));

    // Few obstacles touch any flow, so only those are tried flow by flow.
    let mut suspects = Vec::new();
    for obstacle in faults().filter(|obstacle| network.vpc_id().is_none() || obstacle.is_at_cluster_host()) {
        let needs_no_way = matches!(obstacle.cause, Cause::Groups(_) | Cause::Acl(..) | Cause::Down(..));
        suspects.extend(obstacle.within(if needs_no_way { &intended } else { &with_way }));
    }

    // The groups that should hold a rule must allow all of it, also for peers that do not exist yet.
    let refusals_of = |index: usize| -> Vec<Obstacle> {
        let rule = &network.rules()[index];
        let role = HostRole::of(rule.group);
        let packets = groups.intended(rule).packets(rule.direction, &delivery.addresses(role)).difference(&ignored);
        let own = faults().filter(|one| one.cause == Cause::Groups(role) && one.place == own_side(rule.direction));
        own.filter_map(|obstacle| obstacle.within(&packets)).collect()
    };

    let mut refusals = BTreeMap::new();
    let mut all = Vec::new();
    for flow in flows {
        let refused = flow.rule.map(|index| refusals.entry(index).or_insert_with(|| refusals_of(index)).clone());
        let mut blockages = refused.unwrap_or_default();
        if !suspects.is_empty() {
            let request = PacketSet::of(std::slice::from_ref(&flow.request));
            blockages.extend(
                suspects.iter().filter(|one| concerns(network, flow, one)).filter_map(|one| one.within(&request)),
            );
        }
        all.push(blockages);
    }
    all
}

const fn own_side(direction: Direction) -> Place {
    match direction {
        Direction::In => Place::Receiver,
        Direction::Out => Place::Sender,
    }
}

/// Whether a flow must pass an obstacle other than the groups that hold its rule.
fn concerns(network: &Network, flow: &IntendedFlow, obstacle: &Obstacle) -> bool {
    let Some(rule) = flow.rule.map(|index| &network.rules()[index]) else { return true };
    if obstacle.place == own_side(rule.direction) {
        return !matches!(obstacle.cause, Cause::Groups(_));
    }
    match rule.direction {
        // A user's rule for a block such as 0.0.0.0/0 happens to include the cluster's subnets, which need not send.
        Direction::In => !flow.incidental,
        // An outbound rule does not promise that the receiver accepts the traffic.
        Direction::Out => obstacle.place != Place::Receiver,
    }
}

/// Returns the packets for which the specification has no route, gateway or listener.
fn without_way(network: &Network, delivery: &Delivery) -> PacketSet {
    let connected: Vec<Ipv4Net> =
        network.joined_routes().iter().map(|route| route.destination).chain([network.vpc()]).collect();
    let balancer = delivery.addresses(HostRole::Balancer);
    let port = network.draft().listener_port();
    let to_balancer = PacketBlock::between(all_addresses(), balancer.clone());
    let to_listener = PacketBlock { protocols: TCP..=TCP, destination_ports: port..=port, ..to_balancer };
    let without_listener = packets_to(balancer.clone()).difference(&PacketSet::of(&[to_listener]));
    if network.vpc_id().is_some() {
        return without_listener;
    }

    let from_outside = packets_from(subtract_cidrs(Ipv4Net::default(), &connected));
    let mut private = packets_from(non_public_cidrs());
    if network.is_internal() {
        private = private.union(&packets_to(balancer));
    }
    let private = private.intersection(&from_outside);
    let to_nodes = from_outside.intersection(&packets_to(delivery.addresses(HostRole::Node)));
    PacketSet::union_of([&without_listener, &private, &private.replies(), &to_nodes])
}
