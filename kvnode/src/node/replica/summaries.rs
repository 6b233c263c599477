//! Summarizes this replica's live keys in a range, for a count.
//!
//! Only the index of the whole store can do that cheaply. Without it, the reply is an empty page of records. The
//! coordinator then lists the keys, as it does if a node of 0.9.0 has ignored the request for a summary.

use protocol::key::Partitioner;
use protocol::summary::{RangeSummary, Summarizer};

use crate::node::internal_keys::InternalKey;
use crate::peer::{PeerReply, ScanRequest};
use crate::storage::{Storage, VisitedKeys};

/// The most entries that a summary on the event loop looks at: about a tenth of a millisecond.
const MAX_SHORT_ENTRIES: usize = 2048;

/// Returns the reply, unless the range has too many entries for the event loop.
pub(super) fn read_short(
    storage: &Storage,
    partitioner: Partitioner,
    request: &ScanRequest,
    now: u64,
) -> Option<PeerReply> {
    match summarize(storage, partitioner, request, now, MAX_SHORT_ENTRIES) {
        PeerReply::Summary(RangeSummary { next: Some(_), .. }) => None,
        reply => Some(reply),
    }
}

pub(super) fn read(storage: &Storage, partitioner: Partitioner, request: &ScanRequest, now: u64) -> PeerReply {
    summarize(storage, partitioner, request, now, request.max_items() * ScanRequest::SUMMARY_UNIT)
}

fn summarize(
    storage: &Storage,
    partitioner: Partitioner,
    request: &ScanRequest,
    now: u64,
    max_entries: usize,
) -> PeerReply {
    let mut summarizer = Summarizer::new(partitioner);
    let visited = storage.visit_live_keys((&request.start, &request.end), now, max_entries, |partition, key| {
        summarizer.add(partition, key, InternalKey::parse(key).is_some());
    });

    let next = match visited {
        VisitedKeys::All => None,
        VisitedKeys::Before(key) => Some(key),
        VisitedKeys::NotIndexed => return PeerReply::Scanned { items: Vec::new(), more: true },
    };
    PeerReply::Summary(RangeSummary { partitions: summarizer.finish(&request.partitions), next })
}
