//! Detects idle and stalled connections without reading a clock for each request.
//!
//! Requests and socket reads update the counters in [`ActivityCounters`], and every few seconds [`IdleMonitor::check`]
//! compares them with their previous values. A connection is closed after [`HEAD_CHECKS`] checks with an incomplete
//! request head (slowloris), or after [`IDLE_CHECKS`] checks without a request. hyper's header timeout is not used,
//! because it also counts the idle time between requests and creates a timer for each.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The number of checks within which a request head must arrive: 10 to 15 s, with a check every 5 s.
pub(super) const HEAD_CHECKS: u32 = 2;
/// The number of checks without a request after which a connection is closed: 5 minutes, with a check every 5 s.
pub(super) const IDLE_CHECKS: u32 = 60;
/// The number of checks for which a client may leave its responses unread: 1 minute, with a check every 5 s.
pub(super) const UNREAD_CHECKS: u32 = 12;
/// Fewer bytes than this between two checks are taken for pings, not for progress on responses.
const MIN_PROGRESS_BYTES: u64 = 1024;
/// Stricter limits while other tokens wait for memory that this one holds: under 50 KiB/s for 5 to 10 s.
const CROWDED_CHECKS: u32 = 2;
const MIN_CROWDED_PROGRESS_BYTES: u64 = 256 * 1024;

/// The activity counters of one connection.
#[derive(Debug, Default)]
pub(super) struct ActivityCounters {
    begun: AtomicU64,
    ended: AtomicU64,
    /// Whether bytes arrived while no request was in flight, which means an incomplete request head.
    partial: AtomicBool,
    /// Whether the connection ends after the next response.
    last: AtomicBool,
    /// The total number of bytes written to the stream.
    written: AtomicU64,
}

/// A snapshot of [`ActivityCounters`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct ActivitySnapshot {
    pub(super) begun: u64,
    pub(super) ended: u64,
    pub(super) partial: bool,
}

impl ActivitySnapshot {
    fn has_request_in_flight(self) -> bool {
        self.begun != self.ended
    }
}

impl ActivityCounters {
    pub(super) fn snapshot(&self) -> ActivitySnapshot {
        ActivitySnapshot {
            begun: self.begun.load(Ordering::Relaxed),
            ended: self.ended.load(Ordering::Relaxed),
            partial: self.partial.load(Ordering::Relaxed),
        }
    }

    pub(super) fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Makes the next response the last one on this connection.
    pub(super) fn end_with_next(&self) {
        self.last.store(true, Ordering::Relaxed);
    }

    /// Whether the connection ends after the next response.
    pub(super) fn ends_with_next(&self) -> bool {
        self.last.load(Ordering::Relaxed)
    }
}

/// Counts a request as in flight until it is dropped.
pub(super) struct InFlightGuard {
    activity: Arc<ActivityCounters>,
}

impl InFlightGuard {
    pub(super) fn begin(activity: &Arc<ActivityCounters>) -> Self {
        activity.begun.fetch_add(1, Ordering::Relaxed);
        activity.partial.store(false, Ordering::Relaxed);
        Self { activity: Arc::clone(activity) }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.activity.ended.fetch_add(1, Ordering::Relaxed);
    }
}

/// The action to take on a connection after a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdleVerdict {
    Keep,
    /// Shut the connection down gracefully.
    Finish,
    /// Drop the connection, for the given reason.
    Close(&'static str),
}

/// Compares a connection's activity between periodic checks.
#[derive(Debug, Default)]
pub(super) struct IdleMonitor {
    last: ActivitySnapshot,
    idle_checks: u32,
    written: u64,
    stalled_checks: u32,
    slow_checks: u32,
}

impl IdleMonitor {
    /// Whether no request arrived between the last two checks, or since.
    pub(super) fn is_idle(&self, now: ActivitySnapshot) -> bool {
        self.idle_checks > 0 && now == self.last && !now.partial
    }

    /// Whether the client has left responses unread for too long, which withholds memory from others. It must be called
    /// at every check. `written` is the total of bytes sent so far. Stricter limits apply with `crowds_memory`, which
    /// means that other tokens are waiting for the memory.
    pub(super) fn has_stalled_reader(&mut self, unsent: usize, written: u64, crowds_memory: bool) -> bool {
        let progress_bytes = written.saturating_sub(self.written);
        self.written = written;

        let is_stalled = unsent > 0 && progress_bytes < MIN_PROGRESS_BYTES;
        self.stalled_checks = if is_stalled { self.stalled_checks + 1 } else { 0 };
        let is_slow = unsent > 0 && progress_bytes < MIN_CROWDED_PROGRESS_BYTES;
        self.slow_checks = if is_slow { self.slow_checks.saturating_add(1) } else { 0 };

        self.stalled_checks >= UNREAD_CHECKS || (crowds_memory && self.slow_checks >= CROWDED_CHECKS)
    }

    /// Decides what to do with a connection, given its current activity.
    pub(super) fn check(&mut self, activity: ActivitySnapshot) -> IdleVerdict {
        // A request in flight keeps the connection open, because it has its own deadline.
        let is_active = activity.has_request_in_flight() || activity != self.last;
        self.last = activity;
        if is_active {
            self.idle_checks = 0;
            return IdleVerdict::Keep;
        }

        self.idle_checks += 1;
        let has_partial_head = activity.partial;
        match self.idle_checks {
            HEAD_CHECKS.. if has_partial_head => IdleVerdict::Close("the head of a request took too long"),
            IDLE_CHECKS => IdleVerdict::Finish,
            checks if checks > IDLE_CHECKS => IdleVerdict::Close("it was idle and did not end when asked"),
            _ => IdleVerdict::Keep,
        }
    }
}

/// A stream that records its reads and writes in an [`ActivityCounters`].
pub(super) struct ObservedStream<T> {
    stream: T,
    activity: Arc<ActivityCounters>,
    /// Whether bytes between requests belong to the next request head. In HTTP/2 they may be any frame.
    tracks_partial_heads: bool,
}

impl<T> ObservedStream<T> {
    pub(super) fn new(stream: T, activity: Arc<ActivityCounters>, tracks_partial_heads: bool) -> Self {
        Self { stream, activity, tracks_partial_heads }
    }

    fn count_written(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(length)) = &written {
            self.activity.written.fetch_add(*length as u64, Ordering::Relaxed);
        }
        written
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for ObservedStream<T> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        let has_read_bytes = buffer.filled().len() > before;
        // Bytes that arrive between requests are the beginning of the next request's head.
        if self.tracks_partial_heads && has_read_bytes && !self.activity.snapshot().has_request_in_flight() {
            self.activity.partial.store(true, Ordering::Relaxed);
        }
        polled
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for ObservedStream<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.count_written(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, slices);
        self.count_written(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Repeats the check with unchanged activity, and asserts the first verdict other than `Keep`.
    fn expect(snapshot: ActivitySnapshot, expected_checks: Option<u32>, expected: &str) {
        let mut monitor = IdleMonitor::default();
        monitor.check(ActivitySnapshot { begun: 99, ended: 99, partial: false });
        let verdicts = (0..200).map(|check| (check, monitor.check(snapshot)));
        let first = verdicts
            .filter(|(_, verdict)| *verdict != IdleVerdict::Keep)
            .map(|(check, v)| (check, format!("{v:?}")))
            .next();
        assert_eq!(first, expected_checks.map(|checks| (checks, expected.to_owned())));
    }

    #[test]
    fn connections_end_when_they_stall() {
        let idle = ActivitySnapshot { begun: 7, ended: 7, partial: false };
        expect(idle, Some(IDLE_CHECKS), "Finish");
        expect(
            ActivitySnapshot { partial: true, ..idle },
            Some(HEAD_CHECKS),
            "Close(\"the head of a request took too long\")",
        );
        expect(ActivitySnapshot { begun: 8, ..idle }, None, "");
    }

    #[test]
    fn connection_is_idle_after_two_checks_without_activity() {
        let (mut monitor, snapshot) = (IdleMonitor::default(), ActivitySnapshot { begun: 7, ended: 7, partial: false });
        let seen = [(); 3].map(|()| {
            monitor.check(snapshot);
            monitor.is_idle(snapshot)
        });
        assert_eq!(seen, [false, true, true]);
        assert!(
            !monitor.is_idle(ActivitySnapshot { begun: 8, ..snapshot })
                && !monitor.is_idle(ActivitySnapshot { partial: true, ..snapshot })
        );
    }

    #[test]
    fn a_stalled_connection_that_ignores_the_request_to_end_is_dropped() {
        let mut monitor = IdleMonitor::default();
        let verdicts: Vec<_> = (0..=IDLE_CHECKS).map(|_| monitor.check(ActivitySnapshot::default())).collect();
        assert_eq!(verdicts[IDLE_CHECKS as usize - 1], IdleVerdict::Finish);
        assert!(matches!(verdicts[IDLE_CHECKS as usize], IdleVerdict::Close(_)));
    }

    #[test]
    fn slow_reader_is_kept_and_stalled_reader_is_dropped() {
        fn expect(unsent: usize, each_check: u64, expected: Option<u64>) {
            let mut monitor = IdleMonitor::default();
            let checks = 0..u64::from(UNREAD_CHECKS) * 3;
            assert_eq!(
                checks.clone().find(|check| monitor.has_stalled_reader(unsent, check * each_check, false)),
                expected
            );
        }
        expect(1, 17, Some(u64::from(UNREAD_CHECKS) - 1));
        expect(1, MIN_PROGRESS_BYTES, None);
        expect(0, 0, None);
        for (each_check, expected) in [(MIN_PROGRESS_BYTES, Some(2)), (MIN_CROWDED_PROGRESS_BYTES, None)] {
            let mut monitor = IdleMonitor::default();
            assert_eq!(
                (1..9).find(|check| monitor.has_stalled_reader(1, check * each_check, true)),
                expected,
                "memory is short"
            );
        }
    }

    #[test]
    fn steady_requests_keep_a_connection() {
        let mut monitor = IdleMonitor::default();
        for number in 0..1000 {
            let snapshot = ActivitySnapshot { begun: number, ended: number, partial: number % 2 == 0 };
            assert_eq!(monitor.check(snapshot), IdleVerdict::Keep);
        }
    }
}
