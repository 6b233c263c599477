//! Where the last backup that this machine took of a cluster is.
//!
//! The nodes record only a backup's time, and lose that with their data. The note only improves a message, so a failure
//! to read or write it is no error.

use std::path::PathBuf;

use certificates::write_private;
use serde::{Deserialize, Serialize};

use super::{ClusterDir, read_bounded};

/// Size limit of the note in bytes, enough for the longest path.
const MAX_BYTES: u64 = 64 * 1024;

/// A complete backup of all keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupNote {
    /// An absolute path or an S3 URL.
    pub(crate) location: String,
    /// Seconds since 1970.
    pub(crate) taken: u64,
}

impl BackupNote {
    pub(crate) fn load(dir: &ClusterDir) -> Option<Self> {
        serde_json::from_slice(&read_bounded(&file(dir), MAX_BYTES).ok()??).ok()
    }

    pub(crate) fn save(&self, dir: &ClusterDir) {
        let bytes = serde_json::to_vec(self).expect("invariant: plain structs serialize");
        drop(write_private(&file(dir), &bytes));
    }
}

fn file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("last-backup.json")
}
