//! How everything a node stores is laid out in one ordered space of rows: a prefix byte, then fixed-width fields.
//!
//! | prefix | row | value |
//! |---|---|---|
//! | `r` | partition, key | head of a record (`record`) |
//! | `h` | target, partition, key | head of a hinted record |
//! | `p` | partition, key | head of the votes on conditional writes (`proposal`) |
//! | `m` | name | head of a document |
//! | `c` | length of head row, head row, stamp, index | one chunk of a long value (`chunk`) |
//! | `d` | target, partition | marks a dirty partition |
//! | `n` | `t`, or `h` and target | counters (`statistics`, `hint`) |
//! | `n` | `b` | the last batch and what the store holds (`tally`); releases before it skip this row |
//!
//! Numbers are big-endian, so that byte order is numeric order. This layout must stay compatible across releases.

use bytes::{BufMut, Bytes, BytesMut};
use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::stamp::Stamp;

const RECORD: u8 = b'r';
const HINT: u8 = b'h';
const PROPOSAL: u8 = b'p';
const DOCUMENT: u8 = b'm';
const CHUNK: u8 = b'c';
const DIRTY: u8 = b'd';
const COUNTER: u8 = b'n';
const HINT_COUNTER: u8 = b'h';

/// The bytes before the key in the row of a record or of its votes.
pub(crate) const KEY_OFFSET: usize = 3;
/// The offsets of the partition and of the key in a hint's row.
const HINT_PARTITION_OFFSET: usize = 17;
const HINT_KEY_OFFSET: usize = 19;
/// The prefix, length, stamp and index in a chunk's row.
const CHUNK_ROW_OVERHEAD_BYTES: usize = 1 + 2 + 20 + 4;

/// A half-open range of rows: inclusive start, exclusive end.
pub(crate) type RowRange = (Vec<u8>, Vec<u8>);

/// The row of a record's head.
pub(crate) fn record_row(partition: PartitionId, key: &Key) -> Bytes {
    [&record_prefix(partition)[..], key.as_bytes()].concat().into()
}

/// Like [`record_row`], but splits the row off a shared buffer, which must be empty.
pub(crate) fn record_row_in(buffer: &mut BytesMut, partition: PartitionId, key: &Key) -> Bytes {
    buffer.extend_from_slice(&record_prefix(partition));
    buffer.extend_from_slice(key.as_bytes());
    buffer.split().freeze()
}

fn record_prefix(partition: PartitionId) -> [u8; KEY_OFFSET] {
    let [high, low] = partition.0.to_be_bytes();
    [RECORD, high, low]
}

/// Returns the vote row for the key of a record row.
pub(crate) fn proposal_row(record_row: &[u8]) -> Bytes {
    [&[PROPOSAL], record_row.get(1..).unwrap_or_default()].concat().into()
}

/// The records of one partition with keys from `start` (inclusive) to `end` (exclusive; empty for no end).
pub(crate) fn record_range(partition: PartitionId, start: &[u8], end: &[u8]) -> RowRange {
    let mut prefix = vec![RECORD];
    prefix.put_u16(partition.0);
    let last = if end.is_empty() { prefix_end(&prefix) } else { [&prefix, end].concat() };
    ([&prefix, start].concat(), last)
}

/// Returns the range of vote rows that corresponds to a range of record rows.
pub(crate) fn proposal_range((first, last): RowRange) -> RowRange {
    let votes = |row: Vec<u8>| [&[PROPOSAL], row.get(1..).unwrap_or_default()].concat();
    (votes(first), votes(last))
}

/// Whether a row holds a record's head.
pub(crate) fn is_record(row: &[u8]) -> bool {
    row.first() == Some(&RECORD)
}

/// Whether a row holds the votes on a key.
pub(crate) fn is_proposal(row: &[u8]) -> bool {
    row.first() == Some(&PROPOSAL)
}

/// Partition and key in the row of a record's head; none for any other row.
pub(crate) fn parse_record(row: &[u8]) -> Option<(PartitionId, &[u8])> {
    let (partition, key) = row.strip_prefix(&[RECORD])?.split_first_chunk()?;
    Some((PartitionId(u16::from_be_bytes(*partition)), key))
}

/// The key in the row of a record or of its votes.
pub(crate) fn key_of_row(row: &Bytes) -> Option<Key> {
    match row.first() {
        Some(&(RECORD | PROPOSAL)) if row.len() > KEY_OFFSET => Key::parse(row.slice(KEY_OFFSET..)).ok(),
        _ => None,
    }
}

/// The row of a hint's head.
pub(crate) fn hint_row(target: NodeId, partition: PartitionId, key: &Key) -> Bytes {
    let key = key.as_bytes();
    let mut row = Vec::with_capacity(HINT_KEY_OFFSET + key.len());
    row.push(HINT);
    row.put_u128(target.bits());
    row.put_u16(partition.0);
    row.extend_from_slice(key);
    row.into()
}

/// The row range of all hints for a target.
pub(crate) fn hint_range(target: NodeId) -> RowRange {
    let mut prefix = vec![HINT];
    prefix.put_u128(target.bits());
    let last = prefix_end(&prefix);
    (prefix, last)
}

/// Partition and key in a hint's row.
pub(crate) fn parse_hint(row: &Bytes) -> Option<(PartitionId, Key)> {
    if row.first() != Some(&HINT) {
        return None;
    }
    let partition = row.get(HINT_PARTITION_OFFSET..HINT_KEY_OFFSET)?.try_into().ok()?;
    Some((PartitionId(u16::from_be_bytes(partition)), Key::parse(row.slice(HINT_KEY_OFFSET..)).ok()?))
}

/// The row of a document's head.
pub(crate) fn document_row(name: &str) -> Bytes {
    [&[DOCUMENT], name.as_bytes()].concat().into()
}

/// The row range of all documents.
pub(crate) fn document_range() -> RowRange {
    (vec![DOCUMENT], vec![DOCUMENT + 1])
}

/// The name in a document's row.
pub(crate) fn parse_document(row: &[u8]) -> Option<&str> {
    row.strip_prefix(&[DOCUMENT]).and_then(|name| std::str::from_utf8(name).ok())
}

/// Returns the row of chunk `index` of the value with this head row and stamp.
pub(crate) fn chunk_row(head: &[u8], stamp: Stamp, index: u32) -> Bytes {
    let mut row = Vec::with_capacity(CHUNK_ROW_OVERHEAD_BYTES + head.len());
    row.push(CHUNK);
    // The length shows where the head row ends. It always fits, because a key has at most 1024 bytes.
    row.put_u16(u16::try_from(head.len()).unwrap_or(u16::MAX));
    row.extend_from_slice(head);
    put_stamp(&mut row, stamp);
    row.put_u32(index);
    row.into()
}

/// The row that marks a partition dirty for a target.
pub(crate) fn dirty_row(target: NodeId, partition: PartitionId) -> Bytes {
    let mut row = vec![DIRTY];
    row.put_u128(target.bits());
    row.put_u16(partition.0);
    row.into()
}

/// The row range of all dirty marks.
pub(crate) fn dirty_range() -> RowRange {
    (vec![DIRTY], vec![DIRTY + 1])
}

/// Target and partition in a dirty mark's row.
pub(crate) fn parse_dirty(row: &[u8]) -> Option<(NodeId, PartitionId)> {
    let (target, partition) = row.strip_prefix(&[DIRTY])?.split_first_chunk::<16>()?;
    Some((NodeId::from_bits(u128::from_be_bytes(*target)), PartitionId(u16::from_be_bytes(partition.try_into().ok()?))))
}

/// The row of the store's totals.
pub(crate) fn totals_row() -> Bytes {
    Bytes::from_static(&[COUNTER, b't'])
}

/// The row of the store's tally.
pub(crate) fn tally_row() -> Bytes {
    Bytes::from_static(&[COUNTER, b'b'])
}

/// The ranges of all heads: hints, documents, votes, records, in byte order.
pub(crate) fn head_ranges() -> [RowRange; 4] {
    [HINT, DOCUMENT, PROPOSAL, RECORD].map(|prefix| (vec![prefix], vec![prefix + 1]))
}

/// The row of a target's hint counters.
pub(crate) fn hint_counter_row(target: NodeId) -> Bytes {
    let mut row = vec![COUNTER, HINT_COUNTER];
    row.put_u128(target.bits());
    row.into()
}

/// The row range of all hint counters.
pub(crate) fn hint_counter_range() -> RowRange {
    (vec![COUNTER, HINT_COUNTER], vec![COUNTER, HINT_COUNTER + 1])
}

/// The target in a hint counter's row.
pub(crate) fn parse_hint_counter(row: &[u8]) -> Option<NodeId> {
    let target = row.strip_prefix(&[COUNTER, HINT_COUNTER])?.try_into().ok()?;
    Some(NodeId::from_bits(u128::from_be_bytes(target)))
}

/// Appends a stamp in its ordered form.
pub(crate) fn put_stamp(out: &mut impl BufMut, stamp: Stamp) {
    out.put_u64(stamp.time);
    out.put_u64(stamp.writer);
    out.put_u32(stamp.rmw);
}

/// Returns the smallest row that sorts after this one.
pub(crate) fn successor(row: &[u8]) -> Vec<u8> {
    [row, &[0]].concat()
}

/// Returns the smallest row that sorts after all rows with this prefix. If every byte is 0xFF, there is no such row and
/// the result is empty.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut next = prefix.to_vec();
    while let Some(last) = next.pop() {
        if last < u8::MAX {
            next.push(last + 1);
            break;
        }
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(bytes: &[u8]) -> Key {
        Key::parse(bytes.to_vec()).expect("test key")
    }

    #[test]
    fn rows_are_pinned() {
        let target = NodeId::from_bits(0x0102);
        let record = record_row(PartitionId(0x0103), &key(b"k"));
        assert_eq!(hex::encode(&record), "7201036b");
        assert_eq!(
            hex::encode(chunk_row(&record, Stamp { time: 1, writer: 2, rmw: 3 }, 4)),
            "6300047201036b000000000000000100000000000000020000000300000004"
        );
        assert_eq!(
            hex::encode(hint_row(target, PartitionId(1), &key(b"k"))),
            "680000000000000000000000000000010200016b"
        );
        assert_eq!(hex::encode(dirty_row(target, PartitionId(1))), "64000000000000000000000000000001020001");
        assert_eq!(hex::encode(proposal_row(&record_row(PartitionId(1), &key(b"k")))), "7000016b");
        assert_eq!(hex::encode(document_row("ring")), "6d72696e67");
        assert_eq!(hex::encode(tally_row()), "6e62");
        assert_eq!(hex::encode(hint_counter_row(target)), "6e6800000000000000000000000000000102");
    }

    proptest! {
        #[test]
        fn rows_round_trip_and_sort_within_their_range(
            bits: u128, partition: u16, bytes in proptest::collection::vec(any::<u8>(), 1..40)
        ) {
            let (target, partition, key) = (NodeId::from_bits(bits), PartitionId(partition), key(&bytes));
            let inside = |row: &Bytes, (start, end): RowRange| start[..] <= row[..] && row[..] < end[..];
            let record = record_row(partition, &key);
            prop_assert!(inside(&record, record_range(partition, &[], &[])));
            prop_assert!(!inside(&record, record_range(partition, &[], &bytes)));
            prop_assert_eq!(key_of_row(&record), Some(key.clone()));
            let hint = hint_row(target, partition, &key);
            prop_assert!(inside(&hint, hint_range(target)) || bits == u128::MAX);
            prop_assert_eq!(parse_hint(&hint), Some((partition, key)));
            prop_assert_eq!(parse_dirty(&dirty_row(target, partition)), Some((target, partition)));
            prop_assert_eq!(parse_hint_counter(&hint_counter_row(target)), Some(target));
        }

        #[test]
        fn arbitrary_rows_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            let row = Bytes::from(bytes);
            key_of_row(&row);
            parse_hint(&row);
            parse_dirty(&row);
            parse_hint_counter(&row);
            parse_document(&row);
        }
    }
}
