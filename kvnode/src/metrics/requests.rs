//! Counts completed requests by operation, status and latency.
//!
//! There is one atomic per operation and status, and one per operation and latency bucket, so counting needs no lookup
//! or lock. All values are totals since process start; consumers derive rates and quantiles.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;

use super::{Label, Labels, Operation};

/// Lowest and one past the highest HTTP status that is counted.
const STATUSES: std::ops::Range<u16> = 200..512;
/// The statuses with which a token's request is refused, instead of being served.
const REFUSALS: [u16; 3] = [401, 403, 429];
/// Number of latency buckets. They double from 100 µs (a local read) to about 13 s.
pub(crate) const LATENCY_BUCKETS: usize = 18;
/// The index of the bucket for latencies above every bound.
const OVERFLOW_BUCKET: usize = LATENCY_BUCKETS;
/// Number of latency buckets, including the overflow bucket.
const BUCKETS_WITH_OVERFLOW: usize = LATENCY_BUCKETS + 1;

/// Returns the upper bound of a latency bucket, in microseconds.
#[must_use]
pub(crate) const fn bucket_bound_micros(column: usize) -> u64 {
    100 << column
}

/// A snapshot of the cumulative counters for data requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestSnapshot {
    /// Wall time of the snapshot.
    pub at_micros: u64,
    /// Number of gets and listings, including gets in batches.
    pub reads: u64,
    /// Puts, deletes and renewals, also those in batches. A batch that was refused as a whole counts once.
    pub writes: u64,
    /// Reads and writes that returned a 5xx status.
    pub failed: u64,
    /// Requests whose token was refused. They are neither reads nor writes.
    pub refused: u64,
    /// Request count per latency bucket. The last is the overflow bucket.
    pub took: [u64; BUCKETS_WITH_OVERFLOW],
}

/// The cumulative request counters.
pub(super) struct RequestCounters {
    counts: Vec<AtomicU64>,
    /// Operations in batches, indexed by `[is_read][has_failed]`.
    batched: [[AtomicU64; 2]; 2],
    latency_buckets: [[AtomicU64; BUCKETS_WITH_OVERFLOW]; Operation::ALL.len()],
    nanos: [AtomicU64; Operation::ALL.len()],
}

impl RequestCounters {
    pub(super) fn new() -> Self {
        let pairs = Operation::ALL.len() * STATUSES.len();
        let counts = (0..pairs).map(|_| AtomicU64::new(0)).collect();
        Self { counts, batched: Default::default(), latency_buckets: Default::default(), nanos: Default::default() }
    }

    pub(super) fn count(&self, operation: Operation, status: u16, took: Duration) {
        // `counts` is a flat table, with a row for each operation and a column for each status.
        let column = usize::from(status.saturating_sub(STATUSES.start));
        if let Some(count) = self.counts.get(operation as usize * STATUSES.len() + column) {
            count.fetch_add(1, Ordering::Relaxed);
        }

        // A refusal is delayed on purpose, so its duration says nothing about the cluster.
        if REFUSALS.contains(&status) {
            return;
        }

        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        let bound_nanos = |bucket| 1000 * bucket_bound_micros(bucket);
        let bucket = (0..LATENCY_BUCKETS).find(|bucket| nanos <= bound_nanos(*bucket)).unwrap_or(OVERFLOW_BUCKET);
        self.latency_buckets[operation as usize][bucket].fetch_add(1, Ordering::Relaxed);
        self.nanos[operation as usize].fetch_add(nanos, Ordering::Relaxed);
    }

    pub(super) fn count_batched(&self, is_read: bool, has_failed: bool) {
        self.batched[usize::from(is_read)][usize::from(has_failed)].fetch_add(1, Ordering::Relaxed);
    }

    fn batched(&self) -> [[u64; 2]; 2] {
        self.batched.each_ref().map(|row| row.each_ref().map(|count| count.load(Ordering::Relaxed)))
    }

    fn counts_of(&self, operation: Operation) -> impl Iterator<Item = (u16, u64)> {
        let row = &self.counts[operation as usize * STATUSES.len()..][..STATUSES.len()];
        STATUSES.zip(row.iter().map(|count| count.load(Ordering::Relaxed)))
    }

    /// Returns the number and total duration of single-key requests.
    pub(super) fn foreground(&self) -> (u64, Duration) {
        let rows = [Operation::Get, Operation::Put, Operation::Delete].map(|operation| operation as usize);
        let counts = rows.iter().flat_map(|row| &self.latency_buckets[*row]).map(|count| count.load(Ordering::Relaxed));
        let took = rows.iter().map(|row| Duration::from_nanos(self.nanos[*row].load(Ordering::Relaxed)));
        (counts.sum(), took.sum())
    }

    /// Returns a snapshot of the counters for data requests.
    pub(super) fn snapshot(&self, at_micros: u64) -> RequestSnapshot {
        let [[ok_writes, failed_writes], [ok_reads, failed_reads]] = self.batched();
        let mut snapshot = RequestSnapshot {
            at_micros,
            reads: ok_reads + failed_reads,
            writes: ok_writes + failed_writes,
            failed: failed_reads + failed_writes,
            refused: 0,
            took: [0; BUCKETS_WITH_OVERFLOW],
        };

        for operation in Operation::ALL {
            let requests = match operation {
                Operation::Get | Operation::List => &mut snapshot.reads,
                Operation::Put | Operation::Delete | Operation::Batch => &mut snapshot.writes,
                Operation::View | Operation::Admin | Operation::Probe | Operation::Other => continue,
            };
            for (status, count) in self.counts_of(operation) {
                // A batch that ran counts as its individual operations, with which the snapshot was initialized.
                let is_counted_by_item = operation == Operation::Batch && status == 200;
                if REFUSALS.contains(&status) {
                    snapshot.refused += count;
                } else if !is_counted_by_item {
                    *requests += count;
                }
                if status >= 500 {
                    snapshot.failed += count;
                }
            }
            let latency_histogram = &mut snapshot.took;
            for (sum, bucket) in latency_histogram.iter_mut().zip(&self.latency_buckets[operation as usize]) {
                *sum += bucket.load(Ordering::Relaxed);
            }
        }
        snapshot
    }
}

impl fmt::Debug for RequestCounters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Requests")
    }
}

impl Collector for RequestCounters {
    #[expect(clippy::cast_precision_loss, reason = "seconds beyond 2^53 ns may be rounded")]
    fn encode(&self, mut encoder: DescriptorEncoder) -> fmt::Result {
        let help = "Requests answered, by operation and HTTP status.";
        let mut family = encoder.encode_descriptor("http_requests", help, None, MetricType::Counter)?;
        for operation in Operation::ALL {
            for (status, count) in self.counts_of(operation).filter(|(_, count)| *count > 0) {
                let labels: Labels = [("op", operation.name().to_owned()), ("code", status.to_string())];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }

        let help = "Operations in batches, by kind and by whether they failed with a 5xx status.";
        let mut family = encoder.encode_descriptor("batch_operations", help, None, MetricType::Counter)?;
        for (kind, counts) in ["write", "read"].into_iter().zip(self.batched()) {
            for (outcome, count) in ["ok", "failed"].into_iter().zip(counts) {
                let labels: Labels = [("kind", kind.to_owned()), ("outcome", outcome.to_owned())];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }

        let name = "http_request_duration_seconds";
        let help = "Time from the request headers to the response, unless the token was refused.";
        let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
        for operation in Operation::ALL {
            let counts = self.latency_buckets[operation as usize].each_ref().map(|count| count.load(Ordering::Relaxed));
            let bound_seconds = |bucket: usize| {
                if bucket == OVERFLOW_BUCKET { f64::MAX } else { bucket_bound_micros(bucket) as f64 / 1e6 }
            };
            let buckets: Vec<(f64, u64)> =
                counts.iter().enumerate().map(|(bucket, count)| (bound_seconds(bucket), *count)).collect();
            let total_seconds = self.nanos[operation as usize].load(Ordering::Relaxed) as f64 / 1e9;
            let labels: Label = [("op", operation.name().to_owned())];
            family.encode_family(&labels)?.encode_histogram::<Label>(
                total_seconds,
                counts.iter().sum(),
                &buckets,
                None,
            )?;
        }

        Ok(())
    }
}
