//! Content-addressed copies of the binaries and configuration files that nodes run with.
//!
//! Moving, rebuilding or editing an original therefore affects neither running nodes nor a rollback. The caller decides
//! which copies are unused and can be removed.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use sha2::{Digest, Sha256};

use super::change::RollChange;
use crate::nodes::daemon::KVNODE_BINARY;
use crate::state::{self, ClusterDir};
use crate::tools::embedded;

/// Buffer size for copying.
const COPY_BUFFER_BYTES: usize = 1024 * 1024;
/// Hexadecimal digits of the digest in a file name: enough to be unique within a cluster.
const DIGEST_DIGITS: usize = 16;

/// A file could not be stored. No node was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    /// The cluster's directory cannot be used.
    #[error(transparent)]
    State(#[from] state::Error),
    /// The binary is not kvnode.
    #[error("{} is not a {KVNODE_BINARY} binary: --version printed {says:?}", path.display())]
    OtherProgram {
        path: PathBuf,
        /// The binary's `--version` output.
        says: String,
    },
}

/// Returns the change with its files replaced by stored copies, which cannot change during the roll.
///
/// # Errors
/// See [`Error`].
pub(crate) fn store_change(dir: &ClusterDir, change: &RollChange) -> Result<RollChange, Error> {
    let program = change.program.as_deref().map(|path| {
        check_is_kvnode(path)?;
        store_binary(dir, path)
    });
    let config = change.config.as_deref().map(|path| store_config(dir, path));
    Ok(RollChange { program: program.transpose()?, config: config.transpose()?, certificates: change.certificates })
}

/// Like [`store_change`], but does not run the binary to check it, because it may be built for another platform.
///
/// # Errors
/// See [`Error`].
pub(crate) fn store_remote_change(dir: &ClusterDir, change: &RollChange) -> Result<RollChange, Error> {
    let program = change.program.as_deref().map(|path| store_binary(dir, path));
    let config = change.config.as_deref().map(|path| store_config(dir, path));
    Ok(RollChange { program: program.transpose()?, config: config.transpose()?, certificates: change.certificates })
}

pub(crate) fn store_config(dir: &ClusterDir, path: &Path) -> Result<PathBuf, Error> {
    copy(dir, path, "config-", 0o600)
}

/// Stores a copy of a binary and returns its path.
///
/// # Errors
/// See [`Error`].
pub(crate) fn store_binary(dir: &ClusterDir, path: &Path) -> Result<PathBuf, Error> {
    // Daemon processes are recognised by this name prefix.
    copy(dir, path, "kvnode-", 0o700)
}

pub(crate) fn check_is_kvnode(path: &Path) -> Result<(), Error> {
    let output = Command::new(path).arg("--version").output();
    let output = output.map_err(|source| Error::Io { action: "run", path: path.to_owned(), source })?;
    let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    if version.split(' ').next() == Some(KVNODE_BINARY) {
        return Ok(());
    }
    Err(Error::OtherProgram { path: path.to_owned(), says: version })
}

/// Copies a file into the store as `{prefix}{digest}`, unless it is a stored copy already, and returns the copy's path.
fn copy(dir: &ClusterDir, path: &Path, prefix: &str, mode: u32) -> Result<PathBuf, Error> {
    let store_dir = dir.kept_dir();
    if path.starts_with(&store_dir) {
        return Ok(path.to_owned());
    }
    ClusterDir::ensure_dir(&store_dir)?;
    let failed = |action, path: &Path| {
        let path = path.to_owned();
        move |source| Error::Io { action, path, source }
    };

    // A crash may have left the temporary file behind. It is removed first, because `mode` applies only to a new file.
    let temporary = store_dir.join(".new");
    embedded::remove(&temporary)?;
    let mut source = File::open(path).map_err(failed("read", path))?;
    let opened = OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&temporary);
    let mut target = opened.map_err(failed("write", &temporary))?;
    let digest = copy_and_digest(&mut source, &mut target).map_err(failed("copy", path))?;
    target.sync_all().map_err(failed("write", &temporary))?;

    let stored = store_dir.join(format!("{prefix}{digest}"));
    fs::rename(&temporary, &stored).map_err(failed("write", &stored))?;
    Ok(stored)
}

/// Copies `source` to `target`, and returns the leading hexadecimal digits of its SHA-256, for the copy's name.
fn copy_and_digest(source: &mut impl Read, target: &mut impl Write) -> io::Result<String> {
    let mut digest = Sha256::new();
    let mut block = vec![0; COPY_BUFFER_BYTES];
    loop {
        match source.read(&mut block)? {
            0 => break,
            read => {
                digest.update(&block[..read]);
                target.write_all(&block[..read])?;
            }
        }
    }
    let text = hex::encode(digest.finalize());
    Ok(text[..DIGEST_DIGITS].to_owned())
}

/// Returns `original` if its content still matches `copy`, and otherwise `copy`.
#[must_use]
pub(crate) fn original_or_copy(original: &Path, copy: &Path) -> PathBuf {
    let digest = File::open(original).and_then(|mut file| copy_and_digest(&mut file, &mut io::sink()));
    let name = copy.file_name().unwrap_or_default().to_string_lossy();
    let same = digest.is_ok_and(|digest| name.ends_with(&digest));
    if same { original.to_owned() } else { copy.to_owned() }
}

/// Returns the device and inode, which identify a file while it is in use.
#[must_use]
pub(crate) fn file_id(path: &Path) -> Option<(u64, u64)> {
    fs::metadata(path).ok().map(|metadata| (metadata.dev(), metadata.ino()))
}

/// Whether two paths refer to the same file.
#[must_use]
pub(crate) fn same_file(path: &Path, other: &Path) -> bool {
    file_id(path).is_some_and(|id| file_id(other) == Some(id))
}

/// Removes unused copies. Errors are ignored, since a leftover only wastes disk space.
pub(crate) fn remove_unused(dir: &ClusterDir, in_use: &BTreeSet<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir.kept_dir()) else { return };
    for path in entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| !in_use.contains(path)) {
        drop(fs::remove_file(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_is_unaffected_by_changes_to_the_original() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"local".parse().expect("a name"));
        drop(dir.prepare().expect("prepared"));
        let original = temporary.path().join("tool");
        fs::write(&original, "one").expect("written");
        let first = store_binary(&dir, &original).expect("copied");
        assert_eq!(store_binary(&dir, &first).expect("a copy already"), first);
        assert_eq!(original_or_copy(&original, &first), original);
        fs::write(&original, "two").expect("written");
        assert_eq!(original_or_copy(&original, &first), first);
        let second = store_binary(&dir, &original).expect("copied");
        assert_eq!(fs::read(&first).expect("there"), b"one");
        assert!(!same_file(&first, &second) && same_file(&first, &first));
        remove_unused(&dir, &BTreeSet::from([second.clone()]));
        assert!(!first.exists() && second.exists());
    }

    #[test]
    fn binary_is_executable_after_a_failed_copy_of_a_configuration() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"local".parse().expect("a name"));
        store_config(&dir, temporary.path()).expect_err("a directory can be opened, but not read");

        let original = temporary.path().join("tool");
        fs::write(&original, "one").expect("written");
        let stored = store_binary(&dir, &original).expect("copied");
        assert_eq!(fs::metadata(stored).expect("stored").mode() & 0o777, 0o700);
    }

    #[test]
    fn rejects_a_binary_that_is_not_kvnode() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = ClusterDir::new(temporary.path(), &"local".parse().expect("a name"));
        let options = RollChange { program: Some("/bin/true".into()), ..RollChange::default() };
        let error = store_change(&dir, &options).expect_err("no daemon").to_string();
        assert!(error.starts_with("/bin/true is not a kvnode binary"), "{error}");
    }
}
