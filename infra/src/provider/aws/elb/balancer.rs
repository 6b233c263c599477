//! Observation and tagging for all Elastic Load Balancing resources.
//!
//! One function observes all five kinds: load balancers and target groups are identified by name, the others are their
//! children, and tags are read in batches. This module changes only tags.

use std::collections::BTreeMap;

use aws_sdk_elasticloadbalancingv2::types::Tag;

use super::{listener, listener_rule, load_balancer, target_group, target_registration};
use crate::observed::ObservedResource;
use crate::plan::FieldDifference;
use crate::provider::CloudFailure;
use crate::provider::aws::changes::tags_to_repair;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::scope::ObservationScope;
use crate::resource::{CLUSTER_TAG, DesiredResource, Kind, Tags};

/// Maximum ARNs per `DescribeTags` call.
const MAX_ARNS_PER_CALL: usize = 20;

pub(crate) type TagsByArn = BTreeMap<String, Tags>;

/// Returns the load balancers and target groups with desired names and the cluster's other target groups. Listeners,
/// rules and target registrations are included if their parent belongs to the cluster.
///
/// # Errors
/// A read failed.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let is_owned = |found: &ObservedResource| found.cluster() == Some(scope.cluster);
    let balancers = load_balancer::observe(clients, scope.names(Kind::LoadBalancer).into_iter()).await?;
    let mut children = Vec::new();
    for balancer in balancers.iter().filter(|found| is_owned(found)) {
        children.extend(list_rules_and_listeners(clients, &balancer.id).await?);
    }
    // Listeners and rules are listed without their tags. The target registrations that follow cannot have any.
    fill_in_tags(clients, &mut children).await?;

    let groups = target_group::observe(clients, scope).await?;
    for group in groups.iter().filter(|found| is_owned(found)) {
        children.extend(target_registration::list(clients, &group.id).await?);
    }
    Ok(balancers.into_iter().chain(groups).chain(children).collect())
}

async fn list_rules_and_listeners(
    clients: &AwsClients,
    balancer_arn: &str,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut children = Vec::new();
    let listeners = listener::list(clients, balancer_arn).await?;
    for listener in &listeners {
        children.extend(listener_rule::list(clients, &listener.id).await?);
    }
    children.extend(listeners);
    Ok(children)
}

/// Fills in the tags of each resource, and its name from the `Name` tag.
async fn fill_in_tags(clients: &AwsClients, list: &mut [ObservedResource]) -> Result<(), CloudFailure> {
    let arns: Vec<String> = list.iter().map(|found| found.id.clone()).collect();
    let mut tags = read_tags(clients, &arns).await?;
    for found in list {
        found.tags = tags.remove(&found.id).unwrap_or_default();
        found.name = found.tags.get("Name").cloned().unwrap_or_default();
    }
    Ok(())
}

/// Reads the tags of `arns`, excluding reserved ones (`aws:…`).
pub(crate) async fn read_tags(clients: &AwsClients, arns: &[String]) -> Result<TagsByArn, CloudFailure> {
    let mut all = TagsByArn::new();
    for chunk in arns.chunks(MAX_ARNS_PER_CALL) {
        let call = || clients.elb.describe_tags().set_resource_arns(Some(chunk.to_vec())).send();
        let response = clients.read("elasticloadbalancing:DescribeTags", call).await?;
        for description in response.tag_descriptions() {
            all.insert(description.resource_arn().unwrap_or_default().to_owned(), from_elb_tags(description.tags()));
        }
    }
    Ok(all)
}

fn from_elb_tags(tags: &[Tag]) -> Tags {
    let pairs = tags.iter().filter_map(|tag| Some((tag.key()?.to_owned(), tag.value().unwrap_or_default().to_owned())));
    pairs.filter(|(key, _)| !key.starts_with("aws:")).collect()
}

/// Returns the `arns` that have the same cluster tag as `resource`.
pub(crate) async fn filter_owned(
    clients: &AwsClients,
    resource: &DesiredResource,
    arns: Vec<String>,
) -> Result<Vec<String>, CloudFailure> {
    let tags = read_tags(clients, &arns).await?;
    let desired = resource.tags.get(CLUSTER_TAG);
    let is_ours = |arn: &String| tags.get(arn).and_then(|tags| tags.get(CLUSTER_TAG)) == desired;
    Ok(arns.into_iter().filter(is_ours).collect())
}

/// Converts tags to the SDK's type. Returns `None` for no tags, because the service rejects an empty list.
pub(crate) fn elb_tags(tags: &Tags) -> Option<Vec<Tag>> {
    let tags: Vec<Tag> = tags.iter().map(|(key, value)| Tag::builder().key(key).value(value).build()).collect();
    (!tags.is_empty()).then_some(tags)
}

/// Writes the tags that differ, if any.
pub(crate) async fn repair_tags(
    clients: &AwsClients,
    arn: &str,
    resource: &DesiredResource,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    set_tags(clients, arn, &tags_to_repair(resource, changes)).await
}

/// Writes `tags`, skipping the call if there are none.
pub(crate) async fn set_tags(clients: &AwsClients, arn: &str, tags: &Tags) -> Result<(), CloudFailure> {
    let Some(tags) = elb_tags(tags) else {
        return Ok(());
    };
    let call = clients.elb.add_tags().resource_arns(arn).set_tags(Some(tags)).send();
    clients.call("elasticloadbalancing:AddTags", CallEffect::Idempotent, call).await.map(drop)
}

/// Converts to the SDK's integer type, saturating. No actual value is near the limit.
pub(crate) fn to_i32(value: u32) -> i32 {
    i32::try_from(value).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_reserved_tags() {
        let tags = [("aws:cloudformation:stack-name", "x"), ("Name", "n"), ("Owner", "")];
        let tags: Vec<Tag> = tags.iter().map(|(key, value)| Tag::builder().key(*key).value(*value).build()).collect();
        assert_eq!(
            from_elb_tags(&tags).into_iter().collect::<Vec<_>>(),
            [("Name".to_owned(), "n".to_owned()), ("Owner".to_owned(), String::new())]
        );
    }

    #[test]
    fn empty_tags_convert_to_none() {
        assert_eq!(elb_tags(&Tags::new()), None, "the service refuses an empty list");
        assert_eq!(elb_tags(&[("a".to_owned(), "b".to_owned())].into()).map(|tags| tags.len()), Some(1));
    }
}
