//! One key with its value and metadata as a line of JSON, as backups, exports and pages of lines have it.
//!
//! The fields borrow from the text, because a backup has millions of lines. For the same reason the functions are not
//! generic: they are compiled in this crate, which release builds optimise.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// The media type of a listing whose body is one line for each key.
pub const MEDIA_TYPE: &str = "application/jsonl";

#[derive(Debug, Serialize, Deserialize)]
pub struct RecordLine<'a> {
    /// Percent-encoded.
    #[serde(borrow)]
    pub key: Cow<'a, str>,
    /// In base64.
    #[serde(borrow)]
    pub value: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_encoding: Option<Cow<'a, str>>,
    /// In RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<String>,
}

impl<'a> RecordLine<'a> {
    /// Parses a line, without checking the encodings of its fields.
    pub fn parse(line: &'a [u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(line)
    }
}
