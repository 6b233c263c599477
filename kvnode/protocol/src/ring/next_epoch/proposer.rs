//! The Paxos proposer for the next epoch. The epoch that is decided may differ from the one it proposed.
//!
//! The driver executes each [`NextEpochStep`], passes replies to [`NextEpochProposer::on_reply`] and calls
//! [`NextEpochProposer::on_timeout`] when they are overdue. After [`NextEpochStep::Retry`] it backs off randomly and
//! calls [`NextEpochProposer::retry`]. After `Decided` or `Failed`, every call returns `Wait`.

use std::sync::Arc;

use super::{Ballot, MAX_ATTEMPTS, NextEpochReply, NextEpochRequest};
use crate::id::{EpochNumber, NodeId};
use crate::ring::epoch::RingEpoch;
use crate::ring::paxos::rounds::{Phase, Rounds};

/// The next action for the caller that drives the proposer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NextEpochStep {
    /// Wait for replies or the timeout.
    Wait,
    /// Send the request and restart the timeout.
    Send {
        /// The nodes to send the request to, possibly including this one.
        to: Vec<NodeId>,
        request: NextEpochRequest,
    },
    /// Another proposer competed or too few voters replied: back off randomly, then call [`NextEpochProposer::retry`].
    Retry,
    /// The next epoch, or a later one, is decided. Send it to all nodes of that epoch and of the previous one.
    Decided {
        epoch: Arc<RingEpoch>,
        /// Whether this run proposed the decided epoch.
        own: bool,
    },
    /// The outcome is unknown: the proposal may still have been decided. Check again later.
    Failed(NextEpochFailure),
}

/// The reason that a proposer gave up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NextEpochFailure {
    /// Too few voters were reachable, at the current epoch and willing to accept the change.
    #[error("no majority of the voters agreed: {answered} of {voters} took part")]
    TooFew {
        /// Number of votes in the last attempt.
        answered: usize,
        /// Total number of voters.
        voters: usize,
    },
    /// Other proposers kept preempting this one.
    #[error("another change of the ring is being proposed (ballot {above})")]
    Contended {
        /// The highest ballot seen.
        above: Ballot,
    },
}

/// The proposer's state for one proposal.
#[derive(Debug)]
pub struct NextEpochProposer {
    voters: Vec<NodeId>,
    deciding: EpochNumber,
    rounds: Rounds,
}

impl NextEpochProposer {
    /// Starts proposing a successor of `ring`. `above` is the ballot that this node has promised, if it is a voter. A
    /// node must run only one proposer at a time.
    #[must_use]
    pub fn start(me: NodeId, ring: &RingEpoch, proposal: Arc<RingEpoch>, above: Ballot) -> (Self, NextEpochStep) {
        Self::start_with(me, ring, proposal, above, ring.voters().len() / 2 + 1)
    }

    /// Starts the first attempt, with a ballot higher than `above`. `required` votes decide; it is a parameter so that
    /// tests can show that a smaller quorum is unsafe.
    pub(super) fn start_with(
        me: NodeId,
        ring: &RingEpoch,
        proposal: Arc<RingEpoch>,
        above: Ballot,
        required: usize,
    ) -> (Self, NextEpochStep) {
        let voters = ring.voters().to_vec();
        let deciding = proposal.number();
        let mut proposer = Self { voters, deciding, rounds: Rounds::new(me, proposal, above, required) };
        let step = proposer.retry();
        (proposer, step)
    }

    /// Starts the next attempt after [`NextEpochStep::Retry`], with a ballot above all seen so far.
    pub fn retry(&mut self) -> NextEpochStep {
        if !matches!(self.rounds.phase, Phase::Paused) {
            return NextEpochStep::Wait;
        }
        let ballot = self.rounds.prepare(self.rounds.next_round().unwrap_or(u32::MAX));
        self.send_to_voters(NextEpochRequest::Prepare { deciding: self.deciding, ballot })
    }

    /// Handles a reply. Votes from earlier attempts are ignored.
    pub fn on_reply(&mut self, from: NodeId, reply: NextEpochReply) -> NextEpochStep {
        match reply {
            _ if matches!(self.rounds.phase, Phase::Finished) => NextEpochStep::Wait,
            NextEpochReply::Adopted { epoch } if epoch.number() >= self.deciding => self.decided(epoch),
            NextEpochReply::Promised { ballot, accepted } if ballot == self.rounds.ballot => {
                let value = self.rounds.on_promised(from, accepted);
                value.map_or(NextEpochStep::Wait, |epoch| {
                    self.send_to_voters(NextEpochRequest::Accept { ballot, epoch })
                })
            }
            NextEpochReply::Accepted { ballot } if ballot == self.rounds.ballot => {
                self.rounds.on_accepted(from).map_or(NextEpochStep::Wait, |epoch| self.decided(epoch))
            }
            NextEpochReply::Refused { promised } => {
                let is_outbid = self.rounds.on_refused(promised);
                if is_outbid {
                    self.retry_or_fail(NextEpochFailure::Contended { above: promised })
                } else {
                    NextEpochStep::Wait
                }
            }
            _ => NextEpochStep::Wait,
        }
    }

    /// Handles a timeout of the last `Send`.
    pub fn on_timeout(&mut self) -> NextEpochStep {
        let Some(voted) = self.rounds.voted() else { return NextEpochStep::Wait };
        self.retry_or_fail(NextEpochFailure::TooFew { answered: voted.len(), voters: self.voters.len() })
    }

    fn decided(&mut self, epoch: Arc<RingEpoch>) -> NextEpochStep {
        self.rounds.phase = Phase::Finished;
        let own = epoch == self.rounds.proposal;
        NextEpochStep::Decided { epoch, own }
    }

    fn retry_or_fail(&mut self, failure: NextEpochFailure) -> NextEpochStep {
        if self.rounds.attempts >= MAX_ATTEMPTS {
            self.rounds.phase = Phase::Finished;
            return NextEpochStep::Failed(failure);
        }
        self.rounds.phase = Phase::Paused;
        NextEpochStep::Retry
    }

    fn send_to_voters(&self, request: NextEpochRequest) -> NextEpochStep {
        NextEpochStep::Send { to: self.voters.clone(), request }
    }
}
