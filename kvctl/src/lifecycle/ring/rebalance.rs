//! A ring change that an operator asks for by node name: preview it, start it, and wait for it.
//!
//! The change that was previewed is the one that starts. The nodes finish it even if kvctl is interrupted.

use std::time::Duration;

use kvclient::Client;
use kvnode_api::types::{NodeDocument, NodeState, RingChangeRequest, RingChangeResponse, RingDocument};
use kvnode_runtime::clock;

use super::change::{RingChangeMonitor, describe_change, refusal_error_with_ring};
use super::receivers::{self, ReceiverObstacle};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::lifecycle::health;
use crate::session::Session;

#[derive(Debug)]
pub(crate) struct RebalanceOptions {
    pub(crate) dry_run: bool,
    /// Return as soon as the change has started.
    pub(crate) no_wait: bool,
    /// Timeout of the wait. `None` waits until the change has finished.
    pub(crate) timeout: Option<Duration>,
}

/// The point that a ring change had reached when the command returned.
pub(crate) enum RebalanceStage {
    /// The change was only previewed. `pending` means that data would move, or is already moving.
    Previewed {
        pending: bool,
        text: String,
    },
    /// The change was started. `done` means that there was no data to move.
    Started {
        done: bool,
    },
    Finished,
}

/// Previews the change, starts it and waits for it. `options` may end this early; the returned stage says where.
pub(crate) async fn run(
    session: &Session,
    client: &Client,
    request: RingChangeRequest,
    options: &RebalanceOptions,
) -> Result<(RingChangeResponse, RebalanceStage), CommandError> {
    let preview = match client.change_ring(&RingChangeRequest { dry_run: true, ..request.clone() }).await {
        Ok(preview) => preview,
        Err(error) => return Err(refusal_error_with_ring(client, error).await),
    };
    let ring = client.ring().await?;
    // A `held` change was aborted, and moves nothing until it is resumed.
    let is_moving = ring.change.as_ref().is_some_and(|change| !change.held);
    let obstacles = fetch_receiver_obstacles(client, &preview).await?;
    let text = describe_change(&preview, &obstacles);

    if options.dry_run {
        let pending = preview.moves > 0 || is_moving;
        return Ok((preview, RebalanceStage::Previewed { pending, text }));
    }
    if !obstacles.is_empty() && !request.accept_risk {
        return Err(obstacles_error(&obstacles, &ring));
    }

    // The hint after Ctrl-C must not suggest repeating the command: `node replace` would look for another spare node.
    session.interruption.set_abort_hint("the nodes finish a ring change by themselves; to follow it: kvctl ring show");
    session.ui.note(text);

    let progress = session.ui.progress();
    let deadline = options.timeout.map(|timeout| clock::monotonic_now() + timeout);
    let monitor = RingChangeMonitor { clients: std::slice::from_ref(client), progress: &progress, deadline };
    // Given an epoch, the nodes refuse the request if the ring has changed since the preview. A change that is already
    // running advances the epoch itself, and requesting it again starts nothing new.
    let epoch = if is_moving { None } else { Some(preview.epoch) };
    let begun = monitor.begin(&RingChangeRequest { epoch, ..request }).await?;

    if options.no_wait {
        let done = begun.moves == 0 && !is_moving;
        return Ok((begun, RebalanceStage::Started { done }));
    }
    let ring = monitor.await_stable(Some(&begun)).await?;
    Ok((RingChangeResponse { epoch: ring.epoch, ..begun }, RebalanceStage::Finished))
}

async fn fetch_receiver_obstacles(
    client: &Client,
    preview: &RingChangeResponse,
) -> Result<Vec<ReceiverObstacle>, CommandError> {
    if preview.moves == 0 {
        return Ok(Vec::new());
    }

    // A survey asks every endpoint, and one of them may hang for the whole timeout. It is therefore only the fallback.
    let health = match client.health().await {
        Ok(health) => health,
        Err(_) => health::survey(client).await?.health,
    };
    Ok(receivers::find_obstacles(preview, &health))
}

fn obstacles_error(obstacles: &[ReceiverObstacle], ring: &RingDocument) -> CommandError {
    let leaving_nodes = ring.change.as_ref().map(|change| &change.leaving[..]);
    let remedy = |obstacle: &ReceiverObstacle| match (obstacle, leaving_nodes) {
        // If exactly one node is leaving, it can take its data back from the receiver that is down.
        (ReceiverObstacle::Down { node, .. }, Some([leaving])) => {
            format!("start {node}, or give its place back: kvctl node replace {node} --by {leaving}")
        }
        _ => obstacle.remedy(),
    };
    let error = CommandError::new(Exit::Refused, receivers::describe(obstacles)).hint("nothing was changed");
    obstacles.iter().map(remedy).fold(error, CommandError::hint).hint("to move the data anyway: --accept-risk")
}

/// Returns the only running node that holds no data, as the replacement for `leaving`.
pub(crate) async fn find_spare_node(client: &Client, leaving: &str) -> Result<String, CommandError> {
    let nodes = client.nodes().await?;
    let ring = client.ring().await?;
    let holds_data = |name: &str| ring.nodes.iter().any(|node| node.name == name && node.partitions > 0);
    let is_spare =
        |node: &&NodeDocument| node.state == NodeState::Alive && node.name != leaving && !holds_data(&node.name);
    let spare: Vec<&str> = nodes.iter().filter(is_spare).map(|node| node.name.as_str()).collect();
    match spare.as_slice() {
        [only] => Ok((*only).to_owned()),
        [] => Err(CommandError::new(Exit::Refused, format!("no running node is free to take the place of {leaving}"))
            .hint(format!(
                "nothing was changed; start one more, or give the data to the others: kvctl node decommission {leaving}"
            ))),
        several => Err(CommandError::usage(format!("{} are free to take the place of {leaving}", several.join(", ")))
            .hint("choose one: --by NODE")),
    }
}
