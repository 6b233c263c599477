//! Closed-loop load generators: each loop has one connection to one endpoint and one request in flight.
//!
//! This is a separate crate so that it is optimised while the rest of kvctl is not; it shares the machine with the
//! nodes that it measures. The loops' futures are boxed here, because they would otherwise be compiled in the crate
//! that polls them.
//!
//! After a connection failure a loop pauses and reconnects to the same endpoint, so the effect of a killed node on the
//! other nodes' clients can be measured separately. An operation counts if it finishes between the warm-up and the end
//! of the run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use hdrhistogram::Histogram;
use kvnode_runtime::clock;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

pub mod connection;
pub mod keys;
pub mod stalls;

use connection::{Connection, LoadFailure, LoadTarget, random_values};
use keys::KeyChooser;

/// Pause before a failed connection is opened again: long enough not to spin on a dead node.
const REOPEN_PAUSE: Duration = Duration::from_millis(20);
/// The resolution of the histograms, in nanoseconds.
const MIN_LATENCY_NANOS: u64 = 1000;
/// Upper bound of the histograms, in nanoseconds. Higher latencies are clamped to it.
const MAX_LATENCY_NANOS: u64 = 10_000_000_000;
/// The precision of the latency histograms, in significant digits.
const HISTOGRAM_DIGITS: u8 = 3;
/// Connections that fill the key space before measuring.
const FILL_CONNECTIONS: usize = 32;

/// The operations that a load loop needs, so that the same loops can measure other stores.
pub trait LoadClient: Sized {
    fn open(target: &LoadTarget) -> impl Future<Output = Result<Self, LoadFailure>>;
    fn put(&mut self, key: &str, value: Bytes) -> impl Future<Output = Result<(), LoadFailure>>;
    /// Reads a value and checks its length.
    fn get(&mut self, key: &str, length: usize) -> impl Future<Output = Result<(), LoadFailure>>;
}

impl LoadClient for Connection {
    async fn open(target: &LoadTarget) -> Result<Self, LoadFailure> {
        Connection::open(target).await
    }

    async fn put(&mut self, key: &str, value: Bytes) -> Result<(), LoadFailure> {
        Connection::put(self, &key_url_path(key), value).await
    }

    async fn get(&mut self, key: &str, length: usize) -> Result<(), LoadFailure> {
        Connection::get(self, &key_url_path(key), length).await
    }
}

fn key_url_path(key: &str) -> String {
    ["/v1/kv/", key].concat()
}

/// The ratio of writes to reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OperationMix {
    /// Writes only.
    Put,
    /// Reads only.
    Get,
    /// This percentage of writes; the rest are reads.
    Mixed(u8),
}

impl std::str::FromStr for OperationMix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "put" => Ok(Self::Put),
            "get" => Ok(Self::Get),
            other => match other.strip_prefix("mixed:").map(str::parse) {
                Some(Ok(puts @ 0..=100)) => Ok(Self::Mixed(puts)),
                _ => Err(format!("{text:?} is not put, get or mixed:PERCENT-OF-PUTS")),
            },
        }
    }
}

impl std::fmt::Display for OperationMix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Put => f.write_str("put"),
            Self::Get => f.write_str("get"),
            Self::Mixed(puts) => write!(f, "mixed:{puts}"),
        }
    }
}

/// The parameters of a benchmark run.
#[derive(Clone)]
pub struct LoadPlan {
    /// Number of connections, spread round-robin over the endpoints.
    pub connections: usize,
    pub mix: OperationMix,
    /// Value size in bytes.
    pub value_size: usize,
    /// Number of distinct keys.
    pub keys: u64,
    pub chooser: KeyChooser,
    /// Prefix of all keys.
    pub prefix: String,
    /// Length of the measurement, excluding the warm-up.
    pub duration: Duration,
    pub warmup: Duration,
    pub seed: u64,
}

impl LoadPlan {
    /// Returns the name of the benchmark key with this number.
    #[must_use]
    pub fn key(&self, number: u64) -> String {
        format!("{}{number:08}", self.prefix)
    }
}

/// The results of a run.
pub struct LoadMeasurements {
    /// Latencies of writes that succeeded, in nanoseconds.
    pub puts: Histogram<u64>,
    /// Latencies of reads that succeeded, in nanoseconds.
    pub gets: Histogram<u64>,
    /// Failures by kind.
    pub failures: BTreeMap<LoadFailure, u64>,
    /// Longest time in which a single connection had no success.
    pub longest_gap: Duration,
    /// Indexed by endpoint: the longest time in which no connection to any other endpoint had a success.
    pub gaps_without: Vec<Duration>,
    begin: Instant,
    end: Instant,
    /// Indexed by endpoint: when a connection to any other endpoint last had a success.
    last_success_elsewhere: Vec<Instant>,
}

impl LoadMeasurements {
    fn new(endpoints: usize, begin: Instant, end: Instant) -> Self {
        let histogram = || {
            Histogram::new_with_bounds(MIN_LATENCY_NANOS, MAX_LATENCY_NANOS, HISTOGRAM_DIGITS)
                .expect("invariant: the constants make a histogram")
        };
        Self {
            puts: histogram(),
            gets: histogram(),
            failures: BTreeMap::new(),
            longest_gap: Duration::ZERO,
            gaps_without: vec![Duration::ZERO; endpoints],
            begin,
            end,
            last_success_elsewhere: vec![begin; endpoints],
        }
    }

    /// Returns the number of operations that succeeded.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.puts.len() + self.gets.len()
    }

    /// Returns the number of operations that failed.
    #[must_use]
    pub fn errors(&self) -> u64 {
        self.failures.values().sum()
    }

    fn is_in_window(&self, at: Instant) -> bool {
        (self.begin..self.end).contains(&at)
    }

    /// Records an operation's latency and the stalls that it ends. `last_success` is that of the calling loop.
    fn record_success(
        &mut self,
        is_put: bool,
        endpoint: usize,
        begun: Instant,
        ended: Instant,
        last_success: &mut Instant,
    ) {
        if !self.is_in_window(ended) {
            return;
        }
        let nanos = u64::try_from(ended.duration_since(begun).as_nanos()).unwrap_or(u64::MAX);
        let histogram = if is_put { &mut self.puts } else { &mut self.gets };
        histogram.saturating_record(nanos);

        self.longest_gap = self.longest_gap.max(ended.duration_since(*last_success));
        *last_success = ended;

        // `gaps_without[e]` is the longest stall of the clients of all endpoints except `e`. So this success ends a
        // stall in every entry but that of its own endpoint.
        for excluded in (0..self.gaps_without.len()).filter(|excluded| *excluded != endpoint) {
            let gap = ended.saturating_duration_since(self.last_success_elsewhere[excluded]);
            self.gaps_without[excluded] = self.gaps_without[excluded].max(gap);
            self.last_success_elsewhere[excluded] = ended;
        }
    }

    fn record_failure(&mut self, failure: LoadFailure, at: Instant) {
        if self.is_in_window(at) {
            *self.failures.entry(failure).or_default() += 1;
        }
    }

    /// Accounts for the gap between the last success and the end of the run.
    fn record_final_gaps(&mut self, connections: usize) {
        // Each gap is that of the clients of all endpoints except one, so it needs two endpoints in use.
        let endpoints_in_use = connections.min(self.gaps_without.len());
        if endpoints_in_use < 2 {
            return;
        }
        for (longest_gap, last_success) in self.gaps_without.iter_mut().zip(&self.last_success_elsewhere) {
            let final_gap = self.end.saturating_duration_since(*last_success);
            *longest_gap = final_gap.max(*longest_gap);
        }
    }
}

/// Writes every key once.
///
/// # Errors
/// A key could not be written, which would invalidate the measurement.
pub fn fill<'a>(targets: &'a [LoadTarget], plan: &'a LoadPlan) -> LocalBoxFuture<'a, Result<(), LoadFailure>> {
    Box::pin(fill_all(targets, plan))
}

async fn fill_all(targets: &[LoadTarget], plan: &LoadPlan) -> Result<(), LoadFailure> {
    let fillers = (0..FILL_CONNECTIONS).map(|filler| async move {
        let mut connection = Connection::open(&targets[filler % targets.len()]).await?;
        let mut rng = StdRng::seed_from_u64(plan.seed ^ filler as u64);
        let values = random_values(plan.value_size, &mut rng);
        for number in (0..plan.keys).skip(filler).step_by(FILL_CONNECTIONS) {
            connection.put(&key_url_path(&plan.key(number)), values[rng.random_range(0..values.len())].clone()).await?;
        }
        Ok(())
    });
    join_all(fillers).await.into_iter().collect()
}

/// Deletes every key once.
///
/// # Errors
/// A key could not be deleted; others may be left too.
pub async fn clear(targets: &[LoadTarget], plan: &LoadPlan) -> Result<(), LoadFailure> {
    let sweepers = (0..FILL_CONNECTIONS).map(|sweeper| async move {
        let mut connection = Connection::open(&targets[sweeper % targets.len()]).await?;
        for number in (0..plan.keys).skip(sweeper).step_by(FILL_CONNECTIONS) {
            connection.delete(&key_url_path(&plan.key(number))).await?;
        }
        Ok(())
    });
    join_all(sweepers).await.into_iter().collect()
}

/// Runs the warm-up and the measurement.
pub fn run<'a>(targets: &'a [LoadTarget], plan: &'a LoadPlan) -> LocalBoxFuture<'a, LoadMeasurements> {
    Box::pin(run_with::<Connection>(targets, plan))
}

/// Runs the benchmark like [`run`], but with any client type.
pub async fn run_with<C: LoadClient>(targets: &[LoadTarget], plan: &LoadPlan) -> LoadMeasurements {
    let begin = clock::monotonic_now() + plan.warmup;
    let measured = RefCell::new(LoadMeasurements::new(targets.len(), begin, begin + plan.duration));
    let loops = (0..plan.connections).map(|number| {
        let endpoint = number % targets.len();
        let rng = StdRng::seed_from_u64(plan.seed.wrapping_add(number as u64));
        let load_loop = LoadLoop { plan, target: &targets[endpoint], endpoint, measured: &measured, rng };
        load_loop.run::<C>()
    });
    join_all(loops).await;
    let mut measured = measured.into_inner();
    measured.record_final_gaps(plan.connections);
    measured
}

struct LoadLoop<'a> {
    plan: &'a LoadPlan,
    target: &'a LoadTarget,
    endpoint: usize,
    measured: &'a RefCell<LoadMeasurements>,
    rng: StdRng,
}

impl LoadLoop<'_> {
    async fn run<C: LoadClient>(mut self) {
        let values = random_values(self.plan.value_size, &mut self.rng);
        let begin = self.measured.borrow().begin;
        let end = self.measured.borrow().end;

        let mut last_success = begin;
        let mut connection = None;
        while clock::monotonic_now() < end {
            let connected = match connection.take() {
                Some(client) => Ok(client),
                None => C::open(self.target).await,
            };
            match connected {
                Ok(client) => connection = self.operate(client, &values, &mut last_success).await,
                Err(failure) => self.measured.borrow_mut().record_failure(failure, clock::monotonic_now()),
            }
            if connection.is_none() {
                clock::sleep(REOPEN_PAUSE).await;
            }
        }
        let mut measured = self.measured.borrow_mut();
        measured.longest_gap = measured.longest_gap.max(end.saturating_duration_since(last_success));
    }

    /// Performs one operation, and returns the connection if it can be reused.
    async fn operate<C: LoadClient>(
        &mut self,
        mut client: C,
        values: &[Bytes],
        last_success: &mut Instant,
    ) -> Option<C> {
        let is_put = match self.plan.mix {
            OperationMix::Put => true,
            OperationMix::Get => false,
            OperationMix::Mixed(puts) => self.rng.random_range(0..100) < puts,
        };
        let key = self.plan.key(self.plan.chooser.next(&mut self.rng));
        let value = is_put.then(|| values[self.rng.random_range(0..values.len())].clone());

        let begun = clock::monotonic_now();
        let result = match value {
            Some(value) => client.put(&key, value).await,
            None => client.get(&key, self.plan.value_size).await,
        };
        let ended = clock::monotonic_now();

        let mut measured = self.measured.borrow_mut();
        match result {
            Ok(()) => measured.record_success(is_put, self.endpoint, begun, ended, last_success),
            Err(failure) => measured.record_failure(failure, ended),
        }
        let is_reusable = matches!(result, Ok(()) | Err(LoadFailure::Status(_) | LoadFailure::WrongValue));
        is_reusable.then_some(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mix_round_trips_through_text() {
        for text in ["put", "get", "mixed:50", "mixed:0"] {
            assert_eq!(text.parse::<OperationMix>().map(|mix| mix.to_string()).as_deref(), Ok(text));
        }
        for bad in ["", "mixed", "mixed:101", "both"] {
            assert!(bad.parse::<OperationMix>().is_err(), "{bad}");
        }
    }

    #[test]
    fn gaps_exclude_each_endpoint_in_turn() {
        let begin = clock::monotonic_now();
        let at = |millis| begin + Duration::from_millis(millis);
        let mut measured = LoadMeasurements::new(2, begin, at(100));
        let (mut first, mut second) = (begin, begin);
        measured.record_success(true, 0, at(9), at(10), &mut first);
        measured.record_success(true, 1, at(29), at(30), &mut second);
        measured.record_success(true, 0, at(69), at(70), &mut first);
        measured.record_success(true, 0, at(100), at(101), &mut first);
        measured.record_final_gaps(2);
        // Excluding endpoint 0 leaves a success at 30 and a gap until 100. Excluding endpoint 1 leaves the gap from 10
        // to 70.
        assert_eq!(measured.gaps_without, [Duration::from_millis(70), Duration::from_millis(60)]);
        assert_eq!(measured.longest_gap, Duration::from_millis(60));
        assert_eq!(measured.operations(), 3);
    }
}
