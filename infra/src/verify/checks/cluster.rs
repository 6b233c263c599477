//! Checks that the cluster exists, that no resource has failed, that all are ready, and that its alarms are intact.
//!
//! No other check repeats these failures. The existence check runs with every topic; otherwise a single topic would
//! pass for a cluster that does not exist.

use super::drift::{check_drift, is_cluster_absent, state_finding};
use super::owners::{self, DriftOwner};
use crate::observed::ResourceStatus;
use crate::resource::Kind;
use crate::verify::check::{Check, CheckContext, Topic};
use crate::verify::defects::ResourceDefect;
use crate::verify::finding::{Finding, FindingSubject, Severity};

/// The id of the check that the cluster exists.
pub(super) const EXISTENCE_CHECK_ID: &str = "KV-CLUSTER-003";

const BASE_CHECK: Check = Check::base(Topic::Cluster, &Kind::ALL, check_failed_resources);

pub(super) const CHECKS: &[Check] = &[
    Check {
        id: "KV-CLUSTER-001",
        severity: Severity::High,
        title: "no resource of the cluster is in a failed state",
        rationale: "A failed resource does not recover by itself; it must be replaced.",
        fix: "kvctl verify cluster --fix replaces it; a volume is kept, because it may hold data.",
        example: "load balancer kvstore-dev-alb failed: provisioning failed",
        ..BASE_CHECK
    },
    Check {
        id: "KV-CLUSTER-002",
        severity: Severity::Low,
        title: "every resource of the cluster is ready",
        rationale: "A resource that is still being created may yet fail, and it blocks the resources that depend on it.",
        fix: "Wait, then verify again; kvctl cluster up waits and shows the progress.",
        example: "load balancer kvstore-dev-alb is not ready yet: provisioning",
        run: check_pending_resources,
        ..BASE_CHECK
    },
    Check {
        id: "KV-CLUSTER-003",
        severity: Severity::High,
        title: "the cluster exists",
        rationale: "No other check can run if the cluster does not exist.",
        fix: "kvctl cluster up creates it. If it should already exist, check the account, region, project and \
            environment.",
        example: "the cluster kvstore-dev does not exist",
        kinds: &[Kind::Vpc],
        run: check_cluster_exists,
        ..BASE_CHECK
    },
    Check {
        id: "KV-CLUSTER-004",
        severity: Severity::High,
        title: "with alerts, every alarm is in place and the address is subscribed",
        rationale: "Nobody learns of a failure whose alarm was deleted, muted or changed, or has no recipient.",
        fix: "kvctl verify cluster --fix restores the alarms, and asks the address to confirm again.",
        example: "alarm kvstore-dev-alarm-a1-ready does not exist",
        kinds: &[Kind::Topic, Kind::Alarm],
        run: check_drift,
        ..BASE_CHECK
    },
];

fn check_failed_resources(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for kept in context.compared.kept.values() {
        if let ResourceStatus::Failed { reason } = &kept.found.condition
            && owners::failed_resource_owner(kept.found.kind()) == DriftOwner::Check(check.id)
        {
            let finding = state_finding(check, kept, "failed", &ResourceDefect::Failed { kept, reason });
            findings.push(Finding { desired: vec![kept.resource.key.clone()], ..finding });
        }
    }
    findings
}

/// Reports resources that AWS is still creating or updating.
fn check_pending_resources(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    let pending = context.compared.kept.values().filter_map(|kept| match &kept.found.condition {
        ResourceStatus::Pending { state } => {
            Some(state_finding(check, kept, "pending", &ResourceDefect::Pending { kept, state }))
        }
        _ => None,
    });
    pending.collect()
}

fn check_cluster_exists(check: &Check, context: &CheckContext<'_>) -> Vec<Finding> {
    if !is_cluster_absent(context) {
        return Vec::new();
    }
    let cluster = context.network.cluster();
    // All that is left of an absent cluster are the resources that `down` retains for their data.
    let retained_count = context.compared.kept.len();
    let defect = ResourceDefect::NoCluster { cluster, with_data: retained_count };
    let subject = FindingSubject { kind: None, id: "(missing)".to_owned(), name: cluster.to_owned() };
    vec![check.finding(subject, &[cluster], &defect)]
}
