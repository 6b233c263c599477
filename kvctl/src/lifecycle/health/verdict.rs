//! Adds what only this machine can see to the cluster's own verdict: the processes that it manages, and their layout.
//!
//! The nodes know that b1 does not respond; kvctl knows that its process is gone. It can sharpen a condition or add a
//! warning, but never removes one. If no node responds, the processes are all there is. It is pure.

use std::collections::{BTreeMap, BTreeSet};

use infra::processes::{ObservedProcess, ProcessHealth};
use infra::topology::NodeName;
use kvnode_api::health;
use kvnode_api::types::{self, Advice, Condition, ConditionKind, HealthDocument, Severity};
use serde::Serialize;

/// The cluster's verdict, or that it was stopped on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StatusVerdict {
    Healthy,
    Degraded,
    Unavailable,
    Stopped,
}

impl StatusVerdict {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Healthy => "HEALTHY",
            Self::Degraded => "DEGRADED",
            Self::Unavailable => "UNAVAILABLE",
            Self::Stopped => "STOPPED",
        }
    }
}

/// The cluster's health verdict as kvctl reports it.
#[derive(Debug, Clone)]
pub(crate) struct HealthEvaluation {
    pub(crate) verdict: StatusVerdict,
    /// False if no node responded, although some may be running.
    pub(crate) certain: bool,
    /// The reasons for the verdict; empty for a healthy cluster.
    pub(crate) reasons: Vec<String>,
    /// The cluster's health document; `None` if no node responded.
    pub(crate) health: Option<HealthDocument>,
}

/// Combines the nodes' assessment, or the reason that there is none, with the state of their processes.
pub(crate) fn evaluate(
    health: Result<HealthDocument, String>,
    processes: &BTreeMap<NodeName, ObservedProcess>,
) -> HealthEvaluation {
    let mut health = match health {
        Ok(health) => health,
        Err(request_error) => return evaluate_from_processes(request_error, processes),
    };
    for (name, observed) in processes {
        add_process(&mut health, name.as_str(), observed);
    }

    health.conditions.sort_by_key(|condition| condition.severity);
    if health.conditions.iter().any(|condition| condition.severity == Severity::Warning) {
        // A warning degrades a healthy cluster. A worse verdict is greater, so it stays.
        health.verdict = health.verdict.max(types::Verdict::Degraded);
    }
    let verdict = match health.verdict {
        types::Verdict::Healthy => StatusVerdict::Healthy,
        types::Verdict::Degraded => StatusVerdict::Degraded,
        types::Verdict::Unavailable => StatusVerdict::Unavailable,
    };
    HealthEvaluation { verdict, certain: true, reasons: health::reasons(&health), health: Some(health) }
}

/// Derives the verdict from the processes alone, after the request for the nodes' health has failed.
fn evaluate_from_processes(request_error: String, processes: &BTreeMap<NodeName, ObservedProcess>) -> HealthEvaluation {
    let is_stopped =
        |observed: &ObservedProcess| matches!(observed, ObservedProcess::Stopped | ObservedProcess::Absent);
    if !processes.is_empty() && processes.values().all(is_stopped) {
        let reasons = vec!["every node is stopped".to_owned()];
        return HealthEvaluation { verdict: StatusVerdict::Stopped, certain: true, reasons, health: None };
    }

    let mut reasons: Vec<String> =
        processes.iter().filter_map(|(name, process)| process_problem(name.as_str(), process)).collect();
    // The request's error adds nothing if every process has a known problem, unless it reports an expired certificate.
    let is_unexplained = processes.is_empty() || reasons.len() < processes.len();
    if is_unexplained || super::certificates::reports_expiry(&request_error) {
        reasons.push(request_error);
    }

    // The verdict is certain only if all processes are gone, because a running one may be serving other clients.
    let certain = !processes.is_empty() && processes.values().all(is_gone);
    HealthEvaluation { verdict: StatusVerdict::Unavailable, certain, reasons, health: None }
}

/// Raises the nodes' notice about replicas in a shared zone to a warning if the layout has an unused zone. The nodes
/// accept sharing because they know of no other zone.
pub(crate) fn warn_of_unused_zones(health: &mut HealthDocument, layout_zones: &BTreeSet<&str>) {
    let used_zones: BTreeSet<&str> = health.nodes.iter().map(|node| node.zone.as_str()).collect();
    let uses_all_zones = used_zones.len() >= layout_zones.len();
    // The placement of the replicas is not final while partitions move.
    let is_rebalancing = health.conditions.iter().any(|condition| condition.kind == ConditionKind::Moving);
    if uses_all_zones || is_rebalancing {
        return;
    }

    let unused = layout_zones.difference(&used_zones).copied().collect::<Vec<_>>().join(", ");
    let is_shared_zone_notice = |condition: &&mut Condition| {
        condition.kind == ConditionKind::SharedZone && condition.severity == Severity::Notice
    };
    if let Some(shared) = health.conditions.iter_mut().find(is_shared_zone_notice) {
        shared.severity = Severity::Warning;
        shared.cause = format!("the layout has zone {unused}, but the ring has no node there");
        shared.advice = Advice { action: "use all zones".to_owned(), commands: vec!["kvctl cluster up".to_owned()] };
    }
}

/// Adds a problem of a node's process to `health`: to the condition that reports the node down, or else as a new one.
fn add_process(health: &mut HealthDocument, name: &str, observed: &ObservedProcess) {
    let Some(summary) = process_problem(name, observed) else { return };
    let action = if is_gone(observed) { format!("start {name}") } else { format!("bring {name} back under control") };
    let advice = Advice { action, commands: vec!["kvctl cluster up".to_owned()] };

    let reports_node_down = |condition: &&mut Condition| {
        condition.node.as_deref() == Some(name)
            && matches!(condition.kind, ConditionKind::NodeDown | ConditionKind::NodeUnreachable)
    };
    if let Some(condition) = health.conditions.iter_mut().find(reports_node_down) {
        condition.summary = summary;
        if is_gone(observed) {
            condition.advice = advice;
        }
        return;
    }

    add_node_condition(health, name, summary, advice);
}

/// Adds a condition for a problem of the node `name` that only this machine has seen.
fn add_node_condition(health: &mut HealthDocument, name: &str, summary: String, advice: Advice) {
    // A warning degrades the verdict, which a node outside a formed ring must not do.
    let is_ring_unformed = health.epoch == 0;
    let is_in_ring = health.nodes.iter().any(|node| node.name == name && node.in_ring);
    let affects_verdict = is_ring_unformed || is_in_ring;
    let (severity, cause) = if affects_verdict {
        (Severity::Warning, "seen from this machine")
    } else {
        (Severity::Notice, "it is not in the ring, but still in this machine's layout of the cluster")
    };
    let node = Some(name.to_owned());
    let since = health.at.clone();
    let kind = ConditionKind::Other;
    health.conditions.push(Condition {
        kind,
        topic: None,
        severity,
        node,
        summary,
        cause: cause.to_owned(),
        since,
        advice,
    });
}

fn is_gone(observed: &ObservedProcess) -> bool {
    matches!(
        observed,
        ObservedProcess::Absent
            | ObservedProcess::Stopped
            | ObservedProcess::Died { .. }
            | ObservedProcess::ForeignPid { .. }
    )
}

/// Describes the problem with a process. Returns `None` if it responds, because it then reports its own health.
fn process_problem(name: &str, observed: &ObservedProcess) -> Option<String> {
    Some(match observed {
        ObservedProcess::Absent | ObservedProcess::Stopped => format!("{name} is stopped"),
        ObservedProcess::Died { pid } => format!("{name} is down (its process {pid} is gone)"),
        ObservedProcess::ForeignPid { pid, program: binary } => {
            format!("{name} is down (its pid {pid} is {binary} now)")
        }
        ObservedProcess::NotSeen { why } => format!("{name} could not be inspected: {why}"),
        ObservedProcess::Unrecorded { pid } => format!("{name} runs as pid {pid}, which kvctl has no record of"),
        ObservedProcess::Running { pid, health: ProcessHealth::Silent, .. } => {
            format!("{name} (pid {pid}) does not answer")
        }
        ObservedProcess::Running { .. } => return None,
    })
}

/// Returns the state of a process in one word, or `None` if the state that the cluster reports should be shown.
pub(crate) fn process_state(observed: &ObservedProcess) -> Option<&'static str> {
    match observed {
        ObservedProcess::Absent | ObservedProcess::Stopped => Some("stopped"),
        ObservedProcess::Died { .. } | ObservedProcess::ForeignPid { .. } => Some("dead"),
        ObservedProcess::NotSeen { .. } => Some("unknown"),
        ObservedProcess::Running { health: ProcessHealth::Silent, .. } => Some("silent"),
        ObservedProcess::Running { .. } | ObservedProcess::Unrecorded { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kvnode_api::types::NodeState;

    use super::*;
    use crate::lifecycle::health::samples::assessed;

    fn running(health: ProcessHealth) -> ObservedProcess {
        ObservedProcess::Running { pid: 7, age: Duration::from_secs(60), health, drift: Vec::new() }
    }

    fn reported(health: Result<HealthDocument, String>, processes: &[(&str, ObservedProcess)]) -> String {
        let processes = processes.iter().map(|(name, observed)| (name.parse().expect("a name"), observed.clone()));
        let evaluation = evaluate(health, &processes.collect());
        let doubt = if evaluation.certain { "" } else { "?" };
        format!("{}{doubt} {}", evaluation.verdict.label(), evaluation.reasons.join("; "))
    }

    #[test]
    fn process_state_refines_node_verdict() {
        let (healthy, degraded) = (|| Ok(assessed(NodeState::Alive)), || Ok(assessed(NodeState::Dead)));
        assert_eq!(reported(healthy(), &[("a1", running(ProcessHealth::Ready))]), "HEALTHY ");
        assert_eq!(
            reported(degraded(), &[("a1", ObservedProcess::Died { pid: 41 })]),
            "DEGRADED a1 is down (its process 41 is gone); reads and writes continue; \
             one more failure would stop 16 of 16 partitions"
        );
        assert!(reported(degraded(), &[("a1", running(ProcessHealth::Ready))]).starts_with("DEGRADED a1 is down; "));
        assert_eq!(
            reported(healthy(), &[("b1", ObservedProcess::Unrecorded { pid: 9 })]),
            "DEGRADED b1 runs as pid 9, which kvctl has no record of; reads and writes continue"
        );
        assert_eq!(
            reported(healthy(), &[("a2", ObservedProcess::Died { pid: 9 })]),
            "HEALTHY ",
            "it was removed from the ring"
        );
    }

    #[test]
    fn verdict_uses_process_state_when_no_node_responds() {
        let of = |a1, b1| reported(Err("401".to_owned()), &[("a1", a1), ("b1", b1)]);
        assert_eq!(of(ObservedProcess::Stopped, ObservedProcess::Absent), "STOPPED every node is stopped");
        let died = ObservedProcess::Died { pid: 9 };
        assert_eq!(of(ObservedProcess::Stopped, died), "UNAVAILABLE a1 is stopped; b1 is down (its process 9 is gone)");
        assert_eq!(
            of(running(ProcessHealth::Silent), running(ProcessHealth::Ready)),
            "UNAVAILABLE? a1 (pid 7) does not answer; 401"
        );
        assert_eq!(reported(Err("refused".to_owned()), &[]), "UNAVAILABLE? refused", "no process was seen");
    }
}
