//! Measures client latency and failures between two observations.
//!
//! Counters are cumulative, so the result is their difference, and a restarted node counts from zero. With too few
//! requests, the comparison is reported as inconclusive.

use std::collections::BTreeMap;

use infra::topology::NodeName;
use serde::{Deserialize, Serialize};

use super::limits::RollLimits;
use crate::nodes::observation::{ClusterObservation, LatencyHistogram};

/// Each node's process identity and request counters at one observation.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RequestCounterSnapshot(BTreeMap<NodeName, (String, LatencyHistogram)>);

/// The client traffic between two observations, summed over all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TrafficSummary {
    pub requests: u64,
    /// Requests that failed with a server error.
    pub failed: u64,
    /// The p99 latency in seconds.
    pub p99: f64,
}

/// The result of comparing traffic with the roll's baseline.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum TrafficComparison {
    /// There are too few requests to compare, now or in the baseline.
    Unjudged,
    /// Latency is acceptable. Holds the ratio of the p99 to the baseline.
    Near(f64),
    /// Latency has regressed by this ratio.
    Slower(f64),
    /// The failure rate has regressed. Holds the number of failures.
    Failing(u64),
}

impl RequestCounterSnapshot {
    /// Collects the counters of all responding nodes.
    #[must_use]
    pub(crate) fn of(observation: &ClusterObservation) -> Self {
        let counts = observation
            .answering()
            .map(|(node, report)| (node.clone(), (report.process.clone(), report.latencies.clone())));
        Self(counts.collect())
    }

    /// Wraps the counters of a single node.
    #[must_use]
    pub(crate) fn of_node(node: NodeName, process: String, latencies: LatencyHistogram) -> Self {
        Self([(node, (process, latencies))].into())
    }

    /// Merges in the counters of other nodes.
    pub(crate) fn add(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Returns the traffic since `earlier`, omitting nodes that it lacks.
    #[must_use]
    pub(crate) fn since(&self, earlier: &Self) -> TrafficSummary {
        // Keyed by the bits of the upper bound. Non-negative floats sort like their bits.
        let mut buckets: BTreeMap<u64, u64> = BTreeMap::new();
        let mut failed = 0;
        for (node, (process, latencies)) in &self.0 {
            let Some((process_before, latencies_before)) = earlier.0.get(node) else { continue };
            // A restarted node counts from zero.
            let empty = LatencyHistogram::default();
            let before = if process_before == process { latencies_before } else { &empty };
            failed += latencies.failed.saturating_sub(before.failed);
            add_new_requests(&mut buckets, before, latencies);
        }
        TrafficSummary { requests: buckets.values().sum(), failed, p99: quantile(&buckets, 0.99) }
    }
}

/// Adds a node's requests between two histograms to `buckets`, which is keyed by the `f64` bits of each upper bound.
fn add_new_requests(buckets: &mut BTreeMap<u64, u64>, before: &LatencyHistogram, now: &LatencyHistogram) {
    // A node's buckets are cumulative, but each of `buckets` counts only its own range.
    let mut in_lower_buckets = 0;
    for (index, (bound, count_now)) in now.buckets.iter().enumerate() {
        let count_before = before.buckets.get(index).map_or(0, |(_, count)| *count);
        let up_to_bound = count_now.saturating_sub(count_before);
        *buckets.entry(bound.to_bits()).or_default() += up_to_bound.saturating_sub(in_lower_buckets);
        in_lower_buckets = up_to_bound;
    }
}

/// Returns a latency quantile, interpolating linearly within its bucket. `buckets` maps the `f64` bits of each upper
/// bound to the number of requests in that bucket.
#[expect(clippy::cast_precision_loss, reason = "exact far beyond the requests of a few seconds")]
fn quantile(buckets: &BTreeMap<u64, u64>, fraction: f64) -> f64 {
    let rank = buckets.values().sum::<u64>() as f64 * fraction;
    let mut faster_requests = 0.0;
    let mut lower = 0.0;
    for (bound_bits, count) in buckets {
        let upper = f64::from_bits(*bound_bits);
        let count = *count as f64;
        if count > 0.0 && faster_requests + count >= rank {
            let position_in_bucket = (rank - faster_requests) / count;
            // The last bucket has no upper bound to interpolate towards.
            return if upper.is_finite() { lower + (upper - lower) * position_in_bucket } else { lower };
        }
        faster_requests += count;
        lower = upper;
    }
    0.0
}

impl TrafficSummary {
    /// Compares this traffic with the baseline.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "exact far beyond the requests of a few seconds")]
    pub(crate) fn against(&self, before: &Self, limits: &RollLimits) -> TrafficComparison {
        if self.requests < limits.requests_to_judge || before.requests < limits.requests_to_judge {
            return TrafficComparison::Unjudged;
        }

        // The failure rate may double. The fixed margin allows a few failures even if the baseline had none.
        let failure_rate = |traffic: &Self| traffic.failed as f64 / traffic.requests as f64;
        let max_failure_rate = 2.0 * failure_rate(before) + limits.failures;
        if failure_rate(self) > max_failure_rate {
            return TrafficComparison::Failing(self.failed);
        }

        let RollLimits { slower: max_ratio, unnoticed: always_accepted_p99, .. } = *limits;
        let nonzero_baseline_p99 = before.p99.max(f64::MIN_POSITIVE);
        let ratio = self.p99 / nonzero_baseline_p99;
        if ratio > max_ratio && self.p99 > always_accepted_p99 {
            return TrafficComparison::Slower(ratio);
        }
        TrafficComparison::Near(ratio)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counted(process: &str, upto: [u64; 3], failed: u64) -> RequestCounterSnapshot {
        let bounds = [0.01, 0.1, f64::INFINITY];
        let buckets = bounds.into_iter().zip(upto).collect();
        let name = "a1".parse().expect("a name");
        RequestCounterSnapshot([(name, (process.to_owned(), LatencyHistogram { buckets, failed }))].into())
    }

    #[test]
    fn traffic_is_the_difference_between_observations() {
        let check = |before: &RequestCounterSnapshot,
                     after: &RequestCounterSnapshot,
                     requests: u64,
                     failed: u64,
                     millis: u64| {
            let traffic = after.since(before);
            let shown = TrafficSummary { p99: (traffic.p99 * 1000.0).round(), ..traffic };
            #[expect(clippy::cast_precision_loss, reason = "small")]
            let expected = TrafficSummary { requests, failed, p99: millis as f64 };
            assert_eq!(shown, expected);
        };
        let start = counted("1", [1000, 1000, 1000], 7);
        check(&start, &start, 0, 0, 0);
        check(&start, &counted("1", [1990, 2000, 2000], 8), 1000, 1, 10);
        check(&start, &counted("1", [1900, 2000, 2000], 7), 1000, 0, 91);
        check(&start, &counted("1", [1900, 1900, 2000], 7), 1000, 0, 100);
        // A new process counts from zero.
        check(&start, &counted("2", [500, 500, 500], 3), 500, 3, 10);
        check(&RequestCounterSnapshot::default(), &start, 0, 0, 0);
    }

    #[test]
    fn only_significant_regressions_fail_the_comparison() {
        let limits = RollLimits::default();
        let traffic = |requests, failed, p99| TrafficSummary { requests, failed, p99 };
        let before = traffic(10_000, 10, 0.02);
        let check = |now: TrafficSummary, expected: TrafficComparison| {
            assert_eq!(now.against(&before, &limits), expected, "{now:?}");
        };
        check(traffic(10, 10, 9.0), TrafficComparison::Unjudged);
        check(traffic(10_000, 10, 0.02), TrafficComparison::Near(1.0));
        check(traffic(10_000, 10, 0.05), TrafficComparison::Near(2.5));
        check(traffic(10_000, 10, 0.08), TrafficComparison::Slower(4.0));
        check(traffic(10_000, 100, 0.02), TrafficComparison::Failing(100));
        let fast = traffic(10_000, 0, 0.001);
        assert_eq!(
            traffic(10_000, 0, 0.04).against(&fast, &limits),
            TrafficComparison::Near(40.0),
            "nobody calls it slow"
        );
    }
}
