//! Polls the change feeds that this node's watchers need, and reads the keys that the feeds list.
//!
//! One long poll per node serves all watchers. `protocol::watch::follower` decides which keys to read and when, and
//! which results are new. The hub is *open* while the received feeds report every write, as watchers of prefixes need.
//! A replica *confirms* a feed entry by stating that the entry is still its current version of the key.

use std::cell::Cell;
use std::collections::HashMap;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::id::NodeId;
use protocol::key::Key;
use protocol::quorum::Consistency;
use protocol::record::{Content, Record, Value, version_of};
use protocol::stamp::{CLOCK_BOUND, Stamp};
use protocol::watch::ObservedVersion;
use protocol::watch::confirmation::{ConfirmedPage, Required};
use protocol::watch::expiries::TrackedExpiry;
use protocol::watch::feed::{FeedPage, FeedStart};
use protocol::watch::follower::FeedFollower;
use protocol::watch::keys::KeyRead;
use protocol::watch::polls::Poll;
use protocol::watch::single_key::COVERAGE_TIMEOUT;

use super::notice::WatchedChange;
use super::pace::PollPacer;
use super::state::WatchHub;
use super::subscriptions::Subscription;
use crate::node::coordinator::dispatch;
use crate::node::membership::clocks;
use crate::node::operation::{FailedOperation, OperationOptions};
use crate::node::replica::confirmation;
use crate::peer::{PeerReply, PeerRequest, TrafficClass};
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// How long a poll waits for changes.
const POLL_WAIT: Duration = Duration::from_secs(5);
/// The time allowed for a poll's reply, in addition to its wait.
const POLL_REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a failed poll is retried.
const POLL_RETRY_DELAY: Duration = Duration::from_millis(300);
/// Maximum number of concurrent reads.
const MAX_READS: usize = 64;
/// Maximum number of records from pages that wait for their confirmations.
const MAX_SUPPLIED_RECORDS: usize = 128;
/// How long a read may take.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a watcher waits for a node whose reply is useful, but not required.
pub(super) const STRAGGLER_WAIT: Duration = Duration::from_millis(40);
/// How long the first watcher waits for the last feeds. A feed that replies later is missing from its cursors for 45 s.
pub(super) const FIRST_POLL_WAIT: Duration = Duration::from_millis(250);
/// How often the ring, members and expiries are checked.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// How long all feeds are followed after the last watcher of a prefix leaves, because clients often reconnect.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check whether this node's own feed is idle.
const FEED_IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

type FinishedPoll = (Poll, Option<ConfirmedPage>);
type FinishedRead = (KeyRead, Result<Option<Record>, ReadFailed>);

/// A read failed or was abandoned. The follower retries it later.
struct ReadFailed;

/// Follows the feeds whenever there are watchers, until shutdown.
pub(in crate::node) async fn run(hub: Arc<WatchHub>) {
    loop {
        let check_at = clock::monotonic_now() + FEED_IDLE_CHECK_INTERVAL;
        let has_watcher = clock::until(check_at, hub.subscriptions.wait_for_watcher()).await.is_some();
        if has_watcher {
            let mut session = FollowSession::new(Arc::clone(&hub));
            session.run().await;
        }
        // This loop also stops the node's own feed once no node polls it, which is why the wait above has a timeout.
        hub.replica.feed.stop_if_idle();
    }
}

/// The polls and reads of one period of following the feeds.
struct FollowSession {
    hub: Arc<WatchHub>,
    polls: FuturesUnordered<Pin<Box<dyn Future<Output = FinishedPoll> + Send>>>,
    /// The time of the next poll of each node that has none in flight.
    next_poll: HashMap<NodeId, Instant>,
    paces: HashMap<NodeId, PollPacer>,
    reads: FuturesUnordered<Pin<Box<dyn Future<Output = FinishedRead> + Send>>>,
    /// The records that came with the reports of pending keys, and their senders.
    feed_records: HashMap<Key, (NodeId, Record)>,
    refresh_at: Instant,
    /// The last time that there was a watcher.
    needed_at: Instant,
    /// `None` while only the replicas of single keys are followed.
    all_feeds: Option<AllFeedsPeriod>,
    was_draining: bool,
}

/// A period in which all feeds are followed, for the watchers of prefixes.
struct AllFeedsPeriod {
    /// Until this time the hub opens only if all first polls have ended, because a feed that joins later is a gap.
    awaits_all_until: Instant,
    /// The last time that there was such a watcher.
    needed_at: Instant,
    /// The last time that the feeds covered all writes.
    covered_at: Instant,
}

impl AllFeedsPeriod {
    /// Opens the hub to watchers of prefixes once the received feeds report every write. Those watchers are reset after
    /// a gap in that coverage, and closed if it lasts for [`COVERAGE_TIMEOUT`].
    fn check_coverage(&mut self, hub: &WatchHub, follower: &mut FeedFollower, now: Instant) {
        let follower_time = hub.now();
        let was_open = *hub.is_open.borrow();
        let awaits_first_polls = now < self.awaits_all_until && follower.sources.awaits_first_poll();
        let is_covered = !awaits_first_polls && follower.sources.is_covered();
        if is_covered && !was_open {
            // Feeds that have not replied yet start from the cursor of a waiting watcher. This must precede `rely`.
            if let Some(cursor) = hub.waiting_cursor.lock().take() {
                follower.sources.assume_positions(&cursor, follower_time);
            }
            // Watchers rely on the feeds only from now on, so this discards all earlier gaps.
            follower.sources.rely();
            hub.publish_cursor(follower);
        }

        let may_have_missed_writes = follower.sources.is_doubtful(follower_time);
        if may_have_missed_writes {
            // The reset makes up for the gaps, so they can be forgotten.
            follower.sources.rely();
            tracing::info!("changes may have been missed: watchers receive all current values again");
            hub.subscriptions.reset(Subscription::follows_all_feeds);
        }

        if is_covered {
            self.covered_at = now;
        }
        let has_gap_timed_out = now.saturating_duration_since(self.covered_at) >= COVERAGE_TIMEOUT;
        if has_gap_timed_out {
            hub.subscriptions.close(Subscription::follows_all_feeds);
        }

        let is_open = !has_gap_timed_out && (is_covered || was_open);
        if is_open != was_open {
            hub.is_open.send_replace(is_open);
        }
    }
}

impl FollowSession {
    fn new(hub: Arc<WatchHub>) -> Self {
        let now = clock::monotonic_now();
        Self {
            hub,
            polls: FuturesUnordered::new(),
            next_poll: HashMap::new(),
            paces: HashMap::new(),
            reads: FuturesUnordered::new(),
            feed_records: HashMap::new(),
            refresh_at: now,
            needed_at: now,
            all_feeds: None,
            was_draining: false,
        }
    }

    /// Follows the feeds until there has been no watcher for [`IDLE_TIMEOUT`].
    async fn run(&mut self) {
        let hub = Arc::clone(&self.hub);
        loop {
            let now = clock::monotonic_now();
            if now >= self.refresh_at {
                self.refresh(now);
                self.refresh_at = match &self.all_feeds {
                    // Watchers of prefixes may be able to start as soon as the wait for the first polls ends.
                    Some(period) if now < period.awaits_all_until => period.awaits_all_until,
                    _ => now + REFRESH_INTERVAL,
                };
            }
            if now.saturating_duration_since(self.needed_at) >= IDLE_TIMEOUT && self.try_close() {
                return;
            }

            self.start_polls(now);
            let wake_at = self.start_reads();
            tokio::select! {
                Some((poll, page)) = self.polls.next() => self.on_poll_end(&poll, page),
                Some((read, found)) = self.reads.next() => self.on_read(&read, found),
                () = hub.polls_due.notified() => self.refresh_at = now,
                () = clock::sleep_until(wake_at) => {}
            }
        }
    }

    /// Closes the hub and resets the follower and its read numbers. Returns false instead if a watcher has just
    /// subscribed.
    fn try_close(&self) -> bool {
        let hub = &self.hub;
        let mut follower = hub.follower.lock();
        // A watcher subscribes before it adds its scope under this lock, so this cannot miss one.
        let is_idle = hub.watchers() == 0;
        if is_idle {
            *follower = FeedFollower::default();
            hub.awaited_read.store(0, Ordering::Relaxed);
            hub.is_open.send_replace(false);
        }
        is_idle
    }

    /// Updates the set of followed feeds from the watches, the ring and the members, and queues reads of expired
    /// values. It resets the watchers that may have missed changes, and closes those that must use another node.
    fn refresh(&mut self, now: Instant) {
        let hub = &self.hub;
        if hub.watchers() > 0 {
            self.needed_at = now;
        }

        let Some(ring) = hub.replica.ring() else { return };
        let mut follower = hub.follower.lock();
        update_all_feeds_period(&mut self.all_feeds, hub, &follower, now);
        let all_members = self.all_feeds.is_some().then(|| present_members(hub));
        let is_new_epoch = follower.follow(all_members, &ring, hub.now());
        if is_new_epoch {
            // The new ring may give watched keys other replicas, so the watchers must check their feeds again.
            hub.subscriptions.wake_all();
            hub.feeds_changed.notify_waiters();
            self.paces.clear();
        }
        for node in follower.unpolled() {
            self.next_poll.entry(node).or_insert(now);
        }

        let may_have_missed_expiries = follower.queue_expired(clocks::now_micros(&hub.members), hub.now());
        if may_have_missed_expiries {
            tracing::info!("expiries may have been missed: watchers receive all current values again");
            hub.subscriptions.reset_after_listing();
        }

        if let Some(period) = &mut self.all_feeds {
            period.check_coverage(hub, &mut follower, now);
        }
        drop(follower);

        self.close_watchers_at_drain_start();
    }

    /// Sends the watchers to other nodes. Those that connect during the drain stay, as they probably know no other.
    fn close_watchers_at_drain_start(&mut self) {
        let is_draining = self.hub.members.is_draining();
        if is_draining && !self.was_draining {
            self.hub.subscriptions.close(|subscription| !subscription.joined_during_drain);
        }
        self.was_draining = is_draining;
    }

    /// Starts a poll of each node whose time in `next_poll` has come.
    fn start_polls(&mut self, now: Instant) {
        let due: Vec<NodeId> = self.next_poll.iter().filter(|(_, at)| **at <= now).map(|(node, _)| *node).collect();
        for node in due {
            self.next_poll.remove(&node);
            let hub = Arc::clone(&self.hub);
            let filter_by_watched_keys = true;
            // The follower declines if it has dropped the node, or while too many keys wait to be read. The next
            // refresh schedules the node again if it is still followed.
            let Some(poll) = hub.follower.lock().begin_poll(node, filter_by_watched_keys) else { continue };
            self.polls.push(Box::pin(async move {
                let page = send_poll(&hub, &poll).await;
                (poll, page)
            }));
        }
    }

    /// Handles the result of a poll, which is `None` if it failed, and schedules the node's next poll.
    fn on_poll_end(&mut self, poll: &Poll, page: Option<ConfirmedPage>) {
        let hub = Arc::clone(&self.hub);
        let node = poll.node;
        let mut follower = hub.follower.lock();
        let was_cancelled = !follower.end_poll(poll);
        if was_cancelled {
            return;
        }

        let transition_before = follower.sources.last_transition_of(node);
        let pause = match page {
            Some(page) => self.on_page(&mut follower, poll, page),
            None => {
                follower.sources.lost(node, hub.now());
                POLL_RETRY_DELAY
            }
        };

        // The watchers of single keys check their own feeds, so they are woken when one starts, fails or has a gap.
        if follower.sources.last_transition_of(node) != transition_before {
            hub.subscriptions.wake(follower.keys_on(node));
        }
        drop(follower);

        // A poll that does not wait starts a feed or reads its backlog, and joining watchers are waiting for that.
        if !poll.may_wait {
            hub.feeds_changed.notify_waiters();
        }

        self.next_poll.insert(node, clock::monotonic_now() + pause);
        // This may be the last feed that the watchers of prefixes need in order to start, so check that at once.
        if self.all_feeds.is_some() && !*hub.is_open.borrow() {
            self.refresh_at = clock::monotonic_now();
        }
    }

    /// Passes a page to the follower, keeps its attached records, and returns the pause before the next poll. The pause
    /// depends on how many of the page's entries have a watcher.
    fn on_page(&mut self, follower: &mut FeedFollower, poll: &Poll, reply: ConfirmedPage) -> Duration {
        let ConfirmedPage { page, confirmed, records } = reply;
        let now = self.hub.now();
        let unwatched_entries = Cell::new(0);
        let is_watched = |key: &Key| {
            let is_watched = self.hub.subscriptions.is_watched(key);
            if !is_watched {
                unwatched_entries.set(unwatched_entries.get() + 1);
            }
            is_watched
        };
        follower.confirmed_page(poll, (&page, confirmed), self.hub.id, is_watched, now);
        self.publish(follower);

        // The node may attach the records of some entries. Keeping them can save reading those keys from the replicas.
        let entries = &page.hints;
        let free_slots = MAX_SUPPLIED_RECORDS - self.feed_records.len();
        for (entry_index, record) in records.into_iter().take(free_slots) {
            if let Some(entry) = entries.get(usize::from(entry_index))
                && follower.is_pending(&entry.key)
            {
                self.feed_records.insert(entry.key.clone(), (poll.node, record));
            }
        }

        if !poll.may_wait {
            // A poll that may not wait catches up on old entries, so its page says nothing about the node's load.
            return Duration::ZERO;
        }
        let pacer = self.paces.entry(poll.node).or_default();
        pacer.pause_after(entries.len(), unwatched_entries.get(), now.since_start())
    }

    /// Starts the reads that are due. Returns the time of the next poll, refresh or read, whichever is first.
    fn start_reads(&mut self) -> Instant {
        let mut follower = self.hub.follower.lock();
        while self.reads.len() < MAX_READS
            && let Some(read) = follower.next_read(self.hub.now())
        {
            let hub = Arc::clone(&self.hub);
            let (record_sender, feed_record) = self.feed_records.remove(&read.key).unzip();
            // A version that enough feeds have confirmed needs no quorum read. This is decided under the follower's
            // lock, so that no watcher joins or finishes a read of its own in between.
            let required = required_confirmations(&hub, &read.key, record_sender);
            let confirmed_stamp = follower.confirmed_stamp(&read, required);
            self.reads.push(Box::pin(async move {
                let found = fetch_record(&hub, &read, confirmed_stamp, feed_record).await;
                (read, found)
            }));
        }

        let mut wake_at = self.next_poll.values().copied().fold(self.refresh_at, Instant::min);
        if self.reads.len() < MAX_READS
            && let Some(next_read_at) = follower.next_at()
        {
            wake_at = wake_at.min(self.hub.started_at + next_read_at.since_start());
        }
        wake_at
    }

    /// Passes the result of a read to the follower, which retries a failed read and tracks when a value expires. A new
    /// version also goes to the key's watchers.
    fn on_read(&mut self, read: &KeyRead, found: Result<Option<Record>, ReadFailed>) {
        let hub = &self.hub;
        let mut change = found.ok().map(|record| to_watched_change(&self.hub, &read.key, record));
        let mut follower = hub.follower.lock();
        if let Some(expiry) = change.as_ref().and_then(effective_expiry) {
            follower.track_value(&read.key, expiry);
        } else if let Some(change) = &mut change
            && let Some(expiry) = follower.passed_expiry(&read.key)
        {
            // The key was read because its value expired. Watchers must get that expiry even if the replicas have
            // already garbage-collected the value.
            mark_expired_if_erased(change, expiry);
        }

        let observed_version = change.as_ref().map(|change| change.seen);
        let is_new_version = follower.read(read, observed_version, hub.now());
        // The change is queued under the follower's lock, so that no watcher sees the read finish without it.
        if is_new_version && let Some(change) = change {
            hub.subscriptions.offer(&change, read.number);
        }

        // A record that came with a feed page is kept only while another read of its key could use it.
        if !follower.is_pending(&read.key) {
            self.feed_records.remove(&read.key);
        }
        self.publish(&follower);
    }

    /// Publishes the cursor for watchers that have been offered all changes so far.
    fn publish(&self, follower: &FeedFollower) {
        if self.all_feeds.is_some() {
            self.hub.publish_cursor(follower);
        }
    }
}

/// Starts or extends the period of following all feeds while any prefix is watched, and ends it [`IDLE_TIMEOUT`] later.
fn update_all_feeds_period(
    all_feeds: &mut Option<AllFeedsPeriod>,
    hub: &WatchHub,
    follower: &FeedFollower,
    now: Instant,
) {
    if follower.has_prefixes() {
        let new_period = AllFeedsPeriod { awaits_all_until: now + FIRST_POLL_WAIT, needed_at: now, covered_at: now };
        let period = all_feeds.get_or_insert(new_period);
        period.needed_at = now;
    } else if all_feeds.as_ref().is_some_and(|period| period.needed_at + IDLE_TIMEOUT <= now) {
        *all_feeds = None;
        // A new watcher cannot see an outdated `is_open`: it first takes the follower's lock, which the caller holds.
        hub.is_open.send_replace(false);
    }
}

fn present_members(hub: &WatchHub) -> Vec<NodeId> {
    let members = hub.members.gossip.members();
    members.iter().filter(|record| record.state.is_present()).map(|record| record.member.id).collect()
}

fn required_confirmations(hub: &WatchHub, key: &Key, supplier: Option<NodeId>) -> Required {
    let after_poll = if Safeguard::FreshReports.is_on() { hub.subscriptions.caught_up_at_poll(key) } else { 0 };
    Required { supplier: supplier.unwrap_or(hub.id), after_poll, needs_quorum: Safeguard::ReportedByQuorum.is_on() }
}

/// Returns the record that came with a feed page, or else the local one, if it has the stamp that the feeds confirmed.
/// Otherwise the replicas are read.
async fn fetch_record(
    hub: &Arc<WatchHub>,
    read: &KeyRead,
    confirmed_stamp: Option<Stamp>,
    feed_record: Option<Record>,
) -> Result<Option<Record>, ReadFailed> {
    let confirmed = confirmed_stamp.and_then(|stamp| match feed_record {
        Some(record) => confirmation::is_current(&hub.replica, record.version(), stamp).then_some(record),
        None => confirmation::read_confirmed_record(&hub.replica, &read.key, stamp),
    });
    match confirmed {
        Some(record) => Ok(Some(record)),
        // Earlier quorum reads did not find the version that a feed reported.
        None if read.of_all => read_all_replicas(hub, read).await,
        None => look_up(hub, &read.key, Consistency::Quorum).await.map_err(|_| ReadFailed),
    }
}

/// Reads a key from all replicas. One of them may be slow, so the read is abandoned as soon as it delays a change or a
/// new watcher.
async fn read_all_replicas(hub: &Arc<WatchHub>, read: &KeyRead) -> Result<Option<Record>, ReadFailed> {
    let mut reading = pin!(look_up(hub, &read.key, Consistency::All));
    loop {
        if let Some(result) = clock::until(clock::monotonic_now() + STRAGGLER_WAIT, reading.as_mut()).await {
            return result.map_err(|_| ReadFailed);
        }
        let delays_new_watcher = read.number <= hub.awaited_read.load(Ordering::Relaxed);
        if delays_new_watcher || hub.follower.lock().delays_changes(read) {
            return Err(ReadFailed);
        }
    }
}

/// Polls a peer's feed or this node's own; `None` on failure. A poll without a key filter uses the plain request, so
/// its page confirms no entries.
async fn send_poll(hub: &WatchHub, poll: &Poll) -> Option<ConfirmedPage> {
    let node = poll.node;
    let since = poll.since;
    let wait = if poll.may_wait { POLL_WAIT } else { Duration::ZERO };
    let Some(filter) = poll.filter.clone() else { return poll_feed(hub, node, since, wait).await.map(Into::into) };
    if node == hub.id {
        let deadline = clock::monotonic_now() + wait;
        return Some(confirmation::next_confirmed_page(&hub.replica, (node, &filter), since, deadline).await);
    }
    let request = |wait_millis| PeerRequest::ConfirmedChanges { since, wait_millis, filter };
    let PeerReply::ConfirmedChanges(page) = poll_peer(hub, node, wait, request).await? else { return None };
    Some(page)
}

/// Polls one page of a node's feed, without a filter or confirmations; `None` on failure.
pub(super) async fn poll_feed(hub: &WatchHub, node: NodeId, since: FeedStart, wait: Duration) -> Option<FeedPage> {
    if node == hub.id {
        let deadline = clock::monotonic_now() + wait;
        let is_stopping = || hub.members.is_draining();
        return Some(hub.replica.feed.next(since, hub.replica.epoch_number(), deadline, is_stopping).await);
    }
    let request = |wait_millis| PeerRequest::Changes { since, wait_millis };
    let PeerReply::Changes(page) = poll_peer(hub, node, wait, request).await? else { return None };
    Some(page)
}

/// Sends a poll that the peer may hold for `wait`; `None` on failure. `build_request` gets that time in milliseconds.
async fn poll_peer(
    hub: &WatchHub,
    node: NodeId,
    wait: Duration,
    build_request: impl FnOnce(u32) -> PeerRequest,
) -> Option<PeerReply> {
    if !hub.members.is_usable(node) {
        return None;
    }
    let request = build_request(u32::try_from(wait.as_millis()).unwrap_or(u32::MAX));
    let deadline = clock::monotonic_now() + wait + POLL_REPLY_TIMEOUT;
    // The class `Repair` ranks below client requests, but does not wait behind bulk transfers.
    hub.peers.request(node, &request, TrafficClass::Repair, deadline).await.ok()
}

/// Reads a key here or through one of its replicas.
pub(super) async fn look_up(
    hub: &Arc<WatchHub>,
    key: &Key,
    consistency: Consistency,
) -> Result<Option<Record>, FailedOperation> {
    let options = OperationOptions { consistency, deadline: clock::monotonic_now() + READ_TIMEOUT };
    let (_, record) = dispatch::read_once(&hub.coordinator, key.clone(), options).await?;
    Ok(record)
}

/// Converts a record to the change that watchers receive. It has no value if the key is absent, deleted or expired, and
/// is not yet charged to a token's memory.
pub(super) fn to_watched_change(hub: &WatchHub, key: &Key, record: Option<Record>) -> WatchedChange {
    let version = version_of(record.as_ref());
    let is_live = clocks::is_live(&hub.members, version);
    let has_expired = version.is_value && !is_live;
    let seen = ObservedVersion { stamp: version.stamp, ended: has_expired };
    let value = match record.map(|record| record.content) {
        // A copy, because a slice would keep a peer's whole message in memory.
        Some(Content::Value(value)) if is_live => Some(Value { bytes: Bytes::copy_from_slice(&value.bytes), ..value }),
        _ => None,
    };
    let expires_at = version.expires_at;
    let text = OnceLock::new();
    WatchedChange { key: key.detached(), seen, value, expires_at, text, _ticket: None }
}

/// Returns the time from which readers treat the value as expired, including the allowance for clock skew.
pub(super) fn effective_expiry(change: &WatchedChange) -> Option<TrackedExpiry> {
    change.value.as_ref()?;
    Some(TrackedExpiry { stamp: change.seen.stamp, at: change.expires_at?.saturating_add(2 * CLOCK_BOUND) })
}

/// Turns what is left of an erased value into its expiry. It has no higher stamp, and would not count as a change.
fn mark_expired_if_erased(change: &mut WatchedChange, expiry: TrackedExpiry) {
    if change.value.is_none() && !change.seen.ended && change.seen.stamp <= expiry.stamp {
        change.seen = ObservedVersion { stamp: expiry.stamp, ended: true };
        change.expires_at = Some(expiry.at.saturating_sub(2 * CLOCK_BOUND));
    }
}
