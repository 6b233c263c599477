//! The stream of one client's watch: executes the steps of `protocol::watch::viewer` and yields its notices.
//!
//! It lives as long as the client's request. Reads made for this watcher alone proceed at the client's speed.
//! Each first reserves memory and a turn from the token's account; its changes hold that memory until they are sent.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream;
use protocol::id::EpochNumber;
use protocol::key::Key;
use protocol::watch::WatchCursor;
use protocol::watch::scopes::WatchScope;
use protocol::watch::single_key::{KeyFeeds, KeyFeedsVerdict, KeyState, KeyView};
use protocol::watch::viewer::{Viewer, ViewerStep};

use super::cursors::CursorPacer;
use super::initial_values::{self, ListingRange};
use super::notice::{HEARTBEAT, NoticeStream, WatchError, WatchNotice, WatchQuery, WatchStart, WatchedChange};
use super::state::WatchHub;
use super::subscriptions::{Subscription, to_viewer_change};
use super::{resume, scope};
use crate::admission::{AdmissionTicket, RequestCost, SlotHandle, TokenAccount};
use crate::node::membership::clocks;
use crate::runtime::clock;
use crate::runtime::safeguard::Safeguard;

/// The timeout for starting a watch. Connections to all nodes usually exist already.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before a failed read is retried.
const READ_RETRY_DELAY: Duration = Duration::from_millis(500);
/// The poll interval while waiting for the follower's reads, which take about a millisecond.
const JOIN_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The margin, in seconds, by which expiries before a cursor are reported again, for clock skew and read latency.
const EXPIRY_MARGIN_SECONDS: u64 = 120;

/// Memory reserved while a page or a key is read: the largest value from each replica, its copy and its text.
const READ_BYTES: usize = 6 << 20;
/// The cost of encoding a value as base64 and JSON and sending it, as a multiple of sending its raw bytes.
const ENCODING_COST: usize = 4;
/// Memory reserved while the keys that changed since a cursor are collected.
const RESUME_BYTES: usize = 16 << 20;

/// How far back expiries can be found, in microseconds. A replica keeps an expired value for an hour, or else
/// reports it in its feed (`gc::expiry`).
const EXPIRY_LOOKBACK_MICROS: u64 = 45 * 60 * 1_000_000;

/// Whether the replicas still hold every value that expired after `since`. Expiry is not in the change feeds.
fn are_expiries_retained(since: u64, now: u64) -> bool {
    now.saturating_sub(since) <= EXPIRY_LOOKBACK_MICROS || !Safeguard::OldCursorsReset.is_on()
}

/// The state of one client's stream. Dropping it unsubscribes the client.
struct Watcher {
    hub: Arc<WatchHub>,
    subscription: Arc<Subscription>,
    seat: SlotHandle,
    /// Expiries from this wall time on, in microseconds, are reported.
    expired_since: u64,
    /// A step that precedes the viewer's next one: a failed read, or one that `key_feeds` requested.
    pending_step: Option<ViewerStep<Arc<WatchedChange>>>,
    /// Whether the client's last cursor is older than the changes that it has received.
    owes_cursor: bool,
    cursors: CursorPacer,
    /// See [`ListingRange::page_keys`].
    page_keys: usize,
    /// The ring's epoch at the start of the watch, or at its last [`WatchNotice::RingChanged`].
    announced_epoch: EpochNumber,
    /// Set for a watch of one key.
    key_view: Option<KeyView>,
    /// Set if such a watch follows only the key's replicas.
    key_feeds: Option<KeyFeeds>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.hub.follower.lock().remove_scope(&self.subscription.scope);
        self.hub.subscriptions.unsubscribe(&self.subscription, self.seat);
    }
}

/// Subscribes a watcher, waits until the feeds cover its keys, positions it at its start and returns its notices.
pub(in crate::node) async fn watch(
    hub: &Arc<WatchHub>,
    query: WatchQuery,
    account: Arc<TokenAccount>,
) -> Result<NoticeStream, WatchError> {
    if hub.replica.ring().is_none() {
        return Err(WatchError::NoRing);
    }

    let lists_current_values = matches!(query.start, WatchStart::Present);
    let scope = scope::choose(&query);
    let key_view = if let WatchScope::Key(key) = &scope { Some(KeyView::new(key, lists_current_values)) } else { None };
    let WatchQuery { prefix, end, start } = query;
    let resumes_from_feeds =
        key_view.is_none() && matches!(&start, WatchStart::Cursor(cursor) if cursor.has_feed_positions());

    // If the feeds are not followed yet, those that reply late start from this client's cursor. It is stored before the
    // subscription, because subscribing starts the polls.
    if let WatchStart::Cursor(cursor) = &start
        && resumes_from_feeds
        && !*hub.is_open.borrow()
    {
        *hub.waiting_cursor.lock() = Some(cursor.clone());
    }

    let skips_current_values = !lists_current_values;
    let viewer = Viewer::new(prefix, skips_current_values);
    let subscribed = hub.subscriptions.subscribe(viewer, scope, end, account, hub.members.is_draining());
    let (subscription, seat) = subscribed.ok_or(WatchError::TooMany)?;
    let is_new_scope = hub.follower.lock().add_scope(&subscription.scope);
    if is_new_scope {
        hub.polls_due.notify_one();
    }

    let expired_since = expiry_reporting_start(hub, &start);
    let announced_epoch = hub.replica.epoch_number();
    let hub = Arc::clone(hub);
    let mut watcher = Watcher {
        hub,
        subscription,
        seat,
        expired_since,
        pending_step: None,
        owes_cursor: true,
        cursors: CursorPacer::default(),
        page_keys: initial_values::MAX_PAGE_KEYS,
        announced_epoch,
        key_view,
        key_feeds: None,
    };

    let deadline = clock::monotonic_now() + OPEN_TIMEOUT;
    if !scope::wait_for_feeds(&watcher.hub, &watcher.subscription.scope, deadline).await {
        return Err(WatchError::Unreachable);
    }

    // Only a resume needs memory here, to collect the keys that changed since its cursor.
    let reserved_bytes = if resumes_from_feeds { RESUME_BYTES } else { 0 };
    let ticket = watcher.admit(reserved_bytes, deadline).await.ok_or(WatchError::TooMany)?;
    watcher.begin(&start).await;
    drop(ticket);

    // A watch of one key recognizes changes by their version, so it must know the current one before it starts.
    let follows_single_key = watcher.key_feeds.is_some();
    if follows_single_key && matches!(start, WatchStart::Now) {
        clock::until(deadline, watcher.read_baseline()).await.ok_or(WatchError::Unreachable)?;
    }

    Ok(Box::pin(stream::unfold(watcher, |mut watcher| async move { Some((watcher.next().await?, watcher)) })))
}

/// Returns the wall time in microseconds from which expiries are reported. A cursor holds it in seconds.
fn expiry_reporting_start(hub: &WatchHub, start: &WatchStart) -> u64 {
    match start {
        WatchStart::Cursor(cursor) => cursor.ended_by.saturating_sub(EXPIRY_MARGIN_SECONDS).saturating_mul(1_000_000),
        _ => clocks::now_micros(&hub.members),
    }
}

impl Watcher {
    /// Positions the watcher at `start`. If a cursor cannot be resumed, the client gets a reset and all current values.
    async fn begin(&mut self, start: &WatchStart) {
        let keys_being_read = self.join_follower().await;

        let is_cursor_recent = are_expiries_retained(self.expired_since, clocks::now_micros(&self.hub.members));
        if let (WatchScope::Key(key), Some(view)) = (&self.subscription.scope, &mut self.key_view) {
            // The viewer's first step reads the key, which finds every change since the cursor.
            self.key_feeds = Some(KeyFeeds::new(key.clone(), &self.hub.follower.lock().sources, self.hub.now()));
            let WatchStart::Cursor(cursor) = start else { return };
            let is_resumed = is_cursor_recent && view.resume(cursor);
            if !is_resumed {
                self.schedule_reset();
            }
            return;
        }

        match start {
            // The viewer starts by listing all current values, so there is nothing to catch up on.
            WatchStart::Present => {}
            WatchStart::Now => self.schedule_catch_up(BTreeSet::new(), keys_being_read),
            WatchStart::Cursor(cursor) if is_cursor_recent && cursor.has_feed_positions() => {
                self.resume_from_feeds(cursor, keys_being_read).await;
            }
            WatchStart::Cursor(_) => self.schedule_reset(),
        }
    }

    /// Joins the follower and returns the keys that it was reading. It waits for those reads, because they may be older
    /// than what the client has seen, possibly on another node.
    async fn join_follower(&self) -> Vec<Key> {
        let (last_read, keys_being_read) = self.start_receiving();
        while !self.hub.follower.lock().has_ended(last_read) {
            clock::sleep(JOIN_POLL_INTERVAL).await;
        }
        keys_being_read
    }

    async fn resume_from_feeds(&self, cursor: &WatchCursor, keys_being_read: Vec<Key>) {
        match resume::keys_changed_since(&self.hub, cursor, &self.subscription).await {
            Some(missed_keys) => self.schedule_catch_up(missed_keys, keys_being_read),
            None => self.schedule_reset(),
        }
    }

    fn schedule_catch_up(&self, missed_keys: BTreeSet<Key>, keys_being_read: Vec<Key>) {
        let watched_in_flight = keys_being_read.into_iter().filter(|key| self.subscription.watches(key));
        self.subscription.update(|viewer| viewer.catch_up(missed_keys.into_iter().chain(watched_in_flight)));
    }

    fn schedule_reset(&self) {
        self.subscription.update(Viewer::overrun);
    }

    /// Reads the version after which the key's changes are sent. The response must not start before that, because the
    /// client may write as soon as it has started.
    async fn read_baseline(&mut self) {
        match self.subscription.update(Viewer::step) {
            step @ ViewerStep::List { .. } => {
                while !self.read(&step).await {
                    clock::sleep(READ_RETRY_DELAY).await;
                }
            }
            // Any other step, such as a reset, is kept for the stream to execute first.
            step => self.pending_step = Some(step),
        }
    }

    /// Waits for `bytes` of memory and a turn in the token's account; `None` on timeout.
    async fn admit(&self, bytes: usize, deadline: Instant) -> Option<AdmissionTicket> {
        let mut ticket = AdmissionTicket::for_watch(Arc::clone(&self.subscription.account));
        ticket.reserve(bytes, deadline).await.ok()?;
        ticket.start(RequestCost::Bulk, clock::monotonic_now(), deadline).await.ok()?;
        Some(ticket)
    }

    /// Lets the watcher receive the follower's results from now on. The feeds must already cover its keys. Returns the
    /// number of the last read that the follower has started, and the keys that it is still reading.
    fn start_receiving(&self) -> (u64, Vec<Key>) {
        let follower = self.hub.follower.lock();
        let (last_read, keys_being_read) = follower.join();
        self.subscription.viewer.lock().join(last_read);
        self.subscription.has_joined.store(true, Ordering::Relaxed);
        self.subscription.caught_up_at_poll.store(follower.last_poll(), Ordering::Relaxed);
        // The watcher waits for the reads up to this one, so the follower abandons those that a slow replica holds up.
        self.hub.awaited_read.store(last_read, Ordering::Relaxed);
        (last_read, keys_being_read)
    }

    /// Returns the next notice; `None` if the client must switch to another node. A `Quiet` notice is a heartbeat,
    /// which carries no change but may carry a cursor.
    async fn next(&mut self) -> Option<WatchNotice> {
        let heartbeat_at = clock::monotonic_now() + HEARTBEAT;
        loop {
            // Load the cursor first, so that the step accounts for every change that the cursor covers.
            let feed_cursor = self.hub.cursor.load_full();
            if self.subscription.is_closed.load(Ordering::Relaxed) {
                // A cursor that the rate limit has withheld is still sent. The next call then ends the stream.
                return self.cursors.flush().map(|cursor| WatchNotice::Quiet(Some(cursor)));
            }

            let epoch = self.hub.replica.epoch_number();
            if epoch != self.announced_epoch {
                self.announced_epoch = epoch;
                return Some(WatchNotice::RingChanged(epoch));
            }

            let step = self.pending_step.take().unwrap_or_else(|| self.subscription.update(Viewer::step));
            match step {
                ViewerStep::Reset => return Some(self.announce_reset()),
                ViewerStep::Complete => return Some(self.announce_complete()),
                ViewerStep::Tell { what: change, is_all: is_caught_up } => {
                    let is_new_to_client = self.advance_key_view(&change);
                    if is_new_to_client {
                        let cursor = self.next_cursor(is_caught_up.then_some(feed_cursor));
                        return Some(WatchNotice::Changed { change, cursor });
                    }
                }
                ViewerStep::Wait => {
                    if let Some(cursor) = self.cursor_if_due(feed_cursor, heartbeat_at) {
                        return Some(WatchNotice::Quiet(Some(cursor)));
                    }
                    if self.check_key_feeds() == KeyFeedsVerdict::Unreachable {
                        return None;
                    }
                    self.wait_for_work(heartbeat_at).await;
                }
                ViewerStep::List { .. } | ViewerStep::Read(_) => {
                    let has_failed = !self.read(&step).await;
                    if has_failed {
                        return self.postpone_read(step).await;
                    }
                }
            }
        }
    }

    fn announce_reset(&mut self) -> WatchNotice {
        self.cursors = CursorPacer::default();
        if let Some(view) = &mut self.key_view {
            view.reset();
        }
        WatchNotice::Reset
    }

    fn announce_complete(&mut self) -> WatchNotice {
        self.owes_cursor = true;
        if let Some(view) = &mut self.key_view {
            view.complete();
        }
        WatchNotice::Complete
    }

    fn cursor_if_due(&mut self, feed_cursor: Arc<WatchCursor>, heartbeat_at: Instant) -> Option<Arc<WatchCursor>> {
        let is_due = self.owes_cursor || clock::monotonic_now() >= heartbeat_at;
        if is_due { self.next_cursor(Some(feed_cursor)) } else { None }
    }

    async fn wait_for_work(&self, heartbeat_at: Instant) {
        if self.pending_step.is_some() {
            return;
        }
        let woken = pin!(self.subscription.woken.notified());
        clock::until(self.cursors.due_at().unwrap_or(heartbeat_at), woken).await;
    }

    /// Keeps a failed read for a retry. Returns a heartbeat; `None` if the client must switch to another node.
    async fn postpone_read(&mut self, step: ViewerStep<Arc<WatchedChange>>) -> Option<WatchNotice> {
        self.pending_step = Some(step);
        if self.check_key_feeds() == KeyFeedsVerdict::Unreachable {
            return None;
        }
        clock::sleep(READ_RETRY_DELAY).await;
        Some(WatchNotice::Quiet(None))
    }

    /// Records a change of a single key. Returns false if the client already has it.
    fn advance_key_view(&mut self, change: &WatchedChange) -> bool {
        let Some(view) = &mut self.key_view else { return true };
        let state = KeyState { stamp: change.seen.stamp, has_value: change.value.is_some() };
        view.advance(state)
    }

    /// Returns the cursor to send now: the version of a single watched key, or else `feed_cursor`, which is set only if
    /// the client has all changes before it. With no cursor, or one that the rate limit withholds, the client is owed
    /// one.
    fn next_cursor(&mut self, feed_cursor: Option<Arc<WatchCursor>>) -> Option<Arc<WatchCursor>> {
        let candidate = match &self.key_view {
            Some(view) => view.cursor(clocks::now_micros(&self.hub.members)).map(Arc::new),
            None => feed_cursor,
        };
        let cursor = candidate.and_then(|cursor| self.cursors.admit(cursor, clock::monotonic_now()));
        self.owes_cursor = cursor.is_none();
        cursor
    }

    /// Checks whether the change feeds of a single watched key still report all its writes. After a gap it schedules a
    /// read of the key and returns `Read`. A watch that follows all feeds needs no such check, and gets `Complete`.
    fn check_key_feeds(&mut self) -> KeyFeedsVerdict {
        let (WatchScope::Key(key), Some(feeds)) = (&self.subscription.scope, &mut self.key_feeds) else {
            return KeyFeedsVerdict::Complete;
        };
        let verdict = feeds.check(&self.hub.follower.lock().sources, self.hub.now());
        // Without this read, the client would never see a write that happened during a gap in a feed.
        if verdict == KeyFeedsVerdict::Read && Safeguard::ReadAfterFeedGap.is_on() {
            self.pending_step.get_or_insert_with(|| ViewerStep::Read(key.clone()));
        }
        verdict
    }

    /// Runs a read step. Returns false if too few nodes reply, or if no memory is available before the next heartbeat.
    async fn read(&mut self, step: &ViewerStep<Arc<WatchedChange>>) -> bool {
        let Some(ticket) = self.admit(READ_BYTES, clock::monotonic_now() + HEARTBEAT).await else { return false };
        let found = match (step, &self.subscription.scope) {
            (ViewerStep::List { start, is_quiet }, WatchScope::Prefix(_)) => {
                // A quiet listing supplements the feeds: it reports only expired values and writes in flight.
                let expired_since = is_quiet.then_some(self.expired_since);
                let (end, page_keys) = (&self.subscription.end, &mut self.page_keys);
                let range = ListingRange { start: start.clone(), end, expired_since, page_keys };
                initial_values::read_page(&self.hub, range).await
            }
            // For a watch of one key, a listing is also just a read of that key, and has no next page.
            (ViewerStep::Read(key), _) | (_, WatchScope::Key(key)) => {
                initial_values::look_up(&self.hub, key).await.map(|change| (vec![change], None))
            }
            // The other steps have nothing to read.
            _ => return true,
        };
        let Some((changes, next_page_start)) = found else { return false };

        // A slow client can take so long that the replicas no longer hold the expired values. It then needs a reset.
        if matches!(step, ViewerStep::List { is_quiet: true, .. })
            && !are_expiries_retained(self.expired_since, clocks::now_micros(&self.hub.members))
        {
            self.schedule_reset();
        }

        self.pass_to_viewer(step, &changes, next_page_start, ticket);
        true
    }

    /// Gives the viewer the changes that `step` has read, and charges their memory to `ticket`, which admitted the
    /// read.
    fn pass_to_viewer(
        &self,
        step: &ViewerStep<Arc<WatchedChange>>,
        changes: &[WatchedChange],
        next_page_start: Option<Bytes>,
        mut ticket: AdmissionTicket,
    ) {
        // The token's next request may now start, but the memory of the changes stays reserved until they are sent.
        let bytes: usize = changes.iter().map(WatchedChange::footprint).sum();
        ticket.note_response(ENCODING_COST * bytes);
        ticket.finish();
        ticket.hold(bytes);
        let ticket = Arc::new(ticket);
        let page = changes.iter().map(|change| to_viewer_change(&change.charged_to(&ticket)));

        // The polls sent so far may report older versions than this read, so they can no longer replace a quorum read.
        let follower = self.hub.follower.lock();
        self.subscription.caught_up_at_poll.store(follower.last_poll(), Ordering::Relaxed);
        // The viewer must know which keys the follower is still reading, because those reads may return older versions.
        let is_being_read = |key: &Key| follower.is_reading(key);
        self.subscription.update(|viewer| match step {
            ViewerStep::List { .. } => viewer.listed(page.collect(), next_page_start, is_being_read),
            _ => page.for_each(|change| viewer.read(change, is_being_read)),
        });
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{FutureExt as _, StreamExt as _};
    use protocol::ring::samples::{epoch, node};

    use super::*;

    #[tokio::test]
    async fn cursor_older_than_the_kept_expiries_gets_a_reset() {
        let groups = crate::node::tests::start_alone().await;
        groups.replica.install(epoch(1, vec![node(1, "a")]));
        let account = crate::admission::NodeCapacity::new(1 << 30, 0).open_account();
        let query = |start| WatchQuery { prefix: Bytes::new(), end: Bytes::new(), start };
        let open = |start| watch(&groups.watch, query(start), Arc::clone(&account));
        let mut first = open(WatchStart::Now).await.expect("a watch");
        let cursor = loop {
            if let WatchNotice::Quiet(Some(cursor)) = first.next().await.expect("a notice") {
                break cursor;
            }
        };
        for (age, is_reset) in [(0, false), (3600, true)] {
            let cursor = WatchCursor { ended_by: cursor.ended_by - age, ..WatchCursor::clone(&cursor) };
            let notice = open(WatchStart::Cursor(cursor)).await.expect("a watch").next().await;
            assert_eq!(matches!(notice, Some(WatchNotice::Reset)), is_reset, "{age} s");
        }
    }

    #[tokio::test]
    async fn idle_watcher_is_told_of_a_new_epoch_once() {
        let groups = crate::node::tests::start_alone().await;
        let first = epoch(1, vec![node(1, "a")]);
        let second = protocol::ring::tombstone_gc::announce(&first, 1).expect("a later horizon");
        groups.replica.install(first);
        let account = crate::admission::NodeCapacity::new(1 << 30, 0).open_account();
        let query = WatchQuery { prefix: Bytes::new(), end: Bytes::new(), start: WatchStart::Now };
        let mut notices = watch(&groups.watch, query, account).await.expect("a watch");
        assert!(!matches!(notices.next().await, Some(WatchNotice::RingChanged(_))));

        groups.replica.install(second);

        let notice = notices.next().await;
        assert!(matches!(notice, Some(WatchNotice::RingChanged(EpochNumber(2)))), "{notice:?}");
        assert!(!matches!(notices.next().now_or_never(), Some(Some(WatchNotice::RingChanged(_)))));
    }
}
