//! Chooses the backup to restore from a directory that may hold several clusters and prefixes.
//!
//! The cluster is chosen first, then the prefix, then the newest backup. If two candidates are equally plausible, the
//! user has to choose. The same holds if the newest backup is empty or dated in the future, and another one is not, or
//! if it was taken soon after a sharp drop in keys.

use std::collections::{BTreeMap, BTreeSet};

use crate::drops::{self, SharpDrop};
use crate::name::{BackupEntry, BackupSeries, prefix_tag, sanitize_cluster_name};

/// Clock skew that is tolerated without a warning, in microseconds: five minutes.
const CLOCK_TOLERANCE: u64 = 5 * 60 * 1_000_000;

/// A drop in keys this long before the newest backup may be the loss that a restore should undo: one day.
const RECENT_DROP_MICROS: u64 = 24 * 60 * 60 * 1_000_000;

/// The user's criteria for choosing a backup.
#[derive(Debug, Default)]
pub struct BackupCriteria<'a> {
    /// The cluster that is restored into, if there is one. Its prefix is ignored.
    pub target: Option<&'a BackupSeries>,
    /// The name or id of the cluster whose backup is wanted instead.
    pub cluster: Option<&'a str>,
    /// The backup must hold all keys with this prefix.
    pub prefix: Option<&'a [u8]>,
}

/// The reason why no backup was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChoiceError {
    /// No backup belongs to the requested cluster.
    NoSuchCluster,
    /// Several clusters fit equally well.
    SeveralClusters,
    /// No backup of the cluster covers the wanted prefix.
    NoSuchPrefix,
    /// The cluster has backups of several prefixes, but no full backup.
    SeveralPrefixes,
}

/// Returns the backup to restore.
///
/// # Errors
/// No backup matches, or the choice is ambiguous.
pub fn choose<'a>(entries: &'a [BackupEntry], wanted: &BackupCriteria<'_>) -> Result<&'a BackupEntry, ChoiceError> {
    let mut candidates = filter_by_cluster(entries, wanted)?;
    let usable_prefixes = covering_tags(wanted);
    // A backup holds the wanted keys if its prefix is the wanted one or a start of it, such as the empty prefix.
    let holds_wanted_keys = |entry: &&BackupEntry| usable_prefixes.contains(&entry.series.prefix);
    if candidates.iter().any(holds_wanted_keys) {
        candidates.retain(holds_wanted_keys);
    } else if wanted.prefix.is_some() {
        return Err(ChoiceError::NoSuchPrefix);
    } else if candidates.iter().any(|entry| entry.series.prefix != candidates[0].series.prefix) {
        // The user named no prefix and there is no full backup, so no prefix is more plausible than another.
        return Err(ChoiceError::SeveralPrefixes);
    }
    candidates.into_iter().max_by_key(|entry| (entry.micros, &entry.name)).ok_or(ChoiceError::NoSuchCluster)
}

/// The prefix tags of the backups that hold all wanted keys.
fn covering_tags(wanted: &BackupCriteria<'_>) -> BTreeSet<Option<String>> {
    let prefix = wanted.prefix.unwrap_or_default();
    (0..=prefix.len()).map(|length| prefix_tag(&prefix[..length])).collect()
}

/// A reason why the chosen backup may not be the one that the user wants. With an alternative, the user has to choose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreConcern<'a> {
    Empty {
        alternative: Option<&'a BackupEntry>,
    },
    FutureDated {
        alternative: Option<&'a BackupEntry>,
    },
    /// The backup follows a sharp drop in keys, which may be the loss of the cluster's predecessor.
    AfterDrop(SharpDrop<'a>),
    /// Like `AfterDrop`, within a day. The backup before the drop is the alternative.
    AfterRecentDrop(SharpDrop<'a>),
    /// This other backup has an earlier date but was written later.
    Backdated(&'a BackupEntry),
}

/// Whether a backup is dated after the present, or after its file was written.
#[must_use]
pub fn is_future_dated(entry: &BackupEntry, now_micros: u64) -> bool {
    is_later(entry.micros, now_micros.min(entry.modified_micros))
}

fn is_later(micros: u64, than: u64) -> bool {
    micros.saturating_sub(than) > CLOCK_TOLERANCE
}

/// Returns the concerns about restoring the backup that [`choose`] selected.
#[must_use]
pub fn find_restore_concerns<'a>(
    entries: &'a [BackupEntry],
    chosen: &'a BackupEntry,
    wanted: &BackupCriteria<'_>,
    now_micros: u64,
) -> Vec<RestoreConcern<'a>> {
    let alternatives = rank_alternatives(entries, chosen, wanted, now_micros);
    let newest_other = |fits: &dyn Fn(&BackupEntry) -> bool| alternatives.iter().copied().rfind(|entry| fits(entry));
    let is_same_cluster = |entry: &BackupEntry| entry.series.is_same_cluster(&chosen.series);
    // A predecessor is a lost cluster of the same name. Its backups count only if the user named no cluster.
    let is_predecessor = |entry: &BackupEntry| {
        wanted.cluster.is_none() && entry.series.cluster == chosen.series.cluster && entry.series.id != chosen.series.id
    };

    let mut concerns = Vec::new();
    if chosen.is_empty() {
        concerns.push(RestoreConcern::Empty {
            alternative: newest_other(&is_same_cluster).or_else(|| newest_other(&is_predecessor)),
        });
    }
    if is_future_dated(chosen, now_micros) {
        let alternative = newest_other(&|entry| {
            is_same_cluster(entry) && !is_future_dated(entry, now_micros) && may_be_newer(entry, chosen, now_micros)
        });
        concerns.push(RestoreConcern::FutureDated { alternative });
    }

    if let Some(latest_drop) = drops::find(entries, &chosen.series).pop() {
        concerns.push(drop_concern(latest_drop, chosen));
    }
    // Keys may also have been lost together with the predecessor, which the chosen cluster's own series cannot show.
    if let Some(before) = newest_other(&|entry| is_predecessor(entry) && entry.series.prefix == chosen.series.prefix)
        && drops::is_sharp(before, chosen)
    {
        let own = entries.iter().filter(|entry| entry.series == chosen.series);
        let first = own.min_by_key(|entry| entry.micros).unwrap_or(chosen);
        concerns.push(drop_concern(SharpDrop { before, after: first }, chosen));
    }

    // A backup that was stored after the chosen one may hold newer data, although its name has an earlier time.
    let backdated =
        newest_other(&|entry| is_same_cluster(entry) && is_later(entry.modified_micros, chosen.modified_micros));
    concerns.extend(backdated.map(RestoreConcern::Backdated));
    concerns
}

fn drop_concern<'a>(drop: SharpDrop<'a>, chosen: &BackupEntry) -> RestoreConcern<'a> {
    if is_recent(drop.after, chosen) { RestoreConcern::AfterRecentDrop(drop) } else { RestoreConcern::AfterDrop(drop) }
}

fn is_recent(entry: &BackupEntry, chosen: &BackupEntry) -> bool {
    chosen.micros.saturating_sub(entry.micros) <= RECENT_DROP_MICROS
}

/// Returns those of the [`earlier_backups`] that can show a recent drop: all within a day, and the last one before.
#[must_use]
pub fn before_recent_drop<'a>(earlier: &'a [BackupEntry], chosen: &BackupEntry) -> &'a [BackupEntry] {
    let recent = earlier.iter().take_while(|entry| is_recent(entry, chosen)).count();
    &earlier[..earlier.len().min(recent + 1)]
}

/// Returns the backups before the chosen one that cover the wanted keys, newest first. Those of an earlier cluster with
/// the same name count too.
#[must_use]
pub fn earlier_backups<'a>(
    entries: &'a [BackupEntry],
    chosen: &BackupEntry,
    wanted: &BackupCriteria<'_>,
) -> Vec<&'a BackupEntry> {
    let others = rank_alternatives(entries, chosen, wanted, u64::MAX).into_iter().rev();
    others.filter(|entry| entry.series.cluster == chosen.series.cluster && entry.micros <= chosen.micros).collect()
}

/// Returns the other backups that hold the wanted data, worst first: the future-dated ones, then the rest by date.
fn rank_alternatives<'a>(
    entries: &'a [BackupEntry],
    chosen: &BackupEntry,
    wanted: &BackupCriteria<'_>,
    now_micros: u64,
) -> Vec<&'a BackupEntry> {
    let mut usable_prefixes = covering_tags(wanted);
    usable_prefixes.insert(chosen.series.prefix.clone());
    let has_data = |entry: &&BackupEntry| !entry.is_empty() && usable_prefixes.contains(&entry.series.prefix);
    let mut others: Vec<_> = entries.iter().filter(has_data).filter(|entry| *entry != chosen).collect();
    others.sort_by_key(|entry| (!is_future_dated(entry, now_micros), entry.micros));
    others
}

/// Whether `entry` may hold newer data than a future-dated backup. While that date is still ahead, any backup may.
/// Afterwards, only one that was stored no earlier may.
fn may_be_newer(entry: &BackupEntry, future_dated: &BackupEntry, now_micros: u64) -> bool {
    is_later(future_dated.micros, now_micros) || entry.modified_micros >= future_dated.modified_micros
}

/// Whether `wanted` is the name or the id of the series' cluster.
#[must_use]
pub fn matches_cluster(series: &BackupSeries, wanted: &str) -> bool {
    let is_id = |id: &String| wanted.starts_with(id.as_str()) && wanted.bytes().all(|byte| byte.is_ascii_hexdigit());
    series.cluster == sanitize_cluster_name(wanted) || series.id.as_ref().is_some_and(is_id)
}

/// Returns the backups of the cluster that the user named, else of the one that is restored into, else of the only one.
fn filter_by_cluster<'a>(
    entries: &'a [BackupEntry],
    wanted: &BackupCriteria<'_>,
) -> Result<Vec<&'a BackupEntry>, ChoiceError> {
    let filter_series =
        |fits: &dyn Fn(&BackupSeries) -> bool| entries.iter().filter(|entry| fits(&entry.series)).collect::<Vec<_>>();
    let has_backup_with_id =
        |target: &BackupSeries| target.id.is_some() && entries.iter().any(|entry| entry.series.id == target.id);

    let candidates = match (wanted.cluster, wanted.target) {
        (Some(cluster), _) => filter_series(&|series| matches_cluster(series, cluster)),
        (None, Some(target)) if has_backup_with_id(target) => {
            // An id identifies one cluster, so the check for ambiguity below is not needed.
            return Ok(filter_series(&|series| series.is_same_cluster(target)));
        }
        // A cluster that was lost and created again has its old name and a new id.
        (None, Some(target)) if entries.iter().any(|entry| entry.series.cluster == target.cluster) => {
            filter_series(&|series| series.cluster == target.cluster)
        }
        (None, _) => entries.iter().collect(),
    };

    require_one_cluster(candidates)
}

/// Returns `candidates` if there are any, and all are backups of one cluster.
fn require_one_cluster(candidates: Vec<&BackupEntry>) -> Result<Vec<&BackupEntry>, ChoiceError> {
    // A backup without an id matches every cluster of its name, so one with an id is the stricter reference.
    let with_id = candidates.iter().find(|entry| entry.series.id.is_some());
    let representative = with_id.or(candidates.first()).ok_or(ChoiceError::NoSuchCluster)?;
    if candidates.iter().all(|entry| entry.series.is_same_cluster(&representative.series)) {
        Ok(candidates)
    } else {
        Err(ChoiceError::SeveralClusters)
    }
}

/// The newest backup of each cluster and prefix.
#[must_use]
pub fn newest_per_series(entries: &[BackupEntry]) -> Vec<&BackupEntry> {
    let mut newest: BTreeMap<&BackupSeries, &BackupEntry> = BTreeMap::new();
    for entry in entries {
        let known = newest.entry(&entry.series).or_insert(entry);
        if entry.micros > known.micros {
            *known = entry;
        }
    }
    newest.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::ChoiceError::{NoSuchCluster, NoSuchPrefix, SeveralClusters, SeveralPrefixes};
    use super::*;
    use crate::name::tests::{HOUR, entry};

    /// Restores into the cluster `prod` with the id `a`.
    #[track_caller]
    fn check(names: &[&str], cluster: Option<&str>, prefix: Option<&str>, expected: Result<&str, ChoiceError>) {
        let (entries, target): (Vec<BackupEntry>, _) =
            (names.iter().copied().map(entry).collect(), entry("prod a - 0"));
        let wanted = BackupCriteria { target: Some(&target.series), cluster, prefix: prefix.map(str::as_bytes) };
        assert_eq!(choose(&entries, &wanted).map(|entry| entry.name.as_str()), expected);
    }

    #[test]
    fn the_cluster_is_matched_by_id_then_by_name() {
        check(&["prod a - 1", "prod a - 2", "test b - 3", "prod c - 4"], None, None, Ok("prod a - 2"));
        check(&["renamed a - 1", "prod c - 2"], None, None, Ok("renamed a - 1"));
        check(&["prod - - 1", "prod c - 2", "test b - 3"], None, None, Ok("prod c - 2"));
        check(&["prod a - 1", "prod - - 2"], None, None, Ok("prod - - 2"));
        check(&["test b - 1", "test b - 2"], None, None, Ok("test b - 2"));
    }

    /// Chooses a backup and returns the concerns about restoring it at hour 100.
    fn concerns_of(entries: &[BackupEntry]) -> Vec<RestoreConcern<'_>> {
        let target = entry("prod a - 0");
        let wanted = BackupCriteria { target: Some(&target.series), ..BackupCriteria::default() };
        find_restore_concerns(entries, choose(entries, &wanted).unwrap(), &wanted, 100 * HOUR)
    }

    #[test]
    fn an_empty_or_much_smaller_backup_raises_a_concern() {
        assert_eq!(concerns_of(&["prod b - 1", "prod a - 2 0keys", "prod a - 3"].map(entry)), []);
        let unrelated = ["test b - 1", "prod a shop/ 2", "prod a - 3 0keys"].map(entry);
        assert_eq!(concerns_of(&unrelated), [RestoreConcern::Empty { alternative: None }]);
        for good in ["prod a - 1", "prod b - 1", "prod - - 1 500"] {
            let all = [good, "prod a - 2 0keys", "prod a - 3 0keys"].map(entry);
            assert_eq!(concerns_of(&all)[0], RestoreConcern::Empty { alternative: Some(&all[0]) });
            let all = [good, "prod a - 2 1keys"].map(entry);
            assert_eq!(
                concerns_of(&all),
                [RestoreConcern::AfterRecentDrop(SharpDrop { before: &all[0], after: &all[1] })]
            );
        }
    }

    #[test]
    fn drop_is_recent_for_a_day_after_the_first_backup_that_shows_it() {
        for good in ["prod a - 1", "prod b - 1"] {
            for (newest, is_recent) in [("prod a - 74 1keys", true), ("prod a - 75 1keys", false)] {
                let all = [good, "prod a - 50 1keys", newest].map(entry);
                let concern = if is_recent { RestoreConcern::AfterRecentDrop } else { RestoreConcern::AfterDrop };
                assert_eq!(concerns_of(&all), [concern(SharpDrop { before: &all[0], after: &all[1] })]);

                let earlier = [all[1].clone(), all[0].clone()];
                assert_eq!(before_recent_drop(&earlier, &all[2]).len(), if is_recent { 2 } else { 1 });
            }
        }
    }

    #[test]
    fn a_wrong_clock_raises_a_concern() {
        let all = ["prod a - 1", "prod a - 2", "prod a - 101", "prod a - 102"].map(entry);
        assert_eq!(concerns_of(&all), [RestoreConcern::FutureDated { alternative: Some(&all[1]) }]);
        assert_eq!(concerns_of(&all[2..]), [RestoreConcern::FutureDated { alternative: None }]);
        let written_at = |hour, name| BackupEntry { modified_micros: hour * HOUR, ..entry(name) };
        let all = [entry("prod a - 9"), written_at(5, "prod a - 50")];
        assert_eq!(concerns_of(&all)[0], RestoreConcern::FutureDated { alternative: Some(&all[0]) });
        let all = [entry("prod a - 9"), written_at(10, "prod a - 50")];
        assert_eq!(concerns_of(&all), [RestoreConcern::FutureDated { alternative: None }]);
        let all = [entry("prod a - 9"), written_at(10, "prod a - 1")];
        assert_eq!(concerns_of(&all), [RestoreConcern::Backdated(&all[1])]);
    }

    #[test]
    fn equally_plausible_clusters_need_a_choice() {
        check(&["prod b - 1", "prod c - 2"], None, None, Err(SeveralClusters));
        check(&["dev - - 1", "test - - 2"], None, None, Err(SeveralClusters));
        check(&["prod a - 2", "prod b - 1"], Some("prod"), None, Err(SeveralClusters));
        check(&["prod a - 2", "prod b - 1"], Some("bbbbbbbb"), None, Ok("prod b - 1"));
        check(&["prod a - 2", "test b - 1"], Some("test"), None, Ok("test b - 1"));
        check(&["prod a - 2"], Some("test"), None, Err(NoSuchCluster));
    }

    #[test]
    fn chosen_backup_covers_the_requested_prefix() {
        let names = ["prod a - 1", "prod a shop/ 2", "prod a mail/ 3"];
        check(&names, None, None, Ok("prod a - 1"));
        check(&names, None, Some("shop/eu/"), Ok("prod a shop/ 2"));
        check(&names, None, Some("sh"), Ok("prod a - 1"));
        check(&names[1..], None, None, Err(SeveralPrefixes));
        check(&names[1..], None, Some("sh"), Err(NoSuchPrefix));
        check(&names[2..], None, None, Ok("prod a mail/ 3"));
    }
}
