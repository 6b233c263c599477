//! The health model: one pure function from the ring and the nodes' reports to a verdict.
//!
//! Every node runs it for `/v1/health` and `/metrics`.
//!
//! `facts` is the input. `quorums` computes read and write availability, also [`without`] the nodes that a
//! rolling restart is about to stop. `nodes`, `failures`, `slowness`, `work`, `zones` and `credentials` find the
//! conditions, and `journal` tracks when each began.

mod credentials;
mod facts;
mod failures;
mod journal;
mod nodes;
mod quorums;
mod slowness;
#[cfg(test)]
mod tests;
mod work;
mod zones;

use std::collections::BTreeMap;

#[doc(hidden)]
pub use credentials::{CredentialTopic, IssuedCertificates, finish_rotation_advice};
pub use facts::{Contact, Facts, Member, Move};
#[doc(hidden)]
pub use failures::WorkFailures;
pub use journal::Journal;
pub use quorums::{Remainder, usable_replicas, without};
#[doc(hidden)]
pub use slowness::Slowness;
pub use work::{HANDOFF_STALL_SECONDS, RESTORE_TOPIC, STALL_SECONDS};

use crate::credentials::CredentialReport;
use crate::types::{Condition, ConditionKind, HealthDocument, NodeHealth, NodeState, Severity, Verdict};

/// The number of warnings that a summary spells out. The rest are only counted.
const MAX_WARNINGS_IN_SUMMARY: usize = 6;

/// Assesses a cluster. The document has no events; a [`Journal`] adds them.
#[must_use]
pub fn assess(facts: &Facts) -> HealthDocument {
    assess_with_details(facts, &NodeDetails::default())
}

/// The details that nodes exchange besides their public reports, by node id.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct NodeDetails {
    /// The slowness that each node has measured.
    pub slowness: BTreeMap<String, Slowness>,
    pub credentials: BTreeMap<String, CredentialReport>,
    /// The failures of each node's own work.
    pub failures: BTreeMap<String, WorkFailures>,
    /// Whether the observer's ring awaits the end of its restore.
    pub is_closed: bool,
}

/// Collects all conditions and derives the cluster's verdict.
#[doc(hidden)]
#[must_use]
pub fn assess_with_details(facts: &Facts, details: &NodeDetails) -> HealthDocument {
    let NodeDetails { slowness: measured, credentials, failures, is_closed } = details;
    let availability_facts = failures::facts_for_availability(facts, failures);
    let (mut availability, next_failure) = quorums::assess_availability(&availability_facts);
    // A node keeps only its first condition of each kind, so the more serious sources come first.
    let mut conditions = failures::store_conditions(facts, failures);
    conditions.extend(without_repeats(nodes::conditions(facts), &conditions));

    // Failing requests get a condition only if neither a lost quorum nor an unreachable node explains them.
    let request_failures = failures::request_conditions(facts, failures);
    let missing_results = failures::missing_results_condition(facts, failures);
    let has_failing_requests = !request_failures.is_empty() || missing_results.is_some();
    let has_write_quorums = availability.unwritable == 0;
    let unexplained_failures =
        if has_write_quorums { without_repeats(request_failures, &conditions) } else { Vec::new() };
    conditions.extend_from_slice(&unexplained_failures);

    conditions.extend(missing_results);
    conditions.extend(work::conditions(facts));
    conditions.extend(is_closed.then(|| work::restore_condition(facts)));
    conditions.extend(failures::gc_condition(facts, failures));
    conditions.extend(zones::shared_zone_condition(facts));
    let credentials = credentials::RingCredentials::new(facts, credentials);
    conditions.extend(credentials.conditions());
    let slow_conditions = without_repeats(slowness::conditions(facts, measured), &conditions);
    conditions.extend_from_slice(&slow_conditions);
    conditions
        .sort_by(|left, right| (left.severity, left.kind, &left.node).cmp(&(right.severity, right.kind, &right.node)));

    let verdict = if !facts.has_ring() || !has_write_quorums {
        Verdict::Unavailable
    } else if *is_closed {
        "no client is served".clone_into(&mut availability.summary);
        Verdict::Unavailable
    } else if credentials.lock_out_clients() {
        "no client that verifies certificates can connect".clone_into(&mut availability.summary);
        Verdict::Unavailable
    } else if failures::lock_out_clients(facts, failures) {
        "requests fail through every node".clone_into(&mut availability.summary);
        Verdict::Unavailable
    } else if has_failing_requests || !quorums::has_connected_quorums(&availability_facts) {
        // The usual summary claims that writes continue, but the nodes without failures may just have no requests.
        "every partition has a quorum of running replicas".clone_into(&mut availability.summary);
        Verdict::Degraded
    } else if conditions.iter().any(|condition| condition.severity == Severity::Warning) {
        Verdict::Degraded
    } else {
        Verdict::Healthy
    };

    let label_overrides: &LabelOverrides<'_> = &[(&slow_conditions, "slow"), (&unexplained_failures, "failing")];
    let mut health = HealthDocument {
        verdict,
        summary: String::new(),
        observer: facts.observer.clone(),
        at: facts.timestamp_seconds_ago(0),
        epoch: facts.epoch,
        replicas: facts.replicas,
        availability,
        next_failure,
        transfers: work::transfers(facts),
        nodes: node_documents(facts, &conditions, label_overrides),
        conditions,
        events: Vec::new(),
    };
    health.summary = summary(&health);
    health
}

/// Drops the conditions whose node already has one of the same kind among the `worse` ones.
fn without_repeats(mut conditions: Vec<Condition>, worse: &[Condition]) -> Vec<Condition> {
    conditions.retain(|it| !worse.iter().any(|worse| worse.kind == it.kind && worse.node == it.node));
    conditions
}

/// Returns the warnings and their effect on reads and writes, one clause each. Empty for a healthy cluster.
/// If a degraded cluster would stop writes after one more node failure, the last clause says so.
#[must_use]
pub fn reasons(health: &HealthDocument) -> Vec<String> {
    if health.verdict == Verdict::Healthy {
        return Vec::new();
    }
    let warnings = health.conditions.iter().filter(|condition| condition.severity == Severity::Warning);
    let mut reasons: Vec<String> = warnings.map(|condition| condition.summary.clone()).collect();
    // One warning over the limit is kept, because "1 more warnings" would not shorten the list.
    if reasons.len() > MAX_WARNINGS_IN_SUMMARY + 1 {
        let more = reasons.drain(MAX_WARNINGS_IN_SUMMARY..).count();
        reasons.push(format!("{more} more warnings"));
    }

    let has_ring = health.epoch > 0;
    if has_ring {
        reasons.push(health.availability.summary.clone());
    }
    if health.verdict == Verdict::Degraded && health.next_failure.node_stops_writes > 0 {
        reasons.push(health.next_failure.summary.clone());
    }
    reasons
}

fn summary(health: &HealthDocument) -> String {
    if health.verdict != Verdict::Healthy {
        return reasons(health).join("; ");
    }
    let nodes = health.nodes.iter().filter(|node| node.in_ring).count();
    let epoch = health.epoch;
    let replicas = health.replicas;
    format!("{nodes} of {nodes} nodes, epoch {epoch}, every partition has {replicas} of {replicas} replicas")
}

/// Conditions that share their kind with others, and the status that they give a node instead of that kind's.
type LabelOverrides<'a> = [(&'a [Condition], &'static str)];

/// Builds one entry per node name. A node that came back without its data has a new id. Its entry shows the
/// new process, with the ring membership of the old id. `overrides` gives the status labels of special conditions.
fn node_documents(facts: &Facts, conditions: &[Condition], overrides: &LabelOverrides<'_>) -> Vec<NodeHealth> {
    let document = |listed_member: &Member| {
        let member = facts.restarted_without_data(listed_member).unwrap_or(listed_member);
        NodeHealth {
            id: member.id.clone(),
            name: member.name.clone(),
            zone: member.zone.clone(),
            api: member.api.clone(),
            version: member.version.clone(),
            state: member.state,
            status: status_label(member, conditions, overrides).to_owned(),
            in_ring: listed_member.in_ring(),
            leaving: listed_member.leaving,
            reachable: member.is_reachable(),
            hints: facts.backlogs_for(member).map(|(_, backlog)| backlog.writes).sum(),
            clock: member.clock,
            report: member.report().cloned(),
        }
    };

    let listed = facts.members.iter().filter(|member| member.in_ring() || facts.is_spare(member));
    let mut nodes: Vec<NodeHealth> = listed.map(document).collect();
    // Compare name lengths first, so that a10 sorts after a9.
    nodes.sort_by_key(|node| (node.zone.clone(), node.name.len(), node.name.clone()));
    nodes
}

/// Returns the status that a member's worst condition gives it. `conditions` must be sorted with the worst first.
fn status_label(member: &Member, conditions: &[Condition], overrides: &LabelOverrides<'_>) -> &'static str {
    let worst = conditions.iter().find(|condition| condition.node.as_ref() == Some(&member.name));
    let quarantined = member.report().is_some_and(|report| report.quarantine.is_some());

    // Conditions such as a slow disk share their kind with a more serious one, so `overrides` gives their labels.
    for (overridden, label) in overrides {
        if worst.is_some_and(|worst| overridden.contains(worst)) {
            return label;
        }
    }
    match worst.map(|condition| condition.kind) {
        Some(ConditionKind::NodeDown) if member.state == NodeState::Left => "stopped",
        Some(ConditionKind::NodeDown) => "dead",
        Some(ConditionKind::NodeUnreachable) if member.state == NodeState::Suspect => "suspect",
        Some(ConditionKind::NodeUnreachable) => "unreachable",
        Some(ConditionKind::DataLost | ConditionKind::Rebuilding) if quarantined => "put aside",
        Some(ConditionKind::DataLost) => "data lost",
        Some(ConditionKind::StoreFailing) => "failing",
        Some(ConditionKind::DiskFull) => "disk full",
        Some(ConditionKind::WrongZone) => "wrong zone",
        Some(ConditionKind::WrongClock) => "wrong clock",
        Some(ConditionKind::Draining) => "draining",
        Some(ConditionKind::Stalled) => "stalled",
        Some(ConditionKind::Rebuilding) => "rebuilding",
        _ if !member.is_reachable() => "unreachable",
        _ => "alive",
    }
}
