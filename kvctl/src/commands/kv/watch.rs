//! `kvctl kv watch`: its flags, and one line of output for each change.
//!
//! `data::keys::watch` follows the changes, and `data::keys::exec` implements `--exec` and `--write`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kvclient::Event;
use kvnode_api::key_text;
use kvnode_api::types::ListItem;
use serde::Serialize;

use super::key::{KeyEncoding, decode, encode};
use crate::data::keys;
use crate::data::keys::exec::WatchActions;
use crate::data::keys::watch::WatchedKeys;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

/// Maximum number of characters of a value in text output.
const MAX_PREVIEW_CHARS: usize = 60;

/// Stream changes.
#[derive(Debug, clap::Args)]
pub struct WatchArgs {
    /// Watch exactly this key
    #[arg(conflicts_with = "prefix")]
    pub key: Option<OsString>,
    /// Run this shell command for each change, with the value on standard input and with KVCTL_EVENT, KVCTL_KEY and
    /// KVCTL_ETAG set
    #[arg(long, value_name = "COMMAND")]
    pub exec: Option<OsString>,
    /// Keep the key's value in this file, replacing it atomically; --exec then runs only when the file has changed
    #[arg(long, value_name = "FILE", requires = "key", conflicts_with_all = ["prefix", "changes_only"])]
    pub write: Option<PathBuf>,
    /// Watch only keys with this prefix
    #[arg(long, default_value = "", hide_default_value = true)]
    pub prefix: OsString,
    /// Skip the current values and print only later changes
    #[arg(long)]
    pub changes_only: bool,
    /// Encoding of keys in arguments and output
    #[arg(long, value_enum, default_value_t)]
    pub key_encoding: KeyEncoding,
}

/// An event as a line of JSON.
#[derive(Serialize)]
struct WatchEventJson<'a> {
    event: &'static str,
    #[serde(flatten)]
    item: Option<&'a ListItem>,
}

pub(super) async fn run(session: &Session, watch: &WatchArgs) -> Result<Exit, CommandError> {
    let bytes = decode(watch.key.as_ref().unwrap_or(&watch.prefix).as_bytes(), watch.key_encoding)?;
    let target = if watch.key.is_some() { WatchedKeys::Key(&bytes) } else { WatchedKeys::Prefix(&bytes) };
    let script = watch.exec.as_deref();
    let file = watch.write.as_deref();
    if script.is_some() || file.is_some() {
        return keys::exec::run(session, target, &WatchActions { script, file, changes_only: watch.changes_only })
            .await;
    }
    let on_event = async |event: &Event| {
        print_event(session, watch.key_encoding, event)?;
        session.ui.stop_if_output_closed()
    };
    let with_current_values = !watch.changes_only;
    // The watch returns only with an error, so its success type has no value to match.
    match keys::watch::run(session, target, with_current_values, on_event).await? {}
}

fn print_event(session: &Session, encoding: KeyEncoding, event: &Event) -> Result<(), CommandError> {
    let (name, item) = match event {
        Event::Put(item) => ("put", Some(item)),
        Event::Delete(item) => ("delete", Some(item)),
        Event::Reset => ("reset", None),
        Event::Complete => ("complete", None),
    };
    if session.is_machine_readable() {
        return session.ui.json_line(&WatchEventJson { event: name, item });
    }
    match item {
        Some(item) => session.ui.line(format_change(name, item, encoding)?),
        None if *event == Event::Reset => {
            session.ui.note(
                "some changes may have been missed; all current values follow, and keys that are not \
                listed no longer exist",
            );
            Ok(())
        }
        None => Ok(()),
    }
}

/// Formats a change, showing the start of a text value or the size of a binary one.
fn format_change(event_name: &str, item: &ListItem, encoding: KeyEncoding) -> Result<String, CommandError> {
    let unreadable = |error: &dyn std::error::Error| {
        CommandError::failed("the server sent a change that cannot be read").because(error)
    };
    let key = key_text::decode(item.key.as_bytes()).map_err(|error| unreadable(&error))?;
    // A key that `encoding` cannot represent stays percent-encoded, as the server sent it.
    let key = encode(&key, encoding).unwrap_or_else(|| item.key.clone());
    let Some(value) = &item.value else {
        // A change without a value is a deletion. It carries an expiry time only if the TTL caused it.
        let why = if item.expires_at.is_some() { "  (expired)" } else { "" };
        return Ok(format!("{event_name:<6}  {key}{why}"));
    };

    let value = STANDARD.decode(value).map_err(|error| unreadable(&error))?;
    Ok(format!("{event_name:<6}  {key}  {}", preview_value(&value)))
}

fn preview_value(value: &[u8]) -> String {
    let printable = std::str::from_utf8(value).ok().filter(|text| !text.chars().any(infra::terminal::is_unsafe_char));
    let Some(text) = printable else { return format!("({} bytes)", value.len()) };
    match text.char_indices().nth(MAX_PREVIEW_CHARS) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], value.len()),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_any_value_on_one_line() {
        fn check(name: &str, fields: &str, expected: &str) {
            let item: ListItem = serde_json::from_str(&format!(r#"{{"etag":"",{fields}}}"#)).expect("an item");
            assert_eq!(format_change(name, &item, KeyEncoding::Text).expect("readable"), expected);
        }
        check("put", r#""key":"a%20b","value":"aGk=""#, "put     a b  hi");
        check("put", r#""key":"%FF","value":"/w==""#, "put     %FF  (1 bytes)");
        check("put", r#""key":"a","value":"YQpi""#, "put     a  (3 bytes)");
        let long = format!(r#""key":"a","value":"{}""#, STANDARD.encode("x".repeat(61)));
        check("put", &long, &format!("put     a  {}… (61 bytes)", "x".repeat(60)));
        check("delete", r#""key":"a""#, "delete  a");
        let expired = r#""key":"a","expires_at":"2026-01-31T13:30:00Z""#;
        check("delete", expired, "delete  a  (expired)");
    }
}
