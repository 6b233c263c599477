//! Reports when partitions lose or regain their quorum, beside a command that would otherwise wait in silence.
//!
//! It polls one node's view. Where that cannot be read, as behind a load balancer that forwards only keys, it stays
//! silent.

use std::convert::Infallible;
use std::time::Duration;

use kvclient::Client;
use kvnode_runtime::clock;

use crate::session::Session;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Reports each loss and recovery of quorum, until the future is dropped.
pub(crate) async fn report_changes(session: &Session, client: &Client) -> Infallible {
    let mut was_lost = false;
    loop {
        clock::sleep(POLL_INTERVAL).await;
        let Ok(view) = client.cluster().await else { continue };
        let unavailable = view.partition_status.unavailable;
        let total = view.partitions;
        match (was_lost, unavailable > 0) {
            (false, true) => {
                session
                    .ui
                    .warn(format!("{unavailable} of {total} partitions have no quorum; their keys cannot be read"));
            }
            (true, false) => session.ui.note("every partition has a quorum again"),
            _ => {}
        }
        was_lost = unavailable > 0;
    }
}
