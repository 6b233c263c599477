//! Elastic IPs, addressed by allocation id.
//!
//! Associations are not modelled. While its NAT gateway is being deleted, releasing an address fails with a permission
//! error, which `failure` classifies as "in use".

use aws_sdk_ec2::operation::allocate_address::builders::AllocateAddressFluentBuilder;
use aws_sdk_ec2::operation::release_address::builders::ReleaseAddressFluentBuilder;
use aws_sdk_ec2::types::{self, DomainType, Filter, ResourceType};

use super::dry_run::{DryRun, probe};
use super::tagged::{observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::{convert_all, empty_if_not_found};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{ElasticIp, Spec};

const DESCRIBE: &str = "ec2:DescribeAddresses";

/// Lists the Elastic IPs that match `filters`. Unlike other EC2 listings, this one is not paginated.
async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::Address>, CloudFailure> {
    let call = || clients.ec2.describe_addresses().set_filters(Some(filters.to_vec())).send();
    Ok(clients.read(DESCRIBE, call).await?.addresses.unwrap_or_default())
}

pub(crate) async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<types::Address>, CloudFailure> {
    let response = clients.read(DESCRIBE, || clients.ec2.describe_addresses().allocation_ids(id).send()).await;
    Ok(empty_if_not_found(response.map(|response| response.addresses.unwrap_or_default()))?.pop())
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let addresses = list(clients, &[cluster_filter(scope.cluster)]).await?;
    convert_all(DESCRIBE, &addresses, to_observed)
}

fn to_observed(address: &types::Address) -> Option<ObservedResource> {
    Some(observed_with_tags(
        address.allocation_id()?,
        address.tags(),
        Spec::ElasticIp(ElasticIp {}),
        ResourceStatus::Ready,
    ))
}

fn create_request(cx: ResourceContext<'_>) -> AllocateAddressFluentBuilder {
    let tags = tag_specification(ResourceType::ElasticIp, cx.resource);
    cx.clients.ec2.allocate_address().domain(DomainType::Vpc).tag_specifications(tags)
}

pub(crate) async fn create(cx: ResourceContext<'_>, _spec: &ElasticIp, _token: &str) -> Result<String, CloudFailure> {
    let action = "ec2:AllocateAddress";
    let call = create_request(cx).send();
    let response = cx.clients.call(action, CallEffect::Create, call).await?;
    response.allocation_id.ok_or_else(|| incomplete_response(action, "allocation id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &ElasticIp) -> Result<Vec<String>, CloudFailure> {
    let addresses = list(cx.clients, &resource_filters(cx.resource)).await?;
    Ok(addresses.into_iter().filter_map(|address| address.allocation_id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    _spec: &ElasticIp,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    repair_tags(cx.clients, id, cx.resource, changes).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(find_by_id(clients, id).await?.map_or(ResourceStatus::Gone, |_| ResourceStatus::Ready))
}

fn delete_request(clients: &AwsClients, id: &str) -> ReleaseAddressFluentBuilder {
    clients.ec2.release_address().allocation_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call("ec2:ReleaseAddress", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, _spec: &ElasticIp) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, "ec2:AllocateAddress", create_request(cx))])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &ElasticIp) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:ReleaseAddress", delete_request(clients, id))]
}
