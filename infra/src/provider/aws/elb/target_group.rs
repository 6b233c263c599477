//! Target groups, identified by name.
//!
//! Targets are instances, with HTTPS for both traffic and health checks. `target_registration` manages the members.

use std::collections::BTreeSet;

use std::str::FromStr;

use aws_sdk_elasticloadbalancingv2::types::{self, Matcher, ProtocolEnum, TargetGroupAttribute, TargetTypeEnum};

use super::balancer::{elb_tags, filter_owned, read_tags, repair_tags, to_i32};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::ec2::tags::incomplete_response;
use crate::provider::aws::operation::ResourceContext;
use crate::provider::aws::scope::ObservationScope;
use crate::provider::{CloudFailure, FailureClass};
use crate::resource::{CLUSTER_TAG, Kind, Reference, Spec, Tags, TargetGroup};

const DESCRIBE: &str = "elasticloadbalancing:DescribeTargetGroups";
const DELAY_ATTRIBUTE: &str = "deregistration_delay.timeout_seconds";
/// ELB's default deregistration delay, in seconds.
const DEFAULT_DELAY: u32 = 300;
/// Sends health checks to the port that receives the traffic.
const TRAFFIC_PORT: &str = "traffic-port";
/// The HTTP status of a healthy target.
const HEALTHY_STATUS: &str = "200";
const HEALTH_FIELDS: [&str; 6] =
    ["health probe", "health path", "health interval", "health timeout", "healthy after", "unhealthy after"];

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Vec<types::TargetGroup>, CloudFailure> {
    let call = || clients.elb.describe_target_groups().names(name).send();
    empty_if_not_found(clients.read(DESCRIBE, call).await.map(|response| response.target_groups.unwrap_or_default()))
}

/// Returns all groups with one of the cluster's names, and other groups in its VPCs that have its tag.
pub(crate) async fn observe(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let names = scope.names(Kind::TargetGroup);
    let candidates = list_by_name_or_vpc(clients, scope, &names).await?;
    let arns: Vec<String> = candidates.iter().filter_map(|group| group.target_group_arn.clone()).collect();
    let mut tags_by_arn = read_tags(clients, &arns).await?;

    let mut all = Vec::new();
    for group in &candidates {
        let unreadable = || incomplete_response(DESCRIBE, "readable target group", FailureClass::Transient);
        let arn = group.target_group_arn().ok_or_else(unreadable)?;
        let tags = tags_by_arn.remove(arn).unwrap_or_default();
        let is_owned = tags.get(CLUSTER_TAG).is_some_and(|cluster| cluster == scope.cluster);
        if is_owned || is_named_in(group, &names) {
            // A foreign group matters only as a name conflict, so its attributes are not read.
            let delay = if is_owned { read_deregistration_delay(clients, arn).await? } else { DEFAULT_DELAY };
            all.push(to_observed(group, delay, tags).ok_or_else(unreadable)?);
        }
    }
    Ok(all)
}

/// Returns all target groups of the region.
pub(crate) async fn list(clients: &AwsClients) -> Result<Vec<types::TargetGroup>, CloudFailure> {
    let page = |token| clients.elb.describe_target_groups().set_marker(token).send();
    clients.pages(DESCRIBE, page, |response| (response.target_groups, response.next_marker)).await
}

/// Returns the groups that have one of `names` or are in one of the cluster's VPCs.
async fn list_by_name_or_vpc(
    clients: &AwsClients,
    scope: &ObservationScope<'_>,
    names: &BTreeSet<&str>,
) -> Result<Vec<types::TargetGroup>, CloudFailure> {
    let vpcs = scope.vpc_ids(clients).await?;
    let groups = list(clients).await?;

    let is_in_cluster_vpc = |group: &types::TargetGroup| vpcs.iter().any(|vpc| group.vpc_id() == Some(vpc));
    Ok(groups.into_iter().filter(|group| is_named_in(group, names) || is_in_cluster_vpc(group)).collect())
}

fn is_named_in(group: &types::TargetGroup, names: &BTreeSet<&str>) -> bool {
    group.target_group_name().is_some_and(|name| names.contains(name))
}

/// The cluster that a group is tagged with, and the ARNs of the load balancers that use it.
pub(crate) async fn read_owner_and_dependents(
    clients: &AwsClients,
    arn: &str,
) -> Result<(Option<String>, Vec<String>), CloudFailure> {
    let mut tags_by_arn = read_tags(clients, &[arn.to_owned()]).await?;
    let cluster = tags_by_arn.remove(arn).and_then(|mut tags| tags.remove(CLUSTER_TAG));

    let call = || clients.elb.describe_target_groups().target_group_arns(arn).send();
    let response = clients.read(DESCRIBE, call).await;
    let groups = empty_if_not_found(response.map(|response| response.target_groups.unwrap_or_default()))?;
    let balancers = groups.into_iter().flat_map(|group| group.load_balancer_arns.unwrap_or_default()).collect();
    Ok((cluster, balancers))
}

/// Returns `None` if the target group lacks the attribute, or its value does not parse.
pub(crate) async fn read_attribute<T: FromStr>(
    clients: &AwsClients,
    arn: &str,
    key: &str,
) -> Result<Option<T>, CloudFailure> {
    let call = || clients.elb.describe_target_group_attributes().target_group_arn(arn).send();
    let response = clients.read("elasticloadbalancing:DescribeTargetGroupAttributes", call).await?;
    let attribute = response.attributes().iter().find(|attribute| attribute.key() == Some(key));
    Ok(attribute.and_then(|attribute| attribute.value()?.parse().ok()))
}

async fn read_deregistration_delay(clients: &AwsClients, arn: &str) -> Result<u32, CloudFailure> {
    Ok(read_attribute(clients, arn, DELAY_ATTRIBUTE).await?.unwrap_or(DEFAULT_DELAY))
}

fn to_observed(group: &types::TargetGroup, deregistration_delay_seconds: u32, tags: Tags) -> Option<ObservedResource> {
    // A missing number becomes 0, which is never desired and so shows as a difference.
    let number_or_zero = |field: Option<i32>| field.and_then(|signed| u32::try_from(signed).ok()).unwrap_or_default();
    let spec = TargetGroup {
        vpc: Reference::Id(group.vpc_id().unwrap_or("none").to_owned()),
        protocol: group.protocol().map_or("none", ProtocolEnum::as_str).to_owned(),
        port: group.port().and_then(|port| u16::try_from(port).ok()).unwrap_or_default(),
        health_probe: Some(format_health_probe(group)),
        health_path: group.health_check_path().unwrap_or_default().to_owned(),
        health_interval_seconds: number_or_zero(group.health_check_interval_seconds()),
        health_timeout_seconds: number_or_zero(group.health_check_timeout_seconds()),
        healthy_after: number_or_zero(group.healthy_threshold_count()),
        unhealthy_after: number_or_zero(group.unhealthy_threshold_count()),
        deregistration_delay_seconds,
    };
    Some(ObservedResource {
        id: group.target_group_arn()?.to_owned(),
        name: group.target_group_name()?.to_owned(),
        tags,
        spec: Spec::TargetGroup(spec),
        condition: ResourceStatus::Ready,
    })
}

/// Formats the health check's protocol, port and expected status.
fn format_health_probe(group: &types::TargetGroup) -> String {
    let protocol = group.health_check_protocol().map_or("none", ProtocolEnum::as_str);
    let response = group.matcher().and_then(Matcher::http_code).unwrap_or("none");
    format!("{protocol} {} {response}", group.health_check_port().unwrap_or("none"))
}

fn to_sdk_protocol(name: &str) -> ProtocolEnum {
    ProtocolEnum::from(name)
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &TargetGroup, _token: &str) -> Result<String, CloudFailure> {
    let action = "elasticloadbalancing:CreateTargetGroup";
    let call = cx
        .clients
        .elb
        .create_target_group()
        .name(&cx.resource.name)
        .target_type(TargetTypeEnum::Instance)
        .vpc_id(cx.resolve(action, &spec.vpc)?)
        .protocol(to_sdk_protocol(&spec.protocol))
        .port(spec.port.into())
        .health_check_enabled(true)
        .health_check_protocol(to_sdk_protocol(&spec.protocol))
        .health_check_port(TRAFFIC_PORT)
        .health_check_path(&spec.health_path)
        .health_check_interval_seconds(to_i32(spec.health_interval_seconds))
        .health_check_timeout_seconds(to_i32(spec.health_timeout_seconds))
        .healthy_threshold_count(to_i32(spec.healthy_after))
        .unhealthy_threshold_count(to_i32(spec.unhealthy_after))
        .matcher(Matcher::builder().http_code(HEALTHY_STATUS).build())
        .set_tags(elb_tags(&cx.resource.tags));

    let response = cx.clients.call(action, CallEffect::Create, call.send()).await?;
    let arn = response.target_groups().first().and_then(types::TargetGroup::target_group_arn);
    arn.map(str::to_owned).ok_or_else(|| incomplete_response(action, "ARN", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &TargetGroup) -> Result<Vec<String>, CloudFailure> {
    let groups = find_by_name(cx.clients, &cx.resource.name).await?;
    filter_owned(cx.clients, cx.resource, groups.into_iter().filter_map(|group| group.target_group_arn).collect()).await
}

pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &TargetGroup,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    // The create call sets the health check, but cannot set the deregistration delay.
    let is_new = changes.is_none();
    if is_new || any_differs(changes, &["deregistration delay"]) {
        set_deregistration_delay(cx.clients, id, spec).await?;
    }

    if any_differs(changes, &HEALTH_FIELDS) {
        set_health_check(cx.clients, id, spec).await?;
    }

    repair_tags(cx.clients, id, cx.resource, changes).await
}

async fn set_deregistration_delay(clients: &AwsClients, id: &str, spec: &TargetGroup) -> Result<(), CloudFailure> {
    let delay = spec.deregistration_delay_seconds.to_string();
    let attribute = TargetGroupAttribute::builder().key(DELAY_ATTRIBUTE).value(delay).build();
    let call = clients.elb.modify_target_group_attributes().target_group_arn(id).attributes(attribute).send();
    clients.call("elasticloadbalancing:ModifyTargetGroupAttributes", CallEffect::Idempotent, call).await.map(drop)
}

async fn set_health_check(clients: &AwsClients, id: &str, spec: &TargetGroup) -> Result<(), CloudFailure> {
    let call = clients
        .elb
        .modify_target_group()
        .target_group_arn(id)
        .health_check_protocol(to_sdk_protocol(&spec.protocol))
        .health_check_port(TRAFFIC_PORT)
        .health_check_path(&spec.health_path)
        .health_check_interval_seconds(to_i32(spec.health_interval_seconds))
        .health_check_timeout_seconds(to_i32(spec.health_timeout_seconds))
        .healthy_threshold_count(to_i32(spec.healthy_after))
        .unhealthy_threshold_count(to_i32(spec.unhealthy_after))
        .matcher(Matcher::builder().http_code(HEALTHY_STATUS).build())
        .send();
    clients.call("elasticloadbalancing:ModifyTargetGroup", CallEffect::Idempotent, call).await.map(drop)
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    let call = || clients.elb.describe_target_groups().target_group_arns(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.target_groups.unwrap_or_default());
    Ok(empty_if_not_found(response)?.first().map_or(ResourceStatus::Gone, |_| ResourceStatus::Ready))
}

pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let call = clients.elb.delete_target_group().target_group_arn(id).send();
    clients.call("elasticloadbalancing:DeleteTargetGroup", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_sdk_target_group() {
        let group = types::TargetGroup::builder()
            .target_group_arn("arn:tg")
            .target_group_name("kvstore-dev-tg-nodes")
            .vpc_id("vpc-1")
            .protocol(ProtocolEnum::Https)
            .port(8080)
            .health_check_protocol(ProtocolEnum::Https)
            .health_check_port("traffic-port")
            .matcher(Matcher::builder().http_code("200").build())
            .health_check_path("/readyz")
            .health_check_interval_seconds(10)
            .health_check_timeout_seconds(5)
            .healthy_threshold_count(2)
            .unhealthy_threshold_count(3)
            .build();
        let found = to_observed(&group, 30, Tags::new()).unwrap();
        let fields: Vec<String> =
            found.spec.fields().iter().map(|field| format!("{}={}", field.name, field.value)).collect();
        assert_eq!(
            fields,
            [
                "vpc=vpc-1",
                "protocol=HTTPS",
                "port=8080",
                "health probe=HTTPS traffic-port 200",
                "health path=/readyz",
                "health interval=10",
                "health timeout=5",
                "healthy after=2",
                "unhealthy after=3",
                "deregistration delay=30"
            ]
        );
    }

    #[test]
    fn missing_settings_show_as_differences() {
        let group =
            types::TargetGroup::builder().target_group_arn("arn:tg").target_group_name("lambda").port(-1).build();
        let Spec::TargetGroup(spec) = to_observed(&group, DEFAULT_DELAY, Tags::new()).unwrap().spec else {
            panic!("another kind")
        };
        assert_eq!((spec.protocol.as_str(), spec.port, spec.healthy_after), ("none", 0, 0));
        assert_eq!(to_observed(&types::TargetGroup::builder().build(), 0, Tags::new()), None, "no ARN");
    }
}
