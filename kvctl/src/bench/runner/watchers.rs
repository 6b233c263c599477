//! `bench --watchers`: measures how fast many watchers of one prefix receive a change, and the cost to the nodes.
//!
//! One client writes a timestamp ten times a second, and each watcher computes the delay. They all run in this process,
//! so its own load is part of the result.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::{self, Either};
use hdrhistogram::Histogram;
use kvclient::{Client, Error, Event, Options, PutOptions, Watching};
use kvnode_runtime::clock;
use serde::Serialize;

use super::BenchOptions;
use crate::bench::usage::{UsageSnapshot, own_cpu_time};
use crate::error::CommandError;
use crate::nodes::process::ProcessRecord;
use crate::session::Session;
use crate::ui::pluralize;
use crate::ui::progress::ProgressTask;

/// Interval between writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
/// The number of keys, which are written round-robin.
const KEY_COUNT: u32 = 10;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for all watches to start.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time allowed for the last change to reach the watchers.
const FINAL_DELIVERY_WAIT: Duration = Duration::from_secs(2);
/// The histogram's highest value, in microseconds.
const MAX_DELAY_MICROS: u64 = 60_000_000;
const HISTOGRAM_DIGITS: u8 = 3;

/// The result of a watcher benchmark.
#[derive(Serialize)]
pub(crate) struct WatchBenchReport {
    pub(crate) watchers: usize,
    pub(crate) changes: u32,
    /// Notifications received, out of `expected`.
    pub(crate) heard: u64,
    pub(crate) expected: u64,
    /// Latencies are measured from the moment that the write was sent.
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    pub(crate) longest_ms: f64,
    /// CPU cores used by kvctl during the writes.
    pub(crate) client_cores: f64,
    pub(crate) nodes: Vec<NodeResourceUsage>,
}

#[derive(Serialize)]
pub(crate) struct NodeResourceUsage {
    pub(crate) name: String,
    pub(crate) cores: f64,
    pub(crate) resident_bytes: u64,
}

struct WatcherStats {
    /// The start of the benchmark, from which the written timestamps count.
    begun: Instant,
    watchers: usize,
    /// The number of watchers that are ready to receive changes.
    ready: usize,
    delays: Histogram<u64>,
}

/// Runs the watchers and the writer concurrently, and deletes the keys after a successful measurement.
pub(super) async fn run(
    session: &Session,
    bench: &BenchOptions,
    processes: &[(String, ProcessRecord)],
    watchers: usize,
) -> Result<WatchBenchReport, CommandError> {
    let client = session.client(REQUEST_TIMEOUT)?;
    let prefix = format!("{}watched/", bench.own_prefix());
    let delays = Histogram::new_with_max(MAX_DELAY_MICROS, HISTOGRAM_DIGITS)
        .map_err(|error| CommandError::failed("cannot create the latency histogram").because(&error))?;
    let begun = clock::monotonic_now();
    let stats = RefCell::new(WatcherStats { begun, watchers, ready: 0, delays });

    let with_current_values = true;
    // The watchers prefer different endpoints, which spreads them over the nodes.
    let watches = (0..watchers).map(|number| client.preferring(number).watch(prefix.as_bytes(), with_current_values));
    let listening = future::try_join_all(watches.map(|watching| record_watch_delays(watching, &stats, begun)));
    let writing = Box::pin(write_and_measure(session, bench, &client, &prefix, processes, &stats));

    // The watchers never end by themselves, so finishing before the writer is a failure.
    let report = match future::select(Box::pin(listening), writing).await {
        Either::Left((Err(error), _)) => return Err(error.into()),
        Either::Left((Ok(_), _)) => return Err(CommandError::failed("all watchers have disconnected")),
        Either::Right((report, _)) => report?,
    };

    for number in 0..KEY_COUNT {
        client.delete(format!("{prefix}{number}").as_bytes(), Options::default()).await?;
    }
    Ok(report)
}

/// Records the delay of each change until the watch fails.
async fn record_watch_delays(
    mut watching: Watching,
    stats: &RefCell<WatcherStats>,
    begun: Instant,
) -> Result<(), Error> {
    // A watch first lists the existing keys. Those are left over from an aborted run, so they are skipped.
    while !matches!(watching.next_event().await?, Event::Complete) {}
    stats.borrow_mut().ready += 1;

    loop {
        match watching.next_event().await? {
            Event::Put(item) => {
                // The value is the time of the write, in microseconds since `begun`. Events carry it in base64.
                let value = item.value.and_then(|encoded| STANDARD.decode(encoded).ok());
                let sent_at = value.and_then(|bytes| String::from_utf8(bytes).ok()?.parse::<u64>().ok());
                let delay = micros_since(begun).saturating_sub(sent_at.unwrap_or_default());
                stats.borrow_mut().delays.saturating_record(delay);
            }
            Event::Delete(_) | Event::Reset | Event::Complete => {}
        }
    }
}

fn micros_since(begun: Instant) -> u64 {
    u64::try_from(clock::monotonic_now().duration_since(begun).as_micros()).unwrap_or(u64::MAX)
}

/// Waits for all watches to start, writes the changes and returns the measurements.
#[expect(clippy::cast_precision_loss, reason = "delays are far below 2^52")]
async fn write_and_measure(
    session: &Session,
    bench: &BenchOptions,
    client: &Client,
    prefix: &str,
    processes: &[(String, ProcessRecord)],
    stats: &RefCell<WatcherStats>,
) -> Result<WatchBenchReport, CommandError> {
    let WatcherStats { begun, watchers, .. } = *stats.borrow();
    let task = session.ui.progress().task(pluralize(watchers, "watcher"));
    await_watchers(&task, stats).await?;

    let usage_before = UsageSnapshot::take(processes);
    let client_cpu_before = own_cpu_time();
    let writes_began = clock::monotonic_now();
    let changes = write_timestamps(client, prefix, begun, writes_began, bench.duration).await?;

    let seconds = clock::monotonic_now().duration_since(writes_began).as_secs_f64();
    let client_cores = own_cpu_time().saturating_sub(client_cpu_before).as_secs_f64() / seconds;
    let nodes = usage_before.spent().into_iter().map(|usage| NodeResourceUsage {
        name: usage.node,
        cores: usage.processor.as_secs_f64() / seconds,
        resident_bytes: usage.resident_bytes,
    });
    let nodes = nodes.collect();

    // The CPU usage is read before this wait, whose idle time would dilute it.
    clock::sleep(FINAL_DELIVERY_WAIT).await;
    let delays = &stats.borrow().delays;
    let millis = |micros: u64| micros as f64 / 1000.0;
    Ok(WatchBenchReport {
        watchers,
        changes,
        heard: delays.len(),
        expected: watchers as u64 * u64::from(changes),
        p50_ms: millis(delays.value_at_quantile(0.5)),
        p99_ms: millis(delays.value_at_quantile(0.99)),
        longest_ms: millis(delays.max()),
        client_cores,
        nodes,
    })
}

/// Waits until every watcher is ready to receive changes.
async fn await_watchers(task: &ProgressTask, stats: &RefCell<WatcherStats>) -> Result<(), CommandError> {
    let WatcherStats { begun, watchers, .. } = *stats.borrow();
    while stats.borrow().ready < watchers {
        if clock::monotonic_now().duration_since(begun) >= START_TIMEOUT {
            let ready = stats.borrow().ready;
            return Err(CommandError::failed(format!("only {ready} of {watchers} watches have started")));
        }
        clock::sleep(WRITE_INTERVAL).await;
    }
    task.done(&format!("started in {:.1} s", clock::monotonic_now().duration_since(begun).as_secs_f64()));
    Ok(())
}

/// Writes the microseconds since `time_origin` to the keys in turn, for `duration`. Returns the number of writes.
async fn write_timestamps(
    client: &Client,
    prefix: &str,
    time_origin: Instant,
    writes_began: Instant,
    duration: Duration,
) -> Result<u32, CommandError> {
    let mut changes = 0;
    while clock::monotonic_now().duration_since(writes_began) < duration {
        let key = format!("{prefix}{}", changes % KEY_COUNT);
        let value = micros_since(time_origin).to_string();
        client.put(key.as_bytes(), value.into(), &PutOptions::default()).await?;
        changes += 1;
        clock::sleep(WRITE_INTERVAL).await;
    }
    Ok(changes)
}
