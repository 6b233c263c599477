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
use protocol::ring::rebuild::begin_to_arrive;

use super::state::RingState;
use crate::runtime::clock;
use crate::storage::ReadError;

/// Document that lists the stale partitions, two bytes each.
const STALE_DOCUMENT: &str = "stale-partitions";
/// How often to look whether the ring has changed.
const PERIOD: Duration = Duration::from_secs(1);
/// Records removed in one batch.
const AT_ONCE: usize = 500;

/// Removes for ever.
pub(in crate::node) async fn run(state: Arc<RingState>) {
    let mut clean_as_of = EpochNumber(0);
    loop {
        clock::sleep(PERIOD).await;
        let holds_some = |ring: &Arc<RingEpoch>| ring.is_stable() && ring.node(state.id).is_some();
        let Some(ring) = state.replica.ring().filter(holds_some) else { continue };
        if ring.number() != clean_as_of && clean(&state, &ring).await.is_some() {
            clean_as_of = ring.number();
            state.repair.gc_progress.set_clean(clean_as_of);
        }
    }
}

/// Removes all that the ring gives to others; none if it did not come to the end.
async fn clean(state: &Arc<RingState>, ring: &RingEpoch) -> Option<()> {
    let partitions = (0..ring.partitioner().count()).map(PartitionId);
    let mut is_clean = true;
    for partition in partitions.filter(|partition| !ring.is_replica(*partition, state.id)) {
        // A corrupt row stays until the store is replaced. The other partitions give their space back meanwhile.
        is_clean &= empty(state, ring, partition).await.is_some();
    }
    is_clean.then_some(())
}

/// Reads which partitions an earlier process left stale.
pub(super) fn load(state: &RingState) -> Result<(), ReadError> {
    let bytes = state.storage.document(STALE_DOCUMENT)?.unwrap_or_default();
    let stale = bytes.as_chunks().0.iter().map(|number| PartitionId(u16::from_be_bytes(*number)));
    state.replica.stale.store(Arc::new(stale.collect()));
    Ok(())
}

/// Marks what is left of partitions that come back with an epoch about to be adopted; none if the store failed.
pub(super) async fn mark_stale(state: &Arc<RingState>, next: &RingEpoch) -> Option<()> {
    let arriving = begin_to_arrive(state.replica.ring().as_deref(), next, state.id);
    let storage = state.storage.clone();
    let left = move || arriving.into_iter().filter(|partition| !storage.is_empty(*partition)).collect();
    let left: BTreeSet<PartitionId> = state.tasks.run_blocking("cleanup", left).await?;
    if left.is_empty() { Some(()) } else { keep_stale(state, &left | &state.replica.stale.load_full()).await }
}

/// Empties the stale partitions, as must be done before they are copied; none if the ring or the store is in the way.
pub(super) async fn remove_stale(state: &Arc<RingState>, ring: &RingEpoch) -> Option<()> {
    for partition in state.replica.stale.load_full().iter() {
        empty(state, ring, *partition).await?;
        let _no_other_ring = state.replica.adopting.lock().await;
        keep_stale(state, &*state.replica.stale.load_full() - &[*partition].into()).await?;
    }
    Some(())
}

/// Durable first: after a restart nothing stale may be served, and nothing emptied that was acknowledged since.
async fn keep_stale(state: &RingState, stale: BTreeSet<PartitionId>) -> Option<()> {
    let bytes = stale.iter().flat_map(|partition| partition.0.to_be_bytes()).collect();
    state.replica.keep_document(STALE_DOCUMENT, bytes).await.ok()?;
    state.replica.stale.store(Arc::new(stale));
    Some(())
}

async fn forget_page(state: &Arc<RingState>, partition: PartitionId) -> Option<bool> {
    let storage = state.storage.clone();
    let (done, removed) = tokio::sync::oneshot::channel();
    let forget = move || storage.forget(partition, AT_ONCE, move |outcome| drop(done.send(outcome)));
    state.tasks.run_blocking("cleanup", forget).await?;
    removed.await.ok()?.ok()
}

/// Removes a partition page by page; none if the ring or the store is in the way.
async fn empty(state: &Arc<RingState>, ring: &RingEpoch, partition: PartitionId) -> Option<()> {
    loop {
        let began = clock::monotonic_now();
        let no_other_ring = state.replica.adopting.lock().await;
        (state.replica.epoch_number() == ring.number()).then_some(())?;
        if !forget_page(state, partition).await? {
            return Some(());
        }
        drop(no_other_ring);
        clock::sleep(began.elapsed()).await;
    }
}

#[cfg(test)]
mod tests {
    use protocol::key::Key;
    use protocol::record::{Content, Record};
    use protocol::register::Refusal;
    use protocol::stamp::Stamp;

    use super::*;
    use crate::node::ring::adoption::adopt;
    use crate::node::tests::{rings, start_alone_as};

    #[tokio::test]
    async fn a_partition_that_comes_back_holds_no_epoch_up_and_is_served_only_once_it_was_emptied() {
        let (state, [_, next]) = (Arc::clone(&start_alone_as(3, "c").await.ring), rings());
        let arriving: Vec<PartitionId> = next.moving_to(state.id).collect();
        let (left, new) = (arriving[0], arriving[1]);
        let record = Record { stamp: state.replica.issue_stamp(Stamp::ZERO), content: Content::Tombstone };
        let key = |number: usize| Key::parse(number.to_string().into_bytes()).expect("a key");
        let records = (0..=AT_ONCE).map(|number| (left, key(number), record.clone())).collect();
        let (done, written) = tokio::sync::oneshot::channel();
        state.storage.write_many(records, move |outcome| drop(done.send(outcome)));
        written.await.expect("answered").expect("written");
        let after_a_restart = |partition| {
            state.replica.stale.store(Arc::default());
            load(&state).expect("readable");
            (state.storage.is_empty(partition), state.replica.holds(next.number(), partition))
        };

        adopt(&state, next.clone()).await.expect("adopted");
        assert_eq!(after_a_restart(left), (false, Err(Refusal::Rebuilding)));
        assert_eq!(after_a_restart(new), (true, Ok(())));
        let served = async {
            while state.replica.holds(next.number(), left).is_err() {
                clock::sleep(Duration::from_millis(5)).await;
            }
        };
        clock::until(clock::monotonic_now() + Duration::from_secs(30), served).await.expect("it is emptied");
        assert_eq!(after_a_restart(left), (true, Ok(())));
    }
}
