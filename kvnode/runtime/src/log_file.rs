//! Size-based log rotation for a standard error that is redirected to a file.
//!
//! The process that starts the node opts in by setting [`LOG_FILE_ENV_VAR`], since nothing else rotates the file while
//! the node runs. One rotated file is kept. If the variable is unset or names a different file than standard error,
//! nothing is renamed.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Environment variable that enables rotation. It holds the path of the file behind standard error.
pub const LOG_FILE_ENV_VAR: &str = "KVNODE_LOG_FILE";
/// Size at which the log is rotated: weeks of output from a quiet node.
pub const MAX_LOG_BYTES: u64 = 16 * 1024 * 1024;

/// Returns the path of a log's rotated file.
#[must_use]
pub fn rotated_path(log: &Path) -> PathBuf {
    let mut name = log.as_os_str().to_owned();
    name.push(".1");
    PathBuf::from(name)
}

/// An unbuffered handle to standard error that bypasses the standard library's lock.
pub struct StandardError {
    file: File,
    rotation: Option<LogRotation>,
}

struct LogRotation {
    path: PathBuf,
    length: u64,
    max_bytes: u64,
    /// Redirects the rest of the process's output to the new file.
    redirect: fn(&File) -> io::Result<()>,
}

impl StandardError {
    /// Duplicates standard error. To enable rotation, pass the path of its file as `log`.
    ///
    /// # Errors
    /// The process has no file descriptor left.
    pub fn open(log: Option<PathBuf>) -> io::Result<Self> {
        let file = File::from(io::stderr().as_fd().try_clone_to_owned()?);
        Ok(Self::of(file, log, MAX_LOG_BYTES, redirect))
    }

    /// Wraps `file`, and rotates it only if `log` is known to be its path. After each rotation, `redirect` sends the
    /// process's other output to the new file.
    fn of(file: File, log: Option<PathBuf>, max_bytes: u64, redirect: fn(&File) -> io::Result<()>) -> Self {
        let rotation = log.and_then(|path| {
            let opened = file.metadata().ok()?;
            let named = fs::metadata(&path).ok()?;
            if !named.is_file() || !is_same_file(&opened, &named) {
                return None;
            }
            Some(LogRotation { path, length: opened.len(), max_bytes, redirect })
        });
        Self { file, rotation }
    }
}

impl LogRotation {
    /// Renames the current file and opens a new one.
    fn rotate(&mut self) -> io::Result<File> {
        fs::rename(&self.path, rotated_path(&self.path))?;
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.path)?;
        (self.redirect)(&file)?;
        Ok(file)
    }
}

fn is_same_file(first: &fs::Metadata, second: &fs::Metadata) -> bool {
    (first.dev(), first.ino()) == (second.dev(), second.ino())
}

/// Redirects standard error to `file`, and standard output too if it shared the old file.
fn redirect(file: &File) -> io::Result<()> {
    let stderr = File::from(io::stderr().as_fd().try_clone_to_owned()?).metadata()?;
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata()?;
    if is_same_file(&stdout, &stderr) {
        nix::unistd::dup2_stdout(file)?;
    }
    nix::unistd::dup2_stderr(file)?;
    Ok(())
}

impl Write for StandardError {
    /// Rotates first if `bytes` would exceed the size limit. An empty file is kept, since a new one has no more room.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if let Some(rotation) = &mut self.rotation
            && rotation.length + bytes.len() as u64 > rotation.max_bytes
            && rotation.length > 0
        {
            // If rotation fails, keep writing and retry after as many bytes again. A long log is better than none.
            rotation.length = 0;
            if let Ok(file) = rotation.rotate() {
                self.file = file;
            }
        }

        let written = self.file.write(bytes)?;
        if let Some(rotation) = &mut self.rotation {
            rotation.length += written as u64;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(path: &Path) -> File {
        OpenOptions::new().create(true).append(true).open(path).expect("opened")
    }

    #[test]
    fn log_rotates_at_limit_without_losing_bytes() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("node.log");
        let mut log = StandardError::of(open(&path), Some(path.clone()), 100, |_| Ok(()));
        let lines: Vec<String> = (10..30).map(|number| format!("line {number}\n")).collect();
        for line in &lines {
            log.write_all(line.as_bytes()).expect("written");
        }
        let read = |path: &Path| fs::read_to_string(path).expect("readable");
        assert_eq!((read(&rotated_path(&path)), read(&path)), (lines[..12].concat(), lines[12..].concat()));
        assert_eq!(fs::read_dir(dir.path()).expect("readable").count(), 2);
    }

    #[test]
    fn rotation_skips_file_that_is_not_at_the_log_path() {
        let dir = tempfile::tempdir().expect("a folder");
        let (own, named) = (dir.path().join("own"), dir.path().join("named"));
        drop(open(&named));
        for log in [None, Some(named), Some(dir.path().join("missing"))] {
            let mut log = StandardError::of(open(&own), log, 1, |_| Ok(()));
            log.write_all(b"one\n").expect("written");
            log.write_all(b"two\n").expect("written");
        }
        assert_eq!(fs::read_to_string(&own).expect("readable"), "one\ntwo\n".repeat(3));
    }
}
