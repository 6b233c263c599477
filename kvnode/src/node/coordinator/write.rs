//! Coordinates a write, and stores hints for the replicas that missed it.
//!
//! The write is a `flight`, so it completes even if the client disconnects. If the ring changes during the write, the
//! same record is sent again under the new epoch.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Value};
use protocol::register::put::{QuorumWrite, WriteProgress};
use protocol::register::replicas::{QuorumEvent, QuorumFailure, QuorumFailureKind, ReplicaRequestKind};
use protocol::register::{ReplicaRefusal, ReplicaRequest};
use tokio::sync::oneshot;

use super::failure::{self, Applied};
use super::flight::{self, FlightAction, OperationContext, OperationMachine, Sends};
use super::outbox::{MessageSharing, Outbox};
use super::request::{self, RequestPayload, build_replica_request, to_operation_error};
use super::route::KeyRoute;
use super::state::Coordinator;
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions, PutValue, WriteReceipt};
use crate::node::replica::fence;
use crate::peer::{FailureKind, OperationFailure};
use crate::runtime::clock;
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
    if !clocks::own_is_trusted(&coordinator.members) {
        let kind = FailureKind::WrongClock;
        let failure = OperationFailure { kind, may_be_applied: false, required: 0, received: 0 };
        return Err(FailedOperation {
            failure,
            epoch: coordinator.replica.epoch_number(),
            partition: None,
            replicas_total: 0,
        });
    }
    Ok(clock::wall_micros().saturating_add(u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)))
}

/// The input of a write.
pub(super) enum WriteInput {
    /// A client's write, still without a stamp.
    New(WriteContent),
    /// The record of a conditional write that was chosen by vote.
    Chosen(Record),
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
    let participants = target.route.participants();
    let zones = target.route.zones();
    let consistency = target.options.consistency;
    let stores_new_value = matches!(input, WriteInput::New(Some(_)));
    if stores_new_value && let Some(failure) = target.coordinator.disk_full_failure(&target.route, consistency) {
        return on_result(Err(to_operation_error(&target.route, failure)));
    }

    // A chosen record won a Paxos vote and has its stamp. The content of a new write is kept until it gets one.
    let is_chosen = matches!(input, WriteInput::Chosen(_));
    let mut sends = Sends::new();
    let (machine, progress, content) = match input {
        WriteInput::New(value) if consistency == Consistency::One && !target.route.includes_self() => {
            // This node's clock has not seen the key's earlier stamps, so one replica is asked for its version first.
            let machine = QuorumWrite::start_after_one_version(participants, zones, &mut sends);
            (machine, WriteProgress::Pending, Some(value.map_or(Content::Tombstone, Content::Value)))
        }
        WriteInput::New(value) => {
            let (machine, progress) = QuorumWrite::start(participants, zones, consistency, &mut sends);
            (machine, progress, Some(value.map_or(Content::Tombstone, Content::Value)))
        }
        WriteInput::Chosen(record) => {
            let mut machine = QuorumWrite::of_chosen(participants, zones, consistency);
            let progress = send_record(&mut machine, record, &target, &mut sends);
            (machine, progress, None)
        }
    };

    let on_result = Some(on_result);
    let writer = WriteOperation {
        machine,
        content,
        on_result,
        is_chosen,
        replaced: false,
        sent_before: false,
        ring_change_refusal: None,
    };
    writer.launch(progress, target, sends, outbox);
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

fn send_record(
    machine: &mut QuorumWrite,
    record: Record,
    target: &OperationContext,
    sends: &mut Sends,
) -> WriteProgress {
    machine.write(record, |replica| target.coordinator.can_send_to(&target.route, replica), sends)
}

struct WriteOperation<A> {
    machine: QuorumWrite,
    /// The content to write; `None` once the record is stamped.
    content: Option<Content>,
    /// The callback for the write's result; `None` once the result is delivered.
    on_result: Option<A>,
    /// A vote chose the record. It is valid only in this epoch, because a later one may choose differently.
    is_chosen: bool,
    replaced: bool,
    /// The record was also sent under an earlier epoch.
    sent_before: bool,
    /// The refusal that makes the write wait for the next epoch. If it is still set in `finish`, the write restarts.
    ring_change_refusal: Option<QuorumFailure>,
}

impl<A: WriteCallback> WriteOperation<A> {
    fn launch(mut self, progress: WriteProgress, target: OperationContext, mut sends: Sends, outbox: &mut Outbox) {
        self.advance(progress, &target, &mut sends);
        flight::start(target, self, sends, MessageSharing::Allowed, outbox);
    }

    /// Acts on the machine's progress: stamps and sends the record once the key's highest version is known, and
    /// responds to the client once the write has succeeded or failed.
    fn advance(&mut self, mut progress: WriteProgress, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        if let WriteProgress::NeedStamp { highest } = progress {
            self.replaced = clocks::is_live(&target.coordinator.members, highest);
            if let Some(content) = self.content.take() {
                let gc_horizon = target.route.epoch.floor().new_stamp_lower_bound();
                let stamp = target.coordinator.replica.issue_stamp(highest.stamp.max(gc_horizon));
                progress = send_record(&mut self.machine, Record { stamp, content }, target, sends);
            }
        }

        // After a ring change, a record that has its stamp is sent again. A record that Paxos chose is not, because the
        // next epoch may choose another.
        let may_resend = self.machine.record().is_some() && !self.is_chosen;
        match progress {
            WriteProgress::Pending | WriteProgress::NeedStamp { .. } => {}
            WriteProgress::Done => self.reply(Ok(build_receipt(&target.route, &self.machine, self.replaced))),
            WriteProgress::Failed(failure) if is_ring_change_refusal(failure) && may_resend => {
                self.ring_change_refusal = Some(failure);
                return FlightAction::WakeAt(clock::monotonic_now() + REFUSAL_RETRY_DELAY);
            }
            WriteProgress::Failed(failure) => self.fail(failure, &target.route),
        }
        self.wait_or_finish()
    }

    fn wait_or_finish(&self) -> FlightAction {
        if self.machine.is_settled() && self.ring_change_refusal.is_none() {
            FlightAction::Finish
        } else {
            FlightAction::Wait
        }
    }

    /// Delivers the write's result at most once. The client may have disconnected.
    fn reply(&mut self, result: Result<WriteReceipt, FailedOperation>) {
        if let Some(on_result) = self.on_result.take() {
            on_result(result);
        }
    }

    fn fail(&mut self, failure: QuorumFailure, route: &KeyRoute) {
        self.ring_change_refusal = None;
        let may_be_applied = failure.may_be_applied || self.sent_before;
        self.reply(Err(to_operation_error(route, QuorumFailure { may_be_applied, ..failure })));
    }

    /// Sends the same record under the current epoch. Only acknowledgements of that epoch count.
    fn restart(mut self, record: Record, previous: &OperationContext, outbox: &mut Outbox) {
        debug_assert!(!self.is_chosen, "a chosen record is valid only in the epoch of its vote");

        let route = previous.coordinator.route(&previous.key).ok();
        // Below the GC horizon, a newer tombstone may already be collected, and resending would resurrect the key.
        let Some(route) = route.filter(|route| !route.epoch.floor().has_passed(record.stamp)) else {
            return self.reply(Err(failure::timed_out(&previous.route, Applied::Maybe)));
        };

        let mut target = OperationContext::new(&previous.coordinator, route, previous.key.clone(), previous.options);
        target.started_at = previous.started_at;
        let mut sends = Sends::new();
        // The record keeps its stamp, so the write skips the round that reads versions, just as for a chosen record.
        self.machine =
            QuorumWrite::of_chosen(target.route.participants(), target.route.zones(), target.options.consistency);
        self.sent_before = true;
        self.ring_change_refusal = None;
        let progress = send_record(&mut self.machine, record, &target, &mut sends);
        self.launch(progress, target, sends, outbox);
    }
}

impl<A: WriteCallback> OperationMachine for WriteOperation<A> {
    const ORIGIN: WriteOrigin = WriteOrigin::Client;

    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, sends: &mut Sends) -> FlightAction {
        // A write that times out while it waits for the next epoch reports the refusal that made it wait. The client
        // gets only one response, so the timeout that the machine reports below does not reach it.
        if matches!(event, QuorumEvent::Deadline)
            && let Some(failure) = self.ring_change_refusal
        {
            self.fail(failure, &target.route);
        }
        let progress = self.machine.on_event(event, sends);
        self.advance(progress, target, sends)
    }

    /// Decides what becomes of a write that a replica refused during a ring change. It waits while this node lacks the
    /// replica's epoch, fails if the replica has been rebuilding for too long, and restarts otherwise.
    fn on_wake(&mut self, now: Instant, target: &OperationContext) -> FlightAction {
        let Some(failure) = self.ring_change_refusal else { return self.wait_or_finish() };
        match failure.kind {
            QuorumFailureKind::Refused(ReplicaRefusal::WrongEpoch { current })
                if target.coordinator.replica.epoch_number() < current =>
            {
                FlightAction::WakeAt(now + REFUSAL_RETRY_DELAY)
            }
            QuorumFailureKind::Refused(ReplicaRefusal::Rebuilding)
                if now >= target.started_at + REBUILD_RETRY_WINDOW =>
            {
                self.fail(failure, &target.route);
                self.wait_or_finish()
            }
            // The refusal is still set, so `finish` restarts the write.
            _ => FlightAction::Finish,
        }
    }

    fn request(&self, ask: ReplicaRequestKind, target: &OperationContext) -> ReplicaRequest {
        build_replica_request(ask, &target.route, &target.key, RequestPayload::Record(self.machine.record()))
    }

    /// Only round 1 can hedge, because round 2 goes to all replicas.
    fn may_hedge(&self) -> bool {
        self.content.is_some()
    }

    /// Restarts a write that was refused during a ring change, or else stores hints for the replicas that missed it.
    fn finish(self, target: &OperationContext, outbox: &mut Outbox) {
        if self.ring_change_refusal.is_some()
            && let Some(record) = self.machine.record().cloned()
        {
            return self.restart(record, target, outbox);
        }

        // If Paxos chose the record but no replica stored it, the next epoch may choose another one. A hint must not
        // bring the abandoned record back.
        let may_be_abandoned = self.is_chosen && self.machine.acknowledged().next().is_none();
        if !may_be_abandoned {
            store_hints(target, &self.machine);
        }
    }
}

/// Whether replicas refused because the ring is being changed.
fn is_ring_change_refusal(failure: QuorumFailure) -> bool {
    matches!(failure.kind, QuorumFailureKind::Refused(ReplicaRefusal::WrongEpoch { .. } | ReplicaRefusal::Rebuilding))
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
    use protocol::register::ReplicaReply;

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
        let record = Record {
            stamp: coordinator.replica.issue_stamp(protocol::stamp::Stamp::ZERO),
            content: Content::Tombstone,
        };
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
