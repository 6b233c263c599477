//! The flags of `kvctl cluster up`, which creates, repairs or changes a cluster.
//!
//! The work is done by `cluster::change::up`.

use std::path::PathBuf;
use std::time::Duration;

use super::flags::{AnsibleArgs, EngineArgs, LayoutArgs, REPAIRS_HEADING, RepairArgs, tool_options};
use crate::cluster::change;
use crate::cluster::dispatch::{self, Target};
use crate::data::backup::rebuild;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::UpOptions;
use crate::session::Session;
use crate::units;

/// The flags that ask for more than `--repair-only` does, or for another specification than the recorded one.
const CHANGING_FLAGS: [&str; 19] = [
    "kvnode",
    "plan",
    "replace_instance",
    "replace_volume",
    "install_jobs",
    "restore_from",
    "start_empty",
    "prune_tokens",
    "accept_outage",
    "accept_risk",
    "engine",
    "zones",
    "nodes_per_zone",
    "replicas",
    "partitions",
    "api_port",
    "peer_port",
    "gossip_port",
    "accept_zone_outage",
];
/// The flags whose values a saved plan has itself.
const PLANNED_FLAGS: [&str; 5] = ["dry_run", "replace_instance", "replace_volume", "refresh_image", "install_jobs"];

/// Bring a cluster up, or repair it.
#[derive(Debug, clap::Args)]
pub struct UpArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    /// Show the plan without changing anything (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    /// Do not make this cluster the current context
    #[arg(long)]
    pub keep_context: bool,
    /// Apply a plan saved by `plan --out`, and nothing that it does not list
    #[arg(long, value_name = "FILE", conflicts_with_all = PLANNED_FLAGS)]
    pub plan: Option<PathBuf>,
    #[command(flatten)]
    pub repairs: RepairArgs,
    /// Only replace terminated instances, start retired ones and renew certificates; safe on a schedule (exit 10: a
    /// person is needed)
    #[arg(long, conflicts_with_all = CHANGING_FLAGS, help_heading = REPAIRS_HEADING)]
    repair_only: bool,
    /// Rebuild a lost cluster from a backup file, directory or S3 URL
    #[arg(long, value_name = "SRC")]
    restore_from: Option<PathBuf>,
    /// File with the age private key of that backup; may be repeated
    #[arg(long, value_name = "FILE", requires = "restore_from")]
    identity: Vec<PathBuf>,
    /// If the cluster has lost all its data, start it without any
    #[arg(long, conflicts_with = "restore_from")]
    start_empty: bool,
    /// Revoke the tokens that `tokens:` in the file lacks, for good
    #[arg(long)]
    prune_tokens: bool,
    /// Restart nodes even with one or two replicas; in aws, also replace instances all at once
    #[arg(long)]
    pub accept_outage: bool,
    /// Do not check permissions, quotas, zones and images first (aws)
    #[arg(long)]
    pub skip_preflight: bool,
    /// Move data even to a node that is down or too small, and replace a volume or remove a node even if that may lose data
    #[arg(long)]
    pub accept_risk: bool,
    /// Time limit for the whole command [default: 60s; on hosts 30m, in aws 45m for each stage, with Terraform 60m]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub ansible: AnsibleArgs,
    #[command(flatten)]
    pub layout: LayoutArgs,
}

impl UpArgs {
    /// Whether it deletes data, or puts other data in its place.
    pub(crate) fn replaces_data(&self) -> bool {
        !self.dry_run && (self.restore_from.is_some() || self.start_empty || !self.repairs.replace_volume.is_empty())
    }
}

pub(super) async fn run(session: &Session, target: &Target, up: &UpArgs) -> Result<Exit, CommandError> {
    let options = UpOptions {
        tools: tool_options(&up.engine, &up.ansible),
        kvnode: up.kvnode.clone(),
        dry_run: up.dry_run,
        keep_context: up.keep_context,
        prune_tokens: up.prune_tokens,
        replacements: up.repairs.request(),
        repair_only: up.repair_only,
        accept_outage: up.accept_outage,
        skip_preflight: up.skip_preflight,
        accept_risk: up.accept_risk,
        // A cluster that has lost its data must start empty before the backup can be loaded.
        start_empty: up.start_empty || up.restore_from.is_some(),
        timeout: up.timeout,
        ..UpOptions::default()
    };
    let command = async {
        if up.repair_only {
            return Box::pin(dispatch::repair(session, target, &options)).await;
        }
        let backup = match &up.restore_from {
            Some(source) => Some(Box::pin(rebuild::prepare(session, target, source, &up.identity)).await?),
            None => None,
        };
        if up.dry_run {
            Box::pin(change::preview(session, target, &options, backup)).await
        } else {
            Box::pin(change::up(session, target, &options, backup)).await
        }
    };
    dispatch::with_provider_end_event(session, target, command).await
}
