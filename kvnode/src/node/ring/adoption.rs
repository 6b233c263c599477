//! Adopts new ring epochs, and updates the peer connections when gossip reports a change.
//!
//! Gossip carries only an epoch's number and hash. The epoch itself is fetched from a node that has it, checked against
//! the hash and made durable before it is used. A node adopts only higher epochs of its own cluster. A node without a
//! ring adopts only an epoch that includes it.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::id::{ClusterId, NodeId};
use protocol::membership::member::State;
use protocol::ring::epoch::{EpochKind, RingEpoch};

use super::state::RingState;
use super::{cleanup, history};
use crate::node::membership::gossip::MemberRecord;
use crate::node::membership::members::Absence;
use crate::node::membership::neighbours;
use crate::node::operation::MemberState;
use crate::node::parts::LoadError;
use crate::peer::client::PeerAddress;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;
use crate::storage::Storage;

/// Document that holds the adopted epoch.
const EPOCH_DOCUMENT: &str = "ring-epoch";
/// How long fetching an epoch may take.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The refresh interval without gossip events. Connections can change without a membership change.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The reason that an epoch was not adopted. The current epoch stays in use.
#[derive(Debug, thiserror::Error)]
pub(in crate::node) enum AdoptError {
    #[error("this node belongs to another cluster")]
    OtherCluster,
    /// The epoch could not be persisted.
    #[error("the store failed")]
    Store,
}

/// Loads and installs the stored ring, if there is one.
pub(in crate::node) fn load(state: &Arc<RingState>) -> Result<(), LoadError> {
    cleanup::load_stale_partitions(state).map_err(LoadError::Store)?;
    if let Some(ring) = read_stored_epoch(&state.storage)? {
        install(state, ring);
    }
    Ok(())
}

/// Returns the cluster of the stored ring, for gossip's first packet, which may leave before [`load`] has run.
pub(crate) fn stored_cluster(storage: &Storage) -> Result<Option<ClusterId>, LoadError> {
    Ok(read_stored_epoch(storage)?.map(|ring| ring.cluster()))
}

/// Reads the last adopted epoch from the store.
fn read_stored_epoch(storage: &Storage) -> Result<Option<RingEpoch>, LoadError> {
    let bytes = storage.document(EPOCH_DOCUMENT).map_err(LoadError::Store)?;
    bytes.map(|bytes| RingEpoch::from_bytes(&bytes).map_err(LoadError::CorruptRing)).transpose()
}

/// Persists an epoch, then installs it. Epochs that are not newer are ignored.
pub(in crate::node) async fn adopt(state: &Arc<RingState>, ring: RingEpoch) -> Result<(), AdoptError> {
    let _one_at_a_time = state.replica.adopting.lock().await;
    if let Some(current) = state.replica.ring().as_ref() {
        if current.cluster() != ring.cluster() {
            return Err(AdoptError::OtherCluster);
        }
        if current.number() >= ring.number() {
            return Ok(());
        }
    }

    // Stale partitions are marked before the epoch is stored, so that a crash in between cannot hide their old data.
    cleanup::mark_stale(state, &ring).await.ok_or(AdoptError::Store)?;
    let (done, stored) = tokio::sync::oneshot::channel();
    state.storage.put_document(EPOCH_DOCUMENT, ring.to_bytes(), move |result| drop(done.send(result)));
    match stored.await {
        Ok(Ok(())) => {}
        _ => return Err(AdoptError::Store),
    }

    history::add(state, state.replica.ring().as_deref(), &ring);
    tracing::info!(epoch = %ring.number(), cluster = %ring.cluster(), nodes = ring.nodes().len(), "ring adopted");
    if ring.kind() == EpochKind::Forced {
        tracing::error!(epoch = %ring.number(), "an operator forced this ring: acknowledged writes may be lost");
    }

    // The epoch announces a GC horizon, so the store must track conditional writes from its first request on. `install`
    // cannot do this: it also runs after a restart, when requests of the epoch may already have been served.
    if ring.floor().is_pending() {
        state.storage.begin_gc_run(ring.floor().announced, ring.number());
    }

    debug_assert!(
        state.replica.ring().is_none_or(|current| current.number() < ring.number()),
        "an older epoch never replaces a newer one"
    );
    install(state, ring);
    Ok(())
}

fn install(state: &Arc<RingState>, ring: RingEpoch) {
    state.members.local.set_cluster(ring.cluster());
    state.replica.install(ring);
    state.replica.advertise();
    refresh_peers(state);
}

/// Refreshes peers and fetches newer epochs as gossip changes, until shutdown.
pub(in crate::node) async fn run(state: Arc<RingState>) {
    let mut changes = state.members.gossip.events();
    loop {
        refresh_peers(&state);
        fetch_newer(&state).await;
        // An event and a timeout both trigger the same full refresh.
        drop(clock::until(clock::monotonic_now() + REFRESH_INTERVAL, changes.recv()).await);
        // The queued events are discarded, because the next refresh covers them all.
        changes = changes.resubscribe();
    }
}

/// Updates what this node derives from gossip and the ring: the peers' addresses, and which peers are absent, draining,
/// in the same zone, or pinged regularly.
fn refresh_peers(state: &Arc<RingState>) {
    let members = state.members.gossip.members();
    let own_id = state.id;
    let mut absent = HashMap::new();
    let mut draining = HashSet::new();
    let mut peers: Vec<PeerAddress> = Vec::new();

    let ring = state.replica.ring();
    let replaced = |record: &MemberRecord| is_replaced(ring.as_deref(), record);
    for record in members.iter().filter(|record| record.member.id != own_id && !replaced(record)) {
        let id = record.member.id;
        match record.member_state() {
            MemberState::Dead | MemberState::Left => {
                absent.insert(id, Absence::Dead);
            }
            MemberState::Draining => {
                draining.insert(id);
            }
            MemberState::Alive | MemberState::Suspect => {}
        }
        let address = record.member.addresses.peer.to_string();
        peers.push(PeerAddress { id, name: record.member.name.clone(), address });
    }

    // A ring node that gossip does not know is dialled at the address that the ring records.
    let known: HashSet<NodeId> = peers.iter().map(|peer| peer.id).collect();
    for node in ring.iter().flat_map(|ring| ring.nodes()) {
        if node.id != own_id && !known.contains(&node.id) {
            absent.insert(node.id, Absence::Unseen);
            peers.push(PeerAddress { id: node.id, name: node.name.clone(), address: node.peer.to_string() });
        }
    }

    // A node that lost its store is still listed under its old id, and must not dial itself.
    let local = state.members.gossip.local();
    let address = local.addresses.peer.to_string();
    peers.retain(|peer| peer.name != local.name || peer.address != address);

    let same_zone = members.iter().filter(|record| record.member.zone == local.zone);
    state.members.local.traffic.set_same_zone_peers(same_zone.map(|record| record.member.id).collect());
    state.peers.set_peers(peers);
    state.members.set_liveness(absent, draining);

    refresh_monitored_peers(state, &members, ring.as_deref());
}

/// Chooses this node's neighbours. They are pinged regularly, as are the peers whose liveness gossip doubts.
fn refresh_monitored_peers(state: &RingState, members: &[MemberRecord], ring: Option<&RingEpoch>) {
    let neighbours = neighbours::choose(state.id, members, ring);
    // A power cut closes no connection, so the connections to doubted peers must be tested.
    let doubted = members.iter().filter(|record| record.state != State::Alive).map(|record| record.member.id);
    state.peers.set_monitored(&neighbours.iter().copied().chain(doubted).collect::<Vec<_>>());
    state.members.neighbours.store(Arc::new(neighbours));
}

/// Whether a member is gone for good, because another id has its name in the ring.
pub(in crate::node) fn is_replaced(ring: Option<&RingEpoch>, record: &MemberRecord) -> bool {
    let ring_node = || ring.and_then(|ring| ring.node_named(&record.member.name));
    !record.state.is_present() && ring_node().is_some_and(|ring_node| ring_node.id != record.member.id)
}

/// Fetches and adopts the epoch of a member that has a higher one than this node. The next refresh retries a failure.
async fn fetch_newer(state: &Arc<RingState>) {
    // Another process has taken this node's id, so this one must stay without an epoch.
    if state.replica.is_displaced() {
        return;
    }

    let own = state.replica.ring().as_ref().map(|ring| (ring.cluster(), ring.number()));
    let members = state.members.gossip.members();
    let ahead = members.iter().filter(|record| record.state.is_present()).find(|record| {
        let facts = &record.member.facts;
        match own {
            Some((cluster, number)) => facts.cluster == Some(cluster) && facts.epoch > number,
            // A node without a ring asks any member that has one. Epoch 0 stands for no ring.
            None => facts.cluster.is_some() && facts.epoch.0 > 0,
        }
    });
    let Some(record) = ahead else { return };

    let deadline = clock::monotonic_now() + FETCH_TIMEOUT;
    let reply = state.peers.request(record.member.id, &PeerRequest::FetchEpoch, TrafficClass::Sync, deadline).await;
    let Ok(PeerReply::Epoch(bytes)) = reply else { return };
    if let Err(error) = verify_and_adopt(state, &bytes, &record.member.facts.epoch_hash).await {
        tracing::warn!(peer = %record.member.name, error, "the epoch fetched from a peer was not adopted");
    }
}

/// Adopts a fetched epoch if it has the gossiped hash. A node without a ring ignores an epoch that does not include it,
/// and still returns `Ok`.
async fn verify_and_adopt(state: &Arc<RingState>, bytes: &Bytes, expected_hash: &[u8; 32]) -> Result<(), String> {
    let ring = RingEpoch::from_bytes(bytes).map_err(|error| error.to_string())?;
    if ring.hash().0 != *expected_hash {
        // The peer may have adopted a newer epoch since it gossiped. The next refresh retries.
        return Err("its hash is not the one gossiped".to_owned());
    }
    // A node's first ring must include it, so that half-started clusters cannot absorb each other.
    if state.replica.ring().is_none() && ring.node(state.id).is_none() {
        // If the ring has this node's name under another id, the node has lost its store. That ring is kept as
        // `former`, only to show which partitions were lost.
        if ring.nodes().iter().any(|node| node.name == state.members.name) {
            state.former.store(Some(Arc::new(ring)));
        }
        return Ok(());
    }
    adopt(state, ring).await.map_err(|error| error.to_string())
}
