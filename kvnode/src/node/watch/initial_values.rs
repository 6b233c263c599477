//! Reads the current values for one watcher, page by page, from a quorum of each partition whose feeds are followed.
//!
//! A write that only some of these nodes have may be in flight, or may never complete. Such a key gets an ordinary
//! quorum read, so that a watcher never sees a value that later reads do not return.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use protocol::id::{EpochNumber, PartitionId};
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::Record;
use protocol::ring::epoch::RingEpoch;

use super::follow;
use super::notice::WatchedChange;
use super::state::WatchHub;
use crate::node::coordinator::listing::{self, MergedPage, MergedRecord, ScanPlan, ValueSenders};
use crate::node::operation::OperationOptions;
use crate::peer::ScanRequest;
use crate::runtime::clock;

/// Maximum number of keys per page, including tombstones.
pub(super) const MAX_PAGE_KEYS: usize = 1000;
/// The number of keys to scan even after a page of large values.
const MIN_PAGE_KEYS: usize = 64;
/// The memory limit of a page, which a paused client keeps allocated. The replicas together send about as much.
const PAGE_BYTES: usize = 512 << 10;
/// If more keys of a page need a read of their own, scanning all replicas is tried first.
const MAX_SINGLE_READS: usize = 8;
/// How long a page may take.
const PAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The key range to list.
pub(super) struct ListingRange<'a> {
    pub(super) start: Bytes,
    pub(super) end: &'a Bytes,
    /// If set, only writes in flight and values that expired since this wall time (microseconds) are reported.
    pub(super) expired_since: Option<u64>,
    /// The number of keys to scan. Each page sets it for the next, because the keys that do not fit are read again.
    pub(super) page_keys: &'a mut usize,
}

/// A page, and where the next one begins.
pub(super) type ChangePage = (Vec<WatchedChange>, Option<Bytes>);

/// Returns one page of changes, and the start of the next page if there is one; `None` if too few nodes answer.
pub(super) async fn read_page(hub: &Arc<WatchHub>, range: ListingRange<'_>) -> Option<ChangePage> {
    let ring = hub.replica.ring()?;
    let (plan, MergedPage { records, mut next }) = scan(hub, &ring, &range).await?;

    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut keys = 0;
    for (key, merged) in records {
        if bytes >= PAGE_BYTES {
            next = Some(key.detached().to_bytes());
            break;
        }
        let change = if needs_read(&key, &merged, &plan, &ring) {
            Some(look_up(hub, &key).await?)
        } else {
            range.change_to_report(hub, &key, merged.record)
        };
        keys += 1;
        bytes += change.as_ref().map_or(0, WatchedChange::footprint);
        changes.extend(change);
    }

    let keys_that_fit = PAGE_BYTES.saturating_mul(keys).checked_div(bytes).unwrap_or(MAX_PAGE_KEYS);
    *range.page_keys = keys_that_fit.clamp(MIN_PAGE_KEYS, MAX_PAGE_KEYS);
    Some((changes, next))
}

/// Scans one page on a quorum. If the replies disagree on many keys, as when one replica lags, all replicas are scanned
/// instead, to save a separate quorum read of each such key.
async fn scan(hub: &WatchHub, ring: &Arc<RingEpoch>, range: &ListingRange<'_>) -> Option<(ScanPlan, MergedPage)> {
    // A node whose feed is not being received is avoided, because its writes after the scan would not be reported.
    let excluded_nodes = || hub.follower.lock().unheard().into_iter().collect();
    let request = |partitions, nodes| range.scan_of(ring.number(), partitions, nodes);
    let read = |consistency, value_senders, deadline| {
        let options = OperationOptions { consistency, deadline };
        listing::read_round(&hub.coordinator, ring, options, value_senders, excluded_nodes, request)
    };

    let began = clock::monotonic_now();
    let (plan, quorum_page) = read(Consistency::Quorum, ValueSenders::OwnZone, began + PAGE_TIMEOUT).await.ok()?;
    let keys_to_read = quorum_page.records.iter().filter(|(key, merged)| needs_read(key, merged, &plan, ring)).count();
    if keys_to_read <= MAX_SINGLE_READS {
        return Some((plan, quorum_page));
    }

    // The second scan is optional. It gets little more time than the first took, whose result is used if it fails.
    let deadline = clock::monotonic_now() + began.elapsed() + 2 * follow::STRAGGLER_WAIT;
    Some(read(Consistency::All, ValueSenders::All, deadline).await.unwrap_or((plan, quorum_page)))
}

/// Whether the scans fail to prove that the newest record of a key is on a quorum, or lack its value.
fn needs_read(key: &Key, merged: &MergedRecord, plan: &ScanPlan, ring: &RingEpoch) -> bool {
    let holders = merged.holders.newest;
    // The two nodes of a moving replica count as one.
    let may_lack_quorum = listing::is_missing_on_some_replica(holders, plan, ring, key)
        && (holders < Consistency::Quorum.required(ring.replica_count())
            || ring.move_of(ring.partition_of(key)).is_some());
    may_lack_quorum || merged.lacks_value
}

/// Reads one key; none if too few nodes answer.
pub(super) async fn look_up(hub: &Arc<WatchHub>, key: &Key) -> Option<WatchedChange> {
    let record = follow::look_up(hub, key, Consistency::Quorum).await.ok()?;
    Some(track_expiry(hub, follow::to_watched_change(hub, key, record)))
}

impl ListingRange<'_> {
    /// Builds the scan for one of `nodes` nodes. It includes tombstones, because one on a single replica must be
    /// resolved.
    fn scan_of(&self, epoch: EpochNumber, partitions: Vec<PartitionId>, nodes: usize) -> ScanRequest {
        let limit = ScanRequest::limit_of(*self.page_keys, PAGE_BYTES / nodes);
        let with_values = self.expired_since.is_none();
        ScanRequest { epoch, partitions, start: self.start.clone(), end: self.end.clone(), limit, with_values }
    }

    /// Returns the change to report, if any, for a record that is on a quorum.
    fn change_to_report(&self, hub: &WatchHub, key: &Key, record: Record) -> Option<WatchedChange> {
        let expires_at = record.version().expires_at;
        let change = follow::to_watched_change(hub, key, Some(record));
        let is_reported = match self.expired_since {
            // A full listing reports every live value.
            None => change.value.is_some(),
            // A listing that only supplements the feeds reports the values that have expired since that time.
            Some(since) => change.seen.ended && expires_at >= Some(since),
        };
        // The watcher must learn of a future expiry even if the value is not reported now.
        let change = track_expiry(hub, change);
        is_reported.then_some(change)
    }
}

/// Registers the value's expiry time with the follower.
fn track_expiry(hub: &WatchHub, change: WatchedChange) -> WatchedChange {
    if let Some(expiry) = follow::effective_expiry(&change) {
        hub.follower.lock().track_value(&change.key, expiry);
    }
    change
}
