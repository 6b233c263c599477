//! The tally: a row in every batch that summarizes the store's contents, so that lost rows can be detected.
//!
//! It holds the batch number, the number of heads (records, votes, hints, documents) and the XOR of their fingerprints.
//! After a crash an engine may keep only a prefix of a batch. So the row is written first and lists the changed heads
//! with their old and new fingerprints. The next open can then compute exact sums for any prefix, and verify every head
//! of an acknowledged batch. `scrub` checks the whole store against the sums.
//!
//! Release 0.1.0 does not maintain the row. Its writes are detected through the `writer` document, which every start
//! replaces. The sums are then unknown until a scrub has counted all heads.

use bytes::{Buf, BufMut, Bytes};

use crate::storage::WRITER_DOCUMENT;
use crate::storage::engine::{Batch, Error, Store};
use crate::storage::format::{keyspace, record};

const FORMAT: u8 = 1;
const HEADER_BYTES: usize = 6;

const IS_COUNTED_OFFSET: usize = 1;
/// The fingerprint that stands for a head that does not exist.
pub(in crate::storage) const NO_HEAD: u64 = 0;
/// The size of a listed change with a short key, for sizing a buffer.
const TYPICAL_CHANGE_BYTES: usize = 48;
/// Maximum size of the list of changed heads: about a hundred short keys. Beyond it, an atomic batch is cheaper and
/// needs no list.
const MAX_LIST_BYTES: usize = 4096;
/// The size of a listed change besides its row: the row's length and two fingerprints.
const CHANGE_OVERHEAD_BYTES: usize = 2 + 8 + 8;

/// A head that a batch changes; a fingerprint of 0 stands for none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::storage) struct HeadChange {
    pub(in crate::storage) row: Bytes,
    pub(in crate::storage) before: u64,
    pub(in crate::storage) after: u64,
}

/// How many heads there are, and the XOR of their fingerprints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::storage) struct HeadSums {
    pub(in crate::storage) heads: u64,
    pub(in crate::storage) xor: u64,
}

impl HeadSums {
    /// Replaces one fingerprint by another; 0 stands for none.
    pub(in crate::storage) fn change(&mut self, before: u64, after: u64) {
        self.heads = self.heads.wrapping_add(u64::from(after != NO_HEAD)).wrapping_sub(u64::from(before != NO_HEAD));
        self.xor ^= before ^ after;
    }
}

/// A summary of the store's contents as of one batch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::storage) struct Tally {
    /// The number of the last batch.
    pub(in crate::storage) batch: u64,
    /// The sums over all stored heads; `None` until all have been counted.
    pub(in crate::storage) sums: Option<HeadSums>,
    /// Fingerprint of the `writer` document.
    writer: u64,
}

impl Tally {
    /// Prepends the tally row to `batch`, and returns the tally that holds once it is applied.
    pub(in crate::storage) fn seal(&self, batch: &mut Batch, changes: &[HeadChange]) -> Self {
        let row = keyspace::tally_row();
        let next = self.after_batch(changes);

        // `join` makes the batch atomic, so that it needs no list of changes. That is cheaper than writing a long list.
        let list_bytes: usize = changes.iter().map(|change| CHANGE_OVERHEAD_BYTES + change.row.len()).sum();
        if list_bytes > MAX_LIST_BYTES {
            batch.join();
        }
        let stored = if batch.is_joined() {
            encode(&row, &next, &[])
        } else {
            // A crash may keep any prefix of the batch, so `load` needs the old sums and the list of changes.
            encode(&row, &Self { sums: self.sums, ..next }, changes)
        };
        batch.put_first(row, stored);
        next
    }

    /// Returns the tally after one more batch with these changes.
    fn after_batch(&self, changes: &[HeadChange]) -> Self {
        let mut next = Self { batch: self.batch + 1, ..*self };
        let writer_row = keyspace::document_row(WRITER_DOCUMENT);
        for change in changes {
            if let Some(sums) = &mut next.sums {
                sums.change(change.before, change.after);
            }
            if change.row == writer_row {
                next.writer = change.after;
            }
        }
        next
    }

    /// Loads the tally and checks it against the last batch known to be acknowledged.
    pub(in crate::storage) fn load(store: &dyn Store, acknowledged: Option<u64>) -> Result<Self, Error> {
        let (mut tally, changes) = Self::read_stored(store)?;

        if let Some(acknowledged) = acknowledged.filter(|acknowledged| *acknowledged > tally.batch) {
            let found = tally.batch;
            return Err(corruption_error(&format!("it acknowledged batch {acknowledged} and ends with batch {found}")));
        }

        // A different `writer` document means that release 0.1.0 has written since, unless a crash cut off this
        // batch before it replaced that document.
        let writer_row = keyspace::document_row(WRITER_DOCUMENT);
        let writer = store.get(&writer_row)?.map_or(NO_HEAD, |stored| record::fingerprint(&stored));
        let is_writer_change_cut_off = changes.iter().any(|change| change.row == writer_row && change.before == writer);
        let was_written_by_old_release = writer != tally.writer && !is_writer_change_cut_off;
        if was_written_by_old_release {
            return Ok(Self { sums: None, writer, ..tally });
        }

        tally.writer = writer;
        let is_acknowledged = acknowledged == Some(tally.batch);
        tally.add_surviving_changes(store, changes, is_acknowledged)?;
        Ok(tally)
    }

    /// Reads the tally row and its list of changes. Without that row, the sums are known only if the store is empty.
    fn read_stored(store: &dyn Store) -> Result<(Self, Vec<HeadChange>), Error> {
        let row = keyspace::tally_row();
        if let Some(stored) = store.get(&row)? {
            return decode(&row, &stored).ok_or_else(|| corruption_error("the tally of its records is unreadable"));
        }

        let first_row = store.scan(&[], &[u8::MAX]).next().transpose()?;
        let sums = first_row.is_none().then(HeadSums::default);
        Ok((Self { sums, ..Self::default() }, Vec::new()))
    }

    /// Updates the sums, which were stored as of before the last batch, with those of its `changes` that reached the
    /// store. A crash may have cut the batch short, which is an error only if it was acknowledged.
    fn add_surviving_changes(
        &mut self,
        store: &dyn Store,
        changes: Vec<HeadChange>,
        is_acknowledged: bool,
    ) -> Result<(), Error> {
        for change in changes {
            // A head that fails its checksum is not missing. The scrub reports it, and only its key is affected.
            let is_corrupt = |stored: &Bytes| record::decode(&change.row, stored).is_err();
            let fingerprint = match store.get(&change.row)? {
                Some(stored) if change.after != NO_HEAD && is_corrupt(&stored) => change.after,
                stored => stored.map_or(NO_HEAD, |stored| record::fingerprint(&stored)),
            };

            if is_acknowledged && fingerprint != change.after {
                let batch = self.batch;
                return Err(corruption_error(&format!("a record of the acknowledged batch {batch} is missing")));
            }
            if let Some(sums) = &mut self.sums {
                sums.change(change.before, fingerprint);
            }
        }
        Ok(())
    }
}

/// The number of the batch whose tally this is; `None` for any other row.
pub(in crate::storage) fn decode_batch_number(row: &Bytes, stored: &Bytes) -> Option<u64> {
    if *row != keyspace::tally_row() {
        return None;
    }
    decode(row, stored).map(|(tally, _)| tally.batch)
}

/// The number of the last batch in a store; 0 if it has no tally.
pub(in crate::storage) fn last_batch(store: &dyn Store) -> Result<u64, Error> {
    let row = keyspace::tally_row();
    let Some(stored) = store.get(&row)? else { return Ok(0) };
    decode_batch_number(&row, &stored).ok_or_else(|| corruption_error("the tally of its records is unreadable"))
}

fn corruption_error(reason: &str) -> Error {
    Error::Damaged { reason: reason.into() }
}

/// Encodes the tally row. The numbers are sizes in bytes:
///
/// ```text
/// format 1 | counted 1 | CRC-32 4 | batch 8 | writer 8 | heads 8 | XOR 8 | changes
/// change: row length 2 | row | before 8 | after 8
/// ```
fn encode(row: &[u8], tally: &Tally, changes: &[HeadChange]) -> Bytes {
    let sums = tally.sums.unwrap_or_default();
    let numbers = [tally.batch, tally.writer, sums.heads, sums.xor];
    let mut out = Vec::with_capacity(HEADER_BYTES + size_of_val(&numbers) + TYPICAL_CHANGE_BYTES * changes.len());
    out.extend_from_slice(&[FORMAT, u8::from(tally.sums.is_some())]);
    out.put_u32(record::CHECKSUM_PLACEHOLDER);
    numbers.into_iter().for_each(|number| out.put_u64(number));
    for change in changes {
        // The length always fits, because a key has at most 1024 bytes.
        out.put_u16(u16::try_from(change.row.len()).unwrap_or(u16::MAX));
        out.extend_from_slice(&change.row);
        out.put_u64(change.before);
        out.put_u64(change.after);
    }
    let checksum = record::checksum(row, &out);
    out[record::CHECKSUM].copy_from_slice(&checksum.to_be_bytes());
    out.into()
}

/// Decodes what [`encode`] wrote. Returns `None` if the row is corrupt or has an unknown format.
pub(in crate::storage) fn decode(row: &[u8], stored: &Bytes) -> Option<(Tally, Vec<HeadChange>)> {
    let intact = stored.get(record::CHECKSUM)? == record::checksum(row, stored).to_be_bytes();
    if !intact || stored[0] != FORMAT {
        return None;
    }
    let is_counted = stored[IS_COUNTED_OFFSET] != 0;

    let mut rest = stored.slice(HEADER_BYTES..);
    let batch = rest.try_get_u64().ok()?;
    let writer = rest.try_get_u64().ok()?;
    let sums = HeadSums { heads: rest.try_get_u64().ok()?, xor: rest.try_get_u64().ok()? };
    let changes = decode_changes(rest)?;
    Some((Tally { batch, writer, sums: is_counted.then_some(sums) }, changes))
}

/// Decodes the list of changes that ends the tally row. Returns `None` if it is truncated.
fn decode_changes(mut rest: Bytes) -> Option<Vec<HeadChange>> {
    let mut changes = Vec::new();
    while rest.has_remaining() {
        let length = usize::from(rest.try_get_u16().ok()?);
        if rest.len() < length {
            return None;
        }
        let row = rest.split_to(length);
        changes.push(HeadChange { row, before: rest.try_get_u64().ok()?, after: rest.try_get_u64().ok()? });
    }
    Some(changes)
}
