//! Probes a local cluster's ports as an unauthenticated client, for `kvctl verify --probe`.
//!
//! No probe sends anything that a node could act on, and each times out within seconds. `infra::verify::local`
//! evaluates the results.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use infra::topology::{Topology, TopologyNode};
use infra::verify::local::{PortProbe, PortProbeOutcome, PortProbeResult};
use kvclient::Client;
use kvnode_runtime::clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;

use crate::nodes::clients::NodeClients;
use crate::state::{ClusterDir, read_bounded, secrets};

/// Timeout of each step of a probe. A response takes milliseconds on loopback.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a gossip reply before concluding that none will come.
const GOSSIP_REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// Maximum size of the CA certificate.
const MAX_CA_BYTES: u64 = 64 * 1024;
/// A request to which any HTTP server responds.
const REQUEST: &[u8] = b"GET /livez HTTP/1.1\r\nHost: stranger\r\nConnection: close\r\n\r\n";
/// The first byte of a TLS alert, which counts as a refusal.
const TLS_ALERT: u8 = 0x15;

/// Runs every probe against every node.
pub(crate) async fn probe_all_nodes(dir: &ClusterDir, topology: &Topology) -> Vec<PortProbeResult> {
    // If the clients or the connector cannot be built, only the probes that need them fail.
    let clients = NodeClients::new(dir, topology).ok();
    let connector = anonymous_connector(dir);
    let probes = topology.nodes().iter().flat_map(|node| PortProbe::ALL.map(|probe| (node, probe)));
    let probes = probes.map(|(node, probe)| {
        let client = clients.as_ref().and_then(|clients| clients.of(&node.name));
        let connector = connector.clone();
        async move {
            PortProbeResult {
                node: node.name.to_string(),
                probe,
                answer: run_probe(node, probe, client, connector).await,
            }
        }
    });
    join_all(probes).await
}

/// Runs one probe. `client` has kvctl's credentials, and `anonymous_connector` has no client certificate. If either
/// could not be built, the probe that needs it fails.
async fn run_probe(
    node: &TopologyNode,
    probe: PortProbe,
    client: Option<&Client>,
    anonymous_connector: Result<TlsConnector, String>,
) -> PortProbeOutcome {
    match probe {
        PortProbe::ApiOverTls => probe_tls(client).await,
        PortProbe::ApiInPlainText => probe_plaintext(node.api).await,
        PortProbe::PeerInPlainText => probe_plaintext(node.peer).await,
        PortProbe::PeerWithoutCertificate => match anonymous_connector {
            Ok(connector) => probe_without_certificate(node.peer, &connector).await,
            Err(why) => PortProbeOutcome::Failed(why),
        },
        PortProbe::GossipWithoutKey => probe_gossip(node.gossip).await,
    }
}

/// Returns a TLS connector that trusts the cluster's CA and has no client certificate.
fn anonymous_connector(dir: &ClusterDir) -> Result<TlsConnector, String> {
    let path = secrets::ca_file(dir);
    let pem = read_bounded(&path, MAX_CA_BYTES).map_err(|error| error.to_string())?.unwrap_or_default();
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        let certificate = certificate.map_err(|error| format!("{}: {error}", path.display()))?;
        roots.add(certificate).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = builder.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Tests whether the API responds over TLS. `client` is `None` if the cluster's secrets could not be loaded.
async fn probe_tls(client: Option<&Client>) -> PortProbeOutcome {
    let Some(client) = client else {
        return PortProbeOutcome::Failed("the cluster's secrets cannot be used".to_owned());
    };
    match client.livez().await {
        Ok(_) => PortProbeOutcome::Served,
        Err(error) => PortProbeOutcome::Refused(error.to_string()),
    }
}

async fn with_timeout<T>(time: Duration, future: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = clock::until(clock::monotonic_now() + time, future).await;
    result.unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::TimedOut)))
}

/// Sends a request without TLS. Any reply but a TLS alert counts as served. `Failed` means that it could not connect.
async fn probe_plaintext(address: SocketAddrV4) -> PortProbeOutcome {
    let mut stream = match with_timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(stream) => stream,
        Err(error) => return PortProbeOutcome::Failed(error.to_string()),
    };
    let mut first_byte = [0; 1];
    let exchange = async {
        stream.write_all(REQUEST).await?;
        stream.read(&mut first_byte).await
    };
    match with_timeout(PROBE_TIMEOUT, exchange).await {
        Ok(0) => PortProbeOutcome::Refused("it closed the connection".to_owned()),
        Ok(_) if first_byte[0] == TLS_ALERT => PortProbeOutcome::Refused("it requires TLS".to_owned()),
        Ok(_) => PortProbeOutcome::Served,
        Err(error) => PortProbeOutcome::Refused(error.to_string()),
    }
}

async fn probe_without_certificate(address: SocketAddrV4, connector: &TlsConnector) -> PortProbeOutcome {
    let stream = match with_timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(stream) => stream,
        Err(error) => return PortProbeOutcome::Failed(error.to_string()),
    };
    let name = ServerName::from(std::net::IpAddr::V4(*address.ip()));
    let mut stream = match with_timeout(PROBE_TIMEOUT, connector.connect(name, stream)).await {
        Ok(stream) => stream,
        Err(error) if is_refusal(&error) => return PortProbeOutcome::Refused(error.to_string()),
        Err(error) => return PortProbeOutcome::Failed(error.to_string()),
    };
    // In TLS 1.3, the client's handshake completes before the server checks its certificate. A rejection is the next
    // record.
    let mut first = [0; 1];
    match with_timeout(PROBE_TIMEOUT, stream.read(&mut first)).await {
        Ok(0) => PortProbeOutcome::Refused("it closed the connection".to_owned()),
        Ok(_) => PortProbeOutcome::Served,
        // A server that keeps the connection open has accepted it and is waiting for a request.
        Err(error) if error.kind() == io::ErrorKind::TimedOut => PortProbeOutcome::Served,
        Err(error) => PortProbeOutcome::Refused(error.to_string()),
    }
}

/// Whether an error is a rejection by the peer, as opposed to another failure.
fn is_refusal(error: &io::Error) -> bool {
    let alert = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(alert, Some(rustls::Error::AlertReceived(_)))
        || matches!(
            error.kind(),
            io::ErrorKind::ConnectionReset | io::ErrorKind::UnexpectedEof | io::ErrorKind::BrokenPipe
        )
}

/// Sends a datagram without the gossip key. A node must drop it, so silence counts as a refusal.
async fn probe_gossip(address: SocketAddrV4) -> PortProbeOutcome {
    let sent = async {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        socket.connect(address).await?;
        socket.send(REQUEST).await?;
        Ok(socket)
    };
    let socket = match with_timeout(PROBE_TIMEOUT, sent).await {
        Ok(socket) => socket,
        Err(error) => return PortProbeOutcome::Failed(error.to_string()),
    };
    let mut first = [0; 1];
    match with_timeout(GOSSIP_REPLY_TIMEOUT, socket.recv(&mut first)).await {
        Ok(_) => PortProbeOutcome::Served,
        Err(error) if error.kind() == io::ErrorKind::TimedOut => {
            PortProbeOutcome::Refused("it does not respond".to_owned())
        }
        Err(error) => PortProbeOutcome::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener};

    use super::*;

    fn any() -> SocketAddrV4 {
        SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0)
    }

    fn here(address: io::Result<SocketAddr>) -> SocketAddrV4 {
        match address {
            Ok(SocketAddr::V4(address)) => address,
            other => panic!("{other:?}"),
        }
    }

    /// Accepts one connection, writes `bytes` and closes it.
    fn server(bytes: &'static [u8]) -> SocketAddrV4 {
        let listener = TcpListener::bind(any()).expect("bound");
        let address = here(listener.local_addr());
        std::thread::spawn(move || {
            use std::io::{Read, Write};
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut request = [0; 256];
            stream.read(&mut request).and_then(|_| stream.write_all(bytes)).expect("answered");
        });
        address
    }

    #[tokio::test]
    async fn plaintext_probe_distinguishes_response_from_refusal() {
        assert_eq!(probe_plaintext(server(b"HTTP/1.1 200 OK\r\n\r\n")).await, PortProbeOutcome::Served);
        assert_eq!(
            probe_plaintext(server(&[TLS_ALERT, 3, 3])).await,
            PortProbeOutcome::Refused("it requires TLS".to_owned())
        );
        let result = probe_plaintext(server(b"")).await;
        assert!(matches!(result, PortProbeOutcome::Refused(_)), "{result:?}");
        let gone = TcpListener::bind(any()).map(|listener| here(listener.local_addr())).expect("bound");
        let failed = probe_plaintext(gone).await;
        assert!(matches!(failed, PortProbeOutcome::Failed(_)), "{failed:?}");
    }

    #[tokio::test]
    async fn gossip_probe_detects_a_reply() {
        let socket = UdpSocket::bind(any()).await.expect("bound");
        let address = here(socket.local_addr());
        assert_eq!(probe_gossip(address).await, PortProbeOutcome::Refused("it does not respond".to_owned()));
        let answering = async {
            let mut datagram = [0; 256];
            loop {
                let (_, from) = socket.recv_from(&mut datagram).await.expect("a datagram");
                socket.send_to(b"hello", from).await.ok();
            }
        };
        tokio::select! {
            () = answering => unreachable!("it never ends"),
            result = probe_gossip(address) => assert_eq!(result, PortProbeOutcome::Served),
        }
    }
}
