//! `kvctl node add`, `drain`, `undrain`, `decommission` and `replace`: change which nodes hold data.
//!
//! Each command previews the rebalance, starts exactly that rebalance, and waits for it. If kvctl is interrupted, the
//! rebalance continues, and repeating the command resumes waiting.

use std::collections::BTreeMap;
use std::time::Duration;

use kvnode_api::types::{RingChangeResponse, ShareDocument};
use serde::Serialize;

use crate::cluster::dispatch::with_ring_lock;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::ring::nodes::{self, NodeOperation};
use crate::lifecycle::ring::rebalance::{RebalanceOptions, RebalanceStage};
use crate::session::Session;
use crate::units;

/// The flags of a ring change that affects one node.
#[derive(Debug, clap::Args)]
pub struct NodeChangeArgs {
    /// Name of the node
    pub node: String,
    #[command(flatten)]
    pub how: RebalanceArgs,
}

/// The flags of `kvctl node replace`.
#[derive(Debug, clap::Args)]
pub struct NodeReplaceArgs {
    /// Node to remove from the ring; it may be down
    pub node: String,
    /// Replacement node [default: the only running node that has no partitions]
    #[arg(long, value_name = "NODE")]
    pub by: Option<String>,
    #[command(flatten)]
    pub how: RebalanceArgs,
}

/// The flags that all ring changes share.
#[derive(Debug, clap::Args)]
pub struct RebalanceArgs {
    /// Show which partitions would move without moving them (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    /// Proceed even if the cluster could no longer survive a zone loss, or data would move to a node that is down or
    /// too small
    #[arg(long)]
    pub accept_risk: bool,
    /// Return without waiting for the data to move
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait; after that the nodes continue in the background
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
}

#[derive(Serialize)]
struct RingChangeJson<'a> {
    epoch: u64,
    /// Number of partition replicas that move or have moved.
    moves: usize,
    nodes: &'a BTreeMap<String, ShareDocument>,
    /// A zone whose loss the ring survives now, but would not survive after the change.
    loses: Option<&'a String>,
    /// Whether the rebalance has finished.
    done: bool,
}

pub(super) async fn drain(session: &Session, args: &NodeChangeArgs) -> Result<Exit, CommandError> {
    change(session, &args.node, NodeOperation::Drain, &args.how).await
}

pub(super) async fn add(session: &Session, args: &NodeChangeArgs) -> Result<Exit, CommandError> {
    change(session, &args.node, NodeOperation::Add, &args.how).await
}

pub(super) async fn undrain(session: &Session, args: &NodeChangeArgs) -> Result<Exit, CommandError> {
    change(session, &args.node, NodeOperation::Undrain, &args.how).await
}

pub(super) async fn decommission(session: &Session, args: &NodeChangeArgs) -> Result<Exit, CommandError> {
    change(session, &args.node, NodeOperation::Decommission, &args.how).await
}

pub(super) async fn replace(session: &Session, replace: &NodeReplaceArgs) -> Result<Exit, CommandError> {
    change(session, &replace.node, NodeOperation::Replace(replace.by.as_deref()), &replace.how).await
}

/// Requests the ring change for one node, and prints how far its rebalance got. A dry run changes nothing, so it takes
/// no lock.
async fn change(
    session: &Session,
    node: &str,
    kind: NodeOperation<'_>,
    flags: &RebalanceArgs,
) -> Result<Exit, CommandError> {
    let options = RebalanceOptions { dry_run: flags.dry_run, no_wait: flags.no_wait, timeout: flags.timeout };
    let request = nodes::request_ring_change(session, node, kind, flags.accept_risk, &options);
    let (change, stage, finished_text) =
        if flags.dry_run { request.await? } else { with_ring_lock(session, request).await? };

    let text: &str = match &stage {
        RebalanceStage::Previewed { text, .. } => text,
        RebalanceStage::Started { .. } => {
            "The nodes continue in the background; to follow the progress: kvctl ring show"
        }
        RebalanceStage::Finished => &finished_text,
    };
    let is_done = matches!(stage, RebalanceStage::Finished | RebalanceStage::Started { done: true });
    print_change(session, &change, is_done, text)?;

    let dry_run_found_changes = matches!(stage, RebalanceStage::Previewed { pending: true, .. });
    Ok(if dry_run_found_changes { Exit::Findings } else { Exit::Ok })
}

fn print_change(session: &Session, change: &RingChangeResponse, done: bool, text: &str) -> Result<(), CommandError> {
    if !session.is_machine_readable() {
        return session.ui.line(text);
    }
    let RingChangeResponse { epoch, moves, nodes, loses } = change;
    session.ui.json(&RingChangeJson { epoch: *epoch, moves: *moves, nodes, loses: loses.as_ref(), done })
}
