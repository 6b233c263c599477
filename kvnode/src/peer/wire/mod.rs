//! Encodes every peer message: one tag byte, then fixed-width big-endian fields and length-prefixed strings.
//!
//! The encoding is hand-written because it must stay stable: release n talks to n-1 and n+1. A layout changes only
//! together with [`WIRE_VERSION`], and golden tests pin each message. Decoded keys and values are slices of the read
//! buffer and keep it alive, so copy any that are kept for long.
//!
//! Framing is in `codec`. Opaque payloads are not interpreted.

mod changes;
mod digests;
mod hello;
mod proposal;
mod record;
mod reply;
mod request;
mod summary;
pub(crate) mod update;

#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use bytes::{BufMut as _, Bytes, BytesMut};
use protocol::reader::ReadError;

pub(crate) use hello::{ConnectionPurpose, Hello, HelloRefusal, Welcome, encode_hello, encode_welcome};
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) use hello::{decode_hello, decode_welcome};
pub(crate) use hello::{decode_hello_with_proofs, decode_welcome_with_proofs, encode_proofs};
pub(crate) use reply::{decode_reply, encode_reply};
pub(crate) use request::{decode_request, encode_request};

type Reader = protocol::reader::Reader<Bytes, Malformed>;

/// The newest wire version that this release supports.
pub(crate) const WIRE_VERSION: u16 = 6;
/// The oldest supported version: that of the previous release.
pub(crate) const OLDEST_WIRE_VERSION: u16 = 6;

/// Names the release whose newest wire version is `version`.
pub(crate) fn describe_release(version: u16) -> &'static str {
    match version {
        0..=1 => "release 0.1.0",
        2..=3 => "release 0.2.0",
        4 => "release 0.3.0",
        5 => "a release from 0.4.0 to 0.8.0",
        6 => "release 0.9.0 or 0.10.0",
        _ => "a release after 0.10.0",
    }
}

/// Returns the newest version that both ends support, if any.
#[must_use]
pub(crate) fn negotiate_version(theirs: &RangeInclusive<u16>) -> Option<u16> {
    let newest = WIRE_VERSION.min(*theirs.end());
    (newest >= OLDEST_WIRE_VERSION && theirs.contains(&newest)).then_some(newest)
}

/// A message could not be decoded. It had no effect, and its connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed {what}")]
pub(crate) struct Malformed {
    /// The invalid part of the message.
    pub what: &'static str,
}

impl From<ReadError> for Malformed {
    fn from(error: ReadError) -> Self {
        Self { what: error.what }
    }
}

/// A message exceeds a limit of the wire format and was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{what} is too large for a peer message")]
pub(crate) struct TooLarge {
    /// The part that is too large.
    pub what: &'static str,
}

/// Appends the `u16` length of a list that may have at most `max` items.
fn put_bounded_count(out: &mut BytesMut, count: usize, max: usize, what: &'static str) -> Result<(), TooLarge> {
    if count > max {
        return Err(TooLarge { what });
    }
    out.put_u16(u16::try_from(count).map_err(|_| TooLarge { what })?);
    Ok(())
}

fn put_u8_length(out: &mut BytesMut, bytes: &[u8], what: &'static str) -> Result<(), TooLarge> {
    out.put_u8(u8::try_from(bytes.len()).map_err(|_| TooLarge { what })?);
    out.put_slice(bytes);
    Ok(())
}

fn put_u16_length(out: &mut BytesMut, bytes: &[u8], what: &'static str) -> Result<(), TooLarge> {
    out.put_u16(u16::try_from(bytes.len()).map_err(|_| TooLarge { what })?);
    out.put_slice(bytes);
    Ok(())
}

fn put_u32_length(out: &mut BytesMut, bytes: &[u8], what: &'static str) -> Result<(), TooLarge> {
    out.put_u32(u32::try_from(bytes.len()).map_err(|_| TooLarge { what })?);
    out.put_slice(bytes);
    Ok(())
}

/// Decodes `bytes`, and fails if any are left over.
fn decode_all<T>(bytes: Bytes, decode: impl FnOnce(&mut Reader) -> Result<T, Malformed>) -> Result<T, Malformed> {
    let mut reader = Reader::new(bytes);
    let decoded = decode(&mut reader)?;
    reader.finish()?;
    Ok(decoded)
}
