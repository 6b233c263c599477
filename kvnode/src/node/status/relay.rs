//! Sends an operator's API request to a peer.
//!
//! The request and its response are opaque here. There is one attempt, and the error says whether it may have arrived.

use std::time::Instant;

use bytes::Bytes;
use protocol::id::NodeId;
use protocol::register::ReplicaRefusal;

use super::state::StatusState;
use crate::node::admin::RelayError;
use crate::peer::{CallError, PeerReply, PeerRequest, TrafficClass};

pub(in crate::node) async fn send(
    status: &StatusState,
    peer: NodeId,
    request: Bytes,
    deadline: Instant,
) -> Result<Bytes, RelayError> {
    if !status.peers.is_connected(peer) {
        return Err(RelayError::Unreachable);
    }
    // Not `TrafficClass::Sync`: on that connection it would wait behind the pages of a transfer.
    match status.peers.request(peer, &PeerRequest::Relay(request), TrafficClass::Repair, deadline).await {
        Ok(PeerReply::Relay(response)) => Ok(response),
        // The request was certainly not executed. A peer replies `NotReplica` if its API cannot take the request.
        Ok(PeerReply::Refused(ReplicaRefusal::NotReplica))
        | Err(CallError::NotConnected | CallError::QueueFull | CallError::TooLarge) => Err(RelayError::Unreachable),
        Ok(_) | Err(CallError::Broken | CallError::TimedOut) => Err(RelayError::NoResponse),
    }
}
