//! Reads the markers of unfinished work that only a cluster in AWS has.
//!
//! They are in this machine's copy of the cluster's state. `lifecycle::unfinished` decides from them.

use super::daemon_record;
use super::state_dir::{DAEMON_FILE, JOBS_PENDING_FILE, TRANSITION_FILE, UNDELIVERED_FILE};
use crate::lifecycle::unfinished::Unfinished;
use crate::state::ClusterDir;

/// Like [`Unfinished::load`], with all markers.
pub(crate) fn load_unfinished(dir: &ClusterDir) -> Unfinished {
    let path = |name| dir.root().join(name);
    let mut unfinished = Unfinished {
        has_node_change: path(TRANSITION_FILE).exists(),
        has_pending_jobs: path(JOBS_PENDING_FILE).exists(),
        has_undelivered_credentials: path(UNDELIVERED_FILE).metadata().is_ok_and(|file| file.len() > 0),
        ..Unfinished::load(dir)
    };

    match daemon_record::load_if_readable(dir) {
        Some(record) => {
            unfinished.is_first_start = record.is_first_start;
            unfinished.repairs = record.repairs;
        }
        None => unfinished.unreadable_record = Some(path(DAEMON_FILE).display().to_string()),
    }
    unfinished
}
