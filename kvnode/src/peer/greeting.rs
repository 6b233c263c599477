//! The first exchange on a connection, after TLS: identity, wire version, cluster and key proofs.
//!
//! The dialer speaks first. Both ends check the same things, and the acceptor says why it refuses before it closes.
//! A greeting is at most [`MAX_GREETING_BYTES`] long and the caller bounds its time; nothing here retries.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use protocol::id::{ClusterId, NodeId};
use rustls_pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::PeerIdentity;
use super::claim::{Claim, Presence};
use super::tls::proves_name;
use super::trust::{Binding, PeerTrust, Side};
use super::wire::{self, Hello, HelloRefusal, Malformed, Purpose, Welcome};
use crate::gossip::keyring::KeyProof;
use crate::runtime::clock;

/// Longest greeting: today's has at most 530 bytes; the rest is room for later releases.
const MAX_GREETING_BYTES: u16 = 1024;

/// Who this node is, as it tells others. The cluster is set once the node has a ring.
#[derive(Debug)]
pub struct LocalIdentity {
    identity: PeerIdentity,
    cluster: Mutex<Option<ClusterId>>,
    /// The wire version agreed on with each peer at its last greeting.
    spoken: Mutex<HashMap<NodeId, u16>>,
    claim: Option<Claim>,
    /// Without it, keys are neither proven nor checked, as in releases before 0.4.0.
    trust: Option<Arc<PeerTrust>>,
}

/// The results of the TLS handshake.
pub(super) struct TlsSession {
    /// The peer's certificate, already checked against the CA.
    certificate: CertificateDer<'static>,
    binding: Binding,
}

impl TlsSession {
    pub(super) fn new(
        chain: Option<&[CertificateDer<'static>]>,
        binding: Result<Binding, rustls::Error>,
    ) -> io::Result<Self> {
        let missing = || io::Error::new(io::ErrorKind::InvalidData, "the peer sent no certificate");
        let certificate = chain.and_then(<[_]>::first).cloned().ok_or_else(missing)?;
        Ok(Self { certificate, binding: binding.map_err(io::Error::other)? })
    }
}

impl LocalIdentity {
    /// A node with or without a cluster.
    #[must_use]
    pub fn new(identity: PeerIdentity, cluster: Option<ClusterId>) -> Self {
        Self { identity, cluster: Mutex::new(cluster), claim: None, trust: None, spoken: Mutex::default() }
    }

    /// The same, telling which process it is, and not serving before that is made sure of.
    #[must_use]
    pub fn claiming(self, claim: Claim) -> Self {
        Self { claim: Some(claim), ..self }
    }

    /// Like [`Self::claiming`], and also proves and demands a gossip key. On the wire, proofs follow the process.
    pub(crate) fn authenticating(self, claim: Claim, trust: Arc<PeerTrust>) -> Self {
        Self { trust: Some(trust), ..self.claiming(claim) }
    }

    pub(crate) fn trust(&self) -> Option<&PeerTrust> {
        self.trust.as_deref()
    }

    /// Its claim to its id; none where nobody is to be notified, as in release 0.1.0.
    #[must_use]
    pub fn claim(&self) -> Option<&Claim> {
        self.claim.as_ref()
    }

    /// Whether it may answer peers as a replica.
    pub(super) fn is_serving(&self) -> bool {
        self.claim.as_ref().is_none_or(Claim::is_serving)
    }

    /// Name and id.
    #[must_use]
    pub fn identity(&self) -> &PeerIdentity {
        &self.identity
    }

    /// The cluster, if there is a ring.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        *self.cluster.lock()
    }

    /// From now on only nodes of this cluster, or of none, may connect. Standing connections are kept.
    pub fn set_cluster(&self, cluster: ClusterId) {
        *self.cluster.lock() = Some(cluster);
    }

    /// The wire version agreed on with a peer; none if it was never greeted.
    #[must_use]
    pub fn wire_version(&self, peer: NodeId) -> Option<u16> {
        self.spoken.lock().get(&peer).copied()
    }

    fn hello(&self, purpose: Purpose) -> Hello {
        let versions = wire::OLDEST_WIRE_VERSION..=wire::WIRE_VERSION;
        let process = self.claim.as_ref().map(Claim::process);
        Hello { versions, cluster: self.cluster(), identity: self.identity.clone(), purpose, process }
    }

    fn put_proofs(&self, out: &mut BytesMut, session: &TlsSession, own_side: Side) {
        if let Some(trust) = self.trust() {
            wire::encode_proofs(out, &trust.keyring().prove(own_side.nonce(&session.binding)));
        }
    }

    /// The reason to refuse the peer at `side`, if there is one.
    fn objection(&self, theirs: &Hello, proofs: &[KeyProof], session: &TlsSession, side: Side) -> Option<HelloRefusal> {
        let (mine, other) = (&self.identity, &theirs.identity);
        if !proves_name(&session.certificate, &other.name) {
            return Some(HelloRefusal::Name);
        }
        if let Some((mine, _)) = self.cluster().zip(theirs.cluster).filter(|(mine, theirs)| mine != theirs) {
            return Some(HelloRefusal::Cluster { theirs: mine });
        }
        let (nonce, now) = (side.nonce(&session.binding), clock::monotonic_now());
        if let Some(Err(refusal)) = self.trust().map(|trust| trust.admit(theirs, proofs, nonce, now)) {
            return Some(refusal);
        }
        if other.id == mine.id {
            return Some(HelloRefusal::SameNode { holder: self.claim.as_ref().map(Claim::as_other) });
        }
        (other.name == mine.name).then_some(HelloRefusal::NameTaken { theirs: mine.id })
    }
}

/// Why a greeting came to nothing. The connection is of no use any more.
#[derive(Debug, thiserror::Error)]
pub enum GreetingError {
    /// The connection failed; in TLS 1.3 also the way to learn that the other end refused this certificate.
    #[error("the connection failed during the handshake")]
    Io {
        /// What the system or the TLS library said.
        #[from]
        source: io::Error,
    },
    /// What came is no greeting.
    #[error("the peer does not speak this protocol: {source}")]
    Malformed {
        /// The part that made no sense.
        #[from]
        source: Malformed,
    },
    /// The other end refused.
    #[error("refused by the other node: {refusal}")]
    Refused {
        /// Why.
        refusal: HelloRefusal,
    },
    /// This end refused.
    #[error("{} refused by this node ({refusal})", theirs.name)]
    Objected {
        /// Who it said it was.
        theirs: PeerIdentity,
        /// Why, in the words that the other end gets.
        refusal: HelloRefusal,
    },
}

/// Greets as dialer. Returns who answered.
pub(super) async fn greet<T: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut T,
    local: &LocalIdentity,
    purpose: Purpose,
    session: &TlsSession,
) -> Result<PeerIdentity, GreetingError> {
    let hello = |out: &mut BytesMut| {
        wire::encode_hello(out, &local.hello(purpose));
        local.put_proofs(out, session, Side::Dialer);
    };
    send(stream, hello).await?;
    let (welcome, proofs) = wire::decode_welcome_with_proofs(receive(stream).await?)?;
    match welcome {
        Welcome::Refused(refusal) => {
            // This report can stop the node and quarantine its store, so it must come from this cluster.
            let nonce = Side::Acceptor.nonce(&session.binding);
            if let (HelloRefusal::SameNode { holder: Some(holder) }, Some(claim)) = (&refusal, &local.claim)
                && local.trust().is_none_or(|trust| trust.keyring().verifies(&proofs, nonce))
            {
                claim.reported(&local.identity, std::slice::from_ref(holder));
            }
            Err(GreetingError::Refused { refusal })
        }
        Welcome::Accepted { hello, others, version } => {
            if let Some(refusal) = local.objection(&hello, &proofs, session, Side::Acceptor) {
                return Err(GreetingError::Objected { theirs: hello.identity, refusal });
            }
            if let Some(claim) = local.claim.as_ref().filter(|_| hello.process.is_some()) {
                claim.reported(&hello.identity, &others);
            }
            local.spoken.lock().insert(hello.identity.id, version);
            Ok(hello.identity)
        }
    }
}

/// Who greeted.
pub(super) struct Greeted {
    pub(super) identity: PeerIdentity,
    pub(super) purpose: Purpose,
    /// To be kept as long as the connection.
    pub(super) presence: Option<Presence>,
}

/// Answers a greeting as acceptor. Returns who greeted; a refusal has been sent when this returns it.
pub(super) async fn answer<T: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut T,
    local: &Arc<LocalIdentity>,
    session: &TlsSession,
) -> Result<Greeted, GreetingError> {
    let (theirs, proofs) = wire::decode_hello_with_proofs(receive(stream).await?)?;
    let own = local.hello(theirs.purpose);
    let version = wire::negotiate(&theirs.versions);
    let objection = match local.objection(&theirs, &proofs, session, Side::Dialer) {
        None if version.is_none() => Some(HelloRefusal::Version { versions: own.versions.clone() }),
        objection => objection,
    };
    let encode = |out: &mut BytesMut, welcome: &Welcome| {
        wire::encode_welcome(out, welcome);
        local.put_proofs(out, session, Side::Acceptor);
    };
    if let Some(refusal) = objection {
        send(stream, |out| encode(out, &Welcome::Refused(refusal.clone()))).await?;
        stream.shutdown().await?;
        return Err(GreetingError::Objected { theirs: theirs.identity, refusal });
    }
    let (presence, others) = Presence::note(local, theirs.identity.id, theirs.process).unzip();
    let (version, others) = (version.unwrap_or(wire::WIRE_VERSION), others.unwrap_or_default());
    let welcome = Welcome::Accepted { version, hello: own, others };
    send(stream, |out| encode(out, &welcome)).await?;
    Ok(Greeted { identity: theirs.identity, purpose: theirs.purpose, presence })
}

async fn send<T: AsyncWrite + Unpin>(stream: &mut T, encode: impl FnOnce(&mut BytesMut)) -> io::Result<()> {
    let mut body = BytesMut::new();
    encode(&mut body);
    let mut framed = BytesMut::with_capacity(body.len() + 4);
    framed.put_u32(u32::try_from(body.len()).unwrap_or(u32::MAX));
    framed.put_slice(&body);
    stream.write_all(&framed).await?;
    stream.flush().await
}

async fn receive<T: AsyncRead + Unpin>(stream: &mut T) -> Result<Bytes, GreetingError> {
    let length = u16::try_from(stream.read_u32().await?).ok().filter(|length| *length <= MAX_GREETING_BYTES);
    let length = length.ok_or(Malformed { what: "handshake length" })?;
    let mut body = vec![0; usize::from(length)];
    stream.read_exact(&mut body).await?;
    Ok(body.into())
}
