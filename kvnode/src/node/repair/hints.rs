//! Hinted handoff: sends a returning node the writes it missed, then pushes the partitions whose hints overflowed.
//!
//! Each target has one batch in flight, at a lower priority than client and repair traffic. A hint is removed only
//! after the target confirms that it is durable, and delivering it twice is harmless. A record that the target refuses,
//! for example because its copy is corrupt, is retried later and blocks no other. Delivery runs while the target is
//! connected and believed alive, and can stop at any point without loss.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::id::{EpochNumber, NodeId, PartitionId};
use protocol::key::Key;
use protocol::record::Record;
use protocol::register::ReplicaRefusal;
use protocol::ring::epoch::RingEpoch;
use protocol::stamp::Stamp;

use super::state::Repair;
use super::throttle;
use crate::admission::{PAGE_BYTES, TransferKind};
use crate::node::replica::local::successor_key;
use crate::node::replica::state::Replica;
use crate::peer::{MAX_WRITE_MANY, PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::{HintCount, ReadError, Storage};

/// How often to look for hints that can be delivered.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a batch may take: long enough for a busy disk, short enough to notice a stuck target.
const BATCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum key and value bytes per batch: a quarter of a frame.
const BATCH_BYTES: usize = 1 << 20;

/// How long a refused record is skipped, unless the ring changes. Any other cause takes an operator or a repair.
const REFUSED_RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of skipped records per target. At the limit, delivery stops until they are retried.
const MAX_SKIPPED_HINTS: usize = 1000;
/// After this many consecutive single-record refusals, the fault is attributed to the target.
const MAX_CONSECUTIVE_REFUSALS: usize = 8;
/// The backoff for a target that refuses everything. A failed store does not recover sooner.
const TARGET_BACKOFF: Duration = Duration::from_secs(10);

/// A record to deliver to a target.
type HintedRecord = (PartitionId, Key, Record);

/// The hints and partitions that a target recently refused, which are skipped for now.
#[derive(Default)]
struct SkippedHints {
    hints: HashSet<(PartitionId, Key)>,
    partitions: HashSet<PartitionId>,
    first_refused_at: Option<Instant>,
    /// The end of the backoff for a target that refused everything.
    backoff_until: Option<Instant>,
    /// The epoch under which the target refused.
    epoch: Option<EpochNumber>,
}

impl SkippedHints {
    /// Whether the target should now be sent hints, or dirty partitions (those whose hints overflowed). What it refused
    /// does not count, until this call forgets the refusals: in a new epoch, or after [`REFUSED_RETRY_INTERVAL`].
    fn has_work(&mut self, stored: &HintCount, epoch: EpochNumber, now: Instant) -> bool {
        // A target refuses the hints of a partition that has moved away, which are obsolete once the ring is stable.
        let is_retry_due = self.first_refused_at.is_some_and(|at| now.duration_since(at) >= REFUSED_RETRY_INTERVAL);
        if is_retry_due || self.epoch != Some(epoch) {
            *self = Self { epoch: Some(epoch), ..Self::default() };
        }
        if self.backoff_until.is_some_and(|until| now < until) {
            return false;
        }

        let has_unskipped_hint = stored.count > self.hints.len() as u64;
        let has_dirty_partition = stored.dirty.iter().any(|partition| !self.partitions.contains(partition));
        // Once the list of skipped hints is full, delivery stops until they are retried.
        let can_skip_more = self.hints.len() < MAX_SKIPPED_HINTS;
        can_skip_more && (has_unskipped_hint || has_dirty_partition)
    }
}

/// Delivers hints until shutdown.
pub(in crate::node) async fn run(repair: Arc<Repair>) {
    let mut skipped: HashMap<NodeId, SkippedHints> = HashMap::new();
    loop {
        clock::sleep(POLL_INTERVAL).await;
        let counts = repair.storage.hint_counts();
        skipped.retain(|target, _| counts.contains_key(target));
        for (target, count) in counts {
            let skipped = skipped.entry(target).or_default();
            let reachable = repair.members.is_usable(target) && repair.peers.is_connected(target);
            // A full target is skipped. The deletes that would free its space still reach it through anti-entropy.
            let is_ready = reachable && !repair.replica.is_disk_full(target);
            if is_ready && skipped.has_work(&count, repair.replica.epoch_number(), clock::monotonic_now()) {
                deliver(&repair, target, skipped).await;
            }
            // The first refusal starts the timer after which the skipped hints and partitions are retried.
            if !skipped.hints.is_empty() || !skipped.partitions.is_empty() {
                skipped.first_refused_at.get_or_insert_with(clock::monotonic_now);
            }
        }
    }
}

/// Delivers a target's hints page by page, and then the partitions whose hints overflowed. Obsolete hints are removed
/// unsent, and refused ones are added to `skipped`. If a read or a send fails, the rest is left for a later call.
async fn deliver(repair: &Arc<Repair>, target: NodeId, skipped: &mut SkippedHints) {
    let _memory = repair.capacity.reserve(TransferKind::Hints, PAGE_BYTES).await;
    let mut cursor = None;
    loop {
        let storage = repair.storage.clone();
        let start_after = cursor.take();
        let began = clock::monotonic_now();
        let Some(ring) = repair.replica.ring() else { return };
        let epoch = ring.number();
        let replica = Arc::clone(&repair.replica);
        // The read also finds the hints that could resurrect a deleted key, because both steps may wait for the disk.
        let read_page = move || {
            let page = storage.hints(target, start_after.as_ref(), MAX_WRITE_MANY)?;
            let mut resurrecting = Vec::new();
            for hint in &page.hints {
                if may_resurrect_key(&storage, &replica, &ring, hint) {
                    let (partition, key, _) = hint;
                    resurrecting.push((*partition, key.clone()));
                }
            }
            Ok::<_, ReadError>((page, resurrecting))
        };
        let Some(Ok((page, resurrecting))) = repair.tasks.run_blocking("hints", read_page).await else { return };

        if page.damaged > 0 {
            tracing::warn!(%target, hints = page.damaged, "some hints are corrupt, so their whole partitions are sent instead");
        }
        let Some(last_hint) = page.last else { break };
        cursor = Some(last_hint);

        let (mut deliverable, obsolete) = split_obsolete(repair, target, page.hints, &resurrecting);
        repair.storage.remove_hints(target, obsolete);
        deliverable.retain(|(partition, key, _)| !skipped.hints.contains(&(*partition, key.clone())));

        let outcome = send_in_parts(repair, target, epoch, deliverable, skipped).await;
        repair.metrics.hints_delivered.inc_by(outcome.written.len() as u64);
        let delivered = outcome.written.into_iter().map(|(partition, key, record)| (partition, key, record.stamp));
        repair.storage.remove_hints(target, delivered.collect());
        skipped.hints.extend(outcome.refused.into_iter().map(|(partition, key, _)| (partition, key)));

        if !outcome.can_continue || skipped.hints.len() >= MAX_SKIPPED_HINTS {
            return;
        }
        throttle::pause_after_hints(&repair.throttle, began.elapsed()).await;
    }

    push_dirty_partitions(repair, target, skipped).await;
}

/// Pushes all records of the target's dirty partitions, which are those with writes that no hint covers.
async fn push_dirty_partitions(repair: &Arc<Repair>, target: NodeId, skipped: &mut SkippedHints) {
    let Some(count) = repair.storage.hint_counts().remove(&target) else { return };
    // Each write that gets no hint raises this number. `clear_dirty` does nothing if it has risen since, because the
    // push may have missed that write.
    let latest_mark = count.marks;

    for partition in count.dirty {
        if has_moved_away(repair, target, partition) {
            repair.storage.clear_dirty(target, partition, latest_mark);
            continue;
        }
        if skipped.partitions.contains(&partition) {
            continue;
        }
        match push_partition(repair, target, partition, skipped).await {
            PushResult::Complete => repair.storage.clear_dirty(target, partition, latest_mark),
            PushResult::Partial => {
                skipped.partitions.insert(partition);
            }
            PushResult::TargetUnavailable => return,
        }
    }
}

/// Whether the partition has moved away from the target. Its new replica has all the data, so hints are obsolete.
fn has_moved_away(repair: &Repair, target: NodeId, partition: PartitionId) -> bool {
    let ring = repair.replica.ring();
    let stable_ring = ring.as_ref().filter(|ring| ring.is_stable() && ring.node(target).is_some());
    stable_ring.is_some_and(|ring| !ring.is_replica(partition, target))
}

/// Whether a hint must be dropped because its key may have been deleted and its tombstone collected since. A hint below
/// the GC horizon is safe only if the local replica still has the same record.
fn may_resurrect_key(
    storage: &Storage,
    replica: &Replica,
    ring: &RingEpoch,
    (partition, key, record): &HintedRecord,
) -> bool {
    let is_below_gc_horizon = ring.floor().has_passed(record.stamp);
    let needs_check = is_below_gc_horizon && Safeguard::FloorAtMerge.is_on();
    if !needs_check {
        return false;
    }
    // Data left from a partition that moved away has missed deletes, and proves nothing. This check precedes the read,
    // because such a partition may be emptied and put back into service in between.
    if may_send_from(replica, ring, *partition).is_err() {
        return true;
    }
    let is_local_version = storage.latest_version(*partition, key).is_ok_and(|version| version.stamp == record.stamp);
    !is_local_version
}

/// Whether the local copy of a partition may be read in order to send it.
fn may_send_from(replica: &Replica, ring: &RingEpoch, partition: PartitionId) -> Result<(), ReplicaRefusal> {
    match replica.check_fence(ring.number(), partition) {
        Err(ReplicaRefusal::Rebuilding) if !Safeguard::FencedHints.is_on() => Ok(()),
        Err(ReplicaRefusal::NotReplica) if !Safeguard::HintsOfReplicasOnly.is_on() => Ok(()),
        verdict => verdict,
    }
}

/// Returns the hints to deliver, and the obsolete ones. A hint is obsolete if it could bring a deleted key back
/// (`resurrecting`), or if its partition has moved away from `target`. Call this after reading the hints, because an
/// older ring may not show yet that `target` holds their partitions.
fn split_obsolete(
    repair: &Repair,
    target: NodeId,
    hints: Vec<HintedRecord>,
    resurrecting: &[(PartitionId, Key)],
) -> (Vec<HintedRecord>, Vec<(PartitionId, Key, Stamp)>) {
    let is_obsolete = |(partition, key, _): &HintedRecord| {
        let is_this_hint =
            |(other_partition, other_key): &(PartitionId, Key)| other_partition == partition && other_key == key;
        has_moved_away(repair, target, *partition) || resurrecting.iter().any(is_this_hint)
    };
    let (obsolete, deliverable): (Vec<HintedRecord>, Vec<HintedRecord>) = hints.into_iter().partition(is_obsolete);
    (deliverable, obsolete.into_iter().map(|(partition, key, record)| (partition, key, record.stamp)).collect())
}

/// The result of pushing a dirty partition.
enum PushResult {
    /// The partition is no longer dirty.
    Complete,
    /// A local read failed or the target refused a record. The partition stays dirty and is retried later.
    Partial,
    /// The target currently accepts nothing.
    TargetUnavailable,
}

/// Sends `target` every intact local record of a partition; concurrent writes reach it directly. `Complete` means that
/// nothing is left to send, and `Partial` that the push must be repeated later.
async fn push_partition(
    repair: &Arc<Repair>,
    target: NodeId,
    partition: PartitionId,
    skipped: &mut SkippedHints,
) -> PushResult {
    let mut start = Vec::new();
    let mut pushed = PushResult::Complete;
    loop {
        let Some(ring) = repair.replica.ring() else { return PushResult::TargetUnavailable };
        match may_send_from(&repair.replica, &ring, partition) {
            Ok(()) => {}
            // The partition moved away, and its leftover data could bring deleted keys back. Its current replicas bring
            // the target up to date instead.
            Err(ReplicaRefusal::NotReplica) => return PushResult::Complete,
            // The local copy is not usable yet, or the epoch has just changed, so the push is retried later.
            Err(_) => return PushResult::Partial,
        }

        let storage = repair.storage.clone();
        let epoch = ring.number();
        let began = clock::monotonic_now();
        let scan = move || storage.scan_intact(partition, &start, MAX_WRITE_MANY);
        let Some(Ok(page)) = repair.tasks.run_blocking("partition push", scan).await else {
            return PushResult::Partial;
        };
        if page.damaged > 0 {
            tracing::warn!(%target, %partition, records = page.damaged, "skipped corrupt records; other replicas must supply them");
        }

        let Some((last, _)) = page.items.last() else { return pushed };
        start = successor_key(last.as_bytes());
        let records = page.items.into_iter().map(|(key, record)| (partition, key, record)).collect();

        let outcome = send_in_parts(repair, target, epoch, records, skipped).await;
        if !outcome.can_continue {
            return PushResult::TargetUnavailable;
        }
        if !outcome.refused.is_empty() {
            pushed = PushResult::Partial;
        }

        if !page.more {
            return pushed;
        }
        throttle::pause_after_hints(&repair.throttle, began.elapsed()).await;
    }
}

/// Sends records in bounded messages, and logs refusals. A target that refuses everything gets a backoff in `skipped`.
/// `epoch` must have been loaded before the records were read, so that the target rejects them after a ring change.
async fn send_in_parts(
    repair: &Arc<Repair>,
    target: NodeId,
    epoch: EpochNumber,
    mut records: Vec<HintedRecord>,
    skipped: &mut SkippedHints,
) -> DeliveryOutcome {
    let mut parts = Vec::new();
    while !records.is_empty() {
        let rest = cut_to_bytes(&mut records, BATCH_BYTES);
        parts.push(std::mem::replace(&mut records, rest));
    }

    let mut delivery = HintDelivery::new(parts);
    while let Some(part) = delivery.next() {
        let reply = send(repair, target, epoch, part).await;
        delivery.on_reply(reply);
    }

    let outcome = delivery.outcome;
    if outcome.refuses_all {
        skipped.backoff_until = Some(clock::monotonic_now() + TARGET_BACKOFF);
        tracing::warn!(%target, "a node rejects all its hints; retrying later");
    }
    if !outcome.refused.is_empty() {
        repair.storage.count_refused_hints(outcome.refused.len() as u64);
        tracing::warn!(
            %target, records = outcome.refused.len(),
            "a node rejects some hints, because their partitions are moving or its store cannot write them; delivery of the rest continues"
        );
    }
    outcome
}

/// The result of sending a set of records.
#[derive(Default)]
struct DeliveryOutcome {
    written: Vec<HintedRecord>,
    refused: Vec<HintedRecord>,
    /// False if the target currently accepts nothing.
    can_continue: bool,
    /// True if delivery stopped after consecutive refusals, which are then not attributed to the records.
    refuses_all: bool,
}

/// A target's reply to one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeliveryReply {
    Written,
    /// The target refused at least one of the records.
    Refused,
    /// The target did not reply, or currently accepts nothing.
    Failed,
}

/// Chooses the next message, and bisects refused ones to isolate the bad records. One bad record among a hundred costs
/// about fourteen messages instead of a hundred.
struct HintDelivery {
    /// A stack of the unsent messages.
    parts: Vec<Vec<HintedRecord>>,
    /// The number of single-record refusals since the target last wrote a record.
    consecutive_refusals: usize,
    outcome: DeliveryOutcome,
}

impl HintDelivery {
    fn new(mut parts: Vec<Vec<HintedRecord>>) -> Self {
        // The parts are used as a stack, so the first one to send goes last.
        parts.reverse();
        Self {
            parts,
            consecutive_refusals: 0,
            outcome: DeliveryOutcome { can_continue: true, ..DeliveryOutcome::default() },
        }
    }

    /// Returns the next message; `None` once all are sent or the target accepts nothing.
    fn next(&self) -> Option<Vec<HintedRecord>> {
        if self.outcome.can_continue { self.parts.last().cloned() } else { None }
    }

    /// Handles the reply to the message from `next`.
    fn on_reply(&mut self, reply: DeliveryReply) {
        let Some(mut part) = self.parts.pop() else { return };
        match reply {
            DeliveryReply::Written => {
                self.consecutive_refusals = 0;
                self.outcome.written.append(&mut part);
            }
            DeliveryReply::Refused if part.len() > 1 => {
                // The reply does not name the bad record, so each half is sent again. The first goes on top of the
                // stack.
                let second = part.split_off(part.len() / 2);
                self.parts.extend([second, part]);
            }
            DeliveryReply::Refused => {
                self.consecutive_refusals += 1;
                self.outcome.refused.append(&mut part);
                if self.consecutive_refusals >= MAX_CONSECUTIVE_REFUSALS {
                    // The fault is the target's, so these last records do not count as refused.
                    let earlier_refusals = self.outcome.refused.len() - self.consecutive_refusals;
                    self.outcome.refused.truncate(earlier_refusals);
                    self.outcome.can_continue = false;
                    self.outcome.refuses_all = true;
                }
            }
            DeliveryReply::Failed => self.outcome.can_continue = false,
        }
    }
}

/// Sends one message. `Refused` means that the target rejects at least one of these records, and `Failed` that it did
/// not reply or currently accepts nothing.
async fn send(repair: &Arc<Repair>, target: NodeId, epoch: EpochNumber, records: Vec<HintedRecord>) -> DeliveryReply {
    if repair.replica.is_disk_full(target) {
        return DeliveryReply::Failed;
    }
    let request = PeerRequest::WriteMany { epoch, records };
    let deadline = clock::monotonic_now() + BATCH_TIMEOUT;
    match repair.peers.request(target, &request, TrafficClass::Hints, deadline).await {
        Ok(PeerReply::WrittenMany) => DeliveryReply::Written,
        Ok(PeerReply::Refused(ReplicaRefusal::StoreFailed | ReplicaRefusal::NotReplica)) => DeliveryReply::Refused,
        Ok(PeerReply::Refused(ReplicaRefusal::DiskFull)) => {
            repair.replica.set_disk_full(target, true);
            DeliveryReply::Failed
        }
        _ => DeliveryReply::Failed,
    }
}

/// Shortens `batch` to at most `limit` bytes of keys and values, but keeps at least one record. Returns the rest.
fn cut_to_bytes(batch: &mut Vec<(PartitionId, Key, Record)>, limit: usize) -> Vec<(PartitionId, Key, Record)> {
    let mut bytes = 0;
    let fits = batch
        .iter()
        .take_while(|(_, key, record)| {
            bytes += key.as_bytes().len() + record.value_bytes();
            bytes <= limit
        })
        .count();
    batch.split_off(fits.max(1).min(batch.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::record::{Content, Value};

    fn batch(sizes: &[usize]) -> Vec<(PartitionId, Key, Record)> {
        let record = |size: &usize| {
            let value = Value { bytes: vec![0; *size].into(), content_type: None, expires_at: None };
            let record = Record { stamp: Stamp::ZERO, content: Content::Value(value) };
            (PartitionId(0), Key::parse(vec![1]).expect("a key"), record)
        };
        sizes.iter().map(record).collect()
    }

    #[tokio::test]
    async fn removed_node_does_not_resurrect_old_values() {
        use protocol::ring::samples::{epoch, node};
        let (repair, hint) = (Arc::clone(&crate::node::tests::start_alone().await.repair), batch(&[1]).remove(0));
        let (done, stored) = tokio::sync::oneshot::channel();
        repair.storage.write_many(vec![hint.clone()], move |outcome| drop(done.send(outcome)));
        assert_eq!(stored.await, Ok(Ok(())));
        let ring = protocol::ring::tombstone_gc::announce(&epoch(1, vec![node(2, "b")]), 50).expect("at rest");
        let replica = ring.nodes()[0].id;
        repair.replica.install(ring.clone());
        assert!(may_resurrect_key(&repair.storage, &repair.replica, &ring, &hint));
        let pushed = push_partition(&repair, replica, hint.0, &mut SkippedHints::default()).await;
        assert!(matches!(pushed, PushResult::Complete), "it tried to send");
    }

    /// Delivers 110 numbered records. Returns the written numbers, the refused numbers, and whether delivery may
    /// continue.
    fn deliver_to(refuses: impl Fn(u16) -> bool) -> (Vec<u16>, Vec<u16>, bool) {
        let part = |numbers: std::ops::Range<u16>| -> Vec<HintedRecord> {
            let records = batch(&vec![1; numbers.len()]);
            numbers.zip(records).map(|(number, (_, key, record))| (PartitionId(number), key, record)).collect()
        };
        let mut delivery = HintDelivery::new(vec![part(0..100), part(100..110)]);
        while let Some(records) = delivery.next() {
            let refused = records.iter().any(|record| refuses(record.0.0));
            delivery.on_reply(if refused { DeliveryReply::Refused } else { DeliveryReply::Written });
        }
        let numbers = |owed: Vec<HintedRecord>| owed.into_iter().map(|record| record.0.0).collect();
        (numbers(delivery.outcome.written), numbers(delivery.outcome.refused), delivery.outcome.can_continue)
    }

    #[test]
    fn refused_hint_does_not_block_other_hints() {
        assert_eq!(deliver_to(|_| false), ((0..110).collect(), vec![], true));
        let others = (0..110).filter(|number| ![17, 109].contains(number)).collect();
        assert_eq!(deliver_to(|number| [17, 109].contains(&number)), (others, vec![17, 109], true));
        let (written, refused, goes_on) = deliver_to(|_| true);
        assert_eq!((written.len(), refused.len(), goes_on), (0, 0, false), "it is the target, not the records");
    }

    #[test]
    fn refused_hints_are_skipped_until_retry() {
        let (now, epoch) = (clock::monotonic_now(), EpochNumber(1));
        let count = |count, dirty: &[u16]| HintCount {
            count,
            dirty: dirty.iter().copied().map(PartitionId).collect(),
            ..HintCount::default()
        };
        let mut skipped = SkippedHints::default();
        assert!(skipped.has_work(&count(1, &[]), epoch, now) && !skipped.has_work(&count(0, &[]), epoch, now));
        skipped.hints.insert((PartitionId(1), Key::parse(vec![1]).expect("a key")));
        skipped.partitions.insert(PartitionId(5));
        skipped.first_refused_at = Some(now);
        assert!(!skipped.has_work(&count(1, &[5]), epoch, now), "only what was refused is left");
        assert!(skipped.has_work(&count(2, &[5]), epoch, now), "a new hint");
        assert!(skipped.has_work(&count(1, &[5, 6]), epoch, now), "another partition");
        assert!(skipped.has_work(&count(1, &[5]), epoch, now + REFUSED_RETRY_INTERVAL), "it may be repaired");
        skipped.backoff_until = Some(now + TARGET_BACKOFF);
        assert!(
            !skipped.has_work(&count(9, &[]), epoch, now)
                && skipped.has_work(&count(9, &[]), epoch, now + TARGET_BACKOFF)
        );
        skipped.hints.insert((PartitionId(1), Key::parse(vec![1]).expect("a key")));
        assert!(skipped.has_work(&count(1, &[]), EpochNumber(2), now), "the ring has changed");
    }

    fn check(sizes: &[usize], limit: usize, kept: usize) {
        let mut first = batch(sizes);
        let rest = cut_to_bytes(&mut first, limit);
        assert_eq!((first.len(), rest.len()), (kept, sizes.len() - kept), "{sizes:?} within {limit}");
    }

    #[test]
    fn hint_batches_are_limited_by_bytes_and_never_empty() {
        check(&[], 10, 0);
        check(&[9, 9, 9], 20, 2);
        check(&[9, 9, 9], 30, 3);
        check(&[50, 1], 10, 1);
        check(&[1, 50, 1], 10, 1);
    }

    #[tokio::test]
    async fn stale_partition_is_not_sent() {
        use protocol::ring::samples::{epoch, node};
        let (repair, hint) = (Arc::clone(&crate::node::tests::start_alone().await.repair), batch(&[1]).remove(0));
        let hint = (hint.0, hint.1, Record { stamp: Stamp { time: 1, ..Stamp::ZERO }, ..hint.2 });
        let (done, stored) = tokio::sync::oneshot::channel();
        repair.storage.write_many(vec![hint.clone()], move |outcome| drop(done.send(outcome)));
        assert_eq!(stored.await, Ok(Ok(())));
        let ring = protocol::ring::tombstone_gc::announce(&epoch(1, vec![node(1, "a")]), 50).expect("at rest");
        repair.replica.install(ring.clone());
        assert!(
            !may_resurrect_key(&repair.storage, &repair.replica, &ring, &hint),
            "a served copy vouches for an old hint"
        );

        repair.replica.stale.store(Arc::new([hint.0].into()));
        assert!(may_resurrect_key(&repair.storage, &repair.replica, &ring, &hint));
        let pushed = push_partition(&repair, NodeId::from_bits(2), hint.0, &mut SkippedHints::default()).await;
        assert!(matches!(pushed, PushResult::Partial), "it tried to send");
    }
}
