//! Graceful shutdown, ordered so that no client request fails and no peer request goes unanswered.
//!
//! Each part stops before its dependencies:
//!
//! 1. Close the ports, but still serve connections that the kernel has already accepted.
//! 2. Announce through gossip that the node is draining, so that peers prefer other replicas.
//! 3. Give each client one more response. Close connections that are idle for 1 s, and all of them after
//!    `--drain-timeout`.
//! 4. Announce that the node has left, and wait for peers to get their replies and for the other tasks.
//! 5. Save the end of the change feed, commit accepted writes and close the store.
//!
//! The node stays in the ring; only an operator removes it.

use std::time::Duration;

use tokio::sync::oneshot;

use super::Error;
use super::relay::RelayReceiver;
use crate::node::gossip::GossipHandle;
use crate::node::node::Node;
use crate::node::service::NodeService;
use crate::peer::server::PeerServer;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// Timeout for the accept loops to stop. They do not wait for anything.
const CLOSE_PORTS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for peers to stop sending requests, and again for in-flight writes to finish.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// A commit that has taken this long shows a hung disk, as it does for health.
const HUNG_COMMIT: Duration = Duration::from_secs(10);
/// Timeout for a slow store to close. With the steps before it, it ends before the systemd unit kills the node.
const CLOSE_STORE_TIMEOUT: Duration = Duration::from_secs(60);
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The tasks of a node, in the order in which they end.
#[derive(Default)]
pub(super) struct TaskGroups {
    /// The accept loops, and the lookups of seeds.
    pub(super) ports: Tasks,
    /// Connections of clients.
    pub(super) clients: Tasks,
    /// All else: loops, operations, connections to and from peers.
    pub(super) core: Tasks,
}

impl TaskGroups {
    /// Resolves with the name of the first task that panicked.
    pub(super) async fn failed(&self) -> &'static str {
        tokio::select! {
            task = self.ports.failed() => task,
            task = self.clients.failed() => task,
            task = self.core.failed() => task,
        }
    }

    /// Shuts down all task groups in order.
    pub(super) async fn stop(
        &self,
        node: &Node,
        gossip: &GossipHandle,
        peers: &PeerServer<RelayReceiver>,
        drain_timeout: Duration,
    ) {
        tracing::info!("shutting down: responses now ask clients to use other nodes");
        let deadline_after = |time| clock::monotonic_now() + time;

        // Close the ports first, so that a client that is asked to reconnect cannot return to this node.
        self.ports.shutdown(deadline_after(CLOSE_PORTS_TIMEOUT)).await;

        node.set_draining(true);
        let unfinished_connections = self.clients.shutdown(deadline_after(drain_timeout)).await;
        if unfinished_connections > 0 {
            tracing::warn!(
                connections = unfinished_connections,
                "the drain timeout expired; closed the remaining connections"
            );
        }

        gossip.leave().await;
        if !peers.quiet(deadline_after(FINISH_TIMEOUT)).await {
            tracing::warn!("peers still have requests in flight; closing their connections");
        }

        let unfinished_tasks = self.core.shutdown(deadline_after(FINISH_TIMEOUT)).await;
        if unfinished_tasks > 0 {
            tracing::warn!(tasks = unfinished_tasks, "background tasks did not stop in time");
        } else {
            // This saves the change feed for the next start. It is skipped while a task remains, because that task
            // could still accept a write that the saved feed would lack.
            node.leave_feed().await;
        }
    }
}

/// Closes the store, unless its disk hangs. Giving up is as safe as a crash, because acknowledged writes are synced.
pub(super) async fn close_store(storage: &Storage) -> Result<(), Error> {
    let (done, mut closed) = oneshot::channel();
    let closing = storage.clone();
    let close = move || {
        closing.close();
        drop(closing);
        let _gave_up = done.send(());
    };
    std::thread::Builder::new().name("storage-close".to_owned()).spawn(close).map_err(Error::Threads)?;

    let began = clock::monotonic_now();
    loop {
        if let Some(result) = clock::until(clock::monotonic_now() + CLOSE_CHECK_INTERVAL, &mut closed).await {
            return result.map_err(|_sender_dropped| Error::Panicked { task: "close the store" });
        }
        let is_hung = storage.committer_stuck_for().is_some_and(|stuck| stuck >= HUNG_COMMIT);
        if is_hung || began.elapsed() >= CLOSE_STORE_TIMEOUT {
            return Err(Error::DiskHangs);
        }
        tracing::warn!("waiting for the disk to close the store");
    }
}
