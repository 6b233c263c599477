//! The monotonic clock and timeouts of the client.
//!
//! The daemon has the same functions in `runtime::clock`; the client has its own so that it does not link the daemon.

use std::time::Instant;

/// The current time, for deadlines.
#[expect(clippy::disallowed_methods, reason = "the one place where the client reads a clock")]
pub(crate) fn monotonic_now() -> Instant {
    Instant::now()
}

/// Runs a future until a deadline. Returns `None` and drops the future if the deadline passes first.
#[expect(clippy::disallowed_methods, reason = "the one place where the client sets a timer")]
pub(crate) async fn until<F: Future>(deadline: Instant, future: F) -> Option<F::Output> {
    tokio::time::timeout_at(deadline.into(), future).await.ok()
}

/// Waits for a duration.
pub(crate) async fn sleep(duration: std::time::Duration) {
    until(monotonic_now() + duration, std::future::pending::<()>()).await;
}
