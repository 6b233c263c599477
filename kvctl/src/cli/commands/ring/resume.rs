//! `kvctl ring resume`: finishes a rebalance that was aborted.
//!
//! It is a ring change that names no nodes, so the receivers are checked as for any other change.

use std::time::Duration;

use kvnode_api::types::RingChangeRequest;

use crate::cluster::dispatch::with_ring_lock;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::members;
use crate::lifecycle::ring::rebalance::{self, RebalanceOptions};
use crate::session::Session;
use crate::units;

/// Timeout of each request. It is long because a majority of the voters must agree on the change.
const TIMEOUT: Duration = Duration::from_secs(35);

/// Finish an aborted rebalance.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example:\n  kvctl ring resume --timeout 10m")]
pub struct RingResumeArgs {
    /// Proceed even if the cluster could no longer survive a zone loss, or data would move to a node that is down or
    /// too small
    #[arg(long)]
    accept_risk: bool,
    /// How long to wait; after that the nodes continue in the background
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    timeout: Option<Duration>,
}

pub(super) async fn run(session: &Session, resume: &RingResumeArgs) -> Result<Exit, CommandError> {
    let request = RingChangeRequest { accept_risk: resume.accept_risk, ..RingChangeRequest::default() };
    let options = RebalanceOptions { dry_run: false, no_wait: false, timeout: resume.timeout };
    let finish_rebalance = async {
        let client = members::changing_client(session, TIMEOUT, "the ring").await?;
        rebalance::run(session, &client, request, &options).await
    };
    let (change, _stage) = with_ring_lock(session, finish_rebalance).await?;
    if session.is_machine_readable() {
        session.ui.json(&change)?;
    } else {
        session.ui.line(format!("The ring is stable at epoch {}.", change.epoch))?;
    }
    Ok(Exit::Ok)
}
