//! What kvctl has recorded of a cluster's `up --restore-from`.
//!
//! Only the ring knows whether the cluster is closed. The record stands in before the ring exists, and for a role that
//! cannot reach it. A cluster in AWS has it in `daemon.json`, which all operators share; the others have a file for it.

use std::path::PathBuf;

use certificates::write_private;
use serde::{Deserialize, Serialize};

use super::{ClusterDir, Error, read_bounded};

const MAX_BYTES: u64 = 64 * 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RestoreRecord {
    /// The command that finishes the restore, until kvctl has seen the cluster open.
    pub(crate) unfinished: Option<String>,
    pub(crate) finished: Option<FinishedRestore>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FinishedRestore {
    pub(crate) backup_sha256: String,
    /// The id of the ring into which the backup was loaded.
    pub(crate) cluster_id: Option<String>,
}

impl RestoreRecord {
    /// Reads the file of a cluster that is not in AWS.
    pub(crate) fn load(dir: &ClusterDir) -> Option<Self> {
        serde_json::from_slice(&read_bounded(&file(dir), MAX_BYTES).ok()??).ok()
    }

    pub(crate) fn save(&self, dir: &ClusterDir) -> Result<(), Error> {
        Ok(write_private(&file(dir), &serde_json::to_vec(self).expect("invariant: plain structs serialize"))?)
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("restore.json")
}
