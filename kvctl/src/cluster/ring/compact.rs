//! Starts tombstone GC now and waits until every node has finished it.
//!
//! The cluster also does this daily by itself. The nodes continue if kvctl is interrupted.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use kvclient::Client;
use kvnode::api::types::DeletesDocument;
use kvnode::runtime::clock;
use serde::Serialize;

use super::members::{Nodes, nodes_of_ring};
use super::reclaim::{self, Reclaimed};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::progress::Task;

/// Longest time for one answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Between two observations.
const PERIOD: Duration = Duration::from_millis(500);

#[derive(Serialize)]
pub(crate) struct Compacted {
    pub(crate) name: String,
    /// Deleted keys that it remembered before, and remembers now.
    pub(crate) tombstones_before: u64,
    pub(crate) tombstones: u64,
    /// Present if disk space was reclaimed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) store: Option<Reclaimed>,
}

pub(crate) async fn run(
    session: &Session,
    timeout: Option<Duration>,
    reclaims: bool,
) -> Result<Vec<Compacted>, CommandError> {
    let Nodes { clients, away } = nodes_of_ring(session, "compaction", TIMEOUT).await?;
    if !away.is_empty() {
        let reason = format!("compaction needs all nodes, but {} down", away_in_words(&away));
        return Err(CommandError::new(Exit::Findings, reason).hint("when all nodes are up, run: kvctl compact"));
    }
    if reclaims {
        reclaim::running(&clients).await?;
    }
    let before = try_join_all(clients.iter().map(|(_, client)| deletes(client))).await?;
    let Some((_, first)) = clients.first() else {
        return Err(CommandError::new(Exit::Findings, "no node is in the ring yet").hint("kvctl cluster status"));
    };
    let up_to = first.compact().await?.up_to_micros;
    let deadline = timeout.map(|timeout| clock::monotonic_now() + timeout);
    let task = session.ui.progress().task("tombstone GC");
    let after =
        try_join_all(clients.iter().map(|(name, client)| forgotten(name, client, up_to, deadline, &task))).await?;
    drop(task);
    let mut stores = if reclaims { reclaim::run(session, &clients, deadline).await? } else { Vec::new() }.into_iter();
    let nodes: Vec<Compacted> = clients
        .into_iter()
        .zip(before.into_iter().zip(after))
        .map(|((name, _), (before, after))| {
            let (tombstones_before, tombstones) = (before.tombstones, after.tombstones);
            Compacted { name, tombstones_before, tombstones, store: stores.next() }
        })
        .collect();
    Ok(nodes)
}

async fn deletes(client: &Client) -> Result<DeletesDocument, CommandError> {
    let deletes = client.cluster().await?.this_node.deletes;
    deletes.ok_or_else(|| {
        CommandError::new(Exit::Refused, "a node runs an older release without tombstone garbage collection")
            .hint("upgrade all nodes first: kvctl rolling-restart --help")
    })
}

/// Waits until a node has forgotten. One that is restarted meanwhile does it then.
async fn forgotten(
    name: &str,
    client: &Client,
    up_to: u64,
    deadline: Option<Instant>,
    task: &Task,
) -> Result<DeletesDocument, CommandError> {
    loop {
        if let Ok(deletes) = deletes(client).await
            && deletes.forgotten_up_to_micros >= up_to
        {
            return Ok(deletes);
        }
        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let reason = format!("{name} is still removing tombstones and continues in the background");
            return Err(CommandError::new(Exit::TimedOut, reason).hint("to keep waiting: kvctl compact"));
        }
        task.waiting(&format!("{name} to drop its tombstones"));
        clock::sleep(PERIOD).await;
    }
}

pub(crate) fn away_in_words(away: &[String]) -> String {
    match away {
        [one] => format!("{one} is"),
        several => format!("{} are", several.join(", ")),
    }
}
