//! Test fixtures: a real node with an in-memory store and unreachable peers.

use std::sync::Arc;

use protocol::membership::config::MembershipConfig;
use protocol::membership::member::{Incarnation, Member, MemberAddresses, MemberFacts};
use protocol::ring::epoch::{NodeState, RingEpoch, RingNode};
use protocol::ring::rebalance::{self, RebalanceNodeChanges};
use protocol::ring::replacement::EpochAuthor;
use protocol::ring::samples::{epoch, node};

use super::groups::Groups;
use super::membership::gossip::{Gossip, GossipSetup};
use super::parts::NodeParts;
use crate::admission::NodeCapacity;
use crate::gossip::keyring::Keyring;
use crate::metrics::Metrics;
use crate::peer::PeerIdentity;
use crate::peer::client::{PeerPool, PoolLimits};
use crate::peer::handshake::LocalIdentity;
use crate::peer::tests::TestCa;
use crate::runtime::tasks::Tasks;
use crate::storage::engine::memory::MemoryStore;
use crate::storage::{self, Storage};

/// An address without a listener.
const CLOSED_ADDRESS: &str = "127.0.0.1:1";

/// Returns two epochs of a ring of four nodes in three zones. The first node is in both, alone in its zone.
pub(super) fn rings() -> [RingEpoch; 2] {
    let closed = |node: RingNode| RingNode { peer: CLOSED_ADDRESS.parse().expect("an address"), ..node };
    let nodes = [(1, "a"), (2, "b"), (3, "c"), (4, "c")].map(|(number, zone)| closed(node(number, zone)));
    let first = epoch(1, nodes.to_vec());
    let options =
        RebalanceNodeChanges { states: vec![(nodes[3].id, NodeState::Draining)], ..RebalanceNodeChanges::default() };
    let author = EpochAuthor { name: nodes[0].name.clone(), at_micros: 1 };
    let next = rebalance::begin(&first, &options, author).expect("possible");
    [first, next]
}

/// Starts the first node of [`rings`].
pub(super) async fn start_alone() -> Groups {
    start_alone_as(1, "a").await
}

/// Starts any node of [`rings`].
pub(super) async fn start_alone_as(number: u32, zone: &str) -> Groups {
    Groups::start(build_node_parts(number, zone, &TestCa::new()).await, NodeCapacity::new(1 << 30, 0))
        .expect("an empty store")
}

/// Builds the parts of a node with a certificate from the given CA.
pub(super) async fn build_node_parts(number: u32, zone: &str, ca: &TestCa) -> NodeParts {
    let RingNode { id, name, zone, .. } = node(number, zone);
    let tasks = Tasks::new();
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("bound");
    let own = socket.local_addr().expect("bound");
    let member = Member {
        id,
        name: name.clone(),
        zone: zone.clone(),
        addresses: MemberAddresses { api: own, peer: own, gossip: own },
        incarnation: Incarnation::default(),
        release: env!("CARGO_PKG_VERSION").parse().expect("a release"),
        facts: MemberFacts::default(),
        load: 0,
    };
    let setup = GossipSetup {
        config: MembershipConfig::default(),
        local: member,
        remembered: None,
        seeds: Vec::new(),
        keyring: Keyring::of_repeated(&[7]),
        socket,
        exchange: Box::new(|_, _| Box::pin(async { None })),
        remember: Box::new(|_| {}),
        on_datagram: Box::new(|_| {}),
    };
    let local = Arc::new(LocalIdentity::without_store(PeerIdentity { name: name.clone(), id }, None));
    NodeParts {
        uses_tokens: false,
        id,
        writer: 1,
        storage: Storage::open(storage::StorageConfig::in_memory(MemoryStore::new())).expect("opens"),
        peers: PeerPool::new(ca.tls(name.as_str()), Arc::clone(&local), tasks.clone(), PoolLimits::default()),
        local,
        gossip: Gossip::start(setup, &tasks).expect("in range"),
        metrics: Metrics::new(),
        tasks,
        name,
        zone,
    }
}
