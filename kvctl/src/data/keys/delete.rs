//! Deletes one key, or all keys with a prefix.
//!
//! A missing key is deleted too, so that a write that reached only a few replicas cannot appear later. The keys of a
//! prefix are counted first, and the operator confirms that number. With an undo file, only the saved versions are
//! deleted.

use std::path::{Path, PathBuf};

use kvclient::{Changed, Client, Form, ListQuery, Options, Precondition, PutOptions};
use kvnode_api::key_text;
use kvnode_api::types::{BatchOperation, times};
use kvnode_runtime::clock;

use crate::data::bulk::undo::{self, SavedVersions, UndoWriter};
use crate::data::bulk::{self, BatchSender, PageCursor, WriteCounts, preflight};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

/// How one key is deleted.
pub(crate) enum DeleteMode {
    /// Delete unconditionally, in one request.
    Blind,
    /// Without a condition, after a read that finds out whether the key exists.
    Checked,
    /// Delete only if the precondition holds.
    If(Precondition),
}

/// Deletes a key. Also returns whether the key was already missing, which only `DeleteMode::Checked` finds out.
pub(crate) async fn delete_key(
    client: &Client,
    key: &[u8],
    options: Options,
    mode: DeleteMode,
) -> Result<(Changed, bool), CommandError> {
    let was_missing = match mode {
        DeleteMode::If(precondition) => {
            let options = PutOptions { options, ..PutOptions::default() };
            let no_value = None;
            let changed = client.compare_and_set(key, &precondition, no_value, &options).await?;
            return Ok((changed, false));
        }
        // If the read fails, the key may exist, so it is deleted and not reported as missing.
        DeleteMode::Checked => matches!(client.get(key, options).await, Ok(None)),
        DeleteMode::Blind => false,
    };
    Ok((Changed::Done(client.delete(key, options).await?), was_missing))
}

/// The result of deleting a prefix.
pub(crate) enum PrefixDeleteOutcome {
    /// A dry run found this many keys; `what` describes them.
    Counted {
        count: u64,
        what: String,
    },
    Done(WriteCounts),
}

/// Deletes all keys with a prefix.
pub(crate) async fn delete_prefix(
    session: &Session,
    prefix: &[u8],
    dry_run: bool,
    undo_file: Option<&Path>,
) -> Result<PrefixDeleteOutcome, CommandError> {
    if let Some(path) = undo_file {
        undo::check_path(path)?;
    }

    // Saved Terraform versions hold the same secrets as their states, so they are deleted too.
    let client = bulk::client(session)?.listing_history(true);
    let prefix_text = key_text::encode(prefix);
    let query = ListQuery { prefix: prefix.to_vec(), ..ListQuery::default() };
    let count = count_keys(session, &client, &query).await?;
    let what =
        if prefix_text.is_empty() { "all keys".to_owned() } else { format!("keys with the prefix {prefix_text}") };

    if count > 0 {
        let mode = if dry_run { preflight::PreflightMode::DryRun } else { preflight::PreflightMode::RealRun };
        preflight::check_role(session, &client, mode).await?;
    }
    if dry_run {
        return Ok(PrefixDeleteOutcome::Counted { count, what });
    }

    let mut undo_file = undo_file.map(Path::to_owned);
    if count > 0 {
        let scope =
            if prefix.is_empty() { "in the cluster".to_owned() } else { format!("with the prefix {prefix_text}") };
        session.ui.confirm(&format!("This deletes {} {scope}", pluralize(count, "key")), &count.to_string())?;
        if undo_file.is_none() && session.settings.interactive && !session.settings.yes {
            undo_file = offer_undo_file(session)?;
        }
    }

    if let Some(path) = undo_file {
        return delete_with_undo_file(session, &client, query, count, &path).await.map(PrefixDeleteOutcome::Done);
    }

    delete_listed(session, client, query, count).await.map(PrefixDeleteOutcome::Done)
}

/// Saves the values that `query` lists to `path`, and deletes them. `count` is the total for the progress display.
async fn delete_with_undo_file(
    session: &Session,
    client: &Client,
    query: ListQuery,
    count: u64,
    path: &Path,
) -> Result<WriteCounts, CommandError> {
    let prefix = query.prefix.clone();
    let saved = write_undo_file(session, client, query, path).await.map_err(undo::add_not_saved_hint)?;
    let deleted = delete_saved(session, BatchSender::new(client.deleting_prefix(&prefix)), saved, count).await;
    // Deleted keys can be restored without `--overwrite`.
    let restore_flags = "";
    undo::add_restore_advice(session, path, restore_flags, deleted)
}

/// Deletes every key that `query` lists, whatever its version. `count` is the total for the progress display.
async fn delete_listed(
    session: &Session,
    client: Client,
    query: ListQuery,
    count: u64,
) -> Result<WriteCounts, CommandError> {
    let task = session.ui.progress().task("delete");
    let mut sender = BatchSender::new(client.deleting_prefix(&query.prefix));
    let mut pages = PageCursor::new(client, query);
    while let Some(items) = pages.next().await? {
        for item in items {
            sender.push(BatchOperation::Delete { key: item.key, if_match: None, operation: None }).await?;
        }
        task.waiting(&format!("{} of {count} keys", sender.tally.done));
    }
    let tally = sender.finish().await?;
    task.done(&pluralize(tally.done, "key"));
    Ok(tally)
}

fn offer_undo_file(session: &Session) -> Result<Option<PathBuf>, CommandError> {
    // The name has the form `deleted-20300131T023000Z.undo.jsonl`.
    let timestamp = times::moment(clock::wall_micros()).unwrap_or_default().replace(['-', ':'], "");
    let whole_seconds = timestamp.split('.').next().unwrap_or_default();
    let path = PathBuf::from(format!("deleted-{whole_seconds}Z.undo.jsonl"));

    let question = format!("Save the values to {} first, so that you can undo this? [Y/n]", path.display());
    match session.ui.ask(&question)?.to_lowercase().as_str() {
        "" | "y" | "yes" => undo::check_path(&path).map(|()| Some(path)),
        "n" | "no" => Ok(None),
        _ => Err(CommandError::new(Exit::Refused, "not confirmed: you did not type y or n")
            .hint("nothing was changed; to choose the file yourself, add --undo-file FILE")),
    }
}

async fn write_undo_file(
    session: &Session,
    client: &Client,
    query: ListQuery,
    path: &Path,
) -> Result<SavedVersions, CommandError> {
    let mut file = UndoWriter::create(session, client, path, &query.prefix).await?;
    let mut pages = PageCursor::new(client.clone(), ListQuery { form: Some(Form::Records), ..query });
    while let Some(items) = pages.next().await? {
        items.into_iter().try_for_each(|item| file.add(item))?;
    }
    file.finish()
}

/// Deletes each key of the undo file, unless it has changed since. `count` is the total for the progress display.
async fn delete_saved(
    session: &Session,
    mut sender: BatchSender,
    mut saved: SavedVersions,
    count: u64,
) -> Result<WriteCounts, CommandError> {
    session.interruption.set_abort_hint("the undo file holds every deleted value");
    let task = session.ui.progress().task("delete");
    let mut sent = 0;
    while let Some((key, etag)) = saved.next_if(|_| true)? {
        sender.push(BatchOperation::Delete { key, if_match: Some(etag), operation: None }).await?;
        sent += 1;
        if sent % bulk::YIELD_EVERY == 0 {
            task.waiting(&format!("{} of {count} keys", sender.tally.done));
        }
    }
    let tally = sender.finish().await?;
    task.done(&pluralize(tally.done, "key"));
    Ok(tally)
}

async fn count_keys(session: &Session, client: &Client, query: &ListQuery) -> Result<u64, CommandError> {
    let _task = session.ui.progress().task("count");
    Ok(client.count(&ListQuery { timeout: Some(bulk::REQUEST_TIMEOUT), ..query.clone() }).await?)
}
