//! Remembers the command of a restore that has closed its cluster, so that `status` can say how to finish it.
//!
//! Only the ring knows whether the cluster is closed. Without this note, the advice has a placeholder for the backup.

use std::path::PathBuf;

use certificates::write_private;

use super::{ClusterDir, Error, read_bounded};

const MAX_BYTES: u64 = 64 * 1024;

pub(crate) fn load(dir: &ClusterDir) -> Option<String> {
    String::from_utf8(read_bounded(&file(dir), MAX_BYTES).ok()??).ok()
}

pub(crate) fn save(dir: &ClusterDir, command: &str) -> Result<(), Error> {
    Ok(write_private(&file(dir), command.as_bytes())?)
}

/// A note that stays is harmless, because it is shown only while the ring is closed.
pub(crate) fn remove(dir: &ClusterDir) {
    drop(std::fs::remove_file(file(dir)));
}

fn file(dir: &ClusterDir) -> PathBuf {
    dir.root().join("restore-command")
}
