//! The keys and values of the Terraform backend, which kvnode writes and kvctl reads. These items are not stable.
//!
//! A value is one gzip file (RFC 1952) whose comment field holds a [`Header`] as JSON. The key of an earlier version
//! extends the key of its state, so a token prefix that covers a state covers its history too. The separator is not
//! `/`, because a token for `terraform/shop/` must not see the history of the state `shop`.

use serde::{Deserialize, Serialize};

/// Precedes the name of a state in its key.
pub const KEY_PREFIX: &str = "terraform/";
/// Separates the key of a state from the number of a version.
pub const VERSION_MARKER: &str = "#version-";
/// Version numbers are padded, so that their keys sort by number.
const VERSION_DIGITS: usize = 10;
/// The maximum size of a Terraform state before compression.
pub const MAX_STATE_BYTES: usize = 16 << 20;
/// The part of a value that is reserved for the header, so that every stored state can still be locked.
pub const HEADER_BYTES: usize = 8 << 10;
/// The default and highest possible `--max-value-size`.
pub const MAX_VALUE_BYTES: usize = 1 << 20;
/// The fixed part of the header: deflate, a comment, no time, an unknown operating system.
pub const FIXED_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0x10, 0, 0, 0, 0, 0, 0xff];
/// The number of leading bytes of a state that are searched for its serial. Only two version fields precede it.
pub const SERIAL_WITHIN: usize = 256;
/// An empty deflate stream, with its checksum and length.
const EMPTY_DEFLATE_STREAM: &[u8] = &[3, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// A held Terraform state lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    pub id: String,
    /// The holder's description of itself, which other clients get when they are refused.
    pub info: serde_json::Value,
    /// The serial of the last state that was written under this lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serial: Option<u64>,
}

/// Metadata of a state write. It is never used to order versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteInfo {
    /// The wall clock of the node that received the state.
    pub at_micros: u64,
    /// The `Who` field of Terraform's lock info.
    pub who: Option<String>,
    /// The receiving node's size limit for the compressed state.
    pub limit_bytes: usize,
}

/// A state's metadata, stored as JSON in the comment field of its gzip file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub lock: Option<Lock>,
    /// Ids of the last locks that their holders released, newest first.
    pub released: Vec<String>,
    /// Metadata of the state's write. Release 0.3.0 drops this field whenever it changes the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub written: Option<WriteInfo>,
    /// Releases up to 0.4.0 drop this field whenever they change the value.
    #[serde(default, skip_serializing_if = "RunHistory::is_empty")]
    pub runs: RunHistory,
}

/// The record of a state's runs. A run lasts from a lock to its release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunHistory {
    /// The number of the last version that was saved.
    pub newest_version: Option<u64>,
    /// Whether the last run to take the lock has saved a version.
    pub has_saved_version: bool,
    /// Fingerprints of the locks of the last runs that ended, newest first.
    pub ended: Vec<u64>,
    /// The serial of the state, if the last write had no lock. Taking the lock clears this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlocked_serial: Option<u64>,
}

impl RunHistory {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Splits a value into its header and the rest of the gzip file, which is absent until a state is written. Returns none
/// for a value that the backend did not write.
#[must_use]
pub fn split_value(value: &[u8]) -> Option<(Header, Option<&[u8]>)> {
    let rest = value.strip_prefix(&FIXED_HEADER)?;
    // A zero byte ends the gzip comment.
    let comment_end = rest.iter().take(HEADER_BYTES).position(|byte| *byte == 0)?;
    let header = serde_json::from_slice(&rest[..comment_end]).ok()?;
    let compressed = &rest[comment_end + 1..];
    let state = if compressed == EMPTY_DEFLATE_STREAM { None } else { Some(compressed) };
    Some((header, state))
}

/// Builds a stored value from a header and a compressed state; the inverse of [`split_value`].
#[must_use]
pub fn join_value(header: &Header, compressed: Option<&[u8]>) -> Vec<u8> {
    // JSON has no zero byte, which ends the comment.
    let comment = serde_json::to_vec(header).expect("invariant: plain structs serialize");
    [&FIXED_HEADER[..], &comment, &[0], compressed.unwrap_or(EMPTY_DEFLATE_STREAM)].concat()
}

/// Returns the uncompressed state length from the gzip trailer, or `None` if it exceeds [`MAX_STATE_BYTES`].
#[must_use]
pub fn state_length(value: &[u8]) -> Option<usize> {
    usize::try_from(u32::from_le_bytes(*value.last_chunk()?)).ok().filter(|length| *length <= MAX_STATE_BYTES)
}

/// Terraform's serial number, from the first bytes of a state.
#[must_use]
pub fn serial_of(beginning: &[u8]) -> Option<u64> {
    let text = String::from_utf8_lossy(beginning);
    let number = text.split_once("\"serial\":")?.1.trim_start();
    number[..number.find(|letter: char| !letter.is_ascii_digit())?].parse().ok()
}

/// The key of an earlier version of a state.
#[must_use]
pub fn version_key(state_key: &[u8], version: u64) -> Vec<u8> {
    [state_key, format!("{VERSION_MARKER}{version:0VERSION_DIGITS$}").as_bytes()].concat()
}

/// The inverse of [`version_key`]; none for any other key.
#[must_use]
pub fn split_version_key(key: &[u8]) -> Option<(&[u8], u64)> {
    let (rest, digits) = key.split_last_chunk::<VERSION_DIGITS>()?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let digits = str::from_utf8(digits).ok()?;
    Some((rest.strip_suffix(VERSION_MARKER.as_bytes())?, digits.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_serial_is_read_only_if_it_is_complete() {
        assert_eq!(serial_of(b"{\n  \"version\": 4,\n  \"serial\": 17,\n"), Some(17));
        assert_eq!(serial_of(b"{\"serial\":2}"), Some(2));
        for without in ["{\"serial\": 1", "{\"serial\": null}", "{}"] {
            assert_eq!(serial_of(without.as_bytes()), None, "{without}");
        }
    }

    #[test]
    fn version_keys_and_write_info_are_pinned() {
        assert_eq!(version_key(b"terraform/a", 12), b"terraform/a#version-0000000012");
        assert_eq!(split_version_key(b"terraform/a#version-0000000012"), Some((&b"terraform/a"[..], 12)));
        for other in ["a", "a#version-12", "a#version-+000000012", "a#version-0000000012/b", "a/0000000012"] {
            assert_eq!(split_version_key(other.as_bytes()), None, "{other}");
        }
        let written = Some(WriteInfo { at_micros: 1, who: Some("me".to_owned()), limit_bytes: 2 });
        let json = serde_json::to_string(&Header { written, ..Header::default() }).expect("JSON");
        assert_eq!(json, r#"{"lock":null,"released":[],"written":{"at_micros":1,"who":"me","limit_bytes":2}}"#);
    }
}
