//! Starts a full anti-entropy repair on every node and waits for it.
//!
//! A node only takes records that are newer elsewhere, so no data can be lost. The nodes continue if kvctl is
//! interrupted.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use kvclient::Client;
use kvnode_api::types::{RepairDocument, ThisNode};
use kvnode_runtime::clock;
use serde::Serialize;

use super::members::{RingMembers, ring_client, ring_members};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::progress::ProgressTask;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node may stay unreachable during its repair. The node that relays to it may be restarting.
const MAX_SILENCE: Duration = Duration::from_secs(5);

/// The JSON output of `kvctl repair`.
#[derive(Serialize)]
pub(crate) struct ClusterRepairReport {
    /// Whether every replica was compared with every other.
    pub(crate) complete: bool,
    pub(crate) nodes: Vec<NodeRepair>,
    /// Nodes that did not take part in the repair.
    #[serde(skip)]
    pub(crate) away: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct NodeRepair {
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) repair: RepairDocument,
}

/// Repairs all running members in parallel. The report lists as `away` those that were down, or lost meanwhile.
pub(crate) async fn run(session: &Session, timeout: Option<Duration>) -> Result<ClusterRepairReport, CommandError> {
    let RingMembers { clients, down } = ring_members(session, "a repair", REQUEST_TIMEOUT).await?;
    let deadline = timeout.map(|timeout| clock::monotonic_now() + timeout);
    let task = session.ui.progress().task("repair");
    let results =
        try_join_all(clients.iter().map(|(name, client)| repair_node(session, name, client, deadline, &task))).await?;

    let lost_a_node = results.iter().any(Option::is_none);
    if lost_a_node {
        // Check kvctl's own connection first. If that is broken, the nodes must not be reported as down.
        ring_client(session, REQUEST_TIMEOUT, "a repair").await?;
    }

    let mut away = down;
    let mut nodes = Vec::new();
    for ((name, _), result) in clients.iter().zip(results) {
        match result {
            Some(repair) => nodes.push(repair),
            None => away.push(name.clone()),
        }
    }

    let all_replicas_read = nodes.iter().all(|node| node.repair.unread == 0);
    let complete = away.is_empty() && all_replicas_read;
    Ok(ClusterRepairReport { complete, nodes, away })
}

/// Starts a repair on one node and waits for it. Returns `None` if the node is unreachable or restarts.
async fn repair_node(
    session: &Session,
    name: &str,
    client: &Client,
    deadline: Option<Instant>,
    task: &ProgressTask,
) -> Result<Option<NodeRepair>, CommandError> {
    let start_repair = async {
        let before = client.cluster().await?.this_node;
        let requested = client.repair().await?;
        Ok::<_, kvclient::Error>((before, requested.number))
    };
    let (before, requested_number) = match start_repair.await {
        Err(error) if is_unreachable(&error) => {
            session.ui.note(format!("cannot reach {name}: {error}"));
            return Ok(None);
        }
        result => result?,
    };
    await_repair(name, client, &before, requested_number, deadline, task).await
}

/// Polls a node until its repair with `requested_number` has finished. Returns `None` if the node stops responding, or
/// has restarted since it sent the report `before`.
async fn await_repair(
    name: &str,
    client: &Client,
    before: &ThisNode,
    requested_number: u64,
    deadline: Option<Instant>,
    task: &ProgressTask,
) -> Result<Option<NodeRepair>, CommandError> {
    let mut last_response = clock::monotonic_now();
    loop {
        let Ok(cluster) = client.cluster().await else {
            if last_response.elapsed() >= MAX_SILENCE {
                return Ok(None);
            }
            clock::sleep(POLL_INTERVAL).await;
            continue;
        };
        last_response = clock::monotonic_now();

        // A restart loses the repair request.
        if has_restarted(before, &cluster.this_node) {
            return Ok(None);
        }

        // A lower number belongs to a repair that began before this request.
        let progress = cluster.this_node.repair.unwrap_or_default();
        if progress.number >= requested_number && !progress.running {
            return Ok(Some(NodeRepair { name: name.to_owned(), repair: progress }));
        }

        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let message = format!(
                "{name} has compared {} of {} partitions and continues in the background",
                progress.compared, progress.partitions
            );
            return Err(CommandError::new(Exit::TimedOut, message).hint("to keep waiting: kvctl repair"));
        }
        task.waiting(&format!("{name} has compared {} of {} partitions", progress.compared, progress.partitions));
        clock::sleep(POLL_INTERVAL).await;
    }
}

/// Compares two reports of a node. The process id would not do, because in a container it is always 1.
fn has_restarted(before: &ThisNode, now: &ThisNode) -> bool {
    now.started != before.started
}

/// Whether neither kvctl nor a relaying node got a response from the node.
fn is_unreachable(error: &kvclient::Error) -> bool {
    error.problem().is_none_or(|problem| problem.status == 504 || problem.kind.ends_with(":node-unreachable"))
}
