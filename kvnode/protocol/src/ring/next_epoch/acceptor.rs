//! The Paxos acceptor for the next epoch.
//!
//! It is rebuilt from durable state for each request. Handling a request only returns a [`Decision`]. The caller
//! persists it first, and sends no reply if that fails.

use std::sync::Arc;

use super::super::replacement;
use super::{AcceptedEpoch, Ballot, NextEpochAcceptorState, NextEpochReply, NextEpochRequest};
use crate::id::{EpochNumber, NodeId};
use crate::ring::epoch::RingEpoch;
use crate::ring::paxos;

/// One node's acceptor. Each request must be completed before the next is handled.
#[derive(Debug, Clone)]
pub struct NextEpochAcceptor {
    me: NodeId,
    ring: Option<Arc<RingEpoch>>,
    durable: NextEpochAcceptorState,
}

/// The acceptor's decision on one request, including its reply and any state to persist.
pub(crate) type Decision = paxos::AcceptorDecision<NextEpochAcceptorState, NextEpochReply>;

impl NextEpochAcceptor {
    /// Creates the acceptor of a node at epoch `ring`. `stored` is discarded if it concerns an epoch that is already
    /// decided, because those promises no longer apply.
    #[must_use]
    pub fn new(me: NodeId, ring: Option<Arc<RingEpoch>>, stored: Option<NextEpochAcceptorState>) -> Self {
        let deciding = EpochNumber(ring.as_ref().map_or(0, |ring| ring.number().0) + 1);
        let current = stored.filter(|durable| durable.deciding >= deciding);
        Self { me, ring, durable: current.unwrap_or_else(|| NextEpochAcceptorState::new(deciding)) }
    }

    /// Returns the promised ballot. A proposer on this node must start above it.
    #[must_use]
    pub fn promised(&self) -> Ballot {
        self.durable.promised
    }

    /// Decides how to handle a request. Duplicate requests are harmless.
    #[must_use]
    pub fn on_request(&self, request: &NextEpochRequest) -> Decision {
        match request {
            // `Settle` asks the node to sync its writes, which needs I/O, so the caller normally intercepts it. Here it
            // is treated as a probe: the reply is this node's epoch number, or 0 without a ring.
            NextEpochRequest::Probe | NextEpochRequest::Settle => {
                let number = self.ring.as_ref().map_or(EpochNumber(0), |ring| ring.number());
                Decision::reply_only(NextEpochReply::Standing { number })
            }
            NextEpochRequest::Prepare { deciding, ballot } => self.vote(*deciding, |_| self.on_prepare(*ballot)),
            NextEpochRequest::Accept { ballot, epoch } => {
                self.vote(epoch.number(), |ring| self.on_accept(ring, *ballot, epoch))
            }
            NextEpochRequest::Adopt { epoch } => self.on_decided(epoch),
        }
    }

    /// Calls `vote` if `deciding` is this node's next epoch and this node is a voter.
    /// If that epoch is already decided, the proposer is sent the current ring instead.
    fn vote(&self, deciding: EpochNumber, vote: impl FnOnce(&RingEpoch) -> Decision) -> Decision {
        match &self.ring {
            Some(ring) if deciding <= ring.number() => {
                Decision::reply_only(NextEpochReply::Adopted { epoch: Arc::clone(ring) })
            }
            Some(ring) if deciding == self.durable.deciding && ring.voters().contains(&self.me) => vote(ring),
            _ => Decision::reply_only(NextEpochReply::Unfit),
        }
    }

    fn on_prepare(&self, ballot: Ballot) -> Decision {
        let NextEpochAcceptorState { deciding, promised, accepted } = self.durable.clone();
        if ballot <= promised {
            return Decision::reply_only(NextEpochReply::Refused { promised });
        }
        Decision::persisting(
            NextEpochAcceptorState { deciding, promised: ballot, accepted: accepted.clone() },
            NextEpochReply::Promised { ballot, accepted },
        )
    }

    fn on_accept(&self, ring: &RingEpoch, ballot: Ballot, epoch: &Arc<RingEpoch>) -> Decision {
        let NextEpochAcceptorState { deciding, promised, .. } = self.durable;
        if ballot < promised {
            return Decision::reply_only(NextEpochReply::Refused { promised });
        }
        if !replacement::is_valid_successor(ring, epoch) {
            return Decision::reply_only(NextEpochReply::Unfit);
        }
        let accepted = Some(AcceptedEpoch { ballot, epoch: Arc::clone(epoch) });
        Decision::persisting(
            NextEpochAcceptorState { deciding, promised: ballot, accepted },
            NextEpochReply::Accepted { ballot },
        )
    }

    /// Adopts a newer decided epoch of this cluster. A node without a ring adopts only an epoch that includes it.
    fn on_decided(&self, epoch: &Arc<RingEpoch>) -> Decision {
        match &self.ring {
            Some(ring) if ring.cluster() != epoch.cluster() => Decision::reply_only(NextEpochReply::Unfit),
            Some(ring) if ring.number() >= epoch.number() => {
                Decision::reply_only(NextEpochReply::Adopted { epoch: Arc::clone(ring) })
            }
            None if epoch.node(self.me).is_none() => Decision::reply_only(NextEpochReply::Unfit),
            _ => Decision::adopting(epoch, NextEpochReply::Adopted { epoch: Arc::clone(epoch) }),
        }
    }
}
