//! `kvctl ring`: show the ring and its history, abort or resume a change, or force a recovery.
//!
//! Nodes are added and removed by `kvctl node` and `kvctl cluster up`.

mod abort;

mod history;

mod recover;
mod resume;
mod show;

use std::time::Duration;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Timeout of each request.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Commands on the ring.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the ring and any change in progress
    #[command(after_help = "Example:\n  kvctl ring show --partitions")]
    Show(show::RingShowArgs),
    /// List what changed in each epoch, oldest first
    #[command(after_help = "Example:\n  kvctl ring history")]
    History(history::RingHistoryArgs),
    /// Abort the current rebalance; partitions that have already moved stay where they are
    #[command(after_help = "Example:\n  kvctl ring abort")]
    Abort(abort::RingAbortArgs),
    /// Resume an aborted rebalance
    Resume(resume::RingResumeArgs),
    /// Recover from the surviving replicas after a permanent loss of quorum; may lose acknowledged writes
    #[command(after_help = "Example:\n  kvctl ring force-recover --dry-run")]
    ForceRecover(recover::ForceRecoverArgs),
}

/// Runs `kvctl ring`.
///
/// # Errors
/// No node responds, or the request is refused.
pub(crate) async fn run(session: &Session, command: &Command) -> Result<Exit, CommandError> {
    match command {
        Command::Show(show) => show::run(session, show).await,
        Command::History(history) => history::run(session, history).await,
        Command::Abort(abort) => abort::run(session, abort).await,
        Command::Resume(resume) => resume::run(session, resume).await,
        Command::ForceRecover(args) => recover::run(session, args).await,
    }
}
