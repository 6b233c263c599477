//! Opens one connection: DNS lookup, TCP, mutual TLS and the peer handshake.
//!
//! The module is stateless, and the caller applies the timeout.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::peer::PeerIdentity;
use crate::peer::handshake::{self, HandshakeError, LocalIdentity, TlsSession};
use crate::peer::socket;
use crate::peer::trust::EXPORTER_LABEL;
use crate::peer::wire::ConnectionPurpose;

/// An outgoing connection.
pub(super) type PeerStream = TlsStream<BufReader<TcpStream>>;

/// A failure to connect. No request was sent, so a retry is safe.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    /// The name does not resolve, or nothing listens there.
    #[error("cannot connect: {source}")]
    Connect { source: io::Error },
    /// The TLS handshake failed, often because of a different CA or node name.
    #[error("TLS failed: {source}")]
    Tls { source: io::Error },
    /// TLS succeeded, but the peer handshake failed.
    #[error(transparent)]
    Greeting(#[from] HandshakeError),
    #[error("timed out while connecting")]
    TimedOut,
    /// The node has the expected name but a different id, so its data directory was replaced.
    #[error("the node there has id {}", found.id)]
    Replaced { found: PeerIdentity },
}

/// Connects and performs the handshake. TLS verifies `name` if `config` checks names. `listening` is this node's own
/// address, which is used as the source address where possible.
pub(super) async fn dial(
    address: &str,
    listening: Option<IpAddr>,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    local: &LocalIdentity,
    purpose: ConnectionPurpose,
) -> Result<(PeerIdentity, TlsSession, PeerStream), DialError> {
    let tcp = connect(address, listening).await.map_err(|source| DialError::Connect { source })?;
    let tcp = socket::prepare(tcp).map_err(|source| DialError::Connect { source })?;
    let connector = TlsConnector::from(config);
    let mut stream = connector.connect(name, tcp).await.map_err(|source| DialError::Tls { source })?;

    let (_, tls) = stream.get_ref();
    let channel_binding = tls.export_keying_material([0; _], EXPORTER_LABEL, None);
    let session =
        TlsSession::new(tls.peer_certificates(), channel_binding).map_err(|source| DialError::Tls { source })?;
    let peer = handshake::initiate(&mut stream, local, purpose, &session).await?;
    Ok((peer, session, stream))
}

/// Connects to the first resolved address that accepts. If none does, it returns the last error.
async fn connect(address: &str, own_ip: Option<IpAddr>) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    for target in lookup_host(address).await? {
        match connect_from(source_address(own_ip, target.ip()), target).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Firewalls know a node by its listening address, while the kernel would choose the first address of the route.
/// Loopback is left to the kernel: an ephemeral port there could take the port of a local node that is restarting.
fn source_address(listening: Option<IpAddr>, target: IpAddr) -> Option<IpAddr> {
    let is_external = |ip: IpAddr| !ip.is_unspecified() && !ip.is_loopback();
    listening.filter(|own| is_external(*own) && is_external(target) && own.is_ipv4() == target.is_ipv4())
}

async fn connect_from(source: Option<IpAddr>, target: SocketAddr) -> io::Result<TcpStream> {
    let socket = if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    socket.connect(target).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dials_from_listening_address_when_possible() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert_eq!(source_address(Some(ip("10.0.0.2")), ip("10.0.1.1")), Some(ip("10.0.0.2")));
        assert_eq!(source_address(Some(ip("fd00::2")), ip("fd00::1")), Some(ip("fd00::2")));
        for (own, target) in
            [("0.0.0.0", "10.0.1.1"), ("127.0.1.1", "10.0.1.1"), ("10.0.0.2", "127.0.0.1"), ("10.0.0.2", "fd00::1")]
        {
            assert_eq!(source_address(Some(ip(own)), ip(target)), None, "{own} to {target}");
        }
    }
}
