//! The peer client: persistent connections to all peers, and calls that always complete.
//!
//! [`PeerPool::call`] never blocks. A call that cannot be sent fails immediately, and so do all calls on a connection
//! that breaks, which makes failover fast. A call times out within [`TIMEOUT_SWEEP_INTERVAL`] of its deadline. Bulk
//! traffic has its own connection, so that hints never delay client requests.
//!
//! Retries are left to the coordinator.

mod dial;
mod lane;
mod once;
mod pending;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::id::{NodeId, NodeName};
use protocol::membership::clocks::ClockReading;

pub(crate) use once::RequestAddressError;

use super::clocks::{ClockReference, OwnClock, PeerClockEstimate};
use super::handshake::LocalIdentity;
use super::latency::{LatencyRecorder, PeerLatency};
use super::tls::PeerTls;
use super::wire::ConnectionPurpose;
use super::{CallError, PeerIdentity, PeerReply, PeerRequest, ReplySink, TrafficClass};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use lane::Lane;

/// The interval of timeout checks, and so the most that a timeout is late. One timer serves all calls of a connection.
pub(crate) const TIMEOUT_SWEEP_INTERVAL: Duration = Duration::from_millis(20);

/// The upper bound of [`PoolLimits::connections`].
const MAX_CLIENT_LANES: usize = 4;

/// The limits of a pool. A call that reaches one fails instead of waiting.
#[derive(Debug, Clone)]
pub struct PoolLimits {
    /// Connections to each peer for the classes that clients wait for, 1 to 4. One carries over 100 000 calls a
    /// second; more help only where one core cannot encrypt fast enough.
    pub connections: usize,
    /// Calls in flight on one connection; the same as what a server accepts before it stops reading.
    pub in_flight: usize,
    /// Bytes queued and not yet written on one connection: two of the largest frames.
    pub queued_bytes: usize,
    /// The combined timeout for DNS lookup, TCP, TLS and the peer handshake.
    pub connect: Duration,
    /// A connection with pending calls is closed if it receives nothing for this long. Bulk connections get five times
    /// as long, because one large frame can be slow to transfer.
    pub silence: Duration,
}

impl Default for PoolLimits {
    fn default() -> Self {
        Self {
            connections: 1,
            in_flight: super::server::MAX_IN_FLIGHT,
            queued_bytes: 2 * super::codec::MAX_FRAME_BYTES,
            connect: Duration::from_secs(2),
            silence: Duration::from_secs(2),
        }
    }
}

/// A peer's address and expected identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerAddress {
    pub id: NodeId,
    pub name: NodeName,
    /// The peer's `host:port`. Host names are resolved at every connection attempt.
    pub address: String,
}

/// A change in the connectivity of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PeerEvent {
    /// The first connection for client calls is established.
    Connected(NodeId),
    /// The last connection for client calls is gone.
    Lost(NodeId),
    /// The node at the address has the right name but a different id: its data directory was lost or replaced.
    Replaced { expected: NodeId, found: PeerIdentity },
}

/// Receives every [`PeerEvent`]. It must not block.
pub(crate) type EventSink = Arc<dyn Fn(PeerEvent) + Send + Sync>;

/// The counters of one peer since it was added to the pool.
#[derive(Debug, Clone)]
pub(crate) struct PeerStatistics {
    pub name: NodeName,
    /// Whether client calls can be sent now.
    pub connected: bool,
    /// Connections tried.
    pub attempts: u64,
    /// Connections made.
    #[cfg(test)]
    pub connects: u64,
    /// Calls sent.
    #[cfg(test)]
    pub calls: u64,
    /// Replies received.
    pub replies: u64,
    /// Calls that a broken connection ended.
    pub broken: u64,
    /// Calls that ended at their deadline.
    pub timed_out: u64,
    /// Calls refused because a queue was full.
    pub queue_full: u64,
    /// Read latency, once there are enough samples.
    pub latency: Option<PeerLatency>,
}

/// Connections to all peers. Cheap to clone; all clones are one pool.
#[derive(Clone)]
pub struct PeerPool {
    shared: Arc<PoolShared>,
    peers: Arc<ArcSwap<BTreeMap<NodeId, PeerLanes>>>,
    changing: Arc<Mutex<()>>,
}

/// State shared by all connections of a pool.
struct PoolShared {
    tls: Arc<PeerTls>,
    local: Arc<LocalIdentity>,
    /// The address that connections are dialed from, where possible.
    listening: Option<IpAddr>,
    tasks: Tasks,
    limits: PoolLimits,
    events: Mutex<Option<EventSink>>,
    /// The monotonic reference for wall clock readings.
    clock_reference: ClockReference,
    peer_count: AtomicUsize,
}

impl PoolShared {
    fn report(&self, event: PeerEvent) {
        let sink = self.events.lock().clone();
        if let Some(sink) = sink {
            sink(event);
        }
    }
}

/// One peer's connections and their shared state.
#[derive(Clone)]
struct PeerLanes {
    state: Arc<PeerShared>,
    lanes: Arc<[Arc<Lane>]>,
    bulk: Arc<Lane>,
}

/// State shared by the connections to one peer.
struct PeerShared {
    address: PeerAddress,
    up: AtomicUsize,
    /// Whether the peer is pinged often even while it gets no calls.
    is_monitored: AtomicBool,
    next_lane: AtomicUsize,
    latency: Mutex<LatencyRecorder>,
    wall_clock: Mutex<PeerClockEstimate>,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    attempts: AtomicU64,
    connects: AtomicU64,
    calls: AtomicU64,
    replies: AtomicU64,
    broken: AtomicU64,
    timed_out: AtomicU64,
    queue_full: AtomicU64,
}

impl PeerLanes {
    fn start(address: PeerAddress, shared: &Arc<PoolShared>) -> Self {
        let state = Arc::new(PeerShared {
            address,
            up: AtomicUsize::new(0),
            is_monitored: AtomicBool::new(false),
            next_lane: AtomicUsize::new(0),
            latency: Mutex::new(LatencyRecorder::new()),
            wall_clock: Mutex::default(),
            counters: Counters::default(),
        });
        let lane = |purpose| Lane::start(Arc::clone(&state), purpose, Arc::clone(shared));
        let lane_count = shared.limits.connections.clamp(1, MAX_CLIENT_LANES);
        let lanes = (0..lane_count).map(|_| lane(ConnectionPurpose::Clients)).collect();
        let bulk = lane(ConnectionPurpose::Bulk);
        Self { state, lanes, bulk }
    }

    fn all_lanes(&self) -> impl Iterator<Item = &Arc<Lane>> {
        self.lanes.iter().chain(std::iter::once(&self.bulk))
    }

    fn lane(&self, class: TrafficClass) -> &Lane {
        match class {
            TrafficClass::Hints | TrafficClass::Sync => &self.bulk,
            TrafficClass::Client | TrafficClass::Repair => match &*self.lanes {
                [only] => only,
                several => &several[self.state.next_lane.fetch_add(1, Ordering::Relaxed) % several.len()],
            },
        }
    }
}

impl PeerPool {
    /// Creates an empty pool. Tasks are spawned when peers are added.
    #[must_use]
    pub fn new(tls: Arc<PeerTls>, local: Arc<LocalIdentity>, tasks: Tasks, limits: PoolLimits) -> Self {
        Self::with_source(tls, local, tasks, limits, None)
    }

    /// Like [`PeerPool::new`], but dials from the address `listening` where possible.
    #[must_use]
    pub(crate) fn with_source(
        tls: Arc<PeerTls>,
        local: Arc<LocalIdentity>,
        tasks: Tasks,
        limits: PoolLimits,
        listening: Option<IpAddr>,
    ) -> Self {
        let events = Mutex::new(None);
        let clock_reference = ClockReference::new();
        let peer_count = AtomicUsize::new(0);
        let shared = Arc::new(PoolShared { tls, local, listening, tasks, limits, events, clock_reference, peer_count });
        Self { shared, peers: Arc::default(), changing: Arc::default() }
    }

    /// Sets the receiver of connection events, replacing any previous one.
    pub(crate) fn on_state_change(&self, sink: EventSink) {
        *self.shared.events.lock() = Some(sink);
    }

    /// Replaces the set of peers. Unchanged peers keep their connections, and calls to removed peers fail with
    /// [`CallError::Broken`]. Must be called on the runtime.
    pub fn set_peers(&self, desired: Vec<PeerAddress>) {
        let _changing = self.changing.lock();
        let before = self.peers.load_full();
        let mut after = BTreeMap::new();
        for address in desired {
            let id = address.id;
            let kept = before.get(&id).filter(|peer| peer.state.address == address).cloned();
            after.insert(id, kept.unwrap_or_else(|| PeerLanes::start(address, &self.shared)));
        }

        let is_kept = |id: &NodeId, peer: &PeerLanes| {
            after.get(id).is_some_and(|current| Arc::ptr_eq(&current.state, &peer.state))
        };
        let dropped: Vec<PeerLanes> =
            before.iter().filter(|(id, peer)| !is_kept(id, peer)).map(|(_, peer)| peer.clone()).collect();
        self.shared.peer_count.store(after.len(), Ordering::Relaxed);
        self.peers.store(Arc::new(after));
        dropped.iter().flat_map(PeerLanes::all_lanes).for_each(|lane| lane.close());
    }

    /// Chooses the peers that are pinged every 2 s even without calls. A newly chosen one is pinged at once.
    pub(crate) fn set_monitored(&self, monitored: &[NodeId]) {
        for (id, peer) in self.peers.load().iter() {
            let is_monitored = monitored.contains(id);
            let was_monitored = peer.state.is_monitored.swap(is_monitored, Ordering::Relaxed);
            if is_monitored && !was_monitored {
                peer.lanes.iter().for_each(|lane| lane.ping_now());
            }
        }
    }

    /// Reconnects to a disconnected peer immediately, for example after gossip reported it alive.
    pub(crate) fn nudge(&self, peer: NodeId) {
        if let Some(peer) = self.peers.load().get(&peer) {
            peer.all_lanes().for_each(|lane| lane.reconnect_now());
        }
    }

    /// Sends a request; `reply` is called exactly once, perhaps before this returns, on any thread.
    pub(crate) fn call(
        &self,
        target: NodeId,
        request: &PeerRequest,
        class: TrafficClass,
        deadline: Instant,
        reply: ReplySink,
    ) {
        match self.peers.load().get(&target) {
            Some(peer) => peer.lane(class).call(request, class, deadline, reply),
            None => reply(Err(CallError::NotConnected)),
        }
    }

    /// Like [`PeerPool::call`], as a future. Dropping it does not cancel the request.
    pub async fn request(
        &self,
        target: NodeId,
        request: &PeerRequest,
        class: TrafficClass,
        deadline: Instant,
    ) -> Result<PeerReply, CallError> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let sink: ReplySink = Box::new(move |reply| drop(sender.send(reply)));
        self.call(target, request, class, deadline, sink);
        // A sink that is dropped without a result counts as a broken connection.
        receiver.await.unwrap_or(Err(CallError::Broken))
    }

    /// Sends one request to `address` (`host:port`) over a temporary connection, and returns the node's identity with
    /// the reply. Used for seeds, whose ids are unknown. A retry is safe if the request is idempotent.
    pub(crate) async fn request_address(
        &self,
        address: &str,
        request: &PeerRequest,
        deadline: Instant,
    ) -> Result<(PeerIdentity, PeerReply), RequestAddressError> {
        once::request(&self.shared.tls, &self.shared.local, address, self.shared.listening, request, deadline).await
    }

    /// Repeats the handshake with a peer on a temporary connection, to get a new report on this node's id. `request` is
    /// only a placeholder, and errors are ignored.
    pub(crate) async fn greet(&self, target: NodeId, request: &PeerRequest, deadline: Instant) {
        let address = self.peers.load().get(&target).map(|peer| peer.state.address.address.clone());
        if let Some(address) = address {
            drop(self.request_address(&address, request, deadline).await);
        }
    }

    /// Counts the connections, in both directions, that predate the credentials in force.
    pub(crate) fn outdated_connections(&self) -> usize {
        self.shared.tls.outdated_connections()
    }

    /// Whether client calls to this peer can be sent now.
    #[must_use]
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.load().get(&peer).is_some_and(|peer| peer.state.up.load(Ordering::Relaxed) > 0)
    }

    /// Returns a peer's recent read latency; `None` until there are enough samples.
    #[must_use]
    pub(crate) fn latency(&self, peer: NodeId) -> Option<PeerLatency> {
        self.peers.load().get(&peer).and_then(|peer| peer.state.latency.lock().latency())
    }

    /// Returns the round trip of the last ping, which is known even if the peer gets no reads.
    pub(crate) fn ping_round_trip(&self, peer: NodeId) -> Option<Duration> {
        self.peers.load().get(&peer)?.state.wall_clock.lock().last_round_trip
    }

    /// Returns the time until a peer's clock has certainly reached `wall_micros`, or `None` if its clock is unknown.
    #[must_use]
    pub(crate) fn time_until(&self, peer: NodeId, wall_micros: u64) -> Option<Duration> {
        let reading = self.peers.load().get(&peer)?.state.wall_clock.lock().reading()?;
        let remaining_micros = self.shared.clock_reference.until(reading, wall_micros, clock::monotonic_now());
        Some(Duration::from_micros(u64::try_from(remaining_micros).unwrap_or(0)))
    }

    /// Returns readings of this node's wall clock and those of connected peers, against one monotonic reference.
    #[must_use]
    pub(crate) fn wall_clocks(&self) -> (ClockReading, Vec<(NodeId, ClockReading)>) {
        let peers = self.peers.load();
        let reported = peers.iter().filter(|(_, peer)| peer.state.up.load(Ordering::Relaxed) > 0);
        let reported = reported.filter_map(|(id, peer)| Some((*id, peer.state.wall_clock.lock().reading()?)));
        (self.own_clock().reading, reported.collect())
    }

    /// Reads this node's wall clock, against the reference of the peers' readings.
    pub(crate) fn own_clock(&self) -> OwnClock {
        self.shared.clock_reference.local_reading()
    }

    /// Returns the last reading of a peer's clock, even if the peer is disconnected.
    pub(crate) fn last_clock_of(&self, node: NodeId) -> Option<ClockReading> {
        self.peers.load().get(&node)?.state.wall_clock.lock().reading()
    }

    /// Pings a peer immediately if it is connected, which measures its clock again.
    pub(crate) fn ping(&self, peer: NodeId) {
        if let Some(peer) = self.peers.load().get(&peer) {
            peer.lanes.iter().for_each(|lane| lane.ping_now());
        }
    }

    /// Pings all connected peers immediately, to report that this process is alive and its batch number.
    pub(crate) fn ping_all(&self) {
        self.peers.load().values().flat_map(|peer| peer.lanes.iter()).for_each(|lane| lane.ping_now());
    }

    /// Returns the counters of all peers, sorted by name.
    #[must_use]
    pub(crate) fn statistics(&self) -> Vec<PeerStatistics> {
        let mut all: Vec<PeerStatistics> = self.peers.load().values().map(|peer| peer.state.statistics()).collect();
        all.sort_by(|left, right| left.name.cmp(&right.name));
        all
    }
}

impl PeerShared {
    fn statistics(&self) -> PeerStatistics {
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PeerStatistics {
            name: self.address.name.clone(),
            connected: self.up.load(Ordering::Relaxed) > 0,
            attempts: count(&self.counters.attempts),
            #[cfg(test)]
            connects: count(&self.counters.connects),
            #[cfg(test)]
            calls: count(&self.counters.calls),
            replies: count(&self.counters.replies),
            broken: count(&self.counters.broken),
            timed_out: count(&self.counters.timed_out),
            queue_full: count(&self.counters.queue_full),
            latency: self.latency.lock().latency(),
        }
    }
}
