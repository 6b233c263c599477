//! Network ACLs. Their entries and associations are resources of their own, reported with them in one observation.
//!
//! An ACL cannot be deleted while a subnet uses it, so the subnet first reverts to the VPC's default ACL. Default ACLs
//! are never changed.

use aws_sdk_ec2::operation::create_network_acl::builders::CreateNetworkAclFluentBuilder;
use aws_sdk_ec2::operation::delete_network_acl::builders::DeleteNetworkAclFluentBuilder;
use aws_sdk_ec2::types::{Filter, NetworkAcl as SdkAcl, ResourceType};

use super::dry_run::{DryRun, probe};
use super::tagged::{observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, filter, incomplete_response, tag_specification};
use super::{network_acl_association, network_acl_entry};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::convert_all;
use crate::provider::aws::operation::{ResourceContext, none_if_not_found, ready_if_exists};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{NetworkAcl, Reference, Spec};

const CREATE: &str = "ec2:CreateNetworkAcl";
const DELETE: &str = "ec2:DeleteNetworkAcl";
pub(crate) const DESCRIBE: &str = "ec2:DescribeNetworkAcls";

/// Returns the cluster's ACLs, their entries, and the association of each of the cluster's subnets.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let acls = describe(clients, &[cluster_filter(scope.cluster)]).await?;
    let mut all = convert_all(DESCRIBE, &acls, to_observed)?;
    all.extend(acls.iter().flat_map(network_acl_entry::observed_entries));
    all.extend(network_acl_association::observe_subnets(clients, &scope.subnet_ids(clients).await?).await?);
    Ok(all)
}

/// Returns the ACLs that match `filters`, with their entries and associations.
pub(crate) async fn describe(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<SdkAcl>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_network_acls().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.network_acls, response.next_token)).await
}

pub(crate) async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<SdkAcl>, CloudFailure> {
    let call = || clients.ec2.describe_network_acls().network_acl_ids(id).send();
    let response = none_if_not_found(clients.read(DESCRIBE, call).await)?;
    Ok(response.and_then(|response| response.network_acls.unwrap_or_default().into_iter().next()))
}

fn to_observed(acl: &SdkAcl) -> Option<ObservedResource> {
    let spec = NetworkAcl { vpc: Reference::Id(acl.vpc_id()?.to_owned()) };
    Some(observed_with_tags(acl.network_acl_id()?, acl.tags(), Spec::NetworkAcl(spec), ResourceStatus::Ready))
}

fn create_request(cx: ResourceContext<'_>, spec: &NetworkAcl) -> Result<CreateNetworkAclFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_network_acl()
        .vpc_id(cx.resolve(CREATE, &spec.vpc)?)
        .tag_specifications(tag_specification(ResourceType::NetworkAcl, cx.resource)))
}

/// Creates the ACL. The client token prevents duplicates on AWS, but not on every compatible endpoint.
pub(crate) async fn create(cx: ResourceContext<'_>, spec: &NetworkAcl, token: &str) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec)?.client_token(token);
    let response = cx.clients.call(CREATE, CallEffect::Create, call.send()).await?;
    let acl = response.network_acl.and_then(|acl| acl.network_acl_id);
    acl.ok_or_else(|| incomplete_response(CREATE, "network ACL id", FailureClass::Unknown))
}

/// Finds the ACL by its tags and VPC.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &NetworkAcl) -> Result<Vec<String>, CloudFailure> {
    let mut filters = resource_filters(cx.resource);
    filters.push(filter("vpc-id", cx.resolve(DESCRIBE, &spec.vpc)?));
    Ok(describe(cx.clients, &filters).await?.into_iter().filter_map(|acl| acl.network_acl_id).collect())
}

/// Sets the network ACL's tags; nothing else can differ.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    _spec: &NetworkAcl,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// An ACL is ready as soon as it exists.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_id(clients, id).await?))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteNetworkAclFluentBuilder {
    clients.ec2.delete_network_acl().network_acl_id(id)
}

/// Deletes the ACL and its entries.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id);
    clients.call(DELETE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &NetworkAcl) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &NetworkAcl) -> Vec<DryRun<'a>> {
    vec![probe!(clients, DELETE, delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::Tag;

    use super::*;

    #[test]
    fn converts_sdk_acl() {
        let name = Tag::builder().key("Name").value("kvstore-dev-acl-public").build();
        let own = Tag::builder().key("aws:cloudformation:stack-name").value("x").build();
        let acl = SdkAcl::builder().network_acl_id("acl-1").vpc_id("vpc-1").tags(name).tags(own).build();
        let found = to_observed(&acl).unwrap();
        assert_eq!((found.id.as_str(), found.name.as_str()), ("acl-1", "kvstore-dev-acl-public"));
        assert_eq!(found.tags.len(), 1, "the cloud's own tags are left out");
        assert_eq!(found.spec, Spec::NetworkAcl(NetworkAcl { vpc: Reference::Id("vpc-1".to_owned()) }));
    }
}
