//! Reads an existing VPC: its layout for placing nodes, and its routes, ACLs and endpoints for following packets.
//!
//! Nothing is changed. The planner never sees these resources, so no plan can touch them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use aws_sdk_ec2::types::{NetworkInterface, RouteTable, VpcEndpoint};
use ipnet::Ipv4Net;

use super::tagged::observed_without_tags;
use super::tags::{filter, from_ec2_tags};
use super::{
    gateway_endpoint, interface_endpoint, nat_gateway, network_acl, network_acl_entry, route, route_table,
    security_group_rule, subnet, vpc,
};
use crate::network::{SubnetLayout, VpcLayout};
use crate::observed::{ObservedCluster, ObservedResource, ResourceStatus};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::cloud::Aws;
use crate::resource::{
    ADDRESS_TAG, CLUSTER_TAG, DesiredResource, GatewayEndpoint, Kind, NetworkAclAssociation, Reference, Route,
    RouteTableAssociation, RouteTarget, SHARED_TAG, Spec,
};

/// The id of the existing VPC that desired resources are in.
pub(crate) fn existing_vpc_id(desired: &[DesiredResource]) -> Option<&str> {
    desired.iter().find_map(|resource| match &resource.spec {
        Spec::SecurityGroup(group) => match &group.vpc {
            Reference::Id(id) => Some(id.as_str()),
            Reference::Key(_) => None,
        },
        _ => None,
    })
}

fn subnet_route_table<'a>(tables: &'a [RouteTable], subnet: &str) -> Option<&'a RouteTable> {
    let explicit = tables.iter().find(|table| table.associations().iter().any(|link| link.subnet_id() == Some(subnet)));
    explicit.or_else(|| tables.iter().find(|table| table.associations().iter().any(|link| link.main() == Some(true))))
}

/// The layout of a VPC; none if this account sees no such VPC, or if it is the one that kvctl created for this cluster.
///
/// # Errors
/// A call failed or was denied.
pub async fn vpc_layout(
    aws: &Aws,
    id: &str,
    cluster: &str,
    desired: &[DesiredResource],
) -> Result<Option<VpcLayout>, CloudFailure> {
    let clients = aws.clients();
    let in_vpc = [filter("vpc-id", id)];
    let Some(vpc) = vpc::list(clients, &in_vpc).await?.pop() else { return Ok(None) };
    let is_own = from_ec2_tags(vpc.tags()).get(CLUSTER_TAG).is_some_and(|tag| tag == cluster);
    if is_own {
        return Ok(None);
    }
    let Some(cidr) = vpc.cidr_block().and_then(|cidr| cidr.parse().ok()) else { return Ok(None) };

    let tables = route_table::list(clients, &in_vpc).await?;
    let subnets = subnet::list(clients, &in_vpc).await?;
    let subnets = subnets.into_iter().filter_map(|subnet| subnet_layout(subnet, &tables)).collect();

    let own = aws.observe_only(&[Kind::Instance, Kind::Parameter, Kind::LoadBalancer], cluster, desired).await?;
    let balancers = own.found.iter().filter_map(|found| match &found.spec {
        Spec::LoadBalancer(balancer) => Some(&balancer.subnets),
        _ => None,
    });

    Ok(Some(VpcLayout {
        id: id.to_owned(),
        cidr,
        is_shared: is_shared(clients, vpc.owner_id()).await?,
        subnets,
        taken: used_addresses(&list_interfaces(clients, "vpc-id", id).await?, &own, cluster),
        nodes: node_addresses(&own, cluster),
        balancer_subnets: balancers.flatten().map(ToString::to_string).collect(),
    }))
}

fn subnet_layout(subnet: aws_sdk_ec2::types::Subnet, tables: &[RouteTable]) -> Option<SubnetLayout> {
    let routes = subnet_route_table(tables, subnet.subnet_id()?).map_or(&[][..], RouteTable::routes);
    let has_default_route = routes.iter().any(|route| route.destination_cidr_block() == Some("0.0.0.0/0"));
    Some(SubnetLayout {
        is_public: routes.iter().any(|route| matches!(route::route_target(route), RouteTarget::InternetGateway(_))),
        is_isolated: !routes.is_empty() && !has_default_route,
        cidr: subnet.cidr_block()?.parse().ok()?,
        free: u32::try_from(subnet.available_ip_address_count?).ok()?,
        id: subnet.subnet_id?,
        zone: subnet.availability_zone?,
    })
}

/// The addresses that the cluster's nodes already have, by node name.
fn node_addresses(own: &ObservedCluster, cluster: &str) -> BTreeMap<String, Ipv4Addr> {
    let mut nodes = BTreeMap::new();
    // The tag on a node's key outlives its instance.
    for found in own.of(Kind::Parameter).chain(own.of(Kind::Instance)).filter(|found| found.cluster() == Some(cluster))
    {
        let (node, address) = match &found.spec {
            Spec::Instance(instance) => (found.role(), Some(instance.address)),
            // A parameter's role is `nodes/NAME/FILE`.
            _ => (
                found.role().and_then(|role| role.split('/').nth(1)),
                found.tags.get(ADDRESS_TAG).and_then(|tag| tag.parse().ok()),
            ),
        };
        nodes.extend(node.map(str::to_owned).zip(address));
    }
    nodes
}

/// The addresses of all interfaces but the cluster's own, each with its interface.
fn used_addresses(interfaces: &[NetworkInterface], own: &ObservedCluster, cluster: &str) -> BTreeMap<Ipv4Addr, String> {
    let is_own = |interface: &NetworkInterface| {
        let instance = interface.attachment().and_then(|attachment| attachment.instance_id());
        own.of(Kind::Instance).any(|found| Some(found.id.as_str()) == instance)
            || from_ec2_tags(interface.tag_set()).get(CLUSTER_TAG).is_some_and(|tag| tag == cluster)
    };
    let mut taken = BTreeMap::new();
    for interface in interfaces.iter().filter(|interface| !is_own(interface)) {
        let assigned = interface
            .private_ip_addresses()
            .iter()
            .filter_map(|address| address.private_ip_address())
            .chain(interface.private_ip_address());
        let prefixes =
            interface.ipv4_prefixes().iter().filter_map(|prefix| prefix.ipv4_prefix()?.parse::<Ipv4Net>().ok());
        let delegated = prefixes.flat_map(|prefix| ipnet::Ipv4AddrRange::new(prefix.network(), prefix.broadcast()));
        let holder = interface.network_interface_id().unwrap_or_default();
        taken.extend(
            assigned.filter_map(|text| text.parse().ok()).chain(delegated).map(|address| (address, holder.to_owned())),
        );
    }
    taken
}

pub(crate) async fn list_interfaces(
    clients: &AwsClients,
    filter_name: &str,
    value: &str,
) -> Result<Vec<NetworkInterface>, CloudFailure> {
    let page = |token| {
        clients.ec2.describe_network_interfaces().filters(filter(filter_name, value)).set_next_token(token).send()
    };
    clients
        .pages("ec2:DescribeNetworkInterfaces", page, |response| (response.network_interfaces, response.next_token))
        .await
}

async fn is_shared(clients: &AwsClients, owner: Option<&str>) -> Result<bool, CloudFailure> {
    let account = clients.caller().await?.account;
    Ok(owner.is_some_and(|owner| owner != account))
}

/// The owner's resources in the form that [`crate::verify::owner`] describes.
pub(crate) async fn observe_owner_resources(
    clients: &AwsClients,
    id: &str,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let in_vpc = [filter("vpc-id", id)];
    let Some(vpc) = vpc::list(clients, &in_vpc).await?.pop() else { return Ok(Vec::new()) };
    let mut all: Vec<ObservedResource> = vpc::describe(clients, &vpc).await?.into_iter().collect();

    let subnets: Vec<ObservedResource> =
        subnet::list(clients, &in_vpc).await?.iter().filter_map(subnet::to_observed).collect();
    let tables = route_table::list(clients, &in_vpc).await?;
    let reference = |id: &str| Reference::Id(id.to_owned());
    for subnet in &subnets {
        let Some(table) = subnet_route_table(&tables, &subnet.id).and_then(RouteTable::route_table_id) else {
            continue;
        };
        let spec = RouteTableAssociation { table: reference(table), subnet: reference(&subnet.id) };
        all.push(observed_without_tags(
            format!("{}/table", subnet.id),
            Spec::RouteTableAssociation(spec),
            ResourceStatus::Ready,
        ));
    }
    all.extend(subnets);
    all.extend(observe_routes(clients, id, &tables).await?);

    for acl in network_acl::describe(clients, &in_vpc).await? {
        all.extend(network_acl_entry::observed_entries(&acl));
        for subnet in acl.associations().iter().filter_map(|link| link.subnet_id()) {
            let spec = NetworkAclAssociation {
                acl: reference(acl.network_acl_id().unwrap_or_default()),
                subnet: reference(subnet),
            };
            all.push(observed_without_tags(
                format!("{subnet}/acl"),
                Spec::NetworkAclAssociation(spec),
                ResourceStatus::Ready,
            ));
        }
    }

    all.extend(nat_gateway::list(clients, &in_vpc).await?.iter().filter_map(nat_gateway::to_observed));
    let endpoints = gateway_endpoint::list(clients, &in_vpc).await?;
    let groups: BTreeSet<String> =
        endpoints.iter().flat_map(VpcEndpoint::groups).filter_map(|group| group.group_id.clone()).collect();
    all.extend(security_group_rule::observe(clients, &Vec::from_iter(groups)).await?);
    all.extend(
        endpoints
            .iter()
            .filter_map(interface_endpoint::to_observed)
            .filter(|found| found.condition == ResourceStatus::Ready),
    );

    // Tags such as ManagedBy must not be taken for the cluster's.
    all.iter_mut().for_each(|found| found.tags.clear());
    // The VPC is the first resource.
    if is_shared(clients, vpc.owner_id()).await?
        && let Some(first) = all.first_mut()
    {
        first.tags.insert(SHARED_TAG.to_owned(), String::new());
    }
    Ok(all)
}

/// Returns all routes. A participant in a shared VPC sees only the route of an S3 gateway endpoint, so the endpoint is
/// inferred from that.
async fn observe_routes(
    clients: &AwsClients,
    vpc: &str,
    tables: &[RouteTable],
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let service = format!("com.amazonaws.{}.s3", clients.region());
    let named = filter("prefix-list-name", &service);
    let page = |token| clients.ec2.describe_prefix_lists().filters(named.clone()).set_next_token(token).send();
    let lists =
        clients.pages("ec2:DescribePrefixLists", page, |response| (response.prefix_lists, response.next_token)).await?;
    let s3_list = lists.iter().find(|list| list.prefix_list_name() == Some(&service));

    let mut all = Vec::new();
    for (table, route) in tables.iter().flat_map(|table| table.routes().iter().map(move |route| (table, route))) {
        let Some(table) = table.route_table_id() else { continue };
        let Some(destination) = route::route_destination(route) else { continue };
        let mut destinations = vec![destination.to_owned()];
        let target = route::route_target(route);
        if let Some(list) = s3_list
            && list.prefix_list_id() == Some(destination)
            && let RouteTarget::Other(endpoint) = &target
            && endpoint.starts_with("vpce-")
        {
            // `verify::owner` follows packets by address, so the prefix list is expanded to its blocks.
            destinations = list.cidrs().to_vec();
            let spec = GatewayEndpoint {
                vpc: Reference::Id(vpc.to_owned()),
                service: service.clone(),
                tables: BTreeSet::new(),
            };
            all.push(observed_without_tags(endpoint.clone(), Spec::GatewayEndpoint(spec), ResourceStatus::Ready));
        }

        for destination in destinations {
            let id = format!("{table}/{destination}");
            all.push(observed_without_tags(
                id,
                Spec::Route(Route { table: Reference::Id(table.to_owned()), destination, target: target.clone() }),
                ResourceStatus::Ready,
            ));
        }
    }
    Ok(all)
}
