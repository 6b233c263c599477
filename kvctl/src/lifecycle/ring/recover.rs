//! Forces a new ring when so many nodes lost their data that the ring cannot heal by itself.
//!
//! The nodes decide which of them are lost, and whether force is needed. The operator sees the loss and types the
//! cluster's name. Then this waits until the lost nodes are rebuilt from the remaining replicas.

use std::time::Duration;

use kvclient::Client;
use kvnode_api::types::{RecoveryResponse, RingChangeResponse};
use kvnode_runtime::clock;

use super::change::{self, RingChangeMonitor};
use crate::error::CommandError;
use crate::session::Session;

/// Returns what a recovery would lose.
pub(crate) async fn preview(client: &Client) -> Result<RecoveryResponse, CommandError> {
    let all_must_run = "every node of the ring must be running; start the lost ones with an empty data directory";
    client.force_recovery(Vec::new()).await.map_err(|error| change::refusal_error(error).hint(all_must_run))
}

/// Gives up the data of the `lost` nodes, and waits until they are rebuilt.
pub(crate) async fn force(
    session: &Session,
    client: &Client,
    lost: Vec<String>,
    timeout: Option<Duration>,
) -> Result<RecoveryResponse, CommandError> {
    let forced = client.force_recovery(lost).await.map_err(change::refusal_error)?;
    session.ui.warn(format!("forced epoch {}; never start the lost nodes from their old disks again", forced.epoch));

    let deadline = timeout.map(|timeout| clock::monotonic_now() + timeout);
    // The monitor needs only the epoch to wait for. A recovery plans no moves, so the other fields are empty.
    let begun = RingChangeResponse { epoch: forced.epoch, moves: 0, nodes: [].into(), loses: None };
    RingChangeMonitor { clients: std::slice::from_ref(client), progress: &session.ui.progress(), deadline }
        .await_stable(Some(&begun))
        .await?;
    Ok(forced)
}
