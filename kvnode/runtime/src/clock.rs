//! Monotonic time for timers, and wall time for display and expiry. Logical time is in `protocol::stamp`.
//!
//! kvnode and kvctl read clocks and sleep only through this module.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Returns the current monotonic time, for timers and deadlines.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the one place that reads the monotonic clock")]
pub fn monotonic_now() -> Instant {
    Instant::now()
}

/// Wall time in microseconds since 1970; 0 if the clock is set before it.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the one place that reads the wall clock")]
pub fn wall_micros() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the wall clock in whole seconds since 1970.
#[must_use]
pub fn wall_seconds() -> u64 {
    wall_micros() / 1_000_000
}

#[expect(clippy::disallowed_methods, reason = "the one place that sleeps")]
pub async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Blocks the calling thread. Never call it on a thread that runs async tasks.
pub fn pause_thread(duration: Duration) {
    std::thread::sleep(duration);
}

/// Sleeps until a monotonic instant; returns at once if it has passed.
#[expect(clippy::disallowed_methods, reason = "the one place that sleeps")]
pub async fn sleep_until(deadline: Instant) {
    tokio::time::sleep_until(deadline.into()).await;
}

/// Runs a future until a deadline; none if the deadline came first (the future is dropped).
#[expect(clippy::disallowed_methods, reason = "the one place that sleeps")]
pub async fn until<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
    tokio::time::timeout_at(deadline.into(), future).await.ok()
}
