//! The flags of `kvctl cluster down`, which stops a cluster and by default keeps its data.
//!
//! The work is done by `cluster::dispatch::down`.

use std::path::PathBuf;
use std::time::Duration;

use super::flags::{AnsibleArgs, EngineArgs, tool_options};
use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::options::DownOptions;
use crate::session::Session;
use crate::units;

/// Stop a cluster.
#[derive(Debug, clap::Args)]
pub struct DownArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Also delete the cluster's data, credentials and context; asks you to type its name
    #[arg(long)]
    pub delete_data: bool,
    /// Show what would be stopped without changing anything (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    /// On hosts: succeed without those that cannot be reached; their nodes and data stay as they are
    #[arg(long)]
    pub skip_unreachable: bool,
    /// How long nodes get to flush and exit before they are killed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = units::parse_duration_arg)]
    pub grace: Duration,
    /// Time limit for the whole command [default in aws: 45m, with Terraform 60m]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
    /// Specification file that identifies the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where the cluster runs: local, hosts or aws [default: from the file or the context, else local]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
    #[command(flatten)]
    pub engine: EngineArgs,
    #[command(flatten)]
    pub ansible: AnsibleArgs,
}

pub(super) async fn run(session: &Session, target: &Target, down: &DownArgs) -> Result<Exit, CommandError> {
    let options = DownOptions {
        tools: tool_options(&down.engine, &down.ansible),
        delete_data: down.delete_data,
        dry_run: down.dry_run,
        skip_unreachable: down.skip_unreachable,
        grace: down.grace,
        timeout: down.timeout,
    };
    dispatch::down(session, target, &options).await
}
