//! Watching keys: which of them changed, learned from the replicas, and reported to each watcher without missing a last
//! value.
//!
//! Every node keeps a [`feed`] of the keys whose records became durable on it. A node with watchers follows the feeds of
//! all: an acknowledged write touched a quorum, so one of the others tells of it even if a feed is lost. [`sources`] says
//! whether what was missed of feeds could hide a write, [`keys`] which keys have to be read again, [`follower`] joins the
//! two. A [`viewer`] is one watcher: what it is told, in which order, and when it has to begin anew; [`resume`] has it go on
//! from a cursor at any node.
//!
//! What holds: of each key a watcher is told the last value at least once, and never an older one after a newer one. It
//! knows no socket, no store and no value: what is reported is whatever its caller makes of a read.

pub mod feed;
pub mod follower;
pub mod keys;
pub mod resume;
pub mod sources;
pub mod viewer;

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::id::EpochNumber;
use super::key::Key;
use super::stamp::Stamp;

/// How long after a gap in a node's feed a write may still be on its way that the node took during the gap: the longest
/// time that an operation is given, and some more for whoever notices late.
pub const SETTLED_AFTER: Duration = Duration::from_secs(45);

/// A key whose record became durable on some node: nothing but a reason to read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hint {
    /// The key.
    pub key: Key,
    /// Of the record.
    pub stamp: Stamp,
}

/// A place in the feed of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The process: drawn at its start.
    pub process: u64,
    /// How many hints came before in its feed.
    pub number: u64,
}

/// How new a key was found: a value that ended is newer than itself before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Seen {
    /// Of the record.
    pub stamp: Stamp,
    /// Whether it is a value whose time is over.
    pub ended: bool,
}

/// From where a watcher can go on at any node: it was told all that stands before these places.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// The ring's epoch when it was made.
    pub epoch: EpochNumber,
    /// Values that ended before this wall time, in seconds since 1970, were reported.
    pub ended_by: u64,
    /// One for each feed that was followed without a gap.
    pub positions: Vec<Position>,
}

impl Cursor {
    /// Where no watcher can go on: who comes back with it is told everything anew. A watcher has it from the beginning, and
    /// from a reset, until it was told everything: what it knows by then is a part of something, and of what is not clear.
    pub const NOWHERE: Self = Self { epoch: EpochNumber(0), ended_by: 0, positions: Vec::new() };
}
