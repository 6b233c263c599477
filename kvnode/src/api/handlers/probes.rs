//! Health probes, metrics, the version and the OpenAPI description.
//!
//! `/livez` reports whether a restart would help, and `/readyz` whether the node wants traffic; both use etcd's format.
//! They and `/version` need no token, so they reveal nothing sensitive.

use http::StatusCode;
use http::request::Parts;

use super::state::Api;
use super::{health, query, quorum};
use crate::api::problem::ApiError;
use crate::api::response::{HttpResponse, json, with_content_type};
use crate::api::types::VersionDocument;
use crate::metrics::MetricSample;
use crate::node::operation::MemberState;
use crate::node::service::{ClusterView, NodeService, NodeView, ProbeCheck};

/// The content type of OpenMetrics text, which Prometheus requests.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";

/// Liveness probe; never fails because of a peer.
#[cfg_attr(test, utoipa::path(get, path = "/livez", operation_id = "livez", tag = "probes", params(super::openapi::Verbose), security(()),
    responses(
    (status = 200, description = "`ok`, or one line per check", body = String),
    (status = 503, description = "The node is failing and a restart may help; one line per check", body = String))))]
pub(super) fn livez<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    let verbose = query::parse_probe(parts.uri.query())?;
    Ok(probe_response("livez", &api.node.liveness(), verbose))
}

/// Readiness probe: whether the node can serve requests.
#[cfg_attr(test, utoipa::path(get, path = "/readyz", operation_id = "readyz", tag = "probes", params(super::openapi::Verbose), security(()),
    responses(
    (status = 200, description = "`ok`, or one line per check", body = String),
    (status = 503, description = "The node is not ready for requests; one line per check", body = String))))]
pub(super) fn readyz<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    let query::ReadinessQuery { verbose, excluded } = query::ReadinessQuery::parse(parts.uri.query())?;
    let mut checks = api.node.readiness();

    // The node lists a quorum check only if its own operations are failing. Otherwise the quorum is checked here, from
    // the members' liveness.
    let has_quorum_check = checks.iter().any(|check| check.name == "quorum");
    let wants_quorum_check = excluded != Some("quorum");
    if wants_quorum_check && !has_quorum_check {
        let quorum = quorum::check(&api.node.view());
        let is_worth_listing = verbose || quorum.failure.is_some();
        if is_worth_listing {
            checks.push(quorum);
        }
    }
    checks.retain(|check| Some(check.name) != excluded);
    Ok(probe_response("readyz", &checks, verbose))
}

fn probe_response(name: &str, checks: &[ProbeCheck], verbose: bool) -> HttpResponse {
    let failed = checks.iter().any(|check| check.failure.is_some());
    let status = if failed { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    if !failed && !verbose {
        return with_content_type(status, TEXT, "ok");
    }
    let mut text: String = checks.iter().map(format_check).collect();
    text += &format!("{name} check {}\n", if failed { "failed" } else { "passed" });
    with_content_type(status, TEXT, text)
}

fn format_check(check: &ProbeCheck) -> String {
    match &check.failure {
        None => format!("[+]{} ok\n", check.name),
        Some(reason) => format!("[-]{} failed: {reason}\n", check.name),
    }
}

/// Returns all metrics.
#[cfg_attr(test, utoipa::path(get, path = "/metrics", operation_id = "metrics", tag = "probes", responses(
    (status = 200, description = "OpenMetrics text", body = String, content_type = "application/openmetrics-text"),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn metrics<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let mut samples = cluster_samples(&api.node.view());
    samples.extend(health::metric_samples(&api.node.last_health()));
    samples.extend(api.shared.samples());
    Ok(with_content_type(StatusCode::OK, METRICS_TYPE, api.shared.metrics.encode(samples)))
}

/// Returns this release from the mark by which kvctl recognizes a binary that it cannot run.
fn release() -> &'static str {
    // Hidden from the optimiser, which would otherwise drop the rest of the mark from the binary.
    let mark = std::hint::black_box(concat!("<kvnode release ", env!("CARGO_PKG_VERSION"), ">"));
    mark.trim_start_matches("<kvnode release ").trim_end_matches('>')
}

/// Returns the version.
#[cfg_attr(test, utoipa::path(get, path = "/version", operation_id = "version", tag = "probes", security(()), responses(
    (status = 200, description = "Build and version information", body = VersionDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn version(parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let document = VersionDocument { name: "kvnode".to_owned(), version: release().to_owned() };
    Ok(json(StatusCode::OK, &document))
}

/// Returns this OpenAPI description.
#[cfg_attr(test, utoipa::path(get, path = "/openapi.json", operation_id = "openapi", tag = "probes", responses(
    (status = 200, description = "OpenAPI 3.1", body = Object),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn openapi(parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    Ok(with_content_type(StatusCode::OK, "application/json", include_str!("../../../../docs/openapi.json")))
}

/// Converts the cluster view to metrics at scrape time.
pub(super) fn cluster_samples(view: &ClusterView) -> Vec<MetricSample> {
    let local = &view.local;
    let mut samples = vec![
        MetricSample::gauge("ring_epoch", "Current ring epoch; 0 without a ring", as_f64(view.epoch.0)),
        MetricSample::gauge("store_bytes", "Bytes of the store on disk", as_f64(local.store_bytes)),
        MetricSample::gauge("store_records", "Records in the store, tombstones included", as_f64(local.records)),
        MetricSample::gauge("hints_bytes", "Bytes of all hints held", as_f64(local.hint_bytes)),
        MetricSample::gauge(
            "gossip_health_score",
            "Lifeguard health score; 0 is healthy",
            f64::from(local.health_score),
        ),
        MetricSample::gauge("draining", "1 while the node is draining", f64::from(u8::from(local.draining))),
        MetricSample::gauge("uptime_seconds", "Seconds since start", as_f64(local.uptime_seconds)),
    ];

    if let Some(disk) = local.disk {
        samples.extend([
            MetricSample::gauge("disk_free_bytes", "Free bytes of the store's file system", as_f64(disk.free_bytes)),
            MetricSample::gauge("disk_size_bytes", "Size of the store's file system", as_f64(disk.size_bytes)),
        ]);
    }
    for node in view.nodes.iter().filter(|node| node.id != view.this) {
        let help = "Hints held for a node";
        samples.push(MetricSample::gauge("hints_pending", help, as_f64(node.hints)).with("peer", node.name.as_str()));
    }

    samples.extend(member_samples(view));
    samples
}

fn member_samples(view: &ClusterView) -> Vec<MetricSample> {
    let mut counts = std::collections::BTreeMap::<(&str, MemberState), u32>::new();
    // Gossip remembers a dead node for days after the ring has dropped it. Counting it would keep an alert firing.
    let has_ring = view.epoch.0 > 0;
    let removed = |node: &NodeView| has_ring && !node.in_ring && node.state == MemberState::Dead;
    for node in view.nodes.iter().filter(|node| !removed(node)) {
        *counts.entry((node.zone.as_str(), node.state)).or_default() += 1;
    }
    let sample = |((zone, state), count): ((&str, MemberState), u32)| {
        let help = "Members by state and zone, as this node sees them";
        MetricSample::gauge("members", help, f64::from(count)).with("state", state.name()).with("zone", zone)
    };
    counts.into_iter().map(sample).collect()
}

/// Exact up to 2^53, which no count here reaches in practice.
#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floating-point values")]
fn as_f64(count: u64) -> f64 {
    count as f64
}
