//! The stored format of a record's *head*: all but the chunks of a long value. It must stay compatible across releases.
//!
//! ```text
//! format 1 | flags 1 | CRC-32 4 | stamp 20 | expires_at 8? | length 1, content type? | value, or its length 4
//! ```
//! The checksum (CRC-32, IEEE 802.3) also covers the row name, so a head that appears under the wrong key is detected
//! as corrupt. Engines have their own checksums, but this one is end-to-end.

use std::ops::Range;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use protocol::reader::{ReadError, Reader};
use protocol::record::{Content, Record, Value, Version};
use protocol::stamp::Stamp;

use super::keyspace::put_stamp;

/// Longest value kept inside the head, in bytes: an engine page of 16 such heads stays far below its blob limit.
pub(crate) const MAX_INLINE_BYTES: usize = 4096;

const FORMAT: u8 = 1;
const TOMBSTONE: u8 = 1;
const EXPIRES: u8 = 2;
const CONTENT_TYPE: u8 = 4;
const CHUNKED: u8 = 8;
const KNOWN_FLAGS: u8 = TOMBSTONE | EXPIRES | CONTENT_TYPE | CHUNKED;
const FLAGS_OFFSET: usize = 1;
/// The place of the checksum in every stored row.
pub(crate) const CHECKSUM: Range<usize> = 2..6;
/// Fills that place until the rest of the row is encoded.
pub(crate) const CHECKSUM_PLACEHOLDER: u32 = 0;
pub(crate) const NO_FLAGS: u8 = 0;

/// The reason that a stored head is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Corruption {
    /// The checksum does not match.
    Checksum,
    /// The checksum matches, but this release does not know the format.
    Format,
}

impl From<ReadError> for Corruption {
    fn from(_: ReadError) -> Self {
        Self::Format
    }
}

/// A decoded head with a valid checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RecordHead {
    pub(crate) version: Version,
    /// Length of the value if it is stored in chunk rows; 0 if it is inline.
    pub(crate) chunked_bytes: usize,
    content_type: Option<Range<usize>>,
    value: Range<usize>,
}

/// An upper bound for the length of a record's head.
pub(crate) fn max_bytes(record: &Record) -> usize {
    let Content::Value(value) = &record.content else { return FINGERPRINT_BYTES };
    let body = if is_chunked(value) { 4 } else { value.bytes.len() };
    FINGERPRINT_BYTES + 8 + value.content_type.as_ref().map_or(0, |text| 1 + text.len()) + body
}

/// Encodes a record's head for `row`. A chunked value contributes only its length.
pub(crate) fn encode(row: &[u8], record: &Record) -> Bytes {
    let mut out = BytesMut::with_capacity(max_bytes(record));
    encode_into(&mut out, row, record);
    out.freeze()
}

/// Like [`encode`], but writes into an empty buffer.
pub(crate) fn encode_into(out: &mut BytesMut, row: &[u8], record: &Record) {
    out.reserve(max_bytes(record));
    out.extend_from_slice(&[FORMAT, NO_FLAGS]);
    out.put_u32(CHECKSUM_PLACEHOLDER);
    put_stamp(out, record.stamp);
    out[FLAGS_OFFSET] = match &record.content {
        Content::Tombstone => TOMBSTONE,
        Content::Value(value) => encode_value(out, value),
    };
    let checksum = checksum(row, out);
    out[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
}

/// Appends the fields of a value, and returns the flags that announce them.
fn encode_value(out: &mut BytesMut, value: &Value) -> u8 {
    let mut flags = 0;
    if let Some(at) = value.expires_at {
        flags |= EXPIRES;
        out.put_u64(at);
    }
    // The API rejects longer content types. Dropping one here is better than storing an undecodable head.
    if let Some(text) = &value.content_type
        && let Ok(length) = u8::try_from(text.len())
    {
        flags |= CONTENT_TYPE;
        out.put_u8(length);
        out.extend_from_slice(text.as_bytes());
    }
    if is_chunked(value) {
        flags |= CHUNKED;
        out.put_u32(u32::try_from(value.bytes.len()).unwrap_or(u32::MAX));
    } else {
        out.extend_from_slice(&value.bytes);
    }
    flags
}

/// Returns whether a value is too long to be stored inline.
pub(crate) fn is_chunked(value: &Value) -> bool {
    value.bytes.len() > MAX_INLINE_BYTES
}

/// Checks and reads a head without copying its value.
pub(crate) fn decode(row: &[u8], stored: &[u8]) -> Result<RecordHead, Corruption> {
    let expected = stored.get(CHECKSUM).ok_or(Corruption::Checksum)?;
    if checksum(row, stored).to_be_bytes() != *expected {
        return Err(Corruption::Checksum);
    }
    decode_without_checksum(stored)
}

/// Reads a head whose bytes are known to be intact, or are verified afterwards.
pub(crate) fn decode_without_checksum(stored: &[u8]) -> Result<RecordHead, Corruption> {
    let mut reader = Reader::<_, Corruption>::new(stored);
    let [format, flags] = reader.array("format")?;
    let _checksum = reader.u32("checksum")?;
    if format != FORMAT || flags & !KNOWN_FLAGS != 0 {
        return Err(Corruption::Format);
    }

    let stamp = Stamp { time: reader.u64("stamp")?, writer: reader.u64("stamp")?, rmw: reader.u32("stamp")? };
    let expires_at = if flags & EXPIRES != 0 { Some(reader.u64("expiry")?) } else { None };
    let content_type = if flags & CONTENT_TYPE != 0 {
        let length = reader.u8_bytes("content type")?.len();
        let end = stored.len() - reader.remaining();
        Some(end - length..end)
    } else {
        None
    };
    let chunked_bytes = if flags & CHUNKED != 0 { reader.u32("length")? } else { 0 };
    let chunked_bytes = usize::try_from(chunked_bytes).unwrap_or(usize::MAX);

    // Like the content type, the value is returned as a range of `stored`, so that nothing is copied.
    let value = stored.len() - reader.remaining()..stored.len();
    let is_value = flags & TOMBSTONE == 0;
    let has_inline_value = is_value && flags & CHUNKED == 0;
    let has_trailing_bytes = !has_inline_value && !value.is_empty();
    if chunked_bytes > crate::storage::MAX_VALUE_BYTES || has_trailing_bytes {
        return Err(Corruption::Format);
    }

    Ok(RecordHead { version: Version { stamp, is_value, expires_at }, chunked_bytes, content_type, value })
}

impl RecordHead {
    /// The record, its value sliced out of `stored`, or `chunks` if the value is chunked.
    pub(crate) fn into_record(self, stored: &Bytes, chunks: Bytes) -> Result<Record, Corruption> {
        let stamp = self.version.stamp;
        if !self.version.is_value {
            return Ok(Record { stamp, content: Content::Tombstone });
        }
        let content_type = match self.content_type {
            None => None,
            Some(range) => {
                let text = stored.get(range).and_then(|text| std::str::from_utf8(text).ok());
                Some(Arc::from(text.ok_or(Corruption::Format)?))
            }
        };
        let bytes = if self.chunked_bytes > 0 { chunks } else { stored.slice(self.value) };
        Ok(Record {
            stamp,
            content: Content::Value(Value { bytes, content_type, expires_at: self.version.expires_at }),
        })
    }
}

/// Bytes of a head that make its fingerprint: format, flags, checksum and stamp.
const FINGERPRINT_BYTES: usize = 26;

/// Returns a nonzero 64-bit hash of a stored head, in constant time. It hashes only the header: the checksum already
/// covers the row name and all other bytes, and the stamp makes the result practically unique.
pub(crate) fn fingerprint(stored: &[u8]) -> u64 {
    let start = stored.get(..FINGERPRINT_BYTES).unwrap_or(stored);
    let (words, rest) = start.as_chunks::<8>();
    let last = rest.iter().fold(rest.len() as u64, |last, byte| (last << 8) | u64::from(*byte));
    let mixed = words.iter().fold(mix(last), |mixed, word| mix(mixed ^ u64::from_be_bytes(*word)));
    mixed.max(1)
}

/// The finalizer of SplitMix64 (Steele, Lea, Flood, OOPSLA 2014): each bit of the input changes half of the output.
fn mix(input: u64) -> u64 {
    let mut mixed = input.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Returns the CRC-32 of the row name and the stored bytes, excluding the checksum field.
pub(crate) fn checksum(row: &[u8], stored: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(row);
    hasher.update(stored.get(..CHECKSUM.start).unwrap_or_default());
    hasher.update(stored.get(CHECKSUM.end..).unwrap_or_default());
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STAMP: Stamp = Stamp { time: 0x0102_0304_0506_0708, writer: 0x1112_1314_1516_1718, rmw: 0x2122_2324 };

    fn value(bytes: impl Into<Bytes>, content_type: Option<&str>, expires_at: Option<u64>) -> Record {
        let value = Value { bytes: bytes.into(), content_type: content_type.map(Arc::from), expires_at };
        Record { stamp: STAMP, content: Content::Value(value) }
    }

    fn check_golden(record: &Record, golden: &str) {
        let stored = encode(b"row", record);
        assert_eq!(hex::encode(&stored), golden);
        let head = decode(b"row", &stored).expect("reads back");
        assert_eq!(head.version, record.version());
    }

    #[test]
    fn format_1_is_pinned() {
        let tombstone = Record { stamp: STAMP, content: Content::Tombstone };
        check_golden(&tombstone, "010185edca690102030405060708111213141516171821222324");
        check_golden(&value("v", None, None), "010048a76b72010203040506070811121314151617182122232476");
        check_golden(
            &value("v", Some("a/b"), Some(9)),
            "0106110a5aad0102030405060708111213141516171821222324000000000000000903612f6276",
        );
        check_golden(&value(vec![7; 4097], None, None), "01083915af73010203040506070811121314151617182122232400001001");
    }

    #[test]
    fn fingerprints_are_pinned_and_tell_heads_apart() {
        let of = |row: &[u8], record: &Record| fingerprint(&encode(row, record));
        let tombstone = Record { stamp: STAMP, content: Content::Tombstone };
        assert_eq!(format!("{:016x}", of(b"row", &tombstone)), "390617338f1e1884");
        let all = [
            of(b"row", &tombstone),
            of(b"other", &tombstone),
            of(b"row", &value("v", None, None)),
            of(b"row", &value("w", None, None)),
            of(b"row", &Record { stamp: Stamp { time: 1, ..STAMP }, ..tombstone }),
        ];
        assert_eq!(std::collections::BTreeSet::from(all).len(), all.len());
    }

    proptest! {
        #[test]
        fn every_flipped_bit_is_noticed(bytes in proptest::collection::vec(any::<u8>(), 0..60), bit: prop::sample::Index) {
            let stored = encode(b"row", &value(bytes, Some("text/plain"), Some(5)));
            let mut flipped = stored.to_vec();
            let bit = bit.index(flipped.len() * 8);
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(decode(b"row", &flipped).is_err());
            prop_assert!(decode(b"other", &stored).is_err());
            prop_assert!(decode(b"row", &stored[..stored.len() - 1]).is_err());
        }

        #[test]
        fn records_round_trip(
            bytes in proptest::collection::vec(any::<u8>(), 0..60),
            content_type in proptest::option::of("[a-z/]{0,30}"), expires_at: Option<u64>
        ) {
            let record = value(bytes, content_type.as_deref(), expires_at);
            let stored = encode(b"row", &record);
            let head = decode(b"row", &stored).expect("own bytes");
            prop_assert_eq!(head.into_record(&stored, Bytes::new()), Ok(record));
        }

        #[test]
        fn arbitrary_bytes_with_a_good_checksum_never_panic(mut stored in proptest::collection::vec(any::<u8>(), 6..80)) {
            let checksum = checksum(b"row", &stored);
            stored[CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
            let stored = Bytes::from(stored);
            if let Ok(head) = decode(b"row", &stored) {
                // Any result is fine, as long as it does not panic.
                drop(head.into_record(&stored, Bytes::new()));
            }
        }
    }
}
