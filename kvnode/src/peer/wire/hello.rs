//! Encodes the handshake: the dialer's [`Hello`] and the acceptor's [`Welcome`].
//!
//! These layouts can never change, because they are read before a version is negotiated. Fields may be appended, and
//! readers ignore unknown trailing bytes. In a hello, everything after the name is optional, so that a peer of any
//! release can be refused by name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::id::{ClusterId, NodeId};
use protocol::membership::duplicate_id::{OtherProcess, ProcessIdentity, ProcessLiveness};
use protocol::membership::registry::MAX_PROCESSES;

use super::record::{decode_name, put_name};
use super::{Malformed, Reader, describe_release};
use crate::gossip::keyring::{KeyProof, MAX_KEYS};
use crate::peer::PeerIdentity;

/// Starts every hello and welcome, to distinguish another protocol from a corrupt message.
const MAGIC: u32 = u32::from_be_bytes(*b"kvnP");

const ACCEPTED: u8 = 0;
const REFUSED: u8 = 1;

const IPV4: u8 = 4;
const IPV6: u8 = 6;

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ConnectionPurpose {
    /// Requests that clients wait for.
    Clients,
    /// Hints and whole partitions.
    Bulk,
    /// One request to an address whose node is not known yet.
    Once,
}

/// A node's description of itself in the handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The supported wire versions.
    pub versions: RangeInclusive<u16>,
    /// The node's cluster id; `None` until the node has a ring.
    pub cluster: Option<ClusterId>,
    /// The node's id, and its name as proven by its certificate.
    pub identity: PeerIdentity,
    pub purpose: ConnectionPurpose,
    /// The sending process; `None` from release 0.1.0.
    pub process: Option<ProcessIdentity>,
}

/// The acceptor's reply to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Welcome {
    /// The handshake is accepted, and requests may follow.
    Accepted {
        /// The negotiated wire version.
        version: u16,
        /// The acceptor's own description.
        hello: Hello,
        /// Other processes that the acceptor has seen with the dialer's id.
        others: Vec<OtherProcess>,
    },
    /// The handshake is refused, and the acceptor closes the connection.
    Refused(HelloRefusal),
}

/// The reason that a connection was refused after TLS. Retries fail until the cause is removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HelloRefusal {
    /// No wire version in common.
    #[error("it runs {}, and only consecutive releases can share a cluster", describe_release(*versions.end()))]
    Version {
        /// The versions that the refusing node supports.
        versions: RangeInclusive<u16>,
    },
    /// The nodes belong to different clusters.
    #[error("it is in cluster {theirs}")]
    Cluster {
        /// The refusing node's cluster.
        theirs: ClusterId,
    },
    /// The dialer's certificate is not valid for the name it gave.
    #[error("the certificate does not match the node name")]
    Name,
    /// The dialer reached itself, or a node with a copy of its data directory.
    #[error("it has the same node id: it is this node, or uses a copy of its data directory")]
    SameNode {
        /// The refusing process.
        holder: OtherProcess,
    },
    /// The refusing node has the dialer's name and another id.
    #[error("it is a different node with the same name ({theirs})")]
    NameTaken {
        /// The refusing node's id.
        theirs: NodeId,
    },
    /// None of the key proofs matches.
    #[error("the two nodes share no gossip key: they belong to different clusters, or one has the wrong keyring")]
    Keyring,
    /// There are no key proofs.
    #[error("the peer sent no proof of a gossip key")]
    NoProof,
    /// A refusal reason that this release does not know.
    #[error("reason {code}, which this release does not know")]
    Other { code: u8 },
}

pub(crate) fn encode_hello(out: &mut BytesMut, hello: &Hello) {
    out.put_u32(MAGIC);
    put_body(out, hello);
}

/// Decodes a hello, ignoring trailing bytes from later releases.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn decode_hello(bytes: Bytes) -> Result<Hello, Malformed> {
    decode_hello_with_proofs(bytes).map(|(hello, _)| hello)
}

pub(crate) fn decode_hello_with_proofs(bytes: Bytes) -> Result<(Hello, Vec<KeyProof>), Malformed> {
    let mut reader = Reader::new(bytes);
    check_magic(&mut reader)?;
    Ok((decode_body(&mut reader)?, decode_proofs(&mut reader).unwrap_or_default()))
}

/// Appends key proofs to a hello or welcome that has all its optional parts.
pub(crate) fn encode_proofs(out: &mut BytesMut, proofs: &[KeyProof]) {
    out.put_u8(u8::try_from(proofs.len()).expect("invariant: a keyring has at most 8 keys"));
    out.put_slice(proofs.as_flattened());
}

fn decode_proofs(reader: &mut Reader) -> Result<Vec<KeyProof>, Malformed> {
    let count = usize::from(reader.u8("key proofs")?).min(MAX_KEYS);
    (0..count).map(|_| reader.array("key proof")).collect()
}

pub(crate) fn encode_welcome(out: &mut BytesMut, welcome: &Welcome) {
    out.put_u32(MAGIC);
    match welcome {
        Welcome::Accepted { version, hello, others } => {
            out.put_u8(ACCEPTED);
            out.put_u16(*version);
            put_body(out, hello);
            put_other_processes(out, others);
        }
        Welcome::Refused(refusal) => {
            out.put_u8(REFUSED);
            put_refusal(out, refusal);
        }
    }
}

/// Decodes a welcome, ignoring trailing bytes from later releases.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn decode_welcome(bytes: Bytes) -> Result<Welcome, Malformed> {
    decode_welcome_with_proofs(bytes).map(|(welcome, _)| welcome)
}

pub(crate) fn decode_welcome_with_proofs(bytes: Bytes) -> Result<(Welcome, Vec<KeyProof>), Malformed> {
    let mut reader = Reader::new(bytes);
    check_magic(&mut reader)?;
    Ok((decode_welcome_fields(&mut reader)?, decode_proofs(&mut reader).unwrap_or_default()))
}

fn decode_welcome_fields(reader: &mut Reader) -> Result<Welcome, Malformed> {
    match reader.u8("welcome")? {
        ACCEPTED => {
            let version = reader.u16("wire version")?;
            let hello = decode_body(reader)?;
            let others = decode_other_processes(reader)?;
            Ok(Welcome::Accepted { version, hello, others })
        }
        REFUSED => decode_refusal(reader).map(Welcome::Refused),
        _ => Err(Malformed { what: "welcome" }),
    }
}

fn check_magic(reader: &mut Reader) -> Result<(), Malformed> {
    if reader.u32("greeting")? == MAGIC { Ok(()) } else { Err(Malformed { what: "greeting" }) }
}

fn put_body(out: &mut BytesMut, hello: &Hello) {
    out.put_u16(*hello.versions.start());
    out.put_u16(*hello.versions.end());
    out.put_u8(u8::from(hello.cluster.is_some()));
    out.put_u128(hello.cluster.map_or(0, ClusterId::bits));
    out.put_u128(hello.identity.id.bits());
    out.put_u8(match hello.purpose {
        ConnectionPurpose::Clients => 1,
        ConnectionPurpose::Bulk => 2,
        ConnectionPurpose::Once => 3,
    });
    put_name(out, &hello.identity.name).expect("invariant: a node name has at most 63 bytes");
    if let Some(process) = &hello.process {
        put_process(out, process);
    }
}

fn put_process(out: &mut BytesMut, process: &ProcessIdentity) {
    out.put_u64(process.writer);
    out.put_u64(process.start);
    out.put_u64(process.batch);
    out.put_u64(process.began_micros);
    match process.address.ip() {
        IpAddr::V4(ip) => {
            out.put_u8(IPV4);
            out.put_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            out.put_u8(IPV6);
            out.put_slice(&ip.octets());
        }
    }
    out.put_u16(process.address.port());
}

/// Decodes a process: its random id (`writer`), the number of starts on its data directory, its store's last durable
/// batch, its start time and its address.
fn decode_process(reader: &mut Reader) -> Result<ProcessIdentity, Malformed> {
    let what = "process";
    let writer = reader.u64(what)?;
    let start = reader.u64(what)?;
    let batch = reader.u64(what)?;
    let began_micros = reader.u64(what)?;
    let ip: IpAddr = match reader.u8(what)? {
        IPV4 => Ipv4Addr::from_bits(reader.u32(what)?).into(),
        IPV6 => Ipv6Addr::from_bits(reader.u128(what)?).into(),
        _ => return Err(Malformed { what }),
    };
    Ok(ProcessIdentity { writer, start, batch, began_micros, address: SocketAddr::new(ip, reader.u16(what)?) })
}

fn put_other_processes(out: &mut BytesMut, others: &[OtherProcess]) {
    let others = &others[..others.len().min(MAX_PROCESSES)];
    out.put_u8(u8::try_from(others.len()).unwrap_or(0));
    others.iter().for_each(|other| put_other_process(out, other));
}

fn decode_other_processes(reader: &mut Reader) -> Result<Vec<OtherProcess>, Malformed> {
    let count = usize::from(reader.u8("processes")?).min(MAX_PROCESSES);
    (0..count).map(|_| decode_other_process(reader)).collect()
}

fn put_other_process(out: &mut BytesMut, other: &OtherProcess) {
    out.put_u8(match other.sign {
        ProcessLiveness::Gone => 0,
        ProcessLiveness::Connected => 1,
        ProcessLiveness::Alive => 2,
    });
    out.put_u8(u8::from(other.served));
    put_process(out, &other.process);
}

fn decode_other_process(reader: &mut Reader) -> Result<OtherProcess, Malformed> {
    let sign = match reader.u8("sign of life")? {
        0 => ProcessLiveness::Gone,
        1 => ProcessLiveness::Connected,
        2 => ProcessLiveness::Alive,
        _ => return Err(Malformed { what: "sign of life" }),
    };
    Ok(OtherProcess { sign, served: reader.bool("served")?, process: decode_process(reader)? })
}

fn decode_body(reader: &mut Reader) -> Result<Hello, Malformed> {
    let versions = reader.u16("wire version")?..=reader.u16("wire version")?;
    let has_cluster = reader.bool("cluster id")?;
    let cluster = ClusterId::from_bits(reader.u128("cluster id")?);
    let id = NodeId::from_bits(reader.u128("node id")?);
    let purpose = match reader.u8("purpose")? {
        1 => ConnectionPurpose::Clients,
        2 => ConnectionPurpose::Bulk,
        3 => ConnectionPurpose::Once,
        _ => return Err(Malformed { what: "purpose" }),
    };
    let identity = PeerIdentity { name: decode_name(reader)?, id };
    // Release 0.1.0 sends no process. Its hello must still be read, so that the refusal can name the release.
    let process = decode_process(reader).ok();
    Ok(Hello { versions, cluster: has_cluster.then_some(cluster), identity, purpose, process })
}

/// Appends a refusal's wire code, which must match [`decode_refusal`], and its fields.
fn put_refusal(out: &mut BytesMut, refusal: &HelloRefusal) {
    match refusal {
        HelloRefusal::Version { versions } => {
            out.put_u8(1);
            out.put_u16(*versions.start());
            out.put_u16(*versions.end());
        }
        HelloRefusal::Cluster { theirs } => {
            out.put_u8(2);
            out.put_u128(theirs.bits());
        }
        HelloRefusal::Name => out.put_u8(3),
        HelloRefusal::SameNode { holder } => {
            out.put_u8(4);
            put_other_process(out, holder);
        }
        HelloRefusal::NameTaken { theirs } => {
            out.put_u8(5);
            out.put_u128(theirs.bits());
        }
        HelloRefusal::Keyring => out.put_u8(6),
        HelloRefusal::NoProof => out.put_u8(7),
        HelloRefusal::Other { code } => out.put_u8(*code),
    }
}

fn decode_refusal(reader: &mut Reader) -> Result<HelloRefusal, Malformed> {
    let what = "refusal";
    Ok(match reader.u8(what)? {
        1 => HelloRefusal::Version { versions: reader.u16(what)?..=reader.u16(what)? },
        2 => HelloRefusal::Cluster { theirs: ClusterId::from_bits(reader.u128(what)?) },
        3 => HelloRefusal::Name,
        4 => HelloRefusal::SameNode { holder: decode_other_process(reader)? },
        5 => HelloRefusal::NameTaken { theirs: NodeId::from_bits(reader.u128(what)?) },
        6 => HelloRefusal::Keyring,
        7 => HelloRefusal::NoProof,
        code => HelloRefusal::Other { code },
    })
}
