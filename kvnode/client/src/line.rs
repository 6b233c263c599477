//! The JSON Lines format of exports and backups: one key per line, with its value and metadata.
//!
//! Keys are percent-encoded and values are base64, as in the API, so they go into requests unchanged. A line is ASCII
//! whatever was stored. Fields added by a later release are skipped and reported. Files have millions of lines, so
//! nothing here is generic or async: that way it is compiled with this crate's optimisation level.

use std::collections::BTreeMap;

use kvnode_api::value_text;
use protocol::key::Key;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use kvnode_api::key_text;
use kvnode_api::record_line::RecordLine;
use kvnode_api::types::{ListItem, times};

/// Extra fields of listings that hold no stored data, and are skipped without a report.
const IGNORED_FIELDS: [&str; 3] = ["text", "etag", "size"];

/// A key with its value and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Line {
    /// The key, percent-encoded.
    pub key: String,
    /// The value, in base64.
    pub value: String,
    /// Stored Content-Type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Stored Content-Encoding.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<String>,
    /// The expiry time in RFC 3339, or `None` if the value never expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

/// A line as parsed from a file, before validation.
#[derive(Deserialize)]
struct Written {
    key: String,
    value: String,
    #[serde(default)]
    content_type: Option<String>,
    #[serde(default)]
    content_encoding: Option<String>,
    #[serde(default)]
    expires_at: Option<String>,
    #[serde(flatten)]
    others: BTreeMap<String, IgnoredAny>,
}

/// The reason that a line is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// The line is not JSON, or a field is missing or has the wrong type.
    #[error("{reason}")]
    Form {
        /// The JSON parser's error message, with the column.
        reason: String,
    },
    /// The key is invalid.
    #[error("the key: {reason}")]
    Key {
        /// The reason that the key is invalid.
        reason: String,
    },
    /// The value is not base64.
    #[error("the value is not base64: {reason}")]
    Value {
        /// The base64 decoder's error message.
        reason: String,
    },
    /// `expires_at` is not a valid timestamp.
    #[error("expires_at is not a timestamp such as 2030-01-31T12:00:00Z")]
    Expiry,
}

#[doc(hidden)]
impl From<RecordLine<'_>> for Line {
    fn from(RecordLine { key, value, content_type, content_encoding, expires_at }: RecordLine<'_>) -> Self {
        let (content_type, content_encoding) = (content_type.map(Into::into), content_encoding.map(Into::into));
        Self { key: key.into(), value: value.into(), content_type, content_encoding, expires_at }
    }
}

impl Line {
    /// Converts a listed item. Returns `None` if it was listed without its value.
    #[must_use]
    pub fn of(item: ListItem) -> Option<Self> {
        let ListItem { key, value, content_type, content_encoding, expires_at, .. } = item;
        Some(Self { key, value: value?, content_type, content_encoding, expires_at })
    }

    /// Appends the line and a newline to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        serde_json::to_writer(&mut *out, self).expect("invariant: serializing strings into a vector cannot fail");
        out.push(b'\n');
    }

    /// Like [`Line::write`], and adds the value's size, which shows an import that `value` really is base64.
    pub fn write_with_size(&self, out: &mut Vec<u8>) {
        #[derive(Serialize)]
        struct SizedLine<'a> {
            #[serde(flatten)]
            line: &'a Line,
            size: usize,
        }

        let size = self.value.trim_end_matches('=').len() * 3 / 4;
        let line = SizedLine { line: self, size };
        serde_json::to_writer(&mut *out, &line).expect("invariant: serializing strings into a vector cannot fail");
        out.push(b'\n');
    }

    /// Parses a line and validates it as far as possible without a cluster. Also returns the names of unknown fields.
    pub fn read(line: &[u8]) -> Result<(Self, Vec<String>), LineError> {
        // The parser sees only this line, so the "line 1" in its messages would be wrong for the file.
        let form_error =
            |error: serde_json::Error| LineError::Form { reason: error.to_string().replace(" line 1", "") };
        let Written { key, value, content_type, content_encoding, expires_at, others } =
            serde_json::from_slice(line).map_err(form_error)?;

        let bytes = key_text::decode(key.as_bytes()).map_err(|error| LineError::Key { reason: error.to_string() })?;
        Key::parse(bytes.into_owned()).map_err(|error| LineError::Key { reason: error.to_string() })?;
        value_text::decode(&value).map_err(|error| LineError::Value { reason: error.to_string() })?;
        if expires_at.as_deref().is_some_and(|text| times::parse_moment(text).is_none()) {
            return Err(LineError::Expiry);
        }
        let unknown_fields = others.into_keys().filter(|name| !IGNORED_FIELDS.contains(&name.as_str())).collect();
        Ok((Self { key, value, content_type, content_encoding, expires_at }, unknown_fields))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_record_round_trips_as_one_ascii_line(
            key in proptest::collection::vec(any::<u8>(), 1..40),
            value: Vec<u8>,
            content_type in proptest::option::of("[ -~]{1,20}"),
            expiry in proptest::option::of(0u64..4_000_000_000_000_000),
        ) {
            let line = Line {
                key: key_text::encode(&key),
                value: value_text::encode(&value),
                content_encoding: content_type.clone(),
                content_type,
                expires_at: expiry.and_then(times::moment),
            };
            let mut text = Vec::new();
            line.write(&mut text);
            prop_assert!(text.is_ascii() && text.iter().filter(|byte| **byte == b'\n').count() == 1);
            prop_assert_eq!(Line::read(&text), Ok((line, Vec::new())));
        }
    }

    #[test]
    fn read_reports_unknown_fields_and_invalid_lines() {
        fn check(line: &str, expected: Result<&[&str], &str>) {
            let read = Line::read(line.as_bytes()).map(|(_, skipped)| skipped).map_err(|error| error.to_string());
            let expected = expected.map(|names| names.iter().map(ToString::to_string).collect::<Vec<_>>());
            assert_eq!(read, expected.map_err(str::to_owned), "{line}");
        }
        // The output of `kvctl kv list --values -o jsonl`, including that of release 0.1.0.
        check(r#"{"key":"a","text":"a","etag":"\"1-a-0\"","value":"aGk="}"#, Ok(&[]));
        check(r#"{"key":"a","value":"","content_type":null,"ttl":"60s"}"#, Ok(&["ttl"]));
        check(r#"{"key":"a"}"#, Err("missing field `value` at column 11"));
        check("nonsense", Err("expected ident at column 2"));
        check(
            r#"{"key":"%4","value":""}"#,
            Err("the key: '%' at position 0 is not followed by two hexadecimal digits"),
        );
        check(r#"{"key":"","value":""}"#, Err("the key: a key has 1 to 1024 bytes, this has 0"));
        check(r#"{"key":"a","value":"?"}"#, Err("the value is not base64: Invalid symbol 63, offset 0."));
        check(
            r#"{"key":"a","value":"","expires_at":"soon"}"#,
            Err("expires_at is not a timestamp such as 2030-01-31T12:00:00Z"),
        );
    }
}
