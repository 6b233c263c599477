//! Looks up and stores the results by which a proposer recognizes retries.
//!
//! A proposal records earlier requests twice: in its [`UpdateHistory`], and in short *lists* of recent outcomes. The
//! history is reliable only with a request's *issue time*, which all its attempts share. Without one, as when a node of
//! release 0.3.0 handled the request or the key, the lists decide. A request's *name* is its idempotency key.

use super::{Cas, CasCondition, CasWrite, PriorAttempt, next_stamp};
use crate::register::acceptor::Proposal;
use crate::register::fingerprint::{Fingerprint, RequestDigest};
use crate::register::history::{EvictedResults, HistoryEntry, UpdateHistory, micros_to_seconds};
use crate::register::result_cache::{CachedResults, ResultQuery};
use crate::register::retries::{self, IssueTime, Issuer, KnownResults, Lookup, RetryRule};
use crate::register::update::{UpdateId, UpdateResult};

/// Stands for the current time in a lookup that has none. It leaves a history's retry window where it is.
const UNKNOWN_TIME: u64 = 0;

/// The state of a conditional write's earlier attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EarlierAttempts {
    Undecided,
    /// An earlier attempt's outcome is among the outcomes listed in the proposal.
    Listed,
    /// The history or a replica's cache has this result.
    Recorded(UpdateResult),
    /// An attempt may have been decided, but its result is gone, or a different request has its idempotency key.
    Forgotten,
}

/// The result of a request that a proposal decides for the first time.
pub(super) struct NewResult {
    pub(super) name: UpdateId,
    pub(super) issued: Option<IssueTime>,
    pub(super) fingerprint: Fingerprint,
    pub(super) verdict: UpdateResult,
}

impl CasWrite {
    /// Returns the name under which the history stores the result; `None` if the write is never retried.
    pub(super) fn history_name(&self) -> Option<UpdateId> {
        match self.session {
            None if self.earlier != PriorAttempt::None => Some(UpdateId { slot: self.id.0, sequence: 0 }),
            session => session,
        }
    }

    /// Whether the lists may have evicted an applied attempt of a write with an ETag. Such an attempt would have got
    /// the first stamp after one that it names. Other conditions leave no such trace.
    pub(super) fn is_older_than_lists(&self, latest: &Proposal) -> bool {
        let (PriorAttempt::Perhaps, CasCondition::OneOf(stamps)) = (self.earlier, &self.condition) else {
            return false;
        };
        !stamps.iter().all(|stamp| latest.remembers_from(next_stamp(*stamp)))
    }
}

impl Cas {
    /// Sets the current time if another node's clock confirms it. Only such a time may correct stored times.
    pub fn set_confirmed_time(&mut self, micros: Option<u64>) {
        self.confirmed_seconds = micros.map(micros_to_seconds);
    }

    /// Disables a safety rule. Only tests and the simulator may call it.
    pub fn disable_rule(&mut self, rule: RetryRule) {
        self.disabled_rule = Some(rule);
    }

    /// Returns the expiry time of the applied attempt's value, if it has a TTL and its result is still known.
    #[must_use]
    pub fn expires_at(&self) -> Option<u64> {
        let history = self.history_of(self.latest.as_ref()?, UNKNOWN_TIME);
        match self.known_results(&history).look_up(self.change.history_name()?, None) {
            Lookup::Found(verdict) => verdict.expires_at,
            _ => None,
        }
    }

    /// Takes the results that the replicas must cache, once a proposal is chosen.
    pub fn take_news(&mut self) -> Option<EvictedResults> {
        self.results_to_cache.take()
    }

    /// Returns the query for evicted results in the replicas' caches; `None` if the results at hand suffice.
    #[must_use]
    pub fn sought(&self, now_micros: u64) -> Option<ResultQuery> {
        let history = self.history_of(self.latest.as_ref()?, now_micros);
        let range = history.recently_evicted()?;
        let known = self.known_results(&history);

        // Only a request with a name, which is its idempotency key, can have a stored result.
        let updates = self.batch.iter().flat_map(|batch| &batch.updates).map(|update| (update.name, update.issued));
        let requests = updates.chain([(self.change.history_name(), self.change.issued)]);
        let named: Vec<_> = requests.filter_map(|(name, issued)| Some((name?, issued))).collect();
        if !named.iter().any(|(name, issued)| known.needs_more(*name, *issued)) {
            return None;
        }

        // The query must list every name, because a request that is missing from the reply is taken to be new.
        let slots = named.iter().map(|(name, _)| name.slot).collect();
        Some(ResultQuery { lineage: history.lineage, range, slots })
    }

    /// Sets the cached results that the replicas returned for [`Cas::sought`].
    pub fn set_recalled(&mut self, recalled: CachedResults) {
        self.recalled = recalled;
    }

    /// After `Outcome::Forgotten`, returns a verdict with [`UpdateResult::new_from`] if a later issue time would
    /// succeed.
    #[must_use]
    pub fn verdict_below_mark(&self) -> Option<UpdateResult> {
        match self.look_up_change(self.latest.as_ref()?) {
            Lookup::BelowMark(mark) if !self.may_be_applied() => Some(UpdateResult::below_mark(mark)),
            _ => None,
        }
    }

    /// After `Outcome::Forgotten`, returns whether a gap in the caches is the cause. It never is for a write with an
    /// ETag, which the proposal's lists decide.
    #[must_use]
    pub fn lacks_recent_results(&self) -> bool {
        let lookup = self.latest.as_ref().map(|latest| self.look_up_change(latest));
        lookup == Some(Lookup::NewSinceArrival { lacks_recent_results: true })
            && !matches!(self.change.condition, CasCondition::OneOf(_))
    }

    /// After `Outcome::Forgotten`, returns whether the idempotency key belongs to a different request.
    #[must_use]
    pub fn is_key_reused(&self) -> bool {
        self.latest.as_ref().is_some_and(|latest| self.is_key_reused_in(latest))
    }

    /// Whether a different request has used this write's idempotency key, according to either the outcomes that
    /// `latest` lists or its history. A write without a request digest cannot be compared, and never counts as reuse.
    pub(super) fn is_key_reused_in(&self, latest: &Proposal) -> bool {
        let is_disabled_by_test = self.disabled_rule == Some(RetryRule::Fingerprints);
        if self.fingerprint.digest == RequestDigest::UNKNOWN || is_disabled_by_test {
            return false;
        }

        // The lookup has no current time, so it leaves the retry window where it is.
        let history = self.history_of(latest, UNKNOWN_TIME);
        let is_reused = |name| self.known_results(&history).is_reused(name, self.fingerprint, self.confirmed_seconds);
        history.listed_digest(self.change.id).differs_from(self.fingerprint.digest)
            || self.change.history_name().is_some_and(is_reused)
    }

    /// Returns the history in a proposal, brought up to date with the current time.
    pub(super) fn history_of(&self, proposal: &Proposal, now_micros: u64) -> UpdateHistory {
        // A new history needs a random id, and the ballot's proposer number is random.
        let mut history = UpdateHistory::from_proposal(proposal, self.ballot.proposer);
        history.advance_window(micros_to_seconds(now_micros));
        if let Some(now) = self.confirmed_seconds {
            history.lower_future_times(now);
        }
        history
    }

    pub(super) fn known_results<'a>(&'a self, history: &'a UpdateHistory) -> KnownResults<'a> {
        let collected_until = retries::max_collected_issue_time(self.gc_horizon, self.confirmed_seconds);
        KnownResults { history, recalled: &self.recalled, collected_until, disabled_rule: self.disabled_rule }
    }

    fn look_up_change(&self, latest: &Proposal) -> Lookup {
        if self.time.is_none() {
            return Lookup::Untimed;
        }
        let Some(name) = self.change.history_name() else { return Lookup::Untimed };
        self.known_results(&self.history_of(latest, UNKNOWN_TIME)).look_up(name, self.change.issued)
    }

    /// Determines whether an earlier attempt of this write was decided, and whether its result is still known.
    pub(super) fn earlier_attempts(&self, latest: &Proposal) -> EarlierAttempts {
        // The result under this idempotency key is another request's, so this write can neither replay nor replace it.
        if self.is_key_reused_in(latest) {
            return EarlierAttempts::Forgotten;
        }
        if latest.outcome_of(self.change.id).is_some() {
            return EarlierAttempts::Listed;
        }

        let may_be_forgotten = match self.look_up_change(latest) {
            Lookup::Found(verdict) => return EarlierAttempts::Recorded(verdict),
            Lookup::New => false,
            // The client sent no issue time, so its earlier attempts can be of any age. An ETag shows how far back an
            // applied one would be. For other conditions, only the retry window is checked.
            Lookup::NewSinceArrival { lacks_recent_results } => match self.change.condition {
                CasCondition::OneOf(_) => self.change.is_older_than_lists(latest),
                CasCondition::Absent | CasCondition::Present => lacks_recent_results,
            },
            Lookup::Untimed => self.lists_may_lack_attempt(latest),
            // The result may have been evicted, or replaced by that of a later request in the same client session.
            Lookup::BelowMark(_) | Lookup::Superseded => true,
        };

        if may_be_forgotten || self.may_be_applied_later() {
            EarlierAttempts::Forgotten
        } else {
            EarlierAttempts::Undecided
        }
    }

    /// Whether an attempt may have been applied and then evicted from the proposal's lists.
    pub(super) fn lists_may_lack_attempt(&self, latest: &Proposal) -> bool {
        // A key's proposals are numbered from 1, and `latest.count` is the number of the latest.
        let first_attempt_number = match self.proposed {
            // The attempt of the node that did not reply may have been the key's very first proposal.
            None if self.change.earlier == PriorAttempt::Unanswered => Some(1),
            own_first_proposal => own_first_proposal,
        };
        let may_be_evicted =
            first_attempt_number.is_some_and(|number| number + self.retained_outcomes as u64 <= latest.count);
        // Tombstone GC may have removed the key's proposals altogether.
        let may_be_collected = self.gc_horizon_advanced;
        may_be_evicted || may_be_collected || self.change.is_older_than_lists(latest)
    }

    /// Whether an attempt on a node of an older release could be applied after this decision. It may wait for more
    /// writes than the lists hold. Then only its condition stops it, and only an ETag never matches again.
    fn may_be_applied_later(&self) -> bool {
        self.change.earlier == PriorAttempt::Unanswered && !matches!(self.change.condition, CasCondition::OneOf(_))
    }

    /// Gives `proposal` the history of its predecessor `latest`, and adds `verdict` if the write is newly decided. A
    /// proposer keeps a history only if [`Cas::set_time`] has given it a time to store.
    pub(super) fn record_change(
        &mut self,
        latest: &Proposal,
        proposal: &mut Proposal,
        verdict: Option<UpdateResult>,
        now_micros: u64,
    ) {
        if self.time.is_none() {
            return;
        }

        let mut history = self.history_of(latest, now_micros);
        let mut result = None;
        if let Some(verdict) = verdict {
            history.listed_digests.push((self.change.id, self.fingerprint.digest));
            // A refusal is recorded too, or a late retry of the refused write could still be applied.
            let are_refusals_dropped_by_test = self.disabled_rule == Some(RetryRule::RecordedRefusals);
            let is_recorded = verdict.ending.is_applied() || !are_refusals_dropped_by_test;
            if is_recorded && let Some(name) = self.change.history_name() {
                result = Some(NewResult { name, issued: self.change.issued, fingerprint: self.fingerprint, verdict });
            }
        }
        self.record_results(history, result.as_slice(), proposal, now_micros);
    }

    /// Adds `results` to `history` with their issue times, and stores it in `proposal`. The results that this evicts
    /// are kept for the replicas' caches.
    pub(super) fn record_results(
        &mut self,
        mut history: UpdateHistory,
        results: &[NewResult],
        proposal: &mut Proposal,
        now_micros: u64,
    ) {
        let proposed_at = self.time.unwrap_or(now_micros);
        let mut entries: Vec<HistoryEntry> = Vec::with_capacity(results.len());
        for &NewResult { name, issued, fingerprint, verdict } in results {
            let mut issued_at = match issued {
                // The client sent no issue time, so the retry window starts no earlier than the proposal.
                Some(IssueTime { seconds: arrival, issuer: Issuer::Arrival }) => {
                    arrival.max(micros_to_seconds(proposed_at))
                }
                Some(issued) => issued.seconds,
                None => {
                    history.note_untimed_request(micros_to_seconds(proposed_at));
                    micros_to_seconds(proposed_at)
                }
            };

            // A client session has one slot, so this entry replaces its previous one. It keeps the later issue time, or
            // a retry of the replaced request could look new once this entry is evicted.
            let earlier_in_batch = entries.iter().rfind(|other| other.name.slot == name.slot);
            let is_disabled_by_test = self.disabled_rule == Some(RetryRule::SessionKeepsTime);
            if !is_disabled_by_test && let Some(replaced) = earlier_in_batch.or_else(|| history.find(name.slot)) {
                issued_at = issued_at.max(replaced.seconds);
            }

            let verdict = fingerprint.stored_result(verdict, self.confirmed_seconds);
            // `history.record` assigns the serial.
            entries.push(HistoryEntry { name, serial: 0, seconds: issued_at, verdict, digest: fingerprint.digest });
        }

        self.evicted_results = history.record(&entries, micros_to_seconds(now_micros));
        history.store(proposal, proposed_at);
    }
}
