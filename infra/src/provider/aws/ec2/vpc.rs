//! VPCs, identified by their tags.
//!
//! Each of the two DNS attributes needs its own call, so it is set only if it differs.

use aws_sdk_ec2::operation::delete_vpc::builders::DeleteVpcFluentBuilder;
use std::collections::BTreeSet;

use aws_sdk_ec2::operation::create_vpc::builders::CreateVpcFluentBuilder;
use aws_sdk_ec2::types::{self, AttributeBooleanValue, Filter, ResourceType, VpcAttributeName, VpcCidrBlockStateCode};

use futures_util::future::try_join;

use super::dry_run::{DryRun, probe};
use super::tagged::{field_differs, observed_with_tags, repair_tags, resource_filters};
use super::tags::{incomplete_response, tag_specification};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::operation::{MAX_FILTER_VALUES, ResourceContext};
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Spec, Vpc};

const DESCRIBE: &str = "ec2:DescribeVpcs";
const ATTRIBUTE: &str = "ec2:DescribeVpcAttribute";

// The attributes of a new VPC.
const DEFAULT_DNS_SUPPORT: bool = true;
const DEFAULT_DNS_HOSTNAMES: bool = false;

pub(crate) async fn list(clients: &AwsClients, filters: &[Filter]) -> Result<Vec<types::Vpc>, CloudFailure> {
    let page = |token| clients.ec2.describe_vpcs().set_filters(Some(filters.to_vec())).set_next_token(token).send();
    clients.pages(DESCRIBE, page, |response| (response.vpcs, response.next_token)).await
}

/// Returns the VPCs among `ids` that exist, regardless of their tags.
pub(crate) async fn filter_existing_ids(
    clients: &AwsClients,
    ids: &[String],
) -> Result<BTreeSet<String>, CloudFailure> {
    let mut existing = BTreeSet::new();
    for chunk in ids.chunks(MAX_FILTER_VALUES) {
        // Use a filter, because a lookup by ids fails if any of them does not exist.
        let filter = Filter::builder().name("vpc-id").set_values(Some(chunk.to_vec())).build();
        existing.extend(list(clients, &[filter]).await?.into_iter().filter_map(|vpc| vpc.vpc_id));
    }
    Ok(existing)
}

/// Reads one of the two DNS attributes: `name` is `EnableDnsSupport` or `EnableDnsHostnames`.
async fn read_attribute(clients: &AwsClients, id: &str, name: &VpcAttributeName) -> Result<bool, CloudFailure> {
    let call = || clients.ec2.describe_vpc_attribute().vpc_id(id).attribute(name.clone()).send();
    let response = clients.read(ATTRIBUTE, call).await?;
    let value = match name {
        VpcAttributeName::EnableDnsSupport => response.enable_dns_support,
        _ => response.enable_dns_hostnames,
    };
    value
        .and_then(|value| value.value)
        .ok_or_else(|| incomplete_response(ATTRIBUTE, name.as_str(), FailureClass::Transient))
}

/// Reads a VPC's DNS attributes and converts it. Returns `None` if it was deleted after the listing.
pub(crate) async fn describe(clients: &AwsClients, vpc: &types::Vpc) -> Result<Option<ObservedResource>, CloudFailure> {
    let id = vpc.vpc_id().ok_or_else(|| incomplete_response(DESCRIBE, "vpc id", FailureClass::Transient))?;
    let support = VpcAttributeName::EnableDnsSupport;
    let hostnames = VpcAttributeName::EnableDnsHostnames;
    match try_join(read_attribute(clients, id, &support), read_attribute(clients, id, &hostnames)).await {
        Ok(dns_attributes) => to_observed(vpc, dns_attributes)
            .map(Some)
            .ok_or_else(|| incomplete_response(DESCRIBE, "readable vpc", FailureClass::Transient)),
        Err(CloudFailure { class: FailureClass::Gone, .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for vpc in scope.vpcs(clients).await? {
        all.extend(describe(clients, vpc).await?);
    }
    Ok(all)
}

fn to_observed(vpc: &types::Vpc, (dns_support, dns_hostnames): (bool, bool)) -> Option<ObservedResource> {
    let other_blocks = secondary_cidr_blocks(vpc);
    let spec = Vpc { cidr: vpc.cidr_block()?.parse().ok()?, dns_support, dns_hostnames, other_blocks };
    Some(observed_with_tags(vpc.vpc_id()?, vpc.tags(), Spec::Vpc(spec), status_of(vpc)))
}

/// Returns the secondary IPv4 blocks and all IPv6 blocks.
fn secondary_cidr_blocks(vpc: &types::Vpc) -> BTreeSet<String> {
    let is_active = |state: Option<&types::VpcCidrBlockState>| {
        let state = state.and_then(types::VpcCidrBlockState::state);
        !matches!(state, Some(VpcCidrBlockStateCode::Disassociated | VpcCidrBlockStateCode::Failed))
    };
    let primary = vpc.cidr_block();
    let secondary_ipv4 = vpc
        .cidr_block_association_set()
        .iter()
        .filter(|association| is_active(association.cidr_block_state()))
        .filter_map(|association| association.cidr_block())
        .filter(|block| Some(*block) != primary);
    let ipv6 = vpc
        .ipv6_cidr_block_association_set()
        .iter()
        .filter(|association| is_active(association.ipv6_cidr_block_state()))
        .filter_map(|association| association.ipv6_cidr_block());
    secondary_ipv4.chain(ipv6).map(str::to_owned).collect()
}

fn status_of(vpc: &types::Vpc) -> ResourceStatus {
    match vpc.state().map_or("unknown", types::VpcState::as_str) {
        "available" => ResourceStatus::Ready,
        "deleting" => ResourceStatus::Deleting { state: "deleting".to_owned() },
        state => ResourceStatus::Pending { state: state.to_owned() },
    }
}

fn create_request(cx: ResourceContext<'_>, spec: &Vpc) -> CreateVpcFluentBuilder {
    let tags = tag_specification(ResourceType::Vpc, cx.resource);
    cx.clients.ec2.create_vpc().cidr_block(spec.cidr.to_string()).tag_specifications(tags)
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &Vpc, _token: &str) -> Result<String, CloudFailure> {
    let action = "ec2:CreateVpc";
    let call = create_request(cx, spec).send();
    let response = cx.clients.call(action, CallEffect::Create, call).await?;
    let id = response.vpc.and_then(|vpc| vpc.vpc_id);
    id.ok_or_else(|| incomplete_response(action, "vpc id", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, spec: &Vpc) -> Result<Vec<String>, CloudFailure> {
    let vpcs = list(cx.clients, &resource_filters(cx.resource)).await?;
    // A VPC with the same tags but another block is the one being replaced.
    let same = |vpc: &types::Vpc| vpc.cidr_block().and_then(|cidr| cidr.parse().ok()) == Some(spec.cidr);
    Ok(vpcs.into_iter().filter(same).filter_map(|vpc| vpc.vpc_id).collect())
}

/// Returns the attributes to set, in a valid order: DNS hostnames require DNS support.
fn attributes_to_set(spec: &Vpc, changes: Option<&[FieldDifference]>) -> Vec<(VpcAttributeName, bool)> {
    // A VPC that was just created has no list of changes, and starts with AWS's defaults.
    let is_new = changes.is_none();
    let must_set = |field: &str, desired: bool, aws_default: bool| {
        if is_new { desired != aws_default } else { field_differs(changes, field) }
    };

    let mut attributes = Vec::new();
    if must_set("dns support", spec.dns_support, DEFAULT_DNS_SUPPORT) {
        attributes.push((VpcAttributeName::EnableDnsSupport, spec.dns_support));
    }
    if must_set("dns hostnames", spec.dns_hostnames, DEFAULT_DNS_HOSTNAMES) {
        attributes.push((VpcAttributeName::EnableDnsHostnames, spec.dns_hostnames));
    }
    // When DNS support is turned off, the hostnames must be turned off first.
    if !spec.dns_support {
        attributes.reverse();
    }
    attributes
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Vpc,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    for (name, value) in attributes_to_set(spec, changes) {
        let value = AttributeBooleanValue::builder().value(value).build();
        let call = cx.clients.ec2.modify_vpc_attribute().vpc_id(id);
        let call = match name {
            VpcAttributeName::EnableDnsSupport => call.enable_dns_support(value),
            // `attributes_to_set` returns only the two DNS attributes.
            _ => call.enable_dns_hostnames(value),
        };
        cx.clients.call("ec2:ModifyVpcAttribute", CallEffect::Idempotent, call.send()).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let page = |token| clients.ec2.describe_vpcs().vpc_ids(id).set_next_token(token).send();
    let vpcs =
        empty_if_not_found(clients.pages(DESCRIBE, page, |response| (response.vpcs, response.next_token)).await)?;
    Ok(vpcs.first().map_or(ResourceStatus::Gone, status_of))
}

fn delete_request(clients: &AwsClients, id: &str) -> DeleteVpcFluentBuilder {
    clients.ec2.delete_vpc().vpc_id(id)
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clients.call("ec2:DeleteVpc", CallEffect::Idempotent, delete_request(clients, id).send()).await.map(drop)
}

pub(crate) fn may_create<'a>(cx: ResourceContext<'a>, spec: &Vpc) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![probe!(cx.clients, "ec2:CreateVpc", create_request(cx, spec))])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, _spec: &Vpc) -> Vec<DryRun<'a>> {
    vec![probe!(clients, "ec2:DeleteVpc", delete_request(clients, id))]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::OnChange;

    fn vpc(state: &str) -> types::Vpc {
        types::Vpc::builder().vpc_id("vpc-1").cidr_block("10.0.0.0/16").state(state.into()).build()
    }

    #[test]
    fn converts_sdk_vpc() {
        let found = to_observed(&vpc("available"), (true, false)).unwrap();
        let spec = Vpc {
            cidr: "10.0.0.0/16".parse().unwrap(),
            dns_support: true,
            dns_hostnames: false,
            other_blocks: [].into(),
        };
        assert_eq!((found.id.as_str(), found.spec), ("vpc-1", Spec::Vpc(spec)));
        assert_eq!(to_observed(&types::Vpc::builder().vpc_id("vpc-1").build(), (true, true)), None);
    }

    #[test]
    fn reports_secondary_cidr_blocks() {
        let block = |cidr: &str, state: VpcCidrBlockStateCode| {
            let state = types::VpcCidrBlockState::builder().state(state).build();
            types::VpcCidrBlockAssociation::builder().cidr_block(cidr).cidr_block_state(state).build()
        };
        let vpc = types::Vpc::builder()
            .cidr_block("10.0.0.0/16")
            .cidr_block_association_set(block("10.0.0.0/16", VpcCidrBlockStateCode::Associated))
            .cidr_block_association_set(block("100.64.0.0/16", VpcCidrBlockStateCode::Associated))
            .cidr_block_association_set(block("100.65.0.0/16", VpcCidrBlockStateCode::Disassociated))
            .ipv6_cidr_block_association_set(
                types::VpcIpv6CidrBlockAssociation::builder().ipv6_cidr_block("2001:db8::/56").build(),
            )
            .build();
        assert_eq!(secondary_cidr_blocks(&vpc), ["100.64.0.0/16", "2001:db8::/56"].map(str::to_owned).into());
    }

    #[test]
    fn maps_states_to_status() {
        let text = |text: &str| text.to_owned();
        for (state, condition) in [
            ("available", ResourceStatus::Ready),
            ("pending", ResourceStatus::Pending { state: text("pending") }),
            ("deleting", ResourceStatus::Deleting { state: text("deleting") }),
            ("never heard of", ResourceStatus::Pending { state: text("never heard of") }),
        ] {
            assert_eq!(status_of(&vpc(state)), condition);
        }
    }

    #[test]
    fn sets_changed_dns_attributes_in_valid_order() {
        let change = |field: &str| FieldDifference {
            field: field.to_owned(),
            from: String::new(),
            to: String::new(),
            on_change: OnChange::Configure,
        };
        let both = [change("dns hostnames"), change("dns support")];
        for ((dns_support, dns_hostnames), changes, expected) in [
            ((true, false), None, vec![]),
            ((true, true), None, vec![("enableDnsHostnames", true)]),
            ((false, false), None, vec![("enableDnsSupport", false)]),
            ((true, true), Some(&both[..0]), vec![]),
            ((true, true), Some(&both[..1]), vec![("enableDnsHostnames", true)]),
            ((true, true), Some(&both[..]), vec![("enableDnsSupport", true), ("enableDnsHostnames", true)]),
            ((false, false), Some(&both[..]), vec![("enableDnsHostnames", false), ("enableDnsSupport", false)]),
        ] {
            let spec =
                Vpc { cidr: "10.0.0.0/16".parse().unwrap(), dns_support, dns_hostnames, other_blocks: [].into() };
            let set = attributes_to_set(&spec, changes);
            let set: Vec<_> = set.iter().map(|(name, value)| (name.as_str(), *value)).collect();
            assert_eq!(set, expected);
        }
    }
}
