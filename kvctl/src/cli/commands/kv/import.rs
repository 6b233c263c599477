//! The flags of `kvctl kv import`, which stores keys from an export, another store's export, `.env` or CSV.
//!
//! The work is done by `data::bulk::import`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use formats::import::ImportIntent;
use serde::Serialize;

use crate::cli::leased_keys::LeasedKeysArg;
use crate::data::bulk::import::{self, ImportOptions, ImportOutcome};
use crate::data::bulk::preview::{self, LoadPreview};
use crate::data::bulk::{self};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const HELP: &str = r#"In jsonl and json, an entry is {"key":"a%20b","value":"aGVsbG8="} or {"key":"port","value_text":"8080"}.
The key is percent-encoded, "value" is base64, and "value_text" is plain text. Optional fields, also as CSV columns:
content_type, content_encoding and expires_at (2030-01-31T12:00:00Z).

The whole file is checked before the first key is stored. If a key appears twice, its last entry wins.
The file may be compressed with gzip or zstd.

Examples:
  etcdctl get --prefix '' -w json | kvctl kv import -
  consul kv export | kvctl kv import -
  kvctl kv import .env --add-prefix config/shop/
  kvctl kv import settings.csv --overwrite --undo-file undo.jsonl"#;

/// Store keys from a file.
#[derive(Debug, clap::Args)]
#[command(after_help = HELP)]
pub struct ImportArgs {
    /// The file, or `-` for standard input
    #[arg(value_name = "FILE")]
    pub from: PathBuf,
    /// Also replace the values of existing keys
    #[arg(long)]
    pub overwrite: bool,
    /// First save the values that --overwrite replaces to this new backup file
    #[arg(long, value_name = "FILE", requires = "overwrite")]
    pub undo_file: Option<PathBuf>,
    /// Check the file, and count the keys that would be created, kept and overwritten; store nothing
    #[arg(long)]
    pub dry_run: bool,
    /// The file's format [default: detected]
    #[arg(long, value_enum)]
    pub format: Option<ImportFormatArg>,
    /// Encoding of "value" [default: base64 in JSON, text in CSV and .env]
    #[arg(long, value_enum, value_name = "ENCODING")]
    pub values: Option<ValueEncodingArg>,
    /// Treatment of keys that have a lease in etcd [default: refuse the file]
    #[arg(long, value_enum, value_name = "ACTION")]
    pub leased_keys: Option<LeasedKeysArg>,
    /// Accept a truncated backup or export, or an export of etcd that was cut off by --limit
    #[arg(long)]
    pub allow_partial: bool,
    /// Accept an empty file, or an export of etcd in which every value is empty
    #[arg(long)]
    pub allow_empty: bool,
    /// Accept a file that may be meant differently than kvctl reads it, such as one with unknown fields or ${NAME}
    #[arg(long)]
    pub allow_ambiguous: bool,
    /// Add this prefix to every key
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    pub add_prefix: OsString,
}

/// The formats of `--format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ImportFormatArg {
    /// One JSON object per line: an export or a backup
    Jsonl,
    /// A JSON array of the same objects
    Json,
    /// The output of etcdctl get -w json
    Etcd,
    /// The output of consul kv export
    Consul,
    /// NAME=value lines
    #[value(alias = "dotenv")]
    Env,
    /// A table with the columns key and value
    #[value(alias = "tsv")]
    Csv,
}

/// The encodings of `--values`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum ValueEncodingArg {
    /// Plain text
    Text,
    /// Standard base64
    Base64,
}

#[derive(Serialize)]
struct ImportPreviewJson {
    keys: u64,
    #[serde(flatten)]
    preview: Option<LoadPreview>,
}

pub(super) async fn run(session: &Session, import: &ImportArgs) -> Result<Exit, CommandError> {
    let options = ImportOptions {
        from: import.from.clone(),
        format: import.format.map(|format| match format {
            ImportFormatArg::Jsonl => formats::import::ImportFormat::Lines,
            ImportFormatArg::Json => formats::import::ImportFormat::Json,
            ImportFormatArg::Etcd => formats::import::ImportFormat::Etcd,
            ImportFormatArg::Consul => formats::import::ImportFormat::Consul,
            ImportFormatArg::Env => formats::import::ImportFormat::Env,
            ImportFormatArg::Csv => formats::import::ImportFormat::Csv,
        }),
        values: import.values.map(|values| match values {
            ValueEncodingArg::Text => formats::import::ValueEncoding::Text,
            ValueEncodingArg::Base64 => formats::import::ValueEncoding::Base64,
        }),
        add_prefix: import.add_prefix.as_bytes().to_vec(),
        intent: ImportIntent {
            leased_keys: import.leased_keys.map(Into::into),
            allows_partial: import.allow_partial,
            allows_empty: import.allow_empty,
            allows_ambiguous: import.allow_ambiguous,
        },
        overwrite: import.overwrite,
        dry_run: import.dry_run,
        undo_file: import.undo_file.clone(),
    };

    match import::run(session, &options).await? {
        ImportOutcome::Checked(keys, preview) if session.is_machine_readable() => {
            session.ui.json(&ImportPreviewJson { keys, preview })?;
        }
        ImportOutcome::Checked(keys, preview) => preview::print(session, keys, preview.as_ref(), "the file")?,
        ImportOutcome::Stored(counts) => return bulk::report_counts(session, &counts, import.overwrite),
    }
    Ok(Exit::Ok)
}
