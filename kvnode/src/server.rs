//! Assembles a node, and orders its startup. `stop` orders the shutdown.
//!
//! The startup has this order, so that a port conflict or a bad file is reported before any peer sees this node:
//!
//! 1. Install signal handlers, then open and lock the store, which can take minutes after a crash. Load or create the
//!    node id, and store a new random id for this process's writes.
//! 2. Read the credentials, bind all three ports, and record this start in the store.
//! 3. Start gossip, the node and the peer server. Bootstrap a ring if asked to, unless the store was quarantined.
//! 4. Learn from the peers' handshakes whether another process has this node id. Until then, serve no replica requests.
//! 5. Open the API port once the id is confirmed and every partition has a quorum, or after 10 s. Just before,
//!    ask the peers which tokens were revoked meanwhile.
//!
//! Tasks run on a tokio event loop with `--worker-threads` threads. Work that can block has threads of its own: `log`,
//! `credentials`, and those that `storage::handle` lists. Scans use tokio's blocking pool.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use protocol::id::NodeId;
use protocol::membership::config::SettingOutOfRange;
use protocol::membership::member::{MemberAddresses, ReleaseError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, oneshot, watch};

use crate::api::auth::AccessPolicy;
use crate::api::connection;
use crate::api::listener::ReservedPort;
use crate::api::service::Api;
use crate::credentials::{self, CredentialPaths, LoadedCredentials};
use crate::metrics::{HISTORY_INTERVAL, Metrics};
use crate::node::claim::Displaced;
use crate::node::gossip::GossipHandle;
use crate::node::node::Node;
use crate::node::service::NodeService;
use crate::node::{identity, lineage};
use crate::peer::handshake::LocalIdentity;
pub(crate) use crate::peer::reached::ReachedAddresses;
use crate::peer::{PeerIdentity, tls};
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use crate::storage;
use crate::storage::{QuarantinedStore, Storage};
use config::{Authentication, Config};

mod first_ring;
mod relay;
mod reload;
mod reload_audit;
mod scrub;
mod seeds;
mod start;
mod stop;

use relay::RelayReceiver;
use reload::{CredentialReloader, CredentialUsers};
use start::NodeStart;
use stop::TaskGroups;

/// Maximum wait for quorums before the API port opens anyway. It is longer than connecting takes on a busy machine. An
/// isolated node can still serve operators and single-replica reads.
const QUORUM_WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The poll interval while startup waits for a quorum.
const QUORUM_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The reason that a node failed to start or had to stop. In every case the store keeps all acknowledged writes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] storage::OpenError),
    /// The node's identity cannot be read or persisted.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    #[error(transparent)]
    Credentials(#[from] credentials::Error),
    /// The certificates cannot be used for peer TLS.
    #[error("the node's certificate cannot be used")]
    Certificate(#[from] tls::Error),
    #[error("the API cannot use the node's certificate")]
    ApiCertificate(#[source] rustls::Error),
    /// A port could not be bound.
    #[error("cannot listen on {address} for {purpose}: {source}; choose another address with --listen-{flag}")]
    Listen {
        /// The listener's description, for example "peers".
        purpose: &'static str,
        /// The suffix of the listener's `--listen-` flag.
        flag: &'static str,
        address: SocketAddr,
        source: io::Error,
    },
    #[error("cannot detect this host's address, because it has no route to a seed; set --advertise-address")]
    NoAddress,
    #[error("the gossip keyring {} is not usable: {problem}", path.display())]
    Keyring { path: PathBuf, problem: String },
    /// A gossip setting is out of range.
    #[error(transparent)]
    Gossip(SettingOutOfRange),
    #[error("the version of this program cannot be advertised to others")]
    Release(#[source] ReleaseError),
    /// The stored ring or tokens cannot be loaded.
    #[error(transparent)]
    Load(#[from] crate::node::LoadError),
    #[error("cannot watch for signals")]
    Signals(#[source] io::Error),
    #[error("cannot start a thread")]
    Threads(#[source] io::Error),
    /// Another process has the node's id.
    #[error(transparent)]
    Displaced(#[from] Displaced),
    /// The store failed while running.
    #[error("the store failed and the node stopped: {reason}")]
    StoreFailed { reason: String },
    /// The store could not be closed in time.
    #[error(
        "cannot close the store, because its disk hangs; acknowledged writes were synced, so check the disk and restart the node"
    )]
    DiskHangs,
    /// A task panicked, which is a bug.
    #[error("the task {task:?} panicked and the node stopped; please report it with the log")]
    Panicked { task: &'static str },
}

impl Error {
    /// Returns the data directory and the cause, if the node could not write there.
    pub(crate) fn unwritable_data_dir(&self) -> Option<(&Path, &io::Error)> {
        match self {
            Self::Store(storage::OpenError::Directory(storage::DirectoryError::NotWritable { folder, source })) => {
                Some((folder, source))
            }
            _ => None,
        }
    }
}

/// Prints a standalone node's startup message.
pub(crate) type Announce = fn(&str);

/// Runs a node until it receives a stop signal or fails.
pub async fn run(config: Config, announce: Announce) -> Result<(), Error> {
    run_when_configured(std::future::ready(Ok(config)), announce, Box::new(|_, _| {})).await
}

/// Receives the addresses of a node that has just started, and the tasks that end before it announces that it leaves.
pub(crate) type OnStarted = Box<dyn FnOnce(AdvertisedAddresses, &Tasks) + Send>;

/// Reads and changes the addresses that a running node gives its peers.
pub(crate) struct AdvertisedAddresses {
    gossip: GossipHandle,
    local: Arc<LocalIdentity>,
}

impl AdvertisedAddresses {
    pub(crate) fn get(&self) -> MemberAddresses {
        self.gossip.local().addresses
    }

    pub(crate) fn set(&self, addresses: MemberAddresses) {
        self.gossip.set_addresses(addresses);
    }

    pub(crate) fn reached(&self) -> ReachedAddresses {
        self.local.reached.lock().clone()
    }
}

/// Like [`run`], but already handles signals while the configuration is being completed.
pub(crate) async fn run_when_configured(
    config: impl Future<Output = Result<Config, Error>>,
    announce: Announce,
    on_started: OnStarted,
) -> Result<(), Error> {
    // Install handlers first: as PID 1 in a container, the process ignores signals that it does not handle.
    let mut signals = Signals::watch()?;
    let config = config.await?;
    let (store_failed, store_failure) = watch::channel(None);
    let Some(storage) = open_store(&config, store_failed, &mut signals).await? else { return Ok(()) };
    let result = run_with_store(&config, announce, on_started, storage.clone(), store_failure, signals).await;
    let closed = stop::close_store(&storage).await;
    result.and(closed).inspect(|()| tracing::info!("stopped"))
}

/// Opens the store, which may take minutes after a crash. Returns `None` if a stop signal arrives first.
async fn open_store(
    config: &Config,
    failure_sender: watch::Sender<Option<String>>,
    signals: &mut Signals,
) -> Result<Option<Storage>, Error> {
    let (done, mut opened) = oneshot::channel();
    let done = move |outcome| drop(done.send(outcome));
    Storage::open_in_background(start::storage_config(config, failure_sender), done).map_err(Error::Threads)?;
    loop {
        tokio::select! {
            action = signals.next() => match action {
                SignalAction::Stop => return Ok(None),
                // Nothing to reload: certificates and tokens have not been read yet.
                SignalAction::Reload => {}
            },
            outcome = &mut opened => {
                let open_result = outcome.map_err(|_sender_dropped| Error::Panicked { task: "open the store" })?;
                return Ok(Some(open_result?));
            }
        }
    }
}

/// Starts the node on an open store, and shuts it down after a stop signal, a failure, or another process's takeover of
/// its node id (`displaced`).
async fn run_with_store(
    config: &Config,
    announce: Announce,
    on_started: OnStarted,
    storage: Storage,
    store_failure: watch::Receiver<Option<String>>,
    signals: Signals,
) -> Result<(), Error> {
    let quarantined = storage.quarantined().cloned();
    let batch_at_open = storage.batch_number();
    let stored_identity = identity::load(&config.name, &storage)?;
    let loaded = credentials::load(config)?;
    credentials::api_certificate::verify(config)?;
    let listeners = start::Listeners::bind(config)?;
    let running = TaskGroups::default();

    let peer_identity = PeerIdentity { name: config.name.clone(), id: stored_identity.node };
    let claim = lineage::claim_node_id(&stored_identity, config.addresses.advertise_peer, &storage, batch_at_open)?;
    let trust = start::peer_trust(&loaded)?;
    let local = Arc::new(LocalIdentity::new(peer_identity, None, claim).authenticating(Arc::clone(&trust)));
    let peer_tls = start::peer_tls(config, &loaded)?;
    let (node, gossip) = start::node(NodeStart {
        config,
        stored_identity,
        storage: storage.clone(),
        trust: Arc::clone(&trust),
        tls: &peer_tls,
        local: &local,
        socket: listeners.gossip,
        tasks: &running.core,
        seed_tasks: &running.ports,
    })?;
    on_started(AdvertisedAddresses { gossip: gossip.clone(), local: Arc::clone(&local) }, &running.ports);

    running.core.spawn("scrub", scrub::run(node.clone(), storage, running.core.clone()));
    let relay = RelayReceiver::new(node.clone(), running.core.clone());
    let peers = start::peer_server(relay.clone(), &peer_tls, &local, listeners.peer, &running);

    // A quarantined store stays on disk until an operator removes it, even long after the rebuild.
    let awaits_rebuild = node.view().local.put_aside.is_some();
    let quarantined = if awaits_rebuild { quarantined } else { None };
    match &quarantined {
        // Do not bootstrap: that involves voting, and this node has lost its promises.
        Some(store) => tracing::error!(
            at = store.at, reason = store.reason, folder = %store.folder.display(),
            "this node's store was quarantined: it has a new id, holds no data, and does not vote until it is rebuilt"
        ),
        None => running.core.spawn("first ring", first_ring::run(node.clone(), gossip.clone(), config.clone())),
    }

    let access = access_policy(config, &loaded, &node);
    let api_tls = Arc::new(ArcSwap::from_pointee(start::api_tls(&loaded.pem)?));
    let limits = start::api_limits(config);
    let api = Api::new(node.clone(), node.capacity(), access.clone(), limits, node.metrics(), rand::random());
    running.core.spawn("token expiry", access.clone().warn_of_expiry());
    running.core.spawn("past requests", record_request_history(node.metrics()));

    // Opening waits for quorums, so it runs beside the wait for a stop signal.
    let open = async {
        open_api(config, &node, listeners.api, api.clone(), &api_tls, &running).await?;
        relay.open(api);
        log_serving(config, stored_identity.node);
        announce_if_standalone(config, &loaded.files, quarantined.as_ref(), announce);
        Ok(())
    };

    let api_tls = Arc::clone(&api_tls);
    let reload = Arc::new(Notify::new());
    let users = CredentialUsers { access, peer_tls, api_tls, trust, gossip: gossip.clone(), node: node.clone() };
    running.core.spawn("credentials", CredentialReloader::new(config, &loaded, users).run(Arc::clone(&reload)));

    let outcome = tokio::select! {
        outcome = wait_for_shutdown(signals, &reload, &running, store_failure) => outcome,
        displaced = node.displaced() => Err(displaced.into()),
        Err(error) = open => Err(error),
    };
    running.stop(&node, &gossip, &peers, config.drain_timeout).await;
    outcome
}

fn announce_if_standalone(
    config: &Config,
    files: &CredentialPaths,
    quarantined: Option<&QuarantinedStore>,
    announce: Announce,
) {
    if is_standalone(config) {
        let message = match quarantined {
            Some(store) => quarantine_message(config, store),
            None => usage_message(config, files),
        };
        announce(&message);
    }
}

fn access_policy(config: &Config, loaded: &LoadedCredentials, node: &Node) -> AccessPolicy {
    let access = match config.authentication {
        Authentication::Off => AccessPolicy::open(),
        Authentication::Tokens => AccessPolicy::following(node.follow_tokens(&loaded.tokens), node.token_clock()),
    };
    access.behind(config.trusted_proxies.clone())
}

fn log_serving(config: &Config, id: NodeId) {
    let addresses = &config.addresses;
    tracing::info!(
        name = %config.name, zone = %config.zone, %id, api = %addresses.listen_api,
        peer = %addresses.listen_peer, gossip = %addresses.listen_gossip, "serving"
    );
}

/// Opens the API port once the node reaches quorums. Until then connections are refused, so clients try another node.
async fn open_api(
    config: &Config,
    node: &Node,
    port: ReservedPort,
    api: Api<Node>,
    tls: &Arc<ArcSwap<rustls::ServerConfig>>,
    running: &TaskGroups,
) -> Result<(), Error> {
    // After the timeout the port opens anyway, because an isolated node can serve operators and single-replica reads.
    let deadline = clock::monotonic_now() + QUORUM_WAIT_TIMEOUT;
    while !node.reaches_quorums() && clock::monotonic_now() < deadline {
        clock::sleep(QUORUM_POLL_INTERVAL).await;
    }
    if config.authentication == Authentication::Tokens {
        node.catch_up_on_tokens().await;
    }

    let address = config.addresses.listen_api;
    let listener =
        port.listen().map_err(|source| Error::Listen { purpose: "the API", flag: "api", address, source })?;
    connection::serve(listener, Arc::clone(tls), api, &running.ports, &running.clients);
    Ok(())
}

/// Waits for a stop signal or a failure, notifying `reload` on SIGHUP.
async fn wait_for_shutdown(
    mut signals: Signals,
    reload: &Notify,
    running: &TaskGroups,
    mut store_failure: watch::Receiver<Option<String>>,
) -> Result<(), Error> {
    loop {
        tokio::select! {
            action = signals.next() => match action {
                SignalAction::Stop => return Ok(()),
                SignalAction::Reload => reload.notify_one(),
            },
            task = running.failed() => return Err(Error::Panicked { task }),
            Ok(reason) = store_failure.wait_for(Option::is_some) => {
                return Err(Error::StoreFailed { reason: reason.clone().unwrap_or_default() });
            }
        }
    }
}

/// Periodically snapshots the request counters, for charts of the last hour.
async fn record_request_history(metrics: Metrics) {
    loop {
        metrics.remember(clock::wall_micros());
        clock::sleep(HISTORY_INTERVAL).await;
    }
}

fn is_standalone(config: &Config) -> bool {
    config.credentials.is_none() && config.join.is_empty()
}

/// Returns the startup message for a standalone node whose store was quarantined.
fn quarantine_message(config: &Config, store: &QuarantinedStore) -> String {
    format!(
        "the store of {name} was quarantined at {at}, because it may lack acknowledged writes: {reason}\n  \
         It is in {folder}, untouched. {name} runs with a new id and an empty store: it does not count \
         towards quorums, so its partitions have one replica fewer until it is rebuilt.\n",
        name = config.name,
        at = store.at,
        reason = store.reason,
        folder = store.folder.display(),
    )
}

/// Returns the startup message for a standalone node, with example commands.
fn usage_message(config: &Config, files: &CredentialPaths) -> String {
    let listen = config.addresses.listen_api;
    // A detected address may have changed since the certificate was generated.
    let url = if listen.ip().is_unspecified() {
        format!("https://localhost:{}", listen.port())
    } else {
        format!("https://{}", config.addresses.advertise_api)
    };
    let ca = files.credentials.ca_file.display();
    let token = match &files.admin_token {
        Some(file) if config.authentication == Authentication::Tokens => {
            format!(" -H \"Authorization: Bearer $(cat '{}')\"", file.display())
        }
        _ => String::new(),
    };
    format!(
        "kvnode {name} serves {url} alone (one copy of each key; kvctl cluster up makes three)\n  \
         put  curl --cacert '{ca}'{token} -X PUT {url}/v1/kv/hello -d world\n  \
         get  curl --cacert '{ca}'{token} {url}/v1/kv/hello\n",
        name = config.name,
    )
}

/// The action that a signal requests.
enum SignalAction {
    Stop,
    Reload,
}

/// The signals that a node handles.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn watch() -> Result<Self, Error> {
        let watch = |kind| signal(kind).map_err(Error::Signals);
        Ok(Self {
            terminate: watch(SignalKind::terminate())?,
            interrupt: watch(SignalKind::interrupt())?,
            hangup: watch(SignalKind::hangup())?,
        })
    }

    async fn next(&mut self) -> SignalAction {
        tokio::select! {
            _ = self.terminate.recv() => SignalAction::Stop,
            _ = self.interrupt.recv() => SignalAction::Stop,
            _ = self.hangup.recv() => SignalAction::Reload,
        }
    }
}
