//! The peer server: accepts connections from other nodes and passes their requests to a [`PeerService`].
//!
//! The service runs on the connection's task and must not block. It may reply from any thread, in any order. Reading
//! pauses while a connection has [`MAX_IN_FLIGHT`] pending requests, or while the peer does not read its replies.
//! Clients that fail authentication are disconnected, and cannot use the connection slots of authenticated peers.
//!
//! Pending replies are lost when a connection ends. A stopping node therefore announces that it is leaving, and waits
//! with [`PeerServer::quiet`] until peers stop sending requests.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::register::{ReplicaRefusal, ReplicaReply};
use protocol::ring::next_epoch;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::claim::ProcessRegistration;
use super::clocks::ClockReference;
use super::codec::{self, Frame};
use super::connection::{self, CloseReason, ConnectionActivity, ConnectionHandler, SendQueue, SendQueueState};
use super::handshake::{self, AcceptedPeer, HandshakeError, LocalIdentity, TlsSession};
use super::tls::{CredentialGeneration, PeerTls};
use super::trust::EXPORTER_LABEL;
use super::wire::{self, Malformed};
use super::{FailureKind, ForwardReply, OperationFailure, PeerIdentity, PeerReply, PeerRequest, PeerService, socket};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// Maximum number of authenticated connections: two each from a few hundred nodes, plus temporary seed connections.
pub(crate) const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of unauthenticated connections: enough for all nodes to reconnect at once, and few enough to be
/// cheap.
pub(crate) const MAX_UNAUTHENTICATED: usize = 256;
/// The combined timeout for TLS and the peer handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of pending requests at which a connection stops reading: far more than a round trip can use.
pub(crate) const MAX_IN_FLIGHT: usize = 4096;
/// Queued reply bytes at which a connection stops reading.
const PAUSE_BYTES: usize = 8 * 1024 * 1024;
/// Queued reply bytes at which further replies with data are replaced by refusals.
const MAX_QUEUED_BYTES: usize = 4 * PAUSE_BYTES;
/// A connection that is silent for this long is closed. Callers ping idle connections at least every 26 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection whose writes are blocked for this long is closed.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of checks for idle and stalled connections.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Pause when the system has no descriptors left; connections wait in the kernel meanwhile.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Peers that send no request for this long are assumed to be idle, or to know that this node is leaving.
const QUIET_PERIOD: Duration = Duration::from_millis(150);
/// Refused connections are logged at most this often: anyone who reaches the port can cause such lines.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The counters of the peer server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[cfg(test)]
pub(crate) struct ServerStatistics {
    /// Authenticated connections that are open now.
    pub connections: usize,
    /// Connections that passed TLS and the handshake.
    pub accepted: u64,
    /// Connections refused because of a connection limit.
    pub over_limit: u64,
    /// Connections that failed or timed out in TLS or the handshake.
    pub refused: u64,
    /// Malformed frames and messages. Each closed a connection.
    pub malformed: u64,
    /// Requests handed to the service.
    pub requests: u64,
    /// Requests whose deadline had passed on arrival.
    pub expired: u64,
}

/// A node's peer server. Clones are cheap and share their state.
pub struct PeerServer<S> {
    shared: Arc<ServerShared<S>>,
}

impl<S> Clone for PeerServer<S> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

struct ServerShared<S> {
    tls: Arc<PeerTls>,
    local: Arc<LocalIdentity>,
    service: S,
    tasks: Tasks,
    connections: Arc<AtomicUsize>,
    unauthenticated: Arc<AtomicUsize>,
    counters: Counters,
    clock_reference: ClockReference,
    /// The send queue of each connection.
    send_queues: Mutex<Vec<Weak<SendQueue<ReplyState>>>>,
    refusal_log: Mutex<RefusalLogLimit>,
}

/// Limits how often refused connections are logged.
struct RefusalLogLimit {
    next_line_at: Instant,
    unlogged: u64,
}

#[derive(Default)]
struct Counters {
    accepted: AtomicU64,
    over_limit: AtomicU64,
    refused: AtomicU64,
    malformed: AtomicU64,
    requests: AtomicU64,
    expired: AtomicU64,
}

/// A connection slot, released on drop.
struct ConnectionSlot {
    taken: Arc<AtomicUsize>,
}

impl ConnectionSlot {
    fn take(taken: &Arc<AtomicUsize>, limit: usize) -> Option<Self> {
        let more = |count| if count < limit { Some(count + 1) } else { None };
        taken.fetch_update(Ordering::AcqRel, Ordering::Relaxed, more).ok()?;
        Some(Self { taken: Arc::clone(taken) })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.taken.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The reason that a connection was closed before its first request.
#[derive(Debug, thiserror::Error)]
enum AcceptError {
    #[error("TLS failed: {0}")]
    Tls(std::io::Error),
    #[error(transparent)]
    Greeting(#[from] HandshakeError),
    #[error("no handshake within {} s", HANDSHAKE_TIMEOUT.as_secs())]
    TimedOut,
    #[error("there are {MAX_CONNECTIONS} connections already")]
    OverLimit,
}

impl<S: PeerService> PeerServer<S> {
    /// Creates a server, which is idle until [`PeerServer::serve`].
    #[must_use]
    pub fn new(tls: Arc<PeerTls>, local: Arc<LocalIdentity>, service: S, tasks: Tasks) -> Self {
        let shared = ServerShared {
            tls,
            local,
            service,
            tasks,
            connections: Arc::default(),
            unauthenticated: Arc::default(),
            counters: Counters::default(),
            clock_reference: ClockReference::new(),
            send_queues: Mutex::default(),
            refusal_log: Mutex::new(RefusalLogLimit { next_line_at: clock::monotonic_now(), unlogged: 0 }),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Accepts connections until the future is dropped. Existing connections then stay open.
    pub async fn serve(self, listener: TcpListener) {
        loop {
            match listener.accept().await {
                Ok((stream, remote)) => self.shared.admit(stream, remote),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a peer connection");
                    clock::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Waits until peers have stopped sending requests and all replies are sent. Returns false at `deadline`.
    pub(crate) async fn quiet(&self, deadline: Instant) -> bool {
        // The number of requests at the previous check, unless replies were pending then.
        let mut requests_when_idle = None;
        loop {
            let send_queues: Vec<_> = self.shared.send_queues.lock().iter().filter_map(Weak::upgrade).collect();
            let owes_replies = |send_queue: &Arc<SendQueue<ReplyState>>| {
                send_queue.with(|queue| queue.state.has_pending_replies() || !queue.outgoing.is_empty())
            };
            let requests = self.shared.counters.requests.load(Ordering::Relaxed);
            let is_idle = !send_queues.iter().any(owes_replies);
            let stayed_idle = is_idle && requests_when_idle == Some(requests);
            let has_no_connections = send_queues.is_empty();
            if has_no_connections || stayed_idle {
                return true;
            }
            if clock::monotonic_now() >= deadline {
                return false;
            }
            requests_when_idle = is_idle.then_some(requests);
            clock::sleep(QUIET_PERIOD).await;
        }
    }

    /// Returns the counters since the server started.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn statistics(&self) -> ServerStatistics {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.shared.counters;
        ServerStatistics {
            connections: self.shared.connections.load(Ordering::Relaxed),
            accepted: count(&counters.accepted),
            over_limit: count(&counters.over_limit),
            refused: count(&counters.refused),
            malformed: count(&counters.malformed),
            requests: count(&counters.requests),
            expired: count(&counters.expired),
        }
    }
}

fn increment_counter(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl<S: PeerService> ServerShared<S> {
    fn admit(self: &Arc<Self>, stream: TcpStream, remote: SocketAddr) {
        let Some(handshake_slot) = ConnectionSlot::take(&self.unauthenticated, MAX_UNAUTHENTICATED) else {
            increment_counter(&self.counters.over_limit);
            return;
        };
        let shared = Arc::clone(self);
        self.tasks
            .spawn("peer server connection", async move { shared.connection(stream, remote, handshake_slot).await });
    }

    /// Authenticates a peer and serves it until the connection ends. `handshake_slot` counts the connection as
    /// unauthenticated until it gets a regular slot.
    async fn connection(self: Arc<Self>, stream: TcpStream, remote: SocketAddr, handshake_slot: ConnectionSlot) {
        let deadline = clock::monotonic_now() + HANDSHAKE_TIMEOUT;
        // The generation is taken first, so that a reload of the credentials during the handshake is noticed.
        let generation = self.tls.generation();
        let local_address = stream.local_addr();
        let handshake = self.handshake(stream);
        let (accepted, session, stream) =
            match clock::until(deadline, handshake).await.unwrap_or(Err(AcceptError::TimedOut)) {
                Ok(authenticated) => authenticated,
                Err(refused) => return self.log_refusal(remote, &refused),
            };

        let AcceptedPeer { identity, purpose, registration } = accepted;
        let Some(_slot) = ConnectionSlot::take(&self.connections, MAX_CONNECTIONS) else {
            increment_counter(&self.counters.over_limit);
            return self.log_refusal(remote, &AcceptError::OverLimit);
        };
        drop(handshake_slot);
        increment_counter(&self.counters.accepted);
        tracing::debug!(peer = %identity.name, %remote, ?purpose, "accepted a peer connection");
        // A node that is its own seed reaches itself at any address.
        if let Ok(address) = local_address
            && identity.id != self.local.identity().id
        {
            self.local.reached.lock().record(address.ip(), purpose);
        }

        let send_queue = Arc::new(SendQueue::new(ReplyState { in_flight: 0, ended: false }));
        self.register_queue(&send_queue);
        let mut handler =
            ServerHandler { shared: Arc::clone(&self), send_queue: Arc::clone(&send_queue), identity, registration };
        let end = {
            let _discard_replies_on_exit = EndOnDrop(&send_queue);
            tokio::select! {
                biased;
                end = connection::drive(stream, purpose, &send_queue, &mut handler) => end,
                () = self.await_distrust(&session, generation) => CloseReason::Distrusted,
            }
        };

        let name = &handler.identity.name;
        if let CloseReason::Malformed(what) = &end {
            increment_counter(&self.counters.malformed);
            tracing::warn!(peer = %name, %remote, %what, "closed a peer connection after a protocol error");
        } else {
            tracing::debug!(peer = %name, %remote, reason = %end, "a peer connection ended");
        }
    }

    /// Waits until a reload removes the CA or the gossip key with which a peer was admitted.
    async fn await_distrust(&self, session: &TlsSession, mut generation: CredentialGeneration) {
        loop {
            generation.replaced().await;
            // The new generation is taken before the check, so that a reload during the check causes another one.
            let current = self.tls.generation();
            if !session.is_still_trusted(&self.tls, &self.local) {
                return;
            }
            generation = current;
        }
    }

    fn register_queue(&self, send_queue: &Arc<SendQueue<ReplyState>>) {
        let mut send_queues = self.send_queues.lock();
        send_queues.retain(|send_queue| send_queue.strong_count() > 0);
        send_queues.push(Arc::downgrade(send_queue));
    }

    async fn handshake(
        &self,
        stream: TcpStream,
    ) -> Result<(AcceptedPeer, TlsSession, TlsStream<BufReader<TcpStream>>), AcceptError> {
        let tcp = socket::prepare(stream).map_err(AcceptError::Tls)?;
        let mut stream = TlsAcceptor::from(self.tls.accept()).accept(tcp).await.map_err(AcceptError::Tls)?;

        let (_, tls) = stream.get_ref();
        // Both ends derive this secret from the TLS session, which ties their key proofs to this connection.
        let channel_binding = tls.export_keying_material([0; _], EXPORTER_LABEL, None);
        let session = TlsSession::new(tls.peer_certificates(), channel_binding).map_err(AcceptError::Tls)?;
        let accepted = handshake::accept(&mut stream, &self.local, &session).await?;
        Ok((accepted, session, stream))
    }

    /// Counts a refusal, and logs at most one per [`LOG_INTERVAL`], with the number of those left unlogged before it.
    fn log_refusal(&self, remote: SocketAddr, refused: &AcceptError) {
        increment_counter(&self.counters.refused);
        let now = clock::monotonic_now();
        let unlogged = {
            let mut limit = self.refusal_log.lock();
            if now < limit.next_line_at {
                limit.unlogged += 1;
                return;
            }
            limit.next_line_at = now + LOG_INTERVAL;
            std::mem::take(&mut limit.unlogged)
        };
        tracing::warn!(%remote, reason = %refused, unlogged, "refused a peer connection");
    }
}

/// State shared by the pending replies of one connection.
struct ReplyState {
    in_flight: usize,
    /// The connection has ended, so replies are discarded.
    ended: bool,
}

impl ReplyState {
    /// Whether the peer is waiting for a reply.
    fn has_pending_replies(&self) -> bool {
        self.in_flight > 0 && !self.ended
    }
}

struct EndOnDrop<'a>(&'a SendQueue<ReplyState>);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.with(|queue| {
            queue.state.ended = true;
            queue.outgoing = bytes::BytesMut::new();
        });
    }
}

/// The handle for replying to one request. Dropping it unused frees its in-flight slot, and the caller times out.
struct ReplyHandle {
    send_queue: Arc<SendQueue<ReplyState>>,
    id: u64,
    used: bool,
}

impl ReplyHandle {
    /// Queues the reply, or a refusal in its place if the queue is full or the reply does not fit a frame.
    fn send(mut self, reply: &PeerReply) {
        self.used = true;
        self.send_queue.with(|queue| {
            release_in_flight_slot(queue);
            if queue.state.ended {
                return;
            }
            // Only replies that carry data are subject to the limit. The outcome of a write is always sent.
            let is_full = may_be_large(reply) && queue.outgoing.len() >= MAX_QUEUED_BYTES;
            let is_queued = !is_full && codec::put_reply(&mut queue.outgoing, self.id, reply).is_ok();
            if !is_queued {
                let refusal = refusal_replacing_reply(reply, ReplicaRefusal::Overloaded);
                codec::put_reply(&mut queue.outgoing, self.id, &refusal).expect("invariant: a refusal is small");
            }
        });
    }
}

impl Drop for ReplyHandle {
    fn drop(&mut self) {
        if !self.used {
            self.send_queue.with(release_in_flight_slot);
        }
    }
}

fn release_in_flight_slot(queue: &mut SendQueueState<ReplyState>) {
    // The connection may have stopped reading at the in-flight limit.
    queue.wake_requested |= queue.state.in_flight >= MAX_IN_FLIGHT;
    queue.state.in_flight -= 1;
}

/// Whether a reply carries data, and so may be replaced by a refusal. A write's outcome is never replaced, because a
/// refusal would claim that it was not applied; it takes only a few bytes per request. A promise may be replaced,
/// because an unreported promise only blocks lower ballots.
fn may_be_large(reply: &PeerReply) -> bool {
    match reply {
        PeerReply::Register(reply) => has_content(reply),
        PeerReply::Many(replies) => replies.iter().flatten().any(has_content),
        PeerReply::Forward(reply) => matches!(reply, ForwardReply::Got(_)),
        PeerReply::WrittenMany
        | PeerReply::Noted
        | PeerReply::Update(_)
        | PeerReply::Pace(_)
        | PeerReply::Refused(_) => false,
        PeerReply::Scanned { .. }
        | PeerReply::Summary(_)
        | PeerReply::Changes(_)
        | PeerReply::ConfirmedChanges(..)
        | PeerReply::Digests(_)
        | PeerReply::GossipExchange(_)
        | PeerReply::Report(_)
        | PeerReply::Epoch(_)
        | PeerReply::Relay(_)
        | PeerReply::Tokens(_)
        | PeerReply::RingCommit(_) => true,
    }
}

fn has_content(reply: &ReplicaReply) -> bool {
    matches!(reply, ReplicaReply::Record(_) | ReplicaReply::Promised { accepted: Some(_), .. })
}

/// Builds the refusal that replaces an unsendable reply, in the variant that the caller expects.
fn refusal_replacing_reply(reply: &PeerReply, refusal: ReplicaRefusal) -> PeerReply {
    match reply {
        PeerReply::Register(_) => PeerReply::Register(ReplicaReply::Refused(refusal)),
        PeerReply::Many(replies) => {
            // The outcomes of writes stay in the batch, because a refusal would claim that they were not applied.
            let refuse_if_large =
                |reply: &ReplicaReply| if has_content(reply) { ReplicaReply::Refused(refusal) } else { reply.clone() };
            PeerReply::Many(replies.iter().map(|reply| reply.as_ref().map(refuse_if_large)).collect())
        }
        PeerReply::Forward(_) => PeerReply::Forward(ForwardReply::Failed(OperationFailure {
            kind: FailureKind::Overloaded,
            may_be_applied: false,
            required: 0,
            received: 0,
        })),
        _ => PeerReply::Refused(refusal),
    }
}

/// Builds the reply to a request that is not executed. A forwarded client operation fails with `kind`, and any other
/// request gets `refusal`.
fn refusal_for_request(request: &PeerRequest, refusal: ReplicaRefusal, kind: FailureKind) -> PeerReply {
    match request {
        PeerRequest::Register { .. } => PeerReply::Register(ReplicaReply::Refused(refusal)),
        PeerRequest::ForwardUntil { .. } => {
            let failure = OperationFailure { kind, may_be_applied: false, required: 0, received: 0 };
            PeerReply::Forward(ForwardReply::Failed(failure))
        }
        _ => PeerReply::Refused(refusal),
    }
}

/// Whether a request reads or changes replica data or votes, and so needs a verified node id.
fn needs_verified_id(request: &PeerRequest) -> bool {
    match request {
        PeerRequest::Register { .. }
        | PeerRequest::Many(_)
        | PeerRequest::ForwardUntil { .. }
        | PeerRequest::WriteMany { .. }
        | PeerRequest::Scan(_)
        | PeerRequest::ScanVotes(_)
        | PeerRequest::Update(_)
        | PeerRequest::Digests { .. }
        | PeerRequest::Changes { .. }
        | PeerRequest::ConfirmedChanges { .. } => true,
        // A node that lost its store must be able to learn the ring in which it replaces its old id.
        PeerRequest::RingCommit(bytes) => !next_epoch::NextEpochRequest::needs_no_vote(bytes),
        PeerRequest::Relay(_)
        | PeerRequest::Tokens(_)
        | PeerRequest::GossipExchange(_)
        | PeerRequest::SettledPuts(_)
        | PeerRequest::FetchEpoch
        | PeerRequest::Pace
        | PeerRequest::Report
        | PeerRequest::ReportChanged => false,
    }
}

/// The server's end of a connection.
struct ServerHandler<S> {
    shared: Arc<ServerShared<S>>,
    send_queue: Arc<SendQueue<ReplyState>>,
    identity: PeerIdentity,
    registration: ProcessRegistration,
}

impl<S> ServerHandler<S> {
    /// Answers a ping. If another process claims the sender's node id, it also asks the sender to prove that it lives.
    fn on_ping(&mut self, payload: u64) {
        let needs_challenge = self.registration.record_ping(payload);
        self.send_queue.with(|queue| {
            codec::put_pong(&mut queue.outgoing, clock::wall_micros());
            if needs_challenge {
                codec::put_ping(&mut queue.outgoing, 0);
            }
        });
    }
}

impl<S: PeerService> ConnectionHandler<ReplyState> for ServerHandler<S> {
    fn on_frame(&mut self, frame: Frame, now: Instant) -> Result<(), Malformed> {
        let (id, remaining, body) = match frame {
            Frame::Request { id, remaining, body, .. } => (id, remaining, body),
            Frame::Ping { id: payload } => {
                self.on_ping(payload);
                return Ok(());
            }
            Frame::Pong { .. } if self.registration.record_pong() => {
                return Ok(());
            }
            Frame::Reply { .. } | Frame::Pong { .. } => return Err(Malformed { what: "frame kind" }),
        };

        let request = wire::decode_request(body)?;
        // The handle frees this slot when it is used or dropped, also for the refusals below.
        self.send_queue.with(|queue| queue.state.in_flight += 1);
        let reply_handle = ReplyHandle { send_queue: Arc::clone(&self.send_queue), id, used: false };

        if remaining.is_zero() {
            increment_counter(&self.shared.counters.expired);
            reply_handle.send(&refusal_for_request(&request, ReplicaRefusal::Expired, FailureKind::Deadline));
            return Ok(());
        }
        // This process must not act as a replica until it has verified that no other one has its node id.
        if !self.shared.local.is_serving() && needs_verified_id(&request) {
            reply_handle.send(&refusal_for_request(
                &request,
                ReplicaRefusal::Overloaded,
                FailureKind::QuorumUnavailable,
            ));
            return Ok(());
        }

        increment_counter(&self.shared.counters.requests);
        let respond = Box::new(move |reply| reply_handle.send(&reply));
        self.shared.service.handle(&self.identity, request, now + remaining, respond);
        Ok(())
    }

    fn count_received(&self, frames: usize, bytes: usize) {
        self.shared.local.traffic.record(self.identity.id, frames, bytes);
    }

    fn on_frames_done(&mut self, _send_queue: &SendQueue<ReplyState>, _now: Instant) {}

    fn paused(&self, queue: &SendQueueState<ReplyState>) -> bool {
        queue.state.in_flight >= MAX_IN_FLIGHT || queue.outgoing.len() >= PAUSE_BYTES
    }

    /// Closes a connection whose peer has stopped reading or sending. Otherwise returns the delay to the next tick.
    fn tick(
        &mut self,
        _send_queue: &SendQueue<ReplyState>,
        activity: ConnectionActivity,
    ) -> Result<Duration, CloseReason> {
        let ConnectionActivity { now, received, blocked_since } = activity;
        if blocked_since.is_some_and(|since| now - since >= STALL_TIMEOUT) {
            return Err(CloseReason::Stalled);
        }
        let silent_for = now - received;
        // While reading is paused, silence does not mean that the peer is gone.
        let paused = self.send_queue.with(|queue| self.paused(queue));
        // All connections check at the same moments, so that more peers do not mean more wake-ups.
        let until_next_check = self.shared.clock_reference.until_multiple_of(TIMEOUT_CHECK_INTERVAL, now);
        if silent_for >= IDLE_TIMEOUT && !paused { Err(CloseReason::Silent(silent_for)) } else { Ok(until_next_check) }
    }

    fn max_tick_delay_while_sending(&self) -> Option<Duration> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::{Bytes, BytesMut};
    use protocol::record::Version;
    use protocol::register::acceptor::{AcceptedProposal, Ballot, Proposal};
    use protocol::stamp::Stamp;

    /// Sends a reply while the send queue is full, and returns what the caller would receive.
    fn sent_when_full(reply: &PeerReply) -> PeerReply {
        let send_queue = Arc::new(SendQueue::new(ReplyState { in_flight: 1, ended: false }));
        send_queue.with(|queue| queue.outgoing.resize(MAX_QUEUED_BYTES, 0));
        ReplyHandle { send_queue: Arc::clone(&send_queue), id: 1, used: false }.send(reply);
        let mut sent: BytesMut = send_queue.with(|queue| queue.outgoing.split_off(MAX_QUEUED_BYTES));
        match codec::take_frame(&mut sent) {
            Ok(Some(Frame::Reply { body, .. })) => wire::decode_reply(body).expect("our own bytes"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn write_outcomes_are_sent_when_queue_is_full() {
        let failure = OperationFailure { kind: FailureKind::Deadline, may_be_applied: true, required: 2, received: 1 };
        for outcome in [
            PeerReply::Register(ReplicaReply::Written),
            PeerReply::Register(ReplicaReply::Refused(ReplicaRefusal::StoreFailed)),
            PeerReply::WrittenMany,
            PeerReply::Forward(ForwardReply::Failed(failure)),
            PeerReply::Forward(ForwardReply::Wrote { stamp: Stamp::ZERO, replaced: true, acked: Vec::new() }),
        ] {
            assert_eq!(sent_when_full(&outcome), outcome);
        }
        let shared = |first| PeerReply::Many(vec![Some(first), Some(ReplicaReply::Written), None]);
        assert_eq!(
            sent_when_full(&shared(ReplicaReply::Record(None))),
            shared(ReplicaReply::Refused(ReplicaRefusal::Overloaded))
        );
        let content = PeerReply::Epoch(Bytes::from_static(b"ring"));
        assert_eq!(sent_when_full(&content), PeerReply::Refused(ReplicaRefusal::Overloaded));
    }

    #[test]
    fn a_promise_with_a_proposed_value_counts_as_content() {
        let promise = |accepted| PeerReply::Register(ReplicaReply::Promised { newest: Version::NONE, accepted });
        assert_eq!(sent_when_full(&promise(None)), promise(None));
        let accepted = AcceptedProposal { ballot: Ballot::ZERO, proposal: Proposal::NONE };
        let refused = PeerReply::Register(ReplicaReply::Refused(ReplicaRefusal::Overloaded));
        assert_eq!(sent_when_full(&promise(Some(Box::new(accepted)))), refused);
    }
}
