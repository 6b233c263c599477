//! Confirms the feed entries that are still this replica's durable version, and reads the records of confirmed ones.
//!
//! `protocol::watch::confirmation` explains how that saves watchers a quorum read. The lookups pass the fence like any
//! read, but never wait for the disk: without an immediate result, the watcher's node reads from a quorum instead.

use std::sync::Arc;
use std::time::Instant;

use protocol::id::{EpochNumber, NodeId};
use protocol::key::Key;
use protocol::record::{Record, Version};
use protocol::register::{ReplicaReply, ReplicaRequest};
use protocol::stamp::Stamp;
use protocol::watch::confirmation::{Confirmed, ConfirmedPage, supplier_for};
use protocol::watch::feed::{FeedPage, FeedStart};
use protocol::watch::filter::KeyFilter;

use super::fence;
use super::state::Replica;
use crate::node::membership::clocks;
use crate::storage::WriteOrigin;

/// Maximum bytes of values in one page. The follower reads the other keys.
const MAX_SUPPLIED_BYTES: usize = 16 << 10;

/// Serves the long poll of a node that follows this feed. The reply marks the entries that are still current here. It
/// also has their records where this replica is the one in the follower's zone that supplies them.
pub(in crate::node) async fn next_confirmed_page(
    replica: &Arc<Replica>,
    (follower, filter): (NodeId, &KeyFilter),
    since: FeedStart,
    deadline: Instant,
) -> ConfirmedPage {
    let is_stopping = || replica.members.is_draining();
    let page =
        replica.feed.next_filtered((follower, filter), since, replica.epoch_number(), deadline, is_stopping).await;
    let confirmed = confirm(replica, &page);
    // This node's own follower reads the records when it needs them.
    let ring = replica.ring().filter(|_| follower != replica.id);
    let is_supplier = |key| ring.as_ref().and_then(|ring| supplier_for(ring, follower, key)) == Some(replica.id);

    let mut bytes = 0;
    let mut records = Vec::new();
    let entries = &page.hints;
    // The reply refers to a feed entry by an index of one byte.
    for (index, entry) in (0..=u8::MAX).zip(entries) {
        if !confirmed.contains(usize::from(index)) || !is_supplier(&entry.key) {
            continue;
        }
        let Some(record) = read_confirmed_record(replica, &entry.key, entry.stamp) else { continue };
        bytes += record.value_bytes();
        if bytes > MAX_SUPPLIED_BYTES {
            break;
        }
        records.push((index, record));
    }
    ConfirmedPage { page, confirmed, records }
}

/// Marks the page's entries (`hints`) whose stamp is still the current version of their key on this replica.
fn confirm(replica: &Arc<Replica>, page: &FeedPage) -> Confirmed {
    let Some(ring) = replica.ring() else { return Confirmed::NONE };
    Confirmed::check(ring.number(), &page.hints, |hint| {
        let request = ReplicaRequest::ReadVersion { partition: ring.partition_of(&hint.key), key: hint.key.clone() };
        let reply = immediate_reply(replica, ring.number(), request);
        matches!(reply, Some(ReplicaReply::Version(version)) if is_current(replica, version, hint.stamp))
    })
}

/// Returns the local record of a key if it still has the confirmed stamp.
pub(in crate::node) fn read_confirmed_record(replica: &Arc<Replica>, key: &Key, stamp: Stamp) -> Option<Record> {
    let ring = replica.ring()?;
    let request = ReplicaRequest::Read { partition: ring.partition_of(key), key: key.clone() };
    let ReplicaReply::Record(record) = immediate_reply(replica, ring.number(), request)? else { return None };
    record.filter(|record| is_current(replica, record.version(), stamp))
}

/// An expired value never counts, because only a quorum read settles a renewal that may be pending.
pub(in crate::node) fn is_current(replica: &Replica, version: Version, stamp: Stamp) -> bool {
    version.stamp == stamp && (!version.is_value || clocks::is_live(&replica.members, version))
}

fn immediate_reply(replica: &Arc<Replica>, epoch: EpochNumber, request: ReplicaRequest) -> Option<ReplicaReply> {
    let (sender, mut receiver) = tokio::sync::oneshot::channel();
    fence::execute(replica, epoch, request, WriteOrigin::Client, None, move |reply| drop(sender.send(reply)));
    receiver.try_recv().ok()
}

#[cfg(test)]
mod tests {
    use protocol::record::{Content, Value};
    use protocol::ring::samples::{epoch, node};

    use super::*;

    #[tokio::test]
    async fn overwritten_expired_and_fenced_entries_are_not_confirmed() {
        let groups = crate::node::tests::start_alone().await;
        let replica = &groups.replica;
        replica.install(epoch(1, vec![node(1, "a")]));
        let ring = replica.ring().expect("installed");
        let start = FeedStart::Position(replica.feed.page(FeedStart::Now, ring.number()).next());
        for (key, time, expires_at) in [("a", 1, None), ("a", 2, None), ("b", 3, Some(1))] {
            let (key, (done, written)) = (Key::parse(key).expect("a key"), tokio::sync::oneshot::channel());
            let content = Content::Value(Value { bytes: "v".into(), content_type: None, expires_at });
            let record = Record { stamp: Stamp { time, writer: 1, rmw: 0 }, content };
            let request = ReplicaRequest::Write { partition: ring.partition_of(&key), key, record };
            fence::execute(replica, ring.number(), request, WriteOrigin::Client, None, |reply| drop(done.send(reply)));
            assert_eq!(written.await, Ok(ReplicaReply::Written));
        }
        let page = replica.feed.page(start, ring.number());
        assert_eq!(confirm(replica, &page), Confirmed { epoch: ring.number(), entries: 0b010 });
        assert!(
            page.hints
                .iter()
                .map(|hint| read_confirmed_record(replica, &hint.key, hint.stamp).is_some())
                .eq([false, true, false])
        );
        replica.stale.store(Arc::new([ring.partition_of(&page.hints[1].key)].into()));
        assert_eq!(confirm(replica, &page).entries, 0);
    }
}
