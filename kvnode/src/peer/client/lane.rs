//! A lane is one persistent connection to a peer. It carries calls, and reconnects with exponential backoff.
//!
//! A client lane connects eagerly. A bulk lane connects at its first call and queues calls meanwhile, and disconnects
//! when it is no longer used. Calls are never retried here.
//!
//! When this node's credentials change, the lane opens a second connection and sends new calls there. The first one
//! stays open until its calls have ended, so that none fails.

mod handler;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use protocol::register;
use tokio::sync::Notify;

use self::handler::{ClientHandler, ping};
use super::dial::{self, DialError, PeerStream};
use super::pending::{PendingCall, PendingCalls};
use super::{PeerEvent, PeerShared, PoolShared, TIMEOUT_SWEEP_INTERVAL};
use crate::peer::clocks::CLOCK_PING_INTERVAL;
use crate::peer::codec;
use crate::peer::connection::{self, CloseReason, SendQueue, SendQueueState};
use crate::peer::handshake::TlsSession;
use crate::peer::tls::{CredentialGeneration, server_name};
use crate::peer::wire::ConnectionPurpose;
use crate::peer::{CallError, PeerRequest, ReplySink, TrafficClass};
use crate::runtime::clock;

/// The initial and maximum reconnect backoff. Both are short, because attempts are cheap and a restarted peer should be
/// used immediately.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// A connection that lasts this long resets the backoff.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LanePhase {
    /// Calls are refused until the next connection attempt.
    Down,
    /// A bulk lane without a connection. The first call opens one.
    Dormant,
    /// A bulk lane that is connecting. Calls are queued.
    Opening,
    Up,
    /// The queue belongs to a replaced connection, and the lane has another.
    Retired,
    /// The lane never reconnects.
    Closed,
}

struct LaneState {
    phase: LanePhase,
    pending: PendingCalls,
    /// The send time and payload of each outstanding ping, oldest first.
    pings: VecDeque<(Instant, u64)>,
    /// The time of the last ping on this connection.
    last_ping: Option<Instant>,
    last_call: Instant,
}

fn new_queue(phase: LanePhase) -> Arc<SendQueue<LaneState>> {
    Arc::new(SendQueue::new(LaneState {
        phase,
        pending: PendingCalls::default(),
        pings: VecDeque::new(),
        last_ping: None,
        last_call: clock::monotonic_now(),
    }))
}

/// A connection that has passed the handshake.
struct DialedConnection {
    stream: PeerStream,
    session: TlsSession,
    generation: CredentialGeneration,
}

pub(super) struct Lane {
    peer: Arc<PeerShared>,
    shared: Arc<PoolShared>,
    purpose: ConnectionPurpose,
    send_queue: ArcSwap<SendQueue<LaneState>>,
    /// Wakes the lane's task for an early reconnect, a first bulk call, or closing.
    wake: Notify,
}

impl Lane {
    pub(super) fn start(peer: Arc<PeerShared>, purpose: ConnectionPurpose, shared: Arc<PoolShared>) -> Arc<Self> {
        let phase = if purpose == ConnectionPurpose::Bulk { LanePhase::Dormant } else { LanePhase::Down };
        let send_queue = ArcSwap::new(new_queue(phase));
        let lane = Arc::new(Self { peer, shared, purpose, send_queue, wake: Notify::new() });
        let running = CloseOnDrop(Arc::clone(&lane));
        lane.shared.tasks.spawn("peer connection", async move { running.0.run().await });
        lane
    }

    /// Runs `work` once, under the lock of the current connection's queue.
    fn with_queue<R>(&self, mut work: impl FnMut(&mut SendQueueState<LaneState>) -> R) -> R {
        loop {
            // The queue may be retired between loading and locking it. The next load finds its replacement.
            let result = self.send_queue.load().with(|queue| match queue.state.phase {
                LanePhase::Retired => None,
                _ => Some(work(queue)),
            });
            if let Some(result) = result {
                return result;
            }
        }
    }

    /// Closes the lane permanently. Pending calls fail with `Broken`.
    pub(super) fn close(&self) {
        self.end_calls(LanePhase::Closed, CallError::Broken);
        self.with_queue(|queue| queue.stop = true);
        self.wake.notify_one();
    }

    /// Ends the current reconnect backoff, if any.
    pub(super) fn reconnect_now(&self) {
        if self.with_queue(|queue| queue.state.phase == LanePhase::Down) {
            self.wake.notify_one();
        }
    }

    /// Sends a ping immediately, if the lane is connected.
    pub(super) fn ping_now(&self) {
        self.with_queue(|queue| {
            if queue.state.phase == LanePhase::Up {
                ping(queue, &self.shared, clock::monotonic_now());
            }
        });
    }

    fn pings_periodically(&self) -> bool {
        self.purpose == ConnectionPurpose::Clients
    }

    pub(super) fn call(&self, request: &PeerRequest, class: TrafficClass, deadline: Instant, sink: ReplySink) {
        let now = clock::monotonic_now();
        // `enqueue` takes the call on success. A refused call stays here, so that its sink runs outside the lock.
        let mut call = Some(PendingCall { sink, deadline, sent: now, samples_latency: is_read(request) });
        let result = self.with_queue(|queue| self.enqueue(queue, request, class, now, &mut call));
        debug_assert_eq!(result.is_ok(), call.is_none(), "a call is either queued or failed, so that it always ends");

        match result {
            Ok(must_connect) => {
                increment_counter(&self.peer.counters.calls);
                if must_connect {
                    self.wake.notify_one();
                }
            }
            Err(error) => {
                if error == CallError::QueueFull {
                    increment_counter(&self.peer.counters.queue_full);
                }
                if let Some(call) = call {
                    (call.sink)(Err(error));
                }
            }
        }
    }

    /// Queues the request and takes `call`, which must be `Some`. On error `call` stays, so that the caller can fail it
    /// outside the lock. Returns whether the lane was dormant and must be woken to connect.
    fn enqueue(
        &self,
        queue: &mut SendQueueState<LaneState>,
        request: &PeerRequest,
        class: TrafficClass,
        now: Instant,
        call: &mut Option<PendingCall>,
    ) -> Result<bool, CallError> {
        if matches!(queue.state.phase, LanePhase::Down | LanePhase::Closed) {
            return Err(CallError::NotConnected);
        }

        let limits = &self.shared.limits;
        let queued_bytes = queue.outgoing.len();
        let is_full = queued_bytes >= class_limit(limits.queued_bytes, class);
        // One client's large values must not fail the small requests of all others.
        // A full queue therefore still takes small client calls, until it holds twice its limit.
        let takes_small_calls = class == TrafficClass::Client && queued_bytes < limits.queued_bytes.saturating_mul(2);
        let may_fit = !is_full || takes_small_calls;
        let has_too_many_calls = queue.state.pending.len() >= class_limit(limits.in_flight, class);
        if has_too_many_calls || !may_fit {
            return Err(CallError::QueueFull);
        }

        let timeout = call.as_ref().map(|call| call.deadline.saturating_duration_since(now)).unwrap_or_default();
        if timeout.is_zero() {
            return Err(CallError::TimedOut);
        }

        self.ping_if_due(queue, request, now);

        queue.state.last_call = now;
        let id = queue.state.pending.next_id();
        let frame_start = queue.outgoing.len();
        codec::put_request(&mut queue.outgoing, id, timeout, class, request).map_err(|_| CallError::TooLarge)?;
        // The size of a call is known only once it is encoded, so a large one is taken out again.
        if is_full && queue.outgoing.len() - frame_start > SMALL_CALL_BYTES {
            queue.outgoing.truncate(frame_start);
            return Err(CallError::QueueFull);
        }

        if let Some(call) = call.take() {
            queue.state.pending.insert(call);
        }
        let must_connect = queue.state.phase == LanePhase::Dormant;
        if must_connect {
            queue.state.phase = LanePhase::Opening;
        }
        Ok(must_connect)
    }

    /// Queues a ping ahead of `request`, if one is due.
    fn ping_if_due(&self, queue: &mut SendQueueState<LaneState>, request: &PeerRequest, now: Instant) {
        // A ping measures the peer's clock, and costs no extra packet when it is sent with a call. A request for a
        // health report always gets one, so that the report comes with a current measurement.
        let is_report = matches!(request, PeerRequest::Report | PeerRequest::ReportChanged);
        let is_ping_due = is_report || queue.state.last_ping.is_none_or(|last| now >= last + CLOCK_PING_INTERVAL);
        if is_ping_due && self.pings_periodically() {
            ping(queue, &self.shared, now);
        }
    }

    /// Switches to `phase`, unless the lane is closed, and fails all pending calls.
    fn end_calls(&self, phase: LanePhase, error: CallError) {
        let calls = self.with_queue(|queue| {
            if queue.state.phase != LanePhase::Closed {
                queue.state.phase = phase;
            }
            queue.outgoing.clear();
            queue.state.pings.clear();
            queue.state.last_ping = None;
            queue.state.pending.take_all()
        });
        if error == CallError::Broken {
            add_to_counter(&self.peer.counters.broken, calls.len());
        }
        for call in calls {
            (call.sink)(Err(error));
        }
    }

    fn phase(&self) -> LanePhase {
        self.with_queue(|queue| queue.state.phase)
    }

    /// Connects, serves the connection and reconnects, until the lane is closed. A dormant lane first waits for a call.
    async fn run(self: &Arc<Self>) {
        let mut pause = INITIAL_BACKOFF;
        let mut last_error = String::new();

        loop {
            while self.phase() == LanePhase::Dormant {
                self.wake.notified().await;
            }
            if self.phase() == LanePhase::Closed {
                return;
            }

            match self.connect().await {
                Ok(dialed) => {
                    last_error.clear();
                    let began = clock::monotonic_now();
                    let end = self.serve(dialed).await;
                    if clock::monotonic_now() - began >= BACKOFF_RESET_AFTER {
                        pause = INITIAL_BACKOFF;
                    }
                    // Closing an unused connection is no failure, so no backoff follows.
                    if matches!(end, CloseReason::Unused) {
                        continue;
                    }
                }
                Err(error) => {
                    self.end_calls(LanePhase::Down, CallError::NotConnected);
                    self.log_dial_error(&error, &mut last_error);
                }
            }

            if self.phase() == LanePhase::Closed {
                return;
            }

            // Jitter keeps nodes that lost a peer together from reconnecting together.
            let jittered = pause.mul_f64(0.5 + rand::random::<f64>() / 2.0);
            pause = (pause * 2).min(MAX_BACKOFF);
            tokio::select! {
                () = clock::sleep(jittered) => {}
                // `reconnect_now` and `close` end the backoff early.
                () = self.wake.notified() => pause = INITIAL_BACKOFF,
            }

            // A bulk lane does not reconnect by itself: it waits for its next call.
            if self.purpose == ConnectionPurpose::Bulk {
                self.end_calls(LanePhase::Dormant, CallError::NotConnected);
            }
        }
    }

    /// Dials the peer, and checks that the node which answers has the expected id.
    async fn connect(&self) -> Result<DialedConnection, DialError> {
        increment_counter(&self.peer.counters.attempts);
        let target = &self.peer.address;
        // The generation is read before the credentials, so that a reload in between is noticed.
        let generation = self.shared.tls.generation();
        let config = self.shared.tls.dial_named();
        let name = server_name(&target.name);
        let dial = dial::dial(&target.address, self.shared.listening, config, name, &self.shared.local, self.purpose);
        let deadline = clock::monotonic_now() + self.shared.limits.connect;
        let (found, session, stream) = clock::until(deadline, dial).await.unwrap_or(Err(DialError::TimedOut))?;
        if found.id != target.id {
            // Only the same name with a new id means that the peer has lost its data. With a wildcard certificate, a
            // node of another name may have taken over the address.
            if found.name == target.name {
                self.shared.report(PeerEvent::Replaced { expected: target.id, found: found.clone() });
            }
            return Err(DialError::Replaced { found });
        }
        Ok(DialedConnection { stream, session, generation })
    }

    /// Logs a connection failure, unless its reason is the same as last time.
    fn log_dial_error(&self, error: &DialError, last_reason: &mut String) {
        let reason = error.to_string();
        if *last_reason != reason {
            let PeerShared { address, .. } = &*self.peer;
            tracing::warn!(peer = %address.name, address = address.address, reason, "cannot reach a peer; retrying");
            *last_reason = reason;
        }
    }

    /// Marks the lane as up, unless it was closed meanwhile, and carries calls until the connection ends.
    async fn serve(self: &Arc<Self>, dialed: DialedConnection) -> CloseReason {
        let closed = self.with_queue(|queue| {
            let closed = queue.state.phase == LanePhase::Closed;
            if !closed {
                queue.state.phase = LanePhase::Up;
            }
            closed
        });
        if closed {
            return CloseReason::Stopped;
        }

        // While this guard of a client lane lives, the peer counts as connected.
        let up = UpGuard::new(self);
        increment_counter(&self.peer.counters.connects);
        tracing::info!(peer = %self.peer.address.name, purpose = ?self.purpose, "connected");

        let end = self.drive(dialed).await;
        tracing::info!(peer = %self.peer.address.name, purpose = ?self.purpose, reason = %end, "disconnected");

        // An unused lane is dormant already, and may have queued calls for its next connection.
        if !matches!(end, CloseReason::Unused) {
            // Refuse new calls before failing the old ones, so that a retry after `Broken` cannot queue here again.
            self.end_calls(LanePhase::Down, CallError::Broken);
        }
        drop(up);
        end
    }

    /// Drives a connection until it ends, and replaces it with a new one whenever this node's credentials change.
    async fn drive(&self, mut dialed: DialedConnection) -> CloseReason {
        loop {
            let DialedConnection { stream, session, mut generation } = dialed;
            let mut handler = ClientHandler::new(self);
            let purpose = self.purpose;
            let send_queue = self.send_queue.load_full();
            let mut running =
                Box::pin(async move { connection::drive(stream, purpose, &send_queue, &mut handler).await });
            let replacement = tokio::select! {
                biased;
                end = &mut running => return end,
                replacement = self.dial_replacement(&session, &mut generation) => replacement,
            };

            let Some(replacement) = replacement else { return CloseReason::Distrusted };
            let Some(retired) = self.retire_queue() else { return CloseReason::Stopped };
            // The old connection stays open for its pending calls. It holds `generation` meanwhile, so that the metrics
            // count it as a connection with outdated credentials.
            self.shared.tasks.spawn("replaced peer connection", async move {
                let _generation = generation;
                tokio::select! {
                    _ = running => {}
                    () = retired.drained() => {}
                }
            });
            dialed = replacement;
        }
    }

    /// Connects again once the credentials have changed. Gives up if that fails and the peer is no longer trusted.
    async fn dial_replacement(
        &self,
        session: &TlsSession,
        generation: &mut CredentialGeneration,
    ) -> Option<DialedConnection> {
        generation.replaced().await;
        let mut last_error = String::new();
        loop {
            match Box::pin(self.connect()).await {
                Ok(dialed) => return Some(dialed),
                Err(_) if !session.is_still_trusted(&self.shared.tls, &self.shared.local) => return None,
                Err(error) => self.log_dial_error(&error, &mut last_error),
            }
            clock::sleep(MAX_BACKOFF).await;
        }
    }

    /// Directs new calls to a new queue, and returns the old one. Returns `None` if the lane was closed.
    fn retire_queue(&self) -> Option<RetiredQueue> {
        self.with_queue(|queue| {
            if queue.state.phase != LanePhase::Up {
                return None;
            }
            queue.state.phase = LanePhase::Retired;
            Some(RetiredQueue(self.send_queue.swap(new_queue(LanePhase::Up))))
        })
    }
}

/// The queue of a replaced connection. Dropping it fails the calls that are left.
struct RetiredQueue(Arc<SendQueue<LaneState>>);

impl RetiredQueue {
    /// Waits until every call has had its reply or reached its deadline.
    async fn drained(&self) {
        while self.0.with(|queue| !queue.state.pending.is_empty()) {
            clock::sleep(TIMEOUT_SWEEP_INTERVAL).await;
        }
    }
}

impl Drop for RetiredQueue {
    fn drop(&mut self) {
        for call in self.0.with(|queue| queue.state.pending.take_all()) {
            (call.sink)(Err(CallError::Broken));
        }
    }
}

/// Closes the lane however its task ends, including shutdown, so that no call waits forever.
struct CloseOnDrop(Arc<Lane>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// Counts an open client connection. Emits an event when a peer's first one opens and when its last one closes.
struct UpGuard<'a> {
    lane: &'a Lane,
}

impl<'a> UpGuard<'a> {
    fn new(lane: &'a Lane) -> Self {
        if lane.purpose == ConnectionPurpose::Clients && lane.peer.up.fetch_add(1, Ordering::AcqRel) == 0 {
            lane.shared.report(PeerEvent::Connected(lane.peer.address.id));
        }
        Self { lane }
    }
}

impl Drop for UpGuard<'_> {
    fn drop(&mut self) {
        let lane = self.lane;
        if lane.purpose == ConnectionPurpose::Clients && lane.peer.up.fetch_sub(1, Ordering::AcqRel) == 1 {
            lane.shared.report(PeerEvent::Lost(lane.peer.address.id));
        }
    }
}

/// A client's call up to this size is still queued when the bytes are at their limit, up to twice that limit.
const SMALL_CALL_BYTES: usize = 20 << 10;

/// Returns the part of a limit that `class` may use, so that lower priorities are refused first.
fn class_limit(limit: usize, class: TrafficClass) -> usize {
    match class {
        TrafficClass::Client => limit,
        TrafficClass::Repair => limit / 4 * 3,
        TrafficClass::Hints => limit / 2,
        TrafficClass::Sync => limit / 4,
    }
}

/// Whether a call is a read. Only reads are sampled for the latency that sets the hedge delay.
fn is_read(request: &PeerRequest) -> bool {
    let PeerRequest::Register { request, .. } = request else { return false };
    matches!(request, register::ReplicaRequest::Read { .. } | register::ReplicaRequest::ReadVersion { .. })
}

fn increment_counter(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn add_to_counter(counter: &AtomicU64, number: usize) {
    counter.fetch_add(u64::try_from(number).unwrap_or(u64::MAX), Ordering::Relaxed);
}
