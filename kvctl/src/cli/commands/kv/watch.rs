//! `kvctl kv watch`: its flags, and one line of output for each change.
//!
//! `data::keys::watch` follows the changes, and `data::keys::exec` implements `--exec` and `--write`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use formats::printed::{event_json, preview_value};
use kvclient::Event;
use kvnode_api::key_text;
use kvnode_api::types::ListItem;
use kvnode_api::value_text;

use super::key::{KeyEncoding, decode, encode};
use crate::data::keys;
use crate::data::keys::exec::WatchActions;
use crate::data::keys::watch::WatchedKeys;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;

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

pub(super) async fn run(session: &Session, watch: &WatchArgs) -> Result<Exit, CommandError> {
    let bytes = decode(watch.key.as_ref().unwrap_or(&watch.prefix).as_bytes(), watch.key_encoding)?;
    let target = if watch.key.is_some() { WatchedKeys::Key(&bytes) } else { WatchedKeys::Prefix(&bytes) };
    let script = watch.exec.as_deref();
    let file = watch.write.as_deref();
    if script.is_some() || file.is_some() {
        return keys::exec::run(session, target, &WatchActions { script, file, changes_only: watch.changes_only })
            .await;
    }
    let on_events = async |events: &[Event]| {
        print_events(session, watch.key_encoding, events)?;
        session.ui.stop_if_output_closed()
    };
    let with_current_values = !watch.changes_only;
    // The watch returns only with an error, so its success type has no value to match.
    match keys::watch::run(session, target, with_current_values, on_events).await? {}
}

fn print_events(session: &Session, encoding: KeyEncoding, events: &[Event]) -> Result<(), CommandError> {
    let mut lines = Vec::new();
    for event in events {
        let (name, item) = match event {
            Event::Put(item) => ("put", Some(item)),
            Event::Delete(item) => ("delete", Some(item)),
            Event::Reset => ("reset", None),
            Event::Complete => ("complete", None),
        };
        if session.is_machine_readable() {
            lines.push(event_json(name, item));
        } else if let Some(item) = item {
            lines.push(format_change(name, item, encoding)?);
        } else if *event == Event::Reset {
            session.ui.lines(&std::mem::take(&mut lines))?;
            session.ui.note(
                "some changes may have been missed; all current values follow, and keys that are not \
                listed no longer exist",
            );
        }
    }
    session.ui.lines(&lines)
}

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

    let value = value_text::decode(value).map_err(|error| unreadable(&error))?;
    Ok(format!("{event_name:<6}  {key}  {}", preview_value(&value)))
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
        let long = format!(r#""key":"a","value":"{}""#, value_text::encode(&[b'x'; 61]));
        check("put", &long, &format!("put     a  {}… (61 bytes)", "x".repeat(60)));
        check("delete", r#""key":"a""#, "delete  a");
        let expired = r#""key":"a","expires_at":"2026-01-31T13:30:00Z""#;
        check("delete", expired, "delete  a  (expired)");
    }
}
