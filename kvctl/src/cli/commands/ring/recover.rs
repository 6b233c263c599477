//! `kvctl ring force-recover`: its flags, and the report of what is lost.
//!
//! `lifecycle::ring::recover` does the work.

use std::time::Duration;

use kvnode_api::types::RecoveryResponse;

use super::TIMEOUT;
use crate::cluster::dispatch::with_ring_lock_if_free;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::{members, recover};
use crate::session::Session;
use crate::units;

/// Force a new ring from the surviving replicas.
#[derive(Debug, clap::Args)]
pub struct ForceRecoverArgs {
    /// Show what could be lost without changing anything
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the rebuild; after that the nodes continue in the background
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    timeout: Option<Duration>,
}

/// Previews the loss, and forces the recovery once the user has confirmed it by typing the context's name.
pub(super) async fn run(session: &Session, args: &ForceRecoverArgs) -> Result<Exit, CommandError> {
    let client = members::changing_client(session, TIMEOUT, "the ring").await?;
    let mut recovery = recover::preview(&client).await?;
    if !session.is_machine_readable() {
        session.ui.line(format_loss(&recovery))?;
    }
    if !args.dry_run {
        let what = format!("This permanently discards data that only {} held", recovery.lost.join(", "));
        let (context_name, _) = session.context()?;
        session.ui.confirm(&what, &context_name)?;
        let force = recover::force(session, &client, recovery.lost, args.timeout);
        recovery = with_ring_lock_if_free(session, force).await?;
    }
    if session.is_machine_readable() {
        session.ui.json(&recovery)?;
    }
    Ok(Exit::Ok)
}

fn format_loss(recovery: &RecoveryResponse) -> String {
    let RecoveryResponse { lost, partitions, at_risk, without_copy, .. } = recovery;
    let rows = [
        (partitions.saturating_sub(at_risk + without_copy), "lose nothing"),
        (*at_risk, "may lose their latest writes and deletes: too few replicas survive to be sure"),
        (*without_copy, "lose their keys: no complete replica survives"),
    ];

    let mut text = format!("{} came back without data. Of {partitions} partitions", lost.join(", "));
    for (count, outcome) in rows {
        if count > 0 {
            text.push_str(&format!("\n{count:>6} {outcome}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loss_is_reported_by_partitions() {
        let lost = ["a1", "b1", "c2"].map(str::to_owned).into();
        let recovery =
            RecoveryResponse { forced: false, epoch: 3, lost, partitions: 256, at_risk: 96, without_copy: 32 };
        insta::assert_snapshot!(format_loss(&recovery), @r"
        a1, b1, c2 came back without data. Of 256 partitions
           128 lose nothing
            96 may lose their latest writes and deletes: too few replicas survive to be sure
            32 lose their keys: no complete replica survives
        ");
    }
}
