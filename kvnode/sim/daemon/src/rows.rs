//! Decodes the rows of a simulated disk with the daemon's own decoders, so that checks can see what is really stored.
//!
//! The decoders are private to `storage`, so their files are compiled once more here.

#[path = "../../../src/storage/format/counter.rs"]
mod counter;
#[path = "../../../src/storage/format/keyspace.rs"]
mod keyspace;
#[path = "../../../src/storage/format/proposal.rs"]
mod proposal;
#[path = "../../../src/storage/format/record.rs"]
mod record;

use bytes::Bytes;
use protocol::key::Key;
use protocol::record::{Content, Record};
use protocol::register::acceptor::Acceptor;

/// A row and its new content; `None` if it was removed.
pub enum Row {
    Record(Key, Option<Record>),
    Votes(Key, Option<Acceptor>),
    Document(String, Option<Bytes>),
    Hint(Key, Record),
    /// The numbers of records and tombstones.
    Totals([u64; 2]),
    Other,
}

/// The documents that the checks read.
const CHECKED_DOCUMENTS: [&str; 5] =
    ["node-id", "ring-epoch", "rebuild-progress", "next-ring-acceptor", "stale-partitions"];

/// Size of a chunk header: the format, a reserved byte and the checksum.
const CHUNK_HEADER_BYTES: usize = 6;

/// Joins the chunks of a long value, which are written in the same batch as its head.
fn join_chunks(row: &[u8], head: &record::RecordHead, batch: &[(Bytes, Option<Bytes>)]) -> Bytes {
    let mut value = Vec::new();
    let mut index = 0;
    while value.len() < head.chunked_bytes {
        let wanted = keyspace::chunk_row(row, head.version.stamp, index);
        let chunk = batch.iter().find_map(|(row, stored)| stored.as_ref().filter(|_| *row == wanted));
        value.extend_from_slice(&chunk.expect("a chunk beside its head")[CHUNK_HEADER_BYTES..]);
        index += 1;
    }
    value.into()
}

/// Decodes one row of a batch. Panics on a corrupt row, since the daemon never writes one.
pub fn decode(row: &Bytes, stored: Option<&Bytes>, batch: &[(Bytes, Option<Bytes>)]) -> Row {
    let record = || {
        let stored = stored?;
        let head = record::decode(row, stored).expect("an intact head");
        let chunks = join_chunks(row, &head, batch);
        Some(head.into_record(stored, chunks).expect("an intact record"))
    };
    let bytes = || match record()?.content {
        Content::Value(value) => Some(value.bytes),
        Content::Tombstone => None,
    };
    if let Some((_, key)) = keyspace::parse_hint(row) {
        return record().map_or(Row::Other, |record| Row::Hint(key, record));
    }
    match (keyspace::key_of_row(row), keyspace::parse_document(row)) {
        (Some(key), _) if keyspace::is_record(row) => Row::Record(key, record()),
        (Some(key), _) => Row::Votes(key, bytes().and_then(proposal::decode)),
        (_, Some(name)) if CHECKED_DOCUMENTS.contains(&name) => Row::Document(name.to_owned(), bytes()),
        _ if *row == keyspace::totals_row() => {
            Row::Totals(stored.and_then(|it| counter::decode(row, it)).expect("intact totals"))
        }
        _ => Row::Other,
    }
}

/// Encodes the totals row for these counts of records and tombstones.
pub fn encode_totals(totals: [u64; 2]) -> (Bytes, Bytes) {
    (keyspace::totals_row(), counter::encode(&keyspace::totals_row(), totals))
}
