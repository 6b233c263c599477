//! Tests pools against servers over loopback sockets, with real certificates.
//!
//! Timeouts are generous so that a busy machine does not fail a test. Assertions check which of two outcomes came
//! first.

mod calls;
mod connections;
mod frozen;
mod key_proofs;
mod old_releases;
mod rejection;
mod rotation;
mod wire_version_6;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::id::{ClusterId, NodeId, NodeName};
use protocol::membership::duplicate_id::{ProcessIdentity, StoreLineage};
use protocol::membership::registry::ProcessRegistry;
use rustls_pki_types::ServerName;
use tokio::net::{TcpListener, TcpStream};

use super::claim::NodeIdClaim;
use super::client::{PeerAddress, PeerPool, PoolLimits};
use super::handshake::{self, HandshakeError, LocalIdentity, TlsSession};
use super::server::PeerServer;
use super::tls::{PeerPemFiles, PeerTls};
use super::trust::{ChannelBinding, EXPORTER_LABEL, PeerTrust};
use super::wire::ConnectionPurpose;
use super::{CallError, PeerIdentity, PeerReply, PeerRequest, PeerService, Responder, TrafficClass};
use crate::gossip::keyring::Keyring;
use crate::runtime::clock;
use crate::runtime::tasks::Tasks;
use certificates::{CertificateAuthority, DEFAULT_CA_VALIDITY, NodeCertificateRequest};

/// A timeout far longer than any step of these tests takes.
const TEST_TIMEOUT: Duration = Duration::from_secs(20);

fn test_deadline() -> Instant {
    clock::monotonic_now() + TEST_TIMEOUT
}

fn name(text: &str) -> NodeName {
    text.parse().expect("valid name")
}

/// A test CA that issues node certificates.
pub(crate) struct TestCa {
    authority: CertificateAuthority,
}

impl TestCa {
    pub(crate) fn new() -> Self {
        Self { authority: CertificateAuthority::create("test", DEFAULT_CA_VALIDITY).expect("made") }
    }

    pub(crate) fn tls(&self, node: &str) -> Arc<PeerTls> {
        let issued = self.authority.issue(&NodeCertificateRequest::new(name(node), vec![])).expect("issued");
        let pem = PeerPemFiles {
            authority: self.authority.issued().certificate_pem.clone().into_bytes(),
            certificate: issued.certificate_pem.into_bytes(),
            key: issued.key_pem.into_bytes(),
        };
        Arc::new(PeerTls::new(&name(node), &pem).expect("good certificates"))
    }
}

fn local_identity(node: &str, id: u128, cluster: Option<u128>) -> Arc<LocalIdentity> {
    let identity = PeerIdentity { name: name(node), id: NodeId::from_bits(id) };
    Arc::new(LocalIdentity::without_store(identity, cluster.map(ClusterId::from_bits)))
}

/// Echoes gossip exchanges; keeps all other requests until the test answers them.
#[derive(Clone, Default)]
struct EchoService {
    held: Arc<Mutex<Vec<(PeerRequest, Responder)>>>,
}

impl PeerService for EchoService {
    fn handle(&self, _from: &PeerIdentity, request: PeerRequest, _deadline: Instant, respond: Responder) {
        match request {
            PeerRequest::GossipExchange(body) => respond(PeerReply::GossipExchange(body)),
            other => self.held.lock().push((other, respond)),
        }
    }
}

/// A serving node that can be killed and started again at its address.
struct TestPeer {
    tls: Arc<PeerTls>,
    local: Arc<LocalIdentity>,
    service: EchoService,
    server: PeerServer<EchoService>,
    tasks: Tasks,
    address: SocketAddr,
}

impl TestPeer {
    async fn start(tls: Arc<PeerTls>, local: Arc<LocalIdentity>) -> Self {
        Self::start_at(tls, local, SocketAddr::from(([127, 0, 0, 1], 0))).await
    }

    async fn start_at(tls: Arc<PeerTls>, local: Arc<LocalIdentity>, address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let (service, tasks) = (EchoService::default(), Tasks::new());
        let server = PeerServer::new(Arc::clone(&tls), Arc::clone(&local), service.clone(), tasks.clone());
        tasks.spawn("test server", server.clone().serve(listener));
        Self { tls, local, service, server, tasks, address }
    }

    async fn kill(self) -> (Arc<PeerTls>, Arc<LocalIdentity>, SocketAddr) {
        assert_eq!(self.tasks.shutdown(test_deadline()).await, 0);
        (self.tls, self.local, self.address)
    }

    fn peer_address(&self) -> PeerAddress {
        let identity = self.local.identity();
        PeerAddress { id: identity.id, name: identity.name.clone(), address: self.address.to_string() }
    }

    fn id(&self) -> NodeId {
        self.local.identity().id
    }
}

/// Creates a pool for node `b` with id 2 and no cluster.
fn pool(ca: &TestCa, limits: PoolLimits) -> PeerPool {
    PeerPool::new(ca.tls("b"), local_identity("b", 2, None), Tasks::new(), limits)
}

/// Starts node `a` with id 1, and a pool that is connected to it.
async fn start_connected_pool(limits: PoolLimits) -> (TestCa, TestPeer, PeerPool) {
    let ca = TestCa::new();
    let node = TestPeer::start(ca.tls("a"), local_identity("a", 1, None)).await;
    let pool = pool(&ca, limits);
    pool.set_peers(vec![node.peer_address()]);
    eventually("connected", || pool.is_connected(node.id())).await;
    (ca, node, pool)
}

async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let deadline = test_deadline();
    while !condition() {
        assert!(clock::monotonic_now() < deadline, "not in time: {what}");
        clock::sleep(Duration::from_millis(2)).await;
    }
}

fn echo(text: impl Into<Bytes>) -> PeerRequest {
    PeerRequest::GossipExchange(text.into())
}

async fn call_peer(pool: &PeerPool, target: NodeId, request: &PeerRequest) -> Result<PeerReply, CallError> {
    pool.request(target, request, TrafficClass::Client, test_deadline()).await
}

/// Opens a connection without a pool, and completes TLS and the peer handshake.
async fn connect_raw(
    tls: &PeerTls,
    local: &LocalIdentity,
    address: SocketAddr,
) -> Result<tokio_rustls::client::TlsStream<TcpStream>, HandshakeError> {
    let (mut stream, binding) = connect_tls(tls, address).await?;
    let session = TlsSession::new(stream.get_ref().1.peer_certificates(), Ok(binding))?;
    handshake::initiate(&mut stream, local, ConnectionPurpose::Clients, &session).await?;
    Ok(stream)
}

/// Opens a TLS connection without the peer handshake.
async fn connect_tls(
    tls: &PeerTls,
    address: SocketAddr,
) -> std::io::Result<(tokio_rustls::client::TlsStream<TcpStream>, ChannelBinding)> {
    let tcp = TcpStream::connect(address).await?;
    let name = ServerName::try_from("unchecked.invalid").expect("a DNS name");
    let stream = tokio_rustls::TlsConnector::from(tls.dial_unnamed()).connect(name, tcp).await?;
    let binding = stream.get_ref().1.export_keying_material([0; _], EXPORTER_LABEL, None).expect("exported");
    Ok((stream, binding))
}

/// Builds a keyring with one key for each byte.
fn keyring(keys: &[u8]) -> Keyring {
    Keyring::of_repeated(keys)
}

fn process() -> ProcessIdentity {
    ProcessIdentity { writer: 1, start: 2, batch: 3, began_micros: 4, address: ([127, 0, 0, 1], 7946).into() }
}

/// Returns a serving identity without a ring. It proves and requires one of `keys`; without keys it does neither.
fn identity_with_keys(node: &str, id: u128, keys: &[u8]) -> Arc<LocalIdentity> {
    let claim =
        NodeIdClaim::new(StoreLineage { past: Vec::new(), own: process() }, Box::new(|| 3), ProcessRegistry::default());
    claim.serve();
    identity_with_claim(node, id, keys, claim)
}

fn identity_with_claim(node: &str, id: u128, keys: &[u8], claim: NodeIdClaim) -> Arc<LocalIdentity> {
    let local = LocalIdentity::new(PeerIdentity { name: name(node), id: NodeId::from_bits(id) }, None, claim);
    Arc::new(match keys {
        [] => local,
        keys => local.authenticating(Arc::new(PeerTrust::new(keyring(keys)))),
    })
}
