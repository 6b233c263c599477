//! One result of `kvctl doctor`: what was checked, its grade, and the remedy.
//!
//! A check that could not be made is graded unknown, never good.

use futures_util::future::LocalBoxFuture;
use serde::Serialize;

use crate::advice::HintCompleter;

/// Free space below this multiple of the disk floor gets a warning. Below the floor, nodes refuse writes.
const DISK_WARNING_FACTOR: u64 = 3;

/// A check of the keys that a cluster stores. It is passed in, because `data` lies above `cluster`.
pub(crate) type DataCheck = fn(&kvclient::Client) -> LocalBoxFuture<'_, Option<DoctorCheck>>;

/// The severity of a check's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CheckGrade {
    Ok,
    /// The checked item works, but needs attention.
    Warning,
    /// The checked item does not work, or soon will not.
    Fail,
    /// The check could not be made.
    Unknown,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct DoctorCheck {
    pub(crate) check: String,
    pub(crate) grade: CheckGrade,
    pub(crate) found: String,
    pub(crate) fix: Option<String>,
}

impl DoctorCheck {
    pub(crate) fn new(check: impl Into<String>, grade: CheckGrade, found: impl Into<String>) -> Self {
        Self { check: check.into(), grade, found: found.into(), fix: None }
    }

    /// Sets the remedy, unless the grade is [`CheckGrade::Ok`].
    pub(crate) fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: (self.grade != CheckGrade::Ok).then(|| fix.into()), ..self }
    }

    /// Prefixes the check with a cluster's name, and makes the commands in its texts refer to that cluster.
    pub(crate) fn for_cluster(self, caller: &HintCompleter, cluster: &str) -> Self {
        let complete = |text: &str| caller.complete_for(Some(cluster), text);
        let found = complete(&self.found);
        let fix = self.fix.as_deref().map(complete);
        Self { check: format!("{cluster}: {}", self.check), found, fix, ..self }
    }
}

/// Grades the `free` bytes of a disk. `floor` is the free space below which a node refuses writes.
pub(crate) fn disk_grade(free: u64, floor: u64) -> CheckGrade {
    if free < floor {
        CheckGrade::Fail
    } else if free < floor.saturating_mul(DISK_WARNING_FACTOR) {
        CheckGrade::Warning
    } else {
        CheckGrade::Ok
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_grade_is_relative_to_disk_floor() {
        for (free, grade) in
            [(99, CheckGrade::Fail), (100, CheckGrade::Warning), (299, CheckGrade::Warning), (300, CheckGrade::Ok)]
        {
            assert_eq!(disk_grade(free, 100), grade, "{free} free");
        }
    }
}
