//! Reads the text files that users name in a command, or in `cluster.yaml`.
//!
//! Unlike the errors of `state`, those here never advise another state directory.

use std::io;
use std::path::{Path, PathBuf};

use crate::error::CommandError;

/// Why a user's file cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("there is no {}", path.display())]
    Missing { path: PathBuf },
    #[error("cannot read {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
}

impl Error {
    /// Converts the error. `hint` says how to create the file, and is shown only if it is missing.
    pub(crate) fn hint_if_missing(self, hint: &str) -> CommandError {
        match self {
            Self::Missing { .. } => CommandError::from(self).hint(hint),
            Self::Unreadable { .. } => self.into(),
        }
    }
}

impl From<Error> for CommandError {
    fn from(error: Error) -> Self {
        Self::usage(error.to_string())
    }
}

/// Reads a text file of at most `max_bytes` bytes.
pub(crate) fn read(path: &Path, max_bytes: u64) -> Result<String, Error> {
    text_file::read(path, max_bytes).map_err(|cause| match cause.kind() {
        io::ErrorKind::NotFound => Error::Missing { path: path.to_owned() },
        _ => Error::Unreadable { path: path.to_owned(), cause },
    })
}
