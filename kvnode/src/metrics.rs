//! The table of all metrics of the daemon: names, help texts and buckets. Names have the prefix `kvnode_` and use base
//! units.
//!
//! Hot paths count through a handle or an atomic that is resolved once, so no request looks up labels. Components with
//! their own counters (storage, gossip, peers, the cluster view) supply [`MetricSample`]s at scrape time. Labels never
//! contain a key, a value or a client's address.

mod requests;

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::{MetricType, info::Info};
use prometheus_client::registry::Registry;
use requests::RequestCounters;
pub(crate) use requests::{LATENCY_BUCKETS, RequestSnapshot, bucket_bound_micros};

use crate::runtime::recent_results::RecentResults;

/// Interval between request snapshots for charts. One hour of them is kept.
pub(crate) const HISTORY_INTERVAL: Duration = Duration::from_secs(10);
const HISTORY_LENGTH: usize = 360;

/// Prefix of all metric names.
const PREFIX: &str = "kvnode";

/// A label set of one label.
type Label = [(&'static str, String); 1];
/// A label set of two labels.
type Labels = [(&'static str, String); 2];

/// The kind of a request, used as the label `op`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    /// GET or HEAD of a key.
    Get,
    /// PUT of a key.
    Put,
    /// DELETE of a key.
    Delete,
    /// A request for one page of a key listing.
    List,
    Batch,
    /// Requests for views of the cluster.
    View,
    /// Administrative requests and `explain`.
    Admin,
    /// Probes, metrics, version, OpenAPI.
    Probe,
    /// Requests that match no route.
    Other,
}

impl Operation {
    /// All variants, in discriminant order.
    pub(crate) const ALL: [Self; 9] = [
        Self::Get,
        Self::Put,
        Self::Delete,
        Self::List,
        Self::Batch,
        Self::View,
        Self::Admin,
        Self::Probe,
        Self::Other,
    ];

    /// Returns the label value.
    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::List => "list",
            Self::Batch => "batch",
            Self::View => "view",
            Self::Admin => "admin",
            Self::Probe => "probe",
            Self::Other => "other",
        }
    }
}

/// The Prometheus type of a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// A monotonic count, exported with the suffix `_total`.
    Counter,
    /// A value that can rise and fall.
    Gauge,
}

/// One metric value, supplied at scrape time.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct MetricSample {
    /// Name without prefix and without `_total`, for example `hints_bytes`.
    pub name: &'static str,
    /// Help text. Must be the same for all samples with this name.
    pub help: &'static str,
    /// Counter or gauge; the same for every sample of the name.
    pub kind: MetricKind,
    pub labels: Vec<(&'static str, String)>,
    pub value: f64,
}

impl MetricSample {
    /// A gauge without labels.
    #[must_use]
    pub(crate) fn gauge(name: &'static str, help: &'static str, value: f64) -> Self {
        Self { name, help, kind: MetricKind::Gauge, labels: Vec::new(), value }
    }

    /// A counter without labels.
    #[must_use]
    pub(crate) fn counter(name: &'static str, help: &'static str, value: f64) -> Self {
        Self { name, help, kind: MetricKind::Counter, labels: Vec::new(), value }
    }

    /// Adds a label.
    #[must_use]
    pub(crate) fn with(mut self, label: &'static str, value: impl Into<String>) -> Self {
        self.labels.push((label, value.into()));
        self
    }
}

/// Supplies samples at scrape time. It must be quick, must not block, and must not hold the owner of [`Metrics`].
pub(crate) type MetricSource = Box<dyn Fn() -> Vec<MetricSample> + Send + Sync>;

#[derive(Default, Clone)]
struct Sources(Arc<Mutex<Vec<MetricSource>>>);

impl fmt::Debug for Sources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sources")
    }
}

impl Collector for Sources {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        encode_samples(self.0.lock().iter().flat_map(|source| source()).collect(), encoder)
    }
}

/// Extra samples for a single scrape.
#[derive(Debug)]
struct ExtraSamples(Vec<MetricSample>);

impl Collector for ExtraSamples {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        encode_samples(self.0.clone(), encoder)
    }
}

fn encode_samples(mut samples: Vec<MetricSample>, mut encoder: DescriptorEncoder) -> fmt::Result {
    // One descriptor per name, whichever source a sample came from.
    samples.sort_by_key(|sample| sample.name);
    for group in samples.chunk_by(|first, second| first.name == second.name) {
        let kind = match group[0].kind {
            MetricKind::Counter => MetricType::Counter,
            MetricKind::Gauge => MetricType::Gauge,
        };
        let help = format!("{}.", group[0].help);
        let mut metric = encoder.encode_descriptor(group[0].name, &help, None, kind)?;
        match group {
            [only] if only.labels.is_empty() => encode_sample(only, metric)?,
            _ => {
                for sample in group {
                    encode_sample(sample, metric.encode_family(&sample.labels)?)?;
                }
            }
        }
    }
    Ok(())
}

fn encode_sample(sample: &MetricSample, metric: MetricEncoder) -> fmt::Result {
    match sample.kind {
        MetricKind::Counter => ConstCounter::new(sample.value).encode(metric),
        MetricKind::Gauge => ConstGauge::new(sample.value).encode(metric),
    }
}

/// The metrics registry. Clones are cheap and share their values.
#[derive(Clone)]
pub(crate) struct Metrics {
    registry: Arc<Registry>,
    requests: Arc<RequestCounters>,
    history: Arc<Mutex<VecDeque<RequestSnapshot>>>,
    quorum_failures: Family<Labels, Counter>,
    shed: Family<Label, Counter>,
    sources: Sources,
    /// How accepting client connections has ended. It is no metric, but the API and the node share only this registry.
    pub(crate) accept_results: Arc<RecentResults<String>>,
    /// Operations that asked one more replica because the first was slow.
    pub hedged: Counter,
    /// Hints that their targets made durable.
    pub hints_delivered: Counter,
    /// Reads that wrote a newer record back.
    pub read_repairs: Counter,
    /// Bytes of keys and values that were copied from other replicas.
    pub transferred_bytes: Counter,
    /// Records that a repair found to be newer on another replica.
    pub repaired_records: Counter,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Registers all metrics, starting at zero.
    #[must_use]
    pub(crate) fn new() -> Self {
        let mut registry = Registry::with_prefix(PREFIX);
        let requests = Arc::new(RequestCounters::new());
        let sources = Sources::default();
        registry.register_collector(Box::new(Arc::clone(&requests)));
        registry.register_collector(Box::new(sources.clone()));
        let build = Info::new([("version", env!("CARGO_PKG_VERSION").to_owned())]);
        registry.register("build", "Build and version information", build);

        let metrics = Self {
            requests,
            history: Arc::default(),
            quorum_failures: Family::default(),
            shed: Family::default(),
            sources,
            accept_results: Arc::default(),
            hedged: Counter::default(),
            hints_delivered: Counter::default(),
            read_repairs: Counter::default(),
            transferred_bytes: Counter::default(),
            repaired_records: Counter::default(),
            // This placeholder is replaced below, once the counters are registered.
            registry: Arc::default(),
        };

        registry.register("quorum_failures", "Operations that failed, by reason", metrics.quorum_failures.clone());
        registry.register("shed_requests", "Requests and connections refused at a limit", metrics.shed.clone());
        registry.register(
            "hedged_operations",
            "Operations that sent a hedged request to another replica",
            metrics.hedged.clone(),
        );
        registry.register(
            "hints_delivered",
            "Hints delivered to their target and made durable",
            metrics.hints_delivered.clone(),
        );
        registry.register(
            "read_repairs",
            "Reads that repaired a stale replica (read repair)",
            metrics.read_repairs.clone(),
        );
        registry.register(
            "transferred_bytes",
            "Keys and values copied from replicas",
            metrics.transferred_bytes.clone(),
        );
        registry.register(
            "repaired_records",
            "Records found newer on another replica",
            metrics.repaired_records.clone(),
        );
        Self { registry: Arc::new(registry), ..metrics }
    }

    /// Records a completed request with its status and latency.
    pub(crate) fn answered(&self, operation: Operation, status: u16, took: Duration) {
        self.requests.count(operation, status, took);
    }

    /// Counts one operation of a batch. `has_failed` means that it got a 5xx status.
    pub(crate) fn batched(&self, is_read: bool, has_failed: bool) {
        self.requests.count_batched(is_read, has_failed);
    }

    /// Returns the number and total duration of all single-key requests so far.
    #[must_use]
    pub(crate) fn foreground(&self) -> (u64, Duration) {
        self.requests.foreground()
    }

    /// Appends a snapshot of the request counters to the history. Call it every [`HISTORY_INTERVAL`].
    pub(crate) fn remember(&self, now_micros: u64) {
        let snapshot = self.requests.snapshot(now_micros);
        let mut past = self.history.lock();
        if past.len() >= HISTORY_LENGTH {
            past.pop_front();
        }
        past.push_back(snapshot);
    }

    /// Returns the request snapshots of the last hour, oldest first.
    #[must_use]
    pub(crate) fn past(&self) -> Vec<RequestSnapshot> {
        self.history.lock().iter().cloned().collect()
    }

    /// Returns a snapshot of the request counters, without appending it to the history.
    #[must_use]
    pub(crate) fn present(&self, now_micros: u64) -> RequestSnapshot {
        self.requests.snapshot(now_micros)
    }

    /// Counts a failed operation on data.
    pub(crate) fn quorum_failed(&self, operation: Operation, reason: &'static str) {
        let labels = [("op", operation.name().to_owned()), ("reason", reason.to_owned())];
        self.quorum_failures.get_or_create(&labels).inc();
    }

    /// Counts a request or connection refused at a limit.
    pub(crate) fn shed(&self, reason: &'static str) {
        self.shed.get_or_create(&[("reason", reason.to_owned())]).inc();
    }

    /// Registers a source that is called on every scrape.
    pub(crate) fn add_source(&self, source: MetricSource) {
        self.sources.0.lock().push(source);
    }

    /// Encodes all metrics as OpenMetrics text. `also` holds extra samples, whose names no source may use.
    #[must_use]
    pub(crate) fn encode(&self, also: Vec<MetricSample>) -> String {
        let mut text = String::with_capacity(16 * 1024);
        let mut extra_registry = Registry::with_prefix(PREFIX);
        extra_registry.register_collector(Box::new(ExtraSamples(also)));
        let encoded = encode_registry(&mut text, &self.registry)
            .and_then(|()| encode_registry(&mut text, &extra_registry))
            .and_then(|()| encode_eof(&mut text));
        if encoded.is_err() {
            tracing::error!("cannot encode the metrics; the output is truncated");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_history_keeps_one_hour() {
        let metrics = Metrics::new();
        for moment in 0..400 {
            metrics.remember(moment);
            metrics.answered(Operation::Get, 200, Duration::from_millis(1));
        }
        let past = metrics.past();
        let first_and_last =
            [past.first(), past.last()].map(|snapshot| snapshot.map(|snapshot| (snapshot.at_micros, snapshot.reads)));
        assert_eq!((past.len(), first_and_last), (360, [Some((40, 40)), Some((399, 399))]));
    }

    #[test]
    fn refusals_are_neither_served_requests_nor_latencies() {
        let metrics = Metrics::new();
        for status in [200, 401, 403, 404, 429, 503] {
            metrics.answered(Operation::Get, status, Duration::from_millis(25));
        }
        let RequestSnapshot { reads, failed, refused, took, .. } = metrics.present(0);
        assert_eq!([reads, failed, refused, took.iter().sum()], [3, 1, 3, 3]);
    }

    #[test]
    fn metrics_are_exported_under_their_names() {
        let metrics = Metrics::new();
        metrics.answered(Operation::Put, 204, Duration::from_micros(300));
        metrics.answered(Operation::Put, 204, Duration::from_micros(300));
        metrics.answered(Operation::Other, 999, Duration::from_micros(300));
        metrics.shed("connections");
        metrics.quorum_failed(Operation::Get, "deadline");
        metrics.add_source(Box::new(|| {
            vec![
                MetricSample::gauge("hints_pending", "Hints held", 3.0).with("peer", "b1"),
                MetricSample::counter("gossip_packets", "Packets", 7.0),
                MetricSample::gauge("hints_pending", "Hints held", 0.0).with("peer", "c1"),
            ]
        }));
        let text = metrics.encode(Vec::new());
        let shown = |line: &&str| {
            ["http_requests", "hints_pending", "gossip", "shed", "quorum", "build"]
                .iter()
                .any(|part| line.contains(part))
        };
        let lines: Vec<_> = text.lines().filter(|line| !line.starts_with("# TYPE")).filter(shown).collect();
        insta::assert_snapshot!(lines.join("\n"), @r#"
        # HELP kvnode_build Build and version information.
        kvnode_build_info{version="0.10.0"} 1
        # HELP kvnode_quorum_failures Operations that failed, by reason.
        kvnode_quorum_failures_total{op="get",reason="deadline"} 1
        # HELP kvnode_shed_requests Requests and connections refused at a limit.
        kvnode_shed_requests_total{reason="connections"} 1
        # HELP kvnode_http_requests Requests answered, by operation and HTTP status.
        kvnode_http_requests_total{op="put",code="204"} 2
        # HELP kvnode_gossip_packets Packets.
        kvnode_gossip_packets_total 7.0
        # HELP kvnode_hints_pending Hints held.
        kvnode_hints_pending{peer="b1"} 3.0
        kvnode_hints_pending{peer="c1"} 0.0
        "#);
        assert!(text.contains("kvnode_http_request_duration_seconds_bucket{le=\"0.0004\",op=\"put\"} 2"), "{text}");
    }
}
