//! Verifies that the existing resources allow exactly the intended traffic and otherwise match the specification.
//!
//! [`verify`] is pure: it takes the intent (`Network`), its resources (`desired`) and a [`Snapshot`] of what exists,
//! and returns a [`VerifyReport`] with evidence. Rules are compared as sets of packets, not row by row; everything else
//! uses the planner's differences. What could not be read is unknown, never a pass. This module does not call AWS or
//! fix anything.

pub mod baseline;
pub mod check;
mod checks;
mod defects;
#[doc(hidden)]
pub mod diagram;
pub mod explanation;
pub mod exposure;
pub mod finding;
pub mod fix;
mod layers;
pub mod local;
#[doc(hidden)]
pub mod matrix;
pub mod owner;
pub mod render;
pub mod snapshot;
pub mod terraform;
#[cfg(test)]
pub(crate) mod tests;
pub mod undo;
pub mod waive;

use std::cell::OnceCell;
use std::collections::BTreeSet;

pub use layers::paths::{FlowBlockage, NetworkLayer, ReachabilityRow, reachability_matrix};
use layers::trace::PacketTracer;

use self::check::{Check, CheckContext, FindingCache, Topic};
use self::defects::UndeterminedReason;
use self::finding::{
    CheckOutcome, CheckResult, Finding, FindingStatus, FindingSubject, Severity, VerifyReport, VerifyVerdict,
};
use self::snapshot::Snapshot;
use crate::network::Network;
use crate::observed::ObservedCluster;
use crate::plan::{Plan, ResourceComparison};
use crate::resource::{DesiredResource, MANAGED_BY};

/// Returns all checks of a cluster on AWS.
pub fn checks() -> impl Iterator<Item = &'static Check> {
    checks::all()
}

/// Returns the plan that restores the desired state, whichever engine manages it. Repairs select their steps from it.
#[must_use]
pub fn plan_drift_repair(desired: &[DesiredResource], snapshot: &Snapshot) -> Plan {
    Plan::between(&with_observed_manager(desired, &snapshot.observed), &snapshot.observed)
}

/// Returns all checks, plus the expired-waiver check, which a report can also name.
pub fn explainable_checks() -> impl Iterator<Item = &'static Check> {
    checks().chain(std::iter::once(&waive::EXPIRED))
}

/// Runs the AWS cluster checks in the given topics.
#[must_use]
pub fn verify(
    network: &Network,
    desired: &[DesiredResource],
    snapshot: &Snapshot,
    topics: &BTreeSet<Topic>,
) -> VerifyReport {
    let desired = with_observed_manager(desired, &snapshot.observed);
    let drift = Plan::between(&desired, &snapshot.observed);
    let compared = ResourceComparison::of(&desired, &snapshot.observed);
    let context = CheckContext {
        network,
        desired: &desired,
        snapshot,
        drift: &drift,
        compared: &compared,
        topics,
        memo: FindingCache::default(),
    };

    let mut findings = Vec::new();
    let mut checked = Vec::new();
    let absent = checks::is_absent(&context);
    // In an existing VPC, the owner's checks replace those of routes and ACLs, so any such topic selects them.
    let owners_part = network.vpc_id().is_some() && topics.iter().copied().any(checks::vpc_owner::is_network_topic);
    let chosen = |check: &&Check| match checks::vpc_owner::is_vpc_owner_check(check) {
        true => owners_part,
        // This check is about interface endpoints, which the cluster needs only with `nat: none`.
        false if check.id == "KV-NET-015" && !network.is_offline() => false,
        false => topics.contains(&check.topic) || checks::is_always_run(check),
    };

    for check in checks::all().filter(chosen) {
        // If the cluster does not exist, only that is reported.
        let should_run =
            (!absent && checks::vpc_owner::is_check_applicable(check, network)) || checks::is_always_run(check);
        let (outcome, found) = if should_run { run(check, &context) } else { (CheckOutcome::Skipped, Vec::new()) };
        let id = check.id.to_owned();
        let title = check.title.to_owned();
        checked.push(CheckResult { id, title, outcome, findings: found.len() });
        findings.extend(found);
    }

    // Tracing covers only the cluster's own subnets.
    if network.vpc_id().is_none() {
        trace_witnesses(&context, &mut findings);
    }

    let mut report = VerifyReport { verdict: VerifyVerdict::Pass, checks: checked, findings };
    report.sort_and_update_verdict();
    report
}

/// Traces each witness end to end, because another layer may still block a packet that one layer allows.
fn trace_witnesses(context: &CheckContext<'_>, findings: &mut [Finding]) {
    let tracer = OnceCell::new();
    for Finding { witness, because, .. } in findings {
        let Some(witness) = witness else { continue };
        let Some(packet) = &witness.packet else { continue };
        let stopped = tracer.get_or_init(|| PacketTracer::of(context)).trace(packet);
        witness.arrives = stopped.as_ref().map(|stopped| witness.passes && stopped.is_ok());
        witness.stopped_by = match stopped {
            Some(Err(by)) => Some(by),
            Some(Ok(())) if !witness.passes => because.first().cloned(),
            _ => None,
        };
    }
}

/// Sets the desired `ManagedBy` tag to the observed one if all resources agree. The tag check reports disagreement.
fn with_observed_manager(desired: &[DesiredResource], observed: &ObservedCluster) -> Vec<DesiredResource> {
    let managers: BTreeSet<&String> = observed.found.iter().filter_map(|found| found.tags.get(MANAGED_BY)).collect();
    let mut desired = desired.to_vec();
    if let (1, Some(manager)) = (managers.len(), managers.first()) {
        for tag in desired.iter_mut().filter_map(|resource| resource.tags.get_mut(MANAGED_BY)) {
            tag.clone_from(manager);
        }
    }
    desired
}

fn run(check: &Check, context: &CheckContext<'_>) -> (CheckOutcome, Vec<Finding>) {
    let hidden = unobserved_input_findings(check, context);
    if !hidden.is_empty() {
        return (CheckOutcome::Unknown, hidden);
    }
    let surroundings = &context.snapshot.surroundings;
    let lacks_data = check.queries.iter().any(|query| !surroundings.was_taken(*query));
    if lacks_data {
        return (CheckOutcome::Skipped, Vec::new());
    }
    let found = checks::run(check, context);
    let outcome = if found.iter().any(|one| one.status == FindingStatus::Fail && one.severity > Severity::Info) {
        CheckOutcome::Fail
    } else if found.iter().any(|one| one.status == FindingStatus::Unknown) {
        CheckOutcome::Unknown
    } else {
        CheckOutcome::Pass
    };
    (outcome, found)
}

/// Returns an unknown finding for each input of the check that could not be observed.
fn unobserved_input_findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let observed = &context.snapshot.observed;
    let kinds = observed.unseen.iter().filter(|one| one.kinds.iter().any(|kind| check.kinds.contains(kind)));
    let kinds = kinds.map(|one| (one.action.as_str(), one.reason.as_str(), one.permission));
    let queries = context.snapshot.surroundings.unseen.iter().filter(|one| check.queries.contains(&one.query));
    let queries = queries.map(|one| (one.action.as_str(), one.reason.as_str(), true));
    let finding = |(action, reason, refused): (&str, &str, bool)| {
        let unknown = if refused {
            UndeterminedReason::Refused { action, reason }
        } else {
            UndeterminedReason::NotYet { reason }
        };
        let resource = FindingSubject { kind: None, id: action.to_owned(), name: String::new() };
        check.finding(resource, &[format!("unseen/{action}")], &unknown)
    };
    kinds.chain(queries).map(finding).collect()
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{
    FlowBlockage as Stop, NetworkLayer as Layer, ReachabilityRow as Row, explainable_checks as explained,
    plan_drift_repair as drift, reachability_matrix as matrix,
};
