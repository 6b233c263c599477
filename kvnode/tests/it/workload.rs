//! Client workloads that run during faults and record their results.
//!
//! [`RecordedWorkload`] is a closed loop of reads, puts and deletes on a few keys, for the linearizability checker.
//! [`KeyWriter`] is a closed loop of puts to new keys, and records which were acknowledged. Both run until stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use audit::history::{RecordedKind, Recorder};
use audit::session::{Clock, Session, encode_value};
use kvclient::{Client, Options, PutOptions};
use kvnode::api::types::Outcome;
use kvnode::runtime::clock;
use kvnode::runtime::tasks::Tasks;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Server-side time limit of one operation: short, so that a paused node does not stop the clients.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(1000);

/// Pause after a refused operation, so that clients of a dead node do not spin.
pub(crate) const ERROR_BACKOFF: Duration = Duration::from_millis(5);

/// Options for a request whose latency is not what the test checks. It outlasts a pause of a busy disk, and ends before
/// the client's own 4 s.
pub(crate) fn options() -> Options {
    Options { consistency: None, timeout: Some(Duration::from_millis(3500)) }
}

/// Returns `options` for a put.
pub(crate) fn put_options() -> PutOptions {
    PutOptions { options: options(), ..PutOptions::default() }
}

/// Options with the short time limit, for workloads that run during faults.
pub(crate) fn short_timeout_options() -> Options {
    Options { consistency: None, timeout: Some(TIMEOUT) }
}

/// Returns `short_timeout_options` for a put.
pub(crate) fn short_timeout_put_options() -> PutOptions {
    PutOptions { options: short_timeout_options(), ..PutOptions::default() }
}

/// A stop flag for clients, shared by its clones.
#[derive(Clone, Default)]
pub(crate) struct StopFlag(Arc<AtomicBool>);

impl StopFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Returns a clock that counts nanoseconds from now.
pub(crate) fn history_clock() -> Clock {
    let start = clock::monotonic_now();
    Arc::new(move || u64::try_from(start.elapsed().as_nanos()).expect("centuries"))
}

/// Sends and records a get, put or delete, and returns whether it succeeded.
pub(crate) async fn send_recorded_operation(session: &Session, node: &Client, key: &str, kind: RecordedKind) -> bool {
    let request = async {
        match kind {
            RecordedKind::Get { .. } => {
                Ok(node.get(key.as_bytes(), short_timeout_options()).await?.map(|found| found.value))
            }
            RecordedKind::Put { value } => {
                node.put(key.as_bytes(), encode_value(value).into(), &short_timeout_put_options()).await.map(|_| None)
            }
            RecordedKind::Delete => node.delete(key.as_bytes(), short_timeout_options()).await.map(|_| None),
            RecordedKind::PutUntil { .. } | RecordedKind::Swap { .. } => unreachable!("`mixture` records these itself"),
        }
    };
    session.record(key, kind, request, |error| error.outcome() == Outcome::NotApplied).await.is_ok()
}

/// A workload on few keys: half reads, four tenths puts and one tenth deletes, each through a random node.
pub(crate) struct RecordedWorkload {
    pub(crate) clients: u32,
    pub(crate) keys: u32,
    pub(crate) seed: u64,
}

impl RecordedWorkload {
    /// Starts the clients, each with its own connections from `nodes`. They run until `stop`.
    pub(crate) fn start(&self, nodes: impl Fn() -> Vec<Client>, stop: &StopFlag, tasks: &Tasks) -> Arc<Recorder> {
        let (recorder, clock) = (Arc::default(), history_clock());
        for id in 0..self.clients {
            let (mut session, nodes, stop) = (Session::new(id, &recorder, &clock), nodes(), stop.clone());
            let (mut random, keys) = (StdRng::seed_from_u64(self.seed ^ u64::from(id)), self.keys);
            tasks.spawn_to_end("recorded client", async move {
                while !stop.is_set() {
                    let key = format!("key-{}", random.random_range(0..keys));
                    let node = &nodes[random.random_range(0..nodes.len())];
                    let kind = match random.random_range(0..10) {
                        0..5 => RecordedKind::Get { observed: None },
                        5..9 => RecordedKind::Put { value: session.new_value() },
                        _ => RecordedKind::Delete,
                    };
                    if !send_recorded_operation(&session, node, &key, kind).await {
                        clock::sleep(ERROR_BACKOFF).await;
                    }
                }
            });
        }
        recorder
    }
}

/// A writer's final report.
#[derive(Default)]
pub(crate) struct WriterReport {
    /// Keys whose last write was acknowledged, with the expected value, or `None` if deleted.
    pub(crate) acknowledged: Vec<(String, Option<String>)>,
    /// The number of acknowledged puts and deletes.
    pub(crate) acks: usize,
    pub(crate) errors: Vec<String>,
    /// Operations that failed, were tried again at once, and failed again.
    pub(crate) failed_twice: usize,
    /// Longest time between two acknowledgements.
    pub(crate) longest_gap: Duration,
}

/// A client of one node that puts new keys and deletes every tenth of them again.
pub(crate) struct KeyWriter {
    pub(crate) client: Client,
    /// The key prefix, which must be unique within the test.
    pub(crate) prefix: String,
    pub(crate) value_bytes: usize,
    pub(crate) stop: StopFlag,
    /// Counts acknowledgements as they come.
    pub(crate) count: Arc<std::sync::atomic::AtomicUsize>,
}

impl KeyWriter {
    /// Writes until stopped.
    pub(crate) async fn run(self) -> WriterReport {
        let mut written = WriterReport::default();
        let mut last = clock::monotonic_now();
        for number in 0u64.. {
            if self.stop.is_set() {
                break;
            }
            let key = format!("{}-{number}", self.prefix);
            let value = format!("{key}:{}", "v".repeat(self.value_bytes));
            if !self.write_with_retry(&mut written, &key, Some(&value)).await {
                continue;
            }
            let mut expected = Some(value);
            self.acknowledged(&mut written, &mut last);
            if number % 10 == 9 {
                if !self.write_with_retry(&mut written, &key, None).await {
                    // The delete may or may not have happened: the key proves nothing.
                    continue;
                }
                self.acknowledged(&mut written, &mut last);
                expected = None;
            }
            written.acknowledged.push((key, expected));
        }
        written
    }

    fn acknowledged(&self, written: &mut WriterReport, last: &mut Instant) {
        written.acks += 1;
        self.count.fetch_add(1, Ordering::Relaxed);
        let now = clock::monotonic_now();
        written.longest_gap = written.longest_gap.max(now - *last);
        *last = now;
    }

    /// Puts or deletes a key, with one retry. Returns false if both attempts fail.
    async fn write_with_retry(&self, written: &mut WriterReport, key: &str, value: Option<&str>) -> bool {
        for turn in 0..2 {
            let result = match value {
                Some(value) => {
                    self.client.put(key.as_bytes(), value.to_owned().into(), &short_timeout_put_options()).await
                }
                None => self.client.delete(key.as_bytes(), short_timeout_options()).await,
            };
            let Err(error) = result else { return true };
            if !self.stop.is_set() {
                written.errors.push(error.to_string());
                written.failed_twice += turn;
            }
            clock::sleep(ERROR_BACKOFF).await;
        }
        false
    }
}

/// Reads every key through `client`, and describes each mismatch.
pub(crate) async fn find_mismatches(
    client: &Client,
    expected: &[(String, Option<String>)],
    options: Options,
) -> Vec<String> {
    use base64::Engine;
    use kvnode::api::types::{BatchOperation, BatchRequest};
    let mut wrong = Vec::new();
    for chunk in expected.chunks(100) {
        let get = |(key, _): &(String, Option<String>)| BatchOperation::Get { key: key.clone() };
        let request = BatchRequest { operations: chunk.iter().map(get).collect() };
        let response = client.batch_results(&request, options).await.expect("the cluster answers");
        for ((key, expected), result) in chunk.iter().zip(response.results) {
            let decode = |text: String| base64::engine::general_purpose::STANDARD.decode(text).expect("base64");
            let found = result.value.map(|text| String::from_utf8_lossy(&decode(text)).into_owned());
            match (result.status, &found) {
                (200, found) if found == expected => {}
                (404, None) if expected.is_none() => {}
                (status, found) => wrong.push(format!("{key}: status {status}, {:?}", found.as_ref().map(String::len))),
            }
        }
    }
    wrong
}
