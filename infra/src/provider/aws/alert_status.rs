//! Reads what no plan compares: the alarms' states, and whether their topic can deliver a notification.
//!
//! CloudWatch accepts an alarm with any topic, and reports a failed delivery only in the alarm's history. Conditions
//! in a topic's policy and the policy of a customer's KMS key are not evaluated.

use aws_sdk_cloudwatch::types::{MetricAlarm, StateValue};
use serde_json::Value;

use super::client::clients::AwsClients;
use super::operation::none_if_not_found;
use super::{alarm, topic};
use crate::observed::ObservedResource;
use crate::provider::CloudFailure;
use crate::resource::EMAIL_TAG;

#[derive(Debug)]
pub struct AlarmState {
    pub name: String,
    pub description: String,
    pub is_firing: bool,
}

/// The reason why a topic's notifications are not delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicProblem {
    Missing,
    /// The topic is encrypted with the AWS managed key, which CloudWatch cannot use.
    ManagedKey,
    /// No statement of the topic's policy lets CloudWatch publish.
    Forbidden,
    /// No subscription is confirmed.
    NoRecipient,
}

/// Returns the states of a cluster's alarms.
///
/// # Errors
/// The read failed.
pub async fn read_alarm_states(clients: &AwsClients, cluster: &str) -> Result<Vec<AlarmState>, CloudFailure> {
    let to_state = |alarm: MetricAlarm| AlarmState {
        is_firing: alarm.state_value == Some(StateValue::Alarm),
        name: alarm.alarm_name.unwrap_or_default(),
        description: alarm.alarm_description.unwrap_or_default(),
    };
    Ok(alarm::list(clients, cluster).await?.into_iter().map(to_state).collect())
}

/// Returns the first problem of a topic, if it has one.
///
/// # Errors
/// A read failed.
pub async fn check_topic(clients: &AwsClients, arn: &str) -> Result<Option<TopicProblem>, CloudFailure> {
    let call = || clients.sns.get_topic_attributes().topic_arn(arn).send();
    let Some(response) = none_if_not_found(clients.read("sns:GetTopicAttributes", call).await)? else {
        return Ok(Some(TopicProblem::Missing));
    };
    let attributes = response.attributes.unwrap_or_default();

    // CloudWatch cannot publish to a topic that is encrypted with the AWS managed key.
    if attributes.get("KmsMasterKeyId").is_some_and(|key| key.ends_with("alias/aws/sns")) {
        return Ok(Some(TopicProblem::ManagedKey));
    }

    // A policy that is missing or cannot be parsed proves no problem, so it is skipped.
    let policy = attributes.get("Policy").and_then(|text| serde_json::from_str(text).ok());
    if policy.is_some_and(|policy| !may_admit_cloudwatch(&policy)) {
        return Ok(Some(TopicProblem::Forbidden));
    }
    let subscriptions = topic::list_subscriptions(clients, arn).await?;
    let has_recipient = subscriptions.iter().any(|subscription| topic::confirmed_arn(subscription).is_some());
    Ok(if has_recipient { None } else { Some(TopicProblem::NoRecipient) })
}

/// Whether the cluster's own topic has a subscription that neither engine made.
///
/// # Errors
/// The read failed.
pub async fn has_added_subscriptions(clients: &AwsClients, found: &ObservedResource) -> Result<bool, CloudFailure> {
    let subscriptions = topic::list_subscriptions(clients, &found.id).await?;
    Ok(subscriptions.iter().any(|subscription| {
        subscription.protocol() != Some("email") || subscription.endpoint.as_ref() != found.tags.get(EMAIL_TAG)
    }))
}

/// A policy may have a single value wherever it may have a list.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Whether one of a policy's `patterns` may match a name that starts with `name_prefix`, which is in lower case.
fn may_match_prefix(patterns: &Value, name_prefix: &str) -> bool {
    let mut patterns = items(patterns).iter().filter_map(Value::as_str).map(str::to_ascii_lowercase);
    patterns.any(|pattern| match pattern.strip_suffix('*') {
        // A wildcard: `sns:*` covers `sns:publish`.
        Some(before_wildcard) => name_prefix.starts_with(before_wildcard),
        // A full name: `cloudwatch.amazonaws.com` starts with `cloudwatch.`.
        None => pattern.starts_with(name_prefix),
    })
}

/// How the name of the alarms' service principal starts, whatever its domain is.
const CLOUDWATCH_PRINCIPAL_PREFIX: &str = "cloudwatch.";

/// Returns whether a topic's policy has an `Allow` statement that may let CloudWatch publish.
fn may_admit_cloudwatch(policy: &Value) -> bool {
    items(&policy["Statement"]).iter().any(|statement| {
        // A principal is either a bare `"*"`, or an object with patterns under `AWS` or `Service`.
        let principal = &statement["Principal"];
        let principals = [principal, &principal["AWS"], &principal["Service"]];
        statement["Effect"] == "Allow"
            && may_match_prefix(&statement["Action"], "sns:publish")
            && principals.iter().any(|patterns| may_match_prefix(patterns, CLOUDWATCH_PRINCIPAL_PREFIX))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn policy_must_let_cloudwatch_or_everybody_publish() {
        for (principal, action, expected) in [
            (json!({ "AWS": "*" }), json!(["SNS:Subscribe", "SNS:Publish"]), true),
            (json!({ "Service": ["cloudwatch.amazonaws.com"] }), json!("sns:*"), true),
            (json!({ "Service": "events.amazonaws.com" }), json!("SNS:Publish"), false),
            (json!("*"), json!("sns:Subscribe"), false),
        ] {
            let policy = json!({ "Statement": { "Effect": "Allow", "Principal": principal, "Action": action } });
            assert_eq!(may_admit_cloudwatch(&policy), expected, "{policy}");
        }
    }
}
