//! The format of the log: an entry is one batch, split into pages of 4 KiB.
//!
//! A page is `number 8 | payload length 4 | page index 4 | payload CRC-32 4 | header CRC-32 4 | part of the payload`.
//! The payload is a list of `row length 4 | value length + 1, or 0 for a removal 4 | row | value`.
//! Every page has a header, so a user's value can never be mistaken for one, and a single intact page proves that its
//! entry was written. Entries share no page, so a torn write cannot damage an earlier entry.

use bytes::{Buf, BufMut, Bytes};

pub(super) const PAGE_BYTES: usize = 4096;
const HEADER_BYTES: usize = 24;
/// The lengths of the row and of the value, which precede each change in a payload.
const LENGTH_FIELDS_BYTES: usize = 8;
const PART_BYTES: usize = PAGE_BYTES - HEADER_BYTES;

/// A row and its new value; `None` removes it.
pub(super) type RowChange = (Bytes, Option<Bytes>);

/// A complete entry that was read back.
pub(super) struct WalEntry {
    pub(super) number: u64,
    pub(super) changes: Vec<RowChange>,
    /// The file offset after the entry's last page.
    pub(super) end: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct PageHeader {
    number: u64,
    length: u32,
    index: u32,
    checksum: u32,
}

/// Narrows a length to `u32`. Batches and tables are far smaller than that limit.
pub(super) fn length_u32(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Encodes a batch as the pages of one log entry.
pub(super) fn encode(number: u64, changes: &[RowChange]) -> Vec<u8> {
    let payload = encode_changes(changes);

    let payload_checksum = crc32fast::hash(&payload);
    let mut pages = Vec::with_capacity(payload.len().div_ceil(PART_BYTES) * PAGE_BYTES);
    for (index, part) in (0..).zip(payload.chunks(PART_BYTES)) {
        let header_start = pages.len();
        pages.put_u64(number);
        pages.put_u32(length_u32(payload.len()));
        pages.put_u32(index);
        pages.put_u32(payload_checksum);
        pages.put_u32(crc32fast::hash(&pages[header_start..]));
        pages.put_slice(part);
        pages.put_bytes(0, PART_BYTES - part.len());
    }
    pages
}

/// Encodes row changes as the payload of an entry.
fn encode_changes(changes: &[RowChange]) -> Vec<u8> {
    let size = |(row, value): &RowChange| LENGTH_FIELDS_BYTES + row.len() + value.as_ref().map_or(0, Bytes::len);
    let mut payload = Vec::with_capacity(changes.iter().map(size).sum());
    for (row, value) in changes {
        payload.put_u32(length_u32(row.len()));
        payload.put_u32(value.as_ref().map_or(0, |value| length_u32(value.len() + 1)));
        payload.put_slice(row);
        payload.put_slice(value.as_deref().unwrap_or_default());
    }
    payload
}

/// Returns a page's header if it is complete and intact. The `checksum` in the result is that of the payload.
fn decode_header(page: &[u8]) -> Option<PageHeader> {
    let (mut fields, header_checksum) = page.get(..HEADER_BYTES)?.split_last_chunk::<4>()?;
    if crc32fast::hash(fields).to_be_bytes() != *header_checksum {
        return None;
    }
    Some(PageHeader {
        number: fields.get_u64(),
        length: fields.get_u32(),
        index: fields.get_u32(),
        checksum: fields.get_u32(),
    })
}

/// The entry that starts at this offset, if all of it is intact.
pub(super) fn decode(file: &[u8], start: usize) -> Option<WalEntry> {
    let first = decode_header(file.get(start..)?)?;
    let length = usize::try_from(first.length).ok().filter(|length| *length > 0)?;
    let end = start + length.div_ceil(PART_BYTES) * PAGE_BYTES;
    let pages = file.get(start..end)?;
    let mut payload = Vec::with_capacity(pages.len());
    for (index, page) in (0..).zip(pages.chunks(PAGE_BYTES)) {
        let expected = PageHeader { index, ..first };
        if decode_header(page)? != expected {
            return None;
        }
        payload.put_slice(&page[HEADER_BYTES..]);
    }

    let payload = &payload[..length];
    if crc32fast::hash(payload) != first.checksum {
        return None;
    }
    Some(WalEntry { number: first.number, changes: decode_changes(payload)?, end })
}

/// Decodes the row changes in an intact entry payload.
pub(super) fn decode_changes(mut rest: &[u8]) -> Option<Vec<RowChange>> {
    let mut changes = Vec::new();
    while !rest.is_empty() {
        let row_length = rest.try_get_u32().ok()?;
        let value_field = rest.try_get_u32().ok()?;
        let mut take = |length: u32| rest.split_off(..usize::try_from(length).ok()?).map(Bytes::copy_from_slice);
        let row = take(row_length)?;
        // The field is 0 for a removal, and otherwise the value's length plus one.
        let value = if value_field == 0 { None } else { Some(take(value_field - 1)?) };
        changes.push((row, value));
    }
    Some(changes)
}

/// The consecutive entries at the start of a file. Older ones may follow, from the file's previous use.
pub(super) fn consecutive_entries(file: &[u8]) -> Vec<WalEntry> {
    let next =
        |before: &WalEntry| decode(file, before.end).filter(|next| Some(next.number) == before.number.checked_add(1));
    std::iter::successors(decode(file, 0), next).collect()
}

/// The highest number on any page; 0 if there is none.
pub(super) fn highest_number(file: &[u8]) -> u64 {
    file.chunks(PAGE_BYTES).filter_map(decode_header).map(|header| header.number).max().unwrap_or(0)
}
