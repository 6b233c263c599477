//! The encoding of the fields that both ring agreements send and store. Integers are big-endian.
//!
//! ```text
//! ballot    4 round, 16 node
//! epoch     4 length, canonical bytes
//! accepted  1 (0 none, 1 some) [ballot epoch]
//! ```
//! Each agreement has its own version byte and its own tags.

use std::sync::Arc;

use bytes::BufMut;

use super::{AcceptedEpoch, Ballot};
use crate::id::NodeId;
use crate::ring::encoding::{DecodeError, Reader};
use crate::ring::epoch::{MAX_ENCODED_BYTES, RingEpoch};

/// Longest message or state in bytes: an epoch, two ballots and their tags.
pub(crate) const MAX_MESSAGE_BYTES: usize = MAX_ENCODED_BYTES + 64;

/// Checks the size and the version byte, calls `body` for the fields, and rejects trailing bytes.
pub(in crate::ring) fn decode<T>(
    bytes: &[u8],
    version: u8,
    body: impl FnOnce(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    if bytes.len() > MAX_MESSAGE_BYTES {
        return Err(DecodeError::TooLarge { what: "ring message", found: bytes.len(), max: MAX_MESSAGE_BYTES });
    }
    let mut input = Reader::new(bytes);
    let what = "version of a ring message";
    let found = input.u8(what)?;
    if found != version {
        return Err(DecodeError::Unknown { what, found });
    }
    let decoded = body(&mut input)?;
    input.finish().map(|()| decoded)
}

pub(in crate::ring) fn put_ballot(out: &mut Vec<u8>, ballot: Ballot) {
    out.put_u32(ballot.round);
    out.put_u128(ballot.node.bits());
}

pub(in crate::ring) fn get_ballot(input: &mut Reader<'_>) -> Result<Ballot, DecodeError> {
    Ok(Ballot { round: input.u32("ballot")?, node: NodeId::from_bits(input.u128("ballot")?) })
}

pub(in crate::ring) fn put_epoch(out: &mut Vec<u8>, epoch: &RingEpoch) {
    let bytes = epoch.to_bytes();
    out.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    out.put_slice(&bytes);
}

pub(in crate::ring) fn get_epoch(input: &mut Reader<'_>) -> Result<Arc<RingEpoch>, DecodeError> {
    RingEpoch::from_bytes(input.u32_bytes("epoch")?).map(Arc::new)
}

pub(in crate::ring) fn put_accepted(out: &mut Vec<u8>, accepted: Option<&AcceptedEpoch>) {
    out.put_u8(u8::from(accepted.is_some()));
    if let Some(accepted) = accepted {
        put_ballot(out, accepted.ballot);
        put_epoch(out, &accepted.epoch);
    }
}

pub(in crate::ring) fn get_accepted(input: &mut Reader<'_>) -> Result<Option<AcceptedEpoch>, DecodeError> {
    if !input.bool("accepted value")? {
        return Ok(None);
    }
    Ok(Some(AcceptedEpoch { ballot: get_ballot(input)?, epoch: get_epoch(input)? }))
}
