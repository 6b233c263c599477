//! The Paxos acceptor: a replica's state and voting rules for the conditional writes of one key.
//!
//! Each key runs Paxos (Lamport 1998) in the form of CASPaxos (Rystsov 2018), separately from its record. A proposal
//! extends the newest record known to a majority. The chosen record is then written like any put (carstamps, Burke et
//! al., Gryff, NSDI 2020), so plain reads and writes never wait for a vote. A proposal also carries the outcomes of
//! recent conditional writes, so a proposer can learn that its write was applied even after it was overwritten.
//!
//! The state must be durable before the replica replies. The acceptor only compares ballots; it evaluates no
//! conditions.

use super::super::id::EpochNumber;
use super::super::record::{Record, Version};
use super::super::stamp::Stamp;
use super::history::{self, UpdateHistory};

/// Number of outcomes that a proposal retains. It is enough for a timely retry, and costs a few hundred bytes for each
/// key that has conditional writes.
pub const RETAINED_OUTCOMES: usize = 8;
/// Maximum number of older, [pinned](Proposal::pinning_last) writes that a proposal retains in addition. All its
/// results then take about 5 KB.
pub(crate) const MAX_PINNED_OUTCOMES: usize = 64;

/// A Paxos ballot, which orders proposals. A proposer never reuses one.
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
    /// The lowest ballot.
    pub const ZERO: Self = Self { epoch: EpochNumber(0), round: 0, proposer: 0 };
}

/// Identifies one conditional write. It is random, or derived from the client's idempotency key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OperationId(pub u128);

/// The recorded outcome of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordedOutcome {
    pub id: OperationId,
    /// True if the write was applied, false if it is permanently refused.
    pub took_place: bool,
    /// The stamp of the write, or of the version that failed its condition.
    pub stamp: Stamp,
    /// Whether the key held a live value before the write.
    pub found_value: bool,
}

/// The Paxos value: the key's newest conditional write, and the outcomes of earlier ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The stamp of the proposed record.
    pub stamp: Stamp,
    /// The proposed record; `None` once the replicas store it or a newer one.
    pub record: Option<Record>,
    /// How many conditional writes the key has had.
    pub count: u64,
    /// Recent outcomes, oldest first: at most [`RETAINED_OUTCOMES`] applied writes, as many refused ones, and
    /// [`MAX_PINNED_OUTCOMES`] older ones. They are preceded by the items that encode the key's [`history`] of updates,
    /// if it has one.
    pub decided: Vec<RecordedOutcome>,
}

impl Proposal {
    /// The state of a key that never had a conditional write.
    pub const NONE: Self = Self { stamp: Stamp::ZERO, record: None, count: 0, decided: Vec::new() };

    /// Returns the next proposal, which writes `record` and retains `remembered` outcomes.
    #[must_use]
    pub fn followed_by(&self, record: Record, id: OperationId, found_value: bool, remembered: usize) -> Self {
        let stamp = record.stamp;
        let decided = self.with_outcome(RecordedOutcome { id, took_place: true, stamp, found_value }, remembered);
        Self { stamp, record: Some(record), count: self.count + 1, decided }
    }

    /// Returns the next proposal, which only refuses operation `id` permanently. The current record must be on a
    /// quorum.
    #[must_use]
    pub(crate) fn refusing(&self, id: OperationId, stamp: Stamp, found_value: bool, remembered: usize) -> Self {
        let decided = self.with_outcome(RecordedOutcome { id, took_place: false, stamp, found_value }, remembered);
        Self { stamp: self.stamp, record: None, count: self.count + 1, decided }
    }

    /// Remembers the last write beyond the next [`RETAINED_OUTCOMES`] ones.
    ///
    /// The write is listed twice, because the format that release 0.2.0 reads has no room for a flag. Eviction removes
    /// one entry, and the other stays until [`MAX_PINNED_OUTCOMES`] later ones have joined it.
    #[must_use]
    pub(crate) fn pinning_last(mut self) -> Self {
        self.decided.extend(self.decided.last().copied());
        self
    }

    /// Removes the writes after `newest`, which all replicas have lost.
    #[must_use]
    pub fn without_writes_after(mut self, newest: Stamp) -> Self {
        let mut history = UpdateHistory::existing_in(&self);
        self.decided.retain(|decided| !decided.took_place || decided.stamp <= newest);

        // The first items of `decided` may encode a history of results, which must forget the lost writes too.
        let has_history = history::history_item_count(&self.decided) > 0;
        if has_history {
            let proposed_at = history::proposal_time_micros(&self);
            history.remove_after(newest);
            history.store(&mut self, proposed_at);
        }
        Self { stamp: newest, record: None, ..self }
    }

    /// Returns the outcomes with `new_outcome` appended, and without the one that drops out of the latest
    /// `retained_count`. A *pinned* write is listed twice in a row, so one copy survives that eviction. Beyond
    /// `MAX_PINNED_OUTCOMES` such survivors, the oldest is evicted too.
    fn with_outcome(&self, new_outcome: RecordedOutcome, retained_count: usize) -> Vec<RecordedOutcome> {
        let mut decided = self.decided.clone();
        decided.push(new_outcome);

        // Writes and refusals are counted separately, so that refusals never evict an applied write.
        let same_kind: Vec<usize> = outcome_indexes(&decided, new_outcome.took_place).collect();
        let excess_count = same_kind.len().saturating_sub(retained_count.max(1));
        let Some(&evicted_index) = same_kind[..excess_count].last() else { return decided };
        let evicted = decided.remove(evicted_index);

        // The second copy of a pinned write is now at that index. All older excess outcomes are pinned survivors.
        let is_pinned = evicted == decided[evicted_index];
        if is_pinned && excess_count > MAX_PINNED_OUTCOMES {
            let oldest_pinned_index = same_kind[0];
            decided.remove(oldest_pinned_index);
        }
        decided
    }

    /// Whether this proposal still lists the outcome of every write with this stamp or a later one.
    #[must_use]
    pub(crate) fn remembers_from(&self, stamp: Stamp) -> bool {
        let took_place = true;
        let writes = || outcome_indexes(&self.decided, took_place);
        let refusals = outcome_indexes(&self.decided, !took_place);

        let outcome_count = writes().count() + refusals.count();
        let has_every_outcome = self.count == outcome_count as u64;
        let are_all_writes_older = self.stamp < stamp;

        // Only the most recent writes are listed without gaps, so an older one in the list proves nothing.
        let mut recent_writes = writes().rev().take(RETAINED_OUTCOMES);
        let recent_writes_reach_stamp = recent_writes.any(|position| self.decided[position].stamp <= stamp);
        are_all_writes_older || recent_writes_reach_stamp || has_every_outcome
    }

    /// Returns the outcome of an operation, if it is still retained.
    #[must_use]
    pub fn outcome_of(&self, id: OperationId) -> Option<RecordedOutcome> {
        self.outcomes().iter().find(|decided| decided.id == id).copied()
    }

    /// Returns the retained outcomes, without the items of the history.
    pub(super) fn outcomes(&self) -> &[RecordedOutcome] {
        &self.decided[history::history_item_count(&self.decided)..]
    }
}

/// Returns the indexes of the applied writes, or of the refusals if `took_place` is false. A pinned write counts once.
fn outcome_indexes(decided: &[RecordedOutcome], took_place: bool) -> impl DoubleEndedIterator<Item = usize> {
    let is_first = move |at: &usize| *at == 0 || decided[at - 1] != decided[*at];
    (history::history_item_count(decided)..decided.len())
        .filter(move |at| decided[*at].took_place == took_place)
        .filter(is_first)
}

/// A proposal that a replica voted for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcceptedProposal {
    pub ballot: Ballot,
    pub proposal: Proposal,
}

/// A replica's durable Paxos state for one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acceptor {
    /// The highest ballot promised. Lower ballots are refused.
    pub promised: Ballot,
    /// The last proposal that the replica accepted.
    pub accepted: Option<AcceptedProposal>,
}

/// A higher ballot was promised: try again above it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Outbid {
    /// The replica's promised ballot, which a retry must exceed.
    pub promised: Ballot,
}

impl Acceptor {
    /// The state before the first vote.
    pub const NEW: Self = Self { promised: Ballot::ZERO, accepted: None };

    /// Promises to reject all lower ballots.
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
        self.accepted = Some(AcceptedProposal { ballot, proposal });
        Ok(())
    }

    /// Merges another replica's promise and accepted proposal. A rebuilt replica merges from enough replicas to learn
    /// every chosen proposal, after they have stopped voting under older epochs.
    pub fn take_over(&mut self, other: Self) {
        self.promised = self.promised.max(other.promised);
        let ballot_of = |accepted: &Option<AcceptedProposal>| accepted.as_ref().map(|accepted| accepted.ballot);
        if ballot_of(&other.accepted) > ballot_of(&self.accepted) {
            self.accepted = other.accepted;
        }
    }

    /// Whether a conditional write on top of this record may be half finished: it was accepted here and is not written,
    /// or it was promised here and may have been accepted elsewhere.
    #[must_use]
    pub fn is_unsettled(&self, record: Stamp) -> bool {
        self.accepted.as_ref().map_or(self.promised > Ballot::ZERO, |accepted| {
            accepted.ballot < self.promised || accepted.proposal.stamp > record
        })
    }

    /// Whether GC needs a Paxos round on this key under `epoch`, because no client may ever start one.
    ///
    /// A proposal above the record may have been outbid by votes that the other replicas are about to drop, and the next
    /// proposer would then complete it. An open promise keeps an expired value from being erased.
    #[must_use]
    pub fn needs_settling(&self, record: Version, epoch: EpochNumber, now_micros: u64) -> bool {
        let is_unfinished = |it: &AcceptedProposal| it.ballot.epoch < epoch && it.proposal.stamp > record.stamp;
        self.accepted.as_ref().is_some_and(is_unfinished)
            || (self.promised.epoch < epoch && record.ended_by(now_micros) && self.is_unsettled(record.stamp))
    }

    /// Whether this state may be garbage collected with the key's last record. All ballots must be from before `epoch`,
    /// which fences them off, and no newer record may be proposed. The last vote must also precede `before_micros`, so
    /// that no client still retries an operation whose outcome is stored here.
    #[must_use]
    pub fn may_be_forgotten_with(&self, record: Stamp, epoch: EpochNumber, before_micros: u64) -> bool {
        // A ballot's round is about the wall time of its prepare, in microseconds.
        let is_promise_old = self.promised.epoch < epoch && self.promised.round < before_micros;
        if !is_promise_old {
            return false;
        }

        // A proposer can make later proposals in the same round, so the proposal's own times must be old too.
        let Some(AcceptedProposal { proposal, .. }) = &self.accepted else { return true };
        proposal.stamp <= record
            && history::proposal_time_micros(proposal) < before_micros
            && UpdateHistory::existing_in(proposal).latest_issue_time() <= history::micros_to_seconds(before_micros)
    }

    /// Drops the proposal's copy of the record once the replica durably stores that record or a newer one.
    pub fn settle(&mut self, durable: Version) {
        if let Some(accepted) = self.accepted.as_mut().filter(|accepted| accepted.proposal.stamp <= durable.stamp) {
            accepted.proposal.record = None;
        }
    }
}
