//! What one request holds of its token's account: memory, a place among the requests in flight, and a turn to run.
//!
//! Memory is reserved before it is used, for the worst case, and adjusted once the real size is known. A request waits
//! for memory and for its turn until a deadline. It holds a place meanwhile, which bounds the queues. Dropping the ticket
//! gives everything back.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::account::{Account, Capacity, Refusal};
use super::pace::{self, Sample, Work};
use crate::runtime::clock;

/// Alone, a token gets 16/17 of the places and 3/4 of the memory. Its watches get half of the memory, so that they leave
/// room for its requests.
const PLACE_ALPHA: usize = 16;
const REQUEST_ALPHA: usize = 3;
const WATCH_ALPHA: usize = 1;
/// A token with at most so many small requests in flight is never paced.
const FEW: usize = 4;
/// How often a paced request looks whether the window has grown.
const RECHECK: Duration = Duration::from_millis(50);

/// A share of an account.
#[derive(Debug)]
#[must_use = "dropping it gives the share back"]
pub struct Ticket {
    account: Arc<Account>,
    is_watch: bool,
    bytes: usize,
    has_place: bool,
    turn: Option<Turn>,
}

#[derive(Debug)]
struct Turn {
    work: Work,
    began: Instant,
    response_bytes: usize,
    /// For a small request of a token with few: the requests of other tokens and its own at the start.
    beside: Option<(usize, usize)>,
}

/// Counts a request that waits for memory, and its claim, until it is dropped.
struct Waiting<'a> {
    capacity: &'a Capacity,
    claim: usize,
}

impl<'a> Waiting<'a> {
    fn begin(capacity: &'a Capacity, claim: usize) -> Self {
        capacity.waiting.fetch_add(1, Ordering::SeqCst);
        capacity.memory.claimed.fetch_add(claim, Ordering::SeqCst);
        Self { capacity, claim }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.capacity.waiting.fetch_sub(1, Ordering::SeqCst);
        if self.claim > 0 {
            self.capacity.memory.claimed.fetch_sub(self.claim, Ordering::SeqCst);
            self.capacity.wake_waiting();
        }
    }
}

/// Counts a request that waits for its turn, until it is dropped.
struct HeldBack<'a>(&'a AtomicUsize);

impl<'a> HeldBack<'a> {
    fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(count)
    }
}

impl Drop for HeldBack<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Ticket {
    /// An empty ticket for a request.
    pub fn new(account: Arc<Account>) -> Self {
        Self { account, is_watch: false, bytes: 0, has_place: false, turn: None }
    }

    /// An empty ticket for a watch. It needs no place, because the number of watchers is limited already.
    pub fn for_watch(account: Arc<Account>) -> Self {
        Self { account, is_watch: true, bytes: 0, has_place: false, turn: None }
    }

    /// Whose it is.
    #[must_use]
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    /// Holds exactly so many bytes from now on, if the account may have them at once.
    pub fn try_hold(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes {
            self.hold(bytes);
            return true;
        }
        let (memory, own) = (&self.account.capacity.memory, &self.account.state.bytes);
        let is_taken = memory.try_take(own, bytes - self.bytes, self.alpha());
        if is_taken {
            self.bytes = bytes;
        }
        is_taken
    }

    fn alpha(&self) -> usize {
        if self.is_watch { WATCH_ALPHA } else { REQUEST_ALPHA }
    }

    /// Holds exactly so many bytes from now on, whatever the limit: for data that is in memory already.
    pub fn hold(&mut self, bytes: usize) {
        let (capacity, own) = (&self.account.capacity, &self.account.state.bytes);
        if bytes > self.bytes {
            capacity.memory.force(own, bytes - self.bytes);
        } else if bytes < self.bytes {
            capacity.memory.give_back(own, self.bytes - bytes);
            capacity.wake_waiting();
        }
        self.bytes = bytes;
    }

    /// Holds so many bytes from now on, and waits for them until the deadline. No reservation is larger than a fifth
    /// of the budget, which is the least that one greedy token leaves to the others.
    pub async fn reserve(&mut self, bytes: usize, deadline: Instant) -> Result<(), Refusal> {
        let bytes = bytes.min(self.account.capacity.memory.limit() / 5);
        if (bytes <= self.bytes || !self.would_overtake()) && self.try_hold(bytes) {
            return Ok(());
        }
        let had_place = self.has_place;
        self.take_place()?;
        let account = Arc::clone(&self.account);
        let reserved = clock::until(deadline, Box::pin(self.wait_for_memory(&account, bytes))).await;
        *account.capacity.last_wait.lock() = Some(clock::monotonic_now());
        if !had_place {
            self.leave_place();
        }
        reserved.ok_or(Refusal::Memory)
    }

    /// Whether an earlier request of its token waits for memory, which a stream of small ones would otherwise starve. A
    /// request that holds memory already may go first, since the others may be waiting for that.
    fn would_overtake(&self) -> bool {
        let queue = &self.account.state.memory_queues[usize::from(self.is_watch)];
        self.bytes == 0 && self.account.capacity.waiting.load(Ordering::Relaxed) > 0 && queue.try_lock().is_err()
    }

    async fn wait_for_memory(&mut self, account: &Account, bytes: usize) {
        let _first = account.state.memory_queues[usize::from(self.is_watch)].lock().await;
        let (capacity, own, amount) = (&*account.capacity, &account.state.bytes, bytes - self.bytes);
        // Only a token that holds little has a claim. Greedy tokens even out by the pool's rule.
        let waiting = Waiting::begin(capacity, if own.load(Ordering::SeqCst) < amount { amount } else { 0 });
        loop {
            let freed = capacity.freed.notified();
            let is_taken = match waiting.claim {
                0 => capacity.memory.try_take(own, amount, self.alpha()),
                _ => capacity.memory.try_take_leaving(own, amount, self.alpha(), 0),
            };
            if is_taken {
                self.bytes = bytes;
                return;
            }
            freed.await;
        }
    }

    /// When a large body may be read, at the deadline at the latest; none if at once.
    ///
    /// A body is read before its request takes a turn, and also if it then gets none. Refusing it earlier would save
    /// nothing, because its client sends it anyway.
    pub(crate) fn schedule_upload(&self, bytes: usize, now: Instant, deadline: Instant) -> Option<Instant> {
        let (window, mut next) = (self.account.window()?, self.account.state.next_upload.lock());
        let at = next.map_or(now, |next| next.max(now));
        *next = Some(at + pace::upload_gap(window, bytes, deadline.saturating_duration_since(at)));
        Some(at.min(deadline)).filter(|at| *at > now)
    }

    /// Takes a place, and waits until the deadline for a turn if the token is paced.
    pub async fn start(&mut self, work: Work, now: Instant, deadline: Instant) -> Result<(), Refusal> {
        self.take_place()?;
        let state = &self.account.state;
        let own = state.places.load(Ordering::Relaxed);
        let is_light = work != Work::Bulk && own <= FEW && !state.was_bulk.load(Ordering::Relaxed);
        if is_light || self.account.window().is_none() {
            let (others, is_protected) = (self.run(), is_light && !state.is_unpaced.load(Ordering::Relaxed));
            self.turn =
                Some(Turn { work, began: now, response_bytes: 0, beside: is_protected.then_some((others, own)) });
            return Ok(());
        }
        clock::until(deadline, Box::pin(self.wait_for_turn(work))).await.ok_or(Refusal::Paced)
    }

    async fn wait_for_turn(&mut self, work: Work) {
        let account = Arc::clone(&self.account);
        let _held_back = HeldBack::begin(&account.capacity.held_back);
        let (state, _first) = (&account.state, account.state.turn_queue.lock().await);
        loop {
            let finished = pin!(state.finished.notified());
            let Some(window) = account.window() else { break };
            let now = clock::monotonic_now();
            let running = f64::from(u32::try_from(state.running.load(Ordering::SeqCst)).unwrap_or(u32::MAX));
            let rests_until = state.rests_until.lock().filter(|until| *until > now);
            let (age, mut wake_at) = (account.capacity.age(now), rests_until.unwrap_or(now + RECHECK));
            if work != Work::Bulk && !state.was_bulk.load(Ordering::Relaxed) {
                wake_at = wake_at.min(now + state.floor.lock().wait(age));
            }
            if wake_at == now || (rests_until.is_none() && running + 1.0 <= window.max(1.0)) {
                state.floor.lock().count(age);
                break;
            }
            clock::until(wake_at, finished).await;
        }
        self.run();
        self.turn = Some(Turn { work, began: clock::monotonic_now(), response_bytes: 0, beside: None });
    }

    /// Counts this request as running, and returns how many of other tokens are.
    fn run(&self) -> usize {
        let own = self.account.state.running.fetch_add(1, Ordering::SeqCst);
        self.account.capacity.running.fetch_add(1, Ordering::Relaxed).saturating_sub(own)
    }

    /// Moves so many of its bytes to a ticket of their own, for data that may outlive the request.
    pub fn split_off(&mut self, bytes: usize) -> Self {
        let (mut other, bytes) = (Self::new(Arc::clone(&self.account)), bytes.min(self.bytes));
        (self.bytes, other.bytes) = (self.bytes - bytes, bytes);
        other
    }

    /// Notes that the request turned out to be large.
    pub fn mark_bulk(&mut self) {
        self.turn.iter_mut().for_each(|turn| turn.work = Work::Bulk);
    }

    /// Notes the size of the response, whose sending a paced token pays for with a longer rest.
    pub fn note_response(&mut self, bytes: usize) {
        self.turn.iter_mut().for_each(|turn| turn.response_bytes = bytes);
    }

    /// Gives back the place and the turn, and keeps the memory.
    pub fn finish(&mut self) {
        if let Some(turn) = self.turn.take() {
            self.end_turn(&turn);
        }
        self.leave_place();
    }

    fn end_turn(&self, turn: &Turn) {
        let (capacity, state, is_bulk) = (&self.account.capacity, &self.account.state, turn.work == Work::Bulk);
        if state.was_bulk.load(Ordering::Relaxed) != is_bulk {
            state.was_bulk.store(is_bulk, Ordering::Relaxed);
        }
        if turn.beside.is_none()
            && let Some(window) = self.account.window()
        {
            let now = clock::monotonic_now();
            let rest = pace::rest(window, turn.work, now.saturating_duration_since(turn.began), turn.response_bytes);
            if is_bulk {
                state.floor.lock().suspend_until(capacity.age(now) + rest);
            }
            let mut rests_until = state.rests_until.lock();
            // Small requests overlap, and one of them must not shorten the rest after a large one.
            *rests_until = rests_until.filter(|_| !is_bulk).max(Some(now + rest));
        }
        let own = state.running.fetch_sub(1, Ordering::SeqCst);
        let others = capacity.running.fetch_sub(1, Ordering::Relaxed).saturating_sub(own);
        if capacity.is_pacing.load(Ordering::Relaxed) {
            state.finished.notify_waiters();
        }
        let Some((others_before, own_before)) = turn.beside.filter(|_| !is_bulk) else { return };
        let own = state.places.load(Ordering::Relaxed).max(own_before);
        // A sample is not worth waiting for.
        if own <= FEW
            && let Some(mut pace) = capacity.pace.try_lock()
        {
            let now = clock::monotonic_now();
            let (is_write, took) = (turn.work == Work::Write, now.saturating_duration_since(turn.began));
            // A token that rests still loads the node: its responses are being sent, and its writes compacted.
            let others = others.max(others_before) + capacity.held_back.load(Ordering::Relaxed);
            let sample = Sample { account: self.account.id(), is_write, took, others, own };
            pace.observe(sample, capacity.age(now));
            capacity.is_pacing.store(pace.window(capacity.age(now)).is_some(), Ordering::Relaxed);
        }
    }

    fn take_place(&mut self) -> Result<(), Refusal> {
        if !self.has_place && !self.is_watch {
            self.has_place = self.account.capacity.places.try_take(&self.account.state.places, 1, PLACE_ALPHA);
            return if self.has_place { Ok(()) } else { Err(Refusal::Requests) };
        }
        Ok(())
    }

    fn leave_place(&mut self) {
        if std::mem::take(&mut self.has_place) {
            self.account.capacity.places.give_back(&self.account.state.places, 1);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.finish();
        self.hold(0);
    }
}
