//! Receives a Terraform state and compresses it as it arrives, so that the node never holds it uncompressed.
//!
//! `Content-MD5` is verified if the client sends it. The state is opaque except for its serial number: OpenTofu may
//! have encrypted the rest.

use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::HeaderMap;
use http_body_util::BodyExt;
use kvnode_api::terraform::{FIXED_HEADER, MAX_STATE_BYTES, SERIAL_WITHIN, WriteInfo, serial_of};
use md5::{Digest, Md5};

use super::stored::{SLICE_BYTES, yield_to_other_requests};
use crate::api::body::RequestBody;
use crate::api::problem::{ApiError, BODY_TIMEOUT, INVALID_BODY, TOO_LARGE};
use crate::runtime::clock;

/// The time limit for an upload: enough for the largest state at about 270 KiB/s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// A Terraform state received from a client.
#[derive(Debug, Clone)]
pub(super) struct UploadedState {
    /// The gzip-compressed state, without the gzip header.
    pub(super) compressed: Bytes,
    /// The first bytes of the state, uncompressed.
    pub(super) beginning: Vec<u8>,
    pub(super) serial: Option<u64>,
    /// Metadata of the write, except `who`, which comes from the lock.
    pub(super) written: WriteInfo,
}

/// Reads a state that compresses to at most `max_compressed_bytes` bytes.
pub(super) async fn receive(
    body: RequestBody<'_>,
    headers: &HeaderMap,
    max_compressed_bytes: usize,
) -> Result<UploadedState, ApiError> {
    let timed_out = || Err(ApiError::new(BODY_TIMEOUT, format!("the upload took over {} s", UPLOAD_TIMEOUT.as_secs())));
    clock::until(clock::monotonic_now() + UPLOAD_TIMEOUT, compress(body, headers, max_compressed_bytes))
        .await
        .unwrap_or_else(timed_out)
}

/// Compresses the body with gzip, and checks its size and MD5. The result lacks the gzip header, because the stored
/// value gets its own, which holds the lock.
async fn compress(
    body: RequestBody<'_>,
    headers: &HeaderMap,
    max_compressed_bytes: usize,
) -> Result<UploadedState, ApiError> {
    let state_too_large = || too_large_error(MAX_STATE_BYTES, "before compression");
    let compressed_too_large = || too_large_error(max_compressed_bytes, "after compression");
    if body.size_hint().lower() > MAX_STATE_BYTES as u64 {
        return Err(state_too_large());
    }

    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let mut digest = Md5::new();
    let mut beginning = Vec::new();
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ApiError::new(INVALID_BODY, format!("the upload failed: {error}")))?;
        let data = frame.into_data().unwrap_or_default();
        // The first bytes are kept uncompressed, because the serial number is read from them.
        beginning.extend(data.iter().take(SERIAL_WITHIN - beginning.len()));
        for slice in data.chunks(SLICE_BYTES) {
            // Frames may be much smaller than a slice, so the total length decides when to yield.
            let crosses_slice_boundary = length / SLICE_BYTES < (length + slice.len()) / SLICE_BYTES;
            if crosses_slice_boundary {
                yield_to_other_requests().await;
            }
            length += slice.len();
            digest.update(slice);
            encoder.write_all(slice).expect("invariant: a vector takes any write");

            if length > MAX_STATE_BYTES {
                return Err(state_too_large());
            }
            if encoder.get_ref().len() > FIXED_HEADER.len() + max_compressed_bytes {
                return Err(compressed_too_large());
            }
        }
    }

    if length == 0 {
        return Err(ApiError::new(INVALID_BODY, "the state is empty").with_hint("to remove a state, use DELETE"));
    }
    let digest = STANDARD.encode(digest.finalize());
    if headers.get_all("content-md5").iter().any(|claimed| claimed.as_bytes() != digest.as_bytes()) {
        return Err(ApiError::new(INVALID_BODY, "the state does not match its content-md5").with_hint("send it again"));
    }

    // The encoder buffers its output, so only now is the compressed size final.
    let file = Bytes::from(encoder.finish().expect("invariant: a vector takes any write"));
    let compressed = file.slice(FIXED_HEADER.len()..);
    if compressed.len() > max_compressed_bytes {
        return Err(compressed_too_large());
    }

    let written = WriteInfo { at_micros: clock::wall_micros(), who: None, limit_bytes: max_compressed_bytes };
    Ok(UploadedState { compressed, serial: serial_of(&beginning), beginning, written })
}

fn too_large_error(limit: usize, when: &str) -> ApiError {
    let detail = format!("the Terraform state is too large: the limit is {limit} bytes {when}");
    ApiError::new(TOO_LARGE, detail).with_hint("the stored state is unchanged; split the configuration into several")
}
