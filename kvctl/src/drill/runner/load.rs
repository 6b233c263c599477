//! The clients of a drill. Each one writes and reads its own keys.
//!
//! A key has one writer, so a read must return the last acknowledged write or one with an unknown outcome. A client
//! moves to another node when it is refused, and retries nothing else.

mod pause;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use kvnode_runtime::clock;

use crate::bench::connection::{LoadFailure, LoadTarget};
use crate::bench::failover::FailoverClient;
use crate::drill::phases::RequestSample;
use crate::drill::verdict::UNCONFIRMED_WRITE;

/// The prefix of the drill's keys, which are deleted at the end.
const KEY_PREFIX: &str = "kvctl.drill";
/// Keys per client: enough to cover many partitions, and few enough that each key is used often.
const KEYS_PER_CLIENT: usize = 8;
/// Pause after a failure, so that clients of a dead node do not spin.
const FAILURE_BACKOFF: Duration = Duration::from_millis(20);
/// Pause before a failed final read is repeated.
const FINAL_READ_BACKOFF: Duration = Duration::from_millis(100);
/// Timeout of the final reads, after which a key counts as lost. The cluster has recovered before they start.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(15);

/// A client workload that runs until it is stopped.
pub(super) struct DrillWorkload {
    targets: Arc<[LoadTarget]>,
    /// Whether the fault affects the target with the same index.
    is_target_faulted: Vec<bool>,
    begun: Instant,
    stopped: Cell<bool>,
    samples: RefCell<Vec<RequestSample>>,
}

impl DrillWorkload {
    pub(super) fn new(targets: Vec<LoadTarget>, is_target_faulted: Vec<bool>) -> Self {
        let begun = clock::monotonic_now();
        let samples = RefCell::default();
        Self { targets: targets.into(), is_target_faulted, begun, stopped: Cell::new(false), samples }
    }

    /// Returns the time since the workload started.
    pub(super) fn elapsed(&self) -> Duration {
        clock::monotonic_now().duration_since(self.begun)
    }

    /// Stops the workload after the requests in flight. Every key is then read once more.
    pub(super) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Runs the clients until they are stopped. Returns the number of keys that lost an acknowledged write.
    pub(super) async fn run(&self, clients: usize) -> usize {
        let clients = (0..clients).map(|number| {
            let client = FailoverClient::new(Arc::clone(&self.targets), number, number as u64);
            DrillClient { load: self, number, client, models: Default::default() }.run()
        });
        join_all(clients).await.into_iter().sum()
    }

    /// Takes the samples collected so far.
    pub(super) fn take_samples(&self) -> Vec<RequestSample> {
        self.samples.take()
    }
}

/// The values that a read of one key may legally return.
#[derive(Default)]
struct KeyModel {
    last_sent: u64,
    acknowledged: Option<u64>,
    /// Writes that failed: each may have been, or may yet be, applied.
    unknown: BTreeSet<u64>,
    has_lost_write: bool,
}

impl KeyModel {
    fn check_read(&mut self, value: Option<u64>) {
        let is_legal = value == self.acknowledged || value.is_some_and(|value| self.unknown.contains(&value));
        self.has_lost_write |= !is_legal;
    }
}

struct DrillClient<'a> {
    load: &'a DrillWorkload,
    number: usize,
    client: FailoverClient,
    models: [KeyModel; KEYS_PER_CLIENT],
}

impl DrillClient<'_> {
    /// Runs until the workload is stopped. Returns the number of keys that lost an acknowledged write.
    async fn run(mut self) -> usize {
        for turn in 0.. {
            if self.load.stopped.get() {
                break;
            }
            // The client cycles through its keys and spends two turns on each: a write, then a read.
            let key = turn / 2 % KEYS_PER_CLIENT;
            let result = if turn % 2 == 0 { self.write(key).await } else { self.read(key).await };
            if result.is_err() {
                clock::sleep(FAILURE_BACKOFF).await;
            }
        }

        let deadline = clock::monotonic_now() + FINAL_READ_TIMEOUT;
        for key in 0..KEYS_PER_CLIENT {
            self.read_back(key, deadline).await;
        }
        self.models.iter().filter(|model| model.has_lost_write).count()
    }

    async fn write(&mut self, key: usize) -> Result<(), LoadFailure> {
        let model = &mut self.models[key];
        model.last_sent += 1;
        let value = model.last_sent;
        let sent = self.exchange(Method::PUT, key, Bytes::from(value.to_string())).await;
        let model = &mut self.models[key];
        match sent {
            Ok(_) => model.acknowledged = Some(value),
            Err(_) => {
                // A write that failed may still take effect.
                model.unknown.insert(value);
            }
        }
        sent.map(|_| ())
    }

    async fn read(&mut self, key: usize) -> Result<(), LoadFailure> {
        // Until a write is acknowledged, the key may hold a value from an earlier drill.
        if self.models[key].acknowledged.is_none() {
            return Ok(());
        }
        let found = self.exchange(Method::GET, key, Bytes::new()).await?;
        self.models[key].check_read(found);
        Ok(())
    }

    /// Checks a key a last time and deletes it. A key that cannot be read by the deadline counts as lost.
    async fn read_back(&mut self, key: usize, deadline: Instant) {
        while clock::monotonic_now() < deadline {
            if self.read(key).await.is_ok() {
                // If the delete fails, the next drill overwrites the key.
                self.exchange(Method::DELETE, key, Bytes::new()).await.ok();
                return;
            }
            clock::sleep(FINAL_READ_BACKOFF).await;
        }
        self.models[key].has_lost_write = true;
    }

    /// Sends one request and records its sample. Returns the number that the response holds, or `None` if it holds no
    /// number or the key is missing.
    async fn exchange(&mut self, method: Method, key: usize, body: Bytes) -> Result<Option<u64>, LoadFailure> {
        let path = format!("/v1/kv/{KEY_PREFIX}/{}/{key}", self.number);
        let begun = self.load.elapsed();
        let is_write = method == Method::PUT;
        let response = self.client.exchange(method, &path, body).await;
        let ended = self.load.elapsed();

        let result = match response {
            Ok((status, body)) if status.is_success() => {
                Ok(std::str::from_utf8(&body).ok().and_then(|text| text.parse().ok()))
            }
            Ok((StatusCode::NOT_FOUND, _)) => Ok(None),
            Ok((status, _)) => Err(LoadFailure::Status(status.as_u16())),
            Err(failure) => Err(failure),
        };

        let failure = result.as_ref().err().map(|failure| match failure {
            // A write that timed out may have been applied, so it is counted apart from definite failures.
            LoadFailure::Status(504) if is_write => UNCONFIRMED_WRITE.to_owned(),
            other => other.name(),
        });
        self.record_sample(begun, ended, failure);
        result
    }

    /// Records this client's latest request. Both times count from the start of the load.
    fn record_sample(&self, begun: Duration, ended: Duration, failure: Option<String>) {
        let target_index = self.client.through();
        let used_faulted_node = self.load.is_target_faulted.get(target_index).copied().unwrap_or(false);
        let sample = RequestSample { at: ended, took: ended.saturating_sub(begun), hit: used_faulted_node, failure };
        self.load.samples.borrow_mut().push(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_must_return_acknowledged_or_indeterminate_write() {
        let wrong = |found: Option<u64>| {
            let mut model =
                KeyModel { last_sent: 9, acknowledged: Some(7), unknown: [8].into(), has_lost_write: false };
            model.check_read(found);
            model.has_lost_write
        };
        assert_eq!([Some(7), Some(8), Some(6), None].map(wrong), [false, false, true, true]);
    }
}
