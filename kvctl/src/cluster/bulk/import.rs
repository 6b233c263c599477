//! Imports keys from a file in any of the formats of `formats::import`.
//!
//! The whole input is checked and converted into a temporary file before the first key is stored, and all its errors
//! are reported at once. Of several entries for one key, only the last is sent.

use std::io::BufWriter;
use std::path::{Path, PathBuf};

use formats::envelope::OpenError;
use formats::import::{self, Error, Format, Options, Report, Staged, Values};
use kvclient::line::Line;

use super::load::{Entries, LoadOptions, load, salvage_hint};
use super::sender::Tally;
use super::source::{stream, temporary, temporary_failed, unreadable};
use super::{preflight, undo};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::counted;

pub(crate) struct ImportOptions {
    /// A file, or `-`.
    pub(crate) from: PathBuf,
    pub(crate) format: Option<Format>,
    pub(crate) values: Option<Values>,
    pub(crate) add_prefix: Vec<u8>,
    pub(crate) overwrite: bool,
    pub(crate) dry_run: bool,
    pub(crate) undo_file: Option<PathBuf>,
}

pub(crate) enum Imported {
    /// A dry run found this many different keys.
    Checked(u64),
    Stored(Tally),
}

pub(crate) async fn run(session: &Session, options: &ImportOptions) -> Result<Imported, CommandError> {
    let ImportOptions { from, format, values, add_prefix, .. } = options;
    let undo_file = options.undo_file.as_deref();
    undo_file.map(undo::check_path).transpose()?;
    let file_name = from.file_name().unwrap_or_default().to_string_lossy();
    let reading = Options { format: *format, values: *values, file_name: &file_name, add_prefix };
    let (source, file) = (stream(from)?, temporary(session)?);
    let report = import::convert(source, &reading, &mut BufWriter::new(&file)).map_err(|error| failed(from, &error))?;
    refuse_invalid(from, &report)?;
    for warning in &report.warnings {
        session.ui.warn(format!("warning: {warning}"));
    }
    if report.selection.keys == 0 {
        session.ui.warn(format!("warning: {} has no keys; did the export fail?", from.display()));
    }
    let lost = |error| temporary_failed(&error);
    let mut staged = Staged::open(file, &report).map_err(lost)?;
    let duplicates = staged.duplicates();
    if duplicates > 0 {
        session.ui.note(format!("{duplicates} entries are skipped, because a later entry has the same key"));
    }
    let (total, prefix) = (report.selection.keys - duplicates, report.selection.common_prefix());
    if options.dry_run {
        let client = preflight::dry_run_client(session, prefix).await?;
        refuse_unstorable(from, &preflight::check_entries(session, client.as_ref(), &mut staged, true).await?)?;
        return Ok(Imported::Checked(total));
    }
    let client = super::client(session)?;
    if let Some(prefix) = prefix {
        preflight::check_scope(&client, prefix).await?;
    }
    refuse_unstorable(from, &preflight::check_entries(session, Some(&client), &mut staged, false).await?)?;
    if undo_file.is_some() && report.is_unsorted {
        staged = staged.sorted(temporary(session)?).map_err(lost)?;
    }
    let loading = LoadOptions { total, prefix: prefix.unwrap_or_default(), overwrite: options.overwrite, undo_file };
    load(session, client, &mut staged, &loading).await.map(Imported::Stored)
}

impl Entries for Staged {
    fn restart(&mut self) -> Result<(), CommandError> {
        self.rewind().map_err(|error| temporary_failed(&error))
    }

    fn next_entry(&mut self) -> Result<Option<Line>, CommandError> {
        self.next_key().map_err(|error| temporary_failed(&error))
    }
}

fn refuse_unstorable(from: &Path, refusals: &preflight::Refusals) -> Result<(), CommandError> {
    if refusals.count == 0 {
        return Ok(());
    }
    let message =
        format!("{} of {} cannot be stored; nothing was changed", counted(refusals.count, "key"), from.display());
    let error = refusals.named.iter().fold(CommandError::usage(message), CommandError::hint);
    Err(error.hint("correct or remove these entries"))
}

fn refuse_invalid(from: &Path, report: &Report) -> Result<(), CommandError> {
    let unit = if report.errors.iter().all(|error| error.starts_with("line")) { "lines" } else { "entries" };
    let message = match report.invalid {
        0 => return Ok(()),
        1 => format!("{} has an error; nothing was changed", from.display()),
        count => format!("{count} {unit} of {} are invalid; nothing was changed", from.display()),
    };
    Err(report.errors.iter().fold(CommandError::usage(message), CommandError::hint))
}

fn failed(from: &Path, error: &Error) -> CommandError {
    let refused = |exit| CommandError::new(exit, format!("cannot import {}: {error}", from.display()));
    match error {
        Error::Open(OpenError::Read(cause)) if cause.raw_os_error().is_some() => unreadable(from, cause),
        Error::Open(OpenError::Encrypted) => refused(Exit::Usage)
            .hint("restore a backup with: kvctl restore FILE --identity KEYFILE")
            .hint("or decrypt it: age -d -i KEYFILE FILE | kvctl kv import -"),
        Error::Open(_) => refused(Exit::Usage).hint("nothing was changed"),
        Error::Write(cause) => temporary_failed(cause),
        Error::UnknownFormat => refused(Exit::Usage)
            .hint("name it with --format jsonl, json, etcd, consul, env or csv; see: kvctl kv import --help"),
        Error::Malformed(_) => refused(Exit::Usage).hint("nothing was changed; the formats: kvctl kv import --help"),
        Error::Damaged { intact_lines, .. } => {
            let error = refused(Exit::Refused).hint("nothing was changed");
            let error = if *intact_lines > 0 { error.hint(salvage_hint(*intact_lines)) } else { error };
            error.hint("to import it unverified, for example after an edit: grep '^{\"key\"' FILE | kvctl kv import -")
        }
    }
}
