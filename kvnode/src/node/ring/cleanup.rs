//! Partition cleanup: deletes the partitions that moved to other nodes.
//!
//! It runs only on a stable ring, when the new replicas have all the data, and sleeps at least half of the time. No
//! epoch is adopted while a page is being deleted, so cleanup never deletes from a partition that is moving back.
//!
//! A partition may move back before it is fully deleted. Its remains are then *stale*: this node adopts the epoch at
//! once, but serves the partition only after emptying it. The other replicas serve it meanwhile.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use protocol::id::{EpochNumber, PartitionId};
use protocol::ring::epoch::RingEpoch;
use protocol::ring::rebuild::partitions_to_clear;

use super::state::RingState;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::ReadError;

/// Document that lists the stale partitions, two bytes each.
const STALE_DOCUMENT: &str = "stale-partitions";
/// How often to check whether the ring has changed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Records removed in one batch. The limit bounds the batch's memory.
const BATCH_RECORDS: usize = 500;

/// Cleans up once for each stable epoch, until shutdown.
pub(in crate::node) async fn run(state: Arc<RingState>) {
    let mut clean_as_of = EpochNumber(0);
    loop {
        clock::sleep(POLL_INTERVAL).await;
        let is_stable_member = |ring: &Arc<RingEpoch>| ring.is_stable() && ring.node(state.id).is_some();
        let Some(ring) = state.replica.ring().filter(is_stable_member) else { continue };
        if ring.number() == clean_as_of {
            continue;
        }

        let is_clean = delete_unowned_partitions(&state, &ring).await.is_some();
        if is_clean {
            clean_as_of = ring.number();
            state.repair.gc_progress.set_clean(clean_as_of);
        }
    }
}

/// Deletes all partitions that this node does not own. Returns `None` if incomplete.
async fn delete_unowned_partitions(state: &Arc<RingState>, ring: &RingEpoch) -> Option<()> {
    let partitions = (0..ring.partitioner().count()).map(PartitionId);
    let mut is_clean = true;
    for partition in partitions.filter(|partition| !ring.is_replica(*partition, state.id)) {
        // The loop continues after a failure, so that one corrupt row does not keep the other partitions on the disk.
        is_clean &= delete_partition(state, ring, partition).await.is_some();
    }
    is_clean.then_some(())
}

/// Reads which partitions an earlier process left stale.
pub(super) fn load_stale_partitions(state: &RingState) -> Result<(), ReadError> {
    let bytes = state.storage.document(STALE_DOCUMENT)?.unwrap_or_default();
    let stale = bytes.as_chunks().0.iter().map(|number| PartitionId(u16::from_be_bytes(*number)));
    state.replica.stale.store(Arc::new(stale.collect()));
    Ok(())
}

/// Marks as stale the partitions that `next` brings to this node and that may still have old data here. Returns `None`
/// if the store failed. The caller holds the `adopting` lock.
pub(super) async fn mark_stale(state: &Arc<RingState>, next: &RingEpoch) -> Option<()> {
    let current = state.replica.ring();
    let arriving = partitions_to_clear(current.as_deref(), next, state.id);
    // Old data has missed deletes, so serving it would bring deleted keys back.
    let is_disabled_by_test = || !Safeguard::EmptiedOnReturn.is_on();
    if arriving.is_empty() || is_disabled_by_test() {
        return Some(());
    }
    // The check for data below does not see queued writes. A node without a ring has admitted none.
    if current.is_some() {
        await_queued_writes(state).await?;
    }

    let storage = state.storage.clone();
    let me = state.id;
    // A node that missed its own removal admits writes to its old partitions until the next epoch is installed.
    let admits_writes = move |partition| current.as_ref().is_some_and(|ring| ring.is_replica(partition, me));
    let find_stale = move || {
        let may_hold_data = |partition: &PartitionId| admits_writes(*partition) || !storage.is_empty(*partition);
        arriving.into_iter().filter(may_hold_data).collect()
    };
    let mut stale: BTreeSet<PartitionId> = state.tasks.run_blocking("cleanup", find_stale).await?;
    if stale.is_empty() {
        return Some(());
    }

    stale.extend(state.replica.stale.load_full().iter());
    persist_stale(state, stale).await
}

/// Empties the stale partitions before they are copied. Returns `None` if the ring changed or the store failed.
pub(super) async fn remove_stale(state: &Arc<RingState>, ring: &RingEpoch) -> Option<()> {
    let stale = state.replica.stale.load_full();
    // A write of an earlier epoch that is still queued would be missed by the deletion, and survive it.
    if !stale.is_empty() {
        let _adoption_blocked = state.replica.adopting.lock().await;
        await_queued_writes(state).await?;
    }

    for partition in stale.iter() {
        delete_partition(state, ring, *partition).await?;
        let _adoption_blocked = state.replica.adopting.lock().await;
        let mut still_stale = BTreeSet::clone(&state.replica.stale.load_full());
        still_stale.remove(partition);
        persist_stale(state, still_stale).await?;
    }
    Some(())
}

/// Waits for the writes that earlier epochs admitted, which a scan does not see while they are queued. The store
/// applies its queue in order, so rewriting the document is a barrier. The caller holds the `adopting` lock.
async fn await_queued_writes(state: &RingState) -> Option<()> {
    persist_stale(state, BTreeSet::clone(&state.replica.stale.load_full())).await
}

/// Persists the stale set, then applies it; `None` if the store failed. With this order, a restart neither serves stale
/// data nor deletes newly acknowledged data.
async fn persist_stale(state: &RingState, stale: BTreeSet<PartitionId>) -> Option<()> {
    debug_assert!(state.replica.adopting.try_lock().is_err(), "no epoch is adopted while the stale set changes");

    let bytes = stale.iter().flat_map(|partition| partition.0.to_be_bytes()).collect();
    state.replica.persist_document(STALE_DOCUMENT, bytes).await.ok()?;
    state.replica.stale.store(Arc::new(stale));
    Some(())
}

/// The state of a partition after a page of it was deleted.
#[derive(PartialEq, Eq)]
enum RowsLeft {
    None,
    Possibly,
}

/// Deletes the next page of rows of a partition. Returns `None` if the store failed.
async fn delete_page(state: &Arc<RingState>, partition: PartitionId) -> Option<RowsLeft> {
    let storage = state.storage.clone();
    let (done, removed) = tokio::sync::oneshot::channel();
    let forget = move || storage.forget(partition, BATCH_RECORDS, move |outcome| drop(done.send(outcome)));
    state.tasks.run_blocking("cleanup", forget).await?;
    let may_have_more = removed.await.ok()?.ok()?;
    Some(if may_have_more { RowsLeft::Possibly } else { RowsLeft::None })
}

/// Deletes a partition page by page. Returns `None` if the ring changed or the store failed.
async fn delete_partition(state: &Arc<RingState>, ring: &RingEpoch, partition: PartitionId) -> Option<()> {
    loop {
        let began = clock::monotonic_now();
        let adoption_blocked = state.replica.adopting.lock().await;
        if state.replica.epoch_number() != ring.number() {
            return None;
        }
        if delete_page(state, partition).await? == RowsLeft::None {
            return Some(());
        }
        drop(adoption_blocked);
        clock::sleep(began.elapsed()).await;
    }
}

#[cfg(test)]
mod tests {
    use protocol::key::Key;
    use protocol::record::{Content, Record};
    use protocol::register::ReplicaRefusal;
    use protocol::ring::samples::epoch;
    use protocol::stamp::Stamp;

    use super::*;
    use crate::node::ring::adoption::adopt;
    use crate::node::tests::{rings, start_alone_as};

    #[tokio::test]
    async fn returning_partition_is_served_only_after_cleanup() {
        let (state, [_, next]) = (Arc::clone(&start_alone_as(3, "c").await.ring), rings());
        let arriving: Vec<PartitionId> = next.moving_to(state.id).collect();
        let (left, new) = (arriving[0], arriving[1]);
        let record = Record { stamp: state.replica.issue_stamp(Stamp::ZERO), content: Content::Tombstone };
        let key = |number: usize| Key::parse(number.to_string().into_bytes()).expect("a key");
        let records = (0..=BATCH_RECORDS).map(|number| (left, key(number), record.clone())).collect();
        let (done, written) = tokio::sync::oneshot::channel();
        state.storage.write_many(records, move |outcome| drop(done.send(outcome)));
        written.await.expect("answered").expect("written");
        let after_a_restart = |partition| {
            state.replica.stale.store(Arc::default());
            load_stale_partitions(&state).expect("readable");
            (state.storage.is_empty(partition), state.replica.check_fence(next.number(), partition))
        };

        adopt(&state, next.clone()).await.expect("adopted");
        assert_eq!(after_a_restart(left), (false, Err(ReplicaRefusal::Rebuilding)));
        assert_eq!(after_a_restart(new), (true, Ok(())));
        await_served(&state, left).await;
        assert_eq!(after_a_restart(left), (true, Ok(())));
    }

    async fn await_served(state: &RingState, partition: PartitionId) {
        let served = async {
            while state.replica.check_fence(state.replica.epoch_number(), partition).is_err() {
                clock::sleep(Duration::from_millis(5)).await;
            }
        };
        clock::until(clock::monotonic_now() + Duration::from_secs(30), served).await.expect("it is emptied");
    }

    /// Runs `work` while a write to the partition waits in the queue of a stalled store, and lets the write finish.
    async fn with_queued_write<T>(state: &RingState, partition: PartitionId, work: impl Future<Output = T>) -> T {
        let (stalled, has_stalled) = std::sync::mpsc::channel();
        let (resume, resumed) = std::sync::mpsc::channel::<()>();
        // Completions run on the committer's thread.
        state.storage.remove_document("stall", move |_| {
            stalled.send(()).expect("the test waits");
            resumed.recv().expect("the test resumes the store");
        });
        has_stalled.recv_timeout(Duration::from_secs(30)).expect("the committer stalls");
        let record = Record { stamp: state.replica.issue_stamp(Stamp::ZERO), content: Content::Tombstone };
        let records = vec![(partition, Key::parse(b"late".to_vec()).expect("a key"), record)];
        let (done, written) = tokio::sync::oneshot::channel();
        state.storage.write_many(records, move |outcome| drop(done.send(outcome)));
        let finish = async {
            clock::sleep(Duration::from_millis(200)).await;
            resume.send(()).expect("the committer waits");
            written.await.expect("answered").expect("written");
        };
        tokio::join!(work, finish).0
    }

    #[tokio::test]
    async fn a_write_that_is_queued_when_its_partition_returns_is_not_served() {
        let (state, [first, next]) = (Arc::clone(&start_alone_as(3, "c").await.ring), rings());
        let partition = next.moving_to(state.id).next().expect("a move");
        adopt(&state, first).await.expect("adopted");
        with_queued_write(&state, partition, adopt(&state, next)).await.expect("adopted");
        await_served(&state, partition).await;
        assert!(state.storage.is_empty(partition));
    }

    /// A node that skips the epochs without it admits writes to the partition until it installs the new epoch.
    #[tokio::test]
    async fn a_write_that_is_admitted_during_the_adoption_is_not_served() {
        let (state, [first, next]) = (Arc::clone(&start_alone_as(3, "c").await.ring), rings());
        let partition = next.moving_to(state.id).next().expect("a move");
        adopt(&state, epoch(1, first.nodes()[..3].to_vec())).await.expect("adopted");
        assert_eq!(state.replica.check_fence(EpochNumber(1), partition), Ok(()));
        adopt(&state, next.clone()).await.expect("adopted");
        with_queued_write(&state, partition, remove_stale(&state, &next)).await.expect("emptied");
        await_served(&state, partition).await;
        assert!(state.storage.is_empty(partition));
    }
}
