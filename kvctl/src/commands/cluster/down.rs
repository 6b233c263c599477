//! `kvctl cluster down`: stops every daemon of a cluster; leaves no process and, unless told otherwise, all data.
//!
//! Its options, its answer, and who does the work: `local`, `hosts` or `aws`.

use std::path::PathBuf;
use std::time::Duration;

use serde::Serialize;

use super::engine::{AnsibleArgs, EngineArgs};
use super::target::{self, Provider};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::state::Folder;
use crate::units;

/// Stop a cluster.
#[derive(Debug, clap::Args)]
pub struct Down {
    /// Name of the cluster [default: that of the context, or local]
    pub name: Option<String>,
    /// Remove its data, keys and context too; asks for the cluster's name
    #[arg(long)]
    pub delete_data: bool,
    /// Show what would be stopped and do nothing (exit 10: something would be)
    #[arg(long)]
    pub dry_run: bool,
    /// How long daemons may take to flush and end before they are killed
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = units::duration)]
    pub grace: Duration,
    /// Longest time for all of it [default in aws: 45m]
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    pub timeout: Option<Duration>,
    /// Specification that names the cluster (hosts, aws)
    #[arg(short, long, value_name = "CLUSTER.YAML")]
    pub file: Option<PathBuf>,
    /// Where: local, hosts or aws [default: as the file or the context says, else local]
    #[arg(long, value_enum, value_name = "PROVIDER", hide_possible_values = true)]
    pub provider: Option<Provider>,
    /// What makes it.
    #[command(flatten)]
    pub engine: EngineArgs,
    /// What sets hosts up.
    #[command(flatten)]
    pub ansible: AnsibleArgs,
}

#[derive(Serialize)]
pub(super) struct Document {
    pub(super) cluster: String,
    pub(super) stopped: Vec<String>,
    pub(super) killed: Vec<String>,
    pub(super) data_deleted: bool,
}

pub(super) async fn run(session: &Session, down: &Down) -> Result<Exit, CommandError> {
    let provider = target::provider(session, down.name.as_deref(), down.provider, down.file.as_deref())?;
    if down.delete_data && !down.dry_run {
        // The context goes too: that it can is seen before anything is gone.
        Folder::ensure_dir(&session.settings.state_dir)?;
    }
    if provider == Provider::Aws {
        #[cfg(feature = "aws")]
        return super::aws::down(session, down).await;
        #[cfg(not(feature = "aws"))]
        return Err(target::without_aws());
    }
    down.engine.refuse_for_local()?;
    if provider == Provider::Hosts {
        return super::hosts::down(session, down).await;
    }
    down.ansible.refuse_elsewhere()?;
    super::local::down(session, down).await
}

pub(super) fn report(session: &Session, document: &Document) -> Result<Exit, CommandError> {
    if session.machine() {
        session.ui.json(document)?;
        return Ok(Exit::Ok);
    }
    let cluster = &document.cluster;
    let count = document.stopped.len() + document.killed.len();
    let what = if count == 0 { "was not running".to_owned() } else { format!("is stopped ({count} nodes)") };
    let data = if document.data_deleted { "its data is deleted" } else { "its data is kept; start: kvctl cluster up" };
    session.ui.outcome(format!("Cluster {cluster} {what}; {data}."))?;
    Ok(Exit::Ok)
}
