//! Gives arbitrary bytes to the parsers of stored rows and of the log; see `crate::fuzzing`.
//!
//! The checksum is corrected first. Otherwise a fuzzer would never reach the code behind it.

use bytes::Bytes;
use protocol::record::Content;

use super::format::{counter, keyspace, proposal, record};
use super::integrity::tally;
use super::wal;

const ROW: &[u8] = b"row";

/// Returns whether any parser of row contents accepted the bytes.
pub(crate) fn fuzz_row_parsers(data: &[u8]) -> bool {
    fuzz_row_names(&Bytes::copy_from_slice(data));
    let mut stored = data.to_vec();
    let checksum = record::checksum(ROW, data);
    if let Some(field) = stored.get_mut(record::CHECKSUM) {
        field.copy_from_slice(&checksum.to_be_bytes());
    }
    let stored = Bytes::from(stored);

    // Votes are stored as the value of a record, so they have no checksum to correct.
    let votes = proposal::decode(Bytes::copy_from_slice(data));
    if let Some(votes) = &votes {
        assert_eq!(proposal::decode(proposal::encode(votes)).as_ref(), Some(votes));
    }

    // Unlike `||`, `|` runs every parser.
    votes.is_some()
        | fuzz_record_head(&stored)
        | wal::fuzz(data)
        | tally::decode(ROW, &stored).is_some()
        | counter::decode::<2>(ROW, &stored).is_some()
}

/// Returns whether the bytes parse as a record, and if so asserts that it survives encoding and decoding.
fn fuzz_record_head(stored: &Bytes) -> bool {
    let read = |stored: &Bytes| {
        let head = record::decode(ROW, stored).ok()?;
        let chunks = Bytes::from(vec![0; head.chunked_bytes]);
        head.into_record(stored, chunks).ok()
    };
    let Some(first) = read(stored) else { return false };
    let again = read(&record::encode(ROW, &first)).expect("an encoded record parses");
    // A long value is not part of its head, so only its length comes back.
    assert_eq!((again.version(), again.value_bytes()), (first.version(), first.value_bytes()));
    let is_chunked = matches!(&first.content, Content::Value(value) if record::is_chunked(value));
    assert!(is_chunked || again == first, "{first:?} became {again:?}");
    true
}

/// Runs every parser of row names. A name that yields a key must be exactly that key's record row or votes row; the
/// other parsers only must not panic.
fn fuzz_row_names(row: &Bytes) {
    if let Some((partition, _)) = keyspace::parse_record(row)
        && let Some(key) = keyspace::key_of_row(row)
    {
        let encoded_again = keyspace::record_row(partition, &key);
        assert!(encoded_again == row || keyspace::proposal_row(&encoded_again) == row, "two rows name one key");
    }
    std::hint::black_box((
        keyspace::parse_hint(row),
        keyspace::parse_document(row),
        keyspace::parse_dirty(row),
        keyspace::parse_hint_counter(row),
    ));
}
