//! The Paxos acceptor for the first epoch.
//!
//! Handling a request only returns a [`Decision`]. The caller persists it and builds the next acceptor from the stored
//! state, so if persisting fails, the acceptor is unchanged and no reply is sent.

use std::sync::Arc;

use super::{AcceptedEpoch, FirstEpochAcceptorState, FirstEpochReply, FirstEpochRequest};
use crate::id::{EpochNumber, NodeId};
use crate::ring::epoch::RingEpoch;
use crate::ring::paxos;

/// One node's acceptor. Each request must be completed before the next is handled.
#[derive(Debug, Clone)]
pub struct FirstEpochAcceptor {
    me: NodeId,
    durable: FirstEpochAcceptorState,
    committed: Option<Arc<RingEpoch>>,
}

/// How to handle one request.
pub(crate) type Decision = paxos::AcceptorDecision<FirstEpochAcceptorState, FirstEpochReply>;

impl FirstEpochAcceptor {
    /// Restores the acceptor from its durable state. `committed` is the node's current epoch, if any.
    #[must_use]
    pub fn new(me: NodeId, durable: FirstEpochAcceptorState, committed: Option<Arc<RingEpoch>>) -> Self {
        Self { me, durable, committed }
    }

    /// Returns the durable state. A proposer on this node must start above its `promised` ballot.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn durable(&self) -> &FirstEpochAcceptorState {
        &self.durable
    }

    /// Decides how to handle a request. Duplicate requests are harmless.
    #[must_use]
    pub fn on_request(&self, request: &FirstEpochRequest) -> Decision {
        if let Some(epoch) = &self.committed {
            return Decision::reply_only(FirstEpochReply::Committed { epoch: Arc::clone(epoch) });
        }

        let promised = self.durable.promised;
        match request {
            &FirstEpochRequest::Prepare { ballot } if ballot > promised => Decision::persisting(
                FirstEpochAcceptorState { promised: ballot, accepted: self.durable.accepted.clone() },
                FirstEpochReply::Promised { ballot, accepted: self.durable.accepted.clone() },
            ),
            FirstEpochRequest::Accept { epoch, .. } if !self.is_valid_proposal(epoch) => {
                Decision::reply_only(FirstEpochReply::Unfit)
            }
            &FirstEpochRequest::Accept { ballot, ref epoch } if ballot >= promised => Decision::persisting(
                FirstEpochAcceptorState {
                    promised: ballot,
                    accepted: Some(AcceptedEpoch { ballot, epoch: Arc::clone(epoch) }),
                },
                FirstEpochReply::Accepted { ballot },
            ),
            // A first epoch is decided only once all its nodes have accepted it, so no other epoch can be committed.
            FirstEpochRequest::Commit { epoch }
                if self.durable.accepted.as_ref().is_some_and(|it| it.epoch == *epoch) =>
            {
                Decision::adopting(epoch, FirstEpochReply::Committed { epoch: Arc::clone(epoch) })
            }
            // The ballot is too low, or the commit is for an epoch that this node has not accepted.
            FirstEpochRequest::Prepare { .. } | FirstEpochRequest::Accept { .. } | FirstEpochRequest::Commit { .. } => {
                Decision::reply_only(FirstEpochReply::Refused { promised })
            }
        }
    }

    /// Applies a decision's `persist` state once it is durable.
    #[cfg(test)]
    pub(crate) fn stored(&mut self, durable: FirstEpochAcceptorState) {
        self.durable = durable;
    }

    /// Records that the node has a ring, either committed here or fetched from a peer.
    #[cfg(test)]
    pub(crate) fn adopted(&mut self, epoch: Arc<RingEpoch>) {
        self.committed = Some(epoch);
    }

    fn is_valid_proposal(&self, epoch: &RingEpoch) -> bool {
        epoch.number() == EpochNumber(1) && epoch.node(self.me).is_some()
    }
}
