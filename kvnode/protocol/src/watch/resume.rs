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
    from: Option<FeedPosition>,
    /// The follower's position, from which live delivery takes over.
    goal: Option<FeedPosition>,
    /// Whether the range was read without a gap; `None` until that is known.
    is_whole: Option<bool>,
}

/// The progress of resuming one watcher.
#[derive(Debug)]
pub struct CursorResume {
    epoch: EpochNumber,
    ring: Arc<RingEpoch>,
    parts: BTreeMap<NodeId, FeedRange>,
    /// Number of cursor positions whose feeds no longer exist.
    gone: usize,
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
    /// Starts resuming. The watcher must already be subscribed to the follower's changes.
    #[must_use]
    pub fn new(cursor: &WatchCursor, sources: &FeedSources) -> Option<Self> {
        let ring = Arc::clone(sources.ring().filter(|_| *cursor != WatchCursor::NOWHERE)?);
        let position_in =
            |node| cursor.positions.iter().find(|position| sources.leads_to(position.process, node)).copied();
        let part = |node| FeedRange { from: position_in(node), goal: sources.followed(node), is_whole: None };
        let parts: BTreeMap<NodeId, FeedRange> = sources.nodes().map(|node| (node, part(node))).collect();
        let identified = parts.iter().filter(|(node, _)| !sources.is_assumed(**node));
        let known: HashSet<FeedPosition> = identified.filter_map(|(_, part)| part.from).collect();
        let gone = cursor.positions.iter().filter(|position| !known.contains(position)).count();
        Some(Self { epoch: cursor.epoch, ring, parts, gone, keys: BTreeSet::new() })
    }

    /// Returns the first feed request for each node.
    #[must_use]
    pub fn asks(&self) -> Vec<(NodeId, FeedStart)> {
        let later = (self.epoch < self.ring.number()).then_some(FeedStart::Epoch(self.epoch));
        let ask = |(node, part): (&NodeId, &FeedRange)| {
            part.goal?;
            Some((*node, part.from.map(FeedStart::Position).or(later)?))
        };
        self.parts.iter().filter_map(ask).collect()
    }

    /// Handles a page, and returns the next request for that node, if any.
    pub fn page(&mut self, node: NodeId, page: &FeedPage, is_watched: impl Fn(&Key) -> bool) -> Option<FeedStart> {
        let part = self.parts.get_mut(&node)?;
        let goal = part.goal?;
        let next = page.next();
        if !page.continues || self.keys.len() > MAX_KEYS {
            part.is_whole = Some(false);
            return None;
        }
        self.keys.extend(page.hints.iter().map(|hint| &hint.key).filter(|key| is_watched(key)).map(Key::detached));
        let is_there = next.process == goal.process && next.number >= goal.number;
        // The node has restarted since the follower last polled it.
        let is_beyond = page.first.process != goal.process && page.after == goal.process;
        if is_there || is_beyond || page.hints.is_empty() {
            part.is_whole = Some(true);
            return None;
        }
        Some(FeedStart::Position(next))
    }

    /// Whether the feeds that were read so far reveal every acknowledged write.
    #[doc(hidden)]
    #[must_use]
    pub fn is_covered(&self) -> bool {
        let is_whole = |node: &NodeId| self.parts.get(node).is_some_and(|part| part.is_whole == Some(true));
        if self.epoch == self.ring.number() {
            return uncovered_partition(&self.ring, |node| is_whole(&node.id)).is_none();
        }
        // The placement in other epochs is unknown, so assume that all missing feeds belong to one partition.
        let missing = self.parts.keys().filter(|node| !is_whole(node) && self.ring.node(**node).is_some()).count();
        missing + self.gone < Consistency::Quorum.required(self.ring.replica_count())
    }

    /// Returns the missed changes; `None` if gaps could hide a write, or too many keys changed.
    #[must_use]
    pub fn finish(self) -> Option<MissedChanges> {
        let missing = self.parts.iter().filter(|(_, part)| part.is_whole != Some(true));
        // A node that merely did not answer is asked again by the follower.
        let since = |part: &FeedRange| part.from.filter(|_| part.is_whole.is_none());
        let nodes = missing.map(|(node, part)| (*node, since(part))).collect();
        (self.is_covered() && self.keys.len() <= MAX_KEYS).then_some(MissedChanges { keys: self.keys, nodes })
    }
}

// Names of release 0.3.0.
#[doc(hidden)]
pub use self::{CursorResume as Resume, MissedChanges as Missed};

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
