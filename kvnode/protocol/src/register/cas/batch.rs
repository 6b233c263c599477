//! The proposer's decisions for a batch of [updates](crate::register::update).
//!
//! A batch takes the same steps as a conditional write and counts as one in the key's outcomes. Each attempt has an id
//! of its own, because two attempts can read different values and so give different results.

use std::cmp::Ordering;

use bytes::Bytes;

use super::results::NewResult;
use super::{Cas, CasCondition, CasStep, CasWrite, PriorAttempt, ProposalPurpose};
use crate::record::{Content, Record, Value, Version};
use crate::register::acceptor::{Ballot, OperationId, Proposal, RecordedOutcome};
use crate::register::fingerprint::Fingerprint;
use crate::register::gc_horizon::GcHorizon;
use crate::register::history::UpdateHistory;
use crate::register::retries::{Issuer, KnownResults, Lookup};
use crate::register::update::{
    AtomicUpdate, BatchKeyState, MAX_BATCH_UPDATES, UpdateEffect, UpdateId, UpdateResult, UpdateStatus,
};
use crate::stamp::Stamp;

const UNKNOWN_RESULT: UpdateResult = UpdateResult::of(UpdateStatus::Forgotten, Stamp::ZERO);

/// Results identify the states within a batch by base stamp and step. The final state becomes the record, so the
/// results that refer to it get the record's own stamp.
fn stamp_final_results(verdicts: &mut [UpdateResult], final_state: &BatchKeyState, record_stamp: Stamp) {
    for verdict in verdicts {
        if verdict.stamp == final_state.base && verdict.step == final_state.steps {
            verdict.stamp = record_stamp;
            verdict.step = 0;
        }
    }
}

/// The effect of a batch on the version that was read.
struct AppliedBatch {
    /// `None` if no update changed the key.
    new_record: Option<Record>,
    verdicts: Vec<UpdateResult>,
    /// The idempotency keys and indexes of the updates that had no earlier result.
    newly_decided: Vec<(UpdateId, usize)>,
}

#[derive(Debug, Default)]
pub(super) struct UpdateBatch {
    pub(super) updates: Vec<AtomicUpdate>,
    /// The fingerprint of each update.
    fingerprints: Vec<Fingerprint>,
    /// The value that was read last.
    value: Option<Value>,
    /// The results of each proposal made.
    attempts: Vec<(OperationId, Vec<UpdateResult>)>,
    /// The results of the updates, if they were decided without a Paxos vote.
    unvoted: Option<Vec<UpdateResult>>,
}

impl UpdateBatch {
    fn needs_value(&self) -> bool {
        self.updates.iter().any(|update| !matches!(update.effect, UpdateEffect::Write(_)))
    }

    /// Returns the value of a live key, or an empty one if the updates only need to know that there is one.
    fn live_value(&self) -> Option<Value> {
        if self.needs_value() {
            return self.value.clone();
        }
        Some(Value { bytes: Bytes::new(), content_type: None, expires_at: None })
    }

    /// Stores the results of a new attempt and returns its id.
    fn record_attempt(&mut self, batch_id: OperationId, verdicts: Vec<UpdateResult>) -> OperationId {
        let attempt_id = OperationId(batch_id.0.wrapping_add(self.attempts.len() as u128));
        self.attempts.push((attempt_id, verdicts));
        attempt_id
    }

    /// Returns the outcome and results of the attempt that `proposal` includes, if any.
    pub(super) fn decided_in(&self, proposal: &Proposal) -> Option<(RecordedOutcome, &[UpdateResult])> {
        self.attempts.iter().find_map(|(id, verdicts)| Some((proposal.outcome_of(*id)?, verdicts.as_slice())))
    }

    /// Returns the stored result of the update at this position, or an unknown result if it may have had one. Returns
    /// `None` if the update is new and must be applied.
    fn earlier_result(
        &self,
        position: usize,
        name: UpdateId,
        known: &KnownResults<'_>,
        confirmed_seconds: Option<u32>,
    ) -> Option<UpdateResult> {
        let has_only_old_gaps = || confirmed_seconds.is_some_and(|now| known.has_only_old_gaps(now));
        // An attempt that gave the update the result `Forgotten` left it out of its proposal.
        let was_proposed =
            || self.attempts.iter().any(|(_, verdicts)| verdicts[position].ending != UpdateStatus::Forgotten);
        match known.look_up(name, self.updates[position].issued) {
            Lookup::Found(verdict) => Some(verdict),
            Lookup::New => None,
            // Without a reliable issue time, an update is new if no result within the retry window is missing.
            Lookup::NewSinceArrival { .. } | Lookup::Untimed if known.covers_window(name) => None,
            // The clocks of both the entry node and this one must have left the missing results behind.
            Lookup::NewSinceArrival { lacks_recent_results: false } if has_only_old_gaps() => None,
            Lookup::NewSinceArrival { .. } | Lookup::Untimed => Some(UpdateResult::RESULTS_MISSING),
            // Results issued up to `mark` may be gone. If this proposer never proposed the update, it returns `mark` so
            // that the sender learns which issue time would count as new.
            Lookup::BelowMark(mark) if !was_proposed() => Some(UpdateResult::below_mark(mark)),
            _ => Some(UNKNOWN_RESULT),
        }
    }

    /// Derives a request's result from one that this batch has decided for the same idempotency key or client session.
    /// Both are given as id and position in the batch. `None` means that the request is new and must be applied.
    fn result_within_batch(
        &self,
        (id, position): (UpdateId, usize),
        (decided_id, decided_position): (UpdateId, usize),
        verdicts: &[UpdateResult],
    ) -> Option<UpdateResult> {
        if id == decided_id && self.fingerprints[position].differs_from(self.fingerprints[decided_position]) {
            return Some(UpdateResult::KEY_REUSED);
        }
        match id.sequence.cmp(&decided_id.sequence) {
            // A session keeps only the result with the highest sequence number.
            Ordering::Less => Some(UNKNOWN_RESULT),
            Ordering::Equal => Some(verdicts[decided_position]),
            Ordering::Greater => None,
        }
    }

    /// Applies the updates that have no earlier result. Returns all results, and the idempotency keys and positions of
    /// those newly decided. `may_have_forgotten_attempt` means that an earlier proposal of this batch may have been
    /// applied and its outcome evicted. `confirmed_seconds` is the current time, if another node's clock confirms it.
    fn apply(
        &self,
        state: &mut BatchKeyState,
        known: &KnownResults<'_>,
        may_have_forgotten_attempt: bool,
        confirmed_seconds: Option<u32>,
    ) -> (Vec<UpdateResult>, Vec<(UpdateId, usize)>) {
        let mut verdicts = Vec::<UpdateResult>::new();
        let mut newly_decided = Vec::<(UpdateId, usize)>::new();
        for (position, update) in self.updates.iter().enumerate() {
            let Some(name) = update.name else {
                // Without an idempotency key, the history cannot show whether an earlier attempt was applied.
                verdicts.push(if may_have_forgotten_attempt { UNKNOWN_RESULT } else { state.apply(update) });
                continue;
            };

            let fingerprint = self.fingerprints[position];
            // A retry can wait in the same batch as its first attempt. Both then have the same slot in the history.
            let last_in_slot = newly_decided.iter().rfind(|(other, _)| other.slot == name.slot);
            let earlier_verdict = match last_in_slot {
                Some(&decided) => self.result_within_batch((name, position), decided, &verdicts),
                None if known.is_reused(name, fingerprint, confirmed_seconds) => Some(UpdateResult::KEY_REUSED),
                None => self.earlier_result(position, name, known, confirmed_seconds),
            };

            if let Some(verdict) = earlier_verdict {
                verdicts.push(verdict);
            } else {
                newly_decided.push((name, position));
                verdicts.push(state.apply(update));
            }
        }

        (verdicts, newly_decided)
    }

    /// Whether all updates were refused, and no other attempt of any of them can take effect.
    fn is_plain_refusal(&self, verdicts: &[UpdateResult]) -> bool {
        let is_only_attempt =
            |update: &AtomicUpdate| update.name.is_none() || update.issued.is_some_and(|it| it.issuer == Issuer::Node);
        self.updates.iter().all(is_only_attempt) && !verdicts.iter().any(|verdict| verdict.ending.is_applied())
    }

    /// Returns the results to store in the history, given the output of [`UpdateBatch::apply`].
    fn new_results(&self, newly_decided: &[(UpdateId, usize)], verdicts: &[UpdateResult]) -> Vec<NewResult> {
        newly_decided
            .iter()
            .map(|&(name, position)| NewResult {
                name,
                issued: self.updates[position].issued,
                fingerprint: self.fingerprints[position],
                verdict: verdicts[position],
            })
            .collect()
    }
}

impl CasWrite {
    /// Returns this write as an update. Both forms find each other's result, so the attempts of a request may use either.
    #[must_use]
    pub fn into_update(self) -> AtomicUpdate {
        AtomicUpdate {
            name: self.history_name(),
            issued: self.issued,
            condition: Some(self.condition),
            effect: UpdateEffect::Write(self.content),
            expires_at: None,
        }
    }
}

impl Cas {
    /// Starts a batch of at most [`MAX_BATCH_UPDATES`] updates. `id` must be random. After [`CasStep::Read`], pass the
    /// record to [`Cas::set_record`] and look up [`Cas::sought`] before calling [`Cas::on_read`].
    #[must_use]
    pub fn start_batch(
        updates: Vec<AtomicUpdate>,
        id: OperationId,
        ballot: Ballot,
        gc_horizon: GcHorizon,
    ) -> (Self, CasStep) {
        debug_assert!(updates.len() <= MAX_BATCH_UPDATES, "the results of a batch must fit the key's history");

        // The batch is proposed instead of this placeholder write.
        let change = CasWrite {
            id,
            earlier: PriorAttempt::None,
            condition: CasCondition::Present,
            content: Content::Tombstone,
            issued: None,
            session: None,
        };
        let (cas, _) = Self::start(change, ballot, gc_horizon);
        let fingerprints = updates.iter().map(Fingerprint::of_update).collect();
        let batch = UpdateBatch { updates, fingerprints, ..UpdateBatch::default() };
        (Self { batch: Some(batch), ..cas }, CasStep::Prepare(ballot))
    }

    /// Whether [`Cas::set_record`] needs the key's value. Otherwise its version suffices.
    #[must_use]
    pub fn needs_value(&self) -> bool {
        self.batch.as_ref().is_some_and(UpdateBatch::needs_value)
    }

    /// Supplies the record that [`CasStep::Read`] found.
    pub fn set_record(&mut self, record: Option<Record>) {
        if let Some(batch) = &mut self.batch {
            batch.value = record.and_then(|record| match record.content {
                Content::Value(value) => Some(value),
                Content::Tombstone => None,
            });
        }
    }

    /// Returns the result of each update, once the batch has succeeded.
    #[must_use]
    pub fn verdicts(&self) -> Option<&[UpdateResult]> {
        let batch = self.batch.as_ref()?;
        batch.unvoted.as_deref().or_else(|| Some(batch.decided_in(self.latest.as_ref()?)?.1))
    }

    /// Applies the updates to the version that was read, and proposes the resulting record or refusal.
    /// Only a proposer with a batch may call it; any other gets `Pause`.
    pub(super) fn propose_batch(&mut self, latest: Proposal, version: Version, now_micros: u64) -> CasStep {
        let Some(batch) = &self.batch else { return CasStep::Pause };
        // An earlier attempt is in the proposal. Only a minority may have accepted it, so a vote must make it final.
        if batch.decided_in(&latest).is_some() {
            return self.accept(ProposalPurpose::Settle, Proposal { record: None, ..latest });
        }

        let history = self.history_of(&latest, now_micros);
        let AppliedBatch { new_record, verdicts, newly_decided } =
            self.apply_batch(batch, &latest, &history, version, now_micros);
        // Extending a value's lifetime needs a prepare, which stops the replicas from reclaiming the value.
        if new_record.as_ref().is_some_and(|record| self.needs_promise(version, &record.content, now_micros)) {
            return self.fall_back_to_prepare();
        }

        // A refusal needs a vote if a minority may have accepted an earlier attempt, or if a half-finished write could
        // bring an expired value back.
        let needs_no_vote = batch.is_plain_refusal(&verdicts) && !self.is_unsettled && !version.ended_by(now_micros);
        let results = batch.new_results(&newly_decided, &verdicts);
        let Some(batch) = &mut self.batch else { return CasStep::Pause };
        if needs_no_vote {
            batch.unvoted = Some(verdicts);
            return CasStep::Done(super::CasOutcome::NotMet(version));
        }

        let attempt_id = batch.record_attempt(self.change.id, verdicts);
        let is_live = version.is_live(now_micros);
        let mut proposal = match new_record {
            Some(record) => latest.followed_by(record, attempt_id, is_live, self.retained_outcomes),
            None => latest.refusing(attempt_id, version.stamp, is_live, self.retained_outcomes),
        };
        self.record_results(history, &results, &mut proposal, now_micros);
        self.accept_own(proposal)
    }

    /// Computes the record and the results that `batch` gives on the `version` that was read, without proposing them.
    fn apply_batch(
        &self,
        batch: &UpdateBatch,
        latest: &Proposal,
        history: &UpdateHistory,
        version: Version,
        now_micros: u64,
    ) -> AppliedBatch {
        let (base, stamp) = self.stamps_after(version, now_micros);
        let value = if version.is_live(now_micros) { batch.live_value() } else { None };
        let mut state = BatchKeyState { value, read: version.stamp, base, steps: 0 };

        let may_have_forgotten_attempt = self.proposed.is_some() && self.lists_may_lack_attempt(latest);
        let (mut verdicts, newly_decided) =
            batch.apply(&mut state, &self.known_results(history), may_have_forgotten_attempt, self.confirmed_seconds);

        let is_key_unchanged = state.steps == 0;
        if is_key_unchanged {
            return AppliedBatch { new_record: None, verdicts, newly_decided };
        }

        stamp_final_results(&mut verdicts, &state, stamp);
        let content = state.value.map_or(Content::Tombstone, Content::Value);
        AppliedBatch { new_record: Some(Record { stamp, content }), verdicts, newly_decided }
    }
}
