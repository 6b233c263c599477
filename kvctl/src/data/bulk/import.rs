//! Imports keys from a file in any of the formats of `formats::import`.
//!
//! The whole input is checked and converted into a temporary file before the first key is stored, and all its errors
//! are reported at once. Of several entries for one key, only the last is sent.

use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};

use formats::envelope::UnpackError;
use formats::import::{
    self, ConversionReport, ConvertOptions, Error, ImportFormat, ImportIntent, StagedEntries, ValueEncoding,
};
use kvclient::line::Line;

use super::coverage::{self, KeyAccess};
use super::load::{EntrySource, LoadCounts, LoadOptions, load_entries, salvage_hint};
use super::preflight::PreflightMode;
use super::preview::{self, LoadPreview};
use super::source::{open_stream, read_error, temp_file, temp_file_error};
use super::{preflight, undo};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::pluralize;

pub(crate) struct ImportOptions {
    /// The file to import, or `-` for standard input.
    pub(crate) from: PathBuf,
    pub(crate) format: Option<ImportFormat>,
    pub(crate) values: Option<ValueEncoding>,
    pub(crate) add_prefix: Vec<u8>,
    pub(crate) intent: ImportIntent,
    pub(crate) overwrite: bool,
    pub(crate) dry_run: bool,
    pub(crate) undo_file: Option<PathBuf>,
}

pub(crate) enum ImportOutcome {
    /// A dry run found this many different keys. There is no preview if the cluster is unreachable.
    Checked(u64, Option<LoadPreview>),
    Stored(LoadCounts),
}

/// Converts the input into a staging file, checks its entries, and stores them unless this is a dry run.
pub(crate) async fn run(session: &Session, options: &ImportOptions) -> Result<ImportOutcome, CommandError> {
    let from = &options.from;
    let undo_file = options.undo_file.as_deref();
    if let Some(path) = undo_file {
        undo::check_path(path)?;
    }

    let (staging_file, report) = convert_input(session, options)?;
    let mut staged =
        StagedEntries::open(staging_file, &temp_file(session)?, &report).map_err(|error| temp_file_error(&error))?;
    let total = staged.keys;
    let duplicates = report.selection.keys - total;
    if duplicates > 0 {
        session.ui.note(format!("{duplicates} entries are skipped, because a later entry has the same key"));
    }
    let prefix = report.selection.common_prefix();
    let common_prefix = prefix.unwrap_or_default();

    if options.dry_run {
        let client = preflight::dry_run_client(session, prefix, &mut staged).await?;
        let refusals =
            preflight::check_entries(session, client.as_ref(), common_prefix, &mut staged, PreflightMode::DryRun)
                .await?;
        refuse_unstorable(from, &refusals)?;
        let preview = preview::compare(session, client, common_prefix, options.overwrite, &mut staged).await;
        return Ok(ImportOutcome::Checked(total, preview));
    }

    let client = super::client(session)?;
    // The keys have a common prefix, possibly an empty one, unless there are no keys at all.
    if let Some(prefix) = prefix {
        coverage::check(&client, prefix, &mut staged, KeyAccess::Write).await?;
    }
    let refusals =
        preflight::check_entries(session, Some(&client), common_prefix, &mut staged, PreflightMode::RealRun).await?;
    refuse_unstorable(from, &refusals)?;

    let load_options = LoadOptions { total, prefix: common_prefix, overwrite: options.overwrite, undo_file };
    load_entries(session, client, &mut staged, &load_options).await.map(ImportOutcome::Stored)
}

/// Converts the input into a temporary file. Fails if any entry is invalid.
fn convert_input(session: &Session, options: &ImportOptions) -> Result<(File, ConversionReport), CommandError> {
    let ImportOptions { from, format, values, add_prefix, .. } = options;
    let file_name = from.file_name().unwrap_or_default().to_string_lossy();
    let convert_options =
        ConvertOptions { format: *format, values: *values, file_name: &file_name, add_prefix, intent: options.intent };
    let source = open_stream(from)?;
    let staging_file = temp_file(session)?;
    let report = import::convert(source, &convert_options, &mut BufWriter::new(&staging_file))
        .map_err(|error| import_error(from, &error))?;
    refuse_invalid(from, &report)?;
    if let [first, others @ ..] = &report.refusals[..] {
        let error = CommandError::new(Exit::Refused, format!("cannot import {}: {first}", from.display()));
        return Err(others.iter().fold(error, CommandError::hint).hint("nothing was changed"));
    }
    Ok((staging_file, report))
}

impl EntrySource for StagedEntries {
    fn restart(&mut self) -> Result<(), CommandError> {
        self.rewind().map_err(|error| temp_file_error(&error))
    }

    fn next_entry(&mut self) -> Result<Option<Line>, CommandError> {
        self.next_key().map_err(|error| temp_file_error(&error))
    }
}

fn refuse_unstorable(from: &Path, refusals: &preflight::RefusedEntries) -> Result<(), CommandError> {
    if refusals.count == 0 {
        return Ok(());
    }
    let message =
        format!("{} of {} cannot be stored; nothing was changed", pluralize(refusals.count, "key"), from.display());
    let error = refusals.examples.iter().fold(CommandError::usage(message), CommandError::hint);
    Err(error.hint("correct or remove these entries"))
}

/// Fails if the input has invalid entries, with each reported error as a hint.
fn refuse_invalid(from: &Path, report: &ConversionReport) -> Result<(), CommandError> {
    let has_line_numbers = report.errors.iter().all(|error| error.starts_with("line"));
    let unit = if has_line_numbers { "lines" } else { "entries" };
    let message = match report.invalid {
        0 => return Ok(()),
        1 => format!("{} has an error; nothing was changed", from.display()),
        count => format!("{count} {unit} of {} are invalid; nothing was changed", from.display()),
    };
    Err(report.errors.iter().fold(CommandError::usage(message), CommandError::hint))
}

fn import_error(from: &Path, error: &Error) -> CommandError {
    let refused = |exit| CommandError::new(exit, format!("cannot import {}: {error}", from.display()));
    match error {
        // A read error without an OS error code comes from decoding, and so means invalid input.
        Error::Open(UnpackError::Read(cause)) if cause.raw_os_error().is_some() => read_error(from, cause),
        Error::Open(UnpackError::Encrypted) => refused(Exit::Usage)
            .hint("restore a backup with: kvctl restore FILE --identity KEYFILE")
            .hint("or decrypt it: age -d -i KEYFILE FILE | kvctl kv import -"),
        Error::Open(_) => refused(Exit::Usage).hint("nothing was changed"),
        Error::Write(cause) => temp_file_error(cause),
        Error::UnknownFormat => refused(Exit::Usage)
            .hint("name it with --format jsonl, json, etcd, consul, env or csv; see: kvctl kv import --help"),
        Error::Malformed(_) => refused(Exit::Usage).hint("nothing was changed; the formats: kvctl kv import --help"),
        Error::Damaged { intact_lines, .. } => {
            let error = refused(Exit::Refused).hint("nothing was changed");
            let error = if *intact_lines > 0 { error.hint(salvage_hint(*intact_lines)) } else { error };
            let unverified = "grep '^{\"key\"' FILE | kvctl kv import - --values base64";
            error.hint(format!("to import it unverified, for example after an edit: {unverified}"))
        }
    }
}
