//! Writes YAML lines with their comments aligned in one column.
//!
//! It knows only the keys that all providers write alike, and validates nothing.

use crate::topology::ApiCertificateSpec;

/// The width to which a line is padded before its comment.
const COMMENT_COLUMN: usize = 34;

/// Builds YAML text line by line.
pub(super) struct YamlWriter(String);

impl YamlWriter {
    pub(super) fn new(heading: &str) -> Self {
        Self(format!("{heading}\n"))
    }

    pub(super) fn finish(self) -> String {
        self.0
    }

    pub(super) fn line(&mut self, content: &str, comment: &str) {
        self.0.push_str(&match comment {
            "" => format!("{content}\n"),
            comment => format!("{content:<COMMENT_COLUMN$}  # {comment}\n"),
        });
    }

    /// Writes the certificate settings that are set.
    pub(super) fn certificates(&mut self, days: Option<u16>, api: Option<&ApiCertificateSpec>) {
        if let Some(days) = days {
            self.line(&format!("certificate_days: {days}"), "lifetime of new certificates");
        }
        if let Some(ApiCertificateSpec { cert_file, key_file }) = api {
            self.line("api_certificate:", "shown to clients that connect by one of its names");
            self.line(&format!("  cert_file: {}", quote_yaml(cert_file)), "");
            self.line(&format!("  key_file: {}", quote_yaml(key_file)), "");
        }
    }

    /// Like [`Self::optional`], for a flag or a number, which needs no quotes.
    pub(super) fn optional_unquoted(
        &mut self,
        key: &str,
        value: Option<impl std::fmt::Display>,
        example: &str,
        comment: &str,
    ) {
        match value {
            Some(value) => self.line(&format!("{key}: {value}"), comment),
            None => self.line(&format!("# {key}: {example}"), comment),
        }
    }

    /// Writes an optional key. An unset key is written as a commented-out example.
    pub(super) fn optional(&mut self, key: &str, value: Option<&str>, example: &str, comment: &str) {
        match value {
            Some(value) => self.line(&format!("{key}: {}", quote_yaml(value)), comment),
            None => self.line(&format!("# {key}: {}", quote_yaml(example)), comment),
        }
    }
}

/// Quotes a string as JSON, which is also valid YAML.
pub(super) fn quote_yaml(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
