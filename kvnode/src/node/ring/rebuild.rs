//! Copies partitions from peers: all of this node's after it replaced a lost node, or those that a rebalance moves to
//! it.
//!
//! Each partition is read in full from its other replicas and is served only once it is durable. Progress is persisted,
//! so a restart resumes the copy. Transfers are throttled (`repair::throttle`) and have a lower priority than client
//! traffic. When all partitions are copied, this node proposes the epoch that records it. `protocol::ring::rebuild`
//! decides when a partition is complete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::ring::epoch::{NodeState, RingEpoch, RingNode};
use protocol::ring::rebuild::{PartitionMerge, RebuildProgress};
use protocol::ring::{DecodeError, rebalance, replacement};
use protocol::throttle::MIN_PAUSE_FACTOR;

use super::state::RingState;
use super::{change, cleanup};
use crate::node::repair::pull::{LocalCompleteness, PartitionPull, group_by_sources};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// Document that says which partitions are merged.
const PROGRESS_DOCUMENT: &str = "rebuild-progress";
/// How often to check for partitions to copy.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often to warn that partitions cannot be read from enough replicas.
const WARN_INTERVAL: Duration = Duration::from_secs(30);
/// Number of groups pulled concurrently: enough to share disk syncs, while bounding the pages in memory.
const CONCURRENT_PULLS: usize = 4;

/// Loads the persisted progress. If it is unreadable, the copy starts again.
pub(in crate::node) fn load_progress(state: &RingState) {
    let Ok(Some(bytes)) = state.storage.document(PROGRESS_DOCUMENT) else { return };
    let unreadable = |error: &DecodeError| tracing::warn!(%error, "the progress of a rebuild is lost; it starts again");
    state.replica.rebuilt.store(RebuildProgress::from_bytes(&bytes).inspect_err(unreadable).ok().map(Arc::new));
}

/// The partitions that this node must copy.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CopyTask {
    /// The epoch that started the copy.
    start_epoch: EpochNumber,
    partitions: Vec<PartitionId>,
    /// True for a rebuild after data loss, in which a partition is served only once it is merged.
    is_after_data_loss: bool,
}

impl CopyTask {
    /// Returns the copy that `ring` requires of this node, if any.
    fn required_by(ring: &RingEpoch, me: NodeId) -> Option<Self> {
        if let Some(rebuild) = ring.rebuild_of(me) {
            return Some(Self {
                start_epoch: rebuild.since,
                partitions: ring.partitions_of(me).collect(),
                is_after_data_loss: true,
            });
        }
        let partitions: Vec<PartitionId> = ring.moving_to(me).collect();
        if partitions.is_empty() {
            return None;
        }
        Some(Self { start_epoch: ring.rebalance()?.since, partitions, is_after_data_loss: false })
    }

    fn missing(&self, state: &RingState) -> Vec<PartitionId> {
        let rebuilt = state.replica.rebuilt.load();
        let merged =
            |it: &PartitionId| rebuilt.as_ref().is_some_and(|progress| progress.is_merged(self.start_epoch, *it));
        self.partitions.iter().copied().filter(|partition| !merged(partition)).collect()
    }
}

/// The resume key for each starting epoch, partition group and source. Every node that finishes creates a new epoch,
/// which aborts the transfers of the others; they resume from these keys.
type PullCursors = Mutex<BTreeMap<(EpochNumber, Vec<PartitionId>, NodeId), Bytes>>;

/// The progress of a copy, in partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::node) struct CopyProgress {
    pub(in crate::node) done: usize,
    pub(in crate::node) all: usize,
    /// True for a rebuild after data loss, false for a rebalance.
    pub(in crate::node) lost: bool,
}

/// Returns the progress of this node's copy, if one is required.
pub(in crate::node) fn copy_progress(state: &RingState) -> Option<CopyProgress> {
    pending_copy(state).map(|(_, copied, _)| copied)
}

/// Returns the copy's starting epoch, its progress and the remaining partitions.
pub(in crate::node) fn pending_copy(state: &RingState) -> Option<(EpochNumber, CopyProgress, Vec<PartitionId>)> {
    let task = CopyTask::required_by(state.replica.ring().as_deref()?, state.id)?;
    let all = task.partitions.len();
    let missing = task.missing(state);
    Some((task.start_epoch, CopyProgress { done: all - missing.len(), all, lost: task.is_after_data_loss }, missing))
}

/// Copies partitions whenever the ring requires it, until shutdown.
pub(in crate::node) async fn run(state: Arc<RingState>) {
    let me = state.id;
    let mut warned_at = clock::monotonic_now();
    let cursors = PullCursors::default();

    loop {
        clock::sleep(POLL_INTERVAL).await;
        let Some(ring) = state.replica.ring() else { continue };
        let Some(task) = CopyTask::required_by(&ring, me) else { continue };

        // A partition that this node has held before is emptied first, because its old rows could bring deleted keys
        // back. If that fails, the next poll tries again.
        let is_emptied = cleanup::remove_stale(&state, &ring).await.is_some();
        if !is_emptied {
            continue;
        }

        // The cursors of an earlier copy must not be resumed.
        cursors.lock().retain(|(start_epoch, ..), _| *start_epoch == task.start_epoch);
        let is_complete = merge_all(&state, &ring, &task, &cursors).await;
        if is_complete {
            propose_completion(&state, &ring, &task).await;
        } else if warned_at.elapsed() >= WARN_INTERVAL {
            warned_at = clock::monotonic_now();
            let left = task.missing(&state).len();
            let all = task.partitions.len();
            let disk_full = state.storage.disk_full();
            tracing::warn!(left, all, disk_full, "partitions cannot be read completely from enough other nodes yet");
        }
    }
}

/// Proposes the epoch which records that this node has finished its copy.
async fn propose_completion(state: &Arc<RingState>, ring: &Arc<RingEpoch>, task: &CopyTask) {
    tracing::info!(
        partitions = task.partitions.len(),
        lost = task.is_after_data_loss,
        "this node has copied all its partitions"
    );
    let author = change::local_epoch_author(state);
    let next = if task.is_after_data_loss {
        replacement::finish(ring, state.id, author)
    } else {
        rebalance::complete_moves_to(ring, state.id, author)
    };

    let decided = match next {
        Ok(next) => change::propose(state, ring, next).await,
        Err(reason) => Err(reason.to_string()),
    };
    if let Err(reason) = decided {
        tracing::warn!(%reason, "the ring does not yet record that this node has finished copying");
    }
}

/// Copies the missing partitions in concurrent groups, and records each finished group durably. A failed group does not
/// stop the others. Returns whether all are now complete.
async fn merge_all(state: &Arc<RingState>, ring: &Arc<RingEpoch>, task: &CopyTask, cursors: &PullCursors) -> bool {
    let groups = group_by_sources(ring, state.id, &task.missing(state));
    let mut is_complete = true;
    let merging = groups.into_iter().map(|partitions| async move {
        let is_copied = merge_partition_group(state, ring, task.start_epoch, &partitions, cursors).await;
        (partitions, is_copied)
    });
    let mut merging = stream::iter(merging).buffer_unordered(CONCURRENT_PULLS);
    while let Some((partitions, is_copied)) = merging.next().await {
        let is_recorded = is_copied && mark_merged(state, ring, task.start_epoch, &partitions).await;
        if !is_recorded {
            is_complete = false;
        }
    }
    is_complete
}

/// Persists that partitions are merged, and only then starts serving them. Returns false if the write fails.
async fn mark_merged(
    state: &Arc<RingState>,
    ring: &RingEpoch,
    start_epoch: EpochNumber,
    partitions: &[PartitionId],
) -> bool {
    let earlier = match state.replica.rebuilt.load_full() {
        Some(progress) if progress.is_of(start_epoch) => RebuildProgress::clone(&progress),
        _ => RebuildProgress::new(start_epoch, ring.partitioner().count()),
    };
    let progress = partitions.iter().fold(earlier, |progress, partition| progress.with(*partition));

    let is_durable = state.replica.persist_document(PROGRESS_DOCUMENT, progress.to_bytes()).await.is_ok();
    if is_durable {
        state.replica.rebuilt.store(Some(Arc::new(progress)));
    }
    is_durable
}

/// Copies a group of partitions from their other replicas, one source after another, until enough sources are merged.
/// If too few can be read intact, those that failed are read again without their corrupt records. Returns whether the
/// partitions are complete.
async fn merge_partition_group(
    state: &Arc<RingState>,
    ring: &RingEpoch,
    start_epoch: EpochNumber,
    partitions: &[PartitionId],
    cursors: &PullCursors,
) -> bool {
    let Some(first) = partitions.first() else { return true };
    // All partitions of a group have the same sources.
    let mut merge = PartitionMerge::start(ring, state.id, *first);
    let mut sources: Vec<NodeId> = merge.missing().filter(|node| state.members.is_usable(*node)).collect();
    // Sources that are also rebuilding come last, because they may not have these partitions yet.
    sources.sort_by_key(|node| ring.rebuild_of(*node).is_some());

    let should_stop = |merge: &PartitionMerge| merge.is_complete() || state.replica.epoch_number() != ring.number();
    let mut failed = Vec::new();
    let source_count = merge.missing().count();
    for source in sources {
        if should_stop(&merge) {
            return merge.is_complete();
        }
        if pull_from_source(state, ring, start_epoch, partitions, source, cursors, SourceReadMode::Intact).await {
            merge.merged_from(source);
            // One source may lack an acknowledged write. Only a test that demonstrates this loss stops here.
            if !Safeguard::TwoSources.is_on() {
                return true;
            }
        } else if ring.rebuild_of(source).is_none() && Safeguard::CopyPastCorrupt.is_on() {
            // This source is not being rebuilt, so it has the data, and the cause may be a corrupt record.
            failed.push(source);
        }
    }

    if should_stop(&merge) {
        return merge.is_complete();
    }

    // A source that is down may hold the only intact copy of a record, so nothing is skipped while it may return.
    if may_unread_source_return(ring, *first, &merge, &failed) {
        return false;
    }

    // Waiting for a corrupt source would deadlock, because it is rebuilt only after this copy. So corrupt records are
    // skipped, and all failed sources are read, which gives each key its newest intact record.
    for source in failed {
        let has_merged_a_source = merge.missing().count() < source_count;
        let mode = SourceReadMode::PastCorrupt { follows_other_source: has_merged_a_source };
        // A pull can skip an unreadable block only if it reads a single partition.
        for partition in partitions.chunks(1) {
            if !pull_from_source(state, ring, start_epoch, partition, source, cursors, mode).await {
                return false;
            }
        }
        merge.merged_from(source);
    }
    merge.is_complete()
}

/// Whether a source that was neither merged nor tried in vain (`failed`) may come back with its data. The operator
/// rules that out by removing the node, or by starting it with an empty store, which is then rebuilt.
fn may_unread_source_return(
    ring: &RingEpoch,
    partition: PartitionId,
    merge: &PartitionMerge,
    failed: &[NodeId],
) -> bool {
    let may_return = |node: &RingNode| {
        let is_unread = merge.missing().any(|source| source == node.id) && !failed.contains(&node.id);
        is_unread && ring.rebuild_of(node.id).is_none() && node.state != NodeState::Leaving
    };
    ring.replicas(partition).any(may_return)
}

/// How a partition copy handles corruption at its source.
#[derive(Clone, Copy)]
enum SourceReadMode {
    /// A corrupt record fails the copy attempt.
    Intact,
    /// Corrupt records and unreadable blocks are skipped. The flag is set if another source was read to its end.
    PastCorrupt { follows_other_source: bool },
}

/// Merges one source's records and votes, resuming from its cursor. Returns whether the pull completed.
async fn pull_from_source(
    state: &RingState,
    ring: &RingEpoch,
    start_epoch: EpochNumber,
    partitions: &[PartitionId],
    source: NodeId,
    cursors: &PullCursors,
    mode: SourceReadMode,
) -> bool {
    let cursor_key = |source: NodeId| (start_epoch, partitions.to_vec(), source);
    let has_supplied_records =
        |source: NodeId| cursors.lock().get(&cursor_key(source)).is_some_and(|cursor| !cursor.is_empty());
    let follows_other_source = match mode {
        SourceReadMode::Intact => {
            // All partitions of a group have the same sources.
            ring.replicas(partitions[0]).any(|other| other.id != source && has_supplied_records(other.id))
        }
        SourceReadMode::PastCorrupt { follows_other_source } => follows_other_source,
    };

    // After another source, this node has most records already, so only newer values need to be transferred.
    let known = if follows_other_source { LocalCompleteness::Most } else { LocalCompleteness::Nothing };
    let pull = PartitionPull {
        repair: &state.repair,
        ring,
        partitions,
        source,
        known,
        min_pause_factor: MIN_PAUSE_FACTOR,
        skips_corrupt: matches!(mode, SourceReadMode::PastCorrupt { .. }),
    };

    // The cursor is put back after a failure too, so that the next attempt resumes from it.
    let mut cursor = cursors.lock().remove(&cursor_key(source)).unwrap_or_default();
    let is_read = pull.records_from(&mut cursor).await.is_some() && pull.votes().await.is_some();
    cursors.lock().insert(cursor_key(source), cursor);
    is_read
}
