//! Reads VPCs, subnets, gateways, route tables and routes from Terraform's JSON.
//!
//! Inline and separate routes are translated in the same way.

use ipnet::IpNet;
use serde_json::Value;

use super::document::TerraformResource;
use super::reader::{ChildOrigin, GROUP, INTERNET_GATEWAY, NAT_GATEWAY, ResourceReader, SUBNET, TABLE, VPC};
use crate::resource::{
    ElasticIp, GatewayEndpoint, InterfaceEndpoint, InternetGateway, Kind, NatGateway, Reference, Route, RouteTable,
    RouteTableAssociation, RouteTarget, Spec, Subnet, Vpc,
};

/// A route's target attributes, apart from those for internet and NAT gateways.
pub(super) const OTHER_TARGET_ATTRIBUTES: [&str; 11] = [
    "instance_id",
    "network_interface_id",
    "vpc_peering_connection_id",
    "transit_gateway_id",
    "egress_only_gateway_id",
    "vpc_endpoint_id",
    "local_gateway_id",
    "carrier_gateway_id",
    "core_network_arn",
    "odb_network_arn",
    "nat_instance_id",
];
/// A route's destination attributes. Inline routes use the first two.
pub(super) const DESTINATION_ATTRIBUTES: [&str; 5] = [
    "cidr_block",
    "ipv6_cidr_block",
    "destination_cidr_block",
    "destination_ipv6_cidr_block",
    "destination_prefix_list_id",
];

pub(super) const TYPES: super::TranslatorTable = &[
    ("aws_vpc", read_vpc),
    ("aws_internet_gateway", read_internet_gateway),
    ("aws_subnet", read_subnet),
    ("aws_eip", read_elastic_ip),
    ("aws_nat_gateway", read_nat_gateway),
    ("aws_route_table", read_route_table),
    ("aws_route", read_route),
    ("aws_route_table_association", route_table_association),
    ("aws_vpc_endpoint", read_vpc_endpoint),
];

fn read_vpc<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let Some(cidr) = reader.text(item, Kind::Vpc, "cidr_block").parse().ok() else {
        return reader.record_unknown(Kind::Vpc, item, "cidr_block");
    };
    let ipv6_block = item.values.get("ipv6_cidr_block").and_then(Value::as_str);
    reader.ipv6.extend(ipv6_block.and_then(|block| block.parse::<IpNet>().ok()));
    if reader.flag_or(item, "assign_generated_ipv6_cidr_block", false) && ipv6_block.is_none() {
        reader.note(format!("{}: its IPv6 block is not known yet", item.address));
    }
    let spec = Vpc {
        cidr,
        dns_support: reader.flag_or(item, "enable_dns_support", true),
        dns_hostnames: reader.flag_or(item, "enable_dns_hostnames", false),
        other_blocks: ipv6_block.filter(|block| !block.is_empty()).map(str::to_owned).into_iter().collect(),
    };
    reader.add(item, Spec::Vpc(spec));
}

fn read_internet_gateway<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let mut vpc = reader.optional_reference(item, Kind::InternetGateway, &["vpc_id"], VPC);
    for attachment in reader.companions(item, "aws_internet_gateway_attachment", "internet_gateway_id") {
        vpc = vpc.or(reader.optional_reference(attachment, Kind::InternetGateway, &["vpc_id"], VPC));
    }
    reader.add(item, Spec::InternetGateway(InternetGateway { vpc }));
}

fn read_subnet<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let Some(cidr) = reader.text(item, Kind::Subnet, "cidr_block").parse().ok() else {
        return reader.record_unknown(Kind::Subnet, item, "cidr_block");
    };
    let spec = Subnet {
        vpc: reader.required_reference(item, Kind::Subnet, &["vpc_id"], VPC),
        cidr,
        zone: reader.text(item, Kind::Subnet, "availability_zone"),
        public_addresses: reader.flag_or(item, "map_public_ip_on_launch", false),
        public_access_block: None,
    };
    reader.add(item, Spec::Subnet(spec));
}

fn read_elastic_ip<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    reader.add(item, Spec::ElasticIp(ElasticIp {}));
}

fn read_nat_gateway<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let spec = NatGateway {
        subnet: reader.required_reference(item, Kind::NatGateway, &["subnet_id"], SUBNET),
        address: reader.required_reference(item, Kind::NatGateway, &["allocation_id"], &["aws_eip"]),
    };
    reader.add(item, Spec::NatGateway(spec));
}

fn read_route_table<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let vpc = reader.required_reference(item, Kind::RouteTable, &["vpc_id"], VPC);
    let table = Reference::Id(reader.add(item, Spec::RouteTable(RouteTable { vpc })));
    let gateway_count = item.values.get("propagating_vgws").and_then(Value::as_array).map_or(0, Vec::len);
    if gateway_count > 0 {
        reader.note(format!("{}: routes that {gateway_count} gateways propagate are not checked", item.address));
    }
    for (number, value) in reader.blocks(item, "route", Kind::Route) {
        add_route(reader, item, table.clone(), value, Some(number));
    }
}

pub(super) fn read_route<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let table = reader.required_reference(item, Kind::Route, &["route_table_id"], TABLE);
    add_route(reader, item, table, &Value::Object(item.values.clone()), None);
}

/// Reads a route from a table's `route` block at `inline_index`, or from a separate resource if that is `None`.
fn add_route<'a>(
    reader: &mut ResourceReader<'a>,
    item: &'a TerraformResource,
    table: Reference,
    values: &Value,
    inline_index: Option<usize>,
) {
    let text = |name: &str| values.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let Some(destination) = DESTINATION_ATTRIBUTES.iter().find_map(|name| text(name)).map(str::to_owned) else {
        return reader.record_unknown(Kind::Route, item, "destination");
    };

    let gateway = route_reference(reader, item, inline_index, "gateway_id", INTERNET_GATEWAY);
    let nat = route_reference(reader, item, inline_index, "nat_gateway_id", NAT_GATEWAY);
    // A plan lists the references of all inline routes together. If both attributes resolve, `gateway_id` wins.
    let target = match (gateway, nat) {
        // AWS manages the local route and those of gateway endpoints, so a snapshot leaves them out.
        (Some(Reference::Id(id)), _) if id == "local" || id.starts_with("vpce-") => return,
        (Some(gateway), _) if reader.is_other_gateway(&gateway) => RouteTarget::Other(gateway.to_string()),
        (Some(gateway), _) => RouteTarget::InternetGateway(gateway),
        (None, Some(nat)) => RouteTarget::NatGateway(nat),
        (None, None) => match OTHER_TARGET_ATTRIBUTES.iter().find_map(|name| text(name)) {
            Some(other) => RouteTarget::Other(other.to_owned()),
            None => return reader.record_unknown(Kind::Route, item, "target"),
        },
    };

    let id = format!("{table}/{destination}");
    let origin = if inline_index.is_some() { ChildOrigin::Inline } else { ChildOrigin::Separate };
    reader.add_child(id, Spec::Route(Route { table, destination, target }), origin);
}

/// Resolves the attribute `name` of the `route` block at `inline_index`, or of `item` itself if that is `None`.
fn route_reference<'a>(
    reader: &mut ResourceReader<'a>,
    item: &'a TerraformResource,
    inline_index: Option<usize>,
    name: &str,
    types: &[&str],
) -> Option<Reference> {
    match inline_index {
        Some(index) => reader.optional_reference(item, Kind::Route, &["route", &index.to_string(), name], types),
        None => reader.optional_reference(item, Kind::Route, &[name], types),
    }
}

fn route_table_association<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let table = reader.required_reference(item, Kind::RouteTableAssociation, &["route_table_id"], TABLE);
    let Some(subnet) = reader.optional_reference(item, Kind::RouteTableAssociation, &["subnet_id"], SUBNET) else {
        return reader.note(format!("{}: associations of gateways are not checked", item.address));
    };
    let id = format!("{subnet}/{}", reader.id(item));
    reader.add_child(id, Spec::RouteTableAssociation(RouteTableAssociation { table, subnet }), ChildOrigin::Separate);
}

fn read_vpc_endpoint<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let endpoint_type = item.values.get("vpc_endpoint_type").and_then(Value::as_str).unwrap_or("Gateway");
    match endpoint_type {
        "Interface" => read_interface_endpoint(reader, item),
        "Gateway" => read_gateway_endpoint(reader, item),
        _ => reader.note(format!("{}: endpoints of type {endpoint_type} are not checked", item.address)),
    }
}

fn read_interface_endpoint<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let kind = Kind::InterfaceEndpoint;
    let spec = InterfaceEndpoint {
        vpc: reader.required_reference(item, kind, &["vpc_id"], VPC),
        service: reader.text(item, kind, "service_name"),
        subnets: reader.references(item, kind, &["subnet_ids"], SUBNET),
        groups: reader.references(item, kind, &["security_group_ids"], GROUP),
        private_dns: reader.flag_or(item, "private_dns_enabled", false),
    };
    reader.add(item, Spec::InterfaceEndpoint(spec));
}

fn read_gateway_endpoint<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    let mut tables = reader.references(item, Kind::GatewayEndpoint, &["route_table_ids"], TABLE);
    for association in reader.companions(item, "aws_vpc_endpoint_route_table_association", "vpc_endpoint_id") {
        tables.extend(reader.optional_reference(association, Kind::GatewayEndpoint, &["route_table_id"], TABLE));
    }

    let spec = GatewayEndpoint {
        vpc: reader.required_reference(item, Kind::GatewayEndpoint, &["vpc_id"], VPC),
        service: reader.text(item, Kind::GatewayEndpoint, "service_name"),
        tables,
    };
    reader.add(item, Spec::GatewayEndpoint(spec));
}
