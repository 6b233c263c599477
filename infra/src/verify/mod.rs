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
pub mod diagram;
pub mod explanation;
pub mod exposure;
pub mod extent;
pub mod finding;
pub mod fix;
mod layers;
pub mod local;
pub mod matrix;
pub mod owner;
pub mod render;
pub mod snapshot;
pub mod terraform;
#[cfg(test)]
pub(crate) mod tests;
pub mod undo;
pub mod waive;
mod xml;

use std::collections::BTreeSet;

use layers::delivery::Fate;
pub use layers::paths::reachability_matrix;
#[cfg(test)]
pub(crate) use layers::paths::{NetworkLayer, ReachabilityRow};

use self::check::{Check, CheckContext, FindingCache, Topic};
use self::defects::UndeterminedReason;
use self::finding::{CheckOutcome, CheckResult, Finding, FindingSubject, VerifyReport, VerifyVerdict};
use self::snapshot::{Snapshot, SnapshotQuery, UnseenQuery};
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
    let mut results = Vec::new();
    let is_cluster_absent = checks::is_absent(&context);
    for check in checks::all().filter(|check| is_selected(check, network, topics)) {
        // A selected check that cannot apply is listed as skipped. If the cluster does not exist, that is every check
        // but the one that reports its absence.
        let is_applicable = !is_cluster_absent && checks::vpc_owner::is_check_applicable(check, network);
        let should_run = is_applicable || checks::is_always_run(check);
        let (outcome, found) = if should_run { run(check, &context) } else { (CheckOutcome::Skipped, Vec::new()) };
        let id = check.id.to_owned();
        let title = check.title.to_owned();
        results.push(CheckResult { id, title, outcome, findings: found.len() });
        findings.extend(found);
    }

    trace_witnesses(&context, &mut findings);

    let mut report = VerifyReport { verdict: VerifyVerdict::Pass, checks: results, findings, suppressed: Vec::new() };
    report.sort_and_update_verdict();
    report
}

/// Whether a report about these topics lists the check.
fn is_selected(check: &Check, network: &Network, topics: &BTreeSet<Topic>) -> bool {
    // In an existing VPC, the owner's checks replace those of routes and ACLs, so any such topic selects them.
    if checks::vpc_owner::is_vpc_owner_check(check) {
        return network.vpc_id().is_some() && topics.iter().copied().any(checks::vpc_owner::is_network_topic);
    }
    // This check is about interface endpoints, which only an offline cluster (`nat: none`) needs.
    if check.id == "KV-NET-015" && !network.is_offline() {
        return false;
    }
    topics.contains(&check.topic) || checks::is_always_run(check)
}

/// Traces each witness end to end, because another layer may still block a packet that one layer allows.
fn trace_witnesses(context: &CheckContext<'_>, findings: &mut [Finding]) {
    for Finding { witness, because, .. } in findings {
        let Some(witness) = witness.as_mut().filter(|witness| witness.arrives.is_none()) else { continue };
        let Some(packet) = &witness.packet else { continue };
        let fate = context.reachability().delivery.trace(packet);
        witness.arrives = match fate {
            Fate::Arrives => Some(witness.passes),
            Fate::Dropped(_) => Some(false),
            Fate::Unknown => None,
        };
        witness.stopped_by = match fate {
            Fate::Dropped(blocker) => Some(blocker),
            // The trace found no obstacle, but the check did, so the resource that the finding blames is named.
            Fate::Arrives if !witness.passes => because.first().cloned(),
            _ => None,
        };
    }
}

/// Sets the desired `ManagedBy` tag to the observed one if all resources agree. The tag check reports disagreement.
fn with_observed_manager(desired: &[DesiredResource], observed: &ObservedCluster) -> Vec<DesiredResource> {
    let managers: BTreeSet<&String> = observed.found.iter().filter_map(|found| found.tags.get(MANAGED_BY)).collect();
    let mut desired = desired.to_vec();
    if managers.len() == 1
        && let Some(manager) = managers.first()
    {
        for tag in desired.iter_mut().filter_map(|resource| resource.tags.get_mut(MANAGED_BY)) {
            tag.clone_from(manager);
        }
    }
    desired
}

/// Runs a check if all its inputs were observed. Informational findings do not fail it.
fn run(check: &Check, context: &CheckContext<'_>) -> (CheckOutcome, Vec<Finding>) {
    let unobserved = unobserved_input_findings(check, context);
    if !unobserved.is_empty() {
        return (CheckOutcome::Unknown, unobserved);
    }
    let surroundings = &context.snapshot.surroundings;

    // A query that failed was reported above. One that the snapshot never made only skips the check.
    let lacks_data = check.queries.iter().any(|query| !surroundings.was_taken(*query));
    if lacks_data {
        return (CheckOutcome::Skipped, Vec::new());
    }
    let mut findings = checks::run(check, context);
    findings.extend(denied_query_findings(check, check.optional_queries, context));
    (CheckOutcome::of(&findings), findings)
}

/// Returns an unknown finding for each input of the check that could not be observed.
fn unobserved_input_findings(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for unseen in &context.snapshot.observed.unseen {
        if unseen.kinds.iter().any(|kind| check.kinds.contains(kind)) {
            let reason = if unseen.permission {
                UndeterminedReason::Refused { action: &unseen.action, reason: &unseen.reason }
            } else {
                UndeterminedReason::NotYet { reason: &unseen.reason }
            };
            findings.push(unseen_finding(check, &unseen.action, &reason));
        }
    }
    findings.extend(denied_query_findings(check, check.queries, context));
    findings
}

fn denied_query_findings(check: &Check, queries: &[SnapshotQuery], context: &CheckContext<'_>) -> Vec<Finding> {
    let denied = context.snapshot.surroundings.unseen.iter().filter(|unseen| queries.contains(&unseen.query));
    let finding = |UnseenQuery { action, reason, .. }: &UnseenQuery| {
        unseen_finding(check, action, &UndeterminedReason::Refused { action, reason })
    };
    denied.map(finding).collect()
}

fn unseen_finding(check: &Check, action: &str, reason: &UndeterminedReason<'_>) -> Finding {
    let resource = FindingSubject { kind: None, id: action.to_owned(), name: String::new() };
    check.finding(resource, &[format!("unseen/{action}")], reason)
}
