//! `GET /v1/health`, and the same assessment as Prometheus samples.
//!
//! The model is `kvnode_api::health`. The status is 200 for every verdict: load balancers use `/readyz` instead.

use http::StatusCode;
use http::request::Parts;

use super::query;
use super::state::Api;
use crate::api::problem::ApiError;
use crate::api::response::{HttpResponse, json};
use crate::api::types::{HealthDocument, Severity, Verdict};
use crate::metrics::MetricSample;
use crate::node::service::NodeService;

/// Returns the cluster's health, with its conditions and advice.
#[cfg_attr(test, utoipa::path(get, path = "/v1/health", operation_id = "health", tag = "cluster", responses(
    (status = 200, description = "The assessment, from reports that all nodes made for this request", body = HealthDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn health<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    Ok(json(StatusCode::OK, &api.node.health().await))
}

pub(super) fn metric_samples(health: &HealthDocument) -> Vec<MetricSample> {
    let gauge =
        |name, help, count: usize| MetricSample::gauge(name, help, f64::from(u32::try_from(count).unwrap_or(u32::MAX)));
    let availability = &health.availability;
    let counts = health.availability.counts;
    let mut samples = vec![
        gauge("partitions_unwritable", "Partitions that refuse new values", availability.unwritable),
        gauge("partitions_at_risk", "Partitions one failure from losing quorum", health.next_failure.node_stops_writes),
    ];

    let states = [
        ("ok", counts.ok),
        ("degraded", counts.degraded),
        ("quorum", counts.quorum),
        ("unavailable", counts.unavailable),
    ];
    for (state, count) in states {
        let help = "Partitions by what their complete, reachable replicas allow, as this node sees it";
        samples.push(gauge("partitions", help, count).with("state", state));
    }

    let verdicts =
        [("healthy", Verdict::Healthy), ("degraded", Verdict::Degraded), ("unavailable", Verdict::Unavailable)];
    for (name, verdict) in verdicts {
        let help = "1 for this node's verdict on the cluster";
        samples.push(gauge("health", help, usize::from(health.verdict == verdict)).with("verdict", name));
    }

    for condition in &health.conditions {
        let severity = if condition.severity == Severity::Warning { "warning" } else { "notice" };
        let sample = gauge("health_condition", "1 for each condition of the cluster that this node sees", 1);
        let peer = condition.node.as_deref().unwrap_or_default();
        let kind = condition.topic.as_deref().unwrap_or(condition.kind.name());
        samples.push(sample.with("kind", kind).with("severity", severity).with("peer", peer));
    }

    for transfer in &health.transfers {
        let pending = transfer.total.saturating_sub(transfer.done.unwrap_or(0));
        let help = "Partitions that a node still has to copy in a rebuild or a move";
        samples.push(gauge("transfer_pending_partitions", help, pending).with("peer", &transfer.node));
    }

    samples.extend(super::backup::metric_samples(health));
    samples
}
