//! Throttles transfers by the source node's client latency.
//!
//! The baseline latency is learned while no transfer runs. During a transfer, the pause between pages grows quickly
//! while latency is well above the baseline, and otherwise shrinks slowly (Chiu and Jain, 1989). The pause is bounded
//! so that transfers never stop, because a missing replica is also a risk.

use std::time::Duration;

/// Minimum pause, as a multiple of the time that a page took.
pub const MIN_PAUSE_FACTOR: u8 = 1;
/// Maximum pause, as a multiple of the time that a page took.
pub const MAX_PAUSE_FACTOR: u8 = 12;
/// Initial pause factor on a node that has client traffic.
const INITIAL_PAUSE_FACTOR: u8 = 4;
/// Minimum number of requests for a window's latency to be meaningful.
const MIN_WINDOW_REQUESTS: u32 = 10;
/// Number of windows over which the baseline latency is averaged.
const BASELINE_WINDOWS: u32 = 8;
/// Tolerated increase of the mean latency, in percent. Requests for a moving replica go to two nodes, which costs a
/// third more at any transfer rate. Throttling for that would only prolong it.
const TOLERATED_SLOWDOWN_PERCENT: u32 = 60;

/// A node's activity during one measurement window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LatencyWindow {
    /// Number of completed client requests.
    pub requests: u32,
    /// Total latency of the completed client requests.
    pub took: Duration,
    /// Whether another node is copying data from this one.
    pub is_copied: bool,
}

/// One node's throttle state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TransferThrottle {
    baseline: Option<Duration>,
    pause_factor: u8,
}

impl Default for TransferThrottle {
    fn default() -> Self {
        Self { baseline: None, pause_factor: MIN_PAUSE_FACTOR }
    }
}

impl TransferThrottle {
    /// Returns the pause after a page, as a multiple of the time that the page took.
    #[must_use]
    pub fn rest(self) -> u8 {
        self.pause_factor
    }

    /// Returns the pause factor for hints. It is lower because rolling restarts wait for them, and 0 if clients are
    /// fine.
    #[must_use]
    pub fn rest_after_hints(self) -> u8 {
        self.pause_factor.min(INITIAL_PAUSE_FACTOR) - MIN_PAUSE_FACTOR
    }

    /// Returns the throttle state after one more measurement window.
    #[must_use]
    pub fn after(self, window: LatencyWindow) -> Self {
        // A nearly idle node has no meaningful latency and few clients to protect, so transfers speed up.
        if window.requests < MIN_WINDOW_REQUESTS {
            return Self { pause_factor: (self.pause_factor / 2).max(MIN_PAUSE_FACTOR), ..self };
        }

        let mean = window.took / window.requests;
        let baseline = self.baseline.unwrap_or(mean);
        let is_transfer_running = window.is_copied;
        if !is_transfer_running {
            let moving_average = (baseline * (BASELINE_WINDOWS - 1) + mean) / BASELINE_WINDOWS;
            return Self { baseline: Some(moving_average), pause_factor: INITIAL_PAUSE_FACTOR };
        }

        let is_slow = mean > baseline * (100 + TOLERATED_SLOWDOWN_PERCENT) / 100;
        let raised_by_half = self.pause_factor + self.pause_factor.div_ceil(2);
        let factor = if is_slow { raised_by_half } else { self.pause_factor - 1 };
        Self { baseline: Some(baseline), pause_factor: factor.clamp(MIN_PAUSE_FACTOR, MAX_PAUSE_FACTOR) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is (windows, requests per window, latency in milliseconds, whether a transfer runs).
    #[track_caller]
    fn check(steps: &[(usize, u32, u64, bool)], expected: u8) {
        let windows = steps.iter().flat_map(|&(count, requests, millis, is_copied)| {
            std::iter::repeat_n(
                LatencyWindow { requests, took: Duration::from_millis(millis) * requests, is_copied },
                count,
            )
        });
        assert_eq!(windows.fold(TransferThrottle::default(), TransferThrottle::after).rest(), expected);
    }

    #[test]
    fn hints_are_throttled_only_with_client_traffic() {
        let window = |requests| LatencyWindow { requests, took: Duration::from_secs(1), is_copied: false };
        assert_eq!(
            [0, 100].map(|requests| TransferThrottle::default().after(window(requests)).rest_after_hints()),
            [0, 3]
        );
    }

    #[test]
    fn pause_follows_client_latency_within_bounds() {
        let (baseline, suffering) = ((20, 100, 10, false), (1000, 100, 20, true));
        check(&[(5, 0, 0, true)], MIN_PAUSE_FACTOR);
        check(&[baseline], INITIAL_PAUSE_FACTOR);
        check(&[baseline, (10, 100, 15, true)], MIN_PAUSE_FACTOR);
        check(&[baseline, (3, 100, 17, true)], MAX_PAUSE_FACTOR);
        check(&[baseline, suffering], MAX_PAUSE_FACTOR);
        check(&[baseline, suffering, (30, 100, 10, true)], MIN_PAUSE_FACTOR);
        check(&[baseline, suffering, (5, 3, 500, true)], MIN_PAUSE_FACTOR);
        check(&[baseline, (50, 100, 20, false), suffering], MIN_PAUSE_FACTOR);
    }
}
