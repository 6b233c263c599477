//! `kvctl kv get`: the raw bytes of a value, to standard output or a file.
//!
//! Nothing is added, not even a newline, unless the output is a terminal. A terminal gets sanitised text, so that a
//! stored value cannot inject control sequences.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvnode_api::key_text;
use serde::Serialize;

use super::RequestArgs;
use super::key::KeyArgument;
use crate::data::keys::output_file;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Write the value of a key to standard output or a file.
#[derive(Debug, clap::Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub key: KeyArgument,
    /// Write the value to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub carried: RequestArgs,
}

#[derive(Serialize)]
struct GetJson {
    key: String,
    value: String,
    etag: String,
    content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_encoding: Option<String>,
    /// Absent if the value never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at: Option<String>,
    epoch: u64,
}

pub(super) async fn run(session: &Session, get: &GetArgs) -> Result<Exit, CommandError> {
    let key = get.key.bytes()?;
    let request_flags = &get.carried;
    let client = request_flags.client(session)?;
    let response = client.get(&key, request_flags.options()).await;
    // Exit code 1 means that the key is missing, so a failed read must not use it.
    let Some(found) = response.map_err(|error| CommandError::from(error).or_undetermined())? else {
        return Err(CommandError::failed(format!("there is no key {}", key_text::encode(&key))));
    };

    if let Some(file) = &get.file {
        return output_file::write(file, &found.value)
            .map(|()| Exit::Ok)
            .map_err(|error| CommandError::failed(format!("cannot write {}", file.display())).because(&error));
    }

    if session.is_machine_readable() {
        session.ui.json(&GetJson {
            key: key_text::encode(&key),
            value: STANDARD.encode(&found.value),
            etag: found.etag,
            content_type: found.content_type,
            content_encoding: found.content_encoding,
            expires_at: found.expires_at,
            epoch: found.epoch,
        })?;
    } else {
        session.ui.value(&found.value)?;
        // Scripts get only the value, without the note.
        if session.settings.terminal
            && let Some(expiry) = found.expires_at
        {
            session.ui.note(format!("expires at {expiry}"));
        }
    }
    Ok(Exit::Ok)
}
