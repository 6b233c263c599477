//! Encodes packets and exchanges, before encryption. Both are at version 1; see `record` for members and addresses.
//!
//! A packet is `version | sender | body | count of updates 1 | updates`. An exchange is `version | sender | count 2 |
//! (member, standing) each`; it travels over the peer protocol's TLS and is not encrypted separately. Input is
//! untrusted: it either decodes to valid values or is rejected, and never causes an allocation larger than itself.

use std::sync::Arc;

use protocol::membership::message::{Accusation, MemberStatus, MemberUpdate, Packet, PacketBody, StateExchange};

use super::keyring::ENCRYPTION_OVERHEAD_BYTES;
pub(crate) use super::record::DecodeError;
use super::record::{
    Reader, get_address, get_incarnation, get_member, get_node, put_address, put_incarnation, put_member, put_node,
    versioned_reader,
};

/// Maximum size of an encrypted datagram. Fits the smallest usual path MTU, with room for IPv6 and tunnels.
pub(crate) const MAX_DATAGRAM: usize = 1400;
/// Maximum size of a packet before encryption.
pub(crate) const MAX_PACKET: usize = MAX_DATAGRAM - ENCRYPTION_OVERHEAD_BYTES;
/// Maximum size of an encoded exchange; in practice enough for 4096 members.
pub(crate) const MAX_EXCHANGE: usize = 1 << 20;
/// Maximum number of members in a state exchange.
const MAX_MEMBERS: usize = 4096;
const VERSION: u8 = 1;
/// Estimated size of an encoded member, for preallocation.
const ESTIMATED_MEMBER_BYTES: usize = 256;

// The first byte of a packet's body.
const TAG_GOSSIP: u8 = 0;
const TAG_PING: u8 = 1;
const TAG_ACK: u8 = 2;
const TAG_PING_REQUEST: u8 = 3;
const TAG_NACK: u8 = 4;

// The first byte of a member's update or status.
const TAG_ALIVE: u8 = 0;
const TAG_SUSPECT: u8 = 1;
const TAG_DEAD: u8 = 2;
const TAG_LEFT: u8 = 3;

/// An encoded message exceeds its limit of bytes or members. The caller should drop and count it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{length} {} exceed the limit of {max}", if *max == MAX_MEMBERS { "members" } else { "bytes" })]
pub(crate) struct TooLarge {
    pub length: usize,
    pub max: usize,
}

/// Writes a packet.
///
/// # Errors
/// If it is longer than [`MAX_PACKET`].
pub(crate) fn encode(packet: &Packet) -> Result<Vec<u8>, TooLarge> {
    let estimated_packet_bytes = 512;
    let mut bytes = Vec::with_capacity(estimated_packet_bytes);
    bytes.push(VERSION);
    put_member(&mut bytes, &packet.sender);
    put_body(&mut bytes, &packet.body);
    // The packet size limit keeps the count far below 255.
    bytes.push(u8::try_from(packet.updates.len()).unwrap_or(u8::MAX));
    for update in &packet.updates {
        put_update(&mut bytes, update);
    }
    check_size(bytes, MAX_PACKET)
}

/// Reads a packet.
///
/// # Errors
/// If the bytes are not a valid packet.
pub(crate) fn decode(bytes: &[u8]) -> Result<Packet, DecodeError> {
    if bytes.len() > MAX_PACKET {
        return Err(DecodeError::TooLong);
    }
    let mut reader = versioned_reader(bytes, VERSION)?;
    let sender = Arc::new(get_member(&mut reader)?);
    let body = get_body(&mut reader)?;
    let count = reader.u8("count")?;
    let updates = (0..count).map(|_| get_update(&mut reader)).collect::<Result<_, _>>()?;
    reader.finish()?;
    Ok(Packet { sender, body, updates })
}

/// Writes an exchange.
///
/// # Errors
/// If it has too many members, or is longer than [`MAX_EXCHANGE`].
pub(crate) fn encode_exchange(exchange: &StateExchange) -> Result<Vec<u8>, TooLarge> {
    let mut bytes = Vec::with_capacity(ESTIMATED_MEMBER_BYTES * (1 + exchange.members.len()));
    bytes.push(VERSION);
    put_member(&mut bytes, &exchange.sender);
    let count = u16::try_from(exchange.members.len()).ok().filter(|count| usize::from(*count) <= MAX_MEMBERS);
    let count = count.ok_or(TooLarge { length: exchange.members.len(), max: MAX_MEMBERS })?;
    bytes.extend_from_slice(&count.to_be_bytes());
    for (member, status) in &exchange.members {
        put_member(&mut bytes, member);
        put_status(&mut bytes, *status);
    }
    check_size(bytes, MAX_EXCHANGE)
}

/// Reads an exchange.
///
/// # Errors
/// If the bytes are not a valid exchange.
pub(crate) fn decode_exchange(bytes: &[u8]) -> Result<StateExchange, DecodeError> {
    if bytes.len() > MAX_EXCHANGE {
        return Err(DecodeError::TooLong);
    }
    let mut reader = versioned_reader(bytes, VERSION)?;
    let sender = Arc::new(get_member(&mut reader)?);
    let count = usize::from(reader.u16("count")?);
    if count > MAX_MEMBERS {
        return Err(DecodeError::Invalid { part: "count of members" });
    }
    let member = |reader: &mut Reader<'_>| Ok((Arc::new(get_member(reader)?), get_status(reader)?));
    let members = (0..count).map(|_| member(&mut reader)).collect::<Result<_, DecodeError>>()?;
    reader.finish()?;
    Ok(StateExchange { sender, members })
}

fn check_size(bytes: Vec<u8>, max: usize) -> Result<Vec<u8>, TooLarge> {
    if bytes.len() <= max { Ok(bytes) } else { Err(TooLarge { length: bytes.len(), max }) }
}

/// Writes a tag byte for the kind of body, and then its fields.
fn put_body(bytes: &mut Vec<u8>, body: &PacketBody) {
    let mut put_tag_and_sequence = |tag: u8, sequence: u64| {
        bytes.push(tag);
        bytes.extend_from_slice(&sequence.to_be_bytes());
    };
    match *body {
        PacketBody::Gossip => bytes.push(TAG_GOSSIP),
        PacketBody::Ping { sequence, target } => {
            put_tag_and_sequence(TAG_PING, sequence);
            put_node(bytes, target);
        }
        PacketBody::Ack { sequence, about } => {
            put_tag_and_sequence(TAG_ACK, sequence);
            put_node(bytes, about);
        }
        PacketBody::PingRequest { sequence, target, address } => {
            put_tag_and_sequence(TAG_PING_REQUEST, sequence);
            put_node(bytes, target);
            put_address(bytes, address);
        }
        PacketBody::Nack { sequence } => put_tag_and_sequence(TAG_NACK, sequence),
    }
}

fn get_body(reader: &mut Reader<'_>) -> Result<PacketBody, DecodeError> {
    Ok(match reader.u8("tag")? {
        TAG_GOSSIP => PacketBody::Gossip,
        TAG_PING => PacketBody::Ping { sequence: reader.u64("sequence")?, target: get_node(reader)? },
        TAG_ACK => PacketBody::Ack { sequence: reader.u64("sequence")?, about: get_node(reader)? },
        TAG_PING_REQUEST => PacketBody::PingRequest {
            sequence: reader.u64("sequence")?,
            target: get_node(reader)?,
            address: get_address(reader)?,
        },
        TAG_NACK => PacketBody::Nack { sequence: reader.u64("sequence")? },
        _ => return Err(DecodeError::Invalid { part: "body" }),
    })
}

fn put_accusation(bytes: &mut Vec<u8>, accusation: &Accusation) {
    put_node(bytes, accusation.subject);
    put_incarnation(bytes, accusation.incarnation);
    put_node(bytes, accusation.accuser);
}

fn get_accusation(reader: &mut Reader<'_>) -> Result<Accusation, DecodeError> {
    Ok(Accusation { subject: get_node(reader)?, incarnation: get_incarnation(reader)?, accuser: get_node(reader)? })
}

fn put_update(bytes: &mut Vec<u8>, update: &MemberUpdate) {
    match update {
        MemberUpdate::Alive(member) => {
            bytes.push(TAG_ALIVE);
            put_member(bytes, member);
        }
        MemberUpdate::Suspect(accusation) => {
            bytes.push(TAG_SUSPECT);
            put_accusation(bytes, accusation);
        }
        MemberUpdate::Dead(accusation) => {
            bytes.push(TAG_DEAD);
            put_accusation(bytes, accusation);
        }
        MemberUpdate::Left { subject, incarnation } => {
            bytes.push(TAG_LEFT);
            put_node(bytes, *subject);
            put_incarnation(bytes, *incarnation);
        }
    }
}

fn get_update(reader: &mut Reader<'_>) -> Result<MemberUpdate, DecodeError> {
    Ok(match reader.u8("tag")? {
        TAG_ALIVE => MemberUpdate::Alive(Arc::new(get_member(reader)?)),
        TAG_SUSPECT => MemberUpdate::Suspect(get_accusation(reader)?),
        TAG_DEAD => MemberUpdate::Dead(get_accusation(reader)?),
        TAG_LEFT => MemberUpdate::Left { subject: get_node(reader)?, incarnation: get_incarnation(reader)? },
        _ => return Err(DecodeError::Invalid { part: "update" }),
    })
}

fn put_status(bytes: &mut Vec<u8>, status: MemberStatus) {
    match status {
        MemberStatus::Alive => bytes.push(TAG_ALIVE),
        MemberStatus::Suspect { incarnation, accuser } => {
            bytes.push(TAG_SUSPECT);
            put_incarnation(bytes, incarnation);
            put_node(bytes, accuser);
        }
        MemberStatus::Dead { incarnation, accuser } => {
            bytes.push(TAG_DEAD);
            put_incarnation(bytes, incarnation);
            put_node(bytes, accuser);
        }
        MemberStatus::Left { incarnation } => {
            bytes.push(TAG_LEFT);
            put_incarnation(bytes, incarnation);
        }
    }
}

fn get_status(reader: &mut Reader<'_>) -> Result<MemberStatus, DecodeError> {
    Ok(match reader.u8("tag")? {
        TAG_ALIVE => MemberStatus::Alive,
        TAG_SUSPECT => MemberStatus::Suspect { incarnation: get_incarnation(reader)?, accuser: get_node(reader)? },
        TAG_DEAD => MemberStatus::Dead { incarnation: get_incarnation(reader)?, accuser: get_node(reader)? },
        TAG_LEFT => MemberStatus::Left { incarnation: get_incarnation(reader)? },
        _ => return Err(DecodeError::Invalid { part: "standing" }),
    })
}

#[cfg(test)]
mod tests;
