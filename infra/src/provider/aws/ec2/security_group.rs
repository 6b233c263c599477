//! Security groups, including each VPC's default group.
//!
//! AWS gives a new group an allow-all egress rule, and a default group also an ingress rule for its members. Both are
//! revoked after creation, because every desired rule is a separate resource. The default group cannot be created or
//! deleted, so it is adopted. Rules are observed with their groups, and changed by `security_group_rule`.

use aws_sdk_ec2::operation::create_security_group::builders::CreateSecurityGroupFluentBuilder;
use aws_sdk_ec2::operation::delete_security_group::builders::DeleteSecurityGroupFluentBuilder;
use aws_sdk_ec2::types::{Filter, IpPermission, IpRange, ResourceType, SecurityGroup as SdkGroup, SecurityGroupRule};

use super::dry_run::{DryRun, probe};
use super::security_group_rule;
use super::tagged::{observed_with_tags, repair_tags, resource_filters, set_tags};
use super::tags::{cluster_filter, filter, from_ec2_tags, incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::convert_all;
use crate::provider::aws::operation::{
    MAX_FILTER_VALUES, ResourceContext, none_if_not_found, not_found, not_visible_yet, ready_if_exists,
};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Reference, SecurityGroup, Spec, group_names};

const CREATE: &str = "ec2:CreateSecurityGroup";
const DELETE: &str = "ec2:DeleteSecurityGroup";
pub(crate) const DESCRIBE: &str = "ec2:DescribeSecurityGroups";
/// The reserved name of a VPC's default security group.
const DEFAULT_GROUP_NAME: &str = "default";

/// Returns the cluster's groups and its VPCs' default groups, with all their rules. Untagged groups with one of the
/// cluster's names are included, because names are unique in a VPC.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = convert_all(DESCRIBE, &list_cluster_groups(clients, scope).await?, to_observed)?;
    let ids: Vec<String> = all.iter().map(|group| group.id.clone()).collect();
    all.extend(security_group_rule::observe(clients, &ids).await?);
    Ok(all)
}

async fn list_cluster_groups(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<SdkGroup>, CloudFailure> {
    let mut groups = describe(clients, &[cluster_filter(scope.cluster)]).await?;

    // The tag misses a VPC's untagged default group, and any untagged group that occupies one of the cluster's names.
    let names = group_names(scope.cluster).into_iter().chain([DEFAULT_GROUP_NAME.to_owned()]).collect::<Vec<_>>();
    let named = Filter::builder().name("group-name").set_values(Some(names)).build();
    for vpcs in scope.vpc_ids(clients).await?.chunks(MAX_FILTER_VALUES) {
        let in_vpcs = Filter::builder().name("vpc-id").set_values(Some(vpcs.to_vec())).build();
        for group in describe(clients, &[in_vpcs, named.clone()]).await? {
            if !groups.iter().any(|known| known.group_id == group.group_id) {
                groups.push(group);
            }
        }
    }
    Ok(groups)
}

/// Returns all groups that match `filters`, including foreign ones.
pub(crate) async fn describe(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<SdkGroup>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_security_groups().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.security_groups, response.next_token)).await
}

async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<SdkGroup>, CloudFailure> {
    let call = || clients.ec2.describe_security_groups().group_ids(id).send();
    let response = none_if_not_found(clients.read(DESCRIBE, call).await)?;
    Ok(response.and_then(|response| response.security_groups.unwrap_or_default().into_iter().next()))
}

fn to_observed(group: &SdkGroup) -> Option<ObservedResource> {
    let name = group.group_name()?;
    let spec = SecurityGroup {
        vpc: Reference::Id(group.vpc_id().unwrap_or_default().to_owned()),
        description: group.description().unwrap_or_default().to_owned(),
        default: name == DEFAULT_GROUP_NAME,
    };
    let mut found =
        observed_with_tags(group.group_id()?, group.tags(), Spec::SecurityGroup(spec), ResourceStatus::Ready);
    let lacks_name_tag = found.name.is_empty();
    if lacks_name_tag {
        found.name = name.to_owned();
    }
    Some(found)
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &SecurityGroup,
) -> Result<CreateSecurityGroupFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_security_group()
        .vpc_id(cx.resolve(CREATE, &spec.vpc)?)
        .group_name(&cx.resource.name)
        .description(&spec.description)
        .tag_specifications(tag_specification(ResourceType::SecurityGroup, cx.resource)))
}

/// Creates the group, or looks up the default group, and returns its id. The call is safe to repeat without an
/// idempotency token, because EC2 rejects a duplicate name in a VPC.
pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &SecurityGroup,
    _token: &str,
) -> Result<String, CloudFailure> {
    if spec.default {
        let mut default_group_ids = find(cx, spec).await?;
        return default_group_ids.pop().ok_or_else(|| not_visible_yet(DESCRIBE, "the VPC's default group"));
    }
    let call = create_request(cx, spec)?;
    let response = cx.clients.call(CREATE, CallEffect::Idempotent, call.send()).await?;
    response.group_id.ok_or_else(|| incomplete_response(CREATE, "group id", FailureClass::Unknown))
}

/// Finds the group in its VPC by its tags, or the default group by name.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &SecurityGroup) -> Result<Vec<String>, CloudFailure> {
    let mut filters =
        if spec.default { vec![filter("group-name", DEFAULT_GROUP_NAME)] } else { resource_filters(cx.resource) };
    filters.push(filter("vpc-id", cx.resolve(DESCRIBE, &spec.vpc)?));
    Ok(describe(cx.clients, &filters).await?.into_iter().filter_map(|group| group.group_id).collect())
}

/// Sets the security group's tags. For a new group, it also revokes the rules that AWS added.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &SecurityGroup,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    repair_tags(cx.clients, id, cx.resource, changes).await?;
    let is_new = changes.is_none();
    if !is_new {
        return Ok(());
    }

    // The default group is adopted, so no create call has tagged it.
    if spec.default {
        set_tags(cx.clients, id, &cx.resource.tags).await?;
    }
    revoke_initial_rules(cx.clients, id, spec).await
}

/// Revokes all rules of a default group, or the allow-all egress rule that AWS gives any other new group.
async fn revoke_initial_rules(clients: &AwsClients, id: &str, spec: &SecurityGroup) -> Result<(), CloudFailure> {
    let mut rules_to_revoke = security_group_rule::list_by_groups(clients, &[id.to_owned()]).await?;
    if rules_to_revoke.is_empty() {
        // EC2 may not list a new group's rules yet, so the allow-all egress rule is revoked without its id.
        return revoke_initial_egress(clients, id).await;
    }

    if !spec.default {
        rules_to_revoke.retain(is_initial_egress_rule);
    }
    revoke(clients, id, &rules_to_revoke).await
}

/// Returns whether `rule` is the untagged allow-all egress rule that AWS adds to a new group.
fn is_initial_egress_rule(rule: &SecurityGroupRule) -> bool {
    let anywhere = matches!((rule.cidr_ipv4(), rule.cidr_ipv6()), (Some("0.0.0.0/0"), _) | (_, Some("::/0")));
    rule.is_egress() == Some(true)
        && rule.ip_protocol() == Some("-1")
        && anywhere
        && from_ec2_tags(rule.tags()).is_empty()
}

/// Revokes the allow-all egress rule, if any, without knowing its id.
async fn revoke_initial_egress(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let anywhere = IpRange::builder().cidr_ip("0.0.0.0/0").build();
    let all = IpPermission::builder().ip_protocol("-1").ip_ranges(anywhere).build();
    let call = clients.ec2.revoke_security_group_egress().group_id(id).ip_permissions(all).send();
    none_if_not_found(clients.call("ec2:RevokeSecurityGroupEgress", CallEffect::Idempotent, call).await).map(drop)
}

/// Revokes `rules`, ignoring those that no longer exist.
async fn revoke(clients: &AwsClients, group_id: &str, rules: &[SecurityGroupRule]) -> Result<(), CloudFailure> {
    // EC2 has one call for ingress rules and another for egress rules.
    for is_egress in [false, true] {
        let rule_ids: Vec<String> = rules
            .iter()
            .filter(|rule| rule.is_egress().unwrap_or_default() == is_egress)
            .filter_map(|rule| rule.security_group_rule_id.clone())
            .collect();
        if !rule_ids.is_empty() {
            none_if_not_found(security_group_rule::revoke(clients, group_id, is_egress, rule_ids).await)?;
        }
    }
    Ok(())
}

/// A group is ready as soon as it exists.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_id(clients, id).await?))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteSecurityGroupFluentBuilder {
    clients.ec2.delete_security_group().group_id(id)
}

/// Revokes the group's rules, which breaks references between groups, then deletes it. A default group is deleted only
/// with its VPC, and is reported as already gone.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let Some(group) = find_by_id(clients, id).await? else { return Err(not_found(DELETE, id)) };
    if group.group_name() == Some(DEFAULT_GROUP_NAME) {
        return Err(CloudFailure {
            action: DELETE.to_owned(),
            code: "default group".to_owned(),
            message: format!("{id} is the VPC's default group and is deleted only with the VPC"),
            class: FailureClass::Gone,
        });
    }
    let rules = security_group_rule::list_by_groups(clients, &[id.to_owned()]).await?;
    revoke(clients, id, &rules).await?;
    let call = delete_request(clients, id);
    clients.call(DELETE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &SecurityGroup) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(if spec.default { Vec::new() } else { vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)] })
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, spec: &SecurityGroup) -> Vec<DryRun<'a>> {
    let call = delete_request(clients, id);
    if spec.default { Vec::new() } else { vec![probe!(clients, DELETE, call)] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_sdk_ec2::types::Tag;

    #[test]
    fn converts_sdk_security_group() {
        let group = |name: &str| {
            let tag = Tag::builder().key("kvstore:cluster").value("kvstore-dev").build();
            SdkGroup::builder().group_id("sg-1").group_name(name).vpc_id("vpc-1").description("why").tags(tag).build()
        };
        for (name, default) in [("kvstore-dev-sg-nodes", false), ("default", true)] {
            let found = to_observed(&group(name)).unwrap();
            let vpc = Reference::Id("vpc-1".to_owned());
            assert_eq!(found.id, "sg-1");
            assert_eq!(found.name, name);
            assert_eq!(found.cluster(), Some("kvstore-dev"));
            assert_eq!(found.spec, Spec::SecurityGroup(SecurityGroup { vpc, description: "why".to_owned(), default }));
        }
        assert_eq!(to_observed(&SdkGroup::builder().group_name("nameless").build()), None);
    }

    #[test]
    fn recognises_initial_egress_rule() {
        let rule = || SecurityGroupRule::builder().is_egress(true).ip_protocol("-1").cidr_ipv4("0.0.0.0/0");
        let tag = Tag::builder().key("kvstore:cluster").value("kvstore-dev").build();
        for (rule, came) in [
            (rule(), true),
            (SecurityGroupRule::builder().is_egress(true).ip_protocol("-1").cidr_ipv6("::/0"), true),
            (rule().tags(tag), false),
            (rule().is_egress(false), false),
            (rule().ip_protocol("tcp"), false),
            (rule().cidr_ipv4("10.0.0.0/16"), false),
        ] {
            let rule = rule.build();
            assert_eq!(is_initial_egress_rule(&rule), came, "{rule:?}");
        }
    }
}
