//! `kvctl kv count`: the number of keys under a prefix.
//!
//! The nodes count, so no key is sent to kvctl. Like a listing, the result is not a snapshot.

use std::os::unix::ffi::OsStrExt;

use kvclient::ListQuery;

use super::Carried;
use super::key::{Encoding, decode};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Count keys.
#[derive(Debug, clap::Args)]
pub struct Count {
    /// Count only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: std::ffi::OsString,
    /// Encoding of the prefix
    #[arg(long, value_enum, default_value_t)]
    pub key_encoding: Encoding,
    /// Consistency and timeout of each request.
    #[command(flatten)]
    pub carried: Carried,
}

pub(super) async fn run(session: &Session, asked: &Count) -> Result<Exit, CommandError> {
    let query = ListQuery {
        prefix: decode(asked.prefix.as_bytes(), asked.key_encoding)?,
        consistency: Some(asked.carried.consistency.into()),
        timeout: Some(asked.carried.timeout),
        ..ListQuery::default()
    };
    let count = asked.carried.client(session)?.count(&query).await?;
    if session.machine() {
        session.ui.json(&serde_json::json!({ "count": count }))?;
    } else {
        session.ui.line(count.to_string())?;
    }
    Ok(Exit::Ok)
}
