//! `kvctl node stop` and `node start`: take one node out for maintenance, and bring it back.
//!
//! Each is one half of a rolling restart of that node. They leave no record: a node that does not respond already
//! keeps any other from being stopped.

use std::time::Duration;

use infra::topology::NodeName;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::session::Session;
use crate::units;

/// The flags of `kvctl node stop`.
#[derive(Debug, clap::Args)]
pub struct NodeStopArgs {
    /// Name of the node
    node: NodeName,
    /// Show the replicas that stay available, without stopping the node (exit 0: safe, 13: would be refused)
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The flags of `kvctl node start`.
#[derive(Debug, clap::Args)]
pub struct NodeStartArgs {
    /// Name of the node
    node: NodeName,
    /// Time limit for each step of the node's return to service
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = units::parse_duration_arg)]
    timeout: Duration,
}

pub(super) async fn stop(session: &Session, target: &Target, args: &NodeStopArgs) -> Result<Exit, CommandError> {
    let options =
        RollOptions { dry_run: args.dry_run, ..RollOptions::new(RollPurpose::NodeStop, vec![args.node.clone()]) };
    Box::pin(dispatch::rolling_restart(session, target, &options)).await
}

pub(super) async fn start(session: &Session, target: &Target, args: &NodeStartArgs) -> Result<Exit, CommandError> {
    let options = RollOptions {
        timeout: Some(args.timeout),
        ..RollOptions::new(RollPurpose::NodeStart, vec![args.node.clone()])
    };
    Box::pin(dispatch::rolling_restart(session, target, &options)).await
}
