//! The flags of `kvctl cluster adopt`, which moves an AWS cluster to the other engine.
//!
//! The work is done by `cluster::dispatch::adopt`.

use std::path::PathBuf;
use std::time::Duration;

use crate::cluster::dispatch::{self, Target};
use crate::context::AwsEngine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::options::AdoptOptions;
use crate::session::Session;
use crate::units;

/// Move a cluster to another engine.
#[derive(Debug, clap::Args)]
pub struct AdoptArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Engine that manages the AWS resources from now on: sdk (kvctl itself) or terraform
    #[arg(long, value_enum, value_name = "ENGINE", hide_possible_values = true)]
    pub engine: AwsEngine,
    /// Show the plan without changing anything (exit 10: changes pending)
    #[arg(long)]
    pub dry_run: bool,
    /// Path to the kvnode binary [default: next to kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    /// Path to the terraform binary [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH")]
    pub terraform: Option<PathBuf>,
    /// Time limit for the whole command [default: 60m]
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration_arg)]
    pub timeout: Option<Duration>,
    /// Specification file that identifies the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Provider of the cluster; only aws is supported [default: from the file or the context]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
}

pub(super) async fn run(session: &Session, target: &Target, adopt: &AdoptArgs) -> Result<Exit, CommandError> {
    let options = AdoptOptions {
        engine: adopt.engine,
        terraform: adopt.terraform.clone(),
        kvnode: adopt.kvnode.clone(),
        dry_run: adopt.dry_run,
        timeout: adopt.timeout,
    };
    dispatch::adopt(session, target, &options).await
}
