//! The keys and prefixes that this node's watchers need, and from that the filter for each node's feed.
//!
//! A prefix has keys in every partition, so it concerns all feeds. A key concerns only the feeds of its *holders*: its
//! replicas, and the node to which one of them is moving.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::filter::KeyFilter;
use crate::id::NodeId;
use crate::key::Key;
use crate::ring::epoch::RingEpoch;

/// The keys whose changes one watcher needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchScope {
    Key(Key),
    Prefix(Bytes),
}

/// The scopes of all watchers.
#[derive(Debug, Default)]
pub(super) struct WatchScopes {
    /// The number of watchers of each key and each prefix.
    keys: BTreeMap<Key, usize>,
    prefixes: BTreeMap<Bytes, usize>,
    keys_by_holder: BTreeMap<NodeId, BTreeSet<Key>>,
    /// A cache, because polls are far more frequent than new scopes.
    filters: BTreeMap<NodeId, KeyFilter>,
}

impl WatchScopes {
    /// Counts a watcher. Returns true if it is the first with this scope.
    pub(super) fn add(&mut self, scope: &WatchScope, ring: Option<&RingEpoch>) -> bool {
        let watchers = match scope {
            WatchScope::Key(key) => self.keys.entry(key.clone()).or_default(),
            WatchScope::Prefix(prefix) => self.prefixes.entry(prefix.clone()).or_default(),
        };
        *watchers += 1;
        if *watchers > 1 {
            return false;
        }
        match (scope, ring) {
            (WatchScope::Key(key), Some(ring)) => self.assign(key, ring),
            // A prefix concerns every feed, and without a ring so may a key. All cached filters are then outdated.
            _ => self.filters.clear(),
        }
        true
    }

    /// Removes a watcher. If it was the last with its scope, the cached filters that include the scope are dropped.
    pub(super) fn remove(&mut self, scope: &WatchScope, ring: Option<&RingEpoch>) {
        match scope {
            WatchScope::Prefix(prefix) => {
                let was_last = count_down(&mut self.prefixes, prefix);
                if was_last {
                    self.filters.clear();
                }
            }
            WatchScope::Key(key) => {
                let was_last = count_down(&mut self.keys, key);
                // Without a ring, the key was never assigned to any holder.
                if was_last && let Some(ring) = ring {
                    for node in holders(ring, key) {
                        self.keys_by_holder.entry(node).or_default().remove(key);
                        self.filters.remove(&node);
                    }
                }
            }
        }
    }

    /// Assigns all keys to their holders in a new ring.
    pub(super) fn reassign(&mut self, ring: &RingEpoch) {
        self.keys_by_holder.clear();
        self.filters.clear();
        self.keys.clone().keys().for_each(|key| self.assign(key, ring));
    }

    fn assign(&mut self, key: &Key, ring: &RingEpoch) {
        for node in holders(ring, key) {
            self.keys_by_holder.entry(node).or_default().insert(key.clone());
            self.filters.remove(&node);
        }
    }

    pub(super) fn has_prefixes(&self) -> bool {
        !self.prefixes.is_empty()
    }

    /// Returns the nodes that hold a watched key.
    pub(super) fn holders(&self) -> impl Iterator<Item = NodeId> {
        self.keys_by_holder.iter().filter(|(_, keys)| !keys.is_empty()).map(|(node, _)| *node)
    }

    pub(super) fn keys_on(&self, node: NodeId) -> impl Iterator<Item = &Key> {
        self.keys_by_holder.get(&node).into_iter().flatten()
    }

    pub(super) fn filter_for(&mut self, node: NodeId) -> KeyFilter {
        let keys = self.keys_by_holder.get(&node).into_iter().flatten();
        let prefixes = self.prefixes.keys().map(|prefix| &prefix[..]);
        self.filters.entry(node).or_insert_with(|| KeyFilter::new(keys, prefixes)).clone()
    }

    /// Whether a filter for the node's feed would skip changes in an added scope.
    pub(super) fn is_hidden_by(&self, scope: &WatchScope, node: NodeId, filter: &KeyFilter) -> bool {
        match scope {
            WatchScope::Key(key) => {
                self.keys_by_holder.get(&node).is_some_and(|keys| keys.contains(key)) && !filter.matches(key)
            }
            WatchScope::Prefix(prefix) => !filter.matches_all_under(prefix),
        }
    }
}

/// Decrements a count. Returns true if that removed the entry.
fn count_down<T: Ord + Clone>(counts: &mut BTreeMap<T, usize>, item: &T) -> bool {
    let Entry::Occupied(mut count) = counts.entry(item.clone()) else { return false };
    *count.get_mut() -= 1;
    let is_last = *count.get() == 0;
    if is_last {
        count.remove();
    }
    is_last
}

/// Returns the nodes that receive the writes of a key.
pub(super) fn holders<'a>(ring: &'a RingEpoch, key: &Key) -> impl Iterator<Item = NodeId> + use<'a> {
    let partition = ring.partition_of(key);
    ring.replicas(partition).chain(ring.arriving(partition)).map(|node| node.id)
}
