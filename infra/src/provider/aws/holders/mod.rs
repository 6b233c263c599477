//! Finds the resources that block a deletion, and their owners, for error messages.
//!
//! It runs only after a delete was refused, and changes nothing. Ownership follows from a resource's `kvstore:cluster`
//! tag, from its parent's tag, or from the name of one of the cluster's load balancers, whose interfaces can outlive
//! it. `service` handles the resources of other AWS services.

mod interface;
mod service;

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{self, Filter};

use super::client::clients::AwsClients;
use super::ec2::tags::filter;
use super::ec2::{elastic_ip, gateway_endpoint, internet_gateway, network_interface, route_table, subnet};
use super::operation::MAX_FILTER_VALUES;
use crate::provider::{CloudFailure, FailureClass, ResourceHolder};
use crate::resource::{CLUSTER_TAG, Kind};

/// A resource that blocks a deletion, before its ownership is known.
#[derive(Debug, PartialEq, Eq)]
struct RawHolder {
    id: String,
    what: String,
    state: String,
    /// Ids of the blocking resource's parents, whose tags show the owning cluster.
    owners: Vec<String>,
    /// The name of a load balancer that it belongs to.
    balancer: Option<String>,
}

impl RawHolder {
    /// Creates a holder without a known owner. Messages call it by `noun` and `id`, as in `subnet subnet-1`.
    fn new(noun: &str, id: Option<&str>, state: &str) -> Self {
        let id = id.unwrap_or("unknown");
        Self {
            id: id.to_owned(),
            what: format!("{noun} {id}"),
            state: state.to_owned(),
            owners: Vec::new(),
            balancer: None,
        }
    }

    /// The association of a route table or network ACL with `owner`, which is a subnet or gateway.
    fn association(id: &str, owner: &str) -> Self {
        Self {
            id: id.to_owned(),
            what: format!("association {id} with {owner}"),
            state: "associated".to_owned(),
            owners: vec![owner.to_owned()],
            balancer: None,
        }
    }
}

/// Returns the resources that block a deletion. Empty if none can be identified.
pub(super) async fn find_holders(
    clients: &AwsClients,
    kind: Kind,
    id: &str,
) -> Result<Vec<ResourceHolder>, CloudFailure> {
    let holders = match kind {
        Kind::SecurityGroup => security_group_holders(clients, id).await?,
        Kind::Subnet => find_interface_holders(clients, "subnet-id", id).await?,
        Kind::Vpc => vpc_holders(clients, id).await?,
        Kind::InternetGateway => internet_gateway_holders(clients, id).await?,
        Kind::ElasticIp => elastic_ip_holders(clients, id).await?,
        Kind::RouteTable => route_table_holders(clients, id).await?,
        Kind::NetworkAcl => acl_holders(clients, id).await?,
        Kind::Volume => volume_holders(clients, id).await?,
        _ => return service::find_holders(clients, kind, id).await,
    };
    if holders.is_empty() {
        return Ok(Vec::new());
    }

    let cluster_by_id = read_cluster_tags(clients, id, &holders).await?;
    let own_cluster = cluster_by_id.get(id).map(String::as_str);
    Ok(mark_ownership(holders, own_cluster, &cluster_by_id))
}

/// Marks the holders that belong to `cluster`, the cluster of the blocked resource.
fn mark_ownership(
    holders: Vec<RawHolder>,
    cluster: Option<&str>,
    cluster_by_id: &BTreeMap<String, String>,
) -> Vec<ResourceHolder> {
    let is_owned = |holder: &RawHolder| {
        let Some(cluster) = cluster else { return false };
        let has_cluster_tag = |id: &String| cluster_by_id.get(id).is_some_and(|tag| tag == cluster);
        let belongs_to_own_balancer =
            holder.balancer.as_ref().is_some_and(|name| name.starts_with(&format!("{cluster}-")));
        has_cluster_tag(&holder.id) || holder.owners.iter().any(has_cluster_tag) || belongs_to_own_balancer
    };
    let mark = |holder: RawHolder| {
        let ours = is_owned(&holder);
        ResourceHolder { id: holder.id, what: holder.what, state: holder.state, ours }
    };
    holders.into_iter().map(mark).collect()
}

/// Returns the cluster tag, by id, of the blocked resource, its holders and their owners. If reading tags is denied,
/// the result is empty, so all holders count as foreign.
async fn read_cluster_tags(
    clients: &AwsClients,
    blocked_id: &str,
    holders: &[RawHolder],
) -> Result<BTreeMap<String, String>, CloudFailure> {
    let mut distinct_ids: BTreeSet<&str> = BTreeSet::from([blocked_id]);
    for holder in holders {
        distinct_ids.insert(holder.id.as_str());
        distinct_ids.extend(holder.owners.iter().map(String::as_str));
    }

    let ids: Vec<String> = distinct_ids.into_iter().map(str::to_owned).collect();
    let mut cluster_by_id = BTreeMap::new();
    for chunk in ids.chunks(MAX_FILTER_VALUES) {
        let id_filter = Filter::builder().name("resource-id").set_values(Some(chunk.to_vec())).build();
        let filters = vec![filter("key", CLUSTER_TAG), id_filter];
        let page = |token| clients.ec2.describe_tags().set_filters(Some(filters.clone())).set_next_token(token).send();
        match clients.pages("ec2:DescribeTags", page, |response| (response.tags, response.next_token)).await {
            Ok(tags) => cluster_by_id.extend(tags.into_iter().filter_map(|tag| Some((tag.resource_id?, tag.value?)))),
            Err(failure) if failure.class == FailureClass::Denied => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(cluster_by_id)
}

async fn find_interface_holders(
    clients: &AwsClients,
    filter_name: &str,
    value: &str,
) -> Result<Vec<RawHolder>, CloudFailure> {
    Ok(network_interface::list(clients, filter(filter_name, value)).await?.iter().map(interface::to_holder).collect())
}

async fn list_security_groups(
    clients: &AwsClients,
    filter_name: &str,
    value: &str,
) -> Result<Vec<types::SecurityGroup>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_security_groups().filters(filter(filter_name, value)).set_next_token(token).send();
    clients.pages("ec2:DescribeSecurityGroups", page, |response| (response.security_groups, response.next_token)).await
}

async fn list_acls(
    clients: &AwsClients,
    filter_name: &str,
    value: &str,
) -> Result<Vec<types::NetworkAcl>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_network_acls().filters(filter(filter_name, value)).set_next_token(token).send();
    clients.pages("ec2:DescribeNetworkAcls", page, |response| (response.network_acls, response.next_token)).await
}

/// Returns the interfaces that use a security group, and the other groups whose rules refer to it.
async fn security_group_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let mut holders = find_interface_holders(clients, "group-id", id).await?;
    for (filter_name, noun) in [
        ("ip-permission.group-id", "an incoming rule of security group"),
        ("egress.ip-permission.group-id", "an outgoing rule of security group"),
    ] {
        let referring_groups = list_security_groups(clients, filter_name, id).await?;
        let others = referring_groups.iter().filter(|group| group.group_id() != Some(id));
        holders.extend(others.map(|group| RawHolder::new(noun, group.group_id(), "refers to it")));
    }
    Ok(holders)
}

/// Returns the resources in a VPC that are not deleted with it.
async fn vpc_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let in_vpc = || [filter("vpc-id", id)];
    let mut holders = find_interface_holders(clients, "vpc-id", id).await?;
    let gateways = internet_gateway::list(clients, &[filter("attachment.vpc-id", id)]).await?;
    holders.extend(
        gateways.iter().map(|found| RawHolder::new("internet gateway", found.internet_gateway_id(), "attached")),
    );

    let endpoints = gateway_endpoint::list(clients, &in_vpc()).await?;
    holders.extend(endpoints.iter().map(|found| {
        RawHolder::new("endpoint", found.vpc_endpoint_id(), found.state().map_or("unknown", types::State::as_str))
    }));

    let subnets = subnet::list(clients, &in_vpc()).await?;
    holders.extend(subnets.iter().map(|found| RawHolder::new("subnet", found.subnet_id(), "exists")));

    holders.extend(non_default_holders(clients, id).await?);
    Ok(holders)
}

/// Returns a VPC's route tables, ACLs and security groups, except the main or default ones, which are deleted with it.
async fn non_default_holders(clients: &AwsClients, vpc_id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let mut holders = Vec::new();

    let is_main =
        |table: &types::RouteTable| table.associations().iter().any(|association| association.main() == Some(true));
    let tables = route_table::list(clients, &[filter("vpc-id", vpc_id)]).await?;
    let tables = tables.iter().filter(|table| !is_main(table));
    holders.extend(tables.map(|found| RawHolder::new("route table", found.route_table_id(), "exists")));

    let acls = list_acls(clients, "vpc-id", vpc_id).await?;
    let acls = acls.iter().filter(|acl| acl.is_default() != Some(true));
    holders.extend(acls.map(|found| RawHolder::new("network acl", found.network_acl_id(), "exists")));

    let groups = list_security_groups(clients, "vpc-id", vpc_id).await?;
    let groups = groups.iter().filter(|group| group.group_name() != Some("default"));
    holders.extend(groups.map(|found| RawHolder::new("security group", found.group_id(), "exists")));
    Ok(holders)
}

/// Returns the interfaces with a public address in the gateway's VPC.
async fn internet_gateway_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let gateways = internet_gateway::list(clients, &[filter("internet-gateway-id", id)]).await?;
    let vpcs =
        gateways.iter().flat_map(types::InternetGateway::attachments).filter_map(|attachment| attachment.vpc_id());
    let mut holders = Vec::new();
    for vpc in vpcs {
        let interfaces = network_interface::list(clients, filter("vpc-id", vpc)).await?;
        let public_interfaces = interfaces
            .iter()
            .filter(|interface| interface.association().and_then(|association| association.public_ip()).is_some());
        holders.extend(public_interfaces.map(interface::to_holder));
    }
    Ok(holders)
}

/// Returns the network interface that uses an Elastic IP, or just the association if EC2 lists no such interface.
async fn elastic_ip_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let Some(address) = elastic_ip::find_by_id(clients, id).await? else { return Ok(Vec::new()) };
    if let Some(interface) = address.network_interface_id().filter(|interface| !interface.is_empty()) {
        let holders = find_interface_holders(clients, "network-interface-id", interface).await?;
        if !holders.is_empty() {
            return Ok(holders);
        }
    }

    match address.association_id() {
        None | Some("") => Ok(Vec::new()),
        association_id => Ok(vec![RawHolder::new("association", association_id, "associated")]),
    }
}

/// Returns the table's associations with subnets and gateways.
async fn route_table_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let table = route_table::find_by_id(clients, id).await?;
    let associations = table.iter().flat_map(types::RouteTable::associations);
    let to_holder = |association: &types::RouteTableAssociation| {
        let owner = association.subnet_id().or(association.gateway_id())?;
        Some(RawHolder::association(association.route_table_association_id()?, owner))
    };
    Ok(associations.filter_map(to_holder).collect())
}

async fn acl_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let acls = list_acls(clients, "network-acl-id", id).await?;
    let to_holder = |association: &types::NetworkAclAssociation| {
        let subnet = association.subnet_id()?;
        Some(RawHolder::association(association.network_acl_association_id()?, subnet))
    };
    Ok(acls.iter().flat_map(types::NetworkAcl::associations).filter_map(to_holder).collect())
}

async fn volume_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let page = |token| clients.ec2.describe_volumes().filters(filter("volume-id", id)).set_next_token(token).send();
    let volumes =
        clients.pages("ec2:DescribeVolumes", page, |response| (response.volumes, response.next_token)).await?;

    let mut holders = Vec::new();
    for attachment in volumes.iter().flat_map(types::Volume::attachments) {
        let state = attachment.state().map_or("unknown", |state| state.as_str());
        holders.push(RawHolder::new("instance", attachment.instance_id(), state));
    }
    Ok(holders)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ownership_follows_parent_tag_or_balancer_name() {
        let cluster = Some("kvstore-dev");
        for (owner, balancer, cluster, ours) in [
            ("nat-ours", None, cluster, true),
            ("nat-other", None, cluster, false),
            ("nat-untagged", None, cluster, false),
            ("", Some("kvstore-dev-alb"), cluster, true),
            ("", Some("kvstore-dev2-alb"), cluster, false),
            ("", Some("kvstore-dev"), cluster, false),
            ("", Some("shop"), cluster, false),
            ("nat-ours", Some("kvstore-dev-alb"), None, false),
        ] {
            let clusters = [("nat-ours", "kvstore-dev"), ("nat-other", "kvstore-prod")];
            let clusters = clusters.map(|(id, cluster)| (id.to_owned(), cluster.to_owned())).into();
            let held = RawHolder {
                owners: vec![owner.to_owned()],
                balancer: balancer.map(str::to_owned),
                ..RawHolder::new("network interface", Some("eni-1"), "in-use")
            };
            let holders = mark_ownership(vec![held], cluster, &clusters);
            assert_eq!(holders[0].ours, ours, "{owner} {balancer:?} {cluster:?}");
        }
    }

    #[test]
    fn ownership_follows_holders_own_tag() {
        let clusters = [("subnet-1".to_owned(), "kvstore-dev".to_owned())].into();
        let held = vec![
            RawHolder::new("subnet", Some("subnet-1"), "exists"),
            RawHolder::new("subnet", Some("subnet-2"), "exists"),
        ];
        let holders = mark_ownership(held, Some("kvstore-dev"), &clusters);
        let reported: Vec<_> = holders.iter().map(|one| (one.what.as_str(), one.ours)).collect();
        assert_eq!(reported, [("subnet subnet-1", true), ("subnet subnet-2", false)]);
    }
}
