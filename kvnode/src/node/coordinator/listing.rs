//! Lists keys in order across all partitions: reads each partition from enough of its replicas and merges the pages.
//!
//! A listing is neither a snapshot nor linearizable: each item is the newest version that those replicas had when its
//! page was read. Deleted and expired keys are skipped. If a node fails or stalls during a page, `scan_round` asks
//! other replicas too. `dispatch` retries a listing like any other operation.
//!
//! Replicas are asked to leave dead records out, so that the cost follows the result. A live value that one of them did
//! not list is in doubt: that replica may have missed the write, or may hold a newer tombstone. The next round starts
//! at that key and asks for tombstones too.
//!
//! Only the replicas in this node's zone send values. If another zone has a newer version of a key, the next round
//! starts at that key, and all replicas send values in the remaining rounds.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use protocol::id::{NodeId, PartitionId};
use protocol::key::Key;
use protocol::record::{Content, Record};
use protocol::ring::epoch::RingEpoch;

pub(in crate::node) use super::scan_plan::ScanPlan;
use super::state::Coordinator;
use super::{scan_plan, scan_round};
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, ListQuery, ListResult, OperationOptions};
use crate::node::replica::local::successor_key;
use crate::node::replica::scans::ScanKind;
use crate::peer::{PeerReply, ScanRequest};
use crate::runtime::clock;

/// Maximum number of rounds per page. After that a short page is returned with a cursor.
const MAX_ROUNDS: usize = 16;
/// The record limit of a round with tombstones, once replicas have differed repeatedly.
const MAX_ROUND_RECORDS: usize = 1000;
/// Bytes that the scans of one round return together.
const ROUND_BYTES: usize = 6 << 20;
/// A round that adds this many value bytes to a page keeps its frames. They take at most three times as much, which the
/// listing's memory reservation covers, and a copy would hold the event loop for milliseconds.
const MIN_UNCOPIED_BYTES: usize = ROUND_BYTES / 3;
/// Maximum value bytes per page, equal to the API's limit. After that a short page is returned with a cursor.
const MAX_VALUE_BYTES: usize = 8 << 20;

/// Makes one attempt to read a page of live keys, in rounds of scans. The page may be short although more keys follow,
/// if it runs out of bytes, rounds or time. `only` limits the listing to some partitions, in ascending order.
pub(super) async fn list(
    coordinator: &Arc<Coordinator>,
    query: ListQuery,
    only: Option<&[PartitionId]>,
) -> Result<ListResult, FailedOperation> {
    let ring = coordinator.replica.ring().ok_or(FailedOperation::NO_RING)?;
    let page_of = |items, next| ListResult { items, next, epoch: ring.number(), counted: None };

    let mut items = Vec::new();
    let mut value_bytes = 0;
    // One record beyond the page is its cursor.
    let records_wanted = query.limit.saturating_add(1);
    let mut round_query = RoundQuery { start: query.start.clone(), limit: records_wanted, is_live_only: true };
    let began = clock::monotonic_now();
    let mut rounds_in_doubt = 0;
    let mut value_senders = ValueSenders::OwnZone;
    let options = OperationOptions { consistency: query.consistency, deadline: query.deadline };

    for _ in 0..MAX_ROUNDS {
        let request = |partitions, nodes| round_query.scan_of(&query, &ring, (partitions, only), nodes);
        let exclude_none = HashSet::new;
        let (plan, round) = read_round(coordinator, &ring, options, value_senders, exclude_none, request).await?;

        let now = clocks::time_lower_bound_micros(&coordinator.members);
        let mut next_start = round.next;
        let mut is_in_doubt = false;
        let items_before_round = items.len();
        let bytes_before_round = value_bytes;
        items.reserve(round.records.len().min(query.limit - items_before_round));
        for (key, MergedRecord { record, holders, lacks_value }) in round.records {
            let bytes = record.value_bytes();
            let is_live = record.version().is_live(now);
            let exceeds_byte_limit = value_bytes > 0 && value_bytes + bytes > MAX_VALUE_BYTES;
            if items.len() == query.limit || exceeds_byte_limit {
                return Ok(page_of(items, Some(key.to_bytes())));
            }

            // The next round reads a live key again if a replica may hold a newer tombstone, or if no replica sent its
            // newest value.
            is_in_doubt =
                is_live && round_query.is_live_only && is_missing_on_some_replica(holders.listed, &plan, &ring, &key);
            if is_in_doubt || (is_live && lacks_value) {
                next_start = Some(key.to_bytes());
                if lacks_value {
                    value_senders = ValueSenders::All;
                }
                break;
            }

            if is_live {
                value_bytes += bytes;
                items.push((key, record));
            }
        }

        let Some(start) = next_start else { return Ok(page_of(items, None)) };
        // Items keep their whole network frames in memory, so those of a round with few results are copied out.
        if value_bytes - bytes_before_round < MIN_UNCOPIED_BYTES {
            items[items_before_round..].iter_mut().for_each(detach_from_frame);
        }

        // After a doubt the next round includes tombstones, which count against its limit without filling the page. So
        // it asks for a whole page, or for the maximum if the replicas have differed before.
        let limit = if is_in_doubt {
            rounds_in_doubt += 1;
            if rounds_in_doubt > 1 { MAX_ROUND_RECORDS } else { query.limit }
        } else {
            records_wanted - items.len()
        };
        round_query = RoundQuery { start, limit, is_live_only: !is_in_doubt };

        // Once half of the time is used, a short page is returned, because a timeout would lose all rounds so far.
        let is_late = clock::monotonic_now() >= began + query.deadline.saturating_duration_since(began) / 2;
        let has_advanced = round_query.start != query.start;
        if is_late && has_advanced {
            break;
        }
    }

    Ok(page_of(items, Some(round_query.start)))
}

/// Copies an item that outlives its round, because decoded keys and values keep their whole frame in memory.
fn detach_from_frame((key, record): &mut (Key, Record)) {
    if let Content::Value(value) = &mut record.content {
        value.bytes = Bytes::copy_from_slice(&value.bytes);
    }
    *key = key.detached();
}

/// The scan parameters of one round.
struct RoundQuery {
    start: Bytes,
    limit: usize,
    is_live_only: bool,
}

impl RoundQuery {
    /// Builds the scan of one node's `partitions`. The round's byte limit is split evenly among `node_count` nodes.
    fn scan_of(
        &self,
        query: &ListQuery,
        ring: &RingEpoch,
        (mut partitions, only): (Vec<PartitionId>, Option<&[PartitionId]>),
        node_count: usize,
    ) -> ScanRequest {
        if let Some(only) = only {
            partitions.retain(|partition| only.binary_search(partition).is_ok());
        }

        // Keys are spread evenly, so a normal round asks each node only for its expected share of the page.
        let listed_partitions = only.map_or(ring.partitioner().count().into(), <[_]>::len);
        let share = scan_plan::share_of_page(self.limit, partitions.len(), listed_partitions);
        let max_items = if self.is_live_only { share } else { self.limit };

        // On the wire, `limit` packs the item limit, the byte limit and the flags.
        let flags = if self.is_live_only { ScanRequest::LIVE_ONLY } else { 0 };
        let limit = ScanRequest::limit_of(max_items, ROUND_BYTES / node_count) | flags;
        let start = self.start.clone();
        let end = query.end.clone();
        ScanRequest { epoch: ring.number(), partitions, start, end, limit, with_values: query.with_values }
    }
}

/// The replicas that send values in a round that needs them. The others send only versions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::node) enum ValueSenders {
    All,
    /// The replicas in this node's zone, if they cover all partitions.
    OwnZone,
}

/// The merged pages of one round.
pub(in crate::node) struct MergedPage {
    /// The merged records, in key order.
    pub(in crate::node) records: Vec<(Key, MergedRecord)>,
    /// Where the next round starts; none at the end of the range.
    pub(in crate::node) next: Option<Bytes>,
}

/// The newest record of a key in a round.
pub(in crate::node) struct MergedRecord {
    pub(in crate::node) record: Record,
    pub(in crate::node) holders: HolderCounts,
    /// Whether only replicas that left their values out have this record.
    pub(in crate::node) lacks_value: bool,
}

/// How many of the asked replicas have a key.
pub(in crate::node) struct HolderCounts {
    /// Number of replicas with any record of the key.
    listed: usize,
    /// Number of replicas with the key's newest record.
    pub(in crate::node) newest: usize,
}

/// Whether some node that the plan asked for the key's partition did not list the key. `holders` nodes listed it.
pub(in crate::node) fn is_missing_on_some_replica(
    holders: usize,
    plan: &ScanPlan,
    ring: &RingEpoch,
    key: &Key,
) -> bool {
    // This shortcut saves hashing the key to find its partition.
    if holders >= plan.len() {
        return false;
    }
    let partition = ring.partition_of(key);
    let asked_nodes = plan.values().filter(|partitions| partitions.binary_search(&partition).is_ok()).count();
    holders < asked_nodes
}

/// Returns the nodes of the plan that are asked only for versions.
fn nodes_without_values(values: ValueSenders, plan: &ScanPlan, ring: &RingEpoch, this_node: NodeId) -> Vec<NodeId> {
    match values {
        ValueSenders::All => Vec::new(),
        ValueSenders::OwnZone => scan_plan::nodes_that_only_confirm(plan, ring, this_node),
    }
}

/// Reads one merged page from nodes that are not `excluded`. `request` builds a scan from its partitions and the number
/// of nodes in its plan.
pub(in crate::node) async fn read_round(
    coordinator: &Arc<Coordinator>,
    ring: &Arc<RingEpoch>,
    options: OperationOptions,
    values: ValueSenders,
    excluded: impl Fn() -> HashSet<NodeId>,
    request: impl Fn(Vec<PartitionId>, usize) -> ScanRequest,
) -> Result<(ScanPlan, MergedPage), FailedOperation> {
    let scans_of = |plan: &ScanPlan| {
        let version_only_nodes = nodes_without_values(values, plan, ring, coordinator.id);
        let (request, node_count) = (&request, plan.len());
        move |node, partitions| {
            let versions_only = version_only_nodes.contains(&node);
            read_replica_page(coordinator, node, request(partitions, node_count), versions_only, options.deadline)
        }
    };
    let (plan, pages) = scan_round::run(coordinator, ring, options, excluded, scans_of).await?;
    Ok((plan, merge(pages.into_iter())))
}

struct ReplicaPage {
    items: Vec<(Key, Record)>,
    more: bool,
    /// Whether the round needs values, and this replica was not asked for them.
    lacks_values: bool,
}

/// Reads a page from one node; `None` if the node refuses or does not reply. With `versions_only` the node sends no
/// values, and the page is marked as lacking them if `request` wanted them.
async fn read_replica_page(
    coordinator: &Arc<Coordinator>,
    node: NodeId,
    mut request: ScanRequest,
    versions_only: bool,
    deadline: Instant,
) -> Option<ReplicaPage> {
    let lacks_values = versions_only && request.with_values;
    if lacks_values {
        request.with_values = false;
    }

    match scan_round::ask_node(coordinator, node, ScanKind::Records, request, deadline).await? {
        PeerReply::Scanned { items, more } => Some(ReplicaPage { items, more, lacks_values }),
        _ => None,
    }
}

/// Merges pages by highest stamp, up to the first key that some truncated page may be missing.
fn merge(pages: impl Iterator<Item = ReplicaPage>) -> MergedPage {
    let mut records: Vec<(Key, MergedRecord)> = Vec::new();
    let mut complete_until: Option<Vec<u8>> = None;
    for ReplicaPage { items, more: is_truncated, lacks_values } in pages {
        if is_truncated {
            // A truncated page without items covers no key, so it ends at the empty key.
            let page_end = items.last().map(|(key, _)| successor_key(key.as_bytes())).unwrap_or_default();
            if complete_until.as_ref().is_none_or(|end| page_end < *end) {
                complete_until = Some(page_end);
            }
        }
        merge_page(&mut records, items, lacks_values);
    }

    if let Some(end) = &complete_until {
        records.truncate(records.partition_point(|(key, _)| key.as_bytes() < end.as_slice()));
    }
    MergedPage { records, next: complete_until.map(Bytes::from) }
}

/// Merges one replica's `items` into the `records` of earlier pages. Both are in key order. `lacks_value` means that this
/// replica sent only versions.
fn merge_page(records: &mut Vec<(Key, MergedRecord)>, items: Vec<(Key, Record)>, lacks_value: bool) {
    let earlier_count = records.len();
    records.reserve(items.len().saturating_sub(earlier_count));

    // Replicas usually list the same keys, so the records stay in their places.
    let mut position = 0;
    for (key, record) in items {
        let order = loop {
            let order = records[..earlier_count].get(position).map_or(Ordering::Greater, |(other, _)| other.cmp(&key));
            position += usize::from(order.is_le());
            if order.is_ge() {
                break order;
            }
        };
        if order.is_eq() {
            merge_record(&mut records[position - 1].1, record, lacks_value);
        } else {
            records.push((key, MergedRecord { record, holders: HolderCounts { listed: 1, newest: 1 }, lacks_value }));
        }
    }

    if (1..records.len()).contains(&earlier_count) {
        // The stable sort merges the two sorted runs in linear time.
        records.sort_by(|(first, _), (second, _)| first.cmp(second));
    }
}

/// Counts one more replica's `record` of a key, and keeps the newer of it and the record that is `held` so far. At
/// equal stamps it prefers the copy with the value. `lacks_value` means that this replica sent only versions.
fn merge_record(held: &mut MergedRecord, record: Record, lacks_value: bool) {
    held.holders.listed += 1;
    if record.stamp > held.record.stamp {
        held.record = record;
        held.holders.newest = 1;
        held.lacks_value = lacks_value;
    } else if record.stamp == held.record.stamp {
        held.holders.newest += 1;
        // A replica that erases an expired value keeps a tombstone with the same stamp. The value wins over it,
        // because that replica's clock may have been wrong.
        let is_erased_copy = held.record.version().is_erased_in(record.version());
        let may_supply_value = held.lacks_value && !is_erased_copy;
        let replaces_erased = record.version().outranks(held.record.version());
        if may_supply_value || replaces_erased {
            held.record = record;
            held.lacks_value = lacks_value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::stamp::Stamp;

    fn page(items: &[(&str, u64)], more: bool) -> ReplicaPage {
        let item = |(key, time): &(&str, u64)| {
            let stamp = Stamp { time: *time, writer: 0, rmw: 0 };
            (Key::parse(key.as_bytes().to_vec()).expect("key"), Record { stamp, content: Content::Tombstone })
        };
        ReplicaPage { items: items.iter().map(item).collect(), more, lacks_values: false }
    }

    fn check(pages: Vec<ReplicaPage>, expected: &[(&str, u64)], next: Option<&[u8]>) {
        let round = merge(pages.into_iter());
        let found: Vec<_> =
            round.records.iter().map(|(key, held)| (key.as_bytes().to_vec(), held.record.stamp.time)).collect();
        let expected: Vec<_> = expected.iter().map(|(key, time)| (key.as_bytes().to_vec(), *time)).collect();
        assert_eq!(found, expected);
        assert_eq!(round.next.as_deref(), next);
    }

    #[test]
    fn a_record_lacks_its_value_only_if_no_replica_sent_that_version_with_it() {
        let own = || page(&[("equal", 2), ("newer", 3), ("older", 1)], false);
        let remote = || ReplicaPage {
            lacks_values: true,
            ..page(&[("absent", 2), ("equal", 2), ("newer", 2), ("older", 2)], false)
        };
        for pages in [[own(), remote()], [remote(), own()]] {
            let lacking: Vec<_> = merge(pages.into_iter()).records.iter().map(|(_, held)| held.lacks_value).collect();
            assert_eq!(lacking, [true, false, false, true]);
        }
    }

    #[test]
    fn any_three_pages_merge_to_the_newest_record_of_each_key() {
        const KEYS: [&str; 3] = ["a", "b", "c"];
        // Each digit in base 3 is the time of one key on one replica, or 0 if the replica lacks it.
        for digits in 0..3_u64.pow(9) {
            let time = |replica: u32, key: u32| digits / 3_u64.pow(3 * replica + key) % 3;
            let items = |time_of: &dyn Fn(u32) -> u64| -> Vec<_> {
                KEYS.into_iter().zip((0..3).map(time_of)).filter(|(_, time)| *time > 0).collect()
            };
            let pages = (0..3).map(|replica| page(&items(&|key| time(replica, key)), false));
            let newest = items(&|key| time(0, key).max(time(1, key)).max(time(2, key)));
            check(pages.collect(), &newest, None);
        }
    }

    #[test]
    fn pages_merge_by_stamp_up_to_the_shortest_truncated_page() {
        check(vec![page(&[("a", 1), ("b", 2)], false), page(&[("a", 3)], false)], &[("a", 3), ("b", 2)], None);
        check(
            vec![page(&[("a", 1), ("c", 2)], true), page(&[("b", 3), ("d", 1), ("e", 1)], true)],
            &[("a", 1), ("b", 3), ("c", 2)],
            Some(b"c\0"),
        );
        check(vec![page(&[], false), page(&[("x", 1)], true)], &[("x", 1)], Some(b"x\0"));
    }
}
