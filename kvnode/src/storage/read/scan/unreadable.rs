//! Finds the end of a block that the storage engine cannot read.
//!
//! An engine cannot list the rows of such a block, and its iterator does not get past it. But a scan fails at once
//! only if it starts in the block or right before it, so the last such start can be found by bisection, byte by byte.
//! That takes about ten probes for each byte of a key.

use protocol::key::Key;

use crate::storage::format::keyspace::{self, KEY_OFFSET};

const MAX_ROW_BYTES: usize = KEY_OFFSET + Key::MAX_BYTES;

/// The first possible row at or after a position, which may be longer than any row.
pub(super) fn first_row_from(position: &[u8]) -> Vec<u8> {
    if position.len() > MAX_ROW_BYTES { keyspace::prefix_end(&position[..MAX_ROW_BYTES]) } else { position.to_vec() }
}

/// The last possible row before this one.
pub(super) fn row_before(row: &[u8]) -> Vec<u8> {
    let mut before = row.to_vec();
    // A row that ends in 0 directly follows the row without that byte. Any other follows the longest and highest row
    // that has the next lower byte in that place.
    if let Some(byte) = before.pop().and_then(|last| last.checked_sub(1)) {
        before.push(byte);
        before.resize(MAX_ROW_BYTES, u8::MAX);
    }
    before
}

/// The last row of the partition from which a scan fails, given that it fails from `first`.
pub(super) fn last_row<E>(first: &[u8], mut fails_from: impl FnMut(&[u8]) -> Result<bool, E>) -> Result<Vec<u8>, E> {
    let mut row = prefix_of_block_end(first, &mut fails_from)?;

    // Each round appends the highest byte with which a scan still fails.
    while row.len() < MAX_ROW_BYTES {
        let mut fails_with = |byte: u8| fails_from(&[&row[..], &[byte]].concat());
        // The bisection needs a byte that fails: the next one of `first` while `row` is a prefix of it, or else 0. If
        // even 0 is readable, `row` is the last row of the block.
        let failing = match first.strip_prefix(&row[..]) {
            Some([byte, ..]) => *byte,
            _ if fails_with(0)? => 0,
            _ => break,
        };

        let highest = highest_failing_byte(failing, fails_with)?;
        row.push(highest);
    }

    Ok(row)
}

/// Returns the longest prefix of `first` whose rows include the end of the block.
fn prefix_of_block_end<E>(first: &[u8], mut fails_from: impl FnMut(&[u8]) -> Result<bool, E>) -> Result<Vec<u8>, E> {
    // Shortening the prefix byte by byte keeps the search from landing in another unreadable block.
    let mut prefix = first.to_vec();
    while prefix.len() > KEY_OFFSET && fails_from(&keyspace::prefix_end(&prefix))? {
        prefix.pop();
    }
    Ok(prefix)
}

/// Finds by bisection the highest byte with which a scan fails, given that it fails with `failing`.
fn highest_failing_byte<E>(mut failing: u8, mut fails_with: impl FnMut(u8) -> Result<bool, E>) -> Result<u8, E> {
    // The highest byte is tried first, because the last row often ends with a long run of it.
    if fails_with(u8::MAX)? {
        return Ok(u8::MAX);
    }

    let mut readable = u8::MAX;
    while readable - failing > 1 {
        let middle = failing.midpoint(readable);
        if fails_with(middle)? {
            failing = middle;
        } else {
            readable = middle;
        }
    }
    Ok(failing)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use proptest::prelude::*;

    use super::*;

    fn rows() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![Just(0), Just(u8::MAX), any::<u8>()];
        proptest::collection::vec(byte, 0..6).prop_map(|key| [&b"r\0\x07"[..], &key].concat())
    }

    proptest! {
        /// A block of fjall ends with its last row, and a page of sled right before the next one.
        #[test]
        fn nothing_after_the_block_is_skipped(one in rows(), other in rows()) {
            let (first, last) = (one.clone().min(other.clone()), one.max(other));
            let found = last_row(&first, |row| Ok::<_, Infallible>(row <= &last[..]));
            prop_assert_eq!(found, Ok(last.clone()));
            if first < last {
                let Ok(found) = last_row(&first, |row| Ok::<_, Infallible>(row < &last[..]));
                prop_assert_eq!(first_row_from(&[&found[..], &[0]].concat()), last);
            }
        }
    }
}
