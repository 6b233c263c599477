//! Sorts converted entries by key in bounded memory, and keeps only the last entry of each key.
//!
//! It is an external merge sort: the input is cut into runs that are sorted in memory, and one pass merges all of them.
//! In a run, each entry is its decoded key and then its line, both after their length.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write};
use std::ops::Range;

use crate::backup::decode_key;
use crate::input::BoundedLines;

/// The memory for the entries of one run.
pub(super) const RUN_BYTES: usize = 16 << 20;
/// The memory of an entry besides its key and line.
const ENTRY_BYTES: usize = 100;

/// Sorts the lines of `file` in place, with the empty `scratch` as room for the runs. Returns how many lines remain.
pub(super) fn sort(mut file: &File, scratch: &File, run_bytes: usize) -> io::Result<u64> {
    file.rewind()?;
    let runs = write_runs(file, scratch, run_bytes)?;

    file.set_len(0)?;
    file.rewind()?;
    let readers = runs.into_iter().map(|rest| BufReader::new(RunReader { file: scratch, rest }));
    merge_runs(&mut readers.collect::<Vec<_>>(), &mut BufWriter::new(file))
}

/// Returns the place of each run in `scratch`.
fn write_runs(source: &File, scratch: &File, run_bytes: usize) -> io::Result<Vec<Range<u64>>> {
    let mut lines = BoundedLines::new(BufReader::new(source));
    let mut out = BufWriter::new(scratch);
    let mut runs = Vec::new();
    loop {
        let mut last_lines = BTreeMap::new();
        let mut used_bytes = 0;
        while used_bytes <= run_bytes
            && let Some((_, line)) = lines.next()?
        {
            let key = key_of(line);
            used_bytes += key.len() + line.len() + ENTRY_BYTES;
            last_lines.insert(key, line.to_vec());
        }
        if last_lines.is_empty() {
            return Ok(runs);
        }

        let start = out.stream_position()?;
        for field in last_lines.iter().flat_map(|(key, line)| [key, line]) {
            out.write_all(&field.len().to_ne_bytes())?;
            out.write_all(field)?;
        }
        // Asking for the position also flushes.
        runs.push(start..out.stream_position()?);
    }
}

/// The key of a converted line. It starts with `{"key":"`, and a percent-encoded key has no quote.
fn key_of(line: &[u8]) -> Vec<u8> {
    decode_key(&String::from_utf8_lossy(line.split(|byte| *byte == b'"').nth(3).unwrap_or_default()))
}

/// Writes the line of each key from the last run that has it. Only one key of each run is in memory.
fn merge_runs(runs: &mut [impl BufRead], out: &mut impl Write) -> io::Result<u64> {
    // The heap yields the smallest key first, and of equal keys that of the last run.
    let mut heads = BinaryHeap::new();
    for (index, run) in runs.iter_mut().enumerate() {
        heads.push((Reverse(read_field(run)?), index));
    }

    let mut written_key = None;
    let mut count = 0;
    while let Some((Reverse(key), index)) = heads.pop() {
        let run = &mut runs[index];
        let line = read_field(run)?;
        if written_key.as_ref() != Some(&key) {
            out.write_all(&line)?;
            written_key = Some(key);
            count += 1;
        }
        if !run.fill_buf()?.is_empty() {
            heads.push((Reverse(read_field(run)?), index));
        }
    }
    out.flush().map(|()| count)
}

fn read_field(run: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; size_of::<usize>()];
    run.read_exact(&mut length)?;
    let mut field = vec![0; usize::from_ne_bytes(length)];
    run.read_exact(&mut field)?;
    Ok(field)
}

/// Reads one run. All runs share the file and its position.
struct RunReader<'a> {
    file: &'a File,
    rest: Range<u64>,
}

impl Read for RunReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.seek(SeekFrom::Start(self.rest.start))?;
        let length = self.file.take(self.rest.end - self.rest.start).read(buffer)?;
        self.rest.start += length as u64;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use kvnode_api::key_text;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn line((key, value): (Vec<u8>, usize)) -> String {
        format!("{{\"key\":\"{}\",\"value\":\"{}\"}}\n", key_text::encode(&key), "A".repeat(value))
    }

    proptest! {
        #[test]
        fn keeps_the_last_line_of_each_key_in_byte_order_with_any_run_size(
            entries in vec((vec(prop::sample::select(b"\0\"%/a\xff".to_vec()), 1..4), prop_oneof![9 => 0..50_usize, 1 => 0..20_000_usize]), 0..200),
            run_bytes in prop_oneof![Just(0), 0..50_000_usize, Just(RUN_BYTES)],
        ) {
            let (mut file, scratch) = (tempfile::tempfile()?, tempfile::tempfile()?);
            file.write_all(entries.iter().cloned().map(line).collect::<String>().as_bytes())?;
            let last_entries: BTreeMap<_, _> = entries.into_iter().collect();

            prop_assert_eq!(sort(&file, &scratch, run_bytes)?, last_entries.len() as u64);
            file.rewind()?;
            prop_assert_eq!(io::read_to_string(file)?, last_entries.into_iter().map(line).collect::<String>());
        }
    }
}
