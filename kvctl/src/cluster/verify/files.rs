//! Reads and writes the files of `verify`.
//!
//! Errors name the file.

use std::path::Path;

use certificates::write_private;

use crate::error::CommandError;
use crate::state::read_bounded;

/// Reads a text file of at most `max_bytes` bytes.
///
/// # Errors
/// The file is missing, too large or not text.
pub(super) fn read(path: &Path, max_bytes: usize) -> Result<String, CommandError> {
    let bytes = read_bounded(path, max_bytes as u64)?;
    let bytes = bytes.ok_or_else(|| CommandError::usage(format!("there is no {}", path.display())))?;
    text_file::decode_utf8(bytes)
        .map_err(|error| CommandError::usage(format!("cannot read {}", path.display())).because(&error))
}

/// Writes a file that others cannot read.
///
/// # Errors
/// The file cannot be written.
pub(super) fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    write_private(path, text.as_bytes())
        .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))
}
