//! Completes the puts that a peer sent to this replica and never reported as settled.
//!
//! If a coordinator fails in the middle of a put, the record may be on too few replicas. A read or a repair could bring
//! it to the others much later, where it would replace the conditional writes of the time between. So a replica lists
//! each put in `unsettled_puts` until its coordinator reports it. If no report comes, the replica reads the key, which
//! writes its record back to a quorum. A put that already is on a quorum costs only that read.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use kvnode_api::limits::DEFAULT_TIMEOUT;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::stamp::Stamp;
use tokio::sync::oneshot;

use super::request;
use super::route::KeyRoute;
use super::state::Coordinator;
use crate::node::operation::OperationOptions;
use crate::peer::{MAX_SETTLED_PUTS, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// How long a coordinator collects settled puts before it reports them. A stopping node serves its peers for longer.
const REPORT_DELAY: Duration = Duration::from_millis(100);
/// How long a replica waits for the report. Reading sooner would add load just when puts are slow.
const REPORT_TIMEOUT: Duration = DEFAULT_TIMEOUT;
/// How long a replica tries to complete a put.
const MAX_AGE: Duration = Duration::from_secs(15);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Each read may hold a value of the largest size.
const CONCURRENT_READS: usize = 32;

/// Reports settled puts to their replicas until shutdown. A lost report only costs the replica some reads.
pub(in crate::node) async fn report_settled(coordinator: Arc<Coordinator>) {
    let Coordinator { settled_puts, peers, .. } = &*coordinator;
    loop {
        settled_puts.wait_for_any().await;
        clock::sleep(REPORT_DELAY).await;

        let deadline = clock::monotonic_now() + REPORT_TIMEOUT;
        for (peer, stamps) in settled_puts.take() {
            for part in stamps.chunks(MAX_SETTLED_PUTS) {
                let report = PeerRequest::SettledPuts(part.to_vec());
                peers.call(peer, &report, TrafficClass::Repair, deadline, Box::new(drop));
            }
        }
    }
}

/// Completes the puts whose report is overdue, until shutdown.
pub(in crate::node) async fn complete_overdue(coordinator: Arc<Coordinator>) {
    let unsettled = &coordinator.unsettled_puts;
    loop {
        unsettled.wait_for_any().await;
        clock::sleep(CHECK_INTERVAL).await;

        let now = clock::monotonic_now();
        let overdue = unsettled.select(|arrived_at| now >= arrived_at + REPORT_TIMEOUT);
        let complete = |(stamp, key, arrived_at): (Stamp, Key, Instant)| {
            let coordinator = &coordinator;
            async move {
                let is_too_old = clock::monotonic_now() >= arrived_at + MAX_AGE;
                if is_too_old || try_complete(coordinator, key, stamp).await {
                    unsettled.remove(&[stamp]);
                }
            }
        };
        futures_util::stream::iter(overdue).for_each_concurrent(CONCURRENT_READS, complete).await;
    }
}

/// Brings this replica's record of a key to a quorum, if it has stored the put. Returns false if that must be retried.
async fn try_complete(coordinator: &Arc<Coordinator>, key: Key, stamp: Stamp) -> bool {
    let Some(route) = coordinator.route(&key).ok().filter(KeyRoute::includes_self) else { return true };
    let deadline = clock::monotonic_now() + DEFAULT_TIMEOUT;

    let (version_tx, version_rx) = oneshot::channel();
    coordinator.storage.read_latest_version(route.partition, &key, move |version| drop(version_tx.send(version)));
    let Some(Ok(Ok(own_version))) = clock::until(deadline, version_rx).await else { return false };
    if own_version.stamp < stamp {
        return true;
    }

    // The read can still pass over this replica if its disk is slow, and then misses the put.
    let route = route.preferring(|node| node == coordinator.id);
    let options = OperationOptions { consistency: Consistency::Quorum, deadline };
    request::read(coordinator, route, key, options).await.is_ok_and(|(_, version)| version.stamp >= stamp)
}
