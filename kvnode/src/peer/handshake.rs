//! The peer handshake that follows TLS: identity, wire version, cluster and key proofs.
//!
//! The dialer sends first. Both ends make the same checks, and the acceptor sends its reason before it refuses. A
//! message is at most [`MAX_HANDSHAKE_BYTES`] long. Timeouts and retries are left to the caller.

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::id::ClusterId;
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::PeerIdentity;
use super::claim::{NodeIdClaim, ProcessRegistration};
use super::reached::ReachedAddresses;
use super::tls::{PeerTls, is_valid_for_name};
use super::traffic::ConnectionTraffic;
use super::trust::{ChannelBinding, HandshakeSide, PeerTrust};
use super::wire::{self, ConnectionPurpose, Hello, HelloRefusal, Malformed, Welcome};
use crate::gossip::keyring::KeyProof;
use crate::runtime::clock;

/// Maximum size of a handshake message. Current ones need at most 530 bytes; the rest is for later releases.
const MAX_HANDSHAKE_BYTES: u16 = 1024;

/// The identity that this node presents to peers. The cluster is set once the node has a ring.
#[derive(Debug)]
pub struct LocalIdentity {
    identity: PeerIdentity,
    cluster: Mutex<Option<ClusterId>>,
    claim: NodeIdClaim,
    /// If `None`, keys are neither proven nor checked. The daemon always sets it.
    trust: Option<Arc<PeerTrust>>,
    /// Shared by the client and the server.
    pub(crate) traffic: ConnectionTraffic,
    pub(crate) reached: Mutex<ReachedAddresses>,
}

/// The results of the TLS handshake.
pub(super) struct TlsSession {
    /// The peer's certificate chain, already checked against the CA. Never empty.
    chain: Vec<CertificateDer<'static>>,
    established: UnixTime,
    binding: ChannelBinding,
    /// The peer's side and key proofs, once its hello has arrived.
    proofs: OnceLock<(HandshakeSide, Vec<KeyProof>)>,
}

impl TlsSession {
    pub(super) fn new(
        chain: Option<&[CertificateDer<'static>]>,
        binding: Result<ChannelBinding, rustls::Error>,
    ) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "the peer sent no certificate");
        let chain = chain.filter(|chain| !chain.is_empty()).ok_or_else(missing)?.to_vec();
        Ok(Self {
            chain,
            established: UnixTime::now(),
            binding: binding.map_err(io::Error::other)?,
            proofs: OnceLock::new(),
        })
    }

    /// Whether the peer's certificate and proofs would still pass with the current CAs and keyring. Expiry does not
    /// count, because closing a working connection for it would only widen an outage.
    pub(super) fn is_still_trusted(&self, tls: &PeerTls, local: &LocalIdentity) -> bool {
        let has_key = match (local.trust(), self.proofs.get()) {
            (Some(trust), Some((side, proofs))) => trust.keyring().verifies(proofs, side.nonce(&self.binding)),
            _ => true,
        };
        has_key && tls.trusts(&self.chain, self.established)
    }
}

impl LocalIdentity {
    #[must_use]
    pub(crate) fn new(identity: PeerIdentity, cluster: Option<ClusterId>, claim: NodeIdClaim) -> Self {
        Self {
            identity,
            cluster: Mutex::new(cluster),
            claim,
            trust: None,
            traffic: ConnectionTraffic::default(),
            reached: Mutex::default(),
        }
    }

    /// Returns the identity of a process without a store, which serves at once. Benchmarks and tests use it.
    #[must_use]
    pub fn without_store(identity: PeerIdentity, cluster: Option<ClusterId>) -> Self {
        Self::new(identity, cluster, NodeIdClaim::verified(rand::random()))
    }

    /// Makes handshakes prove and demand a gossip key.
    pub(crate) fn authenticating(self, trust: Arc<PeerTrust>) -> Self {
        Self { trust: Some(trust), ..self }
    }

    pub(crate) fn trust(&self) -> Option<&PeerTrust> {
        self.trust.as_deref()
    }

    /// Returns this process's claim to the node id.
    #[must_use]
    pub(crate) fn claim(&self) -> &NodeIdClaim {
        &self.claim
    }

    /// Whether this node may serve peers as a replica.
    pub(super) fn is_serving(&self) -> bool {
        self.claim.is_serving()
    }

    #[must_use]
    pub(crate) fn identity(&self) -> &PeerIdentity {
        &self.identity
    }

    /// Returns the cluster id, if there is a ring.
    #[must_use]
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.lock()
    }

    /// Restricts new connections to nodes of this cluster or of none. Existing connections stay open.
    pub(crate) fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster.lock() = Some(cluster);
    }

    fn hello(&self, purpose: ConnectionPurpose) -> Hello {
        let versions = wire::OLDEST_WIRE_VERSION..=wire::WIRE_VERSION;
        let process = Some(self.claim.process());
        Hello { versions, cluster: self.cluster(), identity: self.identity.clone(), purpose, process }
    }

    fn put_proofs(&self, out: &mut BytesMut, session: &TlsSession, own_side: HandshakeSide) {
        if let Some(trust) = self.trust() {
            wire::encode_proofs(out, &trust.keyring().prove(own_side.nonce(&session.binding)));
        }
    }

    /// Returns the reason to refuse the peer that sent `hello` and `proofs`, if there is one.
    fn refusal_reason(
        &self,
        hello: &Hello,
        proofs: &[KeyProof],
        session: &TlsSession,
        peer_side: HandshakeSide,
    ) -> Option<HelloRefusal> {
        let own = &self.identity;
        let peer = &hello.identity;
        if !is_valid_for_name(&session.chain[0], &peer.name) {
            return Some(HelloRefusal::Name);
        }
        // A refusal is worded for the peer, so its `theirs` describes this node.
        if let Some(own_cluster) = self.cluster()
            && hello.cluster.is_some_and(|cluster| cluster != own_cluster)
        {
            return Some(HelloRefusal::Cluster { theirs: own_cluster });
        }
        if wire::negotiate_version(&hello.versions).is_none() {
            return Some(HelloRefusal::Version { versions: wire::OLDEST_WIRE_VERSION..=wire::WIRE_VERSION });
        }

        let nonce = peer_side.nonce(&session.binding);
        let now = clock::monotonic_now();
        if let Some(trust) = self.trust()
            && let Err(refusal) = trust.admit(peer.id, proofs, nonce, now)
        {
            return Some(refusal);
        }

        // The key proofs are checked first, so that only a node of this cluster is treated as a duplicate.
        if peer.id == own.id {
            return Some(HelloRefusal::SameNode { holder: self.claim.as_other() });
        }
        if peer.name == own.name {
            return Some(HelloRefusal::NameTaken { theirs: own.id });
        }
        None
    }
}

/// A failed handshake. The connection is unusable afterwards.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    /// The connection failed. In TLS 1.3 this is also how a rejected client certificate appears.
    #[error("the connection failed during the handshake: {source}")]
    Io {
        #[from]
        source: io::Error,
    },
    /// The peer sent an invalid handshake message.
    #[error("the peer does not speak this protocol: {source}")]
    Malformed {
        #[from]
        source: Malformed,
    },
    /// The peer refused the handshake.
    #[error("refused by the other node: {refusal}")]
    Refused { refusal: HelloRefusal },
    /// This node refused the handshake.
    #[error("{} refused by this node ({refusal})", theirs.name)]
    Objected {
        /// The identity that the peer claimed.
        theirs: PeerIdentity,
        /// The reason for the refusal, worded for the peer.
        refusal: HelloRefusal,
    },
    /// This node refused a peer with which it has no wire version in common.
    #[error(
        "{} refused by this node (it runs {}, and only consecutive releases can share a cluster; upgrade one \
         release at a time)",
        theirs.name,
        wire::describe_release(*newest_version)
    )]
    UnsupportedRelease {
        /// The identity that the peer's certificate proves.
        theirs: PeerIdentity,
        /// The newest wire version that the peer supports.
        newest_version: u16,
    },
}

impl HandshakeError {
    /// Builds the error for a peer that this node refused.
    fn objection(theirs: Hello, refusal: HelloRefusal) -> Self {
        match refusal {
            // The refusal describes this node's release, but the log must name the peer's.
            HelloRefusal::Version { .. } => {
                Self::UnsupportedRelease { newest_version: *theirs.versions.end(), theirs: theirs.identity }
            }
            refusal => Self::Objected { theirs: theirs.identity, refusal },
        }
    }
}

/// Performs the dialer's side of the handshake, and returns the acceptor's identity.
pub(super) async fn initiate<T: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut T,
    local: &LocalIdentity,
    purpose: ConnectionPurpose,
    session: &TlsSession,
) -> Result<PeerIdentity, HandshakeError> {
    let put_hello = |out: &mut BytesMut| {
        wire::encode_hello(out, &local.hello(purpose));
        local.put_proofs(out, session, HandshakeSide::Dialer);
    };
    send(stream, put_hello).await?;

    let (welcome, proofs) = wire::decode_welcome_with_proofs(receive(stream).await?)?;
    match welcome {
        Welcome::Refused(refusal) => {
            // A refusal may name another process with this node's id. That can stop the node and quarantine its store,
            // so it is believed only if the peer proves that it has a key of this cluster.
            let nonce = HandshakeSide::Acceptor.nonce(&session.binding);
            if let HelloRefusal::SameNode { holder } = &refusal
                && local.trust().is_none_or(|trust| trust.keyring().verifies(&proofs, nonce))
            {
                // The peer that reports this has this node's own id, so the local identity stands for it.
                local.claim.evaluate_report(&local.identity, std::slice::from_ref(holder));
            }
            Err(HandshakeError::Refused { refusal })
        }
        Welcome::Accepted { hello, others, version } => {
            if let Some(refusal) = local.refusal_reason(&hello, &proofs, session, HandshakeSide::Acceptor) {
                return Err(HandshakeError::objection(hello, refusal));
            }
            if !(wire::OLDEST_WIRE_VERSION..=wire::WIRE_VERSION).contains(&version) {
                return Err(Malformed { what: "wire version" }.into());
            }

            // `others` lists the other processes that the peer has seen with this node's id.
            local.claim.evaluate_report(&hello.identity, &others);
            // After a reload of the keyring, the kept proofs show whether the peer is still trusted.
            session.proofs.get_or_init(|| (HandshakeSide::Acceptor, proofs));
            Ok(hello.identity)
        }
    }
}

/// The dialer of an accepted handshake.
pub(super) struct AcceptedPeer {
    pub(super) identity: PeerIdentity,
    pub(super) purpose: ConnectionPurpose,
    /// Must be kept for the lifetime of the connection.
    pub(super) registration: ProcessRegistration,
}

/// Performs the acceptor's side of the handshake. A refusal is sent to the dialer before it is returned.
pub(super) async fn accept<T: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut T,
    local: &Arc<LocalIdentity>,
    session: &TlsSession,
) -> Result<AcceptedPeer, HandshakeError> {
    let (peer_hello, proofs) = wire::decode_hello_with_proofs(receive(stream).await?)?;
    let own_hello = local.hello(peer_hello.purpose);
    let version = wire::negotiate_version(&peer_hello.versions);
    let objection = local.refusal_reason(&peer_hello, &proofs, session, HandshakeSide::Dialer);

    let put_welcome_and_proofs = |out: &mut BytesMut, welcome: &Welcome| {
        wire::encode_welcome(out, welcome);
        local.put_proofs(out, session, HandshakeSide::Acceptor);
    };

    if let Some(refusal) = objection {
        send(stream, |out| put_welcome_and_proofs(out, &Welcome::Refused(refusal.clone()))).await?;
        stream.shutdown().await?;
        return Err(HandshakeError::objection(peer_hello, refusal));
    }

    // The session keeps the proofs, so that they can be checked again when the keyring is reloaded.
    session.proofs.get_or_init(|| (HandshakeSide::Dialer, proofs));

    // The fallback is never used, because a peer without a common version was refused above.
    let version = version.unwrap_or(wire::WIRE_VERSION);

    // The dialer learns which other processes have used its node id, so that it can detect a duplicate.
    let process = peer_hello.process.ok_or(Malformed { what: "process" })?;
    let (registration, others) = ProcessRegistration::register(local, peer_hello.identity.id, process);

    let welcome = Welcome::Accepted { version, hello: own_hello, others };
    send(stream, |out| put_welcome_and_proofs(out, &welcome)).await?;
    Ok(AcceptedPeer { identity: peer_hello.identity, purpose: peer_hello.purpose, registration })
}

async fn send<T: AsyncWrite + Unpin>(stream: &mut T, encode: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
    let mut body = BytesMut::new();
    encode(&mut body);
    let mut framed = BytesMut::with_capacity(size_of::<u32>() + body.len());
    framed.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    framed.put_slice(&body);
    stream.write_all(&framed).await?;
    stream.flush().await
}

async fn receive<T: AsyncRead + Unpin>(stream: &mut T) -> Result<Bytes, HandshakeError> {
    let length = u16::try_from(stream.read_u32().await?).ok().filter(|length| *length <= MAX_HANDSHAKE_BYTES);
    let length = length.ok_or(Malformed { what: "handshake length" })?;
    let mut body = vec![0; usize::from(length)];
    stream.read_exact(&mut body).await?;
    Ok(body.into())
}
