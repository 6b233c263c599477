//! Reads the foreign security groups that are in the cluster's VPCs or that its rules refer to.
//!
//! Their rules are included. A referenced group that this account cannot list is treated as deleted. The cluster's own
//! groups are already in the planner's observation.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_ec2::types::{Filter, SecurityGroup};

use super::super::operation::MAX_FILTER_VALUES;
use super::vpc_filter;
use crate::observed::ObservedCluster;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::ec2::tags::{from_ec2_tags, incomplete_response};
use crate::provider::aws::ec2::{security_group, security_group_rule};
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Kind, Peer, Spec};
use crate::verify::snapshot::ForeignSecurityGroup;

/// Security groups that the cluster does not own, by id.
pub(super) type ForeignGroups = BTreeMap<String, ForeignSecurityGroup>;

/// Reads the security groups that the cluster does not own, with their rules.
pub(super) async fn read_foreign_groups(
    clients: &AwsClients,
    vpcs: &[String],
    observed: &ObservedCluster,
) -> Result<ForeignGroups, CloudFailure> {
    let own_ids: BTreeSet<&str> = observed.of(Kind::SecurityGroup).map(|group| group.id.as_str()).collect();
    let mut described = Vec::new();
    if !vpcs.is_empty() {
        described = security_group::describe(clients, &[vpc_filter(vpcs)]).await?;
    }

    let known: BTreeSet<&str> =
        described.iter().filter_map(SecurityGroup::group_id).chain(own_ids.iter().copied()).collect();
    let ids_in_other_vpcs: Vec<String> =
        referenced_groups(observed).into_iter().filter(|id| !known.contains(id.as_str())).collect();
    for chunk in ids_in_other_vpcs.chunks(MAX_FILTER_VALUES) {
        // Use a filter, because a lookup by ids fails if any of them does not exist.
        let filter = Filter::builder().name("group-id").set_values(Some(chunk.to_vec())).build();
        described.extend(security_group::describe(clients, &[filter]).await?);
    }

    let mut groups = ForeignGroups::new();
    for group in &described {
        let unreadable = || incomplete_response(security_group::DESCRIBE, "group id", FailureClass::Transient);
        let id = group.group_id().ok_or_else(unreadable)?;
        if !own_ids.contains(id) {
            groups.insert(id.to_owned(), to_foreign_group(group));
        }
    }
    add_rules(clients, &mut groups).await?;
    Ok(groups)
}

/// Returns the ids of the groups that the cluster's rules refer to.
fn referenced_groups(observed: &ObservedCluster) -> BTreeSet<String> {
    let peers = observed.of(Kind::SecurityGroupRule).filter_map(|found| match &found.spec {
        Spec::SecurityGroupRule(rule) => Some(&rule.peer),
        _ => None,
    });
    let groups = peers.filter_map(|peer| match peer {
        Peer::Group(group) => Some(group.to_string()),
        Peer::Cidr(_) | Peer::PrefixList(_) => None,
    });
    groups.collect()
}

fn to_foreign_group(group: &SecurityGroup) -> ForeignSecurityGroup {
    ForeignSecurityGroup {
        name: group.group_name().unwrap_or_default().to_owned(),
        vpc: group.vpc_id().unwrap_or_default().to_owned(),
        tags: from_ec2_tags(group.tags()),
        rules: BTreeMap::new(),
    }
}

async fn add_rules(clients: &AwsClients, groups: &mut ForeignGroups) -> Result<(), CloudFailure> {
    let ids: Vec<String> = groups.keys().cloned().collect();
    for found in security_group_rule::observe(clients, &ids).await? {
        let Spec::SecurityGroupRule(rule) = found.spec else { continue };
        if let Some(group) = groups.get_mut(&rule.group.to_string()) {
            group.rules.insert(found.id, rule);
        }
    }
    Ok(())
}
