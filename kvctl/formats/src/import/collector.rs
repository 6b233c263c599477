//! Validates the entries of every format in the same way, writes the valid ones, and keeps the errors and refusals.
//!
//! Keys are written in one canonical encoding, so that `a/b` and `a%2Fb` are recognised as duplicates.
//! Errors and refusals are bounded. Nothing is only a warning: a file is either stored as it was meant, or refused.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Write};

use kvclient::line::Line;
use kvnode_api::key_text;
use kvnode_api::types::times;
use kvnode_api::value_text;
use protocol::key::Key;
use serde_json::Value;

use super::{ConversionReport, ConvertOptions, Error};

/// Maximum number of errors, and of reasons for a refusal, that are reported.
const MAX_REPORTED: usize = 20;
/// Maximum number of characters of a field name that a message quotes.
const MAX_FIELD_NAME_CHARS: usize = 40;
/// Other names for the optional fields, without case and separators, and what to write instead.
const MISNAMED_FIELDS: [(&[&str], &str); 3] = [
    (&["ttl", "expires", "expiry", "expiration", "expiresat", "expireat"], "a timestamp in expires_at"),
    (&["contenttype"], "content_type"),
    (&["contentencoding"], "content_encoding"),
];
/// Fields that describe an entry to people, without case and separators. Any other unknown field may be a setting.
const DESCRIPTIVE_FIELDS: &str = "author comment comments created createdat createdby description id index modified \
    modifiedat note notes number owner remark remarks row updated updatedat updatedby";
/// By convention, a field of JSON that begins with one of these is a comment.
const COMMENT_MARKS: [&str; 2] = ["//", "#"];
/// Some readers end a line at a lone CR, and others keep it in the value.
pub(super) const STRAY_CR: &str =
    "there is a carriage return inside the line; use one kind of line ending, or quote the value";

/// The position of an entry in the input, counted from 1.
#[derive(Debug, Clone, Copy)]
pub(super) enum InputPosition {
    Line(u64),
    Entry(u64),
}

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Line(number) => write!(f, "line {number}"),
            Self::Entry(number) => write!(f, "entry {number}"),
        }
    }
}

/// A key and its value, both decoded.
#[derive(Debug, Default)]
pub(super) struct ImportEntry {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) content_type: Option<String>,
    pub(super) content_encoding: Option<String>,
    pub(super) expires_at: Option<String>,
}

pub(super) struct EntryCollector<'a> {
    pub(super) options: &'a ConvertOptions<'a>,
    out: &'a mut dyn Write,
    /// Kept for the end, because a parser's callback cannot return it.
    write_error: Option<io::Error>,
    report: ConversionReport,
    last_key: Vec<u8>,
    /// The first position and the count of each kind of ambiguity.
    ambiguities: BTreeMap<String, (InputPosition, u64)>,
}

impl<'a> EntryCollector<'a> {
    pub(super) fn new(options: &'a ConvertOptions<'a>, out: &'a mut dyn Write) -> Self {
        Self {
            options,
            out,
            write_error: None,
            report: ConversionReport::default(),
            last_key: Vec::new(),
            ambiguities: BTreeMap::new(),
        }
    }

    /// Records an entry, or the parse error at this position.
    pub(super) fn record(&mut self, place: InputPosition, entry: Result<ImportEntry, String>) {
        if let Err(reason) = entry.and_then(|entry| self.write(entry)) {
            self.report.invalid += 1;
            if self.report.errors.len() < MAX_REPORTED {
                self.report.errors.push(format!("{place}: {reason}"));
            }
        }
    }

    fn write(&mut self, entry: ImportEntry) -> Result<(), String> {
        let ImportEntry { key, value, content_type, content_encoding, expires_at } = entry;
        if key.is_empty() {
            return Err("the key is empty".to_owned());
        }
        let key = [self.options.add_prefix, &key].concat();
        Key::parse(key.clone()).map_err(|error| format!("the key: {error}"))?;
        if expires_at.as_deref().is_some_and(|text| times::parse_moment(text).is_none()) {
            return Err("expires_at is not a timestamp such as 2030-01-31T12:00:00Z".to_owned());
        }

        let encoded = key_text::encode(&key);
        let value = value_text::encode(&value);
        let mut text = Vec::new();
        Line { key: encoded, value, content_type, content_encoding, expires_at }.write(&mut text);
        if text.len() > kvnode_api::limits::MAX_BATCH_BYTES {
            return Err("the value is too large; a cluster stores at most 1 MiB".to_owned());
        }

        // A failed write is not the entry's fault, so `finish` reports it once for the whole import.
        if self.write_error.is_none() {
            self.write_error = self.out.write_all(&text).err();
        }
        self.report.selection.add(&key);
        self.report.is_unsorted |= key <= self.last_key;
        self.last_key = key;
        Ok(())
    }

    /// Refuses the file, unless the user accepts kvctl's `reading` of an entry that may be meant differently.
    pub(super) fn refuse_ambiguous(&mut self, place: InputPosition, reading: &str) {
        if self.options.intent.allows_ambiguous {
            return;
        }
        if let Some((_, count)) = self.ambiguities.get_mut(reading) {
            *count += 1;
        } else if self.ambiguities.len() < MAX_REPORTED {
            self.ambiguities.insert(reading.to_owned(), (place, 1));
        }
    }

    /// Refuses the whole file.
    pub(super) fn refuse(&mut self, reason: String) {
        if self.report.refusals.len() < MAX_REPORTED && !self.report.refusals.contains(&reason) {
            self.report.refusals.push(reason);
        }
    }

    /// Refuses a file that is incomplete for this reason, unless the user expects that.
    pub(super) fn refuse_partial(&mut self, reason: &str) {
        if !self.options.intent.allows_partial {
            self.refuse(format!("{reason}; to import what it has, add --allow-partial"));
        }
    }

    /// Handles a field that has a value, which the import would not store.
    pub(super) fn unknown_field(&mut self, place: InputPosition, name: &str) {
        let letters = name.to_ascii_lowercase().replace(['_', '-', ' '], "");
        let is_descriptive = DESCRIPTIVE_FIELDS.split(' ').any(|field| field == letters);
        if is_descriptive || COMMENT_MARKS.iter().any(|mark| name.starts_with(mark)) {
            return;
        }

        let name: String = name.chars().take(MAX_FIELD_NAME_CHARS).collect();
        match MISNAMED_FIELDS.iter().find(|(spellings, _)| spellings.contains(&letters.as_str())) {
            Some((_, known)) => {
                self.refuse(format!("the field {name:?} would be ignored; remove it, or write {known}"));
            }
            None => self.refuse_ambiguous(place, &format!("the unknown field {name:?} would be ignored")),
        }
    }

    pub(super) fn finish(mut self) -> Result<ConversionReport, Error> {
        if let Some(error) = self.write_error.or_else(|| self.out.flush().err()) {
            return Err(Error::Write(error));
        }
        for (reading, (place, count)) in &self.ambiguities {
            let more = if *count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            self.report.refusals.push(format!("{place}{more}: {reading}"));
        }
        if !self.ambiguities.is_empty() {
            self.report.refusals.push("correct the file, or accept this reading with --allow-ambiguous".to_owned());
        }
        Ok(self.report)
    }
}

/// Decodes the base64 text of the field or column `name`.
pub(super) fn decode_base64(name: &str, text: &str) -> Result<Vec<u8>, String> {
    value_text::decode(text).map_err(|_| format!("the {name} is not base64"))
}

/// Decodes a value of a format whose default is plain text.
pub(super) fn decode_text_value(options: &ConvertOptions<'_>, text: &str) -> Result<Vec<u8>, String> {
    if options.values == Some(super::ValueEncoding::Base64) { decode_base64("value", text) } else { Ok(text.into()) }
}

pub(super) fn decode_utf8(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| "this is not UTF-8; save the file as UTF-8".to_owned())
}

/// The fields of a JSON object.
pub(super) type Fields = serde_json::Map<String, Value>;

/// Removes a field that is a string, null or absent.
pub(super) fn take_string(fields: &mut Fields, name: &str) -> Result<Option<String>, String> {
    match fields.remove(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) => Ok(Some(text)),
        Some(_) => Err(format!("\"{name}\" must be a string; put it in quotes")),
    }
}
