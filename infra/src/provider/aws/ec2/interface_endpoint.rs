//! Interface endpoints: private addresses for a service of AWS, in a VPC without NAT gateways.
//!
//! They are listed, polled and deleted like gateway endpoints.

use std::collections::BTreeSet;

use aws_sdk_ec2::operation::create_vpc_endpoint::builders::CreateVpcEndpointFluentBuilder;
use aws_sdk_ec2::types::{self, ResourceType, VpcEndpointType};

use super::dry_run::{DryRun, probe};
use super::gateway_endpoint::{CREATE, DELETE, DESCRIBE, MODIFY, delete_request, find_by_id, list, status_of};
pub(crate) use super::gateway_endpoint::{condition, delete};
use super::tagged::{field_differs, observed_with_tags, repair_tags, resource_filters};
use super::tags::{incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::operation::{ResourceContext, not_found};
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{InterfaceEndpoint, Reference, Spec};

fn attached_group_ids(endpoint: &types::VpcEndpoint) -> Vec<String> {
    endpoint.groups().iter().filter_map(|group| group.group_id.clone()).collect()
}

/// Converts an interface endpoint. Returns `None` for other endpoint types.
pub(crate) fn to_observed(endpoint: &types::VpcEndpoint) -> Option<ObservedResource> {
    if endpoint.vpc_endpoint_type() != Some(&VpcEndpointType::Interface) {
        return None;
    }
    let spec = InterfaceEndpoint {
        vpc: Reference::Id(endpoint.vpc_id()?.to_owned()),
        service: endpoint.service_name()?.to_owned(),
        subnets: endpoint.subnet_ids().iter().cloned().map(Reference::Id).collect(),
        groups: attached_group_ids(endpoint).into_iter().map(Reference::Id).collect(),
        private_dns: endpoint.private_dns_enabled().unwrap_or_default(),
    };
    Some(observed_with_tags(
        endpoint.vpc_endpoint_id()?,
        endpoint.tags(),
        Spec::InterfaceEndpoint(spec),
        status_of(endpoint),
    ))
}

fn resolve_all(cx: ResourceContext<'_>, references: &BTreeSet<Reference>) -> Result<Vec<String>, CloudFailure> {
    references.iter().map(|reference| cx.resolve(CREATE, reference).map(str::to_owned)).collect()
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &InterfaceEndpoint,
) -> Result<CreateVpcEndpointFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_vpc_endpoint()
        .vpc_endpoint_type(VpcEndpointType::Interface)
        .vpc_id(cx.resolve(CREATE, &spec.vpc)?)
        .service_name(&spec.service)
        .set_subnet_ids(Some(resolve_all(cx, &spec.subnets)?))
        .set_security_group_ids(Some(resolve_all(cx, &spec.groups)?))
        .private_dns_enabled(spec.private_dns)
        .tag_specifications(tag_specification(ResourceType::VpcEndpoint, cx.resource)))
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &InterfaceEndpoint,
    token: &str,
) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec)?.client_token(token).send();
    let response = cx.clients.call(CREATE, CallEffect::Create, call).await?;
    response
        .vpc_endpoint
        .and_then(|endpoint| endpoint.vpc_endpoint_id)
        .ok_or_else(|| incomplete_response(CREATE, "endpoint id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &InterfaceEndpoint) -> Result<Vec<String>, CloudFailure> {
    let vpc = cx.resolve(DESCRIBE, &spec.vpc)?;
    let is_match = |endpoint: &types::VpcEndpoint| {
        endpoint.vpc_id() == Some(vpc)
            && !matches!(status_of(endpoint), ResourceStatus::Gone | ResourceStatus::Deleting { .. })
    };
    Ok(list(cx.clients, &resource_filters(cx.resource))
        .await?
        .into_iter()
        .filter(is_match)
        .filter_map(|endpoint| endpoint.vpc_endpoint_id)
        .collect())
}

/// Repairs the settings and tags that `changes` lists.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &InterfaceEndpoint,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if ["subnets", "groups", "private dns"].iter().any(|field| field_differs(changes, field)) {
        let new_private_dns = field_differs(changes, "private dns").then_some(spec.private_dns);
        modify(cx, id, spec, new_private_dns).await?;
    }

    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Gives the endpoint exactly the desired subnets and security groups. Its private DNS setting stays as it is if
/// `new_private_dns` is `None`.
async fn modify(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &InterfaceEndpoint,
    new_private_dns: Option<bool>,
) -> Result<(), CloudFailure> {
    let current = find_by_id(cx.clients, id).await?.ok_or_else(|| not_found(MODIFY, id))?;
    let desired_subnets = resolve_all(cx, &spec.subnets)?;
    let desired_groups = resolve_all(cx, &spec.groups)?;
    let current_groups = attached_group_ids(&current);

    let call = cx
        .clients
        .ec2
        .modify_vpc_endpoint()
        .vpc_endpoint_id(id)
        .set_add_subnet_ids(ids_not_in(&desired_subnets, current.subnet_ids()))
        .set_remove_subnet_ids(ids_not_in(current.subnet_ids(), &desired_subnets))
        .set_add_security_group_ids(ids_not_in(&desired_groups, &current_groups))
        .set_remove_security_group_ids(ids_not_in(&current_groups, &desired_groups))
        .set_private_dns_enabled(new_private_dns);
    cx.clients.call(MODIFY, CallEffect::Idempotent, call.send()).await.map(drop)
}

/// Returns the `ids` that are not in `others`. An empty result is `None`, which leaves a request's parameter out.
fn ids_not_in(ids: &[String], others: &[String]) -> Option<Vec<String>> {
    let remaining: Vec<String> = ids.iter().filter(|id| !others.contains(id)).cloned().collect();
    if remaining.is_empty() { None } else { Some(remaining) }
}

pub(crate) fn may_create<'a>(
    cx: ResourceContext<'a>,
    spec: &InterfaceEndpoint,
) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &InterfaceEndpoint) -> Vec<DryRun<'a>> {
    vec![probe!(clients, DELETE, delete_request(clients, id))]
}
