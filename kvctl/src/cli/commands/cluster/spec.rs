//! `kvctl cluster spec`: prints the cluster.yaml of an existing cluster.
//!
//! It comes from the cluster's state, so the nodes need not be running.

use std::path::PathBuf;

use serde_json::json;

use crate::cluster::dispatch::{self, Target};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::layout::Provider;
use crate::lifecycle::spec_file::described_cluster;
use crate::session::Session;

/// Print a cluster's specification.
#[derive(Debug, clap::Args)]
pub struct SpecArgs {
    /// Name of the cluster [default: that of the context, or local]
    pub(crate) name: Option<String>,
    /// Specification file that identifies the cluster
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub(crate) file: Option<PathBuf>,
    /// Where the cluster runs: local, hosts or aws [default: from the file or the context, else local]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub(crate) provider: Option<Provider>,
}

pub(super) async fn run(session: &Session, target: &Target) -> Result<Exit, CommandError> {
    let specification = dispatch::specification(session, target).await?;
    let text = infra::spec::render(&specification) + &dispatch::recorded_settings(session, target)?.to_yaml();
    if session.is_machine_readable() {
        session.ui.json(&json!({ "cluster": described_cluster(&specification), "specification": text }))?;
    } else {
        session.ui.bytes(text.as_bytes())?;
    }
    Ok(Exit::Ok)
}
