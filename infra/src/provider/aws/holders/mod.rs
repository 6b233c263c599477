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
use super::ec2::{elastic_ip, gateway_endpoint, internet_gateway, route_table, subnet};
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
    fn new(noun: &str, id: Option<&str>, state: &str) -> Self {
        let id = id.unwrap_or("unknown");
        let owners = Vec::new();
        let balancer = None;
        Self { id: id.to_owned(), what: format!("{noun} {id}"), state: state.to_owned(), owners, balancer }
    }
}

/// Returns the resources that block a deletion. Empty if none can be identified.
pub(super) async fn find_holders(
    clients: &AwsClients,
    kind: Kind,
    id: &str,
) -> Result<Vec<ResourceHolder>, CloudFailure> {
    let held = match kind {
        Kind::SecurityGroup => security_group_holders(clients, id).await?,
        Kind::Subnet => find_interface_holders(clients, "subnet-id", id).await?,
        Kind::Vpc => vpc_holders(clients, id).await?,
        Kind::InternetGateway => of_internet_gateway(clients, id).await?,
        Kind::ElasticIp => elastic_ip_holders(clients, id).await?,
        Kind::RouteTable => route_table_holders(clients, id).await?,
        Kind::NetworkAcl => acl_holders(clients, id).await?,
        Kind::Volume => volume_holders(clients, id).await?,
        _ => return service::find_holders(clients, kind, id).await,
    };
    if held.is_empty() {
        return Ok(Vec::new());
    }
    let clusters = read_cluster_tags(clients, id, &held).await?;
    Ok(mark_ownership(held, clusters.get(id).map(String::as_str), &clusters))
}

/// Marks the holders that belong to `cluster`, the cluster of the blocked resource.
fn mark_ownership(
    held: Vec<RawHolder>,
    cluster: Option<&str>,
    clusters: &BTreeMap<String, String>,
) -> Vec<ResourceHolder> {
    let of_cluster = |held: &RawHolder| {
        cluster.is_some_and(|cluster| {
            let tagged =
                held.owners.iter().chain([&held.id]).any(|id| clusters.get(id).is_some_and(|of| of == cluster));
            let named = held.balancer.as_ref().and_then(|name| name.strip_prefix(cluster));
            tagged || named.is_some_and(|rest| rest.starts_with('-'))
        })
    };
    let holder = |held: RawHolder| {
        let ours = of_cluster(&held);
        ResourceHolder { id: held.id, what: held.what, state: held.state, ours }
    };
    held.into_iter().map(holder).collect()
}

/// Returns the cluster tag of each resource by id. If reading tags is denied, all holders count as foreign.
async fn read_cluster_tags(
    clients: &AwsClients,
    id: &str,
    held: &[RawHolder],
) -> Result<BTreeMap<String, String>, CloudFailure> {
    let mut ids: BTreeSet<&str> = BTreeSet::from([id]);
    ids.extend(held.iter().flat_map(|held| held.owners.iter().chain([&held.id])).map(String::as_str));
    let ids: Vec<String> = ids.into_iter().map(str::to_owned).collect();
    let mut clusters = BTreeMap::new();
    for chunk in ids.chunks(MAX_FILTER_VALUES) {
        let resources = Filter::builder().name("resource-id").set_values(Some(chunk.to_vec())).build();
        let filters = vec![filter("key", CLUSTER_TAG), resources];
        let page = |token| clients.ec2.describe_tags().set_filters(Some(filters.clone())).set_next_token(token).send();
        match clients.pages("ec2:DescribeTags", page, |response| (response.tags, response.next_token)).await {
            Ok(tags) => clusters.extend(tags.into_iter().filter_map(|tag| Some((tag.resource_id?, tag.value?)))),
            Err(failure) if failure.class == FailureClass::Denied => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(clusters)
}

async fn find_interface_holders(clients: &AwsClients, by: &str, value: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    Ok(interface::list(clients, by, value).await?.iter().map(interface::to_holder).collect())
}

async fn list_security_groups(
    clients: &AwsClients,
    by: &str,
    value: &str,
) -> Result<Vec<types::SecurityGroup>, CloudFailure> {
    let page = |token| clients.ec2.describe_security_groups().filters(filter(by, value)).set_next_token(token).send();
    clients.pages("ec2:DescribeSecurityGroups", page, |response| (response.security_groups, response.next_token)).await
}

async fn list_acls(clients: &AwsClients, by: &str, value: &str) -> Result<Vec<types::NetworkAcl>, CloudFailure> {
    let page = |token| clients.ec2.describe_network_acls().filters(filter(by, value)).set_next_token(token).send();
    clients.pages("ec2:DescribeNetworkAcls", page, |response| (response.network_acls, response.next_token)).await
}

/// Returns the interfaces that use a security group, and the other groups whose rules refer to it.
async fn security_group_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let mut held = find_interface_holders(clients, "group-id", id).await?;
    for (by, noun) in [
        ("ip-permission.group-id", "an incoming rule of security group"),
        ("egress.ip-permission.group-id", "an outgoing rule of security group"),
    ] {
        let others = list_security_groups(clients, by, id).await?;
        let others = others.iter().filter(|group| group.group_id() != Some(id));
        held.extend(others.map(|group| RawHolder::new(noun, group.group_id(), "refers to it")));
    }
    Ok(held)
}

/// Returns the resources in a VPC that are not deleted with it.
async fn vpc_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let inside = || [filter("vpc-id", id)];
    let mut held = find_interface_holders(clients, "vpc-id", id).await?;
    let gateways = internet_gateway::list(clients, &[filter("attachment.vpc-id", id)]).await?;
    held.extend(gateways.iter().map(|one| RawHolder::new("internet gateway", one.internet_gateway_id(), "attached")));
    let endpoints = gateway_endpoint::list(clients, &inside()).await?;
    held.extend(endpoints.iter().map(|one| {
        RawHolder::new("endpoint", one.vpc_endpoint_id(), one.state().map_or("unknown", types::State::as_str))
    }));
    let subnets = subnet::list(clients, &inside()).await?;
    held.extend(subnets.iter().map(|one| RawHolder::new("subnet", one.subnet_id(), "exists")));
    let is_main = |table: &types::RouteTable| table.associations().iter().any(|one| one.main() == Some(true));
    let tables = route_table::list(clients, &inside()).await?;
    let tables = tables.iter().filter(|table| !is_main(table));
    held.extend(tables.map(|one| RawHolder::new("route table", one.route_table_id(), "exists")));
    let acls = list_acls(clients, "vpc-id", id).await?;
    let acls = acls.iter().filter(|acl| acl.is_default() != Some(true));
    held.extend(acls.map(|one| RawHolder::new("network acl", one.network_acl_id(), "exists")));
    let groups = list_security_groups(clients, "vpc-id", id).await?;
    let groups = groups.iter().filter(|group| group.group_name() != Some("default"));
    held.extend(groups.map(|one| RawHolder::new("security group", one.group_id(), "exists")));
    Ok(held)
}

/// Returns the interfaces with a public address in the gateway's VPC.
async fn of_internet_gateway(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let gateways = internet_gateway::list(clients, &[filter("internet-gateway-id", id)]).await?;
    let networks = gateways.iter().flat_map(types::InternetGateway::attachments).filter_map(|one| one.vpc_id());
    let mut held = Vec::new();
    for vpc in networks {
        let interfaces = interface::list(clients, "vpc-id", vpc).await?;
        let public = interfaces.iter().filter(|one| one.association().and_then(|one| one.public_ip()).is_some());
        held.extend(public.map(interface::to_holder));
    }
    Ok(held)
}

/// Returns the network interface that uses an Elastic IP.
async fn elastic_ip_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let Some(address) = elastic_ip::find_by_id(clients, id).await? else { return Ok(Vec::new()) };
    if let Some(interface) = address.network_interface_id().filter(|interface| !interface.is_empty()) {
        let held = find_interface_holders(clients, "network-interface-id", interface).await?;
        if !held.is_empty() {
            return Ok(held);
        }
    }
    let association = address.association_id().filter(|association| !association.is_empty());
    Ok(association
        .map(|association| RawHolder::new("association", Some(association), "associated"))
        .into_iter()
        .collect())
}

async fn route_table_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let table = route_table::find_by_id(clients, id).await?;
    let associations = table.iter().flat_map(types::RouteTable::associations);
    let used = |one: &types::RouteTableAssociation| {
        let by = one.subnet_id().or(one.gateway_id())?;
        let what = format!("association {} with {by}", one.route_table_association_id()?);
        let held = RawHolder::new("association", one.route_table_association_id(), "associated");
        Some(RawHolder { what, owners: vec![by.to_owned()], ..held })
    };
    Ok(associations.filter_map(used).collect())
}

async fn acl_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let acls = list_acls(clients, "network-acl-id", id).await?;
    let used = |one: &types::NetworkAclAssociation| {
        let subnet = one.subnet_id()?;
        let what = format!("association {} with {subnet}", one.network_acl_association_id()?);
        let held = RawHolder::new("association", one.network_acl_association_id(), "associated");
        Some(RawHolder { what, owners: vec![subnet.to_owned()], ..held })
    };
    Ok(acls.iter().flat_map(types::NetworkAcl::associations).filter_map(used).collect())
}

async fn volume_holders(clients: &AwsClients, id: &str) -> Result<Vec<RawHolder>, CloudFailure> {
    let page = |token| clients.ec2.describe_volumes().filters(filter("volume-id", id)).set_next_token(token).send();
    let volumes =
        clients.pages("ec2:DescribeVolumes", page, |response| (response.volumes, response.next_token)).await?;
    let attachments = volumes.iter().flat_map(types::Volume::attachments);
    let state = |one: &types::VolumeAttachment| one.state().map_or("unknown", |state| state.as_str()).to_owned();
    Ok(attachments.map(|one| RawHolder::new("instance", one.instance_id(), &state(one))).collect())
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
