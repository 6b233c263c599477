//! Finds sharp drops in the number of keys between the backups of one cluster and prefix.
//!
//! A drop is sharp if fewer than half of the keys remain. It may span several backups, because one can run in the
//! middle of a mass delete. Backups whose keys were not counted are compared by size.

use crate::name::{BackupEntry, BackupSeries};

const SHARP_PERCENT: u128 = 50;
/// A decline continues while each backup has less than this percentage of the keys of the one before.
const DECLINE_PERCENT: u128 = 90;
/// Below this size, the age header and the checksums can hide whether a file holds any keys.
const MIN_COMPARABLE_BYTES: u64 = 16 * 1024;

/// Consecutive backups, each more than a tenth smaller than the one before, that lose more than half in all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharpDrop<'a> {
    pub before: &'a BackupEntry,
    pub after: &'a BackupEntry,
}

impl SharpDrop<'_> {
    pub(crate) fn spans(&self, entry: &BackupEntry) -> bool {
        (self.before.micros..=self.after.micros).contains(&entry.micros)
    }
}

/// Whether a backup's key count or file size shows how much data it holds.
pub(crate) fn is_comparable(entry: &BackupEntry) -> bool {
    entry.contents.is_some() || entry.bytes >= MIN_COMPARABLE_BYTES
}

/// Whether `new` has less than `percent` of the keys of `old`. Returns true if in doubt.
fn is_below(percent: u128, old: &BackupEntry, new: &BackupEntry) -> bool {
    let (old_amount, new_amount) = match (old.keys(), new.keys()) {
        (Some(old_keys), Some(new_keys)) => (old_keys, new_keys),
        (Some(0), None) => return false,
        _ if new.is_empty() => return true,
        // An uncompressed file can be larger than a compressed one and still hold fewer keys.
        _ if old.is_compressed() && !new.is_compressed() => return true,
        _ => (old.bytes, new.bytes),
    };
    u128::from(new_amount) * 100 < u128::from(old_amount) * percent
}

/// Whether a change from `old` to `new` keys is a sharp drop.
#[must_use]
pub fn is_sharp_count(old: u64, new: u64) -> bool {
    u128::from(new) * 100 < u128::from(old) * SHARP_PERCENT
}

/// Whether `new` has fewer than half of the keys of `old`.
pub(crate) fn is_sharp(old: &BackupEntry, new: &BackupEntry) -> bool {
    is_below(SHARP_PERCENT, old, new)
}

/// The sharp drops among the backups of a series, oldest first.
pub fn find<'a>(entries: impl IntoIterator<Item = &'a BackupEntry>, series: &BackupSeries) -> Vec<SharpDrop<'a>> {
    let is_reliable =
        |entry: &&BackupEntry| entry.series == *series && is_comparable(entry) && !entry.is_without_quorum();
    let mut history: Vec<&BackupEntry> = entries.into_iter().filter(is_reliable).collect();
    history.sort_by_key(|entry| entry.micros);

    // A decline is a run of backups in which each has less than `DECLINE_PERCENT` of the keys of the one before.
    let declines = history.chunk_by(|old, new| is_below(DECLINE_PERCENT, old, new));
    let spans = declines.map(|decline| SharpDrop { before: decline[0], after: decline[decline.len() - 1] });
    spans.filter(|span| is_sharp(span.before, span.after)).collect()
}
