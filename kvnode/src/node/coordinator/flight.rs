//! An operation in flight: a `protocol::register` state machine that the callbacks of its replies drive.
//!
//! It has no task and no timer. `outbox` brings it the replies, on whichever thread they arrive, and `schedule` its
//! hedge and its deadline. So it runs to its end whether or not its client still waits. Every request produces exactly
//! one event, and the deadline ends the operation in any case.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use protocol::key::Key;
use protocol::register::replicas::{self, MAX_PARTICIPANTS, QuorumEvent, ReplicaIndex, ReplicaRequestKind};
use protocol::register::{ReplicaRefusal, ReplicaReply, ReplicaRequest};

use super::hedging;
use super::outbox::{MessageSharing, OperationCallbacks, Outbox, OutgoingRequest, ReplyRecipient};
use super::route::KeyRoute;
use super::state::Coordinator;
use crate::node::operation::OperationOptions;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteOrigin;

/// The requests that a state machine asks for.
pub(super) type Sends = Vec<replicas::SendRequest>;

/// The fixed parameters of an operation.
pub(super) struct OperationContext {
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) route: KeyRoute,
    pub(super) key: Key,
    pub(super) options: OperationOptions,
    pub(super) started_at: Instant,
    /// Set for the operations of a batch: whether its hedge was counted. They share messages, so it counts once.
    pub(super) batch: Option<Arc<AtomicBool>>,
}

impl OperationContext {
    /// Describes an operation that starts now and is not part of a batch.
    pub(super) fn new(coordinator: &Arc<Coordinator>, route: KeyRoute, key: Key, options: OperationOptions) -> Self {
        let started_at = clock::monotonic_now();
        Self { coordinator: Arc::clone(coordinator), route, key, options, started_at, batch: None }
    }

    /// Returns how long to wait before asking one more replica; `None` if this node is the only one.
    pub(super) fn hedge_delay(&self) -> Option<Duration> {
        let required = self.options.consistency.required(self.route.participants().copies());
        let slowest_peer = self.route.awaited_remote(required)?;
        Some(match self.batch {
            // Latencies are those of single reads, which say little about a shared message.
            Some(_) => hedging::MAX_HEDGE_DELAY,
            None => hedging::delay(self.coordinator.peers.latency(slowest_peer).map(|latency| latency.p95)),
        })
    }

    fn count_hedge(&self) {
        if !self.batch.as_ref().is_some_and(|is_counted| is_counted.swap(true, Ordering::Relaxed)) {
            self.coordinator.metrics.hedged.inc();
        }
    }
}

/// The next action for an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FlightAction {
    /// Wait for the next event.
    Wait,
    /// Wait for events, and call [`OperationMachine::on_wake`] at this time.
    WakeAt(Instant),
    Finish,
}

/// The part of an operation that differs between reads, writes and votes. No method may block.
pub(super) trait OperationMachine: Send + Sized + 'static {
    /// Whether the operation's writes count as client writes or as repair.
    const ORIGIN: WriteOrigin;
    /// Whether a hedge against the first replica would move the value.
    const HEDGES_VALUE: bool = false;
    /// Handles an event. [`Event::Deadline`] is the last one.
    fn on_event(&mut self, event: QuorumEvent, target: &OperationContext, sends: &mut Sends) -> FlightAction;
    /// Called at the time requested with [`FlightAction::WakeAt`].
    fn on_wake(&mut self, _now: Instant, _target: &OperationContext) -> FlightAction {
        FlightAction::Wait
    }
    /// Builds the full request that the machine asked for.
    fn request(&self, send: replicas::SendRequest, target: &OperationContext) -> ReplicaRequest;
    /// Whether there may be a replica that has not been asked.
    fn may_hedge(&self) -> bool;
    /// Completes the operation. No lock is held, and shutdown waits for the call to return.
    fn finish(self, target: &OperationContext, outbox: &mut Outbox);
}

struct InFlightOperation<M> {
    target: OperationContext,
    sharing: MessageSharing,
    state: Mutex<FlightState<M>>,
}

struct FlightState<M> {
    /// The operation's state machine; `None` once the operation has finished.
    machine: Option<M>,
    sends: Sends,
    /// The send time of each replica's outstanding request, by replica index.
    awaited_since: [Option<Instant>; MAX_PARTICIPANTS],
    has_sent: bool,
    hedge_at: Option<Instant>,
    wake_at: Option<Instant>,
    slot: usize,
}

impl<M> FlightState<M> {
    fn due(&self, deadline: Instant) -> Instant {
        [self.hedge_at, self.wake_at].into_iter().flatten().fold(deadline, Instant::min)
    }
}

/// Starts a machine and adds its first requests to `outbox`, which the caller must send.
pub(super) fn start<M: OperationMachine>(
    target: OperationContext,
    machine: M,
    sends: Sends,
    sharing: MessageSharing,
    outbox: &mut Outbox,
) {
    // A machine without requests gets no replies to wait for.
    if sends.is_empty() {
        return machine.finish(&target, outbox);
    }

    // Each operation adds to the hedge budget, which limits early hedges to a share of all operations.
    target.coordinator.hedges.earn();
    let hedge_at = if machine.may_hedge() { target.hedge_delay().map(|delay| target.started_at + delay) } else { None };
    let state = FlightState {
        machine: Some(machine),
        sends,
        awaited_since: [None; MAX_PARTICIPANTS],
        has_sent: false,
        hedge_at,
        wake_at: None,
        slot: 0,
    };
    let flight = Arc::new(InFlightOperation { target, sharing, state: Mutex::new(state) });

    // The schedule may call the operation as soon as it is added, so the state stays locked until the real slot has
    // replaced the placeholder 0.
    let target = &flight.target;
    let mut state = flight.state.lock();
    let due = state.due(target.options.deadline);
    state.slot = target.coordinator.schedule.add(Arc::<InFlightOperation<M>>::clone(&flight), target.started_at, due);
    flight.queue_requests(&mut state, sharing, outbox);
}

impl<M: OperationMachine> InFlightOperation<M> {
    /// Moves the requests that the machine wants sent into `outbox`, and notes since when each reply is awaited.
    fn queue_requests(self: &Arc<Self>, state: &mut FlightState<M>, sharing: MessageSharing, outbox: &mut Outbox) {
        let Some(machine) = &state.machine else { return };
        let target = &self.target;

        // The send time only serves to detect stalls for hedging, and the first round is sent when the operation
        // starts. So only later rounds that may hedge pay for reading the clock.
        let is_first_round = !state.has_sent;
        state.has_sent = true;
        let needs_clock = !is_first_round && !state.sends.is_empty() && machine.may_hedge();
        let sent_at = if needs_clock { clock::monotonic_now() } else { target.started_at };

        for send @ replicas::SendRequest { to, ask } in state.sends.drain(..) {
            state.awaited_since[to.index()] = Some(sent_at);
            debug_assert!(to.index() < target.route.nodes().len(), "an operation asks only the replicas of its route");
            outbox.push(OutgoingRequest {
                node: target.route.node(to),
                epoch: target.route.epoch_number(),
                request: machine.request(send, target),
                deadline: target.options.deadline,
                origin: M::ORIGIN,
                sharing,
                recipient: ReplyRecipient { operation: Arc::<Self>::clone(self), replica: to, ask },
            });
        }
    }

    /// Applies `next`: queues the machine's requests and sets its timer, or finishes it.
    fn proceed(self: &Arc<Self>, mut state: MutexGuard<'_, FlightState<M>>, next: FlightAction, outbox: &mut Outbox) {
        let schedule = &self.target.coordinator.schedule;
        match next {
            FlightAction::Wait => self.queue_requests(&mut state, self.sharing, outbox),
            FlightAction::WakeAt(at) => {
                state.wake_at = Some(at);
                schedule.set_due(state.slot, state.due(self.target.options.deadline));
                self.queue_requests(&mut state, self.sharing, outbox);
            }
            FlightAction::Finish => {
                let Some(machine) = state.machine.take() else { return };
                let slot = state.slot;
                drop(state);
                // The slot is removed last, because shutdown waits only for operations that are in the schedule.
                machine.finish(&self.target, outbox);
                schedule.remove(slot);
            }
        }
    }

    /// Asks one more replica if one has stalled, or if one is merely late and the hedge budget allows it. A replica
    /// has stalled once its reply has been awaited for `MAX_HEDGE_DELAY`, and is then marked as slow.
    fn try_hedge(&self, state: &mut FlightState<M>, now: Instant) -> FlightAction {
        let OperationContext { coordinator, route, started_at, .. } = &self.target;
        state.hedge_at = None;
        if !state.machine.as_ref().is_some_and(M::may_hedge) {
            return FlightAction::Wait;
        }

        let mut has_stalled = false;
        let mut next_check = now + hedging::MAX_HEDGE_DELAY;
        for (node, awaited_since) in route.nodes().iter().zip(state.awaited_since) {
            let Some(awaited_since) = awaited_since else { continue };
            let stalls_at = awaited_since + hedging::MAX_HEDGE_DELAY;
            if stalls_at <= now {
                coordinator.mark_slow(*node);
                has_stalled = true;
            } else {
                next_check = next_check.min(stalls_at);
            }
        }

        // A hedge before a stall spends from the budget. It is skipped if it would fetch from another zone a value that
        // this zone is about to deliver, because traffic between zones is billed.
        let may_hedge_early = now < *started_at + hedging::MAX_HEDGE_DELAY && !self.awaits_value_in_zone(state);
        let should_hedge = has_stalled || (may_hedge_early && coordinator.hedges.spend());
        // The timer is set again even after a hedge, because a later round of the operation can stall too.
        let test_forbids_more_hedges = should_hedge && !Safeguard::RepeatedHedges.is_on();
        if !test_forbids_more_hedges {
            state.hedge_at = Some(next_check);
        }

        let next = if should_hedge { self.feed(state, QuorumEvent::Hedge) } else { FlightAction::Wait };
        let asks_another_replica = !state.sends.is_empty();
        if asks_another_replica {
            self.target.count_hedge();
        }
        next
    }

    /// Whether a hedge would fetch from another zone what this zone is about to deliver. Large values are always late,
    /// and traffic between zones is billed, so only a stall justifies that.
    fn awaits_value_in_zone(&self, state: &FlightState<M>) -> bool {
        let OperationContext { coordinator, route, .. } = &self.target;
        let [first, .., last] = *route.preference() else { return false };
        let is_near = |replica| route.is_in_zone(replica, &coordinator.members.zone);
        M::HEDGES_VALUE && state.awaited_since[first.index()].is_some() && is_near(first) && !is_near(last)
    }

    fn feed(&self, state: &mut FlightState<M>, event: QuorumEvent) -> FlightAction {
        let Some(machine) = &mut state.machine else { return FlightAction::Finish };
        machine.on_event(event, &self.target, &mut state.sends)
    }
}

impl<M: OperationMachine> OperationCallbacks for InFlightOperation<M> {
    fn on_event(self: Arc<Self>, event: QuorumEvent, outbox: &mut Outbox) {
        // A call to a peer times out at the deadline too, on another timer. The error must not depend on which is first.
        if let QuorumEvent::Unreached { may_have_acted: true, .. } = event {
            let now = clock::monotonic_now();
            if now >= self.target.options.deadline {
                return self.on_due(now, outbox);
            }
        }

        if let QuorumEvent::Reply { from, reply: ReplicaReply::Refused(refusal), .. } = &event {
            self.target.coordinator.record_refusal(*refusal);
            if *refusal == ReplicaRefusal::DiskFull {
                self.target.coordinator.replica.set_disk_full(self.target.route.node(*from), true);
            }
        }

        let mut state = self.state.lock();
        if let QuorumEvent::Reply { from, .. } | QuorumEvent::Unreached { from, .. } = &event {
            state.awaited_since[from.index()] = None;
        }
        let next = self.feed(&mut state, event);
        self.proceed(state, next, outbox);
    }

    /// Repeats a request in a message of its own, because it or its reply did not fit into a shared message.
    fn on_left_out(self: Arc<Self>, replica: ReplicaIndex, ask: ReplicaRequestKind, outbox: &mut Outbox) {
        let mut state = self.state.lock();
        if self.sharing == MessageSharing::Always {
            // This read is part of a batch, which has no memory for many large values at once. The read ends without a
            // result, and the batch retries it separately.
            return self.proceed(state, FlightAction::Finish, outbox);
        }
        state.sends.push(replicas::SendRequest { to: replica, ask });
        self.queue_requests(&mut state, MessageSharing::Never, outbox);
    }

    /// Handles the timer that is due: the deadline, a wake-up that the machine requested, or a hedge.
    fn on_due(self: Arc<Self>, now: Instant, outbox: &mut Outbox) {
        let mut state = self.state.lock();
        let deadline = self.target.options.deadline;
        let next = if now >= deadline {
            self.feed(&mut state, QuorumEvent::Deadline);
            FlightAction::Finish
        } else if state.wake_at.take_if(|at| *at <= now).is_some() {
            state.machine.as_mut().map_or(FlightAction::Finish, |machine| machine.on_wake(now, &self.target))
        } else if state.hedge_at.is_some_and(|at| at <= now) {
            self.try_hedge(&mut state, now)
        } else {
            FlightAction::Wait
        };

        // A waiting operation needs its next timer. A finished one has no machine and must not set a timer, because its
        // slot in the schedule may belong to another operation by now.
        if next == FlightAction::Wait && state.machine.is_some() {
            self.target.coordinator.schedule.set_due(state.slot, state.due(deadline));
        }
        self.proceed(state, next, outbox);
    }
}
