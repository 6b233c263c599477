//! Compares the routes of the cluster's subnets with the intended gateways.
//!
//! A private subnet must use its zone's NAT gateway, and a public one the internet gateway. Traffic within the VPC must
//! be local. Each table is evaluated once for all of its subnets.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

use super::acls::host_cidr;
use super::flows::{SubnetTier, subtract_cidrs};
use super::lookup::ResourceIndex;
use super::routes::{
    NextHop, ResolvedRoute, ResolvedRouteTable, find_table_association, packets_to, resolve_subnet_routes,
    resolve_table_routes,
};
use super::subnet_acls::{SAMPLE_INTERNET_HOST, sample_subnet_address};
use crate::network::{AwsZone, Network};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::resource::{Kind, Reference, ResourceKey, Spec};
use crate::verify::check::CheckContext;
use packets::{Packet, PacketBlock, PacketSet, TCP};

/// Classifies a route's target against the intended one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteClass {
    /// The route has the intended target.
    Intended,
    /// The route uses the NAT gateway of another zone, named here.
    OtherZone(String),
    /// The route leads from a private subnet straight to the internet.
    Internet,
    /// The route is a blackhole.
    Blackhole,
    /// The target is wrong only because a gateway is missing, which is reported separately.
    GatewayMissing,
    /// The route leads to an unintended target with this id.
    Unintended(String),
    /// This VPN gateway propagates the route, which takes traffic of the cluster.
    Diverting(String),
}

/// A cluster route table that at least one of its intended subnets uses.
pub(crate) struct SubnetRoutes<'a> {
    pub(crate) side: SubnetTier,
    /// The zone of one of the intended subnets that use this route table.
    pub(crate) zone: &'a AwsZone,
    pub(crate) key: ResourceKey,
    pub(crate) found: &'a ObservedResource,
    pub(crate) routing: ResolvedRouteTable,
}

/// Returns the cluster's subnets that exist, each with its side and zone.
pub(crate) fn existing_subnets<'a>(
    network: &'a Network,
    lookup: &ResourceIndex<'a>,
) -> impl Iterator<Item = (SubnetTier, &'a AwsZone, &'a ObservedResource)> {
    let all = network.zones().iter().flat_map(|zone| SubnetTier::BOTH.map(|side| (side, zone)));
    all.filter_map(|(side, zone)| Some((side, zone, lookup.by_role(Kind::Subnet, &side.subnet_role(zone))?)))
}

/// Returns the cluster's route tables that at least one of their intended subnets uses.
pub(crate) fn collect_subnet_routes<'a>(
    context: &CheckContext<'a>,
    lookup: &ResourceIndex<'a>,
) -> Vec<SubnetRoutes<'a>> {
    let mut subnet_routes: Vec<SubnetRoutes<'a>> = Vec::new();
    for (side, zone, subnet) in existing_subnets(context.network, lookup) {
        let key = ResourceKey::new(Kind::RouteTable, side.table_role(zone));
        let Some(found) = lookup.by_key(&key) else { continue };
        let subnet_uses_table =
            find_table_association(context.snapshot, &subnet.id).is_some_and(|(_, table)| table == found.id);
        let is_already_listed = subnet_routes.iter().any(|routes| routes.key == key);
        if subnet_uses_table && !is_already_listed {
            let routing = resolve_table_routes(context.snapshot, local_cidr(context, lookup), &found.id);
            subnet_routes.push(SubnetRoutes { side, zone, key, found, routing });
        }
    }
    subnet_routes
}

/// Returns the CIDR block of every subnet's local route.
pub(crate) fn local_cidr(context: &CheckContext<'_>, lookup: &ResourceIndex<'_>) -> IpNet {
    match lookup.by_role(Kind::Vpc, "main").map(|found| &found.spec) {
        Some(Spec::Vpc(vpc)) => IpNet::V4(vpc.cidr),
        _ => IpNet::V4(context.network.vpc()),
    }
}

/// The routes of any subnet.
pub(crate) fn effective_route_table(
    context: &CheckContext<'_>,
    lookup: &ResourceIndex<'_>,
    subnet: &ObservedResource,
) -> ResolvedRouteTable {
    resolve_subnet_routes(context.snapshot, local_cidr(context, lookup), &subnet.id)
}

/// Evaluates routes from the viewpoint of one of the cluster's subnets.
pub(crate) struct RouteEvaluator<'a, 'c> {
    pub(crate) context: &'a CheckContext<'c>,
    pub(crate) lookup: &'a ResourceIndex<'c>,
    pub(crate) side: SubnetTier,
    pub(crate) zone: &'a AwsZone,
}

impl RouteEvaluator<'_, '_> {
    /// Classifies a route that carries traffic from this subnet.
    pub(crate) fn classify(&self, resolved: &ResolvedRoute) -> RouteClass {
        let inside = IpNet::V4(self.context.network.vpc()).contains(&resolved.destination);
        match &resolved.target {
            NextHop::Local => RouteClass::Intended,
            NextHop::Blackhole => self.classify_blackhole(resolved),
            // A connected network may advertise hundreds of blocks that have nothing to do with the cluster.
            NextHop::Other(_) if resolved.is_propagated && !self.context.reachability().diverts(&resolved.id) => {
                RouteClass::Intended
            }
            NextHop::Other(id) if resolved.is_propagated => RouteClass::Diverting(id.clone()),
            NextHop::Other(id) if self.is_declared_route(resolved, id) => RouteClass::Intended,
            NextHop::Other(id) => RouteClass::Unintended(id.clone()),
            NextHop::InternetGateway(id) => self.classify_internet_gateway(resolved, id),
            NextHop::NatGateway(id) if self.side == SubnetTier::Public => RouteClass::Unintended(id.clone()),
            NextHop::NatGateway(id) if inside || is_v6(resolved) => RouteClass::Unintended(id.clone()),
            NextHop::NatGateway(id) => self.classify_nat_gateway(id),
        }
    }

    /// Whether `cluster.yaml` names the route.
    fn is_declared_route(&self, resolved: &ResolvedRoute, id: &str) -> bool {
        let mut joined = self.context.network.joined_routes().iter();
        joined.any(|route| IpNet::V4(route.destination) == resolved.destination && route.target == id)
    }

    fn classify_internet_gateway(&self, resolved: &ResolvedRoute, id: &str) -> RouteClass {
        if self.side == SubnetTier::Private {
            return RouteClass::Internet;
        }
        // The cluster's network does not use IPv6.
        if is_v6(resolved) {
            return RouteClass::Unintended(id.to_owned());
        }
        // A route to another gateway is at fault only if the cluster's own gateway could be used instead.
        match self.lookup.by_role(Kind::InternetGateway, "main") {
            Some(own) if own.id == id => RouteClass::Intended,
            Some(own) if is_attached(own) => RouteClass::Unintended(id.to_owned()),
            _ => RouteClass::GatewayMissing,
        }
    }

    /// Classifies a route that drops its packets. If the intended gateway is missing, that is blamed instead.
    fn classify_blackhole(&self, resolved: &ResolvedRoute) -> RouteClass {
        // The cluster's network does not use IPv6, so dropping it does no harm.
        if is_v6(resolved) {
            return RouteClass::Intended;
        }
        let has_gateway = match self.side {
            SubnetTier::Private => self.own_gateway().is_some(),
            SubnetTier::Public => self.lookup.by_role(Kind::InternetGateway, "main").is_some_and(is_attached),
        };
        if has_gateway { RouteClass::Blackhole } else { RouteClass::GatewayMissing }
    }

    /// The NAT gateway that the zone is meant to use.
    fn own_gateway(&self) -> Option<&ObservedResource> {
        self.lookup.by_role(Kind::NatGateway, self.context.network.gateway_zone(self.zone).name.as_str())
    }

    fn classify_nat_gateway(&self, id: &str) -> RouteClass {
        let Some(found) = self.lookup.by_id(Kind::NatGateway, id) else {
            return self.classify_unknown_gateway(id);
        };
        if self.own_gateway().is_some_and(|own| own.id == id) {
            return RouteClass::Intended;
        }

        match nat_gateway_zone(self.context.network, self.lookup, found) {
            Some(zone) if zone == self.zone.name.as_str() => RouteClass::Intended,
            Some(zone) => RouteClass::OtherZone(zone.to_owned()),
            None => RouteClass::Unintended(id.to_owned()),
        }
    }

    /// Classifies a route to a NAT gateway that is foreign or was deleted.
    fn classify_unknown_gateway(&self, id: &str) -> RouteClass {
        let interfaces = self.context.snapshot.surroundings.interfaces.iter().flatten();
        let mut gateways = interfaces.filter(|gateway| gateway.kind == "nat_gateway");
        // The caller's lookup omits resources that are being deleted, so an observed gateway must be one of those.
        let is_being_deleted = self.context.snapshot.observed.of(Kind::NatGateway).any(|gateway| gateway.id == id);
        // A foreign gateway is visible only through its network interface, whose description holds its id.
        let is_foreign = !is_being_deleted && gateways.any(|gateway| gateway.description.contains(id));
        if is_foreign {
            RouteClass::Unintended(id.to_owned())
        } else if self.own_gateway().is_none() {
            RouteClass::GatewayMissing
        } else {
            RouteClass::Blackhole
        }
    }

    /// Returns the internet-bound packets that no route matches, unless a missing gateway explains them.
    pub(crate) fn unrouted_packets(&self, routing: &ResolvedRouteTable) -> PacketSet {
        let lacks_gateway = match self.side {
            SubnetTier::Private => self.own_gateway().is_none(),
            SubnetTier::Public => self.lookup.by_role(Kind::InternetGateway, "main").is_none(),
        };
        if lacks_gateway {
            return PacketSet::none();
        }
        let outside = subtract_cidrs(Ipv4Net::default(), &[self.context.network.vpc()]);
        let uncontested = packets_to(outside).difference(&routing.contested);
        routing.routes.iter().fold(uncontested, |unrouted, resolved| unrouted.difference(&resolved.packets))
    }

    /// Picks an HTTPS packet from this subnet among `candidates`, preferably to the sample internet host.
    pub(crate) fn witness(&self, candidates: &PacketSet) -> Option<Packet> {
        let sources = self.sample_senders();
        let https_to = |destinations: Vec<IpNet>| PacketBlock {
            protocols: TCP..=TCP,
            destination_ports: 443..=443,
            ..PacketBlock::between(sources.clone(), destinations)
        };
        let witness_to =
            |destinations: Vec<IpNet>| PacketSet::of(&[https_to(destinations)]).intersection(candidates).witness();
        witness_to(vec![host_cidr(IpAddr::V4(SAMPLE_INTERNET_HOST))]).or_else(|| witness_to(packets::all_addresses()))
    }

    /// Returns an IPv4 and an IPv6 host that stand for this subnet. The latter is made up if the VPC has no IPv6.
    fn sample_senders(&self) -> Vec<IpNet> {
        let ipv4 = IpAddr::V4(sample_subnet_address(self.context.network, self.side, self.zone));
        let ipv6 = self.context.snapshot.surroundings.vpc_ipv6.first().map(|block| host_cidr(block.addr()));
        vec![host_cidr(ipv4), ipv6.unwrap_or_else(|| host_cidr(IpAddr::V6(SAMPLE_IPV6_HOST)))]
    }
}

/// An address in the IPv6 documentation prefix.
const SAMPLE_IPV6_HOST: std::net::Ipv6Addr = std::net::Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0xa);

const fn is_v6(resolved: &ResolvedRoute) -> bool {
    matches!(resolved.destination, IpNet::V6(_))
}

/// Whether an internet gateway is attached to a network.
pub(crate) const fn is_attached(found: &ObservedResource) -> bool {
    matches!(&found.spec, Spec::InternetGateway(gateway) if gateway.vpc.is_some())
}

/// Returns the zone of a NAT gateway.
pub(crate) fn nat_gateway_zone<'a>(
    network: &'a Network,
    lookup: &ResourceIndex<'_>,
    gateway: &ObservedResource,
) -> Option<&'a str> {
    let Spec::NatGateway(spec) = &gateway.spec else { return None };
    let role = lookup.role_of(Kind::Subnet, &spec.subnet)?;
    let zone = network.zones().iter().find(|zone| role == zone.public_role() || role == zone.private_role())?;
    Some(zone.name.as_str())
}

/// Whether the route's target can forward packets.
pub(crate) fn can_target_forward(lookup: &ResourceIndex<'_>, resolved: &ResolvedRoute) -> bool {
    let ready =
        |found: &ObservedResource| !matches!(found.condition, ResourceStatus::Failed { .. } | ResourceStatus::Gone);
    match &resolved.target {
        NextHop::Local | NextHop::Other(_) => true,
        NextHop::Blackhole => false,
        // The lookup has only the cluster's gateways. Another internet gateway is assumed to work, but an unknown NAT
        // gateway may have been deleted.
        NextHop::InternetGateway(id) => lookup.by_id(Kind::InternetGateway, id).is_none_or(is_attached),
        NextHop::NatGateway(id) => lookup.by_id(Kind::NatGateway, id).is_some_and(ready),
    }
}

/// Returns the resource id in a reference.
pub(crate) fn referenced_id(reference: &Reference) -> &str {
    match reference {
        Reference::Id(id) => id,
        Reference::Key(key) => &key.role,
    }
}
