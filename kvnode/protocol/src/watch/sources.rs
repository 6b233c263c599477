//! Tracks the position in each node's feed, and whether gaps in the feeds could hide a write.
//!
//! An acknowledged write is on a quorum, so it is hidden only if each of those replicas stored it during a gap. A gap
//! arises when a process exits before its feed is read, or when the feed is read too late. One gap hides nothing while
//! the other feeds are received. Writes stay in flight for some time, so a gap counts for another
//! [`MAX_WRITE_IN_FLIGHT`].
//!
//! If a write may be hidden, the caller resets all watchers of prefixes.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::feed::{FeedPage, FeedStart};
use super::{FeedPosition, MAX_WRITE_IN_FLIGHT, WatchCursor};
use crate::id::{NodeId, PartitionId};
use crate::membership::MonotonicTime;
use crate::quorum::Consistency;
use crate::ring::epoch::{RingEpoch, RingNode};

/// How long a node may be unreachable before it counts as missing. A reconnect takes less.
pub(crate) const UNREACHABLE_GRACE: Duration = Duration::from_secs(3);

/// The state of following one node's feed.
#[derive(Debug, Default)]
struct FeedSource {
    /// The next position to poll; `None` before the first page.
    next: Option<FeedPosition>,
    /// Whether `next` was taken from a cursor, and may belong to another node's feed.
    is_assumed: bool,
    /// The time of the first failed poll since the last page.
    silent_since: Option<MonotonicTime>,
    /// The time until which a write from a gap in this feed may be in flight.
    gap_until: Option<MonotonicTime>,
    /// The id of the node's previous process if its feed continues without a gap, or else 0.
    previous_process: u64,
    /// Pages with unread keys: the start of each, and its number of unread keys.
    pending_pages: VecDeque<(FeedPosition, usize)>,
    /// The number of this feed's last transition.
    last_transition: u64,
}

impl FeedSource {
    fn is_heard(&self) -> bool {
        self.next.is_some() && self.silent_since.is_none()
    }

    /// Whether a write on this node may have been missed, or may still be.
    fn is_missing(&self, now: MonotonicTime) -> bool {
        let away = self.silent_since.is_some_and(|since| now.since(since) >= UNREACHABLE_GRACE);
        self.gap_until.is_some() || away || self.next.is_none()
    }
}

/// The position and health of every node's change feed.
#[derive(Debug, Default)]
pub struct FeedSources {
    nodes: BTreeMap<NodeId, FeedSource>,
    ring: Option<Arc<RingEpoch>>,
    /// The previous ring, and the time until which its writes may be in flight.
    previous_ring: Option<(Arc<RingEpoch>, MonotonicTime)>,
    /// Whether watchers depend on the feeds yet. Earlier gaps do not matter.
    has_dependent_watchers: bool,
    /// Counts the times that a feed started, failed, returned or had a gap.
    transitions: u64,
}

impl FeedSources {
    /// Follows `nodes` and the nodes of `ring`, and drops all others.
    pub(crate) fn follow(&mut self, nodes: impl Iterator<Item = NodeId>, ring: &Arc<RingEpoch>, now: MonotonicTime) {
        self.set_nodes(nodes.chain(ring.nodes().iter().map(|node| node.id)).collect(), ring, now);
    }

    /// Follows only `nodes`, so that no watcher of a prefix can rely on the feeds.
    pub(super) fn follow_only(&mut self, nodes: HashSet<NodeId>, ring: &Arc<RingEpoch>, now: MonotonicTime) {
        self.has_dependent_watchers = false;
        self.set_nodes(nodes, ring, now);
    }

    /// Follows exactly these nodes. A replaced ring is kept for as long as writes of its epoch may be in flight.
    fn set_nodes(&mut self, nodes: HashSet<NodeId>, ring: &Arc<RingEpoch>, now: MonotonicTime) {
        self.nodes.retain(|id, _| nodes.contains(id));
        for id in nodes {
            self.nodes.entry(id).or_default();
        }
        let is_new = self.ring.as_ref().is_none_or(|known| known.number() != ring.number());
        if is_new {
            let replaced = self.ring.replace(Arc::clone(ring));
            if let Some(replaced) = replaced {
                self.previous_ring = Some((replaced, now + MAX_WRITE_IN_FLIGHT));
            }
        }
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    pub(super) fn is_followed(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    /// Returns a number that grows whenever the node's feed starts, fails, returns or has a gap.
    #[must_use]
    pub fn last_transition_of(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, |source| source.last_transition)
    }

    #[must_use]
    pub(crate) fn ring(&self) -> Option<&Arc<RingEpoch>> {
        self.ring.as_ref()
    }

    /// Returns the rings whose writes may be in flight.
    fn rings(&self) -> impl Iterator<Item = &Arc<RingEpoch>> {
        self.ring.iter().chain(self.previous_ring.iter().map(|(ring, _)| ring))
    }

    /// Returns the position at which to poll a node next.
    #[must_use]
    pub(crate) fn since(&self, node: NodeId) -> FeedStart {
        self.nodes.get(&node).and_then(|source| source.next).map_or(FeedStart::Now, FeedStart::Position)
    }

    /// Advances a node's feed past a received page, and records any gap before it. A page stays pending until its
    /// `unread_keys` are read, so that cursors point before it. A feed's first page counts as following a gap.
    pub(crate) fn heard(&mut self, node: NodeId, page: &FeedPage, unread_keys: usize, now: MonotonicTime) {
        let gap_can_hide_writes = self.has_dependent_watchers && self.rings().any(|ring| ring.node(node).is_some());
        let Some(source) = self.nodes.get_mut(&node) else { return };

        let has_gap = !page.continues;
        let is_first_page = source.next.is_none();
        let was_silent = source.silent_since.is_some();
        if is_first_page || was_silent || has_gap {
            // The watchers of single keys read their keys again when they see this number change.
            self.transitions += 1;
            source.last_transition = self.transitions;
        }
        if is_first_page || has_gap {
            source.pending_pages.clear();
            if gap_can_hide_writes {
                source.gap_until = Some(now + MAX_WRITE_IN_FLIGHT);
            }
        }

        source.next = Some(page.next());
        source.previous_process = page.after;
        source.silent_since = None;
        source.is_assumed = false;
        if unread_keys > 0 {
            source.pending_pages.push_back((page.first, unread_keys));
        }
    }

    /// Starts the feeds that have not replied yet at the positions in `cursor`, so that a late reply is not a gap.
    ///
    /// This has no effect once other watchers rely on the feeds, because they may need entries from before the cursor.
    /// A cursor names processes and not nodes, so its unknown positions are assigned in node order. A wrong assignment
    /// is safe, because a node reports a gap for a position that is not its own.
    pub fn assume_positions(&mut self, cursor: &WatchCursor, now: MonotonicTime) {
        let is_cursor_of_current_epoch = self.ring.as_ref().is_some_and(|ring| ring.number() == cursor.epoch);
        if self.has_dependent_watchers || !is_cursor_of_current_epoch {
            return;
        }

        let is_of_known_feed = |position: &FeedPosition| self.nodes().any(|node| self.leads_to(position.process, node));
        let mut unknown_positions = cursor.positions.clone();
        unknown_positions.retain(|position| !is_of_known_feed(position));

        let unstarted_feeds = self.nodes.values_mut().filter(|source| source.next.is_none());
        for (source, position) in unstarted_feeds.zip(unknown_positions) {
            source.next = Some(position);
            source.is_assumed = true;
            // A feed with a position would otherwise count as received, although the node has not replied.
            source.silent_since.get_or_insert(now);
        }
    }

    pub(super) fn is_assumed(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|source| source.is_assumed)
    }

    /// Whether the node's last poll succeeded.
    #[must_use]
    pub(crate) fn is_heard(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(FeedSource::is_heard)
    }

    /// Whether the first poll of some node has neither succeeded nor failed.
    #[must_use]
    pub fn awaits_first_poll(&self) -> bool {
        self.nodes().any(|node| self.is_untried(node))
    }

    /// Whether the node's first poll has neither succeeded nor failed.
    pub(super) fn is_untried(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_none_or(|source| source.next.is_none() && source.silent_since.is_none())
    }

    /// Records that one key of the page that starts at `page` was read.
    pub(crate) fn settled(&mut self, node: NodeId, page: FeedPosition) {
        let Some(source) = self.nodes.get_mut(&node) else { return };
        if let Some((_, unread_keys)) = source.pending_pages.iter_mut().find(|(first, _)| *first == page) {
            *unread_keys = unread_keys.saturating_sub(1);
        }
        while source.pending_pages.front().is_some_and(|(_, unread_keys)| *unread_keys == 0) {
            source.pending_pages.pop_front();
        }
    }

    /// Records a failed poll.
    pub fn lost(&mut self, node: NodeId, now: MonotonicTime) {
        if let Some(source) = self.nodes.get_mut(&node).filter(|source| source.silent_since.is_none()) {
            self.transitions += 1;
            source.silent_since = Some(now);
            source.last_transition = self.transitions;
        }
    }

    /// Makes an unreachable node's return count as a gap, because a record that it reported may exist only there.
    pub(crate) fn distrust(&mut self, node: NodeId) {
        if let Some(source) = self.nodes.get_mut(&node).filter(|source| source.silent_since.is_some()) {
            source.next = Some(FeedPosition { process: 0, number: 0 });
        }
    }

    /// Rewinds a node's feed to `since`, because a watcher missed its reports. Without a position, this counts as a gap
    /// for [`MAX_WRITE_IN_FLIGHT`].
    pub(crate) fn missed(&mut self, node: NodeId, since: Option<FeedPosition>, now: MonotonicTime) {
        let Some(source) = self.nodes.get_mut(&node) else { return };
        let Some(since) = since else {
            source.gap_until = Some(now + MAX_WRITE_IN_FLIGHT);
            return;
        };

        // The feed never skips forward, because other watchers may need the earlier entries.
        // After a rewind, cursors must point at `since` and not at a pending page.
        let is_far_enough_back = source.next.is_some_and(|next| next.process == since.process && next <= since);
        if !is_far_enough_back {
            source.next = Some(since);
            source.pending_pages.clear();
        }
    }

    /// Whether the received feeds intersect every write quorum, so that no future write is missed.
    #[must_use]
    pub fn is_covered(&self) -> bool {
        let heard = |node: &RingNode| self.is_heard(node.id);
        self.ring.as_ref().is_some_and(|ring| uncovered_partition(ring, heard).is_none())
    }

    /// Marks the point from which watchers depend on the feeds, and discards earlier gaps.
    pub fn rely(&mut self) {
        self.has_dependent_watchers = true;
        self.nodes.values_mut().for_each(|source| source.gap_until = None);
    }

    /// Whether an acknowledged write may have gone unnoticed since watchers began to depend on the feeds: there was a
    /// gap, and some partition has a quorum of replicas without intact feeds.
    ///
    /// It first forgets the gaps and the previous ring whose time has run out.
    pub fn is_doubtful(&mut self, now: MonotonicTime) -> bool {
        self.previous_ring = self.previous_ring.take().filter(|(_, until)| now < *until);
        for source in self.nodes.values_mut() {
            source.gap_until = source.gap_until.filter(|until| now < *until);
        }

        // Silence alone is not a gap: the node may return with its feed intact.
        let had_gap = self.nodes.values().any(|source| source.gap_until.is_some());
        let has_intact_feed = |node: &RingNode| self.nodes.get(&node.id).is_some_and(|source| !source.is_missing(now));
        self.has_dependent_watchers
            && had_gap
            && self.rings().any(|ring| uncovered_partition(ring, has_intact_feed).is_some())
    }

    /// Returns the nodes whose feeds are not being received. Listings must not rely on them.
    #[must_use]
    pub(crate) fn unheard(&self) -> HashSet<NodeId> {
        self.nodes.iter().filter(|(_, source)| !source.is_heard()).map(|(id, _)| *id).collect()
    }

    /// Returns the resume positions for a watcher that has received all finished reads: one for each feed without a
    /// gap.
    #[must_use]
    pub(crate) fn positions(&self) -> Vec<FeedPosition> {
        let gapless = self.nodes.values().filter(|source| source.gap_until.is_none());
        let resume_position = |source: &FeedSource| {
            // Process 0 marks a feed that `distrust` has invalidated.
            let next = source.next.filter(|next| next.process != 0)?;
            Some(source.pending_pages.front().map_or(next, |(first, _)| *first))
        };
        gapless.filter_map(resume_position).collect()
    }

    /// Returns the position up to which a node's feed was received.
    #[must_use]
    pub(crate) fn followed(&self, node: NodeId) -> Option<FeedPosition> {
        self.nodes.get(&node).and_then(|source| source.next)
    }

    /// Whether the feed of `process` is the node's current feed, or continues into it without a gap.
    #[must_use]
    pub(crate) fn leads_to(&self, process: u64, node: NodeId) -> bool {
        let leads = |source: &FeedSource| {
            source.next.is_some_and(|next| next.process == process || source.previous_process == process)
        };
        self.nodes.get(&node).is_some_and(leads)
    }
}

/// Returns a partition, if any, in which a write quorum could avoid all `reported` replicas.
pub(crate) fn uncovered_partition(ring: &RingEpoch, reported: impl Fn(&RingNode) -> bool) -> Option<PartitionId> {
    (0..ring.partitioner().count())
        .map(PartitionId)
        .find(|partition| !is_partition_covered(ring, *partition, &reported))
}

/// Whether every write quorum of the partition includes a `reported` replica.
pub(super) fn is_partition_covered(
    ring: &RingEpoch,
    partition: PartitionId,
    reported: impl Fn(&RingNode) -> bool,
) -> bool {
    ring.copies_among(partition, reported) + Consistency::Quorum.required(ring.replica_count()) > ring.replica_count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::{epoch, node};

    fn page(process: u64, continues: bool) -> FeedPage {
        FeedPage { after: 0, first: FeedPosition { process, number: 0 }, hints: Vec::new(), continues, skipped: 0 }
    }

    /// Whether a write could be hidden if two of three nodes lose their feeds, `between` apart.
    fn is_doubtful_after(between: Duration) -> bool {
        let (id, begin) = (NodeId::from_bits, MonotonicTime::default());
        let ring = Arc::new(epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]));
        let mut sources = FeedSources::default();
        sources.follow(std::iter::empty(), &ring, begin);
        (1..=3).for_each(|number| sources.heard(id(number), &page(1, true), 0, begin));
        assert!(sources.is_covered());
        sources.rely();
        sources.heard(id(1), &page(2, false), 0, begin);
        assert!(!sources.is_doubtful(begin), "one gap hides nothing");
        sources.heard(id(2), &page(2, false), 0, begin + between);
        sources.is_doubtful(begin + between)
    }

    #[test]
    fn two_gaps_hide_a_write_only_if_close_in_time() {
        assert!(is_doubtful_after(Duration::from_secs(30)));
        assert!(!is_doubtful_after(MAX_WRITE_IN_FLIGHT));
    }
}
