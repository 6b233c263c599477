//! `kvctl kv`: read and write keys, binary safe in both directions.
//!
//! `key` parses keys as they are typed; each other file is one subcommand. Values are raw bytes, or base64 inside other
//! text. Operations that take several requests are in `data::keys` and `data::bulk`.

mod condition;
pub(crate) mod count;
pub mod delete;
pub(crate) mod export;
pub(crate) mod get;
pub(crate) mod import;
pub(crate) mod increment;
pub mod key;
pub mod list;
pub(crate) mod put;
pub(crate) mod renew;
pub(crate) mod watch;

use std::time::Duration;

use kvclient::{Client, Options};
use kvnode_api::types::times;

use crate::cli::consistency::ConsistencyArg;
use crate::data::bulk::CLIENT_MARGIN;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::units;

/// Commands on keys.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Print the value of a key (exit 1: not found, 11: the read failed)
    #[command(after_help = "Examples:\n  kvctl kv get greeting\n  kvctl kv get images/logo --file logo.png")]
    Get(get::GetArgs),
    /// Store a value under a key
    #[command(after_help = "Examples:
  kvctl kv put greeting hello
  kvctl kv put locks/report worker-1 --create --ttl 30s")]
    Put(put::PutArgs),
    /// Add to a counter atomically and print the sum; a missing key counts as 0
    #[command(after_help = "Examples:\n  kvctl kv increment visits\n  kvctl kv increment stock --by -3")]
    Increment(increment::IncrementArgs),
    /// Set a new TTL on a value without sending the value again (exit 1: not found)
    #[command(after_help = "Example:\n  kvctl kv renew locks/report --ttl 30s")]
    Renew(renew::KeyRenewArgs),
    /// Delete a key, or all keys with a prefix; a missing key is not an error
    #[command(after_help = "Examples:\n  kvctl kv delete greeting\n  kvctl kv delete sessions/ --prefix --dry-run")]
    Delete(delete::DeleteArgs),
    /// List keys in byte order; the listing is not a snapshot
    #[command(
        after_help = "Examples:\n  kvctl kv list config/ --values --limit 20 -o jsonl\n  kvctl kv list --delimiter /"
    )]
    List(list::KeyListArgs),
    /// Count the keys with a prefix
    #[command(after_help = "Example:\n  kvctl kv count sessions/")]
    Count(count::CountArgs),
    /// Print current values, then stream changes until interrupted
    #[command(after_help = "Examples:
  kvctl kv watch --prefix config/ --changes-only
  kvctl kv watch config/app --write app.conf --exec ./reload.sh")]
    Watch(watch::WatchArgs),
    /// Export keys, values and metadata to standard output as JSON lines
    #[command(after_help = "Example:\n  kvctl kv export config/ > config.jsonl")]
    Export(export::ExportArgs),
    /// Import keys from JSON, etcd, Consul, .env or CSV; existing keys are kept unless --overwrite is given
    Import(import::ImportArgs),
}

/// The consistency and timeout of a request.
#[derive(Debug, Clone, clap::Args)]
pub struct RequestArgs {
    /// Replicas to wait for; `one` may return a stale value
    #[arg(long, value_enum, default_value_t)]
    pub consistency: ConsistencyArg,
    /// Time limit for the operation, up to 30s
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = units::parse_duration_arg)]
    pub timeout: Duration,
}

impl RequestArgs {
    /// Converts the flags to the client's request options.
    #[must_use]
    pub(crate) fn options(&self) -> Options {
        Options { consistency: Some(self.consistency.into()), timeout: Some(self.timeout) }
    }

    /// Returns a client whose timeout exceeds the operation's by a margin.
    ///
    /// # Errors
    /// There is no context, or its files cannot be used.
    pub(crate) fn client(&self, session: &Session) -> Result<Client, CommandError> {
        session.client(self.timeout.saturating_add(CLIENT_MARGIN))
    }
}

/// Runs `kvctl kv`.
pub async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Get(get) => get::run(session, get).await,
        Command::Put(put) => put::run(session, put).await,
        Command::Increment(increment) => increment::run(session, increment).await,
        Command::Delete(delete) => delete::run(session, delete).await,
        Command::List(list) => list::run(session, list).await,
        Command::Count(count) => count::run(session, count).await,
        Command::Watch(watch) => watch::run(session, watch).await,
        Command::Renew(renew) => renew::run(session, renew).await,
        Command::Export(export) => export::run(session, export).await,
        Command::Import(import) => import::run(session, import).await,
    }
}

/// Parses a TTL, which must not be zero.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = times::parse_duration(text).filter(|ttl| !ttl.is_zero());
    ttl.ok_or_else(|| format!("{text:?} is not a duration such as 60s, 1h30m or 2d"))
}
