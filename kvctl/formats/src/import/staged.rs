//! Reads converted entries back in key order, with only the last entry of each key.
//!
//! Batches are sent concurrently, so the last entry can only win if the earlier ones are never sent. In key order, the
//! entries can be compared with a listing, and the nodes write neighbouring rows together, at the same cost in any store.

use std::fs::File;
use std::io::{self, BufReader, Seek};

use kvclient::line::Line;
use kvnode_api::record_line::RecordLine;

use super::{ConversionReport, sorted};
use crate::input::BoundedLines;

/// The converted import entries that are ready to be stored.
pub struct StagedEntries {
    lines: BoundedLines<BufReader<File>>,
    /// The number of different keys.
    pub keys: u64,
}

impl StagedEntries {
    /// Opens the output that [`super::convert`] wrote to `file`. If that must be sorted, it uses the empty `scratch`.
    pub fn open(mut file: File, scratch: &File, report: &ConversionReport) -> io::Result<Self> {
        let keys =
            if report.is_unsorted { sorted::sort(&file, scratch, sorted::RUN_BYTES)? } else { report.selection.keys };
        file.rewind()?;
        Ok(Self { lines: BoundedLines::new(BufReader::new(file)), keys })
    }

    /// Returns to the first entry.
    pub fn rewind(&mut self) -> io::Result<()> {
        self.lines.rewind()
    }

    /// The next entry to store.
    pub fn next_key(&mut self) -> io::Result<Option<Line>> {
        let Some((_, line)) = self.lines.next()? else { return Ok(None) };
        // The conversion has checked the entry already.
        Ok(Some(RecordLine::parse(line)?.into()))
    }
}
