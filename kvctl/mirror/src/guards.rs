//! The refusals that keep a mirror from destroying keys by surprise.
//!
//! They need only counts and records, and come before the writes that they concern.

use serde::Serialize;

use crate::entry::{Content, DifferenceKind};
use crate::error::Error;
use crate::record::{MirrorState, Record};

/// This many keys may be deleted even if they are most of the target's.
const HANDFUL_OF_KEYS: u64 = 10;
/// While following, deletes within this time count as one.
const DELETE_WINDOW_SECONDS: u64 = 60;
const TRUST_HINT: &str = "check the source and the prefix; if they are right, add --trust-source";

/// The result of comparing both sides.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct KeyCounts {
    pub source_keys: u64,
    pub target_keys: u64,
    pub create: u64,
    pub overwrite: u64,
    pub delete: u64,
    /// The target's keys without a TTL. The others would go anyway, so their deletion is no surprise.
    #[serde(skip)]
    pub(crate) permanent_keys: u64,
    #[serde(skip)]
    pub(crate) permanent_deletes: u64,
    #[serde(skip)]
    pub(crate) permanent_source_keys: u64,
}

impl KeyCounts {
    #[must_use]
    pub fn differences(&self) -> u64 {
        self.create + self.overwrite + self.delete
    }

    pub(crate) fn add(&mut self, source: Option<Content>, target: Option<Content>, found: Option<DifferenceKind>) {
        let is_permanent = u64::from(target.is_some_and(Content::is_permanent));
        self.source_keys += u64::from(source.is_some());
        self.target_keys += u64::from(target.is_some());
        self.permanent_keys += is_permanent;
        self.permanent_source_keys += u64::from(source.is_some_and(Content::is_permanent));
        match found {
            Some(DifferenceKind::Create) => self.create += 1,
            Some(DifferenceKind::Overwrite) => self.overwrite += 1,
            Some(DifferenceKind::Delete) => {
                self.delete += 1;
                self.permanent_deletes += is_permanent;
            }
            None => {}
        }
    }
}

/// Refuses a pass whose source looks wrong. `hiding` is the reason why its listing may lack keys, if there is one.
pub(crate) fn check_pass(counts: &KeyCounts, is_first: bool, hiding: Option<&str>) -> Result<(), Error> {
    // Without this check, a misspelt prefix would be mirrored and even finished.
    if is_first && counts.source_keys == 0 {
        return Err(Error::refused("the source has no key with this prefix", TRUST_HINT));
    }
    if let Some(reason) = hiding.filter(|_| counts.delete > 0) {
        let message = format!("the source lacks {} of the target's keys, but {reason}", counts.delete);
        return Err(Error::refused(message, "if the source is complete, add --trust-source"));
    }
    check_deletes(counts.permanent_deletes, counts.permanent_keys)
}

fn check_deletes(deletes: u64, keys: u64) -> Result<(), Error> {
    if deletes > HANDFUL_OF_KEYS && deletes * 2 > keys {
        return Err(Error::refused(format!("the mirror would delete {deletes} of {keys} keys at once"), TRUST_HINT));
    }
    Ok(())
}

/// Notices a mass delete that reaches a follower in several parts.
#[derive(Debug, Default)]
pub(crate) struct DeleteWindow {
    /// The highest recent number of permanent keys, and when the target had it.
    peak: (u64, u64),
}

impl DeleteWindow {
    /// Fails if going from `keys` to `keys_after` would lose most of the keys that the target has had recently.
    pub(crate) fn check(&mut self, keys: u64, keys_after: u64, now: u64) -> Result<(), Error> {
        let (peak, peak_time) = self.peak;
        if keys >= peak || now > peak_time + DELETE_WINDOW_SECONDS {
            self.peak = (keys, now);
        }
        check_deletes(self.peak.0.saturating_sub(keys_after), self.peak.0)
    }
}

/// Refuses a mirror that conflicts with the target's records. `is_recorded` is false for a backup, which leaves none.
pub(crate) fn check_target_records(wanted: &Record, is_recorded: bool, records: &[Record]) -> Result<(), Error> {
    for record in records.iter().filter(|record| record.overlaps(wanted)) {
        let conflict = if !is_recorded && record.state == MirrorState::Finished {
            continue;
        } else if !is_recorded || record.prefix != wanted.prefix {
            "covers some of these keys"
        } else if record.source_id != wanted.source_id {
            "had another source, or the source has been created again since"
        } else if record.target_id != wanted.target_id {
            "was recorded for another target"
        } else {
            continue;
        };
        let flag = record.prefix_flag();
        let hint = format!("nothing was changed; to give up that mirror: kvctl mirror --forget{flag}");
        return Err(Error::refused(format!("{} {conflict}", record.describe()), hint));
    }
    Ok(())
}

/// Refuses a kvstore cluster as its own source, and two clusters in the wrong order.
pub(crate) fn check_source_records(wanted: &Record, records: &[Record]) -> Result<(), Error> {
    if wanted.source_id == wanted.target_id {
        return Err(Error::refused("the source is the target itself", "select the target with --context NAME"));
    }
    let is_reverse = |record: &&Record| {
        record.source_id == wanted.target_id && record.state != MirrorState::Finished && record.overlaps(wanted)
    };
    match records.iter().find(is_reverse) {
        Some(_) => Err(Error::refused(
            format!("{} is itself a mirror of the target, so the two may be in the wrong order", wanted.source),
            "nothing was changed; to mirror back, finish that mirror first",
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(source_keys: u64, target_keys: u64, expiry_micros: Option<u64>) -> KeyCounts {
        let (mut counts, content) = (KeyCounts::default(), Some(Content { hash: 0, expiry_micros }));
        for key in 0..source_keys.max(target_keys) {
            let [source, target] = [source_keys, target_keys].map(|keys| content.filter(|_| key < keys));
            counts.add(source, target, crate::entry::find_difference(source, target, 0));
        }
        counts
    }

    #[test]
    fn pass_is_refused_if_it_would_delete_most_keys_or_may_not_see_them() {
        for (source, target, is_first, hiding, is_allowed) in [
            (0, 0, true, None, false),
            (0, 10, false, None, true),
            (0, 11, false, None, false),
            (50, 100, true, None, true),
            (49, 100, false, None, false),
            (100, 99, true, Some("hidden"), true),
            (99, 100, false, Some("hidden"), false),
        ] {
            let checked = check_pass(&counts(source, target, None), is_first, hiding);
            assert_eq!(checked.is_ok(), is_allowed, "{source} {target}");
        }
        assert_eq!(check_pass(&counts(1, 100, Some(u64::MAX)), false, None), Ok(()));
    }

    #[test]
    fn deletes_add_up_within_a_minute_but_not_over_a_longer_time() {
        for (seconds_apart, steps_allowed) in [(1, 5), (DELETE_WINDOW_SECONDS + 1, 10)] {
            let mut window = DeleteWindow::default();
            let is_allowed = |step: &u64| window.check(100 - 10 * step, 90 - 10 * step, step * seconds_apart).is_ok();
            assert_eq!((0..10).take_while(is_allowed).count(), steps_allowed);
        }
    }

    #[test]
    fn records_admit_only_the_same_mirror_or_one_of_other_keys() {
        let record = |source: &str, target: &str, prefix: &str| Record::new(source, source, target, prefix.as_bytes());
        let wanted = record("old", "new", "a/");
        for (prefix, overlaps) in [("", true), ("a", true), ("a/", true), ("a/b", true), ("b/", false)] {
            for state in [MirrorState::Open, MirrorState::Stopped, MirrorState::Finished] {
                let with = |source, target| {
                    let mut record = record(source, target, prefix);
                    record.state = state;
                    [record]
                };
                let is_unfinished = overlaps && state != MirrorState::Finished;

                assert_eq!(
                    check_target_records(&wanted, true, &with("old", "new")).is_err(),
                    overlaps && prefix != "a/"
                );
                assert_eq!(check_target_records(&wanted, true, &with("other", "new")).is_err(), overlaps);
                assert_eq!(check_target_records(&wanted, true, &with("old", "other")).is_err(), overlaps);
                assert_eq!(check_target_records(&wanted, false, &with("old", "new")).is_err(), is_unfinished);
                assert_eq!(check_source_records(&wanted, &with("new", "old")).is_err(), is_unfinished);
                assert_eq!(check_source_records(&wanted, &with("other", "old")), Ok(()));
            }
        }
        assert!(check_source_records(&record("new", "new", ""), &[]).is_err());
    }
}
