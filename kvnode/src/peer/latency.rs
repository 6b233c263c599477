//! A peer's recent latency: a moving average, and an estimate of the 95th percentile that coordinators use for hedging.
//!
//! Samples go into a logarithmic histogram (8 buckets per doubling, 12 % wide) whose counts are halved periodically, so
//! that old samples fade. Recording costs an increment; the percentile is recomputed every [`WINDOW_SAMPLES`] samples.

use std::time::Duration;

/// Number of samples between percentile updates. Counts are halved once they total twice this.
const WINDOW_SAMPLES: u32 = 128;
/// Minimum number of samples for a meaningful percentile.
const MIN_SAMPLES: u32 = 32;
/// A new sample makes up one part in this many of the moving average.
const MEAN_SMOOTHING: u64 = 8;
/// The base-2 logarithm of the number of buckets per doubling.
const SUB_BITS: u32 = 3;
/// The number of histogram buckets: enough for 2^32 microseconds, over an hour.
const BUCKETS: usize = 32 << SUB_BITS;

/// A peer's recent latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerLatency {
    /// The exponentially weighted mean. A new sample has weight 1/8.
    pub mean: Duration,
    /// Estimate of the 95th percentile, up to 12 % too high.
    pub p95: Duration,
}

/// The latency histogram of one peer.
#[derive(Debug)]
pub(super) struct LatencyRecorder {
    buckets: [u32; BUCKETS],
    total: u32,
    since_estimate: u32,
    mean_micros: u64,
    p95_micros: Option<u64>,
}

impl LatencyRecorder {
    pub(super) fn new() -> Self {
        Self { buckets: [0; BUCKETS], total: 0, since_estimate: 0, mean_micros: 0, p95_micros: None }
    }

    pub(super) fn record(&mut self, took: Duration) {
        // The logarithmic histogram has no bucket for zero.
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1);
        self.buckets[bucket_index(micros)] += 1;
        self.mean_micros = match self.total {
            0 => micros.into(),
            _ => (self.mean_micros * (MEAN_SMOOTHING - 1) + u64::from(micros)) / MEAN_SMOOTHING,
        };
        self.total += 1;
        self.since_estimate += 1;
        let samples_needed = if self.p95_micros.is_none() { MIN_SAMPLES } else { WINDOW_SAMPLES };
        if self.since_estimate >= samples_needed {
            self.estimate();
        }
    }

    /// Returns the estimate, or `None` until there are enough samples.
    pub(super) fn latency(&self) -> Option<PeerLatency> {
        let p95 = Duration::from_micros(self.p95_micros?);
        Some(PeerLatency { mean: Duration::from_micros(self.mean_micros), p95 })
    }

    /// Recomputes the 95th percentile, and halves a full histogram so that old samples fade.
    fn estimate(&mut self) {
        let slowest_five_percent = self.total / 20;
        let p95_rank = self.total - slowest_five_percent;
        let mut seen = 0;
        let p95_bucket = self.buckets.iter().position(|count| {
            seen += count;
            seen >= p95_rank
        });
        self.p95_micros = p95_bucket.map(upper_bound);
        self.since_estimate = 0;

        if self.total >= 2 * WINDOW_SAMPLES {
            self.buckets.iter_mut().for_each(|count| *count /= 2);
            self.total = self.buckets.iter().sum();
        }
    }
}

/// Returns the bucket index: the position of the highest set bit, followed by the next [`SUB_BITS`] bits.
fn bucket_index(micros: u32) -> usize {
    let exponent = micros.ilog2();
    let mantissa = if exponent >= SUB_BITS { micros >> (exponent - SUB_BITS) } else { micros << (SUB_BITS - exponent) };
    let index = (exponent << SUB_BITS) | (mantissa & ((1 << SUB_BITS) - 1));
    usize::try_from(index).unwrap_or(BUCKETS).min(BUCKETS - 1)
}

fn upper_bound(bucket: usize) -> u64 {
    let bucket = u64::try_from(bucket).unwrap_or(u64::MAX) + 1;
    let exponent = bucket >> SUB_BITS;
    let mantissa = bucket & ((1 << SUB_BITS) - 1);
    ((1 << SUB_BITS | mantissa) << exponent) >> SUB_BITS
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn recorded(micros: impl IntoIterator<Item = u64>) -> Option<PeerLatency> {
        let mut recorder = LatencyRecorder::new();
        micros.into_iter().for_each(|micros| recorder.record(Duration::from_micros(micros)));
        recorder.latency()
    }

    #[test]
    fn estimates_need_some_replies_and_follow_the_recent_ones() {
        assert_eq!(recorded([100; 31]), None);
        let close = |found: Option<PeerLatency>, expected: u64| {
            let p95 = u64::try_from(found.expect("enough replies").p95.as_micros()).expect("small");
            assert!((expected..=expected + expected / 7).contains(&p95), "{p95} for {expected}");
        };
        close(recorded([100; 32]), 100);
        close(recorded((0..2560).map(|n| if n % 10 == 0 { 8_000 } else { 200 })), 8_000);
        close(recorded((0..2560).map(|n| if n % 100 == 0 { 8_000 } else { 200 })), 200);
        close(recorded(std::iter::repeat_n(50_000, 1000).chain(std::iter::repeat_n(100, 4000))), 100);
    }

    proptest! {
        #[test]
        fn bucket_upper_bound_covers_its_samples(micros in 1u32..) {
            let upper = upper_bound(bucket_index(micros));
            prop_assert!(upper >= micros.into(), "{upper}");
            prop_assert!(upper <= u64::from(micros) + u64::from(micros) / 8 + 1, "{upper}");
        }
    }
}
