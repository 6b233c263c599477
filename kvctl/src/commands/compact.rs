//! `kvctl compact`: has the cluster forget its deleted keys now, and waits until every node has.
//!
//! The cluster does so by itself once a day; this is for whoever has just deleted a lot. Interrupted, the nodes go on.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use kvclient::Client;
use kvnode::api::types::DeletesDocument;
use kvnode::runtime::clock;
use serde::Serialize;

use super::repair::{Nodes, nodes_of_ring};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::units;

/// Longest time for one answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Between two observations.
const PERIOD: Duration = Duration::from_millis(500);

/// What `kvctl compact` takes.
#[derive(Debug, clap::Args)]
pub struct Compact {
    /// Longest time to wait; the nodes go on by themselves
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    pub timeout: Option<Duration>,
}

/// What is reported to programs.
#[derive(Serialize)]
struct Document {
    nodes: Vec<Compacted>,
}

#[derive(Serialize)]
struct Compacted {
    name: String,
    /// Deleted keys that it remembered before, and remembers now.
    tombstones_before: u64,
    tombstones: u64,
}

pub(super) async fn run(session: &Session, how: &Compact) -> Result<Exit, CommandError> {
    let Nodes { clients, away } = nodes_of_ring(session, "deletes to be forgotten", TIMEOUT).await?;
    if !away.is_empty() {
        let reason = format!("deletes are forgotten only with all nodes, and {} not there", away_in_words(&away));
        return Err(CommandError::new(Exit::Findings, reason).hint("once all nodes answer: kvctl compact"));
    }
    let before = try_join_all(clients.iter().map(|(_, client)| deletes(client))).await?;
    let Some((_, first)) = clients.first() else {
        return Err(CommandError::new(Exit::Findings, "no node is in the ring yet").hint("kvctl cluster status"));
    };
    let up_to = first.compact().await?.up_to_micros;
    let deadline = how.timeout.map(|timeout| clock::monotonic_now() + timeout);
    let after = try_join_all(clients.iter().map(|(name, client)| forgotten(name, client, up_to, deadline))).await?;
    let nodes: Vec<Compacted> = clients
        .into_iter()
        .zip(before.into_iter().zip(after))
        .map(|((name, _), (before, after))| {
            let (tombstones_before, tombstones) = (before.tombstones, after.tombstones);
            Compacted { name, tombstones_before, tombstones }
        })
        .collect();
    if session.machine() {
        session.ui.json(&Document { nodes })?;
    } else {
        for node in &nodes {
            session.ui.line(in_words(node))?;
        }
        if nodes.iter().any(|node| node.tombstones > 0) {
            session.ui.note("some were deleted, or had conditional writes, too lately; in two minutes: kvctl compact");
        }
    }
    Ok(Exit::Ok)
}

async fn deletes(client: &Client) -> Result<DeletesDocument, CommandError> {
    let deletes = client.cluster().await?.this_node.deletes;
    deletes.ok_or_else(|| {
        CommandError::new(Exit::Refused, "a node runs a release that forgets no deletes")
            .hint("upgrade all nodes first: kvctl rolling-restart --help")
    })
}

/// Waits until a node has forgotten. One that is restarted meanwhile does it then.
async fn forgotten(
    name: &str,
    client: &Client,
    up_to: u64,
    deadline: Option<Instant>,
) -> Result<DeletesDocument, CommandError> {
    loop {
        if let Ok(deletes) = deletes(client).await
            && deletes.forgotten_up_to_micros >= up_to
        {
            return Ok(deletes);
        }
        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let reason = format!("{name} has not forgotten its deletes yet and goes on");
            return Err(CommandError::new(Exit::TimedOut, reason).hint("wait again: kvctl compact"));
        }
        clock::sleep(PERIOD).await;
    }
}

fn away_in_words(away: &[String]) -> String {
    match away {
        [one] => format!("{one} is"),
        several => format!("{} are", several.join(", ")),
    }
}

fn in_words(node: &Compacted) -> String {
    let Compacted { name, tombstones_before, tombstones } = node;
    match tombstones_before.saturating_sub(*tombstones) {
        0 => format!("{name} had no deletes to forget"),
        1 => format!("{name} forgot 1 deleted key"),
        keys => format!("{name} forgot {keys} deleted keys"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_reported_in_a_line_each() {
        for (tombstones_before, tombstones, expected) in [
            (0, 0, "a1 had no deletes to forget"),
            (3, 5, "a1 had no deletes to forget"),
            (1, 0, "a1 forgot 1 deleted key"),
            (9, 2, "a1 forgot 7 deleted keys"),
        ] {
            assert_eq!(in_words(&Compacted { name: "a1".to_owned(), tombstones_before, tombstones }), expected);
        }
    }
}
