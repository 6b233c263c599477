//! Sends one request over a temporary connection. A node uses this to contact seeds, whose ids it does not know.
//!
//! There are no retries, and the deadline covers the whole exchange.

use std::io;
use std::net::IpAddr;
use std::time::Instant;

use bytes::BytesMut;
use certificates::NODE_DOMAIN;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::dial::{self, DialError, PeerStream};
use crate::peer::codec::{self, Frame};
use crate::peer::handshake::{HandshakeError, LocalIdentity};
use crate::peer::tls::PeerTls;
use crate::peer::wire::{self, ConnectionPurpose, HelloRefusal, Malformed, TooLarge};
use crate::peer::{PeerIdentity, PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;

/// The id of the only request on a temporary connection.
const REQUEST_ID: u64 = 0;

/// The failure of a request over a temporary connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestAddressError {
    /// The request was not sent.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The request does not fit a frame and was not sent.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// The request may have been sent and executed.
    #[error("the connection broke: {source}")]
    Broken {
        #[from]
        source: io::Error,
    },
    /// The request was sent, but the reply was malformed.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The request may have been executed.
    #[error("no reply before the deadline")]
    TimedOut,
}

impl RequestAddressError {
    /// Whether either end refused the other for its cluster or its release.
    pub(crate) fn is_foreign(&self) -> bool {
        let Self::Dial(DialError::Greeting(error)) = self else { return false };
        match error {
            HandshakeError::Refused { refusal } | HandshakeError::Objected { refusal, .. } => matches!(
                refusal,
                HelloRefusal::Cluster { .. }
                    | HelloRefusal::Keyring
                    | HelloRefusal::NoProof
                    | HelloRefusal::Version { .. }
            ),
            HandshakeError::UnsupportedRelease { .. } => true,
            HandshakeError::Io { .. } | HandshakeError::Malformed { .. } => false,
        }
    }
}

pub(super) async fn request(
    tls: &PeerTls,
    local: &LocalIdentity,
    address: &str,
    own_ip: Option<IpAddr>,
    request: &PeerRequest,
    deadline: Instant,
) -> Result<(PeerIdentity, PeerReply), RequestAddressError> {
    let exchange = async {
        // This placeholder is neither verified nor sent. The node's name comes from the handshake.
        let name = ServerName::try_from(NODE_DOMAIN).expect("invariant: the domain is a DNS name");
        let (identity, _, mut stream) =
            dial::dial(address, own_ip, tls.dial_unnamed(), name, local, ConnectionPurpose::Once).await?;

        let mut out = BytesMut::new();
        let remaining = deadline.saturating_duration_since(clock::monotonic_now());
        codec::put_request(&mut out, REQUEST_ID, remaining, TrafficClass::Sync, request)?;
        stream.write_all(&out).await?;
        stream.flush().await?;

        let (reply, bytes) = read_reply(&mut stream).await?;
        let frames = 1;
        local.traffic.record(identity.id, frames, bytes);
        // The reply has arrived, so a failed TLS shutdown does not matter.
        drop(stream.shutdown().await);
        Ok((identity, reply))
    };

    clock::until(deadline, exchange).await.unwrap_or(Err(RequestAddressError::TimedOut))
}

/// Returns the reply and the number of bytes read.
async fn read_reply(stream: &mut PeerStream) -> Result<(PeerReply, usize), RequestAddressError> {
    let mut incoming = BytesMut::new();
    let mut bytes = 0;
    loop {
        while let Some(frame) = codec::take_frame(&mut incoming)? {
            match frame {
                Frame::Reply { id: REQUEST_ID, body } => return Ok((wire::decode_reply(body)?, bytes)),
                Frame::Pong { .. } => {}
                _ => return Err(Malformed { what: "frame kind" }.into()),
            }
        }
        match stream.read_buf(&mut incoming).await? {
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            length => bytes += length,
        }
    }
}
