//! `kvctl kv delete`: its flags and its output.
//!
//! Deleting a missing key is not an error, so the command can be repeated. `data::keys::delete` does the work.

use std::path::PathBuf;

use kvnode_api::key_text;
use serde::Serialize;

use super::key::KeyArgument;
use super::put::WriteReceiptJson;
use super::{RequestArgs, condition};
use crate::data::bulk::undo;
use crate::data::keys::delete as deletion;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

/// Delete a key, or all that begin with a prefix.
#[derive(Debug, clap::Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    pub key: KeyArgument,
    /// Delete all keys that start with KEY; they are counted first
    #[arg(long, conflicts_with = "if_match")]
    pub prefix: bool,
    /// First save the values that --prefix deletes to this new backup file
    #[arg(long, value_name = "FILE", requires = "prefix", conflicts_with = "if_match")]
    pub undo_file: Option<PathBuf>,
    /// Delete only if the current value has this ETag; `*` matches any value
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
    /// Show what would be deleted without deleting it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub carried: RequestArgs,
}

#[derive(Serialize)]
struct DeletePrefixJson {
    prefix: String,
    deleted: u64,
    /// Keys that changed after they were saved to the undo file.
    #[serde(skip_serializing_if = "Option::is_none")]
    kept: Option<u64>,
}

pub(super) async fn run(session: &Session, delete: &DeleteArgs) -> Result<Exit, CommandError> {
    let key = delete.key.bytes()?;
    if delete.prefix {
        return delete_prefix(session, &key, delete).await;
    }
    if delete.dry_run {
        session.ui.line(format!("would delete {}", key_text::encode(&key)))?;
        return Ok(Exit::Ok);
    }

    let request_flags = &delete.carried;
    let client = request_flags.client(session)?;
    let options = request_flags.options();
    let mode = match &delete.if_match {
        Some(etag) => deletion::DeleteMode::If(condition::from_if_match(etag)),
        // Neither JSON nor quiet output says whether the key existed, so it is deleted without reading it first.
        None if session.is_machine_readable() || session.settings.quiet => deletion::DeleteMode::Blind,
        None => deletion::DeleteMode::Checked,
    };
    let (outcome, was_missing) = deletion::delete_key(&client, &key, options, mode).await?;
    let receipt = condition::require_receipt(outcome)?;

    let document = WriteReceiptJson::new(&key, receipt);
    if session.is_machine_readable() {
        session.ui.json(&document)?;
    } else if was_missing {
        session.ui.note(format!("{} did not exist", document.key()));
    } else {
        session.ui.note(format!("deleted: durable on {}", document.receipt()));
    }
    Ok(Exit::Ok)
}

async fn delete_prefix(session: &Session, prefix: &[u8], delete: &DeleteArgs) -> Result<Exit, CommandError> {
    let tally = match deletion::delete_prefix(session, prefix, delete.dry_run, delete.undo_file.as_deref()).await? {
        deletion::PrefixDeleteOutcome::Done(tally) => tally,
        deletion::PrefixDeleteOutcome::Counted { count, what } => {
            session.ui.line(format!("would delete {count}: {what}"))?;
            return Ok(Exit::Ok);
        }
    };

    // Text output needs nothing more, because the progress display has shown the number of deleted keys.
    if session.is_machine_readable() {
        let kept = (tally.kept > 0).then_some(tally.kept);
        session.ui.json(&DeletePrefixJson { prefix: key_text::encode(prefix), deleted: tally.done, kept })?;
    }
    match tally.refusal_examples.first() {
        Some(example) => Err(CommandError::failed(format!(
            "the cluster refused to delete {}: {example}",
            pluralize(tally.refused, "key")
        ))),
        None => undo::check_conflicts(&tally),
    }
}
