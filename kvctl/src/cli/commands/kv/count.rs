//! `kvctl kv count`: the number of keys under a prefix.
//!
//! The nodes count, so no key is sent to kvctl. Like a listing, the result is not a snapshot.

use std::os::unix::ffi::OsStrExt;

use kvclient::ListQuery;

use super::RequestArgs;
use super::key::{KeyEncoding, PrefixFlag, decode};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Count keys.
#[derive(Debug, clap::Args)]
pub struct CountArgs {
    /// Count only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: std::ffi::OsString,
    #[command(flatten)]
    prefix_flag: PrefixFlag,
    /// Encoding of the prefix
    #[arg(long, value_enum, default_value_t)]
    pub key_encoding: KeyEncoding,
    /// Consistency and timeout of each request.
    #[command(flatten)]
    pub carried: RequestArgs,
}

pub(super) async fn run(session: &Session, args: &CountArgs) -> Result<Exit, CommandError> {
    let prefix = args.prefix_flag.or_positional(&args.prefix)?;
    let request_flags = &args.carried;
    let query = ListQuery {
        prefix: decode(prefix.as_bytes(), args.key_encoding)?,
        consistency: Some(request_flags.consistency.into()),
        timeout: Some(request_flags.timeout),
        ..ListQuery::default()
    };
    let count = request_flags.client(session)?.count(&query).await?;
    if session.is_machine_readable() {
        session.ui.json(&serde_json::json!({ "count": count }))?;
    } else {
        session.ui.line(count.to_string())?;
    }
    Ok(Exit::Ok)
}
