//! The stored form of a Terraform state: one gzip file (RFC 1952) whose comment field holds the lock as JSON.
//!
//! State and lock share one value, so that one conditional write checks the lock and replaces the state. A lock changes
//! without recompressing the state, and `gunzip` reads the value as it is. Clients can write any bytes to the key, so
//! nothing in a value is trusted.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use serde::{Deserialize, Serialize};

use crate::api::problem::{NOT_A_STATE, Refused};
use crate::runtime::clock;

/// Largest state before compression: all that a connection may have unsent.
pub(super) const MAX_STATE_BYTES: usize = crate::api::limits::MAX_UNSENT_BYTES;
/// Largest lock info. Terraform's has about 250 bytes.
pub(super) const MAX_INFO_BYTES: usize = 4 * 1024;
/// The part of a value that is reserved for the header, so that every stored state can still be locked.
pub(super) const HEADER_BYTES: usize = 2 * MAX_INFO_BYTES;
/// Bytes that are compressed or decompressed in one go, which takes a few milliseconds.
pub(super) const SLICE_BYTES: usize = 128 * 1024;
/// The fixed part of the header: deflate, a comment, no time, an unknown operating system.
pub(super) const FIXED_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0x10, 0, 0, 0, 0, 0, 0xff];
/// An empty deflate stream, with its checksum and length.
const EMPTY: &[u8] = &[3, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// A held lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lock {
    pub(super) id: String,
    /// The holder's description of itself, which other clients get when they are refused.
    pub(super) info: serde_json::Value,
    /// The serial of the last state that was written under this lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) serial: Option<u64>,
}

/// The contents of the comment field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) lock: Option<Lock>,
    /// Ids of the last locks that their holders released, newest first.
    pub(super) released: Vec<String>,
}

/// A state and its lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) header: Header,
    /// The gzip file without its header; none until a state is written.
    pub(super) compressed: Option<Bytes>,
}

impl Stored {
    pub(super) fn parse(value: &Bytes) -> Result<Self, Refused> {
        let rest = value.strip_prefix(&FIXED_HEADER).ok_or_else(not_a_state)?;
        let end = rest.iter().take(HEADER_BYTES).position(|byte| *byte == 0).ok_or_else(not_a_state)?;
        let header = serde_json::from_slice(&rest[..end]).map_err(|_| not_a_state())?;
        let compressed = value.slice(FIXED_HEADER.len() + end + 1..);
        Ok(Self { header, compressed: (compressed != EMPTY).then_some(compressed) })
    }

    pub(super) fn to_value(&self) -> Bytes {
        // JSON has no zero byte, which ends the comment.
        let comment = serde_json::to_vec(&self.header).expect("invariant: plain structs serialize");
        [&FIXED_HEADER[..], &comment, &[0], self.compressed.as_deref().unwrap_or(EMPTY)].concat().into()
    }
}

/// The length of the state in a value, as its trailer claims.
pub(super) fn state_length(value: &[u8]) -> Result<usize, Refused> {
    let length = value.last_chunk().and_then(|bytes| usize::try_from(u32::from_le_bytes(*bytes)).ok());
    length.filter(|length| *length <= MAX_STATE_BYTES).ok_or_else(not_a_state)
}

/// Decompresses a value into exactly `length` bytes, for which the caller has reserved memory.
pub(super) async fn decompress(value: &[u8], length: usize) -> Result<Bytes, Refused> {
    let (mut decoder, mut state) = (GzDecoder::new(value), vec![0; length]);
    for (number, slice) in state.chunks_mut(SLICE_BYTES).enumerate() {
        if number > 0 {
            give_way().await;
        }
        decoder.read_exact(slice).map_err(|_| not_a_state())?;
    }
    // Reading past the end verifies the checksum.
    match decoder.read(&mut [0]) {
        Ok(0) => Ok(state.into()),
        _ => Err(not_a_state()),
    }
}

/// Lets the other requests of this thread run between two slices.
pub(super) async fn give_way() {
    clock::sleep(std::time::Duration::from_millis(1)).await;
}

fn not_a_state() -> Refused {
    Refused::new(NOT_A_STATE, "the key of this state holds a value that the Terraform backend did not write")
        .with_hint("use another name, or delete the key terraform/NAME")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_stay_the_same() {
        let lock = Lock { id: "a".to_owned(), info: serde_json::json!({"ID": "a"}), serial: Some(3) };
        let stored = Stored { header: Header { lock: Some(lock), released: vec!["b".to_owned()] }, compressed: None };
        let comment = br#"{"lock":{"id":"a","info":{"ID":"a"},"serial":3},"released":["b"]}"#;
        let golden = [&b"\x1f\x8b\x08\x10\0\0\0\0\0\xff"[..], comment, b"\0\x03\0\0\0\0\0\0\0\0\0"].concat();
        assert_eq!(stored.to_value(), golden);
        assert_eq!(Stored::parse(&golden.into()).expect("a state"), stored);
    }
}
