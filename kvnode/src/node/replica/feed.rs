//! This replica's change feed: the keys that became durable here, for the watchers of all nodes.
//!
//! The feed is recorded only while it is polled and for ten minutes afterwards, so that watchers can resume. Otherwise
//! a write costs one flag check. `protocol::watch::feed` decides what a page reports about positions that the feed no
//! longer covers.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use protocol::id::{EpochNumber, NodeId};
use protocol::key::Key;
use protocol::stamp::Stamp;
use protocol::watch::feed::{ChangeFeed, FeedPage, FeedStart, FeedTail};
use protocol::watch::filter::KeyFilter;
use tokio::sync::{Notify, oneshot};

use crate::runtime::clock;

/// The feed's capacity: about 150 000 changes.
const MAX_BYTES: usize = 16 << 20;
/// Maximum number of changes saved for the next process. Followers lag by less at a clean shutdown.
const MAX_SAVED_CHANGES: usize = 500;
/// A filtered poll returns after skipping this many entries, so that followers stay within [`MAX_SAVED_CHANGES`].
const MAX_SKIPPED_CHANGES: u16 = 256;
/// How long the feed is recorded after the last poll.
const IDLE_RETENTION: Duration = Duration::from_secs(600);
/// The long-poll limit of a stopping node, so that followers get all replies before it exits.
const SHUTDOWN_POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// Records which keys changed.
pub(in crate::node) struct FeedRecorder {
    is_on: AtomicBool,
    state: Mutex<RecorderState>,
    grown: Notify,
}

struct RecorderState {
    feed: ChangeFeed,
    last_polled: Instant,
    /// The filtered poll of each follower. A new one ends the one that the follower has cancelled.
    waiting: BTreeMap<NodeId, WaitingPoll>,
}

struct WaitingPoll {
    filter: KeyFilter,
    skipped: u16,
    /// Dropping it wakes the poll.
    _waker: oneshot::Sender<()>,
}

impl FeedRecorder {
    /// Creates a recorder. If the previous process saved a tail, recording resumes from it immediately.
    pub(super) fn new(process: u64, saved_tail: Option<FeedTail>) -> Self {
        let is_on = AtomicBool::new(saved_tail.is_some());
        let mut feed = ChangeFeed::new(process, MAX_BYTES);
        if let Some(tail) = saved_tail {
            feed = feed.after(tail);
        }
        let state = RecorderState { feed, last_polled: clock::monotonic_now(), waiting: BTreeMap::new() };
        Self { is_on, state: Mutex::new(state), grown: Notify::new() }
    }

    /// Returns the tail to save for the next process; `None` if the feed is not being recorded.
    pub(super) fn tail(&self) -> Option<FeedTail> {
        self.is_on.load(Ordering::SeqCst).then(|| self.state.lock().feed.remains(MAX_SAVED_CHANGES))
    }

    /// Records a durable write. Call it before the write is acknowledged.
    pub(in crate::node) fn record_write(&self, key: &Key, stamp: Stamp) {
        if self.is_on.load(Ordering::SeqCst) {
            let mut state = self.state.lock();
            state.feed.add(key, stamp);
            // Removing a poll wakes it. That happens if the key passes its filter, or before its position lags too far.
            state.waiting.retain(|_, poll| {
                poll.skipped += 1;
                let must_wake = poll.skipped >= MAX_SKIPPED_CHANGES || poll.filter.matches(key);
                !must_wake
            });
            drop(state);
            self.grown.notify_waiters();
        }
    }

    /// Records an epoch change. Call it before the epoch takes effect.
    pub(super) fn adopt(&self, epoch: EpochNumber) {
        if self.is_on.load(Ordering::SeqCst) {
            self.state.lock().feed.adopted(epoch);
        }
    }

    /// Wakes all long polls, because this node is about to stop.
    pub(in crate::node) fn wake(&self) {
        self.state.lock().waiting.clear();
        self.grown.notify_waiters();
    }

    /// Returns a page without waiting.
    pub(super) fn page(&self, since: FeedStart, epoch: EpochNumber) -> FeedPage {
        self.lock_for_poll(epoch).feed.page(since)
    }

    /// Locks the state and notes the time of the poll. If the feed was not being recorded, it starts under `epoch`.
    fn lock_for_poll(&self, epoch: EpochNumber) -> MutexGuard<'_, RecorderState> {
        let mut state = self.state.lock();
        state.last_polled = clock::monotonic_now();
        let was_recording = self.is_on.swap(true, Ordering::SeqCst);
        if !was_recording {
            state.feed.adopted(epoch);
        }
        state
    }

    /// Waits for a page with changes, or returns an empty one at the deadline. The wait is cut short if `is_stopping`
    /// reports that this node is shutting down.
    pub(in crate::node) async fn next(
        &self,
        since: FeedStart,
        epoch: EpochNumber,
        deadline: Instant,
        is_stopping: impl Fn() -> bool,
    ) -> FeedPage {
        loop {
            let mut grown = pin!(self.grown.notified());
            // The wake-up is registered before the page is read, so that no write in between is missed.
            grown.as_mut().enable();
            let page = self.page(since, epoch);
            let until = poll_deadline(deadline, is_stopping());
            if has_news(&page, since) {
                return page;
            }
            let has_timed_out = clock::until(until, grown).await.is_none();
            if has_timed_out {
                return page;
            }
        }
    }

    /// Like [`FeedRecorder::next`], but waits only for changes that pass `filter`. `follower` is the node that polls.
    pub(in crate::node) async fn next_filtered(
        &self,
        (follower, filter): (NodeId, &KeyFilter),
        since: FeedStart,
        epoch: EpochNumber,
        deadline: Instant,
        is_stopping: impl Fn() -> bool,
    ) -> FeedPage {
        let woken = {
            let mut state = self.lock_for_poll(epoch);
            let page = state.feed.filtered_page(since, Some(filter));
            // A page without news must not wait if it was cut short. That happens after too many filtered-out entries,
            // and at the end of the entries that were saved before this node restarted.
            let previous_process = page.after;
            let is_from_before_restart = page.first.process == previous_process;
            let may_have_more = page.skipped >= MAX_SKIPPED_CHANGES || is_from_before_restart;
            if has_news(&page, since) || may_have_more {
                return page;
            }

            // Nothing is ever sent on this channel: a matching write wakes the poll by dropping the sender.
            let (_waker, woken) = oneshot::channel();
            state.waiting.insert(follower, WaitingPoll { filter: filter.clone(), skipped: page.skipped, _waker });
            woken
        };
        clock::until(poll_deadline(deadline, is_stopping()), woken).await;
        self.state.lock().feed.filtered_page(since, Some(filter))
    }

    /// Stops recording and clears the feed if it was not polled for [`IDLE_RETENTION`].
    pub(in crate::node) fn stop_if_idle(&self) {
        let mut state = self.state.lock();
        let is_idle = clock::monotonic_now().saturating_duration_since(state.last_polled) >= IDLE_RETENTION;
        if is_idle && self.is_on.swap(false, Ordering::SeqCst) {
            state.feed.forget();
            state.waiting.clear();
        }
    }
}

/// Whether a page has new information for the follower: changes, a gap, or the position from which to start.
fn has_news(page: &FeedPage, since: FeedStart) -> bool {
    let has_changes = !page.hints.is_empty();
    let has_gap = !page.continues;
    has_changes || has_gap || since == FeedStart::Now
}

fn poll_deadline(requested: Instant, is_stopping: bool) -> Instant {
    if is_stopping { requested.min(clock::monotonic_now() + SHUTDOWN_POLL_TIMEOUT) } else { requested }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn key() -> Key {
        Key::parse(b"k".to_vec()).expect("a key")
    }

    #[tokio::test]
    async fn long_poll_returns_next_change() {
        let recorder = FeedRecorder::new(7, None);
        recorder.record_write(&key(), Stamp::ZERO);
        let epoch = EpochNumber(1);
        let first = recorder.page(FeedStart::Now, epoch);
        assert!(first.hints.is_empty(), "nothing is written before somebody asks");
        let deadline = clock::monotonic_now() + Duration::from_secs(60);
        let waits = recorder.next(FeedStart::Position(first.next()), epoch, deadline, || false);
        let (page, ()) = tokio::join!(waits, async { recorder.record_write(&key(), Stamp::ZERO) });
        assert_eq!((page.hints.len(), page.continues), (1, true));
    }

    #[tokio::test]
    async fn filtered_poll_ends_with_a_watched_write_many_other_writes_or_its_replacement() {
        let (recorder, filter, epoch) = (FeedRecorder::new(7, None), KeyFilter::new([&key()], []), EpochNumber(1));
        let (other, deadline) = (Key::parse("other").expect("a key"), clock::monotonic_now() + IDLE_RETENTION);
        let end = || recorder.page(FeedStart::Now, epoch).next();
        let start_poll = || {
            let (follower, since) = ((NodeId::from_bits(1), &filter), FeedStart::Position(end()));
            let mut poll = Box::pin(recorder.next_filtered(follower, since, epoch, deadline, || false));
            assert_eq!(poll.as_mut().now_or_never(), None);
            poll
        };
        for (last, entries) in [(&key(), 1), (&other, 0)] {
            let mut poll = start_poll();
            (1..MAX_SKIPPED_CHANGES).for_each(|_| recorder.record_write(&other, Stamp::ZERO));
            assert_eq!(poll.as_mut().now_or_never(), None);
            recorder.record_write(last, Stamp::ZERO);
            let page = poll.now_or_never().expect("woken");
            assert_eq!((page.hints.len(), page.next()), (entries, end()));
        }
        let (cancelled, replacement) = (start_poll(), start_poll());
        assert!(cancelled.now_or_never().is_some());
        recorder.wake();
        assert!(replacement.now_or_never().is_some());
    }

    #[tokio::test]
    async fn long_poll_ends_early_at_shutdown() {
        let recorder = FeedRecorder::new(7, None);
        let place = FeedStart::Position(recorder.page(FeedStart::Now, EpochNumber(1)).next());
        let deadline = clock::monotonic_now() + Duration::from_secs(3600);
        let page = recorder.next(place, EpochNumber(1), deadline, || true).await;
        assert!(page.hints.is_empty() && page.continues);
    }
}
