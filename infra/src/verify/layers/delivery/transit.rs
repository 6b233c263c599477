//! Follows packets between subnets and out of the VPC: through ACLs, routes, NAT gateways and internet gateways.
//!
//! ACLs and routes keep no state, so a connection must also pass them with its reply. Traffic within a subnet meets
//! neither.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use packets::{PacketBlock, PacketSet, TCP, UDP, all_addresses};

use super::subnets::ObservedSubnet;
use super::{Cause, Delivery, Effect, Leg, Obstacle, Place};
use crate::network::{Network, non_public_cidrs};
use crate::resource::{Direction, Kind, PublicAccessBlock, SHARED_TAG};
use crate::verify::layers::flows::{HTTPS_PORT, from_high_ports, tcp_block};
use crate::verify::layers::hosts::{HostRole, addresses_of};
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::routes::{NextHop, ResolvedRoute, packets_from, packets_to};
use crate::verify::layers::subnet_acls::SAMPLE_INTERNET_HOST;
use crate::verify::layers::subnet_routes::can_target_forward;
use crate::verify::snapshot::{Snapshot, SnapshotSource};

/// The requests that cross the boundary of one subnet at one place of their path.
struct Crossing<'a> {
    index: usize,
    subnet: &'a ObservedSubnet,
    place: Place,
    requests: PacketSet,
}

impl Crossing<'_> {
    const fn is_leaving(&self) -> bool {
        matches!(self.place, Place::Sender | Place::AfterNat)
    }

    /// Returns the requests for which the subnet sends one of these packets, as the request itself or as its reply.
    fn sending(&self, outbound: &PacketSet) -> PacketSet {
        if self.is_leaving() {
            self.requests.intersection(outbound)
        } else {
            self.requests.intersection(&outbound.replies())
        }
    }

    fn at_table(&self, cause: Cause, reason: String, requests: PacketSet) -> Obstacle {
        let leg = if self.is_leaving() { Leg::Request } else { Leg::Entry };
        Obstacle { leg, ..Obstacle::new(cause, self.place, &self.subnet.routing.table, reason, requests) }
    }
}

struct Transit<'a> {
    network: &'a Network,
    snapshot: &'a Snapshot,
    lookup: &'a ResourceIndex<'a>,
    delivery: &'a Delivery,
    /// The packets that get a reply.
    connections: PacketSet,
    /// The blocks of the VPC.
    inside: Vec<IpNet>,
    /// The requests that are routed to a NAT gateway, by the index of its subnet.
    to_nat: BTreeMap<usize, Vec<PacketSet>>,
    /// The packets that each ACL allows, by its id and direction.
    allowed: BTreeMap<(&'a str, Direction), PacketSet>,
}

pub(super) fn obstacles(
    network: &Network,
    snapshot: &Snapshot,
    lookup: &ResourceIndex<'_>,
    delivery: &Delivery,
) -> Vec<Obstacle> {
    let any = PacketBlock::between(all_addresses(), all_addresses());
    let connections = PacketSet::of(&[TCP, UDP].map(|one| PacketBlock { protocols: one..=one, ..any.clone() }));
    let routes = delivery.subnets.iter().flat_map(|subnet| &subnet.routing.routes);
    let local = routes.filter(|route| route.target == NextHop::Local).map(|route| route.destination);
    let inside = IpNet::aggregate(&local.chain(delivery.subnets.iter().map(|subnet| subnet.block)).collect());
    let mut transit = Transit {
        network,
        snapshot,
        lookup,
        delivery,
        connections,
        inside,
        to_nat: BTreeMap::new(),
        allowed: BTreeMap::new(),
    };

    let mut obstacles = Vec::new();
    for (index, subnet) in delivery.subnets.iter().enumerate() {
        let from = packets_from(vec![subnet.block]);
        let to = packets_to(vec![subnet.block]);
        let mut leaving = Crossing { index, subnet, place: Place::Sender, requests: from.difference(&to) };
        obstacles.extend(transit.hidden_endpoints(&mut leaving));
        obstacles.extend(transit.cross(&Crossing {
            index,
            subnet,
            place: Place::Receiver,
            requests: to.difference(&from),
        }));
        obstacles.extend(transit.cross(&leaving));
    }
    for (index, requests) in std::mem::take(&mut transit.to_nat) {
        obstacles.extend(transit.through_nat(index, &PacketSet::union_of(&requests)));
    }

    // The first obstacle of a flow supplies the packet in its fingerprint, so this order must not change.
    obstacles.sort_by_key(|obstacle| match obstacle.cause {
        Cause::Acl(subnet, direction) => (subnet, Some(direction), obstacle.leg == Leg::Reply),
        _ => (usize::MAX, None, false),
    });
    obstacles
}

impl<'a> Transit<'a> {
    fn cross(&mut self, crossing: &Crossing<'a>) -> Vec<Obstacle> {
        let mut obstacles = self.acl(crossing);
        for mut obstacle in self.routes(crossing).into_iter().filter(|one| !one.requests.is_empty()) {
            if obstacle.leg == Leg::Entry {
                // A request from within the VPC, or from a network that the route leads to, arrives anyway.
                let arriving =
                    if obstacle.effect == Effect::Drops { packets_from(self.inside.clone()) } else { PacketSet::all() };
                obstacles.extend(obstacle.within(&arriving).map(|part| Obstacle { leg: Leg::Reply, ..part }));
                obstacle.requests = obstacle.requests.difference(&arriving);
            }
            obstacles.push(obstacle);
        }
        obstacles
    }

    fn unread(&self, crossing: &Crossing<'_>, what: &str) -> Vec<Obstacle> {
        let is_live = matches!(self.snapshot.source, SnapshotSource::Live { .. });
        let id = &crossing.subnet.id;
        let reason = format!("the {what} of {id} is not visible");
        let obstacle = Obstacle::new(Cause::Unread, crossing.place, id, reason, crossing.requests.clone());
        vec![Obstacle { effect: if is_live { Effect::Hides } else { Effect::Skipped }, ..obstacle }]
    }

    fn acl(&mut self, crossing: &Crossing<'a>) -> Vec<Obstacle> {
        let Some((id, list)) = &crossing.subnet.acl else { return self.unread(crossing, "network ACL") };
        let mut obstacles = Vec::new();
        for direction in [Direction::In, Direction::Out] {
            let allowed = self.allowed.entry((id, direction)).or_insert_with(|| list.admitted(direction));
            let (leg, denied) = if crossing.is_leaving() == (direction == Direction::Out) {
                (Leg::Request, crossing.requests.difference(allowed))
            } else {
                (Leg::Reply, crossing.requests.intersection(&self.connections).difference(&allowed.replies()))
            };
            let cause = Cause::Acl(crossing.index, direction);
            obstacles.push(Obstacle { leg, ..Obstacle::new(cause, crossing.place, id, String::new(), denied) });
        }
        obstacles
    }

    fn routes(&mut self, crossing: &Crossing<'_>) -> Vec<Obstacle> {
        let routing = &crossing.subnet.routing;
        if routing.routes.is_empty() {
            return self.unread(crossing, "route table");
        }

        // A gateway endpoint delivers what leaves, and lets no connection in.
        let to_s3 = packets_to(crossing.subnet.s3_blocks.clone());
        let mut unrouted = if crossing.is_leaving() { PacketSet::all().difference(&to_s3) } else { PacketSet::all() };
        let mut obstacles = Vec::new();
        for route in &routing.routes {
            let carried = route.packets.difference(&to_s3);
            unrouted = unrouted.difference(&carried);
            if route.target != NextHop::Local && !carried.is_empty() {
                obstacles.extend(self.route(route, &Crossing { requests: crossing.sending(&carried), ..*crossing }));
            }
        }

        // An unread list only adds a doubt, so a packet that another route drops still counts as dropped.
        let unknown = |cause: Cause, reason: String, packets: &PacketSet| {
            let requests = crossing.sending(&packets.difference(&to_s3));
            Obstacle { effect: Effect::Hides, ..crossing.at_table(cause, reason, requests) }
        };
        for unread in &routing.unread {
            let reason = format!("the prefix list of route {} was not read", unread.id);
            obstacles.push(unknown(Cause::UnreadList, reason, &routing.packets_in_doubt(unread)));
        }
        if !routing.contested.is_empty() {
            let reason = format!("prefix lists with different targets overlap in {}", routing.table);
            obstacles.push(unknown(Cause::Unread, reason, &routing.contested));
            unrouted = unrouted.difference(&routing.contested);
        }

        let reason = format!("{} has no route for it", routing.table);
        obstacles.push(crossing.at_table(Cause::NoRoute, reason, crossing.sending(&unrouted)));
        obstacles
    }

    /// Follows the requests that depend on one route.
    fn route(&mut self, route: &ResolvedRoute, crossing: &Crossing<'_>) -> Vec<Obstacle> {
        let drops = |what: &str| {
            let reason = format!("route {} {what}", route.id);
            crossing.at_table(Cause::Route(route.id.clone()), reason, crossing.requests.clone())
        };
        let hides = |what: &str| vec![Obstacle { effect: Effect::Hides, ..drops(what) }];
        let dead = |id: &str| {
            vec![Obstacle {
                cause: Cause::DeadGateway(route.id.clone()),
                ..drops(&format!("leads to {id}, which does not work"))
            }]
        };

        match &route.target {
            _ if crossing.requests.is_empty() => Vec::new(),
            NextHop::Local => Vec::new(),
            NextHop::Blackhole => vec![drops("is a blackhole")],
            NextHop::Other(id) => {
                // Behind a route of cluster.yaml is the peer's own network, so the path ends there.
                let mut declared = self.network.joined_routes().iter();
                let is_end = declared.any(|one| IpNet::V4(one.destination) == route.destination && one.target == *id);
                if is_end { Vec::new() } else { hides(&format!("leads to {id}, and kvctl cannot see further")) }
            }
            NextHop::InternetGateway(id) if !can_target_forward(self.lookup, route) => dead(id),
            NextHop::InternetGateway(id) => self.internet_gateway(route, id, crossing),
            NextHop::NatGateway(id) => {
                let subnet = self.delivery.subnets.iter().position(|subnet| subnet.nat_gateways.contains(id));
                let stays_inside = self.inside.iter().any(|block| block.contains(&route.destination));
                match subnet {
                    _ if crossing.place != Place::Sender || stays_inside => vec![drops("leads the wrong way")],
                    Some(index) => {
                        self.to_nat.entry(index).or_default().push(crossing.requests.clone());
                        Vec::new()
                    }
                    None if self.is_regional_nat(id) => {
                        hides(&format!("leads to the regional NAT gateway {id}, whose own routes are not checked"))
                    }
                    None if self.is_foreign_nat(id) => hides(&format!("leads to {id}, which this account cannot see")),
                    None => dead(id),
                }
            }
        }
    }

    fn is_regional_nat(&self, id: &str) -> bool {
        super::subnets::nat_gateways(self.snapshot).any(|(gateway, subnet)| gateway == id && subnet.is_empty())
    }

    fn is_foreign_nat(&self, id: &str) -> bool {
        let mut interfaces = self.snapshot.surroundings.interfaces.iter().flatten();
        let may_exist = self.network.vpc_id().is_some() || interfaces.any(|one| one.description.contains(id));
        may_exist && self.snapshot.observed.of(Kind::NatGateway).all(|found| found.id != id)
    }

    /// An internet gateway needs a public address at both ends, and obeys VPC Block Public Access.
    fn internet_gateway(&self, route: &ResolvedRoute, gateway: &str, crossing: &Crossing<'_>) -> Vec<Obstacle> {
        let drops = |cause, what: &str, outbound: PacketSet| {
            crossing.at_table(
                cause,
                format!("route {} leads to {gateway}, {what}", route.id),
                crossing.sending(&outbound),
            )
        };
        let is_from_nat = crossing.place == Place::AfterNat;

        let mut obstacles = Vec::new();
        if !is_from_nat {
            let private = self.delivery.hosts.iter().filter(|host| !host.has_public_address);
            let (balancers, others): (Vec<_>, Vec<_>) = private.partition(|host| host.role == HostRole::Balancer);
            let senders = packets_from(addresses_of(others));
            obstacles.push(drops(Cause::Route(route.id.clone()), "but nodes have no public address", senders));
            for balancer in balancers {
                let senders = packets_from(balancer.addresses.clone());
                obstacles.push(drops(Cause::Route(balancer.id.clone()), "but the load balancer is internal", senders));
            }
        }
        let to_private = packets_to([non_public_cidrs(), self.inside.clone()].concat());
        obstacles.push(drops(
            Cause::PrivatePeer(route.id.clone()),
            "which carries no private address",
            to_private.clone(),
        ));

        let mode = match crossing.subnet.public_access_block {
            Some(PublicAccessBlock::Bidirectional) => "block-bidirectional",
            Some(PublicAccessBlock::Ingress) if !is_from_nat => "block-ingress",
            _ => return obstacles,
        };
        let id = &crossing.subnet.id;
        let reason = format!("VPC Block Public Access ({mode}) applies to {id}");
        let public = crossing.requests.difference(&crossing.sending(&to_private));
        obstacles.push(Obstacle::new(Cause::BlockPublicAccess, crossing.place, id, reason, public));
        obstacles
    }

    /// Follows requests into the subnet of their NAT gateway, and from there with the gateway as their sender.
    fn through_nat(&mut self, index: usize, requests: &PacketSet) -> Vec<Obstacle> {
        let subnet = &self.delivery.subnets[index];
        let mut obstacles =
            self.cross(&Crossing { index, subnet, place: Place::BeforeNat, requests: requests.clone() });

        let sent =
            PacketSet::of(&from_high_ports(self.network, &PacketBlock::between(vec![subnet.block], all_addresses())));
        for obstacle in self.cross(&Crossing { index, subnet, place: Place::AfterNat, requests: sent }) {
            // The gateway chooses the source port, so a request fails if any choice does.
            let requests = obstacle.requests.with_any_sender().intersection(requests);
            obstacles.push(Obstacle { requests, translated: Some(obstacle.requests.clone()), ..obstacle });
        }
        obstacles
    }

    /// Takes the calls of AWS's services out of `leaving` if they have no route, but an endpoint may exist that was not
    /// read: in a VPC of another account, or in a connected network.
    fn hidden_endpoints(&self, leaving: &mut Crossing<'_>) -> Option<Obstacle> {
        let routing = &leaving.subnet.routing;
        let leads_away =
            |route: &ResolvedRoute| matches!(&route.target, NextHop::Other(id) if !id.starts_with("vpce-"));
        let may_hide = self.snapshot.observed.of(Kind::Vpc).any(|vpc| vpc.tags.contains_key(SHARED_TAG))
            || (self.network.vpc_id().is_some() && routing.routes.iter().any(leads_away))
            || [Kind::GatewayEndpoint, Kind::InterfaceEndpoint].into_iter().any(|kind| self.snapshot.is_unread(kind));
        let service = IpAddr::V4(SAMPLE_INTERNET_HOST).into();
        let calls = PacketSet::of(&[tcp_block(&[leaving.subnet.block], &[service], HTTPS_PORT)]);
        if !may_hide
            || routing.contested.overlaps(&calls)
            || routing.routes.iter().any(|route| route.packets.overlaps(&calls))
        {
            return None;
        }

        leaving.requests = leaving.requests.difference(&calls);
        let reason =
            format!("{} has no default route; an endpoint that this account cannot see must serve it", routing.table);
        Some(Obstacle { effect: Effect::Hides, ..leaving.at_table(Cause::Unread, reason, calls) })
    }
}
