//! Writes the files of `verify`.
//!
//! Errors name the file.

use std::path::Path;

use certificates::write_private;

use crate::error::CommandError;

/// Writes a file that others cannot read.
///
/// # Errors
/// The file cannot be written.
pub(super) fn write(path: &Path, text: &str) -> Result<(), CommandError> {
    write_private(path, text.as_bytes())
        .map_err(|error| CommandError::failed(format!("cannot write {}", path.display())).because(&error))
}
