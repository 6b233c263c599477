//! NAT gateways. Creation and deletion take minutes, and deleted gateways stay listed for an hour.
//!
//! Deleted gateways are not reported. Failed ones never recover, and are reported with EC2's reason.

use aws_sdk_ec2::operation::create_nat_gateway::builders::CreateNatGatewayFluentBuilder;
use aws_sdk_ec2::operation::delete_nat_gateway::builders::DeleteNatGatewayFluentBuilder;
use aws_sdk_ec2::types::{self, ConnectivityType, Filter, NatGatewayState, ResourceType};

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
use crate::resource::{DesiredResource, NatGateway, Reference, Spec};

const DESCRIBE: &str = "ec2:DescribeNatGateways";
const CREATE: &str = "ec2:CreateNatGateway";

pub(crate) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::NatGateway>, CloudFailure> {
    let page =
        |token| clients.ec2.describe_nat_gateways().set_filter(Some(filters.to_vec())).set_next_token(token).send();
    let all = clients.pages(DESCRIBE, page, |response| (response.nat_gateways, response.next_token)).await?;
    Ok(all.into_iter().filter(|gateway| gateway.state() != Some(&NatGatewayState::Deleted)).collect())
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, &list(clients, &[cluster_filter(scope.cluster)]).await?, to_observed)
}

pub(crate) fn to_observed(gateway: &types::NatGateway) -> Option<ObservedResource> {
    let addresses = gateway.nat_gateway_addresses();
    let primary = addresses.iter().find(|address| address.is_primary() == Some(true)).or(addresses.first());
    // A failed or deleting gateway may have lost its address.
    let address = primary.and_then(|address| address.allocation_id()).unwrap_or_default();
    let spec = NatGateway {
        // A regional gateway is in no subnet.
        subnet: Reference::Id(gateway.subnet_id().unwrap_or_default().to_owned()),
        address: Reference::Id(address.to_owned()),
    };
    Some(observed_with_tags(gateway.nat_gateway_id()?, gateway.tags(), Spec::NatGateway(spec), status_of(gateway)))
}

fn status_of(gateway: &types::NatGateway) -> ResourceStatus {
    match gateway.state().map_or("unknown", NatGatewayState::as_str) {
        "available" => ResourceStatus::Ready,
        "deleting" => ResourceStatus::Deleting { state: "deleting".to_owned() },
        "deleted" => ResourceStatus::Gone,
        "failed" => ResourceStatus::Failed { reason: failure_reason(gateway) },
        state => ResourceStatus::Pending { state: state.to_owned() },
    }
}

fn failure_reason(gateway: &types::NatGateway) -> String {
    match (gateway.failure_code(), gateway.failure_message()) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (Some(only), None) | (None, Some(only)) => only.to_owned(),
        (None, None) => "failed without a reason".to_owned(),
    }
}

fn create_request(cx: ResourceContext<'_>, spec: &NatGateway) -> Result<CreateNatGatewayFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_nat_gateway()
        .connectivity_type(ConnectivityType::Public)
        .subnet_id(cx.resolve(CREATE, &spec.subnet)?)
        .allocation_id(cx.resolve(CREATE, &spec.address)?)
        .tag_specifications(tag_specification(ResourceType::Natgateway, cx.resource)))
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &NatGateway, token: &str) -> Result<String, CloudFailure> {
    check_address_released(cx.clients, cx.resource, cx.resolve(CREATE, &spec.address)?).await?;
    let call = create_request(cx, spec)?.client_token(token).send();
    let response = cx.clients.call(CREATE, CallEffect::Create, call).await?;
    let id = response.nat_gateway.and_then(|gateway| gateway.nat_gateway_id);
    id.ok_or_else(|| incomplete_response(CREATE, "nat gateway id", FailureClass::Unknown))
}

/// Fails with `InUse` while a gateway that is being deleted still holds `address`. AWS would accept the create call,
/// but the new gateway would fail later.
async fn check_address_released(
    clients: &AwsClients,
    resource: &DesiredResource,
    address: &str,
) -> Result<(), CloudFailure> {
    let gateways = list(clients, &resource_filters(resource)).await?;
    match gateways.iter().find(|gateway| holds_while_deleting(gateway, address)) {
        None => Ok(()),
        Some(gateway) => Err(CloudFailure {
            action: CREATE.to_owned(),
            code: "address in use".to_owned(),
            message: format!(
                "{address} is still associated with {}",
                gateway.nat_gateway_id().unwrap_or("another gateway")
            ),
            class: FailureClass::InUse,
        }),
    }
}

/// Returns whether `gateway` is being deleted and still holds `address`.
fn holds_while_deleting(gateway: &types::NatGateway, address: &str) -> bool {
    gateway.state() == Some(&NatGatewayState::Deleting)
        && gateway.nat_gateway_addresses().iter().any(|held| held.allocation_id() == Some(address))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &NatGateway) -> Result<Vec<String>, CloudFailure> {
    let subnet = cx.resolve(DESCRIBE, &spec.subnet)?;
    let gateways = list(cx.clients, &resource_filters(cx.resource)).await?;
    // A gateway that is being deleted or is in another subnet cannot be the new one.
    let is_match = |gateway: &types::NatGateway| {
        gateway.subnet_id() == Some(subnet) && gateway.state() != Some(&NatGatewayState::Deleting)
    };
    Ok(gateways.into_iter().filter(is_match).filter_map(|gateway| gateway.nat_gateway_id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    _spec: &NatGateway,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    repair_tags(cx.clients, id, cx.resource, changes).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let page = |token| clients.ec2.describe_nat_gateways().nat_gateway_ids(id).set_next_token(token).send();
    let all = empty_if_not_found(
        clients.pages(DESCRIBE, page, |response| (response.nat_gateways, response.next_token)).await,
    )?;
    Ok(all.first().map_or(ResourceStatus::Gone, status_of))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteNatGatewayFluentBuilder {
    clients.ec2.delete_nat_gateway().nat_gateway_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call("ec2:DeleteNatGateway", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &NatGateway) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &NatGateway) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:DeleteNatGateway", delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(state: &str) -> types::builders::NatGatewayBuilder {
        types::NatGateway::builder().nat_gateway_id("nat-1").subnet_id("subnet-1").state(state.into())
    }

    #[test]
    fn maps_states_to_status() {
        let text = |text: &str| text.to_owned();
        let failed = gateway("failed").failure_code("Gateway.NotAttached").failure_message("no gateway");
        for (gateway, condition) in [
            (gateway("pending"), ResourceStatus::Pending { state: text("pending") }),
            (gateway("available"), ResourceStatus::Ready),
            (gateway("deleting"), ResourceStatus::Deleting { state: text("deleting") }),
            (gateway("deleted"), ResourceStatus::Gone),
            (failed, ResourceStatus::Failed { reason: text("Gateway.NotAttached: no gateway") }),
            (gateway("failed"), ResourceStatus::Failed { reason: text("failed without a reason") }),
            (gateway("resting"), ResourceStatus::Pending { state: text("resting") }),
        ] {
            assert_eq!(status_of(&gateway.build()), condition);
        }
    }

    #[test]
    fn deleting_gateway_holds_its_address() {
        let address = types::NatGatewayAddress::builder().allocation_id("eipalloc-1").build();
        for (state, allocation, keeps_it) in [
            ("deleting", "eipalloc-1", true),
            ("deleting", "eipalloc-2", false),
            ("available", "eipalloc-1", false),
            ("failed", "eipalloc-1", false),
        ] {
            let gateway = gateway(state).nat_gateway_addresses(address.clone()).build();
            assert_eq!(holds_while_deleting(&gateway, allocation), keeps_it, "{state} {allocation}");
        }
    }

    #[test]
    fn reports_primary_address() {
        let address = |id: &str, primary: Option<bool>| {
            types::NatGatewayAddress::builder().allocation_id(id).set_is_primary(primary).build()
        };
        for (addresses, expected) in [
            (vec![address("eipalloc-1", None)], "eipalloc-1"),
            (vec![address("eipalloc-1", Some(false)), address("eipalloc-2", Some(true))], "eipalloc-2"),
            (vec![], ""),
        ] {
            let found = to_observed(&gateway("available").set_nat_gateway_addresses(Some(addresses)).build()).unwrap();
            let (subnet, address) = (Reference::Id("subnet-1".to_owned()), Reference::Id(expected.to_owned()));
            assert_eq!(found.spec, Spec::NatGateway(NatGateway { subnet, address }));
        }
    }
}
