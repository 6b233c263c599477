//! Prints machine-readable output: one JSON document, or one per line.
//!
//! A command prints exactly one document in `json` mode, and one per item in `jsonl` mode.

use serde::Serialize;

use super::Ui;
use crate::error::CommandError;

impl Ui {
    /// Writes one document, indented.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn json<T: Serialize>(&self, document: &T) -> Result<(), CommandError> {
        self.line(serde_json::to_string_pretty(document).map_err(|error| serialization_error(&error))?)
    }

    /// Writes one document on one line.
    ///
    /// # Errors
    /// See [`Ui::line`].
    pub(crate) fn json_line<T: Serialize>(&self, document: &T) -> Result<(), CommandError> {
        self.line(serde_json::to_string(document).map_err(|error| serialization_error(&error))?)
    }
}

fn serialization_error(error: &serde_json::Error) -> CommandError {
    CommandError::failed("cannot encode the output as JSON").because(error)
}
