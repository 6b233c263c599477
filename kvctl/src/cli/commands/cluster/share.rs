//! The flags of `kvctl cluster share`, which shares an AWS cluster's secrets with other operators.
//!
//! The work is done by `cluster::dispatch::share`.

use std::path::PathBuf;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::options::ShareOptions;
use crate::session::Session;

/// Share a cluster's secrets and specification with other operators.
#[derive(Debug, clap::Args)]
pub struct ShareArgs {
    /// Name of the cluster [default: that of the context]
    pub name: Option<String>,
    /// Download the shared credentials into this machine's state directory
    #[arg(long, conflicts_with = "stop")]
    pub fetch: bool,
    /// Delete the shared credentials; copies that colleagues have fetched keep working
    #[arg(long)]
    pub stop: bool,
    /// Encrypt with this KMS key from now on [default: the account's Secrets Manager key]
    #[arg(long, value_name = "ARN", conflicts_with_all = ["fetch", "stop"])]
    pub kms_key: Option<String>,
    /// Specification file that identifies the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
}

pub(super) async fn run(session: &Session, target: &Target, share: &ShareArgs) -> Result<Exit, CommandError> {
    let options = ShareOptions { fetch: share.fetch, stop: share.stop, kms_key: share.kms_key.clone() };
    dispatch::share(session, target, &options).await
}
