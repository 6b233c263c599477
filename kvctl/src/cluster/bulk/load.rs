//! Stores the checked keys of a restore or an import, and reports the outcome.
//!
//! Unless `overwrite` is set, a key is written only if it has no value. A second call therefore resumes, and newer
//! writes by clients are not lost.

use kvclient::line::Line;
use kvclient::{Client, ListQuery};
use kvnode::api::types::{BatchOperation, times};
use kvnode::runtime::clock;
use serde::Serialize;

use super::sender::{Sender, Tally};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::counted;

/// Lines between two words about the progress.
const SAID_EVERY: u64 = 1000;

#[derive(Serialize)]
struct Document {
    stored: u64,
    kept: u64,
    ended: u64,
    refused: u64,
}

/// Makes sure, before anything is written, that the cluster responds and that the token covers keys with this prefix.
pub(crate) async fn check_access(client: &Client, prefix: &[u8]) -> Result<(), CommandError> {
    match client.list(&ListQuery { prefix: prefix.to_vec(), limit: Some(1), ..ListQuery::default() }).await {
        Ok(_) => Ok(()),
        Err(error) if error.problem().is_some_and(|problem| problem.status == 403) => {
            Err(CommandError::new(Exit::Credentials, format!("the token does not cover all these keys: {error}"))
                .hint("nothing was changed"))
        }
        Err(error) => Err(error.into()),
    }
}

/// How to import the verified start of a damaged backup.
pub(crate) fn salvage_hint(intact_lines: u64) -> String {
    format!(
        "its start is intact; to import that from the unpacked file: head -n {intact_lines} FILE | kvctl kv import -"
    )
}

/// Stores the keys that `next` yields, of which there are `total`.
pub(crate) async fn load(
    session: &Session,
    client: Client,
    mut next: impl FnMut() -> Result<Option<Line>, CommandError>,
    total: u64,
    overwrite: bool,
) -> Result<Tally, CommandError> {
    let task = session.ui.progress().task("store");
    let (mut sender, mut ended, mut read) = (Sender::new(client), 0, 0);
    session.interruption.end_orderly();
    while let Some(line) = next()? {
        if has_expired(&line) {
            ended += 1;
        } else {
            sender.push(operation(line, overwrite)).await?;
        }
        read += 1;
        if read % SAID_EVERY == 0 {
            task.waiting(&format!("{read} of {total} keys"));
        }
        if session.interruption.asked() {
            sender.finish().await?;
            let message = format!("interrupted after {read} of {total} keys");
            return Err(CommandError::new(Exit::Interrupted, message).hint("run the same command again to continue"));
        }
    }
    let mut tally = sender.finish().await?;
    tally.ended += ended;
    task.done(&counted(tally.done, "key"));
    Ok(tally)
}

pub(crate) fn has_expired(line: &Line) -> bool {
    line.expires_at.as_deref().and_then(times::parse_moment).is_some_and(|end| end <= clock::wall_micros())
}

fn operation(line: Line, overwrite: bool) -> BatchOperation {
    let Line { key, value, content_type, content_encoding, expires_at } = line;
    BatchOperation::Put {
        key,
        value,
        content_type,
        content_encoding,
        ttl: expires_at,
        if_match: None,
        if_none_match: (!overwrite).then(|| "*".to_owned()),
        operation: None,
    }
}

/// Tells what became of the keys; exit 1 if some were refused.
pub(crate) fn report(session: &Session, tally: &Tally) -> Result<Exit, CommandError> {
    let Tally { done: stored, kept, ended, refused, .. } = *tally;
    if session.machine() {
        session.ui.json(&Document { stored, kept, ended, refused })?;
    }
    if kept > 0 {
        session.ui.note(format!(
            "kept {} that already existed; to replace existing keys, use --overwrite",
            counted(kept, "key")
        ));
    }
    if ended > 0 {
        session.ui.note(format!("{} had already expired", counted(ended, "key")));
    }
    if refused > 0 {
        let error = CommandError::failed(format!("the cluster refused to store {}", counted(refused, "key")));
        return Err(tally.named.iter().fold(error, |error, named| error.hint(named.as_str())));
    }
    Ok(Exit::Ok)
}
