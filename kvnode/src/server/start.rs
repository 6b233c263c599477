//! The startup steps, each of which builds one component from the configuration.
//!
//! `server` determines their order and the shutdown.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::membership::member::{Incarnation, Member, MemberAddresses, MemberFacts};
use protocol::membership::{self, ContactAddress, SavedGossipState};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Error;
use super::relay::RelayReceiver;
use super::seeds::{self, EXCHANGE_DEADLINE, SeedWarnings};
use super::stop::TaskGroups;
use crate::admission::NodeCapacity;
use crate::api::{limits, listener};
use crate::credentials::LoadedCredentials;
use crate::gossip::keyring::Keyring;
use crate::gossip::saved_peers;
use crate::metrics::Metrics;
use crate::node::adoption;
use crate::node::gossip::{self, GossipHandle};
use crate::node::identity::{self, StoredIdentity};
use crate::node::node::{Node, NodeParts};
use crate::peer::client::{self, PeerEvent, PeerPool};
use crate::peer::handshake::LocalIdentity;
use crate::peer::server::PeerServer;
use crate::peer::tls::{PeerPemFiles, PeerTls};
use crate::peer::trust::PeerTrust;
use crate::peer::{PeerReply, PeerRequest};
use crate::runtime::tasks::Tasks;
use crate::runtime::{clock, memory};
use crate::storage::{self, Storage};
use config::{Config, StorageEngine};

/// Name of the document that holds the saved gossip state.
const GOSSIP_DOCUMENT: &str = "gossip";
/// Refused exchanges are retried for ever, so they are logged at most this often.
const REFUSAL_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The three sockets, bound before any peer learns of this node.
pub(super) struct Listeners {
    pub(super) api: listener::ReservedPort,
    pub(super) peer: TcpListener,
    pub(super) gossip: UdpSocket,
}

impl Listeners {
    pub(super) fn bind(config: &Config) -> Result<Self, Error> {
        let addresses = &config.addresses;
        let listen_error = |purpose, flag, address| move |source| Error::Listen { purpose, flag, address, source };
        let api = addresses.listen_api;
        let peer = addresses.listen_peer;
        let gossip = addresses.listen_gossip;
        Ok(Self {
            api: listener::reserve(api).map_err(listen_error("the API", "api", api))?,
            peer: listener::bind(peer).map_err(listen_error("peers", "peer", peer))?,
            gossip: UdpSocket::bind(gossip).map_err(listen_error("gossip", "gossip", gossip))?,
        })
    }
}

/// Builds the storage configuration. A store failure is reported through `failed`.
pub(super) fn storage_config(config: &Config, failed: watch::Sender<Option<String>>) -> storage::StorageConfig {
    let settings = &config.storage;
    storage::StorageConfig {
        engine: match settings.engine {
            StorageEngine::Sled => storage::Engine::Sled,
            StorageEngine::Fjall => storage::Engine::Fjall,
            StorageEngine::Memory => storage::Engine::Memory(storage::engine::memory::MemoryStore::new()),
        },
        // The default size assumes that this node has the machine to itself.
        cache_bytes: settings.cache_bytes.unwrap_or_else(memory::cache_alone),
        free_floor: storage::DiskFloor { percent: settings.disk_floor_percent, ..storage::DiskFloor::DEFAULT },
        hint_bytes_per_target: settings.hint_bytes,
        hint_age: settings.hint_age,
        on_failure: Arc::new(move |reason: &str| drop(failed.send_replace(Some(reason.to_owned())))),
        ..storage::StorageConfig::new(&config.data_dir)
    }
}

/// Builds the TLS configuration for peers. A certificate that only a server can use gets a warning and no error, because
/// a node without peers works with it.
pub(super) fn peer_tls(config: &Config, loaded: &LoadedCredentials) -> Result<Arc<PeerTls>, Error> {
    let tls = PeerTls::new(&config.name, &loaded.pem)?;
    if let Err(error) = certificates::check_client(&loaded.pem.authority, &loaded.pem.certificate) {
        tracing::warn!(
            file = %loaded.files.credentials.cert_file.display(), %error,
            "this node cannot connect to peers with its certificate; issue it again with \
             extendedKeyUsage=serverAuth,clientAuth"
        );
    }
    Ok(Arc::new(tls))
}

/// Builds the TLS configuration of the REST API.
pub(super) fn api_tls(pem: &PeerPemFiles) -> Result<rustls::ServerConfig, Error> {
    let unusable = |what: &str| Error::ApiCertificate(rustls::Error::General(format!("no {what} in the PEM file")));
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem.certificate).collect();
    let chain = chain.map_err(|_| unusable("certificate"))?;
    let key = PrivateKeyDer::from_pem_slice(&pem.key).map_err(|_| unusable("private key"))?;
    crate::api::connection::tls_config(chain, key).map_err(Error::ApiCertificate)
}

/// The limits of the API, besides the memory and the operations in flight, which are in the node's [`NodeCapacity`].
pub(super) fn api_limits(config: &Config) -> limits::Limits {
    let usable_bytes = memory::usable();
    let affordable_connections = memory::connections(usable_bytes);
    if affordable_connections < config.limits.max_connections {
        tracing::warn!(
            memory_mib = usable_bytes >> 20,
            desired = config.limits.max_connections,
            allowed = affordable_connections,
            "this process has little memory, so fewer clients may connect at once"
        );
    }
    limits::Limits {
        max_value_bytes: config.limits.max_value_bytes,
        max_connections: config.limits.max_connections.min(affordable_connections),
        drain_timeout: config.drain_timeout,
        ..limits::Limits::default()
    }
}

/// Reads the keyring, which peers must prove that they share.
pub(super) fn peer_trust(loaded: &LoadedCredentials) -> Result<Arc<PeerTrust>, Error> {
    let keyring = Keyring::parse(&loaded.gossip_keys).map_err(|error| Error::Keyring {
        path: loaded.files.credentials.gossip_key_file.clone(),
        problem: error.to_string(),
    })?;
    Ok(Arc::new(PeerTrust::new(keyring)))
}

/// The inputs for starting a node.
pub(super) struct NodeStart<'a> {
    pub(super) config: &'a Config,
    pub(super) stored_identity: StoredIdentity,
    pub(super) storage: Storage,
    pub(super) trust: Arc<PeerTrust>,
    pub(super) tls: &'a Arc<PeerTls>,
    pub(super) local: &'a Arc<LocalIdentity>,
    pub(super) socket: UdpSocket,
    pub(super) tasks: &'a Tasks,
    /// Ends before the node announces that it leaves.
    pub(super) seed_tasks: &'a Tasks,
}

/// Starts gossip and then the node.
pub(super) fn node(inputs: NodeStart<'_>) -> Result<(Node, GossipHandle), Error> {
    let tasks = inputs.tasks.clone();
    let limits = client::PoolLimits::default();
    let source_ip = Some(inputs.config.addresses.listen_peer.ip());
    let peers =
        PeerPool::with_source(Arc::clone(inputs.tls), Arc::clone(inputs.local), tasks.clone(), limits, source_ip);
    let gossip = start_gossip(&inputs, &peers)?;

    let event_gossip = gossip.clone();
    let logged_replacements = Mutex::new(HashMap::new());
    peers.on_state_change(Arc::new(move |event| on_peer_event(&event_gossip, &logged_replacements, event)));

    // The task only holds the subscription, so that it is dropped when the node's tasks shut down.
    let subscription = PeerEventSubscription(peers.clone());
    tasks.spawn("peer events", async move {
        let _subscription = subscription;
        std::future::pending::<()>().await;
    });

    let capacity = NodeCapacity::new(memory::request_budget(memory::usable()), inputs.config.limits.max_in_flight);
    let parts = NodeParts {
        id: inputs.stored_identity.node,
        name: inputs.config.name.clone(),
        zone: inputs.config.zone.clone(),
        writer: inputs.stored_identity.writer,
        storage: inputs.storage,
        peers,
        local: Arc::clone(inputs.local),
        gossip: gossip.clone(),
        metrics: Metrics::new(),
        tasks,
        uses_tokens: inputs.config.authentication == config::Authentication::Tokens,
    };
    Ok((Node::start(parts, capacity)?, gossip))
}

/// Disconnects gossip from the pool's events when dropped. The two hold each other, so without this neither they nor
/// the store would be freed after the node has stopped.
struct PeerEventSubscription(PeerPool);

impl Drop for PeerEventSubscription {
    fn drop(&mut self) {
        self.0.on_state_change(Arc::new(|_| {}));
    }
}

/// Forwards connection events to gossip, since a broken connection is the earliest sign of a dead peer. `replaced` maps
/// expected to actual node ids, so that each replacement is logged only once.
fn on_peer_event(gossip: &GossipHandle, replaced: &Mutex<HashMap<NodeId, NodeId>>, event: PeerEvent) {
    match event {
        PeerEvent::Connected(node) => gossip.evidence(node),
        PeerEvent::Lost(node) => gossip.connection_lost(node),
        PeerEvent::Replaced { expected, found } => {
            let last_logged_id = replaced.lock().insert(expected, found.id);
            if last_logged_id != Some(found.id) {
                tracing::warn!(
                    name = %found.name, %expected, found = %found.id,
                    "a known node has a new id: its data directory was lost or replaced"
                );
            }
        }
    }
}

fn start_gossip(inputs: &NodeStart<'_>, peers: &PeerPool) -> Result<GossipHandle, Error> {
    // Gossip starts at once on another thread, and every cluster admits a node that names no cluster of its own.
    // The epoch follows once the ring is installed, and that change makes gossip announce the node to all members.
    let facts = MemberFacts { cluster: adoption::stored_cluster(&inputs.storage)?, ..MemberFacts::default() };
    if let Some(cluster) = facts.cluster {
        inputs.local.set_cluster(cluster);
    }

    let config = inputs.config;
    // Gossip contacts the seeds that are IP addresses. Each DNS name gets a task that keeps resolving it.
    let (addresses, names): (Vec<_>, Vec<_>) =
        config.join.iter().cloned().partition(|seed| seed.parse::<SocketAddr>().is_ok());
    let seed_warnings = Arc::new(SeedWarnings::new(&config.join));
    let setup = gossip::GossipSetup {
        config: membership::config::MembershipConfig::default(),
        local: local_member(config, inputs.stored_identity, facts)?,
        remembered: load_gossip_state(&inputs.storage)?,
        seeds: addresses.iter().filter_map(|text| ContactAddress::new(text)).collect(),
        keyring: Arc::unwrap_or_clone(inputs.trust.keyring()),
        socket: tokio_socket(inputs.socket.try_clone(), config)?,
        exchange: gossip_exchange_via_pool(peers.clone(), Arc::clone(&seed_warnings)),
        remember: gossip_state_saver(inputs.storage.clone()),
        on_datagram: Box::new(|_| {}),
    };
    let gossip = gossip::Gossip::start(setup, inputs.tasks).map_err(Error::Gossip)?;
    for name in names {
        inputs
            .seed_tasks
            .spawn("seed", seeds::follow_name(name, gossip.clone(), peers.clone(), Arc::clone(&seed_warnings)));
    }
    Ok(gossip)
}

fn tokio_socket(socket: std::io::Result<UdpSocket>, config: &Config) -> Result<tokio::net::UdpSocket, Error> {
    let address = config.addresses.listen_gossip;
    let failed = |source| Error::Listen { purpose: "gossip", flag: "gossip", address, source };
    let socket = socket.map_err(failed)?;
    socket.set_nonblocking(true).map_err(failed)?;
    tokio::net::UdpSocket::from_std(socket).map_err(failed)
}

fn local_member(config: &Config, stored_identity: StoredIdentity, facts: MemberFacts) -> Result<Member, Error> {
    let addresses = &config.addresses;
    Ok(Member {
        id: stored_identity.node,
        name: config.name.clone(),
        zone: config.zone.clone(),
        addresses: MemberAddresses {
            api: addresses.advertise_api,
            peer: addresses.advertise_peer,
            gossip: addresses.advertise_gossip,
        },
        incarnation: Incarnation::default(),
        release: env!("CARGO_PKG_VERSION").parse().map_err(Error::Release)?,
        facts,
        load: 0,
    })
}

/// Loads the saved gossip state. Corrupt state is ignored, which only slows the start.
fn load_gossip_state(storage: &Storage) -> Result<Option<SavedGossipState>, identity::Error> {
    Ok(storage.document(GOSSIP_DOCUMENT)?.and_then(|bytes| saved_peers::from_bytes(&bytes).ok()))
}

fn gossip_state_saver(storage: Storage) -> gossip::PersistGossipState {
    Box::new(move |remembered| {
        // Losing this write is safe, so do not wait for it.
        storage.put_document(GOSSIP_DOCUMENT, saved_peers::to_bytes(remembered).into(), |_| {});
    })
}

/// Returns the callback with which gossip exchanges its state with an address, over a temporary connection.
fn gossip_exchange_via_pool(peers: PeerPool, seed_warnings: Arc<SeedWarnings>) -> gossip::ExchangeWith {
    let next_warning = Arc::new(Mutex::new(clock::monotonic_now()));
    Box::new(move |contact, bytes| {
        let peers = peers.clone();
        let next_warning = Arc::clone(&next_warning);
        let seed_warnings = Arc::clone(&seed_warnings);
        Box::pin(async move {
            let deadline = clock::monotonic_now() + EXCHANGE_DEADLINE;
            let request = PeerRequest::GossipExchange(bytes);
            let result = peers.request_address(contact.as_str(), &request, deadline).await;
            seed_warnings.record(contact.as_str(), result.as_ref().err().map(ToString::to_string));

            match result {
                Ok((_, PeerReply::GossipExchange(reply))) => Some(reply),
                Ok(_) => None,
                Err(error) => {
                    // A peer of another cluster or an incompatible release needs an operator, so it gets a warning.
                    let mut next_warning = next_warning.lock();
                    let now = clock::monotonic_now();
                    if error.is_foreign() && now >= *next_warning {
                        *next_warning = now + REFUSAL_WARNING_INTERVAL;
                        tracing::warn!(address = contact.as_str(), reason = %error, "cannot join a peer; retrying");
                    } else {
                        tracing::debug!(contact = contact.as_str(), %error, "gossip exchange failed");
                    }
                    None
                }
            }
        })
    })
}

/// Starts the peer server. Accepted connections belong to the core tasks, because the node must serve as a replica
/// until its clients are drained and it has announced its departure.
pub(super) fn peer_server(
    service: RelayReceiver,
    tls: &Arc<PeerTls>,
    local: &Arc<LocalIdentity>,
    listener: TcpListener,
    running: &TaskGroups,
) -> PeerServer<RelayReceiver> {
    let server = PeerServer::new(Arc::clone(tls), Arc::clone(local), service, running.core.clone());
    running.ports.spawn("peer accept", server.clone().serve(listener));
    server
}
