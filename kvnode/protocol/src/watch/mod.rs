//! The watch protocol: learns from replicas which keys changed, and delivers each key's latest value to watchers.
//!
//! Every node keeps a [`feed`] of the keys whose records became durable on it. A watch of a prefix follows all feeds.
//! An acknowledged write is on a quorum, so it is reported even if one feed is lost. [`sources`] decides whether gaps
//! in feeds could hide a write, [`keys`] schedules the reads, and [`follower`] combines the two. A [`viewer`] orders
//! the events and resets of one watcher, and [`resume`] continues from a cursor on any node. `confirmation`
//! decides when the reports make a read unnecessary, and `expiries` when a key needs one without a report.
//!
//! `scopes` holds the watched keys and prefixes, `filter` describes them to the replicas, and `polls` cancels a poll
//! whose filter is outdated. A watch of one key follows only its replicas, by the rules in `single_key`.
//!
//! A watcher receives the latest value of each key at least once, and never an older value after a newer one. The
//! module does no I/O and treats values as opaque.

pub mod confirmation;
pub mod expiries;
pub mod feed;
pub mod filter;
pub mod follower;
pub mod keys;
pub mod polls;
pub mod resume;
pub mod scopes;
pub mod single_key;
pub(crate) mod sources;
pub mod viewer;

#[cfg(test)]
mod tests;

use std::time::Duration;

use super::id::EpochNumber;
use super::key::Key;
use super::stamp::Stamp;

/// How long a write that a node stored during a gap in its feed may stay in flight: the longest operation timeout, plus
/// a margin for late detection.
pub(crate) const MAX_WRITE_IN_FLIGHT: Duration = Duration::from_secs(45);

/// A feed entry: a key whose record became durable on a node. It carries no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedEntry {
    pub key: Key,
    pub stamp: Stamp,
}

/// A position in the feed of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeedPosition {
    /// The random id that the process chose at startup.
    pub process: u64,
    /// The number of earlier entries in the feed.
    pub number: u64,
}

/// The observed version of a key. An expired value is ordered after the same value while it was live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ObservedVersion {
    pub stamp: Stamp,
    /// Whether the value has expired.
    pub ended: bool,
}

/// A point from which a watcher can resume on any node. All changes before its positions were delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchCursor {
    /// The ring epoch at the cursor's creation.
    pub epoch: EpochNumber,
    /// All expiries before this time, in Unix seconds, were delivered.
    pub ended_by: u64,
    /// One for each feed that was followed without a gap.
    pub positions: Vec<FeedPosition>,
}

impl WatchCursor {
    /// The cursor that always causes a reset. A watcher holds it from its start or a reset until the listing is
    /// complete, because its state is partial until then.
    pub const NOWHERE: Self = Self { epoch: EpochNumber(0), ended_by: 0, positions: Vec::new() };

    /// False for [`WatchCursor::NOWHERE`], and for the cursor of a watch of one key, which holds a version instead.
    #[must_use]
    pub fn has_feed_positions(&self) -> bool {
        self.epoch != EpochNumber(0)
    }
}
