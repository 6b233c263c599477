//! Lists the backups in a directory or a bucket, or describes a single one, for `kvctl backup --list`.
//!
//! It needs no cluster and does not verify the backups.

use std::path::{Path, PathBuf};

use formats::choice;
use formats::drops::{self, SharpDrop};
use formats::name::{self, BackupEntry};
use kvnode_api::types::times;
use kvnode_runtime::clock;
use serde::Serialize;

use super::select::describe_drop;
use super::store::{BackupLocation, BackupStore};
use super::{age_keys, counts};
use crate::cluster::dispatch::BackupBucket;
use crate::data::bulk::part_file;
use crate::error::CommandError;
use crate::session::Session;

#[derive(Serialize)]
pub(crate) struct ListedBackup {
    /// The backup's path or URL.
    pub(crate) file: String,
    cluster: String,
    /// The first eight digits of the cluster id.
    cluster_id: Option<String>,
    /// The readable part of the prefix and its hash; none for all keys.
    prefix_tag: Option<String>,
    /// The backup's start time, in RFC 3339 and UTC.
    pub(crate) begun: String,
    pub(crate) keys: Option<u64>,
    pub(crate) bytes: u64,
    pub(crate) notes: Vec<String>,
}

/// The backups at a target, oldest first. Unreadable ones get a warning.
pub(crate) async fn run(
    session: &Session,
    target: &Path,
    identities: &[PathBuf],
) -> Result<Vec<ListedBackup>, CommandError> {
    let identities = age_keys::load_identities(identities)?;
    let (store, single_file) = open(session, target).await?;
    let is_wanted = |file: &str| single_file.is_none_or(|wanted| wanted == file);
    let mut catalog = store.catalog(&identities, is_wanted).await?;
    for file in &catalog.unreadable {
        session.ui.warn(format!("warning: cannot read {}: {}", store.display_path(&file.name), file.error));
    }

    counts::fill_missing(&store, &mut catalog.entries, &identities).await;
    let entries = &catalog.entries;
    let now = clock::wall_micros();
    let all_series = choice::newest_per_series(entries).into_iter().map(|entry| &entry.series);
    let key_count_drops: Vec<_> = all_series.flat_map(|series| drops::find(entries, series)).collect();

    let describe = |entry: &BackupEntry| ListedBackup {
        file: store.display_path(&entry.name),
        cluster: entry.series.cluster.clone(),
        cluster_id: entry.series.id.clone(),
        prefix_tag: entry.series.prefix.clone(),
        begun: times::moment(entry.micros).unwrap_or_default(),
        keys: entry.keys(),
        bytes: entry.bytes,
        notes: notes_on(entry, &key_count_drops, now),
    };
    // `fill_missing` has sorted the entries newest first.
    Ok(entries.iter().rev().map(describe).collect())
}

/// Lists what is unusual about a backup, including that the number of keys fell sharply after it.
fn notes_on(entry: &BackupEntry, key_count_drops: &[SharpDrop<'_>], now_micros: u64) -> Vec<String> {
    let flags = [
        (entry.is_empty(), "empty"),
        (entry.is_without_quorum(), "no quorum"),
        (entry.series.id.is_none(), "no cluster id"),
        (choice::is_future_dated(entry, now_micros), "dated in the future"),
    ];
    let mut notes: Vec<String> =
        flags.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()).collect();
    if let Some(drop) = key_count_drops.iter().find(|drop| drop.before == entry) {
        notes.push(format!("before {}", describe_drop(drop)));
    }
    notes
}

/// Opens the backup store at `target`. Also returns the file name if `target` names a single backup.
async fn open<'a>(session: &Session, target: &'a Path) -> Result<(BackupStore, Option<&'a str>), CommandError> {
    match BackupLocation::parse(target)? {
        BackupLocation::Stream => Err(CommandError::usage("--list needs a directory, a file or s3://BUCKET/PREFIX")),
        BackupLocation::Path(path) if path.is_file() => {
            let file = path.file_name().map(|name| name.to_str().unwrap_or_default());
            Ok((BackupStore::Directory(part_file::parent_directory(path).to_owned()), file))
        }
        BackupLocation::Path(path) => Ok((BackupStore::Directory(path.to_owned()), None)),
        BackupLocation::S3 { bucket: bucket_name, key } => {
            let (parent, last_part) = key.rsplit_once('/').unwrap_or(("", key));
            let (directory, file) =
                if name::has_backup_extension(last_part) { (parent, Some(last_part)) } else { (key, None) };
            let bucket = BackupBucket::connect(session, bucket_name).await?;
            let prefix = BackupStore::prefix_of(directory);
            Ok((BackupStore::Bucket { bucket, name: bucket_name.to_owned(), prefix }, file))
        }
    }
}
