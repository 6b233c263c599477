//! Renders benchmark results as JSON and as a table.
//!
//! Latencies are in microseconds, gaps in milliseconds, and CPU time in microseconds per successful operation.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use load::{LoadMeasurements, LoadPlan};
use serde::Serialize;

use super::usage::ProcessUsage;
use crate::ui::table::{draw_table, format_bytes};

/// The results of one benchmark run.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct BenchRun {
    pub connections: usize,
    pub mix: String,
    /// Value size in bytes.
    pub value_size: usize,
    /// Length of the measurement, excluding the warm-up.
    pub seconds: f64,
    /// Operations that succeeded.
    pub operations: u64,
    pub operations_per_second: f64,
    /// Write latencies, if there were any writes.
    pub puts: Option<LatencySummary>,
    /// Read latencies, if there were any reads.
    pub gets: Option<LatencySummary>,
    pub errors: u64,
    pub errors_by_kind: BTreeMap<String, u64>,
    /// Longest time without a success, in milliseconds.
    pub longest_gap: LongestGaps,
    /// The nodes' resource usage, if their processes are visible.
    pub server: Option<ServerUsageReport>,
    /// kvctl's own CPU time per operation, in microseconds.
    pub client_micros_per_operation: f64,
}

/// Latencies of operations that succeeded, in microseconds.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LatencySummary {
    pub count: u64,
    pub p50: f64,
    pub p90: f64,
    pub p99: f64,
    pub p999: f64,
    pub max: f64,
}

/// Longest times without a success, in milliseconds.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct LongestGaps {
    /// The longest time without a success on any single connection.
    pub of_one_connection: f64,
    /// Per endpoint: the longest gap across all connections to the other endpoints.
    pub without_endpoint: BTreeMap<String, f64>,
}

/// The resource usage of all nodes.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct ServerUsageReport {
    /// CPU time per operation in microseconds, summed over all nodes.
    pub micros_per_operation: f64,
    pub nodes: Vec<NodeUsageReport>,
}

/// The resource usage of one node.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct NodeUsageReport {
    pub name: String,
    /// CPU time divided by elapsed time.
    pub cores: f64,
    /// Resident memory at the end of the run.
    pub resident_bytes: u64,
}

impl BenchRun {
    /// Builds the report of a run. The CPU times of the nodes and of the client include the warm-up.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
    pub(crate) fn new(
        plan: &LoadPlan,
        endpoints: &[String],
        measured: &LoadMeasurements,
        usage: &[ProcessUsage],
        client_cpu_time: Duration,
    ) -> Self {
        let seconds = plan.duration.as_secs_f64();
        let seconds_with_warmup = seconds + plan.warmup.as_secs_f64();
        // CPU time includes the warm-up and the operation count does not, so the count is scaled up.
        let micros_per_operation = |time: Duration| {
            let operations = measured.operations() as f64 * seconds_with_warmup / seconds;
            if operations > 0.0 { time.as_secs_f64() * 1e6 / operations } else { 0.0 }
        };

        let nodes: Vec<NodeUsageReport> = usage
            .iter()
            .map(|process| NodeUsageReport {
                name: process.node.clone(),
                cores: process.processor.as_secs_f64() / seconds_with_warmup,
                resident_bytes: process.resident_bytes,
            })
            .collect();
        let millis = |gap: Duration| gap.as_secs_f64() * 1e3;
        let gaps_without_endpoint = endpoints.iter().cloned().zip(measured.gaps_without.iter().copied().map(millis));

        Self {
            connections: plan.connections,
            mix: plan.mix.to_string(),
            value_size: plan.value_size,
            seconds,
            operations: measured.operations(),
            operations_per_second: measured.operations() as f64 / seconds,
            puts: summarize_latencies(&measured.puts),
            gets: summarize_latencies(&measured.gets),
            errors: measured.errors(),
            errors_by_kind: measured.failures.iter().map(|(kind, count)| (kind.name(), *count)).collect(),
            longest_gap: LongestGaps {
                of_one_connection: millis(measured.longest_gap),
                without_endpoint: gaps_without_endpoint.collect(),
            },
            server: (!nodes.is_empty()).then(|| ServerUsageReport {
                micros_per_operation: micros_per_operation(usage.iter().map(|process| process.processor).sum()),
                nodes,
            }),
            client_micros_per_operation: micros_per_operation(client_cpu_time),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "latencies in nanoseconds are far below 2^52")]
fn summarize_latencies(histogram: &Histogram<u64>) -> Option<LatencySummary> {
    if histogram.is_empty() {
        return None;
    }
    let micros_at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
    let max = histogram.max() as f64 / 1e3;
    Some(LatencySummary {
        count: histogram.len(),
        p50: micros_at(0.5),
        p90: micros_at(0.9),
        p99: micros_at(0.99),
        p999: micros_at(0.999),
        max,
    })
}

const COLUMNS: usize = 11;

/// Renders the runs as a table, followed by their errors and the nodes' resource usage.
#[must_use]
pub(crate) fn render(runs: &[BenchRun]) -> String {
    let mut text = latency_table(runs);

    for run in runs {
        if !run.errors_by_kind.is_empty() {
            append_errors_and_stalls(&mut text, run);
        }
    }

    if let Some(server) = runs.last().and_then(|run| run.server.as_ref()) {
        let nodes: Vec<String> = server
            .nodes
            .iter()
            .map(|node| format!("{} {} and {:.2} cores", node.name, format_bytes(node.resident_bytes), node.cores))
            .collect();
        text.push_str(&format!("\nnodes at the end: {}", nodes.join(", ")));
    }
    text
}

/// Draws one row for each run and operation. A run without a successful operation gets a row of dashes.
fn latency_table(runs: &[BenchRun]) -> String {
    let mut rows = Vec::new();
    for run in runs {
        for (operation, latencies) in [("put", &run.puts), ("get", &run.gets)] {
            rows.extend(latencies.as_ref().map(|latencies| row(run, operation, latencies)));
        }
        if run.operations == 0 {
            let mut empty_row: [String; COLUMNS] = std::array::from_fn(|_| "-".to_owned());
            empty_row[0] = run.connections.to_string();
            rows.push(empty_row);
        }
    }

    let headings =
        ["connections", "op", "ops/s", "p50 ms", "p90", "p99", "p99.9", "max", "gap ms", "server µs/op", "errors"];
    draw_table(headings, &rows)
}

fn append_errors_and_stalls(text: &mut String, run: &BenchRun) {
    let kinds: Vec<String> = run.errors_by_kind.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    let noun = if run.connections == 1 { "connection" } else { "connections" };
    text.push_str(&format!("\nerrors at {} {noun}: {}", run.connections, kinds.join(", ")));
    let gaps = &run.longest_gap.without_endpoint;
    let gaps: Vec<String> = gaps.iter().map(|(endpoint, gap)| format!("{endpoint} {gap:.0} ms")).collect();
    text.push_str(&format!("\nlongest stall of the clients not connected to: {}", gaps.join(", ")));
}

#[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
fn row(run: &BenchRun, operation: &str, latencies: &LatencySummary) -> [String; COLUMNS] {
    let millis = |micros: f64| format!("{:.2}", micros / 1e3);
    [
        run.connections.to_string(),
        operation.to_owned(),
        format!("{:.0}", latencies.count as f64 / run.seconds),
        millis(latencies.p50),
        millis(latencies.p90),
        millis(latencies.p99),
        millis(latencies.p999),
        millis(latencies.max),
        format!("{:.0}", run.longest_gap.of_one_connection),
        run.server.as_ref().map_or_else(|| "-".to_owned(), |server| format!("{:.0}", server.micros_per_operation)),
        run.errors.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_runs_as_a_table() {
        let latencies = LatencySummary { count: 6000, p50: 800.0, p90: 900.0, p99: 1500.0, p999: 4000.0, max: 9000.0 };
        let run = BenchRun {
            connections: 16,
            mix: "put".to_owned(),
            value_size: 1024,
            seconds: 6.0,
            operations: 6000,
            operations_per_second: 1000.0,
            puts: Some(latencies),
            gets: None,
            errors: 2,
            errors_by_kind: [("status 503".to_owned(), 2)].into(),
            longest_gap: LongestGaps {
                of_one_connection: 12.0,
                without_endpoint: [("https://127.0.1.1:8080".to_owned(), 7.0)].into(),
            },
            server: Some(ServerUsageReport {
                micros_per_operation: 140.0,
                nodes: vec![NodeUsageReport { name: "a1".to_owned(), cores: 0.5, resident_bytes: 50 << 20 }],
            }),
            client_micros_per_operation: 30.0,
        };
        insta::assert_snapshot!(render(&[run]), @r"
        connections  op   ops/s  p50 ms  p90   p99   p99.9  max   gap ms  server µs/op  errors
        16           put  1000   0.80    0.90  1.50  4.00   9.00  12      140           2
        errors at 16 connections: 2 status 503
        longest stall of the clients not connected to: https://127.0.1.1:8080 7 ms
        nodes at the end: a1 50.0 MiB and 0.50 cores
        ");
    }
}
