//! The calling end of one connection of a lane: delivers replies, expires calls and sends pings.
//!
//! Pings measure the peer's clock and reveal a silent peer. The handler also decides when an unused connection closes.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::{Lane, LanePhase, LaneState, add_to_counter};
use crate::peer::client::{PeerShared, PoolShared, TIMEOUT_SWEEP_INTERVAL};
use crate::peer::clocks::{CLOCK_PING_INTERVAL, idle_ping_interval};
use crate::peer::codec::{self, Frame};
use crate::peer::connection::{CloseReason, ConnectionActivity, ConnectionHandler, SendQueue, SendQueueState};
use crate::peer::wire::{self, ConnectionPurpose, Malformed};
use crate::peer::{CallError, PeerReply};
use crate::runtime::clock;

/// How often an idle bulk connection is pinged. Anti-entropy's requests come sooner, and make the ping unnecessary.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// A bulk connection closes after this long without a call. Ring changes open one to every node.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(60);
/// Pings of unmonitored peers wait for a multiple of this, so that several share a wake-up.
const IDLE_PING_ALIGNMENT: Duration = Duration::from_secs(1);

/// A bulk connection may be silent for this many times as long, because one large frame can be slow to transfer.
const BULK_SILENCE_FACTOR: u32 = 5;
/// Maximum number of outstanding pings.
const MAX_PINGS: usize = 16;

/// Queues a ping, unless [`MAX_PINGS`] are unanswered. A ping requests the peer's wall clock. Its payload shows the
/// peer how far this node's store has advanced, and is 0 if this process has no verified claim to its node id.
pub(super) fn ping(queue: &mut SendQueueState<LaneState>, shared: &PoolShared, now: Instant) {
    queue.state.last_ping = Some(now);
    if queue.state.pings.len() < MAX_PINGS {
        let payload = shared.local.claim().ping_payload();
        queue.state.pings.push_back((now, payload));
        codec::put_ping(&mut queue.outgoing, payload);
    }
}

/// Makes a lane dormant if it has had no call for [`UNUSED_TIMEOUT`]. Returns whether it did.
fn make_dormant_if_unused(queue: &mut SendQueueState<LaneState>, now: Instant) -> bool {
    let state = &mut queue.state;
    let is_empty = state.pending.is_empty() && state.pings.is_empty() && queue.outgoing.is_empty();
    let is_unused = is_empty && state.phase == LanePhase::Up && now >= state.last_call + UNUSED_TIMEOUT;
    if is_unused {
        state.phase = LanePhase::Dormant;
    }
    is_unused
}

pub(super) struct ClientHandler {
    peer: Arc<PeerShared>,
    shared: Arc<PoolShared>,
    /// Whether to ping periodically, even while the connection is busy.
    pings_periodically: bool,
    closes_when_unused: bool,
    /// The pong payloads received in this poll.
    pongs: Vec<u64>,
    /// Whether the peer has asked in this poll for proof that this process is alive.
    is_challenged: bool,
    silence_timeout: Duration,
    /// The replies received in this poll, which are delivered together.
    replies: Vec<(u64, PeerReply)>,
    /// The time since which a call, ping or write has been outstanding without interruption.
    waiting_since: Option<Instant>,
}

impl ClientHandler {
    pub(super) fn new(lane: &Lane) -> Self {
        let is_bulk = lane.purpose == ConnectionPurpose::Bulk;
        let silence = lane.shared.limits.silence;
        Self {
            peer: Arc::clone(&lane.peer),
            shared: Arc::clone(&lane.shared),
            pings_periodically: lane.pings_periodically(),
            closes_when_unused: is_bulk,
            pongs: Vec::new(),
            is_challenged: false,
            silence_timeout: if is_bulk { BULK_SILENCE_FACTOR * silence } else { silence },
            replies: Vec::new(),
            waiting_since: None,
        }
    }

    /// Fails the calls that have passed their deadline. Returns whether others are still pending.
    fn end_expired(&self, send_queue: &SendQueue<LaneState>, now: Instant) -> bool {
        let (expired, has_pending) =
            send_queue.with(|queue| (queue.state.pending.take_expired(now), !queue.state.pending.is_empty()));
        add_to_counter(&self.peer.counters.timed_out, expired.len());
        for call in expired {
            if call.samples_latency {
                self.peer.latency.lock().record(now - call.sent);
            }
            (call.sink)(Err(CallError::TimedOut));
        }
        has_pending
    }
}

impl ConnectionHandler<LaneState> for ClientHandler {
    fn on_frame(&mut self, frame: Frame, _now: Instant) -> Result<(), Malformed> {
        match frame {
            Frame::Reply { id, body } => self.replies.push((id, wire::decode_reply(body)?)),
            Frame::Pong { id: peer_wall_micros } => self.pongs.push(peer_wall_micros),
            Frame::Ping { .. } => self.is_challenged = true,
            Frame::Request { .. } => return Err(Malformed { what: "frame kind" }),
        }
        Ok(())
    }

    fn count_received(&self, frames: usize, bytes: usize) {
        self.shared.local.traffic.record(self.peer.address.id, frames, bytes);
    }

    /// Handles the pongs and replies that one read has collected. The calls complete after all locks are released.
    fn on_frames_done(&mut self, send_queue: &SendQueue<LaneState>, now: Instant) {
        if !self.pongs.is_empty() {
            self.record_peer_clock(send_queue);
        }
        if std::mem::take(&mut self.is_challenged) {
            send_queue.with(|queue| codec::put_pong(&mut queue.outgoing, clock::wall_micros()));
        }
        if self.replies.is_empty() {
            return;
        }

        add_to_counter(&self.peer.counters.replies, self.replies.len());
        let answered = send_queue.with(|queue| {
            let mut answered = Vec::new();
            for (id, reply) in self.replies.drain(..) {
                // The reply to a call that has already timed out is dropped.
                if let Some(call) = queue.state.pending.take(id) {
                    answered.push((call, reply));
                }
            }
            answered
        });

        let mut latency = self.peer.latency.lock();
        for (call, _) in &answered {
            if call.samples_latency {
                latency.record(now - call.sent);
            }
        }
        drop(latency);
        for (call, reply) in answered {
            (call.sink)(Ok(reply));
        }
    }

    fn paused(&self, _queue: &SendQueueState<LaneState>) -> bool {
        // Replies free memory, so reading is never paused.
        false
    }

    /// Expires calls, sends a due ping and closes an unused or silent connection. Returns the delay to the next tick.
    fn tick(
        &mut self,
        send_queue: &SendQueue<LaneState>,
        activity: ConnectionActivity,
    ) -> Result<Duration, CloseReason> {
        let ConnectionActivity { now, received, blocked_since } = activity;
        // All connections of a node sweep at the same moments, so that more peers do not mean more wake-ups.
        let until_next_sweep = self.shared.clock_reference.until_multiple_of(TIMEOUT_SWEEP_INTERVAL, now);
        let has_pending_calls = self.end_expired(send_queue, now);
        let has_unfinished_work = has_pending_calls || blocked_since.is_some();

        if self.closes_when_unused && send_queue.with(|queue| make_dormant_if_unused(queue, now)) {
            return Err(CloseReason::Unused);
        }

        let (ping_at, awaits_pong) = send_queue.with(|queue| {
            let ping_at = self.next_ping_at(queue.state.last_ping, activity);
            if now >= ping_at {
                ping(queue, &self.shared, now);
            }
            (ping_at, !queue.state.pings.is_empty())
        });

        let is_waiting_for_peer = has_unfinished_work || awaits_pong;
        if !is_waiting_for_peer {
            self.waiting_since = None;
            return Ok(ping_at - now);
        }

        let since = *self.waiting_since.get_or_insert(now);
        let silent_for = now - since.max(received);
        if silent_for >= self.silence_timeout {
            return Err(CloseReason::Silent(silent_for));
        }

        // A slow call is no sign of a dead peer, so a ping gives the peer a chance to respond before the timeout.
        if silent_for >= self.silence_timeout / 2 && !awaits_pong {
            send_queue.with(|queue| ping(queue, &self.shared, now));
        }
        Ok(until_next_sweep)
    }

    fn max_tick_delay_while_sending(&self) -> Option<Duration> {
        Some(TIMEOUT_SWEEP_INTERVAL)
    }
}

impl ClientHandler {
    /// Returns when the next ping is due. A connection that measures the peer's clock pings periodically, most often if
    /// this node monitors that peer. Any other sends only a keepalive after a period of silence.
    fn next_ping_at(&self, last_ping: Option<Instant>, activity: ConnectionActivity) -> Instant {
        if !self.pings_periodically {
            let last_activity = last_ping.unwrap_or(activity.received).max(activity.received);
            return last_activity + KEEPALIVE_INTERVAL;
        }

        match last_ping {
            None => activity.now,
            Some(last) if self.peer.is_monitored.load(Ordering::Relaxed) => last + CLOCK_PING_INTERVAL,
            Some(last) => {
                // Unmonitored peers are pinged less often. The time is rounded up, so that several share a wake-up.
                let due = last + idle_ping_interval(self.shared.peer_count.load(Ordering::Relaxed));
                due + self.shared.clock_reference.until_multiple_of(IDLE_PING_ALIGNMENT, due)
            }
        }
    }

    /// Records the peer's wall clock from its pongs.
    fn record_peer_clock(&mut self, send_queue: &SendQueue<LaneState>) {
        let now = clock::monotonic_now();
        for pong_payload in self.pongs.drain(..) {
            // Pongs arrive in the order of their pings.
            let Some((sent, ping_payload)) = send_queue.with(|queue| queue.state.pings.pop_front()) else { continue };
            // A pong that only echoes the ping carries no time.
            if pong_payload != ping_payload {
                let reading = self.shared.clock_reference.reading(pong_payload, sent, now);
                self.peer.wall_clock.lock().record(reading, now);
            }
        }
    }
}
