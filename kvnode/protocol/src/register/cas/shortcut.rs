//! Two ways to propose without a prepare, which saves one of three syncs.
//!
//! *The kept ballot.* A proposer whose proposal was chosen may use the very next ballot: no other lies in between, so a
//! prepare could show nothing new. If another proposer has prepared since, the proposal is outbid. The ballot is kept
//! in memory and used up by one attempt, so it never repeats, not even after a restart.
//!
//! *Round 0* belongs to the key's first replica and is below every prepared ballot of the epoch. It may be used if a
//! majority has no votes on the key, which a prepare of [`Ballot::ZERO`] asks without changing anything. That probe
//! promises nothing, so it does not stop the [deciding votes](crate::register::deciding_vote) of an abandoned attempt.
//! The caller must therefore also check that its own replica has no vote, because such an attempt has left one there.
//!
//! Both still learn the newest version from a quorum first, and fall back to a prepare when anything is unexpected.

use super::{Cas, CasCondition, CasStep, CasWrite, PriorAttempt};
use crate::record::{Content, Version};
use crate::register::acceptor::{Ballot, Proposal};
use crate::register::history::UpdateHistory;
use crate::register::result_cache::CachedResults;
use crate::register::retries::{KnownResults, Lookup};
use crate::register::update::UpdateEffect;

/// A chosen proposal whose record is on a quorum, and its ballot. It is not `Clone`, because it may be used only once.
#[derive(Debug)]
pub struct KeptBallot {
    pub(super) ballot: Ballot,
    pub(super) proposal: Proposal,
    /// The highest issue time whose result tombstone GC may have dropped; see `retries::collected_until`.
    pub(super) collected_until: u32,
}

impl KeptBallot {
    /// Returns the ballot under which the proposal was chosen.
    #[must_use]
    pub fn ballot(&self) -> Ballot {
        self.ballot
    }

    /// Returns the chosen proposal, without its record.
    #[must_use]
    pub fn proposal(&self) -> &Proposal {
        &self.proposal
    }

    /// Returns the size in memory.
    #[must_use]
    pub fn bytes(&self) -> usize {
        size_of::<Self>() + size_of_val(self.proposal.decided.as_slice())
    }

    /// Whether a write can be refused without a vote: its condition accepts only versions older than the kept proposal,
    /// and it is certainly not the retry of a write that was applied.
    #[must_use]
    pub fn rules_out(&self, change: &CasWrite) -> bool {
        let CasCondition::OneOf(stamps) = &change.condition else { return false };
        let latest = &self.proposal;
        let are_all_replaced = stamps.iter().all(|stamp| *stamp < latest.stamp);
        let has_earlier_attempt = change.earlier == PriorAttempt::Unanswered || latest.outcome_of(change.id).is_some();
        if !are_all_replaced || has_earlier_attempt {
            return false;
        }

        let may_have_evicted_attempt = change.is_older_than_lists(latest);
        if !may_have_evicted_attempt {
            return true;
        }

        // The proposal's outcomes do not reach back far enough, so the key's history must show that the write is new.
        let Some(idempotency_key) = change.history_name() else { return false };
        let history = &UpdateHistory::existing_in(latest);
        let recalled = &CachedResults::default();
        let known = KnownResults { history, recalled, collected_until: self.collected_until, disabled_rule: None };
        known.look_up(idempotency_key, change.issued) == Lookup::New
    }
}

impl Cas {
    /// Continues from this node's last proposal. Returns the first step instead of the one that `start` gave, or `None`
    /// if the epoch has changed.
    pub fn resume(&mut self, kept: KeptBallot) -> Option<CasStep> {
        if kept.ballot.epoch != self.ballot.epoch {
            return None;
        }

        // `proposer` is the least significant part of a ballot, so adding one gives the very next ballot.
        let proposer = kept.ballot.proposer.checked_add(1)?;
        self.shortcut = Some(Ballot { proposer, ..kept.ballot });
        // If the shortcut fails, the prepare that follows must use a higher ballot.
        self.ballot.round = self.ballot.round.max(kept.ballot.round.saturating_add(1));
        self.latest = Some(kept.proposal.clone());
        self.kept_ballot = Some(kept);
        Some(CasStep::Read)
    }

    /// Tries round 0, and returns the first step instead of the one that `start` gave.
    ///
    /// Only the key's first replica may, with one attempt at a time. `number` must be above all that this node has
    /// used, also before a restart, so that the attempt supersedes any that it abandoned.
    pub fn try_round_zero(&mut self, number: u64) -> CasStep {
        self.shortcut = Some(Ballot { round: 0, proposer: number, ..self.ballot });
        self.ballot.round = self.ballot.round.max(1);
        CasStep::Prepare(Ballot::ZERO)
    }

    /// Takes the ballot from which the key's next write can [resume](Cas::resume).
    pub fn take_kept(&mut self) -> Option<KeptBallot> {
        self.kept_ballot.take()
    }

    /// Predicts from the version on the proposer's own replica which first step takes the fewest round trips.
    /// Returns `None` if the caller should continue with the shortcut. A wrong prediction costs only time.
    pub fn predict_first_step(&mut self, local: Version, now_micros: u64) -> Option<CasStep> {
        // An expired value counts as a match, because even a refusal then needs a vote.
        self.expects_match = self.change.condition.is_met_by(local, now_micros) || local.ended_by(now_micros);

        // Round 0 needs a key without votes, and only a conditional write gives a stamp a nonzero `rmw`.
        let can_use_round_zero = self.shortcut.is_some() && local.stamp.rmw == 0;
        let has_shortcut = self.kept_ballot.is_some() || can_use_round_zero;
        if has_shortcut && !self.expects_to_extend_lifetime(local, now_micros) {
            return None;
        }

        // Either way the shortcut is given up. A write that will probably be refused needs only a read.
        let prepare = self.fall_back_to_prepare();
        Some(if self.expects_vote() { prepare } else { CasStep::Read })
    }

    /// Whether the write will probably outlive the expiring value `local`. It then needs a prepare, which stops the
    /// replicas from reclaiming that value. Of a batch, only renewals and unconditional writes are considered.
    fn expects_to_extend_lifetime(&self, local: Version, now_micros: u64) -> bool {
        match &self.batch {
            Some(batch) => batch.updates.iter().any(|update| match &update.effect {
                UpdateEffect::Renew => local.expires_at.is_some(),
                UpdateEffect::Write(content) => {
                    update.condition.is_none() && self.needs_promise(local, content, now_micros)
                }
                UpdateEffect::Increment(_) | UpdateEffect::Replace(_) => false,
            }),
            None => self.expects_match && self.needs_promise(local, &self.change.content, now_micros),
        }
    }

    /// Whether a plain read is unlikely to end the operation.
    pub(super) fn expects_vote(&self) -> bool {
        self.is_unsettled || self.batch.is_some() || self.expects_match
    }

    /// Whether a read shows that another node has proposed since the shortcut's last proposal.
    pub(super) fn is_shortcut_stale(&self, latest: &Proposal, version: Version) -> bool {
        let is_expected = version.stamp == latest.stamp || (version.stamp > latest.stamp && version.stamp.rmw == 0);
        self.shortcut.is_some() && !is_expected
    }

    /// Whether this write could outlive the value that it replaces. Replicas reclaim an expired value unless they have
    /// promised a ballot, so without a prepare a half-finished write could bring the key back after it was seen gone.
    pub(super) fn needs_promise(&self, base: Version, content: &Content, now_micros: u64) -> bool {
        let (Some(end), Content::Value(value)) = (base.expires_at, content) else { return false };
        self.shortcut.is_some() && base.is_live(now_micros) && value.expires_at.is_none_or(|own| own > end)
    }

    /// Abandons the shortcut and all that was derived from it, and returns the ordinary first step.
    pub(super) fn fall_back_to_prepare(&mut self) -> CasStep {
        self.shortcut = None;
        self.kept_ballot = None;
        self.latest = None;
        self.evicted_results = None;
        self.recalled = CachedResults::default();
        self.replayed = None;
        CasStep::Prepare(self.ballot)
    }
}
