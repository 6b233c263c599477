//! Reads and votes against the replicas of a key, and the translation of their results for the API.
//!
//! Each runs a `protocol::register` state machine as a `flight`. It starts when the function is called, and the future
//! only waits for the result, which keeps the futures of callers small.

use std::sync::Arc;
use std::time::Instant;

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Version};
use protocol::register::acceptor::{Ballot, Proposal};
use protocol::register::get::{self, QuorumRead};
use protocol::register::replicas::{
    QuorumEvent, QuorumFailure, QuorumFailureKind, ReplicaIndex, ReplicaRequestKind, SendRequest,
};
use protocol::register::vote::{self, Vote};
use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest};
use tokio::sync::oneshot;

use super::failure::Applied;
use super::flight::{self, FlightAction, OperationContext, OperationMachine, Sends};
use super::outbox::{MessageSharing, Outbox};
use super::route::KeyRoute;
use super::state::Coordinator;
use super::{failure, hedging};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, ReadResult};
use crate::peer::{FailureKind, OperationFailure};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

/// The payload of a state machine's requests.
#[derive(Clone, Copy)]
pub(super) enum RequestPayload<'a> {
    /// The record to write, once there is one.
    Record(Option<&'a Record>),
    /// The ballot to prepare.
    Ballot(Ballot),
    /// The proposal to vote on.
    Proposal(Ballot, &'a Proposal),
}

/// Builds the full replica request of kind `ask`.
pub(super) fn build_replica_request(
    ask: ReplicaRequestKind,
    route: &KeyRoute,
    key: &Key,
    payload: RequestPayload<'_>,
) -> ReplicaRequest {
    let partition = route.partition;
    let key = key.clone();
    match (ask, payload) {
        (ReplicaRequestKind::Write, RequestPayload::Record(Some(record))) => {
            ReplicaRequest::Write { partition, key, record: record.clone() }
        }
        (ReplicaRequestKind::Prepare, RequestPayload::Ballot(ballot)) => {
            ReplicaRequest::Prepare { partition, key, ballot }
        }
        (ReplicaRequestKind::Accept, RequestPayload::Proposal(ballot, proposal)) => {
            ReplicaRequest::Accept { partition, key, ballot, proposal: proposal.clone() }
        }
        (ReplicaRequestKind::Read, _) => ReplicaRequest::Read { partition, key },
        (ReplicaRequestKind::LatestVersion, _) => ReplicaRequest::LatestVersion { partition, key },
        // A machine asks for a write only once it has a record. Reading the version is a harmless fallback.
        (
            ReplicaRequestKind::ReadVersion
            | ReplicaRequestKind::Write
            | ReplicaRequestKind::Offer
            | ReplicaRequestKind::Prepare
            | ReplicaRequestKind::Accept,
            _,
        ) => ReplicaRequest::ReadVersion { partition, key },
    }
}

/// The raw record of a key (also a tombstone), and its [version](Get::version).
pub(super) type VersionedRecord = (Option<Record>, Version);

struct ReadOperation {
    machine: QuorumRead,
    progress: get::ReadProgress,
    result_tx: oneshot::Sender<Result<VersionedRecord, FailedOperation>>,
    sharing: MessageSharing,
    /// Whether this is the second attempt, which prefers replicas with full disks.
    is_repeated: bool,
}

impl ReadOperation {
    /// Repeats a read whose write-back was refused by full disks, and asks the full replicas first. A failed write may
    /// have left a newer value on a minority. The full replicas form a quorum without that value, so they need no
    /// write-back, and a new read from any quorum is linearizable.
    fn repeat_on_full_replicas(
        self,
        OperationContext { coordinator, route, key, options, .. }: &OperationContext,
        outbox: &mut Outbox,
    ) {
        let route = route.preferring(|node| coordinator.replica.is_disk_full(node));
        let mut sends = Sends::new();
        // Unlike the first read, this one ignores the GC horizon: using it needs hedging, which a repeated read lacks.
        let machine = QuorumRead::start(route.participants(), options.consistency, &mut sends);
        let sharing = self.sharing;
        let reader = Self { machine, progress: get::ReadProgress::Pending, is_repeated: true, ..self };
        flight::start(OperationContext::new(coordinator, route, key.clone(), *options), reader, sends, sharing, outbox);
    }
}

impl OperationMachine for ReadOperation {
    const ORIGIN: WriteOrigin = WriteOrigin::Repair;
    const HEDGES_VALUE: bool = true;

    fn on_event(&mut self, event: QuorumEvent, _target: &OperationContext, sends: &mut Sends) -> FlightAction {
        self.progress = self.machine.on_event(event, sends);
        if matches!(self.progress, get::ReadProgress::Pending) { FlightAction::Wait } else { FlightAction::Finish }
    }

    fn request(&self, send: SendRequest, target: &OperationContext) -> ReplicaRequest {
        build_replica_request(send.ask, &target.route, &target.key, RequestPayload::Record(self.machine.record()))
    }

    fn may_hedge(&self) -> bool {
        !self.is_repeated
    }

    /// Sends the read's result to the caller, which may have stopped waiting, or repeats the read once.
    fn finish(self, target: &OperationContext, outbox: &mut Outbox) {
        let OperationContext { coordinator, route, options, .. } = target;
        let (record, repaired) = match self.progress {
            // The value did not fit into a shared message. Dropping `result_tx` makes the caller read it again.
            get::ReadProgress::Pending => return,
            get::ReadProgress::Done { record, repaired } => (record, repaired),
            // Replicas with full disks refused the read repair. If they agree and form a quorum, a read of only those
            // replicas needs no repair.
            get::ReadProgress::Failed(QuorumFailure {
                kind: QuorumFailureKind::Refused(ReplicaRefusal::DiskFull),
                ..
            }) if !self.is_repeated && Safeguard::ReadFromFullReplicas.is_on() => {
                return self.repeat_on_full_replicas(target, outbox);
            }
            get::ReadProgress::Failed(failure) => {
                return drop(self.result_tx.send(Err(to_operation_error(route, failure))));
            }
        };

        if repaired {
            coordinator.metrics.read_repairs.inc();
        }

        let version = self.machine.version(record.as_ref());
        if let Some(record) = &record {
            coordinator.replica.observe(record.stamp);
            // The value looks expired, but too few peers' clocks are known to be sure. The read fails as retryable,
            // because a peer's clock is measured within a round trip of connecting.
            if options.consistency != Consistency::One && clocks::is_expiry_unconfirmed(&coordinator.members, version) {
                return drop(self.result_tx.send(Err(failure::unreachable_replicas(route, Applied::No))));
            }
        }

        drop(self.result_tx.send(Ok((record, version))));
    }
}

/// Starts a read, and leaves its first requests in `outbox`. If a batch's shared reply has no room for the value, the
/// channel closes without a result, and the caller must read the key on its own.
pub(super) fn start_read(
    target: OperationContext,
    sharing: MessageSharing,
    outbox: &mut Outbox,
) -> oneshot::Receiver<Result<VersionedRecord, FailedOperation>> {
    let (result_tx, result_rx) = oneshot::channel();
    let mut sends = Sends::new();
    let mut machine = QuorumRead::start(target.route.participants(), target.options.consistency, &mut sends);
    // The horizon keeps read repair from writing back the tombstones that GC is dropping.
    if Safeguard::ReadsSpareGc.is_on() {
        machine = machine.with_gc_horizon(target.route.epoch.floor());
    }
    let reader =
        ReadOperation { machine, progress: get::ReadProgress::Pending, result_tx, sharing, is_repeated: false };
    flight::start(target, reader, sends, sharing, outbox);
    result_rx
}

/// Reads a key as coordinator.
pub(super) fn read(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    options: OperationOptions,
) -> impl Future<Output = Result<VersionedRecord, FailedOperation>> + use<> {
    let shutdown_failure = failure::timed_out(&route, Applied::No);
    let mut outbox = Outbox::new();
    let result_rx =
        start_read(OperationContext::new(coordinator, route, key, options), MessageSharing::Never, &mut outbox);
    coordinator.links.send(outbox);
    async move { result_rx.await.unwrap_or(Err(shutdown_failure)) }
}

/// Searches all replicas for a record that Paxos accepted but a quorum read did not find; `None` if the read fails.
///
/// If a replica is silent, another Paxos round finds the record sooner than waiting would. The timeout therefore starts
/// short, and doubles with each call for the same operation. `earlier_reads` counts those calls.
pub(super) async fn read_all_replicas(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: &Key,
    deadline: Instant,
    earlier_reads: &mut u32,
) -> Option<VersionedRecord> {
    const MAX_DOUBLINGS: u32 = 5;
    let timeout = hedging::MAX_HEDGE_DELAY * (1 << (*earlier_reads).min(MAX_DOUBLINGS));
    *earlier_reads += 1;
    let options =
        OperationOptions { consistency: Consistency::All, deadline: deadline.min(clock::monotonic_now() + timeout) };
    read(coordinator, route.clone(), key.clone(), options).await.ok()
}

/// Whether a read found an expired value, which only `expired` may report as gone.
pub(super) fn needs_settling(coordinator: &Coordinator, version: Version, options: OperationOptions) -> bool {
    options.consistency != Consistency::One && version.is_value && !clocks::is_live(&coordinator.members, version)
}

/// The replicas that granted a vote.
#[derive(Default)]
pub(super) struct Voters {
    pub(super) replicas: Vec<ReplicaIndex>,
    /// Whether all promises reported the same version; see [`Vote::versions_agree`].
    pub(super) versions_agree: bool,
}

/// Returns when an outbid vote stops waiting for the other replicas; `None` if the event is not an `Outbid`.
pub(super) fn outbid_deadline(event: &QuorumEvent, target: &OperationContext) -> Option<Instant> {
    let is_outbid = matches!(event, QuorumEvent::Reply { reply: ReplicaReply::Outbid { .. }, .. })
        && Safeguard::OutbidVotesEnd.is_on();
    is_outbid.then(|| clock::monotonic_now() + target.hedge_delay().unwrap_or_default())
}

struct VoteOperation {
    machine: Vote,
    request: ReplicaRequest,
    progress: vote::VoteProgress,
    result_tx: oneshot::Sender<(vote::VoteProgress, Voters)>,
}

impl OperationMachine for VoteOperation {
    const ORIGIN: WriteOrigin = WriteOrigin::Client;

    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, _sends: &mut Sends) -> FlightAction {
        let give_up_at = outbid_deadline(&event, target);
        self.progress = self.machine.on_event(event);
        if self.progress != vote::VoteProgress::Pending {
            return FlightAction::Finish;
        }

        // Once a replica has outbid the vote, the others get only a short time to reply. `on_wake` then gives up.
        let Some(give_up_at) = give_up_at else { return FlightAction::Wait };
        let asks_if_key_has_votes = matches!(self.request, ReplicaRequest::Prepare { ballot: Ballot::ZERO, .. });
        if asks_if_key_has_votes {
            // The zero ballot is outbid by any earlier vote. One replica has such a vote, so the others probably do
            // too, and this vote gives up at once.
            return self.on_wake(give_up_at, target);
        }
        FlightAction::WakeAt(give_up_at)
    }

    fn on_wake(&mut self, _now: Instant, target: &OperationContext) -> FlightAction {
        self.on_event(QuorumEvent::Hedge, target, &mut Sends::new())
    }

    fn request(&self, _send: SendRequest, _target: &OperationContext) -> ReplicaRequest {
        self.request.clone()
    }

    fn may_hedge(&self) -> bool {
        false
    }

    fn finish(self, _target: &OperationContext, _outbox: &mut Outbox) {
        let voters =
            Voters { replicas: self.machine.voters().collect(), versions_agree: self.machine.versions_agree() };
        drop(self.result_tx.send((self.progress, voters)));
    }
}

/// Runs a prepare or an accept. Returns the result, which is `Pending` only at shutdown, and the replicas that agreed.
pub(super) fn vote(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    payload: RequestPayload<'_>,
    options: OperationOptions,
) -> impl Future<Output = (vote::VoteProgress, Voters)> + use<> {
    let ask = if matches!(payload, RequestPayload::Ballot(_)) {
        ReplicaRequestKind::Prepare
    } else {
        ReplicaRequestKind::Accept
    };
    let (result_tx, result_rx) = oneshot::channel();
    let mut sends = Sends::new();
    let mut outbox = Outbox::new();
    let machine = Vote::start(route.participants(), ask, &mut sends);
    let request = build_replica_request(ask, &route, &key, payload);

    let record = if let RequestPayload::Proposal(_, proposal) = payload { proposal.record.as_ref() } else { None };
    let stores_value = record.is_some_and(|record| record.version().is_value);
    // A value that too few replicas have space for fails at once, without a vote. A delete is still allowed.
    if stores_value && let Some(failure) = coordinator.disk_full_failure(&route, Consistency::Quorum) {
        drop(result_tx.send((vote::VoteProgress::Failed(failure), Voters::default())));
    } else {
        let voter = VoteOperation { machine, request, progress: vote::VoteProgress::Pending, result_tx };
        flight::start(
            OperationContext::new(coordinator, route, key, options),
            voter,
            sends,
            MessageSharing::Allowed,
            &mut outbox,
        );
        coordinator.schedule.defer(outbox);
    }

    async move { result_rx.await.unwrap_or((vote::VoteProgress::Pending, Voters::default())) }
}

/// Converts a quorum failure to the error that the API reports.
pub(super) fn to_operation_error(route: &KeyRoute, failure: QuorumFailure) -> FailedOperation {
    let kind = match failure.kind {
        QuorumFailureKind::Unreachable => FailureKind::QuorumUnavailable,
        QuorumFailureKind::Deadline => FailureKind::Deadline,
        QuorumFailureKind::Refused(ReplicaRefusal::Overloaded) => FailureKind::Overloaded,
        QuorumFailureKind::Refused(ReplicaRefusal::DiskFull) => FailureKind::DiskFull,
        QuorumFailureKind::Refused(ReplicaRefusal::StoreFailed) => FailureKind::StoreFailed,
        // `Expired` comes before the real deadline only from a replica that has yet to see this node's clock change.
        QuorumFailureKind::Refused(
            ReplicaRefusal::WrongEpoch { .. }
            | ReplicaRefusal::NotReplica
            | ReplicaRefusal::Rebuilding
            | ReplicaRefusal::Expired,
        ) => FailureKind::QuorumUnavailable,
    };

    let saturating_u8 = |count: usize| u8::try_from(count).unwrap_or(u8::MAX);
    FailedOperation {
        failure: OperationFailure {
            kind,
            may_be_applied: failure.may_be_applied,
            required: saturating_u8(failure.required),
            received: saturating_u8(failure.received),
        },
        epoch: route.epoch_number(),
        partition: Some(route.partition),
        replicas_total: route.preference().len(),
    }
}

/// Converts a record to the client's read result, hiding tombstones and expired values.
pub(super) fn to_read_result(
    coordinator: &Coordinator,
    route_epoch: protocol::id::EpochNumber,
    record: Option<Record>,
) -> ReadResult {
    let live = record.filter(|record| clocks::is_live(&coordinator.members, record.version()));
    let value = live.and_then(|record| match record.content {
        Content::Value(value) => Some((record.stamp, value)),
        Content::Tombstone => None,
    });
    ReadResult { value, epoch: route_epoch }
}
