//! Checks that the load balancer admits clients and has healthy targets, and finds other target groups that hold a node.
//!
//! An unhealthy target is suppressed if another check reports the cause, such as a stopped instance or wrong
//! forwarding. `attributes` checks the load balancer's configuration.

use super::drift::state_finding;
use crate::observed::ResourceStatus;
use crate::plan::MatchedResource;
use crate::resource::{Kind, Reference, Spec};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::extent::Extent;
use crate::verify::finding::{Finding, FindingSubject, Severity};
use crate::verify::layers::hosts::{HostRole, HostState, find_hosts};
use crate::verify::snapshot::{ForeignTargetGroup, SnapshotQuery};

/// The resource kinds on the path to a target.
const TARGET_PATH_KINDS: &[Kind] = &[
    Kind::LoadBalancer,
    Kind::Listener,
    Kind::ListenerRule,
    Kind::TargetGroup,
    Kind::Instance,
    Kind::TargetRegistration,
];

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-LB-011",
        severity: Severity::High,
        title: "every registered instance is healthy",
        rationale: "The load balancer sends no traffic to an unhealthy target. If all targets are unhealthy, it uses all \
        of them and clients see errors.",
        fix: "kvctl cluster status shows the node's health; kvctl logs shows the cause.",
        example: "target registration kvstore-dev-target-nodes-a1-8080 is unhealthy",
        queries: &[SnapshotQuery::TargetHealth],
        ..Check::base(Topic::LoadBalancer, TARGET_PATH_KINDS, check_target_health)
    },
    Check {
        id: "KV-LB-012",
        severity: Severity::High,
        title: "no other target group holds a node",
        rationale: "Another load balancer bypasses client_cidrs and the filter of paths. It can expose the admin API and \
        the metrics, because the nodes admit the whole VPC.",
        fix: "deregister the nodes from that target group; if it is intended, add a waiver",
        example: "target group metrics serves the load balancer public, and holds port 9100 of node a1",
        queries: &[SnapshotQuery::TargetGroups],
        ..Check::base(Topic::LoadBalancer, &[Kind::Instance, Kind::TargetGroup], check_foreign_target_groups)
    },
    Check {
        id: "KV-LB-013",
        severity: Severity::Medium,
        title: "a public load balancer admits public addresses",
        rationale: "Its name resolves to its public addresses, so even a client in the VPC arrives from a public one. \
        Private blocks in client_cidrs then admit nobody.",
        fix: "set `load_balancer: internal`, or add the clients' public addresses to client_cidrs; if all clients \
        connect to the nodes directly, add a waiver",
        example: "load balancer kvstore-dev-alb is public, but client_cidrs has only private addresses",
        ..Check::base(Topic::LoadBalancer, &[Kind::LoadBalancer], check_clients)
    },
];

/// The state of a target to which no rule forwards.
const UNUSED_STATE: &str = "unused";

fn check_target_health(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let Some(health) = &context.snapshot.surroundings.target_health else { return Vec::new() };
    let forwarding_drifted = has_drift(context, &[Kind::LoadBalancer, Kind::Listener, Kind::ListenerRule]);
    let target_group_drifted = has_drift(context, &[Kind::TargetGroup]);

    let mut findings = Vec::new();
    for kept in context.compared.kept.values() {
        let Spec::TargetRegistration(desired) = &kept.resource.spec else { continue };
        let Some(state) = health.get(&kept.found.id).filter(|state| *state != "healthy") else { continue };
        // AWS calls a target unused if no listener forwards to its target group.
        let causes: &[Topic] = if !is_running(context, &desired.instance) {
            &[Topic::Instances, Topic::Cluster]
        } else if target_group_drifted || (state == UNUSED_STATE && forwarding_drifted) {
            &[Topic::LoadBalancer]
        } else {
            &[]
        };

        let awaits_first_health_check = state == "initial";
        let severity = if awaits_first_health_check { Severity::Low } else { check.severity };
        findings.push(Finding {
            severity,
            suppressed_by: context.check_prefixes(causes),
            ..state_finding(check, kept, "unhealthy", &ResourceDefect::Unhealthy { kept, state })
        });
    }
    findings
}

fn check_clients(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let balancers = context.compared.kept.values().filter(|kept| kept.found.kind() == Kind::LoadBalancer);
    let finding = |kept| check.finding(FindingSubject::kept(kept), &["clients"], &ResourceDefect::NoClients { kept });
    balancers.filter(|_| context.network.balancer_admits_nobody()).map(finding).collect()
}

fn check_foreign_target_groups(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut nodes = find_hosts(context.network, context.snapshot);
    nodes.retain(|host| host.role == HostRole::Node && host.state != HostState::Missing);
    let describe_target = |(target, port): &(String, u16)| {
        let has_address = |address: &ipnet::IpNet| target.parse() == Ok(address.addr());
        let node = nodes.iter().find(|node| node.id == *target || node.addresses.iter().any(has_address))?;
        Some(format!("port {port} of {}", node.name))
    };

    let finding = |group: &ForeignTargetGroup| {
        let targets: Vec<String> = group.targets.iter().filter_map(describe_target).collect();
        let balancers = group.balancers.iter().map(|name| format!("the load balancer {name}"));
        let extent = Extent::of_values(targets.iter().cloned().chain(balancers));

        let subject = FindingSubject { kind: None, id: group.arn.clone(), name: group.name.clone() };
        let finding =
            check.finding(subject, &[&group.name], &ResourceDefect::ForeignTargets { group, targets: &targets });
        (!targets.is_empty()).then_some(Finding { extent, ..finding })
    };
    context.snapshot.surroundings.target_groups.iter().flatten().filter_map(finding).collect()
}

/// Whether anything of these kinds is missing or differs in more than its tags.
fn has_drift(context: &CheckContext<'_>, kinds: &[Kind]) -> bool {
    let compared = context.compared;
    let differs = |kept: &MatchedResource<'_>| kept.differences.iter().any(|change| !change.field.starts_with("tag "));
    compared.missing.iter().any(|resource| kinds.contains(&resource.key.kind))
        || compared.kept.values().any(|kept| kinds.contains(&kept.found.kind()) && differs(kept))
}

/// Whether the instance exists, is ready and is running.
fn is_running(context: &CheckContext<'_>, instance: &Reference) -> bool {
    let kept = instance.key().and_then(|key| context.compared.kept.get(key));
    kept.is_some_and(|kept| {
        kept.found.condition == ResourceStatus::Ready
            && matches!(&kept.found.spec, Spec::Instance(instance) if instance.running)
    })
}
