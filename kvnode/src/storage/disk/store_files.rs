//! Checks that the files which the store has open are still those in the data directory.
//!
//! Writes and syncs of a deleted file succeed, and all of it is gone when the process ends. So each file is compared
//! with its path every second, and the committer looks up the log's paths before each batch. While a file is lost, the
//! store refuses records and needs no new file, so that it stays readable. It continues if the file is moved back.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use nix::unistd::{AccessFlags, access};
use parking_lot::Mutex;

use crate::runtime::safeguard::Safeguard;

/// A file or directory without which the store loses data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum StoreFile {
    Engine,
    /// One half of the write-ahead log.
    Log(usize),
}

struct WatchedFile {
    role: StoreFile,
    path: PathBuf,
    /// Keeps the file system from giving the inode number to another file.
    handle: File,
}

impl WatchedFile {
    /// Other errors, such as changed permissions, say nothing about the file.
    fn is_lost(&self) -> bool {
        match (self.path.metadata(), self.handle.metadata()) {
            (Ok(named), Ok(open)) => named.dev() != open.dev() || named.ino() != open.ino(),
            (Ok(_), Err(_)) => false,
            (Err(error), _) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
        }
    }
}

/// The watched files of one store.
#[derive(Default)]
pub(in crate::storage) struct StoreFiles {
    /// Locked during a check, which may wait for the disk.
    watched: Mutex<Vec<WatchedFile>>,
    /// The result of the last check.
    lost: Mutex<Option<StoreFile>>,
}

impl StoreFiles {
    /// Expects the file that has this path now to keep it. Call it before the role's previous file is deleted.
    pub(in crate::storage) fn watch(&self, role: StoreFile, path: PathBuf) {
        let mut watched = self.watched.lock();
        watched.retain(|file| file.role != role);
        watched.extend(File::open(&path).ok().map(|handle| WatchedFile { role, path, handle }));
    }

    /// Call it before the store itself deletes or moves the file.
    pub(in crate::storage) fn forget(&self, role: StoreFile) {
        self.watched.lock().retain(|file| file.role != role);
    }

    /// Whether the last check found a file lost. Never blocks.
    pub(in crate::storage) fn is_lost(&self) -> bool {
        self.lost.lock().is_some()
    }

    /// Compares all files with their paths, and returns whether one is lost.
    pub(in crate::storage) fn detect_loss(&self) -> bool {
        let watched = self.watched.lock();
        // Only tests turn the safeguard off, to show that writes to a deleted file would be acknowledged and lost.
        let lost = watched.iter().find(|file| Safeguard::StoreFilesChecked.is_on() && file.is_lost());
        let previously_lost = std::mem::replace(&mut *self.lost.lock(), lost.map(|file| file.role));
        match (previously_lost, lost) {
            (None, Some(file)) => tracing::error!(
                path = %file.path.display(),
                "a file of the store was deleted, moved or replaced, so this node refuses writes; take a backup before \
                 it stops"
            ),
            (Some(_), None) => tracing::info!("the files of the store are back"),
            _ => {}
        }
        lost.is_some()
    }

    /// Like [`StoreFiles::detect_loss`], but cheap enough for every batch. It only sees that the log's paths are gone.
    pub(in crate::storage) fn check_log_paths(&self) -> bool {
        // Not `stat`: after its times were read, Linux updates the inode at the file's next write.
        let is_gone =
            |file: &WatchedFile| file.role != StoreFile::Engine && access(&file.path, AccessFlags::F_OK).is_err();
        let is_suspect = self.watched.lock().iter().any(is_gone);
        if is_suspect { self.detect_loss() } else { self.is_lost() }
    }
}
