//! Decides whether the feed reports of a key can replace its quorum read, which saves watchers a round trip.
//!
//! A replica *confirms* a feed entry if that is still its durable version when it builds the page. Confirmations of one
//! stamp from a quorum are a quorum read that began when their polls were sent. Polls wait for seconds, though, and a
//! watcher may have received a newer value meanwhile. So polls are numbered, and only those count that were sent after
//! the key's watchers last got values from anywhere else.

use super::feed::FeedPage;
use crate::id::{EpochNumber, NodeId};
use crate::key::Key;
use crate::quorum::Consistency;
use crate::record::Record;
use crate::ring::epoch::RingEpoch;

/// The reply to a poll.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfirmedPage {
    pub page: FeedPage,
    pub confirmed: Confirmed,
    /// Records of confirmed entries, by their index in the page, for a follower that is not a replica of their keys.
    pub records: Vec<(u8, Record)>,
}

impl From<FeedPage> for ConfirmedPage {
    fn from(page: FeedPage) -> Self {
        Self { page, confirmed: Confirmed::NONE, records: Vec::new() }
    }
}

/// The entries of a page that its replica confirms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmed {
    /// The epoch under which the replica read its versions.
    pub epoch: EpochNumber,
    /// A bitmap of the page's confirmed entries; the lowest bit is the first entry.
    pub entries: u64,
}

impl Confirmed {
    pub const NONE: Self = Self { epoch: EpochNumber(0), entries: 0 };

    /// Checks each entry of a page. A page of more than 64 comes from a busy node, which is spared the lookups.
    pub fn check<T>(epoch: EpochNumber, page: &[T], is_current: impl Fn(&T) -> bool) -> Self {
        if page.len() > u64::BITS as usize {
            return Self::NONE;
        }
        Self { epoch, entries: page.iter().rev().fold(0, |bits, entry| bits << 1 | u64::from(is_current(entry))) }
    }

    #[must_use]
    pub fn contains(self, index: usize) -> bool {
        index < u64::BITS as usize && self.entries >> index & 1 == 1
    }
}

/// Returns the replica whose record a follower delivers: the follower itself, or else the replica in its zone.
#[must_use]
pub fn supplier_for(ring: &RingEpoch, follower: NodeId, key: &Key) -> Option<NodeId> {
    let partition = ring.partition_of(key);
    if ring.is_replica(partition, follower) {
        return Some(follower);
    }
    let zone = &ring.node(follower)?.zone;
    ring.replicas(partition).find(|node| node.zone == *zone).map(|node| node.id)
}

/// One replica's confirmation of a key's highest reported stamp.
#[derive(Debug, Clone, Copy)]
pub(super) struct Confirmation {
    pub(super) node: NodeId,
    pub(super) epoch: EpochNumber,
    /// The number of the feed poll that returned this confirmation.
    pub(super) poll: u64,
}

/// The conditions under which a node may deliver a record without a read.
#[derive(Debug, Clone, Copy)]
pub struct Required {
    /// The node whose record is delivered: this one, or a replica that sent it with a page. It must have confirmed the
    /// stamp itself, so that its slow disk is never awaited.
    pub supplier: NodeId,
    /// The last poll that was sent before a watcher of the key joined, or finished a read of its own.
    pub after_poll: u64,
    /// False only in tests, which show that the supplier's confirmation alone is not enough.
    pub needs_quorum: bool,
}

impl Required {
    /// Whether the confirmations can replace a quorum read of the key. They never do while its partition is moving.
    pub(super) fn is_met(self, confirmations: &[Confirmation], key: &Key, ring: &RingEpoch) -> bool {
        let has_confirmed = |node: NodeId| {
            confirmations.iter().any(|it| it.node == node && it.epoch == ring.number() && it.poll > self.after_poll)
        };
        let partition = ring.partition_of(key);
        let copies = ring.copies_among(partition, |node| has_confirmed(node.id));
        let is_quorum = copies >= Consistency::Quorum.required(ring.replica_count());
        let is_quorum_waived_by_test = !self.needs_quorum;
        let has_enough_confirmations = is_quorum || is_quorum_waived_by_test;
        let is_moving = ring.move_of(partition).is_some();

        // The supplier is the node whose copy of the record is delivered, so it must be among those that confirmed.
        has_confirmed(self.supplier) && has_enough_confirmations && !is_moving
    }
}
