//! Runs a benchmark: writes the keys, runs closed loops for each number of connections, and deletes the keys.
//!
//! The load generator is the crate `load`. `crate::bench` measures the nodes' processes and builds the report.

pub(crate) mod watchers;

use std::time::Duration;

use futures_util::future::join_all;
use kvnode_runtime::clock;
use load::{LoadPlan, OperationMix};
use rand::{SeedableRng, TryRng};

use crate::bench::connection::LoadTarget;
use crate::bench::keys::{Distribution, KeyChooser};
use crate::bench::report::BenchRun;
use crate::bench::usage::{UsageSnapshot, own_cpu_time};
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::nodes::process::ProcessRecord;
use crate::routes;
use crate::session::{Session, read_secrets};
use crate::ui::{OutputMode, pluralize};

/// A node accepts at most 4096 connections, and each closed loop uses one.
const MAX_CONNECTIONS: usize = 4096;

/// Maximum number of benchmark keys, since key names are numbered with eight digits.
const MAX_KEYS: u64 = 100_000_000;

#[derive(Debug)]
pub(crate) struct BenchOptions {
    /// The number of connections for each run. A connection has one request in flight.
    pub(crate) connections: Vec<usize>,
    /// The size of each value in bytes.
    pub(crate) value_size: usize,
    /// The workload: `put`, `get` or `mixed:PERCENT-OF-PUTS`.
    pub(crate) mix: OperationMix,
    /// The number of distinct keys.
    pub(crate) keys: u64,
    /// The distribution from which keys are drawn.
    pub(crate) distribution: Distribution,
    /// The prefix of all benchmark keys.
    pub(crate) prefix: String,
    /// The measured time of each run.
    pub(crate) duration: Duration,
    /// The unmeasured time before each run.
    pub(crate) warmup: Duration,
    /// Measure the notification latency of this many watchers of one prefix, instead of puts and gets.
    pub(crate) watchers: Option<u16>,
    /// Do not write the keys first. Reads of missing keys count as errors.
    pub(crate) no_fill: bool,
    /// Leave the keys that were written, for another run with --no-fill.
    pub(crate) keep_keys: bool,
    /// Seed of all randomness.
    pub(crate) seed: Option<u64>,
    pub(crate) dry_run: bool,
}

impl BenchOptions {
    /// Returns the prefix of the keys that the benchmark overwrites and deletes. The user's prefix may have other keys.
    pub(crate) fn own_prefix(&self) -> String {
        format!("{}kvctl.bench/", self.prefix)
    }
}

/// The result of a benchmark.
pub(crate) enum BenchOutcome {
    /// The options are valid and nothing was run.
    DryRun,
    Watchers(watchers::WatchBenchReport),
    /// One run for each number of connections.
    Runs {
        context: Box<ClusterContext>,
        seed: u64,
        runs: Vec<BenchRun>,
    },
}

/// Returns the processes of a cluster's nodes that run on this machine, by node name.
type FindProcesses = fn(&Session, &ClusterContext) -> Vec<(String, ProcessRecord)>;

/// Measures the current cluster. With `-o jsonl` each run is printed as it ends.
pub(crate) async fn run(
    session: &Session,
    bench: &BenchOptions,
    find_processes: FindProcesses,
) -> Result<BenchOutcome, CommandError> {
    validate_options(bench)?;
    let (_, context) = session.context()?;
    let seed = bench.seed.unwrap_or_else(|| rand::rngs::SysRng.try_next_u64().unwrap_or(0));
    if bench.dry_run {
        return Ok(BenchOutcome::DryRun);
    }

    let (ca_pem, token) = read_secrets(&context)?;
    let endpoints: Vec<String> = context.endpoints.iter().map(|endpoint| routes::resolve(endpoint)).collect();
    let targets = LoadTarget::all(&endpoints, &ca_pem, &token)?;
    let BenchTargets { targets, names } = spread_over_addresses(targets, &context).await?;
    let processes = find_processes(session, &context);
    if let Some(watchers) = bench.watchers {
        return watchers::run(session, bench, &processes, usize::from(watchers)).await.map(BenchOutcome::Watchers);
    }

    let mut plan = build_load_plan(bench, seed);
    session.interruption.set_abort_hint("the benchmark's keys remain; run the same command again to remove them");
    let writes_own_keys = !bench.no_fill;
    if writes_own_keys {
        write_keys(session, bench, &targets, &plan).await?;
    }

    let mut runs = Vec::new();
    for connections in &bench.connections {
        plan.connections = *connections;
        let task = session.ui.progress().task(format!("{}, {}", pluralize(connections, "connection"), bench.mix));
        let run = measure_run(&targets, &plan, &names, &processes).await;
        task.done(&format!("{:.0} operations per second", run.operations_per_second));
        if session.settings.output == OutputMode::Jsonl {
            session.ui.json_line(&run)?;
        }
        runs.push(run);
    }

    if writes_own_keys && !bench.keep_keys {
        delete_keys(session, bench, &targets, &plan).await;
    }
    Ok(BenchOutcome::Runs { context: Box::new(context), seed, runs })
}

/// Runs the load once, and measures the resources that kvctl and the nodes' local `processes` use meanwhile.
async fn measure_run(
    targets: &[LoadTarget],
    plan: &LoadPlan,
    endpoints: &[String],
    processes: &[(String, ProcessRecord)],
) -> BenchRun {
    let usage_before = UsageSnapshot::take(processes);
    let client_cpu_before = own_cpu_time();
    let measured = load::run(targets, plan).await;
    let node_usage = usage_before.spent();
    let client_cpu = own_cpu_time().saturating_sub(client_cpu_before);
    BenchRun::new(plan, endpoints, &measured, &node_usage, client_cpu)
}

/// Deletes the benchmark's keys. A failure is only a warning, since the measurements are complete.
async fn delete_keys(session: &Session, bench: &BenchOptions, targets: &[LoadTarget], plan: &LoadPlan) {
    let task = session.ui.progress().task("the keys");
    match load::clear(targets, plan).await {
        Ok(()) => task.done("removed"),
        Err(failure) => session.ui.warn(format!("some keys under {} are left: {}", bench.own_prefix(), failure.name())),
    }
}

/// Writes every key of the benchmark once, so that reads find a value.
async fn write_keys(
    session: &Session,
    bench: &BenchOptions,
    targets: &[LoadTarget],
    plan: &LoadPlan,
) -> Result<(), CommandError> {
    let title = format!("{} of {}", pluralize(bench.keys, "key"), pluralize(bench.value_size, "byte"));
    let task = session.ui.progress().task(title);
    let begun = clock::monotonic_now();
    load::fill(targets, plan).await.map_err(|failure| {
        CommandError::failed(format!("the keys could not be written: {}", failure.name()))
            .hint("see: kvctl cluster status")
    })?;
    task.done(&format!("written in {:.1} s", clock::monotonic_now().duration_since(begun).as_secs_f64()));
    Ok(())
}

fn validate_options(bench: &BenchOptions) -> Result<(), CommandError> {
    if bench.connections.iter().any(|count| !(1..=MAX_CONNECTIONS).contains(count)) {
        return Err(CommandError::usage(format!("--connections must be from 1 to {MAX_CONNECTIONS}")));
    }
    if !(1..=MAX_KEYS).contains(&bench.keys) {
        return Err(CommandError::usage(format!("--keys must be from 1 to {MAX_KEYS}")));
    }
    if bench.duration.is_zero() {
        return Err(CommandError::usage("the duration must be greater than zero"));
    }
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "-_./~".contains(character);
    if !bench.prefix.chars().all(is_allowed) {
        return Err(CommandError::usage("the prefix may hold letters, digits and - _ . / ~"));
    }
    Ok(())
}

fn build_load_plan(bench: &BenchOptions, seed: u64) -> LoadPlan {
    // Each connection adds its index to the seed. Without scrambling, adjacent seeds would share random sequences.
    let scrambled_seed = rand::rngs::StdRng::seed_from_u64(seed).try_next_u64().unwrap_or(seed);
    LoadPlan {
        // The caller sets the number of connections before each run.
        connections: 1,
        mix: bench.mix,
        value_size: bench.value_size,
        keys: bench.keys,
        chooser: KeyChooser::new(bench.keys, bench.distribution),
        prefix: bench.own_prefix(),
        duration: bench.duration,
        warmup: bench.warmup,
        seed: scrambled_seed,
    }
}

/// The addresses that get load, and their names in the report.
#[derive(Default)]
struct BenchTargets {
    targets: Vec<LoadTarget>,
    names: Vec<String>,
}

/// Replaces the target of each endpoint with those of its addresses that respond. Fails if no node does.
async fn spread_over_addresses(
    targets: Vec<LoadTarget>,
    context: &ClusterContext,
) -> Result<BenchTargets, CommandError> {
    let responding = join_all(targets.iter().map(LoadTarget::responding_addresses)).await;
    if responding.iter().all(Vec::is_empty) {
        return Err(CommandError::failed(format!("no node of cluster {} can be reached", context.cluster))
            .hint("see: kvctl cluster status"));
    }

    let mut spread = BenchTargets::default();
    for ((endpoint, target), mut addresses) in context.endpoints.iter().zip(targets).zip(responding) {
        // An endpoint that is down stays, so that its failures are reported.
        if addresses.is_empty() {
            addresses.push(target);
        }
        // Programs look up results by endpoint, so the first address has that name.
        spread.names.push(endpoint.clone());
        spread.names.extend(addresses[1..].iter().map(|target| format!("{endpoint} ({})", target.address().ip())));
        spread.targets.extend(addresses);
    }
    Ok(spread)
}
