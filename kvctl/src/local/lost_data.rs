//! Finds out, before any process is started or stopped, whether the stores of a local cluster are gone.
//!
//! `lifecycle::startup` finds a loss that only running nodes can show.

use futures_util::future::join_all;
use infra::topology::Topology;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::lost_data::LostData;
use crate::nodes::clients::NodeClients;
use crate::state::{ClusterDir, LocalClusterState};

/// The subdirectories of a data directory in which the engines keep a store.
const STORE_DIRS: [&str; 2] = ["sled", "fjall"];

/// Returns the loss, if the cluster has served and no node has a store.
///
/// # Errors
/// Running nodes still have the deleted stores open (exit 13). Restarting them would destroy the last copy.
pub(super) async fn find(
    dir: &ClusterDir,
    saved: Option<&LocalClusterState>,
    topology: &Topology,
) -> Result<Option<LostData>, CommandError> {
    let has_served = saved.is_some_and(|saved| saved.formed);
    if !has_served || may_have_store_on_disk(dir, topology) {
        return Ok(None);
    }

    // No store is on disk. A running node that still has a ring, and so an epoch above 0, still has its data.
    let clients = NodeClients::new(dir, topology)?;
    let responses = join_all(clients.all().map(|(_, client)| client.health())).await;
    let Some(health) = responses.into_iter().flatten().find(|health| health.epoch > 0) else {
        return Ok(Some(LostData::new(dir, &format!("no node has a store in {}", dir.root().display()))));
    };

    // The memory engine keeps no store on disk, so none is missing.
    let mut reports = health.nodes.iter().filter_map(|node| node.report.as_ref());
    if reports.any(|report| report.engine.as_deref() == Some("memory")) {
        return Ok(None);
    }

    Err(deleted_stores_error(dir))
}

fn may_have_store_on_disk(dir: &ClusterDir, topology: &Topology) -> bool {
    let mut stores =
        topology.nodes().iter().flat_map(|node| STORE_DIRS.map(|engine| dir.data_dir(&node.name).join(engine)));
    // A directory that cannot be read may hold a store.
    stores.any(|store| store.try_exists().unwrap_or(true))
}

fn deleted_stores_error(dir: &ClusterDir) -> CommandError {
    let message =
        format!("the stores of {} were deleted, and only its running nodes still have the data", dir.cluster());
    CommandError::new(Exit::Refused, message)
        .hint("nothing was changed; save the data first: kvctl backup DIRECTORY")
        .hint("then stop the nodes: kvctl cluster down")
        .hint("then restore: kvctl cluster up --restore-from DIRECTORY")
}
