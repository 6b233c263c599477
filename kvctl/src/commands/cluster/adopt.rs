//! `kvctl cluster adopt`: changes the manager of a cluster in AWS, without making anything anew.
//!
//! Only the command line is here; what is done is in `aws::terraform::adopt`.

use std::path::PathBuf;
use std::time::Duration;

use super::target::{self, Provider};
use crate::context::Engine;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::units;

/// Change what makes and changes a cluster.
#[derive(Debug, clap::Args)]
pub struct Adopt {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Who shall write it from now on: sdk (kvctl itself) or terraform
    #[arg(long, value_enum, value_name = "ENGINE", hide_possible_values = true)]
    pub engine: Engine,
    /// Show what would be done and do nothing (exit 10: something would be)
    #[arg(long)]
    pub dry_run: bool,
    /// The daemon's program [default: beside kvctl, then in PATH]
    #[arg(long, value_name = "PATH")]
    pub kvnode: Option<PathBuf>,
    /// The program of Terraform [env: KVCTL_TERRAFORM] [default: in PATH]
    #[arg(long, value_name = "PATH")]
    pub terraform: Option<PathBuf>,
    /// Longest time for all of it [default: 60m]
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    pub timeout: Option<Duration>,
    /// Specification that names the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where: aws [default: as the file or the context says]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
}

pub(super) async fn run(session: &Session, adopt: &Adopt) -> Result<Exit, CommandError> {
    if target::provider(session, adopt.name.as_deref(), adopt.provider, adopt.file.as_deref())? != Provider::Aws {
        return Err(CommandError::usage("a cluster of this machine has no other engine")
            .hint("say which one in AWS is meant: its name, or -f cluster.yaml"));
    }
    #[cfg(feature = "aws")]
    return super::aws::adopt(session, adopt).await;
    #[cfg(not(feature = "aws"))]
    Err(target::without_aws())
}
