//! The proposer's vote counting: ballots, promises and acceptances, attempt after attempt.
//!
//! The caller says how many votes decide, builds the messages and limits the attempts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{AcceptedEpoch, Ballot};
use crate::id::NodeId;
use crate::ring::epoch::RingEpoch;

/// One proposer's ballot and vote counts across its attempts.
#[derive(Debug)]
pub(in crate::ring) struct Rounds {
    /// The value to propose if no acceptor has accepted one.
    pub(in crate::ring) proposal: Arc<RingEpoch>,
    /// The ballot of the current attempt.
    pub(in crate::ring) ballot: Ballot,
    /// The highest ballot that an acceptor is known to have promised.
    pub(in crate::ring) highest_seen: Ballot,
    pub(in crate::ring) attempts: u32,
    pub(in crate::ring) phase: Phase,
    required: usize,
}

#[derive(Debug)]
pub(in crate::ring) enum Phase {
    Preparing { promises: BTreeMap<NodeId, Option<AcceptedEpoch>> },
    Accepting { epoch: Arc<RingEpoch>, accepted_by: BTreeSet<NodeId> },
    Paused,
    Finished,
}

impl Rounds {
    /// Starts paused. Ballots will exceed `above`, and `required` votes decide each phase.
    pub(in crate::ring) fn new(me: NodeId, proposal: Arc<RingEpoch>, above: Ballot, required: usize) -> Self {
        let ballot = Ballot { round: 0, node: me };
        Self { proposal, ballot, highest_seen: above, attempts: 0, phase: Phase::Paused, required }
    }

    /// The lowest round above all that were seen; `None` on overflow.
    pub(in crate::ring) fn next_round(&self) -> Option<u32> {
        self.highest_seen.round.max(self.ballot.round).checked_add(1)
    }

    /// Begins an attempt and returns the ballot to prepare.
    pub(in crate::ring) fn prepare(&mut self, round: u32) -> Ballot {
        debug_assert!(round >= self.ballot.round, "a proposer's ballots never decrease");
        self.attempts += 1;
        self.ballot.round = round;
        self.phase = Phase::Preparing { promises: BTreeMap::new() };
        self.ballot
    }

    /// Counts a promise of the current ballot. The deciding one returns the value to send for acceptance.
    pub(in crate::ring) fn on_promised(
        &mut self,
        from: NodeId,
        accepted: Option<AcceptedEpoch>,
    ) -> Option<Arc<RingEpoch>> {
        let Phase::Preparing { promises } = &mut self.phase else { return None };
        promises.insert(from, accepted);
        if promises.len() < self.required {
            return None;
        }
        // An accepted value may already be chosen. If one is, it is the one with the highest ballot.
        let latest = promises.values().flatten().max_by_key(|accepted| accepted.ballot);
        let epoch = Arc::clone(latest.map_or(&self.proposal, |accepted| &accepted.epoch));
        self.phase = Phase::Accepting { epoch: Arc::clone(&epoch), accepted_by: BTreeSet::new() };
        Some(epoch)
    }

    /// Counts an acceptance of the current ballot. The deciding one returns the chosen value.
    pub(in crate::ring) fn on_accepted(&mut self, from: NodeId) -> Option<Arc<RingEpoch>> {
        let Phase::Accepting { epoch, accepted_by } = &mut self.phase else { return None };
        accepted_by.insert(from);
        (accepted_by.len() >= self.required).then(|| Arc::clone(epoch))
    }

    /// Notes a refusal and returns whether it defeats the current attempt. A refusal that names no higher ballot only
    /// answers a duplicate of this proposer's own request.
    pub(in crate::ring) fn on_refused(&mut self, promised: Ballot) -> bool {
        self.highest_seen = self.highest_seen.max(promised);
        self.voted().is_some() && promised > self.ballot
    }

    /// The acceptors that have voted in the current phase; `None` if no attempt is running.
    pub(in crate::ring) fn voted(&self) -> Option<BTreeSet<NodeId>> {
        match &self.phase {
            Phase::Preparing { promises } => Some(promises.keys().copied().collect()),
            Phase::Accepting { accepted_by, .. } => Some(accepted_by.clone()),
            Phase::Paused | Phase::Finished => None,
        }
    }
}
