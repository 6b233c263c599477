//! Decides which backups `--keep N` deletes once a new one is complete and durable.
//!
//! Only older backups of the same cluster and prefix expire. So the new one stays whatever the clock does, and two
//! backups that finish together cannot delete each other. The backups on both sides of a sharp drop in keys stay as
//! well: the first has the data, and the last shows the drop to later runs.

#[cfg(test)]
mod properties;

use std::cmp::Reverse;

use crate::drops::{self, SharpDrop};
use crate::name::{BackupEntry, BackupSeries};

/// Maximum number of sharp drops whose backups stay, so that a cluster that is emptied regularly cannot fill the
/// target.
const MAX_DROPS: usize = 5;

/// The result of applying `--keep`.
#[derive(Debug, Default)]
pub struct RetentionPlan<'a, 'new> {
    /// The backups to delete, oldest first.
    pub expired: Vec<&'a BackupEntry>,
    /// The sharp drops in key count for which backups are kept regardless of age.
    pub drops: Vec<SharpDrop<'new>>,
    /// Old backups that stay because nothing shows how many keys they hold.
    pub uncounted: Vec<&'a BackupEntry>,
}

/// The backups to delete, oldest first, so that at least `keep` good ones remain with the new one.
#[must_use]
#[cfg(test)]
pub(crate) fn expired_backups<'a>(entries: &'a [BackupEntry], new: &BackupEntry, keep: usize) -> Vec<&'a BackupEntry> {
    plan(entries, new, keep).expired
}

/// Returns the reason, as the end of a sentence, why a backup neither expires others nor counts toward `--keep`.
#[must_use]
pub fn exclusion_reason(entry: &BackupEntry) -> Option<&'static str> {
    if entry.is_empty() {
        Some("has no keys")
    } else if entry.is_without_quorum() {
        Some("was read without a quorum")
    } else if entry.series.id.is_none() {
        Some("has no cluster id; behind a load balancer, upgrade the nodes to get one")
    } else {
        None
    }
}

/// Returns the backups to delete, oldest first, so that at least `keep` good ones remain with the new one. It also
/// gives the reasons why more stay.
#[must_use]
pub fn plan<'a: 'new, 'new>(
    entries: &'a [BackupEntry],
    new: &'new BackupEntry,
    keep: usize,
) -> RetentionPlan<'a, 'new> {
    let mut plan = RetentionPlan::default();
    let may_expire_others = exclusion_reason(new).is_none();
    if !may_expire_others {
        return plan;
    }

    let is_older = |entry: &&BackupEntry| entry.micros < new.micros && supersedes_series(&new.series, &entry.series);
    let mut older: Vec<&BackupEntry> = entries.iter().filter(is_older).collect();
    older.sort_by_key(|entry| Reverse(entry.micros));
    let all_drops = drops::find(older.iter().copied().chain([new]), &new.series);
    plan.drops.extend(all_drops.into_iter().rev().take(MAX_DROPS));

    let (mut reliable_kept, surplus) = split_surplus(new, older, keep, &plan.drops);
    for entry in surplus {
        if !drops::is_comparable(entry) {
            plan.uncounted.push(entry);
        } else if reliable_kept.iter().all(|kept| drops::is_sharp(entry, kept)) {
            // This backup has over twice the keys of every reliable one that stays, so it stays too. This rule does not
            // depend on the order, so it also holds with wrong clocks and after many drops.
            plan.drops.push(SharpDrop { before: entry, after: new });
            reliable_kept.push(entry);
        } else {
            plan.expired.push(entry);
        }
    }

    // The backups were visited newest first, but are deleted oldest first.
    plan.expired.reverse();
    plan
}

/// Returns the reliable backups that stay, including `new`, and the surplus: those beyond `keep` and outside every
/// sharp drop. `older` is sorted newest first.
fn split_surplus<'a: 'new, 'new>(
    new: &'new BackupEntry,
    older: Vec<&'a BackupEntry>,
    keep: usize,
    sharp_drops: &[SharpDrop<'new>],
) -> (Vec<&'new BackupEntry>, Vec<&'a BackupEntry>) {
    // A backup that is excluded, or whose amount of data is unknown, may stay but does not count toward `keep`.
    let mut reliable_kept = vec![new];
    let mut surplus = Vec::new();
    for entry in older {
        let stays = reliable_kept.len() < keep || sharp_drops.iter().any(|drop| drop.spans(entry));
        if !stays {
            surplus.push(entry);
        } else if exclusion_reason(entry).is_none() && drops::is_comparable(entry) {
            reliable_kept.push(entry);
        }
    }
    (reliable_kept, surplus)
}

/// Whether a new backup makes an old one dispensable. In doubt it does not: a cluster that was lost and created again
/// under its old name must not expire the backups that would bring its data back. A backup without an id may be one
/// of those.
#[must_use]
pub fn supersedes_series(new: &BackupSeries, old: &BackupSeries) -> bool {
    new == old && new.is_certainly_same(old)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::tests::{HOUR, entry};

    #[track_caller]
    fn check(names: &[&str], new: &str, keep: usize, expected: &[&str]) {
        let entries: Vec<BackupEntry> = names.iter().chain([&new]).copied().map(entry).collect();
        let expired: Vec<&str> =
            expired_backups(&entries, &entry(new), keep).iter().map(|one| one.name.as_str()).collect();
        assert_eq!(expired, expected);
    }

    #[test]
    fn the_oldest_of_the_series_expire() {
        let names = ["prod a - 3", "prod a - 1", "prod a - 2"];
        check(&names, "prod a - 4", 2, &["prod a - 1", "prod a - 2"]);
        check(&names, "prod a - 4", 4, &[]);
        check(&names, "prod a - 4", 0, &["prod a - 1", "prod a - 2", "prod a - 3"]);
    }

    #[test]
    fn other_clusters_other_prefixes_and_newer_backups_stay() {
        check(&["test b - 1", "prod b - 1", "prod a shop/ 1", "prod a - 9"], "prod a - 5", 1, &[]);
        check(&["prod a - 1"], "prod - - 5", 1, &[]);
        check(&["prod - - 1"], "prod a - 5", 1, &[]);
        check(&["prod a - 1"], "prod a shop/ 5", 1, &[]);
        check(&["prod - - 1"], "prod - - 2", 1, &[]);
    }

    /// Takes one backup of each size, and checks the hours of those that remain. Uncounted ones apply no retention.
    #[track_caller]
    fn check_history(sizes: &str, keep: usize, expected: &[u64]) {
        let mut stored = Vec::new();
        for (hour, size) in sizes.split(", ").enumerate() {
            let new = entry(&format!("prod a - {hour} {size}"));
            let deleted: Vec<BackupEntry> = expired_backups(&stored, &new, keep).into_iter().cloned().collect();
            stored.retain(|entry| new.contents.is_none() || !deleted.contains(entry));
            stored.push(new);
        }
        assert_eq!(stored.iter().map(|entry| entry.micros / HOUR).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn empty_and_quorumless_backups_neither_count_nor_delete() {
        check_history("9keys, 9keys, 0keys, 0keys, 9keys", 3, &[0, 1, 2, 3, 4]);
        check_history("9keys, 9keys-noquorum", 1, &[0, 1]);
        check_history("9keys, 9keys-noquorum, 9keys", 2, &[0, 1, 2]);
        check_history("0keys, 9keys, 1keys-noquorum, 9keys, 9keys", 2, &[3, 4]);
    }

    #[test]
    fn the_backup_before_a_sharp_drop_stays() {
        check_history("1keys, 1keys, 0keys, 0keys, 1keys, 1keys, 5keys", 1, &[1, 2, 6]);
        check_history("100keys, 49keys, 200keys, 200keys", 1, &[0, 1, 3]);
        check_history("100keys, 50keys, 50keys", 1, &[2]);
        check_history("100keys, 100keys, 60keys, 35keys, 90keys, 90keys, 90keys", 2, &[1, 2, 3, 5, 6]);
    }

    #[test]
    fn repeated_drops_keep_the_latest_and_the_largest() {
        let sizes = format!("100keys{}", ", 0keys, 3keys".repeat(10));
        check_history(&sizes, 1, &[0, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20]);
    }

    #[test]
    fn uncounted_backups_are_compared_by_size_or_kept() {
        check_history("100, 100, 100keys", 1, &[2]);
        check_history("100, 100, 20, 20, 20keys", 1, &[1, 2, 4]);
        check_history("100, 1, 1, 1keys", 1, &[0, 1, 2, 3]);
        check_history("100 .zst.age, 100keys", 1, &[0, 1]);
    }
}
