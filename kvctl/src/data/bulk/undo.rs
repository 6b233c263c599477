//! Writes the undo file of a prefix delete, a restore or an import: a backup of the values that it replaces.
//!
//! The file is complete and durable before the first key changes, and is never modified afterwards. Each write then
//! has the saved version's ETag as its condition. Wherever the command stops, the file holds every replaced value.
//! Backups have no ETags, so those are kept in a temporary file.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;

use formats::backup::{BackupHeader, BackupWriter};
use formats::envelope::{Packer, Recipients};
use formats::name;
use kvclient::Client;
use kvnode_api::limits::{MAX_ANSWER_VALUE_BYTES, MAX_LIST_KEYS};
use kvnode_api::types::ListItem;
use kvnode_runtime::clock;

use super::extension::FileExtension;
use super::part_file::PartFile;
use super::source::{temp_file, temp_file_error, unnamed_file};
use super::{WriteCounts, cluster_id};
use crate::advice::quote_path;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;
use crate::ui::progress::ProgressTask;

/// Checks that an undo file can be created at `path`, without creating it.
pub(crate) fn check_path(path: &Path) -> Result<(), CommandError> {
    let text = path.to_string_lossy();
    if let Some(reason) = unsuitable_path_reason(path) {
        return Err(CommandError::usage(format!("cannot use {text} as the undo file: {reason}"))
            .hint("choose a name such as undo.jsonl or undo.jsonl.zst"));
    }
    refuse_existing(path)?;

    // Missing directories are created later, so a temporary file tests the nearest one that exists.
    let directory = path.ancestors().skip(1).find(|directory| directory.exists()).unwrap_or(Path::new("."));
    unnamed_file(directory).map(drop).map_err(|error| {
        CommandError::failed(format!("cannot create the undo file {text}"))
            .because(&error)
            .hint("nothing was changed; name a file in a writable directory with --undo-file")
    })
}

/// Returns the reason why an undo file may not have this path, if there is one.
fn unsuitable_path_reason(path: &Path) -> Option<&'static str> {
    let text = path.to_string_lossy();
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let extension = FileExtension::of(path);
    let is_stream_or_url = text == "-" || text.contains(":/");

    if is_stream_or_url || text.ends_with('/') || path.is_dir() {
        Some("it must be a local file")
    } else if extension.is_age || extension.is_foreign {
        Some("undo files are not encrypted, and are compressed only with zstd")
    } else if name::parse(&file_name).is_some() || text.ends_with(".part") {
        Some("backups have such names, so a later backup could delete it")
    } else {
        None
    }
}

/// An earlier undo file may be the only copy of its values. An empty file, as `mktemp` creates it, is accepted.
fn refuse_existing(path: &Path) -> Result<(), CommandError> {
    if path.symlink_metadata().is_ok_and(|found| !found.is_file() || found.len() > 0) {
        return Err(CommandError::new(Exit::Refused, format!("{} exists and is not replaced", path.display()))
            .hint("nothing was changed; each run needs a new --undo-file"));
    }
    Ok(())
}

/// An incomplete undo file. Dropping it removes the file.
pub(crate) struct UndoWriter<'a> {
    path: &'a Path,
    part: PartFile,
    packer: Packer,
    writer: BackupWriter,
    page: Vec<ListItem>,
    page_bytes: usize,
    versions: BufWriter<File>,
    task: ProgressTask,
}

impl<'a> UndoWriter<'a> {
    /// Creates an undo file for the keys with this prefix.
    pub(crate) async fn create(
        session: &Session,
        client: &Client,
        path: &'a Path,
        prefix: &[u8],
    ) -> Result<Self, CommandError> {
        let (cluster, _) = session.context()?;
        let mut head = BackupHeader::new(&cluster, cluster_id(client).await, prefix, clock::wall_micros());
        head.undo = true;

        let mut part = PartFile::create(path)?;
        // Checked again under the part's lock, because another run may have finished meanwhile.
        refuse_existing(path)?;

        let compress = FileExtension::of(path).is_zstd;
        let mut packer = map_pack_error(Packer::new(compress, &Recipients::default()))?;
        let (writer, first_line) = BackupWriter::begin(head);
        part.write(&map_pack_error(packer.pack(first_line))?)?;

        let versions = BufWriter::new(temp_file(session)?);
        let task = session.ui.progress().task("undo file");
        Ok(Self { path, part, packer, writer, page: Vec::new(), page_bytes: 0, versions, task })
    }

    /// Saves a record. Keys must come in byte order.
    pub(crate) fn add(&mut self, item: ListItem) -> Result<(), CommandError> {
        writeln!(self.versions, "{} {}", item.key, item.etag).map_err(|error| temp_file_error(&error))?;
        self.page_bytes += item.value.as_ref().map_or(0, String::len);
        self.page.push(item);
        if self.page.len() == MAX_LIST_KEYS || self.page_bytes >= MAX_ANSWER_VALUE_BYTES {
            self.write_page()?;
        }
        Ok(())
    }

    fn write_page(&mut self) -> Result<(), CommandError> {
        let text = self.writer.page(std::mem::take(&mut self.page), clock::wall_micros());
        let text = text.ok_or_else(|| CommandError::failed("a node listed a key without its value"))?;
        self.page_bytes = 0;
        self.task.waiting(&pluralize(self.writer.keys(), "key"));
        self.part.write(&map_pack_error(self.packer.pack(text))?)
    }

    /// Makes the file durable, and returns the versions that may now be replaced.
    pub(crate) fn finish(mut self) -> Result<SavedVersions, CommandError> {
        self.write_page()?;
        let mut etag_file = self.versions.into_inner().map_err(|error| temp_file_error(error.error()))?;
        etag_file.rewind().map_err(|error| temp_file_error(&error))?;

        let (checksum_line, last_line) = self.writer.end(clock::wall_micros());
        self.part.write(&map_pack_error(self.packer.pack(last_line))?)?;
        self.part.write(&map_pack_error(self.packer.finish())?)?;
        self.part.finish()?;
        self.task.done(&format!("{}: {}", pluralize(checksum_line.keys, "key"), self.path.display()));
        Ok(SavedVersions { lines: BufReader::new(etag_file).lines(), next: None })
    }
}

fn map_pack_error<T>(result: io::Result<T>) -> Result<T, CommandError> {
    result.map_err(|error| CommandError::failed("cannot compress the undo file").because(&error))
}

/// The percent-encoded keys of an undo file with their ETags, in its order.
pub(crate) struct SavedVersions {
    lines: io::Lines<BufReader<File>>,
    next: Option<(String, String)>,
}

impl SavedVersions {
    /// Takes the next key and its ETag, if `is_wanted` accepts the key.
    pub(crate) fn next_if(
        &mut self,
        is_wanted: impl FnOnce(&str) -> bool,
    ) -> Result<Option<(String, String)>, CommandError> {
        // Each line is `KEY ETAG`. A line that was read but not wanted waits in `next` for a later call.
        if self.next.is_none()
            && let Some(line) = self.lines.next().transpose().map_err(|error| temp_file_error(&error))?
        {
            self.next = line.split_once(' ').map(|(key, etag)| (key.to_owned(), etag.to_owned()));
        }
        Ok(self.next.take_if(|(key, _)| is_wanted(key)))
    }
}

/// Explains a failure while the undo file was written.
pub(crate) fn add_not_saved_hint(error: CommandError) -> CommandError {
    error.hint("the undo file could not be completed, so no key was changed")
}

/// Prints how to undo the writes, or adds that to their error. `flags` are those that `restore` needs.
pub(crate) fn add_restore_advice<T>(
    session: &Session,
    path: &Path,
    flags: &str,
    result: Result<T, CommandError>,
) -> Result<T, CommandError> {
    let advice = format!("to bring the old values back: kvctl restore {}{flags}", quote_path(path));
    let tally =
        result.map_err(|error| error.hint("keep this undo file, and give the next run a new one").hint(&advice))?;
    session.ui.note(&advice);
    Ok(tally)
}

/// Fails if a write found another version than the saved one. `tally` counts such keys as `kept`.
pub(crate) fn check_conflicts(tally: &WriteCounts) -> Result<Exit, CommandError> {
    if tally.kept == 0 {
        return Ok(Exit::Ok);
    }
    let message = format!("skipped {} that changed during this run", pluralize(tally.kept, "key"));
    let error = tally.kept_keys.iter().fold(CommandError::new(Exit::Partial, message), CommandError::hint);
    Err(error.hint("to include them, run the command again with a new --undo-file"))
}
