//! The lookup of a record's version, which every write and every quorum read makes on several replicas.
//!
//! It never reads chunks, so it does not notice a corrupt one.

use protocol::record::Version;

use crate::storage::engine::{Store, ValueSource};
use crate::storage::format::chunk::ChunkReadError;
use crate::storage::format::record::{RecordHead, decode, decode_without_checksum, fingerprint};

/// The fields needed to compare or replace a head.
#[derive(Clone, Copy)]
pub(in crate::storage) struct HeadSummary {
    pub(in crate::storage) version: Version,
    pub(in crate::storage) chunked_bytes: usize,
    /// Bytes of the row, the head and the chunks.
    pub(in crate::storage) size: u64,
    pub(in crate::storage) fingerprint: u64,
}

/// Looks up a head without copying it. A head in the log is known to be intact, so its checksum is skipped.
pub(in crate::storage) fn lookup(store: &dyn Store, row: &[u8]) -> Result<Option<HeadSummary>, ChunkReadError> {
    let mut found = None;
    let mut on_found = |stored: &[u8], source| {
        let head = if source == ValueSource::Log { decode_without_checksum(stored) } else { decode(row, stored) };
        found = Some(head.map(|head| summarize(&head, row, stored)));
    };
    store.peek(row, &mut on_found).map_err(ChunkReadError::Engine)?;
    found.transpose().map_err(|_damage| ChunkReadError::Corrupt)
}

fn summarize(head: &RecordHead, row: &[u8], stored: &[u8]) -> HeadSummary {
    let RecordHead { version, chunked_bytes, .. } = *head;
    let size = (row.len() + stored.len() + chunked_bytes) as u64;
    HeadSummary { version, chunked_bytes, size, fingerprint: fingerprint(stored) }
}
