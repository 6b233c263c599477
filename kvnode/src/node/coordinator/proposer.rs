//! Drives one conditional write, or one batch of updates, against the replicas of its key.
//!
//! `protocol::register::cas` decides each step. The caller holds the key's `KeyGuard`.

use std::sync::Arc;

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Version, version_of};
use protocol::register::acceptor::{Ballot, OperationId, Proposal};
use protocol::register::cas::{Cas, CasOutcome, CasStep, CasWrite, PriorAttempt};
use protocol::register::replicas::ReplicaIndex;
use protocol::register::retries::RetryRule;
use protocol::register::update::{AtomicUpdate, UpdateResult, UpdateStatus};
use protocol::register::vote::VoteProgress;
use protocol::stamp::Stamp;
use tokio::sync::oneshot;

use super::contention::{Backoff, OnContention};
use super::deciding_vote::{self, AcceptOutcome};
use super::failure::Applied;
use super::flight::OperationContext;
use super::request::{self, RequestPayload, VersionedRecord};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::write::{self, WriteInput};
use super::{failure, forward, hedging, result_lookup, round_zero};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, UpdateReceipt, WriteReceipt};
use crate::peer::FailureKind;
use crate::peer::wire::update::QueuedWrite;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Maps each safeguard that `protocol` implements to its retry rule.
const RETRY_RULES: [(Safeguard, RetryRule); 6] = [
    (Safeguard::RecordedRefusals, RetryRule::RecordedRefusals),
    (Safeguard::SessionKeepsTime, RetryRule::SessionKeepsTime),
    (Safeguard::EvictionMark, RetryRule::EvictionMark),
    (Safeguard::ContiguousResults, RetryRule::ContiguousResults),
    (Safeguard::IssueHorizon, RetryRule::IssueHorizon),
    (Safeguard::Fingerprints, RetryRule::Fingerprints),
];

/// Builds the result of a write whose condition does not hold for `version`.
pub(super) fn not_met_result(coordinator: &Coordinator, route: &KeyRoute, version: Version) -> UpdateReceipt {
    let stamp = if clocks::is_live(&coordinator.members, version) { version.stamp } else { Stamp::ZERO };
    UpdateReceipt {
        verdict: UpdateResult::of(UpdateStatus::NotMet, stamp),
        wrote: forward::build_receipt(route, stamp, false, Vec::new()),
    }
}

/// Builds the result of an applied write, with its expiry time unless an earlier attempt may have set another.
fn applied_result(change: &CasWrite, stamp: Stamp, replaced: bool) -> UpdateResult {
    let expires_at = match &change.content {
        Content::Value(value) if change.earlier == PriorAttempt::None => value.expires_at,
        _ => None,
    };
    UpdateResult {
        expires_at,
        ..UpdateResult::of(if replaced { UpdateStatus::Replaced } else { UpdateStatus::Created }, stamp)
    }
}

/// Drives one conditional write or one batch of updates.
pub(super) struct Proposer {
    coordinator: Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    options: OperationOptions,
    on_contention: OnContention,
    has_proposed: bool,
    has_retried: bool,
    reads_of_all: u32,
    /// The replicas that granted the last vote.
    voters: Vec<ReplicaIndex>,
    /// The receipt of the last write.
    last_receipt: Option<WriteReceipt>,
    /// The most recent failure of a step.
    last_failure: Option<FailedOperation>,
}

impl Proposer {
    pub(super) fn new(
        coordinator: &Arc<Coordinator>,
        route: KeyRoute,
        key: Key,
        options: OperationOptions,
        on_contention: OnContention,
    ) -> Self {
        Self {
            coordinator: Arc::clone(coordinator),
            route,
            key,
            options,
            on_contention,
            has_proposed: false,
            has_retried: false,
            reads_of_all: 0,
            voters: Vec::new(),
            last_receipt: None,
            last_failure: None,
        }
    }

    /// Decides the writes of one turn, and returns their results in the same order. A lone conditional write is a plain
    /// compare-and-set. Anything else runs as a batch of updates.
    pub(super) async fn run_writes(&mut self, writes: Vec<QueuedWrite>) -> Result<Vec<UpdateReceipt>, FailedOperation> {
        if let [QueuedWrite::Change(change)] = writes.as_slice() {
            return Ok(vec![self.run_conditional_write(change).await?]);
        }
        let updates = writes.into_iter().map(|write| match write {
            QueuedWrite::Change(change) => change.into_update(),
            QueuedWrite::Update(update) => update,
        });
        self.run_batch(updates.collect()).await
    }

    /// Whether the writes took one undisturbed proposal, whose duration predicts that of the next.
    pub(super) fn was_typical(&self) -> bool {
        self.has_proposed && !self.has_retried
    }

    /// Decides one conditional write. A failed condition or a forgotten outcome is a verdict in the receipt, not an
    /// error.
    async fn run_conditional_write(&mut self, change: &CasWrite) -> Result<UpdateReceipt, FailedOperation> {
        let (mut cas, step) = Cas::start(change.clone(), self.ballot(), self.route.epoch.floor());
        match self.run(&mut cas, step).await? {
            CasOutcome::Applied { stamp, replaced } => {
                self.spread_over_zones(stamp).await?;
                let mut verdict = applied_result(change, stamp, replaced);
                // For a retry, the expiry time comes from the stored result of the attempt that was applied.
                verdict.expires_at = verdict.expires_at.or_else(|| cas.expires_at());
                Ok(UpdateReceipt { verdict, wrote: WriteReceipt { replaced, ..self.receipt(stamp) } })
            }
            CasOutcome::NotMet(version) => Ok(not_met_result(&self.coordinator, &self.route, version)),
            CasOutcome::Forgotten if cas.is_key_reused() => Ok(self.result_without_write(UpdateResult::KEY_REUSED)),
            CasOutcome::Forgotten if cas.lacks_recent_results() => {
                Ok(self.result_without_write(UpdateResult::RESULTS_MISSING))
            }
            CasOutcome::Forgotten | CasOutcome::Failed => {
                // The outcome of an earlier attempt is unknown. If the request is merely older than the retained
                // results, the verdict says from which issue time on a new request would succeed.
                let issued_too_early = cas.verdict_below_mark();
                let forgotten = UpdateResult::of(UpdateStatus::Forgotten, Stamp::ZERO);
                Ok(self.result_without_write(issued_too_early.unwrap_or(forgotten)))
            }
        }
    }

    /// Applies the updates in one proposal, and returns a receipt for each, in the same order.
    async fn run_batch(&mut self, updates: Vec<AtomicUpdate>) -> Result<Vec<UpdateReceipt>, FailedOperation> {
        let id = OperationId(rand::random());
        let (mut cas, step) = Cas::start_batch(updates, id, self.ballot(), self.route.epoch.floor());
        self.run(&mut cas, step).await?;
        // A batch has verdicts only if it succeeded. Otherwise its outcome is unknown, as after a timeout.
        let verdicts = cas.verdicts().ok_or_else(|| failure::timed_out(&self.route, Applied::Maybe))?;

        let applied_stamps = verdicts.iter().filter(|verdict| verdict.ending.is_applied()).map(|verdict| verdict.stamp);
        let newest_applied = applied_stamps.max();
        if let Some(stamp) = newest_applied {
            self.spread_over_zones(stamp).await?;
        }

        // The batch wrote at most one record, so all its receipts name the same replicas.
        let batch_receipt = self.receipt(newest_applied.unwrap_or_default());
        let receipts = verdicts.iter().map(|verdict| {
            let replaced = verdict.ending == UpdateStatus::Replaced;
            UpdateReceipt {
                verdict: *verdict,
                wrote: WriteReceipt { stamp: verdict.stamp, replaced, ..batch_receipt.clone() },
            }
        });
        Ok(receipts.collect())
    }

    fn ballot(&self) -> Ballot {
        Ballot { epoch: self.route.epoch_number(), round: clock::wall_micros(), proposer: rand::random() }
    }

    /// Gives `cas` its rules, its cluster and the time. Safeguards are off only in tests that prove them necessary.
    fn configure(&self, cas: &mut Cas) {
        for (safeguard, rule) in RETRY_RULES {
            if !safeguard.is_on() {
                cas.disable_rule(rule);
            }
        }

        cas.set_cluster(self.route.epoch.cluster());

        // A condition such as `If-Match: *` can hold again when the write is retried. `pin_name` retains the outcome of
        // such a write for longer, so that a late retry is not applied twice.
        cas.pin_name();

        // Stamps are tagged with the epoch, so that writes after a forced recovery do not reuse the ETags of lost ones.
        if Safeguard::EpochInEtags.is_on() {
            cas.tag_stamps();
        }
        cas.set_time(clocks::now_micros(&self.coordinator.members));
    }

    /// Returns the first step of a proposal that avoids a full prepare phase, if there is one. It reuses the ballot of
    /// the key's previous write, or else tries the lowest Paxos round, round 0.
    fn try_shortcut(&self, cas: &mut Cas) -> Option<CasStep> {
        let coordinator = &self.coordinator;
        if let Some(kept) = coordinator.key_queues.take_kept_ballot(&self.key) {
            result_lookup::set_cache_coverage(coordinator, cas, kept.proposal());
            return cas.resume(kept);
        }

        let proposer_number = round_zero::next_proposer_number(coordinator, &self.route)?;
        Some(cas.try_round_zero(proposer_number))
    }

    /// Runs the compare-and-set state machine. [`CasOutcome::Failed`] becomes an error.
    async fn run(&mut self, cas: &mut Cas, first: CasStep) -> Result<CasOutcome, FailedOperation> {
        debug_assert!(self.route.includes_self(), "only a replica of the key proposes");
        self.yield_if_contended(cas)?;

        self.configure(cas);
        // A ballot that needs no prepare, or the version on the local replica, may allow a cheaper start than `first`.
        let mut step = self.try_shortcut(cas).unwrap_or(first);
        if let Some(local_version) = self.own_version().await {
            step = cas.predict_first_step(local_version, clock::wall_micros()).unwrap_or(step);
        }

        let mut backoff = Backoff::new(clock::monotonic_now());
        loop {
            step = match step {
                CasStep::Done(outcome) => return self.finish(cas, outcome),
                _ if clock::monotonic_now() >= self.options.deadline => return Err(self.timeout_failure(cas)),
                CasStep::Read => self.read(cas).await,
                CasStep::Prepare(ballot) => self.prepare(cas, ballot).await,
                CasStep::Accept(ballot, proposal) => self.accept(cas, ballot, proposal).await,
                CasStep::Write(record) => {
                    let route = self.route.clone();
                    let key = self.key.clone();
                    let input = WriteInput::Chosen(record);
                    let written = write::coordinate_write(&self.coordinator, route, key, input, self.options).await;
                    self.on_written(cas, written)
                }
                CasStep::Pause => {
                    self.has_retried = true;
                    self.yield_if_contended(cas)?;
                    clock::sleep_until(backoff.next_attempt_at(clock::monotonic_now(), rand::random())).await;
                    self.follow_ring(cas);
                    // Rounds follow the wall clock, so the ballot must catch up with those that others began during the
                    // pause.
                    cas.raise_round(clock::wall_micros());
                    cas.retry()
                }
            };
        }
    }

    /// Returns the failure at the deadline. It counts responses only if a step was waiting for them.
    fn timeout_failure(&mut self, cas: &Cas) -> FailedOperation {
        let applied = Applied::maybe_if(cas.may_be_applied());
        match self.last_failure.take() {
            Some(failed) if failed.failure.kind == FailureKind::Deadline => failure::with_outcome(failed, applied),
            _ => failure::timed_out(&self.route, applied),
        }
    }

    /// Stops competing with another proposer, if the write allows that. The failure is `NotReplica`, because that makes
    /// this node forward the write to another replica.
    fn yield_if_contended(&self, cas: &Cas) -> Result<(), FailedOperation> {
        let is_contended = || self.coordinator.activities.is_contended(&self.key, clock::monotonic_now());
        if self.on_contention == OnContention::Yield && is_contended() {
            return Err(failure::from_kind(
                &self.route,
                FailureKind::NotReplica,
                Applied::maybe_if(cas.may_be_applied()),
            ));
        }
        Ok(())
    }

    /// Returns the key's version on this node, durable or not. The version only predicts a cheaper first step, so this
    /// returns `None` instead of waiting if the disk is known to be stuck or the read is not quick.
    async fn own_version(&self) -> Option<Version> {
        if self.coordinator.is_own_disk_slow(hedging::MAX_HEDGE_DELAY) {
            return None;
        }
        let (result_tx, result_rx) = oneshot::channel();
        let on_read = |result| drop(result_tx.send(result));
        self.coordinator.storage.read_latest_version(self.route.partition, &self.key, on_read);
        match clock::until(clock::monotonic_now() + hedging::MIN_HEDGE_DELAY, result_rx).await {
            Some(Ok(read)) => read.ok(),
            _ => None,
        }
    }

    /// Returns a time that has certainly passed, and gives it to `cas` if it is confirmed.
    fn read_clock(&self, cas: &mut Cas) -> u64 {
        let members = &self.coordinator.members;
        let confirmed = clocks::confirmed_micros(members);
        cas.set_confirmed_time(confirmed);
        confirmed.unwrap_or_else(|| clocks::time_lower_bound_micros(members))
    }

    /// Makes sure that the applied write with this stamp is in more than one zone before it is acknowledged. If an
    /// earlier attempt applied it, it is only known to be on a quorum, so the key's newest record is written again.
    async fn spread_over_zones(&self, stamp: Stamp) -> Result<(), FailedOperation> {
        let zones = self.route.zones();
        // If every replica has a zone of its own, any quorum spans zones. This proposer's own write has already waited
        // for a second zone.
        let has_distinct_zones = (1..zones.len()).all(|index| !zones[..index].contains(&zones[index]));
        let is_own_write = self.last_receipt.as_ref().is_some_and(|receipt| receipt.stamp == stamp);
        if has_distinct_zones || is_own_write {
            return Ok(());
        }

        let options = OperationOptions { consistency: Consistency::Quorum, ..self.options };
        let written = write::rewrite_newest(&self.coordinator, &self.route, &self.key, options).await;
        written.map(drop).map_err(|failed| failure::with_outcome(failed, Applied::Maybe))
    }

    /// Switches to the current epoch and its replicas, if this node is still one of them.
    fn follow_ring(&mut self, cas: &mut Cas) {
        if let Ok(route) = self.coordinator.route(&self.key)
            && route.includes_self()
        {
            cas.enter(route.epoch_number(), route.epoch.floor());
            self.route = route;
        }
    }

    /// Always a quorum outside the simulator, because only a quorum is sure to find the newest version.
    fn read_consistency(&self) -> Consistency {
        let has_prepared = !self.voters.is_empty();
        if has_prepared || Safeguard::KeptBallotReads.is_on() { Consistency::Quorum } else { Consistency::One }
    }

    async fn read(&mut self, cas: &mut Cas) -> CasStep {
        match self.read_with(self.read_consistency()).await {
            Ok(found) => self.on_read(cas, found).await,
            Err(failed) => self.on_failure(cas, failed),
        }
    }

    async fn read_with(&self, consistency: Consistency) -> Result<VersionedRecord, FailedOperation> {
        request::read(
            &self.coordinator,
            self.route.clone(),
            self.key.clone(),
            OperationOptions { consistency, ..self.options },
        )
        .await
    }

    /// Gives `cas` the result of a quorum read, fetches anything else that it needs, and returns the next step.
    async fn on_read(&mut self, cas: &mut Cas, (record, version): VersionedRecord) -> CasStep {
        let coordinator = &self.coordinator;
        let route = &self.route;
        let deadline = self.options.deadline;
        cas.set_record(record);
        let mut now = self.read_clock(cas);
        // To recognize a retry, `cas` may need earlier results that only the replicas' caches still have.
        let needs_cached_results = cas.sought(now).is_some();
        if needs_cached_results {
            result_lookup::look_up_results(coordinator, route, cas, now, deadline).await;
            now = self.read_clock(cas);
        }

        let step = cas.on_read(version, now);
        if step != CasStep::Pause {
            return step;
        }

        // A pause after a read means that the votes refer to a record that the quorum lacks, so all replicas are asked.
        let found = request::read_all_replicas(coordinator, route, &self.key, deadline, &mut self.reads_of_all).await;
        let Some((record, version)) = found else { return CasStep::Pause };
        cas.set_record(record);
        let now = self.read_clock(cas);
        cas.on_read_of_all(version, now)
    }

    /// Runs the prepare phase of Paxos, and returns the next step.
    async fn prepare(&mut self, cas: &mut Cas, ballot: Ballot) -> CasStep {
        let route = self.route.clone();
        let key = self.key.clone();
        let (progress, voters) =
            request::vote(&self.coordinator, route, key, RequestPayload::Ballot(ballot), self.options).await;

        // The zero ballot only probes whether the key has votes, so its failure is no sign of contention. It bypasses
        // `self.on_outbid`, and `cas` continues with a real ballot without a pause.
        let is_probe = ballot == Ballot::ZERO;
        let mut granted = match progress {
            VoteProgress::Granted(granted) => granted,
            VoteProgress::Outbid(promised) if is_probe => return cas.on_outbid(promised),
            VoteProgress::Failed(_) | VoteProgress::Pending if is_probe => return cas.on_outbid(Ballot::ZERO),
            VoteProgress::Outbid(promised) => return self.on_outbid(cas, promised),
            VoteProgress::Failed(failure) => {
                return self.on_failure(cas, request::to_operation_error(&self.route, failure));
            }
            // A vote is left pending only at shutdown.
            VoteProgress::Pending => return cas.on_failure(),
        };

        if is_probe && !round_zero::has_no_own_vote(&self.coordinator, &self.route, &self.key, &voters.replicas).await {
            return cas.on_outbid(Ballot::ZERO);
        }

        // Paxos must finish a proposal that was already accepted. Only the simulator drops it, to prove that.
        if !Safeguard::Reproposal.is_on() {
            granted.accepted = None;
        }
        if let Some(accepted) = &granted.accepted {
            result_lookup::set_cache_coverage(&self.coordinator, cas, &accepted.proposal);
        }
        self.voters = voters.replicas;
        let newest_version = granted.newest;
        let now = self.read_clock(cas);
        let step = cas.on_prepared(granted, now);

        // Promises that all report the same version are also a quorum read of it, which saves a round trip.
        let test_ignores_disagreement = || !Safeguard::AgreeingPromises.is_on();
        let is_quorum_read = voters.versions_agree || test_ignores_disagreement();
        if step == CasStep::Read
            && is_quorum_read
            && let Some(found) = self.read_from_promises(cas, newest_version).await
        {
            return self.on_read(cas, found).await;
        }
        step
    }

    /// Returns what a quorum read would, given the `version` that all promises reported; `None` if a real quorum read
    /// is needed. The value is fetched only if `cas` needs it, and from a single replica.
    async fn read_from_promises(&self, cas: &Cas, version: Version) -> Option<VersionedRecord> {
        // A real read fails if only this node's clock says that the value has expired, so it must not be skipped.
        if clocks::is_expiry_unconfirmed(&self.coordinator.members, version) {
            return None;
        }
        let must_fetch_value = cas.needs_value() && version.is_value;
        if !must_fetch_value {
            return Some((None, version));
        }

        let found = self.read_with(Consistency::One).await.ok();
        found.filter(|(record, _)| version_of(record.as_ref()) == version)
    }

    /// Runs the accept phase of Paxos, and returns the next step.
    async fn accept(&mut self, cas: &mut Cas, ballot: Ballot, proposal: Proposal) -> CasStep {
        // Earlier results that this proposal evicts go first, because its own vote may end without a result.
        result_lookup::replicate_results(&self.coordinator, &self.route, cas);

        self.has_proposed = true;
        let target = OperationContext::new(&self.coordinator, self.route.clone(), self.key.clone(), self.options);
        match deciding_vote::propose(target, ballot, proposal).await {
            AcceptOutcome::Decided(written) => {
                // The vote also wrote the record, so the write step that `on_chosen` returns is skipped.
                self.on_chosen(cas);
                self.on_written(cas, written)
            }
            AcceptOutcome::Voted(VoteProgress::Granted(_), voters) => {
                self.voters = voters.replicas;
                self.on_chosen(cas)
            }
            AcceptOutcome::Voted(VoteProgress::Outbid(promised), _) => self.on_outbid(cas, promised),
            AcceptOutcome::Voted(VoteProgress::Failed(failure), _) => {
                self.last_failure = Some(request::to_operation_error(&self.route, failure));
                if failure.may_be_applied { cas.on_failure() } else { cas.on_refused() }
            }
            // The vote ended without a result, as it does at shutdown.
            AcceptOutcome::Voted(VoteProgress::Pending, _) => cas.on_failure(),
        }
    }

    fn on_chosen(&self, cas: &mut Cas) -> CasStep {
        let step = cas.on_accepted();
        result_lookup::replicate_results(&self.coordinator, &self.route, cas);
        step
    }

    fn on_written(&mut self, cas: &mut Cas, written: Result<WriteReceipt, FailedOperation>) -> CasStep {
        match written {
            Ok(receipt) => {
                self.last_receipt = Some(receipt);
                cas.on_written()
            }
            Err(failed) => self.on_failure(cas, failed),
        }
    }

    /// Pauses even after a shortcut. Kept ballots are dropped when they are outbid, so the other proposer is active
    /// now.
    fn on_outbid(&self, cas: &mut Cas, promised: Ballot) -> CasStep {
        if Safeguard::ContendedKeys.is_on() {
            self.coordinator.activities.mark_contended(&self.key, clock::monotonic_now());
        }
        cas.on_outbid(promised);
        CasStep::Pause
    }

    fn on_failure(&mut self, cas: &mut Cas, failed: FailedOperation) -> CasStep {
        self.last_failure = Some(failed);
        cas.on_failure()
    }

    /// Turns the outcome `Failed`, with which nothing was applied, into the last failure of a step. After any other
    /// outcome the ballot is kept, so that the key's next write can skip the prepare phase.
    fn finish(&mut self, cas: &mut Cas, outcome: CasOutcome) -> Result<CasOutcome, FailedOperation> {
        if outcome == CasOutcome::Failed {
            let failed =
                self.last_failure.take().unwrap_or_else(|| failure::unreachable_replicas(&self.route, Applied::No));
            return Err(failure::with_outcome(failed, Applied::No));
        }
        if let Some(kept) = cas.take_kept() {
            self.coordinator.key_queues.keep_ballot(&self.key, kept);
        }
        Ok(outcome)
    }

    fn result_without_write(&self, verdict: UpdateResult) -> UpdateReceipt {
        UpdateReceipt { verdict, wrote: WriteReceipt { replaced: false, ..self.receipt(Stamp::ZERO) } }
    }

    /// Returns the receipt of the write with this stamp. Its `replaced` field is a placeholder, because only the caller
    /// knows whether the key had a value.
    fn receipt(&self, stamp: Stamp) -> WriteReceipt {
        if let Some(receipt) = &self.last_receipt
            && receipt.stamp == stamp
        {
            return receipt.clone();
        }

        // Another proposer wrote the record, so the receipt names the last voters, which know the write's outcome.
        let voter_names = self.voters.iter().filter_map(|replica| self.route.name(*replica)).collect();
        let replaced = false;
        forward::build_receipt(&self.route, stamp, replaced, voter_names)
    }
}
