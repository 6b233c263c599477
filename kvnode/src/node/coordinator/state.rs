//! The coordinator's state, and the choice of a route for each key.
//!
//! Besides membership it tracks which peers were slow recently. That affects only the order in which replicas are
//! asked.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::register::replicas::{QuorumFailure, QuorumFailureKind, ReplicaIndex};
use protocol::register::{ReplicaRefusal, ReplicaRequest};
use protocol::ring::epoch::{NodeAddress, RingEpoch, RingNode};
use protocol::stamp::Stamp;

use super::client_results::ClientResults;
use super::contention::KeyActivities;
use super::hedging::{self, AvoidedNodes, HedgeBudget, SLOW_PEER_PENALTY};
use super::key_queue::KeyQueues;
use super::offers::BusyKeys;
use super::outbox::ReplicaTransport;
use super::result_cache::ResultCache;
use super::route::KeyRoute;
use super::routing::ReplicaCandidate;
use super::schedule::OperationSchedule;
use super::unsettled_puts::{SettledPuts, UnsettledPuts};
use crate::metrics::Metrics;
use crate::node::membership::members::Members;
use crate::node::operation::FailedOperation;
use crate::node::parts::NodeParts;
use crate::node::replica::state::Replica;
use crate::peer::client::PeerPool;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::runtime::tasks::Tasks;
use crate::storage::Storage;

/// Maximum size of [`SettledExpiries`]: 16 MiB with the longest keys. A full set is cleared, which only costs extra
/// votes.
const MAX_SETTLED: usize = 16 * 1024;

/// Expired values that no conditional write can extend any more; see `expired`.
#[derive(Default)]
pub(super) struct SettledExpiries(Mutex<HashSet<(Vec<u8>, Stamp)>>);

impl SettledExpiries {
    pub(super) fn contains(&self, key: &Key, stamp: Stamp) -> bool {
        self.0.lock().contains(&(key.as_bytes().to_vec(), stamp))
    }

    /// Remembers that a value's expiry is final. A full set is simply cleared, which only costs extra Paxos rounds.
    pub(super) fn insert(&self, key: &Key, stamp: Stamp) {
        let mut settled = self.0.lock();
        if settled.len() >= MAX_SETTLED {
            settled.clear();
        }
        // A copy, because a key may be a slice of a large read buffer.
        settled.insert((key.as_bytes().to_vec(), stamp));
    }
}

/// This node's shared state for coordinating client operations.
pub(in crate::node) struct Coordinator {
    pub(super) id: NodeId,
    pub(super) storage: Storage,
    pub(super) peers: PeerPool,
    pub(super) tasks: Tasks,
    pub(super) metrics: Metrics,
    pub(super) members: Arc<Members>,
    pub(super) replica: Arc<Replica>,
    pub(super) links: Arc<ReplicaTransport>,
    pub(super) schedule: Arc<OperationSchedule>,
    pub(super) hedges: HedgeBudget,
    pub(super) key_queues: KeyQueues,
    pub(super) activities: KeyActivities,
    pub(super) results: ResultCache,
    pub(super) settled: SettledExpiries,
    pub(super) busy_keys: BusyKeys,
    pub(in crate::node) unsettled_puts: UnsettledPuts,
    pub(super) settled_puts: SettledPuts,
    pub(in crate::node) client_results: ClientResults,
    /// When a replica last refused an operation for its epoch, which means that nodes are adopting the next one.
    pub(super) last_epoch_mismatch: Mutex<Option<Instant>>,
    /// The replicas that stalled in a round, possibly this node.
    slow_replicas: AvoidedNodes,
    /// The replicas that did not respond to forwarded work.
    pub(super) silent_proposers: AvoidedNodes,
    /// The peers that were late with a put or failed it, and get no offers.
    pub(super) unreliable_peers: AvoidedNodes,
}

impl Coordinator {
    pub(in crate::node) fn new(parts: &NodeParts, members: &Arc<Members>, replica: &Arc<Replica>) -> Self {
        let peers = parts.peers.clone();
        let links = Arc::new(ReplicaTransport {
            id: parts.id,
            peers,
            members: Arc::clone(members),
            replica: Arc::clone(replica),
        });
        Self {
            id: parts.id,
            storage: parts.storage.clone(),
            peers: parts.peers.clone(),
            tasks: parts.tasks.clone(),
            metrics: parts.metrics.clone(),
            members: Arc::clone(members),
            replica: Arc::clone(replica),
            schedule: Arc::new(OperationSchedule::new(Arc::clone(&links), parts.tasks.clone())),
            links,
            hedges: HedgeBudget::default(),
            key_queues: KeyQueues::default(),
            activities: KeyActivities::new(rand::random()),
            results: ResultCache::load(&parts.storage),
            settled: SettledExpiries::default(),
            busy_keys: BusyKeys::new(clock::monotonic_now()),
            unsettled_puts: UnsettledPuts::default(),
            settled_puts: SettledPuts::default(),
            client_results: ClientResults::default(),
            last_epoch_mismatch: Mutex::default(),
            slow_replicas: AvoidedNodes::default(),
            silent_proposers: AvoidedNodes::default(),
            unreliable_peers: AvoidedNodes::default(),
        }
    }

    /// Records the time of a refusal if it shows an epoch mismatch.
    pub(super) fn record_refusal(&self, refusal: ReplicaRefusal) {
        if matches!(refusal, ReplicaRefusal::WrongEpoch { .. }) {
            *self.last_epoch_mismatch.lock() = Some(clock::monotonic_now());
        }
    }

    /// Whether a message to this replica would leave this node now.
    pub(super) fn can_send_to(&self, route: &KeyRoute, replica: ReplicaIndex) -> bool {
        self.reaches(route.node(replica))
    }

    pub(super) fn reaches(&self, node: NodeId) -> bool {
        node == self.id || (self.members.is_usable(node) && self.peers.is_connected(node))
    }

    /// Returns a failure if enough replicas are reachable, but too few of them have space. Refusing early is a
    /// safeguard for the other disks, which would fill up with the values of writes that fail anyway.
    pub(super) fn disk_full_failure(&self, route: &KeyRoute, consistency: Consistency) -> Option<QuorumFailure> {
        let is_full = |node: NodeId| self.replica.is_disk_full(node);
        let may_refuse = route.nodes().iter().copied().any(is_full) && Safeguard::RefusalForFullReplicas.is_on();
        if !may_refuse {
            return None;
        }

        let required = consistency.required(route.participants().copies());
        let reached = route.epoch.copies_among(route.partition, |node| self.reaches(node.id));
        let with_space = route.epoch.copies_among(route.partition, |node| self.reaches(node.id) && !is_full(node.id));
        let lacks_only_space = reached >= required && with_space < required;
        if !lacks_only_space {
            return None;
        }
        Some(QuorumFailure {
            kind: QuorumFailureKind::Refused(ReplicaRefusal::DiskFull),
            may_be_applied: false,
            required,
            received: with_space,
        })
    }

    /// Whether new work should go to this peer rather than to another.
    fn is_preferred(&self, node: NodeId) -> bool {
        let is_draining = self.members.is_peer_draining(node);
        self.members.is_usable(node)
            && self.peers.is_connected(node)
            && !is_draining
            && !self.slow_replicas.contains(node)
    }

    /// Whether this node's replica stalled recently, or its current batch has taken longer than `limit`.
    pub(super) fn is_own_disk_slow(&self, limit: Duration) -> bool {
        self.slow_replicas.contains(self.id) || self.storage.committer_stuck_for().is_some_and(|busy| busy > limit)
    }

    /// Returns the hedge delay for work that is forwarded to a replica. It follows the fastest one, so that a slow
    /// replica cannot lengthen it.
    pub(super) fn forward_delay(&self, route: &KeyRoute) -> Duration {
        let round_trip = |node: &NodeId| Some(self.peers.ping_round_trip(*node)?.max(self.mean_latency(*node)));
        hedging::forward_delay(route.nodes().iter().filter_map(round_trip).min().unwrap_or_default())
    }

    fn mean_latency(&self, node: NodeId) -> Duration {
        self.peers.latency(node).map_or(Duration::ZERO, |latency| latency.mean)
    }

    /// Updates the hybrid clock, the kept ballots, the unsettled puts and the key's activity from a peer's request.
    pub(in crate::node) fn observe_request(&self, from: NodeId, request: &ReplicaRequest) {
        if let Some((_, stamp)) = request.written() {
            self.replica.observe(stamp);
        }
        if let ReplicaRequest::Put { key, record, .. } = request {
            let now = clock::monotonic_now();
            self.busy_keys.mark_busy(key, now);
            if Safeguard::UnsettledPutsCompleted.is_on() {
                self.unsettled_puts.insert(record.stamp, key, now);
            }
        }
        if let ReplicaRequest::Prepare { key, ballot, .. } = request {
            // The peer's ballot outbids any lower one that this node kept for the key's next write.
            self.key_queues.drop_kept_below(key, *ballot);
        }
        if let ReplicaRequest::Prepare { key, .. }
        | ReplicaRequest::Accept { key, .. }
        | ReplicaRequest::Decide { key, .. } = request
        {
            self.activities.note_vote(key, from, clock::monotonic_now());
        }
    }

    /// Saves the cached results of requests for the next process.
    pub(in crate::node) async fn save_results(&self) {
        if !self.storage.disk_full()
            && let Err(error) = self.results.save(&self.replica).await
        {
            tracing::warn!(error, "the results of recent requests were not saved; retries may get an unknown outcome");
        }
    }

    /// Asks a replica last for [`SLOW_PEER_PENALTY`], because an operation waited too long for it.
    pub(super) fn mark_slow(&self, node: NodeId) {
        self.slow_replicas.insert(node, SLOW_PEER_PENALTY);
    }

    /// Returns the route of a key under the current epoch.
    pub(super) fn route(&self, key: &Key) -> Result<KeyRoute, FailedOperation> {
        let epoch = self.replica.ring().ok_or(FailedOperation::NO_RING)?;
        let partition = epoch.partition_of(key);
        Ok(self.route_partition(epoch, partition))
    }

    /// Returns the route of a partition under `epoch`.
    pub(super) fn route_partition(&self, epoch: Arc<RingEpoch>, partition: PartitionId) -> KeyRoute {
        KeyRoute::new(epoch, partition, self.id, |replica| self.candidate(replica))
    }

    /// Returns the API address of a responsive replica in this zone, unless this node holds the key itself.
    pub(in crate::node) fn replica_in_zone(&self, key: &Key) -> Option<NodeAddress> {
        let ring = self.replica.ring()?;
        let partition = ring.partition_of(key);
        if ring.replicas(partition).any(|node| node.id == self.id) {
            return None;
        }
        let near = ring.replicas(partition).find(|node| node.zone == self.members.zone && self.is_preferred(node.id));
        near.map(|node| node.api.clone())
    }

    /// Returns the facts by which a replica is ranked. One that is not `usable`, such as this node while its disk is
    /// stuck, is asked last.
    pub(super) fn candidate(&self, replica: &RingNode) -> ReplicaCandidate {
        let is_self = replica.id == self.id;
        let max_disk_stall = SLOW_PEER_PENALTY;
        ReplicaCandidate {
            is_self,
            usable: if is_self { !self.is_own_disk_slow(max_disk_stall) } else { self.is_preferred(replica.id) },
            same_zone: replica.zone == self.members.zone,
            latency: self.mean_latency(replica.id),
        }
    }
}
