//! Verifies that no other process uses this node's id before the node serves as a replica, and stops the node if one
//! does.
//!
//! Until then the node refuses replica requests and keeps the API closed. Peers report the processes they know in the
//! handshake (`peer::claim`). This loop waits for all reachable peers and asks again those whose report was
//! inconclusive. A displaced node silences gossip first, so that peers do not attribute its leave message to the other
//! process.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::state::Replica;
use crate::node::membership::lineage;
use crate::peer::PeerRequest;
use crate::peer::claim::{NodeIdClaim, NodeIdConflict};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// A node that reaches no quorum starts serving after this time. Later reports can still displace it.
const QUORUM_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the remaining peers once a quorum is connected. A dead host does not even refuse connections.
const REMAINING_PEERS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a restarted node without a ring waits for peers to report a newer process.
const NO_RING_WAIT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often to query peers whose report was inconclusive.
const REQUERY_INTERVAL: Duration = Duration::from_millis(250);
/// How often changes to the known peer processes are persisted.
const PERSIST_INTERVAL: Duration = Duration::from_secs(5);

/// Verifies the claim to the node id, then watches for a conflict until the node stops.
pub(in crate::node) async fn run(replica: Arc<Replica>, tasks: Tasks) {
    let claim = replica.members.local.claim();
    let conflict = tokio::select! {
        conflict = claim.contested() => conflict,
        // This future never completes, so only a conflict ends the wait.
        () = verify_and_serve(&replica, claim) => return,
    };
    replica.members.gossip.silence();
    replica.displace(conflict.clone());

    // A store that lacks acknowledged writes is marked, so that the next start quarantines it.
    let is_older_copy = conflict.behind;
    if is_older_copy {
        let displaced = Displaced(conflict);
        let storage = replica.storage.clone();
        let distrust = move || storage.distrust(&displaced.to_string());
        if let Some(Err(error)) = tasks.run_blocking("distrust", distrust).await {
            tracing::error!(%error, "cannot record that this store is an older copy; its peers will detect that again at the next start");
        }
    }
}

/// Starts serving once the peers have had time to report a duplicate of this node's id. It then periodically persists
/// what it knows of the peers' processes, and never returns.
async fn verify_and_serve(replica: &Arc<Replica>, claim: &NodeIdClaim) {
    // A quarantined store's promises are lost, so the node serves nothing until the ring contains its new id.
    while replica.storage.quarantined().is_some() && !replica.is_in_ring() {
        clock::sleep(REQUERY_INTERVAL).await;
    }

    await_peer_reports(replica, claim).await;
    claim.serve();
    // The pings notify the peers at once that this process now serves.
    replica.peers.ping_all();

    loop {
        clock::sleep(PERSIST_INTERVAL).await;
        if let Some(peer_processes) = claim.take_changes() {
            lineage::persist_peer_processes(&replica.storage, peer_processes);
        }
    }
}

/// Waits until the reachable peers have had the chance to report another process with this node's id.
async fn await_peer_reports(replica: &Arc<Replica>, claim: &NodeIdClaim) {
    let began = clock::monotonic_now();
    let mut last_query = began;
    let mut quorums_connected_at = None;

    loop {
        let now = clock::monotonic_now();
        let inconclusive_peers = claim.doubts();
        if replica.has_connected_quorums() {
            let connected_at = *quorums_connected_at.get_or_insert(now);
            // Without a ring, the quorums count as connected at once. A restarted node then still waits briefly,
            // because its peers may know a newer process.
            let is_first_start = || claim.process().start == 1;
            let awaits_ring = replica.ring().is_none() && !is_first_start() && now - began < NO_RING_WAIT;
            let has_waited_for_peers = has_tried_all_peers(replica) || now - connected_at >= REMAINING_PEERS_TIMEOUT;
            if has_waited_for_peers && inconclusive_peers.is_empty() && !awaits_ring {
                return;
            }
        }

        // A node that gets no clear answer starts serving anyway. A later report can still displace it.
        if now - began >= QUORUM_WAIT_TIMEOUT {
            return;
        }

        if !inconclusive_peers.is_empty() && now - last_query >= REQUERY_INTERVAL {
            last_query = now;
            // A new handshake brings a new report. `greet` needs some request to send, and ignores its reply.
            let handshakes = inconclusive_peers
                .into_iter()
                .map(|peer| replica.peers.greet(peer, &PeerRequest::FetchEpoch, now + REQUERY_INTERVAL));
            futures_util::future::join_all(handshakes).await;
        }

        clock::sleep(POLL_INTERVAL).await;
    }
}

/// Whether every peer is connected or has failed its first connection attempt.
fn has_tried_all_peers(replica: &Replica) -> bool {
    replica.peers.statistics().iter().all(|peer| peer.connected || peer.attempts > 1)
}

/// The error that stops a node because another process owns its id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Displaced(NodeIdConflict);

impl fmt::Display for Displaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let NodeIdConflict { behind, other, reported_by } = &self.0;
        let seconds = i64::try_from(other.began_micros / 1_000_000).unwrap_or(0);
        let since = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let since = since.format(&Rfc3339).unwrap_or_default();
        let address = other.address;
        if *behind {
            write!(
                f,
                "this data directory is an older copy: {reported_by} reports that it lacks writes which this node \
                 acknowledged at {address} after its start at {since}; start the node again to rebuild it"
            )
        } else {
            write!(
                f,
                "another process has run as this node at {address} since {since} (reported by {reported_by}), so one \
                 data directory is a copy of the other and this process stops; give each node its own name and \
                 an empty data directory"
            )
        }
    }
}

/// Resolves when this node has to stop because another process owns its id.
pub(in crate::node) async fn wait_until_displaced(replica: &Replica) -> Displaced {
    let mut displaced = replica.displaced.subscribe();
    let found = displaced.wait_for(Option::is_some).await.ok().and_then(|conflict| conflict.clone());
    match found {
        Some(conflict) => Displaced(conflict),
        // The sender lives as long as the replica.
        None => std::future::pending().await,
    }
}
