//! Associations between subnets and network ACLs.
//!
//! Every subnet always has exactly one, so creating and deleting both replace it. AWS assigns a new id on each
//! replacement, so the model's id derives from the subnet: `subnet-1/acl`. The association counts as deleted while the
//! subnet uses the VPC's default ACL.

use aws_sdk_ec2::operation::replace_network_acl_association::builders::ReplaceNetworkAclAssociationFluentBuilder;
use std::collections::BTreeMap;

use aws_sdk_ec2::types::{Filter, NetworkAcl as SdkAcl};

use super::dry_run::{DryRun, is_placeholder, placeholder_id, probe};
use super::network_acl::{self, DESCRIBE};
use super::tagged::observed_without_tags;
use super::tags::{filter, incomplete_response, resolve_reference};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{MAX_FILTER_VALUES, ResourceContext, not_found, not_visible_yet};
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{NetworkAclAssociation, Reference, Spec};

const REPLACE: &str = "ec2:ReplaceNetworkAclAssociation";
const ID_SUFFIX: &str = "/acl";

/// A subnet's current ACL association.
#[derive(Debug, Clone, PartialEq, Eq)]
struct AclAssociation {
    association: String,
    subnet: String,
    acl: String,
    is_default: bool,
    vpc: String,
}

/// Returns the association of each subnet, including associations with a default ACL.
pub(crate) async fn observe_subnets(
    clients: &AwsClients,
    subnets: &[String],
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for chunk in subnets.chunks(MAX_FILTER_VALUES) {
        all.extend(list_associations(clients, chunk).await?);
    }
    Ok(all.into_iter().map(to_observed).collect())
}

async fn list_associations(clients: &AwsClients, subnets: &[String]) -> Result<Vec<AclAssociation>, CloudFailure> {
    let filter = Filter::builder().name("association.subnet-id").set_values(Some(subnets.to_vec())).build();
    let acls = network_acl::describe(clients, &[filter]).await?;
    Ok(acls.iter().flat_map(associations).filter(|current| subnets.contains(&current.subnet)).collect())
}

/// Returns AWS's association id for each subnet, which is the id that Terraform uses.
pub(crate) async fn association_ids(
    clients: &AwsClients,
    subnets: &[String],
) -> Result<BTreeMap<String, String>, CloudFailure> {
    let mut all = BTreeMap::new();
    for chunk in subnets.chunks(MAX_FILTER_VALUES) {
        all.extend(
            list_associations(clients, chunk).await?.into_iter().map(|current| (current.subnet, current.association)),
        );
    }
    Ok(all)
}

/// Returns all associations of an ACL, including those of subnets that the query did not ask for.
fn associations(acl: &SdkAcl) -> Vec<AclAssociation> {
    let convert = |association: &aws_sdk_ec2::types::NetworkAclAssociation| {
        Some(AclAssociation {
            association: association.network_acl_association_id()?.to_owned(),
            subnet: association.subnet_id()?.to_owned(),
            acl: acl.network_acl_id()?.to_owned(),
            is_default: acl.is_default().unwrap_or_default(),
            vpc: acl.vpc_id().unwrap_or_default().to_owned(),
        })
    };
    acl.associations().iter().filter_map(convert).collect()
}

async fn find_by_subnet(clients: &AwsClients, subnet: &str) -> Result<Option<AclAssociation>, CloudFailure> {
    Ok(list_associations(clients, &[subnet.to_owned()]).await?.into_iter().next())
}

fn to_observed(current: AclAssociation) -> ObservedResource {
    let id = format_id(&current.subnet);
    let spec = NetworkAclAssociation { acl: Reference::Id(current.acl), subnet: Reference::Id(current.subnet) };
    observed_without_tags(id, Spec::NetworkAclAssociation(spec), ResourceStatus::Ready)
}

fn format_id(subnet: &str) -> String {
    format!("{subnet}{ID_SUFFIX}")
}

fn parse_subnet_id(id: &str) -> &str {
    id.strip_suffix(ID_SUFFIX).unwrap_or(id)
}

/// Switches the subnet to the desired ACL, unless it already uses it.
pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &NetworkAclAssociation,
    _token: &str,
) -> Result<String, CloudFailure> {
    switch_acl(cx.clients, spec, cx.ids).await
}

/// Associates the subnet with the desired ACL, unless it already is. Returns the model's id of the association.
async fn switch_acl(
    clients: &AwsClients,
    spec: &NetworkAclAssociation,
    ids: &ResourceIds,
) -> Result<String, CloudFailure> {
    let subnet = resolve_reference(REPLACE, &spec.subnet, ids)?;
    let acl = resolve_reference(REPLACE, &spec.acl, ids)?;
    let current =
        find_by_subnet(clients, subnet).await?.ok_or_else(|| not_visible_yet(DESCRIBE, &format_id(subnet)))?;
    if current.acl != acl {
        clients
            .call(REPLACE, CallEffect::Idempotent, replace_request(clients, &current.association, acl).send())
            .await?;
    }
    Ok(format_id(subnet))
}

fn replace_request(clients: &AwsClients, association: &str, acl: &str) -> ReplaceNetworkAclAssociationFluentBuilder {
    clients.ec2.replace_network_acl_association().association_id(association).network_acl_id(acl)
}

/// Finds the association only if the subnet uses the desired ACL.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &NetworkAclAssociation) -> Result<Vec<String>, CloudFailure> {
    let subnet = cx.resolve(DESCRIBE, &spec.subnet)?;
    let acl = cx.resolve(DESCRIBE, &spec.acl)?;
    let current = find_by_subnet(cx.clients, subnet).await?.filter(|current| current.acl == acl);
    Ok(current.map(|current| format_id(&current.subnet)).into_iter().collect())
}

/// Switches the subnet to the desired ACL. After a creation, there is nothing to do.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    _id: &str,
    spec: &NetworkAclAssociation,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if changes.unwrap_or_default().is_empty() {
        return Ok(());
    }
    switch_acl(cx.clients, spec, cx.ids).await.map(|_| ())
}

/// Returns `Ready` while the subnet uses a custom ACL, and `Gone` while it uses the default one.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let current = find_by_subnet(clients, parse_subnet_id(id)).await?;
    Ok(if current.is_some_and(|current| !current.is_default) { ResourceStatus::Ready } else { ResourceStatus::Gone })
}

/// Reverts the subnet to the VPC's default ACL, so that its current ACL can be deleted.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clients.call(REPLACE, CallEffect::Idempotent, delete_request(clients, id).await?.send()).await.map(drop)
}

/// Builds the request that returns the subnet to the VPC's default ACL. Fails with "not found" if it already uses that.
async fn delete_request(
    clients: &AwsClients,
    id: &str,
) -> Result<ReplaceNetworkAclAssociationFluentBuilder, CloudFailure> {
    let current = match find_by_subnet(clients, parse_subnet_id(id)).await? {
        Some(current) if !current.is_default => current,
        _ => return Err(not_found(REPLACE, id)),
    };

    let filters = [filter("vpc-id", current.vpc), filter("default", "true")];
    let default_acl = network_acl::describe(clients, &filters).await?.into_iter().find_map(|acl| acl.network_acl_id);
    let default_acl =
        default_acl.ok_or_else(|| incomplete_response(DESCRIBE, "default ACL", FailureClass::Transient))?;
    Ok(replace_request(clients, &current.association, &default_acl))
}

/// Returns the dry run that checks the permission to replace the subnet's association. The `lookup` form of `probe!`
/// awaits `build_request` only when the dry run is sent.
pub(crate) fn may_create<'a>(
    cx: ResourceContext<'a>,
    spec: &NetworkAclAssociation,
) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    let subnet = cx.resolve(REPLACE, &spec.subnet)?.to_owned();
    let acl = cx.resolve(REPLACE, &spec.acl)?.to_owned();
    let build_request = async move {
        let association = association_id_for_dry_run(cx.clients, &subnet).await?;
        Ok(replace_request(cx.clients, &association, &acl))
    };
    Ok(vec![probe!(cx.clients, REPLACE, lookup build_request)])
}

/// Returns the id of the subnet's current association, or a placeholder if the subnet is only planned or not listed.
async fn association_id_for_dry_run(clients: &AwsClients, subnet: &str) -> Result<String, CloudFailure> {
    let current = if is_placeholder(subnet) { None } else { find_by_subnet(clients, subnet).await? };
    Ok(current.map_or_else(|| placeholder_id("aclassoc"), |current| current.association))
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &NetworkAclAssociation) -> Vec<DryRun<'a>> {
    let id = id.to_owned();
    vec![probe!(clients, REPLACE, lookup async move { delete_request(clients, &id).await })]
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::NetworkAclAssociation as Answer;

    use super::*;

    #[test]
    fn associations_are_reported_by_subnet() {
        let response = |id: &str, subnet: &str| {
            Answer::builder().network_acl_association_id(id).network_acl_id("acl-1").subnet_id(subnet).build()
        };
        let list = SdkAcl::builder()
            .network_acl_id("acl-1")
            .vpc_id("vpc-1")
            .is_default(true)
            .associations(response("aclassoc-1", "subnet-1"))
            .associations(response("aclassoc-2", "subnet-2"))
            .associations(Answer::builder().network_acl_association_id("aclassoc-3").build())
            .build();
        let reported: Vec<ObservedResource> = associations(&list).into_iter().map(to_observed).collect();
        let ids: Vec<&str> = reported.iter().map(|found| found.id.as_str()).collect();
        assert_eq!(ids, ["subnet-1/acl", "subnet-2/acl"]);
        assert_eq!(ids.iter().map(|id| parse_subnet_id(id)).collect::<Vec<_>>(), ["subnet-1", "subnet-2"]);
        let (acl, subnet) = (Reference::Id("acl-1".to_owned()), Reference::Id("subnet-1".to_owned()));
        assert_eq!(reported[0].spec, Spec::NetworkAclAssociation(NetworkAclAssociation { acl, subnet }));
    }
}
