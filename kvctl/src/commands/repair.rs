//! `kvctl repair`: has every node compare its copies with the others', and waits until they agree.
//!
//! Nodes compare hashes by themselves all the time; this reads every key, and tells when it is done.
//! Each node takes over what is newer elsewhere, so nothing can be lost by it. Interrupted, the nodes go on.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use kvclient::Client;
use kvnode::api::types::{NodeState, RepairDocument};
use kvnode::runtime::clock;
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::units;

/// Longest time for one answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Between two observations.
const PERIOD: Duration = Duration::from_millis(250);

/// What `kvctl repair` takes.
#[derive(Debug, clap::Args)]
pub struct Repair {
    /// Longest time to wait; the nodes go on by themselves
    #[arg(long, value_name = "DURATION", value_parser = units::duration)]
    pub timeout: Option<Duration>,
}

/// What is reported to programs.
#[derive(Serialize)]
struct Document {
    /// Whether every copy was compared with every other.
    complete: bool,
    nodes: Vec<Compared>,
}

#[derive(Serialize)]
struct Compared {
    name: String,
    #[serde(flatten)]
    repair: RepairDocument,
}

pub(super) async fn run(session: &Session, how: &Repair) -> Result<Exit, CommandError> {
    let Nodes { clients, away } = nodes_of_ring(session, "a comparison of copies", TIMEOUT).await?;
    let deadline = how.timeout.map(|timeout| clock::monotonic_now() + timeout);
    let answers = try_join_all(clients.iter().map(|(name, client)| compare(name, client, deadline))).await?;
    let silent = clients.iter().zip(&answers).filter(|(_, answer)| answer.is_none()).map(|((name, _), _)| name.clone());
    let away: Vec<String> = away.into_iter().chain(silent).collect();
    let nodes: Vec<Compared> = answers.into_iter().flatten().collect();
    let complete = away.is_empty() && nodes.iter().all(|node| node.repair.unread == 0);
    if session.machine() {
        session.ui.json(&Document { complete, nodes })?;
    } else {
        for Compared { name, repair } in &nodes {
            session.ui.line(in_words(name, repair))?;
        }
        if !complete {
            session.ui.note(incomplete(&away));
        }
    }
    Ok(if complete { Exit::Ok } else { Exit::Findings })
}

/// The nodes of the ring.
pub(super) struct Nodes {
    /// Those that are there, each with a client of its own.
    pub(super) clients: Vec<(String, Client)>,
    /// The others.
    pub(super) away: Vec<String>,
}

/// Looks up the nodes of the ring, for something that each of them has to do.
pub(super) async fn nodes_of_ring(session: &Session, what: &str, timeout: Duration) -> Result<Nodes, CommandError> {
    let members = session.client_of_nodes(timeout, what)?.nodes().await?;
    let (_, context) = session.context()?;
    let (there, away): (Vec<_>, Vec<_>) = members
        .into_iter()
        .filter(|node| node.in_ring)
        .partition(|node| matches!(node.state, NodeState::Alive | NodeState::Draining | NodeState::Suspect));
    let asked = there.into_iter().map(|node| {
        let mut alone = context.clone();
        alone.endpoints = vec![format!("https://{}", node.api)];
        Ok((node.name, session.client_of(&alone, timeout)?))
    });
    let clients = asked.collect::<Result<_, CommandError>>()?;
    Ok(Nodes { clients, away: away.into_iter().map(|node| node.name).collect() })
}

/// Asks one node and waits for its end; none if the node is gone.
async fn compare(name: &str, client: &Client, deadline: Option<Instant>) -> Result<Option<Compared>, CommandError> {
    let asked = match client.repair().await {
        Err(error) if error.problem().is_none() => return Ok(None),
        asked => asked?.number,
    };
    let mut process = None;
    loop {
        let Ok(cluster) = client.cluster().await else { return Ok(None) };
        if process.replace(cluster.this_node.pid).is_some_and(|before| before != cluster.this_node.pid) {
            // It was restarted, and knows nothing of the question.
            return Ok(None);
        }
        let now = cluster.this_node.repair.unwrap_or_default();
        if now.number >= asked && !now.running {
            return Ok(Some(Compared { name: name.to_owned(), repair: now }));
        }
        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let done = format!("{name} has compared {} of {} partitions and goes on", now.compared, now.partitions);
            return Err(CommandError::new(Exit::TimedOut, done).hint("wait again: kvctl repair"));
        }
        clock::sleep(PERIOD).await;
    }
}

fn in_words(name: &str, repair: &RepairDocument) -> String {
    match repair.taken {
        0 => format!("{name} lacked nothing"),
        1 => format!("{name} lacked 1 record and has it now"),
        records => format!("{name} lacked {records} records and has them now"),
    }
}

fn incomplete(away: &[String]) -> String {
    if away.is_empty() {
        return "some copies could not be read; once all nodes answer: kvctl repair".to_owned();
    }
    format!(
        "{} not there, and not compared; later: kvctl repair",
        match away {
            [one] => format!("{one} is"),
            several => format!("{} are", several.join(", ")),
        }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_reported_in_a_line_each() {
        let words = |taken| in_words("a1", &RepairDocument { taken, ..RepairDocument::default() });
        assert_eq!(words(0), "a1 lacked nothing");
        assert_eq!(words(1), "a1 lacked 1 record and has it now");
        assert_eq!(words(7), "a1 lacked 7 records and has them now");
        let away = |names: &[&str]| incomplete(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(away(&["b1"]), "b1 is not there, and not compared; later: kvctl repair");
        assert_eq!(away(&["b1", "c1"]), "b1, c1 are not there, and not compared; later: kvctl repair");
    }
}
