//! The poll that is in flight for each feed, and its filter.
//!
//! A filtered page moves the feed's position past the skipped keys, so a poll is cancelled as soon as a watcher needs
//! one of those. The feed then *lags*: its next poll has no filter and does not wait. That poll is never cancelled, so
//! positions advance however often watchers join.

use std::collections::BTreeMap;

use super::feed::FeedStart;
use super::filter::KeyFilter;
use crate::id::NodeId;

/// A request for the next page of a node's feed.
#[derive(Debug, Clone)]
pub struct Poll {
    pub node: NodeId,
    pub since: FeedStart,
    /// Whether the node may hold the poll until it has a change.
    pub may_wait: bool,
    pub filter: Option<KeyFilter>,
    pub(super) number: u64,
}

#[derive(Debug, Default)]
pub(super) struct OpenPolls {
    in_flight: BTreeMap<NodeId, Poll>,
    /// The number of the cancelled poll of each lagging feed.
    lagging: BTreeMap<NodeId, u64>,
}

impl OpenPolls {
    pub(super) fn begin(&mut self, poll: &Poll) {
        self.in_flight.insert(poll.node, poll.clone());
    }

    /// Ends a poll, after which its feed no longer lags. Returns false, and changes nothing, if it was cancelled.
    pub(super) fn end(&mut self, poll: &Poll) -> bool {
        let is_current = self.in_flight.get(&poll.node).is_some_and(|open| open.number == poll.number);
        if is_current {
            self.in_flight.remove(&poll.node);
            self.lagging.remove(&poll.node);
        }
        is_current
    }

    /// Cancels the polls whose filter is outdated, and marks their feeds as lagging.
    pub(super) fn cancel_filtered(&mut self, is_outdated: impl Fn(&Poll, &KeyFilter) -> bool) {
        self.in_flight.retain(|node, poll| {
            let is_cancelled = poll.filter.as_ref().is_some_and(|filter| is_outdated(poll, filter));
            if is_cancelled {
                self.lagging.insert(*node, poll.number);
            }
            !is_cancelled
        });
    }

    pub(super) fn retain_nodes(&mut self, is_followed: impl Fn(NodeId) -> bool) {
        self.in_flight.retain(|node, _| is_followed(*node));
        self.lagging.retain(|node, _| is_followed(*node));
    }

    pub(super) fn is_in_flight(&self, node: NodeId) -> bool {
        self.in_flight.contains_key(&node)
    }

    pub(super) fn is_lagging(&self, node: NodeId) -> bool {
        self.lagging.contains_key(&node)
    }

    pub(super) fn has_caught_up(&self, last_poll: u64) -> bool {
        self.lagging.values().all(|cancelled| *cancelled > last_poll)
    }
}
