//! Whose feeds are followed from where, and whether what was missed of them could hide a write.
//!
//! A write was acknowledged once a quorum of its key's copies had it. It is hidden only if each of them took it in a gap:
//! its process ended before its feed was read, or its feed was read too late. One node's gap hides nothing as long as the
//! others are heard; but a write may be on its way for a while, so a gap counts for [`SETTLED_AFTER`] longer.
//!
//! What it finds doubtful its owner repairs by having every watcher told anew what there is.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use super::feed::{Page, Since};
use super::{Position, SETTLED_AFTER};
use crate::id::{NodeId, PartitionId};
use crate::membership::MonotonicTime;
use crate::quorum::Consistency;
use crate::ring::epoch::{RingEpoch, RingNode};

/// How long a node may be out of reach before it counts as missing: a broken connection is made anew within that.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// A node and its feed.
#[derive(Debug, Default)]
struct Source {
    /// Where to go on; none if it was never heard.
    next: Option<Position>,
    /// Since when it is not heard; none while it is.
    silent_since: Option<MonotonicTime>,
    /// Until when a write may be on its way that it took in a gap.
    gap_until: Option<MonotonicTime>,
    /// The process before the present one, if nothing was missed between them.
    after: u64,
    /// Pages of which some key was not read yet: where each begins, and how many.
    open: VecDeque<(Position, usize)>,
}

impl Source {
    fn is_heard(&self) -> bool {
        self.next.is_some() && self.silent_since.is_none()
    }

    /// Whether a write that it took may have gone unnoticed, or may go so.
    fn is_missing(&self, now: MonotonicTime) -> bool {
        let away = self.silent_since.is_some_and(|since| now.since(since) >= PATIENCE);
        self.gap_until.is_some() || away || self.next.is_none()
    }
}

/// The feeds of all nodes.
#[derive(Debug, Default)]
pub struct Sources {
    nodes: BTreeMap<NodeId, Source>,
    ring: Option<Arc<RingEpoch>>,
    /// The ring before, and until when writes under it may be on their way.
    before: Option<(Arc<RingEpoch>, MonotonicTime)>,
    /// Whether watchers rely on what is heard: before that, no gap matters.
    relied_on: bool,
}

impl Sources {
    /// Follows these nodes, under this ring. Others are forgotten.
    pub fn follow(&mut self, nodes: impl Iterator<Item = NodeId>, ring: &Arc<RingEpoch>, now: MonotonicTime) {
        let nodes: HashSet<NodeId> = nodes.chain(ring.nodes().iter().map(|node| node.id)).collect();
        self.nodes.retain(|id, _| nodes.contains(id));
        for id in nodes {
            self.nodes.entry(id).or_default();
        }
        let is_new = self.ring.as_ref().is_none_or(|known| known.number() != ring.number());
        if is_new && let Some(known) = self.ring.replace(Arc::clone(ring)) {
            self.before = Some((known, now + SETTLED_AFTER));
        }
    }

    /// The nodes that are followed.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied()
    }

    /// The ring they are followed under.
    #[must_use]
    pub fn ring(&self) -> Option<&Arc<RingEpoch>> {
        self.ring.as_ref()
    }

    /// Those under which writes may be on their way.
    fn rings(&self) -> impl Iterator<Item = &Arc<RingEpoch>> {
        self.ring.iter().chain(self.before.iter().map(|(ring, _)| ring))
    }

    /// What to ask a node for next.
    #[must_use]
    pub fn since(&self, node: NodeId) -> Since {
        self.nodes.get(&node).and_then(|source| source.next).map_or(Since::Now, Since::Position)
    }

    /// Takes note of a page; `open` of its keys are to be read.
    pub fn heard(&mut self, node: NodeId, page: &Page, open: usize, now: MonotonicTime) {
        let matters = self.relied_on && self.rings().any(|ring| ring.node(node).is_some());
        let Some(source) = self.nodes.get_mut(&node) else { return };
        if source.next.is_none() || !page.continues {
            source.open.clear();
            if matters {
                source.gap_until = Some(now + SETTLED_AFTER);
            }
        }
        (source.next, source.after) = (Some(page.next()), page.after);
        source.silent_since = None;
        if open > 0 {
            source.open.push_back((page.first, open));
        }
    }

    /// One key of the page that began there was read.
    pub fn settled(&mut self, node: NodeId, page: Position) {
        let Some(source) = self.nodes.get_mut(&node) else { return };
        if let Some((_, left)) = source.open.iter_mut().find(|(first, _)| *first == page) {
            *left = left.saturating_sub(1);
        }
        while source.open.front().is_some_and(|(_, left)| *left == 0) {
            source.open.pop_front();
        }
    }

    /// A node did not answer.
    pub fn lost(&mut self, node: NodeId, now: MonotonicTime) {
        if let Some(source) = self.nodes.get_mut(&node) {
            source.silent_since.get_or_insert(now);
        }
    }

    /// What a node reported may be gone with it: its return counts as a gap.
    pub fn distrust(&mut self, node: NodeId) {
        if let Some(source) = self.nodes.get_mut(&node).filter(|source| source.silent_since.is_some()) {
            source.next = Some(Position { process: 0, number: 0 });
        }
    }

    /// Some watcher does not know what this node reported since a place. It is asked for that again when it can be
    /// reached; without a place that counts as a gap for a while.
    pub fn missed(&mut self, node: NodeId, since: Option<Position>, now: MonotonicTime) {
        let Some(source) = self.nodes.get_mut(&node) else { return };
        match since {
            // Other watchers may wait for something earlier.
            Some(since) if source.next.is_some_and(|next| next.process == since.process && next <= since) => {}
            Some(since) => {
                source.next = Some(since);
                source.open.clear();
            }
            None => source.gap_until = Some(now + SETTLED_AFTER),
        }
    }

    /// Whether every write from now on is heard of: all copies but a quorum less one are.
    #[must_use]
    pub fn is_covered(&self) -> bool {
        let heard = |node: &RingNode| self.nodes.get(&node.id).is_some_and(Source::is_heard);
        self.ring.as_ref().is_some_and(|ring| hidden_in(ring, heard).is_none())
    }

    /// From now on watchers rely on it; what was missed before does not matter.
    pub fn rely(&mut self) {
        self.relied_on = true;
        self.nodes.values_mut().for_each(|source| source.gap_until = None);
    }

    /// Whether an acknowledged write may have gone unnoticed since [`Sources::rely`].
    pub fn is_doubtful(&mut self, now: MonotonicTime) -> bool {
        self.before = self.before.take().filter(|(_, until)| now < *until);
        for source in self.nodes.values_mut() {
            source.gap_until = source.gap_until.filter(|until| now < *until);
        }
        // Nodes that are merely silent may come back and tell everything.
        let had_gap = self.nodes.values().any(|source| source.gap_until.is_some());
        let reported = |node: &RingNode| self.nodes.get(&node.id).is_some_and(|source| !source.is_missing(now));
        self.relied_on && had_gap && self.rings().any(|ring| hidden_in(ring, reported).is_some())
    }

    /// Nodes that are not heard: what they hold is not to be relied on.
    #[must_use]
    pub fn unheard(&self) -> HashSet<NodeId> {
        self.nodes.iter().filter(|(_, source)| !source.is_heard()).map(|(id, _)| *id).collect()
    }

    /// Where another node would go on for a watcher that was told all that was read: one place for each feed without a
    /// gap.
    #[must_use]
    pub fn positions(&self) -> Vec<Position> {
        let whole = self.nodes.values().filter(|source| source.gap_until.is_none());
        let place = |source: &Source| {
            let next = source.next.filter(|next| next.process != 0)?;
            Some(source.open.front().map_or(next, |(first, _)| *first))
        };
        whole.filter_map(place).collect()
    }

    /// The place up to which a node's feed was followed.
    #[must_use]
    pub fn followed(&self, node: NodeId) -> Option<Position> {
        self.nodes.get(&node).and_then(|source| source.next)
    }

    /// Whether a place in the feed of this process leads to where a node is followed.
    #[must_use]
    pub fn leads_to(&self, process: u64, node: NodeId) -> bool {
        let leads =
            |source: &Source| source.next.is_some_and(|next| next.process == process || source.after == process);
        self.nodes.get(&node).is_some_and(leads)
    }
}

/// A partition of which so few copies are reported that a write could be acknowledged without them.
pub fn hidden_in(ring: &RingEpoch, reported: impl Fn(&RingNode) -> bool) -> Option<PartitionId> {
    let copies = ring.replica_count();
    let needed = copies + 1 - Consistency::Quorum.required(copies);
    let mut partitions = (0..ring.partitioner().count()).map(PartitionId);
    partitions.find(|partition| ring.copies_among(*partition, &reported) < needed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::samples::{epoch, node};

    fn page(process: u64, continues: bool) -> Page {
        Page { after: 0, first: Position { process, number: 0 }, hints: Vec::new(), continues }
    }

    /// Whether two of three nodes could hide a write that lose their feeds one after the other.
    fn is_doubtful_after(between: Duration) -> bool {
        let (id, begin) = (NodeId::from_bits, MonotonicTime::default());
        let ring = Arc::new(epoch(1, vec![node(1, "a"), node(2, "b"), node(3, "c")]));
        let mut sources = Sources::default();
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
    fn two_gaps_hide_a_write_only_if_it_could_be_on_its_way_in_both() {
        assert!(is_doubtful_after(Duration::from_secs(30)));
        assert!(!is_doubtful_after(SETTLED_AFTER));
    }
}
