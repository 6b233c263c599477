//! Loads one running store with the loops of `kvctl bench`, and prints what it measured as JSON.
//!
//! `kvnode/benches/compare/run.py` starts the stores and passes a [`BenchmarkJob`] as the only argument. Each store has
//! its own client, and `tasks` has the workloads other than puts and gets. `drive scan PREFIX` runs `scan` instead.
#![expect(clippy::print_stdout, reason = "its output is its purpose")]

mod clients;
mod consul;
mod counters;
mod direct;
mod etcd;
mod kvstore;
mod protobuf;
mod redis;
mod scan;
mod tasks;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use clients::{BatchClient, CoordinationClient};
use consul::ConsulClient;
use direct::DirectClient;
use etcd::EtcdClient;
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use kvnode_runtime::clock;
use load::LoadPlan;
use load::connection::{Connection, LoadFailure, LoadTarget, random_values};
use load::keys::{Distribution, KeyChooser};
use load::stalls::{StallLoad, summarize};
use redis::RedisClient;
use serde::Deserialize;
use serde_json::{Value, json};
use tasks::BenchmarkTask;

/// A batch size that both kvstore and etcd accept in one request.
const BATCH_KEYS: usize = 100;
const BATCH_BYTES: usize = 1 << 19;
/// The unit of CPU time in `/proc`.
const TICK_MICROS: u64 = 10_000;
const NANOS_PER_MILLI: f64 = 1e6;
const HISTOGRAM_SIGNIFICANT_DIGITS: u8 = 3;

type Error = Box<dyn std::error::Error>;

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Protocol {
    Kvstore,
    Etcd,
    Redis,
    Consul,
}

#[derive(Deserialize)]
struct BenchmarkJob {
    protocol: Protocol,
    endpoints: Vec<String>,
    ca_file: PathBuf,
    token_file: Option<PathBuf>,
    /// The node processes, whose CPU time is measured.
    pids: Vec<u32>,
    /// Without a mix or a task, every key is written once, in batches.
    mix: Option<String>,
    task: Option<BenchmarkTask>,
    /// Runs the load of `kvctl drill pause` instead, on kvstore only.
    #[serde(default)]
    stalls: bool,
    /// Sends each request to a replica of its key, on kvstore only.
    #[serde(default)]
    direct: bool,
    /// How many endpoints of kvstore report their messages, bytes and syncs per operation.
    #[serde(default)]
    counted_nodes: usize,
    connections: usize,
    size: usize,
    keys: u64,
    zipfian: bool,
    warmup: f64,
    seconds: f64,
    timeout: f64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    if let [_, command, prefix] = &std::env::args().collect::<Vec<_>>()[..]
        && command == "scan"
    {
        return scan::print_entries(prefix).await;
    }

    let is_json_object = |argument: &String| argument.starts_with('{');
    let Some(job) = std::env::args().nth(1).filter(is_json_object) else {
        println!("nothing to drive; use: make bench-peers");
        return Ok(());
    };
    let job: BenchmarkJob = serde_json::from_str(&job)?;

    let targets = build_targets(&job)?;
    // A `DirectClient` is opened with one target, but needs them all to reach the replicas of each key.
    direct::NODES.get_or_init(|| job.endpoints.iter().cloned().zip(targets.clone()).collect());

    let connecting = targets.iter().take(job.counted_nodes).map(Connection::open);
    let mut metrics_connections = try_join_all(connecting).await.map_err(LoadFailure::name)?;
    let (measured, rates) =
        tokio::join!(run_job(&job, &targets), counters::rates(&mut metrics_connections, job.warmup, job.seconds));

    // The nodes' counters are reported per operation.
    let mut measured = measured?;
    for (name, rate) in rates.map_err(LoadFailure::name)? {
        measured[name] = measured["rate"].as_f64().map(|operation_rate| rate / operation_rate).into();
    }
    println!("{measured}");
    Ok(())
}

fn build_targets(job: &BenchmarkJob) -> Result<Vec<LoadTarget>, Error> {
    let token = job.token_file.as_ref().map(std::fs::read_to_string).transpose()?.unwrap_or_default();
    let mut targets = LoadTarget::all(&job.endpoints, &std::fs::read(&job.ca_file)?, token.trim())?;
    for target in &mut targets {
        target.timeout = Duration::from_secs_f64(job.timeout);
    }
    Ok(targets)
}

async fn run_job(job: &BenchmarkJob, targets: &[LoadTarget]) -> Result<Value, Error> {
    match (&job.protocol, job.task) {
        (Protocol::Kvstore, None) if job.stalls => Ok(drive_stalls(job, targets).await),
        (Protocol::Kvstore, None) if job.direct => drive::<DirectClient>(job, targets).await,
        (Protocol::Kvstore, Some(task)) if job.direct => drive_task::<DirectClient>(job, task, targets).await,
        (Protocol::Kvstore, None) => drive::<Connection>(job, targets).await,
        (Protocol::Kvstore, Some(task)) => drive_task::<Connection>(job, task, targets).await,
        (Protocol::Etcd, None) => drive::<EtcdClient>(job, targets).await,
        (Protocol::Etcd, Some(task)) => drive_task::<EtcdClient>(job, task, targets).await,
        (Protocol::Redis, None) => drive::<RedisClient>(job, targets).await,
        (Protocol::Redis, Some(_)) => Err("Redis takes only puts and gets".into()),
        (Protocol::Consul, None) => drive::<ConsulClient>(job, targets).await,
        (Protocol::Consul, Some(BenchmarkTask::Watch)) => {
            let plan = build_load_plan(job)?;
            summarize_task(job, &plan, consul::time_wake_ups(targets, &plan)).await
        }
        (Protocol::Consul, Some(_)) => Err("Consul takes only puts, gets and watches".into()),
    }
}

fn build_load_plan(job: &BenchmarkJob) -> Result<LoadPlan, Error> {
    Ok(LoadPlan {
        connections: job.connections,
        // A job without a mix fills the store or runs a task, and neither reads this field.
        mix: job.mix.as_deref().unwrap_or("put").parse()?,
        value_size: job.size,
        keys: job.keys,
        chooser: KeyChooser::new(job.keys, if job.zipfian { Distribution::Zipfian } else { Distribution::Uniform }),
        // Each value size has its own keys, because a get checks the size of the value.
        prefix: format!("{}/", job.size),
        duration: Duration::from_secs_f64(job.seconds),
        warmup: Duration::from_secs_f64(job.warmup),
        // A repeated sequence of keys would find them all in a cache.
        seed: rand::random(),
    })
}

/// The CPU time of the nodes during the measurement, in microseconds.
async fn cpu_time(job: &BenchmarkJob, plan: &LoadPlan) -> Result<u64, Error> {
    clock::sleep(plan.warmup).await;
    let before = cpu_ticks(&job.pids)?;
    clock::sleep(plan.duration).await;
    Ok((cpu_ticks(&job.pids)? - before) * TICK_MICROS)
}

/// Summarizes a run: latencies in milliseconds, and CPU time in microseconds per operation. A caller that has measured
/// errors and gaps overwrites those two fields.
fn summary_json(job: &BenchmarkJob, latencies: &Histogram<u64>, cpu_micros: u64) -> Value {
    let millis = |quantile| latencies.value_at_quantile(quantile) as f64 / NANOS_PER_MILLI;
    json!({
        "rate": latencies.len() as f64 / job.seconds,
        "mean": latencies.mean() / NANOS_PER_MILLI,
        "p50": millis(0.5),
        "p99": millis(0.99),
        "p999": millis(0.999),
        "cpu": cpu_micros / latencies.len().max(1),
        "errors": 0,
        "gaps": [],
    })
}

async fn drive_stalls(job: &BenchmarkJob, targets: &[LoadTarget]) -> Value {
    let begin = clock::monotonic_now() + Duration::from_secs_f64(job.warmup);
    let end = begin + Duration::from_secs_f64(job.seconds);
    let requests = RefCell::new(Vec::new());
    let load = StallLoad {
        targets,
        clients: job.connections,
        prefix: "stalls",
        is_stopped: &|| clock::monotonic_now() >= end,
        record: &|request| {
            if clock::monotonic_now() >= begin {
                requests.borrow_mut().push(request);
            }
        },
    };
    let counters = load.run().await;
    let (hot, cold): (Vec<_>, Vec<_>) = requests.take().into_iter().partition(|request| request.is_hot);
    json!({ "hot": summarize(&hot), "cold": summarize(&cold), "counters": counters })
}

async fn drive_task<C: CoordinationClient>(
    job: &BenchmarkJob,
    task: BenchmarkTask,
    targets: &[LoadTarget],
) -> Result<Value, Error> {
    let plan = build_load_plan(job)?;
    summarize_task(job, &plan, tasks::run::<C>(task, targets, &plan)).await
}

/// Runs a task that returns its latencies in nanoseconds.
async fn summarize_task(
    job: &BenchmarkJob,
    plan: &LoadPlan,
    task: impl Future<Output = Result<Vec<u64>, LoadFailure>>,
) -> Result<Value, Error> {
    let mut latencies = Histogram::new(HISTOGRAM_SIGNIFICANT_DIGITS)?;
    let (measured, cpu_micros) = tokio::join!(task, cpu_time(job, plan));
    for nanos in measured.map_err(LoadFailure::name)? {
        latencies.record(nanos)?;
    }
    Ok(summary_json(job, &latencies, cpu_micros?))
}

/// Measures the job's mix of puts and gets. A job without a mix only fills the store, and has no result.
async fn drive<C: BatchClient>(job: &BenchmarkJob, targets: &[LoadTarget]) -> Result<Value, Error> {
    let plan = build_load_plan(job)?;
    if job.mix.is_none() {
        let fillers =
            (0..plan.connections).map(|filler| fill_keys::<C>(&targets[filler % targets.len()], &plan, filler));
        try_join_all(fillers).await.map_err(LoadFailure::name)?;
        return Ok(Value::Null);
    }
    let (measured, cpu_micros) = tokio::join!(load::run_with::<C>(targets, &plan), cpu_time(job, &plan));
    let mut summary = summary_json(job, &(measured.puts.clone() + &measured.gets), cpu_micros?);
    summary["errors"] = measured.errors().into();
    // For each endpoint, this is the longest stall of the clients of all other endpoints.
    summary["gaps"] = measured.gaps_without.iter().map(Duration::as_secs_f64).collect();
    Ok(summary)
}

/// Writes the share of the keys that belongs to connection number `filler`. The connections take the batches in turn.
async fn fill_keys<C: BatchClient>(target: &LoadTarget, plan: &LoadPlan, filler: usize) -> Result<(), LoadFailure> {
    let mut client = C::open(target).await?;
    let values = random_values(plan.value_size, &mut rand::rng());
    let batch_size = (BATCH_BYTES / plan.value_size).clamp(1, BATCH_KEYS);
    let batch_starts = (0..plan.keys).step_by(batch_size);
    for first in batch_starts.skip(filler).step_by(plan.connections) {
        let keys = (first..plan.keys).take(batch_size).map(|number| plan.key(number));
        let batch: Vec<_> = keys.zip(values.iter().cycle().cloned()).collect();
        match batch.as_slice() {
            [(key, value)] => client.put(key, value.clone()).await?,
            items => client.put_all(items).await?,
        }
    }
    Ok(())
}

/// User and system time of these processes.
fn cpu_ticks(pids: &[u32]) -> Result<u64, Error> {
    let mut sum = 0;
    for pid in pids {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let (_, after_name) = stat.rsplit_once(')').ok_or("no name in stat")?;
        // `utime` and `stime` are fields 14 and 15, and the name is field 2.
        for field in after_name.split_whitespace().skip(11).take(2) {
            sum += field.parse::<u64>()?;
        }
    }
    Ok(sum)
}
