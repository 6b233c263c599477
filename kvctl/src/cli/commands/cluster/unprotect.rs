//! The flags of `kvctl cluster unprotect`, which turns off an AWS cluster's deletion protection.
//!
//! The work is done by `cluster::dispatch::unprotect`.

use std::path::PathBuf;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Turn off a cluster's deletion protection.
#[derive(Debug, clap::Args)]
pub struct UnprotectArgs {
    /// Name of the cluster [default: that of the context]
    pub(crate) name: Option<String>,
    /// Specification file that identifies the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub(crate) file: Option<PathBuf>,
}

pub(super) async fn run(session: &Session, target: &Target) -> Result<Exit, CommandError> {
    dispatch::unprotect(session, target).await
}
