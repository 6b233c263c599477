//! `kvctl kv increment`: adds to a counter atomically and prints the sum.
//!
//! The client retries with an idempotency key, so a lost response never counts twice.

use std::time::Duration;

use kvnode_api::key_text;

use super::RequestArgs;
use super::key::KeyArgument;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Add to a counter.
#[derive(Debug, clap::Args)]
pub struct IncrementArgs {
    #[command(flatten)]
    pub key: KeyArgument,
    /// The amount to add; may be negative
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
    pub by: i64,
    /// Expire the counter after this time, if this creates it [default: never]
    #[arg(long, value_name = "DURATION", value_parser = super::parse_ttl)]
    pub ttl: Option<Duration>,
    /// Consistency and timeout.
    #[command(flatten)]
    pub carried: RequestArgs,
}

pub(super) async fn run(session: &Session, args: &IncrementArgs) -> Result<Exit, CommandError> {
    let key = args.key.bytes()?;
    let request_flags = &args.carried;
    let client = request_flags.client(session)?;
    let sum = client.increment(&key, args.by, args.ttl, request_flags.options()).await?;
    if session.is_machine_readable() {
        session.ui.json(&serde_json::json!({ "key": key_text::encode(&key), "value": sum }))?;
    } else {
        session.ui.line(sum.to_string())?;
    }
    Ok(Exit::Ok)
}
