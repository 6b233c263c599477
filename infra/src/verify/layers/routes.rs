//! Finds a subnet's route table, and the packets that each route carries.
//!
//! The longest prefix wins, and the VPC's own block is always local. A prefix list counts as its entries, which yield to
//! a CIDR route of the same length. A propagated route yields to both. `delivery` adds the routes of gateway endpoints.
//! This module knows nothing about intended traffic.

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
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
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

/// A route and the packets that it carries. A route by prefix list has one for each entry, all with the same id.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedRoute {
    /// The route's resource id in the snapshot.
    pub(crate) id: String,
    pub(crate) destination: IpNet,
    /// The prefix list of which `destination` is an entry.
    pub(crate) list: Option<String>,
    pub(crate) target: NextHop,
    /// Whether a VPN gateway has added the route.
    pub(crate) is_propagated: bool,
    /// The packets that match `destination` and no longer prefix.
    pub(crate) packets: PacketSet,
}

impl ResolvedRoute {
    /// Returns the destination as the route table has it: a CIDR block or the id of a prefix list.
    pub(crate) fn written_destination(&self) -> String {
        self.list.clone().unwrap_or_else(|| self.destination.to_string())
    }
}

/// A route by a prefix list whose entries are not known.
#[derive(Debug, Clone)]
pub(crate) struct UnreadRoute {
    pub(crate) id: String,
    pub(crate) target: NextHop,
}

/// The routes that a subnet uses.
#[derive(Debug, Clone)]
pub(crate) struct ResolvedRouteTable {
    /// The table's id, or `(main)` for the VPC's main table if that was not observed.
    pub(crate) table: String,
    /// The table's routes, longest prefix first.
    pub(crate) routes: Vec<ResolvedRoute>,
    /// The packets for which prefix lists with different targets compete. AWS picks one of them at random, so these
    /// packets belong to none of the `routes`.
    pub(crate) contested: PacketSet,
    pub(crate) unread: Vec<UnreadRoute>,
}

/// The entries of the prefix lists that were read, by id.
pub(crate) type PrefixLists = BTreeMap<String, Vec<IpNet>>;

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
    let mut resolved = ResolvedRouteTable::empty(&table);
    for (destination, target) in foreign_routes(snapshot, subnet, &table, uses_main).into_iter().flatten() {
        resolved.add(
            format!("{table}/{destination}"),
            destination,
            target,
            snapshot.surroundings.prefix_lists.as_ref(),
        );
    }
    resolved.with_local_route(local).with_packets()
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
    let mut resolved = ResolvedRouteTable::empty(table);
    for found in snapshot.observed.of(Kind::Route) {
        if let Spec::Route(route) = &found.spec
            && route.table == own
        {
            resolved.add(
                found.id.clone(),
                &route.destination,
                &route.target,
                snapshot.surroundings.prefix_lists.as_ref(),
            );
        }
    }

    let propagated = snapshot.surroundings.neighbours.as_ref().and_then(|neighbours| neighbours.propagated.get(table));
    for (destination, target) in propagated.into_iter().flatten() {
        resolved.add(format!("{table}/{destination}"), destination, target, None);
    }
    resolved.with_local_route(local).with_packets()
}

/// The routes of any table.
pub(crate) fn resolve_routes(
    table: &str,
    routes: &BTreeMap<String, RouteTarget>,
    lists: Option<&PrefixLists>,
) -> ResolvedRouteTable {
    let mut resolved = ResolvedRouteTable::empty(table);
    for (destination, target) in routes {
        resolved.add(format!("{table}/{destination}"), destination, target, lists);
    }
    resolved.with_packets()
}

impl ResolvedRouteTable {
    fn empty(table: &str) -> Self {
        Self { table: table.to_owned(), routes: Vec::new(), contested: PacketSet::none(), unread: Vec::new() }
    }

    /// Adds a route. Its packets depend on the other routes, so they stay empty until [`Self::with_packets`] runs.
    fn add(&mut self, id: String, destination: &str, target: &RouteTarget, lists: Option<&PrefixLists>) {
        let is_propagated = target.is_propagated();
        let target = match target {
            RouteTarget::InternetGateway(id) => NextHop::InternetGateway(id.to_string()),
            RouteTarget::NatGateway(id) => NextHop::NatGateway(id.to_string()),
            RouteTarget::Other(id) if id == BLACKHOLE => NextHop::Blackhole,
            RouteTarget::Other(id) if id == LOCAL => NextHop::Local,
            RouteTarget::Other(id) => NextHop::Other(id.clone()),
        };
        if let Ok(destination) = destination.parse() {
            let packets = PacketSet::none();
            return self.routes.push(ResolvedRoute { id, destination, list: None, target, is_propagated, packets });
        }

        let is_of_gateway_endpoint = matches!(&target, NextHop::Other(id) if id.starts_with("vpce-"));
        if is_of_gateway_endpoint {
            return;
        }
        let Some(entries) = lists.and_then(|lists| lists.get(destination)) else {
            return self.unread.push(UnreadRoute { id, target });
        };
        self.routes.extend(entries.iter().map(|entry| ResolvedRoute {
            id: id.clone(),
            destination: *entry,
            list: Some(destination.to_owned()),
            target: target.clone(),
            is_propagated,
            packets: PacketSet::none(),
        }));
    }

    fn with_local_route(mut self, local: IpNet) -> Self {
        if !self.routes.iter().any(|route| route.destination == local && route.list.is_none() && !route.is_propagated) {
            self.add(LOCAL.to_owned(), &local.to_string(), &RouteTarget::Other(LOCAL.to_owned()), None);
        }
        self
    }

    /// Sorts the routes by precedence, and gives each the packets that no earlier one takes and no other list contests.
    fn with_packets(mut self) -> Self {
        // The local route wins over a propagated one, even if that is more specific.
        let local: Vec<IpNet> =
            self.routes.iter().filter(|route| route.target == NextHop::Local).map(|route| route.destination).collect();
        self.routes
            .retain(|route| !route.is_propagated || !local.iter().any(|block| block.contains(&route.destination)));

        self.routes.sort_by_key(|route| {
            (Reverse(route.destination.prefix_len()), route.is_propagated, route.list.is_some(), route.destination)
        });
        let overlap = self.overlap_of_lists();

        let mut taken = PacketSet::none();
        for route in &mut self.routes {
            let matching = packets_to(vec![route.destination]);
            route.packets = matching.difference(&taken);
            taken = taken.union(&matching);
            if route.list.is_some() {
                self.contested = self.contested.union(&route.packets.intersection(&overlap));
                route.packets = route.packets.difference(&overlap);
            }
        }
        self
    }

    /// Returns the packets that match prefix lists with different targets.
    fn overlap_of_lists(&self) -> PacketSet {
        let mut blocks_by_target: BTreeMap<&NextHop, Vec<IpNet>> = BTreeMap::new();
        for route in self.routes.iter().filter(|route| route.list.is_some()) {
            blocks_by_target.entry(&route.target).or_default().push(route.destination);
        }

        let mut listed = PacketSet::none();
        let mut overlap = PacketSet::none();
        for packets in blocks_by_target.into_values().map(packets_to) {
            overlap = overlap.union(&packets.intersection(&listed));
            listed = listed.union(&packets);
        }
        overlap
    }

    /// Returns the packets that an unread prefix list would send elsewhere if it held their destination.
    pub(crate) fn packets_in_doubt(&self, unread: &UnreadRoute) -> PacketSet {
        let others = self.routes.iter().filter(|route| route.target != NextHop::Local && route.target != unread.target);
        PacketSet::union_of(others.map(|route| &route.packets))
    }
}

/// Returns the set of all packets addressed to `destinations`.
pub(crate) fn packets_to(destinations: Vec<IpNet>) -> PacketSet {
    PacketSet::of(&[PacketBlock::between(all_addresses(), destinations)])
}

/// Returns the set of all packets that `sources` send.
pub(crate) fn packets_from(sources: Vec<IpNet>) -> PacketSet {
    PacketSet::of(&[PacketBlock::between(sources, all_addresses())])
}
