//! The gossip driver: one task that receives datagrams and runs the timers of `protocol::membership`.
//!
//! Other threads reach the state machine through [`GossipHandle`], under one lock that is held for microseconds. Its
//! outputs are executed at once: datagrams without blocking, state exchanges as tasks. Pending datagrams are read
//! before timers fire, so that a busy host does not suspect peers whose acks have already arrived. The driver makes no
//! membership decisions and touches no files; it persists state through a callback.

mod evidence;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::membership::config::{MembershipConfig, SettingOutOfRange};
use protocol::membership::machine::{self, Membership, MembershipInit};
use protocol::membership::member::{Incarnation, Member, MemberAddresses, MemberFacts, State};
use protocol::membership::message::{Packet, StateExchange};
use protocol::membership::{
    ContactAddress, MembershipEvent, MembershipInput, MembershipOutput, MonotonicTime, SavedGossipState,
};
use rand::Rng;
use rand::rngs::StdRng;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, broadcast};

use self::evidence::LivenessEvidence;
use crate::gossip::keyring::{Keyring, NONCE_BYTES, OpenError};
use crate::gossip::packet::{self, DecodeError, MAX_DATAGRAM};
use crate::node::operation::MemberState;
use crate::peer::traffic::ZoneTraffic;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;

/// The timeout of a state exchange, including connection, handshake and reply.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of datagrams read before timers run.
const RECEIVE_BATCH: usize = 256;
/// Maximum number of datagrams queued while the socket is full. Further ones are dropped, as the network might do.
const MAX_OUTBOX: usize = 256;
/// Events a slow listener may lag behind; it then reads [`GossipHandle::members`] instead.
const MAX_EVENTS: usize = 1024;
/// Pause after a socket error, so that a lasting one does not spin.
const ERROR_PAUSE: Duration = Duration::from_millis(50);

/// The pending reply to a state exchange; `None` on any failure.
pub(crate) type ExchangeFuture = Pin<Box<dyn Future<Output = Option<Bytes>> + Send>>;
/// Sends the bytes to a peer address as `PeerRequest::GossipExchange`, and returns the reply.
pub(crate) type ExchangeWith = Box<dyn Fn(ContactAddress, Bytes) -> ExchangeFuture + Send + Sync>;
/// Persists gossip state across restarts. It is called under the state machine's lock, before dependent datagrams are
/// sent, so it must not block. Losing the last call is safe.
pub(crate) type PersistGossipState = Box<dyn Fn(&SavedGossipState) + Send + Sync>;
/// Receives the sender of each datagram that was decrypted. It must not block.
pub(crate) type OnDatagram = Box<dyn Fn(&Member) + Send + Sync>;

/// The inputs for starting gossip.
pub(crate) struct GossipSetup {
    /// The timers and limits of the membership protocol.
    pub config: MembershipConfig,
    /// This node's member record. `start` sets its incarnation.
    pub local: Member,
    /// The state saved by the previous process; `None` at the first start.
    pub remembered: Option<SavedGossipState>,
    /// The configured seed addresses.
    pub seeds: Vec<ContactAddress>,
    /// The cluster's gossip encryption keys.
    pub keyring: Keyring,
    /// The UDP socket, already bound to the gossip address.
    pub socket: UdpSocket,
    /// Performs a full state exchange with a peer.
    pub exchange: ExchangeWith,
    /// Persists the state for the next start.
    pub remember: PersistGossipState,
    /// Receives the sender of each authenticated datagram.
    pub on_datagram: OnDatagram,
}

/// This node's record of a member, which may be itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MemberRecord {
    /// The member's description of itself.
    pub member: Arc<Member>,
    /// The member's liveness as seen from this node.
    pub state: State,
    /// The incarnation to which `state` applies.
    pub incarnation: Incarnation,
    /// Wall microseconds at which `state` last changed here.
    pub since_micros: u64,
}

impl MemberRecord {
    /// Returns the state shown to operators, which distinguishes draining from alive.
    #[must_use]
    pub(crate) fn member_state(&self) -> MemberState {
        match self.state {
            State::Alive if self.member.facts.draining => MemberState::Draining,
            State::Alive => MemberState::Alive,
            State::Suspect => MemberState::Suspect,
            State::Dead => MemberState::Dead,
            State::Left => MemberState::Left,
        }
    }
}

/// Monotonic counters of gossip traffic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct GossipTraffic {
    /// Datagrams sent.
    pub sent: u64,
    /// Datagrams not sent: the socket was full or failed, or the packet too long.
    pub unsent: u64,
    /// Datagrams received, including invalid ones.
    pub received: u64,
    /// Datagrams dropped because they were too long or not gossip packets.
    pub malformed: u64,
    /// Datagrams dropped because they were encrypted with an unknown key.
    pub unknown_key: u64,
    /// Datagrams dropped because they were altered or forged.
    pub forged: u64,
    /// Datagrams dropped because they could not be decoded after decryption.
    pub undecodable: u64,
    /// State exchanges without a valid reply.
    pub exchanges_failed: u64,
    /// The counters of the membership state machine.
    pub membership: machine::MembershipCounters,
}

#[derive(Default)]
struct TrafficCounters {
    sent: AtomicU64,
    unsent: AtomicU64,
    received: AtomicU64,
    received_by_zone: ZoneTraffic,
    malformed: AtomicU64,
    unknown_key: AtomicU64,
    forged: AtomicU64,
    undecodable: AtomicU64,
    exchanges_failed: AtomicU64,
}

fn increment_counter(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

struct GossipCore {
    machine: Membership,
    rng: StdRng,
    /// Datagrams for which the socket had no room.
    outbox: VecDeque<(SocketAddr, Vec<u8>)>,
    /// The time at which the gossip task's timer fires next.
    armed: MonotonicTime,
}

struct GossipShared {
    started: Instant,
    started_micros: u64,
    leave_delay: Duration,
    socket: UdpSocket,
    keyring: ArcSwap<Keyring>,
    core: Mutex<GossipCore>,
    members: ArcSwap<Vec<MemberRecord>>,
    events: broadcast::Sender<MembershipEvent>,
    evidence: LivenessEvidence,
    rearm: Notify,
    traffic: TrafficCounters,
    tasks: Tasks,
    exchange: ExchangeWith,
    remember: PersistGossipState,
    on_datagram: OnDatagram,
    /// Whether all further gossip output is suppressed.
    silent: AtomicBool,
}

/// The reason that a peer's state exchange was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ExchangeError {
    /// The request is malformed or has an unsupported version.
    #[error("not a gossip exchange")]
    Malformed(#[source] DecodeError),
    /// This node's state does not fit a reply.
    #[error("the state is too large to exchange")]
    TooLarge(#[source] packet::TooLarge),
}

/// Starts gossip.
pub(crate) struct Gossip;

impl Gossip {
    /// Starts the task; it runs until the tasks shut down. Never waits for seeds.
    ///
    /// # Errors
    /// If a setting is outside its range; nothing was started.
    pub(crate) fn start(setup: GossipSetup, tasks: &Tasks) -> Result<GossipHandle, SettingOutOfRange> {
        let config = setup.config.checked()?;
        // A node that leaves stays for two more rounds of gossip, so that the news can spread.
        let leave_delay = config.gossip_interval * 2;

        let started_micros = clock::wall_micros();
        let saved_incarnation = setup.remembered.as_ref().map(|remembered| remembered.incarnation);
        let started_millis = started_micros / 1000;
        let incarnation = Incarnation::at_start(saved_incarnation, started_millis);
        let peers = setup.remembered.map(|remembered| remembered.peers).unwrap_or_default();
        let init = MembershipInit { local: Member { incarnation, ..setup.local }, peers, seeds: setup.seeds };

        let mut rng: StdRng = rand::make_rng();
        let machine = Membership::new(config, init, MonotonicTime::default(), &mut rng);
        let first_deadline = machine.next_deadline();

        let shared = Arc::new(GossipShared {
            started: clock::monotonic_now(),
            started_micros,
            leave_delay,
            socket: setup.socket,
            keyring: ArcSwap::from_pointee(setup.keyring),
            core: Mutex::new(GossipCore { machine, rng, outbox: VecDeque::new(), armed: first_deadline }),
            members: ArcSwap::default(),
            events: broadcast::Sender::new(MAX_EVENTS),
            evidence: LivenessEvidence::default(),
            rearm: Notify::new(),
            traffic: TrafficCounters::default(),
            tasks: tasks.clone(),
            exchange: setup.exchange,
            remember: setup.remember,
            on_datagram: setup.on_datagram,
            silent: AtomicBool::new(false),
        });

        shared.publish(&shared.core.lock().machine);
        tasks.spawn("gossip", run(Arc::clone(&shared)));
        Ok(GossipHandle { shared })
    }
}

/// A handle to the gossip task. It is cheap to clone, and usable from any thread.
#[derive(Clone)]
pub(crate) struct GossipHandle {
    shared: Arc<GossipShared>,
}

impl GossipHandle {
    /// Returns a snapshot of all members, including this node, sorted by id.
    #[must_use]
    pub(crate) fn members(&self) -> Arc<Vec<MemberRecord>> {
        self.shared.members.load_full()
    }
    /// Subscribes to future events. A listener that lags misses events and should read [`GossipHandle::members`].
    #[must_use]
    pub(crate) fn events(&self) -> broadcast::Receiver<MembershipEvent> {
        self.shared.events.subscribe()
    }
    /// Records a data-plane message as evidence that `node` is alive. Cheap enough for every message.
    pub(crate) fn evidence(&self, node: NodeId) {
        self.shared.evidence.record(node, self.shared.now());
    }
    /// Reports a broken data-plane connection, so that `node` is probed immediately.
    pub(crate) fn connection_lost(&self, node: NodeId) {
        self.shared.input(MembershipInput::ConnectionLost { node });
    }
    /// Updates the facts that this node advertises. Does nothing if they are unchanged.
    pub(crate) fn set_local(&self, facts: MemberFacts) {
        self.shared.input(MembershipInput::SetFacts(facts));
    }
    /// Sets this node's advertised load, from 0 to 255.
    pub(crate) fn set_load(&self, load: u8) {
        self.shared.input(MembershipInput::SetLoad(load));
    }
    /// Replaces the addresses that this node advertises.
    pub(crate) fn set_addresses(&self, addresses: MemberAddresses) {
        self.shared.input(MembershipInput::SetAddresses(addresses));
    }
    /// Returns the description that this node currently advertises.
    #[must_use]
    pub(crate) fn local(&self) -> Arc<Member> {
        Arc::clone(self.shared.core.lock().machine.local())
    }
    /// Announces that this node is leaving, and waits two gossip rounds for that to spread. Call it only at shutdown.
    pub(crate) async fn leave(&self) {
        self.shared.input(MembershipInput::Leave);
        clock::sleep(self.shared.leave_delay).await;
    }
    /// Stops all output, including the leave message, because another process owns this node's id.
    pub(crate) fn silence(&self) {
        self.shared.silent.store(true, Ordering::Release);
    }
    /// Replaces the keyring immediately.
    pub(crate) fn set_keyring(&self, keyring: Keyring) {
        self.shared.keyring.store(Arc::new(keyring));
    }
    /// Serves a `PeerRequest::GossipExchange`.
    ///
    /// # Errors
    /// If the bytes are not understood; the caller may drop the request.
    pub(crate) fn handle_exchange(&self, request: &[u8]) -> Result<Bytes, ExchangeError> {
        let request = packet::decode_exchange(request).map_err(ExchangeError::Malformed)?;
        let reply = self.shared.step(|core, now, out| core.machine.answer_exchange(&request, now, &mut core.rng, out));
        packet::encode_exchange(&reply).map(Bytes::from).map_err(ExchangeError::TooLarge)
    }
    /// Returns Lifeguard's local health score; 0 is healthy.
    #[must_use]
    pub(crate) fn health_score(&self) -> u32 {
        self.shared.core.lock().machine.health_score()
    }
    /// Returns the counts of valid datagrams.
    pub(crate) fn received_by_zone(&self) -> &ZoneTraffic {
        &self.shared.traffic.received_by_zone
    }
    /// Returns the counters for metrics.
    #[must_use]
    pub(crate) fn counters(&self) -> GossipTraffic {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &self.shared.traffic;
        GossipTraffic {
            sent: read(&counters.sent),
            unsent: read(&counters.unsent),
            received: read(&counters.received),
            malformed: read(&counters.malformed),
            unknown_key: read(&counters.unknown_key),
            forged: read(&counters.forged),
            undecodable: read(&counters.undecodable),
            exchanges_failed: read(&counters.exchanges_failed),
            membership: self.shared.core.lock().machine.counters(),
        }
    }
}

async fn run(shared: Arc<GossipShared>) {
    // The extra byte reveals an oversized datagram, which the socket would otherwise cut to a valid length.
    let mut buffer = [0; MAX_DATAGRAM + 1];
    loop {
        let deadline = shared.arm();
        tokio::select! {
            received = shared.socket.recv_from(&mut buffer) => match received {
                Ok((length, from)) => shared.on_datagram(&buffer[..length], from),
                Err(error) => {
                    tracing::warn!(%error, "cannot receive a gossip datagram");
                    clock::sleep(ERROR_PAUSE).await;
                }
            },
            () = clock::sleep_until(deadline) => {}
            () = shared.rearm.notified() => {}
        }
        shared.receive_waiting(&mut buffer);
        shared.wake_if_due();
        shared.send_waiting().await;
    }
}

impl GossipShared {
    fn now(&self) -> MonotonicTime {
        MonotonicTime::from_start(clock::monotonic_now().saturating_duration_since(self.started))
    }

    fn input(self: &Arc<Self>, input: MembershipInput) {
        self.step(|core, now, out| core.machine.handle(input, now, &mut core.rng, out));
    }

    /// Runs one step of the state machine and executes its outputs.
    fn step<T>(
        self: &Arc<Self>,
        step: impl FnOnce(&mut GossipCore, MonotonicTime, &mut Vec<MembershipOutput>) -> T,
    ) -> T {
        let mut out = Vec::new();
        let mut core = self.core.lock();
        let local_before = Arc::clone(core.machine.local());
        let now = self.now();
        let result = step(&mut core, now, &mut out);

        // The members are published before the events are sent, so that a listener finds the change in the snapshot.
        let changes_members = |output: &MembershipOutput| {
            matches!(
                output,
                MembershipOutput::Event(MembershipEvent::Changed { .. } | MembershipEvent::Forgotten { .. })
            )
        };
        if out.iter().any(changes_members) || *core.machine.local() != local_before {
            self.publish(&core.machine);
        }

        for output in out {
            self.execute(&mut core, output);
        }

        // The gossip task may be asleep until `armed`, and only it sends the queued datagrams.
        if core.machine.next_deadline() < core.armed || !core.outbox.is_empty() {
            self.rearm.notify_one();
        }
        result
    }

    /// Executes one output of the state machine. Gossip stays `silent` once another process owns this node's id.
    fn execute(self: &Arc<Self>, core: &mut GossipCore, output: MembershipOutput) {
        if self.silent.load(Ordering::Acquire) {
            return;
        }
        match output {
            MembershipOutput::Send { to, packet } => self.send(core, to, &packet),
            MembershipOutput::Exchange { ticket, with, request } => self.start_exchange(ticket, with, request),
            MembershipOutput::Remember(remembered) => (self.remember)(&remembered),
            // An error only means that there are no subscribers.
            MembershipOutput::Event(event) => drop(self.events.send(event)),
        }
    }

    /// Encrypts and sends a packet, or queues it if the socket is busy. A packet that cannot be sent is only counted.
    fn send(&self, core: &mut GossipCore, to: SocketAddr, packet: &Packet) {
        let mut nonce = [0; NONCE_BYTES];
        core.rng.fill_bytes(&mut nonce);
        let sealed = packet::encode(packet).ok().and_then(|content| self.keyring.load().seal(&content, nonce).ok());
        let Some(sealed) = sealed else { return increment_counter(&self.traffic.unsent) };
        match self.socket.try_send_to(&sealed, to) {
            Ok(_) => increment_counter(&self.traffic.sent),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock && core.outbox.len() < MAX_OUTBOX => {
                core.outbox.push_back((to, sealed));
            }
            Err(_) => increment_counter(&self.traffic.unsent),
        }
    }

    /// Exchanges the membership state with `contact` in a new task. The state machine gets the result under `ticket`.
    fn start_exchange(self: &Arc<Self>, ticket: u64, contact: ContactAddress, request: StateExchange) {
        let shared = Arc::clone(self);
        self.tasks.spawn("gossip exchange", async move {
            // Gossip also contacts dead members, and one of them may be this node's id from before it lost its store.
            let is_own_address = contact == ContactAddress::from(request.sender.addresses.peer);
            let reply = match packet::encode_exchange(&request) {
                Ok(body) if !is_own_address => {
                    let deadline = clock::monotonic_now() + EXCHANGE_TIMEOUT;
                    clock::until(deadline, (shared.exchange)(contact, Bytes::from(body))).await.flatten()
                }
                _ => None,
            };
            let exchange = reply.and_then(|bytes| packet::decode_exchange(&bytes).ok());
            shared.input(match exchange {
                Some(exchange) => MembershipInput::ExchangeReply { ticket, exchange },
                None => {
                    increment_counter(&shared.traffic.exchanges_failed);
                    MembershipInput::ExchangeFailed { ticket }
                }
            });
        });
    }

    /// Replaces the snapshot of all members, including this node, that other threads read. Also updates the set of
    /// peers whose replies are recorded as evidence that they are alive.
    fn publish(&self, machine: &Membership) {
        let micros = |since: MonotonicTime| u64::try_from(since.since_start().as_micros()).unwrap_or(u64::MAX);
        let local = Arc::clone(machine.local());
        let state = if machine.is_leaving() { State::Left } else { State::Alive };
        let incarnation = local.incarnation;
        let own = MemberRecord { member: local, state, incarnation, since_micros: self.started_micros };
        let others = machine.members().map(|known| MemberRecord {
            member: Arc::clone(&known.member),
            state: known.state,
            incarnation: known.incarnation,
            since_micros: self.started_micros.saturating_add(micros(known.since)),
        });
        let mut members: Vec<MemberRecord> = others.chain([own]).collect();
        members.sort_by_key(|record| record.member.id);
        self.evidence.set_members(machine.members().map(|known| known.member.id));
        self.members.store(Arc::new(members));
    }

    fn arm(&self) -> Instant {
        let mut core = self.core.lock();
        core.armed = core.machine.next_deadline();
        self.started + core.armed.since_start()
    }

    fn on_datagram(self: &Arc<Self>, datagram: &[u8], from: SocketAddr) {
        increment_counter(&self.traffic.received);
        if datagram.len() > MAX_DATAGRAM {
            return increment_counter(&self.traffic.malformed);
        }
        let content = match self.keyring.load().open(datagram) {
            Ok(content) => content,
            Err(OpenError::Malformed) => return increment_counter(&self.traffic.malformed),
            Err(OpenError::UnknownKey) => return increment_counter(&self.traffic.unknown_key),
            Err(OpenError::Forged) => return increment_counter(&self.traffic.forged),
        };
        match packet::decode(&content) {
            Ok(packet) => {
                let is_same_zone = packet.sender.zone == self.core.lock().machine.local().zone;
                let messages = 1;
                self.traffic.received_by_zone.record(is_same_zone, messages, datagram.len());
                let report_sender = &self.on_datagram;
                report_sender(&packet.sender);
                self.input(MembershipInput::Packet { from, packet });
            }
            Err(_) => increment_counter(&self.traffic.undecodable),
        }
    }

    /// Handles a batch of the datagrams that have already arrived. An error, normally `WouldBlock`, ends the batch.
    fn receive_waiting(self: &Arc<Self>, buffer: &mut [u8]) {
        for _ in 0..RECEIVE_BATCH {
            match self.socket.try_recv_from(buffer) {
                Ok((length, from)) => self.on_datagram(&buffer[..length], from),
                Err(_) => return,
            }
        }
    }

    /// Runs the state machine's timers if one is due. It first passes on which members have replied to requests, so
    /// that the timers take that evidence into account.
    fn wake_if_due(self: &Arc<Self>) {
        if self.core.lock().machine.next_deadline() > self.now() {
            return;
        }
        for (node, at) in self.evidence.collect() {
            self.input(MembershipInput::Heard { node, at });
        }
        self.input(MembershipInput::Wake);
    }

    async fn send_waiting(&self) {
        loop {
            let next = self.core.lock().outbox.pop_front();
            let Some((to, sealed)) = next else { return };
            match self.socket.send_to(&sealed, to).await {
                Ok(_) => increment_counter(&self.traffic.sent),
                Err(_) => increment_counter(&self.traffic.unsent),
            }
        }
    }
}
