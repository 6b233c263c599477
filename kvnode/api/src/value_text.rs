//! The base64 of values in listings, batches and files.
//!
//! The functions are not generic, so that they are compiled in this crate, which release builds optimise.

use std::sync::LazyLock;

use base64::engine::general_purpose;
use base64::{DecodeError, Engine as _};

#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
static ENGINE: LazyLock<base64::engine::Simd> = LazyLock::new(|| base64::engine::Simd::standard(general_purpose::PAD));
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
static ENGINE: LazyLock<general_purpose::GeneralPurpose> = LazyLock::new(|| general_purpose::STANDARD);

#[must_use]
pub fn encode(value: &[u8]) -> String {
    ENGINE.encode(value)
}

/// Appends the base64 of `value` to `text`.
pub fn append(value: &[u8], text: &mut Vec<u8>) {
    let start = text.len();
    text.resize(start + encoded_length(value.len()), 0);
    ENGINE.encode_slice(value, &mut text[start..]).expect("invariant: the text has room");
}

#[must_use]
pub fn encoded_length(value_bytes: usize) -> usize {
    value_bytes.div_ceil(3) * 4
}

pub fn decode(text: &str) -> Result<Vec<u8>, DecodeError> {
    ENGINE.decode(text)
}
