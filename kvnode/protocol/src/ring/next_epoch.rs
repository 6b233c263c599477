//! Agreement on the next epoch: single-decree Paxos, with one instance per epoch number.
//!
//! The acceptors for epoch n+1 are the voters of epoch n. A majority decides, so an unavailable minority never stalls a
//! change. Because epoch n was itself decided, all nodes agree on the acceptors, and voters can change between epochs
//! without a separate reconfiguration protocol. The loser of a race learns the winner's epoch. A voter accepts only
//! epochs that `replacement` can reproduce from its current one.
//!
//! The state machines do no I/O, like those of `first_epoch`. The driver must persist a [`Decision`] before it replies.

use std::sync::Arc;

use super::epoch::RingEpoch;
pub(crate) use super::paxos::AcceptedEpoch;
pub use super::paxos::Ballot;
use crate::id::EpochNumber;

mod acceptor;
mod codec;
#[cfg(test)]
mod model;
mod proposer;
#[cfg(test)]
mod tests;

pub use acceptor::NextEpochAcceptor;
pub use proposer::{NextEpochProposer, NextEpochStep};

/// Maximum attempts per proposer. A few are enough, because callers soon retry the change.
pub(crate) const MAX_ATTEMPTS: u32 = 5;

/// Acceptor state that must survive restarts until the node adopts epoch `deciding`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextEpochAcceptorState {
    /// The number of the epoch being decided.
    pub deciding: EpochNumber,
    /// The highest promised ballot. Lower ballots are refused.
    pub promised: Ballot,
    /// The last epoch that this acceptor accepted.
    pub accepted: Option<AcceptedEpoch>,
}

impl NextEpochAcceptorState {
    /// Returns the initial state for this epoch number.
    #[must_use]
    pub(crate) const fn new(deciding: EpochNumber) -> Self {
        Self { deciding, promised: Ballot::ZERO, accepted: None }
    }
}

/// A request about ring changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextEpochRequest {
    /// Asks for the node's epoch number. Releases that cannot change the ring do not answer it.
    Probe,
    /// Phase 1: asks the acceptor to reject lower ballots for this epoch and to report any accepted value.
    Prepare {
        /// The epoch to decide.
        deciding: EpochNumber,
        ballot: Ballot,
    },
    /// Phase 2: asks the acceptor to accept `epoch`, unless it promised a higher ballot.
    Accept { ballot: Ballot, epoch: Arc<RingEpoch> },
    /// Announces a decided epoch.
    Adopt { epoch: Arc<RingEpoch> },
    /// Asks the node to sync all writes of earlier epochs and report its repair progress. Releases without tombstone GC
    /// do not answer it.
    Settle,
}

/// A node's reply. It must be delivered only to the proposer that sent the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextEpochReply {
    /// The reply to `Probe`.
    Standing {
        /// The node's current epoch; 0 without a ring.
        number: EpochNumber,
    },
    /// The reply to `Settle`. All writes accepted under earlier epochs are durable.
    Settled {
        /// The node's current epoch.
        number: EpochNumber,
        /// The last epoch under which the node compared all its partitions with the other replicas; 0 if it never has.
        compared: EpochNumber,
    },
    /// `Prepare` succeeded.
    Promised {
        ballot: Ballot,
        /// The previously accepted value, if any.
        accepted: Option<AcceptedEpoch>,
    },
    /// `Accept` succeeded.
    Accepted { ballot: Ballot },
    /// The reply to `Adopt`, and to any request about an epoch that the node has already reached.
    Adopted {
        /// The node's epoch.
        epoch: Arc<RingEpoch>,
    },
    /// The ballot is not above what was promised.
    Refused {
        /// The acceptor's promised ballot, which the next attempt must exceed.
        promised: Ballot,
    },
    /// The node is behind or not a voter, or the proposed epoch is not a valid successor.
    Unfit,
}
