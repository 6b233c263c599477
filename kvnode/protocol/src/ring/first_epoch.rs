//! Agreement on the first epoch, by single-decree Paxos (Lamport, "Paxos Made Simple", 2001).
//!
//! The acceptors are exactly the nodes in the proposed epoch, and a quorum is *all* of them. So if two bootstraps share
//! a node, at most one epoch can be decided. On that node, either the promise to the second bootstrap rejects the first
//! one's accept, or the second sees the accepted value and completes it (same nodes) or aborts (different nodes).
//! Repeating a bootstrap is always safe and completes an unfinished one. A node that has a ring replies with it.
//!
//! The state machines do no I/O. The driver must persist the result of [`FirstEpochAcceptor::on_request`] before it
//! replies.

use std::sync::Arc;

use super::epoch::RingEpoch;
pub(crate) use super::paxos::AcceptedEpoch;
pub use super::paxos::Ballot;

mod acceptor;
mod codec;
#[cfg(test)]
mod model;
mod proposer;
#[cfg(test)]
mod tests;

pub use acceptor::FirstEpochAcceptor;
pub use proposer::{FirstEpochFailure, FirstEpochProposer, FirstEpochStep};

/// Maximum attempts per proposer, counting rejected ballots and timeouts. At one second each, the operator's wait stays
/// reasonable.
pub(crate) const MAX_ATTEMPTS: u32 = 10;

/// Acceptor state that must survive restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FirstEpochAcceptorState {
    /// The highest promised ballot. Lower ballots are refused.
    pub promised: Ballot,
    /// The last epoch that this acceptor accepted.
    pub accepted: Option<AcceptedEpoch>,
}

impl FirstEpochAcceptorState {
    /// The state of an acceptor that has promised and accepted nothing.
    pub const NEW: Self = Self { promised: Ballot::ZERO, accepted: None };
}

/// A message from a proposer to an acceptor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstEpochRequest {
    /// Phase 1: asks the acceptor to reject lower ballots and to report any accepted value.
    Prepare { ballot: Ballot },
    /// Phase 2: asks the acceptor to accept `epoch`, unless it promised a higher ballot.
    Accept { ballot: Ballot, epoch: Arc<RingEpoch> },
    /// Announces the decided epoch.
    Commit { epoch: Arc<RingEpoch> },
}

/// An acceptor's reply. It must be delivered only to the proposer that sent the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstEpochReply {
    /// `Prepare` succeeded.
    Promised {
        ballot: Ballot,
        /// The previously accepted value, if any.
        accepted: Option<AcceptedEpoch>,
    },
    /// `Accept` succeeded.
    Accepted { ballot: Ballot },
    /// The reply to `Commit`, and to every request once the node has a ring.
    Committed {
        /// The ring epoch that the replying node holds.
        epoch: Arc<RingEpoch>,
    },
    /// The ballot is too low, or the committed epoch is not the one that this node accepted.
    Refused {
        /// The acceptor's promised ballot, which the next attempt must exceed.
        promised: Ballot,
    },
    /// The value is not a first epoch, or does not include this node's current id.
    Unfit,
}
