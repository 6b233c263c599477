//! One conditional write (compare-and-set): test the condition on the newest record, and extend exactly that record.
//!
//! This is the Paxos proposer for [`super::acceptor`]. It returns the next step, which the caller runs as a
//! [read](super::get), a [vote](super::vote) or a [write](super::put) of the chosen record. A failed condition normally
//! costs only a read. Unfinished proposals of other proposers are completed first. Once a write is proposed, it is
//! reported as not applied only after another proposal has won; until then, and on a timeout, its outcome is unknown.
//! The caller supplies time and randomness.
//!
//! `batch` proposes updates instead of one write, and `shortcut` leaves out the prepare.
//! `results` recognizes retries, and `eviction` keeps the results that they need.

mod batch;
mod eviction;
mod results;
mod shortcut;

pub use self::shortcut::KeptBallot;

use self::batch::UpdateBatch;
use self::results::EarlierAttempts;
use super::super::id::{ClusterId, EpochNumber};
use super::super::record::{Content, Record, Version};
use super::super::stamp::Stamp;
use super::acceptor::{Ballot, OperationId, Proposal, RETAINED_OUTCOMES, RecordedOutcome};
use super::fingerprint::Fingerprint;
use super::gc_horizon::GcHorizon;
use super::history::EvictedResults;
use super::result_cache::CachedResults;
use super::retries::{self, IssueTime, Issuer, RetryRule};
use super::update::{UpdateId, UpdateResult, UpdateStatus};
use super::vote::MajorityReply;

/// The precondition of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasCondition {
    /// The key has no value (`If-None-Match: *`).
    Absent,
    /// The key has any value (`If-Match: *`).
    Present,
    /// The key has a value with one of these stamps (`If-Match`); at most [`CasCondition::MAX_STAMPS`].
    OneOf(Vec<Stamp>),
}

impl CasCondition {
    /// Maximum number of stamps in one condition. Clients send one, rarely two.
    pub const MAX_STAMPS: usize = 16;

    /// Whether `version` meets the condition at hybrid time `now_micros`.
    #[must_use]
    pub fn is_met_by(&self, version: Version, now_micros: u64) -> bool {
        let is_live = version.is_live(now_micros);
        match self {
            Self::Absent => !is_live,
            Self::Present => is_live,
            Self::OneOf(stamps) => is_live && stamps.contains(&version.stamp),
        }
    }
}

/// Whether the same write may have been attempted before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PriorAttempt {
    /// This is the first attempt.
    None,
    /// The write has an idempotency key, so it may be a retry.
    Perhaps,
    /// The write was just forwarded to another node, which did not reply. If its outcome was evicted, it is unknown.
    Unanswered,
}

/// The write and its condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CasWrite {
    /// The operation id, shared by all attempts of one write.
    pub id: OperationId,
    /// Whether an earlier attempt may exist. If so, its outcome is looked up first.
    pub earlier: PriorAttempt,
    pub condition: CasCondition,
    pub content: Content,
    /// `None` if the write is never retried, or came through an older release.
    pub issued: Option<IssueTime>,
    /// The session whose entry in the history takes the result. Without one, the write gets an entry of its own.
    pub session: Option<UpdateId>,
}

/// The next action that the caller must take for a conditional write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CasStep {
    /// Read the key as a quorum read does, then [`Cas::on_read`].
    Read,
    /// Prepare this ballot; then [`Cas::on_prepared`], [`Cas::on_outbid`] or [`Cas::on_failure`].
    Prepare(Ballot),
    /// Put this proposal to the vote; then [`Cas::on_accepted`], [`Cas::on_outbid`], [`Cas::on_failure`], or
    /// [`Cas::on_refused`] if certainly no replica has it.
    Accept(Ballot, Proposal),
    /// Write this record, which was chosen, to the replicas like a put; then [`Cas::on_written`] or
    /// [`Cas::on_failure`].
    Write(Record),
    /// Back off for a random time, then call [`Cas::retry`].
    Pause,
    Done(CasOutcome),
}

/// The result of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CasOutcome {
    Applied {
        /// The stamp of the new record.
        stamp: Stamp,
        /// Whether the key held a live value before the write.
        replaced: bool,
    },
    /// Not applied: this version failed the condition.
    NotMet(Version),
    /// Unknown: too many other writes followed, or may follow, for the outcome to be retained. Or the retained outcome
    /// is that of a different write with the same idempotency key.
    Forgotten,
    /// Not applied: a step reached too few replicas.
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ProposalPurpose {
    /// Applies this operation's write.
    Own,
    /// Completes the proposal of another proposer or an earlier attempt.
    Finish,
    /// Makes this operation's outcome final.
    Settle,
}

/// The proposer state of one conditional write.
#[derive(Debug)]
pub struct Cas {
    change: CasWrite,
    fingerprint: Fingerprint,
    ballot: Ballot,
    /// The GC horizon of the ballot's epoch.
    gc_horizon: GcHorizon,
    /// The GC horizon advanced after the first attempt, so that attempt's outcome may have been collected.
    gc_horizon_advanced: bool,
    /// The newest version known to a majority when the current ballot was prepared.
    newest: Version,
    /// The latest proposal known to a majority when the current ballot was prepared.
    latest: Option<Proposal>,
    /// The `Proposal::count` of this operation's first proposal; `None` until it has made one.
    proposed: Option<u64>,
    /// The value of `proposed` before the last proposal.
    proposed_before: Option<u64>,
    /// Whether a minority of the replicas may have accepted an attempt by this process or an earlier one.
    is_unsettled: bool,
    purpose: ProposalPurpose,
    /// Number of outcomes that proposals retain. Tests lower it to force evictions.
    retained_outcomes: usize,
    /// The base stamp for a key that has no record.
    origin: Stamp,
    /// Whether stamps are tagged so that they differ from those of lost writes; see [`Cas::tag_stamps`].
    tags_stamps: bool,
    /// Whether the write's outcome may be retained for longer; see [`Cas::pin_name`].
    pins_outcome: bool,
    /// The time to store in proposals, in microseconds; see [`Cas::set_time`].
    time: Option<u64>,
    /// The updates to propose instead of `change`.
    batch: Option<UpdateBatch>,
    /// The ballot that needs no prepare, until it is given up.
    shortcut: Option<Ballot>,
    kept_ballot: Option<KeptBallot>,
    /// Whether the condition held on the proposer's own replica.
    expects_match: bool,
    /// The results that the last proposal evicted from the history.
    evicted_results: Option<EvictedResults>,
    /// The results that the last proposal evicted from the history, once that proposal is chosen.
    results_to_cache: Option<EvictedResults>,
    /// The serials in this node's cache; `None` if the caller keeps no cache.
    cache_coverage: Option<CachedResults>,
    recalled: CachedResults,
    /// The result of an earlier attempt, which holds once the current proposal is chosen.
    replayed: Option<UpdateResult>,
    /// The current time, if another node's clock confirms it; see [`Cas::set_confirmed_time`].
    confirmed_seconds: Option<u32>,
    disabled_rule: Option<RetryRule>,
}

impl Cas {
    /// Starts a conditional write. `ballot` must be unused, and its round should be close to the wall clock.
    #[must_use]
    pub fn start(change: CasWrite, ballot: Ballot, gc_horizon: GcHorizon) -> (Self, CasStep) {
        Self::start_with(change, ballot, gc_horizon, RETAINED_OUTCOMES)
    }

    /// Like [`Cas::start`], but sets how many outcomes a proposal retains. Tests lower that to force evictions.
    pub(super) fn start_with(
        change: CasWrite,
        ballot: Ballot,
        gc_horizon: GcHorizon,
        retained_outcomes: usize,
    ) -> (Self, CasStep) {
        // An earlier attempt may itself have made the condition false, so a read alone cannot refuse a retry.
        let may_be_retry = change.earlier != PriorAttempt::None;
        let step = if may_be_retry { CasStep::Prepare(ballot) } else { CasStep::Read };

        let cas = Self {
            fingerprint: Fingerprint::of_write(&change),
            change,
            ballot,
            gc_horizon,
            gc_horizon_advanced: false,
            newest: Version::NONE,
            latest: None,
            proposed: None,
            proposed_before: None,
            is_unsettled: may_be_retry,
            purpose: ProposalPurpose::Own,
            retained_outcomes,
            origin: Stamp::ZERO,
            tags_stamps: false,
            pins_outcome: false,
            time: None,
            batch: None,
            shortcut: None,
            kept_ballot: None,
            expects_match: false,
            evicted_results: None,
            results_to_cache: None,
            cache_coverage: None,
            recalled: CachedResults::default(),
            replayed: None,
            confirmed_seconds: None,
            disabled_rule: None,
        };
        (cas, step)
    }

    /// Makes the stamps of created keys specific to a cluster without a GC horizon, as release 0.8.0 created them.
    ///
    /// All proposers of a cluster use the same origin: a proposal that lost must not have a higher stamp than the one
    /// that won. Its time is 0, so every plain write is still ordered after it.
    pub fn set_cluster(&mut self, cluster: ClusterId) {
        let bytes = cluster.bits().to_be_bytes();
        let writer = bytes.as_chunks().0.iter().fold(0, |writer, half| writer ^ u64::from_be_bytes(*half));
        self.origin = Stamp { time: 0, writer: writer.max(1), rmw: 0 };
    }

    /// Makes the stamp specific to the epoch of its ballot.
    ///
    /// A forced recovery, or a copy past a corrupt record, can lose the last writes of a key. Both happen in a new
    /// epoch, so the next writes do not get the stamps of the lost ones.
    pub fn tag_stamps(&mut self) {
        self.tags_stamps = true;
    }

    /// Retains this write's outcome for longer if it has an idempotency key and the condition `*`.
    ///
    /// Such a condition can hold again, and unlike an ETag it does not show how far back an earlier attempt would be.
    pub fn pin_name(&mut self) {
        let is_from_client = self.change.issued.is_none_or(|issued| issued.issuer != Issuer::NodeRetry);
        self.pins_outcome = is_from_client
            && self.change.earlier != PriorAttempt::None
            && !matches!(self.change.condition, CasCondition::OneOf(_));
    }

    /// Stores this time in proposals, along with the expiry time of a write that has an idempotency key. Shortcuts need
    /// it, because their ballots do not show how recent a vote is.
    pub fn set_time(&mut self, micros: u64) {
        self.time = Some(micros);
    }

    /// Whether the write may have been applied, or may still be, if it is abandoned now.
    #[must_use]
    pub fn may_be_applied(&self) -> bool {
        self.proposed.is_some()
    }

    /// Handles the result of [`CasStep::Read`]: the newest version, which is now on a quorum.
    pub fn on_read(&mut self, version: Version, now_micros: u64) -> CasStep {
        // The key's latest proposal is known only after a prepare or a shortcut. Until then, nothing can be proposed.
        let Some(latest) = self.latest.clone() else {
            let is_met = self.change.condition.is_met_by(version, now_micros);
            // A half-finished write could bring an expired value back, so that refusal needs a vote.
            let has_expired = version.ended_by(now_micros);
            return if is_met || has_expired {
                CasStep::Prepare(self.ballot)
            } else {
                CasStep::Done(CasOutcome::NotMet(version))
            };
        };

        if self.is_shortcut_stale(&latest, version) {
            return self.fall_back_to_prepare();
        }

        if version.stamp < latest.stamp
            && let Some(step) = self.recover_from_old_read(version, &latest)
        {
            return step;
        }

        if let Some(vote) = self.cache_before_evicting(&latest, now_micros) {
            return vote;
        }

        if self.batch.is_some() {
            return self.propose_batch(latest, version, now_micros);
        }
        self.decide_write(&latest, version, now_micros)
    }

    /// Confirms the result of an earlier attempt, or else proposes or refuses the write, given the `version` read.
    fn decide_write(&mut self, latest: &Proposal, version: Version, now_micros: u64) -> CasStep {
        let is_met = self.change.condition.is_met_by(version, now_micros);
        // A refusal needs a vote if a minority may have accepted an earlier attempt, or if a half-finished write could
        // bring an expired value back.
        let refusal_needs_vote = self.is_unsettled || version.ended_by(now_micros);

        match self.earlier_attempts(latest) {
            EarlierAttempts::Forgotten if self.shortcut.is_some() => self.fall_back_to_prepare(),
            EarlierAttempts::Forgotten => CasStep::Done(CasOutcome::Forgotten),
            EarlierAttempts::Listed => self.confirm_result(latest, None, now_micros),
            EarlierAttempts::Recorded(verdict) => self.confirm_result(latest, Some(verdict), now_micros),
            EarlierAttempts::Undecided if is_met => self.propose(version, now_micros),
            EarlierAttempts::Undecided if refusal_needs_vote => self.propose_refusal(latest, version, now_micros),
            EarlierAttempts::Undecided => CasStep::Done(CasOutcome::NotMet(version)),
        }
    }

    /// Handles a read that is older than the `latest` proposal, because it missed a replica or GC removed a tombstone.
    /// Returns `None` if the write can continue from that read.
    fn recover_from_old_read(&mut self, version: Version, latest: &Proposal) -> Option<CasStep> {
        let newest_at_prepare = self.newest;
        let found_no_record = version.stamp == Stamp::ZERO;
        // A proposer cannot know whether the replicas agreed to collect a tombstone, so it assumes that they did.
        let is_agreed = true;
        let may_be_collected = found_no_record && self.gc_horizon.may_collect(newest_at_prepare, is_agreed);
        if !may_be_collected {
            // The read missed the one replica with the newest record. The next ballot will find it, or its proposal.
            return Some(CasStep::Pause);
        }

        let prepare_saw_tombstone = latest.stamp <= newest_at_prepare.stamp;
        if prepare_saw_tombstone {
            // The tombstone is written again, because its stamp does not show whether the other replicas collected it
            // or never got it.
            self.latest = None;
            return Some(CasStep::Write(Record { stamp: newest_at_prepare.stamp, content: Content::Tombstone }));
        }
        None
    }

    /// Votes again on a proposal that has an earlier attempt's result, because only a minority may have accepted it.
    fn confirm_result(&mut self, latest: &Proposal, replayed: Option<UpdateResult>, now_micros: u64) -> CasStep {
        let mut proposal = Proposal { record: None, ..latest.clone() };
        self.record_change(latest, &mut proposal, None, now_micros);
        self.replayed = replayed;
        self.accept(ProposalPurpose::Settle, proposal)
    }

    /// Votes on a refusal, because a minority may have accepted another attempt, or another node may be running one.
    fn propose_refusal(&mut self, latest: &Proposal, version: Version, now_micros: u64) -> CasStep {
        let is_live = version.is_live(now_micros);
        let mut proposal = latest.refusing(self.change.id, version.stamp, is_live, self.retained_outcomes);
        let verdict = UpdateResult::of(UpdateStatus::NotMet, if is_live { version.stamp } else { Stamp::ZERO });
        self.record_change(latest, &mut proposal, Some(verdict), now_micros);
        self.accept(ProposalPurpose::Settle, proposal)
    }

    /// Handles a read of all replicas, made because [`Cas::on_read`] returned [`CasStep::Pause`].
    ///
    /// Votes can outlive their record if several stores are lost or corrupt. Waiting for that record would never end,
    /// so the write continues from what is left.
    pub fn on_read_of_all(&mut self, version: Version, now_micros: u64) -> CasStep {
        let newest = version.stamp.max(self.newest.stamp);
        if let Some(latest) = self.latest.take_if(|latest| latest.stamp > newest) {
            self.latest = Some(latest.without_writes_after(newest));
        }
        self.on_read(version, now_micros)
    }

    /// Continues after a majority has promised the ballot.
    pub fn on_prepared(&mut self, granted: MajorityReply, now_micros: u64) -> CasStep {
        self.newest = granted.newest;
        let latest = granted.accepted.map_or(Proposal::NONE, |accepted| accepted.proposal);
        let is_unwritten = latest.stamp > granted.newest.stamp;
        if is_unwritten && latest.record.is_some() {
            // An unfinished proposal is completed first. This node also takes over sending its results to the replicas'
            // caches, because its proposer may never learn that it was chosen.
            let history = self.history_of(&latest, now_micros);
            self.evicted_results =
                if history.recently_evicted().is_some() { Some(history.snapshot_for_caches()) } else { None };
            return self.accept(ProposalPurpose::Finish, latest);
        }

        let earlier = self.earlier_attempts(&latest);
        let must_read = self.batch.is_some() || self.uncached_results(&latest, now_micros).is_some();
        self.latest = Some(latest);
        // The read step also fetches the value for a batch, and any results that only the replicas' caches have.
        // Results that the caches lack are sent to them after that step.
        let needs_cached_results = || self.sought(now_micros).is_some();
        if must_read || needs_cached_results() {
            return CasStep::Read;
        }

        // A replica that copied its votes from another may know a proposal but lack its record. A read must then find
        // that record, because a write may not build on an older one.
        let can_skip_read = !is_unwritten && self.change.condition.is_met_by(granted.newest, now_micros);
        match earlier {
            EarlierAttempts::Forgotten => CasStep::Done(CasOutcome::Forgotten),
            EarlierAttempts::Undecided if can_skip_read => self.propose(granted.newest, now_micros),
            _ => CasStep::Read,
        }
    }

    /// Returns the stamp that a write on top of `current` builds on, and the stamp that the write gets.
    fn stamps_after(&self, current: Version, now_micros: u64) -> (Stamp, Stamp) {
        let base_stamp = if current.is_live(now_micros) {
            current.stamp
        } else {
            // Some replicas may hold a tombstone that others have collected. A base at or above the GC horizon orders
            // the write after any such tombstone. A key without a record starts from `origin`, the cluster's initial
            // stamp.
            let has_no_record = current.stamp == Stamp::ZERO;
            self.gc_horizon.base_of(if has_no_record { self.origin } else { current.stamp })
        };

        // Tagging a stamp with the epoch keeps it distinct from those of writes that were lost in an earlier epoch.
        let new_stamp =
            if self.tags_stamps { next_stamp_in_epoch(base_stamp, self.ballot.epoch) } else { next_stamp(base_stamp) };
        (base_stamp, new_stamp)
    }

    /// Proposes this operation's write on top of `base`, which meets its condition.
    fn propose(&mut self, base: Version, now_micros: u64) -> CasStep {
        // A write that outlives an expiring value may not skip the prepare, or it could bring an expired key back.
        if self.needs_promise(base, &self.change.content, now_micros) {
            return self.fall_back_to_prepare();
        }

        let latest = self.latest.take().unwrap_or(Proposal::NONE);
        let (_base_stamp, stamp) = self.stamps_after(base, now_micros);
        let record = Record { stamp, content: self.change.content.clone() };
        let expires_at = record.version().expires_at;
        let proposal = latest.followed_by(record, self.change.id, base.is_live(now_micros), self.retained_outcomes);
        // A pinned outcome is retained for longer, so that a late retry is not applied again.
        let mut proposal = if self.pins_outcome { proposal.pinning_last() } else { proposal };

        let ending = if base.is_live(now_micros) { UpdateStatus::Replaced } else { UpdateStatus::Created };
        let result = UpdateResult { expires_at, ..UpdateResult::of(ending, stamp) };
        self.record_change(&latest, &mut proposal, Some(result), now_micros);
        self.accept_own(proposal)
    }

    fn accept_own(&mut self, proposal: Proposal) -> CasStep {
        self.proposed_before = self.proposed;
        self.proposed.get_or_insert(proposal.count);
        self.is_unsettled = true;
        self.accept(ProposalPurpose::Own, proposal)
    }

    fn accept(&mut self, purpose: ProposalPurpose, proposal: Proposal) -> CasStep {
        self.purpose = purpose;
        self.kept_ballot = None;
        self.latest = Some(proposal.clone());
        CasStep::Accept(self.shortcut.unwrap_or(self.ballot), proposal)
    }

    /// Continues after a majority accepted the proposal, which is now chosen.
    pub fn on_accepted(&mut self) -> CasStep {
        // The results that the proposal evicted are now final, so the caller may send them to the replicas' caches.
        self.results_to_cache = self.evicted_results.take();

        let record = self.latest.as_ref().and_then(|latest| latest.record.clone());
        match (self.purpose, record) {
            (ProposalPurpose::Own | ProposalPurpose::Finish, Some(record)) => CasStep::Write(record),
            // The proposal only made an outcome final, so there is no record to write.
            _ => self.on_written(),
        }
    }

    /// Continues after the chosen record became durable on a quorum.
    pub fn on_written(&mut self) -> CasStep {
        // Without an outcome, the step only completed other work, and this operation is still to be decided.
        let Some(outcome) = self.outcome() else { return self.retry() };

        // The ballot is kept so that this node's next write of the key can skip the prepare. If this write skipped it
        // too, `shortcut` is the ballot that it used.
        let ballot = self.shortcut.unwrap_or(self.ballot);
        // GC may have dropped the results of requests that were issued up to this time.
        let collected_until = retries::max_collected_issue_time(self.gc_horizon, self.confirmed_seconds);
        self.kept_ballot = self.latest.clone().map(|latest| KeptBallot {
            ballot,
            collected_until,
            proposal: Proposal { record: None, ..latest },
        });
        CasStep::Done(outcome)
    }

    /// Returns this operation's outcome according to the latest proposal; `None` if that proposal does not decide it.
    fn outcome(&self) -> Option<CasOutcome> {
        let latest = self.latest.as_ref()?;
        let decided = if let Some(batch) = &self.batch {
            let (batch_outcome, _results) = batch.decided_in(latest)?;
            batch_outcome
        } else if let Some(UpdateResult { ending, stamp, .. }) = self.replayed {
            // This is the stored result of an earlier attempt. A refusal has a zero stamp if the key had no value.
            let found_value = ending != UpdateStatus::Created && stamp != Stamp::ZERO;
            RecordedOutcome { id: self.change.id, took_place: ending.is_applied(), stamp, found_value }
        } else if self.purpose == ProposalPurpose::Finish && self.is_key_reused_in(latest) {
            // The listed outcome belongs to a different request with the same idempotency key.
            return None;
        } else {
            latest.outcome_of(self.change.id)?
        };

        let RecordedOutcome { stamp, found_value, took_place, .. } = decided;
        Some(if took_place {
            CasOutcome::Applied { stamp, replaced: found_value }
        } else {
            CasOutcome::NotMet(Version { stamp, is_value: found_value, expires_at: None })
        })
    }

    /// Handles a rejection because another proposer prepared a higher ballot. Normally the write backs off; after a
    /// `shortcut` it starts its next attempt at once.
    pub fn on_outbid(&mut self, promised: Ballot) -> CasStep {
        self.ballot.round = self.ballot.round.max(promised.round);
        if self.shortcut.is_none() {
            return CasStep::Pause;
        }

        // This attempt skipped the prepare and used an old ballot, so the other proposer is most likely long done and
        // no backoff is needed. A write whose condition will probably fail starts with the cheaper read.
        let prepare = self.retry();
        if self.expects_vote() { prepare } else { CasStep::Read }
    }

    /// Handles a step that reached too few replicas. Fails if nothing was proposed, or else retries to learn the
    /// outcome.
    pub fn on_failure(&mut self) -> CasStep {
        if self.may_be_applied() { CasStep::Pause } else { CasStep::Done(CasOutcome::Failed) }
    }

    /// Handles a proposal that no replica accepted or will accept, as if it had never been made.
    pub fn on_refused(&mut self) -> CasStep {
        if self.purpose == ProposalPurpose::Own {
            self.proposed = self.proposed_before;
        }
        self.on_failure()
    }

    /// Sets the epoch and GC horizon for the next attempt, after a ring change.
    pub fn enter(&mut self, epoch: EpochNumber, gc_horizon: GcHorizon) {
        self.ballot.epoch = self.ballot.epoch.max(epoch);
        self.gc_horizon_advanced |= gc_horizon.in_force > self.gc_horizon.in_force && self.is_unsettled;
        self.gc_horizon = gc_horizon;
    }

    /// Starts the next attempt, after [`CasStep::Pause`].
    pub fn retry(&mut self) -> CasStep {
        self.ballot.round = self.ballot.round.saturating_add(1);
        self.fall_back_to_prepare()
    }

    /// Raises the round of the next ballot to the wall clock, from which other proposers take theirs.
    pub fn raise_round(&mut self, wall_micros: u64) {
        self.ballot.round = self.ballot.round.max(wall_micros);
    }
}

/// Returns the immediate successor of `base`, so that no put can get a stamp in between.
fn next_stamp(base: Stamp) -> Stamp {
    match (base.rmw.checked_add(1), base.writer.checked_add(1)) {
        (Some(rmw), _) => Stamp { rmw, ..base },
        (None, Some(writer)) => Stamp { writer, rmw: 0, ..base },
        (None, None) => Stamp { time: base.time.saturating_add(1), writer: 0, rmw: 0 },
    }
}

/// Returns the first stamp after `base` whose `rmw` has the epoch, modulo 4096, in its top 12 bits.
///
/// No put can get a stamp in between, because those have `rmw` 0 and a random writer.
fn next_stamp_in_epoch(base: Stamp, epoch: EpochNumber) -> Stamp {
    const COUNTER_BITS: u32 = 20;
    const MAX_COUNTER: u32 = (1 << COUNTER_BITS) - 1;
    const TAG_COUNT: u64 = 1 << (u32::BITS - COUNTER_BITS);

    // The first epoch has the tag 0, which gives the stamps of `next_stamp`.
    let tag = u32::try_from(epoch.0.saturating_sub(1) % TAG_COUNT).unwrap_or(0);
    let first_rmw = tag << COUNTER_BITS | 1;
    let last_rmw = tag << COUNTER_BITS | MAX_COUNTER;
    if base.rmw < last_rmw {
        return Stamp { rmw: first_rmw.max(base.rmw + 1), ..base };
    }
    // No `rmw` with this tag is left above the base, so carry into the writer.
    let with_next_writer = next_stamp(Stamp { rmw: u32::MAX, ..base });
    Stamp { rmw: first_rmw, ..with_next_writer }
}

#[cfg(test)]
mod tests;
