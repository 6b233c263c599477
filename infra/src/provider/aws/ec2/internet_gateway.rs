//! Internet gateways and their VPC attachments.
//!
//! Attaching is a separate call, and a gateway must be detached before deletion. Deleting can therefore be refused at
//! two points: while the VPC still has mapped public addresses, and while the gateway is attached.

use aws_sdk_ec2::operation::attach_internet_gateway::builders::AttachInternetGatewayFluentBuilder;
use aws_sdk_ec2::operation::create_internet_gateway::builders::CreateInternetGatewayFluentBuilder;
use aws_sdk_ec2::operation::delete_internet_gateway::builders::DeleteInternetGatewayFluentBuilder;
use aws_sdk_ec2::operation::detach_internet_gateway::builders::DetachInternetGatewayFluentBuilder;
use aws_sdk_ec2::types::{self, AttachmentStatus, Filter, InternetGatewayAttachment, ResourceType};

use super::dry_run::{DryRun, mark_uses_placeholder, placeholder_id, probe};
use super::tagged::{field_differs, observed_with_tags, repair_tags, resource_filters};
use super::tags::{cluster_filter, incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::{convert_all, empty_if_not_found};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{InternetGateway, Reference, Spec};

const DESCRIBE: &str = "ec2:DescribeInternetGateways";
const ATTACH: &str = "ec2:AttachInternetGateway";
const DETACH: &str = "ec2:DetachInternetGateway";

pub(crate) async fn list(
    clients: &AwsClients,
    filters: &[Filter],
) -> Result<Vec<types::InternetGateway>, CloudFailure> {
    let page = |token| {
        clients.ec2.describe_internet_gateways().set_filters(Some(filters.to_vec())).set_next_token(token).send()
    };
    clients.pages(DESCRIBE, page, |response| (response.internet_gateways, response.next_token)).await
}

async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<types::InternetGateway>, CloudFailure> {
    let page = |token| clients.ec2.describe_internet_gateways().internet_gateway_ids(id).set_next_token(token).send();
    let all = clients.pages(DESCRIBE, page, |response| (response.internet_gateways, response.next_token)).await;
    Ok(empty_if_not_found(all)?.pop())
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, &list(clients, &[cluster_filter(scope.cluster)]).await?, to_observed)
}

fn to_observed(gateway: &types::InternetGateway) -> Option<ObservedResource> {
    let vpc = attached_vpc_id(gateway).map(|vpc| Reference::Id(vpc.to_owned()));
    let spec = Spec::InternetGateway(InternetGateway { vpc });
    Some(observed_with_tags(gateway.internet_gateway_id()?, gateway.tags(), spec, status_of(gateway)))
}

fn attachments(gateway: &types::InternetGateway) -> impl Iterator<Item = &InternetGatewayAttachment> {
    gateway.attachments().iter().filter(|attachment| attachment.state() != Some(&AttachmentStatus::Detached))
}

fn attached_vpc_id(gateway: &types::InternetGateway) -> Option<&str> {
    attachments(gateway).find_map(InternetGatewayAttachment::vpc_id)
}

fn status_of(gateway: &types::InternetGateway) -> ResourceStatus {
    // Only the transitional states are matched, because EC2 reports the documented state `attached` as `available`.
    for state in attachments(gateway).filter_map(InternetGatewayAttachment::state) {
        if matches!(state, AttachmentStatus::Attaching | AttachmentStatus::Detaching) {
            return ResourceStatus::Pending { state: state.as_str().to_owned() };
        }
    }
    ResourceStatus::Ready
}

fn create_request(cx: ResourceContext<'_>) -> CreateInternetGatewayFluentBuilder {
    let tags = tag_specification(ResourceType::InternetGateway, cx.resource);
    cx.clients.ec2.create_internet_gateway().tag_specifications(tags)
}

pub(crate) async fn create(
    cx: ResourceContext<'_>,
    _spec: &InternetGateway,
    _token: &str,
) -> Result<String, CloudFailure> {
    let action = "ec2:CreateInternetGateway";
    let call = create_request(cx).send();
    let response = cx.clients.call(action, CallEffect::Create, call).await?;
    let id = response.internet_gateway.and_then(|gateway| gateway.internet_gateway_id);
    id.ok_or_else(|| incomplete_response(action, "internet gateway id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &InternetGateway) -> Result<Vec<String>, CloudFailure> {
    let gateways = list(cx.clients, &resource_filters(cx.resource)).await?;
    Ok(gateways.into_iter().filter_map(|gateway| gateway.internet_gateway_id).collect())
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &InternetGateway,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let desired_vpc = spec.vpc.as_ref().map(|vpc| cx.resolve(ATTACH, vpc)).transpose()?;
    let is_new = changes.is_none();
    if is_new && let Some(vpc) = desired_vpc {
        attach(cx.clients, id, vpc).await?;
    }
    if field_differs(changes, "attached to") {
        repair_attachment(cx.clients, id, desired_vpc).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Moves the gateway to `desired_vpc`, or only detaches it if that is `None`.
async fn repair_attachment(clients: &AwsClients, id: &str, desired_vpc: Option<&str>) -> Result<(), CloudFailure> {
    let gateway = find_by_id(clients, id).await?;
    let current_vpc = gateway.as_ref().and_then(attached_vpc_id);
    if current_vpc == desired_vpc {
        return Ok(());
    }

    if let Some(vpc) = current_vpc {
        detach(clients, id, vpc).await?;
    }
    if let Some(vpc) = desired_vpc {
        attach(clients, id, vpc).await?;
    }
    Ok(())
}

fn attach_request(clients: &AwsClients, id: &str, vpc: &str) -> AttachInternetGatewayFluentBuilder {
    clients.ec2.attach_internet_gateway().internet_gateway_id(id).vpc_id(vpc)
}

async fn attach(clients: &AwsClients, id: &str, vpc: &str) -> Result<(), CloudFailure> {
    let call = attach_request(clients, id, vpc).send();
    match clients.call(ATTACH, CallEffect::Idempotent, call).await {
        // An earlier attempt may have succeeded and lost its response.
        Err(failure) if failure.code == "Resource.AlreadyAssociated" => {
            let current = find_by_id(clients, id).await?;
            if current.as_ref().and_then(attached_vpc_id) == Some(vpc) { Ok(()) } else { Err(failure) }
        }
        other => other.map(drop),
    }
}

fn detach_request(clients: &AwsClients, id: &str, vpc: &str) -> DetachInternetGatewayFluentBuilder {
    clients.ec2.detach_internet_gateway().internet_gateway_id(id).vpc_id(vpc)
}

async fn detach(clients: &AwsClients, id: &str, vpc: &str) -> Result<(), CloudFailure> {
    let call = detach_request(clients, id, vpc).send();
    match clients.call(DETACH, CallEffect::Idempotent, call).await {
        Err(failure) if failure.code == "Gateway.NotAttached" => Ok(()),
        other => other.map(drop),
    }
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(find_by_id(clients, id).await?.as_ref().map_or(ResourceStatus::Gone, status_of))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteInternetGatewayFluentBuilder {
    clients.ec2.delete_internet_gateway().internet_gateway_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    if let Some(vpc) = find_by_id(clients, id).await?.as_ref().and_then(attached_vpc_id) {
        detach(clients, id, vpc).await?;
    }
    let call = delete_request(clients, id).send();
    clients.call("ec2:DeleteInternetGateway", CallEffect::Idempotent, call).await.map(drop)
}

/// Returns the dry runs that check the permissions to create and attach a gateway. The gateway does not exist yet, so
/// the attachment uses a placeholder id.
pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &InternetGateway) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    let mut probes = vec![probe!(cx.clients, "ec2:CreateInternetGateway", create_request(cx))];
    if let Some(vpc) = &spec.vpc {
        let attach = attach_request(cx.clients, &placeholder_id("igw"), cx.resolve(ATTACH, vpc)?);
        probes.push(mark_uses_placeholder(probe!(cx.clients, ATTACH, attach)));
    }
    Ok(probes)
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, spec: &InternetGateway) -> Vec<DryRun<'a>> {
    let detach = spec.vpc.iter().map(|vpc| probe!(clients, DETACH, detach_request(clients, id, &vpc.to_string())));
    detach.chain([probe!(clients, "ec2:DeleteInternetGateway", delete_request(clients, id))]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_gateway_attachment_states() {
        let pending = |state: &str| ResourceStatus::Pending { state: state.to_owned() };
        for (state, vpc, condition) in [
            (None, None, ResourceStatus::Ready),
            (Some("available"), Some("vpc-1"), ResourceStatus::Ready),
            (Some("attached"), Some("vpc-1"), ResourceStatus::Ready),
            (Some("attaching"), Some("vpc-1"), pending("attaching")),
            (Some("detaching"), Some("vpc-1"), pending("detaching")),
            (Some("detached"), None, ResourceStatus::Ready),
            (Some("never heard of"), Some("vpc-1"), ResourceStatus::Ready),
        ] {
            let attachment = state.map(|state| {
                InternetGatewayAttachment::builder().vpc_id("vpc-1").state(AttachmentStatus::from(state)).build()
            });
            let gateway = types::InternetGateway::builder()
                .internet_gateway_id("igw-1")
                .set_attachments(Some(attachment.into_iter().collect()))
                .build();
            let found = to_observed(&gateway).unwrap();
            let vpc = vpc.map(|vpc: &str| Reference::Id(vpc.to_owned()));
            assert_eq!(found.spec, Spec::InternetGateway(InternetGateway { vpc }), "{state:?}");
            assert_eq!(found.condition, condition, "{state:?}");
        }
    }
}
