//! Sizes the *window*: how much work of one token may run at once while its requests must take turns.
//!
//! Work beyond what keeps the cluster busy adds no throughput. It only waits in the event loop, the peer connections and
//! the commit queue, in front of other tokens. So the window grows while requests take about as long as the fastest of
//! their size, and shrinks while they take longer, like TCP's delay-based congestion control. Distant zones, slow disks
//! and many cores therefore get a larger window. Work is measured in bytes, and the caller supplies the time.

use std::time::Duration;

/// The work of one operation apart from its data, as the number of bytes that take about as long to process.
pub(crate) const OPERATION_WORK: usize = 4 << 10;
/// The smallest window has enough small operations to share messages and syncs.
pub(super) const MIN_WINDOW: usize = 64 * OPERATION_WORK;
/// A request counts as delayed if it takes twice as long as the fastest of its size, plus this allowance for jitter.
const LATENCY_SLACK: Duration = Duration::from_millis(5);
/// The window is cut this often. Otherwise, the delay that it causes would come to count as the normal latency.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// The factor by which the window is cut.
const PROBE_CUT_FACTOR: usize = 4;
/// Each size class holds requests with this many times the work of the one before.
const SIZE_CLASS_RATIO: usize = 4;
const SIZE_CLASSES: usize = 7;

/// The limit on the running work of one queue.
#[derive(Debug)]
pub(super) struct Window {
    limit: usize,
    /// The shortest latency of each size class, in this probe interval and in the previous one.
    fastest: [[Duration; 2]; SIZE_CLASSES],
    next_probe: Duration,
}

impl Default for Window {
    fn default() -> Self {
        Self { limit: MIN_WINDOW, fastest: [[Duration::MAX; 2]; SIZE_CLASSES], next_probe: Duration::ZERO }
    }
}

impl Window {
    /// Returns the limit. Once per probe interval, it cuts the limit and measures the fastest latencies again, so that
    /// the delay that a large window causes does not come to count as normal.
    pub(super) fn limit(&mut self, now: Duration) -> usize {
        if now >= self.next_probe {
            // After a whole interval without a call, the measurements are outdated and the window starts over.
            let was_idle = now >= self.next_probe + PROBE_INTERVAL;
            if was_idle {
                *self = Self::default();
            }
            self.limit = (self.limit / PROBE_CUT_FACTOR).max(MIN_WINDOW);
            // Each size class keeps its fastest latency of this interval and of the last. The new one has none yet.
            self.fastest = self.fastest.map(|[ended_interval, _]| [Duration::MAX, ended_interval]);
            self.next_probe = now + PROBE_INTERVAL;
        }
        self.limit
    }

    /// Learns from a finished request. The limit changes by at most a quarter for each window of work, and grows only
    /// if requests wait for it.
    pub(super) fn observe(&mut self, work: usize, took: Duration, has_backlog: bool) {
        let operations = (work / OPERATION_WORK).max(1);
        let size_class = (operations.ilog(SIZE_CLASS_RATIO) as usize).min(SIZE_CLASSES - 1);
        let [this_interval, last_interval] = self.fastest[size_class];
        self.fastest[size_class] = [this_interval.min(took), last_interval];

        let fastest = took.min(this_interval).min(last_interval);
        let is_delayed = took > 2 * fastest + LATENCY_SLACK;
        if is_delayed {
            self.limit = self.limit.saturating_sub(work / 4).max(MIN_WINDOW);
        } else if has_backlog {
            self.limit = self.limit.saturating_add(work / 4);
        }
    }
}
