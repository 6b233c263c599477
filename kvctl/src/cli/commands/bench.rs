//! `kvctl bench`: its flags and its report.
//!
//! The benchmark itself is in `bench::runner`.

use std::time::Duration;

use load::OperationMix;
use serde::Serialize;

use crate::bench::keys::Distribution;
use crate::bench::report::{self, BenchRun};
use crate::bench::runner;
use crate::bench::runner::{BenchOptions, BenchOutcome, watchers};
use crate::cluster::dispatch;
use crate::context::ClusterContext;
use crate::error::CommandError;
use crate::exit_code::Exit;
use crate::session::Session;
use crate::ui::OutputMode;
use crate::ui::table::format_bytes;
use crate::units;

/// Measure a cluster; writes keys that begin with the prefix, and removes them.
#[derive(Debug, clap::Args)]
pub struct BenchArgs {
    /// Number of connections, each with one request in flight; a list runs once per number
    #[arg(short, long, value_name = "N,…", value_delimiter = ',', default_values_t = [1, 16, 64])]
    pub connections: Vec<usize>,
    /// Size of each value
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = units::parse_size_arg)]
    pub value_size: usize,
    /// Workload: put, get, or mixed:PERCENT-OF-PUTS
    #[arg(long, default_value = "mixed:50")]
    pub mix: OperationMix,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub keys: u64,
    /// How requests are distributed over the keys
    #[arg(long, value_enum, default_value_t)]
    pub distribution: Distribution,
    /// Prefix under which the benchmark creates its own keys, in kvctl.bench/
    #[arg(long, default_value = "bench/")]
    pub prefix: String,
    /// How long to measure in each run
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = units::parse_duration_arg)]
    pub duration: Duration,
    /// Warm-up time before each measurement
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = units::parse_duration_arg)]
    pub warmup: Duration,
    /// Measure how quickly changes reach N watchers of one prefix, instead of puts and gets
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=2048))]
    pub watchers: Option<u16>,
    /// Do not write the keys first; a read of a missing key counts as an error
    #[arg(long)]
    pub no_fill: bool,
    /// Keep the keys afterwards, for another run with --no-fill
    #[arg(long)]
    pub keep_keys: bool,
    /// Exit 1 if any operation failed
    #[arg(long)]
    pub fail_on_errors: bool,
    /// Random seed [default: chosen at random and printed]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Show the plan without running the benchmark
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Serialize)]
struct BenchJson<'a> {
    cluster: &'a str,
    endpoints: &'a [String],
    keys: u64,
    distribution: String,
    seed: u64,
    runs: &'a [BenchRun],
}

/// Runs `kvctl bench`.
///
/// # Errors
/// The options are invalid, or no node responds.
pub async fn run(session: &Session, bench: &BenchArgs) -> Result<Exit, CommandError> {
    let options = BenchOptions {
        connections: bench.connections.clone(),
        value_size: bench.value_size,
        mix: bench.mix,
        keys: bench.keys,
        distribution: bench.distribution,
        prefix: bench.prefix.clone(),
        duration: bench.duration,
        warmup: bench.warmup,
        watchers: bench.watchers,
        no_fill: bench.no_fill,
        keep_keys: bench.keep_keys,
        seed: bench.seed,
        dry_run: bench.dry_run,
    };

    match runner::run(session, &options, dispatch::local_node_processes).await? {
        BenchOutcome::DryRun => {
            let BenchArgs { keys, connections, .. } = bench;
            let prefix = options.own_prefix();
            session.ui.line(match bench.watchers {
                Some(watchers) => format!("would change keys under {prefix}watched/ for {watchers} watchers"),
                None => format!("would write {keys} keys under {prefix} and run {connections:?} connections"),
            })?;
        }
        BenchOutcome::Watchers(document) => show_watchers(session, &document)?,
        BenchOutcome::Runs { context, seed, runs } => {
            show(session, bench, &context, seed, &runs)?;
            if bench.fail_on_errors && runs.iter().any(|run| run.errors > 0) {
                return Ok(Exit::Error);
            }
        }
    }
    Ok(Exit::Ok)
}

fn show_watchers(session: &Session, document: &watchers::WatchBenchReport) -> Result<(), CommandError> {
    if session.settings.output != OutputMode::Table {
        return session.ui.json_line(document);
    }
    let watchers::WatchBenchReport {
        watchers, changes, heard, expected, p50_ms, p99_ms, longest_ms, client_cores, ..
    } = document;
    session.ui.line(format!(
        "{watchers} watchers received {heard} of {expected} notifications for {changes} changes; delay p50 \
         {p50_ms:.1} ms, p99 {p99_ms:.1} ms, max {longest_ms:.1} ms"
    ))?;
    for node in &document.nodes {
        session.ui.line(format!("{}: {:.2} cores, {}", node.name, node.cores, format_bytes(node.resident_bytes)))?;
    }
    session.ui.line(format!("kvctl itself: {client_cores:.2} cores"))
}

fn show(
    session: &Session,
    bench: &BenchArgs,
    context: &ClusterContext,
    seed: u64,
    runs: &[BenchRun],
) -> Result<(), CommandError> {
    match session.settings.output {
        OutputMode::Json => session.ui.json(&BenchJson {
            cluster: &context.cluster,
            endpoints: &context.endpoints,
            keys: bench.keys,
            distribution: format!("{:?}", bench.distribution).to_lowercase(),
            seed,
            runs,
        }),
        // The runner has already printed each run as it finished.
        OutputMode::Jsonl => Ok(()),
        OutputMode::Table => session.ui.line(report::render(runs)),
    }
}
