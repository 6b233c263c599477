//! Stores the checked keys of a restore or an import, and reports the outcome.
//!
//! Unless `overwrite` is set, a key is written only if it has no value. A second call therefore resumes, and newer
//! writes by clients are not lost. `planner` has the exceptions for locks.
//!
//! With an undo file, a first pass saves the current values, and each write replaces only the saved version.

use std::path::Path;

use formats::backup::decode_key;
use futures_util::future::try_join;
use kvclient::line::Line;
use kvclient::{Client, Form};
use kvnode_api::types::BatchOperation;
use serde::Serialize;

use super::RecordLookup;
use super::planner::{EntryPlanner, EntryStep};
use super::sender::{BatchSender, MAX_LISTED_KEYS, WriteCounts};
use super::undo::{self, SavedVersions, UndoWriter};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

/// The number of keys processed between progress updates and checks for Ctrl-C.
pub(crate) const YIELD_EVERY: u64 = 1000;

#[derive(Serialize)]
struct BulkLoadReport {
    stored: u64,
    kept: u64,
    ended: u64,
    refused: u64,
    locked: u64,
    omitted: u64,
}

/// The number of entries with each outcome.
#[derive(Default)]
pub(crate) struct LoadCounts {
    pub(crate) writes: WriteCounts,
    /// Entries that were not written, because their key was locked or its lock changed meanwhile.
    locked: u64,
    /// The first few of their keys.
    locked_keys: Vec<String>,
    /// Entries that were nothing but a lock.
    omitted: u64,
}

impl LoadCounts {
    fn add_locked(&mut self, count: u64, keys: impl IntoIterator<Item = String>) {
        self.locked += count;
        self.locked_keys.extend(keys);
        self.locked_keys.truncate(MAX_LISTED_KEYS);
    }
}

/// The entries of a restore or an import, which are read in several passes.
pub(crate) trait EntrySource {
    /// Starts a new pass over the entries.
    fn restart(&mut self) -> Result<(), CommandError>;
    fn next_entry(&mut self) -> Result<Option<Line>, CommandError>;
}

pub(crate) struct LoadOptions<'a> {
    /// The number of entries to store.
    pub(crate) total: u64,
    /// A prefix common to all keys.
    pub(crate) prefix: &'a [u8],
    /// If set, the entries must be in key order.
    pub(crate) overwrite: bool,
    pub(crate) undo_file: Option<&'a Path>,
}

/// Returns the hint for importing the verified start of a corrupt backup.
pub(crate) fn salvage_hint(intact_lines: u64) -> String {
    let command = format!("head -n {intact_lines} FILE | kvctl kv import - --allow-partial");
    format!("its start is intact; to import that from the unpacked file: {command}")
}

/// Writes the entries of a restore or an import to the cluster.
pub(crate) async fn load_entries(
    session: &Session,
    client: Client,
    entries: &mut dyn EntrySource,
    options: &LoadOptions<'_>,
) -> Result<LoadCounts, CommandError> {
    let Some(path) = options.undo_file else { return store_entries(session, client, entries, options, None).await };
    let saved =
        write_undo_file(session, &client, entries, options.prefix, path).await.map_err(undo::add_not_saved_hint)?;
    let stored = store_entries(session, client, entries, options, Some(saved)).await;
    // The keys now have new values, which a restore of the undo file must overwrite.
    let restore_flags = " --overwrite";
    undo::add_restore_advice(session, path, restore_flags, stored)
}

/// Writes the current values of the entries' keys to an undo file.
async fn write_undo_file(
    session: &Session,
    client: &Client,
    entries: &mut dyn EntrySource,
    prefix: &[u8],
    path: &Path,
) -> Result<SavedVersions, CommandError> {
    let mut file = UndoWriter::create(session, client, path, prefix).await?;
    let mut current = RecordLookup::new(client.clone(), prefix, Form::Records);
    let mut planner = EntryPlanner::new(client, prefix, true);
    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        if let EntryStep::Put(line) | EntryStep::PutIfUnchanged(line, _) = planner.plan(line).await?
            && let Some(item) = current.get(&decode_key(&line.key)).await?
        {
            file.add(item.clone())?;
        }
    }
    file.finish()
}

/// Writes the entries that have not expired. `saved` has the ETags of the values in the undo file, if there is one.
async fn store_entries(
    session: &Session,
    client: Client,
    entries: &mut dyn EntrySource,
    options: &LoadOptions<'_>,
    mut saved: Option<SavedVersions>,
) -> Result<LoadCounts, CommandError> {
    debug_assert_eq!(saved.is_some(), options.undo_file.is_some(), "an undo file is complete before the first write");
    let total = options.total;
    let is_unconditional = options.overwrite && saved.is_none();
    let task = session.ui.progress().task("store");
    let mut planner = EntryPlanner::new(&client, options.prefix, options.overwrite);
    let mut sender = BatchSender::new(client.clone());
    // A failed condition means something else for these writes, so they are counted separately.
    let mut lock_sender = BatchSender::new(client);
    let mut counts = LoadCounts::default();
    let mut keys_read = 0;
    // From here on, Ctrl-C lets the queued writes finish first.
    session.interruption.end_orderly();

    entries.restart()?;
    while let Some(line) = entries.next_entry()? {
        // The saved versions are in the order of the entries. An expired entry must consume its version too.
        let etag = match &mut saved {
            Some(saved) => take_saved_etag(saved, &line)?,
            None => None,
        };
        match planner.plan(line).await? {
            EntryStep::Expired => counts.writes.expired += 1,
            EntryStep::Omit => counts.omitted += 1,
            EntryStep::Locked(key) => counts.add_locked(1, [key]),
            EntryStep::Put(line) => sender.push(put_operation(line, etag, is_unconditional)).await?,
            EntryStep::PutIfUnchanged(line, seen) => {
                let etag = if saved.is_some() { etag } else { seen };
                lock_sender.push(put_operation(line, etag, false)).await?;
            }
        }

        keys_read += 1;
        if keys_read % YIELD_EVERY == 0 {
            task.waiting(&format!("{keys_read} of {total} keys"));
        }
        if session.interruption.is_requested() {
            try_join(sender.finish(), lock_sender.finish()).await?;
            let message = format!("interrupted after {keys_read} of {total} keys");
            return Err(CommandError::new(Exit::Interrupted, message).hint("run the same command again to continue"));
        }
    }

    let (writes, mut lock_writes) = try_join(sender.finish(), lock_sender.finish()).await?;
    counts.add_locked(std::mem::take(&mut lock_writes.kept), std::mem::take(&mut lock_writes.kept_keys));
    counts.writes.add(writes);
    counts.writes.add(lock_writes);
    task.done(&pluralize(counts.writes.done, "key"));
    Ok(counts)
}

/// Consumes the next saved version and returns its ETag, if it is that of this entry's key.
fn take_saved_etag(saved: &mut SavedVersions, line: &Line) -> Result<Option<String>, CommandError> {
    let version = saved.next_if(|key| decode_key(key) == decode_key(&line.key))?;
    Ok(version.map(|(_key, etag)| etag))
}

/// Builds the put for an entry. A conditional put replaces only the version `if_match`, or else only creates the key.
fn put_operation(line: Line, if_match: Option<String>, is_unconditional: bool) -> BatchOperation {
    let Line { key, value, content_type, content_encoding, expires_at } = line;
    let must_be_absent = !is_unconditional && if_match.is_none();
    BatchOperation::Put {
        key,
        value,
        content_type,
        content_encoding,
        // The API also accepts an absolute time as a TTL.
        ttl: expires_at,
        if_none_match: must_be_absent.then(|| "*".to_owned()),
        if_match,
        // The sender adds this idempotency key.
        operation: None,
    }
}

/// Reports the counts of keys. Fails if the cluster refused some, or else with `Exit::Partial` if some were locked, or
/// were kept although `overwrite` is set.
pub(crate) fn report_counts(session: &Session, counts: &LoadCounts, overwrite: bool) -> Result<Exit, CommandError> {
    let LoadCounts { writes: ref tally, locked, omitted, .. } = *counts;
    let WriteCounts { done: stored, kept, expired, refused, .. } = *tally;
    if session.is_machine_readable() {
        session.ui.json(&BulkLoadReport { stored, kept, ended: expired, refused, locked, omitted })?;
    }

    if kept > 0 && !overwrite {
        session.ui.note(format!(
            "kept {} that already existed; to replace existing keys, use --overwrite",
            pluralize(kept, "key")
        ));
    }
    if expired > 0 {
        session.ui.note(format!("{} had already expired", pluralize(expired, "key")));
    }
    if omitted > 0 {
        session.ui.note(format!("left out {} that only held a lock or a session", pluralize(omitted, "key")));
    }

    // With `--overwrite`, a key is kept only if it changed after the undo file was written.
    let conflict_result = if overwrite { undo::check_conflicts(tally) } else { Ok(Exit::Ok) };
    let conflict_result = check_locked(counts).and(conflict_result);
    if refused > 0 {
        // Only one error can be returned, so conflicts become a warning when there are refusals too.
        if let Err(error) = conflict_result {
            session.ui.warn(format!("warning: {}", error.message()));
        }
        let error = CommandError::failed(format!("the cluster refused to store {}", pluralize(refused, "key")));
        return Err(tally.refusal_examples.iter().fold(error, |error, example| error.hint(example.as_str())));
    }
    conflict_result
}

fn check_locked(counts: &LoadCounts) -> Result<(), CommandError> {
    if counts.locked == 0 {
        return Ok(());
    }
    let message =
        format!("skipped {} that Terraform or a client of Consul has locked", pluralize(counts.locked, "key"));
    let error = counts.locked_keys.iter().fold(CommandError::new(Exit::Partial, message), CommandError::hint);
    Err(error.hint("the other keys are stored; repeat the command once these are unlocked"))
}
