//! `kvctl kv export`: prints keys, values and metadata as JSON lines.
//!
//! `kvctl kv import` loads them into any cluster. Unlike `kvctl backup`, an export has no checksums and cannot resume.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use kvclient::line::Line;
use kvclient::{Form, ListQuery};

use super::key::{KeyEncoding, PrefixFlag, decode};
use crate::data::bulk::{self, PageCursor};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Export keys, values and metadata as JSON lines.
#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// Export only keys with this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    #[command(flatten)]
    prefix_flag: PrefixFlag,
    /// Encoding of the prefix argument
    #[arg(long, value_enum, default_value_t)]
    pub key_encoding: KeyEncoding,
}

pub(super) async fn run(session: &Session, export: &ExportArgs) -> Result<Exit, CommandError> {
    let prefix = decode(export.prefix_flag.or(&export.prefix)?.as_bytes(), export.key_encoding)?;
    let query = ListQuery { prefix, form: Some(Form::Records), ..ListQuery::default() };
    // `kv delete --prefix` removes the saved versions of Terraform states, so moving keys must carry them along.
    let mut pages = PageCursor::new(bulk::client(session)?.listing_history(true), query);

    let mut text = Vec::new();
    while let Some(items) = pages.next().await? {
        text.clear();
        for line in items.into_iter().map(Line::of) {
            line.ok_or_else(|| CommandError::failed("a node listed a key without its value"))?.write(&mut text);
        }
        session.ui.bytes(&text)?;
        session.ui.stop_if_output_closed()?;
    }
    Ok(Exit::Ok)
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::ExportArgs as Export;
