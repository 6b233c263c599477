//! The file of `kv watch --write`, which is replaced whenever it differs from the key's value.
//!
//! A marker beside it exists from before a replacement until the command has succeeded. Without that, a watch that
//! was interrupted between the two would find the file current at its next start, and never run the command.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::output_file;
use crate::error::CommandError;

pub(super) struct WatchedFile<'a> {
    pub(super) path: &'a Path,
    /// `None` if the watch has no command.
    marker: Option<PathBuf>,
    /// Whether an earlier watch left the marker, and the command has not run since.
    has_unapplied_change: bool,
}

impl<'a> WatchedFile<'a> {
    /// Fails now, rather than at the first change, if the file cannot be replaced.
    pub(super) fn open(path: &'a Path, has_command: bool) -> Result<Self, CommandError> {
        let target = output_file::check_replaceable(path).map_err(|error| write_error(path, &error))?;
        let marker = has_command.then(|| output_file::hidden_sibling(&target, "pending"));
        Ok(Self { path, has_unapplied_change: marker.as_deref().is_some_and(Path::exists), marker })
    }

    /// Gives the file this value. Returns whether there is a change for the command to apply.
    pub(super) fn update(&mut self, value: &[u8]) -> Result<bool, CommandError> {
        let differs = !fs::read(self.path).is_ok_and(|current| current == value);
        if differs {
            self.mark_pending()?;
            output_file::replace_atomically(self.path, value).map_err(|error| write_error(self.path, &error))?;
        }

        // An earlier watch may have replaced the file without running the command. That change is reported once.
        let had_unapplied_change = std::mem::take(&mut self.has_unapplied_change);
        Ok(differs || had_unapplied_change)
    }

    /// Creates the marker, unless it exists or the watch has no command.
    fn mark_pending(&self) -> Result<(), CommandError> {
        let Some(marker) = &self.marker else { return Ok(()) };
        match File::create_new(marker) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(write_error(self.path, &error)),
            _ => Ok(()),
        }
    }

    /// Records that the command has succeeded for the current contents.
    pub(super) fn mark_applied(&self) -> Result<(), CommandError> {
        match self.marker.as_ref().map(fs::remove_file) {
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(write_error(self.path, &error)),
            _ => Ok(()),
        }
    }
}

fn write_error(path: &Path, error: &io::Error) -> CommandError {
    CommandError::failed(format!("cannot replace {}", path.display()))
        .because(error)
        .hint("--write needs a regular file of your own user and group, in a writable directory with free space")
}
