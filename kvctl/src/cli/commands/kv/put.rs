//! `kvctl kv put`: stores a value given as an argument, from a file, or from standard input.
//!
//! It prints the durability receipt. After a lost response, a put with a condition or `--keep-ttl` is retried, and is
//! applied at most once. A plain put is not retried.

use std::ffi::OsString;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use kvclient::{PutOptions, Receipt};
use kvnode_api::key_text;
use serde::Serialize;

use super::RequestArgs;
use super::condition;
use super::key::KeyArgument;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Bounds the memory for reading a value. It is far above the server's limit, which the server reports itself.
const MAX_VALUE_BYTES: u64 = 64 * 1024 * 1024;

/// Store a value under a key.
#[derive(Debug, clap::Args)]
pub struct PutArgs {
    #[command(flatten)]
    pub key: KeyArgument,
    /// The value; `-` reads it from standard input. Put `--` before a value that looks like an option
    #[arg(required_unless_present = "file", conflicts_with = "file", allow_hyphen_values = true)]
    pub value: Option<OsString>,
    /// Read the value from this file
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Expire the value after this time [default: never]
    #[arg(long, value_name = "DURATION", value_parser = super::parse_ttl)]
    pub ttl: Option<Duration>,
    /// Keep the current expiry time; --ttl then applies only to a new key
    #[arg(long)]
    pub keep_ttl: bool,
    /// Content-Type to return when the value is read
    #[arg(long, value_name = "TYPE")]
    pub content_type: Option<String>,
    /// Write only if the key does not exist
    #[arg(long, conflicts_with = "if_match")]
    pub create: bool,
    /// Write only if the current value has this ETag; `*` matches any value
    #[arg(long, value_name = "ETAG")]
    pub if_match: Option<String>,
    /// Show what would be written without writing it
    #[arg(long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub carried: RequestArgs,
}

#[derive(Serialize)]
pub(super) struct WriteReceiptJson {
    key: String,
    created: bool,
    etag: String,
    replicas_acked: usize,
    replicas_total: usize,
    zones_acked: usize,
    epoch: u64,
}

impl WriteReceiptJson {
    pub(super) fn new(key: &[u8], receipt: Receipt) -> Self {
        Self {
            key: key_text::encode(key),
            created: receipt.created,
            etag: receipt.etag,
            replicas_acked: receipt.replicas_acked,
            replicas_total: receipt.replicas_total,
            zones_acked: receipt.zones_acked,
            epoch: receipt.epoch,
        }
    }

    /// The key, percent-encoded.
    pub(super) fn key(&self) -> &str {
        &self.key
    }

    /// Formats the acknowledgements, for example `3 of 3 replicas in 3 zones`.
    pub(super) fn receipt(&self) -> String {
        let zones = if self.zones_acked == 1 { "zone" } else { "zones" };
        format!("{} of {} replicas in {} {zones}", self.replicas_acked, self.replicas_total, self.zones_acked)
    }
}

pub(super) async fn run(session: &Session, put: &PutArgs) -> Result<Exit, CommandError> {
    let key = put.key.bytes()?;
    let value = read_value(put)?;
    if put.dry_run {
        session.ui.line(format!("would store {} bytes under {}", value.len(), key_text::encode(&key)))?;
        return Ok(Exit::Ok);
    }

    let request_flags = &put.carried;
    let options = PutOptions { options: request_flags.options(), content_type: put.content_type.clone(), ttl: put.ttl };
    let client = request_flags.client(session)?;
    let precondition = condition::from_flags(put.create, put.if_match.as_deref());
    let receipt = if put.keep_ttl {
        let outcome = client.put_keeping_ttl(&key, value, &options, precondition.as_ref()).await?;
        condition::require_receipt(outcome)?
    } else if let Some(precondition) = &precondition {
        let outcome = client.compare_and_set(&key, precondition, Some(value), &options).await?;
        condition::require_receipt(outcome)?
    } else {
        client.put(&key, value, &options).await?
    };

    let document = WriteReceiptJson::new(&key, receipt);
    if session.is_machine_readable() {
        session.ui.json(&document)?;
    } else {
        let what = if document.created { "created" } else { "replaced" };
        session.ui.note(format!("{what} {}: durable on {}", document.key, document.receipt()));
    }
    Ok(Exit::Ok)
}

fn read_value(put: &PutArgs) -> Result<Bytes, CommandError> {
    match (&put.file, &put.value) {
        (Some(path), _) => {
            let name = path.display().to_string();
            let file = std::fs::File::open(path)
                .map_err(|error| CommandError::failed(format!("cannot read {name}")).because(&error))?;
            read_bounded(file, &name)
        }
        (None, Some(value)) if value == "-" => read_bounded(std::io::stdin().lock(), "standard input"),
        (None, value) => Ok(Bytes::copy_from_slice(value.as_deref().unwrap_or_default().as_bytes())),
    }
}

/// Reads a value, and at most one byte beyond the size limit to detect excess. `name` names the source in errors.
fn read_bounded(source: impl Read, name: &str) -> Result<Bytes, CommandError> {
    let mut bytes = Vec::new();
    let read = source.take(MAX_VALUE_BYTES + 1).read_to_end(&mut bytes);
    read.map_err(|error| CommandError::failed(format!("cannot read {name}")).because(&error))?;
    if bytes.len() as u64 > MAX_VALUE_BYTES {
        return Err(
            CommandError::usage(format!("{name} is longer than {MAX_VALUE_BYTES} bytes")).hint("nothing was changed")
        );
    }
    Ok(bytes.into())
}
