//! `GET /v1/load`: this node's request counts and latencies over the last hour.
//!
//! The points are totals since the process started, sampled every ten seconds. The dashboard derives rates and
//! quantiles from their differences, also across nodes.

use http::StatusCode;
use http::request::Parts;

use super::query;
use super::state::Api;
use crate::api::problem::ApiError;
use crate::api::response::{HttpResponse, json};
use crate::api::types::{LoadDocument, LoadPoint};
use crate::metrics::{LATENCY_BUCKETS, RequestSnapshot, bucket_bound_micros};
use crate::node::service::NodeService;
use crate::runtime::clock;

/// Returns key request counters for the last hour.
#[cfg_attr(test, utoipa::path(get, path = "/v1/load", operation_id = "load", tag = "cluster", responses(
    (status = 200, description = "This node's request counters over time", body = LoadDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) fn load<S: NodeService>(api: &Api<S>, parts: &Parts) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let now_micros = clock::wall_micros();
    let point = |sample: RequestSnapshot| {
        let RequestSnapshot { at_micros, reads, writes, failed, refused, took } = sample;
        LoadPoint { at_micros, reads, writes, failed, refused, took: took.to_vec() }
    };
    let metrics = &api.shared.metrics;
    let points = metrics.past().into_iter().chain([metrics.present(now_micros)]).map(point).collect();
    let bounds_micros = (0..LATENCY_BUCKETS).map(bucket_bound_micros).collect();
    Ok(json(StatusCode::OK, &LoadDocument { now_micros, bounds_micros, points }))
}
