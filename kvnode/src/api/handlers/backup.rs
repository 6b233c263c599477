//! `POST /v1/backup` records that a backup is complete, and two metrics show the record.
//!
//! It needs the same rights as the backup itself: the role read, for all keys. So the machine that makes backups needs
//! no token that can change data.

use http::StatusCode;
use http::request::Parts;

use super::query;
use super::state::Api;
use crate::api::body::{self, RequestBody};
use crate::api::limits::MAX_ADMIN_BYTES;
use crate::api::problem::{ApiError, NOT_KEPT};
use crate::api::response::{HttpResponse, json};
use crate::api::tokens::Role;
use crate::api::types::{BackupDocument, BackupRequest, HealthDocument, Outcome};
use crate::metrics::MetricSample;
use crate::node::service::NodeService;

/// The longest maximum age that a token below admin can set: enough for monthly backups, but not to silence the alert.
const MAX_UNPRIVILEGED_AGE_SECONDS: u32 = 35 * 86_400;

/// Records a complete backup of all keys; role read, without a prefix. Safe to repeat.
#[cfg_attr(test, utoipa::path(post, path = "/v1/backup", operation_id = "recordBackup", tag = "cluster",
    request_body = BackupRequest, responses(
    (status = 200, description = "The newest backup that this node now knows of", body = BackupDocument),
    (status = "default", response = super::openapi::ProblemAnswer))))]
pub(super) async fn record<S: NodeService>(
    api: &Api<S>,
    parts: &Parts,
    body: RequestBody<'_>,
) -> Result<HttpResponse, ApiError> {
    query::reject_parameters(parts.uri.query())?;
    let bytes = body::read(body, MAX_ADMIN_BYTES).await?;
    let mut request: BackupRequest = body::parse_json(&bytes)?;

    // A very long maximum age would silence the alert for overdue backups, so only an admin may set one. For other
    // tokens it is ignored instead of refused, so that their scheduled backups are still recorded.
    let is_admin = api.shared.access.require(Role::Admin, &parts.headers).is_ok();
    if !is_admin {
        request.max_age_seconds = request.max_age_seconds.filter(|age| *age <= MAX_UNPRIVILEGED_AGE_SECONDS);
    }
    let not_stored = |reason: String| ApiError::new(NOT_KEPT, reason).with_outcome(Outcome::Unknown);
    let newest: BackupDocument = api.node.record_backup(request).await.map_err(not_stored)?;
    Ok(json(StatusCode::OK, &newest))
}

/// Returns the backup metrics, which are absent before the first backup.
#[expect(clippy::cast_precision_loss, reason = "seconds are far below 2^53")]
pub(super) fn metric_samples(health: &HealthDocument) -> Vec<MetricSample> {
    let Some((backup, _)) = health.last_backup() else { return Vec::new() };
    let started = (backup.started_micros / 1_000_000) as f64;
    let max_age = backup.max_age_seconds as f64;
    vec![
        MetricSample::gauge("last_backup_timestamp_seconds", "When the last complete backup started", started),
        MetricSample::gauge("backup_max_age_seconds", "The age at which the last backup is overdue", max_age),
    ]
}
