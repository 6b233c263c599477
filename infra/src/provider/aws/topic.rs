//! The cluster's SNS topic, identified by name, with its email subscription.
//!
//! A tag records which address the engines subscribed, so that a new address replaces that one and no other. SNS cannot
//! delete an unconfirmed subscription, but drops it after two days.

use aws_sdk_sns::types::{Subscription, Tag};

use super::client::clients::AwsClients;
use super::client::failure::CallEffect;
use super::operation::{
    ResourceContext, has_identity_tags, needs_setting, none_if_not_found, ready_if_exists, tags_differ,
};
use super::scope::ObservationScope;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::CloudFailure;
use crate::resource::{EMAIL_TAG, Spec, Tags, Topic};

/// SNS lists this instead of an ARN after the recipient has unsubscribed.
const UNSUBSCRIBED: &str = "Deleted";

/// Builds a topic's ARN, because listing topics would need a permission for the whole account.
async fn topic_arn(clients: &AwsClients, name: &str) -> Result<String, CloudFailure> {
    let caller = clients.caller().await?;
    let partition = caller.arn.split(':').nth(1).unwrap_or("aws");
    Ok(format!("arn:{partition}:sns:{}:{}:{name}", clients.region(), caller.account))
}

/// Returns `None` if the topic does not exist.
async fn read_tags(clients: &AwsClients, arn: &str) -> Result<Option<Tags>, CloudFailure> {
    let call = || clients.sns.list_tags_for_resource().resource_arn(arn).send();
    let response = none_if_not_found(clients.read("sns:ListTagsForResource", call).await)?;
    Ok(response.map(|found| found.tags.into_iter().flatten().map(|tag| (tag.key, tag.value)).collect()))
}

/// Returns the subscription of the address in `tags`.
async fn find_subscription(clients: &AwsClients, arn: &str, tags: &Tags) -> Result<Option<Subscription>, CloudFailure> {
    Ok(list_subscriptions(clients, arn)
        .await?
        .into_iter()
        .find(|subscription| subscription.endpoint.as_ref() == tags.get(EMAIL_TAG)))
}

/// Returns the confirmed and the pending subscriptions.
pub(super) async fn list_subscriptions(clients: &AwsClients, arn: &str) -> Result<Vec<Subscription>, CloudFailure> {
    let page = |next| clients.sns.list_subscriptions_by_topic().topic_arn(arn).set_next_token(next).send();
    let all = clients.pages("sns:ListSubscriptionsByTopic", page, |page| (page.subscriptions, page.next_token)).await;
    Ok(none_if_not_found(all)?
        .into_iter()
        .flatten()
        .filter(|subscription| subscription.subscription_arn() != Some(UNSUBSCRIBED))
        .collect())
}

pub(super) fn confirmed_arn(subscription: &Subscription) -> Option<&str> {
    subscription.subscription_arn().filter(|arn| arn.starts_with("arn:"))
}

fn to_sdk_tags(tags: &Tags) -> Vec<Tag> {
    tags.iter().filter_map(|(key, value)| Tag::builder().key(key).value(value).build().ok()).collect()
}

/// Returns the cluster's topic with the subscription that its tag records, or nothing if the topic does not exist.
pub(super) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let name = format!("{}-alerts", scope.cluster);
    let id = topic_arn(clients, &name).await?;
    let Some(tags) = read_tags(clients, &id).await? else { return Ok(Vec::new()) };
    let subscription = find_subscription(clients, &id, &tags).await?;
    let unconfirmed = subscription.as_ref().is_some_and(|subscription| confirmed_arn(subscription).is_none());
    let spec = Spec::Topic(Topic { email: subscription.and_then(|subscription| subscription.endpoint), unconfirmed });
    Ok(vec![ObservedResource { id, name, tags, spec, condition: ResourceStatus::Ready }])
}

pub(super) async fn create(cx: ResourceContext<'_>, _spec: &Topic, _token: &str) -> Result<String, CloudFailure> {
    let call = cx.clients.sns.create_topic().name(&cx.resource.name).set_tags(Some(to_sdk_tags(&cx.resource.tags)));
    cx.clients.call("sns:CreateTopic", CallEffect::Idempotent, call.send()).await?;
    topic_arn(cx.clients, &cx.resource.name).await
}

pub(super) async fn find(cx: ResourceContext<'_>, _spec: &Topic) -> Result<Vec<String>, CloudFailure> {
    let arn = topic_arn(cx.clients, &cx.resource.name).await?;
    let is_owned = read_tags(cx.clients, &arn).await?.is_some_and(|tags| has_identity_tags(&tags, cx.resource));
    Ok(if is_owned { vec![arn] } else { Vec::new() })
}

/// Replaces the subscription. The tag changes last, so that an interrupted run still knows the old address.
/// `changes` is `None` for a topic that was just created, which only needs to be subscribed to.
pub(super) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Topic,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let clients = cx.clients;
    let sns = &cx.clients.sns;
    if needs_setting(changes, "email") {
        let call = sns.subscribe().topic_arn(id).protocol("email").set_endpoint(spec.email.clone());
        clients.call("sns:Subscribe", CallEffect::Idempotent, call.send()).await?;
    }

    // A tag records the subscribed address, so with unchanged tags there is no old address to unsubscribe.
    if !tags_differ(changes) {
        return Ok(());
    }
    let old_tags = read_tags(clients, id).await?.unwrap_or_default();
    if let Some(old_subscription) = find_subscription(clients, id, &old_tags).await?
        && old_subscription.endpoint != spec.email
        && let Some(arn) = confirmed_arn(&old_subscription)
    {
        let call = sns.unsubscribe().subscription_arn(arn);
        clients.call("sns:Unsubscribe", CallEffect::Idempotent, call.send()).await?;
    }

    let call = sns.tag_resource().resource_arn(id).set_tags(Some(to_sdk_tags(&cx.resource.tags)));
    clients.call("sns:TagResource", CallEffect::Idempotent, call.send()).await?;
    Ok(())
}

pub(super) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(read_tags(clients, id).await?))
}

/// Deletes the topic with all its subscriptions.
pub(super) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    clients
        .call("sns:DeleteTopic", CallEffect::Idempotent, clients.sns.delete_topic().topic_arn(id).send())
        .await
        .map(drop)
}
