//! What a replica keeps for the conditional writes of one key, and the rules by which it votes on them.
//!
//! Paxos per key (Lamport 1998) in the form of CASPaxos (Rystsov 2018), beside the records: a proposal extends the
//! newest record that a majority knew, and what is chosen is then written like any put (carstamps, Burke et al., Gryff,
//! NSDI 2020), so that plain reads and writes never wait for a vote. A proposal also carries what became of the last
//! conditional writes: whoever finds its own name there knows that it took place, however often it was overwritten.
//!
//! Its state must be durable before a vote is answered. It compares ballots and decides nothing about conditions.

use super::super::id::EpochNumber;
use super::super::record::{Record, Version};
use super::super::stamp::Stamp;
use super::history::{self, History};

/// Outcomes that a proposal remembers: enough for an operation that is repeated within its time, at the price of a few
/// hundred bytes for each key that has conditional writes.
pub const REMEMBERED: usize = 8;
/// Older writes that a proposal remembers in addition, if they are [pinned](Proposal::pinning_last).
pub const PINNED: usize = 64;

/// The order of proposals. A proposer never uses one twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// The epoch under which the replicas were chosen.
    pub epoch: EpochNumber,
    /// Rises with each attempt; near the wall clock in microseconds, so that a first attempt usually suffices.
    pub round: u64,
    /// Drawn at random for each operation, and counted up while the ballot is kept.
    pub proposer: u64,
}

impl Ballot {
    /// Below every ballot.
    pub const ZERO: Self = Self { epoch: EpochNumber(0), round: 0, proposer: 0 };
}

/// The name of one conditional write, drawn at random or made from what the client calls it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OperationId(pub u128);

/// What became of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Decided {
    /// Its name.
    pub id: OperationId,
    /// Whether it took place; else it is refused for good.
    pub took_place: bool,
    /// The stamp it got, or that of the version for which its condition did not hold.
    pub stamp: Stamp,
    /// Whether the key held a live value before.
    pub found_value: bool,
}

/// What is voted on: the newest conditional write of the key, and what became of those before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The stamp of its record.
    pub stamp: Stamp,
    /// The record; none once the replicas hold it, or something newer, anyway.
    pub record: Option<Record>,
    /// How many conditional writes the key has had.
    pub count: u64,
    /// The last of them, oldest first: at most [`REMEMBERED`] that were applied, as many that were refused, and [`PINNED`]
    /// older ones. Before them come the items that carry the key's [`history`] of updates, if it has one.
    pub decided: Vec<Decided>,
}

impl Proposal {
    /// The state of a key that never had a conditional write.
    pub const NONE: Self = Self { stamp: Stamp::ZERO, record: None, count: 0, decided: Vec::new() };

    /// The proposal that writes a record after this one, and remembers that many outcomes.
    #[must_use]
    pub fn followed_by(&self, record: Record, id: OperationId, found_value: bool, remembered: usize) -> Self {
        let stamp = record.stamp;
        let decided = self.with_outcome(Decided { id, took_place: true, stamp, found_value }, remembered);
        Self { stamp, record: Some(record), count: self.count + 1, decided }
    }

    /// The proposal that refuses an operation for good and changes nothing; the record must be on a quorum.
    #[must_use]
    pub fn refusing(&self, id: OperationId, stamp: Stamp, found_value: bool, remembered: usize) -> Self {
        let decided = self.with_outcome(Decided { id, took_place: false, stamp, found_value }, remembered);
        Self { stamp: self.stamp, record: None, count: self.count + 1, decided }
    }

    /// Remembers the last write beyond the next [`REMEMBERED`] ones.
    ///
    /// The write is listed twice, because the format that release 0.2.0 reads has no room for a flag. Eviction removes
    /// one entry, and the other stays until [`PINNED`] later ones have joined it.
    #[must_use]
    pub fn pinning_last(mut self) -> Self {
        self.decided.extend(self.decided.last().copied());
        self
    }

    /// This proposal without the writes after `newest`, which no replica holds any more.
    #[must_use]
    pub fn without_writes_after(mut self, newest: Stamp) -> Self {
        self.decided.retain(|decided| !decided.took_place || decided.stamp <= newest);
        if history::items_in(&self.decided) > 0 {
            let (mut history, at) = (History::of(&self, 0), history::proposed_at(&self));
            history.forget_after(newest);
            history.store(&mut self, at);
        }
        Self { stamp: newest, record: None, ..self }
    }

    fn with_outcome(&self, last: Decided, remembered: usize) -> Vec<Decided> {
        let mut decided = self.decided.clone();
        decided.push(last);
        // Writes and refusals are counted apart, so that a crowd of losers never evicts a winner.
        let alike: Vec<usize> = positions(&decided, last.took_place).collect();
        let older = alike.len().saturating_sub(remembered.max(1));
        if let Some(&evicted) = alike[..older].last() {
            let is_pinned = decided.remove(evicted) == decided[evicted];
            if is_pinned && older > PINNED {
                decided.remove(alike[0]);
            }
        }
        decided
    }

    /// Whether every write with this stamp or a later one is still remembered.
    #[must_use]
    pub fn remembers_from(&self, stamp: Stamp) -> bool {
        // Only the last writes have no gaps between them; the pinned ones before them do.
        let mut last = positions(&self.decided, true).rev().take(REMEMBERED);
        let reaches_back = last.any(|position| self.decided[position].stamp <= stamp);
        let remembered = positions(&self.decided, true).count() + positions(&self.decided, false).count();
        self.stamp < stamp || reaches_back || self.count == remembered as u64
    }

    /// What became of an operation; none if it is not among those remembered.
    #[must_use]
    pub fn outcome_of(&self, id: OperationId) -> Option<Decided> {
        self.decided[history::items_in(&self.decided)..].iter().find(|decided| decided.id == id).copied()
    }
}

/// Where the writes, or else the refusals, are in a list of outcomes. A pinned write counts once.
fn positions(decided: &[Decided], took_place: bool) -> impl DoubleEndedIterator<Item = usize> {
    let is_first = move |at: &usize| *at == 0 || decided[at - 1] != decided[*at];
    (history::items_in(decided)..decided.len()).filter(move |at| decided[*at].took_place == took_place).filter(is_first)
}

/// A proposal that a replica voted for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accepted {
    /// Under which ballot.
    pub ballot: Ballot,
    /// What.
    pub proposal: Proposal,
}

/// What a replica must never forget about the votes on one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acceptor {
    /// Lower ballots are refused.
    pub promised: Ballot,
    /// The last proposal it voted for.
    pub accepted: Option<Accepted>,
}

/// A higher ballot was promised: try again above it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outbid {
    /// The ballot to exceed.
    pub promised: Ballot,
}

impl Acceptor {
    /// A replica that was never asked.
    pub const NEW: Self = Self { promised: Ballot::ZERO, accepted: None };

    /// Promises to vote for nothing under a lower ballot.
    pub fn prepare(&mut self, ballot: Ballot) -> Result<(), Outbid> {
        if ballot <= self.promised {
            return Err(Outbid { promised: self.promised });
        }
        self.promised = ballot;
        Ok(())
    }

    /// Votes for a proposal unless a higher ballot was promised.
    pub fn accept(&mut self, ballot: Ballot, proposal: Proposal) -> Result<(), Outbid> {
        if ballot < self.promised {
            return Err(Outbid { promised: self.promised });
        }
        self.promised = ballot;
        self.accepted = Some(Accepted { ballot, proposal });
        Ok(())
    }

    /// Takes over what another replica promised and voted for. A rebuilt replica does so from those that always know of
    /// what was chosen, once they vote under no older epoch any more.
    pub fn take_over(&mut self, other: Self) {
        self.promised = self.promised.max(other.promised);
        let ballot_of = |accepted: &Option<Accepted>| accepted.as_ref().map(|accepted| accepted.ballot);
        if ballot_of(&other.accepted) > ballot_of(&self.accepted) {
            self.accepted = other.accepted;
        }
    }

    /// Whether these votes of another replica have let go of a record that is newer than the one here. It was written
    /// there after the records were read, and has to be read before the votes are taken over.
    #[must_use]
    pub fn lacks_record(&self, durable: Version) -> bool {
        self.accepted.as_ref().is_some_and(|it| it.proposal.record.is_none() && it.proposal.stamp > durable.stamp)
    }

    /// Whether a conditional write on top of this record may be half finished: it was accepted here and is not written,
    /// or it was promised here and may have been accepted elsewhere.
    #[must_use]
    pub fn is_unsettled(&self, record: Stamp) -> bool {
        self.accepted.as_ref().map_or(self.promised > Ballot::ZERO, |accepted| {
            accepted.ballot < self.promised || accepted.proposal.stamp > record
        })
    }

    /// Whether all of it may be forgotten together with the key's last record, under this epoch: nobody asks for votes under
    /// an earlier one any more, nothing newer was proposed, and the last ballot was prepared before that moment, so that
    /// nobody repeats an operation whose outcome is remembered here.
    #[must_use]
    pub fn may_be_forgotten_with(&self, record: Stamp, epoch: EpochNumber, before_micros: u64) -> bool {
        // The round of a kept ballot is older than its last proposal.
        let is_older = |Accepted { proposal, .. }: &Accepted| {
            proposal.stamp <= record && history::proposed_at(proposal) < before_micros
        };
        let is_quiet = self.promised.epoch < epoch && self.promised.round < before_micros;
        is_quiet && self.accepted.as_ref().is_none_or(is_older)
    }

    /// Lets go of a proposed record once the replica durably holds it or a newer one: it could only come back too late.
    pub fn settle(&mut self, durable: Version) {
        if let Some(accepted) = self.accepted.as_mut().filter(|accepted| accepted.proposal.stamp <= durable.stamp) {
            accepted.proposal.record = None;
        }
    }
}
