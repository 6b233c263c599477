//! Detects inconsistent observations, in which a resource refers to one that was not listed.
//!
//! EC2's listings are eventually consistent. A VPC can be missing while its subnets are listed, and a plan based on
//! that would recreate everything. So referenced but unlisted resources are looked up by id. The caller decides whether
//! to observe again.

use std::collections::BTreeSet;

use super::tags::filter;
use super::vpc;
use crate::observed::{ObservedResource, ResourceStatus, UnreadableKinds};
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::operation::MAX_FILTER_VALUES;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, Kind, Spec};

/// The kind and id of a resource that is missing from an observation.
pub(crate) type UnlistedResource = (Kind, String);

/// Returns the cluster's resources that exist and are referenced by `found`, but are missing from it.
///
/// # Errors
/// A lookup failed.
pub(crate) async fn find_unlisted(
    clients: &AwsClients,
    cluster: &str,
    found: &[ObservedResource],
) -> Result<Vec<UnlistedResource>, CloudFailure> {
    let dangling = dangling_references(found);
    if dangling.is_empty() {
        return Ok(Vec::new());
    }

    let mut owned_ids = filter_tagged(clients, cluster, &dangling).await?;

    // A VPC that kvctl created still belongs to the cluster if someone has removed its tag.
    let mut untagged_vpcs = Vec::new();
    for (kind, id) in &dangling {
        if *kind == Kind::Vpc && !owned_ids.contains(id) && is_own_vpc(id, found) {
            untagged_vpcs.push(id.clone());
        }
    }
    owned_ids.extend(vpc::filter_existing_ids(clients, &untagged_vpcs).await?);

    let unlisted = dangling.into_iter().filter(|(_, id)| owned_ids.contains(id));
    Ok(unlisted.collect())
}

/// Returns whether the cluster has subnets, route tables or ACLs in `vpc`, which means that kvctl created the VPC.
fn is_own_vpc(vpc: &str, found: &[ObservedResource]) -> bool {
    let parts =
        found.iter().filter(|resource| matches!(resource.kind(), Kind::Subnet | Kind::RouteTable | Kind::NetworkAcl));
    parts
        .flat_map(|resource| resource.spec.typed_references())
        .any(|(kind, id)| kind == Kind::Vpc && id.to_string() == vpc)
}

/// Reports the resources that are still missing after all attempts.
pub(crate) fn report_unlisted(cluster: &str, unlisted: &[UnlistedResource]) -> UnreadableKinds {
    let kinds: BTreeSet<Kind> = unlisted.iter().map(|(kind, _)| *kind).collect();
    let ids: Vec<&str> = unlisted.iter().map(|(_, id)| id.as_str()).collect();
    let reason = format!(
        "other resources of the cluster refer to {}, but AWS does not list it with the tag {CLUSTER_TAG}={cluster}; \
         try again in a minute, and restore the tag if it was removed",
        ids.join(", ")
    );
    UnreadableKinds {
        kinds: kinds.into_iter().collect(),
        action: "ec2:Describe*".to_owned(),
        reason,
        permission: false,
    }
}

/// Returns the resources that are missing from `found` but must exist, because a resource in `found` uses them and AWS
/// refuses to delete them while it does.
fn dangling_references(found: &[ObservedResource]) -> BTreeSet<UnlistedResource> {
    let listed: BTreeSet<(Kind, &str)> = found.iter().map(|resource| (resource.kind(), resource.id.as_str())).collect();
    let mut dangling = BTreeSet::new();
    for resource in found.iter().filter(|resource| blocks_deletion_of_references(resource)) {
        for (kind, reference) in resource.spec.typed_references() {
            let id = reference.to_string();
            let is_unlisted = !id.is_empty() && !listed.contains(&(kind, id.as_str()));
            if is_unlisted && is_undeletable_while_in_use(kind) {
                dangling.insert((kind, id));
            }
        }
    }
    dangling
}

/// Returns whether AWS refuses to delete the resources that `found` refers to. A resource that has failed or is being
/// deleted may have released them already.
const fn blocks_deletion_of_references(found: &ObservedResource) -> bool {
    matches!(found.condition, ResourceStatus::Ready | ResourceStatus::Pending { .. })
        && matches!(
            found.spec,
            Spec::Subnet(_)
                | Spec::RouteTable(_)
                | Spec::SecurityGroup(_)
                | Spec::NetworkAcl(_)
                | Spec::GatewayEndpoint(_)
                | Spec::InterfaceEndpoint(_)
                | Spec::NatGateway(_)
                | Spec::LoadBalancer(_)
                | Spec::Instance(_)
        )
}

const fn is_undeletable_while_in_use(kind: Kind) -> bool {
    matches!(kind, Kind::Vpc | Kind::Subnet | Kind::RouteTable | Kind::SecurityGroup | Kind::ElasticIp)
}

/// Returns the ids of the `resources` that have the cluster's tag. Empty if reading tags is denied.
async fn filter_tagged(
    clients: &AwsClients,
    cluster: &str,
    resources: &BTreeSet<UnlistedResource>,
) -> Result<BTreeSet<String>, CloudFailure> {
    let ids: Vec<String> = resources.iter().map(|(_, id)| id.clone()).collect();
    let mut tagged = BTreeSet::new();
    for chunk in ids.chunks(MAX_FILTER_VALUES) {
        let id_filter =
            aws_sdk_ec2::types::Filter::builder().name("resource-id").set_values(Some(chunk.to_vec())).build();
        let filters = vec![filter("key", CLUSTER_TAG), filter("value", cluster), id_filter];
        let page = |token| clients.ec2.describe_tags().set_filters(Some(filters.clone())).set_next_token(token).send();
        match clients.pages("ec2:DescribeTags", page, |response| (response.tags, response.next_token)).await {
            Ok(tags) => tagged.extend(tags.into_iter().filter_map(|tag| tag.resource_id)),
            Err(failure) if failure.class == FailureClass::Denied => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(tagged)
}

#[cfg(test)]
mod tests {
    use super::super::tagged::observed_without_tags;
    use super::*;
    use crate::resource::{NatGateway, Reference, Route, RouteTarget, Subnet, Vpc};

    fn id(id: &str) -> Reference {
        Reference::Id(id.to_owned())
    }

    fn check(found: &[ObservedResource], expected: &[(Kind, &str)]) {
        let expected: BTreeSet<UnlistedResource> =
            expected.iter().map(|(kind, id)| (*kind, (*id).to_owned())).collect();
        assert_eq!(dangling_references(found), expected);
    }

    #[test]
    fn detects_references_to_unlisted_resources() {
        let cidr = "10.0.0.0/16".parse().unwrap();
        let vpc = observed_without_tags(
            "vpc-1".to_owned(),
            Spec::Vpc(Vpc { cidr, dns_support: true, dns_hostnames: true, other_blocks: [].into() }),
            ResourceStatus::Ready,
        );
        let subnet = Subnet {
            vpc: id("vpc-1"),
            cidr,
            zone: "us-east-1a".to_owned(),
            public_addresses: false,
            public_access_block: None,
        };
        let subnet = observed_without_tags("subnet-1".to_owned(), Spec::Subnet(subnet), ResourceStatus::Ready);
        let gateway = |condition| {
            let spec = NatGateway { subnet: id("subnet-1"), address: id("") };
            observed_without_tags("nat-1".to_owned(), Spec::NatGateway(spec), condition)
        };
        let going = ResourceStatus::Deleting { state: "deleting".to_owned() };
        check(&[vpc.clone(), subnet.clone(), gateway(ResourceStatus::Ready)], &[]);
        check(std::slice::from_ref(&subnet), &[(Kind::Vpc, "vpc-1")]);
        check(&[vpc.clone(), gateway(ResourceStatus::Ready)], &[(Kind::Subnet, "subnet-1")]);
        check(&[vpc, gateway(going)], &[]);
        // A route may refer to a deleted target.
        let route = Route {
            table: id("rtb-1"),
            destination: "0.0.0.0/0".to_owned(),
            target: RouteTarget::NatGateway(id("nat-9")),
        };
        check(&[observed_without_tags("rtb-1/0.0.0.0/0".to_owned(), Spec::Route(route), ResourceStatus::Ready)], &[]);
    }

    #[test]
    fn reports_unlisted_resources() {
        let hidden = [(Kind::Subnet, "subnet-1".to_owned()), (Kind::Vpc, "vpc-1".to_owned())];
        let unseen = report_unlisted("kvstore-dev", &hidden);
        assert_eq!(unseen.kinds, [Kind::Vpc, Kind::Subnet]);
        assert!(
            unseen.reason.starts_with("other resources of the cluster refer to subnet-1, vpc-1, but"),
            "{}",
            unseen.reason
        );
    }
}
