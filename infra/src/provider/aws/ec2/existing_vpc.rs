//! Reads an existing VPC: its layout for placing nodes, and its routes, ACLs and endpoints for following packets.
//!
//! Nothing is changed. The planner never sees these resources, so no plan can touch them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use aws_sdk_ec2::types::{NetworkAcl, NetworkInterface, PrefixList, RouteTable, VpcEndpoint};
use ipnet::Ipv4Net;

use super::tagged::observed_without_tags;
use super::tags::{filter, from_ec2_tags};
use super::{
    gateway_endpoint, interface_endpoint, nat_gateway, network_acl, network_acl_entry, network_interface, route,
    route_table, security_group_rule, subnet, vpc,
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

const ENDPOINT_ID_PREFIX: &str = "vpce-";

/// The id of the existing VPC that the desired resources are in. Their security groups refer to such a VPC by id, and
/// to one that kvctl creates by key.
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

/// Returns the subnets of the existing VPC `id` and the addresses in use there. Returns `None` if this account sees no
/// such VPC, if kvctl created it for this cluster, or if EC2 reports no valid CIDR block for it.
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
    let was_created_for_cluster = from_ec2_tags(vpc.tags()).get(CLUSTER_TAG).is_some_and(|tag| tag == cluster);
    if was_created_for_cluster {
        return Ok(None);
    }
    let Some(cidr) = vpc.cidr_block().and_then(|cidr| cidr.parse().ok()) else { return Ok(None) };

    let tables = route_table::list(clients, &in_vpc).await?;
    let subnets = subnet::list(clients, &in_vpc).await?;
    let subnets = subnets.into_iter().filter_map(|subnet| subnet_layout(subnet, &tables)).collect();

    let observed = aws.observe_only(&[Kind::Instance, Kind::Parameter, Kind::LoadBalancer], cluster, desired).await?;
    let is_shared = is_shared(clients, vpc.owner_id()).await?;
    let interfaces = network_interface::list(clients, filter("vpc-id", id)).await?;

    Ok(Some(VpcLayout {
        id: id.to_owned(),
        cidr,
        is_shared,
        subnets,
        taken: used_addresses(&interfaces, &observed, cluster),
        nodes: node_addresses(&observed, cluster),
        balancer_subnets: balancer_subnets(&observed).map(ToString::to_string).collect(),
    }))
}

fn balancer_subnets(observed: &ObservedCluster) -> impl Iterator<Item = &Reference> {
    let subnets_per_balancer = observed.found.iter().filter_map(|found| match &found.spec {
        Spec::LoadBalancer(balancer) => Some(&balancer.subnets),
        _ => None,
    });
    subnets_per_balancer.flatten()
}

fn subnet_layout(subnet: aws_sdk_ec2::types::Subnet, tables: &[RouteTable]) -> Option<SubnetLayout> {
    let routes = subnet_route_table(tables, subnet.subnet_id()?).map(RouteTable::routes).unwrap_or_default();
    // Every route table has the VPC's local route, so no routes means that this account cannot see the table.
    let is_table_visible = !routes.is_empty();
    let has_default_route = routes.iter().any(|route| route.destination_cidr_block() == Some("0.0.0.0/0"));
    Some(SubnetLayout {
        is_public: routes.iter().any(|route| matches!(route::route_target(route), RouteTarget::InternetGateway(_))),
        is_isolated: is_table_visible && !has_default_route,
        cidr: subnet.cidr_block()?.parse().ok()?,
        free: u32::try_from(subnet.available_ip_address_count?).ok()?,
        id: subnet.subnet_id?,
        zone: subnet.availability_zone?,
    })
}

/// The addresses that the cluster's nodes already have, by node name.
fn node_addresses(observed: &ObservedCluster, cluster: &str) -> BTreeMap<String, Ipv4Addr> {
    let is_in_cluster = |found: &&ObservedResource| found.cluster() == Some(cluster);
    let mut nodes = BTreeMap::new();

    // The SSM parameter with a node's private key is tagged with the node's address, and outlives the instance.
    for parameter in observed.of(Kind::Parameter).filter(is_in_cluster) {
        // The parameter's role is `nodes/NAME/FILE`.
        if let Some(node) = parameter.role().and_then(|role| role.split('/').nth(1))
            && let Some(address) = parameter.tags.get(ADDRESS_TAG).and_then(|tag| tag.parse().ok())
        {
            nodes.insert(node.to_owned(), address);
        }
    }

    // The address of an existing instance overrides the tag.
    for found in observed.of(Kind::Instance).filter(is_in_cluster) {
        if let Some(node) = found.role()
            && let Spec::Instance(instance) = &found.spec
        {
            nodes.insert(node.to_owned(), instance.address);
        }
    }
    nodes
}

/// The addresses of all interfaces but the cluster's own, each with its interface.
fn used_addresses(
    interfaces: &[NetworkInterface],
    observed: &ObservedCluster,
    cluster: &str,
) -> BTreeMap<Ipv4Addr, String> {
    let is_own = |interface: &NetworkInterface| {
        let instance = interface.attachment().and_then(|attachment| attachment.instance_id());
        let is_on_own_instance = observed.of(Kind::Instance).any(|found| Some(found.id.as_str()) == instance);
        is_on_own_instance || from_ec2_tags(interface.tag_set()).get(CLUSTER_TAG).is_some_and(|tag| tag == cluster)
    };
    let mut taken = BTreeMap::new();
    for interface in interfaces.iter().filter(|interface| !is_own(interface)) {
        let interface_id = interface.network_interface_id().unwrap_or_default();
        for address in interface_addresses(interface) {
            taken.insert(address, interface_id.to_owned());
        }
    }
    taken
}

/// Returns an interface's private addresses, and every address of the prefixes that are delegated to it.
fn interface_addresses(interface: &NetworkInterface) -> Vec<Ipv4Addr> {
    let primary = interface.private_ip_address();
    let listed = interface.private_ip_addresses().iter().filter_map(|address| address.private_ip_address());
    let mut addresses: Vec<Ipv4Addr> = listed.chain(primary).filter_map(|text| text.parse().ok()).collect();

    let prefixes = interface.ipv4_prefixes().iter().filter_map(|prefix| prefix.ipv4_prefix()?.parse::<Ipv4Net>().ok());
    for prefix in prefixes {
        addresses.extend(ipnet::Ipv4AddrRange::new(prefix.network(), prefix.broadcast()));
    }
    addresses
}

async fn is_shared(clients: &AwsClients, owner: Option<&str>) -> Result<bool, CloudFailure> {
    let account = clients.caller().await?.account;
    Ok(owner.is_some_and(|owner| owner != account))
}

/// Returns the existing VPC `id`, followed by those of its resources that decide where packets can go.
/// [`crate::verify::owner`] follows the cluster's traffic through them. Empty if this account sees no such VPC.
pub(crate) async fn observe_owner_resources(
    clients: &AwsClients,
    id: &str,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let in_vpc = [filter("vpc-id", id)];
    let Some(vpc) = vpc::list(clients, &in_vpc).await?.pop() else { return Ok(Vec::new()) };
    let mut all: Vec<ObservedResource> = vpc::describe(clients, &vpc).await?.into_iter().collect();
    all.extend(observe_packet_paths(clients, id).await?);

    // The owner's tags, such as `ManagedBy`, could make these resources look like the cluster's own.
    for found in &mut all {
        found.tags.clear();
    }
    // This tag exists only in the result. It indicates that another account owns the VPC.
    if is_shared(clients, vpc.owner_id()).await?
        && let Some(observed_vpc) = all.first_mut()
    {
        observed_vpc.tags.insert(SHARED_TAG.to_owned(), String::new());
    }
    Ok(all)
}

/// Returns a VPC's subnets, routes, ACL entries, NAT gateways and endpoints, and the associations between them.
async fn observe_packet_paths(clients: &AwsClients, vpc_id: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    let in_vpc = [filter("vpc-id", vpc_id)];
    let mut all = Vec::new();

    let subnets: Vec<ObservedResource> =
        subnet::list(clients, &in_vpc).await?.iter().filter_map(subnet::to_observed).collect();
    let tables = route_table::list(clients, &in_vpc).await?;
    all.extend(subnets.iter().filter_map(|subnet| effective_table_association(&tables, &subnet.id)));
    all.extend(subnets);
    all.extend(observe_routes(clients, vpc_id, &tables).await?);

    for acl in network_acl::describe(clients, &in_vpc).await? {
        all.extend(network_acl_entry::observed_entries(&acl));
        all.extend(acl_associations(&acl));
    }
    all.extend(nat_gateway::list(clients, &in_vpc).await?.iter().filter_map(nat_gateway::to_observed));

    all.extend(observe_endpoints(clients, vpc_id).await?);
    Ok(all)
}

/// Returns the security group rules of the VPC's endpoints, followed by the interface endpoints that are ready.
async fn observe_endpoints(clients: &AwsClients, vpc: &str) -> Result<Vec<ObservedResource>, CloudFailure> {
    // Despite its module, this listing includes endpoints of every type.
    let endpoints = gateway_endpoint::list(clients, &[filter("vpc-id", vpc)]).await?;
    let group_ids: BTreeSet<String> =
        endpoints.iter().flat_map(VpcEndpoint::groups).filter_map(|group| group.group_id.clone()).collect();
    let mut all = security_group_rule::observe(clients, &Vec::from_iter(group_ids)).await?;

    let interface_endpoints = endpoints.iter().filter_map(interface_endpoint::to_observed);
    all.extend(interface_endpoints.filter(|found| found.condition == ResourceStatus::Ready));
    Ok(all)
}

/// Returns an association between `subnet` and the route table that it uses, even if that is the VPC's main table.
fn effective_table_association(tables: &[RouteTable], subnet: &str) -> Option<ObservedResource> {
    let table = subnet_route_table(tables, subnet)?.route_table_id()?;
    let spec =
        RouteTableAssociation { table: Reference::Id(table.to_owned()), subnet: Reference::Id(subnet.to_owned()) };
    Some(observed_without_tags(format!("{subnet}/table"), Spec::RouteTableAssociation(spec), ResourceStatus::Ready))
}

fn acl_associations(acl: &NetworkAcl) -> Vec<ObservedResource> {
    let acl_id = acl.network_acl_id().unwrap_or_default();
    let to_observed = |subnet: &str| {
        let spec =
            NetworkAclAssociation { acl: Reference::Id(acl_id.to_owned()), subnet: Reference::Id(subnet.to_owned()) };
        observed_without_tags(format!("{subnet}/acl"), Spec::NetworkAclAssociation(spec), ResourceStatus::Ready)
    };
    acl.associations().iter().filter_map(|association| association.subnet_id()).map(to_observed).collect()
}

/// Returns the routes of `tables`, and each S3 gateway endpoint that they lead to. The endpoint is inferred from its
/// route, because an account that uses another account's VPC cannot list the endpoint itself.
async fn observe_routes(
    clients: &AwsClients,
    vpc: &str,
    tables: &[RouteTable],
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let service = format!("com.amazonaws.{}.s3", clients.region());
    let s3_prefix_list = find_prefix_list(clients, &service).await?;

    let mut all = Vec::new();
    for table in tables {
        let Some(table_id) = table.route_table_id() else { continue };
        for (destination, target) in route::by_destination(table) {
            let destination = destination.as_str();
            if let Some(s3_prefix_list) = &s3_prefix_list
                && s3_prefix_list.prefix_list_id() == Some(destination)
                && let RouteTarget::Other(target_id) = &target
                && target_id.starts_with(ENDPOINT_ID_PREFIX)
            {
                all.push(inferred_gateway_endpoint(target_id, vpc, &service));
                // The reachability check matches routes by address, so each of S3's CIDR blocks gets its own route.
                all.extend(s3_prefix_list.cidrs().iter().map(|cidr| observed_route(table_id, cidr, target.clone())));
            } else {
                all.push(observed_route(table_id, destination, target));
            }
        }
    }
    Ok(all)
}

/// Returns AWS's list of the CIDR blocks of `service`. A route to the service has the list's id as its destination.
async fn find_prefix_list(clients: &AwsClients, service: &str) -> Result<Option<PrefixList>, CloudFailure> {
    let name_filter = filter("prefix-list-name", service);
    let page = |token| clients.ec2.describe_prefix_lists().filters(name_filter.clone()).set_next_token(token).send();
    let lists =
        clients.pages("ec2:DescribePrefixLists", page, |response| (response.prefix_lists, response.next_token)).await?;
    Ok(lists.into_iter().find(|list| list.prefix_list_name() == Some(service)))
}

fn inferred_gateway_endpoint(id: &str, vpc: &str, service: &str) -> ObservedResource {
    let spec =
        GatewayEndpoint { vpc: Reference::Id(vpc.to_owned()), service: service.to_owned(), tables: BTreeSet::new() };
    observed_without_tags(id.to_owned(), Spec::GatewayEndpoint(spec), ResourceStatus::Ready)
}

fn observed_route(table: &str, destination: &str, target: RouteTarget) -> ObservedResource {
    let spec = Route { table: Reference::Id(table.to_owned()), destination: destination.to_owned(), target };
    observed_without_tags(format!("{table}/{destination}"), Spec::Route(spec), ResourceStatus::Ready)
}
