//! Sorts converted entries by key in bounded memory, and keeps only the last entry of each key.
//!
//! An undo file is a backup, so its keys must be in byte order. Each pass over the input indexes the smallest
//! remaining keys that fit in the memory budget, and copies their lines.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use super::staged::encoded_key;
use crate::backup::decode_key;
use crate::input::BoundedLines;

/// The memory budget for the keys of one sorting pass, in bytes.
pub(super) const BYTES_PER_PASS: usize = 64 << 20;
/// Memory of an index entry besides its key.
const ENTRY_BYTES: usize = 80;

/// The offset and length of the last line of each key.
type LastLineIndex = BTreeMap<Vec<u8>, (u64, usize)>;

/// Copies the last line of each key to `out`, in key order. The index of one pass takes about `budget` bytes.
pub(super) fn copy(source: &mut (impl Read + Seek), out: &mut impl Write, budget: usize) -> io::Result<()> {
    let mut next_start = Some(Vec::new());
    let mut buffer = Vec::new();
    while let Some(start) = next_start {
        let (index, first_omitted_key) = index_smallest_keys(source, &start, budget)?;
        next_start = first_omitted_key;
        for (offset, length) in index.into_values() {
            buffer.resize(length, 0);
            source.seek(SeekFrom::Start(offset))?;
            source.read_exact(&mut buffer)?;
            out.write_all(&buffer)?;
        }
    }
    out.flush()
}

/// Indexes the smallest keys from `start` on that fit in `budget` bytes. Also returns the first key that did not fit.
fn index_smallest_keys(
    source: &mut (impl Read + Seek),
    start: &[u8],
    budget: usize,
) -> io::Result<(LastLineIndex, Option<Vec<u8>>)> {
    source.rewind()?;
    let mut lines = BoundedLines::new(BufReader::new(&mut *source));
    let mut index = BTreeMap::new();
    let mut used_bytes = 0;
    let mut offset = 0;
    let mut first_omitted_key: Option<Vec<u8>> = None;
    while let Some((_, line)) = lines.next()? {
        let key = decode_key(&String::from_utf8_lossy(encoded_key(line)));
        let cost = key.len() + ENTRY_BYTES;
        let is_in_pass = key.as_slice() >= start && first_omitted_key.as_ref().is_none_or(|omitted| key < *omitted);
        if is_in_pass {
            let earlier_line = index.insert(key, (offset, line.len()));
            if earlier_line.is_none() {
                used_bytes += cost;
            }
        }

        // One key always stays, so that every pass makes progress.
        while used_bytes > budget
            && index.len() > 1
            && let Some((largest, _)) = index.pop_last()
        {
            used_bytes -= largest.len() + ENTRY_BYTES;
            first_omitted_key = Some(largest);
        }
        offset += line.len() as u64;
    }

    Ok((index, first_omitted_key))
}

#[cfg(test)]
mod tests {
    use kvnode_api::key_text;

    use super::*;

    #[test]
    fn sorts_by_decoded_key_with_any_budget() {
        let line =
            |(key, value): (u8, u32)| format!("{{\"key\":\"{}\",\"value\":\"{value}\"}}\n", key_text::encode(&[key]));
        let entries = (0..600_u32).map(|number| ((number * 77).to_le_bytes()[0], number));
        let input: String = entries.clone().map(line).collect();
        let expected: String = entries.collect::<BTreeMap<_, _>>().into_iter().map(line).collect();
        for budget in [0, 1000, BYTES_PER_PASS] {
            let mut out = Vec::new();
            copy(&mut io::Cursor::new(&input), &mut out, budget).unwrap();
            assert_eq!(String::from_utf8(out).unwrap(), expected);
        }
    }
}
