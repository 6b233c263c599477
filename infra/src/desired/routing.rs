//! The desired VPC, subnets, gateways, Elastic IPs and route tables.
//!
//! Each private subnet routes through its own zone's NAT gateway, unless `nat` is `single` or `none`.

use std::collections::BTreeSet;

use super::list::{ResourceList, internet_gateway_key, private_subnet_key, public_subnet_key, vpc_key};
use crate::network::AwsZone;
use crate::resource::{
    ElasticIp, GatewayEndpoint, InternetGateway, Kind, NatGateway, ResourceKey, Route, RouteTable,
    RouteTableAssociation, RouteTarget, Spec, Subnet, Vpc,
};

const DEFAULT_ROUTE: &str = "0.0.0.0/0";

pub(super) fn add(list: &mut ResourceList<'_>) {
    let network = list.network;
    let spec = Spec::Vpc(Vpc { cidr: network.vpc(), dns_support: true, dns_hostnames: true, other_blocks: [].into() });
    list.add("main", network.name("vpc"), spec, Vec::new());
    if network.needs_internet_gateway() {
        let spec = Spec::InternetGateway(InternetGateway { vpc: Some(vpc_key().into()) });
        list.add("main", network.name("igw"), spec, Vec::new());
    }
    add_subnets(list);
    add_public_routes(list);
    for zone in network.zones() {
        add_private_routes(list, zone);
    }
    add_s3_endpoint(list);
}

fn add_subnets(list: &mut ResourceList<'_>) {
    let network = list.network;
    let private = network.zones().iter().map(|zone| (zone.private_role(), zone.private, zone));
    let public = network.zones().iter().map(|zone| (zone.public_role(), zone.public, zone));
    for (role, cidr, zone) in private.chain(public) {
        let subnet = Subnet {
            vpc: vpc_key().into(),
            cidr,
            zone: zone.name.to_string(),
            public_addresses: false,
            public_access_block: None,
        };
        list.add(&role, network.name(&format!("subnet-{role}")), Spec::Subnet(subnet), Vec::new());
    }
}

fn add_route_table(list: &mut ResourceList<'_>, role: &str) -> ResourceKey {
    let network = list.network;
    let name = network.name(&format!("rtb-{role}"));
    let table = list.add(role, name, Spec::RouteTable(RouteTable { vpc: vpc_key().into() }), Vec::new());
    for route in network.joined_routes() {
        add_route(list, &table, &route.destination.to_string(), RouteTarget::Other(route.target.clone()));
    }
    table
}

fn add_route(list: &mut ResourceList<'_>, table: &ResourceKey, destination: &str, target: RouteTarget) {
    let route = Route { table: table.clone().into(), destination: destination.to_owned(), target };
    list.add_by_content(Spec::Route(route), Vec::new());
}

fn associate(list: &mut ResourceList<'_>, table: &ResourceKey, subnet: ResourceKey) {
    let association = RouteTableAssociation { table: table.clone().into(), subnet: subnet.into() };
    list.add_by_content(Spec::RouteTableAssociation(association), Vec::new());
}

fn add_public_routes(list: &mut ResourceList<'_>) {
    let table = add_route_table(list, "public");
    if list.network.needs_internet_gateway() {
        add_route(list, &table, DEFAULT_ROUTE, RouteTarget::InternetGateway(internet_gateway_key().into()));
    }
    for zone in list.network.zones() {
        associate(list, &table, public_subnet_key(zone));
    }
}

fn add_nat_gateway(list: &mut ResourceList<'_>, zone: &AwsZone) {
    let network = list.network;
    let zone_name = zone.name.as_str();
    // An address in use blocks detaching the internet gateway, so it depends on the gateway and is released first.
    let needs = vec![internet_gateway_key()];
    let address = list.add(zone_name, network.name(&format!("eip-{zone_name}")), Spec::ElasticIp(ElasticIp {}), needs);
    let gateway = NatGateway { subnet: public_subnet_key(zone).into(), address: address.into() };
    let needs = vec![internet_gateway_key()];
    list.add(zone_name, network.name(&format!("nat-{zone_name}")), Spec::NatGateway(gateway), needs);
}

fn add_private_routes(list: &mut ResourceList<'_>, zone: &AwsZone) {
    let nat_zone = list.network.gateway_zone(zone);
    let uses_nat = !list.network.is_offline();
    if uses_nat && nat_zone == zone {
        add_nat_gateway(list, zone);
    }

    let table = add_route_table(list, &zone.private_role());
    if uses_nat {
        let gateway = ResourceKey::new(Kind::NatGateway, nat_zone.name.as_str());
        add_route(list, &table, DEFAULT_ROUTE, RouteTarget::NatGateway(gateway.into()));
    }
    associate(list, &table, private_subnet_key(zone));
}

/// Adds the S3 gateway endpoint, so that downloads bypass the NAT gateways, which charge per byte.
fn add_s3_endpoint(list: &mut ResourceList<'_>) {
    let network = list.network;
    let private = network.zones().iter().map(|zone| ResourceKey::new(Kind::RouteTable, zone.private_role()).into());
    let tables: BTreeSet<_> = private.collect();
    // The name is the same in all partitions: in China, only interface endpoints are named differently.
    let service = format!("com.amazonaws.{}.s3", network.region());
    let endpoint = GatewayEndpoint { vpc: vpc_key().into(), service, tables };
    list.add("s3", network.name("vpce-s3"), Spec::GatewayEndpoint(endpoint), Vec::new());
}

/// Returns the routes and associations that a private subnet needs to reach the internet.
pub(super) fn egress_dependencies(zone: &AwsZone, nat_zone: &AwsZone) -> Vec<ResourceKey> {
    vec![
        ResourceKey::new(Kind::Route, format!("{}/{DEFAULT_ROUTE}", zone.private_role())),
        ResourceKey::new(Kind::RouteTableAssociation, zone.private_role()),
        ResourceKey::new(Kind::Route, format!("public/{DEFAULT_ROUTE}")),
        ResourceKey::new(Kind::RouteTableAssociation, nat_zone.public_role()),
    ]
}

/// Returns the route and associations that make the public subnets reachable.
pub(super) fn public_routing_dependencies(zones: &[AwsZone]) -> Vec<ResourceKey> {
    let associations = zones.iter().map(|zone| ResourceKey::new(Kind::RouteTableAssociation, zone.public_role()));
    std::iter::once(ResourceKey::new(Kind::Route, format!("public/{DEFAULT_ROUTE}"))).chain(associations).collect()
}
