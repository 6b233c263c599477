//! Chooses a proposal and writes its record in one round trip, where two votes are a majority.
//!
//! The proposer's own vote is already durable, so a replica that grants its vote knows that the proposal is chosen, and
//! stores the record in the same batch. This equals an accept that is followed at once by the write of the chosen
//! record. The machine is therefore a [`Vote`] until the first grant, and then a [`QuorumWrite`] that counts the
//! grants.

use super::ReplicaReply;
use super::put::{self, QuorumWrite};
use super::replicas::{Participants, QuorumEvent, QuorumFailure, ReplicaIndex, ReplicaRequestKind, SendRequest};
use super::vote::{self, Vote};
use crate::quorum::Consistency;
use crate::record::Record;

/// A deciding vote in flight. The caller sends [`ReplicaRequestKind::Accept`] as `Request::Decide`.
#[derive(Debug)]
pub struct DecidingVote {
    vote: Vote,
    put: QuorumWrite,
    is_chosen: bool,
    /// The replicas that need a plain write once the proposal is chosen.
    unwritten: Vec<ReplicaIndex>,
}

/// The result of a deciding vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DecidingOutcome {
    /// No other replica is known to have granted its vote.
    NotChosen(vote::VoteProgress),
    /// The proposal is chosen, and its record is durable on enough replicas.
    Written,
    /// The proposal is chosen, but too few replicas have stored its record.
    WriteFailed(QuorumFailure),
}

impl DecidingVote {
    /// Whether the proposer's vote and any other one are a majority.
    #[must_use]
    pub fn is_possible(asked: Participants<'_>) -> bool {
        asked.moving.is_none() && Consistency::Quorum.required(asked.copies()) == 2
    }

    /// Asks all replicas but `own`, whose vote must be granted and durable.
    pub fn start(
        asked: Participants<'_>,
        zones: &[u8],
        consistency: Consistency,
        own: ReplicaIndex,
        record: Record,
        out: &mut Vec<SendRequest>,
    ) -> Self {
        // The requests of the write are discarded, because a replica stores the record when it grants its vote.
        let mut put = QuorumWrite::of_chosen(asked, zones, consistency);
        let can_send_to = |_: ReplicaIndex| true;
        let mut discarded_requests = Vec::new();
        put.write(record, can_send_to, &mut discarded_requests);

        // The proposer's own vote is counted without a request.
        let mut vote = Vote::start(asked, ReplicaRequestKind::Accept, out);
        out.retain(|send| send.to != own);
        vote.on_event(QuorumEvent::Reply { from: own, ask: ReplicaRequestKind::Accept, reply: ReplicaReply::Accepted });
        Self { vote, put, is_chosen: false, unwritten: vec![own] }
    }

    /// Handles an event, and returns the outcome once. After a choice, events follow until the write is settled.
    pub fn on_event(&mut self, event: QuorumEvent, out: &mut Vec<SendRequest>) -> Option<DecidingOutcome> {
        // A granted vote also acknowledges the write. Any other result leaves that replica without the record.
        let event = match event {
            QuorumEvent::Reply { from, ask: ReplicaRequestKind::Accept, reply: ReplicaReply::Written } => {
                self.is_chosen = true;
                QuorumEvent::Reply { from, ask: ReplicaRequestKind::Write, reply: ReplicaReply::Written }
            }
            QuorumEvent::Reply { from, ask: ReplicaRequestKind::Accept, .. }
            | QuorumEvent::Unreached { from, ask: ReplicaRequestKind::Accept, .. } => {
                self.unwritten.push(from);
                event
            }
            _ => event,
        };

        if !self.is_chosen {
            return match self.vote.on_event(event) {
                vote::VoteProgress::Pending => None,
                progress => Some(DecidingOutcome::NotChosen(progress)),
            };
        }

        out.extend(self.unwritten.drain(..).map(|to| SendRequest { to, ask: ReplicaRequestKind::Write }));
        match self.put.on_event(event, out) {
            put::WriteProgress::Done => Some(DecidingOutcome::Written),
            put::WriteProgress::Failed(failure) => Some(DecidingOutcome::WriteFailed(failure)),
            put::WriteProgress::Pending | put::WriteProgress::NeedStamp { .. } => None,
        }
    }

    /// Returns the write of the record, once the proposal is chosen.
    #[must_use]
    pub fn chosen_write(&self) -> Option<&QuorumWrite> {
        self.is_chosen.then_some(&self.put)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Content;
    use crate::register::ReplicaRefusal;
    use crate::register::acceptor::Ballot;
    use crate::stamp::Stamp;

    const ORDER: [ReplicaIndex; 3] = [ReplicaIndex(0), ReplicaIndex(1), ReplicaIndex(2)];
    const OUTBID: ReplicaReply = ReplicaReply::Outbid { promised: Ballot::ZERO };

    fn start(zones: [u8; 3]) -> DecidingVote {
        let (record, mut out) =
            (Record { stamp: Stamp { rmw: 1, ..Stamp::ZERO }, content: Content::Tombstone }, vec![]);
        let vote = DecidingVote::start((&ORDER).into(), &zones, Consistency::Quorum, ORDER[0], record, &mut out);
        assert_eq!(out, [1, 2].map(|to| SendRequest { to: ORDER[to], ask: ReplicaRequestKind::Accept }));
        vote
    }

    /// Returns the outcome, and the replicas that get a plain write.
    fn reply(
        vote: &mut DecidingVote,
        from: usize,
        ask: ReplicaRequestKind,
        reply: ReplicaReply,
    ) -> (Option<DecidingOutcome>, Vec<u8>) {
        let mut out = Vec::new();
        let outcome = vote.on_event(QuorumEvent::Reply { from: ORDER[from], ask, reply }, &mut out);
        (outcome, out.iter().map(|send| send.to.0).collect())
    }

    #[test]
    fn two_grants_complete_the_write_only_in_two_zones() {
        for (zones, outcome) in [([0, 1, 2], Some(DecidingOutcome::Written)), ([0, 1, 1], None)] {
            let mut vote = start(zones);
            assert_eq!(reply(&mut vote, 1, ReplicaRequestKind::Accept, ReplicaReply::Written), (None, vec![0]));
            assert_eq!(reply(&mut vote, 2, ReplicaRequestKind::Accept, ReplicaReply::Written), (outcome, vec![]));
        }
    }

    #[test]
    fn outbid_replica_gets_the_record_only_after_the_choice() {
        let mut vote = start([0, 1, 2]);
        assert_eq!(reply(&mut vote, 1, ReplicaRequestKind::Accept, OUTBID), (None, vec![]));
        assert_eq!(reply(&mut vote, 2, ReplicaRequestKind::Accept, ReplicaReply::Written), (None, vec![0, 1]));
        assert_eq!(
            reply(&mut vote, 1, ReplicaRequestKind::Write, ReplicaReply::Written),
            (Some(DecidingOutcome::Written), vec![])
        );
    }

    #[test]
    fn outbid_vote_does_not_wait_for_a_silent_replica() {
        let (mut vote, mut out) = (start([0, 1, 2]), Vec::new());
        assert_eq!(vote.on_event(QuorumEvent::Hedge, &mut out), None);
        reply(&mut vote, 1, ReplicaRequestKind::Accept, OUTBID);
        let outbid = DecidingOutcome::NotChosen(vote::VoteProgress::Outbid(Ballot::ZERO));
        assert_eq!(vote.on_event(QuorumEvent::Hedge, &mut out), Some(outbid));
        assert!(out.is_empty() && vote.chosen_write().is_none());
    }

    #[test]
    fn own_vote_makes_a_refused_proposal_unknown() {
        let mut vote = start([0, 1, 2]);
        reply(&mut vote, 1, ReplicaRequestKind::Accept, ReplicaReply::Refused(ReplicaRefusal::DiskFull));
        let (outcome, _) =
            reply(&mut vote, 2, ReplicaRequestKind::Accept, ReplicaReply::Refused(ReplicaRefusal::DiskFull));
        assert!(
            matches!(outcome, Some(DecidingOutcome::NotChosen(vote::VoteProgress::Failed(it))) if it.may_be_applied)
        );
    }
}
