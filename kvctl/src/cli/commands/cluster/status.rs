//! The flags of `kvctl cluster status`, which reports the health of a cluster.
//!
//! The work is done by `cluster::dispatch::status`.

use std::path::PathBuf;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::session::Session;

/// Show a cluster's health.
#[derive(Debug, clap::Args)]
pub struct StatusArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Specification file that identifies the cluster; on hosts and in AWS, the cluster is compared with it
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where the cluster runs: local, hosts or aws [default: from the file or the context, else local]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
}

pub(super) async fn run(session: &Session, target: &Target) -> Result<Exit, CommandError> {
    dispatch::status(session, target).await
}
