//! Finds a subnet's route table, and the packets that each route carries.
//!
//! The longest prefix wins, and the VPC's own block is always local. `delivery` adds the routes of gateway
//! endpoints. This module knows nothing about intended traffic.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ipnet::IpNet;

use crate::resource::{Kind, Reference, RouteTarget, Spec};
use crate::verify::snapshot::Snapshot;
use packets::{PacketBlock, PacketSet, all_addresses};

/// The target reported for a route whose target was deleted.
const BLACKHOLE: &str = "blackhole";
/// The target reported for a route within the VPC.
const LOCAL: &str = "local";

/// The next hop of a route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NextHop {
    /// The traffic stays in the VPC.
    Local,
    /// The route leads to the internet gateway with this id.
    InternetGateway(String),
    /// The route leads to the NAT gateway with this id.
    NatGateway(String),
    /// A blackhole: the target was deleted.
    Blackhole,
    /// The route leads to another kind of target, with this id.
    Other(String),
}

/// A route and the packets that it carries.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedRoute {
    /// The route's resource id in the snapshot.
    pub(crate) id: String,
    pub(crate) destination: IpNet,
    pub(crate) target: NextHop,
    /// The packets that match `destination` and no longer prefix.
    pub(crate) packets: PacketSet,
}

/// The routes that a subnet uses.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedRouteTable {
    /// The table's id, or `(main)` for the VPC's main table if that was not observed.
    pub(crate) table: String,
    /// The table's routes, longest prefix first.
    pub(crate) routes: Vec<ResolvedRoute>,
}

/// Returns the association id and table id of a subnet, or `None` if it implicitly uses the main table.
pub(crate) fn find_table_association<'a>(snapshot: &'a Snapshot, subnet: &str) -> Option<(&'a str, &'a str)> {
    let own = Reference::Id(subnet.to_owned());
    snapshot.observed.of(Kind::RouteTableAssociation).find_map(|found| match &found.spec {
        Spec::RouteTableAssociation(association) if association.subnet == own => match &association.table {
            Reference::Id(table) => Some((found.id.as_str(), table.as_str())),
            Reference::Key(_) => None,
        },
        _ => None,
    })
}

/// Returns a subnet's routes. If its table was not observed, returns only the route for `local`, the VPC's block.
pub(crate) fn resolve_subnet_routes(snapshot: &Snapshot, local: IpNet, subnet: &str) -> ResolvedRouteTable {
    let neighbours = snapshot.surroundings.neighbours.as_ref();
    let main = neighbours.and_then(|neighbours| neighbours.main_table.as_deref());
    let associated = find_table_association(snapshot, subnet).map(|(_, table)| table);
    let table = associated.or(main).unwrap_or("(main)").to_owned();
    if snapshot.observed.of(Kind::RouteTable).any(|found| found.id == table) {
        return resolve_table_routes(snapshot, local, &table);
    }

    let uses_main = associated.is_none() || associated == main;
    let targets = foreign_routes(snapshot, subnet, &table, uses_main).into_iter().flatten();
    let parsed =
        targets.filter_map(|(destination, target)| parse_route(format!("{table}/{destination}"), destination, target));
    let resolved = parsed.collect();
    ResolvedRouteTable { table, routes: with_local_route(resolved, local) }
}

/// Returns the routes of a table that is not the cluster's, by destination. The snapshot lists them under the subnet or
/// the table, or separately if the subnet uses the VPC's main table.
fn foreign_routes<'a>(
    snapshot: &'a Snapshot,
    subnet: &str,
    table: &str,
    uses_main: bool,
) -> Option<&'a BTreeMap<String, RouteTarget>> {
    let neighbours = snapshot.surroundings.neighbours.as_ref()?;
    let listed = neighbours.tables.get(subnet).or_else(|| neighbours.tables.get(table));
    if listed.is_none() && uses_main { Some(&neighbours.main_routes) } else { listed }
}

/// The routes of one of the cluster's tables.
pub(crate) fn resolve_table_routes(snapshot: &Snapshot, local: IpNet, table: &str) -> ResolvedRouteTable {
    let own = Reference::Id(table.to_owned());
    let resolved = snapshot.observed.of(Kind::Route).filter_map(|found| match &found.spec {
        Spec::Route(route) if route.table == own => parse_route(found.id.clone(), &route.destination, &route.target),
        _ => None,
    });
    let resolved = resolved.collect();
    ResolvedRouteTable { table: table.to_owned(), routes: with_local_route(resolved, local) }
}

/// The routes of any table, longest prefix first.
pub(crate) fn resolve_routes(table: &str, routes: &BTreeMap<String, RouteTarget>) -> Vec<ResolvedRoute> {
    let resolved = routes
        .iter()
        .filter_map(|(destination, target)| parse_route(format!("{table}/{destination}"), destination, target));
    assign_packets_by_longest_prefix(resolved.collect())
}

/// Returns `None` if the destination is not a CIDR block, such as a prefix list. The route's packets depend on the
/// other routes, so they stay empty until [`assign_packets_by_longest_prefix`] runs.
fn parse_route(id: String, destination: &str, target: &RouteTarget) -> Option<ResolvedRoute> {
    let target = match target {
        RouteTarget::InternetGateway(id) => NextHop::InternetGateway(id.to_string()),
        RouteTarget::NatGateway(id) => NextHop::NatGateway(id.to_string()),
        RouteTarget::Other(id) if id == BLACKHOLE => NextHop::Blackhole,
        RouteTarget::Other(id) if id == LOCAL => NextHop::Local,
        RouteTarget::Other(id) => NextHop::Other(id.clone()),
    };
    Some(ResolvedRoute { id, destination: destination.parse().ok()?, target, packets: PacketSet::none() })
}

/// Adds the local route, sorts by longest prefix, and assigns each route its packets.
fn with_local_route(mut resolved: Vec<ResolvedRoute>, local: IpNet) -> Vec<ResolvedRoute> {
    if !resolved.iter().any(|route| route.destination == local) {
        resolved.push(ResolvedRoute {
            id: LOCAL.to_owned(),
            destination: local,
            target: NextHop::Local,
            packets: PacketSet::none(),
        });
    }
    assign_packets_by_longest_prefix(resolved)
}

/// Sorts the routes by longest prefix, and gives each the packets that no earlier one takes.
fn assign_packets_by_longest_prefix(mut resolved: Vec<ResolvedRoute>) -> Vec<ResolvedRoute> {
    resolved.sort_by_key(|route| (Reverse(route.destination.prefix_len()), route.destination));
    let mut taken = PacketSet::none();
    for route in &mut resolved {
        let matching = packets_to(vec![route.destination]);
        route.packets = matching.difference(&taken);
        taken = taken.union(&matching);
    }
    resolved
}

/// Returns the set of all packets addressed to `destinations`.
pub(crate) fn packets_to(destinations: Vec<IpNet>) -> PacketSet {
    PacketSet::of(&[PacketBlock::between(all_addresses(), destinations)])
}

/// Returns the set of all packets that `sources` send.
pub(crate) fn packets_from(sources: Vec<IpNet>) -> PacketSet {
    PacketSet::of(&[PacketBlock::between(sources, all_addresses())])
}
