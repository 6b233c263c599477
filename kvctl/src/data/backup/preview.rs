//! The dry run of a restore: compares a verified backup with the cluster, and changes nothing.
//!
//! Both are in byte order, so one page of the cluster is in memory at a time. Clients may write meanwhile, which makes
//! the counts a forecast.

use formats::backup::decode_key;
use kvclient::Client;
use serde::Serialize;

use crate::data::bulk::{self, EntrySource, RecordLookup};
use crate::error::CommandError;
use crate::ui::pluralize;
use crate::ui::progress::ProgressTask;

/// The number of keys for each outcome of a restore.
#[derive(Debug, Default, Serialize)]
pub(crate) struct RestorePreview {
    /// Keys that would be created, because the cluster lacks them.
    pub(crate) created: u64,
    /// Existing keys that would be left unchanged.
    pub(crate) kept: u64,
    /// Existing keys that would be replaced because of `--overwrite`.
    pub(crate) overwritten: u64,
    /// Present, with a value that differs from the backup's.
    pub(crate) differing: u64,
    /// Keys that would be skipped, because they have expired.
    pub(crate) expired: u64,
}

/// Compares the entries with the cluster. All their keys must have the prefix `common_prefix`.
/// With `overwrite`, an existing key counts as overwritten, and otherwise as kept.
pub(super) async fn compare(
    client: Client,
    common_prefix: &[u8],
    overwrite: bool,
    task: &ProgressTask,
    entries: &mut dyn EntrySource,
) -> Result<RestorePreview, CommandError> {
    let mut cluster_records = RecordLookup::new(client, common_prefix);
    let mut preview = RestorePreview::default();
    let mut keys_read = 0;
    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        keys_read += 1;
        if keys_read % bulk::YIELD_EVERY == 0 {
            task.waiting(&pluralize(keys_read, "key"));
        }

        let existing = cluster_records.get(&decode_key(&line.key)).await?;
        if bulk::has_expired(&line) {
            preview.expired += 1;
            continue;
        }
        let Some(existing) = existing else {
            preview.created += 1;
            continue;
        };

        if overwrite {
            preview.overwritten += 1;
        } else {
            preview.kept += 1;
        }
        if existing.value.as_ref() != Some(&line.value) {
            preview.differing += 1;
        }
    }
    Ok(preview)
}
