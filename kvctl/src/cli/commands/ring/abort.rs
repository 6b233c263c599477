//! `kvctl ring abort`: stops a rebalance. Partitions that have moved stay on their new nodes.
//!
//! The ring records the aborted change and its nodes, and the next change continues from there.

use super::TIMEOUT;
use crate::cluster::dispatch::with_ring_lock_if_free;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::{change, members};
use crate::session::Session;

/// Abort the current rebalance.
#[derive(Debug, clap::Args)]
pub struct RingAbortArgs {}

pub(super) async fn run(session: &Session, _abort: &RingAbortArgs) -> Result<Exit, CommandError> {
    let abort = async { change::abort(&members::changing_client(session, TIMEOUT, "the ring").await?).await };
    let (ring, revert_command) = with_ring_lock_if_free(session, abort).await?;
    // An aborted change stays in the ring, marked as `held`.
    let has_aborted_rebalance = ring.change.as_ref().is_some_and(|change| change.held);

    if session.is_machine_readable() {
        session.ui.json(&ring)?;
    } else if has_aborted_rebalance {
        session.ui.line(
            "The rebalance is aborted. Partitions that have moved stay on their new nodes; the others \
            stay where they were.",
        )?;
        session.ui.note(format!("to finish it: kvctl ring resume        to revert it: {revert_command}"));
    } else {
        session.ui.line("No rebalance was in progress.")?;
    }
    Ok(Exit::Ok)
}
