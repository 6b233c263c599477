//! Reads the JSON of `aws ec2 describe-security-groups` into an inventory.
//!
//! That output has no interfaces and no prefix list entries, so both stay unknown. A group that lacks its rules, as
//! after `--query`, is an error rather than a closed group.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::inventory::{InputGap, Inventory, InventoryGroup};
use crate::resource::{Direction, Peer, PortRange, Reference, SecurityGroupRule};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DescribedGroups {
    security_groups: Vec<DescribedGroup>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DescribedGroup {
    group_id: String,
    group_name: String,
    #[serde(default)]
    vpc_id: String,
    ip_permissions: Vec<IpPermission>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IpPermission {
    ip_protocol: String,
    from_port: Option<i32>,
    to_port: Option<i32>,
    #[serde(default)]
    ip_ranges: Vec<DescribedPeer>,
    #[serde(default)]
    ipv6_ranges: Vec<DescribedPeer>,
    #[serde(default)]
    prefix_list_ids: Vec<DescribedPeer>,
    #[serde(default)]
    user_id_group_pairs: Vec<DescribedPeer>,
}

#[derive(Deserialize)]
struct DescribedPeer {
    #[serde(rename = "CidrIp", alias = "CidrIpv6", alias = "PrefixListId", alias = "GroupId")]
    value: String,
}

/// Reads the output of `aws ec2 describe-security-groups`. Groups get the same labels as in a live account.
///
/// # Errors
/// The text is not that command's JSON.
pub fn read_described_groups(text: &str) -> Result<Inventory, serde_json::Error> {
    let DescribedGroups { security_groups, next_token } = serde_json::from_str(text)?;
    let mut name_counts: BTreeMap<String, usize> = BTreeMap::new();
    for group in &security_groups {
        *name_counts.entry(group.group_name.clone()).or_default() += 1;
    }

    let gap = if next_token.is_some() {
        Some(InputGap::OnePage)
    } else if security_groups.is_empty() {
        Some(InputGap::Empty)
    } else {
        None
    };
    let groups = security_groups.into_iter().map(|group| inventory_group(group, &name_counts)).collect();
    Ok(Inventory { groups, gap, ..Inventory::default() })
}

/// Converts a group. Its label is its name, prefixed with its VPC if several groups have that name.
fn inventory_group(group: DescribedGroup, name_counts: &BTreeMap<String, usize>) -> InventoryGroup {
    let DescribedGroup { group_id: id, group_name: name, vpc_id, ip_permissions } = group;
    let is_name_shared = name_counts.get(&name).is_some_and(|count| *count > 1);
    let label = if is_name_shared { format!("{vpc_id}/{name}") } else { name.clone() };

    let permissions = ip_permissions.into_iter().enumerate();
    let rules = permissions.flat_map(|(index, permission)| permission_rules(&id, index, permission)).collect();
    InventoryGroup { id, name, label, rules, ..InventoryGroup::default() }
}

/// Returns one rule per peer of the group's permission at index `number`, each with the JSON path that findings cite.
fn permission_rules(group: &str, number: usize, permission: IpPermission) -> Vec<(String, SecurityGroupRule)> {
    let blocks = permission.ip_ranges.into_iter().chain(permission.ipv6_ranges).map(|peer| Peer::Cidr(peer.value));
    let lists = permission.prefix_list_ids.into_iter().map(|peer| Peer::PrefixList(peer.value));
    let groups = permission.user_id_group_pairs.into_iter().map(|peer| Peer::Group(Reference::Id(peer.value)));
    let rule = |peer| SecurityGroupRule {
        group: Reference::Id(group.to_owned()),
        direction: Direction::In,
        protocol: permission.ip_protocol.clone(),
        ports: permission.from_port.zip(permission.to_port).map(|(from, to)| PortRange { from, to }),
        peer,
        description: String::new(),
    };
    blocks.chain(lists).chain(groups).map(|peer| (format!("{group}.IpPermissions[{number}]"), rule(peer))).collect()
}
