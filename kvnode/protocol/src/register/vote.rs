//! One Paxos phase: all replicas get the same request, and a majority decides.
//!
//! The phase is a prepare or an accept. A prepare also yields the newest durable version and the latest proposal known
//! to a majority. Retries and the next step are left to [`super::cas`].

use super::super::quorum::Consistency;
use super::super::record::Version;
use super::acceptor::{AcceptedProposal, Ballot};
use super::replicas::{
    Participants, QuorumEvent, QuorumFailure, QuorumTracker, ReplicaIndex, ReplicaRequestKind, SendRequest,
};
use super::{ReplicaRefusal, ReplicaReply};

/// One Paxos phase in progress.
#[derive(Debug)]
pub struct Vote {
    replicas: QuorumTracker,
    ask: ReplicaRequestKind,
    required: usize,
    granted: MajorityReply,
    outbid: Option<Ballot>,
    /// Whether a replica voted for the proposal, or may have.
    may_be_accepted: bool,
    /// Whether two promises reported different versions.
    versions_differ: bool,
    finished: bool,
}

/// The combined replies of a majority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MajorityReply {
    /// The newest version that is durable on any replica of the majority.
    pub newest: Version,
    /// The proposal with the highest ballot that any replica of the majority accepted.
    pub accepted: Option<Box<AcceptedProposal>>,
}

/// The state of the vote after an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoteProgress {
    /// Waiting for replies.
    Pending,
    /// A majority agreed.
    Granted(MajorityReply),
    /// Too many replicas have promised a higher ballot. Holds the highest one reported.
    Outbid(Ballot),
    /// Too few replicas took part. After an accept, the failure shows whether any may have accepted the proposal.
    Failed(QuorumFailure),
}

impl Vote {
    /// Asks all replicas: [`ReplicaRequestKind::Prepare`] or [`ReplicaRequestKind::Accept`].
    pub fn start<'a>(
        participants: impl Into<Participants<'a>>,
        ask: ReplicaRequestKind,
        out: &mut Vec<SendRequest>,
    ) -> Self {
        let participants = participants.into();
        let mut replicas = QuorumTracker::new(participants);
        while let Some(to) = replicas.ask_next() {
            out.push(SendRequest { to, ask });
        }
        let granted = MajorityReply { newest: Version::NONE, accepted: None };
        let required = Consistency::Quorum.required(participants.copies());
        Self {
            replicas,
            ask,
            required,
            granted,
            outbid: None,
            may_be_accepted: false,
            versions_differ: false,
            finished: false,
        }
    }

    /// Handles a reply, a failed request or a timer. Late and duplicate events are ignored, and return `Pending`.
    pub fn on_event(&mut self, event: QuorumEvent) -> VoteProgress {
        match event {
            _ if self.finished => VoteProgress::Pending,
            // The hedge timer means that a replica is slow. An outbid proposer stops waiting for it, and retries.
            QuorumEvent::Hedge => match self.outbid {
                Some(promised) => self.end(VoteProgress::Outbid(promised)),
                None => VoteProgress::Pending,
            },
            QuorumEvent::Deadline => {
                let may_be_applied = self.ask == ReplicaRequestKind::Accept;
                self.end(VoteProgress::Failed(self.replicas.too_late(self.required, may_be_applied)))
            }
            QuorumEvent::Reply { from, ask, .. } | QuorumEvent::Unreached { from, ask, .. }
                if ask != self.ask || !self.replicas.is_awaited(from) =>
            {
                VoteProgress::Pending
            }
            QuorumEvent::Reply { from, reply, .. } => self.on_reply(from, reply),
            QuorumEvent::Unreached { from, may_have_acted, .. } => {
                self.may_be_accepted |= may_have_acted;
                self.on_failure(from, None)
            }
        }
    }

    /// Returns the replicas that agreed.
    pub fn voters(&self) -> impl Iterator<Item = ReplicaIndex> + '_ {
        self.replicas.preferred().filter(|replica| self.replicas.stamp_of(*replica).is_some())
    }

    /// Whether all promises reported the same version. A granted prepare is then also a quorum read of that version.
    #[must_use]
    pub fn versions_agree(&self) -> bool {
        !self.versions_differ
    }

    /// Counts one replica's vote. `granted` collects the newest version and the latest proposal among the promises.
    fn on_reply(&mut self, from: ReplicaIndex, reply: ReplicaReply) -> VoteProgress {
        match (self.ask, reply) {
            (ReplicaRequestKind::Prepare, ReplicaReply::Promised { newest, accepted }) => {
                // Stamps alone would not show a difference: an expired value becomes a tombstone with the same stamp.
                let has_earlier_reply = self.voters().next().is_some();
                self.versions_differ |= has_earlier_reply && newest != self.granted.newest;
                self.replicas.answered(from, newest.stamp);
                if newest.outranks(self.granted.newest) {
                    self.granted.newest = newest;
                }

                let ballot_of =
                    |accepted: &Option<Box<AcceptedProposal>>| accepted.as_ref().map(|accepted| accepted.ballot);
                if ballot_of(&accepted) > ballot_of(&self.granted.accepted) {
                    self.granted.accepted = accepted;
                }
            }
            (ReplicaRequestKind::Accept, ReplicaReply::Accepted) => {
                self.may_be_accepted = true;
                // An acceptance carries no version, so only the reply itself is counted.
                self.replicas.answered(from, Version::NONE.stamp);
            }
            (_, ReplicaReply::Outbid { promised }) => {
                self.outbid = self.outbid.max(Some(promised));
                return self.on_failure(from, None);
            }
            (_, ReplicaReply::Refused(refusal)) => {
                self.may_be_accepted |= refusal.may_have_acted();
                return self.on_failure(from, Some(refusal));
            }
            // A reply of the wrong kind means a faulty peer, which may have voted.
            _ => {
                self.may_be_accepted = true;
                return self.on_failure(from, Some(ReplicaRefusal::StoreFailed));
            }
        }

        if self.replicas.answers() < self.required {
            return self.wait_or_fail();
        }
        let granted = self.granted.clone();
        self.end(VoteProgress::Granted(granted))
    }

    fn on_failure(&mut self, from: ReplicaIndex, refusal: Option<ReplicaRefusal>) -> VoteProgress {
        self.replicas.failed(from, refusal);
        self.wait_or_fail()
    }

    /// Waits while a majority may still agree. Before failing, also waits to learn whether any replica may have the
    /// proposal: one that all refuse, for example with full disks, was certainly not applied.
    fn wait_or_fail(&mut self) -> VoteProgress {
        if self.replicas.usable() >= self.required {
            return VoteProgress::Pending;
        }
        if let Some(promised) = self.outbid {
            return self.end(VoteProgress::Outbid(promised));
        }
        let is_proposal = self.ask == ReplicaRequestKind::Accept;
        if is_proposal && !self.may_be_accepted && self.replicas.awaited() > 0 {
            return VoteProgress::Pending;
        }
        let failure = self.replicas.too_few(self.required, is_proposal && self.may_be_accepted);
        self.end(VoteProgress::Failed(failure))
    }

    fn end(&mut self, progress: VoteProgress) -> VoteProgress {
        self.finished = true;
        progress
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(refusal: ReplicaRefusal) -> Option<ReplicaReply> {
        Some(ReplicaReply::Refused(refusal))
    }

    /// Feeds the replies of three replicas to an accept; `None` is a broken connection. If the vote fails, returns
    /// whether the proposal may be applied.
    fn failed_after(replies: &[Option<ReplicaReply>]) -> Option<bool> {
        let mut vote = Vote::start(&[0, 1, 2].map(ReplicaIndex), ReplicaRequestKind::Accept, &mut Vec::new());
        let mut progress = VoteProgress::Pending;
        for (from, reply) in [0, 1, 2].map(ReplicaIndex).into_iter().zip(replies) {
            assert_eq!(progress, VoteProgress::Pending);
            let ask = ReplicaRequestKind::Accept;
            progress = vote.on_event(match reply.clone() {
                Some(reply) => QuorumEvent::Reply { from, ask, reply },
                None => QuorumEvent::Unreached { from, ask, may_have_acted: true },
            });
        }
        match progress {
            VoteProgress::Failed(failure) => Some(failure.may_be_applied),
            _ => None,
        }
    }

    #[test]
    fn proposal_refused_by_all_is_not_applied() {
        let full = || refused(ReplicaRefusal::DiskFull);
        assert_eq!(failed_after(&[full(), full()]), None, "the third may still vote for it");
        assert_eq!(failed_after(&[full(), full(), full()]), Some(false));
        assert_eq!(failed_after(&[full(), full(), Some(ReplicaReply::Accepted)]), Some(true));
        assert_eq!(failed_after(&[full(), full(), None]), Some(true));
        assert_eq!(failed_after(&[Some(ReplicaReply::Accepted), full(), full()]), Some(true));
        assert_eq!(failed_after(&[refused(ReplicaRefusal::StoreFailed), full()]), Some(true));
        assert_eq!(
            failed_after(&[Some(ReplicaReply::Accepted), full(), Some(ReplicaReply::Accepted)]),
            None,
            "it was chosen"
        );
    }
}
