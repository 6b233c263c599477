//! A cluster's state directory: its files, its permissions and its lock.
//!
//! `cluster.json` is written first and replaced atomically, so a directory without it was not created by kvctl. Only
//! the owner may have access; other permissions are reported, not changed. The lock admits one kvctl at a time.
//!
//! `secrets` issues the certificates of a `certificate_plan`, `renewal` finds those that are due, and `rotation`
//! replaces the CA and the keyring. `hosts` and `aws` name the files of those providers. `backup_note` remembers
//! where the last backup is, and `kept_revocations` outlast the directory.

pub(crate) mod aws;
pub(crate) mod backup_note;
pub(crate) mod certificate_plan;
mod command_error;
pub(crate) mod hosts;
mod kept_revocations;
pub(crate) mod renewal;
pub(crate) mod restore;
pub(crate) mod rotation;
mod saved;
pub(crate) mod secrets;

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use certificates::{WriteError, write_private};
use infra::topology::{ClusterName, NodeName};
use kvnode_runtime::lock_file::{self, LockFileError};

use saved::VERSION;
pub(crate) use saved::{LocalClusterState, NodeStartConfig};

/// Maximum size of `cluster.json`: a hundred times what 192 nodes need.
const MAX_CLUSTER_FILE_BYTES: u64 = 1024 * 1024;
/// Held by the kvctl that works on the cluster.
const LOCK_FILE: &str = "lock";
/// A temporary file that tests whether the directory is writable.
const WRITE_TEST_FILE: &str = ".writable";
/// Files that a killed kvctl may leave before `cluster.json` exists. `write_private` creates the `.new` names.
const FIRST_START_LEFTOVERS: [&str; 4] = [LOCK_FILE, WRITE_TEST_FILE, "..writable.new", ".cluster.json.new"];

/// The state directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The failed operation, for example `read`.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// A file could not be replaced; the old one is in place.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A private file or directory is accessible to other users.
    #[error("{} is accessible to other users (mode {mode:03o})", path.display())]
    Open {
        path: PathBuf,
        mode: u32,
        /// The required permission bits.
        desired: u32,
    },
    /// A file or directory belongs to another user.
    #[error("{} belongs to user {owner}, but kvctl runs as user {user}", path.display())]
    OtherOwner {
        path: PathBuf,
        owner: u32,
        /// The effective user id of kvctl.
        user: u32,
    },
    /// A file or directory has content that kvctl does not recognise.
    #[error("{}: {reason}", path.display())]
    HalfWritten { path: PathBuf, reason: String },
    /// Another kvctl holds the cluster's lock.
    #[error("{} is working on cluster {cluster}", describe_lock_holder(*pid))]
    Busy {
        cluster: ClusterName,
        /// The holder's pid, if the lock file has it.
        pid: Option<u32>,
    },
}

/// Describes the holder of a lock, for messages.
pub(crate) fn describe_lock_holder(pid: Option<u32>) -> String {
    format!("another kvctl{}", pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default())
}

/// The state directory of one cluster, which need not exist yet.
#[derive(Debug, Clone)]
pub struct ClusterDir {
    cluster: ClusterName,
    root: PathBuf,
}

/// The lock that this process holds while it works on a cluster.
#[derive(Debug)]
#[must_use = "the cluster is free again when this is dropped"]
pub(crate) struct ClusterLock {
    _file: File,
}

/// Whether this process holds a cluster's lock.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LockStage {
    BeforeLocking,
    Locked,
}

impl ClusterDir {
    /// Returns a cluster's directory under `state_dir`.
    #[must_use]
    pub(crate) fn new(state_dir: &Path, cluster: &ClusterName) -> Self {
        Self::with_dir_name(state_dir, cluster.as_str(), cluster)
    }

    /// Like [`Self::new`], with an explicit directory name, for clusters that share a name.
    #[must_use]
    pub(crate) fn with_dir_name(state_dir: &Path, dir_name: &str, cluster: &ClusterName) -> Self {
        Self { cluster: cluster.clone(), root: state_dir.join(dir_name) }
    }

    /// Returns all cluster directories, sorted by name.
    ///
    /// # Errors
    /// The state directory exists but cannot be read.
    pub(crate) fn all(state_dir: &Path) -> Result<Vec<Self>, Error> {
        let entries = match fs::read_dir(state_dir) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(source) => return Err(Error::Io { action: "read", path: state_dir.to_owned(), source }),
        };
        let file_names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let names = file_names.filter_map(|file_name| file_name.parse::<ClusterName>().ok());
        let mut dirs: Vec<Self> = names.map(|name: ClusterName| Self::new(state_dir, &name)).collect();
        dirs.retain(|dir| dir.cluster_file().exists());
        dirs.sort_by(|left, right| left.cluster.cmp(&right.cluster));
        Ok(dirs)
    }

    #[must_use]
    pub(crate) fn cluster(&self) -> &ClusterName {
        &self.cluster
    }

    #[must_use]
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The file with the cluster's [`LocalClusterState`] state.
    #[must_use]
    pub(crate) fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.json")
    }

    /// The directory of certificates and their keys.
    #[must_use]
    pub(crate) fn certificate_dir(&self) -> PathBuf {
        self.root.join("certs")
    }

    /// The file from which nodes read the hashes of the accepted tokens.
    #[must_use]
    pub(crate) fn tokens_file(&self) -> PathBuf {
        self.root.join("tokens")
    }

    /// The file with the admin token, which contexts use.
    #[must_use]
    pub(crate) fn admin_token_file(&self) -> PathBuf {
        self.root.join("admin.token")
    }

    /// The file with the gossip encryption keys.
    #[must_use]
    pub(crate) fn keyring_file(&self) -> PathBuf {
        self.root.join("keyring")
    }

    #[must_use]
    pub(crate) fn node_dir(&self, node: &NodeName) -> PathBuf {
        self.root.join(node.as_str())
    }

    #[must_use]
    pub(crate) fn data_dir(&self, node: &NodeName) -> PathBuf {
        self.node_dir(node).join("data")
    }

    #[must_use]
    pub(crate) fn log_file(&self, node: &NodeName) -> PathBuf {
        self.node_dir(node).join("log")
    }

    /// The file with a node's process record.
    #[must_use]
    pub(crate) fn process_file(&self, node: &NodeName) -> PathBuf {
        self.node_dir(node).join("process.json")
    }

    /// The file with a node's rollback record.
    #[must_use]
    pub(crate) fn before_file(&self, node: &NodeName) -> PathBuf {
        self.node_dir(node).join("before.json")
    }

    /// The directory of stored binaries and configuration files.
    #[must_use]
    pub(crate) fn kept_dir(&self) -> PathBuf {
        self.root.join("kept")
    }

    /// Creates a private directory if it is missing.
    ///
    /// # Errors
    /// The directory cannot be created, or exists and is not private.
    pub fn ensure_dir(path: &Path) -> Result<(), Error> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        made.map_err(|source| Error::Io { action: "create the directory", path: path.to_owned(), source })?;
        check_private(path, 0o700)
    }

    /// Creates the directory if needed, locks it, and checks that it is writable.
    ///
    /// # Errors
    /// The directory cannot be created or written, is not private, holds foreign files, or is locked by another kvctl.
    pub(crate) fn prepare(&self) -> Result<ClusterLock, Error> {
        Self::ensure_dir(&self.root)?;
        // The first check avoids creating a lock file in a foreign directory. It passes any directory that already has
        // one, since another kvctl may be initialising it, so the check is repeated under the lock.
        self.refuse_unmanaged(LockStage::BeforeLocking)?;
        let lock = self.lock()?;
        self.refuse_unmanaged(LockStage::Locked)?;

        let trial = self.root.join(WRITE_TEST_FILE);
        let written = write_private(&trial, b"");
        drop(fs::remove_file(&trial));
        written?;
        Ok(lock)
    }

    /// Rejects a directory without `cluster.json`, unless it holds only the leftovers of an interrupted first start.
    /// Before locking, a directory with a lock file passes, because another kvctl may be initialising it.
    fn refuse_unmanaged(&self, stage: LockStage) -> Result<(), Error> {
        if self.cluster_file().exists() {
            return Ok(());
        }
        let failed = |source| Error::Io { action: "read", path: self.root.clone(), source };
        let entries = fs::read_dir(&self.root).map_err(failed)?;
        let names: Vec<_> = entries.filter_map(|entry| Some(entry.ok()?.file_name())).collect();
        if stage == LockStage::BeforeLocking && names.iter().any(|name| name == LOCK_FILE) {
            return Ok(());
        }

        let is_leftover = |name: &std::ffi::OsStr| FIRST_START_LEFTOVERS.iter().any(|leftover| name == *leftover);
        match names.iter().find(|name| !is_leftover(name)) {
            None => Ok(()),
            Some(name) => {
                let reason = format!("it contains {} but no cluster.json", name.to_string_lossy());
                Err(Error::HalfWritten { path: self.root.clone(), reason })
            }
        }
    }

    /// Loads `cluster.json`. Returns `None` if the cluster was never created.
    ///
    /// # Errors
    /// The file cannot be read or parsed, or the directory is not private.
    pub(crate) fn load(&self) -> Result<Option<LocalClusterState>, Error> {
        let path = self.cluster_file();
        let Some(bytes) = read_bounded(&path, MAX_CLUSTER_FILE_BYTES)? else { return Ok(None) };
        check_private(&self.root, 0o700)?;
        let invalid = |reason: String| Error::HalfWritten { path: path.clone(), reason };
        let saved: LocalClusterState =
            serde_json::from_slice(&bytes).map_err(|error| invalid(format!("cannot be read: {error}")))?;
        if saved.version != VERSION {
            return Err(invalid(format!(
                "was written by another release (format {}; this release reads format {VERSION})",
                saved.version
            )));
        }
        if saved.draft.cluster != self.cluster.as_str() {
            return Err(invalid(format!("describes cluster {}", saved.draft.cluster)));
        }
        Ok(Some(saved))
    }

    /// Replaces `cluster.json` atomically.
    ///
    /// # Errors
    /// The file cannot be replaced; the old one is in place.
    pub(crate) fn save(&self, saved: &LocalClusterState) -> Result<(), Error> {
        let bytes = serde_json::to_vec_pretty(saved).expect("invariant: plain structs serialize");
        Ok(write_private(&self.cluster_file(), &bytes)?)
    }

    /// Locks the cluster until the lock is dropped or the process exits.
    ///
    /// # Errors
    /// Another kvctl holds the lock.
    pub(crate) fn lock(&self) -> Result<ClusterLock, Error> {
        let path = self.root.join(LOCK_FILE);
        match lock_file::take(&path) {
            Ok(file) => Ok(ClusterLock { _file: file }),
            Err(LockFileError::Held(pid)) => Err(Error::Busy { cluster: self.cluster.clone(), pid }),
            Err(LockFileError::Io(source)) => Err(Error::Io { action: "lock", path, source }),
        }
    }

    /// Fails if another kvctl holds the lock. It creates no file.
    pub(crate) fn check_unlocked(&self) -> Result<(), Error> {
        if self.root.join(LOCK_FILE).exists() {
            drop(self.lock()?);
        }
        Ok(())
    }

    /// Deletes the directory of a removed node. The caller must have stopped the node.
    ///
    /// # Errors
    /// A file could not be deleted. It is safe to retry.
    pub(crate) fn remove_node(&self, node: &NodeName) -> Result<(), Error> {
        let path = self.node_dir(node);
        match fs::remove_dir_all(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(Error::Io { action: "remove", path, source })
            }
            _ => Ok(()),
        }
    }

    /// Permanently deletes the cluster's directory. The caller must have stopped all nodes.
    ///
    /// # Errors
    /// A file could not be deleted. It is safe to retry.
    pub(crate) fn remove(&self, _lock: &ClusterLock) -> Result<(), Error> {
        kept_revocations::save(self)?;

        let failed = |path: &Path, source| Error::Io { action: "remove", path: path.to_owned(), source };
        let entries = fs::read_dir(&self.root).map_err(|source| failed(&self.root, source))?;
        let mut paths: Vec<PathBuf> = entries
            .map(|entry| Ok(entry?.path()))
            .collect::<io::Result<_>>()
            .map_err(|source| failed(&self.root, source))?;
        // `cluster.json` and the lock go last, so that a retry still recognises the directory.
        paths.sort_by_key(|path| self.removal_rank(path));
        for path in paths {
            let removed = if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
            removed.map_err(|source| failed(&path, source))?;
        }
        fs::remove_dir_all(&self.root).map_err(|source| failed(&self.root, source))
    }

    /// Orders the deletion: subdirectories, other files, `cluster.json`, the lock. Without `cluster.json`, a retry
    /// would not recognise a directory that holds more than the lock.
    fn removal_rank(&self, path: &Path) -> RemovalRank {
        if path.ends_with(LOCK_FILE) {
            RemovalRank::Lock
        } else if path == self.cluster_file() {
            RemovalRank::ClusterFile
        } else if path.is_dir() {
            RemovalRank::Subdirectory
        } else {
            RemovalRank::OtherFile
        }
    }
}

/// The entries of a cluster's directory, in the order of their deletion.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum RemovalRank {
    Subdirectory,
    OtherFile,
    ClusterFile,
    Lock,
}

/// Reads a text file that may be missing, as UTF-8 with LF line endings however it was saved.
///
/// # Errors
/// It cannot be read or is longer than `max_bytes` bytes.
pub(crate) fn read_bounded(path: &Path, max_bytes: u64) -> Result<Option<Vec<u8>>, Error> {
    match text_file::read_bytes(path, max_bytes) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(Error::HalfWritten { path: path.to_owned(), reason: format!("is longer than {max_bytes} bytes") })
        }
        Err(source) => Err(Error::Io { action: "read", path: path.to_owned(), source }),
    }
}

/// Checks that only the current user can access a path. A missing path passes. The error advises `suggested_mode`.
///
/// # Errors
/// The path belongs to another user, or is accessible to others.
pub(crate) fn check_private(path: &Path, suggested_mode: u32) -> Result<(), Error> {
    let metadata = match fs::metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(source) => return Err(Error::Io { action: "inspect", path: path.to_owned(), source }),
    };
    let user = nix::unistd::geteuid().as_raw();
    if metadata.uid() != user {
        return Err(Error::OtherOwner { path: path.to_owned(), owner: metadata.uid(), user });
    }
    let mode = metadata.mode() & 0o777;
    let is_open_to_group_or_others = mode & 0o077 != 0;
    if is_open_to_group_or_others {
        return Err(Error::Open { path: path.to_owned(), mode, desired: suggested_mode });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use infra::topology::LocalSpec;

    use super::*;

    fn cluster_dir(temporary: &tempfile::TempDir) -> ClusterDir {
        ClusterDir::new(temporary.path(), &"local".parse().expect("a name"))
    }

    #[test]
    fn cluster_file_round_trips() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = cluster_dir(&temporary);
        drop(dir.prepare().expect("prepared"));
        assert_eq!(dir.load().expect("readable"), None);
        let saved = LocalClusterState::new(LocalSpec::default(), Some("/opt/kvnode".into()));
        dir.save(&saved).expect("saved");
        assert_eq!(dir.load().expect("readable"), Some(saved));
        let names: Vec<_> =
            ClusterDir::all(temporary.path()).expect("listed").into_iter().map(|one| one.cluster).collect();
        assert_eq!(names.iter().map(ClusterName::as_str).collect::<Vec<_>>(), ["local"]);
    }

    #[test]
    fn rejects_foreign_corrupt_or_public_directories() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = cluster_dir(&temporary);
        for own in FIRST_START_LEFTOVERS {
            drop(dir.prepare().expect("prepared"));
            fs::write(dir.root().join(own), "").expect("written");
        }
        fs::write(dir.root().join("diary"), "dear").expect("written");
        let error = dir.prepare().expect_err("not ours").to_string();
        assert!(error.ends_with("local: it contains diary but no cluster.json"), "{error}");
        fs::write(dir.cluster_file(), "{").expect("written");
        assert!(matches!(dir.load(), Err(Error::HalfWritten { .. })));
        fs::set_permissions(dir.root(), fs::Permissions::from_mode(0o755)).expect("changed");
        assert!(matches!(dir.prepare(), Err(Error::Open { mode: 0o755, desired: 0o700, .. })));
    }

    #[test]
    fn lock_conflict_reports_the_holders_pid() {
        let temporary = tempfile::tempdir().expect("a folder");
        let dir = cluster_dir(&temporary);
        let lock = dir.prepare().expect("free");
        match dir.lock() {
            Err(Error::Busy { pid, .. }) => assert_eq!(pid, Some(std::process::id())),
            other => panic!("{other:?}"),
        }
        drop(lock);
        drop(dir.lock().expect("free again"));
    }

    #[test]
    fn only_the_lock_is_deleted_after_the_cluster_file() {
        let temporary = tempfile::tempdir().expect("a directory");
        let dir = cluster_dir(&temporary);
        let lock = dir.prepare().expect("free");
        let mut names = [LOCK_FILE, "cluster.json", "token", "a1"];
        fs::create_dir(dir.root().join("a1")).expect("created");
        names.sort_by_key(|name| dir.removal_rank(&dir.root().join(name)));
        assert_eq!(names, ["a1", "token", "cluster.json", LOCK_FILE]);
        dir.remove(&lock).expect("removed");
        assert!(!dir.root().exists());
    }
}
