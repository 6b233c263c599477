//! Reads the ACL and the routes of each subnet that holds a host or a NAT gateway, in an own or an existing VPC.
//!
//! Other subnets are not read, so a sender there passes no filter of its own.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use packets::{Packet, PacketSet};

use super::Culprit;
use crate::network::{Network, PRIVATE_CIDRS};
use crate::resource::{Direction, Kind, PublicAccessBlock, Reference, Spec};
use crate::verify::layers::acls::{AccessList, acl_of_subnet};
use crate::verify::layers::flows::SubnetTier;
use crate::verify::layers::hosts::{Host, subnet_block, working};
use crate::verify::layers::lookup::ResourceIndex;
use crate::verify::layers::routes::{
    NextHop, ResolvedRoute, ResolvedRouteTable, UnreadRoute, find_table_association, packets_to, resolve_routes,
    resolve_subnet_routes,
};
use crate::verify::snapshot::Snapshot;

/// A documentation address that stands for S3 behind the cluster's own gateway endpoint, whose blocks are not read.
pub(crate) const SAMPLE_S3_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 3));

pub(super) struct ObservedSubnet {
    pub(super) id: String,
    pub(super) block: IpNet,
    /// The id and the entries; `None` if the ACL is not visible.
    pub(super) acl: Option<(String, AccessList)>,
    /// It has no routes if the table is not visible.
    pub(super) routing: ResolvedRouteTable,
    /// The destinations that a gateway endpoint for S3 serves.
    pub(super) s3_blocks: Vec<IpNet>,
    pub(super) public_access_block: Option<PublicAccessBlock>,
    pub(super) nat_gateways: Vec<String>,
}

/// Returns the private subnets, the public ones, and then those that the specification does not name.
pub(super) fn read(
    network: &Network,
    snapshot: &Snapshot,
    lookup: &ResourceIndex<'_>,
    hosts: &[Host],
) -> Vec<ObservedSubnet> {
    let mut ids: Vec<String> = Vec::new();
    for tier in SubnetTier::BOTH {
        for zone in network.zones() {
            ids.extend(match network.subnet_ids(zone) {
                Some((private, public)) => Some(if tier == SubnetTier::Private { private } else { public }.to_owned()),
                None => lookup.by_role(Kind::Subnet, &tier.subnet_role(zone)).map(|found| found.id.clone()),
            });
        }
    }
    ids.extend(hosts.iter().flat_map(|host| host.subnets.clone()));
    ids.extend(nat_gateways(snapshot).map(|(_, subnet)| subnet));

    let mut subnets: Vec<ObservedSubnet> = Vec::new();
    for id in ids {
        if subnets.iter().all(|known| known.id != id) {
            subnets.extend(ObservedSubnet::read(network, snapshot, id));
        }
    }
    subnets
}

/// Returns the id and the subnet of each NAT gateway that works. The subnet of a regional one is empty.
pub(super) fn nat_gateways(snapshot: &Snapshot) -> impl Iterator<Item = (String, String)> {
    working(snapshot, Kind::NatGateway).filter_map(|found| match &found.spec {
        Spec::NatGateway(gateway) => Some((found.id.clone(), gateway.subnet.to_string())),
        _ => None,
    })
}

impl ObservedSubnet {
    fn read(network: &Network, snapshot: &Snapshot, id: String) -> Option<Self> {
        let block = subnet_block(network, snapshot, &id)?.into();
        let acl = acl_of_subnet(snapshot, &id).map(|(_, acl)| acl);
        // Of an owner's ACLs and route tables, only the entries and routes are observed.
        let (list, routing) = match network.vpc_id() {
            Some(_) => (acl.map(|acl| AccessList::with_id(snapshot, acl)), owner_routes(snapshot, &id)),
            None => (
                acl.and_then(|acl| AccessList::observed(snapshot, acl)),
                resolve_subnet_routes(snapshot, network.vpc().into(), &id),
            ),
        };

        let public_access_block = snapshot.observed.of(Kind::Subnet).find_map(|found| match &found.spec {
            Spec::Subnet(subnet) if found.id == id => subnet.public_access_block,
            _ => None,
        });
        let nat_gateways = nat_gateways(snapshot).filter(|(_, subnet)| *subnet == id).map(|(id, _)| id).collect();
        let s3_blocks = s3_blocks(snapshot, &routing);
        Some(Self {
            id,
            block,
            acl: acl.map(str::to_owned).zip(list),
            routing,
            s3_blocks,
            public_access_block,
            nat_gateways,
        })
    }

    /// Says why the ACL denies a packet.
    pub(super) fn denial(&self, direction: Direction, packet: &Packet) -> Culprit {
        let (id, list) = self.acl.as_ref().expect("invariant: only a visible ACL denies a packet");
        let way = if direction == Direction::In { "inbound" } else { "outbound" };
        match list.first_match(direction, packet) {
            Some(rule) => Culprit {
                id: format!("{id}/{direction}/{}", rule.number),
                reason: format!("{way} rule {} of {id} on {} denies it", rule.number, self.id),
            },
            None => Culprit { id: id.clone(), reason: format!("no {way} rule of {id} on {} allows it", self.id) },
        }
    }
}

fn owner_routes(snapshot: &Snapshot, subnet: &str) -> ResolvedRouteTable {
    let association = find_table_association(snapshot, subnet);
    let table = association.map_or_else(|| format!("the route table of {subnet}"), |(_, table)| table.to_owned());
    let targets = snapshot.observed.of(Kind::Route).filter_map(|found| match &found.spec {
        Spec::Route(route) if route.table.to_string() == table => {
            Some((route.destination.clone(), route.target.clone()))
        }
        _ => None,
    });
    let mut routing = resolve_routes(&table, &targets.collect(), snapshot.surroundings.prefix_lists.as_ref());

    // An unread prefix list that leads to another network is taken to hold the private addresses without a route.
    let ResolvedRouteTable { routes, unread, .. } = &mut routing;
    for UnreadRoute { id, target } in unread.extract_if(.., |route| matches!(route.target, NextHop::Other(_))) {
        let specific = routes.iter().filter(|route| route.destination.prefix_len() > 0).map(|route| &route.packets);
        let packets = packets_to(PRIVATE_CIDRS.clone()).difference(&PacketSet::union_of(specific));
        routes.iter_mut().for_each(|route| route.packets = route.packets.difference(&packets));
        routes.push(ResolvedRoute {
            id,
            destination: IpNet::default(),
            list: None,
            target,
            is_propagated: false,
            packets,
        });
    }
    routing
}

fn s3_blocks(snapshot: &Snapshot, routing: &ResolvedRouteTable) -> Vec<IpNet> {
    let mut blocks = Vec::new();
    for found in working(snapshot, Kind::GatewayEndpoint) {
        if let Spec::GatewayEndpoint(endpoint) = &found.spec
            && endpoint.service.ends_with(".s3")
        {
            let routes = routing.routes.iter().filter(|route| route.target == NextHop::Other(found.id.clone()));
            blocks.extend(routes.map(|route| route.destination));
            if endpoint.tables.contains(&Reference::Id(routing.table.clone())) {
                blocks.push(SAMPLE_S3_HOST.into());
            }
        }
    }
    IpNet::aggregate(&blocks)
}
