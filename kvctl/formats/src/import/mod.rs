//! Converts the input of `kvctl kv import` to kvctl's own JSON lines, and checks all of it on the way.
//!
//! `detect` recognises the format. `json`, `dotenv` and `table` parse one family each and hand their entries to
//! `collector`, which validates and writes them. `staged` reads the result back, with only the last entry of each key.
//! `etcd` checks an export for `json`, `rows` splits CSV for `table`, and `sorted` orders the entries for `staged`.
//! Values never appear in a message, because they may be secret.

mod collector;
mod detect;
mod dotenv;
mod etcd;
mod json;
mod rows;
mod sorted;
mod staged;
mod table;
#[cfg(test)]
mod tests;

use std::io::{self, BufReader, Read, Write};

pub use json::is_ambiguous_base64;
pub use staged::StagedEntries;

use self::collector::EntryCollector;
use crate::backup::KeySummary;
use crate::envelope::{self, Identities, UnpackError};
use crate::input::peek;

/// Bytes at the start of a file that decide its format.
const SAMPLE_BYTES: u64 = 64 * 1024;

/// The formats that can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportFormat {
    /// One JSON object per line: an export or a backup.
    Lines,
    /// A JSON array of entry objects, in the form that an export uses.
    Json,
    /// The output of `etcdctl get -w json`.
    Etcd,
    /// The output of `consul kv export`.
    Consul,
    /// `NAME=value` lines.
    Env,
    /// Comma, semicolon or tab separated values.
    Csv,
}

/// How the field or column `value` is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueEncoding {
    /// Standard base64; the default in JSON.
    Base64,
    /// Plain text; the default in CSV and `.env`.
    Text,
}

/// The treatment of a key that has a lease in etcd. An export does not say when the lease ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasedKeys {
    Skip,
    /// Import it without an expiry time.
    Keep,
}

/// The user's choices for input whose meaning is in doubt.
#[derive(Debug, Default, Clone, Copy)]
pub struct ImportIntent {
    pub leased_keys: Option<LeasedKeys>,
    /// Accept a truncated backup or export, and an export of etcd that has only some of its keys.
    pub allows_partial: bool,
    /// Accept an empty file, and an export of etcd in which every value is empty.
    pub allows_empty: bool,
    /// Accept a file that its author may have meant differently than these parsers read it.
    pub allows_ambiguous: bool,
}

/// Options for reading an import file.
#[derive(Debug, Default)]
pub struct ConvertOptions<'a> {
    /// The input format, or `None` to detect it.
    pub format: Option<ImportFormat>,
    /// None takes the format's default. Backups, etcd and Consul always have base64.
    pub values: Option<ValueEncoding>,
    /// The file's name, whose extension helps to detect the format.
    pub file_name: &'a str,
    /// A prefix to prepend to every imported key.
    pub add_prefix: &'a [u8],
    pub intent: ImportIntent,
}

/// The result of a conversion.
#[derive(Debug, Default)]
pub struct ConversionReport {
    /// The count and common key prefix of the valid entries, duplicates included.
    pub selection: KeySummary,
    /// Whether some key is not greater than the one before it. Only then can there be duplicates.
    pub is_unsorted: bool,
    /// The number of invalid entries.
    pub invalid: u64,
    /// The position and reason of the first invalid entries.
    pub errors: Vec<String>,
    /// Why the file as a whole must not be imported, each with the option that accepts it.
    pub refusals: Vec<String>,
}

/// An error that stops the conversion.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The source cannot be read or unpacked.
    #[error(transparent)]
    Open(#[from] UnpackError),
    /// The output cannot be written.
    #[error(transparent)]
    Write(io::Error),
    /// The input matches no supported import format.
    #[error("its format is not recognised")]
    UnknownFormat,
    /// The file as a whole does not have the format.
    #[error("{0}")]
    Malformed(String),
    /// The input is a backup that fails verification.
    #[error("line {line}: {reason}")]
    Damaged {
        /// The line at which verification failed.
        line: u64,
        reason: String,
        /// The number of leading lines that checksums have verified.
        intact_lines: u64,
    },
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Open(error.into())
    }
}

/// Writes the entries of `source` to `out` as JSON lines. They must not be stored if the report has errors or
/// refusals.
///
/// # Errors
/// See [`Error`].
pub fn convert(
    source: Box<dyn Read + '_>,
    options: &ConvertOptions<'_>,
    out: &mut dyn Write,
) -> Result<ConversionReport, Error> {
    let (mut sample, mut source) = peek(envelope::unpack(source, &Identities::default())?, SAMPLE_BYTES)?;
    // "CSV (Macintosh)" in Excel ends lines with a lone CR.
    if !sample.contains(&b'\n') && sample.contains(&b'\r') {
        (sample, source) = peek(Box::new(CrToLf(source)), SAMPLE_BYTES)?;
    }
    let sample = String::from_utf8_lossy(&sample);
    let format = options.format.or_else(|| detect::format(&sample, options.file_name)).ok_or(Error::UnknownFormat)?;
    let source = BufReader::new(source);
    let mut collector = EntryCollector::new(options, out);
    if sample.trim().is_empty() && !options.intent.allows_empty {
        collector
            .refuse("it is empty, as after an export that failed; if that is intended, add --allow-empty".to_owned());
    }
    match format {
        ImportFormat::Lines => json::read_lines(source, &mut collector)?,
        ImportFormat::Json | ImportFormat::Etcd | ImportFormat::Consul => json::read_documents(source, &mut collector)?,
        ImportFormat::Env => dotenv::read(source, &mut collector)?,
        ImportFormat::Csv => table::read(source, &sample, &mut collector)?,
    }
    collector.finish()
}

struct CrToLf<R>(R);

impl<R: Read> Read for CrToLf<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        buffer[..count].iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        Ok(count)
    }
}
