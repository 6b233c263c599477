//! Finds the key counts of backups whose names have none.
//!
//! A multipart upload needs its name before the keys are counted, so its count goes into the name of an empty marker
//! object. Small files of earlier releases are read. A count that cannot be found stays unknown, which is no error:
//! a backup job may lack the private key and the permission to read.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use formats::envelope::Identities;
use formats::name::{self, BackupContents, BackupEntry, BackupSeries};

use super::store::{BackupStore, HEAD_BYTES};
use crate::error::CommandError;

const MARKER_DIRECTORY: &str = "key-counts/";
const MARKER_SUFFIX: &str = ".count";
/// Maximum number of objects that one command downloads to count their keys. Each takes two requests.
const MAX_DOWNLOADS: usize = 100;

fn marker_name(file: &str, contents: BackupContents) -> String {
    format!("{MARKER_DIRECTORY}{}{MARKER_SUFFIX}", contents.add_to(file))
}

/// Records a backup's key count in the name of an empty object. A directory needs none, since files can be renamed.
pub(super) async fn write_marker(
    store: &BackupStore,
    file: &str,
    contents: BackupContents,
) -> Result<(), CommandError> {
    let BackupStore::Bucket { bucket, prefix, .. } = store else { return Ok(()) };
    bucket.upload(format!("{prefix}{}", marker_name(file, contents))).finish().await
}

/// Deletes the marker of a backup, if it has one.
pub(super) async fn delete_marker(store: &BackupStore, entry: &BackupEntry) -> Result<(), CommandError> {
    match entry.contents {
        Some(contents) if may_have_marker(entry) => store.delete(&marker_name(&entry.name, contents)).await,
        _ => Ok(()),
    }
}

fn may_have_marker(entry: &BackupEntry) -> bool {
    entry.bytes > HEAD_BYTES && name::parse(&entry.name).is_some_and(|label| label.contents.is_none())
}

/// Returns the contents recorded in the markers, by backup time and series.
async fn read_markers(store: &BackupStore) -> BTreeMap<(u64, BackupSeries), BackupContents> {
    let BackupStore::Bucket { bucket, prefix, .. } = store else { return BTreeMap::new() };
    let directory = format!("{prefix}{MARKER_DIRECTORY}");
    let parse = |key: &str| {
        let backup_name = key.strip_prefix(&directory)?.strip_suffix(MARKER_SUFFIX)?;
        let parsed = name::parse(backup_name)?;
        Some(((parsed.micros, parsed.series?), parsed.contents?))
    };

    // If the markers cannot be listed, the counts stay unknown.
    let markers = bucket.list(&directory).await.unwrap_or_default();
    markers.into_iter().filter_map(|(key, ..)| parse(&key)).collect()
}

/// Adds the missing counts that can be found cheaply, and sorts the entries newest first.
pub(super) async fn fill_missing(store: &BackupStore, entries: &mut [BackupEntry], identities: &Identities) {
    entries.sort_by_key(|entry| Reverse(entry.micros));
    if entries.iter().any(may_have_marker) {
        let markers = read_markers(store).await;
        for entry in entries.iter_mut().filter(|entry| may_have_marker(entry)) {
            entry.contents = markers.get(&(entry.micros, entry.series.clone())).copied();
        }
    }

    // Files of up to `HEAD_BYTES` are read completely to count their keys. In a bucket, each read is a download.
    let max_reads = if matches!(store, BackupStore::Bucket { .. }) { MAX_DOWNLOADS } else { entries.len() };
    let small_uncounted = entries.iter_mut().filter(|entry| entry.contents.is_none() && entry.bytes <= HEAD_BYTES);
    for entry in small_uncounted.take(max_reads) {
        entry.contents = count_keys(store, &entry.name, identities).await;
    }
}

async fn count_keys(store: &BackupStore, file: &str, identities: &Identities) -> Option<BackupContents> {
    let mut reader = store.peek(file, identities).await.ok()?.ok()?;
    while reader.next_key().ok()?.is_some() {}
    Some(BackupContents { keys: reader.checker.end?.keys, without_quorum: reader.head.without_quorum })
}
