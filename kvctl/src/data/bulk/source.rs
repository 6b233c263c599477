//! Opens the input of an import or a restore, and makes temporary files.
//!
//! A restore reads its input twice, once to verify it and once to store it, so a stream is copied to a temporary file.
//! Such a file has no name, and disappears however the process ends.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::error::CommandError;
use crate::session::Session;

pub(super) fn read_error(path: &Path, error: &dyn std::error::Error) -> CommandError {
    CommandError::failed(format!("cannot read {}", path.display())).because(error)
}

/// Opens a file to read it once; `-` is standard input.
pub(super) fn open_stream(path: &Path) -> Result<Box<dyn Read>, CommandError> {
    if path.as_os_str() == "-" {
        return Ok(Box::new(io::stdin().lock()));
    }
    Ok(Box::new(File::open(path).map_err(|error| read_error(path, &error))?))
}

/// Opens a file to read it more than once; `-` is standard input.
pub(crate) fn open_seekable(session: &Session, path: &Path) -> Result<File, CommandError> {
    if path.as_os_str() != "-" && path.is_file() {
        return File::open(path).map_err(|error| read_error(path, &error));
    }
    let mut source = open_stream(path)?;
    let mut file = temp_file(session)?;
    io::copy(&mut source, &mut file).and_then(|_| file.rewind()).map_err(|error| {
        CommandError::failed(format!("cannot copy {} to a temporary file", path.display())).because(&error)
    })?;
    Ok(file)
}

/// Creates an empty private file. Prefers the state directory, because the system's temporary one is often in memory.
pub(crate) fn temp_file(session: &Session) -> Result<File, CommandError> {
    let system = std::env::temp_dir();
    unnamed_file(&session.settings.state_dir).or_else(|_| unnamed_file(&system)).map_err(|error| {
        CommandError::failed(format!("cannot create a temporary file in {}", system.display()))
            .because(&error)
            .hint("set TMPDIR to a writable directory")
    })
}

pub(super) fn unnamed_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!(".kvctl-{}", hex::encode(rand::random::<[u8; 8]>())));
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(&path).map(|()| file)
}

pub(super) fn temp_file_error(error: &io::Error) -> CommandError {
    CommandError::failed("cannot use a temporary file")
        .because(error)
        .hint("check the free space in the state directory and in TMPDIR")
}
