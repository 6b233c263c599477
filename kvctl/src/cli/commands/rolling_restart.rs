//! The flags of `kvctl rolling-restart`, which restarts or upgrades the nodes without an outage.
//!
//! The work is done by `cluster::dispatch::rolling_restart`.

use std::path::PathBuf;
use std::time::Duration;

use infra::topology::{NodeName, ZoneName};

use crate::cluster::credentials::token_copies;
use crate::cluster::dispatch::{self, ClusterArguments, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::roll::change::{HostPatch, RollChange};
use crate::roll::order::MaxUnavailable;
use crate::roll::runner::{RollOptions, RollPurpose};
use crate::session::Session;
use crate::units;

/// Restart nodes one at a time, without downtime.
#[derive(Debug, Clone, clap::Args)]
pub struct RollingRestartArgs {
    /// Name of the cluster [default: that of the context, or local]
    name: Option<String>,
    /// Specification file that identifies the cluster; its changes are not applied
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    file: Option<PathBuf>,
    /// Restart only this node; may be repeated
    #[arg(long = "node", value_name = "NODE")]
    pub nodes: Vec<NodeName>,
    /// Restart only the nodes of this zone; may be repeated
    #[arg(long = "zone", value_name = "ZONE")]
    pub zones: Vec<ZoneName>,
    /// How many nodes of one zone may be down at once, or `zone` for all of them
    #[arg(long, value_name = "N|zone", default_value = "1")]
    pub max_unavailable: MaxUnavailable,
    /// Check the change and show the restart order, without restarting (exit 13: the cluster is unsafe or the change
    /// is rejected; an unfinished roll is only a warning)
    #[arg(long)]
    pub dry_run: bool,
    /// Resume an unfinished rolling restart
    #[arg(long, conflicts_with_all = ["nodes", "zones", "max_unavailable", "dry_run", "upgrade", "config", "certs"])]
    pub resume: bool,
    /// Abandon an unfinished rolling restart: put drained nodes back in service and restart no others
    #[arg(long, conflicts_with_all = ["resume", "nodes", "zones", "max_unavailable", "dry_run", "upgrade", "config", "certs"])]
    pub abandon: bool,
    // This must precede `timeout`, whose parsing takes the value's source away.
    #[command(flatten)]
    timeout_source: TimeoutSource,
    /// Time limit for each step of a restarted node's return to service; --exec and --reboot together are one step.
    /// Without it, --resume keeps the roll's own
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = units::parse_duration_arg)]
    pub timeout: Duration,
    /// How long a node must stay healthy before the next one is restarted; 0s skips the latency check
    #[arg(long = "dwell", value_name = "DURATION", default_value = "3s", value_parser = units::parse_duration_arg)]
    pub soak: Duration,
    /// Allow keys with one or two replicas to be unavailable while their node restarts; asks you to type the cluster's
    /// name
    #[arg(long)]
    pub accept_outage: bool,
    #[command(flatten)]
    pub desired: RolloutArgs,
    #[command(flatten)]
    patch: PatchArgs,
}

impl RollingRestartArgs {
    pub(crate) fn select(&self) -> ClusterArguments<'_> {
        ClusterArguments::new(self.name.as_deref(), self.file.as_deref(), None)
    }
}

/// Whether `--timeout` was typed. Its value cannot show that, because it has a default.
#[derive(Debug, Clone)]
struct TimeoutSource {
    is_typed: bool,
}

impl clap::FromArgMatches for TimeoutSource {
    fn from_arg_matches(matches: &clap::ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self { is_typed: matches.value_source("timeout") == Some(clap::parser::ValueSource::CommandLine) })
    }

    fn update_from_arg_matches(&mut self, matches: &clap::ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|source| *self = source)
    }
}

impl clap::Args for TimeoutSource {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// The work on each host. It is never rolled back, so it excludes a change that would be.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Patching (hosts)")]
#[group(multiple = true, conflicts_with_all = ["resume", "abandon", "upgrade", "config", "certs"])]
struct PatchArgs {
    /// Run this shell command as root on each host, while its node is stopped; a failure stops the roll
    #[arg(long, value_name = "COMMAND", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    exec: Option<String>,
    /// Reboot each host, after the command of --exec
    #[arg(long)]
    reboot: bool,
}

impl PatchArgs {
    fn patch(&self) -> Option<HostPatch> {
        (self.exec.is_some() || self.reboot).then(|| HostPatch { exec: self.exec.clone(), reboot: self.reboot })
    }
}

/// The changes to roll out. The first node is a canary, and is rolled back if it does not become healthy.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "Changes to roll out (tried on one node first)")]
pub struct RolloutArgs {
    /// Upgrade to this kvnode binary
    #[arg(long, value_name = "PATH")]
    pub upgrade: Option<PathBuf>,
    /// Switch to this kvnode configuration file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Issue new certificates, signed by the same CA
    #[arg(long)]
    pub certs: bool,
}

impl RolloutArgs {
    /// Returns what the restart changes on each node, with absolute paths where possible.
    fn change(&self) -> RollChange {
        let absolute = |path: &PathBuf| std::path::absolute(path).unwrap_or_else(|_| path.clone());
        RollChange {
            program: self.upgrade.as_ref().map(absolute),
            config: self.config.as_ref().map(absolute),
            certificates: self.certs,
        }
    }
}

/// Restarts the nodes.
///
/// # Errors
/// There is no such cluster, or its files cannot be used. A refused or stopped roll is an exit code, not an error.
pub(crate) async fn run(session: &Session, target: &Target, args: &RollingRestartArgs) -> Result<Exit, CommandError> {
    let options = RollOptions {
        purpose: RollPurpose::RollingRestart,
        nodes: args.nodes.clone(),
        zones: args.zones.clone(),
        max_unavailable: args.max_unavailable,
        dry_run: args.dry_run,
        resume: args.resume,
        abandon: args.abandon,
        timeout: (args.timeout_source.is_typed || !args.resume).then_some(args.timeout),
        soak: args.soak,
        accept_outage: args.accept_outage,
        change: args.desired.change(),
        patch: args.patch.patch(),
        obstacle: None,
    };
    let exit = dispatch::rolling_restart(session, target, &options).await?;
    if options.change.program.is_some() && exit == Exit::Ok && !args.dry_run {
        Box::pin(token_copies::refresh_state_without_tunnel(session, target)).await;
    }
    Ok(exit)
}
