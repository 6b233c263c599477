//! Tracks the keys with conditional writes or updates in flight on this node, and which of them are contended.
//!
//! A replica proposes its own requests until it is outbid. The key is then contended, and all nodes forward its work to
//! one replica for as long as that replica gets work from several of them. Keys are identified by a checksum: a
//! collision only sends work the longer way.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use kvnode_api::limits::DEFAULT_TIMEOUT;
use parking_lot::Mutex;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::register::update::UpdateId;

/// A peer may take this many times the key's average latency before another replica is asked too.
const HEDGE_LATENCY_FACTOR: u32 = 3;
/// The hedge delay grows to at most this many times its minimum.
const MAX_HEDGE_DELAY_FACTOR: u32 = 4;
/// How long a key stays contended after the last sign of it. A write can wait this long in the proposer's queue.
const CONTENTION_DURATION: Duration = DEFAULT_TIMEOUT;

/// A proposer's treatment of work whose key becomes contended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnContention {
    /// Fails the contended write with `NotReplica`, so that this node forwards it.
    Yield,
    /// Retries with a higher ballot.
    Retry,
}

/// The random pause of a proposer between two attempts.
///
/// It follows the duration of the attempts, so that one of two competing proposers can finish on slow nodes too.
pub(super) struct Backoff {
    attempt_began: Instant,
    longest_attempt: Duration,
}

impl Backoff {
    const MIN_LIMIT: Duration = Duration::from_millis(20);
    const MAX_LIMIT: Duration = Duration::from_millis(250);

    pub(super) fn new(now: Instant) -> Self {
        Self { attempt_began: now, longest_attempt: Duration::ZERO }
    }

    /// Returns when to retry an attempt that has just failed.
    pub(super) fn next_attempt_at(&mut self, now: Instant, random: u8) -> Instant {
        self.longest_attempt = self.longest_attempt.max(now.saturating_duration_since(self.attempt_began));
        let limit = (3 * self.longest_attempt).clamp(Self::MIN_LIMIT, Self::MAX_LIMIT);
        self.attempt_began = now + limit * (u32::from(random) + 1) / 256;
        self.attempt_began
    }
}

/// The table of active keys. Its size is bounded by the requests of the last seconds.
pub(super) struct KeyActivities {
    /// The random id of this process's first session. The others follow it.
    first_session: u128,
    table: Mutex<ActivityTable>,
}

#[derive(Default)]
struct ActivityTable {
    keys: HashMap<u32, KeyActivity>,
    requests_started: u64,
    swept_at: Option<Instant>,
}

#[derive(Default)]
struct KeyActivity {
    /// Whether each session has a request in flight on this key. The last one always has.
    busy_sessions: Vec<bool>,
    contended_until: Option<Instant>,
    last_entry_node: Option<NodeId>,
    /// The proposer, the sequence number and the time of the last result.
    last_result: Option<(NodeId, u64, Instant)>,
    /// When each other replica last asked this one for a vote.
    last_votes: Vec<(NodeId, Instant)>,
    /// The moving average of how long successful attempts took.
    latency: Duration,
}

/// A request in flight on a key.
pub(super) struct ActiveRequest<'a> {
    activities: &'a KeyActivities,
    checksum: u32,
    session: usize,
    sequence: u64,
}

impl KeyActivity {
    fn is_contended(&self, now: Instant) -> bool {
        self.contended_until.is_some_and(|until| now < until)
    }
}

impl KeyActivities {
    pub(super) fn new(first_session: u128) -> Self {
        Self { first_session, table: Mutex::default() }
    }

    /// Registers a request that a client sent to `entry_node`, until its guard is dropped. The key becomes contended
    /// if its previous request came through another node. Idle keys are periodically removed here too.
    pub(super) fn start(&self, key: &Key, entry_node: NodeId, now: Instant) -> ActiveRequest<'_> {
        let checksum = key_checksum(key);
        let mut table = self.table.lock();
        let is_sweep_due = table.swept_at.is_none_or(|at| now >= at + CONTENTION_DURATION);
        if is_sweep_due {
            table.keys.retain(|_, activity| !activity.busy_sessions.is_empty() || activity.is_contended(now));
            table.swept_at = Some(now);
        }

        table.requests_started += 1;
        let sequence = table.requests_started;
        let activity = table.keys.entry(checksum).or_default();
        let previous_entry_node = activity.last_entry_node.replace(entry_node);
        if previous_entry_node.is_some_and(|previous| previous != entry_node) {
            activity.contended_until = Some(now + CONTENTION_DURATION);
        }

        // Each concurrent request needs a session of its own, under which the replicas store its result for retries.
        // Reusing the lowest idle session keeps those stored results few.
        let busy_sessions = &mut activity.busy_sessions;
        let session = busy_sessions.iter().position(|is_busy| !is_busy).unwrap_or(busy_sessions.len());
        if session == busy_sessions.len() {
            busy_sessions.push(true);
        } else {
            busy_sessions[session] = true;
        }
        ActiveRequest { activities: self, checksum, session, sequence }
    }

    pub(super) fn note_vote(&self, key: &Key, proposer: NodeId, now: Instant) {
        if let Some(activity) = self.table.lock().keys.get_mut(&key_checksum(key)) {
            activity.last_votes.retain(|(node, _)| *node != proposer);
            activity.last_votes.push((proposer, now));
        }
    }

    pub(super) fn mark_contended(&self, key: &Key, now: Instant) {
        self.table.lock().keys.entry(key_checksum(key)).or_default().contended_until = Some(now + CONTENTION_DURATION);
    }

    pub(super) fn is_contended(&self, key: &Key, now: Instant) -> bool {
        self.table.lock().keys.get(&key_checksum(key)).is_some_and(|activity| activity.is_contended(now))
    }
}

impl ActiveRequest<'_> {
    /// Returns an idempotency key for a request that has none.
    pub(super) fn name(&self) -> UpdateId {
        UpdateId { slot: self.activities.first_session.wrapping_add(self.session as u128), sequence: self.sequence }
    }

    /// Notes the result of this request's attempt that was sent at `sent_at`.
    pub(super) fn note_result(&self, proposer: NodeId, sent_at: Instant, now: Instant) {
        if let Some(activity) = self.activities.table.lock().keys.get_mut(&self.checksum) {
            activity.last_result = Some((proposer, self.sequence, now));
            activity.latency = (activity.latency * 3 + now.saturating_duration_since(sent_at)) / 4;
        }
    }

    /// Notes that a peer did not return this request's result in time.
    pub(super) fn note_silence(&self, peer: NodeId) {
        if let Some(activity) = self.activities.table.lock().keys.get_mut(&self.checksum) {
            activity.last_votes.retain(|(node, _)| *node != peer);
        }
    }

    /// Whether a peer has asked for a vote on the key since it was last silent. Avoiding it would add a second proposer.
    pub(super) fn is_proposed_by(&self, peer: NodeId) -> bool {
        let table = self.activities.table.lock();
        table.keys.get(&self.checksum).is_some_and(|activity| activity.last_votes.iter().any(|(node, _)| *node == peer))
    }

    /// Returns when to hedge: to send this request to another replica too, unless `peer` makes progress before then.
    ///
    /// A needless hedge makes two proposers compete, which slows both. The delay therefore grows with the key's usual
    /// latency, and counts from the peer's last sign of progress.
    pub(super) fn hedge_at(&self, peer: NodeId, sent_at: Instant, min_delay: Duration) -> Instant {
        let table = self.activities.table.lock();
        let Some(activity) = table.keys.get(&self.checksum) else { return sent_at + min_delay };

        let mut progress_at = sent_at;
        // A result for an earlier request shows that the peer is working through its queue.
        if let Some((proposer, sequence, result_at)) = activity.last_result
            && proposer == peer
            && sequence < self.sequence
        {
            progress_at = progress_at.max(result_at);
        }
        // The peer's calls for votes add at most `min_delay`, because this request may never have reached it.
        if let Some(&(_, voted_at)) = activity.last_votes.iter().find(|(node, _)| *node == peer) {
            progress_at = voted_at.clamp(progress_at, progress_at + min_delay);
        }

        let delay = (activity.latency * HEDGE_LATENCY_FACTOR).clamp(min_delay, min_delay * MAX_HEDGE_DELAY_FACTOR);
        progress_at + delay
    }
}

impl Drop for ActiveRequest<'_> {
    fn drop(&mut self) {
        let mut table = self.activities.table.lock();
        let Some(activity) = table.keys.get_mut(&self.checksum) else { return };
        activity.busy_sessions[self.session] = false;
        // Idle sessions are trimmed from the end, so the list is empty once no request is in flight.
        while activity.busy_sessions.last() == Some(&false) {
            activity.busy_sessions.pop();
        }

        // A key that was marked as contended stays until a later request sweeps the table.
        if activity.busy_sessions.is_empty() && activity.contended_until.is_none() {
            table.keys.remove(&self.checksum);
        }
    }
}

pub(super) fn key_checksum(key: &Key) -> u32 {
    crc32fast::hash(key.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock;

    fn id(number: u128) -> NodeId {
        NodeId::from_bits(number)
    }

    fn setup() -> (KeyActivities, Key, Instant) {
        (KeyActivities::new(100), Key::parse("k").expect("a key"), clock::monotonic_now())
    }

    #[test]
    fn concurrent_requests_get_distinct_sessions_and_idle_ones_are_reused() {
        let (activities, key, now) = setup();
        let [first, second] = [(); 2].map(|()| activities.start(&key, id(1), now));
        assert_eq!([first.name(), second.name()].map(|it| (it.slot, it.sequence)), [(100, 1), (101, 2)]);
        drop(first);
        assert_eq!(activities.start(&key, id(1), now).name(), UpdateId { slot: 100, sequence: 3 });
        drop(second);
        assert!(activities.table.lock().keys.is_empty());
    }

    #[test]
    fn overlapping_work_of_two_nodes_makes_a_key_contended_for_a_while() {
        let (activities, key, now) = setup();
        drop(activities.start(&key, id(1), now));
        let second = activities.start(&key, id(2), now);
        assert!(!activities.is_contended(&key, now));
        drop((activities.start(&key, id(1), now), second));
        assert!(activities.is_contended(&key, now));
        drop(activities.start(&key, id(2), now + CONTENTION_DURATION));
        assert!(activities.table.lock().keys.is_empty());
    }

    #[test]
    fn longest_pause_is_three_attempts_within_bounds() {
        let mut now = clock::monotonic_now();
        let mut backoff = Backoff::new(now);
        let pauses = [1, 30, 1, 500].map(|attempt_millis| {
            let failed_at = now + Duration::from_millis(attempt_millis);
            now = backoff.next_attempt_at(failed_at, u8::MAX);
            (now - failed_at).as_millis()
        });
        assert_eq!(pauses, [20, 90, 90, 250]);
    }

    #[test]
    fn hedge_waits_for_a_peer_that_makes_progress() {
        let (activities, key, now) = setup();
        let at = |millis| now + Duration::from_millis(millis);
        let hedge_at = |request: &ActiveRequest<'_>, peer| request.hedge_at(id(peer), now, Duration::from_millis(100));
        let [first, second, third] = [(); 3].map(|()| activities.start(&key, id(1), now));
        second.note_result(id(2), now, at(40));
        assert_eq!([hedge_at(&first, 2), hedge_at(&third, 2), hedge_at(&third, 3)], [100, 140, 100].map(at));
        activities.note_vote(&key, id(2), at(120));
        assert_eq!([hedge_at(&first, 2), hedge_at(&third, 2), hedge_at(&third, 3)], [200, 220, 100].map(at));
        second.note_result(id(2), now, at(5000));
        assert_eq!(hedge_at(&first, 3), at(400));
    }
}
