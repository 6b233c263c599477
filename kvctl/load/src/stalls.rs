//! The load that shows whether a slow node delays requests: gets, puts, compare-and-sets and increments.
//!
//! Each kind runs on hot keys, which clients share, and on cold keys, which have one writer. With eight clients or
//! more, each client keeps to one of these lanes, so that a stalled lane does not hide the others. No request is
//! retried. At the end, the keys are compared with the acknowledged writes and deleted.

mod client;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvnode_runtime::clock;
use serde::Serialize;

use self::client::CounterClient;
use crate::REOPEN_PAUSE;
use crate::connection::{LoadFailure, LoadTarget};

/// Each kind of request has a hot lane, with an even number, and then a cold one.
const LANES: usize = 2 * RequestKind::ALL.len();
/// Keys per lane: enough that every node is likely to be the first replica of one.
const KEYS: usize = 16;
/// All clients of a hot lane use one key for this long, and then the next.
const HOT_KEY_MILLIS: u128 = 250;
/// A client's final reads end when none has succeeded for this long. Its remaining keys then count as wrong.
const READ_BACK_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    Get,
    Put,
    CompareAndSet,
    Increment,
}

impl RequestKind {
    pub(crate) const ALL: [Self; 4] = [Self::Get, Self::Put, Self::CompareAndSet, Self::Increment];

    #[must_use]
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::CompareAndSet => "compare-and-set",
            Self::Increment => "increment",
        }
    }
}

/// One finished request. Neither a missing key nor an unmet condition is a failure.
#[derive(Debug, Clone, Copy)]
pub struct TimedRequest {
    pub kind: RequestKind,
    pub is_hot: bool,
    pub took: Duration,
    pub failure: Option<LoadFailure>,
}

/// The statistics of one kind of request.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct KindSummary {
    pub kind: &'static str,
    pub requests: usize,
    /// Failed requests, by reason.
    pub failed: BTreeMap<String, usize>,
    /// The longest request latency in milliseconds, including failed requests.
    pub longest_wait_millis: f64,
}

/// Returns one summary per kind of request.
pub fn summarize<'a>(requests: impl IntoIterator<Item = &'a TimedRequest>) -> [KindSummary; 4] {
    let mut summaries = RequestKind::ALL.map(|kind| KindSummary { kind: kind.name(), ..KindSummary::default() });
    for request in requests {
        let summary = &mut summaries[request.kind as usize];
        summary.requests += 1;
        summary.longest_wait_millis = summary.longest_wait_millis.max(request.took.as_secs_f64() * 1e3);
        if let Some(failure) = request.failure {
            *summary.failed.entry(failure.name()).or_default() += 1;
        }
    }
    summaries
}

/// The result of reading the counters back.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct CounterCheck {
    pub checked: usize,
    /// Counters that miss a write, contain one twice, or could not be read.
    pub wrong: usize,
}

/// The writes to one key, each of which adds one.
#[derive(Debug, Clone, Copy, Default)]
struct WriteTally {
    acknowledged: u64,
    /// Failed writes, which may have been applied.
    unknown: u64,
    /// Puts that overlap, or that failed, may take effect in any order. Such a key is not a counter.
    is_unordered: bool,
}

impl WriteTally {
    fn explains(self, count: u64) -> bool {
        (self.acknowledged..=self.acknowledged + self.unknown).contains(&count)
    }
}

/// The parameters of a load run that measures request stalls.
pub struct StallLoad<'a> {
    /// The endpoints to send requests to; must not be empty.
    pub targets: &'a [LoadTarget],
    pub clients: usize,
    /// The keys are below this prefix and a random name.
    pub prefix: &'a str,
    pub is_stopped: &'a dyn Fn() -> bool,
    /// A callback that receives each request's timing when the request ends.
    pub record: &'a dyn Fn(TimedRequest),
}

impl StallLoad<'_> {
    /// Runs the load until it is stopped, and then checks the counters.
    pub async fn run(&self) -> CounterCheck {
        let run =
            StallRun { load: self, id: rand::random(), begun: clock::monotonic_now(), tallies: RefCell::default() };
        let clients = join_all((0..self.clients).map(|number| run.send_requests(number))).await;

        let tallies = run.tallies.take();
        let keys_of_client = |number| tallies.iter().skip(number).step_by(self.clients);
        let checks = clients
            .into_iter()
            .enumerate()
            .map(|(number, client)| verify_and_delete_counters(client, keys_of_client(number)));
        let wrong = join_all(checks).await.into_iter().sum();
        CounterCheck { checked: tallies.values().filter(|tally| !tally.is_unordered).count(), wrong }
    }
}

struct StallRun<'a> {
    load: &'a StallLoad<'a>,
    id: u64,
    begun: Instant,
    /// The write counts of each key, by the key's URL path.
    tallies: RefCell<BTreeMap<String, WriteTally>>,
}

impl<'a> StallRun<'a> {
    /// Runs client `number` until the load stops. The clients form groups, with one client per lane, and each group has
    /// its own cold keys.
    async fn send_requests(&self, number: usize) -> CounterClient<'a> {
        let first_lane = number % LANES;
        let group = number / LANES;
        // Adding the group spreads the clients of one lane over the nodes.
        let endpoint = (first_lane + group) % self.load.targets.len();
        let mut client = CounterClient::new(&self.load.targets[endpoint]);

        // With fewer clients than lanes, each client takes several lanes in turn.
        for lane in (first_lane..LANES).step_by(self.load.clients).cycle() {
            if (self.load.is_stopped)() {
                break;
            }
            // Each kind has two adjacent lanes: the hot one, then the cold one.
            let kind = RequestKind::ALL[lane / 2];
            let is_hot = lane % 2 == 0;
            if self.perform(&mut client, kind, is_hot, self.path(kind, is_hot, group)).await.is_err() {
                clock::sleep(REOPEN_PAUSE).await;
            }
        }
        client
    }

    /// Picks the key of the next request, and returns its URL path. Each `group` of clients has its own cold keys.
    fn path(&self, kind: RequestKind, is_hot: bool, group: usize) -> String {
        // Gets read the keys of puts, so that they meet replicas that disagree.
        let writer = if kind == RequestKind::Get { RequestKind::Put } else { kind };
        let key = if is_hot {
            // All clients use the same hot key, and move on to the next one together.
            let time_slot = (clock::monotonic_now() - self.begun).as_millis() / HOT_KEY_MILLIS;
            format!("hot/{}", time_slot % KEYS as u128)
        } else {
            format!("{group}/{}", rand::random_range(0..KEYS))
        };
        crate::key_url_path(&format!("{}/{:x}/{}/{key}", self.load.prefix, self.id, writer.name()))
    }

    /// Reads the counter at `path` or adds one to it, and tallies the outcome of a write for the final check.
    async fn perform(
        &self,
        client: &mut CounterClient<'_>,
        kind: RequestKind,
        is_hot: bool,
        path: String,
    ) -> Result<(), LoadFailure> {
        let applied = match kind {
            RequestKind::Get => return self.timed(kind, is_hot, client.read(&path)).await.map(drop),
            RequestKind::Put => {
                let count = self.tallies.borrow().get(&path).map_or(0, |tally| tally.acknowledged);
                self.timed(kind, is_hot, client.put(&path, count + 1)).await.map(|()| true)
            }
            RequestKind::CompareAndSet => {
                let (count, etag) = self.timed(RequestKind::Get, is_hot, client.read(&path)).await?;
                self.timed(kind, is_hot, client.compare_and_set(&path, etag, count + 1)).await
            }
            RequestKind::Increment => self.timed(kind, is_hot, client.increment(&path)).await.map(|()| true),
        };

        let mut tallies = self.tallies.borrow_mut();
        let tally = tallies.entry(path).or_default();
        match applied {
            Ok(true) => tally.acknowledged += 1,
            // A compare-and-set whose condition failed has changed nothing.
            Ok(false) => {}
            Err(_) => tally.unknown += 1,
        }
        // Concurrent or failed puts may take effect in any order, so the key's final count cannot be predicted.
        if kind == RequestKind::Put && (is_hot || applied.is_err()) {
            tally.is_unordered = true;
        }
        applied.map(drop)
    }

    async fn timed<T>(
        &self,
        kind: RequestKind,
        is_hot: bool,
        request: impl Future<Output = Result<T, LoadFailure>>,
    ) -> Result<T, LoadFailure> {
        let begun = clock::monotonic_now();
        let result = request.await;
        let took = clock::monotonic_now() - begun;
        let failure = result.as_ref().err().copied();
        (self.load.record)(TimedRequest { kind, is_hot, took, failure });
        result
    }
}

/// Reads and deletes these keys, and returns the number of wrong counters. Once no read has succeeded for
/// [`READ_BACK_TIMEOUT`], the remaining counters count as wrong.
async fn verify_and_delete_counters(
    mut client: CounterClient<'_>,
    keys: impl Iterator<Item = (&String, &WriteTally)>,
) -> usize {
    let mut wrong = 0;
    let mut last_success = clock::monotonic_now();
    for (path, tally) in keys {
        let mut is_right = false;
        while clock::monotonic_now() < last_success + READ_BACK_TIMEOUT {
            if let Ok((count, _)) = client.read(path).await {
                is_right = tally.explains(count);
                // A key that stays behind cannot affect a later run, which has another name.
                client.delete(path).await.ok();
                last_success = clock::monotonic_now();
                break;
            }
            clock::sleep(REOPEN_PAUSE).await;
        }
        let has_predictable_count = !tally.is_unordered;
        if has_predictable_count && !is_right {
            wrong += 1;
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_may_exceed_acknowledged_writes_only_by_failed_ones() {
        let explained = |unknown| {
            [6, 7, 8, 9].map(|count| WriteTally { acknowledged: 7, unknown, is_unordered: false }.explains(count))
        };
        assert_eq!(explained(0), [false, true, false, false]);
        assert_eq!(explained(1), [false, true, true, false]);
    }

    #[test]
    fn longest_wait_includes_failed_requests() {
        let put = |seconds, failure| TimedRequest {
            kind: RequestKind::Put,
            is_hot: false,
            took: Duration::from_secs(seconds),
            failure,
        };
        let [gets, puts, ..] = summarize(&[put(2, Some(LoadFailure::Status(504))), put(1, None)]);
        let failed = [("status 504".to_owned(), 1)].into();
        assert_eq!(puts, KindSummary { kind: "put", requests: 2, failed, longest_wait_millis: 2000.0 });
        assert_eq!(gets.requests, 0);
    }
}
