//! Splits long values into chunks, because sled writes large values to separate files that it never syncs.
//!
//! The record head of a value over 4 KiB holds only its length. Each chunk has its own row, named by head row, stamp
//! and index, so that chunks of two versions never mix. Chunks are written and removed in the same batch as the head.
//! Format: `format 1 | 0 | CRC-32 4 | data`. The checksum also covers the row name.

use bytes::{BufMut, Bytes, BytesMut};
use protocol::record::{Content, Record};
use protocol::stamp::Stamp;

use super::keyspace::chunk_row;
use super::record::{self, MAX_INLINE_BYTES};
use crate::storage::engine::{self, Store};

/// Bytes of value per chunk.
pub(crate) const CHUNK_BYTES: usize = MAX_INLINE_BYTES;

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 6;

/// A chunked value could not be reassembled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChunkReadError {
    /// A chunk is missing or corrupt. If the head has changed in the meantime, retry the read.
    Corrupt,
    /// The engine failed.
    Engine(engine::Error),
}

/// Returns the row name and stored bytes of each chunk of a record; none unless its value is long.
pub(crate) fn split(head_row: &[u8], record: &Record) -> Vec<(Bytes, Bytes)> {
    let Content::Value(value) = &record.content else { return Vec::new() };
    if !record::is_chunked(value) {
        return Vec::new();
    }

    let mut chunks = Vec::with_capacity(value.bytes.len().div_ceil(CHUNK_BYTES));
    for (index, data) in (0u32..).zip(value.bytes.chunks(CHUNK_BYTES)) {
        let row = chunk_row(head_row, record.stamp, index);
        let stored = encode(&row, data);
        chunks.push((row, stored));
    }
    chunks
}

/// The rows that hold a chunked value of this length.
pub(crate) fn rows(head: &[u8], stamp: Stamp, chunked_bytes: usize) -> impl Iterator<Item = Bytes> {
    let count = u32::try_from(chunked_bytes.div_ceil(CHUNK_BYTES)).unwrap_or(u32::MAX);
    (0..count).map(move |index| chunk_row(head, stamp, index))
}

/// Reads a chunked value back; empty if `chunked_bytes` is 0.
pub(crate) fn join(
    store: &dyn Store,
    head_row: &[u8],
    stamp: Stamp,
    chunked_bytes: usize,
) -> Result<Bytes, ChunkReadError> {
    // This allocation is bounded: the length comes from a verified head and is at most `MAX_VALUE_BYTES`.
    let mut value = BytesMut::with_capacity(chunked_bytes);
    for row in rows(head_row, stamp, chunked_bytes) {
        let stored = store.get(&row).map_err(ChunkReadError::Engine)?.ok_or(ChunkReadError::Corrupt)?;
        let data = decode(&row, &stored).ok_or(ChunkReadError::Corrupt)?;
        let expected_length = CHUNK_BYTES.min(chunked_bytes - value.len());
        if data.len() != expected_length {
            return Err(ChunkReadError::Corrupt);
        }
        value.extend_from_slice(data);
    }
    Ok(value.freeze())
}

fn encode(row: &[u8], data: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(HEADER_BYTES + data.len());
    out.extend_from_slice(&[FORMAT, record::NO_FLAGS]);
    out.put_u32(record::CHECKSUM_PLACEHOLDER);
    out.put_slice(data);
    let checksum = record::checksum(row, &out);
    out[record::CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    out.into()
}

fn decode<'a>(row: &[u8], stored: &'a [u8]) -> Option<&'a [u8]> {
    let data = stored.get(HEADER_BYTES..)?;
    let intact = stored[0] == FORMAT && record::checksum(row, stored).to_be_bytes() == stored[record::CHECKSUM];
    intact.then_some(data)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::engine::Batch;
    use crate::storage::engine::memory::MemoryStore;
    use protocol::record::Value;

    const STAMP: Stamp = Stamp { time: 1, writer: 2, rmw: 3 };

    fn long(bytes: Vec<u8>) -> Record {
        Record {
            stamp: STAMP,
            content: Content::Value(Value { bytes: bytes.into(), content_type: None, expires_at: None }),
        }
    }

    fn store_with(chunks: Vec<(Bytes, Bytes)>) -> MemoryStore {
        let store = MemoryStore::new();
        let mut batch = Batch::default();
        for (row, stored) in chunks {
            batch.put(row, stored);
        }
        store.apply(batch).expect("memory");
        store
    }

    #[test]
    fn chunked_values_round_trip() {
        for length in [4097, 8192, 8193, 100_000] {
            let bytes: Vec<u8> = (0..length).map(|number| u8::try_from(number % 251).unwrap_or(0)).collect();
            let store = store_with(split(b"row", &long(bytes.clone())));
            assert_eq!(join(&store, b"row", STAMP, length), Ok(Bytes::from(bytes)), "{length}");
        }
        for length in [0, 1, 4096] {
            assert_eq!(split(b"row", &long(vec![1; length])), Vec::new(), "{length}");
        }
    }

    #[test]
    fn missing_swapped_or_flipped_chunk_is_corrupt() {
        let chunks = split(b"row", &long(vec![5; 9000]));
        let mut missing = chunks.clone();
        missing.remove(1);
        let mut swapped = chunks.clone();
        swapped[0].1 = chunks[1].1.clone();
        let mut flipped = chunks.clone();
        let mut bytes = flipped[2].1.to_vec();
        bytes[10] ^= 4;
        flipped[2].1 = bytes.into();
        let mut short = chunks;
        short[1].1 = encode(&short[1].0, &[5; 10]);
        for (name, chunks) in [("missing", missing), ("swapped", swapped), ("flipped", flipped), ("short", short)] {
            assert_eq!(join(&store_with(chunks), b"row", STAMP, 9000), Err(ChunkReadError::Corrupt), "{name}");
        }
    }
}
