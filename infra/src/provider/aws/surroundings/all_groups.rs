//! Reads every security group of a region, with the interfaces, routes, network ACLs and listeners around them.
//!
//! A denied query is never treated as an empty result. Without groups or rules, all checks are inconclusive; without
//! the rest, only reachability is. A public network load balancer that cannot be followed makes the result unknown too.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{NetworkAcl, RouteTable, SecurityGroup};
use futures_util::future::{join_all, join4};

use super::super::operation::MAX_FILTER_VALUES;
use super::listeners::{self, is_public_network_balancer};
use super::{interfaces, neighbours, prefix_lists, record_if_denied};
use crate::provider::CloudFailure;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::{
    network_acl, network_acl_entry, route, route_table, security_group, security_group_rule,
};
use crate::resource::{Direction, Peer, RouteTarget, Spec};
use crate::verify::exposure::inventory::{GroupMember, Inventory, InventoryGroup, InventorySubnet};
use crate::verify::snapshot::{Interface, SnapshotAclEntry, SnapshotQuery, UnseenQuery};

/// Reads the region. The second value lists the refused queries about anything but groups and rules.
///
/// # Errors
/// A call failed for another reason than a missing permission.
pub async fn read_group_inventory(clients: &AwsClients) -> Result<(Inventory, Vec<UnseenQuery>), CloudFailure> {
    let mut unseen = Vec::new();
    let response = list_security_groups(clients).await;
    let Some((groups, vpcs)) = record_if_denied(SnapshotQuery::Groups, response, &mut unseen)? else {
        // Nothing can be checked without the groups, so the inventory itself carries this denial.
        let refused = unseen.pop();
        return Ok((Inventory { refused, ..Inventory::default() }, unseen));
    };
    let mut inventory = Inventory { groups, ..Inventory::default() };

    let list_ids = referenced_prefix_lists(&inventory.groups);
    // Each list has its own query, because a list of another account may be refused while the others can be read.
    let list_queries = list_ids.into_iter().map(|id| prefix_lists::read_entries(clients, [id.clone()].into()));
    for response in join_all(list_queries).await {
        let entries = record_if_denied(SnapshotQuery::PrefixLists, response, &mut unseen)?;
        inventory.prefix_lists.extend(entries.unwrap_or_default());
    }

    let (interfaces, tables, acls, forwarding) = join4(
        all_interfaces(clients, &vpcs),
        route_table::list(clients, &[]),
        network_acl::describe(clients, &[]),
        listeners::read_public(clients),
    )
    .await;
    let interfaces = record_if_denied(SnapshotQuery::Interfaces, interfaces, &mut unseen)?;
    let tables = record_if_denied(SnapshotQuery::Neighbours, tables, &mut unseen)?.unwrap_or_default();
    let acls = record_if_denied(SnapshotQuery::Neighbours, acls, &mut unseen)?.unwrap_or_default();
    let forwarding = record_if_denied(SnapshotQuery::TargetGroups, forwarding, &mut unseen)?;

    let missing_half = match (&interfaces, &forwarding) {
        (Some(interfaces), None) if interfaces.iter().any(is_public_network_balancer) => {
            Some(SnapshotQuery::TargetGroups)
        }
        (None, Some(forwarding)) if !forwarding.listeners.is_empty() => Some(SnapshotQuery::Interfaces),
        _ => None,
    };
    inventory.refused = unseen.iter().find(|denied| Some(denied.query) == missing_half).cloned();

    inventory.has_all_members = interfaces.is_some();
    let interfaces = interfaces.unwrap_or_default();
    inventory.forwarding = forwarding.unwrap_or_default();
    for interface in &interfaces {
        let id = interface.subnet.clone();
        inventory.subnets.entry(id).or_insert_with(|| to_inventory_subnet(&interface.subnet, &tables, &acls));
        let member = to_group_member(interface);
        let vpc = acl_of(&interface.subnet, &acls).and_then(NetworkAcl::vpc_id);
        listeners::add_interface(&mut inventory.forwarding, interface, &member, vpc);
        inventory.members.push(member);
    }
    Ok((inventory, unseen))
}

fn referenced_prefix_lists(groups: &[InventoryGroup]) -> BTreeSet<&String> {
    let rules = groups.iter().flat_map(|group| &group.rules);
    rules.filter_map(|(_, rule)| if let Peer::PrefixList(id) = &rule.peer { Some(id) } else { None }).collect()
}

/// Converts EC2's groups, without their rules. A group's label is its name, or `VPC/NAME` if the name is ambiguous.
fn groups_by_id(described: &[SecurityGroup]) -> BTreeMap<String, InventoryGroup> {
    let mut count_by_name: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for group in described {
        *count_by_name.entry(group.group_name()).or_default() += 1;
    }

    let to_entry = |group: &SecurityGroup| {
        let id = group.group_id()?.to_owned();
        let name = group.group_name().unwrap_or_default().to_owned();
        // A name is unique only within its VPC.
        let is_ambiguous = count_by_name.get(&group.group_name()).is_some_and(|count| *count > 1);
        let label = if is_ambiguous { format!("{}/{name}", group.vpc_id().unwrap_or_default()) } else { name.clone() };
        Some((id.clone(), InventoryGroup { id, name, label, ..InventoryGroup::default() }))
    };
    described.iter().filter_map(to_entry).collect()
}

/// Returns the region's security groups with their inbound rules, and the ids of their VPCs.
async fn list_security_groups(clients: &AwsClients) -> Result<(Vec<InventoryGroup>, Vec<String>), CloudFailure> {
    let described = security_group::describe(clients, &[]).await?;
    let mut groups = groups_by_id(&described);

    let group_ids: Vec<String> = groups.keys().cloned().collect();
    for found in security_group_rule::observe(clients, &group_ids).await? {
        if let Spec::SecurityGroupRule(rule) = found.spec
            && rule.direction == Direction::In
            && let Some(group) = groups.get_mut(&rule.group.to_string())
        {
            group.rules.push((found.id, rule));
        }
    }

    let vpcs: BTreeSet<&str> = described.iter().filter_map(SecurityGroup::vpc_id).collect();
    Ok((groups.into_values().collect(), vpcs.into_iter().map(str::to_owned).collect()))
}

async fn all_interfaces(clients: &AwsClients, vpcs: &[String]) -> Result<Vec<Interface>, CloudFailure> {
    let mut all = Vec::new();
    for chunk in vpcs.chunks(MAX_FILTER_VALUES) {
        all.extend(interfaces::list_in_vpcs(clients, chunk).await?);
    }
    Ok(all)
}

/// Converts an interface to a member of its groups, which is identified by its instance if it has one.
fn to_group_member(interface: &Interface) -> GroupMember {
    let is_public_ipv6 =
        |address: &std::net::IpAddr| matches!(address, std::net::IpAddr::V6(v6) if !v6.is_unique_local());
    GroupMember {
        place: interface.instance.as_ref().unwrap_or(&interface.id).clone(),
        groups: Some(interface.groups.clone()),
        subnet: Some(interface.subnet.clone()),
        has_public_ipv4: Some(interface.public.is_some()),
        has_public_ipv6: Some(interface.addresses.iter().any(is_public_ipv6)),
        addresses: interface.addresses.clone(),
    }
}

/// Returns a subnet's routes and ACL. Every subnet has an ACL, which identifies its VPC and thus its main route table.
fn to_inventory_subnet(id: &str, tables: &[RouteTable], acls: &[NetworkAcl]) -> InventorySubnet {
    let acl = acl_of(id, acls);
    let associated_table =
        tables.iter().find(|table| table.associations().iter().any(|link| link.subnet_id() == Some(id)));
    let main_table = || {
        let vpc_id = acl?.vpc_id();
        tables.iter().find(|table| neighbours::is_main(table) && table.vpc_id() == vpc_id)
    };
    let table = associated_table.or_else(main_table);
    InventorySubnet { block: None, routes: table.and_then(id_and_routes), acl: acl.and_then(id_and_entries) }
}

fn acl_of<'a>(subnet: &str, acls: &'a [NetworkAcl]) -> Option<&'a NetworkAcl> {
    acls.iter().find(|acl| acl.associations().iter().any(|link| link.subnet_id() == Some(subnet)))
}

fn id_and_routes(table: &RouteTable) -> Option<(String, BTreeMap<String, RouteTarget>)> {
    Some((table.route_table_id()?.to_owned(), route::by_destination(table)))
}

/// Returns `None` if the ACL has no id or an unreadable entry.
fn id_and_entries(acl: &NetworkAcl) -> Option<(String, Vec<SnapshotAclEntry>)> {
    let entries = acl.entries().iter().map(network_acl_entry::to_snapshot_entry).collect::<Option<_>>()?;
    Some((acl.network_acl_id()?.to_owned(), entries))
}
