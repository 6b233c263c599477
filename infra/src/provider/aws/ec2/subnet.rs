//! Subnets, identified by their tags.
//!
//! Automatic public addresses are a separate attribute, which is off in a new subnet.

use aws_sdk_ec2::operation::create_subnet::builders::CreateSubnetFluentBuilder;
use aws_sdk_ec2::operation::delete_subnet::builders::DeleteSubnetFluentBuilder;
use aws_sdk_ec2::types::{self, AttributeBooleanValue, Filter, ResourceType};

use super::dry_run::{DryRun, probe};
use super::tagged::{field_differs, observed_with_tags, repair_tags, resource_filters};
use super::tags::{incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::{convert_all, empty_if_not_found};
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{PublicAccessBlock, Reference, Spec, Subnet};

const DESCRIBE: &str = "ec2:DescribeSubnets";
const CREATE: &str = "ec2:CreateSubnet";

pub(crate) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::Subnet>, CloudFailure> {
    let page = |token| clients.ec2.describe_subnets().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.subnets, response.next_token)).await
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, scope.subnets(clients).await?, to_observed)
}

pub(crate) fn to_observed(subnet: &types::Subnet) -> Option<ObservedResource> {
    let spec = Subnet {
        vpc: Reference::Id(subnet.vpc_id()?.to_owned()),
        cidr: subnet.cidr_block()?.parse().ok()?,
        zone: subnet.availability_zone()?.to_owned(),
        public_addresses: subnet.map_public_ip_on_launch()?,
        public_access_block: public_access_block(subnet),
    };
    Some(observed_with_tags(subnet.subnet_id()?, subnet.tags(), Spec::Subnet(spec), status_of(subnet)))
}

fn public_access_block(subnet: &types::Subnet) -> Option<PublicAccessBlock> {
    match subnet.block_public_access_states()?.internet_gateway_block_mode()? {
        types::BlockPublicAccessMode::BlockIngress => Some(PublicAccessBlock::Ingress),
        types::BlockPublicAccessMode::BlockBidirectional => Some(PublicAccessBlock::Bidirectional),
        _ => None,
    }
}

fn status_of(subnet: &types::Subnet) -> ResourceStatus {
    match subnet.state().map_or("unknown", types::SubnetState::as_str) {
        "available" => ResourceStatus::Ready,
        state if state.starts_with("failed") => ResourceStatus::Failed { reason: state.to_owned() },
        state => ResourceStatus::Pending { state: state.to_owned() },
    }
}

fn create_request(cx: ResourceContext<'_>, spec: &Subnet) -> Result<CreateSubnetFluentBuilder, CloudFailure> {
    Ok(cx
        .clients
        .ec2
        .create_subnet()
        .vpc_id(cx.resolve(CREATE, &spec.vpc)?)
        .cidr_block(spec.cidr.to_string())
        .availability_zone(&spec.zone)
        .tag_specifications(tag_specification(ResourceType::Subnet, cx.resource)))
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Subnet, _token: &str) -> Result<String, CloudFailure> {
    let call = create_request(cx, spec)?.send();
    let response = cx.clients.call(CREATE, CallEffect::Create, call).await?;
    let id = response.subnet.and_then(|subnet| subnet.subnet_id);
    id.ok_or_else(|| incomplete_response(CREATE, "subnet id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &Subnet) -> Result<Vec<String>, CloudFailure> {
    let vpc = cx.resolve(DESCRIBE, &spec.vpc)?;
    let subnets = list(cx.clients, &resource_filters(cx.resource)).await?;
    // A subnet with the same tags but another VPC or block is the one being replaced.
    let is_match = |subnet: &types::Subnet| {
        subnet.vpc_id() == Some(vpc) && subnet.cidr_block().and_then(|cidr| cidr.parse().ok()) == Some(spec.cidr)
    };
    Ok(subnets.into_iter().filter(is_match).filter_map(|subnet| subnet.subnet_id).collect())
}

/// Sets automatic public addresses and repairs the tags. `changes` is `None` for a subnet that was just created.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Subnet,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_new_and_public = changes.is_none() && spec.public_addresses;
    if is_new_and_public || field_differs(changes, "public addresses") {
        let value = AttributeBooleanValue::builder().value(spec.public_addresses).build();
        let call = cx.clients.ec2.modify_subnet_attribute().subnet_id(id).map_public_ip_on_launch(value).send();
        cx.clients.call("ec2:ModifySubnetAttribute", CallEffect::Idempotent, call).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let page = |token| clients.ec2.describe_subnets().subnet_ids(id).set_next_token(token).send();
    let subnets =
        empty_if_not_found(clients.pages(DESCRIBE, page, |response| (response.subnets, response.next_token)).await)?;
    Ok(subnets.first().map_or(ResourceStatus::Gone, status_of))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteSubnetFluentBuilder {
    clients.ec2.delete_subnet().subnet_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = delete_request(clients, id).send();
    clients.call("ec2:DeleteSubnet", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &Subnet) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, CREATE, create_request(cx, spec)?)])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &Subnet) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:DeleteSubnet", delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(state: &str) -> types::Subnet {
        types::Subnet::builder()
            .subnet_id("subnet-1")
            .vpc_id("vpc-1")
            .cidr_block("10.0.96.0/19")
            .availability_zone("us-east-1a")
            .map_public_ip_on_launch(true)
            .state(state.into())
            .build()
    }

    #[test]
    fn converts_sdk_subnet() {
        let found = to_observed(&subnet("available")).unwrap();
        let vpc = Reference::Id("vpc-1".to_owned());
        let cidr = "10.0.96.0/19".parse().unwrap();
        let spec =
            Subnet { vpc, cidr, zone: "us-east-1a".to_owned(), public_addresses: true, public_access_block: None };
        assert_eq!((found.id.as_str(), found.spec), ("subnet-1", Spec::Subnet(spec)));
    }

    #[test]
    fn maps_states_to_status() {
        let failed = |reason: &str| ResourceStatus::Failed { reason: reason.to_owned() };
        let pending = |state: &str| ResourceStatus::Pending { state: state.to_owned() };
        for (state, condition) in [
            ("available", ResourceStatus::Ready),
            ("pending", pending("pending")),
            ("unavailable", pending("unavailable")),
            ("failed", failed("failed")),
            ("failed-insufficient-capacity", failed("failed-insufficient-capacity")),
            ("never heard of", pending("never heard of")),
        ] {
            assert_eq!(status_of(&subnet(state)), condition);
        }
    }

    #[test]
    fn rejects_incomplete_subnet() {
        assert_eq!(to_observed(&types::Subnet::builder().subnet_id("subnet-1").build()), None);
    }
}
