//! Logs slow requests: at most one line a second, with a count of those that were not logged.
//!
//! A struggling node is slow for every request, and a line for each would bury the cause. Keys and values are never
//! logged.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::StatusCode;
use tracing::field::display;

use super::headers::RequestIds;
use crate::metrics::Operation;

/// The minimum time between two slow-request log lines, in milliseconds. A slow node is slow for all requests, so the
/// next line only counts the others.
const LINE_INTERVAL_MILLIS: u64 = 1000;

/// The rate-limited log of slow requests.
pub(super) struct SlowLog {
    threshold: Duration,
    begun: Instant,
    /// Lines are suppressed until this many milliseconds after `begun`.
    quiet_until: AtomicU64,
    suppressed: AtomicU64,
}

impl SlowLog {
    pub(super) fn new(threshold: Duration) -> Self {
        let begun = crate::runtime::clock::monotonic_now();
        Self { threshold, begun, quiet_until: AtomicU64::new(0), suppressed: AtomicU64::new(0) }
    }

    /// Logs a completed request if it was slow.
    pub(super) fn observe(
        &self,
        operation: Operation,
        status: StatusCode,
        started: Instant,
        took: Duration,
        ids: &RequestIds,
    ) {
        if took < self.threshold {
            return;
        }
        let Some(suppressed) = self.admit_line(started + took) else { return };
        let operation = operation.name();
        let status = status.as_u16();
        let [request_id, traceparent] = ids.log_fields();
        let milliseconds = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        let client = ids.client.map(display);
        tracing::warn!(
            operation,
            status,
            milliseconds,
            client,
            request_id,
            traceparent,
            others = suppressed,
            "slow request"
        );
    }

    /// Returns the number of lines suppressed since the last one, or `None` if this one is suppressed too.
    fn admit_line(&self, now: Instant) -> Option<u64> {
        let now_millis = u64::try_from(now.saturating_duration_since(self.begun).as_millis()).unwrap_or(u64::MAX);
        let quiet_until = self.quiet_until.load(Ordering::Relaxed);
        let next_quiet_until = now_millis + LINE_INTERVAL_MILLIS;
        // Of several concurrent requests, only the one that advances `quiet_until` logs.
        let may_log = now_millis >= quiet_until
            && self
                .quiet_until
                .compare_exchange(quiet_until, next_quiet_until, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        if !may_log {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_once_a_second_and_counts_suppressed_lines() {
        let log = SlowLog::new(Duration::from_millis(5));
        let logged = [0, 10, 999, 1000, 1001, 5000].map(|at| log.admit_line(log.begun + Duration::from_millis(at)));
        assert_eq!(logged, [Some(0), None, None, Some(2), None, Some(1)]);
    }
}
