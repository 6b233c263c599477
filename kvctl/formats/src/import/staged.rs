//! Reads converted entries back, and skips each one that a later entry of the same key supersedes.
//!
//! Batches are sent concurrently, and without `--overwrite` the first write of a key wins. So the last entry can only
//! win if the earlier ones are never sent. Sorted input, such as an export, has no duplicates and is not searched.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek};

use kvclient::line::Line;
use sha2::{Digest, Sha256};

use super::{ConversionReport, sorted};
use crate::input::BoundedLines;

/// Keys whose hashes are in memory at once, about 50 MiB. Larger inputs are searched in several passes.
const KEYS_PER_PASS: u64 = 1_000_000;

/// The converted import entries that are ready to be stored.
pub struct StagedEntries {
    lines: BoundedLines<BufReader<File>>,
    superseded: SupersededLines,
}

impl StagedEntries {
    /// Opens the output that [`super::convert`] wrote to `file`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open(mut file: File, report: &ConversionReport) -> io::Result<Self> {
        let passes = if report.is_unsorted { report.selection.keys.div_ceil(KEYS_PER_PASS) } else { 0 };
        let superseded = SupersededLines::find(&mut file, passes)?;
        file.rewind()?;
        Ok(Self { lines: BoundedLines::new(BufReader::new(file)), superseded })
    }

    /// Moves the entries into the empty `file`, in key order.
    pub fn sorted(self, mut file: File) -> io::Result<Self> {
        sorted::copy(self.lines.into_inner().get_mut(), &mut BufWriter::new(&file), sorted::BYTES_PER_PASS)?;
        file.rewind()?;
        Ok(Self { lines: BoundedLines::new(BufReader::new(file)), superseded: SupersededLines::default() })
    }

    /// Returns to the first entry.
    pub fn rewind(&mut self) -> io::Result<()> {
        self.lines.rewind()
    }

    /// The number of entries skipped because a later entry has the same key.
    #[must_use]
    pub fn duplicates(&self) -> u64 {
        self.superseded.0.iter().map(|word| u64::from(word.count_ones())).sum()
    }

    /// The next entry to store.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn next_key(&mut self) -> io::Result<Option<Line>> {
        while let Some((number, line)) = self.lines.next()? {
            if !self.superseded.contains(number) {
                return Line::read(line).map(|(line, _)| Some(line)).map_err(io::Error::other);
            }
        }
        Ok(None)
    }
}

/// The key of a converted line. It starts with `{"key":"`, and a percent-encoded key has no quote.
pub(super) fn encoded_key(line: &[u8]) -> &[u8] {
    line.split(|byte| *byte == b'"').nth(3).unwrap_or_default()
}

/// A bit set of the line numbers whose entries are superseded.
#[derive(Default)]
struct SupersededLines(Vec<u64>);

impl SupersededLines {
    /// Finds the superseded lines. Keys are divided among the passes by hash.
    fn find(source: &mut (impl Read + Seek), passes: u64) -> io::Result<Self> {
        let mut superseded = Self::default();
        for pass in 0..passes {
            source.rewind()?;
            let mut lines = BoundedLines::new(BufReader::new(&mut *source));
            let mut last_line_by_hash = HashMap::new();
            while let Some((number, line)) = lines.next()? {
                let digest = Sha256::digest(encoded_key(line));
                let (words, _) = digest.as_chunks();
                // The first 128 bits of the digest stand for the key, so that long keys take no more memory.
                let hash = [u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1])];
                let is_in_pass = hash[0] % passes == pass;
                if is_in_pass && let Some(earlier) = last_line_by_hash.insert(hash, number) {
                    superseded.insert(earlier);
                }
            }
        }
        Ok(superseded)
    }

    fn position(number: u64) -> (usize, u64) {
        (usize::try_from(number / 64).unwrap_or(usize::MAX), 1 << (number % 64))
    }

    fn insert(&mut self, number: u64) {
        let (word, bit) = Self::position(number);
        self.0.resize(self.0.len().max(word + 1), 0);
        self.0[word] |= bit;
    }

    fn contains(&self, number: u64) -> bool {
        let (word, bit) = Self::position(number);
        self.0.get(word).is_some_and(|word| word & bit != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_line_of_a_key_remains_in_any_number_of_passes() {
        let text: String = (0..250).map(|line| format!("{{\"key\":\"k{}\",\"value\":\"\"}}\n", line % 100)).collect();
        for passes in 1..4 {
            let found = SupersededLines::find(&mut io::Cursor::new(&text), passes).unwrap();
            assert!((1..=250).filter(|line| !found.contains(*line)).eq(151..=250));
        }
    }
}
