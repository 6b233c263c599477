//! Chooses the replica that proposes a conditional write or an update, and tries the next one if it fails or is silent.
//!
//! A replica proposes its own requests. Other nodes, and all nodes while the key is contended, forward them to the
//! first responsive replica in the ring's table, so that they usually pick the same one. Correctness never depends on
//! that: votes keep proposers apart, and every attempt has the same idempotency key and issue time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::register::acceptor::OperationId;
use protocol::register::cas::PriorAttempt;
use protocol::register::replicas::{QuorumFailure, QuorumFailureKind};
use protocol::register::retries::{EARLIEST_SECONDS, IssueTime, Issuer};
use protocol::register::update::UpdateId;

use super::contention::{ActiveRequest, OnContention};
use super::failure::Applied;
use super::handover::{self, HandoverResult};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::{dispatch, failure, request};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, UpdateReceipt};
use crate::peer::wire::update::QueuedWrite;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How long no work is forwarded to a replica that did not respond to some.
const SILENT_PROPOSER_BACKOFF: Duration = Duration::from_secs(2);
/// With longer syncs, a healthy proposer can take longer than the hedge delay.
const SLOW_SYNC: Duration = Duration::from_millis(15);

/// Returns an issue time from this node's clock. It is too early if the time is unknown, which [`submit`] corrects.
pub(super) fn current_issue_time(coordinator: &Coordinator, issuer: Issuer) -> IssueTime {
    let seconds = u32::try_from(clocks::time_lower_bound_micros(&coordinator.members) / 1_000_000).unwrap_or(u32::MAX);
    IssueTime { seconds: seconds.max(EARLIEST_SECONDS), issuer }
}

/// Has a replica propose a client's work. Retries briefly while too few replicas can be reached.
pub(super) async fn submit(
    coordinator: &Arc<Coordinator>,
    key: &Key,
    work: QueuedWrite,
    options: OperationOptions,
) -> Result<UpdateReceipt, FailedOperation> {
    let began = clock::monotonic_now();
    let active = coordinator.activities.start(key, coordinator.id, began);
    let mut submission = Submission { coordinator, key, active, work, options, may_be_applied: false };
    submission.ensure_idempotency_key();

    loop {
        let result = submission.try_replicas().await;
        // If the work was refused only because this node gave it too early an issue time, it is sent again at once.
        if let Ok(receipt) = &result
            && submission.raise_issue_time(receipt)
        {
            continue;
        }

        if !dispatch::should_retry(coordinator, &result, began, options) {
            return result.map_err(|mut failed| {
                failed.failure.may_be_applied |= submission.may_be_applied;
                failed
            });
        }
        clock::sleep(dispatch::RETRY_DELAY).await;
    }
}

/// A client's conditional write or update, on the node that received it.
struct Submission<'a> {
    coordinator: &'a Arc<Coordinator>,
    key: &'a Key,
    active: ActiveRequest<'a>,
    work: QueuedWrite,
    options: OperationOptions,
    /// Whether an attempt whose result is not known may take effect.
    may_be_applied: bool,
}

impl Submission<'_> {
    /// Asks one replica after another to propose the work, until one returns a result. If none does, whether an attempt
    /// may still take effect is left in `self.may_be_applied`, not in the returned failure.
    async fn try_replicas(&mut self) -> Result<UpdateReceipt, FailedOperation> {
        let coordinator = self.coordinator;
        let key = self.key;
        let options = self.options;
        let route = coordinator.route(key)?;
        let proposers = self.proposers(&route);

        let mut attempts = FuturesUnordered::new();
        let mut last_failure = failure::unreachable_replicas(&route, Applied::No);
        for (index, &(node, on_contention)) in proposers.iter().enumerate() {
            if self.may_be_applied {
                self.mark_as_retry();
            }
            debug_assert!(self.work.issued().is_some(), "only work with an issue time may reach several proposers");

            let sent_at = clock::monotonic_now();
            let attempt = handover::send(coordinator, (&route, key), (node, on_contention), self.work.clone(), options);
            // Earlier attempts stay in the set, because a silent proposer may still be the first to apply the write.
            attempts.push(attempt.map(move |result| (index, result)));

            let next_proposer = proposers.get(index + 1).map(|(next, _)| *next);
            let may_hedge = self.may_hedge(node, next_proposer);
            let response = await_proposers(coordinator, &proposers, &mut attempts, index);
            let result =
                if may_hedge { self.await_unless_silent(&route, node, response).await } else { response.await };

            match result {
                HandoverResult::Finished(result) => {
                    return result.inspect(|_| self.active.note_result(node, sent_at, clock::monotonic_now()));
                }
                HandoverResult::Declined(failed) => {
                    self.may_be_applied |= failed.failure.may_be_applied;
                    // The shared idempotency key makes a retry safe, but the caller retries only what is "not applied".
                    last_failure = failure::with_outcome(failed, Applied::No);
                }
                HandoverResult::NotStarted => {}
                HandoverResult::Lost => self.may_be_applied = true,
            }
        }

        Err(last_failure)
    }

    /// Hedging asks the next replica too if a peer stays silent, so that a stalled peer cannot use up the deadline.
    /// Only tests turn it off.
    fn may_hedge(&self, proposer: NodeId, next_proposer: Option<NodeId>) -> bool {
        let is_peer = proposer != self.coordinator.id;
        is_peer && next_proposer.is_some_and(|next| self.coordinator.reaches(next)) && Safeguard::ForwardHedging.is_on()
    }

    /// Returns the replicas in the order in which they are tried: responsive ones, then silent ones, then unreachable
    /// ones.
    fn proposers(&self, route: &KeyRoute) -> Vec<(NodeId, OnContention)> {
        let coordinator = self.coordinator;
        let mut proposers: Vec<_> = route.nodes().iter().map(|node| (*node, OnContention::Retry)).collect();
        proposers.sort_by_cached_key(|(node, _)| {
            let is_unreachable = !coordinator.reaches(*node);
            // A peer that has asked for a vote on this key since it fell silent is evidently working again.
            let is_silent = coordinator.silent_proposers.contains(*node) && !self.active.is_proposed_by(*node);
            (is_unreachable, is_silent)
        });

        // A replica first tries an uncontended key itself, which saves forwarding the work. That extra attempt yields
        // to any competing proposer, so this node also keeps its usual place in the list.
        let is_later_replica = proposers.iter().skip(1).any(|(node, _)| *node == coordinator.id);
        if is_later_replica && !coordinator.activities.is_contended(self.key, clock::monotonic_now()) {
            proposers.insert(0, (coordinator.id, OnContention::Yield));
        }
        proposers
    }

    /// Waits for a peer's result while the peer makes progress on the key, so that a long queue is not abandoned.
    /// If the peer falls silent, later requests avoid it, and the result is `Lost`: the work may still take effect.
    async fn await_unless_silent(
        &self,
        route: &KeyRoute,
        peer: NodeId,
        result: impl Future<Output = HandoverResult>,
    ) -> HandoverResult {
        if let Either::Left((result, _)) = select(pin!(result), pin!(self.await_silence(route, peer))).await {
            return result;
        }

        self.coordinator.silent_proposers.insert(peer, SILENT_PROPOSER_BACKOFF);
        self.active.note_silence(peer);
        self.coordinator.metrics.hedged.inc();
        HandoverResult::Lost
    }

    /// Returns when the peer seems to have stopped working on the key.
    async fn await_silence(&self, route: &KeyRoute, peer: NodeId) {
        let delay = self.coordinator.forward_delay(route);
        let sent_at = clock::monotonic_now();
        let mut check_at = sent_at + delay;
        loop {
            clock::sleep_until(check_at).await;
            let hedge_at = self.active.hedge_at(peer, sent_at, delay);
            // Progress of the peer on this key postpones the check.
            if hedge_at > check_at {
                check_at = hedge_at;
                continue;
            }

            let is_own_disk_fast = self.coordinator.storage.sync_duration() < SLOW_SYNC;
            if is_own_disk_fast {
                return;
            }

            // This node's disk is slow, so the peer's probably is too. A second proposer would only compete with the
            // peer and slow both down, so the wait continues for as long as the peer responds at all.
            check_at = clock::monotonic_now() + delay;
            if !handover::responds(self.coordinator, peer, check_at).await {
                return;
            }
        }
    }

    /// Gives work without an idempotency key one of this node's.
    fn ensure_idempotency_key(&mut self) {
        if self.work.issued().is_none() {
            self.set_idempotency_key(self.active.name());
            self.work.set_issued(Some(current_issue_time(self.coordinator, Issuer::Node)));
        }
    }

    /// Sets the key by which proposers recognize a retry of this work.
    fn set_idempotency_key(&mut self, idempotency_key: UpdateId) {
        match &mut self.work {
            QueuedWrite::Change(change) => {
                // A conditional write carries its idempotency key in `session`, and also needs a unique operation id.
                change.id = OperationId(rand::random());
                change.session = Some(idempotency_key);
            }
            QueuedWrite::Update(update) => update.name = Some(idempotency_key),
        }
    }

    /// A deliberately wrong variant for the simulator: hides the earlier attempts from the next proposer.
    fn rename_at_random(&mut self) {
        self.set_idempotency_key(UpdateId { slot: rand::random(), sequence: 0 });
    }

    /// Marks the work as possibly applied already, so that the next proposer looks for an earlier attempt's result.
    fn mark_as_retry(&mut self) {
        // All attempts must share one idempotency key, or the write could be applied twice. Only the test that proves
        // this takes the branch.
        if !Safeguard::HedgeKeepsName.is_on() {
            self.rename_at_random();
        }

        // Of all issuers, only `Node` promises the proposer that no other attempt can take effect.
        if let Some(issued) = self.work.issued()
            && issued.issuer == Issuer::Node
        {
            self.work.set_issued(Some(IssueTime { issuer: Issuer::NodeRetry, ..issued }));
        }
        if let QueuedWrite::Change(change) = &mut self.work {
            change.earlier = PriorAttempt::Perhaps;
        }
    }

    /// Raises the work's issue time if the proposer refused it as too old to rule out an earlier attempt. Such a
    /// refusal names the earliest time that is acceptable. Returns whether the time rose, so that a retry can succeed.
    fn raise_issue_time(&mut self, receipt: &UpdateReceipt) -> bool {
        let Some(issued) = self.work.issued() else { return false };
        // The time must stay if another attempt with it can take effect, be it the client's or this node's.
        if issued.issuer == Issuer::Client || self.may_be_applied {
            return false;
        }
        let Some(earliest_accepted) = receipt.verdict.new_from() else { return false };

        self.work.set_issued(Some(IssueTime { seconds: earliest_accepted, ..issued }));
        earliest_accepted > issued.seconds
    }
}

/// Returns the result that [`await_attempt_result`] selects. If it comes from an earlier proposer, that replica no
/// longer counts as silent, because sending later work elsewhere would only make proposers compete.
async fn await_proposers(
    coordinator: &Coordinator,
    proposers: &[(NodeId, OnContention)],
    attempts: &mut FuturesUnordered<impl Future<Output = (usize, HandoverResult)>>,
    latest: usize,
) -> HandoverResult {
    let (responder_index, result) = await_attempt_result(attempts, latest).await;
    if responder_index < latest {
        let (responder, _) = proposers[responder_index];
        coordinator.silent_proposers.remove(responder);
    }
    result
}

/// Returns the index and result of the attempt `latest`, or of an earlier attempt that applied the write first.
async fn await_attempt_result(
    attempts: &mut FuturesUnordered<impl Future<Output = (usize, HandoverResult)>>,
    latest: usize,
) -> (usize, HandoverResult) {
    while let Some((index, result)) = attempts.next().await {
        if index == latest {
            return (index, result);
        }

        // The failure or refusal of an earlier attempt is ignored, because a later attempt may still apply the write.
        let HandoverResult::Finished(Ok(receipt)) = &result else { continue };
        let test_accepts_refusals = || !Safeguard::HedgedRefusals.is_on();
        if receipt.verdict.ending.is_applied() || test_accepts_refusals() {
            return (index, result);
        }
    }
    (latest, HandoverResult::Lost)
}

/// Whether the included replicas are in at least two zones.
fn spans_two_zones(route: &KeyRoute, is_included: impl Fn(NodeId) -> bool) -> bool {
    let mut replicas = route.nodes().iter().zip(route.zones()).filter(|(node, _)| is_included(**node));
    let Some((_, first_zone)) = replicas.next() else { return false };
    replicas.any(|(_, zone)| zone != first_zone)
}

impl Coordinator {
    /// Refuses a write before it is queued if the reachable replicas are too few, or all in one of several zones. Such
    /// a write could win its vote but not be stored, and would block the key's queue until its deadline.
    pub(super) fn check_reachable(&self, route: &KeyRoute, consistency: Consistency) -> Result<(), FailedOperation> {
        // The check is skipped only by the test that proves it necessary.
        if !Safeguard::RefusalBeforeQueue.is_on() {
            return Ok(());
        }

        let required = consistency.required(route.epoch.replica_count());
        let reachable = route.epoch.copies_among(route.partition, |node| self.reaches(node.id));
        let needs_two_zones = required >= 2 && spans_two_zones(route, |_| true);
        let reaches_enough_zones = !needs_two_zones || spans_two_zones(route, |node| self.reaches(node));
        if reachable >= required && reaches_enough_zones {
            return Ok(());
        }
        Err(request::to_operation_error(
            route,
            QuorumFailure {
                kind: QuorumFailureKind::Unreachable,
                may_be_applied: false,
                required,
                received: reachable,
            },
        ))
    }
}
