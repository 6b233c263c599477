//! `kvctl kv export`: prints keys, values and metadata as JSON lines.
//!
//! `kvctl kv import` loads them into any cluster. Unlike `kvctl backup`, an export has no checksums and cannot resume.
//! Until it is complete, its output ends in the middle of a line, so that an import can detect a failed export.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use kvclient::{Form, ListQuery};

use super::key::{KeyEncoding, PrefixFlag, decode};
use crate::data::bulk::{self, PageCursor};
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

const LINE_END: &[u8] = b"}\n";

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
    let prefix = decode(export.prefix_flag.or_positional(&export.prefix)?.as_bytes(), export.key_encoding)?;
    let query = ListQuery { prefix, form: Some(Form::Records), ..ListQuery::default() };
    // The export includes the saved versions of Terraform states. `kv delete --prefix` deletes them too, so they would
    // otherwise be lost when keys are moved.
    let client = bulk::client(session)?.listing_history(true);
    let mut pages = PageCursor::new(client, query);

    let mut text = Vec::new();
    while let Some(page) = pages.next_lines().await? {
        formats::export::append_page(page, &mut text)?;

        debug_assert!(text.is_empty() || text.ends_with(LINE_END));
        let withheld = text.len().saturating_sub(LINE_END.len());
        session.ui.bytes(text.drain(..withheld).as_slice())?;
        session.ui.stop_if_output_closed()?;
    }
    session.ui.bytes(&text)?;
    Ok(Exit::Ok)
}
