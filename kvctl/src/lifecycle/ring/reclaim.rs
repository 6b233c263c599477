//! Has each node rewrite its store to return disk space, one node at a time.
//!
//! A node keeps serving meanwhile, and finishes if kvctl is interrupted. A second run first waits for that node.

use std::time::{Duration, Instant};

use kvclient::Client;
use kvnode_api::types::{ReclaimDocument, ReclaimState};
use kvnode_runtime::clock;
use serde::Serialize;

use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::progress::ProgressTask;
use crate::ui::table;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node may stay unreachable before the command gives up.
const MAX_SILENCE: Duration = Duration::from_secs(60);
pub(super) const RESUME_HINT: &str = "to continue: kvctl compact --reclaim";

/// The size of a node's store before and after, in bytes.
#[derive(Serialize, Clone, Copy)]
pub(crate) struct ReclaimedSpace {
    pub(crate) bytes_before: u64,
    pub(crate) bytes: u64,
}

/// Waits for running rewrites, then rewrites the store of one node.
///
/// `Ok(Err(reason))` means that this node's rewrite failed, so the caller can still try other nodes. `Err` means that
/// a request failed or the deadline passed.
pub(super) async fn run(
    session: &Session,
    clients: &[(String, Client)],
    (name, client): &(String, Client),
    deadline: Option<Instant>,
) -> Result<Result<ReclaimedSpace, String>, CommandError> {
    let task = session.ui.progress().task("reclaim disk space");
    for (member, member_client) in clients {
        if member_client.reclaim_progress().await?.state == ReclaimState::Running {
            await_reclaim(member, member_client, deadline, &task).await?;
        }
    }

    client.reclaim().await?;
    let ReclaimDocument { bytes_before, bytes_after, error, .. } = await_reclaim(name, client, deadline, &task).await?;
    let Some(bytes) = bytes_after else {
        let reason = error.as_deref().unwrap_or("it restarted meanwhile");
        return Ok(Err(format!("{name} did not reclaim its disk space: {reason}")));
    };
    Ok(Ok(ReclaimedSpace { bytes_before, bytes }))
}

/// Polls until the node's rewrite has ended, successfully or not. Failed polls are tolerated for [`MAX_SILENCE`].
async fn await_reclaim(
    name: &str,
    client: &Client,
    deadline: Option<Instant>,
    task: &ProgressTask,
) -> Result<ReclaimDocument, CommandError> {
    let mut last_response = clock::monotonic_now();
    loop {
        match client.reclaim_progress().await {
            Ok(progress) if progress.state != ReclaimState::Running => return Ok(progress),
            Ok(progress) => {
                last_response = clock::monotonic_now();
                task.waiting(&format!(
                    "{name} to rewrite its store ({} copied)",
                    table::format_bytes(progress.bytes_copied)
                ));
            }
            Err(error) if last_response.elapsed() >= MAX_SILENCE => return Err(error.into()),
            Err(_) => {}
        }

        if deadline.is_some_and(|deadline| clock::monotonic_now() >= deadline) {
            let reason = format!("{name} is still rewriting its store and continues in the background");
            return Err(CommandError::new(Exit::TimedOut, reason).hint(RESUME_HINT));
        }
        clock::sleep(POLL_INTERVAL).await;
    }
}
