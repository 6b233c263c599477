//! The desired load balancer, with its certificate, target group, listener and listener rule.
//!
//! A single-zone cluster has none of these. Only the key-value paths are forwarded; all others, including the admin
//! paths, get a 404 from the load balancer.

use std::collections::BTreeSet;

use super::list::{ResourceList, internet_gateway_key, target_group_key};
use super::routing;
use crate::resource::{
    ALIAS_TAG, Certificate, Kind, Listener, ListenerRule, LoadBalancer, Reference, ResourceKey, Spec, TargetGroup,
};

/// Paths forwarded to the nodes. AWS documents at most three patterns in one condition.
const FORWARDED_PATHS: [&str; 3] = ["/v1/batch", "/v1/kv*", "/v1/terraform/*"];
/// Must exceed the longest request, which takes 30 s.
const IDLE_TIMEOUT_SECONDS: u32 = 60;
/// With [`HEALTH_THRESHOLD`], a failed node is out of service within 20 s.
const HEALTH_INTERVAL_SECONDS: u32 = 10;
const HEALTH_TIMEOUT_SECONDS: u32 = 5;
/// Consecutive checks needed to mark a target healthy or unhealthy.
const HEALTH_THRESHOLD: u32 = 2;
/// Time for a leaving node to finish its requests: slightly more than the longest request.
const DEREGISTRATION_DELAY_SECONDS: u32 = 35;

pub(super) fn add(list: &mut ResourceList<'_>) {
    let network = list.network;
    if !network.has_load_balancer() {
        return;
    }

    let group = TargetGroup {
        vpc: list.vpc(),
        protocol: "HTTPS".to_owned(),
        port: network.ports().api,
        // The health check uses HTTPS on the target's own port, and expects status 200.
        health_probe: Some("HTTPS traffic-port 200".to_owned()),
        health_path: "/readyz".to_owned(),
        health_interval_seconds: HEALTH_INTERVAL_SECONDS,
        health_timeout_seconds: HEALTH_TIMEOUT_SECONDS,
        healthy_after: HEALTH_THRESHOLD,
        unhealthy_after: HEALTH_THRESHOLD,
        deregistration_delay_seconds: DEREGISTRATION_DELAY_SECONDS,
    };
    list.add("nodes", network.name("tg-nodes"), Spec::TargetGroup(group), Vec::new());

    let certificate = add_certificate(list);
    add_load_balancer(list);

    let listener = Listener {
        load_balancer: load_balancer_key().into(),
        port: network.draft().listener_port(),
        protocol: "HTTPS".to_owned(),
        tls_policy: network.draft().tls_policy.clone(),
        certificate,
        default_status: Some(404),
        forwards_by_default: false,
    };
    let listener = list.add_by_content(Spec::Listener(listener), Vec::new());

    let rule = ListenerRule {
        listener: listener.into(),
        priority: 1,
        paths: FORWARDED_PATHS.map(str::to_owned).into(),
        target_group: Some(target_group_key().into()),
        forwards_otherwise: false,
    };
    list.add_by_content(Spec::ListenerRule(rule), Vec::new());
}

fn add_certificate(list: &mut ResourceList<'_>) -> Reference {
    let network = list.network;
    if let Some(arn) = network.draft().certificate_arn() {
        return Reference::Id(arn.to_owned());
    }
    let validation_zone = if network.requests_certificate() { network.draft().hosted_zone.clone() } else { None };
    // An imported certificate cannot become a requested one, so they are different resources.
    let role = if validation_zone.is_some() { "lb-acm" } else { Certificate::IMPORTED_ROLE };
    let spec = Spec::Certificate(Certificate { domain: network.domain(), ends_soon: false, validation_zone });
    list.add(role, network.name(&format!("cert-{role}")), spec, Vec::new()).into()
}

fn load_balancer_key() -> ResourceKey {
    ResourceKey::new(Kind::LoadBalancer, "main")
}

fn add_load_balancer(list: &mut ResourceList<'_>) {
    let network = list.network;
    let group = ResourceKey::new(Kind::SecurityGroup, "lb");
    let needs = balancer_dependencies(list, &group);
    let balancer = LoadBalancer {
        internet_facing: !network.is_internal(),
        subnets: network.zones().iter().map(|zone| list.balancer_subnet(zone)).collect(),
        groups: BTreeSet::from([group.into()]),
        drop_invalid_headers: true,
        idle_timeout_seconds: IDLE_TIMEOUT_SECONDS,
        alias: network.alias(),
    };
    let key = list.add("main", network.name("alb"), Spec::LoadBalancer(balancer), needs);
    // Route 53 records cannot be tagged, so kvctl finds the DNS record through this tag.
    if let Some(alias) = network.alias() {
        list.tag(&key, ALIAS_TAG, &alias.to_string());
    }
}

/// Returns the resources that must exist before the load balancer, whose security group is `group`.
fn balancer_dependencies(list: &ResourceList<'_>, group: &ResourceKey) -> Vec<ResourceKey> {
    let network = list.network;
    let mut needs = vec![internet_gateway_key()];
    needs.extend(routing::public_routing_dependencies(network.zones()));
    needs.extend(list.children(Kind::SecurityGroupRule, group));
    needs.extend(network.zones().iter().map(|zone| ResourceKey::new(Kind::NetworkAclAssociation, zone.public_role())));
    // In the nodes' subnets, the load balancer could take the address of a node that does not exist yet.
    if network.balancer_shares_node_subnet() {
        needs.extend(network.nodes().iter().map(|node| ResourceKey::new(Kind::Instance, node.name.as_str())));
    }
    needs
}
