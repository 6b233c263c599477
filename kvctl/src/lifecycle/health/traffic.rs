//! Request rates and latency of a cluster, from two samples of its nodes' counters.
//!
//! A node that restarted between the samples counts from zero. One that is missing from a sample has no rate. A batch
//! counts as its operations.

use std::collections::BTreeMap;
use std::time::Instant;

use futures_util::future::join_all;
use kvnode_runtime::clock;
use serde::Serialize;

use super::EndpointView;
use crate::nodes::metrics;
use crate::roll::latency::RequestCounterSnapshot;

/// The nodes' request counters at one point in time.
pub(crate) struct CounterSample {
    pub(crate) at: Instant,
    nodes: BTreeMap<String, NodeCounters>,
}

struct NodeCounters {
    process: String,
    requests: RequestCounterSnapshot,
    batched_total: u64,
    batched_failed: u64,
}

/// The rates and latency of key operations.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub(crate) struct RequestRates {
    /// Single-key requests per second.
    requests_per_second: f64,
    /// Single-key requests plus batched operations, per second.
    pub(crate) operations_per_second: f64,
    pub(crate) failed_per_second: f64,
    /// The latency of single-key requests. `None` if there were none.
    pub(crate) p99_seconds: Option<f64>,
}

pub(crate) async fn sample(views: &[EndpointView]) -> CounterSample {
    let at = clock::monotonic_now();
    let scrapes = views.iter().map(|view| async move {
        parse_node_counters(view.name(), &view.cluster.this_node.started, &view.client.metrics().await.ok()?)
    });
    CounterSample { at, nodes: join_all(scrapes).await.into_iter().flatten().collect() }
}

fn parse_node_counters(node: &str, process: &str, metrics: &str) -> Option<(String, NodeCounters)> {
    let requests =
        RequestCounterSnapshot::of_node(node.parse().ok()?, process.to_owned(), metrics::parse_latencies(metrics));
    let [batched_total, batched_failed] = metrics::batch_operation_counts(metrics);
    Some((node.to_owned(), NodeCounters { process: process.to_owned(), requests, batched_total, batched_failed }))
}

impl CounterSample {
    /// The rates of one node since an earlier sample; none unless it is in both.
    pub(crate) fn node_rates(&self, node: &str, earlier: &Self) -> Option<RequestRates> {
        self.rates(earlier, |name| name == node)
    }

    /// The rates of all nodes together.
    pub(crate) fn total_rates(&self, earlier: &Self) -> Option<RequestRates> {
        self.rates(earlier, |_| true)
    }

    /// Returns the combined rates of the included nodes since `earlier`, or `None` if none is in both samples.
    #[expect(clippy::cast_precision_loss, reason = "exact far beyond the requests of a few seconds")]
    fn rates(&self, earlier: &Self, is_included: impl Fn(&str) -> bool) -> Option<RequestRates> {
        let included = self.nodes.iter().filter(|(name, _)| is_included(name));
        let pairs: Vec<_> = included.filter_map(|(name, current)| Some((current, earlier.nodes.get(name)?))).collect();
        if pairs.is_empty() {
            return None;
        }

        let mut after = RequestCounterSnapshot::default();
        let mut before = RequestCounterSnapshot::default();
        let mut batched_total = 0;
        let mut batched_failed = 0;
        for (current, previous) in pairs {
            after.add(current.requests.clone());
            before.add(previous.requests.clone());
            let (total, failed) = batched_operations_between(previous, current);
            batched_total += total;
            batched_failed += failed;
        }

        let traffic = after.since(&before);
        let seconds = self.at.saturating_duration_since(earlier.at).as_secs_f64();
        let per_second = |count: u64| count as f64 / seconds.max(f64::EPSILON);
        Some(RequestRates {
            requests_per_second: per_second(traffic.requests),
            operations_per_second: per_second(traffic.requests + batched_total),
            failed_per_second: per_second(traffic.failed + batched_failed),
            p99_seconds: (traffic.requests > 0).then_some(traffic.p99),
        })
    }
}

/// Returns how many operations a node ran in batches between two samples, and how many of them failed.
fn batched_operations_between(previous: &NodeCounters, current: &NodeCounters) -> (u64, u64) {
    let has_restarted = current.process != previous.process;
    if has_restarted {
        return (current.batched_total, current.batched_failed);
    }
    let total = current.batched_total.saturating_sub(previous.batched_total);
    let failed = current.batched_failed.saturating_sub(previous.batched_failed);
    (total, failed)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Builds a sample from each node's name, process, gets, and failed batch operations.
    fn sample(at: Instant, nodes: &[(&str, &str, u64, u64)]) -> CounterSample {
        let of = |&(name, process, gets, batched): &(&str, &str, u64, u64)| {
            let metrics = format!(
                "kvnode_http_request_duration_seconds_bucket{{le=\"0.002\",op=\"get\"}} {gets}\n\
                 kvnode_batch_operations_total{{kind=\"write\",outcome=\"failed\"}} {batched}\n"
            );
            parse_node_counters(name, process, &metrics)
        };
        CounterSample { at, nodes: nodes.iter().filter_map(of).collect() }
    }

    #[test]
    fn rates_are_computed_from_two_samples() {
        let first = clock::monotonic_now();
        let before = sample(first, &[("a1", "x", 1000, 0), ("b1", "x", 500, 50), ("c1", "x", 100, 0)]);
        // b1 was restarted, c1 does not respond, and d1 is new.
        let after =
            sample(first + Duration::from_secs(2), &[("a1", "x", 1400, 100), ("b1", "y", 20, 4), ("d1", "x", 90, 0)]);
        let three = |it: RequestRates| [it.requests_per_second, it.operations_per_second, it.failed_per_second];
        assert_eq!(after.node_rates("a1", &before).map(three), Some([200.0, 250.0, 50.0]));
        assert_eq!(after.node_rates("b1", &before).map(three), Some([10.0, 12.0, 2.0]));
        assert_eq!([after.node_rates("c1", &before), after.node_rates("d1", &before)], [None, None]);
        assert_eq!(after.total_rates(&before).map(three), Some([210.0, 262.0, 52.0]));
        assert_eq!(
            after.node_rates("a1", &after).map(|rates| rates.p99_seconds),
            Some(None),
            "no requests, no latency"
        );
    }
}
