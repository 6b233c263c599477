//! The barrier before tombstone GC: asks a node to make all its earlier writes durable and to report its progress.
//!
//! Once a node has replied, a scan of it finds every write that it accepted under an earlier epoch. On the wire this is
//! the `Settle` step of the ring agreement, but it involves no acceptor.

use std::time::Duration;

use protocol::id::{EpochNumber, NodeId};
use protocol::ring::next_epoch::{NextEpochReply, NextEpochRequest};

use super::state::Repair;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// How long a peer may take to reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Replies for this node, once all that it accepted under earlier epochs is durable.
pub(in crate::node) async fn reply_when_durable(repair: &Repair) -> Result<NextEpochReply, String> {
    // A peer that has finished the last GC run would scan this node next, and copy the remaining tombstones back.
    if repair.is_dropping_tombstones() {
        return Err("the last tombstone GC has not finished".to_owned());
    }
    // The epochs are read before the sync, so that it covers every write that preceded them.
    let adopted = repair.replica.epoch_number();
    let ready_for_gc = repair.gc_progress.ready_epoch();

    let (done, synced) = tokio::sync::oneshot::channel();
    repair.storage.settle(move |outcome| drop(done.send(outcome)));
    let sync_result = synced.await.map_err(|error| error.to_string())?;
    sync_result.map_err(|error| error.to_string())?;
    Ok(NextEpochReply::Settled { number: adopted, compared: ready_for_gc })
}

/// A node's epochs when it passed the barrier.
pub(in crate::node) struct BarrierEpochs {
    pub(in crate::node) adopted: EpochNumber,
    /// The last epoch under which the node was ready for GC.
    pub(in crate::node) ready_for_gc: EpochNumber,
}

/// Runs the barrier on a node. Returns `None` if it does not reply or runs a release without tombstone GC.
pub(in crate::node) async fn run_on_node(repair: &Repair, node: NodeId) -> Option<BarrierEpochs> {
    let reply = if node == repair.id {
        reply_when_durable(repair).await.ok()?
    } else {
        let request = PeerRequest::RingCommit(NextEpochRequest::Settle.to_bytes());
        match repair.peers.request(node, &request, TrafficClass::Sync, clock::monotonic_now() + REPLY_TIMEOUT).await {
            Ok(PeerReply::RingCommit(bytes)) => NextEpochReply::from_bytes(&bytes).ok()?,
            _ => return None,
        }
    };
    match reply {
        NextEpochReply::Settled { number, compared } => Some(BarrierEpochs { adopted: number, ready_for_gc: compared }),
        _ => None,
    }
}
