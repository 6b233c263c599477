//! Serves pages of records and votes behind the epoch fence, for this node's coordinator and its peers alike.
//!
//! Callers try [`try_read_inline`] first and then [`read_on_pool`]. The fence is checked before and after a page is
//! read: a partition that moves away meanwhile is deleted, and its page would lack keys.

use std::sync::Arc;
use std::time::Instant;

use protocol::register::ReplicaRefusal;

use super::scans::ScanKind;
use super::state::Replica;
use crate::peer::{PeerReply, ScanRequest};

/// Returns a refusal or a short page without waiting for a sync; `None` if the request needs [`read_on_pool`].
pub(in crate::node) fn try_read_inline(replica: &Replica, kind: ScanKind, request: &ScanRequest) -> Option<PeerReply> {
    let ring_before = replica.ring();
    if let Err(refusal) = replica.check_scan_fence(request) {
        return Some(PeerReply::Refused(refusal));
    }

    let page = match kind {
        ScanKind::Records => replica.scans.short_page(request)?,
        ScanKind::Summary(partitioner) => replica.scans.short_summary(partitioner, request)?,
        // Short pages come from the key index, which lists no votes.
        ScanKind::Votes => return None,
    };
    // An unchanged ring stands in for the second check of the fence.
    let is_same_ring = Arc::ptr_eq(&ring_before?, &replica.ring()?);
    is_same_ring.then_some(page)
}

/// Reads a page that [`try_read_inline`] has admitted.
pub(in crate::node) async fn read_on_pool(
    replica: &Replica,
    kind: ScanKind,
    request: ScanRequest,
    deadline: Instant,
) -> PeerReply {
    let page = replica.scans.page(kind, request.clone(), deadline).await;
    // If the epoch changed during the read, the page is valid as long as this node still holds its partitions. Refusing
    // it would restart a slow transfer at every step of a rebalance.
    let is_still_held = || {
        let under_current_epoch = ScanRequest { epoch: replica.epoch_number(), ..request.clone() };
        replica.check_scan_fence(&under_current_epoch).is_ok()
    };
    if let Err(refusal) = replica.check_scan_fence(&request)
        && !is_still_held()
    {
        return PeerReply::Refused(refusal);
    }
    page.unwrap_or(PeerReply::Refused(ReplicaRefusal::Expired))
}
