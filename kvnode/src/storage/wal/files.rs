//! The two files of the log: replaying them, and appending to one at a time.
//!
//! A file is created with its first entry and filled with zeros a step ahead, so that most syncs change no metadata.
//! An entry is written only after the one before it is synced. So only the last entry can be torn, and any trace of a
//! later one proves corruption. The parent module decides when to switch files.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::entry::{self, WalEntry};
use super::table::WalTable;
use crate::runtime::wal_file::WalFile;
use crate::storage::disk::store_files::{StoreFile, StoreFiles};
use crate::storage::engine::Error;
use crate::storage::engine::engine_dir::sync_dir;
use crate::storage::engine::on_disk::{from_io, from_sync_error};

const NAMES: [&str; 2] = ["0.log", "1.log"];
static ZEROS: [u8; 64 << 10] = [0; 64 << 10];
/// The most zeros written at once. With entries of one page, one sync in 256 waits for them.
pub(super) const MAX_GROWTH_BYTES: u64 = 1 << 20;

pub(super) struct WalFiles {
    directory: PathBuf,
    store_files: Arc<StoreFiles>,
    open: [Option<WalFile>; 2],
    lengths: [u64; 2],
    /// The index of the active log file, to which entries are appended.
    half: usize,
    /// The offset of the next entry in the active log file.
    pub(super) position: u64,
    /// The number of the last entry, or of the engine's last batch.
    pub(super) number: u64,
    is_unsynced: bool,
    #[cfg(test)]
    pub(super) fail_syncs: bool,
}

/// The contents of the two log files when the store opens.
struct LogContents {
    /// At most one run for each file, the older first.
    runs: Vec<UnflushedRun>,
    lengths: [u64; 2],
    /// The highest entry number on an intact page, even if the rest of that entry is missing.
    highest_on_any_page: u64,
}

/// The consecutive entries of one half that the engine lacks.
struct UnflushedRun {
    half: usize,
    first_number: u64,
    entries: Vec<WalEntry>,
}

/// Reads the entries after `last_flushed`, the engine's last batch, into one table for each file (or half) of the log.
/// The newer table comes first. Changes nothing on disk.
pub(super) fn replay(
    directory: &Path,
    last_flushed: u64,
    store_files: Arc<StoreFiles>,
) -> Result<(WalFiles, [WalTable; 2]), Error> {
    let LogContents { runs, lengths, highest_on_any_page } = read_log(directory, last_flushed, &store_files)?;

    // `half`, `position` and `number` track the last replayed entry, after which the log continues.
    let mut half = 0;
    let mut position = 0;
    let mut number = last_flushed;
    let mut tables = <[WalTable; 2]>::default();
    for run in runs {
        if run.first_number != number + 1 {
            return Err(missing_batch_error(number + 1, run.first_number));
        }
        // The previous run becomes the older table.
        tables.swap(0, 1);
        for entry in run.entries {
            half = run.half;
            position = entry.end as u64;
            number = entry.number;
            tables[0].insert(number, entry.changes);
        }
    }

    // A page of the very next entry may be a torn write. Any later one proves that a synced entry is lost.
    if highest_on_any_page > number + 1 {
        return Err(missing_batch_error(number + 1, highest_on_any_page));
    }

    let files = WalFiles {
        directory: directory.to_owned(),
        store_files,
        open: [None, None],
        lengths,
        half,
        position,
        number,
        is_unsynced: false,
        #[cfg(test)]
        fail_syncs: false,
    };
    Ok((files, tables))
}

/// Reads the entries after `last_flushed` from both files, and has `store_files` watch the files for loss.
fn read_log(directory: &Path, last_flushed: u64, store_files: &StoreFiles) -> Result<LogContents, Error> {
    let mut runs = Vec::new();
    let mut lengths = [0; 2];
    let mut highest_on_any_page = 0;
    for (half, name) in NAMES.iter().enumerate() {
        let bytes = ignore_not_found(std::fs::read(directory.join(name))).map_err(|error| from_io(&error))?;
        lengths[half] = bytes.len() as u64;
        store_files.watch(StoreFile::Log(half), directory.join(name));
        highest_on_any_page = highest_on_any_page.max(entry::highest_number(&bytes));
        let entries: Vec<WalEntry> =
            entry::consecutive_entries(&bytes).into_iter().filter(|entry| entry.number > last_flushed).collect();
        if let Some(first) = entries.first() {
            runs.push(UnflushedRun { half, first_number: first.number, entries });
        }
    }

    runs.sort_by_key(|run| run.first_number);
    // A write that failed may be complete in the older half, and its number reused in the newer one.
    if let [older, newer] = &mut runs[..] {
        older.entries.retain(|entry| entry.number < newer.first_number);
    }
    Ok(LogContents { runs, lengths, highest_on_any_page })
}

fn missing_batch_error(missing: u64, later: u64) -> Error {
    let reason = format!("batch {missing} is missing or corrupt, but the write-ahead log has the later batch {later}");
    Error::Damaged { reason: reason.into() }
}

fn ignore_not_found<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(T::default()) } else { Err(error) })
}

impl WalFiles {
    /// Opens the active file if necessary. A file that cannot be created because the store's files are lost counts as
    /// a full disk, since any other error would stop the node.
    fn open_active(&mut self) -> Result<(), Error> {
        if self.open[self.half].is_some() {
            return Ok(());
        }
        if self.store_files.detect_loss() {
            return Err(Error::Full);
        }
        let path = self.directory.join(NAMES[self.half]);
        let file = WalFile::open(&path)
            .map_err(|error| if error.kind() == io::ErrorKind::NotFound { Error::Full } else { from_io(&error) })?;
        sync_dir(&self.directory).map_err(|error| from_sync_error(&error))?;
        self.store_files.watch(StoreFile::Log(self.half), path);
        self.open[self.half] = Some(file);
        Ok(())
    }

    /// Writes pages at the offset of the next entry, and leaves them unsynced.
    fn write_next(&mut self, pages: &[u8]) -> Result<(), Error> {
        // The previous entry is synced first, so that a crash can tear only the last one.
        self.sync()?;
        self.open_active()?;
        if let Some(file) = &mut self.open[self.half] {
            file.write_at(pages, self.position).map_err(|error| from_io(&error))?;
        }
        self.is_unsynced = true;
        Ok(())
    }

    /// Writes a page of zeros, which is no entry and which the next entry overwrites.
    pub(super) fn write_test_page(&mut self) -> Result<(), Error> {
        self.write_next(&ZEROS[..entry::PAGE_BYTES])?;
        self.lengths[self.half] = self.length().max(self.position + entry::PAGE_BYTES as u64);
        Ok(())
    }

    /// Writes the next entry. After an error the next attempt takes the same place and number.
    pub(super) fn append(&mut self, pages: &[u8], padding_limit: u64) -> Result<(), Error> {
        self.write_next(pages)?;
        self.position += pages.len() as u64;
        self.number += 1;
        if self.position > self.length() {
            self.extend_with_zeros(padding_limit);
        }
        Ok(())
    }

    /// Doubles the active file, which ends at `position`. It grows by at most `MAX_GROWTH_BYTES`, and not beyond
    /// `padding_limit`.
    fn extend_with_zeros(&mut self, padding_limit: u64) {
        let Some(file) = &mut self.open[self.half] else { return };
        let length = &mut self.lengths[self.half];
        *length = self.position;
        let growth = self.position.min(MAX_GROWTH_BYTES);
        let goal = padding_limit.min(self.position + growth);
        while *length < goal {
            let remaining = usize::try_from(goal - *length).unwrap_or(usize::MAX);
            let zeros = &ZEROS[..remaining.min(ZEROS.len())];
            // The zeros only make later syncs faster, so a disk without room for them is no error.
            if file.write_at(zeros, *length).is_err() {
                break;
            }
            *length += zeros.len() as u64;
        }
    }

    /// Makes the last entry durable. An error is final, even if its cause is a full disk.
    pub(super) fn sync(&mut self) -> Result<(), Error> {
        if self.is_unsynced
            && let Some(file) = &mut self.open[self.half]
        {
            #[cfg(test)]
            if self.fail_syncs {
                return Err(from_sync_error(&"injected"));
            }
            file.sync().map_err(|error| from_sync_error(&error))?;
        }
        self.is_unsynced = false;
        Ok(())
    }

    /// Continues at the start of the other half, whose entries must all be durable in the engine.
    pub(super) fn switch(&mut self) {
        debug_assert!(self.position == 0 || !self.is_unsynced, "only synced entries are left to the flush");
        self.half = 1 - self.half;
        self.position = 0;
    }

    /// Deletes the other half, whose entries must all be durable in the engine.
    pub(super) fn remove_other(&mut self) -> Result<(), Error> {
        let other = 1 - self.half;
        self.store_files.forget(StoreFile::Log(other));
        self.open[other] = None;
        self.lengths[other] = 0;
        ignore_not_found(std::fs::remove_file(self.directory.join(NAMES[other]))).map_err(|error| from_io(&error))
    }

    /// The size of the file that is appended to.
    pub(super) fn length(&self) -> u64 {
        self.lengths[self.half]
    }

    pub(super) fn bytes(&self) -> u64 {
        self.lengths.iter().sum()
    }
}
