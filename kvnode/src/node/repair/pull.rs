//! Pulls partitions from one peer: every record, or only those that are newer there.
//!
//! Pages arrive in key order, at a lower priority than client traffic, and each is durable before the next is
//! requested. Merging keeps the newest record of a key, so repeating a pull is harmless.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::record::{Record, Version};
use protocol::ring::epoch::RingEpoch;
use protocol::ring::rebuild::PartitionMerge;
use protocol::stamp::Stamp;
use sha2::{Digest as _, Sha256};

use super::state::Repair;
use super::throttle;
use crate::admission::{PAGE_BYTES, TransferKind};
use crate::node::membership::clocks;
use crate::node::replica::local::successor_key;
use crate::peer::{PeerReply, PeerRequest, ScanRequest, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;
use crate::storage::WriteError;

/// How long reading and storing one page may take.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of retries per page, and the step of their linear backoff.
const PAGE_RETRIES: u32 = 3;
const RETRY_BACKOFF_STEP: Duration = Duration::from_millis(200);
/// Records per page. The source limits the bytes.
const PAGE_RECORDS: u32 = 500;

/// Partitions per pull: enough to fill pages from small partitions, and little to read again after a restart.
const PARTITIONS_PER_PULL: usize = 2;
/// Up to this many newer records of a page are fetched one by one. With more, their whole range is read again.
const MAX_SINGLE_FETCHES: usize = 16;
/// Maximum number of keys logged for one unreadable block: several blocks' worth in either engine.
const MAX_LOGGED: usize = 1000;

/// How complete the local replica is. Unless it is empty, values are fetched only where the source is newer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum LocalCompleteness {
    Nothing,
    /// The replica is being filled, and was already copied from another source.
    Most,
    /// The replica counts toward quorums, and lacks at most a few writes.
    Whole,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PullDataKind {
    Records,
    Votes,
}

/// Whether a page carries the bytes of its values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PageValues {
    Included,
    Omitted,
}

struct PulledPage {
    items: Vec<(Key, Record)>,
    more: bool,
    /// Where the next page begins.
    next: Bytes,
    /// The time of the request, for throttling. `None` for a small last page, whose duration is only network latency.
    began: Option<Instant>,
}

/// A transfer of partitions from one peer to this node.
pub(in crate::node) struct PartitionPull<'a> {
    pub(in crate::node) repair: &'a Arc<Repair>,
    pub(in crate::node) ring: &'a RingEpoch,
    pub(in crate::node) partitions: &'a [PartitionId],
    pub(in crate::node) source: NodeId,
    pub(in crate::node) known: LocalCompleteness,
    /// The minimum pause after each page, as a multiple of the page's duration, even without client load. With
    /// 0 the pull never pauses.
    pub(in crate::node) min_pause_factor: u8,
    /// Whether what is corrupt or unreadable at the source is logged and left out. Otherwise it fails the pull. Only
    /// for a single partition: in a page of several, the start of an unreadable block is not known.
    pub(in crate::node) skips_corrupt: bool,
}

impl PartitionPull<'_> {
    /// Merges the source's records. Returns how many were newer (0 for a plain copy), or `None` if incomplete.
    pub(super) async fn records(&self) -> Option<usize> {
        self.records_from(&mut Bytes::new()).await
    }

    /// Like `records`, from the key `start`. Advances `start` past the merged keys, so that a retry can resume.
    pub(in crate::node) async fn records_from(&self, start: &mut Bytes) -> Option<usize> {
        let _memory = self.repair.capacity.reserve(TransferKind::Pull, PAGE_BYTES).await;
        match self.known {
            LocalCompleteness::Nothing => self.copy_range(start, None).await.map(|()| 0),
            LocalCompleteness::Most | LocalCompleteness::Whole => self.copy_newer(start, None).await,
        }
    }

    /// Merges the source's Paxos votes. Without them, a write that was chosen but not fully written could be lost.
    pub(in crate::node) async fn votes(&self) -> Option<()> {
        // A page of votes stays in memory while the records of its keys are read.
        let _memory = self.repair.capacity.reserve(TransferKind::Pull, 2 * PAGE_BYTES).await;
        let mut start = Bytes::new();
        loop {
            let PulledPage { items, more, next, began } =
                self.fetch_page(PullDataKind::Votes, &start, None, PageValues::Included).await?;
            if let Some((first, _)) = items.first() {
                self.pause(began).await;
                // The source drops a vote's value once it has written the record, perhaps after this node copied the
                // records. So the records in this page's range are pulled again before the votes are stored.
                if Safeguard::RecordBeforeVotes.is_on() {
                    self.copy_newer(&mut first.to_bytes(), Some(&next)).await?;
                }
                if Safeguard::VotesMove.is_on() {
                    self.store(items, PullDataKind::Votes).await?;
                }
            }
            if !more {
                return Some(());
            }
            start = next;
        }
    }

    /// Reads and discards all records and votes. Returns `None` if the source cannot supply them all.
    pub(in crate::node) async fn verify_readable(&self) -> Option<()> {
        let _memory = self.repair.capacity.reserve(TransferKind::Pull, PAGE_BYTES).await;
        for kind in [PullDataKind::Records, PullDataKind::Votes] {
            let mut start = Bytes::new();
            let mut more = true;
            while more {
                let page = self.fetch_page(kind, &start, None, PageValues::Included).await?;
                self.pause(page.began).await;
                start = page.next;
                more = page.more;
            }
        }
        Some(())
    }

    /// Copies all records from `start` up to `end`; `None` on failure. `start` advances past each stored page, so that
    /// a retry can resume there.
    async fn copy_range(&self, start: &mut Bytes, end: Option<&Bytes>) -> Option<()> {
        loop {
            let PulledPage { items, more, next, began } =
                self.fetch_page(PullDataKind::Records, start, end, PageValues::Included).await?;
            self.store(items, PullDataKind::Records).await?;
            self.note_progress(start, &next, end);
            *start = next;
            self.pause(began).await;
            if !more {
                return Some(());
            }
        }
    }

    /// Copies the records that are newer at the source, and advances `start` past each page. Returns their number, or
    /// `None` if some were not copied.
    async fn copy_newer(&self, start: &mut Bytes, end: Option<&Bytes>) -> Option<usize> {
        let mut copied = 0;
        let mut is_complete = true;
        loop {
            let PulledPage { items, more, next, began } =
                self.fetch_page(PullDataKind::Records, start, end, PageValues::Omitted).await?;
            let newer = self.newer_keys(&items).await?;
            self.pause(began).await;

            if self.is_repair() && self.repair.storage.disk_full() {
                // A full disk still takes tombstones. Its last space is kept for read repair, so values are copied only
                // if tombstone GC waits for this repair.
                let value_keys = self.store_newer_tombstones(items, &newer).await?;
                let is_gc_waiting = self.ring.floor().is_pending();
                if !value_keys.is_empty() && !is_gc_waiting {
                    is_complete = false;
                }
                // Once a value is left out, the pull continues only for the tombstones while the disk stays full.
                if is_complete {
                    is_complete = self.copy_keys(&value_keys).await.is_some();
                }
            } else {
                self.copy_keys(&newer).await?;
            }

            self.note_progress(start, &next, end);
            *start = next;
            copied += newer.len();
            if !more {
                return is_complete.then_some(copied);
            }
        }
    }

    /// Stores the tombstones among the `newer` keys of a page, and returns the other `newer` keys, whose values must
    /// still be fetched. Returns `None` if the store refuses.
    async fn store_newer_tombstones(&self, items: Vec<(Key, Record)>, newer: &[Key]) -> Option<Vec<Key>> {
        let is_newer = |(key, _): &(Key, Record)| newer.binary_search(key).is_ok();
        let (values, tombstones): (Vec<_>, Vec<_>) =
            items.into_iter().filter(is_newer).partition(|(_, record)| record.version().is_value);

        let count = tombstones.len() as u64;
        self.store(tombstones, PullDataKind::Records).await?;
        self.repair.metrics.repaired_records.inc_by(count);
        Some(values.into_iter().map(|(key, _)| key).collect())
    }

    /// Copies the records of `keys`, which must be sorted; `None` on failure.
    async fn copy_keys(&self, keys: &[Key]) -> Option<()> {
        // A few keys are fetched one by one, and many as a single range.
        let keys_per_range = if keys.len() > MAX_SINGLE_FETCHES { keys.len() } else { 1 };
        for range in keys.chunks(keys_per_range) {
            let mut first = range.first()?.to_bytes();
            let end = Bytes::from(successor_key(range.last()?.as_bytes()));
            self.copy_range(&mut first, Some(&end)).await?;
        }
        if self.is_repair() {
            self.repair.metrics.repaired_records.inc_by(keys.len() as u64);
        }
        Some(())
    }

    /// Whether the pull repairs a complete replica, as opposed to filling a new one.
    fn is_repair(&self) -> bool {
        self.known == LocalCompleteness::Whole
    }

    /// Counts a page as progress of a rebuild or move. Ranges with `end` do not count: every attempt reads them again.
    fn note_progress(&self, start: &Bytes, next: &Bytes, end: Option<&Bytes>) {
        if !self.is_repair() && end.is_none() && start != next {
            self.repair.filled_pages.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
    }

    /// Whether to store a pulled record. A complete replica skips collectable tombstones. A new replica needs them,
    /// because the copied votes may still hold the deleted value.
    fn should_store(&self, record: &Record) -> bool {
        let is_new_copy = !self.is_repair() && Safeguard::TombstonesMove.is_on();
        is_new_copy || !self.ring.floor().may_collect(record.version(), false)
    }

    /// Pauses in proportion to the time since a page was requested. `began` is `None` for a page too small to throttle,
    /// and a `min_pause_factor` of 0 turns throttling off.
    async fn pause(&self, began: Option<Instant>) {
        if let Some(began) = began
            && self.min_pause_factor > 0
        {
            throttle::pause_after_page(&self.repair.throttle, self.source, began.elapsed(), self.min_pause_factor)
                .await;
        }
    }

    /// Fetches one page, with retries. A source is more often busy than down, and failing would repeat earlier work.
    async fn fetch_page(
        &self,
        kind: PullDataKind,
        start: &Bytes,
        end: Option<&Bytes>,
        values: PageValues,
    ) -> Option<PulledPage> {
        // On the wire, flags share the `limit` field with the number of records.
        let flags = if self.skips_corrupt { ScanRequest::MARK_CORRUPT } else { 0 };
        for attempt in 1..=PAGE_RETRIES + 1 {
            let scan = ScanRequest {
                epoch: self.ring.number(),
                partitions: self.partitions.to_vec(),
                start: start.clone(),
                end: end.cloned().unwrap_or_default(),
                limit: PAGE_RECORDS | flags,
                with_values: values == PageValues::Included,
            };
            let request = match kind {
                PullDataKind::Records => PeerRequest::Scan(scan),
                PullDataKind::Votes => PeerRequest::ScanVotes(scan),
            };

            let began = clock::monotonic_now();
            let reply =
                self.repair.peers.request(self.source, &request, TrafficClass::Sync, began + PAGE_TIMEOUT).await;
            if let Ok(PeerReply::Scanned { items, more }) = reply {
                return self.finish_page(start, items, more, began).await;
            }

            let has_ring_changed = self.repair.replica.epoch_number() != self.ring.number();
            if attempt > PAGE_RETRIES || has_ring_changed {
                return None;
            }
            clock::sleep(RETRY_BACKOFF_STEP * attempt).await;
        }
        None
    }

    /// Builds the page from the source's reply, and logs and removes the markers that stand for corrupt data. `began`
    /// is the time of the request, which determines the pause. Returns `None` if the reply is empty but announces
    /// `more`.
    async fn finish_page(
        &self,
        start: &Bytes,
        mut items: Vec<(Key, Record)>,
        more: bool,
        began: Instant,
    ) -> Option<PulledPage> {
        // The cursor is taken before the corruption markers are removed, so that it moves past them too.
        let next = match items.last() {
            Some((last_key, _)) => Bytes::from(successor_key(last_key.as_bytes())),
            // The same empty page would be requested for ever.
            None if more => return None,
            None => start.clone(),
        };
        if self.skips_corrupt {
            self.log_markers(start, &items).await;
            items.retain(|(_, record)| !is_corruption_marker(record));
        }

        // No pause follows a small last page, because its duration is only network latency.
        let is_throttled = more || items.len() > MAX_SINGLE_FETCHES;
        Some(PulledPage { items, more, next, began: is_throttled.then_some(began) })
    }

    /// Logs the corruption markers among `items`, the page that begins at `start`. A marker is a placeholder record
    /// that the source sends for data that it cannot read.
    async fn log_markers(&self, start: &Bytes, items: &[(Key, Record)]) {
        for (index, (key, marker)) in items.iter().enumerate().filter(|(_, (_, record))| is_corruption_marker(record)) {
            // A marker in the form of a value stands for an unreadable block, from the previous item up to `key`. One
            // in the form of a tombstone stands for a single corrupt record.
            if marker.version().is_value {
                let block_start = match items[..index].last() {
                    Some((previous_key, _)) => successor_key(previous_key.as_bytes()),
                    None => start.to_vec(),
                };
                self.log_unreadable(block_start, key).await;
            } else {
                self.log_corrupt(key);
            }
        }
    }

    /// Logs that the source could not read the keys from `first` to `last`. It cannot list them either, so this logs
    /// the key before the range, and the keys within it that this node already has, which may be outdated.
    async fn log_unreadable(&self, first: Vec<u8>, last: &Key) {
        // `first` is the successor of the last readable key, which is that key with a zero byte appended.
        let previous_key = first.strip_suffix(&[0]);
        tracing::error!(
            source = %self.source,
            partitions = ?self.partitions,
            after_key_sha256 = previous_key.map(key_hash_for_log),
            "copied past an unreadable block; keys that only it held are lost, so compare this partition with a backup"
        );

        let storage = self.repair.storage.clone();
        let partitions = self.partitions.to_vec();
        let end = successor_key(last.as_bytes());
        let with_values = false;
        let scan = move || storage.scan(&partitions, &first, &end, MAX_LOGGED, with_values);
        if let Some(Ok(page)) = self.repair.tasks.run_blocking("scan", scan).await {
            page.items.iter().for_each(|(key, _)| self.log_corrupt(key));
        }
    }

    fn log_corrupt(&self, key: &Key) {
        tracing::error!(
            source = %self.source,
            partition = %self.ring.partition_of(key),
            key_sha256 = key_hash_for_log(key.as_bytes()),
            "copied past a corrupt record; this key may have lost its latest write, so check or rewrite it"
        );
    }

    /// Returns the time that shows whether this replica erased a value too early; `None` unless a majority confirms it.
    fn time_for_restoring(&self) -> Option<u64> {
        clocks::confirmed_micros(&self.repair.members).filter(|_| Safeguard::ErasedValuesRestored.is_on())
    }

    /// Returns the keys to fetch: those that are newer at the source, and those whose value is still live although this
    /// node erased it as expired.
    async fn newer_keys(&self, items: &[(Key, Record)]) -> Option<Vec<Key>> {
        let storage = self.repair.storage.clone();
        // Erased values are restored only if a majority confirms this node's clock. Otherwise this is `None`.
        let confirmed_now = self.time_for_restoring();
        let kept = items.iter().filter(|(_, record)| self.should_store(record));
        let versions: Vec<_> =
            kept.map(|(key, record)| (self.ring.partition_of(key), key.clone(), record.version())).collect();

        let is_newer = move |(partition, key, remote): &(PartitionId, Key, Version)| {
            // An unreadable local record counts as missing.
            let local = storage.latest_version(*partition, key).unwrap_or(Version::NONE);
            let was_erased_early = remote.is_erased_in(local) && confirmed_now.is_some_and(|now| remote.is_live(now));
            local.stamp < remote.stamp || was_erased_early
        };
        let newer = move || versions.into_iter().filter(is_newer).map(|(_, key, _)| key).collect();
        self.repair.tasks.run_blocking("comparison", newer).await
    }

    /// Makes the items durable. Returns `None` if the store refuses them, or if the ring has changed.
    async fn store(&self, items: Vec<(Key, Record)>, kind: PullDataKind) -> Option<()> {
        if items.is_empty() {
            return Some(());
        }
        // The last space of a full disk is for deletes and repairs, not for whole partitions.
        if !self.is_repair() && self.repair.storage.disk_full() {
            return None;
        }

        let bytes: usize = items.iter().map(|(key, record)| key.as_bytes().len() + record.value_bytes()).sum();
        self.repair.metrics.transferred_bytes.inc_by(bytes as u64);
        let items = items.into_iter().filter(|(_, record)| self.should_store(record));
        let items: Vec<_> = items.map(|(key, record)| (self.ring.partition_of(&key), key, record)).collect();

        let (done, stored) = tokio::sync::oneshot::channel();
        let done = move |result| drop(done.send(result));
        {
            // Under a later epoch, these keys may have been deleted and collected on all replicas.
            let _same_ring = self.repair.replica.pin_epoch();
            if self.repair.replica.epoch_number() != self.ring.number() {
                return None;
            }
            match kind {
                PullDataKind::Records => self.submit_records(items, done),
                PullDataKind::Votes => self.repair.storage.take_over_votes(items, done),
            }
        }

        stored.await.ok()?.ok()
    }

    /// Advances this node's clock past the records' stamps, and queues them in the store. The epoch must be pinned.
    fn submit_records(
        &self,
        items: Vec<(PartitionId, Key, Record)>,
        done: impl FnOnce(Result<(), WriteError>) + Send + 'static,
    ) {
        items.iter().for_each(|(_, _, record)| self.repair.replica.observe(record.stamp));

        // Repairs of a complete replica go to the change feed. Filling a new replica changes no key.
        let feed_entries: Vec<_> = if self.is_repair() {
            items.iter().map(|(_, key, record)| (key.clone(), record.stamp)).collect()
        } else {
            Vec::new()
        };
        let repair = Arc::clone(self.repair);
        self.repair.storage.repair_many(items, self.time_for_restoring(), move |result| {
            if result.is_ok() {
                for (key, stamp) in &feed_entries {
                    repair.replica.feed.record_write(key, *stamp);
                }
            }
            done(result);
        });
    }
}

/// Whether the source sent this record in place of data that it could not read.
fn is_corruption_marker(record: &Record) -> bool {
    record.stamp == Stamp::ZERO
}

/// Returns the hash that identifies a key in the log, because keys are never logged.
fn key_hash_for_log(key: &[u8]) -> String {
    hex::encode(Sha256::digest(key))
}

/// Splits partitions into small groups that have the same sources and can be pulled together.
pub(in crate::node) fn group_by_sources(
    ring: &RingEpoch,
    me: NodeId,
    partitions: &[PartitionId],
) -> Vec<Vec<PartitionId>> {
    let mut by_sources: BTreeMap<Vec<NodeId>, Vec<PartitionId>> = BTreeMap::new();
    for partition in partitions {
        let mut sources: Vec<NodeId> = sources_of(ring, me, *partition);
        sources.sort_unstable();
        by_sources.entry(sources).or_default().push(*partition);
    }
    by_sources.values().flat_map(|alike| alike.chunks(PARTITIONS_PER_PULL)).map(<[PartitionId]>::to_vec).collect()
}

/// Returns the other nodes from which `me` can pull a partition.
pub(in crate::node) fn sources_of(ring: &RingEpoch, me: NodeId, partition: PartitionId) -> Vec<NodeId> {
    // A merge that has just started still misses all its sources.
    PartitionMerge::start(ring, me, partition).missing().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ring::epoch::RingNode;
    use protocol::ring::replacement::{EpochAuthor, replace};
    use protocol::ring::samples::{epoch, node};

    #[test]
    fn partitions_are_read_together_only_from_the_same_nodes() {
        let nodes = (1..=6).map(|number| node(number, ["c", "a", "b"][number as usize % 3])).collect();
        let (first, id) = (epoch(1, nodes), NodeId::from_bits);
        let author = EpochAuthor { name: "b2".parse().expect("a name"), at_micros: 7 };
        let ring = replace(&first, id(1), RingNode { id: id(9), ..node(1, "a") }, author).expect("possible");
        let held: Vec<PartitionId> = ring.partitions_of(id(9)).collect();
        let groups = group_by_sources(&ring, id(9), &held);
        for group in &groups {
            let sources = |partition: &PartitionId| {
                let others = ring.replicas(*partition).map(|node| node.id).filter(|node| *node != id(9));
                others.collect::<std::collections::BTreeSet<_>>()
            };
            assert!(
                group.len() <= PARTITIONS_PER_PULL && group.iter().all(|one| sources(one) == sources(&group[0])),
                "{group:?}"
            );
        }
        let mut all: Vec<PartitionId> = groups.into_iter().flatten().collect();
        all.sort_unstable();
        assert_eq!(all, held);
    }
}
