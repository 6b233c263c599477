//! Gossip encoding of member records and basic fields. Integers are big-endian, and lengths are checked before use.
//!
//! A member is `id 16 | incarnation 8 | name 1+n | zone 1+n | release 1+n | api, peer, gossip | cluster | epoch 8 |
//! epoch hash 32 | flags 1 | load 1`; an address is `4 or 6, ip, port 2`; a cluster is `0` or `1 and 16 bytes`.
//! Unknown flags are refused: a new field needs a new version.

use std::net::{IpAddr, SocketAddr};

use protocol::id::{ClusterId, EpochNumber, NodeId};
use protocol::membership::member::{Incarnation, Member, MemberAddresses, MemberFacts};
use protocol::reader::{ErrorKind, ReadError};

/// Gossip data is malformed and must be dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("the data is truncated")]
    Truncated,
    /// There are trailing bytes, or the input exceeds the size limit.
    #[error("unexpected trailing bytes")]
    TooLong,
    #[error("unknown version {found}")]
    Version { found: u8 },
    /// A field has an invalid value.
    #[error("{part} is not valid")]
    Invalid {
        /// The name of the field.
        part: &'static str,
    },
}

impl From<ReadError> for DecodeError {
    fn from(error: ReadError) -> Self {
        match error.kind {
            ErrorKind::Truncated => Self::Truncated,
            ErrorKind::Trailing(_) => Self::TooLong,
            ErrorKind::Flag(_) | ErrorKind::Text(_) => Self::Invalid { part: error.what },
        }
    }
}

pub(super) type Reader<'a> = protocol::reader::Reader<&'a [u8], DecodeError>;

/// A reader of what follows the version byte, which must be `known`.
pub(super) fn versioned_reader(bytes: &[u8], known: u8) -> Result<Reader<'_>, DecodeError> {
    let mut reader = Reader::new(bytes);
    let found = reader.u8("version")?;
    if found == known { Ok(reader) } else { Err(DecodeError::Version { found }) }
}

pub(super) fn get_node(reader: &mut Reader<'_>) -> Result<NodeId, DecodeError> {
    reader.u128("node id").map(NodeId::from_bits)
}

pub(super) fn get_incarnation(reader: &mut Reader<'_>) -> Result<Incarnation, DecodeError> {
    Incarnation::new(reader.u64("incarnation")?).ok_or(DecodeError::Invalid { part: "incarnation" })
}

pub(super) fn get_address(reader: &mut Reader<'_>) -> Result<SocketAddr, DecodeError> {
    let part = "address";
    let ip: IpAddr = match reader.u8(part)? {
        4 => reader.array::<4>(part)?.into(),
        6 => reader.array::<16>(part)?.into(),
        _ => return Err(DecodeError::Invalid { part }),
    };
    Ok(SocketAddr::new(ip, reader.u16(part)?))
}

fn get_facts(reader: &mut Reader<'_>) -> Result<MemberFacts, DecodeError> {
    let cluster = if reader.bool("cluster")? { Some(ClusterId::from_bits(reader.u128("cluster")?)) } else { None };
    let epoch = EpochNumber(reader.u64("epoch")?);
    let epoch_hash = reader.array("epoch hash")?;
    Ok(MemberFacts { cluster, epoch, epoch_hash, draining: reader.bool("flags")? })
}

pub(super) fn get_member(reader: &mut Reader<'_>) -> Result<Member, DecodeError> {
    let id = get_node(reader)?;
    let incarnation = get_incarnation(reader)?;
    let name = reader.short_text("name")?;
    let zone = reader.short_text("zone")?;
    let release = reader.short_text("release")?;
    let addresses =
        MemberAddresses { api: get_address(reader)?, peer: get_address(reader)?, gossip: get_address(reader)? };
    let facts = get_facts(reader)?;
    let load = reader.u8("load")?;
    Ok(Member { id, name, zone, addresses, incarnation, release, facts, load })
}

pub(super) fn put_node(bytes: &mut Vec<u8>, id: NodeId) {
    bytes.extend_from_slice(&id.bits().to_be_bytes());
}

pub(super) fn put_incarnation(bytes: &mut Vec<u8>, incarnation: Incarnation) {
    bytes.extend_from_slice(&incarnation.get().to_be_bytes());
}

pub(super) fn put_address(bytes: &mut Vec<u8>, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => {
            bytes.push(4);
            bytes.extend_from_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            bytes.push(6);
            bytes.extend_from_slice(&ip.octets());
        }
    }
    bytes.extend_from_slice(&address.port().to_be_bytes());
}

fn put_text(bytes: &mut Vec<u8>, text: &str) {
    // Names, zones and releases are far below 255 bytes by construction; a longer one would not decode.
    bytes.push(u8::try_from(text.len()).unwrap_or(u8::MAX));
    bytes.extend_from_slice(text.as_bytes());
}

pub(super) fn put_member(bytes: &mut Vec<u8>, member: &Member) {
    put_node(bytes, member.id);
    put_incarnation(bytes, member.incarnation);
    put_text(bytes, member.name.as_str());
    put_text(bytes, member.zone.as_str());
    put_text(bytes, member.release.as_str());
    put_address(bytes, member.addresses.api);
    put_address(bytes, member.addresses.peer);
    put_address(bytes, member.addresses.gossip);
    bytes.push(u8::from(member.facts.cluster.is_some()));
    if let Some(cluster) = member.facts.cluster {
        bytes.extend_from_slice(&cluster.bits().to_be_bytes());
    }
    bytes.extend_from_slice(&member.facts.epoch.0.to_be_bytes());
    bytes.extend_from_slice(&member.facts.epoch_hash);
    let flags = u8::from(member.facts.draining);
    bytes.push(flags);
    bytes.push(member.load);
}
