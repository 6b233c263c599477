//! Follows the feeds of all nodes for all watchers of this one, and says which keys to read and what is news.
//!
//! Its owner asks the nodes for pages, reads keys, and hands both over; the passing of time is an argument. When it
//! cannot be sure to have heard of every write it says so, and watchers are told anew what there is.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use super::feed::{Page, Since};
use super::keys::{Keys, Read};
use super::sources::Sources;
use super::{Cursor, Position, Seen};
use crate::id::{EpochNumber, NodeId};
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::quorum::Consistency;
use crate::ring::epoch::RingEpoch;

/// Keys that may wait to be read before nodes are not asked for more: their feeds keep it.
const MAX_OPEN: usize = 16 * 1024;
/// Values whose end is awaited at once. Of more, the ones that end last are looked for anew when the others are over.
pub const MAX_ENDS: usize = 256 * 1024;
/// How much earlier than it may be the end is said to have been reported: reads take a while, and clocks differ.
const ENDS_WITHIN: Duration = Duration::from_secs(60);

/// What this node knows of the changes everywhere.
#[derive(Debug, Default)]
pub struct Follower {
    /// Whose feeds.
    pub sources: Sources,
    keys: Keys,
    /// When values end, in microseconds since 1970.
    ends: BTreeSet<(u64, Key)>,
    /// Whether there was no room for the end of some value.
    lacks_ends: bool,
}

impl Follower {
    /// What to ask a node for; none while enough keys wait to be read.
    #[must_use]
    pub fn since(&self, node: NodeId) -> Option<Since> {
        (self.keys.len() < MAX_OPEN).then(|| self.sources.since(node))
    }

    /// Takes the page of a node's feed that was asked for; keys that nobody watches cost nothing.
    pub fn page(
        &mut self,
        (node, asked): (NodeId, Since),
        page: &Page,
        is_watched: impl Fn(&Key) -> bool,
        now: MonotonicTime,
    ) {
        if self.sources.since(node) != asked {
            // It is to be asked for an earlier place by now.
            return;
        }
        let copies = self.sources.ring().map_or(1, |ring| ring.replica_count());
        let quorum = Consistency::Quorum.required(copies);
        let mut open = 0;
        for hint in &page.hints {
            if !self.keys.is_reported(&hint.key, hint.stamp) && is_watched(&hint.key) {
                // It may be remembered long after its page.
                let report = (&hint.key.detached(), hint.stamp);
                open += usize::from(self.keys.report(report, (node, page.first), quorum, now));
            }
        }
        self.sources.heard(node, page, open, now);
    }

    /// The next key to read.
    pub fn next_read(&mut self, now: MonotonicTime) -> Option<Read> {
        self.keys.next(now)
    }

    /// When [`Follower::next_read`] is worth asking again; none if only after something happens.
    #[must_use]
    pub fn next_at(&self) -> Option<MonotonicTime> {
        self.keys.next_at()
    }

    /// A key was read, or could not be; true if watchers have to be notified.
    pub fn read(&mut self, read: &Read, found: Option<Seen>, now: MonotonicTime) -> bool {
        let settled = self.keys.read(read, found, now);
        for (node, page) in settled.pages {
            self.sources.settled(node, page);
        }
        for node in settled.unproven {
            self.sources.distrust(node);
        }
        settled.is_news
    }

    /// Whether a key is being read at this moment: what comes of that may be older than what others read meanwhile.
    #[must_use]
    pub fn is_reading(&self, key: &Key) -> bool {
        self.keys.is_reading(key)
    }

    /// What a watcher has to know that joins now: the number of the last read that is none of its business, and the keys
    /// that are being read. It may have been told newer things elsewhere than these reads bring. So it waits until they have
    /// ended ([`Follower::has_ended`]), and reads these keys itself.
    #[must_use]
    pub fn join(&self) -> (u64, Vec<Key>) {
        (self.keys.begun(), self.keys.reading().values().cloned().collect())
    }

    /// Whether all reads up to this number have ended.
    #[must_use]
    pub fn has_ended(&self, number: u64) -> bool {
        self.keys.reading().first_key_value().is_none_or(|(first, _)| *first > number)
    }

    /// A value that was just read expires at this wall time, in microseconds.
    pub fn ends(&mut self, key: &Key, at: u64) {
        // Time goes back when a node stops trusting its clock, so a watcher can get a value whose expiry was reported.
        self.keys.forget_expiry(key);
        self.ends.insert((at, key.clone()));
        if self.ends.len() > MAX_ENDS {
            self.ends.pop_last();
            self.lacks_ends = true;
        }
    }

    /// Has the keys read whose values ended before this wall time. True if others may end of which nothing is known.
    pub fn pass(&mut self, wall_micros: u64, now: MonotonicTime) -> bool {
        while let Some((at, _)) = self.ends.first()
            && *at < wall_micros
            && let Some((_, key)) = self.ends.pop_first()
        {
            self.keys.ended(&key, now);
        }
        let looks_anew = self.lacks_ends && self.ends.is_empty();
        self.lacks_ends &= !looks_anew;
        looks_anew
    }

    /// Somebody who watches from now on does not know what these nodes reported, perhaps since a place: what others
    /// tell of it is news.
    pub fn missed(&mut self, nodes: &[(NodeId, Option<Position>)], now: MonotonicTime) {
        if !nodes.is_empty() {
            self.keys.forget_reported();
        }
        nodes.iter().for_each(|(node, since)| self.sources.missed(*node, *since, now));
    }

    /// Nodes that are not heard.
    #[must_use]
    pub fn unheard(&self) -> HashSet<NodeId> {
        self.sources.unheard()
    }

    /// From where a watcher that was told all news can go on elsewhere.
    #[must_use]
    pub fn cursor(&self, wall_micros: u64) -> Cursor {
        let epoch = self.sources.ring().map_or(EpochNumber(0), |ring: &Arc<RingEpoch>| ring.number());
        let ended_by = (wall_micros / 1_000_000).saturating_sub(ENDS_WITHIN.as_secs());
        Cursor { epoch, ended_by, positions: self.sources.positions() }
    }
}
