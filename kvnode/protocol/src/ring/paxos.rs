//! The parts of single-decree Paxos (Lamport, "Paxos Made Simple", 2001) that both ring agreements share.
//!
//! [`super::first_epoch`] decides the first epoch and [`super::next_epoch`] each later one. They share ballots, the
//! form of an acceptor's decision, the proposer's vote counting (`rounds`), the encoding of common fields (`codec`) and
//! the driver of their model tests (`model`). Who votes, how many votes decide and which values are acceptable differ,
//! so those rules stay in the two modules.

use std::fmt;
use std::sync::Arc;

use super::epoch::RingEpoch;
use crate::id::NodeId;

pub(super) mod codec;
#[cfg(test)]
pub(super) mod model;
pub(super) mod rounds;

/// Orders attempts. One node runs one proposer at a time and starts it above what its own acceptor has promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// Rises with each attempt; 0 is below every attempt.
    pub round: u32,
    /// The proposer, which breaks ties between equal rounds.
    pub node: NodeId,
}

impl Ballot {
    /// A ballot lower than every ballot in use.
    pub const ZERO: Self = Self { round: 0, node: NodeId::from_bits(0) };
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.round, self.node)
    }
}

/// An accepted value and the ballot that it was accepted under.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcceptedEpoch {
    pub ballot: Ballot,
    pub epoch: Arc<RingEpoch>,
}

/// How to handle one request. The caller carries out the fields in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcceptorDecision<Durable, Reply> {
    /// The acceptor's new state, to be made durable.
    pub persist: Option<Durable>,
    /// The node's new ring epoch, to be made durable.
    pub adopt: Option<Arc<RingEpoch>>,
    /// The reply, to be sent only after both are durable.
    pub reply: Reply,
}

impl<Durable, Reply> AcceptorDecision<Durable, Reply> {
    pub(super) fn reply_only(reply: Reply) -> Self {
        Self { persist: None, adopt: None, reply }
    }

    pub(super) fn persisting(durable: Durable, reply: Reply) -> Self {
        Self { persist: Some(durable), adopt: None, reply }
    }

    pub(super) fn adopting(epoch: &Arc<RingEpoch>, reply: Reply) -> Self {
        Self { persist: None, adopt: Some(Arc::clone(epoch)), reply }
    }
}
