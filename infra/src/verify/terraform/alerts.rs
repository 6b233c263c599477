//! Reads CloudWatch alarms and SNS topics from Terraform's JSON.
//!
//! A plan omits a dimension whose value is not known yet, so the namespace decides which resource to look for.

use std::collections::BTreeSet;

use serde_json::Value;

use super::document::TerraformResource;
use super::reader::{ResourceReader, tags};
use crate::resource::{Alarm, AlarmRule, EMAIL_TAG, Kind, RESOURCE_DIMENSIONS, ROLE_TAG, Spec, Topic};

pub(super) const TYPES: super::TranslatorTable =
    &[("aws_sns_topic", read_topic), ("aws_cloudwatch_metric_alarm", read_alarm)];

/// The namespace and the Terraform type of each entry of [`RESOURCE_DIMENSIONS`].
const WATCHED_TYPES: [(&str, &str); 3] =
    [("AWS/EC2", "aws_instance"), ("AWS/ApplicationELB", "aws_lb"), ("AWS/CertificateManager", "aws_acm_certificate")];

/// Whether a resource has a cluster's tags. Users add alarms of their own, whose unknown values must not matter.
fn is_tagged(reader: &mut ResourceReader<'_>, item: &TerraformResource) -> bool {
    let is_tagged = tags(item).contains_key(ROLE_TAG);
    if !is_tagged {
        reader.note(format!("{}: resources of this type are not checked", item.address));
    }
    is_tagged
}

fn read_topic<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    if !is_tagged(reader, item) {
        return;
    }
    let subscriptions = reader.companions(item, "aws_sns_topic_subscription", "topic_arn");
    let is_subscribed = |email: &String| {
        subscriptions
            .iter()
            .any(|subscription| subscription.values.get("endpoint").is_some_and(|endpoint| endpoint == email))
    };
    // The tag names the cluster's own recipient. Other subscriptions are the user's, and are ignored.
    let email = tags(item).remove(EMAIL_TAG).filter(is_subscribed);
    reader.add(item, Spec::Topic(Topic { email, unconfirmed: false }));
}

fn read_alarm<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) {
    if !is_tagged(reader, item) {
        return;
    }

    let namespace = reader.text(item, Kind::Alarm, "namespace");
    let rule = read_alarm_rule(reader, item);

    // The dimension that names the watched resource becomes a reference, and the others stay text.
    let mut dimensions = item.values.get("dimensions").and_then(Value::as_object).cloned().unwrap_or_default();
    let mut watched = None;
    if let Some(index) = WATCHED_TYPES.iter().position(|(known_namespace, _)| *known_namespace == namespace) {
        let (_, resource_type) = WATCHED_TYPES[index];
        let (kind, dimension) = RESOURCE_DIMENSIONS[index];
        dimensions.remove(dimension);
        let resource = reader.required_reference(item, Kind::Alarm, &["dimensions", dimension], &[resource_type]);
        watched = Some((kind, resource));
    }

    let texts = |name: &str| -> BTreeSet<String> {
        let all = item.values.get(name).and_then(Value::as_array).into_iter().flatten();
        all.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    let alarm = Alarm {
        namespace,
        rule,
        watched,
        dimensions: dimensions
            .iter()
            .map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or_default()))
            .collect(),
        actions: texts("alarm_actions"),
        ok_actions: texts("ok_actions"),
        actions_enabled: reader.flag_or(item, "actions_enabled", true),
    };
    reader.add(item, Spec::Alarm(alarm));
}

fn read_alarm_rule<'a>(reader: &mut ResourceReader<'a>, item: &'a TerraformResource) -> AlarmRule {
    let number = |name: &str| u32::try_from(item.values.get(name)?.as_u64()?).ok();
    let mut text = |name: &str| reader.text(item, Kind::Alarm, name);
    AlarmRule {
        metric: text("metric_name"),
        statistic: text("statistic"),
        comparison: text("comparison_operator"),
        threshold: number("threshold"),
        period_seconds: number("period").unwrap_or_default(),
        periods: number("evaluation_periods").unwrap_or_default(),
        missing_data: text("treat_missing_data"),
        description: text("alarm_description"),
    }
}
