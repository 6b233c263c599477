//! The record of a cluster's last complete backup: `POST /v1/backup`.
//!
//! The nodes make no backups. They remember what the tool that made one reports, so that `status`, `doctor` and the
//! metrics can show when backups have stopped.

use serde::{Deserialize, Serialize};
#[cfg(feature = "openapi")]
use utoipa::ToSchema;

/// A daily backup may be two hours late.
const DEFAULT_MAX_AGE_SECONDS: u64 = 26 * 60 * 60;
const MICROS_PER_SECOND: u64 = 1_000_000;
/// How far in the future a record may be. A later one comes from a wrong clock, and would mask every newer backup.
const MAX_AHEAD_MICROS: u64 = 60 * MICROS_PER_SECOND;

/// Reports a complete backup of all keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// Milliseconds since the backup started. It is a duration, because the client's clock may be wrong.
    pub age_millis: u32,
    /// The age in seconds at which the last backup is overdue. If absent, the previous value is kept; initially 26
    /// hours.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age_seconds: Option<u32>,
}

/// The last complete backup. Of two records, the greater is the newer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(ToSchema))]
pub struct BackupDocument {
    /// When it started, in microseconds since 1970. It has every write that was acknowledged before.
    pub started_micros: u64,
    /// The age in seconds at which it is overdue.
    pub max_age_seconds: u64,
}

impl BackupDocument {
    /// Creates the record for a request that arrives at `now_micros`.
    #[must_use]
    pub fn of(request: BackupRequest, earlier: Option<Self>, now_micros: u64) -> Self {
        let max_age = request.max_age_seconds.map(u64::from).or(earlier.map(|earlier| earlier.max_age_seconds));
        Self {
            started_micros: now_micros.saturating_sub(u64::from(request.age_millis) * 1000),
            max_age_seconds: max_age.unwrap_or(DEFAULT_MAX_AGE_SECONDS),
        }
    }

    /// Returns the newest record, ignoring any that are more than a minute in the future.
    pub fn newest(records: impl IntoIterator<Item = Self>, now_micros: u64) -> Option<Self> {
        records.into_iter().filter(|record| record.started_micros <= now_micros.saturating_add(MAX_AHEAD_MICROS)).max()
    }

    /// Returns the seconds since the backup started.
    #[must_use]
    pub fn age_seconds(&self, now_micros: u64) -> u64 {
        now_micros.saturating_sub(self.started_micros) / MICROS_PER_SECOND
    }
}

impl super::HealthDocument {
    /// The last backup that any node reports, and its age in seconds by the observer's clock.
    #[must_use]
    pub fn last_backup(&self) -> Option<(BackupDocument, u64)> {
        let now = super::times::parse_moment(&self.at)?;
        let reported = self.nodes.iter().filter_map(|node| node.report.as_ref()?.backup);
        BackupDocument::newest(reported, now).map(|backup| (backup, backup.age_seconds(now)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_age_is_inherited_and_future_records_are_ignored() {
        let (now, request) = (1000 * MICROS_PER_SECOND, BackupRequest { age_millis: 5000, max_age_seconds: Some(7) });
        let first = BackupDocument::of(request, None, now);
        let second = BackupDocument::of(BackupRequest { age_millis: 0, max_age_seconds: None }, Some(first), now);
        assert_eq!((first.age_seconds(now), second.max_age_seconds), (5, 7));
        let future = BackupDocument { started_micros: 2 * now, ..first };
        assert_eq!(BackupDocument::newest([future, second, first], now), Some(second));
    }
}
