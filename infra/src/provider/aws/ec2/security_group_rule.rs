//! Security group rules, each a separate resource that is identified by its content.
//!
//! `security_group` observes all rules of the cluster's groups, including untagged manual ones. Only the description
//! and tags are updated in place; any other change replaces the rule.

use aws_sdk_ec2::operation::authorize_security_group_egress::builders::AuthorizeSecurityGroupEgressFluentBuilder;
use aws_sdk_ec2::operation::authorize_security_group_ingress::builders::AuthorizeSecurityGroupIngressFluentBuilder;
use aws_sdk_ec2::operation::revoke_security_group_egress::builders::RevokeSecurityGroupEgressFluentBuilder;
use aws_sdk_ec2::operation::revoke_security_group_ingress::builders::RevokeSecurityGroupIngressFluentBuilder;
use aws_sdk_ec2::types::{
    Filter, IpPermission, IpRange, Ipv6Range, PrefixListId, ResourceType, SecurityGroupRule as SdkRule,
    SecurityGroupRuleRequest, SecurityGroupRuleUpdate, UserIdGroupPair,
};

use super::dry_run::{DryRun, probe};
use super::tagged::{field_differs, observed_with_tags, repair_tags, set_tags};
use super::tags::{from_ec2_tags, incomplete_response, resolve_reference, tag_specifications};
use crate::observed::{ObservedResource, ResourceStatus};
use crate::plan::FieldDifference;
use crate::provider::aws::client::clients::AwsClients;
use crate::provider::aws::client::failure::CallEffect;
use crate::provider::aws::client::pages::convert_all;
use crate::provider::aws::operation::{
    MAX_FILTER_VALUES, ResourceContext, none_if_not_found, not_found, not_visible_yet, ready_if_exists,
};
use crate::provider::{CloudFailure, FailureClass, ResourceIds};
use crate::resource::{Direction, Peer, PortRange, Reference, SecurityGroupRule, Spec};

const AUTHORIZE_IN: &str = "ec2:AuthorizeSecurityGroupIngress";
const AUTHORIZE_OUT: &str = "ec2:AuthorizeSecurityGroupEgress";
const DESCRIBE: &str = "ec2:DescribeSecurityGroupRules";
const MODIFY: &str = "ec2:ModifySecurityGroupRules";
const REVOKE_IN: &str = "ec2:RevokeSecurityGroupIngress";
const REVOKE_OUT: &str = "ec2:RevokeSecurityGroupEgress";
const ALL_PROTOCOLS: &str = "-1";
/// A placeholder for a peer of an unrecognised type.
const UNKNOWN_PEER: &str = "unknown";

/// Returns the rules of `groups` as observed resources.
pub(crate) async fn observe(clients: &AwsClients, groups: &[String]) -> Result<Vec<ObservedResource>, CloudFailure> {
    convert_all(DESCRIBE, &list_by_groups(clients, groups).await?, to_observed)
}

/// Returns the rules of `groups` as SDK values.
pub(crate) async fn list_by_groups(clients: &AwsClients, groups: &[String]) -> Result<Vec<SdkRule>, CloudFailure> {
    let mut rules = Vec::new();
    for groups in groups.chunks(MAX_FILTER_VALUES) {
        let filter = Filter::builder().name("group-id").set_values(Some(groups.to_vec())).build();
        let page =
            |token| clients.ec2.describe_security_group_rules().filters(filter.clone()).set_next_token(token).send();
        rules.extend(
            clients.pages(DESCRIBE, page, |response| (response.security_group_rules, response.next_token)).await?,
        );
    }
    Ok(rules)
}

async fn find_by_id(clients: &AwsClients, id: &str) -> Result<Option<SdkRule>, CloudFailure> {
    let call = || clients.ec2.describe_security_group_rules().security_group_rule_ids(id).send();
    let response = none_if_not_found(clients.read(DESCRIBE, call).await)?;
    Ok(response.and_then(|response| response.security_group_rules.unwrap_or_default().into_iter().next()))
}

fn to_observed(rule: &SdkRule) -> Option<ObservedResource> {
    let spec = Spec::SecurityGroupRule(to_spec(rule));
    Some(observed_with_tags(rule.security_group_rule_id()?, rule.tags(), spec, ResourceStatus::Ready))
}

fn to_spec(rule: &SdkRule) -> SecurityGroupRule {
    let protocol = normalize_protocol(rule.ip_protocol().unwrap_or(ALL_PROTOCOLS));
    SecurityGroupRule {
        group: Reference::Id(rule.group_id().unwrap_or_default().to_owned()),
        direction: if rule.is_egress().unwrap_or_default() { Direction::Out } else { Direction::In },
        ports: to_port_range(protocol, rule.from_port(), rule.to_port()),
        protocol: protocol.to_owned(),
        peer: to_peer(rule),
        description: rule.description().unwrap_or_default().to_owned(),
    }
}

/// Normalises a protocol to its name. EC2 returns known names, but compatible endpoints may echo numbers.
fn normalize_protocol(reported: &str) -> &str {
    match reported {
        "6" => "tcp",
        "17" => "udp",
        "1" => "icmp",
        "58" => "icmpv6",
        other => other,
    }
}

/// Only four protocols have ports. For the others, EC2 returns -1 or nothing.
fn to_port_range(protocol: &str, from: Option<i32>, to: Option<i32>) -> Option<PortRange> {
    let has_ports = matches!(protocol, "tcp" | "udp" | "icmp" | "icmpv6");
    if has_ports { Some(PortRange { from: from?, to: to? }) } else { None }
}

fn to_peer(rule: &SdkRule) -> Peer {
    let group = rule.referenced_group_info().and_then(|group| group.group_id());
    match (rule.cidr_ipv4().or(rule.cidr_ipv6()), group, rule.prefix_list_id()) {
        (Some(cidr), _, _) => Peer::Cidr(cidr.to_owned()),
        (_, Some(group), _) => Peer::Group(Reference::Id(group.to_owned())),
        (_, _, Some(list)) => Peer::PrefixList(list.to_owned()),
        // An unrecognised rule must still be reported, so that the planner sees it as undesired.
        _ => Peer::Cidr(UNKNOWN_PEER.to_owned()),
    }
}

/// Returns the rule with its references resolved to cloud ids.
fn resolve_references(
    action: &str,
    spec: &SecurityGroupRule,
    ids: &ResourceIds,
) -> Result<SecurityGroupRule, CloudFailure> {
    let resolve = |reference: &Reference| Ok(Reference::Id(resolve_reference(action, reference, ids)?.to_owned()));
    let peer = match &spec.peer {
        Peer::Group(group) => Peer::Group(resolve(group)?),
        other => other.clone(),
    };
    let group = resolve(&spec.group)?;
    Ok(SecurityGroupRule { group, peer, ..spec.clone() })
}

/// Whether two rules let the same packets pass; descriptions do not matter.
fn same_packets(rule: &SecurityGroupRule, other: &SecurityGroupRule) -> bool {
    let described = SecurityGroupRule { description: other.description.clone(), ..rule.clone() };
    described == *other
}

/// Converts a resolved rule for the `Authorize…` calls.
fn to_ip_permission(spec: &SecurityGroupRule) -> IpPermission {
    let description = Some(spec.description.clone()).filter(|description| !description.is_empty());
    let permission = IpPermission::builder()
        .ip_protocol(&spec.protocol)
        .set_from_port(spec.ports.map(|ports| ports.from))
        .set_to_port(spec.ports.map(|ports| ports.to));
    let with_peer = match &spec.peer {
        Peer::Cidr(cidr) if is_ipv6(cidr) => {
            permission.ipv6_ranges(Ipv6Range::builder().cidr_ipv6(cidr).set_description(description).build())
        }
        Peer::Cidr(cidr) => permission.ip_ranges(IpRange::builder().cidr_ip(cidr).set_description(description).build()),
        Peer::Group(group) => permission.user_id_group_pairs(
            UserIdGroupPair::builder().group_id(group.to_string()).set_description(description).build(),
        ),
        Peer::PrefixList(list) => permission
            .prefix_list_ids(PrefixListId::builder().prefix_list_id(list).set_description(description).build()),
    };
    with_peer.build()
}

fn is_ipv6(cidr: &str) -> bool {
    cidr.contains(':')
}

fn ingress_request(
    cx: ResourceContext<'_>,
    spec: &SecurityGroupRule,
) -> Result<AuthorizeSecurityGroupIngressFluentBuilder, CloudFailure> {
    let rule = resolve_references(AUTHORIZE_IN, spec, cx.ids)?;
    let call = cx.clients.ec2.authorize_security_group_ingress().group_id(rule.group.to_string());
    let tags = tag_specifications(ResourceType::SecurityGroupRule, cx.resource);
    Ok(call.ip_permissions(to_ip_permission(&rule)).set_tag_specifications(tags))
}

fn egress_request(
    cx: ResourceContext<'_>,
    spec: &SecurityGroupRule,
) -> Result<AuthorizeSecurityGroupEgressFluentBuilder, CloudFailure> {
    let rule = resolve_references(AUTHORIZE_OUT, spec, cx.ids)?;
    let call = cx.clients.ec2.authorize_security_group_egress().group_id(rule.group.to_string());
    let tags = tag_specifications(ResourceType::SecurityGroupRule, cx.resource);
    Ok(call.ip_permissions(to_ip_permission(&rule)).set_tag_specifications(tags))
}

/// Creates the rule, makes sure that it has its description, and returns its id.
pub(crate) async fn create(
    cx: ResourceContext<'_>,
    spec: &SecurityGroupRule,
    _token: &str,
) -> Result<String, CloudFailure> {
    let action = match spec.direction {
        Direction::In => AUTHORIZE_IN,
        Direction::Out => AUTHORIZE_OUT,
    };
    let resolved_spec = resolve_references(action, spec, cx.ids)?;

    let created = authorize(cx, action, spec).await?;
    let id = created.as_ref().and_then(|created| created.security_group_rule_id.clone());
    // The rule exists even if its id is missing, so `Unknown` makes the engine look it up.
    let id = id.ok_or_else(|| incomplete_response(action, "rule id", FailureClass::Unknown))?;

    // Some AWS-compatible endpoints drop the description of a rule that refers to a group.
    let stored_description = created.and_then(|created| created.description).unwrap_or_default();
    if stored_description != resolved_spec.description {
        set_description(cx.clients, &id, &resolved_spec).await?;
    }
    Ok(id)
}

/// Adds the rule to its group, and returns the rule in EC2's response, if any. A retry is safe: EC2 rejects duplicates.
async fn authorize(
    cx: ResourceContext<'_>,
    action: &str,
    spec: &SecurityGroupRule,
) -> Result<Option<SdkRule>, CloudFailure> {
    let created_rules = match spec.direction {
        Direction::In => {
            let call = ingress_request(cx, spec)?.send();
            cx.clients.call(action, CallEffect::Idempotent, call).await?.security_group_rules
        }
        Direction::Out => {
            let call = egress_request(cx, spec)?.send();
            cx.clients.call(action, CallEffect::Idempotent, call).await?.security_group_rules
        }
    };
    Ok(created_rules.unwrap_or_default().into_iter().next())
}

/// Sets the description. The references in `rule` must be resolved.
async fn set_description(clients: &AwsClients, id: &str, rule: &SecurityGroupRule) -> Result<(), CloudFailure> {
    let update =
        SecurityGroupRuleUpdate::builder().security_group_rule_id(id).security_group_rule(modify_request(rule));
    let call = clients.ec2.modify_security_group_rules().group_id(rule.group.to_string());
    let call = call.security_group_rules(update.build()).send();
    clients.call(MODIFY, CallEffect::Idempotent, call).await.map(drop)
}

/// Finds the rule by group, direction, protocol, ports and peer.
pub(crate) async fn find(cx: ResourceContext<'_>, spec: &SecurityGroupRule) -> Result<Vec<String>, CloudFailure> {
    let desired = resolve_references(DESCRIBE, spec, cx.ids)?;
    let rules = list_by_groups(cx.clients, &[desired.group.to_string()]).await?;
    let same = rules.into_iter().filter(|rule| same_packets(&to_spec(rule), &desired));
    Ok(same.filter_map(|rule| rule.security_group_rule_id).collect())
}

/// Repairs the rule's description and tags. `changes` is `None` for an adopted rule, one that existed before kvctl
/// tried to create it.
pub(crate) async fn configure(
    cx: ResourceContext<'_>,
    id: &str,
    spec: &SecurityGroupRule,
    changes: Option<&[FieldDifference]>,
) -> Result<(), CloudFailure> {
    let is_adopted = changes.is_none();
    if is_adopted {
        return configure_adopted(cx, id, spec).await;
    }

    if field_differs(changes, "description") {
        set_description(cx.clients, id, &resolve_references(MODIFY, spec, cx.ids)?).await?;
    }
    repair_tags(cx.clients, id, cx.resource, changes).await
}

/// Reads a rule that existed before kvctl tried to create it, and sets its description and tags if they differ.
async fn configure_adopted(cx: ResourceContext<'_>, id: &str, spec: &SecurityGroupRule) -> Result<(), CloudFailure> {
    let rule = find_by_id(cx.clients, id).await?.ok_or_else(|| not_visible_yet(DESCRIBE, id))?;
    if rule.description().unwrap_or_default() != spec.description {
        set_description(cx.clients, id, &resolve_references(MODIFY, spec, cx.ids)?).await?;
    }

    let current_tags = from_ec2_tags(rule.tags());
    let lacks_tags = cx.resource.tags.iter().any(|(key, value)| current_tags.get(key) != Some(value));
    if lacks_tags {
        set_tags(cx.clients, id, &cx.resource.tags).await?;
    }
    Ok(())
}

/// Converts a resolved rule for `ModifySecurityGroupRules`, which needs all fields and -1 for missing ports.
fn modify_request(spec: &SecurityGroupRule) -> SecurityGroupRuleRequest {
    let request = SecurityGroupRuleRequest::builder()
        .ip_protocol(&spec.protocol)
        .from_port(spec.ports.map_or(-1, |ports| ports.from))
        .to_port(spec.ports.map_or(-1, |ports| ports.to))
        .description(&spec.description);
    match &spec.peer {
        Peer::Cidr(cidr) if is_ipv6(cidr) => request.cidr_ipv6(cidr),
        Peer::Cidr(cidr) => request.cidr_ipv4(cidr),
        Peer::Group(group) => request.referenced_group_id(group.to_string()),
        Peer::PrefixList(list) => request.prefix_list_id(list),
    }
    .build()
}

/// A rule is ready as soon as it exists.
pub(crate) async fn condition(clients: &AwsClients, id: &str) -> Result<ResourceStatus, CloudFailure> {
    Ok(ready_if_exists(find_by_id(clients, id).await?))
}

/// Revokes the rule, after looking up the group and direction that the call requires.
pub(crate) async fn delete(clients: &AwsClients, id: &str) -> Result<(), CloudFailure> {
    let Some(rule) = find_by_id(clients, id).await? else { return Err(not_found(REVOKE_IN, id)) };
    let group = rule.group_id().ok_or_else(|| incomplete_response(DESCRIBE, "group id", FailureClass::Invalid))?;
    revoke(clients, group, rule.is_egress().unwrap_or_default(), vec![id.to_owned()]).await
}

/// Revokes rules of one group and direction.
pub(crate) async fn revoke(
    clients: &AwsClients,
    group: &str,
    egress: bool,
    rules: Vec<String>,
) -> Result<(), CloudFailure> {
    if egress {
        let call = revoke_egress_request(clients, group, rules);
        clients.call(REVOKE_OUT, CallEffect::Idempotent, call.send()).await.map(|_| ())
    } else {
        let call = revoke_ingress_request(clients, group, rules);
        clients.call(REVOKE_IN, CallEffect::Idempotent, call.send()).await.map(|_| ())
    }
}

fn revoke_ingress_request(
    clients: &AwsClients,
    group: &str,
    rules: Vec<String>,
) -> RevokeSecurityGroupIngressFluentBuilder {
    clients.ec2.revoke_security_group_ingress().group_id(group).set_security_group_rule_ids(Some(rules))
}

fn revoke_egress_request(
    clients: &AwsClients,
    group: &str,
    rules: Vec<String>,
) -> RevokeSecurityGroupEgressFluentBuilder {
    clients.ec2.revoke_security_group_egress().group_id(group).set_security_group_rule_ids(Some(rules))
}

pub(crate) fn may_create<'a>(
    cx: ResourceContext<'a>,
    spec: &SecurityGroupRule,
) -> Result<Vec<DryRun<'a>>, CloudFailure> {
    Ok(vec![match spec.direction {
        Direction::In => probe!(cx.clients, AUTHORIZE_IN, ingress_request(cx, spec)?),
        Direction::Out => probe!(cx.clients, AUTHORIZE_OUT, egress_request(cx, spec)?),
    }])
}

pub(crate) fn may_delete<'a>(clients: &'a AwsClients, id: &str, spec: &SecurityGroupRule) -> Vec<DryRun<'a>> {
    let group = spec.group.to_string();
    let rules = vec![id.to_owned()];
    vec![match spec.direction {
        Direction::In => probe!(clients, REVOKE_IN, revoke_ingress_request(clients, &group, rules)),
        Direction::Out => probe!(clients, REVOKE_OUT, revoke_egress_request(clients, &group, rules)),
    }]
}

#[cfg(test)]
mod tests {
    use aws_sdk_ec2::types::ReferencedSecurityGroup;

    use super::*;
    use crate::resource::{Kind, ResourceKey};

    fn spec(protocol: &str, ports: Option<(i32, i32)>, peer: Peer) -> SecurityGroupRule {
        SecurityGroupRule {
            group: Reference::Id("sg-1".to_owned()),
            direction: Direction::In,
            protocol: protocol.to_owned(),
            ports: ports.map(|(from, to)| PortRange { from, to }),
            peer,
            description: "why".to_owned(),
        }
    }

    fn cidr(text: &str) -> Peer {
        Peer::Cidr(text.to_owned())
    }

    #[test]
    fn converts_sdk_rules() {
        let rule = || SdkRule::builder().security_group_rule_id("sgr-1").group_id("sg-1").description("why");
        let group = ReferencedSecurityGroup::builder().group_id("sg-2").build();
        for (response, reported) in [
            (
                rule().ip_protocol("tcp").from_port(8080).to_port(8080).cidr_ipv4("10.0.0.0/16"),
                spec("tcp", Some((8080, 8080)), cidr("10.0.0.0/16")),
            ),
            (
                rule().ip_protocol("udp").from_port(1).to_port(2).referenced_group_info(group),
                spec("udp", Some((1, 2)), Peer::Group(Reference::Id("sg-2".to_owned()))),
            ),
            (rule().ip_protocol("-1").from_port(-1).to_port(-1).cidr_ipv6("::/0"), spec("-1", None, cidr("::/0"))),
            (
                rule().ip_protocol("1").from_port(3).to_port(4).prefix_list_id("pl-1"),
                spec("icmp", Some((3, 4)), Peer::PrefixList("pl-1".to_owned())),
            ),
            (
                rule().ip_protocol("50").from_port(-1).to_port(-1).cidr_ipv4("1.1.1.1/32"),
                spec("50", None, cidr("1.1.1.1/32")),
            ),
            (rule().ip_protocol("tcp").from_port(1).to_port(1), spec("tcp", Some((1, 1)), cidr("unknown"))),
        ] {
            let found = to_observed(&response.build()).unwrap();
            assert_eq!((found.id.as_str(), &found.spec), ("sgr-1", &Spec::SecurityGroupRule(reported)));
        }
    }

    #[test]
    fn requests_carry_ports_peer_and_description() {
        let sent = spec("tcp", Some((80, 81)), cidr("10.0.0.0/16"));
        let (permission, request) = (to_ip_permission(&sent), modify_request(&sent));
        let range = &permission.ip_ranges()[0];
        assert_eq!((range.cidr_ip(), range.description()), (Some("10.0.0.0/16"), Some("why")));
        assert_eq!((permission.from_port(), permission.to_port()), (Some(80), Some(81)));
        assert_eq!((request.cidr_ipv4(), request.description()), (Some("10.0.0.0/16"), Some("why")));
        let all = to_ip_permission(&spec("-1", None, cidr("::/0")));
        assert_eq!((all.from_port(), all.ipv6_ranges()[0].cidr_ipv6()), (None, Some("::/0")));
    }

    #[test]
    fn rule_matching_resolves_keys_and_ignores_descriptions() {
        let nodes = ResourceKey::new(Kind::SecurityGroup, "nodes");
        let mut desired = spec("tcp", Some((1, 1)), Peer::Group(nodes.clone().into()));
        desired.group = nodes.clone().into();
        assert_eq!(resolve_references("x", &desired, &ResourceIds::new()).unwrap_err().class, FailureClass::Invalid);
        let ids = ResourceIds::from([(nodes, "sg-1".to_owned())]);
        let resolved = resolve_references("x", &desired, &ids).unwrap();
        let mut seen = spec("tcp", Some((1, 1)), Peer::Group(Reference::Id("sg-1".to_owned())));
        seen.description = String::new();
        assert!(same_packets(&seen, &resolved));
        seen.protocol = "udp".to_owned();
        assert!(!same_packets(&seen, &resolved));
    }
}
