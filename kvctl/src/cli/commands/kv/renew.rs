//! `kvctl kv renew`: sets a new TTL without resending the value.
//!
//! It is meant for locks and sessions: with `--if-match`, only the holder can renew. Renewal changes the ETag.

use std::time::Duration;

use kvclient::{Precondition, Renewed};
use kvnode_api::key_text;
use serde::Serialize;

use super::key::KeyArgument;
use super::{RequestArgs, condition};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Set a new TTL without resending the value.
#[derive(Debug, clap::Args)]
pub struct KeyRenewArgs {
    #[command(flatten)]
    pub key: KeyArgument,
    /// Expire the value after this time, counted from now
    #[arg(long, value_name = "DURATION", value_parser = super::parse_ttl)]
    pub ttl: Duration,
    /// Renew only if the current value has this ETag
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
    #[command(flatten)]
    pub carried: RequestArgs,
}

#[derive(Serialize)]
struct RenewJson {
    key: String,
    etag: String,
}

pub(super) async fn run(session: &Session, renew: &KeyRenewArgs) -> Result<Exit, CommandError> {
    let bytes = renew.key.bytes()?;
    let key = key_text::encode(&bytes);
    let etag = match renew.if_match.as_deref().map(condition::from_if_match) {
        Some(Precondition::Is(etag)) => Some(etag),
        // `--if-match '*'` needs no condition, because only an existing key can be renewed.
        _ => None,
    };

    let request_flags = &renew.carried;
    let client = request_flags.client(session)?;
    match client.renew_with_retries(&bytes, renew.ttl, etag.as_deref(), request_flags.options()).await? {
        Renewed::Done { etag } if session.is_machine_readable() => session.ui.json(&RenewJson { key, etag })?,
        Renewed::Done { etag } => session.ui.note(format!("renewed {key}; its new ETag is {etag}")),
        Renewed::Absent => return Err(CommandError::failed(format!("there is no key {key}"))),
        Renewed::NotMet { etag } => return Err(condition::precondition_error(etag)),
    }
    Ok(Exit::Ok)
}
