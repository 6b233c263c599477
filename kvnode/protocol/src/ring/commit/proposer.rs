//! The proposer: one run of the bootstrap act.
//!
//! The shell sends what a [`Step`] says, feeds each reply with its sender to [`Proposer::on_reply`], calls
//! [`Proposer::on_timeout`] when the answers take too long, and after [`Step::Retry`] waits a random while and calls
//! [`Proposer::retry`]. After `Committed` or `Failed` it is finished and answers `Wait` for ever.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Accepted, Ballot, MAX_ATTEMPTS, Reply, Request};
use crate::id::{ClusterId, EpochNumber, NodeId, NodeName};
use crate::ring::epoch::RingEpoch;
use crate::ring::paxos::rounds::{Phase, Rounds};

/// What the shell shall do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing: wait for replies or the timeout.
    Wait,
    /// Send the request to these nodes and start the timeout anew.
    Send {
        /// The receivers; this node may be among them.
        to: Vec<NodeId>,
        /// The request.
        request: Request,
    },
    /// Somebody proposes at the same time, or a node was silent: pause a random while, then [`Proposer::retry`].
    Retry {
        /// The ballot the next attempt exceeds.
        above: Ballot,
    },
    /// The ring stands, and every node it names has it.
    Committed {
        /// The ring.
        epoch: Arc<RingEpoch>,
        /// Whether it is the one this run proposed; else an earlier act of the same nodes was finished or stood.
        own: bool,
    },
    /// No ring by this run.
    Failed(Failure),
}

/// Why a run gave up. Running the act again is always safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The node has a ring of other nodes. Nothing was changed; trying again fails again.
    #[error("node {node} already has epoch {number} of cluster {cluster} with nodes {}", join(nodes))]
    OtherRing {
        /// Who has it.
        node: NodeId,
        /// Its cluster.
        cluster: ClusterId,
        /// Its number.
        number: EpochNumber,
        /// The nodes of that ring.
        nodes: Vec<NodeName>,
    },
    /// The node took part in an unfinished act of other nodes, which may yet be decided. Finish that act, or give the
    /// node an empty data folder.
    #[error("node {node} has accepted another first ring, with nodes {}", join(nodes))]
    OtherAct {
        /// Who accepted it.
        node: NodeId,
        /// The nodes of that act.
        nodes: Vec<NodeName>,
    },
    /// The node's id is not the one in the proposal: its data folder was replaced meanwhile.
    #[error("node {node} is not the node that the proposed ring names")]
    Unfit {
        /// Who said so.
        node: NodeId,
    },
    /// Some nodes did not answer in any attempt. The act may be half accepted; run it again when they are up.
    #[error("no agreement after {MAX_ATTEMPTS} attempts: no answer from {}", join_ids(nodes))]
    Silent {
        /// Who did not answer the last attempt.
        nodes: Vec<NodeId>,
    },
    /// Other proposers got in between each time.
    #[error("no agreement after {MAX_ATTEMPTS} attempts: other bootstrap requests are in progress (ballot {above})")]
    Contended {
        /// The highest ballot seen.
        above: Ballot,
    },
    /// The ring is decided, but not every node is known to have stored it. Run the act again to finish it.
    #[error("the ring is decided, but {} did not confirm that they stored it", join_ids(nodes))]
    Unfinished {
        /// The decided ring.
        epoch: Arc<RingEpoch>,
        /// Who did not confirm.
        nodes: Vec<NodeId>,
    },
}

fn join(names: &[NodeName]) -> String {
    names.iter().map(NodeName::as_str).collect::<Vec<_>>().join(", ")
}

fn join_ids(ids: &[NodeId]) -> String {
    ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

/// One run.
#[derive(Debug)]
pub struct Proposer {
    acceptors: BTreeSet<NodeId>,
    rounds: Rounds,
    /// Once the voting has finished: the decided ring and the nodes that have stored it, until the run ends.
    committing: Option<(Arc<RingEpoch>, BTreeSet<NodeId>)>,
}

impl Proposer {
    /// Starts a run for a first epoch: its nodes are the acceptors. `above` is what this node's own acceptor has
    /// promised. One run at a time per node.
    #[must_use]
    pub fn start(me: NodeId, proposal: Arc<RingEpoch>, above: Ballot) -> (Self, Step) {
        let required = proposal.nodes().len();
        Self::start_with(me, proposal, above, required)
    }

    /// Takes the quorum size, so that the model can show that fewer than all acceptors is unsafe.
    pub(super) fn start_with(me: NodeId, proposal: Arc<RingEpoch>, above: Ballot, required: usize) -> (Self, Step) {
        let acceptors = proposal.nodes().iter().map(|node| node.id).collect();
        let mut proposer = Self { acceptors, rounds: Rounds::new(me, proposal, above, required), committing: None };
        let first = proposer.retry();
        (proposer, first)
    }

    /// The next attempt; call it after [`Step::Retry`] and a pause.
    pub fn retry(&mut self) -> Step {
        if !matches!(self.rounds.phase, Phase::Paused) {
            return Step::Wait;
        }
        let Some(round) = self.rounds.next_round() else {
            return self.fail(Failure::Contended { above: self.rounds.highest_seen });
        };
        let ballot = self.rounds.prepare(round);
        self.send_to_all(Request::Prepare { ballot })
    }

    /// Takes one reply. Repeated, late and foreign replies are ignored.
    pub fn on_reply(&mut self, from: NodeId, reply: Reply) -> Step {
        let has_ended = matches!(self.rounds.phase, Phase::Finished) && self.committing.is_none();
        match reply {
            _ if has_ended || !self.acceptors.contains(&from) => Step::Wait,
            Reply::Promised { ballot, accepted } if ballot == self.rounds.ballot => self.on_promise(from, accepted),
            Reply::Accepted { ballot } if ballot == self.rounds.ballot => {
                self.rounds.on_accepted(from).map_or(Step::Wait, |epoch| self.commit(epoch, BTreeSet::new()))
            }
            Reply::Committed { epoch } => self.on_committed(from, epoch),
            Reply::Refused { promised } if self.rounds.on_refused(promised) => {
                self.pause_or(Failure::Contended { above: promised })
            }
            Reply::Unfit => self.fail(Failure::Unfit { node: from }),
            Reply::Promised { .. } | Reply::Accepted { .. } | Reply::Refused { .. } => Step::Wait,
        }
    }

    /// The answers to the last `Send` took too long.
    pub fn on_timeout(&mut self) -> Step {
        if let Some(voted) = self.rounds.voted() {
            return self.pause_or(Failure::Silent { nodes: self.all_but(&voted) });
        }
        let Some((epoch, stored_by)) = self.committing.clone() else { return Step::Wait };
        if self.rounds.attempts >= MAX_ATTEMPTS {
            return self.fail(Failure::Unfinished { epoch, nodes: self.all_but(&stored_by) });
        }
        self.rounds.attempts += 1;
        self.commit(epoch, stored_by)
    }

    fn on_promise(&mut self, from: NodeId, accepted: Option<Accepted>) -> Step {
        if let Some(accepted) = accepted.as_ref().filter(|accepted| !self.is_same_act(&accepted.epoch)) {
            let nodes = names(&accepted.epoch);
            return self.fail(Failure::OtherAct { node: from, nodes });
        }
        let Some(epoch) = self.rounds.on_promised(from, accepted) else { return Step::Wait };
        self.send_to_all(Request::Accept { ballot: self.rounds.ballot, epoch })
    }

    /// The sender has a ring: ours, or one that was decided before.
    fn on_committed(&mut self, from: NodeId, epoch: Arc<RingEpoch>) -> Step {
        if !self.is_same_act(&epoch) {
            let (cluster, number) = (epoch.cluster(), epoch.number());
            return self.fail(Failure::OtherRing { node: from, cluster, number, nodes: names(&epoch) });
        }
        if epoch.number() != EpochNumber(1) {
            // The act was finished long ago: the ring has changed since.
            return self.end(Step::Committed { epoch, own: false });
        }
        let Some((decided, stored_by)) = &mut self.committing else {
            return self.commit(epoch, BTreeSet::from([from]));
        };
        stored_by.insert(from);
        let (epoch, complete) = (Arc::clone(decided), stored_by.len() == self.acceptors.len());
        if complete { self.finish(epoch) } else { Step::Wait }
    }

    /// Sends the decided ring to the nodes that are not known to have stored it.
    fn commit(&mut self, epoch: Arc<RingEpoch>, stored_by: BTreeSet<NodeId>) -> Step {
        let missing = self.all_but(&stored_by);
        if missing.is_empty() {
            return self.finish(epoch);
        }
        (self.rounds.phase, self.committing) = (Phase::Finished, Some((Arc::clone(&epoch), stored_by)));
        Step::Send { to: missing, request: Request::Commit { epoch } }
    }

    fn pause_or(&mut self, failure: Failure) -> Step {
        if self.rounds.attempts >= MAX_ATTEMPTS {
            return self.fail(failure);
        }
        self.rounds.phase = Phase::Paused;
        Step::Retry { above: self.rounds.highest_seen.max(self.rounds.ballot) }
    }

    fn finish(&mut self, epoch: Arc<RingEpoch>) -> Step {
        let own = epoch == self.rounds.proposal;
        self.end(Step::Committed { epoch, own })
    }

    fn fail(&mut self, failure: Failure) -> Step {
        self.end(Step::Failed(failure))
    }

    fn end(&mut self, last: Step) -> Step {
        (self.rounds.phase, self.committing) = (Phase::Finished, None);
        last
    }

    fn all_but(&self, answered: &BTreeSet<NodeId>) -> Vec<NodeId> {
        self.acceptors.difference(answered).copied().collect()
    }

    fn is_same_act(&self, epoch: &RingEpoch) -> bool {
        epoch.nodes().iter().map(|node| node.id).eq(self.acceptors.iter().copied())
    }

    fn send_to_all(&self, request: Request) -> Step {
        Step::Send { to: self.acceptors.iter().copied().collect(), request }
    }
}

fn names(epoch: &RingEpoch) -> Vec<NodeName> {
    epoch.nodes().iter().map(|node| node.name.clone()).collect()
}
