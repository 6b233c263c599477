//! The stored form of a Terraform state: one gzip file (RFC 1952) whose comment field holds the lock as JSON.
//!
//! State and lock share one value, so that one conditional write checks the lock and replaces the state. A lock changes
//! without recompressing the state, and `gunzip` reads the value as it is. Clients can write any bytes to the key, so
//! nothing in a value is trusted.

use std::io::Read;

use bytes::Bytes;
use flate2::bufread::GzDecoder;
use kvnode_api::terraform::{self, Header};

use crate::api::problem::{ApiError, NOT_A_STATE};
use crate::runtime::clock;

// A response with the largest state must fit into what a connection may have unsent.
const _: () = assert!(terraform::MAX_STATE_BYTES <= crate::api::limits::MAX_UNSENT_BYTES);

/// Maximum size of the lock info. Terraform sends about 250 bytes.
pub(super) const MAX_INFO_BYTES: usize = terraform::HEADER_BYTES / 2;
/// Memory of a compressor or decompressor.
pub(super) const CODEC_BYTES: usize = 512 * 1024;
/// Bytes that are compressed or decompressed in one go, which takes a few milliseconds.
pub(super) const SLICE_BYTES: usize = 128 * 1024;

/// A Terraform state and its lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StoredState {
    pub(super) header: Header,
    /// The gzip file without its header; none until a state is written.
    pub(super) compressed: Option<Bytes>,
}

impl StoredState {
    pub(super) fn parse(value: &Bytes) -> Result<Self, ApiError> {
        let (header, compressed) = terraform::split_value(value).ok_or_else(not_a_state)?;
        Ok(Self { header, compressed: compressed.map(|compressed| value.slice_ref(compressed)) })
    }

    pub(super) fn to_value(&self) -> Bytes {
        terraform::join_value(&self.header, self.compressed.as_deref()).into()
    }
}

/// Returns the uncompressed length of a state, according to its gzip trailer.
pub(super) fn state_length(value: &[u8]) -> Result<usize, ApiError> {
    terraform::state_length(value).ok_or_else(not_a_state)
}

/// Decompresses a value into exactly `length` bytes, for which the caller has reserved memory.
pub(super) async fn decompress(value: &[u8], length: usize) -> Result<Bytes, ApiError> {
    let mut decoder = GzDecoder::new(value);
    let mut state = vec![0; length];
    for (number, slice) in state.chunks_mut(SLICE_BYTES).enumerate() {
        if number > 0 {
            yield_to_other_requests().await;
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
pub(super) async fn yield_to_other_requests() {
    clock::sleep(std::time::Duration::from_millis(1)).await;
}

fn not_a_state() -> ApiError {
    ApiError::new(NOT_A_STATE, "the key of this state holds a value that the Terraform backend did not write")
        .with_hint(
            "if it is a state from another backend, such as Consul's, save it with `kvctl kv get terraform/NAME`, and \
             load it under a new name with `terraform state push`; otherwise use another name",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_bytes_stay_the_same() {
        let lock = terraform::Lock { id: "a".to_owned(), info: serde_json::json!({"ID": "a"}), serial: Some(3) };
        let header = Header { lock: Some(lock), released: vec!["b".to_owned()], ..Header::default() };
        let stored = StoredState { header, compressed: None };
        let comment = br#"{"lock":{"id":"a","info":{"ID":"a"},"serial":3},"released":["b"]}"#;
        let golden = [&b"\x1f\x8b\x08\x10\0\0\0\0\0\xff"[..], comment, b"\0\x03\0\0\0\0\0\0\0\0\0"].concat();
        assert_eq!(stored.to_value(), golden);
        assert_eq!(StoredState::parse(&golden.into()).expect("a state"), stored);
        let runs = terraform::RunHistory {
            newest_version: Some(7),
            has_saved_version: true,
            ended: vec![9],
            unlocked_serial: None,
        };
        let pinned = r#"{"newest_version":7,"has_saved_version":true,"ended":[9]}"#;
        assert_eq!(serde_json::to_string(&runs).expect("JSON"), pinned);
    }
}
