//! Gateway endpoints: a route to a service in chosen tables, without NAT.
//!
//! The same query also reports interface endpoints. States are compared case-insensitively, because AWS returns both
//! `available` and `Available`.

use aws_sdk_ec2::operation::delete_vpc_endpoints::builders::DeleteVpcEndpointsFluentBuilder;
use std::collections::BTreeSet;

use aws_sdk_ec2::operation::create_vpc_endpoint::builders::CreateVpcEndpointFluentBuilder;
use aws_sdk_ec2::types::{self, Filter, ResourceType, VpcEndpointType};

use super::dry_run::{DryRun, probe};
use super::tagged::{field_differs, observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, incomplete_response, resolve_reference, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::{CallEffect, classify};
use crate::provider::aws::client::pages::{convert_all, empty_if_not_found};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{GatewayEndpoint, Reference, Spec};

pub(crate) const DESCRIBE: &str = "ec2:DescribeVpcEndpoints";
pub(crate) const CREATE: &str = "ec2:CreateVpcEndpoint";
pub(crate) const MODIFY: &str = "ec2:ModifyVpcEndpoint";
pub(crate) const DELETE: &str = "ec2:DeleteVpcEndpoints";

pub(crate) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::VpcEndpoint>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_vpc_endpoints().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.vpc_endpoints, response.next_token)).await
}

pub(crate) async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<types::VpcEndpoint>, CloudFailure> {
    let page = |token| clients.ec2.describe_vpc_endpoints().vpc_endpoint_ids(id).set_next_token(token).send();
    let all = clients.pages(DESCRIBE, page, |response| (response.vpc_endpoints, response.next_token)).await;
    Ok(empty_if_not_found(all)?.pop())
}

fn is_gateway(endpoint: &types::VpcEndpoint) -> bool {
    endpoint.vpc_endpoint_type() == Some(&VpcEndpointType::Gateway)
}

/// Returns the cluster's gateway and interface endpoints. Deleted endpoints and those of other types are left out.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut endpoints = list(clients, &[cluster_filter(scope.cluster)]).await?;
    endpoints.retain(|endpoint| status_of(endpoint) != ResourceStatus::Gone);
    let (gateway_endpoints, other_endpoints): (Vec<_>, Vec<_>) = endpoints.into_iter().partition(is_gateway);

    let mut all = convert_all(DESCRIBE, &gateway_endpoints, to_observed)?;
    all.extend(other_endpoints.iter().filter_map(super::interface_endpoint::to_observed));
    Ok(all)
}

fn to_observed(endpoint: &types::VpcEndpoint) -> Option<ObservedResource> {
    let spec = GatewayEndpoint {
        vpc: Reference::Id(endpoint.vpc_id()?.to_owned()),
        service: endpoint.service_name()?.to_owned(),
        tables: endpoint.route_table_ids().iter().cloned().map(Reference::Id).collect(),
    };
    let spec = Spec::GatewayEndpoint(spec);
    Some(observed_with_tags(endpoint.vpc_endpoint_id()?, endpoint.tags(), spec, status_of(endpoint)))
}

pub(crate) fn status_of(endpoint: &types::VpcEndpoint) -> ResourceStatus {
    let state = endpoint.state().map_or("unknown", types::State::as_str).to_ascii_lowercase();
    match state.as_str() {
        "available" => ResourceStatus::Ready,
        "deleting" => ResourceStatus::Deleting { state },
        "deleted" => ResourceStatus::Gone,
        "failed" | "rejected" | "expired" => {
            let reason = endpoint.last_error().and_then(|error| error.message()).or(endpoint.failure_reason());
            ResourceStatus::Failed { reason: reason.map_or(state, str::to_owned) }
        }
        _ => ResourceStatus::Pending { state },
    }
}

fn resolve_tables(action: &str, spec: &GatewayEndpoint, ids: &ResourceIds) -> Result<BTreeSet<String>, CloudFailure> {
    spec.tables.iter().map(|table| resolve_reference(action, table, ids).map(str::to_owned)).collect()
}

fn create_request(
    cx: ResourceContext<'_>,
    spec: &GatewayEndpoint,
) -> Result<CreateVpcEndpointFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_vpc_endpoint()
        .vpc_endpoint_type(VpcEndpointType::Gateway)
        .vpc_id(cx.resolve(CREATE, &spec.vpc)?)
        .service_name(&spec.service)
        .set_route_table_ids(Some(resolve_tables(CREATE, spec, cx.ids)?.into_iter().collect()))
        .tag_specifications(tag_specification(ResourceType::VpcEndpoint, cx.resource)))
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &GatewayEndpoint,
    token: &str,
) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec)?.client_token(token).send();
    let response = cx.clients.call(CREATE, CallEffect::Create, call).await?;
    let id = response.vpc_endpoint.and_then(|endpoint| endpoint.vpc_endpoint_id);
    id.ok_or_else(|| incomplete_response(CREATE, "endpoint id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &GatewayEndpoint) -> Result<Vec<String>, CloudFailure> {
    let vpc = cx.resolve(DESCRIBE, &spec.vpc)?;
    let endpoints = list(cx.clients, &resource_filters(cx.resource)).await?;
    // An endpoint that is being deleted or is in another VPC cannot be the new one.
    let is_match = |endpoint: &types::VpcEndpoint| {
        is_gateway(endpoint)
            && endpoint.vpc_id() == Some(vpc)
            && !matches!(status_of(endpoint), ResourceStatus::Gone | ResourceStatus::Deleting { .. })
    };
    Ok(endpoints.into_iter().filter(is_match).filter_map(|endpoint| endpoint.vpc_endpoint_id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &GatewayEndpoint,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if field_differs(changes, "tables") {
        repair_tables(cx.clients, id, &resolve_tables(MODIFY, spec, cx.ids)?).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Adds and removes route tables, so that the endpoint has a route in exactly the `desired` ones.
async fn repair_tables(clients: &AwsClients, id: &str, desired: &BTreeSet<String>) -> Result<(), CloudFailure> {
    let endpoint = find_by_id(clients, id)
        .await?
        .ok_or_else(|| incomplete_response(MODIFY, "such endpoint", FailureClass::Gone))?;
    let current: BTreeSet<String> = endpoint.route_table_ids().iter().cloned().collect();
    if current == *desired {
        return Ok(());
    }

    // `None` leaves a parameter out of the request.
    let none_if_empty = |tables: Vec<String>| if tables.is_empty() { None } else { Some(tables) };
    let call = clients
        .ec2
        .modify_vpc_endpoint()
        .vpc_endpoint_id(id)
        .set_add_route_table_ids(none_if_empty(desired.difference(&current).cloned().collect()))
        .set_remove_route_table_ids(none_if_empty(current.difference(desired).cloned().collect()))
        .send();
    clients.call(MODIFY, CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(find_by_id(clients, id).await?.as_ref().map_or(ResourceStatus::Gone, status_of))
}

pub(crate) fn delete_request(clients: &AwsClients, id: &str) -> DeleteVpcEndpointsFluentBuilder {
    clients.ec2.delete_vpc_endpoints().vpc_endpoint_ids(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    let response = clients.call(DELETE, CallEffect::Idempotent, call).await?;
    response.unsuccessful().first().map_or(Ok(()), |item| Err(item_failure(item)))
}

/// Converts a per-endpoint error in a successful response to a failure.
fn item_failure(item: &types::UnsuccessfulItem) -> CloudFailure {
    /// The HTTP status of the whole response, so only the item's code determines the class.
    const OK: u16 = 200;
    let error = item.error();
    let code = error.and_then(|error| error.code()).unwrap_or("unknown error").to_owned();
    let message = error.and_then(|error| error.message()).unwrap_or("no message").to_owned();
    let class = classify(&code, &message, OK, CallEffect::Idempotent);
    CloudFailure { action: DELETE.to_owned(), code, message, class }
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &GatewayEndpoint) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &GatewayEndpoint) -> Vec<DryRun<'a>> {
    vec![probe!(clients, DELETE, delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint(state: &str) -> types::VpcEndpoint {
        types::VpcEndpoint::builder()
            .vpc_endpoint_id("vpce-1")
            .vpc_id("vpc-1")
            .service_name("com.amazonaws.us-east-1.s3")
            .vpc_endpoint_type(VpcEndpointType::Gateway)
            .route_table_ids("rtb-2")
            .route_table_ids("rtb-1")
            .state(state.into())
            .failure_reason("no such service")
            .build()
    }

    #[test]
    fn converts_sdk_endpoint() {
        let id = |id: &str| Reference::Id(id.to_owned());
        let spec = GatewayEndpoint {
            vpc: id("vpc-1"),
            service: "com.amazonaws.us-east-1.s3".to_owned(),
            tables: BTreeSet::from([id("rtb-1"), id("rtb-2")]),
        };
        assert_eq!(to_observed(&endpoint("available")).unwrap().spec, Spec::GatewayEndpoint(spec));
    }

    #[test]
    fn maps_states_case_insensitively() {
        let text = |text: &str| text.to_owned();
        for (state, condition) in [
            ("available", ResourceStatus::Ready),
            ("Available", ResourceStatus::Ready),
            ("PendingAcceptance", ResourceStatus::Pending { state: text("pendingacceptance") }),
            ("Deleting", ResourceStatus::Deleting { state: text("deleting") }),
            ("deleted", ResourceStatus::Gone),
            ("Failed", ResourceStatus::Failed { reason: text("no such service") }),
        ] {
            assert_eq!(status_of(&endpoint(state)), condition);
        }
    }

    #[test]
    fn per_item_error_is_a_failure() {
        for (code, class) in [
            ("InvalidVpcEndpoint.NotFound", FailureClass::Gone),
            ("UnauthorizedOperation", FailureClass::Denied),
            ("RequestLimitExceeded", FailureClass::Throttled),
            ("InvalidParameter", FailureClass::Invalid),
        ] {
            let error = types::UnsuccessfulItemError::builder().code(code).message("no").build();
            let failure = item_failure(&types::UnsuccessfulItem::builder().resource_id("vpce-1").error(error).build());
            assert_eq!((failure.code.as_str(), failure.class), (code, class));
        }
    }
}
