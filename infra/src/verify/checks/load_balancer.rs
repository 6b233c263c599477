//! The check of the targets' health, as the load balancer sees it.
//!
//! An unhealthy target is not reported if another check reports the cause, such as a stopped instance or wrong
//! forwarding. `attributes` checks the load balancer's configuration.

use super::drift::state_finding;
use crate::observed::ResourceStatus;
use crate::plan::MatchedResource;
use crate::resource::{Kind, Reference, Spec};
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::finding::{Finding, Severity};
use crate::verify::snapshot::SnapshotQuery;

/// The resource kinds on the path to a target.
const TARGET_PATH_KINDS: &[Kind] = &[
    Kind::LoadBalancer,
    Kind::Listener,
    Kind::ListenerRule,
    Kind::TargetGroup,
    Kind::Instance,
    Kind::TargetRegistration,
];

pub(super) const CHECKS: &[Check] = &[Check {
    id: "KV-LB-011",
    severity: Severity::High,
    title: "every registered instance is healthy",
    rationale: "The load balancer sends no traffic to an unhealthy target. If all targets are unhealthy, it uses all \
        of them and clients see errors.",
    fix: "kvctl cluster status shows the node's health; kvctl logs shows the cause.",
    example: "target registration kvstore-dev-target-nodes-a1-8080 is unhealthy",
    queries: &[SnapshotQuery::TargetHealth],
    ..Check::base(Topic::LoadBalancer, TARGET_PATH_KINDS, check_target_health)
}];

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
        let is_cause_reported = target_group_drifted
            || (state == UNUSED_STATE && forwarding_drifted)
            || !is_running(context, &desired.instance);
        if is_cause_reported {
            continue;
        }

        let awaits_first_health_check = state == "initial";
        let severity = if awaits_first_health_check { Severity::Low } else { check.severity };
        findings.push(Finding {
            severity,
            ..state_finding(check, kept, "unhealthy", &ResourceDefect::Unhealthy { kept, state })
        });
    }
    findings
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
