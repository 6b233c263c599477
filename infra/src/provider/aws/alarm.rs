//! CloudWatch metric alarms, identified by name. Their tags prove ownership.
//!
//! `PutMetricAlarm` both creates and overwrites, but sets tags only when it creates. An alarm's state is not observed:
//! a firing alarm is no drift.

use std::collections::BTreeSet;

use aws_sdk_cloudwatch::types::{Dimension, MetricAlarm, Tag, WarmUpConfiguration};
use futures_util::future::try_join_all;

use super::client::clients::AwsClients;
use super::client::failure::CallEffect;
use super::operation::{
    ResourceContext, has_identity_tags, none_if_not_found, not_found, ready_if_exists, tags_differ,
};
use super::scope::ObservationScope;
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::CloudFailure;
use crate::resource::{Alarm, AlarmRule, Kind, RESOURCE_DIMENSIONS, Reference, Spec, Tags};

const DESCRIBE: &str = "cloudwatch:DescribeAlarms";
const PUT: &str = "cloudwatch:PutMetricAlarm";
const TAG: &str = "cloudwatch:TagResource";
/// A load balancer's dimension is the part of its ARN after this.
const LOAD_BALANCER_MARKER: &str = ":loadbalancer/";
/// The number of alarms whose tags are read at once.
const CONCURRENT_READS: usize = 5;
/// The time for new nodes to boot, join the ring and report, before their alarms are evaluated.
const WARM_UP_MINUTES: i32 = 30;

/// Returns the alarms with the cluster's name prefix, which include those of nodes that have left.
pub(super) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let alarms = list(clients, scope.cluster).await?;
    let mut all = Vec::new();
    for batch in alarms.chunks(CONCURRENT_READS) {
        let tags_per_alarm = try_join_all(batch.iter().map(|alarm| read_tags(clients, alarm))).await?;
        for (alarm, tags) in batch.iter().zip(tags_per_alarm) {
            // The tags are `None` if the alarm was deleted after it was listed.
            let Some(tags) = tags else { continue };
            all.push(to_observed(alarm, tags));
        }
    }
    Ok(all)
}

pub(super) async fn list(clients: &AwsClients, cluster: &str) -> Result<Vec<MetricAlarm>, CloudFailure> {
    let list = clients.cloudwatch.describe_alarms().alarm_name_prefix(format!("{cluster}-alarm-"));
    let page = |next| list.clone().set_next_token(next).send();
    clients.pages(DESCRIBE, page, |page| (page.metric_alarms, page.next_token)).await
}

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Option<MetricAlarm>, CloudFailure> {
    let response = clients.read(DESCRIBE, || clients.cloudwatch.describe_alarms().alarm_names(name).send()).await?;
    Ok(response.metric_alarms.unwrap_or_default().pop())
}

/// Returns `None` if the alarm has been deleted meanwhile.
async fn read_tags(clients: &AwsClients, alarm: &MetricAlarm) -> Result<Option<Tags>, CloudFailure> {
    let call = || clients.cloudwatch.list_tags_for_resource().set_resource_arn(alarm.alarm_arn.clone()).send();
    let response = none_if_not_found(clients.read("cloudwatch:ListTagsForResource", call).await)?;
    Ok(response.map(|found| found.tags.into_iter().flatten().filter_map(|tag| tag.key.zip(tag.value)).collect()))
}

fn to_observed(alarm: &MetricAlarm, tags: Tags) -> ObservedResource {
    // A dimension that names an AWS resource becomes a reference to it. The others are kept as text.
    let mut watched = None;
    let mut dimensions = BTreeSet::new();
    for (name, value) in alarm.dimensions().iter().filter_map(|dimension| dimension.name().zip(dimension.value())) {
        match RESOURCE_DIMENSIONS.into_iter().find(|(_, dimension_name)| *dimension_name == name) {
            Some((kind, _)) => watched = Some((kind, Reference::Id(watched_id(alarm, kind, value)))),
            None => {
                dimensions.insert(format!("{name}={value}"));
            }
        }
    }

    let spec = Spec::Alarm(Alarm {
        namespace: text_or_empty(alarm.namespace()),
        rule: observed_rule(alarm),
        watched,
        dimensions,
        actions: alarm.alarm_actions().iter().cloned().collect(),
        ok_actions: alarm.ok_actions().iter().cloned().collect(),
        actions_enabled: alarm.actions_enabled.unwrap_or(true),
    });

    let name = text_or_empty(alarm.alarm_name());
    ObservedResource { id: name.clone(), name, tags, spec, condition: ResourceStatus::Ready }
}

/// Returns the condition under which an alarm fires.
fn observed_rule(alarm: &MetricAlarm) -> AlarmRule {
    let count_or_zero = |number: Option<i32>| number.unwrap_or_default().unsigned_abs();
    AlarmRule {
        metric: text_or_empty(alarm.metric_name()),
        statistic: alarm.statistic().map(ToString::to_string).unwrap_or_default(),
        comparison: alarm.comparison_operator().map(ToString::to_string).unwrap_or_default(),
        // Parsing the float's text yields an integer only if it is a whole number, as all desired thresholds are.
        threshold: alarm.threshold.and_then(|threshold| threshold.to_string().parse().ok()),
        period_seconds: count_or_zero(alarm.period),
        periods: count_or_zero(alarm.evaluation_periods),
        // "missing" is the name of CloudWatch's default treatment.
        missing_data: alarm.treat_missing_data().unwrap_or("missing").to_owned(),
        description: text_or_empty(alarm.alarm_description()),
    }
}

fn text_or_empty(field: Option<&str>) -> String {
    field.unwrap_or_default().to_owned()
}

/// Returns the id of the resource that a dimension's `value` names. That is the value itself, except for a load
/// balancer: its id is its ARN, and the value is only the end of that.
fn watched_id(alarm: &MetricAlarm, kind: Kind, value: &str) -> String {
    match alarm.alarm_arn().and_then(|arn| arn.split_once(":alarm:")) {
        Some((arn_prefix, _)) if kind == Kind::LoadBalancer => {
            // The prefix is `arn:PARTITION:cloudwatch:REGION:ACCOUNT`. The balancer's differs only in the service.
            let balancer_prefix = arn_prefix.replace(":cloudwatch:", ":elasticloadbalancing:");
            format!("{balancer_prefix}{LOAD_BALANCER_MARKER}{value}")
        }
        _ => value.to_owned(),
    }
}

fn to_sdk_tags(tags: &Tags) -> Vec<Tag> {
    tags.iter().map(|(key, value)| Tag::builder().key(key).value(value).build()).collect()
}

pub(super) async fn create(cx: ResourceContext<'_>, spec: &Alarm, _token: &str) -> Result<String, CloudFailure> {
    // The alarm waits out its whole warm-up period even if data arrives earlier, because a new node reports "not ready"
    // until it has joined the ring.
    let warm_up = WarmUpConfiguration::builder()
        .warm_up_period_duration_in_minutes(WARM_UP_MINUTES)
        .only_start_evaluating_after_warm_up_period_ends(true)
        .build();
    let warm_up_if_needed = if spec.needs_warm_up() { Some(warm_up) } else { None };
    put(cx, spec, warm_up_if_needed).await?;
    Ok(cx.resource.name.clone())
}

/// Creates the alarm, or overwrites all its settings.
async fn put(cx: ResourceContext<'_>, spec: &Alarm, warm_up: Option<WarmUpConfiguration>) -> Result<(), CloudFailure> {
    let dimensions = metric_dimensions(cx, spec)?;
    let rule = &spec.rule;
    let call = cx
        .clients
        .cloudwatch
        .put_metric_alarm()
        .alarm_name(&cx.resource.name)
        .alarm_description(&rule.description)
        .namespace(&spec.namespace)
        .metric_name(&rule.metric)
        .set_dimensions(Some(dimensions))
        .statistic(rule.statistic.as_str().into())
        .comparison_operator(rule.comparison.as_str().into())
        .set_threshold(rule.threshold.map(f64::from))
        .set_period(rule.period_seconds.try_into().ok())
        .set_evaluation_periods(rule.periods.try_into().ok())
        .treat_missing_data(&rule.missing_data)
        .set_warm_up_configuration(warm_up)
        .actions_enabled(spec.actions_enabled)
        .set_alarm_actions(Some(spec.actions.iter().cloned().collect()))
        .set_ok_actions(Some(spec.ok_actions.iter().cloned().collect()))
        .set_tags(Some(to_sdk_tags(&cx.resource.tags)));
    cx.clients.call(PUT, CallEffect::Idempotent, call.send()).await.map(drop)
}

/// Returns the spec's `NAME=VALUE` dimensions, plus one for the AWS resource that the alarm watches, if any.
fn metric_dimensions(cx: ResourceContext<'_>, spec: &Alarm) -> Result<Vec<Dimension>, CloudFailure> {
    let mut pairs: Vec<(&str, &str)> = spec.dimensions.iter().filter_map(|pair| pair.split_once('=')).collect();
    if let Some((watched_kind, reference)) = &spec.watched {
        let id = cx.resolve(PUT, reference)?;
        // CloudWatch identifies a load balancer by the end of its ARN, and any other resource by its whole id.
        let value = id.split_once(LOAD_BALANCER_MARKER).map_or(id, |(_, suffix)| suffix);
        if let Some((_, name)) = RESOURCE_DIMENSIONS.iter().find(|(kind, _)| kind == watched_kind) {
            pairs.push((*name, value));
        }
    }
    Ok(pairs.into_iter().map(|(name, value)| Dimension::builder().name(name).value(value).build()).collect())
}

pub(super) async fn find(cx: ResourceContext<'_>, _spec: &Alarm) -> Result<Vec<String>, CloudFailure> {
    let Some(alarm) = find_by_name(cx.clients, &cx.resource.name).await? else { return Ok(Vec::new()) };
    let is_owned = read_tags(cx.clients, &alarm).await?.is_some_and(|tags| has_identity_tags(&tags, cx.resource));
    Ok(if is_owned { vec![cx.resource.name.clone()] } else { Vec::new() })
}

/// Repairs the settings and tags that `changes` lists. It is `None` after a creation, which has set them all.
pub(super) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &Alarm,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_tag = |change: &FieldDifference| change.field.starts_with("tag ");
    let settings_differ = changes.unwrap_or_default().iter().any(|change| !is_tag(change));
    if settings_differ {
        // Only a new alarm gets a warm-up period.
        let warm_up = None;
        put(cx, spec, warm_up).await?;
    }
    if tags_differ(changes) {
        let alarm = find_by_name(cx.clients, id).await?.ok_or_else(|| not_found(TAG, id))?;
        let tags = to_sdk_tags(&cx.resource.tags);
        let call = cx.clients.cloudwatch.tag_resource().set_resource_arn(alarm.alarm_arn).set_tags(Some(tags));
        cx.clients.call(TAG, CallEffect::Idempotent, call.send()).await?;
    }
    Ok(())
}

pub(super) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_name(clients, id).await?))
}

pub(super) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.cloudwatch.delete_alarms().alarm_names(id).send();
    clients.call("cloudwatch:DeleteAlarms", CallEffect::Idempotent, call).await.map(drop)
}
