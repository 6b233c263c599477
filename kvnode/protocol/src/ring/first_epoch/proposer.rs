//! The Paxos proposer for one bootstrap.
//!
//! The driver executes each [`FirstEpochStep`], passes replies to [`FirstEpochProposer::on_reply`] and calls
//! [`FirstEpochProposer::on_timeout`] when they are overdue. After [`FirstEpochStep::Retry`] it backs off randomly and
//! calls [`FirstEpochProposer::retry`]. After `Committed` or `Failed`, every call returns `Wait`.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{AcceptedEpoch, Ballot, FirstEpochReply, FirstEpochRequest, MAX_ATTEMPTS};
use crate::id::{ClusterId, EpochNumber, NodeId, NodeName};
use crate::ring::epoch::RingEpoch;
use crate::ring::paxos::rounds::{Phase, Rounds};

/// The next action for the caller that drives the proposer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirstEpochStep {
    /// Wait for replies or the timeout.
    Wait,
    /// Send the request and restart the timeout.
    Send {
        /// The nodes to send the request to, possibly including this one.
        to: Vec<NodeId>,
        request: FirstEpochRequest,
    },
    /// Another proposer competed or a node did not reply: back off randomly, then call [`FirstEpochProposer::retry`].
    Retry {
        /// The ballot the next attempt exceeds.
        above: Ballot,
    },
    /// The ring is decided and stored on all its nodes.
    Committed {
        epoch: Arc<RingEpoch>,
        /// True if this run proposed the epoch; false if it came from an earlier bootstrap of the same nodes.
        own: bool,
    },
    Failed(FirstEpochFailure),
}

/// The reason that a bootstrap failed. Retrying is always safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FirstEpochFailure {
    /// `node` already belongs to a ring with different nodes. Nothing was changed, and retrying fails again.
    #[error("node {node} already has epoch {number} of cluster {cluster} with nodes {}", join_names(nodes))]
    OtherRing {
        node: NodeId,
        cluster: ClusterId,
        number: EpochNumber,
        /// The nodes of the ring that already exists.
        nodes: Vec<NodeName>,
    },
    /// `node` accepted an unfinished bootstrap with different nodes, which may still be decided. Complete that
    /// bootstrap, or give the node an empty data directory.
    #[error("node {node} has accepted another first ring, with nodes {}", join_names(nodes))]
    OtherAct {
        node: NodeId,
        /// The nodes of the other bootstrap.
        nodes: Vec<NodeName>,
    },
    /// The node's id differs from the proposal, because its data directory has since been replaced.
    #[error("node {node} is not the node that the proposed ring names")]
    Unfit { node: NodeId },
    /// The last attempt timed out. The epoch may be partly accepted; retry when all nodes are up.
    #[error("no agreement after {MAX_ATTEMPTS} attempts: no answer from {}", join_ids(nodes))]
    Silent {
        /// The nodes that did not reply to the last attempt.
        nodes: Vec<NodeId>,
    },
    /// Other proposers kept preempting this one.
    #[error("no agreement after {MAX_ATTEMPTS} attempts: other bootstrap requests are in progress (ballot {above})")]
    Contended {
        /// The highest ballot seen.
        above: Ballot,
    },
    /// The ring is decided, but not every node has confirmed storing it. Repeat the bootstrap to complete it.
    #[error("the ring is decided, but {} did not confirm that they stored it", join_ids(nodes))]
    Unfinished {
        /// The decided ring.
        epoch: Arc<RingEpoch>,
        /// The nodes that did not confirm storing the ring.
        nodes: Vec<NodeId>,
    },
}

fn join_names(names: &[NodeName]) -> String {
    names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

fn join_ids(ids: &[NodeId]) -> String {
    ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

/// The proposer's state for one bootstrap.
#[derive(Debug)]
pub struct FirstEpochProposer {
    acceptors: BTreeSet<NodeId>,
    rounds: Rounds,
    /// Once the voting has finished: the decided ring and the nodes that have stored it, until the run ends.
    committing: Option<(Arc<RingEpoch>, BTreeSet<NodeId>)>,
}

impl FirstEpochProposer {
    /// Starts proposing a first epoch, whose nodes are the acceptors. `above` is the ballot that this node's acceptor
    /// has promised. A node must run only one proposer at a time.
    #[must_use]
    pub fn start(me: NodeId, proposal: Arc<RingEpoch>, above: Ballot) -> (Self, FirstEpochStep) {
        let required = proposal.nodes().len();
        Self::start_with(me, proposal, above, required)
    }

    /// Starts the first attempt, with a ballot higher than `above`. `required` votes decide; it is a parameter so that
    /// tests can show that a smaller quorum is unsafe.
    pub(super) fn start_with(
        me: NodeId,
        proposal: Arc<RingEpoch>,
        above: Ballot,
        required: usize,
    ) -> (Self, FirstEpochStep) {
        let acceptors = proposal.nodes().iter().map(|node| node.id).collect();
        let mut proposer = Self { acceptors, rounds: Rounds::new(me, proposal, above, required), committing: None };
        let first = proposer.retry();
        (proposer, first)
    }

    /// Starts the next attempt. Call it after [`FirstEpochStep::Retry`] and a backoff.
    pub fn retry(&mut self) -> FirstEpochStep {
        if !matches!(self.rounds.phase, Phase::Paused) {
            return FirstEpochStep::Wait;
        }
        let Some(round) = self.rounds.next_round() else {
            // The round number would overflow, so no higher ballot exists.
            return self.fail(FirstEpochFailure::Contended { above: self.rounds.highest_seen });
        };
        let ballot = self.rounds.prepare(round);
        self.send_to_all(FirstEpochRequest::Prepare { ballot })
    }

    /// Handles a reply. Duplicates, late replies and replies from non-acceptors are ignored.
    pub fn on_reply(&mut self, from: NodeId, reply: FirstEpochReply) -> FirstEpochStep {
        let has_ended = matches!(self.rounds.phase, Phase::Finished) && self.committing.is_none();
        match reply {
            _ if has_ended || !self.acceptors.contains(&from) => FirstEpochStep::Wait,
            FirstEpochReply::Promised { ballot, accepted } if ballot == self.rounds.ballot => {
                self.on_promise(from, accepted)
            }
            FirstEpochReply::Accepted { ballot } if ballot == self.rounds.ballot => {
                self.rounds.on_accepted(from).map_or(FirstEpochStep::Wait, |epoch| self.commit(epoch, BTreeSet::new()))
            }
            FirstEpochReply::Committed { epoch } => self.on_committed(from, epoch),
            FirstEpochReply::Refused { promised } => {
                let is_outbid = self.rounds.on_refused(promised);
                if is_outbid {
                    self.retry_or_fail(FirstEpochFailure::Contended { above: promised })
                } else {
                    FirstEpochStep::Wait
                }
            }
            FirstEpochReply::Unfit => self.fail(FirstEpochFailure::Unfit { node: from }),
            FirstEpochReply::Promised { .. } | FirstEpochReply::Accepted { .. } => FirstEpochStep::Wait,
        }
    }

    /// Handles a timeout of the last `Send`.
    pub fn on_timeout(&mut self) -> FirstEpochStep {
        // While a vote is running, the acceptors that have not voted count as silent.
        if let Some(voted) = self.rounds.voted() {
            return self.retry_or_fail(FirstEpochFailure::Silent { nodes: self.acceptors_except(&voted) });
        }

        // The voting is over, so only the commit is repeated.
        let Some((epoch, stored_by)) = self.committing.clone() else { return FirstEpochStep::Wait };
        if self.rounds.attempts >= MAX_ATTEMPTS {
            return self.fail(FirstEpochFailure::Unfinished { epoch, nodes: self.acceptors_except(&stored_by) });
        }
        self.rounds.attempts += 1;
        self.commit(epoch, stored_by)
    }

    /// Counts a promise, and asks for acceptance once there are enough. The bootstrap fails if the acceptor has already
    /// accepted a ring with other nodes, because that one may still be decided.
    fn on_promise(&mut self, from: NodeId, accepted: Option<AcceptedEpoch>) -> FirstEpochStep {
        if let Some(accepted) = accepted.as_ref().filter(|accepted| !self.has_same_nodes(&accepted.epoch)) {
            let nodes = node_names(&accepted.epoch);
            return self.fail(FirstEpochFailure::OtherAct { node: from, nodes });
        }
        let Some(epoch) = self.rounds.on_promised(from, accepted) else { return FirstEpochStep::Wait };
        self.send_to_all(FirstEpochRequest::Accept { ballot: self.rounds.ballot, epoch })
    }

    /// Handles a reply from a node that has a ring, from either this run or an earlier one.
    fn on_committed(&mut self, from: NodeId, epoch: Arc<RingEpoch>) -> FirstEpochStep {
        if !self.has_same_nodes(&epoch) {
            let cluster = epoch.cluster();
            let number = epoch.number();
            return self.fail(FirstEpochFailure::OtherRing { node: from, cluster, number, nodes: node_names(&epoch) });
        }
        if epoch.number() != EpochNumber(1) {
            // The bootstrap completed earlier, and the ring has changed since.
            let was_proposed_by_this_run = false;
            return self.end(FirstEpochStep::Committed { epoch, own: was_proposed_by_this_run });
        }

        let Some((decided, stored_by)) = &mut self.committing else {
            // An earlier run decided this ring, so this one skips the vote and notifies the remaining nodes.
            return self.commit(epoch, BTreeSet::from([from]));
        };
        stored_by.insert(from);
        let epoch = Arc::clone(decided);
        let is_stored_by_all = stored_by.len() == self.acceptors.len();
        if is_stored_by_all { self.finish(epoch) } else { FirstEpochStep::Wait }
    }

    /// Sends the decided ring to the nodes that are not known to have stored it.
    fn commit(&mut self, epoch: Arc<RingEpoch>, stored_by: BTreeSet<NodeId>) -> FirstEpochStep {
        let missing = self.acceptors_except(&stored_by);
        if missing.is_empty() {
            return self.finish(epoch);
        }

        // Only the voting is finished. The run continues for as long as `committing` is set.
        self.rounds.phase = Phase::Finished;
        self.committing = Some((Arc::clone(&epoch), stored_by));
        FirstEpochStep::Send { to: missing, request: FirstEpochRequest::Commit { epoch } }
    }

    fn retry_or_fail(&mut self, failure: FirstEpochFailure) -> FirstEpochStep {
        if self.rounds.attempts >= MAX_ATTEMPTS {
            return self.fail(failure);
        }
        self.rounds.phase = Phase::Paused;
        FirstEpochStep::Retry { above: self.rounds.highest_seen.max(self.rounds.ballot) }
    }

    fn finish(&mut self, epoch: Arc<RingEpoch>) -> FirstEpochStep {
        let own = epoch == self.rounds.proposal;
        self.end(FirstEpochStep::Committed { epoch, own })
    }

    fn fail(&mut self, failure: FirstEpochFailure) -> FirstEpochStep {
        self.end(FirstEpochStep::Failed(failure))
    }

    fn end(&mut self, last: FirstEpochStep) -> FirstEpochStep {
        self.rounds.phase = Phase::Finished;
        self.committing = None;
        last
    }

    fn acceptors_except(&self, answered: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.acceptors.difference(answered).copied().collect()
    }

    fn has_same_nodes(&self, epoch: &RingEpoch) -> bool {
        epoch.nodes().iter().map(|node| node.id).eq(self.acceptors.iter().copied())
    }

    fn send_to_all(&self, request: FirstEpochRequest) -> FirstEpochStep {
        FirstEpochStep::Send { to: self.acceptors.iter().copied().collect(), request }
    }
}

fn node_names(epoch: &RingEpoch) -> Vec<NodeName> {
    epoch.nodes().iter().map(|node| node.name.clone()).collect()
}
