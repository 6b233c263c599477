//! The cluster's last complete backup, as `cluster status` and `doctor` show it.
//!
//! The age is measured by a node's clock, not by this machine's. A cluster that was never backed up gets no warning,
//! because many clusters are for development.

use kvnode_api::types::{HealthDocument, times};
use serde::Serialize;

use super::check::{CheckGrade, DoctorCheck};
use crate::ui::table::format_age;

#[derive(Serialize)]
pub(crate) struct LastBackup {
    /// The backup's start time, as RFC 3339 in UTC.
    started: String,
    age_seconds: u64,
    max_age_seconds: u64,
    overdue: bool,
}

impl LastBackup {
    pub(crate) fn from_health(health: &HealthDocument) -> Option<Self> {
        let (backup, age_seconds) = health.last_backup()?;
        let started = times::moment(backup.started_micros)?;
        let max_age_seconds = backup.max_age_seconds;
        Some(Self { started, age_seconds, max_age_seconds, overdue: age_seconds >= max_age_seconds })
    }

    pub(crate) fn text(&self) -> String {
        let ago = format_age(self.age_seconds);
        let limit = format_age(self.max_age_seconds);
        let overdue = if self.overdue { format!(", overdue: the limit is {limit}") } else { String::new() };
        format!("last backup {ago} ago ({}Z){overdue}", self.started.split('.').next().unwrap_or_default())
    }
}

pub(crate) fn check(health: &HealthDocument) -> DoctorCheck {
    let Some(backup) = LastBackup::from_health(health) else {
        return DoctorCheck::new("backup", CheckGrade::Warning, "no backup is recorded")
            .with_fix("to take one every day: kvctl backup DIRECTORY --schedule daily --install");
    };
    DoctorCheck::new("backup", if backup.overdue { CheckGrade::Warning } else { CheckGrade::Ok }, backup.text())
        .with_fix("check the backup timer, and take a backup now: kvctl backup DIRECTORY")
}
