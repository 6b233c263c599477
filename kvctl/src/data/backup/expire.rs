//! Applies `--keep` after a backup, and explains why any surplus backup stays.
//!
//! `formats::retention` decides. Files that the user named or renamed are never deleted.

use formats::choice;
use formats::envelope::Identities;
use formats::name::{self, BackupContents, BackupEntry};
use formats::retention::{self, RetentionPlan};
use kvnode_runtime::clock;

use super::counts;
use super::select::{describe_drop, describe_with_size};
use super::store::BackupStore;
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::pluralize;

/// Deletes the backups that the new one in `file` makes dispensable, and returns their paths.
pub(super) async fn run(
    session: &Session,
    store: &BackupStore,
    file: &str,
    contents: BackupContents,
    keep: usize,
) -> Result<Vec<String>, CommandError> {
    let identities = Identities::default();
    // A series is the backups with one cluster name, cluster id and key prefix. A backup whose file name has no series
    // never expires: the user named it, or it is from release 0.2.0, which recorded no cluster id.
    let has_series = |file: &str| name::parse(file).is_some_and(|parsed| parsed.series.is_some());
    let mut entries = store.catalog(&identities, has_series).await?.entries;
    let Some(position) = entries.iter().position(|entry| entry.name == file) else {
        session.ui.warn("warning: --keep deletes nothing, because the target does not list the new backup");
        return Ok(Vec::new());
    };
    let new = BackupEntry { contents: Some(contents), ..entries.swap_remove(position) };

    // Backups with another cluster id stay in the list only to be mentioned below.
    entries.retain(|entry| entry.series.cluster == new.series.cluster && entry.series.prefix == new.series.prefix);
    let has_other_backups = !entries.is_empty();
    if has_other_backups && let Some(defect) = retention::exclusion_reason(&new) {
        session.ui.warn(format!("warning: --keep deletes nothing, because the new backup {defect}"));
        return Ok(Vec::new());
    }

    let (mut same_series, other_series): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|entry| entry.series == new.series);
    counts::fill_missing(store, &mut same_series, &identities).await;
    let plan = retention::plan(&same_series, &new, keep);

    explain_kept_backups(session, store, &plan, &same_series, &other_series);

    let mut deleted = Vec::new();
    for entry in plan.expired {
        store.delete(&entry.name).await?;
        counts::delete_marker(store, entry).await?;
        session.ui.note(format!("deleted {}", store.display_path(&entry.name)));
        deleted.push(store.display_path(&entry.name));
    }
    Ok(deleted)
}

/// Explains why backups stay beyond `--keep`. `same_series` are the backups with the new one's cluster id, and
/// `other_series` those with another id or none.
fn explain_kept_backups(
    session: &Session,
    store: &BackupStore,
    plan: &RetentionPlan<'_, '_>,
    same_series: &[BackupEntry],
    other_series: &[BackupEntry],
) {
    for sharp_drop in &plan.drops {
        let kept = store.display_path(&sharp_drop.before.name);
        session.ui.warn(format!("warning: --keep leaves {kept}, the last backup before {}", describe_drop(sharp_drop)));
    }

    warn_of_future_date(session, store, same_series);

    let note_kept = |count: usize, reason: &str| {
        if count > 0 {
            session.ui.note(format!("note: --keep leaves {} {reason} for you to delete", pluralize(count, "backup")));
        }
    };
    note_kept(other_series.len(), "with another cluster id or none");
    note_kept(plan.uncounted.len(), "whose keys it cannot count");
}

/// Warns of a backup whose date lies ahead, because this machine's clock may then be behind.
fn warn_of_future_date(session: &Session, store: &BackupStore, entries: &[BackupEntry]) {
    // `is_future_dated` is also true for a backup dated after its file was written. This warning is only about dates
    // that still lie ahead.
    let now = clock::wall_micros();
    if let Some(entry) = entries.iter().find(|entry| entry.micros > now && choice::is_future_dated(entry, now)) {
        let kept = describe_with_size(store, entry);
        session.ui.warn(format!("warning: {kept} is dated in the future; check this machine's clock"));
    }
}
