//! `kvctl lock`: its flags. `data::lock` runs the command.
//!
//! Unlike other commands it ends with the exit code of another program, and passes signals on to it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use crate::data::lock::{self, LockedCommand};
use crate::error::CommandError;
use crate::session::Session;
use crate::units;

/// Run a command while holding a lock.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  kvctl lock locks/report -- ./report.sh
  kvctl lock locks/deploy --ttl 30s --wait 5m -- make deploy
  kvctl lock --show locks/deploy")]
pub struct LockArgs {
    /// The key of the lock
    pub name: OsString,
    /// Length of the lease, 1s to 1d; others wait this long if the holder dies
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = parse_ttl)]
    pub ttl: Duration,
    /// Give up after this time (exit 12); 0s tries only once (exit 13) [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub wait: Option<Duration>,
    /// After the command has exited, hold the lock at most this long for processes that finish its output
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = units::parse_duration_arg)]
    pub linger: Duration,
    /// Print who holds the lock, and run nothing
    #[arg(long, conflicts_with_all = ["ttl", "wait", "linger", "command"])]
    pub show: bool,
    /// The program and its arguments; no shell is involved
    #[arg(last = true, required_unless_present = "show", value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = units::parse_duration_arg(text)?;
    if !(1..=86_400).contains(&ttl.as_secs()) {
        return Err("a lease lasts from 1s to 1d".to_owned());
    }
    Ok(ttl)
}

pub(super) async fn run(session: &Session, args: &LockArgs) -> Result<u8, CommandError> {
    if args.show {
        return lock::lease::show(session, args.name.as_bytes()).await.map(|()| 0);
    }
    let (program, arguments) = args.command.split_first().ok_or_else(|| CommandError::usage("no command was given"))?;
    let LockArgs { ttl, wait, linger, .. } = *args;
    lock::run(session, &LockedCommand { name: args.name.as_bytes(), ttl, wait, linger, program, arguments }).await
}
