//! The rules for a watch of one key, which follows only the feeds of that key's holders.
//!
//! One read shows everything that such a watcher can have missed, so it needs neither feed positions nor resets.
//! [`KeyFeeds`] asks for a read whenever the feeds may have left a write out. [`KeyView`] drops a result that the client
//! already has, and its cursor is the version that the client has.

use std::time::Duration;

use super::filter::stable_hash;
use super::scopes::holders;
use super::sources::{FeedSources, is_partition_covered};
use super::{FeedPosition, MAX_WRITE_IN_FLIGHT, WatchCursor};
use crate::id::EpochNumber;
use crate::key::Key;
use crate::membership::MonotonicTime;
use crate::stamp::Stamp;

/// How long too few feeds may be reachable before watchers are sent to other nodes.
pub const COVERAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the received feeds intersect every write quorum of the key.
#[must_use]
pub fn is_covered(sources: &FeedSources, key: &Key) -> bool {
    let ring = sources.ring();
    ring.is_some_and(|ring| is_partition_covered(ring, ring.partition_of(key), |node| sources.is_heard(node.id)))
}

/// Whether the first poll of one of the key's holders has neither succeeded nor failed.
#[must_use]
pub fn awaits_first_poll(sources: &FeedSources, key: &Key) -> bool {
    sources.ring().is_some_and(|ring| holders(ring, key).any(|node| sources.is_untried(node)))
}

/// The result of [`KeyFeeds::check`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyFeedsVerdict {
    /// The watcher can wait for reports.
    Complete,
    /// The watcher must read the key, and retry until that succeeds.
    Read,
    /// Too few holders were reachable for [`COVERAGE_TIMEOUT`].
    Unreachable,
}

/// Decides when a watcher must read its key although no feed has reported it.
///
/// Consider the holder that completes a write's quorum. If its feed is received then, it reports the write, or the feed
/// fails or has a gap first. If not, the feed may start later. The key is read after each such *transition*, and after
/// each new epoch. A holder that stays unreachable has no further transition, but its quorum includes a received feed.
/// The received feed reports the write, unless the write began before the last transition. One more read,
/// [`MAX_WRITE_IN_FLIGHT`] later, finds such a write.
#[derive(Debug)]
pub struct KeyFeeds {
    key: Key,
    /// The epoch and the holders' last transition when a read was last requested.
    transition_at_last_read: (EpochNumber, u64),
    /// The time by which the writes from before that read have ended.
    final_read_at: Option<MonotonicTime>,
    uncovered_since: Option<MonotonicTime>,
}

impl KeyFeeds {
    /// Starts checking. The watcher's first read must begin after this call.
    #[must_use]
    pub fn new(key: Key, sources: &FeedSources, now: MonotonicTime) -> Self {
        let transition_at_last_read = last_transition(sources, &key);
        let final_read_at = Some(now + MAX_WRITE_IN_FLIGHT);
        Self { key, transition_at_last_read, final_read_at, uncovered_since: None }
    }

    /// Decides whether the watcher can rely on the feeds or must read its key. Call it before the watcher waits, every
    /// few seconds, and after each *transition*: a new epoch, or a feed that starts, fails, returns or has a gap.
    pub fn check(&mut self, sources: &FeedSources, now: MonotonicTime) -> KeyFeedsVerdict {
        if is_covered(sources, &self.key) {
            self.uncovered_since = None;
        } else {
            self.uncovered_since.get_or_insert(now);
        }
        if self.uncovered_since.is_some_and(|since| now.since(since) >= COVERAGE_TIMEOUT) {
            return KeyFeedsVerdict::Unreachable;
        }

        let transition = last_transition(sources, &self.key);
        let is_new_transition = transition != self.transition_at_last_read;
        if is_new_transition {
            self.transition_at_last_read = transition;
            self.final_read_at = Some(now + MAX_WRITE_IN_FLIGHT);
            return KeyFeedsVerdict::Read;
        }

        // A write that was in flight at the last transition may have completed on a holder whose feed is not received.
        // One more read finds it, once all such writes have ended.
        let is_final_read_due = self.final_read_at.take_if(|at| *at <= now).is_some();
        let lacks_feed = || sources.ring().is_some_and(|ring| holders(ring, &self.key).any(|it| !sources.is_heard(it)));
        if is_final_read_due && lacks_feed() { KeyFeedsVerdict::Read } else { KeyFeedsVerdict::Complete }
    }
}

fn last_transition(sources: &FeedSources, key: &Key) -> (EpochNumber, u64) {
    let Some(ring) = sources.ring() else { return (EpochNumber(0), 0) };
    (ring.number(), holders(ring, key).map(|node| sources.last_transition_of(node)).max().unwrap_or(0))
}

/// A state of a key, as far as a client can distinguish states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyState {
    pub stamp: Stamp,
    /// False if the key is deleted, has expired or was never written.
    pub has_value: bool,
}

/// The state of the key that the client has.
#[derive(Debug)]
pub struct KeyView {
    /// Keeps a cursor from being used for another key.
    key_hash: u64,
    known: Option<KeyState>,
    /// Whether the client waits for the current value and `complete`.
    is_listing: bool,
}

impl KeyView {
    /// Creates the view of a new client. Unless `is_listing`, the first state is only the baseline for changes.
    #[must_use]
    pub fn new(key: &Key, is_listing: bool) -> Self {
        Self { key_hash: stable_hash(key.as_bytes()) >> 32, known: None, is_listing }
    }

    /// Takes the client's state from its cursor. Returns false if that is not a cursor of this key.
    pub fn resume(&mut self, cursor: &WatchCursor) -> bool {
        self.known = self.decode_cursor(cursor);
        self.known.is_some()
    }

    /// The inverse of [`KeyView::cursor`], which packs a key's state into two made-up feed positions. Returns `None`
    /// for a cursor with real feed positions, or one of another key.
    fn decode_cursor(&self, cursor: &WatchCursor) -> Option<KeyState> {
        let [first, second] = cursor.positions[..] else { return None };
        let key_hash = second.number >> 1;
        if cursor.has_feed_positions() || key_hash != self.key_hash {
            return None;
        }

        // The cursor holds the writer with its bits inverted, so that it is not mistaken for the id of a real feed.
        let writer = !second.process;
        let rmw = u32::try_from(first.number).ok()?;
        let has_value = second.number & 1 == 1;
        Some(KeyState { stamp: Stamp { time: first.process, writer, rmw }, has_value })
    }

    /// Returns the cursor; `None` while the client's state is unknown or partial.
    ///
    /// The key's state is packed into two made-up feed positions in epoch 0, which no ring has. Both kinds of
    /// cursor thus have one format.
    #[must_use]
    pub fn cursor(&self, wall_micros: u64) -> Option<WatchCursor> {
        if self.is_listing {
            return None;
        }

        let KeyState { stamp, has_value } = self.known?;
        // A writer is also the id of a real feed. Inverting its bits keeps it from being taken for one.
        let inverted_writer = !stamp.writer;
        let hash_and_value_flag = (self.key_hash << 1) | u64::from(has_value);
        let positions = vec![
            FeedPosition { process: stamp.time, number: stamp.rmw.into() },
            FeedPosition { process: inverted_writer, number: hash_and_value_flag },
        ];
        let expiries_delivered_until_seconds = wall_micros / 1_000_000;
        Some(WatchCursor { epoch: EpochNumber(0), ended_by: expiries_delivered_until_seconds, positions })
    }

    /// Records the next state that the viewer delivers. Returns whether it is news to the client.
    pub fn advance(&mut self, state: KeyState) -> bool {
        match self.known.replace(state) {
            // The first state is only the baseline for changes, unless the client waits for the current value.
            None => self.is_listing && state.has_value,
            // Tombstone GC lowers the stamp of an absent key, which is not a change.
            Some(known) if !known.has_value && !state.has_value => state.stamp > known.stamp,
            Some(known) => state != known,
        }
    }

    /// Records that the client gets `reset`.
    pub fn reset(&mut self) {
        self.known = None;
        self.is_listing = true;
    }

    /// Records that the client gets `complete`.
    pub fn complete(&mut self) {
        self.is_listing = false;
    }
}
