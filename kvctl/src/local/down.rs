//! `cluster down` on this machine.
//!
//! All nodes get SIGTERM at once. SIGKILL follows after the grace period and is reported. A process is signalled only
//! if it is certainly a node of this cluster.

use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::{Topology, TopologyNode};

use super::control::launch;
use super::{data, target};
use crate::context::Contexts;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::down_report::{DownReport, print_report};
use crate::lifecycle::options::DownOptions;
use crate::lifecycle::request::ClusterRequest;
use crate::nodes::process::{self, ProcessRecord, ProcessStatus};
use crate::session::Session;
use crate::state::ClusterDir;
use crate::ui::progress::ProgressDisplay;

/// The result of stopping a node.
pub(super) enum StopOutcome {
    WasNotRunning,
    Stopped,
    Killed,
}

/// Stops all nodes. With `--delete-data`, it also deletes the cluster's directory and context.
pub(crate) async fn run(
    session: &Session,
    request: &ClusterRequest,
    options: &DownOptions,
) -> Result<Exit, CommandError> {
    let (dir, _, topology) = target::load_existing(session, request)?;
    if options.dry_run {
        return dry_run(session, &dir, &running_nodes(&dir, &topology), options.delete_data);
    }
    if options.delete_data {
        let what = format!("This deletes all data of {}", dir.cluster());
        session.ui.confirm(&what, dir.cluster().as_str())?;
    }

    let lock = dir.lock()?;
    // Another kvctl may have added or restarted nodes until now, especially during the prompt.
    let (_, _, topology) = target::load_existing(session, request)?;
    let running = running_nodes(&dir, &topology);

    let progress = session.ui.progress();
    let stops = running.iter().map(|(node, record)| stop(&dir, node, record, options.grace, &progress));
    let outcomes = join_all(stops).await;
    let report = build_report(&dir, &running, outcomes, options)?;

    delete_process_records(&dir, &topology);
    if options.delete_data {
        for node in topology.nodes() {
            data::delete(&dir, &node.name)?;
        }
        dir.remove(&lock)?;
        Contexts::delete_own(&session.settings.state_dir, dir.cluster().as_str(), "local")?;
    }
    drop(lock);

    print_report(session, &report)
}

/// Reports the `outcomes` of stopping the `running` nodes. If any stop failed, the last error is returned instead.
fn build_report(
    dir: &ClusterDir,
    running: &[(&TopologyNode, ProcessRecord)],
    outcomes: Vec<Result<StopOutcome, CommandError>>,
    options: &DownOptions,
) -> Result<DownReport, CommandError> {
    let mut report = DownReport {
        cluster: dir.cluster().to_string(),
        stopped: Vec::new(),
        killed: Vec::new(),
        data_deleted: options.delete_data,
        data_kept: Vec::new(),
    };
    let mut failure = None;
    for ((node, _), outcome) in running.iter().zip(outcomes) {
        match outcome {
            Ok(StopOutcome::WasNotRunning) => {}
            Ok(StopOutcome::Stopped) => report.stopped.push(node.name.to_string()),
            Ok(StopOutcome::Killed) => report.killed.push(node.name.to_string()),
            Err(error) => failure = Some(error),
        }
    }

    if let Some(failure) = failure {
        return Err(failure);
    }
    Ok(report)
}

fn running_nodes<'a>(dir: &ClusterDir, topology: &'a Topology) -> Vec<(&'a TopologyNode, ProcessRecord)> {
    topology.nodes().iter().filter_map(|node| Some((node, process::find_for_node(dir, &node.name)?))).collect()
}

/// Stops a node, and kills it if it has not exited after `grace`.
pub(super) async fn stop(
    dir: &ClusterDir,
    node: &TopologyNode,
    record: &ProcessRecord,
    grace: Duration,
    progress: &ProgressDisplay,
) -> Result<StopOutcome, CommandError> {
    if !matches!(record.presence(), ProcessStatus::Runs { .. }) {
        return Ok(StopOutcome::WasNotRunning);
    }

    let task = progress.task(format!("zone {}  {}", node.zone, node.name));
    let name = node.name.as_str();
    let outcome = match launch::stop(name, record, grace, |what| task.waiting(what)).await {
        Ok(()) => {
            task.done("stopped");
            StopOutcome::Stopped
        }
        Err(launch::Error::Hangs { .. }) => {
            launch::kill(name, record, launch::KILL_GRACE).await.inspect_err(|_| task.failed("cannot be killed"))?;
            task.done(&format!(
                "killed because it did not exit within {} s; acknowledged writes are safe",
                grace.as_secs()
            ));
            StopOutcome::Killed
        }
        Err(error) => return Err(error.into()),
    };

    // A leftover record would make the node look crashed. The node has stopped either way, so a failure is ignored.
    drop(std::fs::remove_file(dir.process_file(&node.name)));
    Ok(outcome)
}

/// Deletes the records of processes that had already exited, because the cluster is now stopped on purpose.
fn delete_process_records(dir: &ClusterDir, topology: &Topology) {
    for node in topology.nodes() {
        drop(std::fs::remove_file(dir.process_file(&node.name)));
    }
}

/// Prints what `down` would do. Returns `Exit::Findings` if there is anything to do.
fn dry_run(
    session: &Session,
    dir: &ClusterDir,
    running: &[(&TopologyNode, ProcessRecord)],
    delete_data: bool,
) -> Result<Exit, CommandError> {
    for (node, record) in running {
        session.ui.line(format!("would stop {} (pid {})", node.name, record.pid))?;
    }
    if delete_data {
        session.ui.line(format!("would delete {}", dir.root().display()))?;
    }
    let has_nothing_to_do = running.is_empty() && !delete_data;
    if has_nothing_to_do {
        session.ui.line("nothing to do: no node is running")?;
    }
    Ok(if has_nothing_to_do { Exit::Ok } else { Exit::Findings })
}
