//! The dry run of a restore or an import: compares its entries with the cluster, and changes nothing.
//!
//! Both are in byte order, so one page of the cluster is in memory at a time. Clients may write meanwhile, which makes
//! the counts a forecast.

use formats::backup::decode_key;
use kvclient::{Client, Form};
use serde::Serialize;

use super::RecordLookup;
use super::load::{EntrySource, YIELD_EVERY};
use super::planner::{EntryPlanner, EntryStep};
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::pluralize;

/// The number of keys for each outcome.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LoadPreview {
    /// Keys that would be created, because the cluster lacks them.
    created: u64,
    /// Existing keys that would be left unchanged.
    kept: u64,
    /// Existing keys that would be replaced.
    overwritten: u64,
    /// Present, with a value that differs from the entry's.
    differing: u64,
    /// Keys that would be skipped, because they have expired.
    expired: u64,
    /// Keys that would be skipped, because they are locked now.
    locked: u64,
    /// Entries that are nothing but a lock.
    omitted: u64,
}

/// Compares the entries with the cluster. All their keys must have the prefix `common_prefix`. Returns `None`, after a
/// warning, if the cluster cannot be read, because a file can be checked without one.
pub(crate) async fn compare(
    session: &Session,
    client: Option<Client>,
    common_prefix: &[u8],
    overwrite: bool,
    entries: &mut dyn EntrySource,
) -> Option<LoadPreview> {
    let preview = count_steps(session, client?, common_prefix, overwrite, entries).await;
    let warn = |error: &CommandError| {
        session.ui.warn(format!("warning: the file was not compared with a cluster: {}", error.message()));
    };
    preview.inspect_err(warn).ok()
}

async fn count_steps(
    session: &Session,
    client: Client,
    common_prefix: &[u8],
    overwrite: bool,
    entries: &mut dyn EntrySource,
) -> Result<LoadPreview, CommandError> {
    let task = session.ui.progress().task("comparison with the cluster");
    let mut planner = EntryPlanner::new(&client, common_prefix, overwrite);
    let mut cluster_records = RecordLookup::new(client, common_prefix, Form::Records);
    let mut preview = LoadPreview::default();
    let mut keys_read = 0;
    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        keys_read += 1;
        if keys_read % YIELD_EVERY == 0 {
            task.waiting(&pluralize(keys_read, "key"));
        }

        let existing = cluster_records.get(&decode_key(&line.key)).await?;
        let step = planner.plan(line).await?;
        if let (EntryStep::Put(line) | EntryStep::PutIfUnchanged(line, _), Some(existing)) = (&step, existing) {
            preview.differing += u64::from(existing.value.as_ref() != Some(&line.value));
        }
        let count = match step {
            EntryStep::Expired => &mut preview.expired,
            EntryStep::Omit => &mut preview.omitted,
            EntryStep::Locked(_) => &mut preview.locked,
            _ if existing.is_none() => &mut preview.created,
            EntryStep::Put(_) if !overwrite => &mut preview.kept,
            EntryStep::Put(_) | EntryStep::PutIfUnchanged(..) => &mut preview.overwritten,
        };
        *count += 1;
    }
    Ok(preview)
}

/// Prints the result of a dry run of `keys` entries. `source` names their file, as in "the backup".
pub(crate) fn print(
    session: &Session,
    keys: u64,
    preview: Option<&LoadPreview>,
    source: &str,
) -> Result<(), CommandError> {
    let Some(LoadPreview { created, kept, overwritten, differing, expired, locked, omitted }) = preview else {
        return session.ui.line(format!("would store {}", pluralize(keys, "key")));
    };
    let rare_counts = [(locked, "locked"), (omitted, "left out as locks")].into_iter().filter(|(count, _)| **count > 0);
    let rare_counts: String = rare_counts.map(|(count, what)| format!(", {count} {what}")).collect();
    session.ui.line(format!(
        "would store {}: {created} created, {kept} kept, {overwritten} overwritten, {expired} expired{rare_counts}",
        pluralize(created + overwritten, "key")
    ))?;
    if *differing > 0 {
        session.ui.line(format!("{differing} existing keys have a different value than in {source}"))?;
    }
    Ok(())
}
