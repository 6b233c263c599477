//! Starts the store's return of disk space, and reports its progress to the API.
//!
//! The work concerns only this node's files, and is done by `storage::reclaim`.

use kvnode_api::types::{ReclaimDocument, ReclaimState};

use crate::storage::Storage;

/// Returns the progress of the reclaim, after starting one if `start` is set.
pub(in crate::node) fn start_or_report_reclaim(storage: &Storage, start: bool) -> ReclaimDocument {
    let progress = if start { storage.reclaim() } else { storage.reclaimed() };
    let (state, bytes_after, error) = match progress.outcome {
        None if progress.running => (ReclaimState::Running, None, None),
        None => (ReclaimState::Idle, None, None),
        Some(Ok(bytes)) => (ReclaimState::Done, Some(bytes), None),
        Some(Err(reason)) => (ReclaimState::Failed, None, Some(reason)),
    };
    ReclaimDocument {
        state,
        bytes_before: progress.bytes_before,
        bytes_copied: progress.bytes_copied,
        bytes_after,
        error,
    }
}
