//! The text that `kvctl kv list` and `kvctl kv watch` print for each key.
//!
//! These functions read every byte of a listing. None is generic, so that they are compiled in this optimised crate.

use kvnode_api::types::{CommonPrefix, ListItem};
use serde::Serialize;
use text_file::terminal::is_unsafe_char;

/// The number of characters of a value that a preview shows.
const MAX_PREVIEW_CHARS: usize = 60;

/// Returns a key as text, if it is printable on one line.
#[must_use]
pub fn plain_key(key: &[u8]) -> Option<&str> {
    str::from_utf8(key).ok().filter(|text| is_printable_ascii(key) || !text.chars().any(char::is_control))
}

/// Returns the start of a text value, or only the size of a binary one.
#[must_use]
pub fn preview_value(value: &[u8]) -> String {
    let printable =
        str::from_utf8(value).ok().filter(|text| is_printable_ascii(value) || !text.contains(is_unsafe_char));
    let Some(text) = printable else { return format!("({} bytes)", value.len()) };
    match text.char_indices().nth(MAX_PREVIEW_CHARS) {
        Some((end, _)) => format!("{}… ({} bytes)", &text[..end], value.len()),
        None => text.to_owned(),
    }
}

fn is_printable_ascii(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| (b' '..=b'~').contains(byte))
}

/// Returns a listed key as one line of JSON.
#[must_use]
pub fn item_json(item: &ListItem) -> String {
    serde_json::to_string(item).expect("invariant: text and numbers serialize")
}

/// Returns a common prefix as one line of JSON.
#[must_use]
pub fn prefix_json(prefix: &CommonPrefix) -> String {
    serde_json::to_string(prefix).expect("invariant: text serializes")
}

/// Returns an event of a watch as one line of JSON.
#[must_use]
pub fn event_json(event: &str, item: Option<&ListItem>) -> String {
    #[derive(Serialize)]
    struct WatchEvent<'a> {
        event: &'a str,
        #[serde(flatten)]
        item: Option<&'a ListItem>,
    }

    serde_json::to_string(&WatchEvent { event, item }).expect("invariant: text and numbers serialize")
}
