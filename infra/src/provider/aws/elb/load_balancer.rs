//! Application Load Balancers, identified by name.
//!
//! `configure` sets what the create call cannot: dropping invalid headers, the idle timeout and the Route 53 alias.
//! Listeners, rules and targets have their own modules.

use aws_sdk_elasticloadbalancingv2::types::{
    self, LoadBalancerAttribute, LoadBalancerSchemeEnum, LoadBalancerStateEnum, LoadBalancerTypeEnum,
};

use super::alias;
use super::balancer::{elb_tags, filter_owned, read_tags, repair_tags};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::changes::any_differs;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::empty_if_not_found;
use crate::provider::aws::ec2::tags::{incomplete_response, resolve_reference};
use crate::provider::aws::operation::{ResourceContext, not_visible_yet};
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{ALIAS_TAG, Alias, CLUSTER_TAG, LoadBalancer, Reference, Spec, Tags};

const DESCRIBE: &str = "elasticloadbalancing:DescribeLoadBalancers";
const MODIFY: &str = "elasticloadbalancing:ModifyLoadBalancerAttributes";
const DROP_INVALID_HEADERS: &str = "routing.http.drop_invalid_header_fields.enabled";
const IDLE_TIMEOUT: &str = "idle_timeout.timeout_seconds";

/// The load balancer attributes that kvctl manages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Attributes {
    drop_invalid_headers: bool,
    idle_timeout_seconds: u32,
}

const DEFAULT_ATTRIBUTES: Attributes = Attributes { drop_invalid_headers: false, idle_timeout_seconds: 60 };

async fn find_by_name(clients: &AwsClients, name: &str) -> Result<Vec<types::LoadBalancer>, CloudFailure> {
    let call = || clients.elb.describe_load_balancers().names(name).send();
    empty_if_not_found(clients.read(DESCRIBE, call).await.map(|response| response.load_balancers.unwrap_or_default()))
}

/// Lists the load balancers of the region.
pub(crate) async fn list(clients: &AwsClients) -> Result<Vec<types::LoadBalancer>, CloudFailure> {
    let page = |marker| clients.elb.describe_load_balancers().set_marker(marker).send();
    clients.pages(DESCRIBE, page, |response| (response.load_balancers, response.next_marker)).await
}

/// Returns a load balancer's DNS name, or `None` if it does not exist.
pub(crate) async fn read_dns_name(clients: &AwsClients, name: &str) -> Result<Option<String>, CloudFailure> {
    Ok(find_by_name(clients, name).await?.into_iter().find_map(|balancer| balancer.dns_name))
}

pub(crate) async fn observe(
    clients: &AwsClients,
    names: impl Iterator<Item = &str> + Send,
) -> Result<Vec<ObservedResource>, CloudFailure> {
    let mut all = Vec::new();
    // Query each name separately, because one unknown name fails the whole call.
    for name in names {
        for balancer in find_by_name(clients, name).await? {
            all.push(describe(clients, &balancer).await?);
        }
    }
    Ok(all)
}

/// Reads a load balancer's tags, attributes and alias, and converts it.
async fn describe(clients: &AwsClients, balancer: &types::LoadBalancer) -> Result<ObservedResource, CloudFailure> {
    let unreadable = || incomplete_response(DESCRIBE, "readable load balancer", FailureClass::Transient);
    let arn = balancer.load_balancer_arn().ok_or_else(unreadable)?.to_owned();
    let mut tags_by_arn = read_tags(clients, std::slice::from_ref(&arn)).await?;
    let tags = tags_by_arn.remove(&arn).unwrap_or_default();

    // A foreign load balancer matters only as a name conflict, so its attributes are not read.
    let is_foreign = !tags.contains_key(CLUSTER_TAG);
    let attributes = if is_foreign { DEFAULT_ATTRIBUTES } else { fetch_attributes(clients, &arn).await? };
    let alias = if is_foreign { None } else { alias::observe(clients, balancer, &tags).await? };
    to_observed(balancer, attributes, alias, tags).ok_or_else(unreadable)
}

async fn fetch_attributes(clients: &AwsClients, arn: &str) -> Result<Attributes, CloudFailure> {
    let call = || clients.elb.describe_load_balancer_attributes().load_balancer_arn(arn).send();
    let response = clients.read("elasticloadbalancing:DescribeLoadBalancerAttributes", call).await?;
    Ok(parse_attributes(response.attributes()))
}

fn parse_attributes(list: &[LoadBalancerAttribute]) -> Attributes {
    let value =
        |key: &str| list.iter().find(|attribute| attribute.key() == Some(key)).and_then(LoadBalancerAttribute::value);
    Attributes {
        drop_invalid_headers: value(DROP_INVALID_HEADERS)
            .map_or(DEFAULT_ATTRIBUTES.drop_invalid_headers, |text| text.eq_ignore_ascii_case("true")),
        idle_timeout_seconds: value(IDLE_TIMEOUT)
            .and_then(|text| text.parse().ok())
            .unwrap_or(DEFAULT_ATTRIBUTES.idle_timeout_seconds),
    }
}

fn to_observed(
    balancer: &types::LoadBalancer,
    attributes: Attributes,
    alias: Option<Alias>,
    tags: Tags,
) -> Option<ObservedResource> {
    let id = |id: &str| Reference::Id(id.to_owned());
    let spec = LoadBalancer {
        internet_facing: balancer.scheme() == Some(&LoadBalancerSchemeEnum::InternetFacing),
        subnets: balancer.availability_zones().iter().filter_map(|zone| zone.subnet_id().map(id)).collect(),
        groups: balancer.security_groups().iter().map(|group| id(group)).collect(),
        drop_invalid_headers: attributes.drop_invalid_headers,
        idle_timeout_seconds: attributes.idle_timeout_seconds,
        alias,
    };
    Some(ObservedResource {
        id: balancer.load_balancer_arn()?.to_owned(),
        name: balancer.load_balancer_name()?.to_owned(),
        tags,
        spec: Spec::LoadBalancer(spec),
        condition: status_of(balancer),
    })
}

fn status_of(balancer: &types::LoadBalancer) -> ResourceStatus {
    let state = balancer.state();
    let state_name = state.and_then(|state| state.code()).map_or("unknown", LoadBalancerStateEnum::as_str);
    match state_name {
        // An impaired load balancer serves traffic but cannot scale.
        "active" | "active_impaired" => ResourceStatus::Ready,
        "failed" => ResourceStatus::Failed {
            reason: state.and_then(types::LoadBalancerState::reason).unwrap_or("no reason given").to_owned(),
        },
        state_name => ResourceStatus::Pending { state: state_name.to_owned() },
    }
}

fn resolve_all<'a>(
    action: &str,
    references: impl Iterator<Item = &'a Reference>,
    ids: &'a ResourceIds,
) -> Result<Vec<String>, CloudFailure> {
    references.map(|reference| resolve_reference(action, reference, ids).map(str::to_owned)).collect()
}

pub(crate) async fn create(cx: ResourceContext<'_>, spec: &LoadBalancer, _token: &str) -> Result<String, CloudFailure> {
    let action = "elasticloadbalancing:CreateLoadBalancer";
    let scheme = match spec.internet_facing {
        true => LoadBalancerSchemeEnum::InternetFacing,
        false => LoadBalancerSchemeEnum::Internal,
    };
    let call = cx
        .clients
        .elb
        .create_load_balancer()
        .name(&cx.resource.name)
        .r#type(LoadBalancerTypeEnum::Application)
        .scheme(scheme)
        .set_subnets(Some(resolve_all(action, spec.subnets.iter(), cx.ids)?))
        .set_security_groups(Some(resolve_all(action, spec.groups.iter(), cx.ids)?))
        .set_tags(elb_tags(&cx.resource.tags));
    let response = cx.clients.call(action, CallEffect::Create, call.send()).await?;
    let arn = response.load_balancers().first().and_then(types::LoadBalancer::load_balancer_arn);
    arn.map(str::to_owned).ok_or_else(|| incomplete_response(action, "ARN", FailureClass::Unknown))
}

pub(crate) async fn find(cx: ResourceContext<'_>, _spec: &LoadBalancer) -> Result<Vec<String>, CloudFailure> {
    let balancers = find_by_name(cx.clients, &cx.resource.name).await?;
    let arns = balancers.into_iter().filter_map(|balancer| balancer.load_balancer_arn).collect();
    filter_owned(cx.clients, cx.resource, arns).await
}

/// Writes the settings and tags that differ. `changes` is `None` for a load balancer that was just created.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &LoadBalancer,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_new = changes.is_none();
    if is_new || any_differs(changes, &["drop invalid headers", "idle timeout"]) {
        set_attributes(cx, id, spec).await?;
    }

    if any_differs(changes, &["subnets"]) {
        set_subnets(cx, id, spec).await?;
    }

    if any_differs(changes, &["groups"]) {
        set_security_groups(cx, id, spec).await?;
    }

    // The alias is set before the tags are repaired, because only the old alias tag names the DNS record to delete.
    let needs_first_alias = is_new && spec.alias.is_some();
    let alias_differs = any_differs(changes, &["alias", &format!("tag {ALIAS_TAG}")]);
    if needs_first_alias || alias_differs {
        let balancer = find_by_arn(cx.clients, id).await?.ok_or_else(|| not_visible_yet(DESCRIBE, id))?;
        alias::set(cx.clients, &balancer, spec.alias.as_ref()).await?;
    }

    repair_tags(cx.clients, id, cx.resource, changes).await
}

async fn set_attributes(cx: ResourceContext<'_>, id: &str, spec: &LoadBalancer) -> Result<(), CloudFailure> {
    let attribute = |key: &str, value: String| LoadBalancerAttribute::builder().key(key).value(value).build();
    let call = cx
        .clients
        .elb
        .modify_load_balancer_attributes()
        .load_balancer_arn(id)
        .attributes(attribute(DROP_INVALID_HEADERS, spec.drop_invalid_headers.to_string()))
        .attributes(attribute(IDLE_TIMEOUT, spec.idle_timeout_seconds.to_string()));
    cx.clients.call(MODIFY, CallEffect::Idempotent, call.send()).await.map(drop)
}

async fn set_subnets(cx: ResourceContext<'_>, id: &str, spec: &LoadBalancer) -> Result<(), CloudFailure> {
    let action = "elasticloadbalancing:SetSubnets";
    let subnets = resolve_all(action, spec.subnets.iter(), cx.ids)?;
    let call = cx.clients.elb.set_subnets().load_balancer_arn(id).set_subnets(Some(subnets));
    cx.clients.call(action, CallEffect::Idempotent, call.send()).await.map(drop)
}

async fn set_security_groups(cx: ResourceContext<'_>, id: &str, spec: &LoadBalancer) -> Result<(), CloudFailure> {
    let action = "elasticloadbalancing:SetSecurityGroups";
    let groups = resolve_all(action, spec.groups.iter(), cx.ids)?;
    let call = cx.clients.elb.set_security_groups().load_balancer_arn(id).set_security_groups(Some(groups));
    cx.clients.call(action, CallEffect::Idempotent, call.send()).await.map(drop)
}

async fn find_by_arn(clients: &AwsClients, id: &str) -> Result<Option<types::LoadBalancer>, CloudFailure> {
    let call = || clients.elb.describe_load_balancers().load_balancer_arns(id).send();
    let response = clients.read(DESCRIBE, call).await.map(|response| response.load_balancers.unwrap_or_default());
    Ok(empty_if_not_found(response)?.into_iter().next())
}

pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(find_by_arn(clients, id).await?.as_ref().map_or(ResourceStatus::Gone, status_of))
}

/// Deletes the alias record and the load balancer. Like the ELB API, it succeeds if there is no such load balancer.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    // Delete the record first, because only the load balancer's tag locates it.
    if let Some(balancer) = find_by_arn(clients, id).await? {
        alias::set(clients, &balancer, None).await?;
    }
    let call = clients.elb.delete_load_balancer().load_balancer_arn(id).send();
    clients.call("elasticloadbalancing:DeleteLoadBalancer", CallEffect::Idempotent, call).await.map(drop)
}

#[cfg(test)]
mod tests {
    use aws_sdk_elasticloadbalancingv2::types::{AvailabilityZone, LoadBalancerState};

    use super::*;

    fn balancer(state: &str) -> types::LoadBalancer {
        let zone = |subnet: &str| AvailabilityZone::builder().subnet_id(subnet).build();
        types::LoadBalancer::builder()
            .load_balancer_arn("arn:lb")
            .load_balancer_name("kvstore-dev-alb")
            .scheme(LoadBalancerSchemeEnum::InternetFacing)
            .availability_zones(zone("subnet-2"))
            .availability_zones(zone("subnet-1"))
            .security_groups("sg-1")
            .state(LoadBalancerState::builder().code(state.into()).reason("too small").build())
            .build()
    }

    #[test]
    fn maps_states_to_status() {
        let pending = |state: &str| ResourceStatus::Pending { state: state.to_owned() };
        for (state, expected) in [
            ("provisioning", pending("provisioning")),
            ("active", ResourceStatus::Ready),
            ("active_impaired", ResourceStatus::Ready),
            ("failed", ResourceStatus::Failed { reason: "too small".to_owned() }),
            ("something_new", pending("something_new")),
        ] {
            assert_eq!(status_of(&balancer(state)), expected, "{state}");
        }
        assert_eq!(status_of(&types::LoadBalancer::builder().build()), pending("unknown"));
    }

    #[test]
    fn converts_sdk_load_balancer_with_attributes() {
        let found = to_observed(&balancer("active"), DEFAULT_ATTRIBUTES, None, Tags::new()).unwrap();
        assert_eq!((found.id.as_str(), found.name.as_str()), ("arn:lb", "kvstore-dev-alb"));
        let fields: Vec<String> =
            found.spec.fields().iter().map(|field| format!("{}={}", field.name, field.value)).collect();
        assert_eq!(
            fields,
            [
                "internet facing=yes",
                "subnets=subnet-1, subnet-2",
                "groups=sg-1",
                "drop invalid headers=no",
                "idle timeout=60",
                "alias=none"
            ]
        );
        assert_eq!(to_observed(&types::LoadBalancer::builder().build(), DEFAULT_ATTRIBUTES, None, Tags::new()), None);
    }

    #[test]
    fn missing_and_unreadable_attributes_are_the_defaults() {
        let attribute = |key: &str, value: &str| LoadBalancerAttribute::builder().key(key).value(value).build();
        for (list, drop_invalid_headers, idle_timeout_seconds) in [
            (vec![], false, 60),
            (vec![attribute(DROP_INVALID_HEADERS, "true"), attribute(IDLE_TIMEOUT, "75")], true, 75),
            (vec![attribute(DROP_INVALID_HEADERS, "maybe"), attribute(IDLE_TIMEOUT, "long")], false, 60),
        ] {
            assert_eq!(parse_attributes(&list), Attributes { drop_invalid_headers, idle_timeout_seconds });
        }
    }
}
