//! The newest scheduled backup of a cluster, as its bucket shows it, and the check of `doctor` that follows from that.
//!
//! Unlike the nodes' record, the bucket outlives the data and needs no tunnel. It is only listed.

use formats::name::has_backup_extension;
use infra::provider::aws::BucketClient;
use infra::resource::Bucket;

use crate::aws::account::connection::{AwsTarget, client_options};
use crate::error::CommandError;
use crate::lifecycle::health::check::{CheckGrade, DoctorCheck};
use crate::session::Session;
use crate::state::backup_note::BackupNote;
use crate::ui::table::format_age;

/// Holds a copy of the newest backup, which remains after the daily ones have expired.
const LATEST_PREFIX: &str = "latest/";

/// Returns the newest backup in the cluster's backup bucket.
pub(crate) async fn find_newest(
    session: &Session,
    target: &AwsTarget,
    account: &str,
) -> Result<Option<BackupNote>, CommandError> {
    let name = target.network.backup_bucket(account);
    let failed = |why: String| CommandError::failed(format!("cannot list the backups in s3://{name}: {why}"));
    let bucket = BucketClient::connect(client_options(session, &target.network), &name).await;
    let bucket = bucket.map_err(|error| failed(error.to_string()))?;

    // The second prefix holds a copy of the newest backup, which remains after the daily ones have expired.
    for prefix in [Bucket::DAILY_PREFIX, LATEST_PREFIX] {
        let objects = bucket.list(prefix).await.map_err(|failure| failed(failure.to_string()))?;
        let backups = objects.into_iter().filter(|object| object.size > 0 && has_backup_extension(&object.key));
        if let Some(newest) = backups.max_by_key(|object| object.modified) {
            let location = format!("s3://{name}/{}", newest.key.escape_debug());
            return Ok(Some(BackupNote { location, taken: newest.modified }));
        }
    }
    Ok(None)
}

/// Whether the cluster holds keys, as far as its nodes report it.
#[derive(Clone, Copy)]
pub(crate) enum KeyPresence {
    Present,
    Absent,
    Unknown,
}

/// Grades the scheduled backups. A cluster without keys takes none.
pub(crate) fn check(
    newest: Result<Option<BackupNote>, CommandError>,
    keys: KeyPresence,
    overdue_hours: u8,
    now: u64,
) -> DoctorCheck {
    let (grade, found) = match (newest, keys) {
        (Err(error), _) => (CheckGrade::Unknown, error.message().to_owned()),
        (Ok(_), KeyPresence::Absent) => (CheckGrade::Ok, "there are no keys to back up".to_owned()),
        (Ok(None), KeyPresence::Present) => (CheckGrade::Warning, "backups are on, but none has been taken".to_owned()),
        (Ok(None), KeyPresence::Unknown) => {
            (CheckGrade::Unknown, "there is none, which is right only without keys".to_owned())
        }
        (Ok(Some(backup)), _) => {
            let age = now.saturating_sub(backup.taken);
            let found = format!("last backup {} ago ({})", format_age(age), backup.location);
            if age / 3600 < u64::from(overdue_hours) {
                (CheckGrade::Ok, found)
            } else {
                (CheckGrade::Warning, found + ", overdue")
            }
        }
    };
    DoctorCheck::new("backup", grade, found)
        .with_fix("the nodes try every 10 minutes; on an instance, read: sudo journalctl -u kvstore-backup")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_or_missing_backup_is_a_warning_unless_there_are_no_keys() {
        use CheckGrade::{Ok as Good, Unknown, Warning};
        for (age, grades) in [
            (Some(3 * 3600 - 1), [Good, Good, Good]),
            (Some(3 * 3600), [Warning, Warning, Good]),
            (None, [Warning, Unknown, Good]),
        ] {
            let backup = age.map(|_| BackupNote { location: String::new(), taken: 0 });
            let grade = |keys| check(Ok(backup.clone()), keys, 3, age.unwrap_or(0)).grade;
            assert_eq!([KeyPresence::Present, KeyPresence::Unknown, KeyPresence::Absent].map(grade), grades, "{age:?}");
        }
        assert_eq!(check(Err(CommandError::failed("denied")), KeyPresence::Present, 3, 0).grade, Unknown);
    }
}
