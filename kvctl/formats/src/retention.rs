//! Decides which backups `--keep N` deletes once a new one is complete and durable.
//!
//! Only older backups of the same cluster and prefix expire. So the new one stays whatever the clock does, and two
//! backups that finish together cannot delete each other.

use crate::name::{Entry, Series};

/// The backups to delete, oldest first, so that `keep` remain with the new one.
#[must_use]
pub fn expired<'a>(entries: &'a [Entry], new: &Entry, keep: usize) -> Vec<&'a Entry> {
    let is_older = |entry: &&Entry| entry.micros < new.micros && replaces(&new.series, &entry.series);
    let mut older: Vec<&Entry> = entries.iter().filter(is_older).collect();
    older.sort_by_key(|entry| entry.micros);
    older.truncate(older.len().saturating_sub(keep.saturating_sub(1)));
    older
}

/// Whether a new backup makes an old one dispensable. In doubt it does not: a cluster that was lost and created again
/// under its old name must not expire the backups that would bring its data back. A backup without an id, as release
/// 0.2.0 wrote them, may be one of those.
#[must_use]
pub fn replaces(new: &Series, old: &Series) -> bool {
    new == old
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::tests::entry;

    #[track_caller]
    fn check(names: &[&str], new: &str, keep: usize, expected: &[&str]) {
        let entries: Vec<Entry> = names.iter().chain([&new]).copied().map(entry).collect();
        let expired: Vec<&str> = expired(&entries, &entry(new), keep).iter().map(|one| one.name.as_str()).collect();
        assert_eq!(expired, expected);
    }

    #[test]
    fn the_oldest_of_the_series_expire() {
        let names = ["prod a - 3", "prod a - 1", "prod a - 2"];
        check(&names, "prod a - 4", 2, &["prod a - 1", "prod a - 2"]);
        check(&names, "prod a - 4", 4, &[]);
        check(&names, "prod a - 4", 0, &["prod a - 1", "prod a - 2", "prod a - 3"]);
        check(&["prod - - 1"], "prod - - 2", 1, &["prod - - 1"]);
    }

    #[test]
    fn other_clusters_other_prefixes_and_newer_backups_stay() {
        check(&["test b - 1", "prod b - 1", "prod a shop/ 1", "prod a - 9"], "prod a - 5", 1, &[]);
        check(&["prod a - 1"], "prod - - 5", 1, &[]);
        check(&["prod - - 1"], "prod a - 5", 1, &[]);
        check(&["prod a - 1"], "prod a shop/ 5", 1, &[]);
    }
}
