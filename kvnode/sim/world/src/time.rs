//! Simulated monotonic time, and the queue of events that are due in the future.
//!
//! Time advances a little with every poll, and jumps to the next event when no task is ready. All hosts share the
//! monotonic clock; their wall clocks are in `host`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::collections::btree_map::OccupiedEntry;
use std::ops::{Add, AddAssign, Sub};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Not zero, because the daemon subtracts durations from the current time.
const ORIGIN: Instant = Instant(1_000_000_000_000_000);

enum TimerEvent {
    Wake(Waker),
    Call(Box<dyn FnOnce()>),
}

thread_local! {
    static NOW: Cell<Instant> = const { Cell::new(ORIGIN) };
    static SEQUENCE: Cell<u64> = const { Cell::new(0) };
    static EVENTS: RefCell<BTreeMap<(Instant, u64), TimerEvent>> = const { RefCell::new(BTreeMap::new()) };
}

/// The counterpart of `std::time::Instant`, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(u64);

impl Instant {
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        now() - *self
    }

    /// The time since `earlier`, or zero.
    #[must_use]
    pub fn duration_since(&self, earlier: Self) -> Duration {
        *self - earlier
    }

    /// The time since `earlier`, or zero.
    #[must_use]
    pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
        *self - earlier
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("a duration of less than 584 years")
}

impl Add<Duration> for Instant {
    type Output = Self;
    fn add(self, duration: Duration) -> Self {
        Self(self.0 + nanos(duration))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;
    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - nanos(duration))
    }
}

impl Sub for Instant {
    type Output = Duration;
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

#[must_use]
pub fn now() -> Instant {
    NOW.get()
}

/// Returns the simulated time since the simulation began.
#[must_use]
pub fn age() -> Duration {
    now() - ORIGIN
}

/// Advances time without running anything, as if every host were suspended.
pub fn skip(duration: Duration) {
    NOW.set(now() + duration);
}

fn insert(at: Instant, event: TimerEvent) -> u64 {
    let sequence = SEQUENCE.replace(SEQUENCE.get() + 1);
    EVENTS.with_borrow_mut(|events| events.insert((at, sequence), event));
    sequence
}

pub(crate) fn schedule(at: Instant, call: impl FnOnce() + 'static) {
    insert(at, TimerEvent::Call(Box::new(call)));
}

/// Fires the next event if it is due. With `may_wait`, time jumps ahead to it. Returns whether an event fired.
pub(crate) fn fire_next(may_wait: bool) -> bool {
    let next = EVENTS.with_borrow_mut(|events| {
        events.first_entry().filter(|first| may_wait || first.key().0 <= now()).map(OccupiedEntry::remove_entry)
    });
    let Some(((at, _), event)) = next else { return false };
    NOW.set(at.max(now()));
    match event {
        TimerEvent::Wake(waker) => waker.wake(),
        TimerEvent::Call(call) => call(),
    }
    true
}

pub(crate) fn reset() {
    EVENTS.take();
    NOW.set(ORIGIN);
    SEQUENCE.set(0);
}

/// A timer that runs on simulated time.
pub struct Sleep {
    deadline: Instant,
    registered: Option<(u64, Waker)>,
}

impl Sleep {
    fn cancel(&mut self) {
        if let Some((sequence, _)) = self.registered.take() {
            EVENTS.with_borrow_mut(|events| events.remove(&(self.deadline, sequence)));
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if now() >= self.deadline {
            return Poll::Ready(());
        }
        if !self.registered.as_ref().is_some_and(|(_, waker)| waker.will_wake(context.waker())) {
            self.cancel();
            let waker = context.waker().clone();
            self.registered = Some((insert(self.deadline, TimerEvent::Wake(waker.clone())), waker));
        }
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.cancel();
    }
}

/// Sleeps until a deadline, rounded up to a millisecond as tokio does.
#[must_use]
pub fn sleep_until(deadline: Instant) -> Sleep {
    Sleep { deadline: Instant(deadline.0.next_multiple_of(1_000_000)), registered: None }
}

#[must_use]
pub fn sleep(duration: Duration) -> Sleep {
    sleep_until(now() + duration)
}

/// Runs a future until a deadline; `None` if the deadline comes first.
pub async fn until<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    let mut timer = sleep_until(deadline);
    std::future::poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => Pin::new(&mut timer).poll(context).map(|()| None),
    })
    .await
}
