//! Starts tombstone GC now and waits until every node has finished it.
//!
//! The cluster also does this daily by itself. The nodes continue if kvctl is interrupted.
//! GC needs every node to store the writes that it missed, so nodes with full disks reclaim their space before it.

use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use kvclient::Client;
use kvnode_api::types::{DeletesDocument, ThisNode};
use kvnode_runtime::clock;
use serde::Serialize;

use super::members::{RingMembers, ring_members};
use super::reclaim::{self, ReclaimedSpace};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::progress::ProgressTask;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The repairs that precede GC have started after this time, so a report cannot be from an earlier run.
const REPAIR_START_DELAY: Duration = Duration::from_secs(15);

/// How long GC may make no progress while a disk is full.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// How long a node may stay unreachable before the command gives up. A restart takes less.
const MAX_SILENCE: Duration = Duration::from_secs(60);

#[derive(Serialize)]
pub(crate) struct NodeCompaction {
    pub(crate) name: String,
    /// The node's tombstone count before GC.
    pub(crate) tombstones_before: u64,
    pub(crate) tombstones: u64,
    /// The disk space that the node's store reclaimed, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) store: Option<ReclaimedSpace>,
}

/// Runs tombstone GC on all nodes. With `should_reclaim`, each node then rewrites its store to return disk space.
pub(crate) async fn run(
    session: &Session,
    timeout: Option<Duration>,
    should_reclaim: bool,
) -> Result<Vec<NodeCompaction>, CommandError> {
    let RingMembers { clients, down } = ring_members(session, "compaction", REQUEST_TIMEOUT).await?;
    if !down.is_empty() {
        let reason = format!("compaction needs all nodes, but {} down", names_with_verb(&down));
        return Err(CommandError::new(Exit::Findings, reason).hint("when all nodes are up, run: kvctl compact"));
    }

    let statuses_before = try_join_all(clients.iter().map(|(_, client)| fetch_tombstone_status(client))).await?;
    let Some((_, first_client)) = clients.first() else {
        return Err(CommandError::new(Exit::Findings, "no node is in the ring yet").hint("kvctl cluster status"));
    };
    let deadline = timeout.map(|timeout| clock::monotonic_now() + timeout);

    // GC needs every node to store the writes that it missed, so a node with a full disk reclaims space first.
    let mut reclaimed =
        if should_reclaim { reclaim_full_nodes(session, &clients, deadline).await? } else { vec![None; clients.len()] };

    // One request starts GC in the whole cluster.
    let up_to_micros = first_client.compact().await?.up_to_micros;
    let statuses_after =
        await_gc(&clients, up_to_micros, deadline, &session.ui.progress().task("tombstone GC")).await?;

    if should_reclaim {
        reclaim_after_gc(session, &clients, deadline, &mut reclaimed).await?;
    }

    let nodes = clients.iter().enumerate().map(|(index, (name, _))| NodeCompaction {
        name: name.clone(),
        tombstones_before: statuses_before[index].tombstones,
        tombstones: statuses_after[index].tombstones,
        store: reclaimed[index],
    });
    Ok(nodes.collect())
}

/// Reclaims space on every node, and updates `reclaimed`, which holds what each of `clients` reclaimed before GC.
/// Failed rewrites are reported together, after all nodes were tried.
async fn reclaim_after_gc(
    session: &Session,
    clients: &[(String, Client)],
    deadline: Option<Instant>,
    reclaimed: &mut [Option<ReclaimedSpace>],
) -> Result<(), CommandError> {
    let mut failures = Vec::new();
    for (node, space) in clients.iter().zip(reclaimed) {
        match reclaim::run(session, clients, node, deadline).await? {
            Ok(after_gc) => {
                // A node that reclaimed twice is reported with its size before the first time.
                let first_reclaim = space.unwrap_or(after_gc);
                *space = Some(ReclaimedSpace { bytes_before: first_reclaim.bytes_before, bytes: after_gc.bytes });
            }
            Err(reason) if space.is_none() => failures.push(reason),
            // This failure is not reported, because the node has already reclaimed space before GC.
            Err(_) => {}
        }
    }

    if failures.is_empty() { Ok(()) } else { Err(CommandError::failed(failures.join("; ")).hint(reclaim::RESUME_HINT)) }
}

/// Reclaims space on the nodes whose disks are full. Returns what each of `clients` has reclaimed.
async fn reclaim_full_nodes(
    session: &Session,
    clients: &[(String, Client)],
    deadline: Option<Instant>,
) -> Result<Vec<Option<ReclaimedSpace>>, CommandError> {
    let mut reclaimed = vec![None; clients.len()];
    for (index, node) in clients.iter().enumerate() {
        let (_, client) = node;
        if !is_full(&client.cluster().await?.this_node) {
            continue;
        }
        match reclaim::run(session, clients, node, deadline).await? {
            Ok(space) => reclaimed[index] = Some(space),
            // The node's own failure is only noted: the caller tries again after GC, when there is less to rewrite.
            Err(reason) => session.ui.note(reason),
        }
    }
    Ok(reclaimed)
}

fn is_full(node: &ThisNode) -> bool {
    node.disk.is_some_and(|disk| disk.free_bytes < disk.floor_bytes)
}

async fn fetch_tombstone_status(client: &Client) -> Result<DeletesDocument, CommandError> {
    let deletes = client.cluster().await?.this_node.deletes;
    deletes
        .ok_or_else(|| CommandError::failed("a node does not report its tombstones").hint("see: kvctl cluster status"))
}

/// Waits until every node has dropped its tombstones up to the time `up_to_micros`. Returns each node's last status.
async fn await_gc(
    clients: &[(String, Client)],
    up_to_micros: u64,
    deadline: Option<Instant>,
    task: &ProgressTask,
) -> Result<Vec<DeletesDocument>, CommandError> {
    let began = clock::monotonic_now();
    let mut statuses = vec![None::<DeletesDocument>; clients.len()];
    let mut responded_at = vec![began; clients.len()];
    let mut progressed_at = began;
    loop {
        let stuck_full_nodes = poll_gc(clients, began, &mut statuses, &mut responded_at, &mut progressed_at).await;

        let is_unfinished =
            |status: &Option<DeletesDocument>| status.is_none_or(|status| status.forgotten_up_to_micros < up_to_micros);
        let Some(first_unfinished) = statuses.iter().position(is_unfinished) else {
            return Ok(statuses.into_iter().flatten().collect());
        };

        if !stuck_full_nodes.is_empty() {
            return Err(full_disks_error(&stuck_full_nodes));
        }
        if let Some(silent) = responded_at.iter().position(|at| at.elapsed() >= MAX_SILENCE) {
            let reason = format!("{} does not respond, and tombstone GC needs every node", clients[silent].0);
            return Err(
                CommandError::new(Exit::Partial, reason).hint("see: kvctl cluster status; then run: kvctl compact")
            );
        }
        let (name, _) = &clients[first_unfinished];
        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let reason = format!("{name} is still removing tombstones and continues in the background");
            return Err(CommandError::new(Exit::TimedOut, reason).hint("to keep waiting: kvctl compact"));
        }

        task.waiting(&format!("{name} to drop its tombstones"));
        clock::sleep(POLL_INTERVAL).await;
    }
}

/// Updates each node's entries in `statuses` and `responded_at`, and `progressed_at` if any node has made progress. Returns the nodes whose
/// full disks hold GC up. `began` is the start of the wait.
async fn poll_gc(
    clients: &[(String, Client)],
    began: Instant,
    statuses: &mut [Option<DeletesDocument>],
    responded_at: &mut [Instant],
    progressed_at: &mut Instant,
) -> Vec<String> {
    let reports = join_all(clients.iter().map(|(_, client)| client.cluster())).await;
    let mut stuck_full_nodes = Vec::new();
    for (index, report) in reports.into_iter().enumerate() {
        let (name, _) = &clients[index];
        // A node that does not respond may be restarting, and then drops its tombstones afterwards.
        let Ok(node) = report.map(|report| report.this_node) else { continue };
        responded_at[index] = clock::monotonic_now();

        // GC first needs every node to store the writes that it missed, so a running repair is progress too.
        let is_repairing = node.repair.as_ref().is_some_and(|repair| repair.running);
        if statuses[index] != node.deletes || is_repairing {
            *progressed_at = clock::monotonic_now();
        }
        statuses[index] = node.deletes;

        let unrepaired_partitions = node.repair.as_ref().map_or(0, |repair| repair.unread);
        if is_full(&node) && is_stuck(unrepaired_partitions, began.elapsed(), progressed_at.elapsed()) {
            stuck_full_nodes.push(name.clone());
        }
    }
    stuck_full_nodes
}

fn full_disks_error(stuck_full_nodes: &[String]) -> CommandError {
    let reason = format!("tombstone GC cannot finish while the disk is full on {}", stuck_full_nodes.join(", "));
    let hint = "free space, enlarge the volume or delete more keys; then run: kvctl compact --reclaim";
    CommandError::new(Exit::Findings, reason).hint(hint)
}

/// Whether a full node holds GC up: it cannot repair some partitions, or no node makes progress.
fn is_stuck(unrepaired_partitions: usize, waited: Duration, idle: Duration) -> bool {
    (unrepaired_partitions > 0 && waited >= REPAIR_START_DELAY) || idle >= MAX_IDLE
}

pub(crate) fn names_with_verb(down: &[String]) -> String {
    match down {
        [one] => format!("{one} is"),
        several => format!("{} are", several.join(", ")),
    }
}
