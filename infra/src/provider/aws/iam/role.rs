//! IAM roles, identified by name, with their trust, inline and managed policies.
//!
//! Untagged roles with a desired name are reported too, so that the planner can refuse them as foreign. Policy
//! documents are compared in canonical form.

use std::collections::{BTreeMap, BTreeSet};

use aws_sdk_iam::operation::list_instance_profiles_for_role::ListInstanceProfilesForRoleOutput;
use aws_sdk_iam::operation::list_role_policies::ListRolePoliciesOutput;
use aws_sdk_iam::types::{Role as SdkRole, Tag};

use super::policy_document::canonicalize;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::{FieldDifference, RoleUpgrade};
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::operation::{
    ResourceContext, has_identity_tags, needs_setting, none_if_not_found, ready_if_exists, tags_differ,
};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, Kind, Role, Spec, Tags};

const CREATE: &str = "iam:CreateRole";
const DELETE: &str = "iam:DeleteRole";
const GET: &str = "iam:GetRole";
const GET_POLICY: &str = "iam:GetRolePolicy";
const LIST_POLICIES: &str = "iam:ListRolePolicies";
const LIST_ATTACHED: &str = "iam:ListAttachedRolePolicies";

/// Returns the roles with one of the cluster's names.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for name in scope.names(Kind::Role) {
        // Skip a role that is deleted while it is being read.
        all.extend(none_if_not_found(describe(clients, name).await)?.flatten());
    }
    Ok(all)
}

async fn describe(clients: &AwsClients, name: &str) -> Result<Option<ObservedResource>, CloudFailure> {
    let Some(role) = find_by_name(clients, name).await? else { return Ok(None) };
    let mut policies = BTreeMap::new();
    for policy in list_inline_policies(clients, name).await? {
        let call = || clients.iam.get_role_policy().role_name(name).policy_name(&policy).send();
        let response = clients.read(GET_POLICY, call).await?;
        policies.insert(policy, canonicalize(&response.policy_document));
    }
    let managed_policies = list_managed_policies(clients, name).await?.into_iter().collect();
    Ok(Some(to_observed(name, &role, policies, managed_policies)))
}

fn to_observed(
    name: &str,
    role: &SdkRole,
    policies: BTreeMap<String, String>,
    managed_policies: BTreeSet<String>,
) -> ObservedResource {
    let trust = role.assume_role_policy_document().map(canonicalize).unwrap_or_default();
    let boundary = role.permissions_boundary().and_then(|boundary| boundary.permissions_boundary_arn());
    // In the model, `None` means that any boundary is acceptable, so a role without one gets an explicit value.
    let boundary = Some(boundary.unwrap_or(Role::UNBOUNDED).to_owned());
    ObservedResource {
        id: name.to_owned(),
        name: name.to_owned(),
        tags: from_iam_tags(role.tags()),
        spec: Spec::Role(Role { trust, policies, managed_policies, boundary }),
        condition: ResourceStatus::Ready,
    }
}

/// Converts IAM tags, dropping reserved ones (`aws:…`).
pub(crate) fn from_iam_tags(tags: &[Tag]) -> Tags {
    let pairs = tags.iter().map(|tag| (tag.key().to_owned(), tag.value().to_owned()));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

pub(crate) fn iam_tags(tags: &Tags) -> Vec<Tag> {
    let tag = |(key, value)| Tag::builder().key(key).value(value).build().expect("invariant: it has a key and a value");
    tags.iter().map(tag).collect()
}

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Option<SdkRole>, CloudFailure> {
    let response = clients.read(GET, || clients.iam.get_role().role_name(name).send()).await;
    Ok(none_if_not_found(response)?.and_then(|response| response.role))
}

/// The ARN of a role.
pub(crate) async fn read_arn(clients: &AwsClients, name: &str) -> Result<String, CloudFailure> {
    let response = clients.read(GET, || clients.iam.get_role().role_name(name).send()).await?;
    response.role.map(|role| role.arn).ok_or_else(|| incomplete_response(GET, "role", FailureClass::Invalid))
}

/// The cluster that a role is tagged with, and the names of the profiles that hold it.
pub(crate) async fn read_owner_and_dependents(
    clients: &AwsClients,
    name: &str,
) -> Result<(Option<String>, Vec<String>), CloudFailure> {
    let Some(role) = find_by_name(clients, name).await? else { return Ok((None, Vec::new())) };
    let page = |marker| clients.iam.list_instance_profiles_for_role().role_name(name).set_marker(marker).send();
    let split = |response: ListInstanceProfilesForRoleOutput| (Some(response.instance_profiles), response.marker);
    let profiles = clients.pages("iam:ListInstanceProfilesForRole", page, split).await?;
    let names = profiles.into_iter().map(|profile| profile.instance_profile_name).collect();
    Ok((from_iam_tags(role.tags()).remove(CLUSTER_TAG), names))
}

/// Returns the names of a role's inline policies.
async fn list_inline_policies(clients: &AwsClients, name: &str) -> Result<Vec<String>, CloudFailure> {
    let page = |marker| clients.iam.list_role_policies().role_name(name).set_marker(marker).send();
    let split = |response: ListRolePoliciesOutput| (Some(response.policy_names), response.marker);
    clients.pages(LIST_POLICIES, page, split).await
}

/// Returns the ARNs of a role's managed policies.
async fn list_managed_policies(clients: &AwsClients, name: &str) -> Result<Vec<String>, CloudFailure> {
    let page = |marker| clients.iam.list_attached_role_policies().role_name(name).set_marker(marker).send();
    let policies = clients.pages(LIST_ATTACHED, page, |response| (response.attached_policies, response.marker)).await?;
    Ok(policies.into_iter().filter_map(|policy| policy.policy_arn).collect())
}

/// Creates the role with its trust policy, boundary and tags. A retry is safe, as IAM rejects a duplicate name.
pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Role, _token: &str) -> Result<String, CloudFailure> {
    let call = cx
        .clients
        .iam
        .create_role()
        .role_name(&cx.resource.name)
        .assume_role_policy_document(&spec.trust)
        .set_permissions_boundary(spec.boundary.clone())
        .set_tags(Some(iam_tags(&cx.resource.tags)));
    cx.clients.call(CREATE, CallEffect::Idempotent, call.send()).await?;
    Ok(cx.resource.name.clone())
}

/// Finds the role by name, if it has the cluster's tags.
pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &Role) -> Result<Vec<String>, CloudFailure> {
    let role = find_by_name(cx.clients, &cx.resource.name).await?;
    let is_owned = role.is_some_and(|role| has_identity_tags(&from_iam_tags(role.tags()), cx.resource));
    Ok(if is_owned { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Sets the boundary, policies and tags, and removes undesired policies.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Role,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    // `create` sets the boundary and the trust policy, so only a planned change writes them here. The boundary
    // comes first, because the operator's policy allows adding policies only to a role that has the boundary.
    if any_differs(changes, &["permissions boundary"])
        && let Some(boundary) = &spec.boundary
    {
        let call = cx.clients.iam.put_role_permissions_boundary().role_name(id).permissions_boundary(boundary);
        cx.clients.call("iam:PutRolePermissionsBoundary", CallEffect::Idempotent, call.send()).await?;
    }
    if any_differs(changes, &["trust"]) {
        let call = cx.clients.iam.update_assume_role_policy().role_name(id).policy_document(&spec.trust);
        cx.clients.call("iam:UpdateAssumeRolePolicy", CallEffect::Idempotent, call.send()).await?;
    }

    if needs_setting(changes, "policies") {
        // The plan shows that policy only if it names another VPC.
        let keeps_vpc_policy = !changes.into_iter().flatten().any(|change| change.from.contains(Role::VPC_POLICY));
        set_inline_policies(cx.clients, id, spec, keeps_vpc_policy).await?;
    }
    if needs_setting(changes, "managed policies") {
        set_managed_policies(cx.clients, id, spec).await?;
    }

    if tags_differ(changes) {
        let call = cx.clients.iam.tag_role().role_name(id).set_tags(Some(iam_tags(&cx.resource.tags)));
        cx.clients.call("iam:TagRole", CallEffect::Idempotent, call.send()).await?;
    }
    Ok(())
}

/// Writes the new policy, and leaves the rest of the role alone.
///
/// # Errors
/// The call failed. It is safe to retry.
pub async fn upgrade_role(clients: &AwsClients, upgrade: &RoleUpgrade<'_>) -> Result<(), CloudFailure> {
    put_inline_policy(clients, upgrade.role, upgrade.policy, &upgrade.document).await
}

async fn put_inline_policy(clients: &AwsClients, id: &str, name: &str, document: &str) -> Result<(), CloudFailure> {
    let call = clients.iam.put_role_policy().role_name(id).policy_name(name).policy_document(document);
    clients.call("iam:PutRolePolicy", CallEffect::Idempotent, call.send()).await.map(drop)
}

/// Writes the desired inline policies, and removes all others.
async fn set_inline_policies(
    clients: &AwsClients,
    id: &str,
    spec: &Role,
    keeps_vpc_policy: bool,
) -> Result<(), CloudFailure> {
    for (name, document) in &spec.policies {
        put_inline_policy(clients, id, name, document).await?;
    }
    let existing = list_inline_policies(clients, id).await?;
    let stays = |name: &String| spec.policies.contains_key(name) || (keeps_vpc_policy && name == Role::VPC_POLICY);
    let undesired = existing.into_iter().filter(|name| !stays(name));
    remove_inline_policies(clients, id, undesired).await
}

/// Attaches the desired managed policies, and detaches all others.
async fn set_managed_policies(clients: &AwsClients, id: &str, spec: &Role) -> Result<(), CloudFailure> {
    let attached = list_managed_policies(clients, id).await?;
    for arn in spec.managed_policies.iter().filter(|arn| !attached.contains(arn)) {
        let call = clients.iam.attach_role_policy().role_name(id).policy_arn(arn);
        clients.call("iam:AttachRolePolicy", CallEffect::Idempotent, call.send()).await?;
    }
    let undesired = attached.into_iter().filter(|arn| !spec.managed_policies.contains(arn));
    detach_policies(clients, id, undesired).await
}

async fn remove_inline_policies(
    clients: &AwsClients,
    id: &str,
    names: impl Iterator<Item = String>,
) -> Result<(), CloudFailure> {
    for name in names {
        let call = clients.iam.delete_role_policy().role_name(id).policy_name(name);
        none_if_not_found(clients.call("iam:DeleteRolePolicy", CallEffect::Idempotent, call.send()).await)?;
    }
    Ok(())
}

async fn detach_policies(
    clients: &AwsClients,
    id: &str,
    arns: impl Iterator<Item = String>,
) -> Result<(), CloudFailure> {
    for arn in arns {
        let call = clients.iam.detach_role_policy().role_name(id).policy_arn(arn);
        none_if_not_found(clients.call("iam:DetachRolePolicy", CallEffect::Idempotent, call.send()).await)?;
    }
    Ok(())
}

/// A role is ready as soon as it exists. IAM does not report whether services can assume it yet.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_name(clients, id).await?))
}

/// Removes the role's policies and deletes it. It must not be in an instance profile.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    detach_policies(clients, id, list_managed_policies(clients, id).await?.into_iter()).await?;
    remove_inline_policies(clients, id, list_inline_policies(clients, id).await?.into_iter()).await?;
    let call = clients.iam.delete_role().role_name(id);
    clients.call(DELETE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use aws_smithy_types::DateTime;

    use super::*;

    #[test]
    fn converts_sdk_role() {
        let tags = Tags::from([("kvstore:cluster".to_owned(), "kvstore-dev".to_owned())]);
        let role = SdkRole::builder()
            .path("/")
            .role_name("kvstore-dev-role-nodes")
            .role_id("AROA1")
            .arn("arn:aws:iam::123456789012:role/kvstore-dev-role-nodes")
            .create_date(DateTime::from_secs(0))
            .assume_role_policy_document("%7B%22b%22%3A%201%2C%22a%22%3A2%7D")
            .set_tags(Some(iam_tags(&tags)))
            .build()
            .unwrap();
        let found = to_observed("kvstore-dev-role-nodes", &role, BTreeMap::new(), BTreeSet::new());
        assert_eq!((found.id.as_str(), found.tags), ("kvstore-dev-role-nodes", tags));
        let Spec::Role(role) = found.spec else { panic!("not a role") };
        assert_eq!(role.trust, r#"{"a":2,"b":1}"#);
    }
}
