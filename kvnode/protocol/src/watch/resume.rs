//! Finds the keys that may have changed since a cursor, which may come from any node and epoch.
//!
//! Each feed is read from the cursor's position up to the position of this node's follower. If the gaps could hide an
//! acknowledged write, resuming fails and the watcher gets a reset.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use super::feed::{FeedPage, FeedStart};
use super::sources::{FeedSources, uncovered_partition};
use super::{FeedPosition, WatchCursor};
use crate::id::{EpochNumber, NodeId};
use crate::key::Key;
use crate::quorum::Consistency;
use crate::ring::epoch::RingEpoch;

/// Maximum number of changed keys. With more, a reset is faster.
const MAX_KEYS: usize = 16 * 1024;

/// The range to read from one node's feed.
#[derive(Debug)]
struct FeedRange {
    /// The watch cursor's position in this node's feed.
    cursor_position: Option<FeedPosition>,
    /// The follower's position, from which live delivery takes over.
    follower_position: Option<FeedPosition>,
    status: RangeStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RangeStatus {
    /// The range has not been read to its end.
    Pending,
    /// The range was read without a gap.
    Complete,
    /// The feed has a gap, or too many keys have changed.
    Abandoned,
}

/// The progress of resuming one watcher.
#[derive(Debug)]
pub struct CursorResume {
    cursor_epoch: EpochNumber,
    ring: Arc<RingEpoch>,
    ranges: BTreeMap<NodeId, FeedRange>,
    /// Number of cursor positions whose feeds no longer exist.
    vanished_feeds: usize,
    keys: BTreeSet<Key>,
}

/// The changes that a watcher missed.
#[derive(Debug)]
pub struct MissedChanges {
    /// Keys that may have changed.
    pub keys: BTreeSet<Key>,
    /// Nodes whose feeds could not be read, each with the position to retry from if a retry can help.
    pub nodes: Vec<(NodeId, Option<FeedPosition>)>,
}

impl CursorResume {
    /// Starts resuming. The watcher must already be subscribed to the follower's changes. Returns `None` if
    /// the cursor has nothing to resume from, or if this node has no ring yet.
    #[must_use]
    pub fn new(cursor: &WatchCursor, sources: &FeedSources) -> Option<Self> {
        if *cursor == WatchCursor::NOWHERE {
            return None;
        }
        let ring = Arc::clone(sources.ring()?);

        let position_in =
            |node| cursor.positions.iter().find(|position| sources.leads_to(position.process, node)).copied();
        let range = |node| FeedRange {
            cursor_position: position_in(node),
            follower_position: sources.followed(node),
            status: RangeStatus::Pending,
        };
        let ranges: BTreeMap<NodeId, FeedRange> = sources.nodes().map(|node| (node, range(node))).collect();

        // A node that has not replied yet was matched with a position by guessing (it is "assumed"). Only the other
        // matches show that a position's feed still exists.
        let identified = ranges.iter().filter(|(node, _)| !sources.is_assumed(**node));
        let known: HashSet<FeedPosition> = identified.filter_map(|(_, range)| range.cursor_position).collect();
        let vanished_feeds = cursor.positions.iter().filter(|position| !known.contains(position)).count();
        Some(Self { cursor_epoch: cursor.epoch, ring, ranges, vanished_feeds, keys: BTreeSet::new() })
    }

    /// Returns the first request for each followed feed. A feed without a starting point gets none, and stays unread.
    #[must_use]
    pub fn asks(&self) -> Vec<(NodeId, FeedStart)> {
        let mut requests = Vec::new();
        let followed_feeds = self.ranges.iter().filter(|(_, range)| range.follower_position.is_some());
        for (node, range) in followed_feeds {
            if let Some(position) = range.cursor_position {
                requests.push((*node, FeedStart::Position(position)));
            } else if self.cursor_epoch < self.ring.number() {
                // The cursor has no position in this feed, but the node may have gained partitions since its epoch.
                requests.push((*node, FeedStart::Epoch(self.cursor_epoch)));
            }
        }
        requests
    }

    /// Collects the watched keys of a page, and returns the next request for that node. Returns `None` once its feed is
    /// read up to the follower's position, or is abandoned because of a gap or too many keys.
    pub fn page(&mut self, node: NodeId, page: &FeedPage, is_watched: impl Fn(&Key) -> bool) -> Option<FeedStart> {
        let range = self.ranges.get_mut(&node)?;
        let goal = range.follower_position?;
        let next = page.next();
        if !page.continues || self.keys.len() > MAX_KEYS {
            range.status = RangeStatus::Abandoned;
            return None;
        }

        self.keys.extend(page.hints.iter().map(|hint| &hint.key).filter(|key| is_watched(key)).map(Key::detached));
        let has_reached_goal = next.process == goal.process && next.number >= goal.number;
        // `page.after` names the node's previous process. If the goal was in that one's feed, this page is past it.
        let has_restarted_since_goal = page.first.process != goal.process && page.after == goal.process;
        let is_end_of_feed = page.hints.is_empty();
        if has_reached_goal || has_restarted_since_goal || is_end_of_feed {
            range.status = RangeStatus::Complete;
            return None;
        }
        Some(FeedStart::Position(next))
    }

    /// Whether the feeds that were read so far reveal every acknowledged write.
    #[must_use]
    pub fn is_covered(&self) -> bool {
        let is_complete =
            |node: &NodeId| self.ranges.get(node).is_some_and(|range| range.status == RangeStatus::Complete);
        if self.cursor_epoch == self.ring.number() {
            return uncovered_partition(&self.ring, |node| is_complete(&node.id)).is_none();
        }
        // The placement in other epochs is unknown, so assume that all missing feeds belong to one partition.
        let ring_members = self.ranges.keys().filter(|node| self.ring.node(**node).is_some());
        let incomplete_feeds = ring_members.filter(|node| !is_complete(node)).count();
        incomplete_feeds + self.vanished_feeds < Consistency::Quorum.required(self.ring.replica_count())
    }

    /// Returns the missed changes; `None` if gaps could hide a write, or too many keys changed.
    #[must_use]
    pub fn finish(self) -> Option<MissedChanges> {
        if !self.is_covered() || self.keys.len() > MAX_KEYS {
            return None;
        }

        let mut unread_feeds = Vec::new();
        for (node, range) in &self.ranges {
            let retry_from = match range.status {
                RangeStatus::Complete => continue,
                // A node that merely did not answer is asked again by the follower.
                RangeStatus::Pending => range.cursor_position,
                // This feed has a gap, which no retry can fill.
                RangeStatus::Abandoned => None,
            };
            unread_feeds.push((*node, retry_from));
        }
        Some(MissedChanges { keys: self.keys, nodes: unread_feeds })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::MonotonicTime;
    use crate::ring::samples::{epoch, node};

    /// Checks whether a cursor can be resumed on three nodes if only the feeds in `whole` reach back to it.
    fn check(whole: &[u32], expected: bool) {
        let id = |number: u32| NodeId::from_bits(u128::from(number));
        let page = |number: u32, continues| {
            let first = FeedPosition { process: u64::from(number), number: 0 };
            FeedPage { after: 0, first, hints: Vec::new(), continues, skipped: 0 }
        };
        let ring = Arc::new(epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]));
        let mut sources = FeedSources::default();
        sources.follow(std::iter::empty(), &ring, MonotonicTime::default());
        (1..=3).for_each(|number| sources.heard(id(number), &page(number, true), 0, MonotonicTime::default()));
        let cursor = WatchCursor { epoch: ring.number(), ended_by: 0, positions: sources.positions() };
        let mut resume = CursorResume::new(&cursor, &sources).expect("a ring");
        assert_eq!(resume.asks().len(), 3);
        for number in 1..=3 {
            assert_eq!(resume.page(id(number), &page(number, whole.contains(&number)), |_| true), None);
        }
        assert_eq!(resume.finish().is_some(), expected, "{whole:?}");
    }

    #[test]
    fn resume_needs_enough_complete_feeds() {
        check(&[1, 2, 3], true);
        check(&[1, 3], true);
        check(&[2], false);
    }
}
