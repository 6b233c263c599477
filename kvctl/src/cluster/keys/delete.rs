//! Deletes one key, or all keys with a prefix.
//!
//! A missing key is deleted too, so that a write that reached only a few replicas cannot appear later. The keys of a
//! prefix are counted first, and the operator confirms that number.

use kvclient::{Changed, Client, ListQuery, Options, When};
use kvnode::api::key_text;
use kvnode::api::types::BatchOperation;

use crate::cluster::bulk::{self, Pages, Sender, Tally};
use crate::error::CommandError;
use crate::session::Session;
use crate::ui::counted;

/// How one key is deleted.
pub(crate) enum Delete {
    /// Without a condition, in one request.
    Blind,
    /// Without a condition, after a read that finds out whether the key exists.
    Checked,
    /// Only if the condition holds.
    If(When),
}

/// Deletes a key. The flag is true if a read before it found no value.
pub(crate) async fn one(
    client: &Client,
    key: &[u8],
    options: Options,
    how: Delete,
) -> Result<(Changed, bool), CommandError> {
    let was_missing = match how {
        Delete::If(when) => return Ok((client.delete_if(key, options, &when, None).await?, false)),
        // A read that fails says nothing about the key.
        Delete::Checked => matches!(client.get(key, options).await, Ok(None)),
        Delete::Blind => false,
    };
    Ok((Changed::Done(client.delete(key, options).await?), was_missing))
}

/// The result of deleting a prefix.
pub(crate) enum Deleted {
    /// A dry run found this many keys; `what` describes them.
    Counted {
        count: u64,
        what: String,
    },
    Done(Tally),
}

/// Deletes all keys with a prefix.
pub(crate) async fn prefix(session: &Session, prefix: &[u8], dry_run: bool) -> Result<Deleted, CommandError> {
    let (client, shown) = (bulk::client(session)?, key_text::encode(prefix));
    let query = ListQuery { prefix: prefix.to_vec(), ..ListQuery::default() };
    let count = count(session, Pages::new(client.clone(), query.clone())).await?;
    let what = if shown.is_empty() { "all keys".to_owned() } else { format!("keys with the prefix {shown}") };
    if dry_run {
        return Ok(Deleted::Counted { count, what });
    }
    if count > 0 {
        session.ui.confirm(&format!("This deletes {count}: {what}"), &count.to_string())?;
    }
    let task = session.ui.progress().task("delete");
    let (mut sender, mut pages) = (Sender::new(client.deleting_prefix(prefix)), Pages::new(client, query));
    while let Some(items) = pages.next().await? {
        for item in items {
            sender.push(BatchOperation::Delete { key: item.key, if_match: None, operation: None }).await?;
        }
        task.waiting(&format!("{} of {count} keys", sender.tally.done));
    }
    let tally = sender.finish().await?;
    task.done(&counted(tally.done, "key"));
    Ok(Deleted::Done(tally))
}

async fn count(session: &Session, mut pages: Pages) -> Result<u64, CommandError> {
    let task = session.ui.progress().task("count");
    let mut count = 0;
    while let Some(items) = pages.next().await? {
        count += items.len() as u64;
        task.waiting(&counted(count, "key"));
    }
    Ok(count)
}
