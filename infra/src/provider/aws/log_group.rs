//! CloudWatch log groups, identified by name. Their tags prove ownership.
//!
//! Untagged groups with a desired name are reported too, so that the planner can refuse them as foreign. Log events are
//! never read.

use std::collections::HashMap;

use aws_sdk_cloudwatchlogs::types::LogGroup as SdkLogGroup;

use super::client::clients::AwsClients;
use super::client::failure::CallEffect;
use super::ec2::tags::incomplete_response;
use super::operation::{
    ResourceContext, has_identity_tags, needs_setting, none_if_not_found, not_found, ready_if_exists, tags_differ,
};
use super::scope::ObservationScope;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{Kind, LogGroup, Spec, Tags};

const CREATE: &str = "logs:CreateLogGroup";
const DELETE: &str = "logs:DeleteLogGroup";
const DESCRIBE: &str = "logs:DescribeLogGroups";
const LIST_TAGS: &str = "logs:ListTagsForResource";
const TAG: &str = "logs:TagResource";

/// Returns the log groups with a desired name, except any that is deleted before its tags are read.
pub(super) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    for name in scope.names(Kind::LogGroup) {
        if let Some(group) = find_by_name(clients, name).await?
            && let Some(tags) = none_if_not_found(read_tags(clients, &group).await)?
        {
            all.push(to_observed(name, &group, tags));
        }
    }
    Ok(all)
}

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Option<SdkLogGroup>, CloudFailure> {
    let page = |next| clients.logs.describe_log_groups().log_group_name_prefix(name).set_next_token(next).send();
    let groups = clients.pages(DESCRIBE, page, |response| (response.log_groups, response.next_token)).await?;
    Ok(groups.into_iter().find(|group| group.log_group_name() == Some(name)))
}

/// Returns the ARN without its trailing `:*`, as the tagging calls require.
fn tagging_arn(group: &SdkLogGroup) -> Option<&str> {
    group.log_group_arn().or(group.arn()).map(|arn| arn.strip_suffix(":*").unwrap_or(arn))
}

async fn read_tags(clients: &AwsClients, group: &SdkLogGroup) -> Result<Tags, CloudFailure> {
    let arn = tagging_arn(group).ok_or_else(|| incomplete_response(DESCRIBE, "ARN", FailureClass::Invalid))?;
    let response = clients.read(LIST_TAGS, || clients.logs.list_tags_for_resource().resource_arn(arn).send()).await?;
    Ok(response.tags.unwrap_or_default().into_iter().filter(|(key, _)| !key.starts_with("aws:")).collect())
}

fn to_observed(name: &str, group: &SdkLogGroup, tags: Tags) -> ObservedResource {
    let retention_days = group.retention_in_days().and_then(|days| u32::try_from(days).ok());
    ObservedResource {
        id: name.to_owned(),
        name: name.to_owned(),
        tags,
        spec: Spec::LogGroup(LogGroup { retention_days }),
        condition: ResourceStatus::Ready,
    }
}

fn to_tag_map(tags: &Tags) -> HashMap<String, String> {
    tags.clone().into_iter().collect()
}

/// Creates the log group. The call is safe to repeat, because AWS rejects a duplicate name.
pub(super) async fn create(cx: ResourceContext<'_>, _spec: &LogGroup, _token: &str) -> Result<String, CloudFailure> {
    let call = cx
        .clients
        .logs
        .create_log_group()
        .log_group_name(&cx.resource.name)
        .set_tags(Some(to_tag_map(&cx.resource.tags)));
    cx.clients.call(CREATE, CallEffect::Idempotent, call.send()).await?;
    Ok(cx.resource.name.clone())
}

/// Finds the log group by name, if it has the cluster's tags.
pub(super) async fn find(cx: ResourceContext<'_>, _spec: &LogGroup) -> Result<Vec<String>, CloudFailure> {
    let Some(group) = find_by_name(cx.clients, &cx.resource.name).await? else { return Ok(Vec::new()) };
    let tags = none_if_not_found(read_tags(cx.clients, &group).await)?;
    let is_owned = tags.is_some_and(|tags| has_identity_tags(&tags, cx.resource));
    Ok(if is_owned { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Sets the log group's retention period and tags.
pub(super) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &LogGroup,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    if needs_setting(changes, "retention days") {
        set_retention(cx.clients, id, spec.retention_days).await?;
    }
    if tags_differ(changes) {
        let group = find_by_name(cx.clients, id).await?.ok_or_else(|| not_found(TAG, id))?;
        let arn = tagging_arn(&group).ok_or_else(|| incomplete_response(DESCRIBE, "ARN", FailureClass::Invalid))?;
        let call = cx.clients.logs.tag_resource().resource_arn(arn).set_tags(Some(to_tag_map(&cx.resource.tags)));
        cx.clients.call(TAG, CallEffect::Idempotent, call.send()).await?;
    }
    Ok(())
}

/// Sets how many days events are kept. `None` removes the limit, so they are kept forever.
async fn set_retention(clients: &AwsClients, id: &str, days: Option<u32>) -> Result<(), CloudFailure> {
    match days.and_then(|days| i32::try_from(days).ok()) {
        Some(days) => {
            let call = clients.logs.put_retention_policy().log_group_name(id).retention_in_days(days);
            clients.call("logs:PutRetentionPolicy", CallEffect::Idempotent, call.send()).await.map(|_| ())
        }
        None => {
            let call = clients.logs.delete_retention_policy().log_group_name(id);
            clients.call("logs:DeleteRetentionPolicy", CallEffect::Idempotent, call.send()).await.map(|_| ())
        }
    }
}

/// A log group is ready as soon as it exists.
pub(super) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_name(clients, id).await?))
}

/// Deletes the log group and all its events.
pub(super) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.logs.delete_log_group().log_group_name(id);
    clients.call(DELETE, CallEffect::Idempotent, call.send()).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_sdk_log_group() {
        for (days, reported) in [(Some(30), Some(30)), (None, None), (Some(-1), None)] {
            let group = SdkLogGroup::builder().log_group_name("/kvstore/dev").set_retention_in_days(days).build();
            let found = to_observed("/kvstore/dev", &group, Tags::new());
            assert_eq!(found.spec, Spec::LogGroup(LogGroup { retention_days: reported }));
            assert_eq!((found.id.as_str(), found.name.as_str()), ("/kvstore/dev", "/kvstore/dev"));
        }
    }

    #[test]
    fn tagging_arn_omits_wildcard_suffix() {
        let plain = "arn:aws:logs:us-east-1:123456789012:log-group:/kvstore/dev";
        let star = format!("{plain}:*");
        for group in [
            SdkLogGroup::builder().arn(&star),
            SdkLogGroup::builder().arn(plain),
            SdkLogGroup::builder().log_group_arn(plain).arn(&star),
        ] {
            assert_eq!(tagging_arn(&group.build()), Some(plain));
        }
        assert_eq!(tagging_arn(&SdkLogGroup::builder().build()), None);
    }
}
