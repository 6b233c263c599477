//! Coordinates a write, and stores hints for the replicas that missed it.
//!
//! The write is a `flight`, so it completes even if the client disconnects. If the ring changes during the write, the
//! same record is sent again under the new epoch.
//!
//! A client's write at quorum is a *put*. It reaches the peers before this node's own disk, carries its deadline, and is
//! reported to them once it has settled. So it takes effect soon or never, even if this node fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Value, Version};
use protocol::register::put::{QuorumWrite, WriteProgress};
use protocol::register::replicas::{
    QuorumEvent, QuorumFailure, QuorumFailureKind, ReplicaIndex, ReplicaRequestKind, SendRequest,
};
use protocol::register::{OfferVerdict, ReplicaRefusal, ReplicaReply, ReplicaRequest};
use protocol::stamp::Stamp;
use tokio::sync::oneshot;

use super::failure::{self, Applied};
use super::flight::{self, FlightAction, OperationContext, OperationMachine, Sends};
use super::offers::{LATE_MARGIN, UNRELIABLE_DURATION};
use super::outbox::{MessageSharing, Outbox};
use super::request::{self, RequestPayload, build_replica_request, to_operation_error};
use super::route::KeyRoute;
use super::state::Coordinator;
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, PutValue, WriteReceipt};
use crate::node::replica::fence;
use crate::peer::{FailureKind, OperationFailure};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

/// How long to retry a write that a rebuilding replica refused.
const REBUILD_RETRY_WINDOW: Duration = Duration::from_secs(1);
/// The delay before a refused write is retried.
const REFUSAL_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The content to write: a value with an absolute expiry time, or `None` for a tombstone.
pub(super) type WriteContent = Option<Value>;

/// Converts a client's value to its stored form. The TTL becomes an expiry time on this node's wall clock.
pub(super) fn to_stored_value(coordinator: &Coordinator, value: PutValue) -> Result<Value, FailedOperation> {
    let expires_at = value.ttl.map(|ttl| expiry_from_ttl(coordinator, ttl)).transpose()?;
    Ok(Value { bytes: value.bytes, content_type: value.content_type, expires_at })
}

/// Returns the expiry time of a value written now. Fails unless another node confirms this node's clock.
pub(super) fn expiry_from_ttl(coordinator: &Coordinator, ttl: Duration) -> Result<u64, FailedOperation> {
    let Some(now_micros) = clocks::confirmed_micros(&coordinator.members) else {
        let kind = FailureKind::WrongClock;
        let failure = OperationFailure { kind, may_be_applied: false, required: 0, received: 0 };
        return Err(FailedOperation {
            failure,
            epoch: coordinator.replica.epoch_number(),
            partition: None,
            replicas_total: 0,
        });
    };
    Ok(now_micros.saturating_add(u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)))
}

/// The input of a write.
pub(super) enum WriteInput {
    /// A client's write, still without a stamp.
    New(WriteContent),
    /// The record of a conditional write that was chosen by vote.
    Chosen(Record),
    /// A value of a backup, with its stamp from `protocol::register::restored`. If the key has another record, the write
    /// fails as not applied.
    Restored(Stamp, Value),
}

/// Writes a key as coordinator. The write starts at once, and the future only waits for its result.
pub(super) fn coordinate_write(
    coordinator: &Arc<Coordinator>,
    route: KeyRoute,
    key: Key,
    input: WriteInput,
    options: OperationOptions,
) -> impl Future<Output = Result<WriteReceipt, FailedOperation>> + use<> {
    // The channel closes without a result only when the process is going down.
    let (result_tx, result_rx) = oneshot::channel();
    let shutdown_failure = failure::timed_out(&route, Applied::Maybe);
    write_with_callback(OperationContext::new(coordinator, route, key, options), input, move |result| {
        drop(result_tx.send(result));
    });
    async move { result_rx.await.unwrap_or(Err(shutdown_failure)) }
}

/// A callback for the result of a write. It runs on any thread and must not block.
pub(super) trait WriteCallback: FnOnce(Result<WriteReceipt, FailedOperation>) + Send + 'static {}

impl<F: FnOnce(Result<WriteReceipt, FailedOperation>) + Send + 'static> WriteCallback for F {}

/// Starts a write that shares its messages with the others of this turn of the event loop.
pub(super) fn write_with_callback(target: OperationContext, input: WriteInput, on_result: impl WriteCallback) {
    let schedule = Arc::clone(&target.coordinator.schedule);
    let mut outbox = Outbox::new();
    start(target, input, on_result, &mut outbox);
    schedule.defer(outbox);
}

/// Starts a write, and leaves its first requests in the outbox.
pub(super) fn start(target: OperationContext, input: WriteInput, on_result: impl WriteCallback, outbox: &mut Outbox) {
    let route = &target.route;
    let consistency = target.options.consistency;
    let stores_new_value = matches!(input, WriteInput::New(Some(_)) | WriteInput::Restored(..));
    if stores_new_value && let Some(failure) = target.coordinator.disk_full_failure(route, consistency) {
        return on_result(Err(to_operation_error(route, failure)));
    }

    // A chosen record won a Paxos vote and has its stamp. The content of a new write is kept until it gets one.
    let mut sends = Sends::new();
    let (mut writer, progress) = match input {
        WriteInput::New(value) => {
            let kind = WriteKind::without_vote(&target);
            let (machine, progress) = start_machine(&target, kind, &mut sends);
            let mut writer = WriteOperation::new(machine, kind, on_result);
            writer.content = Some(value.map_or(Content::Tombstone, Content::Value));
            (writer, progress)
        }
        WriteInput::Restored(stamp, value) => {
            // An offer would be stored before the key is known to be absent, so this write takes both rounds.
            let kind = WriteKind::without_vote(&target);
            let (machine, progress) = QuorumWrite::start(route.participants(), route.zones(), consistency, &mut sends);
            let mut writer = WriteOperation::new(kind.order_replicas(machine, route), kind, on_result);
            writer.content = Some(Content::Value(value));
            writer.restored_stamp = Some(stamp).filter(|_| Safeguard::RestoredBelowClients.is_on());
            (writer, progress)
        }
        WriteInput::Chosen(record) => {
            let machine = QuorumWrite::of_chosen(route.participants(), route.zones(), consistency);
            let mut writer = WriteOperation::new(machine, WriteKind::Chosen, on_result);
            let progress = writer.send_record(record, &target, &mut sends);
            (writer, progress)
        }
    };
    writer.advance(progress, &target, &mut sends);
    flight::start(target, writer, sends, MessageSharing::Allowed, outbox);
}

/// Starts the machine of a client's write.
fn start_machine(target: &OperationContext, kind: WriteKind, sends: &mut Sends) -> (QuorumWrite, WriteProgress) {
    let route = &target.route;
    let (participants, zones, consistency) = (route.participants(), route.zones(), target.options.consistency);
    if consistency == Consistency::One && !route.includes_self() {
        // This node's clock has not seen the key's earlier stamps, so one replica is asked for its version first.
        return (QuorumWrite::start_after_one_version(participants, zones, sends), WriteProgress::Pending);
    }
    if let Some(own) = begin_offer(target) {
        return (QuorumWrite::start_with_offer(participants, zones, consistency, own, sends), WriteProgress::Pending);
    }
    let (machine, progress) = QuorumWrite::start(participants, zones, consistency, sends);
    (kind.order_replicas(machine, route), progress)
}

/// Returns this node's replica if the write is to be offered, and then marks its key.
fn begin_offer(
    OperationContext { coordinator, route, key, options, started_at, .. }: &OperationContext,
) -> Option<ReplicaIndex> {
    let own = route.own_replica()?;
    let is_possible = QuorumWrite::can_offer(route.participants(), options.consistency)
        && route.is_healthy
        && route.peers().all(|peer| !coordinator.unreliable_peers.contains(peer))
        && Safeguard::OwnCopyLast.is_on();
    let is_quiet = || coordinator.busy_keys.begin_offer(key, *started_at) || !Safeguard::NoOffersOnBusyKeys.is_on();
    (is_possible && is_quiet()).then_some(own)
}

/// Reads the key's newest record and writes it again, so that an applied write is on as many replicas and zones as
/// `options` require. Returns `None` if the key has no record.
pub(super) async fn rewrite_newest(
    coordinator: &Arc<Coordinator>,
    route: &KeyRoute,
    key: &Key,
    options: OperationOptions,
) -> Result<Option<WriteReceipt>, FailedOperation> {
    let quorum = OperationOptions { consistency: Consistency::Quorum, ..options };
    let (Some(record), _) = request::read(coordinator, route.clone(), key.clone(), quorum).await? else {
        return Ok(None);
    };
    coordinate_write(coordinator, route.clone(), key.clone(), WriteInput::Chosen(record), options).await.map(Some)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteKind {
    /// A client's write to a quorum of at least three replicas.
    Put,
    /// A vote chose the record. It is valid only in this epoch, because a later one may choose differently.
    Chosen,
    Other,
}

impl WriteKind {
    fn without_vote(OperationContext { route, options, .. }: &OperationContext) -> Self {
        // With fewer than three replicas, no quorum is left to miss a put while one node is down.
        let is_put = options.consistency != Consistency::One && route.participants().copies() >= 3;
        if is_put { Self::Put } else { Self::Other }
    }

    fn order_replicas(self, machine: QuorumWrite, route: &KeyRoute) -> QuorumWrite {
        if self == Self::Put && Safeguard::OwnCopyLast.is_on() {
            machine.with_peers_first(route.own_replica())
        } else {
            machine
        }
    }
}

struct WriteOperation<A> {
    machine: QuorumWrite,
    kind: WriteKind,
    /// The content to write; `None` once the record is stamped.
    content: Option<Content>,
    /// The stamp that the content must get, if it is from a backup.
    restored_stamp: Option<Stamp>,
    /// The callback for the write's result; `None` once the result is delivered.
    on_result: Option<A>,
    /// Whether the key is marked as having an offer in flight.
    has_marked_key: bool,
    /// The deadline on this node's wall clock, as of the time when the record was sent.
    until_micros: u64,
    /// The version that the record replaces, if it was also sent under an earlier epoch.
    replaced_before: Option<Version>,
    /// The refusal that makes the write wait. If it is still set in `finish`, the write restarts.
    passing_refusal: Option<QuorumFailure>,
}

impl<A: WriteCallback> WriteOperation<A> {
    fn new(machine: QuorumWrite, kind: WriteKind, on_result: A) -> Self {
        Self {
            has_marked_key: machine.will_offer(),
            machine,
            kind,
            content: None,
            restored_stamp: None,
            on_result: Some(on_result),
            until_micros: 0,
            replaced_before: None,
            passing_refusal: None,
        }
    }

    fn send_record(&mut self, record: Record, target: &OperationContext, sends: &mut Sends) -> WriteProgress {
        if self.kind == WriteKind::Put {
            self.until_micros = clocks::wall_micros_at(target.options.deadline);
        }
        self.machine.write(record, |replica| target.coordinator.can_send_to(&target.route, replica), sends)
    }

    /// Stamps the content above `highest`, and sends it.
    fn stamp_and_send(&mut self, highest: Version, target: &OperationContext, sends: &mut Sends) -> WriteProgress {
        let OperationContext { coordinator, route, key, .. } = target;
        let content = match (self.content.take(), self.machine.record()) {
            (Some(content), _) => content,
            (None, Some(refused_offer)) => {
                coordinator.busy_keys.mark_busy(key, clock::monotonic_now());
                coordinator.settled_puts.insert(route.peers(), refused_offer.stamp);
                refused_offer.content.clone()
            }
            (None, None) => unreachable!("a write keeps its content until it has a record"),
        };

        let test_ignores_version = self.machine.will_offer() && !Safeguard::OffersAboveOwnVersion.is_on();
        let highest = if test_ignores_version { Version::NONE } else { highest };
        let lower_bound = highest.stamp.max(route.epoch.floor().new_stamp_lower_bound());
        let stamp = self.restored_stamp.unwrap_or_else(|| coordinator.replica.issue_stamp(lower_bound));
        self.send_record(Record { stamp, content }, target, sends)
    }

    /// Acts on the machine's progress: stamps and sends the record once the key's highest version is known, and
    /// responds to the client once the write has succeeded or failed.
    fn advance(&mut self, mut progress: WriteProgress, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        if let WriteProgress::NeedStamp { highest } = progress {
            // Only a vote can decide whether another record still counts. This failure hands the create back.
            if self.restored_stamp.is_some_and(|own| highest.stamp != Stamp::ZERO && highest.stamp != own) {
                self.reply(Err(failure::unreachable_replicas(&target.route, Applied::No)), target);
                return FlightAction::Finish;
            }
            progress = self.stamp_and_send(highest, target, sends);
        }

        // After a ring change, a record that has its stamp is sent again. A record that Paxos chose is not, because the
        // next epoch may choose another.
        let may_resend = self.machine.record().is_some() && self.kind != WriteKind::Chosen;
        match progress {
            WriteProgress::Pending | WriteProgress::NeedStamp { .. } => {}
            WriteProgress::Done => return self.succeed(target),
            WriteProgress::Failed(failure) if is_passing_refusal(failure) && may_resend => {
                self.passing_refusal = Some(failure);
                return FlightAction::WakeAt(clock::monotonic_now() + REFUSAL_RETRY_DELAY);
            }
            WriteProgress::Failed(failure) => self.fail(failure, target),
        }
        self.wait_or_finish()
    }

    /// Delivers the receipt. If a peer of a put has yet to reply, a timer checks whether it is late.
    fn succeed(&mut self, target: &OperationContext) -> FlightAction {
        let OperationContext { coordinator, route, .. } = target;
        let replaced = self.replaced_before.unwrap_or(self.machine.replaced_version());
        // A restored value can only have met itself, from an earlier attempt.
        let had_value = self.restored_stamp.is_none() && clocks::is_live(&coordinator.members, replaced);
        let receipt = build_receipt(route, &self.machine, had_value);
        let stamp = receipt.stamp;
        self.reply(Ok(receipt), target);
        if self.kind != WriteKind::Put {
            return self.wait_or_finish();
        }

        coordinator.settled_puts.insert(route.peers(), stamp);
        if self.machine.outstanding().any(|replica| !route.is_self(replica)) {
            return FlightAction::WakeAt(clock::monotonic_now() + LATE_MARGIN);
        }
        self.wait_or_finish()
    }

    /// Distrusts the peers whose replies are outstanding.
    fn distrust_outstanding(&self, target: &OperationContext) {
        self.machine.outstanding().for_each(|replica| distrust(target, replica));
    }

    fn wait_or_finish(&self) -> FlightAction {
        if self.machine.is_settled() && self.passing_refusal.is_none() {
            FlightAction::Finish
        } else {
            FlightAction::Wait
        }
    }

    /// Delivers the write's result at most once. The client may have disconnected.
    fn reply(&mut self, result: Result<WriteReceipt, FailedOperation>, target: &OperationContext) {
        if std::mem::take(&mut self.has_marked_key) {
            target.coordinator.busy_keys.end_offer(&target.key);
        }
        if let Some(on_result) = self.on_result.take() {
            on_result(result);
        }
    }

    fn fail(&mut self, failure: QuorumFailure, target: &OperationContext) {
        self.passing_refusal = None;
        let may_be_applied = failure.may_be_applied || self.replaced_before.is_some();
        self.reply(Err(to_operation_error(&target.route, QuorumFailure { may_be_applied, ..failure })), target);
    }

    /// Sends the same record under the current epoch. Only acknowledgements of that epoch count.
    fn restart(mut self, record: Record, previous: &OperationContext, outbox: &mut Outbox) {
        debug_assert!(self.kind != WriteKind::Chosen, "a chosen record is valid only in the epoch of its vote");

        let route = previous.coordinator.route(&previous.key).ok();
        // Below the GC horizon, a newer tombstone may already be collected, and resending would resurrect the key. A
        // restored record is never above the horizon, so it is not sent in the epoch that opens the ring.
        let Some(route) = route.filter(|route| !route.epoch.floor().has_passed(record.stamp)) else {
            return self.reply(Err(failure::timed_out(&previous.route, Applied::Maybe)), previous);
        };

        let mut target = OperationContext::new(&previous.coordinator, route, previous.key.clone(), previous.options);
        target.started_at = previous.started_at;
        self.replaced_before.get_or_insert(self.machine.replaced_version());
        self.passing_refusal = None;

        // The record keeps its stamp, so the write skips the round that reads versions, just as for a chosen record.
        let route = &target.route;
        let machine = QuorumWrite::of_chosen(route.participants(), route.zones(), target.options.consistency);
        self.machine = self.kind.order_replicas(machine, route);
        let mut sends = Sends::new();
        let progress = self.send_record(record, &target, &mut sends);
        self.advance(progress, &target, &mut sends);
        flight::start(target, self, sends, MessageSharing::Allowed, outbox);
    }
}

impl<A: WriteCallback> OperationMachine for WriteOperation<A> {
    const ORIGIN: WriteOrigin = WriteOrigin::Client;

    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        match event {
            QuorumEvent::Deadline => {
                self.distrust_outstanding(target);
                // A write that times out while it waits reports the refusal that made it wait. The client gets only one
                // response, so the timeout that the machine reports below does not reach it.
                if let Some(failure) = self.passing_refusal {
                    self.fail(failure, target);
                }
            }
            QuorumEvent::Unreached { from, .. } | QuorumEvent::Reply { from, reply: ReplicaReply::Refused(_), .. } => {
                distrust(target, from);
            }
            QuorumEvent::Reply {
                from, reply: ReplicaReply::Offered { verdict: OfferVerdict::Superseded, .. }, ..
            } if !Safeguard::BothRefusals.is_on() => {
                // A deliberate fault for the simulator: the other peer counts as having stored nothing.
                let other = self.machine.outstanding().find(|other| *other != from && !target.route.is_self(*other));
                if let Some(from) = other {
                    let ask = ReplicaRequestKind::Offer;
                    self.machine.on_event(QuorumEvent::Unreached { from, ask, may_have_acted: false }, sends);
                }
            }
            QuorumEvent::Reply { .. } | QuorumEvent::Hedge => {}
        }
        let progress = self.machine.on_event(event, sends);
        self.advance(progress, target, sends)
    }

    /// Notes the late peers of a successful write. A refused one waits while this node lacks the replica's epoch, fails
    /// if the replica has been rebuilding for too long, and restarts otherwise.
    fn on_wake(&mut self, now: Instant, target: &OperationContext) -> FlightAction {
        let Some(failure) = self.passing_refusal else {
            self.distrust_outstanding(target);
            return self.wait_or_finish();
        };
        match failure.kind {
            QuorumFailureKind::Refused(ReplicaRefusal::WrongEpoch { current })
                if target.coordinator.replica.epoch_number() < current =>
            {
                FlightAction::WakeAt(now + REFUSAL_RETRY_DELAY)
            }
            QuorumFailureKind::Refused(ReplicaRefusal::Rebuilding)
                if now >= target.started_at + REBUILD_RETRY_WINDOW =>
            {
                self.fail(failure, target);
                self.wait_or_finish()
            }
            // The refusal is still set, so `finish` restarts the write.
            _ => FlightAction::Finish,
        }
    }

    fn request(&self, SendRequest { to, ask }: SendRequest, target: &OperationContext) -> ReplicaRequest {
        let OperationContext { route, key, .. } = target;
        let is_offer = ask == ReplicaRequestKind::Offer;
        let is_put_to_peer = self.kind == WriteKind::Put && ask == ReplicaRequestKind::Write && !route.is_self(to);
        match self.machine.record() {
            Some(record) if is_offer || is_put_to_peer => ReplicaRequest::Put {
                partition: route.partition,
                key: key.clone(),
                record: record.clone(),
                until: self.until_micros,
                is_offer,
            },
            record => build_replica_request(ask, route, key, RequestPayload::Record(record)),
        }
    }

    /// Only round 1 can hedge, because round 2 goes to all replicas.
    fn may_hedge(&self) -> bool {
        self.content.is_some()
    }

    /// Restarts a write that was refused for a passing cause, or else stores hints for the replicas that missed it.
    fn finish(self, target: &OperationContext, outbox: &mut Outbox) {
        if self.passing_refusal.is_some()
            && let Some(record) = self.machine.record().cloned()
        {
            return self.restart(record, target, outbox);
        }

        // If Paxos chose the record but no replica stored it, the next epoch may choose another one. A hint must not
        // bring the abandoned record back.
        let may_be_abandoned = self.kind == WriteKind::Chosen && self.machine.acknowledged().next().is_none();
        if !may_be_abandoned {
            store_hints(target, &self.machine);
        }
    }
}

/// Whether replicas refused because the ring is being changed, or because this node's clock was just set back.
fn is_passing_refusal(failure: QuorumFailure) -> bool {
    use ReplicaRefusal::{Expired, Rebuilding, WrongEpoch};
    matches!(failure.kind, QuorumFailureKind::Refused(WrongEpoch { .. } | Rebuilding | Expired))
}

/// Sends a replica no offers for [`UNRELIABLE_DURATION`].
fn distrust(OperationContext { coordinator, route, .. }: &OperationContext, replica: ReplicaIndex) {
    coordinator.unreliable_peers.insert(route.node(replica), UNRELIABLE_DURATION);
}

/// Builds the receipt of a successful write. `replaced` says whether the key had a live value before it.
pub(super) fn build_receipt(route: &KeyRoute, machine: &QuorumWrite, replaced: bool) -> WriteReceipt {
    WriteReceipt {
        stamp: machine.record().map(|record| record.stamp).unwrap_or_default(),
        replaced,
        acked: machine.acknowledged().filter_map(|replica| route.name(replica)).collect(),
        replicas_total: route.preference().len(),
        zones_acked: machine.zones_acknowledged(),
        epoch: route.epoch_number(),
    }
}

/// Stores a hint for each peer that missed a write. If this node missed it, the record goes straight into its store.
pub(super) fn store_hints(OperationContext { coordinator, route, key, .. }: &OperationContext, machine: &QuorumWrite) {
    let Some(record) = machine.record() else { return };
    for replica in machine.missed() {
        if route.is_self(replica) {
            fence::merge_refused_write(&coordinator.replica, route.partition, key, record);
        } else {
            coordinator.storage.add_hint(route.node(replica), route.partition, key, record);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::ring::adoption::adopt;
    use crate::node::tests::{rings, start_alone};
    use protocol::id::EpochNumber;
    use protocol::quorum::Consistency;

    /// A coordinator that adopts the next epoch between the two rounds refuses its own write, while the other replicas
    /// accept it. Without the catch-up, its replica would miss the write permanently.
    #[tokio::test]
    async fn a_coordinator_gets_the_write_that_it_refused_itself() {
        let node = start_alone().await;
        let coordinator = Arc::clone(&node.coordinator);
        let [first, next] = rings();
        adopt(&node.ring, first).await.expect("adopted");
        let key = Key::parse(b"key".to_vec()).expect("a key");
        let options = OperationOptions {
            consistency: Consistency::Quorum,
            deadline: clock::monotonic_now() + Duration::from_secs(9),
        };
        let route = coordinator.route(&key).expect("a ring");
        let (target, mut sends) =
            (OperationContext::new(&coordinator, route.clone(), key.clone(), options), Sends::new());
        let mut machine = QuorumWrite::of_chosen(route.participants(), route.zones(), options.consistency);
        let record = Record { stamp: coordinator.replica.issue_stamp(Stamp::ZERO), content: Content::Tombstone };
        machine.write(record.clone(), |_| true, &mut sends);
        adopt(&node.ring, next).await.expect("adopted");

        let mut progress = Vec::new();
        for send in std::mem::take(&mut sends) {
            let refusal = ReplicaRefusal::WrongEpoch { current: EpochNumber(2) };
            let reply = if route.is_self(send.to) { ReplicaReply::Refused(refusal) } else { ReplicaReply::Written };
            let event = QuorumEvent::Reply { from: send.to, ask: ReplicaRequestKind::Write, reply };
            progress.push(machine.on_event(event, &mut sends));
        }
        assert!(progress.contains(&WriteProgress::Done), "two of three have it: {progress:?}");
        store_hints(&target, &machine);
        let merged = async {
            while coordinator.storage.latest_version(route.partition, &key).expect("readable").stamp != record.stamp {
                clock::sleep(Duration::from_millis(5)).await;
            }
        };
        assert!(clock::until(options.deadline, merged).await.is_some(), "it is never merged");
    }
}
