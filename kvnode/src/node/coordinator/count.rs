//! Counts the keys of a range from the summaries of its replicas, so that no key is sent between nodes.
//!
//! Partitions on which the replicas of a quorum agree are added up, and the others are listed. The result is what a
//! listing would have found. If anything fails, or a replica has no summary, the caller lists the whole range instead.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use protocol::id::PartitionId;
use protocol::ring::epoch::RingEpoch;
use protocol::summary::{self, RangeSummary};

use super::scan_plan::ScanPlan;
use super::state::Coordinator;
use super::{listing, scan_round};
use crate::node::internal_keys::InternalKey;
use crate::node::operation::{ListQuery, ListResult, OperationOptions};
use crate::node::replica::scans::ScanKind;
use crate::peer::{PeerReply, ScanRequest};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// A summary covers this many times the keys of a listing's page. That takes a replica a few milliseconds.
const PAGES_PER_SUMMARY: usize = 128;
/// A node of 0.9.0 sends records instead of a summary. They are not used, so their size is limited to this.
const UNUSED_PAGE_BYTES: usize = 1024;

/// Counts the first part of the query's range. The result has only the internal keys as items, and the number of the
/// other keys. Returns `None` if the keys must be listed.
pub(super) async fn count_page(coordinator: &Arc<Coordinator>, query: &ListQuery) -> Option<ListResult> {
    let ring = coordinator.replica.ring()?;
    // Half of the time is left for the listing that follows a failure.
    let now = clock::monotonic_now();
    let mut query = ListQuery { deadline: now + query.deadline.saturating_duration_since(now) / 2, ..query.clone() };

    let max_keys = query.limit * PAGES_PER_SUMMARY;
    let (mut plan, mut summaries) = read_summaries(coordinator, &ring, &query, max_keys).await?;
    let next = summaries.iter().filter_map(|summary| summary.next.as_deref()).min().map(Bytes::copy_from_slice);
    if let Some(next) = &next {
        query.end = next.clone();
    }

    // Replicas with different keys stop at different places. They are asked again for the part that all have covered,
    // with room for the keys that have been written since.
    if summaries.iter().any(|summary| summary.next != next) {
        (plan, summaries) = read_summaries(coordinator, &ring, &query, 2 * max_keys).await?;
        if summaries.iter().any(|summary| summary.next.is_some()) {
            return None;
        }
    }

    let replies = plan.values().map(Vec::as_slice).zip(&summaries);
    let compared_replies = if Safeguard::SummariesCompared.is_on() { usize::MAX } else { 1 };
    let comparison = summary::compare(replies.take(compared_replies));
    let mut page = ListResult { items: Vec::new(), next, epoch: ring.number(), counted: Some(comparison.agreed_keys) };
    if !comparison.to_list.is_empty() {
        add_listed_keys(coordinator, query, &comparison.to_list, &mut page).await?;
    }
    Some(page)
}

/// Returns the summaries of a quorum of each partition, in the order of their plan.
async fn read_summaries(
    coordinator: &Arc<Coordinator>,
    ring: &Arc<RingEpoch>,
    query: &ListQuery,
    max_keys: usize,
) -> Option<(ScanPlan, Vec<RangeSummary>)> {
    let units = max_keys.div_ceil(ScanRequest::SUMMARY_UNIT);
    let limit = ScanRequest::limit_of(units, UNUSED_PAGE_BYTES) | ScanRequest::LIVE_ONLY | ScanRequest::SUMMARY;
    let ask = |node, partitions| {
        let (start, end) = (query.start.clone(), query.end.clone());
        let request = ScanRequest { epoch: ring.number(), partitions, start, end, limit, with_values: false };
        scan_round::ask_node(coordinator, node, ScanKind::Summary(*ring.partitioner()), request, query.deadline)
    };

    let options = OperationOptions { consistency: query.consistency, deadline: query.deadline };
    let (plan, replies) = scan_round::run(coordinator, ring, options, HashSet::new, |_| ask).await.ok()?;
    let summaries = replies.into_iter().map(|reply| match reply {
        PeerReply::Summary(summary) => Some(summary),
        _ => None,
    });
    Some((plan, summaries.collect::<Option<_>>()?))
}

/// Lists the query's whole range in some partitions, and adds their keys to `page`. Returns `None` if that fails, or if
/// the page would have more items than the query allows.
async fn add_listed_keys(
    coordinator: &Arc<Coordinator>,
    query: ListQuery,
    partitions: &[PartitionId],
    page: &mut ListResult,
) -> Option<()> {
    let mut next = Some(query.start.clone());
    while let Some(start) = next {
        let listed = listing::list(coordinator, ListQuery { start, ..query.clone() }, Some(partitions)).await.ok()?;
        for (key, record) in listed.items {
            if InternalKey::parse(key.as_bytes()).is_some() {
                page.items.push((key.detached(), record));
            } else {
                *page.counted.get_or_insert_default() += 1;
            }
        }
        if page.items.len() > query.limit || clock::monotonic_now() >= query.deadline {
            return None;
        }
        next = listed.next;
    }
    Some(())
}
